//! The jobs of the reconciler: what takes longer than a scan may.

use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_mirror_model::config::start::start_time_ms;
use tarn_mirror_model::partition::{MirrorPartition, PrepareReason};
use tarn_mirror_model::transition::{Event, PartitionRecord};
use tarn_mirror_source::seam::{COMPARISONS_MAX, PersistIntent, PrepareOutcome, PrepareRequest};
use tarn_types::TopicIdPartition;
use tarn_wire::Str;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::partition_state::JobKind;
use super::{LifeCycle, LifeCycleHooks};
use crate::commands::{consistent, retention, start};
use crate::epochs::EpochsBeforeFailover;
use crate::idleness::LastContact;
use crate::replicas;
use crate::stop::{self, StopRequest};

/// Pause before the other replicas are asked again whether they have cut their logs.
const CUT_AGAIN: Duration = Duration::from_millis(500);

/// Frees a partition whose job panics, and says so in its state: without it the job would count as
/// running for ever.
struct PanicReport<'a> {
    life: &'a LifeCycle,
    key: TopicIdPartition,
    generation: u64,
}

impl Drop for PanicReport<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = "the partition's task panicked and will be retried; this is a bug (see the \
                broker log)";
            self.life.finish(self.key, self.generation, |state, at| {
                state.again(text.to_owned(), at);
            });
            self.life.wake.notify_one();
        }
    }
}

impl LifeCycle {
    /// Runs a job that the reconciler has started.
    pub(super) async fn run_job(
        self: Arc<Self>,
        key: TopicIdPartition,
        generation: u64,
        kind: JobKind,
        cancel: CancellationToken,
        hooks: Arc<dyn LifeCycleHooks>,
    ) {
        let work = async |partition: &MirrorPartition| match kind {
            JobKind::Release => self.end_leftovers(key, generation, partition).await,
            JobKind::Quiesce => self.quiesce(key, generation, partition).await,
            JobKind::StopFetching => self.stop_fetching(key, generation, partition).await,
            JobKind::Prepare(reason) => {
                self.prepare(key, generation, partition, reason, &*hooks)
                    .await
            }
            JobKind::Stop => self.stop(key, generation, partition, &*hooks).await,
            // Reads and writes go out in batches, not as jobs.
            JobKind::Read | JobKind::Write => {}
        };
        self.guarded(key, generation, cancel, work).await;
    }

    /// Runs `work` until it ends or is cancelled. A cancelled job leaves no result.
    pub(super) async fn guarded(
        &self,
        key: TopicIdPartition,
        generation: u64,
        cancel: CancellationToken,
        work: impl AsyncFnOnce(&MirrorPartition),
    ) {
        let Some(partition) = self
            .partitions
            .lock()
            .get(&key)
            .map(|c| c.partition.clone())
        else {
            return;
        };
        let _report = PanicReport {
            life: self,
            key,
            generation,
        };
        tokio::select! {
            biased;
            () = cancel.cancelled() => {}
            () = work(&partition) => {}
        }
        self.wake.notify_one();
    }

    fn finish(
        &self,
        key: TopicIdPartition,
        generation: u64,
        act: impl FnOnce(&mut super::partition_state::PartitionState, super::partition_state::Now),
    ) {
        let at = self.at();
        if let Some(state) = self.partitions.lock().get_mut(&key)
            && state.finish_job(generation)
        {
            act(state, at);
        }
    }

    /// Ends what an earlier leadership of this broker still fetches: the log may have been cut
    /// since.
    pub(super) async fn end_leftovers(
        &self,
        key: TopicIdPartition,
        generation: u64,
        partition: &MirrorPartition,
    ) {
        self.data.remove_partition(partition).await;
        self.finish(key, generation, |_, _| {});
    }

    /// Ends fetching, then reads the log's end: from here on nothing is mirrored, so the sync point
    /// is final.
    async fn quiesce(&self, key: TopicIdPartition, generation: u64, partition: &MirrorPartition) {
        // Before its turn: a disk that does not answer keeps no turns of others.
        self.data.remove_partition(partition).await;
        self.truncations.ended(key).await;
        let Ok(_permit) = self.stops.acquire().await else {
            return;
        };
        let log = self.mirrored_log(partition).await;
        self.finish(key, generation, |state, at| state.quiesced(log, at));
    }

    /// Newest leader epoch and end of a log that is not fetched any more, or why they cannot be
    /// told now: other replicas may lack a part of it. A leader that takes the stop over must have
    /// all that the sync point claims.
    async fn mirrored_log(
        &self,
        partition: &MirrorPartition,
    ) -> Result<(Option<i32>, i64), String> {
        let found = self
            .broker
            .replicas
            .partition_by_id(&partition.topic_id, partition.partition)
            .map_err(|e| e.to_string())?;
        stop::cut_unusable_tail(&found).await?;
        self.truncate_to_point(partition, &found).await?;
        // What waits for a higher leader epoch is not below the high watermark either.
        self.ask_for_epoch(partition);
        let log = found.log();
        let (epoch, end) = (log.latest_epoch().map(|e| e.0), log.log_end_offset());
        if found.assignment().replicas.len() > 1 {
            replicas::hold(&found, end).await?;
        }
        Ok((epoch, end))
    }

    /// Asks for a leader epoch in which the whole log is visible.
    fn ask_for_epoch(&self, partition: &MirrorPartition) {
        let key = partition.key();
        let found = self
            .broker
            .replicas
            .partition_by_id(&key.topic_id, key.partition);
        let Ok(found) = found else {
            return;
        };
        if let Some(latest) = found.log().latest_epoch()
            && found.leader_epoch() < latest
        {
            self.bumper.request(key, latest);
        }
    }

    async fn stop_fetching(
        &self,
        key: TopicIdPartition,
        generation: u64,
        partition: &MirrorPartition,
    ) {
        self.data.remove_partition(partition).await;
        self.finish(key, generation, |state, at| state.on(Event::FetchEnded, at));
    }

    async fn stop(
        &self,
        key: TopicIdPartition,
        generation: u64,
        partition: &MirrorPartition,
        hooks: &dyn LifeCycleHooks,
    ) {
        // Again after a restart or a leader change: cheap when nothing is fetched.
        self.data.remove_partition(partition).await;
        let state = self
            .partitions
            .lock()
            .get(&key)
            .map(|it| (it.change_offset, it.now.clone()));
        let final_sync = state.map(|(offset, record)| hooks.stopping(partition, offset, &record));
        let result = self.run_stop(key, partition).await;
        if let Some(final_sync) = final_sync.filter(|_| result.is_ok()) {
            final_sync.await;
        }
        self.finish(key, generation, |state, at| match result {
            Ok(()) => state.on(Event::StopDone, at),
            Err(text) => state.again(format!("stopping: {text}"), at),
        });
    }

    async fn run_stop(
        &self,
        key: TopicIdPartition,
        partition: &MirrorPartition,
    ) -> Result<(), String> {
        let found = self
            .broker
            .replicas
            .partition_by_id(&partition.topic_id, partition.partition)
            .map_err(|e| e.to_string())?;
        let image = self.broker.image();
        let config = MirrorConfig::of(&image, &partition.mirror, &self.broker.settings);
        let source = config.source_cluster_id();
        let progress = self.data.progress(partition);
        let (change_offset, stored) = match self.partitions.lock().get(&key) {
            Some(state) => (state.change_offset, state.stored.clone()),
            None => return Err("this broker is no longer the partition's leader".into()),
        };
        let stored = stored.ok_or("the stored state is unknown")?;
        let last_mirror_epoch = stored.record.last_mirror_epoch;
        let point = consistent::point(&image, key).cloned().unwrap_or_default();
        let member = image.membership(&partition.topic);
        let last_contact = progress
            .as_ref()
            .and_then(|progress| LastContact::of(progress, &stored.record));
        let request = StopRequest {
            mirror: partition.mirror.clone(),
            change_offset,
            source_cluster_id: source.unwrap_or(Str::EMPTY),
            last_mirror_epoch,
            epochs: EpochsBeforeFailover {
                stopping: stored.leader_epoch,
                source: progress
                    .and_then(|it| it.source_leader_epoch)
                    .unwrap_or_default(),
            },
            commits: point.commits,
            prepared: point.prepared,
            offset_gap: member.map_or(0, |it| it.offset_gap),
            is_gap_immediate: config.is_gap_immediate(&partition.topic),
            last_contact,
            writes: self.broker.writes.clone(),
        };

        // Before the permit, so that one controller decision serves all partitions.
        stop::begin(&found, &self.bumper, &request).await?;
        let _permit = self.stops.acquire().await.map_err(|e| e.to_string())?;
        stop::finish(&found, &image, &request, || self.broker.now_ms()).await?;
        debug!(%partition, last_mirror_epoch, "failed over");
        Ok(())
    }

    async fn prepare(
        self: &Arc<Self>,
        key: TopicIdPartition,
        generation: u64,
        partition: &MirrorPartition,
        reason: PrepareReason,
        hooks: &dyn LifeCycleHooks,
    ) {
        let Some(permit) = self.preparation_turn(partition).await else {
            return;
        };
        let config = self.broker.config(&partition.mirror);
        let image = self.broker.image();
        let start_time_ms = start_time_of(&image, &config, partition);
        let start_limit = start::limit(&image, partition);
        let has_local_retention = retention::has_local_retention(&image, &config, &partition.topic);
        drop(image);
        let mut request = match self.partitions.lock().get(&key) {
            Some(state) => PrepareRequest {
                assignment: state.assignment(),
                reason,
                own_cluster_id: self.broker.settings.cluster_id.clone(),
                pending_truncation: state.now.truncate_to,
                origin: state.origin(reason),
                allow_full_truncation: config.may_truncate_fully(),
                verified: None,
                start_time_ms,
                start_limit,
                has_local_retention,
            },
            None => return,
        };
        self.truncations.apply_consent(&mut request);
        let intent = self.intent(key, generation);
        // A fetcher that was told to go on just before the divergence was reported must not run
        // beside the preparation.
        self.data.remove_partition(partition).await;
        let outcome = self.data.prepare(request, intent).await;
        // Others have their turn while this one waits for its replicas.
        drop(permit);
        if let PrepareOutcome::Ready { truncated_to } = &outcome {
            // Also what an earlier run of this preparation has cut.
            let was_cut = truncated_to.is_some() || self.has_decided_cut(key);
            let delayed = |why| self.with_partition(partition, |it, at| it.delayed(why, at.ms));
            hooks.prepared(partition, was_cut, &delayed).await;
            self.cut_replicas(partition).await;
            if was_cut {
                self.truncations.shorten_archive(key).await;
            }
        }
        self.finish(key, generation, |state, at| match outcome {
            PrepareOutcome::Ready { truncated_to } => {
                debug!(
                    partition = %state.partition, ?truncated_to,
                    "the destination log is a prefix of the source log"
                );
                state.on(Event::Prepared, at);
            }
            PrepareOutcome::Retry { reason } => state.again(reason, at),
            PrepareOutcome::Undecided { reason } => {
                state.undecided(reason, config.lookup_timeout_ms(), at);
            }
            PrepareOutcome::Fail(failure) => state.fail(failure, at),
        });
    }

    /// Preparations are limited for each mirror, so that a dead source holds up no other.
    async fn preparation_turn(&self, partition: &MirrorPartition) -> Option<OwnedSemaphorePermit> {
        let semaphore = self.preparations_of(&partition.mirror);
        let count = self.data.comparisons_max(&partition.mirror);
        let permits = COMPARISONS_MAX / count;
        if semaphore.available_permits() < permits {
            self.with_partition(partition, |state, at| {
                let text =
                    format!("queued for preparation ({count} partitions are prepared at a time)");
                state.delayed(text, at.ms);
            });
        }
        semaphore.acquire_many_owned(permits as u32).await.ok()
    }

    fn has_decided_cut(&self, key: TopicIdPartition) -> bool {
        let partitions = self.partitions.lock();
        let state = partitions.get(&key);
        state.is_some_and(|state| state.now.truncate_to.is_some())
    }

    /// The second phase of a preparation: resolves when the other replicas have cut what this one
    /// has cut. Describe says so while one of them has not.
    ///
    /// An offline replica is recorded as stale and truncates when it returns.
    async fn cut_replicas(&self, partition: &MirrorPartition) {
        loop {
            let image = self.broker.replicas.image();
            let found = self
                .broker
                .replicas
                .partition_by_id(&partition.topic_id, partition.partition);
            let done = match found {
                Ok(found) => match replicas::cut(&found, &image).await {
                    Ok(()) => super::stale_replicas::record(&self.broker, &found).await,
                    waiting => waiting,
                },
                Err(error) => Err(error.to_string()),
            };
            let Err(reason) = done else { return };
            self.with_partition(partition, |state, at| state.delayed(reason, at.ms));
            tokio::time::sleep(CUT_AGAIN).await;
        }
    }

    fn intent(self: &Arc<Self>, key: TopicIdPartition, generation: u64) -> PersistIntent {
        let life = self.clone();
        Arc::new(move |offset| {
            let life = life.clone();
            Box::pin(async move { life.persist_intent(key, generation, offset).await })
        })
    }

    /// Stores "about to cut to this offset" before anything is cut. Refused when the preparation it
    /// belongs to is of the past.
    async fn persist_intent(
        &self,
        key: TopicIdPartition,
        generation: u64,
        offset: i64,
    ) -> Result<(), String> {
        let write = {
            let partitions = self.partitions.lock();
            let state = partitions
                .get(&key)
                .filter(|c| c.job.as_ref().is_some_and(|j| j.generation == generation));
            let state = state.ok_or("the preparation was cancelled")?;
            let stored = state.stored.as_ref().ok_or("the state is unknown")?;
            let record = PartitionRecord {
                truncate_to: Some(offset),
                ..state.now.clone()
            };
            state.write_of(record, stored.state_epoch)
        };
        let answer = self.store.write(vec![write]).await.pop();
        let entry = match answer.ok_or("the mirror state store did not respond")? {
            Ok(entry) => entry,
            Err(error) => {
                // Perhaps it was stored and only the answer was lost: what is there is read again.
                if error.is_fence()
                    && let Some(state) = self.partitions.lock().get_mut(&key)
                {
                    state.stored = None;
                }
                return Err(error.to_string());
            }
        };
        let mut partitions = self.partitions.lock();
        let state = partitions
            .get_mut(&key)
            .filter(|c| c.job.as_ref().is_some_and(|j| j.generation == generation));
        let state = state.ok_or("the preparation was cancelled")?;
        state.now = entry.record.clone();
        state.stored = Some(entry);
        Ok(())
    }

    fn preparations_of(&self, mirror: &Str) -> Arc<Semaphore> {
        let mut all = self.preparations.lock();
        all.entry(mirror.clone())
            .or_insert_with(|| Arc::new(Semaphore::new(COMPARISONS_MAX)))
            .clone()
    }
}

/// The start position, unless the local config may hide that the source's topic is compacted.
fn start_time_of(image: &Image, config: &MirrorConfig, partition: &MirrorPartition) -> Option<i64> {
    let time_ms = start_time_ms(image, &partition.mirror)?;
    let is_copied = Exclusions::of(config)
        .ok()?
        .reason("cleanup.policy", &[])
        .is_none();
    let is_unknown = retention::is_unknown(image, &partition.mirror, &partition.topic);
    (is_copied && !is_unknown).then_some(time_ms)
}

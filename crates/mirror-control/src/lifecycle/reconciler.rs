//! The reconciler: scans the state of every partition led here, starts what is due, and takes the
//! results in. What is due is decided by [`super::partition_state`].

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tarn_metadata::DesiredState;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::PartitionAssignment;
use tarn_replica::MirrorGuard;
use tarn_types::{TopicIdPartition, pace};
use tarn_wire::{Str, Uuid};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::partition_state::{JobKind, PartitionState, REASSIGN_MS_MAX, Work};
use super::{LifeCycle, LifeCycleHooks};
use crate::commands::set_stopped;
use crate::durable;
use crate::epochs::failover_pause;
use crate::error::MirrorError;
use crate::history::transitions::Transitions;
use crate::store::table::{Entry, StateKey, Write};

/// Pause between two scans while something is due soon, or waits for a change that wakes nobody.
const SCAN_MS: u64 = 500;

/// As [`SCAN_MS`], while the store is to be asked again: an election takes less time than that.
const STORE_SCAN_MS: u64 = 100;

/// Longest pause between two scans. What changes wakes the reconciler; a scan reads the
/// state of every partition, which costs time where thousands are quiet.
const SCAN_MS_MAX: u64 = REASSIGN_MS_MAX.unsigned_abs();

/// Shortest pause between two scans, so that what becomes due together goes out in one batch.
const GATHER_MS: u64 = 2;

/// Time between two sweeps for keys of mirrors and topics that are gone.
const SWEEP_EVERY: Duration = Duration::from_secs(60);

/// Topics marked as stopped in one decision.
const STOPPED_PER_DECISION_MAX: usize = 1_000;

/// What one scan found.
#[derive(Default)]
struct Scan {
    /// When the next partition is due, epoch ms.
    next_ms: Option<i64>,
    /// The store refused something or did not answer.
    awaits_store: bool,
    /// The partitions whose failover is not finished.
    stopping: usize,
    reads: Vec<(TopicIdPartition, u64, StateKey)>,
    writes: Vec<(TopicIdPartition, u64, Write)>,
    jobs: Vec<(TopicIdPartition, u64, JobKind, CancellationToken)>,
    fetches: Vec<PartitionAssignment>,
    /// Topics of which every partition led here is STOPPED, and that are not marked yet.
    stopped: BTreeMap<Uuid, (Str, i64)>,
}

impl Scan {
    /// Takes a partition in; all partitions of a topic come one after the other. `open` is the last
    /// topic with one that is not stopped: asking the store about a topic before all of it is
    /// stopped here would cost a read of all its states at every scan.
    fn count_stopped(&mut self, open: &mut Option<Uuid>, topic_id: Uuid, state: &PartitionState) {
        if !state.is_stopped() {
            self.stopped.remove(&topic_id);
            *open = Some(topic_id);
        } else if *open != Some(topic_id) {
            self.stopped
                .entry(topic_id)
                .or_insert_with(|| (state.partition.topic.clone(), state.change_offset));
        }
    }
}

/// The pause after a scan, milliseconds.
fn pause_after(scan: &Scan, now_ms: i64) -> u64 {
    let wait_ms = scan
        .next_ms
        .map_or(i64::MAX, |next| next.saturating_sub(now_ms));
    let shortest = if scan.awaits_store {
        STORE_SCAN_MS
    } else {
        SCAN_MS
    };
    let wait_ms = u64::try_from(wait_ms).unwrap_or(0);
    wait_ms.clamp(shortest, SCAN_MS_MAX)
}

impl LifeCycle {
    pub(super) async fn reconcile(self: Arc<Self>, task: Task, hooks: Arc<dyn LifeCycleHooks>) {
        let mut swept = Instant::now();
        let mut pause_ms = SCAN_MS;
        loop {
            let _ = task
                .idle(tokio::time::timeout(
                    Duration::from_millis(pause_ms),
                    self.wake.notified(),
                ))
                .await;
            self.store.recreate_if_deleted().await;
            let scan = self.scan();
            pause_ms = pause_after(&scan, self.at().ms);
            task.report(
                scan.awaits_store
                    .then_some("the state store is unavailable"),
            );
            let stopping = NonZeroUsize::new(scan.stopping);
            self.bumper.stopping.store(scan.stopping, Ordering::Relaxed);
            self.send(scan, &hooks);
            let asked = self.sweep.swap(false, Ordering::Relaxed);
            if asked || swept.elapsed() >= SWEEP_EVERY {
                self.store.sweep().await;
                swept = Instant::now();
            }
            let pause = pace::after_pass(pace::size(self.partitions.lock().len(), stopping));
            tokio::time::sleep(pause.max(Duration::from_millis(GATHER_MS))).await;
        }
    }

    /// Asks the state of every partition what is due, and marks what is started.
    fn scan(&self) -> Scan {
        let at = self.at();
        let mut scan = Scan::default();
        let mut open = None;
        let mut partitions = self.partitions.lock();
        for (key, state) in partitions.iter_mut() {
            if state.remembers_failure() {
                state.succeeded(
                    self.data
                        .progress(&state.partition)
                        .and_then(|p| p.last_fetch_ms),
                );
            }
            let work = state.due(at);
            let mut start = |kind| self.start_job(state, kind);
            match work {
                None => {}
                Some(Work::Read(stored_key)) => {
                    scan.reads.push((*key, start(JobKind::Read).0, stored_key))
                }
                Some(Work::Write(write)) => {
                    scan.writes.push((*key, start(JobKind::Write).0, write))
                }
                Some(Work::Job(kind)) => {
                    let (generation, cancel) = start(kind);
                    scan.jobs.push((*key, generation, kind, cancel));
                }
                Some(Work::Fetch(assignment)) => scan.fetches.push(assignment),
            }
            scan.awaits_store |= state.awaits_store();
            scan.stopping += usize::from(state.shown().state == MirrorState::Stopping);
            self.guard(state);
            scan.count_stopped(&mut open, key.topic_id, state);
            let next_ms = if state.remembers_failure() || self.wants_guard(state) {
                Some(at.ms)
            } else {
                state.due_next_ms()
            };
            scan.next_ms = scan.next_ms.into_iter().chain(next_ms).min();
        }
        // Topics to be marked: what refuses a mark for now does not say when it will not.
        if !scan.stopped.is_empty() {
            scan.next_ms = Some(at.ms);
        }
        scan
    }

    /// Whether the replica has yet to be told who may append.
    fn wants_guard(&self, state: &PartitionState) -> bool {
        let shown = state.shown().state;
        state.stored.is_some()
            && state.guarded != Some((state.change_offset, shown))
            && shown != MirrorState::Stopping
    }

    /// Tells the replica who may append. STOPPING is told by the stop sequence itself, when
    /// fetching has ended.
    fn guard(&self, state: &mut PartitionState) {
        if !self.wants_guard(state) {
            return;
        }
        let shown = state.shown().state;
        let partition = &state.partition;
        let Ok(found) = self
            .broker
            .replicas
            .partition_by_id(&partition.topic_id, partition.partition)
        else {
            return;
        };
        let guard = if state.is_stopped() {
            MirrorGuard::Writable
        } else {
            MirrorGuard::ReadOnly {
                mirror: partition.mirror.clone(),
                state: Str::from(shown.name()),
            }
        };
        if found.set_mirror_guard(state.change_offset, guard).is_ok() {
            state.guarded = Some((state.change_offset, shown));
        }
    }

    fn send(self: &Arc<Self>, scan: Scan, hooks: &Arc<dyn LifeCycleHooks>) {
        let Scan {
            reads,
            writes,
            jobs,
            fetches,
            stopped,
            next_ms: _,
            awaits_store: _,
            stopping: _,
        } = scan;
        for assignment in fetches {
            self.data.add_partition(assignment);
        }
        if !reads.is_empty() {
            self.broker.tasks.spawn(self.clone().read(reads));
        }
        if !writes.is_empty() {
            self.broker.tasks.spawn(self.clone().write(writes));
        }
        for (key, generation, kind, cancel) in jobs {
            self.broker.tasks.spawn(self.clone().run_job(
                key,
                generation,
                kind,
                cancel,
                hooks.clone(),
            ));
        }
        if !stopped.is_empty() {
            self.mark_stopped(stopped);
        }
    }

    async fn read(self: Arc<Self>, reads: Vec<(TopicIdPartition, u64, StateKey)>) {
        let keys = reads.iter().map(|(_, _, key)| key.clone()).collect();
        let answers = self.store.read(keys).await;
        let at = self.at();
        let mut partitions = self.partitions.lock();
        for ((key, generation, _), answer) in reads.into_iter().zip(answers) {
            if let Some(state) = partitions
                .get_mut(&key)
                .filter(|c| c.job.as_ref().is_some_and(|j| j.generation == generation))
            {
                state.finish_job(generation);
                state.read_done(answer, at);
            }
        }
        drop(partitions);
        self.wake.notify_one();
    }

    async fn write(self: Arc<Self>, writes: Vec<(TopicIdPartition, u64, Write)>) {
        let batch = writes.iter().map(|(_, _, write)| write.clone()).collect();
        let answers = self.store.write(batch).await;
        let (failed, transitions) = self.written(writes, answers);
        self.wake.notify_one();
        // FAILED by the refresh, or told to go on just before the failure was reported: nothing is
        // copied in FAILED.
        let data = &self.data;
        let ended: Vec<_> = failed.iter().map(|p| data.remove_partition(p)).collect();
        for event in transitions.into_events() {
            self.history.record(event);
        }
        for ended in ended {
            ended.await;
        }
    }

    /// Takes the answers of writes in; gives the partitions that are FAILED now, and what changed.
    fn written(
        &self,
        writes: Vec<(TopicIdPartition, u64, Write)>,
        answers: Vec<Result<Entry, MirrorError>>,
    ) -> (Vec<MirrorPartition>, Transitions) {
        let at = self.at();
        let (mut failed, mut transitions) = (Vec::new(), Transitions::default());
        let mut partitions = self.partitions.lock();
        for ((key, generation, _), answer) in writes.into_iter().zip(answers) {
            let Some(state) = partitions.get_mut(&key) else {
                continue;
            };
            if state.finish_job(generation) {
                if let Err(error) = &answer {
                    debug!(
                        partition = %state.partition, %error,
                        "cannot store a mirror state yet"
                    );
                }
                if let (Some(before), Ok(entry)) = (&state.stored, &answer) {
                    transitions.note(&state.partition, before.record.state, &entry.record);
                }
                state.write_done(answer, at);
                self.guard(state);
                if state.now.state == MirrorState::Failed {
                    failed.push(state.partition.clone());
                }
            }
        }
        (failed, transitions)
    }

    /// Marks topics of which every partition is STOPPED, so that nobody needs the coordinator for
    /// them any more.
    fn mark_stopped(self: &Arc<Self>, candidates: BTreeMap<Uuid, (Str, i64)>) {
        let Ok(permit) = self.marking.clone().try_acquire_owned() else {
            return;
        };
        let life = self.clone();
        let mark = async move {
            let _one_at_a_time = permit;
            let (ready, open) = life.stopped_everywhere(candidates).await;
            if ready.is_empty() {
                if open > 0 {
                    // Others are still at it. Asked at every scan, they would store states later.
                    let pause = pace::after_change(life.broker.replicas.partition_count());
                    tokio::time::sleep(pause.max(Duration::from_millis(STORE_SCAN_MS))).await;
                }
                return;
            }
            let decide = move |image: &tarn_metadata::Image| {
                let records = ready
                    .iter()
                    .flat_map(|(t, id, offset)| set_stopped(image, t, *id, *offset));
                Ok(records.collect())
            };
            if let Err(error) = life
                .broker
                .decide_records(durable::MARK_STOPPED, decide)
                .await
            {
                debug!(%error, "cannot mark topics as stopped; retrying at the next scan");
            }
            let pause = failover_pause(life.broker.replicas.partition_count());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        };
        self.broker.tasks.spawn(mark);
    }

    /// Of topics whose partitions led here are STOPPED, those of which all are, with the change
    /// that they were stopped for; and how many others there are.
    async fn stopped_everywhere(
        &self,
        candidates: BTreeMap<Uuid, (Str, i64)>,
    ) -> (Vec<(Str, Uuid, i64)>, usize) {
        let image = self.broker.image();
        let (mut topics, mut keys) = (Vec::new(), Vec::new());
        let candidates = candidates.into_iter().take(STOPPED_PER_DECISION_MAX);
        for (topic_id, (topic, change_offset)) in candidates {
            let member = image.membership(&topic).filter(|m| m.topic_id == topic_id);
            let Some(member) = member else {
                continue;
            };
            let count = image
                .topic_by_id(&topic_id)
                .map_or(0, |t| t.partition_count());
            if member.desired != DesiredState::Stopped || member.stopped || count == 0 {
                continue;
            }
            keys.extend((0..count).map(|partition| StateKey {
                mirror: member.mirror.clone(),
                topic_id,
                partition,
            }));
            topics.push((count, (topic, topic_id, change_offset)));
        }
        // One question for all: other brokers may be the ones to answer it.
        let mut states = self.store.read(keys).await.into_iter();
        let (mut ready, mut open) = (Vec::new(), 0);
        for (count, topic) in topics {
            let of_topic = states.by_ref().take(count as usize);
            match of_topic.filter(|state| !is_stopped(state, topic.2)).count() {
                0 => ready.push(topic),
                _ => open += 1,
            }
        }
        (ready, open)
    }
}

/// STOPPED from an earlier failover does not count: a leader with older metadata may be about to
/// truncate the partition, which must not become writable without another stop sequence.
fn is_stopped(stored: &Result<Option<Entry>, MirrorError>, change_offset: i64) -> bool {
    let entry = stored.as_ref().ok().and_then(Option::as_ref);
    entry.is_some_and(|entry| {
        entry.record.state == MirrorState::Stopped && entry.change_offset >= change_offset
    })
}

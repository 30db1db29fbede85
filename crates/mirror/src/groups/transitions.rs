//! What the leader of a partition does for group offsets when the copy ends (the final sync) and
//! before it goes on after a preparation. All partitions that wait are served together, and each
//! waits for a limited time, whatever becomes of the work. Not here: the rules (`plan`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image};
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tarn_wire::messages::WriteGroupOffsetsRequest;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::sync::{Notify, OnceCell, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::round::{BothSides, Pair, Round, Summary, written};
use super::{GroupSync, bounds, plan};
use crate::config::MirrorConfig;
use crate::config::compiled::blocking;
use crate::history::{Event, EventKind};
use crate::lifecycle::Tools;
use crate::seam::groups::SourceGroups;
use crate::seam::{MirrorPartition, Reachability};
use crate::state::MirrorState;
use crate::transition::PartitionRecord;

/// What the group coordinators get beyond the time for the source. The stop sequence runs
/// meanwhile.
const COORDINATORS_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long coordinators that load or move are tried again. A prepared partition waits for that, a
/// failover does not.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// One failover: the source is asked once for all its partitions.
struct Failover {
    /// It is of the topics whose desired state is STOPPED in this image.
    image: Arc<Image>,
    source_deadline: Instant,
    source: OnceCell<Arc<SourceGroups>>,
    /// The source has told nothing, so the rest of its time is not waited for.
    without_source: CancellationToken,
}

/// A partition whose offsets are to be written.
struct Waiting {
    log: MirrorBounds,
    /// Dropped to let the partition go on; closed when it has gone on by itself.
    release: oneshot::Sender<()>,
}

type Batch = BTreeMap<TopicIdPartition, Waiting>;

/// The partitions of one mirror that wait.
#[derive(Default)]
pub(super) struct Transitions {
    newest: Mutex<Option<Arc<Failover>>>,
    /// By the metadata offset of the failover.
    stopping: Mutex<BTreeMap<i64, (Arc<Failover>, Batch)>>,
    has_stopping: Notify,
    prepared: Mutex<Batch>,
    has_prepared: Notify,
}

/// A final sync under way, as one partition sees it.
pub(crate) struct FinalSync {
    began: Instant,
    /// The failover whose question to the source it waits for, if any.
    asking: Option<Arc<Failover>>,
    released: oneshot::Receiver<()>,
}

impl FinalSync {
    /// Resolves when it is done or its time is up. STOPPED must not be stored before.
    pub(crate) async fn finish(self) {
        let time_is_up = async {
            let mut from = self.began;
            if let Some(failover) = &self.asking {
                let deadline = failover.source_deadline;
                let _ = timeout_at(deadline, failover.without_source.cancelled()).await;
                if Instant::now() >= deadline {
                    from = from.max(deadline);
                }
            }
            sleep_until(from + COORDINATORS_WAIT_MAX).await;
        };
        tokio::select! {
            _ = self.released => {}
            () = time_is_up => {}
        }
    }
}

impl GroupSync {
    /// Starts the final sync of a partition that is STOPPING with this `record`, and returns at
    /// once. `None`: there is nothing to wait for.
    pub(crate) fn start_final(
        &self,
        tools: &Tools,
        partition: &MirrorPartition,
        record: &PartitionRecord,
    ) -> Option<FinalSync> {
        // Such a log is not known to be the source's.
        if record.previous == MirrorState::Preparing {
            return None;
        }
        let (key, end) = (partition.key(), record.last_mirror_offset?);
        let log = bounds::of_log(tools, key, Some(end), bounds::is_mirroring(record.previous))?;
        let groups = self.of(&partition.mirror)?;
        let source = groups.refresher.upgrade()?.source(&partition.mirror);
        let reachability = source.map(|source| source.reachability());
        let asks = log.mirroring && !matches!(reachability, Some(Reachability::Unreachable { .. }));
        let transitions = &groups.transitions;
        let failover = transitions.failover_of(tools, partition)?;
        let (release, released) = oneshot::channel();
        let mut stopping = transitions.stopping.lock();
        let (_, batch) = stopping
            .entry(failover.image.offset())
            .or_insert_with(|| (failover.clone(), Batch::new()));
        batch.insert(key, Waiting { log, release });
        transitions.has_stopping.notify_one();
        Some(FinalSync {
            asking: asks.then_some(failover),
            began: Instant::now(),
            released,
        })
    }

    /// Lowers the offsets that lie beyond the end of a prepared log. Nothing may be copied before:
    /// afterwards nobody can tell that they belong to other records.
    pub(crate) async fn prepared(&self, tools: &Tools, partition: &MirrorPartition, was_cut: bool) {
        let key = partition.key();
        let end = bounds::of_log(tools, key, None, false).map(|log| log.log_end_offset);
        let log = bounds::of_log(tools, key, end, false);
        let log = log.filter(|log| was_cut || log.log_end_offset > 0);
        let (Some(log), Some(groups)) = (log, self.of(&partition.mirror)) else {
            return;
        };
        let (end, transitions) = (log.log_end_offset, &groups.transitions);
        let (release, released) = oneshot::channel();
        let waiting = Waiting { log, release };
        transitions.prepared.lock().insert(key, waiting);
        transitions.has_prepared.notify_one();
        if timeout(RETRY_LIMIT, released).await.is_err() {
            let text = format!(
                "not all group coordinators answered: groups that had committed more than {end} \
                 here may skip records; reset their offsets"
            );
            let event = Event::of_partition(partition, EventKind::Groups, text);
            tools.history.record(event);
        }
    }
}

impl Transitions {
    fn failover_of(&self, tools: &Tools, partition: &MirrorPartition) -> Option<Arc<Failover>> {
        let image = tools.metadata.image();
        let change_offset = image.membership(&partition.topic)?.change_offset;
        let mut newest = self.newest.lock();
        newest.take_if(|failover| failover.image.offset() < change_offset);
        let failover = newest.get_or_insert_with(|| {
            let config = MirrorConfig::of(&image, &partition.mirror, &tools.settings);
            Arc::new(Failover {
                image,
                source_deadline: Instant::now() + config.final_group_sync_timeout(),
                source: OnceCell::new(),
                without_source: CancellationToken::new(),
            })
        });
        Some(failover.clone())
    }

    /// Never ends.
    pub(super) async fn serve_failovers(&self, round: &Round<'_>) {
        loop {
            let woken = timeout(RETRY_LIMIT, self.has_stopping.notified()).await;
            if woken.is_err() {
                // Frees the offsets of the source.
                *self.newest.lock() = None;
            }
            let stopping = std::mem::take(&mut *self.stopping.lock());
            let mut is_repeated = false;
            for (offset, (failover, mut batch)) in stopping.into_iter().rev() {
                let Err(problem) = final_sync(round, &failover, &batch).await else {
                    continue;
                };
                if failover.source_deadline.elapsed() > RETRY_LIMIT {
                    round.record(format!("the final sync of groups was given up: {problem}"));
                    continue;
                }
                let mut stopping = self.stopping.lock();
                let newer = stopping.remove(&offset);
                batch.extend(newer.into_iter().flat_map(|(_, batch)| batch));
                stopping.insert(offset, (failover, batch));
                is_repeated = true;
            }
            if is_repeated {
                let _ = timeout(RETRY_PAUSE, self.has_stopping.notified()).await;
                self.has_stopping.notify_one();
            }
        }
    }

    /// Never ends.
    pub(super) async fn serve_preparations(&self, round: &Round<'_>) {
        let mut batch = Batch::new();
        loop {
            match batch.is_empty() {
                true => self.has_prepared.notified().await,
                false => sleep(RETRY_PAUSE).await,
            }
            batch.append(&mut self.prepared.lock());
            if truncate(round, &mut batch).await {
                batch.clear();
            }
        }
    }
}

fn topic_ids(batch: &Batch) -> Vec<Uuid> {
    let mut ids: Vec<Uuid> = batch.keys().map(|key| key.topic_id).collect();
    ids.dedup();
    ids
}

/// An error: something could not be read or written here, and another try may help.
async fn final_sync(round: &Round<'_>, failover: &Failover, batch: &Batch) -> Result<(), String> {
    let selection = round.selection().await?;
    let ask = || async {
        let stopping = round.topics(&failover.image, |member| {
            member.desired == DesiredState::Stopped && !member.stopped
        });
        let deadline = failover.source_deadline;
        let source = match Instant::now() < deadline {
            true => round.ask_source(&selection, stopping, deadline).await,
            false => Arc::default(),
        };
        if let Some(problem) = source.problems.first() {
            round.record(format!(
                "the final sync of groups uses the last known offsets: {problem}"
            ));
        }
        if source.groups.is_empty() {
            failover.without_source.cancel();
        }
        source
    };
    let source = match batch.values().any(|it| it.log.mirroring) {
        true => failover.source.get_or_init(ask).await.clone(),
        false => Arc::default(),
    };
    let here = round.coordinators.read(&topic_ids(batch)).await;
    let mut problems: BTreeSet<String> = here.problems.clone();
    // After the read: where a partition still waits, no commit that was read followed its failover.
    let image = round.tools.metadata.image();
    let logs: BTreeMap<_, _> = batch
        .iter()
        .filter(|(key, _)| is_unchanged_since(&image, key.topic_id, failover.image.offset()))
        .map(|(key, it)| (*key, (it.log.clone(), it.release.is_closed())))
        .collect();
    let sides = BothSides {
        selection,
        source,
        here,
    };
    if !sides.ids().is_empty() {
        let decide = move |key, pair: Pair<'_>| {
            let (log, is_late) = logs.get(&key)?;
            plan::last_sync(pair.source, pair.here, log, *is_late)
        };
        let request = WriteGroupOffsetsRequest {
            metadata_offset: failover.image.offset(),
            groups: blocking(move || sides.writes(&mut Summary::default(), decide)).await,
            ..Default::default()
        };
        problems.extend(round.coordinators.write(request).await.problems);
    }
    problems.pop_first().map_or(Ok(()), Err)
}

/// False for a topic that was deleted or added again meanwhile.
fn is_unchanged_since(image: &Image, topic_id: Uuid, metadata_offset: i64) -> bool {
    let topic = image.topic_by_id(&topic_id);
    let member = topic.and_then(|topic| image.membership(&topic.name));
    member.is_some_and(|member| member.change_offset <= metadata_offset)
}

/// True when no offset lies beyond the logs any more.
async fn truncate(round: &Round<'_>, batch: &mut Batch) -> bool {
    let metadata_offset = round.tools.metadata.image().offset();
    let here = round.coordinators.read(&topic_ids(batch)).await;
    // After the read: the log of a partition that has gone on may have grown.
    batch.retain(|_, it| !it.release.is_closed());
    let mut request = WriteGroupOffsetsRequest {
        metadata_offset,
        truncated: true,
        ..Default::default()
    };
    for (id, group) in &here.groups {
        let lowered = |it| plan::truncate(it, &batch.get(&plan::key(it))?.log);
        let offsets = group.offsets.iter().filter_map(lowered);
        request.groups.extend(written(id, offsets));
    }
    let written = round.coordinators.write(request).await;
    if written.offsets > 0 {
        let count = written.offsets;
        round.record(format!(
            "group offsets brought within prepared logs: {count}"
        ));
    }
    here.problems.is_empty() && written.problems.is_empty()
}

//! The final sync, which the leader of a partition runs at a failover. All partitions that wait are
//! served together, and each waits for a limited time, whatever becomes of the work. Not here: the
//! rules (`plan`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::consistent;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::task::{blocking, join_all};
use tarn_mirror_model::transition::PartitionRecord;
use tarn_mirror_source::seam::Reachability;
use tarn_mirror_source::seam::groups::SourceGroups;
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;
use tarn_wire::messages::read_mirror_bounds_response::MirrorBounds;
use tokio::sync::{Notify, OnceCell, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::gate::Gate;
use super::round::{BothSides, Pair, Round, Selection, Summary};
use super::{GroupSync, bounds, plan};

/// What the group coordinators get beyond the time for the source. The stop sequence runs
/// meanwhile.
const COORDINATORS_WAIT_MAX: Duration = Duration::from_millis(100);
/// How long coordinators that load or move are tried again. No failover waits for that.
pub(super) const RETRY_LIMIT: Duration = Duration::from_secs(30);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// One failover: the source is asked once for all its partitions.
struct Failover {
    /// It is of the topics whose desired state is STOPPED in this image.
    image: Arc<Image>,
    source_deadline: Instant,
    source: OnceCell<Gate>,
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
pub(super) struct Failovers {
    newest: Mutex<Option<Arc<Failover>>>,
    /// By the metadata offset of the failover.
    stopping: Mutex<BTreeMap<i64, (Arc<Failover>, Batch)>>,
    has_stopping: Notify,
}

/// A final sync under way, as one partition sees it.
pub struct FinalSync {
    began: Instant,
    coordinators_wait: Duration,
    /// The failover whose question to the source it waits for, if any.
    asking: Option<Arc<Failover>>,
    released: oneshot::Receiver<()>,
}

impl FinalSync {
    /// Resolves when it is done or its time is up. STOPPED must not be stored before.
    pub async fn finish(self) {
        let time_is_up = async {
            let mut from = self.began;
            if let Some(failover) = &self.asking {
                let deadline = failover.source_deadline;
                let _ = timeout_at(deadline, failover.without_source.cancelled()).await;
                if Instant::now() >= deadline {
                    from = from.max(deadline);
                }
            }
            sleep_until(from + self.coordinators_wait).await;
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
    pub fn start_final(
        &self,
        partition: &MirrorPartition,
        record: &PartitionRecord,
    ) -> Option<FinalSync> {
        let (broker, groups) = (&*self.broker, self.of(&partition.mirror)?);
        // The offsets of a consistent failover are set already, except those beyond its point.
        let is_consistent = consistent::point(&broker.image(), partition.key()).is_some();
        // Such a log is not known to be the source's, and it may just have been cut.
        let is_unproven = matches!(
            record.previous,
            MirrorState::Preparing | MirrorState::UleRecovery
        );
        if is_consistent || is_unproven {
            let released = groups.truncations.push(broker, partition.key(), true)?;
            groups.truncations.has_failover.notify_one();
            return Some(FinalSync {
                began: Instant::now(),
                coordinators_wait: if is_consistent {
                    RETRY_LIMIT
                } else {
                    COORDINATORS_WAIT_MAX
                },
                asking: None,
                released,
            });
        }
        let (key, end) = (partition.key(), record.last_mirror_offset?);
        let log = bounds::of_log(broker, key, Some(end), record.previous.is_fetching())?;
        let source = self.refresher.source(&partition.mirror);
        let reachability = source.map(|source| source.reachability());
        let asks = log.mirroring && !matches!(reachability, Some(Reachability::Unreachable { .. }));
        let failovers = &groups.failovers;
        let failover = failovers.failover_of(broker, partition)?;
        let (release, released) = oneshot::channel();
        let mut stopping = failovers.stopping.lock();
        let (_, batch) = stopping
            .entry(failover.image.offset())
            .or_insert_with(|| (failover.clone(), Batch::new()));
        batch.insert(key, Waiting { log, release });
        failovers.has_stopping.notify_one();
        Some(FinalSync {
            asking: asks.then_some(failover),
            began: Instant::now(),
            coordinators_wait: COORDINATORS_WAIT_MAX,
            released,
        })
    }
}

impl Failovers {
    fn failover_of(&self, broker: &Broker, partition: &MirrorPartition) -> Option<Arc<Failover>> {
        let image = broker.image();
        let change_offset = image.membership(&partition.topic)?.change_offset;
        let mut newest = self.newest.lock();
        newest.take_if(|failover| failover.image.offset() < change_offset);
        let failover = newest.get_or_insert_with(|| {
            let config = MirrorConfig::of(&image, &partition.mirror, &broker.settings);
            Arc::new(Failover {
                image,
                source_deadline: Instant::now() + config.final_group_sync_timeout(),
                source: OnceCell::new(),
                without_source: CancellationToken::new(),
            })
        });
        Some(failover.clone())
    }

    /// An error: something could not be read or written here, and another try may help.
    async fn attempt(
        &self,
        round: &Round<'_>,
        failover: &Failover,
        batch: &Batch,
    ) -> Result<(), String> {
        let selection = &round.selection().await?;
        let ask = || ask_source(round, selection, failover);
        let gate = match batch.values().any(|it| it.log.mirroring) {
            true => failover.source.get_or_init(ask).await,
            false => &Gate::default(),
        };
        // A silent broker must hold up neither the groups of the others, nor partitions that come
        // later.
        let at = |node| async move {
            let ids = topic_ids(batch);
            let here = round.coordinators.read_at(&ids, |it| it == node).await;
            let sides = BothSides {
                selection: selection.clone(),
                source: Arc::new(gate.open(&here, Duration::ZERO)),
                here,
            };
            write(round, failover, batch, sides).await
        };
        let mut nodes = BTreeSet::from_iter(round.coordinators.leaders());
        if nodes.is_empty() {
            // The first write creates the coordinators.
            nodes.insert(None);
        }
        let has_more = async {
            sleep(RETRY_PAUSE).await;
            self.has_stopping.notified().await;
            self.has_stopping.notify_one();
        };
        let asked = nodes.clone();
        tokio::select! {
            all = join_all(nodes.into_iter().map(at)) => all.into_iter().try_for_each(|it| it),
            () = has_more => Err("a group coordinator is slow".to_owned()),
        }?;
        match round
            .coordinators
            .leaders()
            .iter()
            .all(|it| asked.contains(it))
        {
            true => Ok(()),
            false => Err("the group coordinators have moved".to_owned()),
        }
    }

    /// Never ends.
    pub(super) async fn serve(&self, round: &Round<'_>) {
        loop {
            let woken = timeout(RETRY_LIMIT, self.has_stopping.notified()).await;
            if woken.is_err() {
                // Frees the offsets of the source.
                *self.newest.lock() = None;
            }
            let stopping = std::mem::take(&mut *self.stopping.lock());
            let mut is_repeated = false;
            for (offset, (failover, mut batch)) in stopping.into_iter().rev() {
                let Err(problem) = self.attempt(round, &failover, &batch).await else {
                    continue;
                };
                if failover.source_deadline.elapsed() > RETRY_LIMIT {
                    round.record(format!(
                        "the final group offset sync was abandoned: {problem}"
                    ));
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
}

pub(super) fn topic_ids<T>(batch: &BTreeMap<TopicIdPartition, T>) -> Vec<Uuid> {
    let mut ids: Vec<Uuid> = batch.keys().map(|key| key.topic_id).collect();
    ids.dedup();
    ids
}

async fn ask_source(round: &Round<'_>, selection: &Selection, failover: &Failover) -> Gate {
    let stopping = round.topics(&failover.image, |member| {
        member.desired == DesiredState::Stopped && !member.stopped
    });
    let deadline = failover.source_deadline;
    let source = match Instant::now() < deadline {
        true => {
            round
                .ask_source(selection, stopping, Vec::new(), deadline)
                .await
        }
        false => SourceGroups {
            problems: ["no time is left to query the source".to_owned()].into(),
            ..Default::default()
        },
    };
    if let Some(problem) = source.problems.first() {
        round.record(format!(
            "the final group offset sync uses the last known offsets: {problem}"
        ));
    }
    if source.groups.is_empty() {
        failover.without_source.cancel();
    }
    let gate = Gate::new(round, &failover.image, source, deadline).await;
    gate.unwrap_or_default()
}

/// Writes the offsets of the groups whose coordinators have just been read.
async fn write(
    round: &Round<'_>,
    failover: &Failover,
    batch: &Batch,
    sides: BothSides,
) -> Result<(), String> {
    let mut problems: BTreeSet<String> = sides.here.problems.clone();
    // After the read: where a partition still waits, no commit that was read followed its failover.
    let image = round.broker.image();
    let logs: BTreeMap<_, _> = batch
        .iter()
        .filter(|(key, _)| is_unchanged_since(&image, key.topic_id, failover.image.offset()))
        .map(|(key, it)| (*key, (it.log.clone(), it.release.is_closed())))
        .collect();
    if !sides.ids().is_empty() {
        let decide = move |key, pair: Pair<'_>| {
            let (log, is_late) = logs.get(&key)?;
            plan::last_sync(pair.source, pair.here, log, *is_late)
        };
        let groups = blocking(move || sides.writes(&mut Summary::default(), decide)).await;
        let written = round
            .coordinators
            .write(failover.image.offset(), groups)
            .await;
        problems.extend(written.problems);
    }
    problems.pop_first().map_or(Ok(()), Err)
}

/// False for a topic that was deleted or added again meanwhile.
fn is_unchanged_since(image: &Image, topic_id: Uuid, metadata_offset: i64) -> bool {
    let topic = image.topic_by_id(&topic_id);
    let member = topic.and_then(|topic| image.membership(&topic.name));
    member.is_some_and(|member| member.change_offset <= metadata_offset)
}

//! Runs a drain or a rebalance, and unregisters a drained broker. All state is in the cluster, so
//! any later run continues an interrupted one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_types::NodeId;
use tarn_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use tarn_wire::messages::elect_leaders_request::TopicPartitions;
use tarn_wire::{ErrorCode, Str, VersionRange, messages as m};

use super::connection::{BATCH_MAX, ClusterAdmin, check};
use super::layout::{
    Layout, Partition, PartitionId, Sizes, partitions_at, registered_brokers, without,
};
use super::planner::{self, Move};
use crate::brokers::Result;
use crate::error::AdminError;
use crate::retry::POLL;

/// How often a drain plans again for topics that were created while it ran.
const ROUNDS_MAX: usize = 10;
/// How long reassignments may copy nothing before the wait for them ends.
const STALL_MAX: Duration = Duration::from_secs(600);
const MB: i64 = 1_000_000;
const POLL_MAX: Duration = Duration::from_secs(5);

/// What a reassignment is for.
#[derive(Debug, Clone)]
pub enum Goal {
    /// These brokers have no replicas.
    Drain(Vec<i32>),
    /// Replicas and leaders are spread evenly.
    Rebalance,
}

/// The moves that reach a [`Goal`].
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reassignment {
    /// Including those that are in progress.
    pub moves: Vec<Move>,
    /// The size of the new replicas.
    pub bytes: i64,
    /// The number of partitions that will span fewer racks.
    pub losing_racks: usize,

    #[serde(skip)]
    layout: Layout,
}

/// Whether a move has completed, or its topic was deleted.
fn is_done(planned: &Move, partitions: &BTreeMap<PartitionId, Partition>) -> bool {
    partitions.get(&planned.id()).is_none_or(|now| {
        let removed = without(&planned.from, &planned.to);
        !now.is_moving()
            && now.replicas.first() == planned.to.first()
            && planned.to.iter().all(|id| now.replicas.contains(id))
            && !removed.iter().any(|id| now.replicas.contains(id))
    })
}

/// The bytes that the new replicas have, and those that they need.
fn copied_bytes(moves: &[Move], sizes: &Sizes) -> (i64, i64) {
    let (mut copied, mut total) = (0, 0);
    for planned in moves {
        let Some(replicas) = sizes.get(&planned.id()) else {
            continue;
        };
        for broker in planned.added() {
            copied += replicas.get(&broker).unwrap_or(&0);
            total += replicas.values().max().unwrap_or(&0);
        }
    }
    (copied, total)
}

impl ClusterAdmin {
    async fn survey(&self) -> Result<(Layout, Sizes)> {
        let read = async || {
            let layout = self.read_layout().await?;
            let sizes = self.sizes(&layout).await?;
            Ok((layout, sizes))
        };
        self.retry(read).await
    }

    /// Plans a reassignment and changes nothing.
    pub async fn plan(&self, goal: &Goal) -> Result<Reassignment> {
        let (layout, sizes) = self.survey().await?;
        let moves = match goal {
            Goal::Rebalance => planner::rebalance(&layout)?,
            Goal::Drain(brokers) => {
                if let Some(id) = brokers.iter().find(|id| !layout.brokers.contains_key(id)) {
                    return Err(AdminError::NotFound(format!("Broker {id}")));
                }
                planner::drain(&layout, brokers)?
            }
        };
        let is_offline = |it: &&Move| layout.partitions[&it.id()].leader.is_none();
        if let Some(it) = moves.iter().find(is_offline) {
            return Err(AdminError::Precondition(format!(
                "{}-{} has no leader to copy from. Start one of brokers {:?} first",
                it.topic, it.partition, it.from
            )));
        }

        let losing = moves.iter().filter(|it| planner::loses_rack(&layout, it));
        Ok(Reassignment {
            bytes: copied_bytes(&moves, &sizes).1,
            losing_racks: losing.count(),
            moves,
            layout,
        })
    }

    /// Reaches `goal`, at `rate` bytes per second and broker, and returns the completed moves. If
    /// it fails or is dropped, the brokers continue the moves that they have, with the throttle.
    pub async fn reassign(&self, goal: &Goal, rate: Option<i64>) -> Result<Vec<Move>> {
        let mut completed = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let plan = self.plan(goal).await?;
            self.throttle(&plan.layout, &plan.moves, rate).await?;
            if plan.moves.is_empty() {
                match goal {
                    Goal::Rebalance => self.retry(async || self.elect_preferred().await).await?,
                    Goal::Drain(brokers) => self.move_archives(brokers).await?,
                }
                return Ok(completed);
            }
            if let Err(error) = self.retry(async || self.start(&plan).await).await {
                // Only the moves that have started keep their throttle.
                self.throttle(&self.layout().await?, &[], None).await?;
                return Err(error);
            }
            self.await_moves(&plan.moves).await?;
            completed.extend(plan.moves);
        }
        let message = "New partitions keep being created. Run the command again";
        Err(AdminError::NotReached(message.into()))
    }

    async fn start(&self, plan: &Reassignment) -> Result<()> {
        type Request = m::AlterPartitionReassignmentsRequest;
        let broker = self.broker().await?;
        let guarding = VersionRange::new(1..=1);
        let can_guard = broker.versions().common::<Request>(guarding).is_some();
        let now = |it: &Move| &plan.layout.partitions[&it.id()];
        let new = plan.moves.iter().filter(|it| now(it).target() != it.to);
        // The controller rejects a move that was planned from a stale, longer replica list.
        let (guarded, others): (Vec<&Move>, Vec<&Move>) =
            new.partition(|it| can_guard && now(it).replicas.len() == it.to.len());
        for (moves, allow_replication_factor_change) in [(guarded, false), (others, true)] {
            for moves in moves.chunks(BATCH_MAX) {
                let topics = moves.chunk_by(|a, b| a.topic == b.topic);
                let request = Request {
                    allow_replication_factor_change,
                    topics: topics.map(reassignable).collect(),
                    ..Default::default()
                };
                let response = broker.call(&request).await?;
                let what = "reassign partitions";
                check(response.error_code, &response.error_message, what)?;
                for it in response.responses.iter().flat_map(|it| &it.partitions) {
                    if it.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 {
                        check(it.error_code, &it.error_message, what)?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn await_moves(&self, moves: &[Move]) -> Result<()> {
        let progress = self.events.progress("partitions moved");
        progress.of(moves.len() as u64);
        let (began, mut advanced, mut last) = (Instant::now(), Instant::now(), None);
        loop {
            let (layout, sizes) = self.survey().await?;
            let partitions = &layout.partitions;
            let waiting = Vec::from_iter(moves.iter().filter(|it| !is_done(it, partitions)));
            let Some(first) = waiting.first() else {
                break;
            };
            let (copied, total) = copied_bytes(moves, &sizes);
            progress.set((moves.len() - waiting.len()) as u64);
            progress.detail(format!("{} of {} MB copied", copied / MB, total / MB));
            if last.replace((waiting.len(), copied)) != Some((waiting.len(), copied)) {
                advanced = Instant::now();
            }
            let limit = match waiting.iter().any(|it| partitions[&it.id()].is_moving()) {
                true => STALL_MAX,
                false => self.brokers.retry_limit,
            };
            if advanced.elapsed() >= limit {
                return Err(AdminError::NotReached(format!(
                    "The move of {}-{} to brokers {:?} has not advanced for {limit:?}. Check that \
                     they are running and that nobody cancelled it, and run the command again",
                    first.topic, first.partition, first.to
                )));
            }
            tokio::time::sleep((began.elapsed() / 10).clamp(POLL, POLL_MAX)).await;
        }
        self.await_applied(async |broker| {
            let partitions = partitions_at(&broker).await?;
            Ok(moves.iter().all(|it| is_done(it, &partitions)))
        })
        .await
    }

    /// Fails with a retriable error until every preferred leader that is in sync leads.
    async fn elect_preferred(&self) -> Result<()> {
        let mut wanted: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
        for ((topic, index), it) in self.read_layout().await?.partitions {
            let preferred = it.replicas.first();
            if preferred.is_some_and(|id| it.isr.contains(id) && it.leader != Some(*id)) {
                wanted.entry(topic.into()).or_default().push(index);
            }
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let of_topic = |(topic, partitions)| TopicPartitions {
            topic,
            partitions,
            ..Default::default()
        };
        let request = m::ElectLeadersRequest {
            topic_partitions: Some(wanted.into_iter().map(of_topic).collect()),
            ..Default::default()
        };
        let code = self.call(&request).await?.error_code;
        check(code, &None, "elect the preferred leaders")?;
        let message = "The replicas are balanced, but not every preferred leader was elected";
        Err(AdminError::Retriable(message.into()))
    }

    /// Checks that a broker is stopped and has no replicas.
    pub async fn check_retired(&self, id: i32) -> Result<()> {
        // A survey waits until a broker that has just stopped is fenced.
        let (layout, _) = self.survey().await?;
        let problem = if layout.hosted_by(id).next().is_some() {
            format!("Broker {id} still has replicas. Run tarn cluster drain {id} first")
        } else if self.brokers.cluster.broker(NodeId(id)).await.is_ok() {
            format!("Broker {id} is running, and would register again. Stop it first")
        } else {
            return Ok(());
        };
        Err(AdminError::Precondition(problem))
    }

    /// Unregisters a broker. Returns false if it was not registered.
    pub async fn unregister(&self, id: i32) -> Result<bool> {
        self.check_retired(id).await?;
        let request = m::UnregisterBrokerRequest {
            broker_id: id,
            ..Default::default()
        };
        let send = async || {
            let response = self.call(&request).await?;
            if response.error_code == ErrorCode::BROKER_ID_NOT_REGISTERED.0 {
                return Ok(false);
            }
            let what = format!("unregister broker {id}");
            check(response.error_code, &response.error_message, &what).map(|()| true)
        };
        let was_registered = self.retry(send).await?;
        self.await_applied(async |broker| {
            let layout = registered_brokers(&broker).await?;
            Ok(!layout.brokers.contains_key(&id))
        })
        .await?;
        Ok(was_registered)
    }
}

/// The `moves` of one topic.
fn reassignable(moves: &[&Move]) -> ReassignableTopic {
    let partitions = moves.iter().map(|it| ReassignablePartition {
        partition_index: it.partition,
        replicas: Some(it.to.clone()),
        ..Default::default()
    });
    ReassignableTopic {
        name: moves[0].topic.as_str().into(),
        partitions: partitions.collect(),
        ..Default::default()
    }
}

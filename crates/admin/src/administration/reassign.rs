//! Runs or cancels reassignments, and unregisters a drained broker. All state is in the cluster,
//! so any later run continues an interrupted one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_types::NodeId;
use tarn_wire::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use tarn_wire::messages::elect_leaders_request::TopicPartitions;
use tarn_wire::{ErrorCode, Str, VersionRange, messages as m};

use super::configs::{Resource, describe};
use super::connection::{BATCH_MAX, ClusterAdmin, check};
use super::layout::{
    Layout, Partition, PartitionId, Sizes, partitions_at, registered_brokers, without,
};
use super::planner::{self, Move};
use crate::brokers::Result;
use crate::effects::{Effect, EffectKind};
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
    /// Each partition of these topics has this many replicas.
    Replicas(BTreeSet<String>, usize),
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
    /// What the moves remove.
    #[serde(skip)]
    pub effects: Vec<Effect>,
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

/// Whether a partition has exactly the replicas from before a move, or was deleted.
fn is_reverted(planned: &Move, partitions: &BTreeMap<PartitionId, Partition>) -> bool {
    let now = partitions.get(&planned.id());
    now.is_none_or(|now| BTreeSet::from_iter(&now.replicas) == BTreeSet::from_iter(&planned.from))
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

fn check_known(layout: &Layout, brokers: &[i32]) -> Result<()> {
    match brokers.iter().find(|id| !layout.brokers.contains_key(id)) {
        Some(id) => Err(AdminError::NotFound(format!("Broker {id}"))),
        None => Ok(()),
    }
}

fn lost_protections(moves: &[Move], losing_racks: usize) -> Vec<Effect> {
    let shrinking = moves
        .iter()
        .filter(|planned| planned.to.len() < planned.from.len());
    let (single, fewer): (Vec<&Move>, Vec<&Move>) =
        shrinking.partition(|planned| planned.to.len() == 1);
    let losses = [
        (
            single.len(),
            "have only one copy, which a failed disk loses",
        ),
        (fewer.len(), "have fewer replicas"),
        (losing_racks, "span fewer racks"),
    ];
    let losses = losses.into_iter().filter(|(partitions, _)| *partitions > 0);
    let effects = losses.map(|(partitions, result)| {
        EffectKind::Protection.with(format!("{} will {result}", count(partitions, "partition")))
    });
    effects.collect()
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
        let mut plan = self.plan_round(goal).await?;
        match goal {
            Goal::Rebalance => {}
            Goal::Replicas(_, count) => self.check_min_insync(&plan.moves, *count).await?,
            Goal::Drain(brokers) => {
                check_known(&plan.layout, brokers)?;
                for stopped in without(brokers, &plan.layout.running()) {
                    plan.effects.extend(self.archive_effects(stopped).await);
                }
                let running = plan.layout.running();
                if brokers.iter().any(|id| running.contains(id)) {
                    plan.effects
                        .extend(self.saved_record_effects(brokers).await);
                }
            }
        }
        Ok(plan)
    }

    /// Kafka can reject every write to a partition with fewer replicas than `min.insync.replicas`.
    async fn check_min_insync(&self, moves: &[Move], count: usize) -> Result<()> {
        const KEY: &str = "min.insync.replicas";
        let shrinking = moves.iter().filter(|planned| planned.from.len() > count);
        let mut topics = Vec::from_iter(shrinking.map(|planned| planned.topic.as_str()));
        topics.dedup();
        let read = async || {
            describe(
                &self.broker().await?,
                Resource::Topic,
                &topics,
                Some(&[KEY]),
            )
            .await
        };
        for (topic, configs) in self.retry(read).await? {
            let value = configs
                .first()
                .and_then(|config| config.value.as_ref()?.parse::<usize>().ok());
            if let Some(minimum) = value.filter(|minimum| *minimum > count) {
                return Err(AdminError::Precondition(format!(
                    "{topic} has {KEY}={minimum}. Lower it first: {}",
                    Command::new(Subcommand::ConfigureTopic)
                        .operand(&topic)
                        .set(KEY, &count.to_string())
                )));
            }
        }
        Ok(())
    }

    /// Does not check the IDs: Kafka 3 no longer shows a stopped broker once it has no replicas.
    async fn plan_round(&self, goal: &Goal) -> Result<Reassignment> {
        let (layout, sizes) = self.survey().await?;
        let moves = match goal {
            Goal::Rebalance => planner::rebalance(&layout)?,
            Goal::Drain(brokers) => planner::drain(&layout, brokers)?,
            Goal::Replicas(topics, count) => planner::resize(&layout, topics, *count)?,
        };
        let is_offline = |it: &&Move| layout.partitions[&it.id()].leader.is_none();
        if let Some(it) = moves.iter().find(is_offline) {
            return Err(AdminError::Precondition(format!(
                "{}-{} has no leader to copy from. Start one of brokers {:?} first",
                it.topic, it.partition, it.from
            )));
        }

        let losing = moves.iter().filter(|it| planner::loses_rack(&layout, it));
        let losing_racks = losing.count();
        Ok(Reassignment {
            bytes: copied_bytes(&moves, &sizes).1,
            losing_racks,
            effects: lost_protections(&moves, losing_racks),
            moves,
            layout,
        })
    }

    /// Reaches `goal`, at `rate` bytes per second and broker, and returns the completed moves. If
    /// it fails or is dropped, the brokers continue the moves that they have, with the throttle.
    pub async fn reassign(&self, goal: &Goal, rate: Option<i64>) -> Result<Vec<Move>> {
        let outcome = self.run_rounds(goal, rate).await;
        if outcome.is_err() {
            self.remove_idle_throttles().await;
        }
        outcome
    }

    /// Removes the throttle of the moves that have ended or never started, after another error.
    pub async fn remove_idle_throttles(&self) {
        let remove = self.briefly(async { self.throttle(&self.layout().await?, &[], None).await });
        if let Err(error) = remove.await {
            self.events
                .warn(format!("a throttle may remain until the next run: {error}"));
        }
    }

    async fn run_rounds(&self, goal: &Goal, rate: Option<i64>) -> Result<Vec<Move>> {
        let mut completed = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let plan = self.plan_round(goal).await?;
            self.throttle(&plan.layout, &plan.moves, rate).await?;
            if plan.moves.is_empty() {
                match goal {
                    Goal::Rebalance => self.retry(async || self.elect_preferred().await).await?,
                    Goal::Drain(brokers) => self.move_archives(brokers).await?,
                    // A broker without replicas can be unregistered without a drain.
                    Goal::Replicas(..) => {
                        let mut emptied = plan.layout.running();
                        emptied.retain(|id| plan.layout.hosted_by(*id).next().is_none());
                        self.move_archives(&emptied).await?;
                    }
                }
                return Ok(completed);
            }
            self.retry(async || self.start(&plan).await).await?;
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

    /// The moves in progress off `brokers`, or without any all of them.
    pub async fn moves_in_progress(&self, brokers: &[i32]) -> Result<Vec<Move>> {
        let layout = self.layout().await?;
        check_known(&layout, brokers)?;
        Ok(planner::in_progress(&layout, brokers))
    }

    /// Cancels moves and removes their throttle. Returns those that had not completed by then.
    pub async fn cancel_moves(&self, mut moves: Vec<Move>) -> Result<Vec<Move>> {
        let mut ended = BTreeSet::new();
        for batch in Vec::from_iter(&moves).chunks(BATCH_MAX) {
            ended.extend(
                self.retry(async || self.send_cancellation(batch).await)
                    .await?,
            );
        }
        moves.retain(|planned| !ended.contains(&planned.id()));
        self.await_applied(async |broker| {
            let partitions = partitions_at(&broker).await?;
            Ok(moves
                .iter()
                .all(|planned| is_reverted(planned, &partitions)))
        })
        .await?;
        self.throttle(&self.layout().await?, &[], None).await?;
        Ok(moves)
    }

    /// Returns the partitions that were no longer moving.
    async fn send_cancellation(&self, moves: &[&Move]) -> Result<Vec<PartitionId>> {
        let mut request = m::AlterPartitionReassignmentsRequest {
            topics: moves
                .chunk_by(|a, b| a.topic == b.topic)
                .map(reassignable)
                .collect(),
            ..Default::default()
        };
        for partition in request
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            partition.replicas = None;
        }
        let response = self.call(&request).await?;
        check(
            response.error_code,
            &response.error_message,
            "cancel the moves",
        )?;
        let mut ended = Vec::new();
        for topic in response.responses {
            for result in topic.partitions {
                let what = format!(
                    "cancel the move of {}-{}",
                    topic.name, result.partition_index
                );
                match ErrorCode(result.error_code) {
                    ErrorCode::NO_REASSIGNMENT_IN_PROGRESS
                    | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                        ended.push((topic.name.to_string(), result.partition_index));
                    }
                    code => check(code.0, &result.error_message, &what)?,
                }
            }
        }
        Ok(ended)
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
            let drain = Command::new(Subcommand::Drain).operand(&id.to_string());
            format!("Broker {id} still has replicas. Run {drain} first")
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

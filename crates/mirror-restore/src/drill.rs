//! The broker's part of a drill (docs/monitoring.md): every in-sync replica takes the same
//! snapshot of its log and ends it as a failover would. The topics are created only then, so that
//! nobody sees one that is not whole, and no metadata waits for a snapshot.
//!
//! Not here: the decisions (`commands/drill.rs`), the files (`tarn_log`), and the order of the
//! steps, which the tool runs.

mod inspect;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tarn_log::{LogError, PartitionLog, SnapshotOptions};
use tarn_metadata::{DesiredState, Image};
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::access::need;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::drill::{self, DrillTarget, Drilled};
use tarn_mirror_control::commands::{Decision, Planner};
use tarn_mirror_control::error::{MirrorError, unknown_action};
use tarn_mirror_control::history::{Event, EventKind, History};
use tarn_mirror_control::idleness::{LastContact, can_defer_gap};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_control::{durable, stop};
use tarn_mirror_model::archive::UNDO_TOPIC_PREFIX;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;
use tarn_mirror_model::drill::{DrillAction, partitions_per_decision};
use tarn_mirror_model::effect::{Act, Effect};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::{Task, blocking};
use tarn_mirror_model::words;
use tarn_mirror_source::seam::DataPlane;
use tarn_records::mirror_pid_reset;
use tarn_replica::{AppendOrigin, Partition};
use tarn_security::acl::Operation::{Alter, Create, Delete, Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_types::{LeaderEpoch, NodeId, TimeMs};
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::messages::drill_mirror_topics_response::{DrillPartitionResult, DrillTopic};
use tarn_wire::messages::{DrillMirrorTopicsRequest, DrillMirrorTopicsResponse};
use tarn_wire::{ErrorCode, Str};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;

/// How long an answer waits for those logs, so that decisions do not pile up.
const LOGS_WAIT_MAX: Duration = Duration::from_secs(30);
/// Snapshots mostly wait for syncs, and those that wait together share a commit of the journal.
const PARTITIONS_AT_ONCE_MAX: usize = 8;
/// After so long a request takes up no further partition; the tool asks for the rest again.
const REQUEST_WORK_MAX: Duration = Duration::from_secs(2);
/// How long a log may take to be between two batches. After that its active segment is copied.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a follower may take to reach the end that its leader chose.
const END_WAIT_MAX: Duration = Duration::from_secs(30);
/// Pause between two looks at a log.
const POLL: Duration = Duration::from_millis(5);
/// Snapshots of one log that retention or the cleaner may spoil in a row.
const SNAPSHOT_ATTEMPTS_MAX: usize = 3;
/// How long snapshots wait for their topic, and how often that is checked.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(3600);

/// Serves the steps of drills.
pub struct Drills {
    broker: Arc<Broker>,
    history: History,
    groups: Arc<GroupSync>,
}

impl Drills {
    /// Starts the task that removes abandoned snapshots. `is_in_use` gets their topic ids.
    pub fn start(
        broker: Arc<Broker>,
        history: History,
        groups: Arc<GroupSync>,
        is_in_use: impl Fn(&str) -> bool + Clone + Send + 'static,
    ) -> Drills {
        let own = broker.clone();
        let run = move |task| discard_abandoned(own.clone(), is_in_use.clone(), task);
        broker
            .tasks
            .start("drill-cleanup", None, &Handle::current(), run);
        Drills {
            broker,
            history,
            groups,
        }
    }

    /// Serves DrillMirrorTopics.
    pub async fn serve(
        &self,
        caller: &Caller,
        request: DrillMirrorTopicsRequest,
    ) -> Result<DrillMirrorTopicsResponse, MirrorError> {
        let action =
            DrillAction::from_wire(request.action).ok_or_else(|| unknown_action(request.action))?;
        check_rights(&caller.rights, action, &request)?;
        let (broker, mirror) = (&self.broker, request.mirror_name.clone());
        let mut answer = DrillMirrorTopicsResponse::default();
        match action {
            DrillAction::CloseSegments | DrillAction::ChooseEnds | DrillAction::Snapshot => {
                answer.partitions =
                    on_partitions(broker, &self.groups.data, action, request).await?
            }
            DrillAction::Create => {
                let count = words::count(request.partitions.len(), "partition");
                let text = format!(
                    "created {count} under the prefix {} by {} from {}",
                    request.prefix, caller.principal, caller.address
                );
                let event = event_of(caller, &request, Act::CreateDrill, text);
                let creator = caller.principal.clone();
                let config = broker.config(&mirror);
                let decide = move |image: &Image, planner: &mut dyn Planner| {
                    let offset_gap = config.offset_gap();
                    drill::create(image, planner, &request, offset_gap, &creator)
                        .map(Decision::without_topics)
                };
                broker.decide(durable::CREATE_DRILL, decide).await?;
                self.history.record(event);
                logs_followed(broker).await;
            }
            DrillAction::Discard => {
                let image = broker.latest_image().await?;
                let target =
                    |it: &DrillPartition| DrillTarget::new(&image, &request, &it.topic_name).ok();
                let ids: BTreeSet<String> = request
                    .partitions
                    .iter()
                    .filter_map(target)
                    .map(|it| it.id.to_string())
                    .collect();
                discard(broker, move |id, _| ids.contains(id)).await;
            }
            DrillAction::List | DrillAction::Delete => {
                answer.topics = list_or_delete(self, caller, action, &request).await?
            }
            DrillAction::RecordTest => self.record_test(caller, &request)?,
            DrillAction::Inspect => answer = inspect::run(self, &caller.rights, &request).await?,
        }
        Ok(answer)
    }

    /// The command line is not recorded, because it may contain a secret.
    fn record_test(
        &self,
        caller: &Caller,
        request: &DrillMirrorTopicsRequest,
    ) -> Result<(), MirrorError> {
        let mirror = &request.mirror_name;
        if self.broker.image().mirror(mirror).is_none() {
            return Err(MirrorError::UnknownMirror(mirror.to_string()));
        }
        let (act, result) = match request.exit_code {
            0 => (Act::PassTest, "passed".to_owned()),
            ..0 => (Act::FailTest, "was ended by a signal".to_owned()),
            code => (Act::FailTest, format!("failed with exit code {code}")),
        };
        let prefix = &request.prefix;
        let author = caller.author();
        let text = format!("the test under the prefix {prefix} {result}, run by {author}");
        self.history.record(event_of(caller, request, act, text));
        Ok(())
    }
}

fn event_of(caller: &Caller, request: &DrillMirrorTopicsRequest, act: Act, text: String) -> Event {
    let event = Event::of_mirror(&request.mirror_name, EventKind::Drill, text);
    // An undo takes its snapshots in the same way, but it is no drill.
    if request.prefix.starts_with(UNDO_TOPIC_PREFIX) {
        return event;
    }
    let mut effect = Effect::new(act, &caller.author());
    effect.drill_prefix = tarn_client::text_cut(&request.prefix).into();
    effect.drill_id = request.drill_id;
    if act == Act::CreateDrill {
        let topics = request.partitions.iter();
        effect = effect.on_topics(topics.map(|it| it.topic_name.as_str()));
    }
    event.with_effect(effect)
}

/// A drill shows the records of a topic under a new name.
fn check_rights(
    rights: &Rights,
    action: DrillAction,
    request: &DrillMirrorTopicsRequest,
) -> Result<(), MirrorError> {
    let operation = if action == DrillAction::List {
        Describe
    } else {
        Alter
    };
    need(rights, operation, Resource::mirror(&request.mirror_name))?;
    let topics = BTreeSet::from_iter(request.partitions.iter().map(|it| &it.topic_name));
    (topics.iter()).try_for_each(|topic| need_copy(rights, &request.prefix, topic))
}

/// The permissions to copy a topic under a prefix.
pub(crate) fn need_copy(rights: &Rights, prefix: &str, topic: &str) -> Result<(), MirrorError> {
    need(rights, Read, Resource::topic(topic))?;
    match rights.may(Create, Resource::CLUSTER) {
        true => Ok(()),
        false => need(rights, Create, Resource::topic(&format!("{prefix}{topic}"))),
    }
}

pub(crate) async fn logs_followed(broker: &Broker) {
    let (offset, mut progress) = (broker.image().offset(), broker.replicas.progress());
    let followed = progress.wait_for(|it| it.complete >= offset);
    let _ = tokio::time::timeout(LOGS_WAIT_MAX, followed).await;
}

async fn list_or_delete(
    drills: &Drills,
    caller: &Caller,
    action: DrillAction,
    request: &DrillMirrorTopicsRequest,
) -> Result<Vec<DrillTopic>, MirrorError> {
    let (image, mirror) = (
        drills.broker.latest_image().await?,
        request.mirror_name.clone(),
    );
    if image.mirror(&mirror).is_none() {
        return Err(MirrorError::UnknownMirror(mirror.to_string()));
    }
    let mut found = drill::list(&image, &mirror);
    let all_prefixes = action == DrillAction::List && request.prefix.is_empty();
    found.retain(|it| all_prefixes || request.prefix == *it.prefix);
    found.retain(|it| request.drill_id.is_zero() || request.drill_id == it.drill_id);
    if action == DrillAction::Delete && !found.is_empty() {
        found
            .iter()
            .try_for_each(|it| need(&caller.rights, Delete, Resource::topic(&it.topic.name)))?;
        let all = image.topics().iter().map(|it| it.partitions.len());
        let (mut partitions, partitions_max) = (0, partitions_per_decision(all.sum()));
        found.retain(|it| {
            let has_room = partitions < partitions_max;
            partitions += it.topic.partitions.len();
            has_room
        });
        let ids = found.iter().map(|it| it.topic.id).collect();
        let text = format!(
            "deleted {} under the prefix {} by {} from {}",
            words::count(found.len(), "topic"),
            request.prefix,
            caller.principal,
            caller.address
        );
        let event = event_of(caller, request, Act::DeleteDrill, text);
        let delete = move |image: &Image| Ok(drill::delete(image, &mirror, &ids));
        drills
            .broker
            .decide_records(durable::DELETE_DRILL, delete)
            .await?;
        drills.history.record(event);
        logs_followed(&drills.broker).await;
    }
    let shown = |it: &Drilled<'_>| DrillTopic {
        topic_name: it.topic.name.clone(),
        prefix: it.prefix.into(),
        partitions: it.topic.partition_count(),
        time_ms: it.time_ms,
        ..Default::default()
    };
    Ok(found.iter().map(shown).collect())
}

/// Works on the first partitions of the request. No work is under way when it fails, so that a
/// discard finds all snapshots.
async fn on_partitions(
    broker: &Arc<Broker>,
    data: &Arc<dyn DataPlane>,
    action: DrillAction,
    request: DrillMirrorTopicsRequest,
) -> Result<Vec<DrillPartitionResult>, MirrorError> {
    let (began, request, mut results) = (Instant::now(), Arc::new(request), Vec::new());
    for part in request.partitions.chunks(PARTITIONS_AT_ONCE_MAX) {
        let mut jobs = JoinSet::new();
        for asked in part {
            let (broker, request, asked) = (broker.clone(), request.clone(), asked.clone());
            let data = data.clone();
            jobs.spawn(
                async move { on_partition(&broker, &*data, action, &request, &asked).await },
            );
        }
        for result in jobs.join_all().await {
            results.push(result?);
        }
        if began.elapsed() > REQUEST_WORK_MAX {
            break;
        }
    }
    Ok(results)
}

async fn on_partition(
    broker: &Broker,
    data: &dyn DataPlane,
    action: DrillAction,
    request: &DrillMirrorTopicsRequest,
    asked: &DrillPartition,
) -> Result<DrillPartitionResult, MirrorError> {
    let (image, topic, index) = (broker.image(), &asked.topic_name, asked.partition_index);
    let target = DrillTarget::new(&image, request, topic)?;
    let failed = |why: String| MirrorError::Other {
        code: ErrorCode::REPLICA_NOT_AVAILABLE,
        text: format!("{topic}-{index} on broker {}: {why}", broker.id()),
    };
    let partition = broker.replicas.partition_by_id(&target.original.id, index);
    let partition = partition.map_err(|e| failed(e.to_string()))?;
    let config = MirrorConfig::of(&image, &request.mirror_name, &broker.settings);
    let done = match action {
        DrillAction::CloseSegments => {
            let closed = close_segment(partition.log(), TimeMs(tarn_types::now_ms())).await;
            closed.map(|()| DrillPartitionResult::default())
        }
        DrillAction::ChooseEnds => {
            store_tier_start(broker, &partition)
                .await
                .map_err(|error| failed(error.to_string()))?;
            let is_written = || {
                config.is_gap_immediate(topic)
                    || !can_defer_gap(&partition, last_contact(data, &partition, broker.now_ms()))
            };
            let offset_gap = Some(config.offset_gap());
            choose_end(
                &partition,
                offset_gap.filter(|gap| *gap > 0 && is_written()),
            )
        }
        _ => {
            let options = SnapshotOptions {
                topic: target.name.to_string(),
                topic_id: target.id.to_string(),
                end_offset: asked.end_offset,
                last_epoch: LeaderEpoch(asked.last_epoch),
                now_ms: request.time_ms,
            };
            let ending = Ending {
                epoch: drill::marker_epoch(asked.last_epoch)?,
                offset_gap: asked.offset_gap.clamp(0, OFFSET_GAP_MAX),
                commits: Vec::new(),
                source_cluster_id: config.source_cluster_id().unwrap_or_default(),
                now_ms: request.time_ms,
            };
            snapshot(partition.log().clone(), options, ending, image.clone()).await
        }
    };
    Ok(DrillPartitionResult {
        topic_name: topic.clone(),
        partition_index: index,
        ..done.map_err(failed)?
    })
}

/// A drill borrows the tier from the metadata, whose log start offset can trail that of the leader.
async fn store_tier_start(
    broker: &Broker,
    partition: &Partition,
) -> Result<(), tarn_tiering::TieringError> {
    let key = tarn_types::TopicIdPartition::new(partition.topic_id(), partition.index());
    let offset = partition.log().log_start_offset();
    let raise = move |image: &Image| {
        // After a gap, the offset may be that of the local part only. The drill gets no tier then.
        let raised = image.raise_tier_start(key, offset);
        Vec::from_iter(raised.filter(|raised| offset <= raised.tier.offsets.end))
    };
    if raise(&broker.image()).is_empty() {
        return Ok(());
    }
    tarn_tiering::commit(&broker.controller, raise).await
}

async fn close_segment(log: &Arc<PartitionLog>, now: TimeMs) -> Result<(), String> {
    let began = Instant::now();
    loop {
        let log = log.clone();
        let closed = blocking(move || log.close_segment(now)).await;
        if closed.map_err(|e| e.to_string())? || began.elapsed() > CLOSE_WAIT_MAX {
            return Ok(());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// `None` unless this broker is fetching the partition.
fn last_contact(data: &dyn DataPlane, partition: &Partition, now_ms: i64) -> Option<LastContact> {
    let member = partition.membership()?;
    let progress = data.progress(&MirrorPartition {
        mirror: member.mirror.clone(),
        topic: member.topic.clone(),
        topic_id: member.topic_id,
        partition: partition.index(),
    })?;
    LastContact::before(&progress, now_ms).filter(|_| member.desired == DesiredState::Mirroring)
}

/// The log end, as for a failover. No replica has closed its segment above it.
fn choose_end(
    partition: &Partition,
    offset_gap: Option<i32>,
) -> Result<DrillPartitionResult, String> {
    partition.check_leader().map_err(|e| e.to_string())?;
    let log = partition.log();
    let end_offset = log.log_end_offset();
    let last_epoch = match end_offset > log.log_start_offset() {
        true => log.epoch_for_offset(end_offset - 1).unwrap_or_default(),
        false => partition.leader_epoch(),
    };
    Ok(DrillPartitionResult {
        end_offset,
        last_epoch: last_epoch.0,
        offset_gap: offset_gap.unwrap_or(0),
        replicas: NodeId::numbers(&partition.assignment().isr),
        ..Default::default()
    })
}

/// The batches with which a copy ends, as a failover would end its original.
#[derive(Clone, Debug)]
pub(crate) struct Ending {
    pub epoch: LeaderEpoch,
    pub offset_gap: i32,
    /// The producers whose open transactions are committed. All others are aborted.
    pub commits: Vec<i64>,
    pub source_cluster_id: Str,
    pub now_ms: i64,
}

impl Ending {
    /// Returns the number of aborted transactions.
    pub(crate) fn append_to(&self, copy: &PartitionLog, image: &Image) -> Result<i32, LogError> {
        let (now_ms, mut aborted) = (self.now_ms, 0);
        let append = |mut batch: Vec<u8>| {
            copy.append_as_leader(&mut batch, self.epoch, AppendOrigin::MirrorStop, now_ms)
        };
        if self.offset_gap > 0 {
            append(tarn_log::gap_batch(0..self.offset_gap.into(), self.epoch)?)?;
        }
        for open in copy.open_transactions() {
            let is_committed = self.commits.contains(&open.producer_id);
            append(stop::marker(&open, is_committed, now_ms)?)?;
            aborted += i32::from(!is_committed);
        }
        if drill::needs_reset(image, copy) {
            append(mirror_pid_reset(&self.source_cluster_id, now_ms)?)?;
        }
        Ok(aborted)
    }
}

async fn snapshot(
    log: Arc<PartitionLog>,
    options: SnapshotOptions,
    ending: Ending,
    image: Arc<Image>,
) -> Result<DrillPartitionResult, String> {
    let began = Instant::now();
    let end = options.end_offset;
    while log.log_end_offset() < end && began.elapsed() < END_WAIT_MAX {
        tokio::time::sleep(POLL).await;
    }
    let attempt = move || {
        let mut aborted = 0;
        let finish = |copy: &_| ending.append_to(copy, &image).map(|count| aborted = count);
        log.snapshot(&options, finish).map(|info| (info, aborted))
    };
    let taken = blocking(move || {
        let mut attempts = (0..SNAPSHOT_ATTEMPTS_MAX).map(|_| attempt());
        attempts.find(|taken| !matches!(taken, Err(LogError::Superseded)))
    });
    let changed =
        || format!("the log does not reach offset {end}, or was truncated in the meantime; retry");
    let (info, aborted_transactions) = taken
        .await
        .ok_or_else(changed)?
        .map_err(|e| e.to_string())?;
    Ok(DrillPartitionResult {
        end_offset: info.end_offset,
        linked_bytes: info.linked_bytes.cast_signed(),
        copied_bytes: info.copied_bytes.cast_signed(),
        aborted_transactions,
        ..Default::default()
    })
}

pub(crate) async fn discard(
    broker: &Broker,
    which: impl Fn(&str, SystemTime) -> bool + Send + 'static,
) {
    let replicas = broker.replicas.clone();
    blocking(move || {
        let dirs = replicas.log_dirs().iter();
        for dir in dirs.filter(|dir| dir.state().offline_reason().is_none()) {
            if let Err(error) = dir.discard_snapshots(&which) {
                warn!(dir = %dir.path().display(), %error, "cannot delete drill snapshots yet");
            }
        }
    })
    .await;
}

/// Removes the snapshots that a killed tool left behind, until it is dropped.
async fn discard_abandoned(
    broker: Arc<Broker>,
    is_in_use: impl Fn(&str) -> bool + Clone + Send + 'static,
    task: Task,
) {
    loop {
        task.idle(tokio::time::sleep(SNAPSHOT_AGE_MAX)).await;
        let (image, is_in_use) = (broker.image(), is_in_use.clone());
        let is_abandoned = move |id: &str, changed: SystemTime| {
            changed.elapsed().is_ok_and(|age| age > SNAPSHOT_AGE_MAX)
                && !is_in_use(id)
                && id.parse().is_ok_and(|id| image.topic_by_id(&id).is_none())
        };
        discard(&broker, is_abandoned).await;
    }
}

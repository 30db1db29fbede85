//! Restores topics and their groups to a point in time. The brokers build the logs, and the rest is
//! as in a drill: the topics are created only when all logs are whole.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serde::Serialize;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::drill::{copy_id, partitions_per_decision};
use tarn_types::NodeId;
use tarn_wire::messages::drill_mirror_topics_response::{
    DrillGroup, DrillOffset, DrillPartitionResult,
};
use tarn_wire::messages::mirror_archive_request::{
    FinalEnd, RestoreConfig, RestorePartition, RestoreReplica,
};
use tarn_wire::messages::mirror_archive_response::{
    ArchiveTopic, RestoredGroup, RestoredPartition,
};
use tarn_wire::messages::{MirrorArchiveRequest, MirrorArchiveResponse};
use tarn_wire::{Str, Uuid};

use crate::archive::{ArchivedTopic, request};
use crate::client::Admin;
use crate::drill::{Ends, STEP_LIMIT, agreed_ends};
use crate::error::AdminError;
use crate::events::{Cancellation, Event};
use crate::phases::Phase;
use crate::retry::retry_for;
use crate::topics::Topics;

/// The prefix of restored topics and groups, unless the operator chooses another.
pub const DEFAULT_RESTORE_PREFIX: &str = "restore.";
/// The logs that one broker is asked to build at a time.
const PARTITIONS_PER_REQUEST_MAX: usize = 500;
const BUILD_POLL: Duration = Duration::from_millis(50);
const MB: u64 = 1_000_000;

/// How to restore.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The restore uses the last point at or before this time, in epoch ms.
    /// With `since_ms`, `i64::MAX` stands for a new point.
    pub time_ms: i64,
    /// What was deleted after the last point before this time is restored too, with its configs.
    pub since_ms: Option<i64>,
    /// The prefix of the new topics and groups.
    pub prefix: String,
    /// Topic configs that replace those of the point.
    pub configs: Vec<(String, String)>,
    /// The archive of another cluster in the bucket.
    pub from: Option<String>,
    /// Whether groups whose offsets are rejected are skipped, and records that are unavailable.
    pub force: bool,
}

/// Where the logs of a restore with `since_ms` end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LogEnd {
    /// At the consistent point.
    ConsistentPoint,
    /// At the high watermarks, which can be beyond the consistent point.
    HighWatermark,
    /// Where they did when the topic was deleted, after the point.
    Deletion,
    /// The same for a topic that had not failed over.
    MirrorDeletion,
}

/// A partition that a restore creates.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlannedPartition {
    /// The name, with the prefix.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The log start offset.
    pub start_offset: i64,
    /// The restored records end here.
    pub end_offset: i64,
    /// Their size.
    pub bytes: i64,
    /// How much of that comes from the bucket.
    pub remote_bytes: i64,
    /// The brokers that get it.
    pub replicas: Vec<i32>,
}

/// What a restore will do.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestorePlan {
    /// The time of the point, in epoch ms.
    pub point_ms: i64,
    /// The time of the point from which deletions are undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// The new topics.
    pub topics: Vec<String>,
    /// The selected topics that the point lacks, under their original names.
    pub omitted_topics: Vec<String>,
    /// The partitions of the new topics.
    pub partitions: Vec<PlannedPartition>,
    /// The new groups.
    pub groups: Vec<String>,
    /// What is not exact, or could not be checked.
    pub warnings: Vec<String>,
    #[serde(skip)]
    request: MirrorArchiveRequest,
    /// The logs to build, under the names of their original topics.
    #[serde(skip)]
    pub logs: Vec<RestoredPartition>,
    /// The topics as they are in the point.
    #[serde(skip)]
    pub originals: Vec<ArchiveTopic>,
    /// The groups with their offsets at the point.
    #[serde(skip)]
    pub offsets: Vec<DrillGroup>,
    #[serde(skip)]
    force: bool,
}

impl RestorePlan {
    fn new(
        request: MirrorArchiveRequest,
        response: MirrorArchiveResponse,
        selected: &Topics,
        options: &RestoreOptions,
    ) -> Result<RestorePlan, AdminError> {
        let names = &request.topics;
        let prefix = &options.prefix;
        let Some(&point_ms) = response.point_times.first().filter(|_| !names.is_empty()) else {
            let text = "The restore point has no topic that you can restore".into();
            return Err(AdminError::Precondition(text));
        };
        let partitions = response.partitions.iter().map(|it| PlannedPartition {
            topic: format!("{prefix}{}", it.topic_name),
            partition: it.partition_index,
            start_offset: it.start_offset,
            end_offset: it.end_offset,
            bytes: it.bytes,
            remote_bytes: it.remote_bytes,
            replicas: it.replicas.clone(),
        });
        let groups = response.groups.iter();
        let deleted = response
            .partitions
            .iter()
            .filter(|_| request.ends_at_deletion);
        let final_ends = Vec::from_iter(deleted.map(|log| FinalEnd {
            topic_name: log.topic_name.clone(),
            partition_index: log.partition_index,
            end_offset: log.end_offset,
            last_epoch: log.last_epoch,
            ..Default::default()
        }));
        Ok(RestorePlan {
            point_ms,
            since_ms: options.since_ms.and(Some(response.since_ms)),
            topics: Vec::from_iter(names.iter().map(|it| format!("{prefix}{it}"))),
            omitted_topics: left_out(selected, &response.omitted_topics, names),
            partitions: partitions.collect(),
            groups: Vec::from_iter(groups.map(|it| format!("{prefix}{}", it.group_id))),
            warnings: response.warnings.iter().map(Str::to_string).collect(),
            request: MirrorArchiveRequest {
                archive_id: response.archive_id,
                time_ms: point_ms,
                since_ms: response.since_ms,
                final_ends,
                ..request
            },
            logs: response.partitions,
            originals: response.topics,
            offsets: response.groups.into_iter().map(as_drill_group).collect(),
            force: options.force,
        })
    }

    /// The ID that the copy of `topic` gets.
    pub fn copy_id(&self, topic: &Str) -> Option<Uuid> {
        let original = self
            .originals
            .iter()
            .find(|original| original.topic_name == *topic)?;
        let name = format!("{}{topic}", self.request.prefix);
        Some(copy_id(self.request.restore_id, original.topic_id, &name))
    }

    /// Fails if a log may lack records that Tarn has had, unless the operator accepts that.
    fn checked(mut self) -> Result<RestorePlan, AdminError> {
        let mut logs = self.logs.iter();
        if let Some((log, why)) = logs.find_map(|log| Some((log, log.obstacle.as_ref()?))) {
            let text = format!(
                "The copy of {}-{} may lack records: {why}",
                log.topic_name, log.partition_index
            );
            if !self.force {
                return Err(AdminError::Precondition(format!(
                    "{text}. --force continues with what there is"
                )));
            }
            self.warnings.push(text);
        }
        Ok(self)
    }

    /// Limits the plan to `topics`, without their groups and under another prefix.
    pub fn narrow(&mut self, topics: &BTreeSet<Str>, prefix: &str) {
        self.request.prefix = prefix.into();
        self.request.topics.retain(|topic| topics.contains(topic));
        self.topics = Vec::from_iter(topics.iter().map(|topic| format!("{prefix}{topic}")));
        self.logs.retain(|log| topics.contains(&log.topic_name));
        self.offsets.clear();
    }
}

/// Those of the topics that a point has `omitted` which are `selected` but not `planned`.
fn left_out(selected: &Topics, omitted: &[Str], planned: &[Str]) -> Vec<String> {
    let missing = omitted.iter().filter(|name| !planned.contains(name));
    Vec::from_iter(selected.select(missing.map(Str::as_str)).topics)
}

fn as_drill_group(group: RestoredGroup) -> DrillGroup {
    let offsets = group.offsets.into_iter().map(|it| DrillOffset {
        topic_name: it.topic_name,
        partition_index: it.partition_index,
        offset: it.offset,
        leader_epoch: it.leader_epoch,
        metadata: it.metadata,
        ..Default::default()
    });
    DrillGroup {
        group_id: group.group_id,
        is_share: group.is_share,
        offsets: offsets.collect(),
        ..Default::default()
    }
}

impl Admin {
    /// The names of the selected topics of the point. The broker checks literal names.
    async fn restorable(
        &self,
        mirror: &str,
        topics: &Topics,
        options: &RestoreOptions,
    ) -> Result<BTreeSet<String>, AdminError> {
        if let Topics::Names(names) = topics {
            return Ok(names.iter().cloned().collect());
        }
        let (from, time_ms) = (options.from.as_deref(), options.time_ms);
        let archive = self.archive(mirror, from, time_ms).await?;
        // Without a point, the plan fails with the available range.
        let Some(point_ms) = archive.points_ms.iter().rfind(|ms| **ms <= time_ms) else {
            return Ok(BTreeSet::new());
        };
        let is_purged = |it: &&ArchivedTopic| it.purged_ms >= Some(*point_ms);
        if matches!(topics, Topics::All) {
            for ArchivedTopic { topic, .. } in archive.topics.iter().filter(is_purged) {
                let text = format!("Topic {topic} is omitted, because it was purged later");
                self.events.warn(text);
            }
        }
        let times = Some(*point_ms);
        let present =
            (archive.topics.iter()).filter(|it| (it.first_ms..=it.last_ms).contains(&times));
        topics.choose(present.map(|it| it.topic.as_str()), &self.events)
    }

    /// Chooses the point, and checks that every partition of it can be restored. Changes nothing.
    pub async fn plan_restore(
        &self,
        mirror: &str,
        topics: &Topics,
        options: &RestoreOptions,
    ) -> Result<RestorePlan, AdminError> {
        self.plan_logs(mirror, topics, options, LogEnd::ConsistentPoint)
            .await
    }

    /// As [`Admin::plan_restore`]. An undo needs the logs beyond the consistent point too.
    pub async fn plan_logs(
        &self,
        mirror: &str,
        topics: &Topics,
        options: &RestoreOptions,
        end: LogEnd,
    ) -> Result<RestorePlan, AdminError> {
        let (names, prefix) = (
            self.restorable(mirror, topics, options).await?,
            &options.prefix,
        );
        let configs = options.configs.iter().map(|(name, value)| RestoreConfig {
            name: name.into(),
            value: value.into(),
            ..Default::default()
        });
        let request = MirrorArchiveRequest {
            archive_id: options.from.as_deref().unwrap_or_default().into(),
            time_ms: options.time_ms,
            since_ms: options.since_ms.map_or(0, |since_ms| since_ms.max(1)),
            ends_at_high_watermark: end != LogEnd::ConsistentPoint,
            ends_at_deletion: matches!(end, LogEnd::Deletion | LogEnd::MirrorDeletion),
            is_for_source: end == LogEnd::MirrorDeletion,
            restore_id: Uuid::random(),
            restore_time_ms: tarn_types::now_ms(),
            prefix: prefix.into(),
            topics: names.iter().map(Str::from).collect(),
            configs: configs.collect(),
            ..request(mirror, ArchiveAction::Plan)
        };
        let response = self.call_own(&request).await?;
        RestorePlan::new(request, response, topics, options)?.checked()
    }

    /// Runs a restore, and rolls it back after an error or a cancellation.
    pub async fn restore(
        &self,
        plan: &RestorePlan,
        cancellation: &Cancellation,
    ) -> Result<(), AdminError> {
        let restore = Restore {
            admin: self,
            plan,
            began: Instant::now(),
        };
        let done = cancellation.unless_aborted(restore.run()).await;
        let undo = restore.discard(done.is_err());
        if let Err(reason) = cancellation.unless_abandoned(undo).await
            && done.is_err()
        {
            let text = format!(
                "The rollback did not finish ({reason}). Delete these topics if they exist: {}",
                plan.topics.join(", ")
            );
            self.events.warn(text);
        }
        done
    }
}

/// A restore in progress.
struct Restore<'a> {
    admin: &'a Admin,
    plan: &'a RestorePlan,
    began: Instant,
}

/// The logs that are built, by their position in the plan and their broker.
type Built = BTreeMap<(usize, i32), RestoredPartition>;

fn named(log: &RestoredPartition) -> RestorePartition {
    RestorePartition {
        is_tiered: log.is_tiered,
        local_start_offset: log.local_start_offset,
        topic_name: log.topic_name.clone(),
        partition_index: log.partition_index,
        ..Default::default()
    }
}

impl Restore<'_> {
    fn request(
        &self,
        action: ArchiveAction,
        partitions: Vec<RestorePartition>,
    ) -> MirrorArchiveRequest {
        MirrorArchiveRequest {
            action: action as i8,
            topics: Vec::new(),
            partitions,
            ..self.plan.request.clone()
        }
    }

    fn report(&self, phase: Phase) {
        let report = phase.report(self.began.elapsed());
        self.admin.events.send(Event::Phase(report));
    }

    async fn run(&self) -> Result<(), AdminError> {
        let (admin, plan, prefix) = (self.admin, self.plan, self.plan.request.prefix.as_str());
        let built = self.build().await?;
        for ((at, _), log) in &built {
            check_gaps(&plan.logs[*at], log)?;
        }
        let ends = self.ends(&built)?;
        self.create(&built).await?;
        admin.await_served(ends).await?;
        self.report(Phase::Topics {
            topics: plan.topics.clone(),
            prefix: prefix.into(),
        });
        self.report(
            admin
                .copy_groups(prefix, &plan.offsets, plan.force, "Nothing was restored")
                .await?,
        );
        Ok(())
    }

    /// Asks one broker to build the logs at these positions, and returns their progress.
    async fn build_on(
        &self,
        broker: i32,
        wanted: &[usize],
    ) -> Result<Vec<RestoredPartition>, AdminError> {
        let partitions = wanted.iter().map(|at| named(&self.plan.logs[*at]));
        let request = self.request(ArchiveAction::Build, partitions.collect());
        let ask = || async {
            match self.admin.call_own_at(NodeId(broker), &request).await {
                Err(error) if error.is_retriable() => Err(error),
                response => Ok(response),
            }
        };
        let logs = retry_for(STEP_LIMIT, ask).await??.partitions;
        if logs.len() != wanted.len() {
            return Err(AdminError::Failed(format!(
                "Broker {broker} omitted partitions"
            )));
        }
        match logs.iter().find_map(|it| Some((it, it.obstacle.as_ref()?))) {
            None => Ok(logs),
            Some((log, why)) => Err(AdminError::Failed(format!(
                "Nothing was restored, because broker {broker} cannot build {}-{}: {why}",
                log.topic_name, log.partition_index
            ))),
        }
    }

    async fn build(&self) -> Result<Built, AdminError> {
        let (logs, mut left) = (&self.plan.logs, BTreeMap::<i32, Vec<usize>>::new());
        for (at, log) in logs.iter().enumerate() {
            log.builders
                .iter()
                .for_each(|id| left.entry(*id).or_default().push(at));
        }
        let size = |at: usize| logs[at].bytes.unsigned_abs();
        let total: u64 = left.values().flatten().map(|at| size(*at)).sum();
        let count: usize = left.values().map(Vec::len).sum();
        let (progress, mut built) = (self.admin.events.progress("MB restored"), Built::new());
        self.admin.brokers().await?;
        while built.len() < count {
            let mut unfinished = 0;
            // A broker that is done is asked too, because it would otherwise give up its logs.
            for (&broker, left) in &mut left {
                let wanted = &left[..left.len().min(PARTITIONS_PER_REQUEST_MAX)];
                for (&at, log) in wanted.iter().zip(self.build_on(broker, wanted).await?) {
                    match log.is_built {
                        true => drop(built.insert((at, broker), log)),
                        false => unfinished += log.done_bytes.unsigned_abs().min(size(at)),
                    }
                }
                left.retain(|at| !built.contains_key(&(*at, broker)));
            }
            let done = unfinished + built.keys().map(|it| size(it.0)).sum::<u64>();
            progress.of(total.div_ceil(MB)).set(done / MB);
            progress.detail(format!("{} of {count} replicas built", built.len()));
            if built.len() < count {
                tokio::time::sleep(BUILD_POLL).await;
            }
        }
        Ok(built)
    }

    /// Checks that the replicas agree, and reports the phase.
    fn ends(&self, built: &Built) -> Result<Ends, AdminError> {
        let snapshots = built.values().map(|log| DrillPartitionResult {
            topic_name: log.topic_name.clone(),
            partition_index: log.partition_index,
            end_offset: log.end_offset,
            linked_bytes: log.linked_bytes,
            copied_bytes: log.bytes - log.linked_bytes,
            aborted_transactions: log.aborted_transactions,
            ..Default::default()
        });
        let (ends, phase) = agreed_ends(&self.plan.request.prefix, snapshots)?;
        self.report(phase);
        Ok(ends)
    }

    async fn create(&self, built: &Built) -> Result<(), AdminError> {
        let (logs, mut part) = (&self.plan.logs, Vec::new());
        for (at, log) in logs.iter().enumerate() {
            let replicas = log.replicas.iter().map(|&broker_id| {
                let own = built.get(&(at, broker_id));
                RestoreReplica {
                    broker_id,
                    is_built: own.is_some(),
                    directory_id: own.map(|it| it.directory_id).unwrap_or_default(),
                    ..Default::default()
                }
            });
            part.push(RestorePartition {
                replicas: replicas.collect(),
                ..named(log)
            });
            let next = logs.get(at + 1);
            let is_full = part.len() >= partitions_per_decision(logs.len());
            if next.is_none_or(|it| is_full && it.topic_name != log.topic_name) {
                let request = self.request(ArchiveAction::Create, std::mem::take(&mut part));
                self.admin.call_own(&request).await?;
            }
        }
        Ok(())
    }

    /// Ends the restore on the brokers. With `deletes`, its topics go too, and its groups lose
    /// their offsets with them.
    async fn discard(&self, deletes: bool) -> Result<(), AdminError> {
        let request = self.request(ArchiveAction::Discard, Vec::new());
        let with_topics = MirrorArchiveRequest {
            topics: self.plan.request.topics.clone(),
            ..request.clone()
        };
        let deleted = match deletes {
            true => self.admin.call_own(&with_topics).await.map(drop),
            false => Ok(()),
        };
        for broker in BTreeSet::from_iter(self.plan.logs.iter().flat_map(|it| &it.builders)) {
            // A broker that does not respond gives the restore up by itself.
            let _ = self.admin.call_own_at(NodeId(*broker), &request).await;
        }
        deleted
    }
}

/// Fails if a log lacks offsets that its plan had found. Records can leave the archive in between.
fn check_gaps(planned: &RestoredPartition, built: &RestoredPartition) -> Result<(), AdminError> {
    for gap in &built.gaps {
        let mut next = gap.start_offset;
        for known in &planned.gaps {
            if known.start_offset <= next {
                next = next.max(known.end_offset);
            }
        }
        if next < gap.end_offset {
            return Err(AdminError::Failed(format!(
                "Nothing was restored, because offset {next} of {}-{} is no longer where the plan \
                 found it. Run the command again",
                planned.topic_name, planned.partition_index
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::mirror_archive_response::MissingOffsets;

    use super::*;

    fn lacking(gaps: &[(i64, i64)]) -> RestoredPartition {
        let gap = |&(start_offset, end_offset): &(i64, i64)| MissingOffsets {
            start_offset,
            end_offset,
            ..Default::default()
        };
        RestoredPartition {
            gaps: gaps.iter().map(gap).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn only_a_selected_topic_that_is_missing_is_reported_as_omitted() {
        let omitted = ["recovered", "slow"].map(Str::from);
        let planned = ["fast", "recovered"].map(Str::from);
        let table: [(Topics, &[&str]); 4] = [
            (Topics::All, &["slow"]),
            (Topics::Patterns(vec![".*s.*".into()]), &["slow"]),
            (Topics::Patterns(vec!["f.*".into()]), &[]),
            (Topics::Names(vec!["fast".into()]), &[]),
        ];
        for (selected, expected) in table {
            let found = left_out(&selected, &omitted, &planned);
            assert_eq!(found, expected, "{selected:?}");
        }
    }

    #[test]
    fn a_restored_log_lacks_only_what_its_plan_has_reported() {
        let planned = lacking(&[(10, 20), (20, 30), (40, 50)]);
        for (gap, is_accepted) in [
            ((10, 30), true),
            ((45, 50), true),
            ((9, 20), false),
            ((20, 50), false),
            ((50, 51), false),
        ] {
            let result = check_gaps(&planned, &lacking(&[gap]));
            assert_eq!(result.is_ok(), is_accepted, "{gap:?}");
        }
    }
}

//! Removes lost records from Kafka, which cannot truncate, by replacing the logs that have some.
//!
//! 1. Salvage the lost records to Tarn, and check that no other record would be lost. A kill leaves
//!    saved records on Tarn, and Kafka unchanged.
//! 2. Commit the offsets of Kafka's groups unchanged, which tests the permission.
//! 3. Store the choice in the checkpoints. After a kill, a run without the option gives it up.
//! 4. Lower the groups that are at the end of the old log by one offset, and store that. A kill
//!    leaves some groups lowered. If they start, they read the last lost record again.
//! 5. The caller appends Tarn's whole log and translates the groups. A kill leaves the old log,
//!    followed by a part of the copy. **Once Kafka has appended a batch, every run completes the
//!    replacement, whatever its options,** because Kafka has records twice until step 6.
//! 6. Check the salvage and the copy again, and delete the old log, one leader after the other. A
//!    kill leaves some old logs, and the next run repeats the checks and the deletion.
//! 7. Record the deletion in the history, and store that the old log is deleted. A kill before
//!    that only makes the next run repeat step 6.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Offsets, Result, label};
use tarn_admin::overlap::overlap;
use tarn_admin::salvage::{ProblemKind, SalvageOptions};
use tarn_admin::{AdminError, Topics};
use tarn_client::Bound;
use tarn_metadata::acl::Operation;
use tarn_mirror_model::effect::Act;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_types::{TimeMs, now_ms};
use tarn_wire::Str;
use tarn_wire::messages as m;
use tarn_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use crate::copy::access::access_request;
use crate::copy::batches::Batch;
use crate::copy::configs;
use crate::copy::groups::commit_unless_active;
use crate::copy::records;
use crate::copy::space::at_most;
use crate::failback::checkpoint::{Checkpoint, Replacement, ReplacementStage};
use crate::failback::context::{Context, checkpoints};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::replacement::deletion::{
    Objection, Saved, can_give_up, inside_old_log, is_expired, is_same_replacement,
    needs_replacement,
};
use crate::failback::run::acls;
use crate::failback::run::follow::Follow;
use crate::failback::run::groups;
use crate::failback::run::lanes::{Lane, Lanes};
use crate::failback::run::members;
use crate::failback::run::partition::Partition;
use crate::failback::sections::SCAN_BYTES;
use crate::failback::spanning::Origin;
use crate::failback::survey::outcomes;
use crate::failback::survey::partitions::is_on_kafka;

const DELETE_TIMEOUT_MS: i32 = 10_000;
/// The partitions that an error explains.
const EXPLAINED_MAX: usize = 5;

const APPEND_INSTEAD: &str = "\
To leave them there and only append, fail back these topics alone, without --delete-lost-records";
const REPEAT: &str = "Run the command again";
const KEEP_BOTH: &str = "\
Kafka has the copy after its old log, and the groups have been moved into the copy. You can start \
the applications on Kafka, and end the failback with --release. A reader that starts at the \
beginning then receives the mirrored records twice. Any later failback deletes the old log once \
Kafka's older records have expired";

type Objections = BTreeMap<Key, Objection>;

pub(crate) struct Replace<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) kafka: &'a Brokers,
    pub(crate) lanes: &'a Lanes,
}

/// A replacement, and what decides whether it may go on.
struct Evidence {
    key: Key,
    replacement: Replacement,
    /// Earlier records are deleted on Kafka, or have expired there.
    kafka_start: KafkaOffset,
    saved: Saved,
}

impl Replace<'_> {
    /// Chooses the partitions, and checks all that their replacements need. Changes nothing.
    pub(crate) async fn plan(&self) -> Result<()> {
        let chosen = self
            .lanes
            .each(|mut lane| async move { choose(&mut lane).await });
        let mut objections = Objections::from_iter(chosen.await?.into_iter().flatten());
        let planned = self.evidence(ReplacementStage::Planned, true).await?;
        objections.extend(uncovered(&planned));
        if !objections.is_empty() {
            let topics = topics_of(objections.keys());
            let mirror = &self.context.mirror.mirror;
            let failback = Command::mirror(Subcommand::Failback, mirror).on_topics(topics);
            return Err(AdminError::Precondition(format!(
                "--delete-lost-records is not possible, and no record was changed:\n{}\nTo leave \
                 the lost records of these topics on Kafka, run this with your other options: {}",
                explain(&objections),
                failback.full_line()
            )));
        }
        if planned.is_empty() {
            return Ok(());
        }
        let topics = topics_of(planned.iter().map(|evidence| &evidence.key));
        self.kafka
            .retrying(|| check_permissions(self.kafka, &topics))
            .await
    }

    /// For a run without the option. Gives up the replacements of an earlier run if Kafka has no
    /// record of any of them. Changes nothing: the run's first checkpoints overwrite the `stored`.
    pub(crate) async fn give_up_if_possible(
        &self,
        stored: &BTreeMap<Key, Checkpoint>,
    ) -> Result<()> {
        let replacing = self.lanes.replacing().await;
        let is_possible = replacing.iter().all(|(key, current)| {
            let stored = stored.get(key);
            stored.is_some_and(|stored| can_give_up(stored, current))
        });
        if replacing.is_empty() || !is_possible {
            return Ok(());
        }
        let given_up = self
            .lanes
            .each(|mut lane| async move { give_up(&mut lane).await });
        given_up.await.map(drop)
    }

    /// For a second survey. Fails if it has found a replacement that the `planned` lanes lack,
    /// because the plan has neither checked nor announced that deletion.
    pub(crate) async fn check_as_planned(&self, planned: &Lanes) -> Result<()> {
        let planned = planned.replacing().await;
        for (key, current) in self.lanes.replacing().await {
            let planned = planned.get(&key);
            if !planned.is_some_and(|planned| is_same_replacement(planned, &current)) {
                return Err(changed_since_plan(&key));
            }
        }
        Ok(())
    }

    /// Fails if an earlier run has continued a replacement that this run gives up. That run could
    /// write until this one registered. `planned` has the checkpoints that the plan has read.
    pub(crate) async fn check_still_abandoned(
        &self,
        planned: &BTreeMap<Key, Checkpoint>,
    ) -> Result<()> {
        let abandoned = self.lanes.map(|partition| partition.abandoned.is_some());
        let mut abandoned = abandoned.await;
        abandoned.retain(|_, is_abandoned| *is_abandoned);
        if abandoned.is_empty() {
            return Ok(());
        }
        let stored = checkpoints(&self.context.tarn, &self.context.mirror.mirror).await?;
        for key in abandoned.keys() {
            if stored.get(key) != planned.get(key) {
                return Err(changed_since_plan(key));
            }
        }
        Ok(())
    }

    /// Everything that precedes the copy.
    pub(crate) async fn begin(&self, follow: &Follow<'_>) -> Result<()> {
        let planned = self.evidence(ReplacementStage::Planned, false).await?;
        if planned.is_empty() {
            return Ok(());
        }
        stop_if_any(&uncovered(&planned), APPEND_INSTEAD)?;
        follow.await_idle_kafka().await?;
        // This fails without READ on a group, while the operator can still omit the option.
        self.commit_groups(|_, offset| offset).await?;
        // The stage stays. This stores the choice before any group is moved.
        self.advance(ReplacementStage::Planned, ReplacementStage::Planned)
            .await?;
        self.commit_groups(inside_old_log).await?;
        self.advance(ReplacementStage::Planned, ReplacementStage::Copying)
            .await
    }

    /// Deletes the old logs. The copy must be verified, and the groups translated.
    pub(crate) async fn finish(&self) -> Result<()> {
        // This salvages again. Saved records are not replicated, and may be gone by now.
        let copied = self.evidence(ReplacementStage::Copying, false).await?;
        if copied.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(copied.iter().map(|evidence| evidence.key.clone()));
        let ends = self.kafka.replicated_ends(&keys).await?;
        let states = &self.lanes.replacing().await;
        let is_behind = self.lanes.is_behind().await;
        let decisions = overlap(copied.iter().zip(ends).map(|(evidence, end)| async move {
            let Evidence {
                key,
                replacement,
                kafka_start,
                saved,
            } = evidence;
            let is_whole = !is_behind && is_on_kafka(&states[key], key, end, self.kafka).await?;
            Ok(replacement.deletion(*kafka_start, saved, is_whole))
        }));
        let mut objections = Objections::new();
        let mut deletions = Vec::new();
        for (key, decision) in keys.iter().zip(decisions.await?) {
            match decision {
                Ok(offset) => deletions.push((key.clone(), offset)),
                Err(objection) => _ = objections.insert(key.clone(), objection),
            }
        }
        // A repeated run salvages and copies again, but it cannot restore Tarn's older records.
        let can_repeat = objections
            .values()
            .any(|objection| !matches!(objection, Objection::OlderRecords(_)));
        stop_if_any(&objections, if can_repeat { REPEAT } else { KEEP_BOTH })?;
        // A deletion that fails halfway must leave its author in the history too.
        let begun = keys.iter().map(|key| (key.clone(), 0)).collect();
        let fence = &self.context.fence;
        fence.record(Act::BeginSourceDeletion, begun).await;
        self.kafka.retrying(|| self.delete(&deletions)).await?;
        let lost = self.lanes.filter_map(|partition| {
            let replacement = partition.state.replacement;
            let deleted = replacement.filter(|it| it.stage != ReplacementStage::Planned);
            deleted.map(|it| it.lost.records)
        });
        fence.record(Act::DeleteOnSource, lost.await).await;
        self.advance(ReplacementStage::Copying, ReplacementStage::Deleted)
            .await
    }

    /// Salvages the replacements that are in `stage`. Earlier files count only if they still exist.
    async fn evidence(&self, stage: ReplacementStage, dry_run: bool) -> Result<Vec<Evidence>> {
        let replacements = self.lanes.filter_map(|it| it.state.replacement_in(stage));
        let replacements = replacements.await;
        if replacements.is_empty() {
            return Ok(Vec::new());
        }
        let topics = Topics::Names(topics_of(replacements.keys()));
        let options = SalvageOptions {
            dry_run,
            retry_limit: self.kafka.retry_limit,
        };
        let Context { admin, mirror, .. } = self.context;
        let mut report = admin.salvage(&mirror.mirror, &topics, options).await?;
        // What Kafka has removed already is not deleted by the failback.
        report
            .problems
            .retain(|problem| problem.kind != ProblemKind::Removed);
        report.outcome()?;
        let mut saved = BTreeMap::new();
        for row in report.partitions {
            if let Some((first, end)) = row.first_offset.zip(row.end_offset) {
                let found = Saved {
                    offsets: first..end,
                    records: row.records,
                };
                saved.insert((Str::from(row.topic), row.partition), found);
            }
        }
        let starts = self.retained_starts(&replacements).await?;
        let evidence = replacements
            .into_iter()
            .zip(starts)
            .map(|((key, replacement), start)| Evidence {
                saved: saved.remove(&key).unwrap_or_default(),
                kafka_start: KafkaOffset::reported(start),
                replacement,
                key,
            });
        Ok(evidence.collect())
    }

    /// Kafka's log start offsets, moved past the expired records that Tarn lacks.
    async fn retained_starts(&self, replacements: &BTreeMap<Key, Replacement>) -> Result<Vec<i64>> {
        let keys = Vec::from_iter(replacements.keys().cloned());
        let topics = topics_of(keys.iter()).into_iter().map(Str::from).collect();
        let configs = configs::read(self.kafka, topics).await?;
        let starts = self.kafka.offsets(&keys, Bound::LogStart).await?;
        overlap(keys.iter().zip(starts).map(|(key, start)| {
            let retention_ms = configs
                .get(&key.0)
                .and_then(|configs| configs.get("retention.ms")?.parse().ok());
            let only_on_kafka = start..replacements[key].complete_from;
            skip_expired(self.kafka, key, only_on_kafka, retention_ms)
        }))
        .await
    }

    /// Commits a `new` offset for each one that Kafka's groups have in the planned replacements.
    async fn commit_groups(&self, new: fn(&Checkpoint, i64) -> i64) -> Result<()> {
        let mut states = self.lanes.replacing().await;
        states.retain(|_, state| state.replacement_in(ReplacementStage::Planned).is_some());
        let found = groups::readers(self.kafka, &states, &|group| !group.is_share_group).await?;
        for (group, mut offsets) in found {
            for (key, (offset, _)) in &mut offsets {
                *offset = new(&states[key], *offset);
            }
            self.confirm(offsets.keys()).await?;
            if !commit_unless_active(self.kafka, &group.id, &offsets).await? {
                let listed = members::sentence(self.kafka, &[group.id.to_string()]).await;
                return Err(AdminError::NotReached(format!(
                    "Group {} has members on Kafka{listed}. Stop them and run the command again",
                    group.id
                )));
            }
        }
        Ok(())
    }

    async fn confirm(&self, keys: impl Iterator<Item = &Key>) -> Result<()> {
        let topics = Vec::from_iter(topics_of(keys).into_iter().map(Str::from));
        self.context.fence.confirm(&topics).await
    }

    /// Stores the replacements that are in stage `from`, as being in stage `to`.
    async fn advance(&self, from: ReplacementStage, to: ReplacementStage) -> Result<()> {
        let store = self.lanes.each(|mut lane| async move {
            let (copier, partitions) = lane.split();
            let mut checkpoints = Offsets::new();
            for Partition { key, state, .. } in partitions {
                if let Some(replacement) = &mut state.replacement
                    && replacement.stage == from
                {
                    replacement.stage = to;
                    checkpoints.insert(key.clone(), state.to_commit());
                }
            }
            copier.store(&checkpoints).await
        });
        store.await.map(drop)
    }

    async fn delete(&self, deletions: &[(Key, KafkaOffset)]) -> Result<()> {
        let kafka = self.kafka;
        for (leader, led) in kafka.by_leader(deletions.to_vec(), |(key, _)| key)? {
            let mut request = m::DeleteRecordsRequest {
                timeout_ms: DELETE_TIMEOUT_MS,
                ..Default::default()
            };
            for of_topic in led.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
                let ((name, _), _) = &of_topic[0];
                let partitions = of_topic.iter().map(|(key, offset)| DeleteRecordsPartition {
                    partition_index: key.1,
                    offset: offset.get(),
                    ..Default::default()
                });
                request.topics.push(DeleteRecordsTopic {
                    name: name.clone(),
                    partitions: partitions.collect(),
                    ..Default::default()
                });
            }
            let mut pending = BTreeMap::from_iter(led);
            // A deletion cannot be reverted, so each request has its own confirmation.
            self.confirm(pending.keys()).await?;
            for topic in kafka.cluster.call_broker(leader, &request).await?.topics {
                for result in topic.partitions {
                    let key = (topic.name.clone(), result.partition_index);
                    let what = || format!("delete the old log of {}", label(&key));
                    kafka.check(result.error_code, None, what)?;
                    pending.remove(&key);
                }
            }
            if let Some(key) = pending.keys().next() {
                return Err(kafka.omitted(key));
            }
        }
        Ok(())
    }
}

/// The first of `offsets` that may have a committed record which has not expired, or their end.
async fn skip_expired(
    kafka: &Brokers,
    key: &Key,
    offsets: Range<i64>,
    retention_ms: Option<i64>,
) -> Result<i64> {
    let now = TimeMs(now_ms());
    let mut offset = offsets.start;
    while offset < offsets.end {
        let fetched = records::read(kafka, key, offset, SCAN_BYTES).await?;
        let removable = fetched.batches.iter().take_while(|batch| {
            !batch.is_visible || is_expired(batch.header.max_timestamp, retention_ms, now)
        });
        let end = removable.last().map(|batch| batch.header.next_offset());
        match fetched.deleted_to.or(end).or(fetched.gap_end) {
            Some(next) if next > offset => offset = next.min(offsets.end),
            _ => break,
        }
    }
    Ok(offset)
}

async fn give_up(lane: &mut Lane) -> Result<()> {
    let (copier, mut partitions) = lane.split();
    partitions.retain(|partition| partition.state.is_replacing());
    let mut jobs = Vec::new();
    for partition in partitions {
        jobs.push(append_instead(partition, copier.tarn, copier.kafka));
    }
    overlap(jobs).await?;
    // The survey has not read Kafka's logs if the replacements had nothing to copy.
    lane.read_new().await
}

async fn append_instead(partition: &mut Partition, tarn: &Brokers, kafka: &Brokers) -> Result<()> {
    partition.abandoned = Some(partition.state.clone());
    partition.state.give_up_replacement();
    outcomes::survey(partition, Origin::Unchosen, (tarn, kafka)).await?;
    partition.state.next.offset = partition.spanning.origin;
    Ok(())
}

async fn choose(lane: &mut Lane) -> Result<Objections> {
    let mut objections = Objections::new();
    for partition in &mut lane.partitions {
        let is_provisional = partition.spanning.is_provisional;
        match needs_replacement(&partition.state, &partition.rules, is_provisional) {
            Ok(true) => plan_partition(partition, &lane.tarn).await?,
            Ok(false) => {}
            Err(objection) => _ = objections.insert(partition.key.clone(), objection),
        }
    }
    Ok(objections)
}

/// Reads Tarn's log, for its size and for mirrored records that it no longer has.
async fn plan_partition(partition: &mut Partition, tarn: &Brokers) -> Result<()> {
    let start = partition.state.start;
    let mut bytes = 0;
    let mut complete_from = 0;
    let mut next = 0;
    let add = |batch: &Batch| {
        let header = &batch.header;
        if header.base_offset < start && header.record_count <= header.last_offset_delta {
            complete_from = header.next_offset();
        } else if next < start && header.base_offset > next {
            complete_from = header.base_offset;
        }
        if batch.is_visible {
            bytes += batch.bytes.len() as i64;
        }
        next = header.next_offset();
        Ok(())
    };
    let log_start = partition.scan(tarn, 0..partition.end, add).await?;
    let state = &mut partition.state;
    state.origin = Some(log_start);
    state.restart_as(Replacement {
        stage: ReplacementStage::Planned,
        lost: state.kafka_only,
        old_end: state.kafka_next,
        complete_from: complete_from.max(log_start).min(start),
        bytes,
    });
    partition.share_nothing();
    Ok(())
}

async fn check_permissions(kafka: &Brokers, topics: &[String]) -> Result<()> {
    let request = access_request(topics.iter().map(Str::from));
    let mut missing = Vec::new();
    for topic in kafka.cluster.call_any(&request).await?.topics {
        let name = topic.name.unwrap_or_default();
        kafka.check(topic.error_code, None, || format!("describe topic {name}"))?;
        if topic.topic_authorized_operations & (1 << Operation::Delete.code()) == 0 {
            missing.push(format!("DELETE on topic {name}"));
        }
    }
    // Without it, Kafka omits groups from its list, and their offsets would be left behind.
    if !acls::is_allowed_on_cluster(kafka, Operation::Describe).await? {
        missing.push("DESCRIBE on the cluster".into());
    }
    if missing.is_empty() {
        return Ok(());
    }
    Err(AdminError::Precondition(format!(
        "--delete-lost-records needs these permissions on Kafka: {}. Grant them, or run the \
         command without the option, which leaves the lost records there",
        missing.join(", ")
    )))
}

fn changed_since_plan(key: &Key) -> AdminError {
    AdminError::NotReached(format!(
        "What a failback deletes in {} on Kafka has changed since the plan was made. This run has \
         changed no record. Run the command with --dry-run to see the new plan",
        label(key)
    ))
}

fn uncovered(all: &[Evidence]) -> Objections {
    let objection = |evidence: &Evidence| {
        let result = evidence
            .replacement
            .check_covered(evidence.kafka_start, &evidence.saved);
        Some((evidence.key.clone(), result.err()?))
    };
    all.iter().filter_map(objection).collect()
}

fn stop_if_any(objections: &Objections, remedy: &str) -> Result<()> {
    if objections.is_empty() {
        return Ok(());
    }
    Err(AdminError::NotReached(format!(
        "The lost records were not deleted on Kafka:\n{}\n{remedy}",
        explain(objections)
    )))
}

fn explain(objections: &Objections) -> String {
    let line = |(key, why): (&Key, &Objection)| format!("{}: {why}", label(key));
    at_most(EXPLAINED_MAX, &Vec::from_iter(objections.iter().map(line))).join("\n")
}

fn topics_of<'a>(keys: impl Iterator<Item = &'a Key>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(
        keys.map(|(topic, _)| topic.to_string()),
    ))
}

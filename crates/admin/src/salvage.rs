//! Saves the committed records that a failover has left at the source. Each leader does that for
//! its partitions; this module repeats what has failed, and checks that every partition has a
//! result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::{Serialize, Serializer};
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::failback::FailbackAction;
pub use tarn_mirror_model::salvage::ProblemKind;
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::salvage_mirror_topics_request::{SalvageLimit, SavedSalvage};
use tarn_wire::messages::salvage_mirror_topics_response::SalvagedPartition;
use tarn_wire::messages::{FailbackMirrorTopicsRequest, SalvageMirrorTopicsRequest};

use crate::brokers::{Brokers, Key, OPEN_TRANSACTION_REMEDY, Offsets, Result, Retry};
use crate::client::Admin;
use crate::error::AdminError;
use crate::events::Progress;
use crate::failback_state::{CopyStart, checkpoint_group, returned_offset};
use crate::layout::Layout;
use crate::overlap::overlap;
use crate::topics::Topics;
use crate::truncated::{Truncation, Truncations};

/// How often an attempt that has saved something restarts the time limit.
const EXTENSIONS_MAX: usize = 100;
/// The least time that the source gets to respond, however short the limit is.
const SOURCE_WAIT_MIN: Duration = Duration::from_secs(3);
/// How long checkpoints are retried if no failback is known to have stored any.
const UNEXPECTED_CHECKPOINTS_WAIT: Duration = Duration::from_secs(10);
/// How long the leaders get to report the offsets of the failover.
const LOSS_WAIT: Duration = Duration::from_secs(10);

/// How a salvage runs.
#[derive(Debug, Clone, Copy)]
pub struct SalvageOptions {
    /// Reads and counts the records without saving them.
    pub dry_run: bool,
    /// How long attempts that save nothing are repeated.
    pub retry_limit: Duration,
}

/// Why a salvage is incomplete.
#[derive(Debug, Serialize)]
pub struct SalvageProblem {
    /// What can be done about it.
    #[serde(serialize_with = "kind_name")]
    pub kind: ProblemKind,
    /// It names the partition, if it concerns one.
    pub text: String,
}

fn kind_name<S: Serializer>(kind: &ProblemKind, to: S) -> std::result::Result<S::Ok, S::Error> {
    to.serialize_str(kind.name())
}

/// The salvage of one partition.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionSalvage {
    /// The topic.
    pub topic: String,
    /// The partition, which may exist only at the source.
    pub partition: i32,
    /// The first of the source's offsets that were examined.
    pub first_offset: Option<i64>,
    /// The offset after the last one.
    pub end_offset: Option<i64>,
    /// The records, including those of earlier runs.
    pub records: i64,
    /// Those of them that their producers have sent again to the destination.
    pub resent_records: i64,
    /// Whether the partition has no problem.
    pub complete: bool,
}

/// The result of a salvage.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SalvageReport {
    /// The selected topics that have failed over.
    pub topics: Vec<String>,
    /// Sorted by topic and partition.
    pub partitions: Vec<PartitionSalvage>,
    /// The sum over the partitions.
    pub records: i64,
    /// The sum over the partitions.
    pub resent_records: i64,
    /// The records that this run has saved, or would save.
    pub new_records: i64,
    /// Their size.
    pub new_bytes: i64,
    /// The truncations that this run has saved.
    pub new_truncations: Vec<String>,
    /// Empty if the result is complete.
    pub problems: Vec<SalvageProblem>,
}

impl SalvageReport {
    /// Fails unless the result is complete. A loss is final only if nothing else remains to do.
    /// A summary has one line for each kind of problem.
    pub fn outcome(&self, layout: Layout) -> Result<()> {
        if layout == Layout::Full {
            let lines = self.problems.iter().map(|problem| problem.text.as_str());
            return self.outcome_with(&Vec::from_iter(lines).join("\n"));
        }
        let mut lines = Vec::new();
        let mut rest = Vec::from_iter(&self.problems);
        while let Some(first) = rest.first().copied() {
            let before = rest.len();
            rest.retain(|problem| problem.kind != first.kind);
            lines.push(match before - rest.len() - 1 {
                0 => first.text.clone(),
                more => format!("{} (--full shows {more} more of this kind)", first.text),
            });
        }
        self.outcome_with(&lines.join("\n"))
    }

    fn outcome_with(&self, lines: &str) -> Result<()> {
        if self.problems.is_empty() {
            return Ok(());
        }
        let has = |kind| self.problems.iter().any(|problem| problem.kind == kind);
        let mut again =
            format!("The salvage is incomplete. Run it again once this is resolved:\n{lines}");
        if has(ProblemKind::OpenTransaction) {
            again = format!("{again}\n{OPEN_TRANSACTION_REMEDY}");
        }
        Err(if has(ProblemKind::Failed) {
            AdminError::Incomplete(vec![again])
        } else if has(ProblemKind::Retriable) || has(ProblemKind::OpenTransaction) {
            AdminError::NotReached(again)
        } else {
            AdminError::Differs(format!("The salvage cannot be complete:\n{lines}"))
        })
    }

    fn add(&mut self, found: &SalvagedPartition) {
        let label = format!("{}-{}", found.topic_name, found.partition_index);
        for problem in &found.problems {
            self.problems.push(SalvageProblem {
                kind: ProblemKind::from_wire(problem.kind),
                text: format!("{label}: {}", problem.text),
            });
        }
        self.records += found.record_count;
        self.resent_records += found.resent_count;
        let known = |offset: i64| (offset >= 0).then_some(offset);
        self.partitions.push(PartitionSalvage {
            topic: found.topic_name.to_string(),
            partition: found.partition_index,
            first_offset: known(found.first_offset),
            end_offset: known(found.end_offset),
            records: found.record_count,
            resent_records: found.resent_count,
            complete: found.problems.is_empty(),
        });
    }
}

/// The latest result of each partition of a topic.
#[derive(Default)]
struct TopicResults(BTreeMap<i32, SalvagedPartition>);

impl TopicResults {
    fn has_all(&self) -> bool {
        let count = self.0.values().map(|found| found.partition_count).max();
        count.is_some_and(|count| self.0.keys().copied().eq(0..count))
    }

    fn is_final(&self) -> bool {
        let mut problems = self.0.values().flat_map(|found| &found.problems);
        self.has_all() && problems.all(|problem| problem.kind != ProblemKind::Retriable as i8)
    }
}

struct Salvage<'a> {
    admin: &'a Admin,
    tarn: Brokers,
    request: SalvageMirrorTopicsRequest,
    results: BTreeMap<Str, TopicResults>,
    progress: Progress,
    read_bytes: AtomicU64,
}

impl Admin {
    /// Salvages the selected topics that have failed over. See [`SalvageReport::outcome`].
    pub async fn salvage(
        &self,
        mirror: &str,
        topics: &Topics,
        options: SalvageOptions,
    ) -> Result<SalvageReport> {
        let source_wait = options.retry_limit.max(SOURCE_WAIT_MIN);
        let mut salvage = Salvage {
            admin: self,
            tarn: Brokers::new("Tarn", self.cluster.clone(), vec![], options.retry_limit),
            request: SalvageMirrorTopicsRequest {
                mirror_name: mirror.into(),
                dry_run: options.dry_run,
                source_wait_ms: source_wait.as_millis().try_into().unwrap_or(i32::MAX),
                ..Default::default()
            },
            results: BTreeMap::new(),
            progress: self.events.progress("bytes"),
            read_bytes: AtomicU64::new(0),
        };
        salvage.select(topics).await?;
        let report = salvage.run().await?;
        let mut problems = report.problems.iter();
        if !options.dry_run && problems.all(|problem| problem.kind == ProblemKind::Removed) {
            salvage.record_completion().await;
        }
        Ok(report)
    }
}

impl Salvage<'_> {
    /// Finds the topics, and where failbacks have ended their lost records.
    async fn select(&mut self, topics: &Topics) -> Result<()> {
        let admin = self.admin;
        let mirror = &self.request.mirror_name;
        let rows = self.tarn.retrying(|| admin.partitions_of(mirror, topics));
        let mut rows = rows.await?;
        rows.retain(|row| *topics != Topics::All || !row.is_excluded());
        let mut mirrored = BTreeSet::from_iter(rows.into_iter().map(|row| row.topic));
        let describe = FailbackMirrorTopicsRequest {
            mirror_name: mirror.clone(),
            action: FailbackAction::Describe as i8,
            ..Default::default()
        };
        let failbacks = self.tarn.retrying(|| admin.call_own(&describe)).await?;
        // A caller who may only read the topics can count the lost records.
        if self.request.dry_run && failbacks.lacks_alter {
            admin.events.warn(format!(
                "A salvage would be rejected, because it needs ALTER on mirror {mirror}"
            ));
        }
        let mut phases = BTreeMap::new();
        let mut reverted = BTreeSet::new();
        for topic in failbacks.topics {
            if topic.is_member && mirrored.remove(topic.name.as_str()) {
                if topic.cutover == Cutover::Reverted as i8 {
                    reverted.insert(topic.name.clone());
                }
                if topic.phase >= FailbackPhase::Copying as i8 {
                    phases.insert(topic.name.clone(), topic.phase);
                }
                self.results.insert(topic.name, TopicResults::default());
            }
        }
        let named = mirrored
            .first()
            .filter(|_| matches!(topics, Topics::Names(_)));
        if named.is_some() || self.results.is_empty() {
            let subject = named.map_or("No selected topic is".into(), |topic| {
                format!("Topic {topic} is not")
            });
            return Err(AdminError::Precondition(format!(
                "{subject} failed over. A topic that is mirrored gets all of the source's records"
            )));
        }
        self.add_checkpoints(&phases, &reverted).await
    }

    /// `phases` has the topics whose failback has begun to copy. The records that Kafka has
    /// accepted after a cutover are lost too if that cutover was `reverted`.
    async fn add_checkpoints(
        &mut self,
        phases: &BTreeMap<Str, i8>,
        reverted: &BTreeSet<Str>,
    ) -> Result<()> {
        let mut returned = BTreeSet::new();
        let mut checkpoints = self.checkpoints(!phases.is_empty()).await?;
        checkpoints.retain(|(topic, _), _| self.results.contains_key(topic));
        let untruncated = self.untruncated_copies(&checkpoints).await?;
        for (key, (_, checkpoint)) in checkpoints {
            let Some(start) = CopyStart::of(&checkpoint) else {
                continue;
            };
            // A broker of an earlier release would also apply the end of an earlier failback.
            let has_end = phases.contains_key(&key.0) && !reverted.contains(&key.0);
            let end_offset = returned_offset(&checkpoint).filter(|_| has_end);
            if end_offset.is_some() {
                returned.insert(key.clone());
            }
            let (failed_over_at_ms, end_offset) = match untruncated.get(&key) {
                // What Kafka has accepted after that copy is lost in the current failover.
                Some(current_ms) => (*current_ms, None),
                None => (start.failed_over_at_ms, end_offset),
            };
            self.request.limits.push(SalvageLimit {
                topic_name: key.0,
                partition_index: key.1,
                end_offset: end_offset.unwrap_or(i64::MAX),
                written_from: start.offset(),
                failed_over_at_ms,
                ..Default::default()
            });
        }
        for (topic, phase) in phases {
            if *phase == FailbackPhase::Finished as i8 && !returned.contains(&(topic.clone(), 0)) {
                self.admin.events.warn(format!(
                    "The failback of {topic} has no checkpoint, so the salvage includes what \
                     applications have written to Kafka since"
                ));
            }
        }
        Ok(())
    }

    /// The partitions that have failed over again before the truncation of an earlier failback,
    /// with the time of the current failover. Tarn still has the records that were copied.
    async fn untruncated_copies(&self, checkpoints: &Offsets) -> Result<BTreeMap<Key, i64>> {
        let mut topics = Vec::from_iter(checkpoints.keys().map(|(topic, _)| topic.to_string()));
        topics.dedup();
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let mirror = &self.request.mirror_name;
        let losses = self.admin.recorded_loss(mirror, &topics, LOSS_WAIT).await;
        let (mut epochs, mut copies) = (BTreeMap::new(), BTreeMap::new());
        for loss in losses.partitions() {
            let key = (Str::from(loss.topic.as_str()), loss.partition);
            if let Some((_, checkpoint)) = checkpoints.get(&key)
                && let Some(start) = CopyStart::of(checkpoint)
                && let Some((epoch, end)) = start.earlier_copy(loss)
                && let Some(current_ms) = loss.failed_over_at_ms
            {
                epochs.insert(key.clone(), epoch);
                copies.insert(key, (end, current_ms));
            }
        }
        if copies.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topics = Vec::from_iter(topics.iter().map(Str::from));
        let cluster = self.tarn.cluster.clone();
        let tarn = Brokers::new("Tarn", cluster, topics, self.tarn.retry_limit);
        tarn.refresh().await;
        let mut untruncated = BTreeMap::new();
        for (key, (epoch, epoch_end)) in tarn.epoch_ends(&epochs).await? {
            let (copy_end, current_ms) = copies[&key];
            if epoch == epochs[&key] && epoch_end >= copy_end {
                untruncated.insert(key, current_ms);
            }
        }
        Ok(untruncated)
    }

    /// The failbacks of an earlier release have checkpoints, but no phase. A caller needs no
    /// permission to read those: without them, the salvage saves more records, never fewer.
    async fn checkpoints(&self, are_expected: bool) -> Result<Offsets> {
        let group = checkpoint_group(&self.request.mirror_name);
        if are_expected {
            return self.tarn.committed(&group).await;
        }
        let retry_limit = self.tarn.retry_limit.min(UNEXPECTED_CHECKPOINTS_WAIT);
        let tarn = Brokers::new("Tarn", self.tarn.cluster.clone(), vec![], retry_limit);
        Ok(tarn.committed(&group).await.unwrap_or_default())
    }

    /// Lets the verdict advise the next step.
    async fn record_completion(&self) {
        let request = FailbackMirrorTopicsRequest {
            mirror_name: self.request.mirror_name.clone(),
            action: FailbackAction::Salvaged as i8,
            topics: self.results.keys().cloned().collect(),
            ..Default::default()
        };
        let recorded = self.tarn.retrying(|| self.admin.call_own(&request));
        if let Err(error) = recorded.await {
            self.admin.events.warn(format!(
                "The status will still advise a salvage, because this one was not recorded: {error}"
            ));
        }
    }

    async fn saved(&self) -> Result<Truncations> {
        let mirror = Some(self.request.mirror_name.as_str());
        let list = || self.admin.truncations(mirror, &Topics::All, &[]);
        let mut saved = self.tarn.retrying(list).await?;
        let is_wanted =
            |file: &Truncation| file.salvaged && self.results.contains_key(file.topic.as_str());
        saved.truncations.retain(is_wanted);
        Ok(saved)
    }

    async fn run(&mut self) -> Result<SalvageReport> {
        let mut saved = self.saved().await?;
        if let Err(error) = saved.outcome() {
            self.admin.events.warn(format!(
                "{error}. Records that an earlier run saved there are saved again; an export has \
                 them once"
            ));
        }
        let earlier = BTreeSet::from_iter(saved.truncations.iter().map(|file| file.id.clone()));
        let mut retry = Retry::new(self.tarn.retry_limit);
        let mut extensions = 0;
        let mut last_read = Instant::now();
        let mut report = loop {
            let read_before = self.read_bytes.load(Ordering::Relaxed);
            let errors = self.attempt(&saved.truncations).await?;
            let count_before = saved.truncations.len();
            saved = self.saved().await?;
            if saved.truncations.len() > count_before && extensions < EXTENSIONS_MAX {
                extensions += 1;
                retry = Retry::new(self.tarn.retry_limit);
            }
            let unfinished = AdminError::Retriable(String::new());
            let is_final = self.results.values().all(TopicResults::is_final);
            if self.read_bytes.load(Ordering::Relaxed) > read_before {
                last_read = Instant::now();
            }
            let is_overdue = last_read.elapsed() >= self.tarn.retry_limit;
            if is_final || is_overdue || retry.after(unfinished).await.is_err() {
                break self.report(errors);
            }
        };
        for file in saved.truncations {
            if !self.request.dry_run && !earlier.contains(&file.id) {
                report.new_records += file.records;
                report.new_bytes += file.bytes;
                report.new_truncations.push(file.id);
            }
        }
        Ok(report)
    }

    /// Runs the unfinished topics on all brokers, and returns their retriable errors.
    async fn attempt(&mut self, saved: &[Truncation]) -> Result<BTreeSet<String>> {
        let unfinished = self.results.iter().filter(|(_, found)| !found.is_final());
        self.request.topics = unfinished.map(|(topic, _)| topic.clone()).collect();
        self.request.saved = Vec::from_iter(saved.iter().map(|file| SavedSalvage {
            topic_id: file.topic_id,
            partition_index: file.partition,
            first_offset: file.first_offset,
            end_offset: file.end_offset,
            record_count: file.records,
            salvage: file.salvage.clone(),
            ..Default::default()
        }));
        let own = &*self;
        let brokers = own.tarn.retrying(|| own.admin.brokers()).await?;
        let run_at = |broker| async move { Ok(own.run_at(broker).await) };
        let outcomes = overlap(brokers.into_iter().map(run_at)).await?;
        let mut errors = BTreeSet::new();
        for outcome in outcomes {
            match outcome {
                Ok(partitions) => {
                    for found in partitions {
                        let topic = self.results.entry(found.topic_name.clone()).or_default();
                        topic.0.insert(found.partition_index, found);
                    }
                }
                Err(error) if error.is_retriable() => _ = errors.insert(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(errors)
    }

    async fn run_at(&self, broker: NodeId) -> Result<Vec<SalvagedPartition>> {
        let mut response = self.admin.call_own_at(broker, &self.request).await?;
        let mut partitions = Vec::new();
        loop {
            partitions.append(&mut response.partitions);
            let bytes = response.read_bytes.max(0) as u64;
            let before = self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.progress.set(before.saturating_add(bytes));
            if response.run_id.is_zero() {
                return Ok(partitions);
            }
            let poll = SalvageMirrorTopicsRequest {
                mirror_name: self.request.mirror_name.clone(),
                run_id: response.run_id,
                ..Default::default()
            };
            response = self.admin.call_own_at(broker, &poll).await?;
        }
    }

    fn report(&self, errors: BTreeSet<String>) -> SalvageReport {
        let mut report = SalvageReport::default();
        let retriable = |text| SalvageProblem {
            kind: ProblemKind::Retriable,
            text,
        };
        if !self.results.values().all(TopicResults::is_final) {
            report.problems.extend(errors.into_iter().map(retriable));
        }
        for (topic, results) in &self.results {
            report.topics.push(topic.to_string());
            for found in results.0.values() {
                report.add(found);
                if self.request.dry_run {
                    report.new_records += found.new_record_count;
                    report.new_bytes += found.new_bytes;
                }
            }
            if !results.has_all() {
                let text = format!("{topic}: no leader has salvaged some of its partitions");
                report.problems.push(retriable(text));
            }
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_of_one_kind_do_not_hide_a_removal() {
        let problem = |kind, text: &str| SalvageProblem {
            kind,
            text: text.into(),
        };
        let mut report = SalvageReport::default();
        assert!(report.outcome(Layout::Summary).is_ok());
        let waiting = (0..119).map(|_| problem(ProblemKind::Retriable, "a-0: no leader"));
        report.problems.extend(waiting);
        report
            .problems
            .push(problem(ProblemKind::Removed, "b-0: removed"));
        let error = report.outcome(Layout::Summary).unwrap_err();
        assert_eq!(
            error.kind(),
            report.outcome(Layout::Full).unwrap_err().kind()
        );
        let text = error.to_string();
        let lines = Vec::from_iter(text.lines().skip(1));
        let first = "a-0: no leader (--full shows 118 more of this kind)";
        assert_eq!(lines, [first, "b-0: removed"]);
    }
}

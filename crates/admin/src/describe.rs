//! What brokers describe about mirrors, independent of the protocol revision.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde::ser::SerializeStruct;
use tarn_client::ConnectFault;
use tarn_metadata::failback::{Cutover, FailbackPhase};
use tarn_mirror_model::failback::Omission;
use tarn_mirror_model::limit::CopyLimit;
use tarn_mirror_model::notice::{Attention, Cause, Notice};
use tarn_mirror_model::rate::RecentCopy;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words::count;
use tarn_types::NodeId;
use tarn_wire::ProtocolRevision;
use tarn_wire::messages::describe_mirrors_response::{DescribedMirror, DescribedMirrorPartition};

use crate::failback_marks::{FailbackMarks, FailbackProgress, Rejection};
use crate::format::{known, utc};

/// The partitions of mirrors, merged from all brokers.
pub struct Description {
    /// One row for each partition, sorted by mirror, topic and partition.
    pub rows: Vec<PartitionRow>,
    /// What the brokers report beyond partition states.
    pub notices: Vec<NoticeRow>,
    /// One line for each broker that did not respond.
    pub unreachable_brokers: Vec<String>,
    pub(crate) memories: BTreeMap<String, MirrorMemory>,
}

/// What the brokers remember of earlier checks and commands.
#[derive(Debug, Clone, Default)]
pub(crate) struct MirrorMemory {
    /// The items that failed in the last readiness check.
    pub(crate) failing_items: Vec<String>,
    /// Where the source last responded, if it has not at the current address.
    pub(crate) former_bootstrap: Option<String>,
    /// Whether a switchover, and not a failover, has last moved topics to this cluster.
    pub(crate) is_switched_over: bool,
    pub(crate) salvaged: BTreeSet<String>,
    pub(crate) failbacks: BTreeMap<String, FailbackMarks>,
    pub(crate) progress: BTreeMap<String, FailbackProgress>,
}

impl MirrorMemory {
    pub(crate) fn omission(&self, topic: &str) -> Option<Omission> {
        let has_begun = self.progress.get(topic)?.phase != FailbackPhase::NotBegun;
        let differences = self.failbacks.get(topic)?.differences;
        Omission::from_differences(differences).filter(|_| !has_begun)
    }

    /// Whether the cutover of a failback has ended the writes to the topic.
    pub(crate) fn is_cut_over(&self, topic: &str) -> bool {
        let progress = self.progress.get(topic);
        progress.is_some_and(|progress| progress.cutover == Cutover::Done)
    }

    /// Adds the response of one broker.
    pub(crate) fn add(&mut self, mirror: &DescribedMirror) {
        if self.failing_items.is_empty() {
            let ids = mirror.failing_check_items.iter();
            self.failing_items = ids.map(ToString::to_string).collect();
        }
        if !mirror.former_bootstrap_servers.is_empty() {
            self.former_bootstrap = Some(mirror.former_bootstrap_servers.to_string());
        }
        self.is_switched_over |= mirror.is_switched_over;
        for recovery in &mirror.recoveries {
            let topic = recovery.topic_name.to_string();
            if recovery.is_salvaged {
                self.salvaged.insert(topic.clone());
            }
            let rejection = known_time(recovery.rejected_at_ms).map(|at_ms| Rejection {
                at_ms,
                options: recovery.rejected_options,
            });
            let progress = FailbackProgress {
                phase: FailbackPhase::from_code(recovery.phase).unwrap_or_default(),
                cutover: Cutover::from_code(recovery.cutover).unwrap_or_default(),
                is_caught_up: recovery.is_caught_up,
                rejection,
            };
            self.progress.insert(topic.clone(), progress);
            // A broker whose metadata lags must not hide a difference.
            let marks = self.failbacks.entry(topic).or_default();
            marks.options = recovery.options;
            marks.differences |= recovery.differences;
        }
    }
}

impl Description {
    pub(crate) fn memory_of(&self, mirror: &str) -> MirrorMemory {
        self.memories.get(mirror).cloned().unwrap_or_default()
    }

    /// Adds its size to the notice of each lost topic. A broker knows only its own partitions.
    pub(crate) fn with_lost_records(mut self) -> Description {
        for NoticeRow { mirror, notice } in &mut self.notices {
            if notice.cause != Cause::LostTopic {
                continue;
            }
            let rows = self.rows.iter().filter(|row| row.topic == *notice.item);
            let sizes = rows.map(|row| Some(row.destination_offset - row.tarn.log_start_offset?));
            if let Some(offsets) = sizes.sum::<Option<i64>>() {
                notice.text = format!(
                    "the source has lost it, and Tarn has the only copy of up to {}. To see what \
                     an undo would return: {}",
                    count(offsets, "record"),
                    Command::mirror(Subcommand::Undo, mirror).on_topics([notice.item.as_str()])
                );
            }
        }
        self
    }

    /// Adds to each row why a failback of all topics leaves it out.
    pub(crate) fn with_omissions(mut self) -> Description {
        for row in self.rows.iter_mut().filter(|row| row.is_removed()) {
            let memory = self.memories.get(&row.mirror);
            row.tarn.omission = memory.and_then(|memory| memory.omission(&row.topic));
        }
        self
    }

    /// The part about one mirror that its verdict covers.
    pub(crate) fn without_excluded(&self, mirror: &str) -> Description {
        let mut description = self.of_mirror(mirror);
        description.rows.retain(|row| !row.is_excluded());
        description
    }

    /// The part about one mirror.
    pub(crate) fn of_mirror(&self, mirror: &str) -> Description {
        let rows = self.rows.iter().filter(|row| row.mirror == mirror);
        let notices = self.notices.iter().filter(|row| row.mirror == mirror);
        Description {
            rows: rows.cloned().collect(),
            notices: notices.cloned().collect(),
            unreachable_brokers: self.unreachable_brokers.clone(),
            memories: [(mirror.to_owned(), self.memory_of(mirror))].into(),
        }
    }
}

/// A partition of a mirror. A number is -1 if it is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRow {
    /// The mirror.
    pub mirror: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The source's high watermark.
    pub source_offset: i64,
    /// The destination's high watermark.
    pub destination_offset: i64,
    /// The last known lag in offsets. See [`PartitionRow::current_lag`].
    pub lag: i64,
    /// The actual state.
    pub state: MirrorState,
    /// The last leader epoch that was mirrored.
    pub last_mirror_epoch: i32,
    /// The retries of a FAILED partition; -1 if its error is not retried.
    pub retry_attempt: i16,
    /// Why the partition has failed or is stalled.
    pub error_message: Option<String>,
    /// The age of the oldest record that is not mirrored yet.
    pub lag_ms: i64,
    /// The leader on the destination.
    pub leader: NodeId,
    /// The state that an operator last asked for.
    pub desired_state: Option<MirrorState>,
    /// The time since the last successful fetch.
    pub last_fetch_age_ms: i64,
    /// Fields that KIP-1279 does not have.
    pub tarn: TarnFields,
}

/// The fields of a partition that only Tarn reports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TarnFields {
    /// An estimate of the lag in bytes.
    pub lag_bytes: Option<i64>,
    /// Since when the lag is unknown, in epoch ms.
    pub lag_unknown_since_ms: Option<i64>,
    /// The rate that applies.
    pub throttle: Option<Throttle>,
    /// What was copied recently.
    pub recent: Option<RecentCopy>,
    /// What limits the copy, apart from a throttle.
    pub limit: Option<CopyLimit>,
    /// Since when the partition has its error, in epoch ms.
    pub error_since_ms: Option<i64>,
    /// Why the partition's leader cannot use the source.
    pub source_fault: Option<ConnectFault>,
    /// Offsets that the source deleted before they were mirrored.
    pub skipped_offsets: i64,
    /// Offsets that were truncated because the log diverged from the source.
    pub truncated_offsets: i64,
    /// The destination's log start offset.
    pub log_start_offset: Option<i64>,
    /// Why only a failback that names its topic returns it.
    pub omission: Option<Omission>,
}

/// A rate limit on mirroring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Throttle {
    /// Where it is configured.
    pub scope: String,
    /// The rate.
    pub bytes_per_second: i64,
    /// Whether it currently delays fetches.
    pub holds_back: bool,
}

impl TarnFields {
    pub(crate) fn of(p: &DescribedMirrorPartition) -> TarnFields {
        TarnFields {
            lag_bytes: known(p.lag_bytes),
            lag_unknown_since_ms: known_time(p.lag_unknown_since_ms),
            throttle: known(p.throttle_rate).map(|bytes_per_second| Throttle {
                scope: p.throttle_scope.to_string(),
                bytes_per_second,
                holds_back: p.throttled,
            }),
            recent: RecentCopy::from_wire(p),
            limit: CopyLimit::from_name(&p.copy_limit),
            error_since_ms: known_time(p.error_since_ms),
            source_fault: ConnectFault::from_wire(p.source_fault),
            skipped_offsets: p.skipped_offsets,
            truncated_offsets: p.truncated_offsets,
            log_start_offset: known(p.log_start_offset),
            omission: None,
        }
    }
}

/// A broker reports no lag while it is unknown, but the offsets still give a lower bound.
pub(crate) fn last_known_lag(p: &DescribedMirrorPartition) -> i64 {
    if p.lag >= 0 || p.source_offset < 0 || p.destination_offset < 0 {
        return p.lag;
    }
    let lag = (p.source_offset - p.destination_offset).max(0);
    // Without a lag in time, the source has not responded since the broker started.
    if lag > 0 || p.lag_ms >= 0 { lag } else { -1 }
}

fn known_time(ms: i64) -> Option<i64> {
    (ms > 0).then_some(ms)
}

/// The state with this name in any protocol revision.
pub(crate) fn parse_state(name: &str) -> MirrorState {
    let mut states = MirrorState::ALL.into_iter();
    let found = states
        .find(|state| state.name() == name || state.name_for(ProtocolRevision::July2026) == name);
    found.unwrap_or(MirrorState::Unknown)
}

impl PartitionRow {
    /// A partition of which only the name is known.
    pub fn unknown(mirror: &str, topic: &str, partition: i32) -> Self {
        Self {
            mirror: mirror.into(),
            topic: topic.into(),
            partition,
            source_offset: -1,
            destination_offset: -1,
            lag: -1,
            state: MirrorState::Unknown,
            last_mirror_epoch: -1,
            retry_attempt: -1,
            error_message: None,
            lag_ms: -1,
            leader: NodeId::NONE,
            desired_state: None,
            last_fetch_age_ms: -1,
            tarn: TarnFields::default(),
        }
    }

    /// The lag in offsets, or `None` while the source may have more than it last reported.
    pub fn current_lag(&self) -> Option<i64> {
        known(self.lag).filter(|_| self.tarn.lag_unknown_since_ms.is_none())
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.state == MirrorState::Failed
    }

    /// Whether the source has another topic of this name, of which nothing is copied.
    pub(crate) fn is_recreated(&self) -> bool {
        let error = self.error_message.as_deref().unwrap_or_default();
        self.is_failed() && error.starts_with(tarn_mirror_model::notice::RECREATED_TEXT)
    }

    /// Whether the topic has failed over, or is doing so.
    pub fn is_removed(&self) -> bool {
        self.desired_state == Some(MirrorState::Stopped)
    }

    /// Whether an exclusion has taken the topic out of the mirror.
    pub(crate) fn is_excluded(&self) -> bool {
        self.tarn.omission == Some(Omission::Excluded)
    }
}

/// A notice about a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoticeRow {
    /// The mirror.
    pub mirror: String,
    /// What a broker reports about it.
    pub notice: Notice,
}

impl NoticeRow {
    /// Whether it describes normal operation, and is shown only on request.
    pub fn is_routine(&self) -> bool {
        let rule = self.notice.cause.rule();
        rule.attention == Attention::Routine || rule.is_expected
    }

    /// Whether it makes the mirror unhealthy.
    pub fn is_problem(&self) -> bool {
        self.notice.cause.rule().attention == Attention::Problem
    }
}

/// The topics that are fenced at the source, or will be when it responds. An unfence applies to
/// these topics, and a failback rejects them.
pub(crate) fn topics_to_unfence(notices: &[NoticeRow]) -> impl Iterator<Item = &str> {
    let notices = notices.iter().map(|row| &row.notice);
    let fences =
        notices.filter(|notice| matches!(notice.cause, Cause::Fence | Cause::FencePending));
    fences.map(|notice| notice.item.as_str())
}

impl Serialize for NoticeRow {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let notice = &self.notice;
        let mut fields = serializer.serialize_struct("Notice", 5)?;
        fields.serialize_field("kind", notice.kind.as_str())?;
        fields.serialize_field("item", notice.item.as_str())?;
        fields.serialize_field("text", &notice.text)?;
        fields.serialize_field("sinceMs", &notice.since_ms)?;
        fields.serialize_field("cause", notice.cause.rule().name)?;
        fields.end()
    }
}

impl fmt::Display for NoticeRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.notice.sentence())?;
        match self.notice.since_ms {
            Some(ms) => write!(f, " (since {})", utc(ms)),
            None => Ok(()),
        }
    }
}

/// A mirror in the list of mirrors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorRow {
    /// The name.
    pub mirror: String,
    /// The number of topics.
    pub topics: i32,
    /// Empty if the source has never responded.
    pub source_cluster_id: String,
    /// The source's `bootstrap.servers`.
    pub source_bootstrap: String,
}

/// One config of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ConfigRow {
    /// The mirror.
    pub mirror: String,
    /// The name of the config.
    pub key: String,
    /// `None` if there is no value, or if it is a secret.
    pub value: Option<String>,
    /// Whether the value is set for this mirror, rather than a default.
    #[serde(rename = "set")]
    pub is_set: bool,
    /// Whether the cluster hides the value.
    #[serde(rename = "sensitive")]
    pub is_secret: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_read_by_their_names_in_every_revision() {
        assert_eq!(
            MirrorState::ALL.map(|it| parse_state(it.name())),
            MirrorState::ALL
        );
        assert_eq!(parse_state("LOG_TRUNCATION"), MirrorState::Preparing);
    }
}

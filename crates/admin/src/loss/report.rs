//! The loss report, which is the same before a failover, after it and in the history.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use tarn_mirror_model::findings::{Finding, FindingKind, MISSING_STATE};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::usage::SourceState;
use tarn_mirror_model::words::count;
use tarn_wire::Str;
use tarn_wire::messages::DescribeMirrorLossResponse;
use tarn_wire::messages::describe_mirror_loss_response::{
    MirrorLossPartition, SpanningTransaction,
};

use super::unfinished::Unfinished;
use crate::consistent::{Consistency, HeldGroup};
use crate::describe::parse_state;
use crate::format::{known, span, utc};

/// Maximum number of partitions of a topic for which empty rows are made.
const PARTITIONS_MAX: i32 = 100_000;

/// The state of a partition in a loss report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossState {
    /// The partition exists on the destination.
    Present(MirrorState),
    /// Only the source has the partition.
    Missing,
}

impl fmt::Display for LossState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LossState::Present(state) => state.fmt(f),
            LossState::Missing => f.write_str(MISSING_STATE),
        }
    }
}

impl Serialize for LossState {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The loss of one partition. `None` means unknown, never 0. Times are epoch ms.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionLoss {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// `None` if no leader has responded.
    pub state: Option<LossState>,
    /// The source's high watermark in its last response.
    pub source_end: Option<i64>,
    /// When that request was sent.
    pub source_end_at_ms: Option<i64>,
    /// The first offset that is lost.
    pub local_end: Option<i64>,
    /// The number of lost offsets; a lower bound unless `exact`.
    pub lost: Option<i64>,
    /// How many of them the mirror has truncated and not copied again.
    #[serde(skip_serializing_if = "is_zero")]
    pub truncated: i64,
    /// Whether the source has responded after the failover.
    pub exact: bool,
    /// The time span in which the lost records were written.
    pub lost_ms: Option<i64>,
    /// The time from the source's last response to the failover, or to now.
    pub blind_ms: Option<i64>,
    /// Transactions that the failover aborts.
    pub open_transactions: Option<i64>,
    /// The transactions that were open at the failover, as far as it has recorded them.
    #[serde(skip)]
    pub spanning_transactions: Vec<SpanningTransaction>,
    /// The number of groups that have consumed lost records.
    pub groups_ahead: Option<i64>,
    /// Some of these groups.
    pub groups: Vec<String>,
    /// When the partition failed over.
    pub failed_over_at_ms: Option<i64>,
    /// The offsets that the failover has skipped after `local_end`. They are not lost.
    #[serde(skip_serializing_if = "is_zero")]
    pub offset_gap: i32,
    /// Transactions that the failover has left open.
    #[serde(skip_serializing_if = "is_zero")]
    pub prepared_transactions: i32,
    /// Only a verdict requests it.
    #[serde(skip)]
    pub(crate) usage: PartitionUsage,
}

/// How a partition has been used since its failover. `None` means unknown.
#[derive(Debug, Default)]
pub(crate) struct PartitionUsage {
    pub(crate) source: SourceState,
    /// The offsets that this cluster has accepted.
    pub(crate) written: Option<i64>,
    /// The offsets that the source has accepted since its first response after the failover.
    pub(crate) source_growth: Option<i64>,
    /// Whether a new record can remove an older one, by compaction or by `retention.bytes`.
    pub(crate) can_displace: bool,
    /// Only for a compacted topic whose failback has left differences.
    pub(crate) current_source_end: Option<i64>,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn distance(range: std::ops::Range<i64>) -> Option<i64> {
    Some((known(range.end)? - known(range.start)?).max(0))
}

impl PartitionLoss {
    /// Whether it was added to this cluster after the failover. Nothing of it was mirrored, but
    /// the source can have a partition with the same index.
    pub(crate) fn is_added_later(&self) -> bool {
        self.state == Some(LossState::Present(MirrorState::Stopped))
            && self.failed_over_at_ms.is_none()
            && self.local_end.is_none()
    }

    fn new(topic: &str, row: MirrorLossPartition, now_ms: i64) -> PartitionLoss {
        let truncated = Some(row.truncated_offsets).filter(|offsets| *offsets > 0);
        let lost = distance(row.local_end..row.source_end).max(truncated);
        let failed_over_at_ms = known(row.failed_over_at_ms);
        // Rounded up to the next second: both times are those of requests, and a Fetch may wait
        // that long for its records.
        let lost_ms = distance(row.complete_until_ms..row.source_end_at_ms).map(|ms| match lost {
            Some(1..) => (ms - ms % 1000).saturating_add(1000),
            _ => ms,
        });
        PartitionLoss {
            topic: topic.into(),
            partition: row.partition_index,
            state: match row.state.as_str() {
                "" => None,
                MISSING_STATE => Some(LossState::Missing),
                name => Some(LossState::Present(parse_state(name))),
            },
            source_end: known(row.source_end),
            source_end_at_ms: known(row.source_end_at_ms),
            local_end: known(row.local_end),
            lost,
            truncated: truncated.unwrap_or(0),
            exact: lost.is_some() && (0..row.source_end_at_ms).contains(&row.failed_over_at_ms),
            lost_ms: lost_ms.filter(|_| truncated.is_none()),
            blind_ms: distance(row.source_end_at_ms..failed_over_at_ms.unwrap_or(now_ms)),
            open_transactions: known(row.open_transactions),
            spanning_transactions: row.spanning_transactions,
            groups_ahead: known(row.group_count),
            groups: row.groups.into_iter().map(String::from).collect(),
            failed_over_at_ms,
            offset_gap: row.offset_gap,
            prepared_transactions: row.prepared_transactions,
            usage: PartitionUsage {
                source: SourceState::from_wire(row.source_state),
                written: known(row.written_offsets),
                source_growth: known(row.source_growth),
                can_displace: row.can_displace,
                current_source_end: known(row.current_source_end),
            },
        }
    }
}

/// The responses of several brokers as one report.
#[derive(Debug, Default)]
pub struct Loss {
    rows: BTreeMap<(Str, i32), PartitionLoss>,
    /// Why something is unknown.
    pub notes: BTreeSet<String>,
    /// What else would be missing or different after the failover.
    pub findings: BTreeSet<Finding>,
    /// A leader has not responded, or a failover has not completed yet.
    pub is_partial: bool,
    /// The offsets that each partition skips at the failover.
    pub offset_gap: i32,
    /// The text of the finding that new records can reuse the offsets of lost ones.
    pub reuse_warning: Option<String>,
    /// `None` unless the mirror's coordinator has responded.
    pub(crate) held_groups: Option<Vec<HeldGroup>>,
    /// Whether no other group was held back; `None` in reports that do not cover groups.
    pub(crate) held_groups_complete: Option<bool>,
    /// `mirror.failover.offset.gap`, if the cluster can skip offsets.
    pub(crate) default_offset_gap: Option<i32>,
    /// Whether the findings have the result of a readiness check that reached the source.
    pub(super) has_check: bool,
    /// Whether they have every group that is ahead of the source.
    pub(super) has_groups_ahead: bool,
}

impl Loss {
    /// Adds one response. A partition that is in no response keeps an empty row.
    pub(crate) fn add(&mut self, response: DescribeMirrorLossResponse) {
        self.default_offset_gap = Some(response.default_offset_gap).filter(|gap| *gap >= 0);
        self.has_check |= response.has_check;
        self.has_groups_ahead |= response.has_groups_ahead;
        self.notes.extend(response.notes.iter().map(Str::to_string));
        self.findings
            .extend(response.findings.into_iter().map(Finding::from));
        for topic in response.topics {
            let name = topic.name;
            if topic.partition_count == 0 && topic.partitions.is_empty() {
                self.notes.insert(format!(
                    "Topic {name} does not exist on the destination: nothing was copied"
                ));
            }
            for partition in 0..topic.partition_count.min(PARTITIONS_MAX) {
                let empty = || PartitionLoss {
                    topic: name.to_string(),
                    partition,
                    ..Default::default()
                };
                self.rows
                    .entry((name.clone(), partition))
                    .or_insert_with(empty);
            }
            for row in topic.partitions {
                let row = PartitionLoss::new(&name, row, response.now_ms);
                self.rows.insert((name.clone(), row.partition), row);
            }
        }
    }

    /// Whether the response has a partition that is in the report already.
    pub(crate) fn overlaps(&self, response: &DescribeMirrorLossResponse) -> bool {
        response.topics.iter().any(|topic| {
            let mut indexes = topic.partitions.iter().map(|it| it.partition_index);
            indexes.any(|index| self.rows.contains_key(&(topic.name.clone(), index)))
        })
    }

    /// Sorted by topic and partition.
    pub fn partitions(&self) -> impl Iterator<Item = &PartitionLoss> {
        self.rows.values()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn has_all_leaders(&self) -> bool {
        self.partitions().all(|row| row.state.is_some())
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.partitions().all(|row| row.failed_over_at_ms.is_some())
    }

    /// As [`Loss::has_failed_over`], but a partition that was added later has no failover.
    pub(super) fn is_after_failover(&self) -> bool {
        self.partitions()
            .all(|row| row.failed_over_at_ms.is_some() || row.is_added_later())
    }

    /// Counts all that the source has in a partition that was added later as lost. `current` has
    /// the source's ends. Without an end, the loss stays unknown.
    pub(crate) fn count_added_partitions(&mut self, current: &Loss) {
        for (key, row) in &mut self.rows {
            if let Some(found) = current.rows.get(key).filter(|_| row.is_added_later()) {
                row.source_end = found.source_end;
                row.source_end_at_ms = found.source_end_at_ms;
                row.lost = found.source_end;
                row.exact = found.source_end.is_some() && found.source_end_at_ms.is_some();
            }
        }
    }

    pub(super) fn known_rows(&self) -> impl Iterator<Item = &PartitionLoss> {
        self.partitions().filter(|row| row.lost.is_some())
    }

    pub(crate) fn lost(&self) -> Option<i64> {
        self.partitions()
            .filter_map(|row| row.lost)
            .reduce(i64::saturating_add)
    }

    pub(super) fn truncated(&self) -> i64 {
        let offsets = self.partitions().map(|row| row.truncated);
        offsets.fold(0, i64::saturating_add)
    }

    pub(super) fn unknown(&self) -> usize {
        self.rows.len() - self.known_rows().count()
    }

    /// Counts what a consistent failover at `point` would truncate as lost.
    pub(crate) fn truncate_to(&mut self, point: &Consistency) {
        for truncated in &point.partitions {
            let key = (Str::from(&truncated.topic), truncated.partition);
            let Some(row) = self.rows.get_mut(&key) else {
                continue;
            };
            if let Some(end) = row.local_end.filter(|end| *end > truncated.offset) {
                row.local_end = Some(truncated.offset);
                row.lost = row
                    .lost
                    .map(|lost| lost.saturating_add(end - truncated.offset));
                row.lost_ms = None;
            }
        }
    }

    /// Whether the caller lacks a permission, so that the cluster will reject the change.
    pub fn is_denied(&self) -> bool {
        let mut findings = self.findings.iter();
        findings.any(|finding| finding.kind == FindingKind::Permission)
    }

    /// Whether the source has reported every end since the failover.
    pub(crate) fn is_exact(&self) -> bool {
        self.partitions().all(|row| row.exact)
    }

    pub(super) fn unfinished(&self) -> Unfinished<'_> {
        let aborting = self
            .partitions()
            .filter(|row| row.open_transactions > Some(0));
        let prepared = self
            .partitions()
            .filter(|row| row.prepared_transactions > 0);
        Unfinished {
            has_failed_over: self.is_after_failover(),
            aborting_partitions: aborting.count(),
            prepared_partitions: prepared.count(),
            held_groups: self.held_groups.as_deref().unwrap_or_default(),
            may_lack_groups: self.held_groups_complete == Some(false) && !self.is_empty(),
        }
    }

    /// The total, and the source's later growth; `None` if the loss of no partition is known.
    pub fn headline(&self) -> Option<String> {
        let sentence = self.lost_offsets()?;
        let mut text = match self.lost() {
            Some(0) => self.unfinished().qualify(sentence),
            _ => sentence,
        };
        let growth = self.partitions().filter_map(|row| row.usage.source_growth);
        let grown = growth.fold(0, i64::saturating_add);
        // The loss of a partition that was added later can include the growth.
        if grown > 0 && !self.partitions().any(PartitionLoss::is_added_later) {
            let offsets = count(grown, "more offset");
            text += &format!(" Since then, the source has accepted at least {offsets}.");
        }
        Some(text)
    }

    fn lost_offsets(&self) -> Option<String> {
        // A partition whose loss is exact does not date the others.
        let times = |is_exact| {
            let rows = self.known_rows().filter(move |row| row.exact == is_exact);
            rows.map(|row| row.source_end_at_ms.unwrap_or(-1))
        };
        let as_of = utc(times(false).min().or_else(|| times(true).max())?);
        let behind = self.known_rows().filter(|row| row.lost > Some(0)).count();
        let (lost, all) = (self.lost()?, count(self.rows.len(), "partition"));
        let loss = format!(
            "{} in {behind} of {all}, as of {as_of}.",
            count(lost, "offset")
        );
        let verb = match self.is_after_failover() {
            true => "The failover lost",
            false => "A failover now loses",
        };
        Some(match lost {
            0 if self.is_exact() => {
                format!("Tarn has everything that the source had, as of {as_of}.")
            }
            _ if self.is_exact() && self.truncated() == 0 => format!("Only at the source: {loss}"),
            0 if self.unknown() > 0 => {
                format!("{verb} nothing in the partitions whose loss is known, as of {as_of}.")
            }
            0 => format!("{verb} nothing that the source had reported by {as_of}."),
            _ => format!("{verb} at least {loss}"),
        })
    }

    /// The totals, one sentence a line.
    pub fn summary(&self) -> Vec<String> {
        let all = count(self.rows.len(), "partition");
        let mut lines = Vec::from_iter(self.headline());
        if !lines.is_empty() && !self.is_exact() {
            let blind_ms = self.known_rows().filter_map(|row| row.blind_ms).max();
            let blind = span(blind_ms.unwrap_or(-1));
            let until = match self.is_after_failover() {
                true => "the failover",
                false => "now",
            };
            lines.push(format!(
                "Records that the source acknowledged after that ({blind} until {until}) are not \
                 counted."
            ));
        }
        if let truncated @ 1.. = self.truncated() {
            lines.push(format!(
                "The copy is incomplete: the loss includes {} that the mirror has truncated and \
                 not copied again. See tarn mirror truncated list.",
                count(truncated, "offset")
            ));
        }
        if self.lost() > Some(0) {
            lines.push("Offsets include transaction markers and aborted records.".into());
        }
        if let unknown @ 1.. = self.unknown() {
            lines.push(format!("The loss of {unknown} of {all} is not known."));
        }
        lines.extend(self.unfinished().lines());
        if !self.has_all_leaders() {
            lines.push("Where STATE is -, no leader of the partition has responded.".into());
        }
        lines
    }
}

impl Serialize for Loss {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;
        #[derive(Serialize)]
        struct Warning<'a> {
            kind: &'a str,
            topic: Option<&'a str>,
            text: &'a str,
        }
        let warnings = self.findings.iter().map(|it| Warning {
            kind: it.kind.name(),
            topic: it.topic.as_deref(),
            text: &it.text,
        });
        let mut report = serializer.serialize_struct("Loss", 7)?;
        report.serialize_field("lostAtLeast", &self.lost())?;
        report.serialize_field("unknownPartitions", &self.unknown())?;
        report.serialize_field("partitions", &Vec::from_iter(self.partitions()))?;
        report.serialize_field("notes", &self.notes)?;
        report.serialize_field("warnings", &Vec::from_iter(warnings))?;
        report.serialize_field("heldGroups", &self.held_groups)?;
        report.serialize_field("heldGroupsComplete", &self.held_groups_complete)?;
        report.end()
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::describe_mirror_loss_response::MirrorLossTopic;

    use super::*;

    #[test]
    fn truncated_offsets_are_lost_whatever_the_source_reports() {
        for (source_end, failed_over_at_ms, expected) in [
            (1, -1, "A failover now loses at least 100 offsets"),
            (1, 2_000, "The failover lost at least 100 offsets"),
            (1, 500, "The failover lost at least 100 offsets"),
            (151, 2_000, "The failover lost at least 150 offsets"),
        ] {
            let row = MirrorLossPartition {
                local_end: 1,
                truncated_offsets: 100,
                source_end,
                source_end_at_ms: 1_000,
                failed_over_at_ms,
                ..Default::default()
            };
            let mut loss = Loss::default();
            loss.rows
                .insert(("t".into(), 0), PartitionLoss::new("t", row, 3_000));
            let summary = loss.summary().join("\n");
            assert!(summary.starts_with(expected), "{summary}");
            assert!(summary.contains("includes 100 offsets"), "{summary}");
        }
    }

    #[test]
    fn the_headline_counts_what_the_source_has_accepted_since_its_report() {
        let at_report = "Only at the source: 860 offsets in 1 of 1 partition, as of \
                         1970-01-01T00:00:01Z.";
        let later = " Since then, the source has accepted at least 2500 more offsets.";
        for (source_growth, addition) in [(-1, ""), (0, ""), (2_500, later)] {
            let row = MirrorLossPartition {
                local_end: 40,
                source_end: 900,
                source_end_at_ms: 1_000,
                failed_over_at_ms: 500,
                source_growth,
                ..Default::default()
            };
            let mut loss = Loss::default();
            loss.rows
                .insert(("t".into(), 0), PartitionLoss::new("t", row, 3_000));
            assert_eq!(loss.headline(), Some(format!("{at_report}{addition}")));
        }
    }

    #[test]
    fn a_partition_without_a_leader_is_unknown_and_not_zero() {
        let topic = MirrorLossTopic {
            name: "t".into(),
            partition_count: 2,
            ..Default::default()
        };
        let mut loss = Loss::default();
        loss.add(DescribeMirrorLossResponse {
            topics: vec![topic],
            ..Default::default()
        });
        assert!(serde_json::json!(loss)["lostAtLeast"].is_null() && !loss.has_all_leaders());
        assert_eq!(
            loss.summary()[0],
            "The loss of 2 of 2 partitions is not known."
        );
    }
}

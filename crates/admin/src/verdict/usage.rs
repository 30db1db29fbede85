//! Which cluster the applications have used since a failover, and what follows from that. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tarn_metadata::failback::FailbackPhase;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::usage::SourceState;
use tarn_wire::Str;

use super::facts::{Facts, TopicSet};
use crate::failback_marks::{REPLACES_LOGS, StoredOption};
use crate::failback_state::CopyPosition;
use crate::loss::{LossState, PartitionLoss};

/// The clusters on which a topic is known to have been used since its failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum UsedSide {
    /// Tarn was used, and the source has not been seen to grow.
    Tarn,
    /// The source has grown, and nothing was written on Tarn.
    Kafka,
    /// Tarn was used, and the source has grown.
    Both,
    /// Nothing was written on either cluster.
    Neither,
    /// The counts do not decide it.
    Unknown,
}

/// How a topic has been used since its failover. A count is in offsets, and `None` if unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicUsage {
    /// The topic.
    pub topic: String,
    /// What follows from the other fields.
    pub side: UsedSide,
    /// What Tarn has accepted, without the failover's markers and its offset gap.
    pub written_on_tarn: Option<i64>,
    /// What the source has accepted at least. Its first response after the failover does not show
    /// when the records that Tarn lacks were written, so only later growth counts.
    pub written_on_kafka: Option<i64>,
    /// What the source has and Tarn lacks, from before and after the failover.
    pub only_on_kafka: Option<i64>,
    /// The groups that are further on Tarn than at the source, or have members on Tarn. `None` if
    /// the offsets were not compared.
    pub groups_ahead_on_tarn: Option<Vec<String>>,
}

/// The sum of the counts. If one is unknown, a sum of 0 is unknown, and any other is a lower bound.
fn total(counts: impl Iterator<Item = Option<i64>>) -> Option<i64> {
    let counts = Vec::from_iter(counts);
    let sum = counts.iter().flatten().copied().reduce(i64::saturating_add);
    sum.filter(|sum| *sum > 0 || !counts.contains(&None))
}

/// Whether Tarn has the partition. The first partition reports the growth of the others too.
fn is_present(row: &PartitionLoss) -> bool {
    row.state != Some(LossState::Missing)
}

fn is_awaited(row: &PartitionLoss) -> bool {
    match row.usage.source {
        _ if !is_present(row) => false,
        SourceState::Awaited => true,
        // A partition that was added after the failover has no end, and never gets a final report.
        SourceState::Unreported => row.state.is_none() || (row.local_end.is_some() && !row.exact),
        _ => false,
    }
}

impl TopicUsage {
    fn of(topic: &str, rows: &[&PartitionLoss], groups_ahead: Option<Vec<String>>) -> TopicUsage {
        let present = || rows.iter().filter(|row| is_present(row));
        let recorded = || rows.iter().filter(|row| !row.is_added_later());
        let polled = recorded().filter(|row| is_present(row));
        let written_on_tarn = total(present().map(|row| row.usage.written));
        let growth = total(polled.map(|row| row.usage.source_growth));
        let lost = total(rows.iter().map(|row| row.lost));
        // The loss of a partition that was added later can include some of the growth.
        let recorded_loss = total(recorded().map(|row| row.lost));
        let at_least = total([recorded_loss, growth].into_iter()).max(lost);
        let is_known = lost.is_some() && growth.is_some();
        let written_on_kafka = growth.filter(|growth| *growth > 0 || lost == Some(0));
        let has_groups_ahead = groups_ahead.as_ref().is_some_and(|all| !all.is_empty());
        let has_used_tarn = written_on_tarn > Some(0) || has_groups_ahead;
        let side = match (written_on_tarn, written_on_kafka) {
            (_, Some(1..)) if has_used_tarn => UsedSide::Both,
            _ if has_used_tarn => UsedSide::Tarn,
            (Some(0), Some(1..)) => UsedSide::Kafka,
            (Some(0), Some(0)) => UsedSide::Neither,
            _ => UsedSide::Unknown,
        };
        TopicUsage {
            topic: topic.to_owned(),
            side,
            written_on_tarn,
            written_on_kafka,
            only_on_kafka: at_least.filter(|offsets| *offsets > 0 || is_known),
            groups_ahead_on_tarn: groups_ahead,
        }
    }

    pub(super) fn has_used_tarn(&self) -> bool {
        matches!(self.side, UsedSide::Tarn | UsedSide::Both)
    }

    fn is_untouched_on_tarn(&self) -> bool {
        self.written_on_tarn == Some(0) && !self.has_used_tarn()
    }
}

impl<'a> Facts<'a> {
    /// The reported partitions of each failed-over topic.
    fn loss_rows(&self) -> BTreeMap<&'a str, Vec<&PartitionLoss>> {
        let topics = self.failed_over_topics().into_iter();
        let mut rows = BTreeMap::from_iter(topics.map(|topic| (topic, Vec::new())));
        for row in self.recorded_loss.partitions() {
            if let Some(of_topic) = rows.get_mut(row.topic.as_str()) {
                of_topic.push(row);
            }
        }
        rows
    }

    /// The failed-over topics with a partition for which the `condition` holds.
    pub(super) fn topics_where(&self, condition: fn(&PartitionLoss) -> bool) -> TopicSet<'a> {
        let mut rows = self.loss_rows();
        rows.retain(|_, of_topic| of_topic.iter().any(|row| condition(row)));
        rows.into_keys().collect()
    }

    /// One entry for each failed-over topic, sorted.
    pub(super) fn usage(&self) -> Vec<TopicUsage> {
        let mut usage = Vec::new();
        for (topic, rows) in self.loss_rows() {
            let groups = self.groups_ahead.as_ref().map(|by_topic| {
                let groups = by_topic.get(topic).into_iter().flatten();
                Vec::from_iter(groups.cloned())
            });
            usage.push(TopicUsage::of(topic, &rows, groups));
        }
        usage
    }

    /// The failed-over topics that no failback is returning, or has returned.
    fn topics_without_failback(&self) -> TopicSet<'a> {
        let unfinished = self.topics_with_notice(Cause::FailbackUnfinished);
        let verified = self.topics_with_notice(Cause::FailbackVerified);
        &self.failed_over_topics() - &(&unfinished | &verified)
    }

    /// Whether the brokers have reported the loss of every partition that has failed over.
    pub(super) fn is_loss_reported(&self) -> bool {
        let has_rows = self.loss_rows().values().all(|rows| !rows.is_empty());
        has_rows && self.recorded_loss.has_all_leaders()
    }

    /// The topics for which no step is due, because their final loss is unknown or their source is
    /// silent. A failback that has begun may write to another address than the mirror's.
    pub(super) fn awaited_topics(&self) -> TopicSet<'a> {
        let mut rows = self.loss_rows();
        rows.retain(|_, of_topic| {
            of_topic.is_empty() || of_topic.iter().any(|row| is_awaited(row))
        });
        let mut awaited = TopicSet::from_iter(rows.into_keys());
        let reverted = self.reverted_topics();
        if self.is_silent_since_cutover(&reverted) {
            awaited.extend(reverted);
        }
        &awaited & &self.topics_without_failback()
    }

    /// The topics with partitions that were added after the failover, as long as the source
    /// responds, and no failback has written to it.
    pub(super) fn topics_grown_since_failover(&self) -> TopicSet<'a> {
        let grown = self.topics_where(PartitionLoss::is_added_later);
        let at_source = self.topics_where(|row| row.usage.source == SourceState::Kafka);
        let mut topics = &(&grown & &at_source) & &self.topics_without_failback();
        topics.retain(|topic| self.progress_of(topic).phase < FailbackPhase::Copying);
        topics
    }

    /// Whether the topics return through a mirror at the source, and not through a failback.
    pub(super) fn needs_reverse_mirror(&self) -> bool {
        let mut states = self.recorded_loss.partitions().map(|row| row.usage.source);
        states.any(|state| matches!(state, SourceState::Tarn | SourceState::MirrorsBack))
    }

    /// Whether the source has mirrored all failed-over topics from this cluster.
    pub(super) fn is_mirrored_back(&self) -> bool {
        let returning = self.topics_where(|row| row.usage.source == SourceState::MirrorsBack);
        !returning.is_empty() && returning == self.failed_over_topics()
    }

    /// Empty if applications use Tarn, because they may read or write any of the topics there.
    pub(super) fn topics_to_mirror_again(&self) -> TopicSet<'a> {
        let returned = self.topics_with_notice(Cause::FailbackVerified);
        let mut usage = self.usage();
        usage.retain(|topic| !returned.contains(topic.topic.as_str()));
        let is_unused =
            usage.iter().all(TopicUsage::is_untouched_on_tarn) && !self.has_notice(Cause::NewTopic);
        match is_unused {
            true => self.topics_ahead_on_kafka(),
            false => TopicSet::new(),
        }
    }

    /// The topics that a failback has nothing to return of, and of which the source has more.
    pub(super) fn topics_ahead_on_kafka(&self) -> TopicSet<'a> {
        if !self.awaited_topics().is_empty() {
            return TopicSet::new();
        }
        let is_no_source = |row: &PartitionLoss| {
            let state = row.usage.source;
            matches!(state, SourceState::LacksTopic | SourceState::MirrorsBack)
        };
        let mut topics = &self.failed_over_topics() - &self.topics_where(is_no_source);
        topics = &topics - &self.topics_with_replacement();
        topics.retain(|topic| self.progress_of(topic).phase < FailbackPhase::Copying);
        let usage = self.usage();
        // After a broken link, the records that count as lost include the source's later writes.
        let has_stayed = usage.iter().all(TopicUsage::is_untouched_on_tarn)
            && !self.has_notice(Cause::NewTopic)
            && usage.iter().any(|topic| topic.only_on_kafka > Some(0))
            && topics == self.failed_over_topics()
            && topics == self.topics_without_failback();
        if !has_stayed {
            let on_kafka = usage.iter().filter(|topic| topic.side == UsedSide::Kafka);
            let on_kafka = TopicSet::from_iter(on_kafka.map(|topic| topic.topic.as_str()));
            topics.retain(|topic| on_kafka.contains(*topic));
        }
        topics
    }

    /// The topics in which copied records can remove records that only the source has.
    pub(super) fn topics_at_risk_of_displacement(&self) -> TopicSet<'a> {
        self.topics_where(|row| {
            let usage = &row.usage;
            let has_more_at_source = row.lost != Some(0) || usage.source_growth > Some(0);
            let is_at_source = matches!(usage.source, SourceState::Kafka | SourceState::NotPolled);
            usage.can_displace && usage.written != Some(0) && has_more_at_source && is_at_source
        })
    }

    /// The position of the copy, unless its checkpoint belongs to an earlier failover.
    fn copy_position(&self, row: &PartitionLoss) -> Option<&CopyPosition> {
        let key = (Str::from(&row.topic), row.partition);
        let position = self.copy_positions.as_ref()?.get(&key)?;
        let failed_over_at_ms = row.failed_over_at_ms;
        failed_over_at_ms
            .is_none_or(|at_ms| at_ms == position.failed_over_at_ms)
            .then_some(position)
    }

    /// The failed-over topics in which a failback of an earlier release has begun to replace a log
    /// on Kafka. If the checkpoints could not be read, the stored options decide.
    pub(super) fn topics_with_replacement(&self) -> TopicSet<'a> {
        let mut topics = self.failed_over_topics();
        let Some(positions) = &self.copy_positions else {
            topics.retain(|topic| self.marks_of(topic).options & REPLACES_LOGS != 0);
            return topics;
        };
        let outdated = self.recorded_loss.partitions();
        let outdated = outdated.filter(|row| self.copy_position(row).is_none());
        let outdated = BTreeSet::from_iter(outdated.map(|row| (row.topic.as_str(), row.partition)));
        let mut replaced = TopicSet::new();
        for ((topic, partition), position) in positions {
            if position.has_replacement() && !outdated.contains(&(topic.as_str(), *partition)) {
                replaced.insert(topic.as_str());
            }
        }
        topics.retain(|topic| replaced.contains(*topic));
        topics
    }

    /// The offsets of these topics that the failback has yet to copy, according to its checkpoints.
    pub(super) fn uncopied_offsets(&self, topics: &TopicSet<'_>) -> Option<i64> {
        self.copy_positions.as_ref()?;
        let ends = self.rows.iter().map(|row| {
            let key = (row.topic.as_str(), row.partition);
            (key, row.destination_offset)
        });
        let ends = BTreeMap::from_iter(ends);
        let uncopied = |row: &PartitionLoss| {
            let written = row.usage.written?;
            let Some(position) = self.copy_position(row) else {
                return Some(written);
            };
            let end = *ends.get(&(row.topic.as_str(), row.partition))?;
            let remaining = (end - position.next_offset()).max(0);
            (end >= 0).then_some(remaining.min(written))
        };
        let rows = self.recorded_loss.partitions();
        let rows = rows.filter(|row| is_present(row) && topics.contains(row.topic.as_str()));
        total(rows.map(uncopied))
    }

    /// Whether the source does not respond about these topics, which have had a cutover.
    pub(super) fn is_silent_since_cutover(&self, topics: &TopicSet<'_>) -> bool {
        let is_at_source = |topic: &str| !self.marks_of(topic).has(StoredOption::OtherAddress);
        let rows = self.recorded_loss.partitions();
        let rows =
            rows.filter(|row| topics.contains(row.topic.as_str()) && is_at_source(&row.topic));
        let mut ends = rows.map(|row| row.usage.current_source_end).peekable();
        ends.peek().is_some() && ends.all(|end| end.is_none())
    }

    /// The topics that are in no mirror, and whose failback is unfinished. The source has them
    /// already, so the mirror can report them as unjoined.
    pub(super) fn returning_new_topics(&self) -> TopicSet<'_> {
        let unfinished = [FailbackPhase::Begun, FailbackPhase::Copying];
        let mut topics = TopicSet::from_iter(self.memory.progress.keys().map(String::as_str));
        topics.retain(|topic| unfinished.contains(&self.progress_of(topic).phase));
        &topics - &self.topics()
    }

    /// The topics that are in no mirror, and that a failback has copied.
    fn copied_new_topics(&self) -> TopicSet<'_> {
        let mut topics = TopicSet::from_iter(self.memory.progress.keys().map(String::as_str));
        topics.retain(|topic| self.progress_of(topic).phase == FailbackPhase::Finished);
        &topics - &self.topics()
    }

    /// Those of them that the mirror includes, or that reject writes. They cannot join the mirror,
    /// because Kafka's ID differs.
    pub(super) fn unjoined_copies(&self) -> TopicSet<'_> {
        let unjoined = self.topics_with_notice(Cause::Unjoined);
        let mut topics = self.copied_new_topics();
        topics.retain(|topic| unjoined.contains(topic) || self.memory.is_cut_over(topic));
        topics
    }
}

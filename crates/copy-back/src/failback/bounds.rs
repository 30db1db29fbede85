//! The most records that a group can repeat or skip in one partition after a failback. Pure.
//!
//! The bounds follow from the committed offsets and from what both logs have when the plan is made.
//! A group that has used Tarn can read on until the copy ends, so its worst position counts.
//!
//! A group repeats a record if it receives that record a second time, or receives the same work in
//! another record. No request shows which records are the same work, so each record that only Kafka
//! has is assumed to have such a twin in the copy.
//!
//! Guards M-79.

use std::ops::Range;

use crate::failback::checkpoint::{Checkpoint, KafkaOnly};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::partition::used_offsets;
use crate::failback::spanning::{Placement, Spanning};
use crate::failback::uncounted::Uncounted;

/// How far the failback of a partition has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Tarn has records to copy.
    Behind,
    CaughtUp,
    /// An earlier run has also translated the groups.
    Finished,
}

/// What Tarn shows of a group, in all selected topics together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TarnUse {
    /// It has only the offsets that the mirror has synced, if any.
    #[default]
    Unused,
    /// It has no members now. Its consumers can restart, or may use `assign()`.
    Used,
    Running,
}

/// One group in one partition.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reader {
    pub(crate) on_tarn: Option<i64>,
    pub(crate) on_kafka: Option<KafkaOffset>,
    /// The mirror includes the group, and it is not a share group.
    pub(crate) is_translated: bool,
    /// An earlier run has translated this offset on Tarn, and Kafka still has an offset.
    pub(crate) has_moved: bool,
    pub(crate) tarn_use: TarnUse,
    pub(crate) runs_on_kafka: bool,
}

/// What the failback can mean for a [`Reader`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Outlook {
    pub(crate) repeats: i64,
    pub(crate) skips: i64,
    /// Further skipped records, if the group starts to read on Tarn.
    pub(crate) skips_if_started: i64,
    /// The group is expected to pass records that only Kafka has.
    pub(crate) will_skip: bool,
    /// The run can commit an offset for the group.
    pub(crate) commits: bool,
    /// The run lowers its offset to the end of Kafka's log.
    pub(crate) is_lowered: bool,
    /// It stays before Kafka's writes since the copy, and so can repeat late records.
    pub(crate) is_held_back: bool,
}

/// One partition on both clusters.
pub(crate) struct Log<'a> {
    pub(crate) state: &'a Checkpoint,
    pub(crate) spanning: &'a Spanning,
    pub(crate) uncounted: Uncounted,
    /// It begins at the failover offset, also if it is empty.
    pub(crate) gap: Range<i64>,
    pub(crate) on_tarn: Range<i64>,
    /// A group beyond this offset on Tarn can be moved into the copy.
    pub(crate) first_new: i64,
    pub(crate) progress: Progress,
    pub(crate) is_compacted: bool,
    /// Nothing more is copied, so the run does not wait for the members of a group on Kafka.
    pub(crate) is_left: bool,
}

/// The most records of `only` that a group at this offset has yet to read.
fn unread(only: KafkaOnly, offset: Option<KafkaOffset>) -> i64 {
    let from = offset.unwrap_or_default().max(only.from);
    only.to.since(from).clamp(0, only.records)
}

impl Log<'_> {
    pub(crate) fn outlook(&self, reader: Reader) -> Outlook {
        let state = self.state;
        let only = self.state.lost();
        let may_advance = self.may_advance(reader);
        let is_pending = reader.on_tarn.is_some() && !reader.has_moved;
        let may_move = reader.is_translated && (may_advance || is_pending);
        if self.progress == Progress::Finished && !may_move {
            return Outlook::default();
        }
        let mut outlook = Outlook {
            repeats: self.twins(reader) + self.copied_again(reader),
            ..Outlook::default()
        };
        if may_advance || is_pending {
            outlook.repeats += self.placed_too_low(reader);
        }
        if may_move {
            let late = self.late_repeats(reader);
            outlook.repeats += late;
            outlook.is_held_back = late > 0;
        }

        let skippable = unread(only, reader.on_kafka) + self.uncounted.unread(reader.on_kafka);
        if may_move && (may_advance || reader.on_tarn > Some(self.passes_from())) {
            outlook.skips = skippable;
        } else if reader.is_translated && self.progress != Progress::Finished {
            outlook.skips_if_started = skippable;
        }
        outlook.skips += self.removed(reader);

        // Kafka can have lost the records below such an offset in a crash.
        let beyond_end = match reader.on_kafka {
            Some(offset) if self.progress == Progress::Behind => offset.since(state.kafka_next),
            _ => 0,
        };
        outlook.is_lowered = beyond_end > 0 && reader.is_translated && reader.on_tarn.is_some();
        if !outlook.is_lowered {
            outlook.skips += beyond_end.max(0);
        }

        let is_ahead = reader.on_tarn.map(KafkaOffset::shared) > reader.on_kafka;
        let is_changed = reader.tarn_use != TarnUse::Unused || is_ahead;
        outlook.commits = may_move && is_changed;
        outlook.will_skip = self.will_skip(reader);
        outlook
    }

    /// A group beyond this offset on Tarn can pass a record that only Kafka has. A spanning
    /// transaction can put such records below the failover offset.
    fn passes_from(&self) -> i64 {
        let only = self.state.kafka_only;
        let counted = match only.from < KafkaOffset::shared(self.state.start) {
            true => self.first_new.min(only.from.get()),
            false => self.first_new,
        };
        let uncounted = self.uncounted.first_skippable();
        uncounted.map_or(counted, |offset| offset.min(counted))
    }

    /// The offset on Kafka beyond which the run does not move the group.
    fn held_at(&self, reader: Reader) -> Option<KafkaOffset> {
        let position = reader.on_kafka.unwrap_or_default();
        self.state.first_unread_write(position)
    }

    /// The late records that the group has read on Tarn, and that follow [`Log::held_at`].
    fn late_repeats(&self, reader: Reader) -> i64 {
        let state = self.state;
        let Some(held_at) = self.held_at(reader) else {
            return 0;
        };
        let read_to = match self.may_advance(reader) {
            true => self.on_tarn.end,
            false => reader.on_tarn.unwrap_or(0).min(self.on_tarn.end),
        };
        let copied = state.copy.map_or(0, |(_, end)| end.since(held_at).max(0));
        let late = copied + self.used(state.next.offset..read_to);
        late.min(self.used(state.start..read_to))
    }

    fn used(&self, offsets: Range<i64>) -> i64 {
        used_offsets(offsets, &self.gap)
    }

    fn may_advance(&self, reader: Reader) -> bool {
        match reader.tarn_use {
            TarnUse::Unused => false,
            TarnUse::Used => self.progress != Progress::Finished,
            TarnUse::Running => true,
        }
    }

    /// How far the group can have read on Kafka when it is moved.
    fn furthest_on_kafka(&self, reader: Reader) -> Option<KafkaOffset> {
        let end = reader.runs_on_kafka.then_some(self.state.kafka_next);
        reader.on_kafka.max(end)
    }

    fn will_skip(&self, reader: Reader) -> bool {
        let only = self.state.kafka_only;
        let has_read_new = reader.on_tarn > Some(self.first_new) && !reader.has_moved;
        let is_running = reader.tarn_use == TarnUse::Running && reader.on_tarn.is_some();
        let lost_to = self.state.lost().to;
        let passes = self.spanning.passes(only, reader.on_kafka, lost_to)
            || self.uncounted.unread(reader.on_kafka) > 0;
        // Without an offset, `auto.offset.reset` can start it at the end of Kafka's log.
        let lacks_offset = reader.on_tarn.is_none() && reader.on_kafka.is_none();
        let may_reset = lacks_offset && reader.tarn_use != TarnUse::Unused;
        let moves_past = (has_read_new || is_running || may_reset) && passes;
        reader.is_translated && (moves_past || self.is_placed_past_loss(reader))
    }

    /// Whether a spanning transaction puts a group that has read nothing new past lost records.
    fn is_placed_past_loss(&self, reader: Reader) -> bool {
        let only = self.state.kafka_only;
        let on_tarn = reader
            .on_tarn
            .filter(|it| *it <= self.first_new && !reader.has_moved);
        let position = match on_tarn.map(|offset| self.spanning.place(offset, false)) {
            Some(Placement::Shared { offset, .. }) => offset,
            Some(Placement::InCopy) => self.state.lost().to,
            None => return false,
        };
        self.spanning.passes(only, reader.on_kafka, position)
    }

    /// The records that only Kafka has, and that the group has read or will read.
    fn twins(&self, reader: Reader) -> i64 {
        let state = self.state;
        let only = state.kafka_only;
        let furthest = self.furthest_on_kafka(reader);
        let has_read_new = reader.on_tarn > Some(self.first_new.max(state.start));
        let precede_copy = state.copy.is_none_or(|(first, _)| only.to <= first);
        let is_held = self.held_at(reader).is_some();
        let passes_rest = reader.is_translated && has_read_new && precede_copy && !is_held;
        // A group without an offset may have had one that has expired.
        let kept = match furthest {
            Some(offset) if passes_rest => offset.since(only.from).clamp(0, only.records),
            _ => only.records,
        };
        kept + self.uncounted.twins(furthest)
    }

    /// The copied records that Kafka has had before: those that it has lost since they were
    /// mirrored, and those of a spanning transaction, which a `read_uncommitted` consumer received.
    fn copied_again(&self, reader: Reader) -> i64 {
        let start = self.state.start;
        let passed = reader.on_tarn.filter(|_| reader.is_translated);
        let lost = self.gap.start - passed.unwrap_or(0).max(start);
        let spanning = start - self.spanning.first_copied().unwrap_or(start);
        lost.max(0) + spanning + self.state.duplicates
    }

    /// The records that the group has read on Tarn, and that can follow its offset on Kafka.
    fn placed_too_low(&self, reader: Reader) -> i64 {
        let state = self.state;
        let end = self.may_advance(reader).then_some(self.on_tarn.end);
        let read_to = reader.on_tarn.max(end).unwrap_or(0);
        if !reader.is_translated || (self.is_left && reader.runs_on_kafka) {
            let stays_at = reader.on_kafka.map_or(0, KafkaOffset::get);
            return self.used(stays_at.min(state.start)..read_to);
        }
        let first_copied = self.spanning.first_copied().unwrap_or(state.start);
        let read = self.used(first_copied..read_to);
        // A translation counts the unread records, and Tarn can compact them after their copy.
        let has_read_all = reader.on_tarn >= Some(self.on_tarn.end);
        if self.is_compacted && (self.progress == Progress::Behind || !has_read_all) {
            return read;
        }
        let deleted = reader
            .on_tarn
            .map_or(0, |offset| self.used(offset..self.on_tarn.start));
        read.min(deleted + self.foreign_offsets())
    }

    /// The offsets in the range of the copy that have no copied record.
    fn foreign_offsets(&self) -> i64 {
        let state = self.state;
        let Some((first, _)) = state.copy else {
            return 0;
        };
        // Markers alone keep the offsets equal.
        if state.kept.is_some() && state.kafka_only.to <= first && state.duplicates == 0 {
            return 0;
        }
        (state.kafka_next.since(first) - state.records).max(0)
    }

    /// The unread records that neither Kafka's old log nor the copy will have.
    fn removed(&self, reader: Reader) -> i64 {
        let state = self.state;
        let uncopied_from = reader.on_tarn.unwrap_or(0).max(state.next.offset);
        self.used(uncopied_from..self.on_tarn.start.min(self.on_tarn.end))
    }
}

#[cfg(test)]
mod tests;

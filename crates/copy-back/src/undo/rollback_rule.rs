//! Decides which keys of a partition a rollback changes. Pure.
//!
//! A key is changed only if its latest record is known to be after `--to`, and not after
//! `--keep-after`. Its value of that time must be known too. The records of a transaction count as
//! written at its marker. The record of an earlier undo is a change that can be rolled back, but
//! only an application's write protects a key.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::copy::key_slices::Latest;
use crate::undo::producer::is_undo;

/// The most keys of a partition that a report identifies. It counts all of them.
const LISTED_KEYS_MAX: usize = 1_000;

/// Where the times of a rollback fall in a partition of the target. The plan decides that once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cut {
    pub(crate) to_ms: i64,
    /// The restore point has every committed value below this offset.
    pub(crate) point_stable: i64,
    /// The restore point has no record from this offset on.
    pub(crate) point_end: i64,
    /// The offsets whose side of `to_ms` is unknown.
    pub(crate) around_to: Range<i64>,
    /// The same for `--keep-after`.
    pub(crate) around_keep_after: Option<Range<i64>>,
    /// The records below this offset were deleted on purpose.
    #[serde(default)]
    pub(crate) accepted_below: i64,
    /// A key gets its last known value, even if that may be outdated or was deleted on purpose.
    pub(crate) is_forced: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Before,
    Unknown,
    After,
}

impl Side {
    fn of(offset: i64, unknown: &Range<i64>) -> Side {
        if offset < unknown.start {
            Side::Before
        } else if offset < unknown.end {
            Side::Unknown
        } else {
            Side::After
        }
    }
}

/// When a record was written.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Sides {
    to: Side,
    keep_after: Side,
}

impl Cut {
    fn sides(&self, offset: i64) -> Sides {
        let keep_after = self.around_keep_after.as_ref();
        Sides {
            to: Side::of(offset, &self.around_to),
            keep_after: keep_after.map_or(Side::Before, |unknown| Side::of(offset, unknown)),
        }
    }
}

/// The records of a key that the target had in the plan.
#[derive(Clone, Copy, Default)]
pub(crate) struct Writes {
    latest: Option<Sides>,
    /// A record whose side of `--to` is unknown follows the last one before that time.
    may_have_later_value: bool,
    /// The side of `--keep-after` and the value of an application's last write after the point.
    by_application: Option<(Side, Option<NonZeroU64>)>,
    /// The latest record is an undo's, and may repeat a removed write from after `--keep-after`.
    may_repeat_kept: bool,
}

/// A record of the target.
#[derive(Clone, Copy)]
pub(crate) struct Write {
    pub(crate) producer_id: i64,
    pub(crate) record: Latest,
    /// Its timestamp is after `--keep-after`.
    pub(crate) is_dated_late: bool,
}

/// The place of a batch in the target's log.
#[derive(Clone, Copy)]
pub(crate) struct Produced {
    pub(crate) producer_id: i64,
    pub(crate) offset: i64,
}

/// What a rollback does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Keep,
    RollBack,
    /// Its latest record may be correct, so it is never changed.
    UnknownTime,
    /// The records that decide its right value are removed, or their time is unknown.
    UnknownValue,
    /// Its last value from before that time was deleted on purpose.
    Accepted,
}

/// The most keys of each kind that only the restore point can show. A plan does not read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Unread {
    /// Keys without any record on the target, whose choice is [`Choice::UnknownValue`].
    pub(crate) vanished: i64,
    pub(crate) accepted: i64,
}

/// The keys of a partition that may not end with their value of that time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Uncertain {
    pub(crate) unknown_time: i64,
    pub(crate) unknown_value: i64,
    pub(crate) accepted: i64,
    /// Zero once the partition is rolled back.
    pub(crate) unread: Unread,
    /// The offset of a record of each key. They would not fit into a checkpoint.
    #[serde(skip)]
    pub(crate) offsets: BTreeSet<i64>,
}

impl Uncertain {
    /// The keys that have been identified.
    pub(crate) fn keys(&self) -> i64 {
        self.unknown_time + self.unknown_value + self.accepted
    }

    pub(crate) fn add(&mut self, choice: Choice, offset: i64) {
        match choice {
            Choice::Keep | Choice::RollBack => return,
            Choice::UnknownTime => self.unknown_time += 1,
            Choice::UnknownValue => self.unknown_value += 1,
            Choice::Accepted => self.accepted += 1,
        }
        self.offsets.insert(offset);
        if self.offsets.len() > LISTED_KEYS_MAX {
            self.offsets.pop_last();
        }
    }
}

/// A cut, with the removed offsets and the transactions of the target's log. It must get that log
/// from [`Cut::point_stable`] on, before it is asked about a key.
pub(crate) struct RollbackRule {
    cut: Cut,
    log_start: i64,
    next_offset: i64,
    /// The number of offsets after the restore point that the log no longer has.
    removed: i64,
    /// The last of those offsets that may have been written before `--to`.
    last_removed_early: Option<i64>,
    /// The first of those that may have been written after `--keep-after`.
    first_removed_late: Option<i64>,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, i64>,
    /// The marker of each transaction that spans a time, by its producer and its first offset.
    spanning: BTreeMap<(i64, i64), i64>,
}

impl RollbackRule {
    pub(crate) fn new(cut: Cut, log_start: i64) -> RollbackRule {
        RollbackRule {
            next_offset: cut.point_end,
            cut,
            log_start,
            removed: 0,
            last_removed_early: None,
            first_removed_late: None,
            open: BTreeMap::new(),
            spanning: BTreeMap::new(),
        }
    }

    /// Takes the next offsets that the log has. An empty range at its end completes the log.
    pub(crate) fn add_offsets(&mut self, offsets: Range<i64>) {
        if self.next_offset < offsets.start {
            self.removed += offsets.start - self.next_offset;
            if let Some(late) = &self.cut.around_keep_after
                && late.start < offsets.start
            {
                let first = late.start.max(self.next_offset);
                self.first_removed_late.get_or_insert(first);
            }
            let early_end = offsets.start.min(self.cut.around_to.end);
            if self.next_offset < early_end {
                self.last_removed_early = Some(early_end - 1);
            }
        }
        self.next_offset = self.next_offset.max(offsets.end);
    }

    pub(crate) fn add_transactional_batch(&mut self, batch: Produced) {
        self.open.entry(batch.producer_id).or_insert(batch.offset);
    }

    pub(crate) fn add_marker(&mut self, marker: Produced) {
        let Produced {
            producer_id,
            offset,
        } = marker;
        if let Some(first) = self.open.remove(&producer_id)
            && self.cut.sides(first) != self.cut.sides(offset)
        {
            self.spanning.insert((producer_id, first), offset);
        }
    }

    /// An offset that is on the same sides as the one at which a record took effect.
    fn effective_offset(&self, write: Write) -> i64 {
        let producer_id = write.producer_id;
        let offset = write.record.offset;
        let open = self.open.get(&producer_id);
        if open.is_some_and(|first| *first <= offset) {
            return i64::MAX;
        }
        let mut begun = self
            .spanning
            .range((producer_id, i64::MIN)..=(producer_id, offset));
        begun
            .next_back()
            .map_or(offset, |(_, marker)| offset.max(*marker))
    }

    /// Adds the next record of a key. Returns whether it is from before `--to`, and may be missing
    /// from the restore point.
    pub(crate) fn add_write(&self, writes: &mut Writes, write: Write) -> bool {
        let Latest { offset, value } = write.record;
        let effective = self.effective_offset(write);
        let mut sides = self.cut.sides(effective);
        writes.may_repeat_kept = false;
        if is_undo(write.producer_id) {
            sides.keep_after = self.inherited_side(writes, write);
        } else if offset >= self.cut.point_stable {
            writes.by_application = Some((sides.keep_after, value));
        }
        writes.latest = Some(sides);
        match sides.to {
            Side::Before => writes.may_have_later_value = false,
            Side::Unknown => writes.may_have_later_value = true,
            Side::After => {}
        }
        sides.to == Side::Before && offset >= self.cut.point_stable
    }

    /// The side of `--keep-after` of the application's write that an undo's record stands for.
    fn inherited_side(&self, writes: &mut Writes, write: Write) -> Side {
        let Latest { offset, value } = write.record;
        match writes.by_application {
            // Compaction and retention remove the earlier records of a key first.
            Some((Side::Before, _)) => Side::Before,
            Some((side, written)) if written == value => side,
            // A rollback has replaced that write, with a value whose time is unknown.
            Some(_) => Side::Unknown,
            None => {
                let removed = self.first_removed_late;
                writes.may_repeat_kept = removed.is_some_and(|first| first < offset);
                // A value has the timestamp of its original, but a rollback's tombstone has none.
                match writes.may_repeat_kept && write.is_dated_late && value.is_some() {
                    true => Side::Unknown,
                    false => Side::Before,
                }
            }
        }
    }

    /// `old` is the key's last record that is known to be from before `--to`.
    pub(crate) fn choose(&self, writes: Writes, old: Latest) -> Choice {
        let is_accepted = old.value.is_some() && old.offset < self.cut.accepted_below;
        match self.choose_by_time(writes, old) {
            Choice::RollBack | Choice::UnknownValue if is_accepted => Choice::Accepted,
            choice => choice,
        }
    }

    fn choose_by_time(&self, writes: Writes, old: Latest) -> Choice {
        let Some(latest) = writes.latest else {
            return self.choose_for_absent(old);
        };
        let may_be_removed = self.last_removed_early > Some(old.offset);
        let is_doubtful = may_be_removed || writes.may_have_later_value || writes.may_repeat_kept;
        match (latest.to, latest.keep_after) {
            (Side::Before, _) | (_, Side::After) => Choice::Keep,
            (Side::Unknown, _) | (_, Side::Unknown) => Choice::UnknownTime,
            _ if is_doubtful => Choice::UnknownValue,
            _ => Choice::RollBack,
        }
    }

    /// The target has no record of the key. If a tombstone has deleted the key, that tombstone has
    /// expired, and was at one of the removed offsets.
    fn choose_for_absent(&self, old: Latest) -> Choice {
        let is_deleted_record = old.offset < self.log_start;
        match old.value.is_none() || is_deleted_record {
            true => Choice::Keep,
            false => self.choose_for_vanished(),
        }
    }

    fn choose_for_vanished(&self) -> Choice {
        if self.removed == 0 {
            Choice::Keep
        } else if self.last_removed_early.is_some() || self.first_removed_late.is_some() {
            Choice::UnknownValue
        } else {
            Choice::RollBack
        }
    }

    /// What a plan cannot see without the restore point, which has the offsets of `point`. The
    /// target shows `changed` keys that are or may be due.
    ///
    /// Returns the most further keys that are replaced, too. Each has left a removed offset.
    pub(crate) fn unread(&self, point: Range<i64>, changed: i64) -> (i64, Unread) {
        let undeleted = point.end - point.start.max(self.log_start);
        let vanished = self.removed.min(undeleted).max(0);
        let choice = self.choose_for_vanished();
        let accepted = point.end.min(self.cut.accepted_below) - point.start;
        let unread = Unread {
            vanished: vanished * i64::from(choice == Choice::UnknownValue),
            accepted: accepted.min(changed).max(0),
        };
        (vanished * i64::from(self.replaces(choice)), unread)
    }

    /// Whether a key with this choice gets its last value that is known to be from before `--to`.
    pub(crate) fn replaces(&self, choice: Choice) -> bool {
        match choice {
            Choice::Keep | Choice::UnknownTime => false,
            Choice::RollBack => true,
            Choice::UnknownValue | Choice::Accepted => self.cut.is_forced,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Choice::*;
    use super::*;
    use crate::undo::producer;

    const PRODUCER: i64 = 7;

    /// The rule for a log that follows a restore point with the offset 0, and its symbols.
    ///
    /// `k` is a record of the key, `t` one in a transaction, `c` a marker, `x` a record of another
    /// key, and `_` a removed offset. An undo has written `r` with the value of `k`, `u` with
    /// another one, `l` like `u` with a late timestamp, and the tombstone `d`. `()` encloses the
    /// offsets whose side of `--to` is unknown, and `[]` those for `--keep-after`.
    fn rule_of(log: &str, log_start: i64) -> (RollbackRule, Vec<(i64, char)>) {
        let is_offset = |symbol: &char| !"()[] ".contains(*symbol);
        let offset_of = |bracket: char| {
            let (before, _) = log.split_once(bracket)?;
            Some(1 + before.chars().filter(is_offset).count() as i64)
        };
        let between = |open, close| Some(offset_of(open)?..offset_of(close)?);
        let cut = Cut {
            point_stable: 1,
            point_end: 1,
            around_to: between('(', ')').unwrap(),
            around_keep_after: between('[', ']'),
            ..Cut::default()
        };
        let symbols = Vec::from_iter((1_i64..).zip(log.chars().filter(is_offset)));
        let mut rule = RollbackRule::new(cut, log_start);
        for &(offset, symbol) in &symbols {
            let batch = Produced {
                producer_id: PRODUCER,
                offset,
            };
            match symbol {
                '_' => continue,
                't' => rule.add_transactional_batch(batch),
                'c' => rule.add_marker(batch),
                _ => {}
            }
            rule.add_offsets(offset..offset + 1);
        }
        let end = 1 + symbols.len() as i64;
        rule.add_offsets(end..end);
        (rule, symbols)
    }

    /// The choice for a key that has a value in the restore point.
    fn choice(log: &str, log_start: i64) -> Choice {
        let (rule, symbols) = rule_of(log, log_start);
        let mut writes = Writes::default();
        let mut old = Latest {
            offset: 0,
            value: Some(NonZeroU64::MIN),
        };
        for (offset, symbol) in symbols {
            let producer_id = match symbol {
                'k' => -1,
                't' => PRODUCER,
                'r' | 'u' | 'l' | 'd' => producer::producer_id(b"undo"),
                _ => continue,
            };
            let value = NonZeroU64::new(match symbol {
                'd' => 0,
                'u' | 'l' => 3,
                _ => 2,
            });
            let write = Write {
                producer_id,
                record: Latest { offset, value },
                is_dated_late: "ld".contains(symbol),
            };
            if rule.add_write(&mut writes, write) {
                old.offset = offset;
            }
        }
        rule.choose(writes, old)
    }

    #[test]
    fn a_rollback_changes_only_keys_that_are_known_to_be_written_after_its_time() {
        for (log, expected) in [
            ("k () x", Keep),
            ("x () k", RollBack),
            ("k () k", RollBack),
            ("(k) x", UnknownTime),
            ("(x) k", RollBack),
            ("(k) k", UnknownValue),
            ("() k [] k", Keep),
            ("() k [] x", RollBack),
            ("() k [k]", UnknownTime),
            ("(k) [] k", Keep),
            ("k () [x]", Keep),
        ] {
            assert_eq!(choice(log, 0), expected, "{log}");
        }
    }

    #[test]
    fn a_rollback_spares_a_key_whose_value_of_that_time_may_be_compacted_away() {
        for (log, expected) in [
            ("_ x () k", UnknownValue),
            ("x (_) k", UnknownValue),
            ("k _ () k", UnknownValue),
            ("_ k () k", RollBack),
            ("x () _ k", RollBack),
            ("_ k () x", Keep),
            // The target has no record of the key.
            ("x () _", RollBack),
            ("() _ [] x", RollBack),
            ("_ () _ x", UnknownValue),
            ("() _ [] _", UnknownValue),
            ("x () x", Keep),
        ] {
            assert_eq!(choice(log, 0), expected, "{log}");
        }
        assert_eq!(choice("x () _", 1), Keep, "retention has deleted it");
    }

    #[test]
    fn only_the_write_of_an_application_protects_a_key() {
        for (log, expected) in [
            ("() k [] u", RollBack),
            ("() k [] d", RollBack),
            ("() k [u]", RollBack),
            ("() k [] _ l", RollBack),
            ("() _ [] l _", RollBack),
            ("() k [] u k", Keep),
            // The undo has overtaken a newer value, and appended it again.
            ("() k [] k u r", Keep),
            ("() k u [] r", RollBack),
            ("() k [] k u", UnknownTime),
            // The original may have been compacted, or deleted and then returned.
            ("() _ [] _ l", UnknownTime),
            ("() _ [] _ u", UnknownValue),
            ("() _ [] _ d", UnknownValue),
            // A rollback is rolled back.
            ("k () u", RollBack),
            ("k () u [] x", RollBack),
            ("k u () x", Keep),
        ] {
            assert_eq!(choice(log, 0), expected, "{log}");
        }
    }

    #[test]
    fn a_plan_bounds_the_keys_whose_tombstone_has_expired() {
        for (log, point_start, is_forced, expected) in [
            ("x () x", -9, true, (0, 0)),
            ("x () _ _", -9, false, (2, 0)),
            ("x () _ _", 0, false, (1, 0)),
            ("() _ [] _ x", -9, false, (0, 2)),
            ("() _ [] _ x", -9, true, (2, 2)),
        ] {
            let (mut rule, _) = rule_of(log, point_start);
            rule.cut.is_forced = is_forced;
            let (replaced, unread) = rule.unread(point_start..1, 0);
            assert_eq!((replaced, unread.vanished), expected, "{log}");
        }
    }

    #[test]
    fn a_plan_bounds_the_keys_whose_old_value_is_accepted() {
        for (accepted_below, changed, expected) in [(0, 9, 0), (12, 9, 2), (30, 9, 9), (30, 99, 10)]
        {
            let cut = Cut {
                accepted_below,
                ..Cut::default()
            };
            let (_, unread) = RollbackRule::new(cut, accepted_below).unread(10..20, changed);
            assert_eq!(unread.accepted, expected);
        }
    }

    #[test]
    fn a_transaction_is_on_the_side_of_its_marker() {
        for (log, expected) in [
            ("t c () x", Keep),
            ("t () c", RollBack),
            ("t () x", RollBack),
            ("t (c) x", UnknownTime),
            ("t () c k [] x", RollBack),
            ("() t [] c", Keep),
            ("t () c t c [] x", RollBack),
            ("t k () c", Keep),
        ] {
            assert_eq!(choice(log, 0), expected, "{log}");
        }
    }

    #[test]
    fn all_uncertain_keys_are_counted_and_the_first_are_listed() {
        let mut uncertain = Uncertain::default();
        for offset in (0..2_000).rev() {
            let choices = [Keep, RollBack, UnknownTime, UnknownValue, UnknownValue];
            uncertain.add(choices[offset as usize % 5], offset);
        }
        assert_eq!(
            (uncertain.unknown_time, uncertain.unknown_value),
            (400, 800)
        );
        assert_eq!(uncertain.offsets.len(), LISTED_KEYS_MAX);
        assert_eq!(uncertain.offsets.first(), Some(&2));
    }
}

//! Decides which keys of a compacted partition get their old value. Pure.
//!
//! Kafka has no conditional write, so a producer can write a key just before the undo's record for
//! it is appended. The newer record is then appended again. The log alone shows that this is due.

use std::collections::BTreeSet;
use std::ops::Range;

use tarn_records::Record;

use crate::copy::batches::tombstone;
use crate::copy::key_slices::{KeySlices, Latest};
use crate::undo::checkpoint::Mistake;
use crate::undo::producer::is_undo;
use crate::undo::rollback_rule::{RollbackRule, Uncertain, Write, Writes};

#[derive(Clone, Copy, Default)]
struct Entry {
    /// In the staging topic, unless `is_old_on_target`.
    old: Latest,
    /// `old` was written between the restore point of a rollback and its time.
    is_old_on_target: bool,
    writes: Writes,
    /// On the target.
    current: Latest,
    /// The latest record that another producer has written since the plan.
    newer: Latest,
    /// The old value must not be written.
    is_kept: bool,
}

impl Entry {
    fn is_overwritten(&self) -> bool {
        self.newer.offset >= 0 && self.newer.value != self.current.value
    }

    fn needs_old_value(&self, mistake: Mistake, rule: Option<&RollbackRule>) -> bool {
        let is_spared = rule.is_some_and(|rule| !rule.replaces(rule.choose(self.writes, self.old)));
        match mistake {
            _ if self.is_kept || is_spared => false,
            Mistake::BadValues { .. } => self.old.value != self.current.value,
            Mistake::Deletion { .. } | Mistake::LostTopic => self.current.offset < 0,
        }
    }
}

/// Why a record is appended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It is the old value, from the staging topic.
    OldValue,
    /// It is the old value, which the target got after the restore point.
    ValueAfterPoint,
    /// It is on the target and its key did not exist, so a tombstone is appended instead.
    Tombstone,
    /// It is on the target, and the undo has overwritten it.
    NewerValue,
}

pub(crate) struct Keys {
    entries: KeySlices<Entry>,
    mistake: Mistake,
    /// The target's high watermark in the plan.
    planned_end: i64,
    /// The offsets of newer records that the undo may have overwritten.
    pub(crate) overwritten: BTreeSet<i64>,
    /// A rollback without it returns the whole table to its restore point.
    rule: Option<RollbackRule>,
    /// The keys of the ended passes that the rule replaces if they differ.
    replaced: i64,
    /// Those about which the rule is uncertain.
    pub(crate) uncertain: Uncertain,
}

impl Keys {
    pub(crate) fn new(mistake: Mistake, planned_end: i64, keys_max: usize) -> Keys {
        Keys {
            entries: KeySlices::new(keys_max),
            mistake,
            planned_end,
            overwritten: BTreeSet::new(),
            rule: None,
            replaced: 0,
            uncertain: Uncertain::default(),
        }
    }

    /// Lets a rollback change only the keys that `rule` chooses.
    pub(crate) fn limit_to(&mut self, rule: RollbackRule) {
        self.rule = Some(rule);
    }

    pub(crate) fn needs_pass(&self) -> bool {
        self.entries.needs_pass()
    }

    /// Takes the next record of the staging topic. One that is not lost replaces the lost ones.
    pub(crate) fn add_old(&mut self, record: &Record, is_lost: bool) {
        self.entries.update(record, |entry, latest| {
            entry.old = latest;
            entry.is_kept = !is_lost;
        });
    }

    /// Takes the next record of the target.
    pub(crate) fn add_current(&mut self, record: &Record, producer_id: i64) {
        let keep_after_ms = match self.mistake {
            Mistake::BadValues { keep_after_ms, .. } => keep_after_ms,
            Mistake::Deletion { .. } | Mistake::LostTopic => None,
        };
        let is_dated_late = keep_after_ms.is_some_and(|time_ms| record.timestamp > time_ms);
        self.entries.update(record, |entry, latest| {
            let is_first = entry.current.offset < 0;
            entry.current = latest;
            if record.offset < self.planned_end {
                if let Some(rule) = &self.rule {
                    let write = Write {
                        producer_id,
                        record: latest,
                        is_dated_late,
                    };
                    let is_old = rule.add_write(&mut entry.writes, write);
                    if is_old && latest.offset > entry.old.offset {
                        entry.old = latest;
                        entry.is_old_on_target = true;
                    }
                } else if keep_after_ms.is_some() && (is_first || !is_undo(producer_id)) {
                    // An undo's record stands for an application's write only if that is gone.
                    entry.is_kept = is_dated_late;
                }
            } else if !is_undo(producer_id) {
                entry.newer = latest;
                entry.is_kept = true;
            } else if entry.is_overwritten() {
                self.overwritten.insert(entry.newer.offset);
            }
        });
    }

    /// What to append for `record`, if anything.
    pub(crate) fn select(&self, purpose: Purpose, record: Record, now_ms: i64) -> Option<Record> {
        let entry = self.entries.get(&record)?;
        let needs_old_value = entry.needs_old_value(self.mistake, self.rule.as_ref());
        let (is_due, offset) = match purpose {
            Purpose::OldValue => (needs_old_value && !entry.is_old_on_target, entry.old.offset),
            Purpose::ValueAfterPoint => {
                (needs_old_value && entry.is_old_on_target, entry.old.offset)
            }
            Purpose::Tombstone => (
                needs_old_value && entry.old.offset < 0,
                entry.current.offset,
            ),
            Purpose::NewerValue => (entry.is_overwritten(), entry.newer.offset),
        };
        if !is_due || offset != record.offset {
            return None;
        }
        Some(match purpose {
            Purpose::Tombstone => tombstone(record, now_ms),
            Purpose::OldValue | Purpose::ValueAfterPoint | Purpose::NewerValue => record,
        })
    }

    /// Ends the only pass of a plan, which has not read the restore point with the offsets of
    /// `point`. Returns the most keys that the rollback replaces, and the uncertain ones.
    pub(crate) fn into_bounds(mut self, point: Range<i64>) -> (i64, Uncertain) {
        self.end_pass();
        let changed = self.replaced + self.uncertain.unknown_value;
        if let Some(rule) = &self.rule {
            let (vanished, unread) = rule.unread(point, changed);
            self.replaced += vanished;
            self.uncertain.unread = unread;
        }
        (self.replaced, self.uncertain)
    }

    /// Returns the number of keys that do not have the value that they should.
    pub(crate) fn end_pass(&mut self) -> usize {
        let rule = self.rule.as_ref();
        let mut wrong = 0;
        for entry in self.entries.end_pass() {
            if entry.needs_old_value(self.mistake, rule) || entry.is_overwritten() {
                wrong += 1;
            }
            if let Some(rule) = rule
                && !entry.is_kept
            {
                let choice = rule.choose(entry.writes, entry.old);
                self.replaced += i64::from(rule.replaces(choice));
                let offset = entry.current.offset.max(entry.old.offset);
                self.uncertain.add(choice, offset);
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::producer::producer_id;
    use crate::undo::rollback_rule::Cut;

    /// `KEY=VALUE`, or `KEY` for a tombstone. Its timestamp is its offset.
    fn record(offset: usize, word: &str) -> Record {
        let mut fields = word
            .trim_start_matches('!')
            .split('=')
            .map(|field| field.to_owned().into());
        Record {
            offset: offset as i64,
            timestamp: offset as i64,
            attributes: 0,
            key: fields.next(),
            value: fields.next(),
            headers: Vec::new(),
        }
    }

    /// What an undo appends, sorted. `!` marks a record of an undo, or an old one that is not lost.
    fn appended(keys: &mut Keys, [old, planned, later]: [&str; 3]) -> String {
        let undo_id = producer_id(b"undo");
        let words = |log: &str| Vec::from_iter(log.split_whitespace().map(String::from));
        let old = words(old);
        let mut target = [words(planned), words(later)].concat();
        let end = target.len();
        while keys.needs_pass() {
            for (offset, word) in old.iter().enumerate() {
                keys.add_old(&record(offset, word), !word.starts_with('!'));
            }
            for (offset, word) in target.iter().enumerate() {
                let producer_id = if word.starts_with('!') { undo_id } else { -1 };
                keys.add_current(&record(offset, word), producer_id);
            }
            for (purpose, log) in [
                (Purpose::NewerValue, target.clone()),
                (Purpose::OldValue, old.clone()),
                (Purpose::ValueAfterPoint, target.clone()),
                (Purpose::Tombstone, target.clone()),
            ] {
                for (offset, word) in log.iter().enumerate() {
                    let Some(selected) = keys.select(purpose, record(offset, word), 0) else {
                        continue;
                    };
                    assert!(
                        purpose != Purpose::NewerValue
                            || keys.overwritten.contains(&selected.offset)
                    );
                    let word = if selected.value.is_some() {
                        word
                    } else {
                        &word[..1]
                    };
                    keys.add_current(&record(target.len(), word), undo_id);
                    target.push(format!("!{word}"));
                }
            }
            assert_eq!(keys.end_pass(), 0);
        }
        target[end..].sort();
        target[end..].join(" ").replace('!', "")
    }

    #[test]
    fn an_old_value_replaces_a_newer_one_only_in_a_rollback() {
        let deletion = Mistake::Deletion { since_ms: None };
        let rollback = |keep_after_ms| Mistake::BadValues {
            point_ms: 0,
            keep_after_ms,
        };
        for (mistake, logs, expected) in [
            (deletion, ["a=1 a=2 b=1 b", "", ""], "a=2 b"),
            (deletion, ["a=1 b=1 c=1 d=1", "a=2 b", "c=2"], "d=1"),
            (deletion, ["a=1 !a b=1", "", ""], "b=1"),
            (deletion, ["a=1 b=1", "", "!a=1"], "b=1"),
            (deletion, ["a=1 b=1", "", "a=2 b !a=1 !b=1"], "a=2 b"),
            (deletion, ["a=1", "", "a=2 !a=1 a=3"], ""),
            (deletion, ["a=1", "", "a=2 !a=1 a=3 !a=2"], "a=3"),
            (deletion, ["a=1", "a=9 !a=1", ""], ""),
            (
                rollback(None),
                ["a=1 b=1 c=1 e", "a=9 c=1 d=9 e=9", ""],
                "a=1 b=1 d e",
            ),
            (rollback(None), ["a=1 b=1", "a=9 b=9", "a=2 c=2"], "b=1"),
            (rollback(None), ["", "a=9", "a=2 !a"], "a=2"),
            (rollback(Some(1)), ["a=1 b=1", "a=9 b=9 a=2 c=2", ""], "b=1"),
            (rollback(Some(1)), ["a=1 b=1", "a=9 b=9 !a b=2", ""], "a=1"),
            (rollback(Some(0)), ["a=1 b=1", "!a=9 !b=2", ""], "a=1"),
        ] {
            for keys_max in [2, 100] {
                let planned_end = logs[1].split_whitespace().count() as i64;
                let mut keys = Keys::new(mistake, planned_end, keys_max);
                assert_eq!(appended(&mut keys, logs), expected, "{logs:?}");
            }
        }
    }

    #[test]
    fn a_rollback_returns_an_accepted_record_only_if_it_is_forced() {
        let mistake = Mistake::BadValues {
            point_ms: 0,
            keep_after_ms: None,
        };
        // The deletion of the first three offsets is accepted.
        for (is_forced, expected) in [(false, "b d=1"), (true, "a=1 b d=1")] {
            let cut = Cut {
                point_stable: 4,
                point_end: 4,
                around_to: 4..4,
                accepted_below: 3,
                is_forced,
                ..Cut::default()
            };
            let mut rule = RollbackRule::new(cut, 3);
            rule.add_offsets(3..7);
            let mut keys = Keys::new(mistake, 7, 100);
            keys.limit_to(rule);
            let logs = ["a=1 b c=1 d=1", "a=1 b c=1 d=1 a=9 b=9 d=9", ""];
            assert_eq!(appended(&mut keys, logs), expected);
            assert_eq!((keys.uncertain.accepted, keys.uncertain.keys()), (1, 1));
        }
    }

    #[test]
    fn a_rollback_completes_its_restore_point_up_to_its_time() {
        const POINT: &str = "a=1 b=1";
        let mistake = Mistake::BadValues {
            point_ms: 0,
            keep_after_ms: None,
        };
        // The records after the point begin at offset 2.
        for (records, later, around_to, is_forced, expected, uncertain) in [
            ("a=2 c=2 b=9", "", 4..4, false, "b=1", 0),
            ("a=2 c=2 a=9 c=9 d=9", "", 4..4, false, "a=2 c=2 d", 0),
            ("a=2 b a=1 b=9", "", 4..4, false, "a=2 b", 0),
            ("a=2 a=9 a=2", "", 3..3, false, "", 0),
            ("a=2 a=9 b=9", "a=3", 3..3, false, "b=1", 0),
            ("a=2 a=9 b=9", "!a=2", 3..3, false, "b=1", 0),
            ("a=2 c=2 a=9 b=9", "", 2..4, false, "b=1", 2),
            ("a=2 c=2 a=9 b=9", "", 2..4, true, "a=1 b=1", 2),
        ] {
            for keys_max in [2, 100] {
                let planned = format!("{POINT} {records}");
                let planned_end = planned.split_whitespace().count() as i64;
                let cut = Cut {
                    point_stable: 2,
                    point_end: 2,
                    around_to: around_to.clone(),
                    is_forced,
                    ..Cut::default()
                };
                let mut rule = RollbackRule::new(cut, 0);
                rule.add_offsets(0..planned_end);
                let mut keys = Keys::new(mistake, planned_end, keys_max);
                keys.limit_to(rule);
                let logs = [POINT, planned.as_str(), later];
                assert_eq!(appended(&mut keys, logs), expected, "{logs:?}");
                assert_eq!(keys.uncertain.offsets.len(), uncertain, "{logs:?}");
            }
        }
    }
}

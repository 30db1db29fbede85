//! Decides which keys of a compacted partition get their old value. Pure.
//!
//! Kafka has no conditional write, so a producer can write a key just before the undo's record for
//! it is appended. The newer record is then appended again. The log alone shows that this is due.

use std::collections::BTreeSet;

use tarn_records::Record;

use super::checkpoint::Mistake;
use crate::copy::key_slices::{KeySlices, Latest};

#[derive(Clone, Copy, Default)]
struct Entry {
    /// In the staging topic.
    old: Latest,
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

    fn needs_old_value(&self, mistake: Mistake) -> bool {
        match mistake {
            _ if self.is_kept => false,
            Mistake::BadValues { .. } => self.old.value != self.current.value,
            Mistake::Deletion { .. } | Mistake::LostTopic => self.current.offset < 0,
        }
    }
}

/// Why a record is appended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It is the old value, from the staging topic.
    OldValue,
    /// It is on the target and its key did not exist, so a tombstone is appended instead.
    Tombstone,
    /// It is on the target, and the undo has overwritten it.
    NewerValue,
}

pub(super) struct Keys {
    entries: KeySlices<Entry>,
    mistake: Mistake,
    /// The target's high watermark in the plan.
    planned_end: i64,
    /// The offsets of newer records that the undo may have overwritten.
    pub(super) overwritten: BTreeSet<i64>,
}

impl Keys {
    pub(super) fn new(mistake: Mistake, planned_end: i64, keys_max: usize) -> Keys {
        Keys {
            entries: KeySlices::new(keys_max),
            mistake,
            planned_end,
            overwritten: BTreeSet::new(),
        }
    }

    pub(super) fn needs_pass(&self) -> bool {
        self.entries.needs_pass()
    }

    /// Takes the next record of the staging topic. One that is not lost replaces the lost ones.
    pub(super) fn add_old(&mut self, record: &Record, is_lost: bool) {
        self.entries.update(record, |entry, latest| {
            entry.old = latest;
            entry.is_kept = !is_lost;
        });
    }

    /// Takes a newer record from another partition of the target.
    pub(super) fn add_misplaced(&mut self, record: &Record) {
        self.entries.update(record, |entry, _| entry.is_kept = true);
    }

    /// Takes the next record of the target.
    pub(super) fn add_current(&mut self, record: &Record, is_from_undo: bool) {
        self.entries.update(record, |entry, latest| {
            entry.current = latest;
            if record.offset < self.planned_end {
                if let Mistake::BadValues {
                    keep_after_ms: Some(time_ms),
                    ..
                } = self.mistake
                {
                    entry.is_kept = record.timestamp > time_ms;
                }
            } else if !is_from_undo {
                entry.newer = latest;
                entry.is_kept = true;
            } else if entry.is_overwritten() {
                self.overwritten.insert(entry.newer.offset);
            }
        });
    }

    /// What to append for `record`, if anything.
    pub(super) fn select(&self, purpose: Purpose, record: Record, now_ms: i64) -> Option<Record> {
        let entry = self.entries.get(&record)?;
        let needs_old_value = entry.needs_old_value(self.mistake);
        let (is_due, offset) = match purpose {
            Purpose::OldValue => (needs_old_value, entry.old.offset),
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
            Purpose::Tombstone => Record {
                timestamp: now_ms,
                value: None,
                headers: Vec::new(),
                ..record
            },
            Purpose::OldValue | Purpose::NewerValue => record,
        })
    }

    /// Returns the number of keys that do not have the value that they should.
    pub(super) fn end_pass(&mut self) -> usize {
        let mistake = self.mistake;
        let entries = self.entries.end_pass();
        entries
            .filter(|entry| entry.needs_old_value(mistake) || entry.is_overwritten())
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn appended(mistake: Mistake, [old, planned, later]: [&str; 3], keys_max: usize) -> String {
        let words = |log: &str| Vec::from_iter(log.split_whitespace().map(String::from));
        let old = words(old);
        let mut target = [words(planned), words(later)].concat();
        let end = target.len();
        let mut keys = Keys::new(mistake, words(planned).len() as i64, keys_max);
        while keys.needs_pass() {
            for (offset, word) in old.iter().enumerate() {
                keys.add_old(&record(offset, word), !word.starts_with('!'));
            }
            for (offset, word) in target.iter().enumerate() {
                keys.add_current(&record(offset, word), word.starts_with('!'));
            }
            for (purpose, log) in [
                (Purpose::NewerValue, target.clone()),
                (Purpose::OldValue, old.clone()),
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
                    keys.add_current(&record(target.len(), word), true);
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
        ] {
            for keys_max in [2, 100] {
                assert_eq!(appended(mistake, logs, keys_max), expected, "{logs:?}");
            }
        }
    }
}

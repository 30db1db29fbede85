//! Decides which keys of a compacted partition get their old value. Pure.
//!
//! Kafka has no conditional write, so a producer can write a key just before the undo's record for
//! it is appended. The newer record is then appended again. The log alone shows that this is due.

use std::collections::BTreeSet;

use tarn_records::Record;

use crate::copy::key_slices::{KeySlices, Latest};
use crate::undo::producer::is_undo;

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

    fn needs_old_value(&self) -> bool {
        !self.is_kept && self.current.offset < 0
    }
}

/// Why a record is appended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It is the old value, from the staging topic.
    OldValue,
    /// It is on the target, and the undo has overwritten it.
    NewerValue,
}

pub(crate) struct Keys {
    entries: KeySlices<Entry>,
    /// The target's high watermark in the plan.
    planned_end: i64,
    /// The offsets of newer records that the undo may have overwritten.
    pub(crate) overwritten: BTreeSet<i64>,
}

impl Keys {
    pub(crate) fn new(planned_end: i64, keys_max: usize) -> Keys {
        Keys {
            entries: KeySlices::new(keys_max),
            planned_end,
            overwritten: BTreeSet::new(),
        }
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
        self.entries.update(record, |entry, latest| {
            entry.current = latest;
            if record.offset < self.planned_end {
                return;
            }
            if !is_undo(producer_id) {
                entry.newer = latest;
                entry.is_kept = true;
            } else if entry.is_overwritten() {
                self.overwritten.insert(entry.newer.offset);
            }
        });
    }

    /// Returns `record` if it must be appended.
    pub(crate) fn select(&self, purpose: Purpose, record: Record) -> Option<Record> {
        let entry = self.entries.get(&record)?;
        let (is_due, offset) = match purpose {
            Purpose::OldValue => (entry.needs_old_value(), entry.old.offset),
            Purpose::NewerValue => (entry.is_overwritten(), entry.newer.offset),
        };
        (is_due && offset == record.offset).then_some(record)
    }

    /// Returns the number of keys that do not have the value that they should.
    pub(crate) fn end_pass(&mut self) -> usize {
        let mut wrong = 0;
        for entry in self.entries.end_pass() {
            if entry.needs_old_value() || entry.is_overwritten() {
                wrong += 1;
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::producer::producer_id;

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
            ] {
                for (offset, word) in log.iter().enumerate() {
                    let Some(selected) = keys.select(purpose, record(offset, word)) else {
                        continue;
                    };
                    assert!(
                        purpose != Purpose::NewerValue
                            || keys.overwritten.contains(&selected.offset)
                    );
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
    fn an_old_value_never_replaces_a_newer_one() {
        for (logs, expected) in [
            (["a=1 a=2 b=1 b", "", ""], "a=2 b"),
            (["a=1 b=1 c=1 d=1", "a=2 b", "c=2"], "d=1"),
            (["a=1 !a b=1", "", ""], "b=1"),
            (["a=1 b=1", "", "!a=1"], "b=1"),
            (["a=1 b=1", "", "a=2 b !a=1 !b=1"], "a=2 b"),
            (["a=1", "", "a=2 !a=1 a=3"], ""),
            (["a=1", "", "a=2 !a=1 a=3 !a=2"], "a=3"),
            (["a=1", "a=9 !a=1", ""], ""),
        ] {
            for keys_max in [2, 100] {
                let planned_end = logs[1].split_whitespace().count() as i64;
                let mut keys = Keys::new(planned_end, keys_max);
                assert_eq!(appended(&mut keys, logs), expected, "{logs:?}");
            }
        }
    }
}

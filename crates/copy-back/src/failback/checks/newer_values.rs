//! Stops the copy before a record that Tarn has accepted since the plan supersedes a value that
//! Kafka accepted after the failover. The plan of the next run then covers that record. Pure.
//!
//! Guards M-44.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use tarn_records::{Record, RecordsError};

use crate::copy::batches::Batch;

/// The values of one partition that Kafka accepted after the failover, and that Tarn lacks.
pub(crate) struct NewerValues {
    /// The plan has compared the records below this offset on Tarn.
    planned_to: i64,
    hasher: RandomState,
    /// The hash of each key, with the hash of its value or tombstone.
    values: HashMap<u64, u64>,
    keys_max: usize,
    /// Not all keys fit, so any key can have such a value.
    is_incomplete: bool,
}

impl NewerValues {
    pub(crate) fn new(planned_to: i64, keys_max: usize) -> NewerValues {
        NewerValues {
            planned_to,
            hasher: RandomState::new(),
            values: HashMap::new(),
            keys_max,
            is_incomplete: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty() && !self.is_incomplete
    }

    fn hashes(&self, record: &Record) -> Option<(u64, u64)> {
        let key = self.hasher.hash_one(record.key.as_deref()?);
        let value = self.hasher.hash_one(record.value.as_deref());
        Some((key, value))
    }

    /// Takes Kafka's records in their order.
    pub(crate) fn add_from_kafka(&mut self, record: &Record, is_newer: bool) {
        let Some((key, value)) = self.hashes(record) else {
            return;
        };
        self.values.remove(&key);
        if is_newer && self.values.len() < self.keys_max {
            self.values.insert(key, value);
        } else if is_newer {
            self.is_incomplete = true;
        }
    }

    /// Takes a planned record. Once Tarn has Kafka's value too, its later values are newer.
    pub(crate) fn add_from_tarn(&mut self, record: &Record) {
        if let Some((key, value)) = self.hashes(record)
            && self.values.get(&key) == Some(&value)
        {
            self.values.remove(&key);
        }
    }

    fn is_superseded_by(&self, record: &Record) -> bool {
        let changes_value = |(key, value): (u64, u64)| match self.values.get(&key) {
            Some(on_kafka) => *on_kafka != value,
            None => self.is_incomplete,
        };
        record.offset >= self.planned_to && self.hashes(record).is_some_and(changes_value)
    }

    /// The offset on Tarn of the first record that must not be copied.
    pub(crate) fn first_conflict(&self, batches: &[Batch]) -> Result<Option<i64>, RecordsError> {
        for batch in batches {
            if !batch.is_visible || batch.header.next_offset() <= self.planned_to {
                continue;
            }
            for record in batch.records()? {
                let record = record?;
                if self.is_superseded_by(&record) {
                    return Ok(Some(record.offset));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLANNED_TO: i64 = 10;
    const KEYS_MAX: usize = 2;

    /// `word` is `KEY=VALUE`, or `KEY` for a tombstone.
    fn record(offset: i64, word: &str) -> Record {
        let mut fields = word.split('=').map(|field| field.to_owned().into());
        Record {
            offset,
            timestamp: 0,
            attributes: 0,
            key: fields.next(),
            value: fields.next(),
            headers: Vec::new(),
        }
    }

    #[test]
    fn a_record_from_after_the_plan_must_not_change_a_newer_value() {
        // `!` marks a value that Kafka accepted after the failover.
        for (on_kafka, planned, later, expected) in [
            ("a=1", "", "a=2", false),
            ("!a=1", "", "a=2", true),
            ("!a=1", "", "a", true),
            ("!a", "", "a=2", true),
            ("!a=1", "", "a=1", false),
            ("!a=1", "b=1", "b=2", false),
            ("!a=1", "b=1", "a=2", true),
            ("!a=1", "a=1", "a=2", false),
            ("!a=1 a=2", "", "a=3", false),
            ("!a=1 !b=1 !b=2", "", "d=1", false),
            ("!a=1 !b=1 !c=1", "", "c=2", true),
        ] {
            let mut values = NewerValues::new(PLANNED_TO, KEYS_MAX);
            for word in on_kafka.split(' ') {
                let on_kafka = record(0, word.trim_start_matches('!'));
                values.add_from_kafka(&on_kafka, word.starts_with('!'));
            }
            for word in planned.split_whitespace() {
                values.add_from_tarn(&record(0, word));
            }
            let found = values.is_superseded_by(&record(PLANNED_TO, later));
            assert_eq!(found, expected, "{on_kafka}, {planned} and {later}");
            assert!(!values.is_superseded_by(&record(PLANNED_TO - 1, later)));
        }
    }
}

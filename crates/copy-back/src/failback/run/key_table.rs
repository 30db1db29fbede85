//! Compares the latest value of each key in two logs, in bounded memory. Pure.

use std::collections::BTreeSet;

use tarn_records::Record;

use crate::copy::key_slices::{KEYS_MAX, KeySlices, Latest};

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Tarn,
    Kafka,
}

#[derive(Clone, Copy, Default)]
struct Entry {
    tarn: Latest,
    kafka: Latest,
}

/// What decides whether two different values are a difference.
pub(crate) struct Extent {
    /// Both logs were the same below this offset.
    pub(crate) common_end: i64,
    /// Tarn's records from this offset on have yet to be copied.
    pub(crate) copied_to: i64,
    pub(crate) tarn_log_start: i64,
    pub(crate) kafka_log_start: i64,
}

impl Extent {
    /// The batch at a log start can still have records below it, which no consumer gets.
    fn without_deleted(&self, entry: Entry) -> Entry {
        let present = |latest: Latest, log_start| match latest.offset < log_start {
            true => Latest::default(),
            false => latest,
        };
        Entry {
            tarn: present(entry.tarn, self.tarn_log_start),
            kafka: present(entry.kafka, self.kafka_log_start),
        }
    }

    fn differs(&self, Entry { tarn, kafka }: Entry) -> bool {
        // A key that retention has removed from one log was not deleted by an application.
        let has_expired_on_tarn =
            tarn.offset < 0 && kafka.offset < self.tarn_log_start.min(self.common_end);
        let has_expired_on_kafka = kafka.offset < 0
            && (tarn.offset < self.kafka_log_start || self.common_end < self.kafka_log_start);
        tarn.value != kafka.value
            && tarn.offset < self.copied_to
            && !has_expired_on_tarn
            && !has_expired_on_kafka
    }
}

/// The records that make Kafka's table equal to Tarn's.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Differences {
    /// The offsets on Tarn of the values that Kafka lacks.
    pub(crate) values: BTreeSet<i64>,
    /// The offsets on Kafka of the records whose keys Tarn does not have.
    pub(crate) deletions: BTreeSet<i64>,
}

impl Differences {
    pub(crate) fn keys(&self) -> i64 {
        (self.values.len() + self.deletions.len()) as i64
    }
}

pub(crate) struct KeyTable(KeySlices<Entry>);

impl KeyTable {
    pub(crate) fn new() -> KeyTable {
        KeyTable(KeySlices::new(KEYS_MAX))
    }

    pub(crate) fn needs_pass(&self) -> bool {
        self.0.needs_pass()
    }

    /// Takes the next committed record of one log.
    pub(crate) fn add(&mut self, side: Side, record: &Record) {
        self.0.update(record, |entry, latest| match side {
            Side::Tarn => entry.tarn = latest,
            Side::Kafka => entry.kafka = latest,
        });
    }

    /// Ends the pass, after both logs were added.
    pub(crate) fn end_pass(&mut self, extent: &Extent) -> Differences {
        let mut differences = Differences::default();
        for entry in self.0.end_pass() {
            let entry = extent.without_deleted(entry);
            if !extent.differs(entry) {
                continue;
            }
            match entry.tarn.value {
                Some(_) => differences.values.insert(entry.tarn.offset),
                None => differences.deletions.insert(entry.kafka.offset),
            };
        }
        differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: Extent = Extent {
        common_end: 0,
        copied_to: i64::MAX,
        tarn_log_start: 0,
        kafka_log_start: 0,
    };

    /// Each word is `KEY=VALUE`, a tombstone `KEY`, or `-` for a removed record.
    fn compare(tarn: &str, kafka: &str, extent: &Extent, keys_max: usize) -> (Vec<i64>, Vec<i64>) {
        let mut table = KeyTable(KeySlices::new(keys_max));
        let mut all = Differences::default();
        while table.needs_pass() {
            for (side, log) in [(Side::Tarn, tarn), (Side::Kafka, kafka)] {
                for (word, offset) in log.split(' ').zip(0..).filter(|it| it.0 != "-") {
                    let mut fields = word.split('=').map(|field| field.to_owned().into());
                    let record = Record {
                        offset,
                        timestamp: 0,
                        attributes: 0,
                        key: fields.next(),
                        value: fields.next(),
                        headers: Vec::new(),
                    };
                    table.add(side, &record);
                }
            }
            assert!(table.0.len() <= keys_max + 8);
            let found = table.end_pass(extent);
            all.values.extend(found.values);
            all.deletions.extend(found.deletions);
        }
        (Vec::from_iter(all.values), Vec::from_iter(all.deletions))
    }

    #[test]
    fn the_latest_values_are_compared_and_a_tombstone_equals_no_record() {
        let tarn = "a=1 b=1 c=1 d=1 - a=2 e= f";
        let kafka = "a=1 b=1 c=1 d=1 gone=1 b=9 c g a=2 f=1";
        let expected = (vec![1, 2, 6], vec![4, 9]);
        assert_eq!(compare(tarn, kafka, &WHOLE, KEYS_MAX), expected);
    }

    #[test]
    fn keys_that_will_be_copied_or_have_expired_do_not_differ() {
        let extent = Extent {
            common_end: 3,
            copied_to: 3,
            tarn_log_start: 1,
            kafka_log_start: 0,
        };
        let found = compare("- - b=1 b=2", "old=1 gone=1 b=1 b=9", &extent, KEYS_MAX);
        assert_eq!(found, (vec![], vec![1]));
        let extent = Extent {
            tarn_log_start: 0,
            kafka_log_start: 1,
            ..extent
        };
        let found = compare("old=1 a=1 b=1", "- - b=1", &extent, KEYS_MAX);
        assert_eq!(found, (vec![1], vec![]));
    }

    #[test]
    fn a_deleted_record_in_the_batch_at_the_log_start_is_not_written_to_kafka() {
        let extent = Extent {
            common_end: 2,
            tarn_log_start: 1,
            ..WHOLE
        };
        let found = compare("a=deleted b=1", "a=old b=1", &extent, KEYS_MAX);
        assert_eq!(found, (vec![], vec![]));
    }

    #[test]
    fn many_passes_find_what_one_finds() {
        let log = |keys: usize, step: usize| {
            let words = (0..900).map(|at| format!("k{}={}", at % keys, at % step));
            Vec::from_iter(words).join(" ")
        };
        let (tarn, kafka) = (log(300, 3), log(450, 7));
        let expected = compare(&tarn, &kafka, &WHOLE, KEYS_MAX);
        assert!(expected.0.len() > 100 && expected.1.len() == 150);
        assert_eq!(compare(&tarn, &kafka, &WHOLE, 40), expected);
    }
}

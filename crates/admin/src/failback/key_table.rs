//! Compares the latest value of each key in two logs, in bounded memory. Pure.
//!
//! Only hashes are kept. If a log has too many keys, they are divided into slices by their hash,
//! and each slice takes one pass over both logs.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU64;

use tarn_records::Record;

/// About 50 MB.
pub(super) const KEYS_MAX: usize = 900_000;

#[derive(Clone, Copy)]
pub(super) enum Side {
    Tarn,
    Kafka,
}

/// The latest record of a key in one log.
#[derive(Clone, Copy)]
struct Latest {
    /// -1 if the log has none.
    offset: i64,
    /// `None` for a tombstone too.
    value: Option<NonZeroU64>,
}

const ABSENT: Latest = Latest {
    offset: -1,
    value: None,
};

#[derive(Clone, Copy)]
struct Entry {
    tarn: Latest,
    kafka: Latest,
}

/// The keys whose hash leaves this remainder.
#[derive(Clone, Copy)]
struct Slice {
    remainder: u64,
    modulus: u64,
}

impl Slice {
    fn contains(self, hash: [u64; 2]) -> bool {
        hash[0] % self.modulus == self.remainder
    }
}

/// What decides whether two different values are a difference.
pub(super) struct Extent {
    /// Both logs were the same below this offset.
    pub(super) common_end: i64,
    /// Tarn's records from this offset on have yet to be copied.
    pub(super) copied_to: i64,
    pub(super) tarn_log_start: i64,
    pub(super) kafka_log_start: i64,
}

impl Extent {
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
pub(super) struct Differences {
    /// The offsets on Tarn of the values that Kafka lacks.
    pub(super) values: BTreeSet<i64>,
    /// The offsets on Kafka of the records whose keys Tarn does not have.
    pub(super) deletions: BTreeSet<i64>,
}

impl Differences {
    pub(super) fn keys(&self) -> i64 {
        (self.values.len() + self.deletions.len()) as i64
    }
}

pub(super) struct KeyTable {
    hashers: [RandomState; 2],
    keys_max: usize,
    /// The last one is that of the current pass.
    slices: Vec<Slice>,
    entries: HashMap<[u64; 2], Entry>,
}

impl KeyTable {
    pub(super) fn new() -> KeyTable {
        let all = Slice {
            remainder: 0,
            modulus: 1,
        };
        KeyTable {
            hashers: [RandomState::new(), RandomState::new()],
            keys_max: KEYS_MAX,
            slices: vec![all],
            entries: HashMap::new(),
        }
    }

    pub(super) fn needs_pass(&self) -> bool {
        !self.slices.is_empty()
    }

    /// Takes the next committed record of one log.
    pub(super) fn add(&mut self, side: Side, record: &Record) {
        let Some(key) = record.key.as_deref() else {
            return;
        };
        let hash = self.hashers.each_ref().map(|hasher| hasher.hash_one(key));
        if !self.slices.last().is_some_and(|slice| slice.contains(hash)) {
            return;
        }
        let hash_value = |value: &[u8]| NonZeroU64::MIN | self.hashers[0].hash_one(value);
        let latest = Latest {
            offset: record.offset,
            value: record.value.as_deref().map(hash_value),
        };
        let entry = self.entries.entry(hash).or_insert(Entry {
            tarn: ABSENT,
            kafka: ABSENT,
        });
        match side {
            Side::Tarn => entry.tarn = latest,
            Side::Kafka => entry.kafka = latest,
        }
        if self.entries.len() > self.keys_max {
            self.split();
        }
    }

    /// Leaves half of the current slice to a later pass.
    fn split(&mut self) {
        let Some(whole) = self.slices.pop() else {
            return;
        };
        let modulus = whole.modulus * 2;
        let kept = Slice { modulus, ..whole };
        let remainder = whole.remainder + whole.modulus;
        self.slices.extend([Slice { remainder, modulus }, kept]);
        self.entries.retain(|hash, _| kept.contains(*hash));
    }

    /// Ends the pass, after both logs were added.
    pub(super) fn end_pass(&mut self, extent: &Extent) -> Differences {
        self.slices.pop();
        let mut differences = Differences::default();
        for (_, entry) in self.entries.drain() {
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
        let mut table = KeyTable {
            keys_max,
            ..KeyTable::new()
        };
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
            assert!(table.entries.len() <= keys_max + 8);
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

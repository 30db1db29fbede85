//! Bounds what the undo of a table appends, which is at most one record for each key.

use std::ops::Range;
use std::slice;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_records::{Compression, HEADER_BYTES, Record};

use crate::copy::batches::{Batch, TopicRules, converted_bytes_max, record_bytes_max};
use crate::copy::key_slices::KeySlices;
use crate::undo::keys::tombstone;
use crate::undo::reader::{scan, visit_records};

/// A few megabytes. Several partitions are measured at the same time.
const KEYS_MAX: usize = 100_000;

/// What is appended for a key.
#[derive(Clone, Copy)]
pub(super) enum Appended {
    Value,
    Tombstone,
}

/// The largest record of each key, because an open transaction can hide which one is the last.
/// Pure.
struct Sizes {
    by_key: KeySlices<usize>,
    appended: Appended,
    /// Whether the copy or the target can compress a record.
    has_codec: bool,
}

impl Sizes {
    fn add(&mut self, record: &Record) {
        let bytes = match self.appended {
            Appended::Value => record_bytes_max(record),
            Appended::Tombstone => record_bytes_max(&tombstone(record.clone(), 0)),
        };
        self.by_key
            .update(record, |largest, _| *largest = bytes.max(*largest));
    }

    /// Each record counts as a batch of its own. Snappy is the codec that can add the most.
    fn total(mut self) -> i64 {
        let codec = match self.has_codec {
            true => Compression::Snappy,
            false => Compression::None,
        };
        let stored = |bytes: usize| converted_bytes_max(HEADER_BYTES + bytes, codec) as i64;
        let total: i64 = self.by_key.end_pass().map(stored).sum();
        match self.by_key.needs_pass() {
            true => i64::MAX,
            false => total,
        }
    }
}

/// The most that one record for each key of these ranges needs. `i64::MAX` with too many keys.
pub(super) async fn bytes_max(
    brokers: &Brokers,
    key: &Key,
    ranges: &[Range<i64>],
    appended: Appended,
    rules: &TopicRules,
) -> Result<i64> {
    let mut sizes = Sizes {
        by_key: KeySlices::new(KEYS_MAX),
        appended,
        has_codec: rules.converts(Compression::None),
    };
    for offsets in ranges {
        let mut failure = None;
        let add = |batch: &Batch| {
            sizes.has_codec |= !matches!(batch.header.compression(), Ok(Compression::None));
            let batches = slice::from_ref(batch);
            if let Err(error) = visit_records(key, batches, offsets, |_, it| sizes.add(it)) {
                failure = Some(error);
            }
        };
        scan(brokers, key, offsets.clone(), add).await?;
        if let Some(error) = failure {
            return Err(error);
        }
    }
    Ok(sizes.total())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_counts_once_with_its_largest_record_unless_there_are_too_many() {
        for (appended, has_codec, keys_max, expected) in [
            (Appended::Value, false, 9, 594 + 194),
            (Appended::Value, true, 9, 776 + 296),
            (Appended::Tombstone, false, 9, 94 + 94),
            (Appended::Value, false, 1, i64::MAX),
        ] {
            let mut sizes = Sizes {
                by_key: KeySlices::new(keys_max),
                appended,
                has_codec,
            };
            for (key, value_bytes) in [("a", 500), ("b", 100), ("a", 7), ("b", 100)] {
                sizes.add(&Record {
                    offset: 0,
                    timestamp: 0,
                    attributes: 0,
                    key: Some(key.into()),
                    value: Some(vec![0_u8; value_bytes].into()),
                    headers: Vec::new(),
                });
            }
            assert_eq!(sizes.total(), expected);
        }
    }
}

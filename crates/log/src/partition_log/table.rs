//! Compares the key-value tables of two copies of one log, in bounded memory. A key has the same
//! value in both if its newest committed record has the same offset.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use super::PartitionLog;
use super::clean::Walk;
use crate::cleaner::{OffsetMap, opened};
use crate::error::LogError;

const MAP_BYTES: usize = 64 << 20;
/// In the map, instead of the offset of a tombstone.
const DELETED: i64 = i64::MAX;

/// The keys that one pass over a log covers.
struct Shard<'a> {
    hasher: &'a RandomState,
    index: u64,
    count: u64,
}

impl PartitionLog {
    /// Whether both logs give the same table for `offsets`, which must be stable in both.
    pub(super) fn has_same_table(
        &self,
        other: &PartitionLog,
        offsets: Range<i64>,
    ) -> Result<bool, LogError> {
        let mut shard = Shard {
            hasher: &RandomState::new(),
            index: 0,
            count: 1,
        };
        while shard.index < shard.count {
            let ours = self.table_digest(&offsets, &shard)?;
            match ours.zip(other.table_digest(&offsets, &shard)?) {
                Some((ours, theirs)) if ours != theirs => return Ok(false),
                Some(_) => shard.index += 1,
                None => (shard.index, shard.count) = (0, shard.count * 2),
            }
        }
        Ok(true)
    }

    /// A hash of the offsets of all live values; `None` if the shard has too many keys.
    fn table_digest(
        &self,
        offsets: &Range<i64>,
        shard: &Shard<'_>,
    ) -> Result<Option<u64>, LogError> {
        let aborted = self.aborted_ranges(offsets.clone())?;
        let mut map = OffsetMap::new(MAP_BYTES, offsets.end.abs_diff(offsets.start) + 1);
        let hash = |offset: i64| shard.hasher.hash_one(offset);
        let in_shard = |key: &&[u8]| shard.hasher.hash_one(key) % shard.count == shard.index;
        let (mut digest, mut fits) = (0, true);
        for segment in self.segments.load_full().iter() {
            let mut walk = Walk::new(segment);
            while let Some((header, batch, _)) = walk.next()? {
                let is_outside =
                    header.base_offset >= offsets.end || header.last_offset() < offsets.start;
                if is_outside || header.is_control() || aborted.covers(&header) {
                    continue;
                }
                let Some(records) = opened(batch.as_ref())? else {
                    digest ^= shard.hasher.hash_one((header.base_offset, header.crc));
                    continue;
                };
                records.for_each(|record| {
                    let key = record.key.filter(in_shard);
                    if let Some(key) = key.filter(|_| offsets.contains(&record.offset)) {
                        let live = record.has_value.then_some(record.offset);
                        let before = map.get(key).filter(|it| *it != DELETED);
                        digest ^= before.map_or(0, hash) ^ live.map_or(0, hash);
                        fits &= map.put(key, live.unwrap_or(DELETED));
                    }
                })?;
                if !fits {
                    return Ok(None);
                }
            }
        }
        Ok(Some(digest))
    }
}

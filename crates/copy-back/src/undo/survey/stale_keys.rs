//! Counts the keys of a topic that is not compacted for which a returned record will follow a newer
//! record. Changes nothing.
//!
//! The bytes that are read and the keys that are kept have limits. Each offset that is not read can
//! have any key, so the result is always an upper bound.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_records::RecordsError;

use crate::copy::batches::Batch;
use crate::copy::key_slices::KEYS_MAX;
use crate::copy::records;
use crate::undo::checkpoint::without;
use crate::undo::context::{Context, Logs, TopicUndo};

/// What a plan reads of all partitions of both clusters together.
const READ_BYTES: usize = 32 << 20;
const FETCH_BYTES: usize = 768 << 10;

/// What is known of the keys of some records.
#[derive(Default)]
struct KeySet {
    hashes: HashSet<u64>,
    /// The offsets whose keys are unknown.
    unread: i64,
}

/// The keys of one topic.
#[derive(Default)]
pub(crate) struct Comparison {
    /// Those on the target.
    newer: KeySet,
    returned: KeySet,
}

impl Comparison {
    fn common(&self) -> i64 {
        let common = self.newer.hashes.intersection(&self.returned.hashes);
        common.count() as i64
    }

    /// The most keys that can be on both sides without having been read on both.
    fn doubtful(&self) -> i64 {
        let common = self.common();
        let others = |keys: &KeySet| keys.hashes.len() as i64 - common + keys.unread;
        let unread = self.newer.unread + self.returned.unread;
        unread.min(others(&self.newer)).min(others(&self.returned))
    }

    /// An upper bound.
    pub(crate) fn stale_keys(&self) -> i64 {
        self.common() + self.doubtful()
    }

    /// Whether the bound counts only keys that were found on both sides.
    pub(crate) fn is_exact(&self) -> bool {
        self.doubtful() == 0
    }

    fn keys_of(&mut self, side: Side) -> &mut KeySet {
        match side {
            Side::Newer => &mut self.newer,
            Side::Returned => &mut self.returned,
        }
    }
}

#[derive(Clone, Copy)]
enum Side {
    Newer,
    Returned,
}

/// The limits for one range of offsets.
#[derive(Clone, Copy)]
struct Share<'a> {
    hasher: &'a RandomState,
    bytes: usize,
    keys: usize,
}

/// A range of offsets whose keys are read.
struct Scan {
    /// The index of the topic.
    topic: usize,
    side: Side,
    key: Key,
    /// The offsets that have yet to be read.
    offsets: Range<i64>,
    /// The producer of this undo. An earlier run can have appended more than its checkpoint shows.
    own_producer: Option<i64>,
    hashes: HashSet<u64>,
}

impl Scan {
    fn new(topic: usize, side: Side, key: &Key, offsets: Range<i64>) -> Scan {
        Scan {
            topic,
            side,
            key: key.clone(),
            offsets,
            own_producer: None,
            hashes: HashSet::new(),
        }
    }

    /// Takes the next batches, up to the limit of the keys.
    fn add(
        &mut self,
        batches: &[Batch],
        share: Share<'_>,
    ) -> std::result::Result<(), RecordsError> {
        for batch in batches {
            if batch.is_visible && Some(batch.header.producer_id) != self.own_producer {
                for record in batch.records()? {
                    let record = record?;
                    if !self.offsets.contains(&record.offset) {
                        continue;
                    }
                    if self.hashes.len() >= share.keys {
                        return Ok(());
                    }
                    let hash = record.key.as_deref().map(|key| share.hasher.hash_one(key));
                    self.hashes.extend(hash);
                    self.offsets.start = record.offset + 1;
                }
            }
            self.offsets.start = batch.header.next_offset().min(self.offsets.end);
        }
        Ok(())
    }

    /// An open transaction or an error ends the scan, because a forecast must not stop an undo.
    async fn run(mut self, brokers: &Brokers, share: Share<'_>) -> Result<Scan> {
        let mut bytes_left = share.bytes;
        while !self.offsets.is_empty() && bytes_left > 0 && self.hashes.len() < share.keys {
            let fetch_bytes = bytes_left.min(FETCH_BYTES) as i32;
            let fetched = records::read(brokers, &self.key, self.offsets.start, fetch_bytes).await;
            let batches = fetched.unwrap_or_default().batches;
            if batches.is_empty() || self.add(&batches, share).is_err() {
                break;
            }
            let bytes: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
            bytes_left = bytes_left.saturating_sub(bytes);
        }
        Ok(self)
    }
}

/// Every record on the target counts as newer, unless this undo has returned it. A recreated topic
/// can have a key in another partition, so the keys of all partitions are compared together.
fn newer_scans(index: usize, topic: &TopicUndo, logs: &Logs) -> Vec<Scan> {
    let mut scans = Vec::new();
    for (key, log) in logs.range((topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX)) {
        let state = topic.partitions.get(key.1 as usize);
        let returned = state.and_then(|state| {
            let first = state.copy.as_ref()?.start;
            Some(first..first + state.contiguous)
        });
        for offsets in without(log.clone(), returned.as_slice()) {
            scans.push(Scan {
                own_producer: state.map(|state| state.producer_id),
                ..Scan::new(index, Side::Newer, key, offsets)
            });
        }
    }
    scans
}

/// Returns a comparison for each topic.
pub(crate) async fn compare(
    context: &Context<'_>,
    topics: &[&TopicUndo],
) -> Result<Vec<Comparison>> {
    let names = Vec::from_iter(topics.iter().map(|topic| &topic.name));
    let logs = context.target_logs(&names).await?;
    let mut comparisons = Vec::new();
    let mut scans = Vec::new();
    for (index, topic) in topics.iter().enumerate() {
        let mut comparison = Comparison::default();
        let newer = newer_scans(index, topic, &logs);
        for (key, state) in topic.keys().into_iter().zip(&topic.partitions) {
            // Without a newer record, the returned keys do not matter.
            if newer.is_empty() || topic.awaits_restore() {
                comparison.returned.unread += state.lost_below(i64::MAX);
                continue;
            }
            let copy = topic.source_of(&key);
            for offsets in &state.lost {
                scans.push(Scan::new(index, Side::Returned, &copy, offsets.clone()));
            }
        }
        scans.extend(newer);
        comparisons.push(comparison);
    }
    let hasher = RandomState::new();
    let share = Share {
        hasher: &hasher,
        bytes: READ_BYTES / scans.len().max(1),
        keys: KEYS_MAX / scans.len().max(1),
    };
    let mut jobs = Vec::new();
    for scan in scans {
        let brokers = match scan.side {
            Side::Newer => &context.target,
            Side::Returned => &context.tarn,
        };
        jobs.push(scan.run(brokers, share));
    }
    let scans = overlap(jobs).await?;
    for scan in scans {
        let keys = comparisons[scan.topic].keys_of(scan.side);
        keys.unread += scan.offsets.end - scan.offsets.start;
        keys.hashes.extend(scan.hashes);
    }
    Ok(comparisons)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is an offset: a key, `-` for a record without one, or `?` if it is unread.
    fn keys(log: &str) -> KeySet {
        let letters = log.chars().filter(char::is_ascii_alphabetic);
        KeySet {
            hashes: letters.map(u64::from).collect(),
            unread: log.matches('?').count() as i64,
        }
    }

    #[test]
    fn the_number_of_stale_keys_is_exact_or_an_upper_bound() {
        for (newer, returned, stale_keys, is_exact) in [
            ("", "????", 0, true),
            ("---", "????", 0, true),
            ("????", "---", 0, true),
            ("abx", "aabcd", 2, true),
            ("xy", "abcd", 0, true),
            ("aab", "????", 2, false),
            ("abcd", "??", 2, false),
            ("axyz", "abc?", 2, false),
            ("ax??", "ab", 2, false),
            ("ax??", "aa", 1, true),
            ("xyz?", "abc?", 2, false),
            ("???", "?????", 3, false),
        ] {
            let comparison = Comparison {
                newer: keys(newer),
                returned: keys(returned),
            };
            let found = (comparison.stale_keys(), comparison.is_exact());
            assert_eq!(found, (stale_keys, is_exact), "{newer} and {returned}");
        }
    }

    #[test]
    fn a_scan_keeps_few_keys_and_leaves_the_other_offsets_unread() {
        let mut batches = Vec::new();
        for (key, offset) in [Some("x"), Some("a"), None, Some("a"), Some("b"), Some("c")]
            .into_iter()
            .zip(0..)
        {
            batches.push(Batch::of_key(offset, key));
        }
        let undo = Some(batches[0].header.producer_id);
        for (offsets, keys_max, own_producer, keys, unread) in [
            (1..6, 9, None, 3, 0),
            (1..4, 9, None, 1, 0),
            (1..9, 9, None, 3, 3),
            (1..6, 2, None, 2, 1),
            (1..6, 9, undo, 0, 0),
        ] {
            let share = Share {
                hasher: &RandomState::new(),
                bytes: 0,
                keys: keys_max,
            };
            let mut scan = Scan::new(0, Side::Newer, &("t".into(), 0), offsets.clone());
            scan.own_producer = own_producer;
            scan.add(&batches, share).unwrap();
            let found = (scan.hashes.len(), scan.offsets.end - scan.offsets.start);
            assert_eq!(found, (keys, unread), "{offsets:?} {keys_max}");
        }
    }
}

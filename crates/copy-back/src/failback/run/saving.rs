//! Decides which truncated records the leaders save when mirroring resumes. Pure.
//!
//! Guards M-60.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::Key;
use tarn_types::NodeId;

/// A file has two more bytes for each batch, and a batch has at least 61.
const BYTES_PER_EXTRA_BYTE: i64 = 30;
/// An upper bound of the header of a file.
const FILE_HEADER_BYTES: i64 = 2_048;

/// What a leader reports of the end of one log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TailSize {
    pub(crate) leader: NodeId,
    pub(crate) bytes: i64,
    /// What `mirror.cut.max.bytes` and the disk leave for all partitions of the leader together.
    pub(crate) room_bytes: i64,
}

/// The partitions whose copied records are not saved. A broker that lacks the room for all of its
/// partitions saves the copied records of none, which leaves its room for records that Kafka lacks.
pub(crate) fn unsaved(tails: &BTreeMap<Key, TailSize>) -> BTreeSet<Key> {
    let mut needed: BTreeMap<NodeId, i64> = BTreeMap::new();
    let mut tails = Vec::from_iter(tails);
    tails.retain(|(_, tail)| tail.bytes > 0);
    for (_, tail) in &tails {
        let file_bytes = tail.bytes + tail.bytes / BYTES_PER_EXTRA_BYTE + FILE_HEADER_BYTES;
        *needed.entry(tail.leader).or_default() += file_bytes;
    }
    let mut full = BTreeSet::new();
    for (_, tail) in &tails {
        if needed[&tail.leader] > tail.room_bytes {
            full.insert(tail.leader);
        }
    }
    tails.retain(|(_, tail)| full.contains(&tail.leader));
    tails.into_iter().map(|(key, _)| key.clone()).collect()
}

#[cfg(test)]
mod tests {
    use tarn_wire::Str;

    use super::*;

    #[test]
    fn a_broker_saves_the_copied_records_of_all_its_partitions_or_of_none() {
        // For each partition: its leader, its bytes and the room. 3,000 bytes need 5,148.
        for (partitions, expected) in [
            (vec![(1, 3_000, 5_148)], vec![]),
            (vec![(1, 3_000, 5_147)], vec![0]),
            (vec![(1, 3_000, 0), (1, 0, 0)], vec![0]),
            (vec![(1, 3_000, 10_296), (1, 3_000, 10_296)], vec![]),
            (vec![(1, 3_000, 6_000), (1, 3_000, 6_000)], vec![0, 1]),
            (vec![(1, 3_000, 6_000), (2, 3_000, 6_000)], vec![]),
            (vec![(1, 9_000, 6_000), (2, 3_000, 6_000)], vec![0]),
            (vec![(1, 3_000, 99_000), (1, 3_000, 6_000)], vec![0, 1]),
        ] {
            let mut tails = BTreeMap::new();
            for (index, &(leader, bytes, room_bytes)) in partitions.iter().enumerate() {
                let tail = TailSize {
                    leader: NodeId(leader),
                    bytes,
                    room_bytes,
                };
                tails.insert((Str::from("t"), index as i32), tail);
            }
            let found: Vec<i32> = unsaved(&tails).into_iter().map(|key| key.1).collect();
            assert_eq!(found, expected, "{partitions:?}");
        }
    }
}

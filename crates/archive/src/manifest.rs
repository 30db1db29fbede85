//! The list of a partition's objects. Pure.
//!
//! An object is a valid Kafka segment file. The current objects hold the log as it was last
//! uploaded. With the removed ones and their times, they give its earlier states.
//!
//! Objects do not follow segment boundaries, which differ between replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tarn_log::{AbortedTxn, EpochEntry};
use tarn_types::LeaderEpoch;
use tarn_wire::Uuid;

use crate::codec;
use crate::error::ArchiveError;

const KIND: [u8; 4] = *b"TRNM";
/// By default, the lifecycle rules of S3 move no smaller object to another storage class.
const TRANSITION_BYTES_MIN: u64 = 128 << 10;

/// The name of an object or of a manifest. No name is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectId {
    /// The sequence number of the manifest with which it was uploaded.
    pub sequence: i64,
    /// Tells the attempts with that number apart.
    pub random: [u8; 16],
}

impl ObjectId {
    /// A new name.
    pub fn new(sequence: i64) -> ObjectId {
        let random = Uuid::random().0;
        ObjectId { sequence, random }
    }

    pub(crate) fn file_name(self, extension: &str) -> String {
        format!("{}.{}.{extension}", self.sequence, Uuid(self.random))
    }

    pub(crate) fn parse(name: &str, extension: &str) -> Option<ObjectId> {
        let mut parts = name.split('.');
        let id = ObjectId {
            sequence: parts.next()?.parse().ok()?,
            random: parts.next()?.parse::<Uuid>().ok()?.0,
        };
        (id.file_name(extension) == name).then_some(id)
    }
}

/// An aborted transaction whose marker is in an object, and which began before that object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlyAbort {
    pub producer_id: i64,
    pub first_offset: i64,
    pub marker_offset: i64,
}

impl From<EarlyAbort> for AbortedTxn {
    fn from(it: EarlyAbort) -> AbortedTxn {
        AbortedTxn {
            producer_id: it.producer_id,
            first_offset: it.first_offset,
            last_offset: it.marker_offset,
            // Only the search in local indexes needs it.
            last_stable_offset: it.first_offset,
        }
    }
}

/// Consecutive batches of a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Its name.
    pub id: ObjectId,
    /// It has all batches that end in these offsets. After a truncation it also has others.
    pub offsets: Range<i64>,
    /// The times in epoch ms at which it was a part of the log.
    pub times: Range<i64>,
    /// Its size. Offsets without a batch have no object in the bucket.
    pub bytes: u64,
    /// The CRC-32C of its bytes.
    pub(crate) crc: u32,
    /// The base offset and the CRC of the last batch in `offsets`, if they are known.
    pub(crate) last_batch: Option<(i64, u32)>,
    /// The largest timestamp of its batches, or the time of the upload if they have none.
    pub max_timestamp: i64,
    /// [`tarn_log::LogView::compacted_to`] of the log that it was read from.
    pub compacted_to: i64,
    /// Its leader epochs, each with its first offset.
    pub(crate) epochs: Vec<(i32, i64)>,
    pub(crate) early_aborts: Vec<EarlyAbort>,
}

impl Object {
    /// An object without batches, which is a part of the log at all times.
    pub(crate) fn empty(id: ObjectId, offsets: Range<i64>) -> Object {
        Object {
            id,
            offsets,
            times: 0..i64::MAX,
            bytes: 0,
            crc: 0,
            last_batch: None,
            max_timestamp: -1,
            compacted_to: 0,
            epochs: Vec::new(),
            early_aborts: Vec::new(),
        }
    }

    /// Whether it only stands for [lost offsets](Manifest::of_lost).
    pub(crate) fn is_given_up(&self) -> bool {
        self.id.sequence == 0 && self.bytes == 1
    }

    /// The same object, standing only for its offsets below `offset`, if it has any.
    pub(crate) fn below(&self, offset: i64) -> Option<Object> {
        let mut front = self.clone();
        front.offsets.end = offset;
        front
            .early_aborts
            .retain(|abort| abort.marker_offset < offset);
        front.last_batch = None;
        (self.offsets.start < offset).then_some(front)
    }

    /// The leader epoch of the last batch that begins at or before `offset`.
    pub fn epoch_for_offset(&self, offset: i64) -> Option<LeaderEpoch> {
        let found = self.epochs.iter().rfind(|it| it.1 <= offset);
        found.map(|it| LeaderEpoch(it.0))
    }

    /// Whether it belongs to another log than the one in which `offset` has this leader epoch.
    pub fn rules_out(&self, offset: i64, epoch: LeaderEpoch) -> bool {
        // A cleaner can drop the last batches of an epoch, but keeps the last one that it cleans.
        // A log that awaits a repair has no bound.
        let may_be_dropped = offset + 1 < self.compacted_to && self.compacted_to != i64::MAX;
        let must_have = self.offsets.contains(&offset) && !may_be_dropped;
        let differs = |own: LeaderEpoch| own > epoch || (own < epoch && must_have);
        let own = self.epoch_for_offset(offset.min(self.offsets.end - 1));
        epoch.0 >= 0 && own.is_some_and(differs)
    }
}

/// What the bucket has of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// It has every state of the log up to this time, in epoch ms.
    pub captured_ms: i64,
    /// Offsets below it need no upload.
    pub(crate) start_offset: i64,
    /// In ascending order, without overlaps.
    pub current: Vec<Object>,
    /// Those that the log no longer has.
    pub removed: Vec<Object>,
}

impl Manifest {
    /// The successor of a lost manifest. One missing object stands for the `remote` offsets, so
    /// their readers get an error and are not moved past them.
    pub fn of_lost(remote: Range<i64>, epochs: &[(LeaderEpoch, i64)], now_ms: i64) -> Manifest {
        let missing = (!remote.is_empty()).then(|| Object {
            id: ObjectId::new(0),
            offsets: remote,
            times: 0..i64::MAX,
            bytes: 1,
            crc: 0,
            last_batch: None,
            max_timestamp: now_ms,
            compacted_to: 0,
            epochs: epochs
                .iter()
                .map(|(epoch, offset)| (epoch.0, *offset))
                .collect(),
            early_aborts: Vec::new(),
        });
        Manifest {
            current: Vec::from_iter(missing),
            ..Manifest::default()
        }
    }

    /// The bytes of its object.
    pub fn encode(&self) -> Result<Bytes, ArchiveError> {
        codec::encode(KIND, self)
    }

    /// `name` is for the error.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Manifest, ArchiveError> {
        let manifest: Manifest = codec::decode(KIND, name, bytes)?;
        let is_valid = |it: &Object| {
            (0..it.offsets.end).contains(&it.offsets.start) && u32::try_from(it.bytes).is_ok()
        };
        let is_ordered = |a: &Object, b: &Object| a.offsets.end <= b.offsets.start;
        if !(0..i64::MAX / 2).contains(&manifest.captured_ms)
            || !manifest.objects().all(is_valid)
            || !manifest
                .current
                .iter()
                .is_sorted_by(|a, b| is_ordered(a, b))
        {
            return Err(ArchiveError::corrupt(
                name,
                "its offsets, sizes or times are invalid",
            ));
        }
        Ok(manifest)
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.current.iter().chain(&self.removed)
    }

    /// The object that a lifecycle rule would first make unreadable.
    pub(crate) fn coldest(&self) -> Option<&Object> {
        let stored = self.objects().filter(|object| object.bytes > 0);
        stored.min_by_key(|object| (object.bytes < TRANSITION_BYTES_MIN, object.id.sequence))
    }

    /// The objects that must exist.
    pub fn ids(&self) -> BTreeSet<ObjectId> {
        let stored = self.objects().filter(|it| it.bytes > 0);
        stored.map(|it| it.id).collect()
    }

    /// Their size.
    pub fn bytes(&self) -> u64 {
        let sizes = BTreeSet::from_iter(self.objects().map(|it| (it.id, it.bytes)));
        sizes.iter().map(|it| it.1).sum()
    }

    /// The objects that a listing with these sizes lacks, or has with another size.
    pub fn lost(&self, sizes: &BTreeMap<ObjectId, u64>) -> BTreeSet<ObjectId> {
        let stored = self.objects().filter(|object| object.bytes > 0);
        let lost = stored.filter(|object| sizes.get(&object.id) != Some(&object.bytes));
        lost.map(|object| object.id).collect()
    }

    /// The first of `offsets` that are in no object that the log has had after `since_ms`.
    pub fn first_gap(&self, mut offsets: Range<i64>, since_ms: i64) -> Option<Range<i64>> {
        let later = self.objects().filter(|object| object.times.end > since_ms);
        let mut ranges = Vec::from_iter(later.map(|object| &object.offsets));
        ranges.sort_by_key(|range| range.start);
        for range in ranges {
            if range.start > offsets.start {
                offsets.end = offsets.end.min(range.start);
                break;
            }
            offsets.start = offsets.start.max(range.end);
        }
        Some(offsets).filter(|gap| !gap.is_empty())
    }

    /// The log start offset, as far as the log is uploaded.
    pub fn start_offset(&self) -> i64 {
        self.start_offset
    }

    /// The first offset from `offset` on that has no current object.
    pub fn end_from(&self, offset: i64) -> i64 {
        let last = self.contiguous_from(offset).last();
        last.map_or(offset, |object| object.offsets.end)
    }

    /// The current objects from `offset` on, up to the first gap.
    pub fn contiguous_from(&self, offset: i64) -> &[Object] {
        let first = self.current.partition_point(|it| it.offsets.end <= offset);
        let (rest, mut next) = (&self.current[first..], offset);
        let is_next =
            |it: &&Object| it.offsets.start <= std::mem::replace(&mut next, it.offsets.end);
        &rest[..rest.iter().take_while(is_next).count()]
    }

    /// The objects that held `offsets` at `time_ms`, or the first offset that none held.
    pub fn at(&self, time_ms: i64, offsets: Range<i64>) -> Result<Vec<Object>, i64> {
        let mut all = Vec::from_iter(self.objects().filter(|it| it.times.contains(&time_ms)));
        all.sort_by_key(|it| it.offsets.start);
        let (mut found, mut next) = (Vec::new(), offsets.start);
        for object in all {
            if next < offsets.end && object.offsets.contains(&next) {
                let offsets = next..object.offsets.end;
                next = offsets.end;
                found.push(Object {
                    offsets,
                    ..object.clone()
                });
            }
        }
        if next < offsets.end {
            Err(next)
        } else {
            Ok(found)
        }
    }

    /// The leader epochs of consecutive objects.
    pub fn epochs(objects: &[Object]) -> Vec<EpochEntry> {
        let of_object = |object: &Object| {
            let known = object.epochs.iter().copied();
            Vec::from_iter(known.filter(|it| it.0 >= 0 && it.1 < object.offsets.end))
        };
        let mut all = Vec::from_iter(objects.iter().flat_map(of_object));
        all.dedup_by_key(|it| it.0);
        Vec::from_iter(all.into_iter().map(|(epoch, start_offset)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset,
        }))
    }

    /// Moves an object out of the log from `time_ms` on.
    pub(crate) fn remove(&mut self, mut object: Object, time_ms: i64) {
        object.times.end = time_ms;
        if !object.times.is_empty() {
            self.removed.push(object);
        }
    }

    /// Forgets the objects with records below `offset`. A current one that also has later records
    /// stays unless the caller `can_rewrite` those.
    pub(crate) fn erase_below(&mut self, offset: i64, can_rewrite: bool) {
        self.removed.retain(|object| object.offsets.start >= offset);
        self.current.retain(|object| {
            object.offsets.start >= offset || (object.offsets.end > offset && !can_rewrite)
        });
    }

    /// Forgets the objects that the log has not had since `time_ms`.
    pub fn expire(&mut self, time_ms: i64) {
        self.removed
            .retain(|it| it.times.end > time_ms.saturating_add(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_epoch_rules_an_offset_out_unless_compaction_has_passed_it() {
        for (offset, compacted_to, epoch, expected) in [
            (15, 0, 3, false),
            (15, 0, -1, false),
            (15, 0, 2, true),
            (15, 0, 4, true),
            (15, 15, 4, true),
            (15, 16, 4, true),
            (15, 17, 4, false),
            (15, 17, 2, true),
            (15, i64::MAX, 4, true),
            (20, 0, 4, true),
            (20, 0, 6, false),
        ] {
            let object = Object {
                compacted_to,
                epochs: vec![(1, 10), (3, 12), (5, 16)],
                ..Object::empty(ObjectId::new(1), 10..20)
            };
            let found = object.rules_out(offset, LeaderEpoch(epoch));
            assert_eq!(found, expected, "{offset} {compacted_to} {epoch}");
        }
    }

    #[test]
    fn the_coldest_object_is_the_oldest_one_that_is_large_enough() {
        const LARGE: u64 = TRANSITION_BYTES_MIN;
        for (sizes, expected) in [
            ([0, 0, 0], None),
            ([0, 5, 9], Some(1)),
            ([5, LARGE, 2 * LARGE], Some(1)),
            ([5, LARGE - 1, LARGE], Some(2)),
        ] {
            let objects = (0..).zip(sizes).map(|(sequence, bytes)| Object {
                bytes,
                ..Object::empty(ObjectId::new(sequence), sequence..sequence + 1)
            });
            let manifest = Manifest {
                current: objects.collect(),
                ..Manifest::default()
            };
            let found = manifest.coldest().map(|object| object.id.sequence);
            assert_eq!(found, expected, "{sizes:?}");
        }
    }
}

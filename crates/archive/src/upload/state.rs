//! Compares one state of a log with a manifest, and finds the offsets that need objects. Blocks on
//! disk, and makes no requests.

use std::cmp::Ordering;
use std::ops::Range;

use tarn_log::{LogError, LogView};
use tarn_types::LeaderEpoch;

use crate::manifest::{EarlyAbort, Manifest, Object};
use crate::point::PointPartition;

/// Offsets without an object.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub offsets: Range<i64>,
    pub bytes: u64,
    /// The time from which its objects belong to the log.
    pub since_ms: i64,
    /// Those of the objects that were merged into it. The log may not know them.
    pub early_aborts: Vec<EarlyAbort>,
}

/// A state of the log.
#[derive(Debug)]
pub(super) struct State {
    pub view: LogView,
    /// The state lasted until this time.
    pub until_ms: i64,
    pub is_current: bool,
    /// The offsets that must have objects.
    pub offsets: Range<i64>,
    /// The objects below this offset cannot be compared, or are the only copy.
    pub trusted_below: i64,
    /// Nor can those beyond this one: the replica may have been behind in an earlier state.
    pub trusted_above: i64,
}

/// Whether `view` has the batches of `object`. `None` if neither has any.
pub(crate) fn has_object(view: &LogView, object: &Object) -> Result<Option<bool>, LogError> {
    let offsets = object.offsets.clone();
    if offsets.end > view.end_offset() {
        return Ok(Some(false));
    }
    let Some((base_offset, crc)) = object.last_batch else {
        let is_empty = object.bytes == 0 && view.size_bytes(offsets)? == 0;
        return Ok((!is_empty).then_some(false));
    };
    let last_epoch = object.epochs.last().map(|(epoch, _)| *epoch);
    let is_same = view.batch_from(base_offset)?.is_some_and(|last| {
        last.base_offset == base_offset && last.crc == crc && Some(last.leader_epoch) == last_epoch
    });
    let may_be_compacted = view.compacted_to() > 0 && offsets.start >= view.start_offset();
    Ok(Some(
        is_same && (!may_be_compacted || view.size_bytes(offsets)? == object.bytes),
    ))
}

/// How an earlier state of a replica relates to the current objects. A replica can truncate long
/// after its leader, and with another clock, so only leader epochs tell which log is the newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// One of the two may lack the end of the other.
    SameLog,
    /// The objects beyond the replica's end were truncated.
    ReplicaIsNewer,
    /// The replica still had records that its leader had truncated.
    ObjectsAreNewer,
}

impl Relation {
    pub(super) fn of(
        view: &LogView,
        objects: &[Object],
        truncates_late: bool,
    ) -> Result<Relation, LogError> {
        let offset = view.exact_end_offset() - 1;
        let last_batch = view.batch_from(offset)?;
        let last_batch = last_batch.filter(|batch| batch.base_offset <= offset);
        let last_entry = Manifest::epochs(objects).pop();
        let (Some(batch), Some(entry)) = (last_batch, last_entry) else {
            return Ok(Relation::SameLog);
        };
        let epoch = LeaderEpoch(batch.leader_epoch);
        let object = objects.iter().rfind(|it| it.offsets.start <= offset);
        let has_diverged = object.is_some_and(|it| it.rules_out(offset, epoch));
        // An incomplete upload can leave a gap in which the logs diverge.
        let is_confirmed = !has_diverged && object.is_some_and(|it| offset < it.offsets.end);
        Ok(match epoch.cmp(&entry.epoch) {
            Ordering::Less if truncates_late && !is_confirmed => Relation::ObjectsAreNewer,
            Ordering::Less | Ordering::Equal if !has_diverged => Relation::SameLog,
            _ => Relation::ReplicaIsNewer,
        })
    }
}

impl State {
    /// Whether the points of this state, which reach at least `end_offset`, accept how far
    /// `object` was compacted. A repair or a truncation can change that for equal batches.
    fn allows_compaction_of(&self, object: &Object, end_offset: i64) -> bool {
        let strictest = PointPartition {
            high_watermark: end_offset,
            compacted_to: self.view.compacted_to(),
            ..PointPartition::default()
        };
        strictest.allows_compaction_to(object.compacted_to)
    }

    /// Removes the current objects that differ from the view.
    pub(super) fn compare(&self, manifest: &mut Manifest) -> Result<(), LogError> {
        let since_ms = manifest.captured_ms + 1;
        let is_comparable = |object: &mut Object| object.offsets.end > self.trusted_below;
        let mut kept = Vec::<Object>::new();
        while let Some(object) = manifest.current.pop_if(is_comparable) {
            if object.offsets.end > self.trusted_above {
                kept.push(object);
                continue;
            }
            let has = has_object(&self.view, &object)?;
            let end_offset = kept.first().unwrap_or(&object).offsets.end;
            if has != Some(false) && self.allows_compaction_of(&object, end_offset) {
                kept.push(object);
                // Without a cleaner, equal batches have equal logs before them.
                if has == Some(true) && self.view.compacted_to() == 0 {
                    break;
                }
                continue;
            }
            if let Some(mut front) = object.below(self.trusted_below) {
                front.times.start = since_ms;
                kept.push(front);
            }
            manifest.remove(object, since_ms);
        }
        manifest.current.extend(kept.into_iter().rev());
        Ok(())
    }

    pub(super) fn gaps(&self, manifest: &Manifest) -> Result<Vec<Gap>, LogError> {
        let mut gaps = Vec::new();
        let mut next = self.offsets.start;
        let end = self.offsets.end;
        let taken = manifest.current.iter().map(|object| object.offsets.clone());
        for offsets in taken.chain(std::iter::once(end..end)) {
            let gap = next..offsets.start.min(end);
            if !gap.is_empty() {
                gaps.push(Gap {
                    bytes: self.view.size_bytes(gap.clone())?,
                    offsets: gap,
                    since_ms: manifest.captured_ms + 1,
                    early_aborts: Vec::new(),
                });
            }
            next = next.max(offsets.end);
        }
        Ok(gaps)
    }

    /// Extends `gap` over the last objects while each is at most twice as large as it.
    pub(super) fn merge(&self, manifest: &mut Manifest, gap: &mut Gap, bytes_max: u64) {
        let removed = &manifest.removed;
        let is_mergeable = |gap: &Gap, last: &Object| {
            let overlaps = |old: &Object| {
                old.times.end > last.times.start && old.offsets.end > last.offsets.start
            };
            last.offsets.end == gap.offsets.start
                && last.offsets.start >= self.offsets.start
                && last.bytes <= 2 * gap.bytes
                && last.bytes + gap.bytes <= bytes_max
                && last.compacted_to == self.view.compacted_to()
                && (last.last_batch.is_some() || last.bytes == 0)
                && !removed.iter().any(overlaps)
        };
        while let Some(object) = manifest.current.pop_if(|last| is_mergeable(gap, last)) {
            gap.offsets.start = object.offsets.start;
            gap.bytes += object.bytes;
            gap.since_ms = gap.since_ms.min(object.times.start);
            gap.early_aborts.extend(object.early_aborts);
        }
    }
}

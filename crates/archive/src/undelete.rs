//! A manifest as it would be if its log had deleted nothing between two times. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::manifest::{Manifest, Object, ObjectId};

/// No upload has this name.
const GAP: ObjectId = ObjectId {
    sequence: -1,
    random: [0; 16],
};
/// The name of a removed entry that marks offsets as truncated. It has no bytes and empty times, so
/// it is in no state of the log.
const TRUNCATION: ObjectId = ObjectId {
    sequence: -2,
    ..GAP
};

impl Object {
    /// Whether it stands for offsets that [`Manifest::undeleted`] has not found.
    pub fn is_gap(&self) -> bool {
        self.id == GAP
    }
}

/// Which deletions to undo.
#[derive(Clone, Debug)]
pub struct Undeletion {
    /// When they happened, in epoch ms.
    pub times: Range<i64>,
    /// The log start offset after them.
    pub log_start: i64,
    /// The log start offset before them, if the log was empty. It may then begin with a gap.
    pub empty_at: Option<i64>,
}

impl Manifest {
    /// Records that the objects which were just removed reach beyond `log_end`. Once the log start
    /// offset has passed them, nothing else tells their records from deleted ones.
    pub(crate) fn note_truncation(&mut self, log_end: i64) {
        let time_ms = self.captured_ms + 1;
        let is_truncated =
            |object: &&Object| object.times.end == time_ms && object.offsets.end > log_end;
        let truncated = self.removed.iter().filter(is_truncated);
        let Some(end) = truncated.map(|object| object.offsets.end).max() else {
            return;
        };
        let marker = Object {
            times: time_ms..time_ms,
            ..Object::empty(TRUNCATION, log_end..end)
        };
        if !self.removed.contains(&marker) {
            self.removed.push(marker);
        }
    }

    /// The last version of each offset that was neither truncated nor deleted earlier, by offset.
    fn last_versions(&self, undeletion: &Undeletion) -> BTreeMap<i64, Object> {
        let times = &undeletion.times;
        let mut candidates = Vec::from_iter(self.current.iter().chain(&self.removed));
        candidates
            .retain(|object| object.times.start <= times.end && object.times.end > times.start);
        candidates.sort_by_key(|object| (Reverse(object.times.end), object.id != TRUNCATION));
        let mut latest = BTreeMap::<i64, Object>::new();
        let mut deleted_below = undeletion.log_start;
        for object in candidates {
            let Range { start, mut end } = object.offsets;
            if object.id == TRUNCATION {
                deleted_below = deleted_below.min(start);
                continue;
            }
            let is_deleted = object.times.end <= times.end;
            if is_deleted {
                end = end.min(deleted_below);
            }
            let previous = latest.range(..start).next_back();
            if previous.is_some_and(|(_, later)| later.offsets.end > start) {
                continue;
            }
            if let Some((&later_start, _)) = latest.range(start..).next() {
                end = end.min(later_start);
            }
            if start < end {
                let mut version = Object {
                    offsets: start..end,
                    times: 0..i64::MAX,
                    ..object.clone()
                };
                // A repair replaces only what the source still has.
                if is_deleted && version.compacted_to == i64::MAX {
                    version.compacted_to = end;
                }
                latest.insert(start, version);
            }
        }
        latest
    }

    /// The log after the deletions, and before it the last state of what they have removed. The
    /// result is only for reading, and is never stored.
    pub fn undeleted(&self, undeletion: &Undeletion) -> Manifest {
        // Later offsets may only be waiting for their upload.
        let gaps_end = undeletion.log_start.min(self.start_offset);
        let gap = |offsets: Range<i64>| (!offsets.is_empty()).then(|| Object::empty(GAP, offsets));
        let mut current = Vec::new();
        let mut next = undeletion.empty_at.unwrap_or(i64::MAX);
        for object in self.last_versions(undeletion).into_values() {
            current.extend(gap(next..object.offsets.start.min(gaps_end)));
            next = object.offsets.end;
            current.push(object);
        }
        current.extend(gap(next..gaps_end));
        Manifest {
            current,
            ..Manifest::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_objects_return_and_replaced_ones_do_not() {
        let object = |sequence, offsets, times| Object {
            times,
            ..Object::empty(ObjectId::new(sequence), offsets)
        };
        let deleted_earlier = object(1, 0..10, 0..50);
        let compacted = object(2, 10..30, 0..120);
        let truncated = object(5, 60..70, 160..170);
        let mut manifest = Manifest {
            start_offset: 45,
            removed: vec![
                deleted_earlier,
                compacted,
                object(3, 10..20, 120..150),
                object(4, 20..40, 120..150),
                truncated,
            ],
            current: vec![
                object(6, 45..60, 150..i64::MAX),
                object(7, 60..80, 201..i64::MAX),
            ],
            ..Manifest::default()
        };
        let undeletion = Undeletion {
            times: 100..200,
            log_start: 45,
            empty_at: None,
        };
        let undeleted = manifest.undeleted(&undeletion);
        let objects = undeleted.at(200, 10..60).unwrap();
        let sequences = Vec::from_iter(objects.iter().map(|object| object.id.sequence));
        assert_eq!(sequences, [3, 4, GAP.sequence, 6]);
        assert_eq!(undeleted.at(200, 0..60), Err(0));
        assert_eq!(undeleted.at(200, 10..70), Err(60));

        // The upload has not reached the gap.
        manifest.start_offset = 40;
        assert_eq!(manifest.undeleted(&undeletion).at(200, 10..60), Err(40));
    }
}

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

impl Object {
    fn gap(offsets: Range<i64>) -> Object {
        Object {
            id: GAP,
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

    /// Whether it stands for offsets that [`Manifest::undeleted`] has not found.
    pub fn is_gap(&self) -> bool {
        self.id == GAP
    }
}

impl Manifest {
    /// The log at the end of `times`, when it began at `log_start`, and before it the last state
    /// of what it deleted in `times`. The result is only for reading, and is never stored.
    pub fn undeleted(&self, times: Range<i64>, log_start: i64) -> Manifest {
        let mut candidates = Vec::from_iter(self.current.iter().chain(&self.removed));
        candidates.retain(|object| {
            let was_deleted = object.times.end > times.start && object.offsets.end <= log_start;
            object.times.start <= times.end && (object.times.end > times.end || was_deleted)
        });
        candidates.sort_by_key(|object| Reverse(object.times.end));
        let mut latest = BTreeMap::<i64, &Object>::new();
        for object in candidates {
            let previous = latest.range(..object.offsets.end).next_back();
            if previous.is_none_or(|(_, later)| later.offsets.end <= object.offsets.start) {
                latest.insert(object.offsets.start, object);
            }
        }
        let mut current = Vec::new();
        let mut objects = latest.into_values().peekable();
        while let Some(object) = objects.next() {
            current.push(Object {
                times: 0..i64::MAX,
                ..object.clone()
            });
            let next_start = objects.peek().map_or(log_start, |next| next.offsets.start);
            let gap = object.offsets.end..next_start.min(log_start);
            if !gap.is_empty() {
                current.push(Object::gap(gap));
            }
        }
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
            id: ObjectId::new(sequence),
            times,
            ..Object::gap(offsets)
        };
        let deleted_earlier = object(1, 0..10, 0..50);
        let compacted = object(2, 10..30, 0..120);
        let truncated = object(5, 60..70, 160..170);
        let manifest = Manifest {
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
        let undeleted = manifest.undeleted(100..200, 45);
        let objects = undeleted.at(200, 10..60).unwrap();
        let sequences = Vec::from_iter(objects.iter().map(|object| object.id.sequence));
        assert_eq!(sequences, [3, 4, GAP.sequence, 6]);
        assert_eq!(undeleted.at(200, 0..60), Err(0));
        assert_eq!(undeleted.at(200, 10..70), Err(60));
    }
}

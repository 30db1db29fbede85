//! Continues from a manifest that is behind its log, as in a bucket that was restored from a
//! backup. Pure.

use std::ops::Range;

use tarn_types::LeaderEpoch;

use crate::manifest::{Manifest, Object};

/// What is still known of a log whose committed manifest is lost.
#[derive(Clone, Debug)]
pub struct KnownLog<'a> {
    /// The offsets from the log start offset up to the first one on disk.
    pub remote: Range<i64>,
    /// The newest leader epochs of these offsets, each with its first offset.
    pub epochs: &'a [(LeaderEpoch, i64)],
    /// Whether equal epochs mean equal batches. That does not hold after a compaction, or for a
    /// manifest that another cluster may have written.
    pub is_comparable: bool,
    /// The time through which the topic was purged, in epoch ms.
    pub purged_ms: i64,
}

impl KnownLog<'_> {
    /// The index of the epoch of `offset`.
    fn position(&self, offset: i64) -> Option<usize> {
        self.epochs.iter().rposition(|(_, start)| *start <= offset)
    }

    /// Whether the first and the last remote offset of `object` have the log's epochs. `None` if
    /// the log's epochs do not go back to the last one.
    fn has_epochs_of(&self, object: &Object) -> Option<bool> {
        let is_same_at = |offset| {
            let stored = object.epoch_for_offset(offset).filter(|epoch| epoch.0 >= 0);
            match self.position(offset) {
                Some(index) => Some(stored == Some(self.epochs[index].0)),
                None => stored.is_none().then_some(true),
            }
        };
        let first = object.offsets.start.max(self.remote.start);
        let last = object.offsets.end.min(self.remote.end) - 1;
        Some(is_same_at(last)? && is_same_at(first) != Some(false))
    }

    /// The end of the objects that have the log's remote batches. As in replication, an equal epoch
    /// at one offset also proves the offsets before it.
    fn proven_end(&self, manifest: &Manifest) -> i64 {
        let mut end = self.remote.start;
        for object in manifest.contiguous_from(self.remote.start) {
            if !self.is_comparable || object.offsets.start >= self.remote.end {
                break;
            }
            match self.has_epochs_of(object) {
                Some(true) => end = object.offsets.end,
                Some(false) => break,
                None => {}
            }
        }
        end
    }
}

impl Manifest {
    /// Makes this manifest the successor of a lost one. Readers keep the objects that are proven to
    /// be a part of the log, and the other remote offsets are [lost](Manifest::of_lost). Restore
    /// points keep all objects, unless a later purge has erased them.
    pub fn continue_with(&mut self, log: &KnownLog<'_>, now_ms: i64) {
        let end = log.proven_end(self);
        if !log.remote.is_empty() && end < log.remote.end {
            let since_ms = self.captured_ms + 1;
            let proven = self.current.partition_point(|it| it.offsets.end <= end);
            for object in self.current.split_off(proven) {
                self.remove(object, since_ms);
            }
            let epochs = &log.epochs[log.position(end).unwrap_or(0)..];
            for mut lost in Manifest::of_lost(end..log.remote.end, epochs, now_ms).current {
                lost.times.start = since_ms;
                self.current.push(lost);
            }
        }
        self.start_offset = self.start_offset.min(log.remote.start);
        if log.purged_ms > self.captured_ms {
            self.erase_below(log.remote.start, log.remote.is_empty());
            self.expire(log.purged_ms);
        }
    }

    /// When offsets were last given up as lost, as long as the log or a restore point has them.
    pub fn given_up_ms(&self) -> Option<i64> {
        let lost = self.objects().filter(|object| object.is_given_up());
        lost.map(|object| object.max_timestamp).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::ObjectId;

    const CAPTURED_MS: i64 = 100;
    const NOW_MS: i64 = 900;
    const EPOCHS: &[(LeaderEpoch, i64)] = &[(LeaderEpoch(1), 0), (LeaderEpoch(2), 20)];

    /// Three objects with ten offsets each.
    fn manifest() -> Manifest {
        let objects = [(0, 1), (10, 1), (20, 2)].map(|(start, epoch)| Object {
            bytes: 50,
            epochs: vec![(epoch, start)],
            ..Object::empty(ObjectId::new(7), start..start + 10)
        });
        Manifest {
            captured_ms: CAPTURED_MS,
            current: objects.to_vec(),
            ..Manifest::default()
        }
    }

    fn log(remote: Range<i64>, epochs: &[(LeaderEpoch, i64)]) -> KnownLog<'_> {
        KnownLog {
            remote,
            epochs,
            is_comparable: true,
            purged_ms: 0,
        }
    }

    #[test]
    fn only_the_offsets_without_a_proven_object_are_lost() {
        let truncated = [(LeaderEpoch(1), 0), (LeaderEpoch(3), 15)];
        let later = [(LeaderEpoch(4), 35)];
        let foreign = KnownLog {
            is_comparable: false,
            ..log(0..50, EPOCHS)
        };
        let purged = |log: KnownLog<'static>| KnownLog {
            purged_ms: CAPTURED_MS + 1,
            ..log
        };
        // The log, its lost offsets, and the starts of the objects that stay current or removed.
        let table = [
            (log(0..50, EPOCHS), Some(30..50), vec![0, 10, 20], vec![]),
            (log(0..25, EPOCHS), None, vec![0, 10, 20], vec![]),
            (log(15..15, &[]), None, vec![0, 10, 20], vec![]),
            (log(40..50, EPOCHS), Some(40..50), vec![0, 10, 20], vec![]),
            (
                log(0..50, &EPOCHS[1..]),
                Some(30..50),
                vec![0, 10, 20],
                vec![],
            ),
            (log(0..50, &truncated), Some(10..50), vec![0], vec![10, 20]),
            (log(0..25, &truncated), Some(10..25), vec![0], vec![10, 20]),
            (log(0..50, &later), Some(0..50), vec![], vec![0, 10, 20]),
            (foreign.clone(), Some(0..50), vec![], vec![0, 10, 20]),
            (purged(foreign), Some(0..50), vec![], vec![]),
            (
                purged(log(15..50, EPOCHS)),
                Some(30..50),
                vec![10, 20],
                vec![],
            ),
            (purged(log(15..15, &[])), None, vec![20], vec![]),
        ];
        for (log, lost, current, removed) in table {
            let mut next = manifest();
            next.continue_with(&log, NOW_MS);
            let starts = |objects: &[Object]| {
                let stored = objects.iter().filter(|object| !object.is_given_up());
                Vec::from_iter(stored.map(|object| object.offsets.start))
            };
            assert_eq!(starts(&next.current), current, "{log:?}");
            assert_eq!(starts(&next.removed), removed, "{log:?}");
            let found = next.current.iter().find(|object| object.is_given_up());
            assert_eq!(found.map(|it| it.offsets.clone()), lost, "{log:?}");
            assert_eq!(next.given_up_ms(), lost.map(|_| NOW_MS), "{log:?}");
            assert!(next.end_from(log.remote.start) >= log.remote.end, "{log:?}");
            let epochs = Manifest::epochs(&next.current);
            assert!(epochs.is_sorted_by_key(|it| it.epoch.0), "{log:?}");
            if log.purged_ms == 0 {
                assert!(next.at(CAPTURED_MS, 0..30).is_ok(), "{log:?}");
            }
        }
    }
}

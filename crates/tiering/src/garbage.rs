//! Decides which objects of a partition are deleted. Pure.
//!
//! Metadata can go back in time, and readers hold earlier manifests. So an object is deleted only
//! when it is named neither by the committed manifest nor by the *anchor*: the manifest that was
//! the newest one a deletion delay ago.

use std::collections::BTreeSet;
use std::ops::Range;

use tarn_archive::ObjectId;

/// The newest of `manifests` that was begun by `time_ms` and is not newer than the committed one.
pub(crate) fn anchor(
    manifests: &[ObjectId],
    committed: ObjectId,
    time_ms: i64,
) -> Option<ObjectId> {
    if committed.sequence <= time_ms {
        return Some(committed);
    }
    let old = manifests.iter().filter(|id| id.sequence <= time_ms);
    old.copied().max()
}

/// The sequence numbers of the objects that may be the last copy of offsets that were given up as
/// lost. They are kept for as long as those offsets, unless a purge may have erased their records.
pub(crate) fn spared(given_up_ms: Option<i64>, purged_ms: i64) -> Range<i64> {
    purged_ms + 1..given_up_ms.unwrap_or(0)
}

/// Those of the `listed` names that are not `needed` and not newer than `anchor`.
///
/// Guards A-3: a later manifest names only objects of the committed one, and newer ones.
pub(crate) fn select(
    listed: &[ObjectId],
    anchor: ObjectId,
    needed: &BTreeSet<ObjectId>,
) -> Vec<ObjectId> {
    let is_garbage = |id: &ObjectId| id.sequence <= anchor.sequence && !needed.contains(id);
    listed.iter().copied().filter(is_garbage).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(sequence: i64, attempt: u8) -> ObjectId {
        let random = [attempt; 16];
        ObjectId { sequence, random }
    }

    #[test]
    fn the_anchor_is_old_enough_and_never_after_the_committed_manifest() {
        let committed = id(30, 0);
        let manifests = [id(10, 0), id(20, 0), committed, id(30, 1), id(40, 0)];
        let table = [
            (9, None),
            (10, Some(id(10, 0))),
            (29, Some(id(20, 0))),
            (30, Some(committed)),
            (i64::MAX, Some(committed)),
        ];
        for (time_ms, expected) in table {
            assert_eq!(
                anchor(&manifests, committed, time_ms),
                expected,
                "{time_ms}"
            );
        }
    }

    #[test]
    fn objects_from_before_a_loss_are_spared_unless_they_precede_a_purge() {
        for (given_up_ms, purged_ms, expected) in [
            (None, 0, vec![]),
            (Some(25), 0, vec![10, 20]),
            (Some(25), 10, vec![20]),
            (Some(25), 40, vec![]),
        ] {
            let mut found = vec![10, 20, 30];
            found.retain(|sequence| spared(given_up_ms, purged_ms).contains(sequence));
            assert_eq!(found, expected, "{given_up_ms:?}, {purged_ms}");
        }
    }

    #[test]
    fn needed_objects_and_those_of_later_uploads_are_kept() {
        let listed = [id(10, 0), id(10, 1), id(20, 1), id(21, 0)];
        let needed = BTreeSet::from([id(10, 0)]);
        assert_eq!(select(&listed, id(20, 0), &needed), [id(10, 1), id(20, 1)]);
    }
}

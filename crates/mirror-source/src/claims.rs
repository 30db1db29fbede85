//! How far a source is believed in the numbers that no checksum covers: offsets and leader epochs.
//! Pure.
//!
//! A batch's base offset and leader epoch are written by whoever sends it. They are bounded by what
//! the same source has claimed elsewhere (the leader epoch that a Fetch was fenced with, the high
//! watermark of its answer) and by what a failover needs to be left above them.

use tarn_controller::plan::LEADER_EPOCH_MAX;
use tarn_log::{EpochEntry, MirrorBounds};
use tarn_types::LeaderEpoch;

/// How far the local leader epoch is raised above the source's at once.
pub(crate) const EPOCH_STEP: i32 = 10;

/// Highest leader epoch of a source above which there are local ones for a failover.
pub(crate) const SOURCE_EPOCH_MAX: LeaderEpoch = LeaderEpoch(LEADER_EPOCH_MAX.0 - EPOCH_STEP);

/// No mirrored log ends beyond this offset, so that a partition that was failed over can take
/// 2^40 records of its own.
pub(crate) const OFFSET_END_MAX: i64 = i64::MAX - (1 << 40);

/// What batches of an answer with this high watermark may carry. `fenced_with` = the leader epoch
/// that the source compared with its own before it answered; `None` = it compared none.
pub fn bounds(fenced_with: Option<LeaderEpoch>, high_watermark: i64) -> MirrorBounds {
    MirrorBounds {
        leader_epoch_max: fenced_with.map_or(SOURCE_EPOCH_MAX, |e| e.min(SOURCE_EPOCH_MAX)),
        offset_end: high_watermark.min(OFFSET_END_MAX),
    }
}

/// The offset from which on a log must be cut before a failover can end: its first epoch (of
/// `epochs`, ascending) that cannot be exceeded, or the first offset too near to the largest.
/// `None` = all of it may stay.
pub fn unusable_from(epochs: &[EpochEntry], log_end: i64) -> Option<i64> {
    let too_high = epochs.iter().find(|e| e.epoch >= LEADER_EPOCH_MAX);
    let by_epoch = too_high.map(|e| e.start_offset);
    let by_offset = (log_end > OFFSET_END_MAX).then_some(OFFSET_END_MAX);
    by_epoch.into_iter().chain(by_offset).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_bounded_by_its_own_claims_and_by_what_leaves_room() {
        let known = bounds(Some(LeaderEpoch(5)), 100);
        assert_eq!((known.leader_epoch_max.0, known.offset_end), (5, 100));
        let unknown = bounds(None, i64::MAX);
        assert_eq!(unknown.leader_epoch_max, SOURCE_EPOCH_MAX);
        assert_eq!(unknown.offset_end, OFFSET_END_MAX);
        let absurd = bounds(Some(LeaderEpoch(i32::MAX)), 1);
        assert_eq!(absurd.leader_epoch_max, SOURCE_EPOCH_MAX);
        assert_eq!(
            bounds(Some(LeaderEpoch(1)), -1).offset_end,
            -1,
            "no claim, no record"
        );
    }

    #[test]
    fn only_what_cannot_be_exceeded_is_cut() {
        let from = |second: i32, log_end| {
            let entries = [(0, 0), (second, 50)].map(|(epoch, start_offset)| EpochEntry {
                epoch: LeaderEpoch(epoch),
                start_offset,
            });
            unusable_from(&entries, log_end)
        };
        assert_eq!(from(1 << 30, 100), None);
        assert_eq!(from(i32::MAX, 100), Some(50));
        assert_eq!(from(LEADER_EPOCH_MAX.0, 100), Some(50));
        let far = from(1, i64::MAX - 2);
        assert_eq!(far, Some(OFFSET_END_MAX));
    }
}

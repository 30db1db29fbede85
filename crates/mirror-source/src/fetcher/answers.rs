//! What an answer of the source means for one partition. Pure tables.

use std::ops::Range;

use tarn_mirror_model::partition::FailureKind;
use tarn_types::LeaderEpoch;
use tarn_wire::ErrorCode;

use crate::claims::{EPOCH_STEP, SOURCE_EPOCH_MAX};
use crate::seam::FetchFailure;

/// What to do about an error of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OnError {
    /// The leader is another one: go there if the answer says where, else ask for metadata.
    FindLeader,
    /// Ask for metadata and have the control plane refresh the topic (gone, re-created).
    RefreshTopic,
    /// The same again after a pause.
    Wait,
    /// Compare log bounds with the source.
    CompareBounds,
    /// Give the partition up.
    Fail(FetchFailure),
}

/// What to do about an error code in the response for one partition.
pub(super) fn on_error(code: ErrorCode) -> OnError {
    match code {
        ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::FENCED_LEADER_EPOCH
        // The leader we know of is ahead of the broker asked, or it is of a history that is over.
        | ErrorCode::UNKNOWN_LEADER_EPOCH
        | ErrorCode::LEADER_NOT_AVAILABLE
        | ErrorCode::KAFKA_STORAGE_ERROR
        | ErrorCode::REPLICA_NOT_AVAILABLE => OnError::FindLeader,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::INCONSISTENT_TOPIC_ID => OnError::RefreshTopic,
        // The source's new leader does not know its high watermark yet.
        ErrorCode::OFFSET_NOT_AVAILABLE => OnError::Wait,
        ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE => {
            OnError::CompareBounds
        }
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            OnError::Fail(FetchFailure {
                kind: FailureKind::Limited,
                text: format!(
                    "the mirror is not authorized to read the topic at the source ({}): grant \
                     READ and DESCRIBE",
                    code.name()
                ),
            })
        }
        ErrorCode::CORRUPT_MESSAGE => OnError::Fail(FetchFailure {
            kind: FailureKind::Limited,
            text: "the source reports that its log for this partition is corrupt (CORRUPT_MESSAGE)"
                .to_string(),
        }),
        ErrorCode::UNSUPPORTED_COMPRESSION_TYPE | ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT => {
            OnError::Fail(FetchFailure {
                kind: FailureKind::Permanent,
                text: format!(
                    "the source cannot serve this partition in a supported format ({})",
                    code.name()
                ),
            })
        }
        _ => OnError::Wait,
    }
}

/// Where a local log starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NewStart {
    /// Log start of the source.
    pub(super) offset: i64,
    /// Offsets that cannot be had any more.
    pub(super) skipped: u64,
}

/// What to do when our log end is not inside the source's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OutOfRange {
    /// The source dropped what we did not have yet: start again at its log start.
    StartAt(NewStart),
    /// The logs differ: compare epochs before anything is cut.
    Diverged(String),
    /// It is in range by now, or the answers contradict each other.
    Again(String),
}

/// What an offset that is out of range means. `last_epoch` is the epoch of our last record,
/// if any.
pub(super) fn out_of_range(
    local_end: i64,
    last_epoch: LeaderEpoch,
    source: Range<i64>,
) -> OutOfRange {
    let (source_start, source_end) = (source.start, source.end);
    if source_start > source_end {
        return OutOfRange::Again(format!(
            "the source reports log start offset {source_start} and log end offset {source_end}"
        ));
    }
    if local_end < source_start {
        return OutOfRange::StartAt(NewStart {
            offset: source_start,
            skipped: source_start.abs_diff(local_end),
        });
    }
    if local_end > source_end {
        return OutOfRange::Diverged(format!(
            "the source log ends at {source_end}, but the destination log ends at {local_end}: \
             the source lost records, or it is a different topic"
        ));
    }
    if last_epoch.is_known() {
        return OutOfRange::Diverged(format!(
            "the source does not know leader epoch {last_epoch} of the last mirrored record, at \
             offset {}",
            local_end - 1
        ));
    }
    OutOfRange::Again(format!(
        "the source reports log end offset {source_end}, but rejects the destination's end offset \
         {local_end} as out of range"
    ))
}

/// How far the local leader epoch shall stay above the source's, so that a leader change there
/// costs no pause.
const EPOCH_DISTANCE: i32 = 3;

/// The leader epochs of a partition, which are numbers of two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BothEpochs {
    /// The source's.
    pub(super) source: LeaderEpoch,
    /// Ours.
    pub(super) local: LeaderEpoch,
}

/// Pure rule of M-8: which local epoch to ask for.
pub(super) fn epoch_wanted(epochs: BothEpochs) -> EpochRule {
    let (source_epoch, local_epoch) = (epochs.source, epochs.local);
    if source_epoch > SOURCE_EPOCH_MAX {
        return EpochRule::Overflow;
    }
    if source_epoch > local_epoch.plus(-EPOCH_DISTANCE) {
        EpochRule::Raise(source_epoch.plus(EPOCH_STEP))
    } else {
        EpochRule::FarEnough
    }
}

/// What M-8 asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EpochRule {
    /// Far enough apart.
    FarEnough,
    /// Ask for at least this local epoch.
    Raise(LeaderEpoch),
    /// No epoch is left above the source's.
    Overflow,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_dropped_more_than_we_have_is_followed_with_the_gap_told() {
        assert_eq!(
            out_of_range(50, LeaderEpoch(0), 100..200),
            OutOfRange::StartAt(NewStart {
                offset: 100,
                skipped: 50
            })
        );
    }

    #[test]
    fn a_source_that_ends_below_us_is_never_followed_blindly() {
        assert!(matches!(
            out_of_range(50, LeaderEpoch(0), 0..40),
            OutOfRange::Diverged(_)
        ));
        assert!(matches!(
            out_of_range(50, LeaderEpoch::NONE, 0..0),
            OutOfRange::Diverged(_)
        ));
        assert!(matches!(
            out_of_range(50, LeaderEpoch(7), 0..90),
            OutOfRange::Diverged(_)
        ));
        for (start, end) in [(0, 90), (91, 90)] {
            let found = out_of_range(50, LeaderEpoch::NONE, start..end);
            assert!(matches!(found, OutOfRange::Again(_)), "{found:?}");
        }
    }

    #[test]
    fn the_local_epoch_is_raised_before_the_source_reaches_it() {
        let at = |source, local| BothEpochs {
            source: LeaderEpoch(source),
            local: LeaderEpoch(local),
        };
        assert_eq!(epoch_wanted(at(0, 0)), EpochRule::Raise(LeaderEpoch(10)));
        assert_eq!(epoch_wanted(at(7, 10)), EpochRule::FarEnough);
        assert_eq!(epoch_wanted(at(8, 10)), EpochRule::Raise(LeaderEpoch(18)));
        assert_eq!(epoch_wanted(at(i32::MAX, 0)), EpochRule::Overflow);
    }

    #[test]
    fn connectivity_of_the_source_is_no_failure() {
        for code in [
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
        ] {
            assert!(!matches!(on_error(code), OnError::Fail(_)));
        }
        assert_eq!(on_error(ErrorCode::UNKNOWN_TOPIC_ID), OnError::RefreshTopic);
        assert!(matches!(
            on_error(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            OnError::Fail(_)
        ));
    }
}

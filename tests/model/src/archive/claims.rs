//! The kinds of failure that a run reports, and the rare branches that it counts.

use std::fmt::Display;

use crate::requests::Result;

/// A promise of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    /// Writes, mirroring and failovers continue, whatever the bucket does.
    Availability,
    /// The topic and its drill have exactly their records.
    Records,
    /// A restore equals an earlier state.
    Exactness,
    /// A point can be restored until it expires, is purged or has lost every copy.
    Durability,
    /// A purge ends, and leaves no earlier point and no deleted object.
    Erasure,
    /// Points and uploads resume once the bucket works.
    Progress,
    /// What nothing needs is deleted from the bucket.
    Garbage,
    /// A command or a log reports what a script expects.
    Report,
}

impl Claim {
    pub(super) fn violated(self, detail: impl Display) -> String {
        format!("{self:?}: {detail}")
    }
}

/// Fails with `detail` unless the condition holds.
pub(super) fn require(holds: bool, detail: impl Display) -> Result {
    holds.then_some(()).ok_or_else(|| detail.to_string())
}

macro_rules! branches {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A rare situation that a run has observed. Without it, a check would pass vacuously.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Branch {
            $($(#[$doc])* $name,)*
        }

        impl Branch {
            /// Every branch.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

branches! {
    /// A consumer read records that were on no disk.
    RemoteRead,
    /// A restore returned deleted records.
    RestoredDeleted,
    /// A restore returned records that the cleaner had removed.
    RestoredCompacted,
    /// A restore returned truncated records.
    RestoredTruncated,
    /// A restore used both a disk and the bucket for one partition.
    RestoredFromBoth,
    /// A restore used a point that a node had missed.
    RestoredMissedPoint,
    /// A restore used a point whose only replica was drained since.
    RestoredDrained,
    /// A restore succeeded only after a repair or a pause.
    RestoreRepeated,
    /// An expired point was rejected.
    PointExpired,
    /// A purged point was rejected.
    PointPurged,
    /// A purge had to wait for a node, a drill or the bucket.
    PurgeDelayed,
    /// A purge found both deleted and remote records.
    PurgedTier,
    /// A drill kept records that its original had lost.
    DrillOutlivedRecords,
    /// An undo was interrupted after it had appended records.
    UndoResumed,
    /// An undo without an archive returned records that were on no disk.
    UndoneFromTier,
    /// A truncation removed remote records.
    TierTruncated,
    /// Its leader died before the followers had truncated.
    TruncationMissed,
    /// The metadata of a tiered topic went back to before an upload.
    MetadataRolledBack,
    /// The copy of the bucket got a manifest, but not all data objects.
    ManifestArrivedFirst,
    /// The bucket responded with SlowDown.
    RequestThrottled,
    /// The bucket never responded.
    RequestIgnored,
    /// The bucket denied a write.
    WriteDenied,
    /// An upload was corrupted on its way.
    WriteCorrupted,
    /// A write or a deletion took effect after its connection was closed.
    WriteUnacknowledged,
}

impl Branch {
    pub(super) fn line(self) -> String {
        format!("  reached {self:?}.")
    }

    /// Whether the run with this step log has reached the branch.
    pub fn is_in(self, steps: &str) -> bool {
        steps.contains(&self.line())
    }
}

//! The configs of a mirror's archive, and the actions of MirrorArchive.

use std::time::Duration;

use tarn_metadata::Image;
use tarn_metadata::archive::RETENTION_CONFIG;

use crate::config::MirrorConfig;

/// The actions of MirrorArchive, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ArchiveAction {
    /// List the restore points, and the space that the archive takes.
    Describe = 0,
    /// Choose a point and the brokers that build each log. Changes nothing.
    Plan = 1,
    /// On each builder: start to build the logs, and report their progress. The tool repeats it on
    /// all builders until all are done; a broker gives up a restore that nobody asks for.
    Build = 2,
    /// Create the topics.
    Create = 3,
    /// On each broker: stop building, and remove the logs whose topics were not created.
    Discard = 4,
    /// Erase what was removed from topics. The tool repeats it until nothing is pending.
    Purge = 5,
    /// Between brokers: store a point.
    StorePoint = 6,
    /// Between brokers: return a stored point.
    ReadPoint = 7,
    /// Between brokers: describe this broker's part of the archive.
    DescribeBroker = 8,
    /// Between brokers: say what this broker has of each partition.
    Probe = 9,
    /// Between brokers: erase what is purged.
    PurgeBroker = 10,
    /// As [`Self::Purge`], for the points up to a time.
    PurgeBefore = 20,
    /// Accept that the bucket has lost what it lacks, and upload again. Names no mirror.
    ReplaceBucket = 21,
    /// On a drained broker: copy what only it has. The tool repeats it until nothing is pending.
    Move = 22,
    /// Between brokers: store a part of a removal.
    StoreRemoval = 23,
    /// Between brokers: the mirror's coordinator takes a point now.
    TakePoint = 30,
    /// On each broker: an undo has returned what the topics had lost between two times.
    Undone = 31,
    /// Between brokers: say where the logs of deleted topics ended.
    FindEnds = 32,
    /// An undo of the topics is about to change its target.
    BeginUndo = 38,
    /// An undo of the topics is finished or abandoned.
    EndUndo = 39,
    /// List the deletions that were accepted as intended.
    ListAccepted = 40,
    /// Accept deletions as intended, or report what the source says about their topics.
    Accept = 41,
    /// Between brokers: say which topics the archive could not keep if they were deleted.
    CheckRoom = 42,
}

impl ArchiveAction {
    /// `None` for an action of a later release.
    pub fn from_wire(number: i8) -> Option<ArchiveAction> {
        use ArchiveAction::*;
        let all = [
            Describe,
            Plan,
            Build,
            Create,
            Discard,
            Purge,
            StorePoint,
            ReadPoint,
            DescribeBroker,
            Probe,
            PurgeBroker,
            PurgeBefore,
            ReplaceBucket,
            Move,
            StoreRemoval,
            TakePoint,
            Undone,
            FindEnds,
            BeginUndo,
            EndUndo,
            ListAccepted,
            Accept,
            CheckRoom,
        ];
        all.into_iter().find(|it| *it as i8 == number)
    }
}

/// The name of the mirror resource on which a purge needs DELETE. No mirror can have it.
pub fn purge_resource(mirror: &str) -> String {
    format!("archive:{mirror}")
}

/// The start of the names of the staging topics of undos.
pub const UNDO_TOPIC_PREFIX: &str = "tarn-undo.";

/// The start of the names of the groups that hold the progress of undos.
pub const UNDO_GROUP_PREFIX: &str = "tarn-undo-";

/// The values of `min.compaction.lag.ms` with which an undo pauses the compaction of a table.
pub const PAUSED_COMPACTION_LAGS_MS: std::ops::RangeInclusive<i64> =
    1_100_000_000_000_000_000..=1_200_000_000_000_000_000;

/// How long before the time in its notice a deletion may have happened at the source.
const DELETION_LEAD_MS: i64 = 5_000;
/// How long a lowered retention is remembered, and the least time for which a deletion is open.
pub const DELETION_MEMORY_MS: i64 = 3_600_000;

/// The `--since` that undoes a deletion with this time in its notice. It is a whole second.
pub fn undo_since_ms(noticed_ms: i64) -> i64 {
    (noticed_ms - DELETION_LEAD_MS) / 1000 * 1000
}

/// The configs of an archive that is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveConfig {
    /// `mirror.archive.retention.ms`.
    pub retention_ms: i64,
    /// `mirror.archive.point.interval.ms`.
    pub point_interval: Duration,
}

impl MirrorConfig {
    /// `None` while the archive of `mirror` is disabled.
    pub fn archive(&self, image: &Image, mirror: &str) -> Option<ArchiveConfig> {
        let interval_ms = self.number("mirror.archive.point.interval.ms");
        Some(ArchiveConfig {
            retention_ms: image.archive_window(mirror)?.retention_ms,
            point_interval: Duration::from_millis(interval_ms.unsigned_abs()),
        })
    }

    /// `mirror.archive.retention.ms`, with the default of this release. A tool must ask the broker.
    pub fn archive_retention_ms(&self) -> i64 {
        self.number(RETENTION_CONFIG)
    }

    /// `mirror.archive.expected.deletions`, as written.
    pub fn expected_deletions(&self) -> Vec<String> {
        self.list("mirror.archive.expected.deletions")
    }
}

//! The life of an archive as plain data.

use serde::{Deserialize, Serialize};

use super::bucket::BucketFault;
use crate::incident::Interruption;

/// A destination cluster, and what happens to its topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seeds the scheduler, the bucket and the records.
    pub seed: u64,
    /// Where the records are kept.
    pub mode: Mode,
    /// The number of nodes, 1 or 3. Each is a controller and has a replica.
    pub nodes: i32,
    /// The partition count of the topic.
    pub partitions: usize,
    /// More configs of the destination's brokers, each as `key=value`.
    pub configs: Vec<String>,
    /// Before the first step, the topic is empty and is being mirrored.
    pub steps: Vec<Step>,
}

impl Plan {
    /// The initial `mirror.archive.retention.ms`: one hour.
    pub const WINDOW_MS: i64 = 3_600_000;

    /// These steps on one node with one partition.
    pub fn script(mode: Mode, steps: impl IntoIterator<Item = Step>) -> Self {
        Self {
            seed: 0,
            mode,
            nodes: 1,
            partitions: 1,
            configs: Vec::new(),
            steps: steps.into_iter().collect(),
        }
    }

    /// Whether the simulator must relay the connections.
    pub fn breaks_links(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(
                step,
                Step::Undo(..)
                    | Step::UndoMistake(..)
                    | Step::MirrorAgain(Return::TruncateAndCrash)
            )
        })
    }
}

/// Where the destination keeps records. A tiered topic keeps only its active segment on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// An archive on the brokers' disks.
    LocalArchive,
    /// An archive in the bucket.
    BucketArchive,
    /// A tiered mirror without an archive.
    Tiered,
    /// A tiered mirror with an archive.
    TieredArchive,
    /// An ordinary tiered topic, with `mirror.enable=false`.
    TieredWithoutMirror,
}

impl Mode {
    pub(super) fn has_archive(self) -> bool {
        !matches!(self, Self::Tiered | Self::TieredWithoutMirror)
    }

    pub(super) fn has_bucket(self) -> bool {
        self != Self::LocalArchive
    }

    pub(super) fn has_mirror(self) -> bool {
        self != Self::TieredWithoutMirror
    }

    pub(super) fn is_tiered(self) -> bool {
        !matches!(self, Self::LocalArchive | Self::BucketArchive)
    }
}

/// The cluster that runs a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// The destination.
    Destination,
    /// A new cluster with only the bucket. [`Step::Upload`] puts the marks there.
    BucketAlone,
    /// A new cluster with only the copy that [`Step::Replicate`] has made.
    BucketCopy,
}

/// The objects that reach the copy of the bucket. As in S3, deletions are not replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrivals {
    /// Every object.
    All,
    /// The manifests, without the objects that they name.
    Manifests,
    /// A random half.
    Half,
}

/// How a topic that has failed over becomes a mirror again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Return {
    /// A failback copies its new records to the source.
    FailBack,
    /// Its new records are truncated.
    Truncate,
    /// The same, but the leader dies before its followers learn of the truncation.
    TruncateAndCrash,
    /// It is deleted and copied again.
    Recreate,
}

/// A mistake other than a deletion that the mirror follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mistake {
    /// The source deletes half of the records while mirroring is paused.
    DeletionWhilePaused,
    /// The topic is deleted at the source.
    DeletedTopic,
    /// It is also created again.
    RecreatedTopic,
}

/// A step that changes the topic does so where it is writable, and waits for the mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Writes this many records to each partition, in a new segment.
    Write(usize),
    /// Writes a transaction. With an archive, it sets a mark while the transaction is open.
    Transact {
        /// Otherwise it aborts.
        commits: bool,
    },
    /// Sends DeleteRecords for this share of each partition.
    DeletePercent(usize),
    /// Lowers `retention.ms` until all records are deleted.
    LowerRetention,
    /// Sets `cleanup.policy=compact`.
    EnableCompaction,
    /// Reads the whole topic from the destination. It repairs a bucket that cannot be read.
    Read,
    /// Starts searches for a remote timestamp. Requests for local records must not wait for them.
    SearchByTime,
    /// Searches all partitions in one request. The bucket must be silent, and get a request for
    /// each of them. There must be one node.
    SearchAllByTime,
    /// Creates another tiered topic, and deletes it once the bucket has an object of it.
    DeleteUploadingTopic,
    /// Lets time pass.
    WaitMs(u64),
    /// Advances the time of day. Timers are not affected.
    SkipHours(u64),
    /// The same, but the clock is wrong, so no mark may expire.
    JumpHours(u64),
    /// Waits for a restore point with the current state. Marks are numbered from 0.
    Mark,
    /// Restores a mark. That must succeed unless it has expired, or was purged or lost.
    Restore(Origin, usize),
    /// Restores every mark that must still exist.
    RestoreAll(Origin),
    /// Restores to the time of a random change. That may fail, but not invent a state.
    RestoreAnyTime,
    /// Sets `mirror.archive.retention.ms`.
    SetWindowMs(i64),
    /// Sets a dynamic config of all brokers, given as `key=value`.
    SetBrokerConfig(String),
    /// Runs `purge`. If that fails, it repairs everything and runs it again.
    Purge,
    /// The same for the time before a mark.
    PurgeBefore(usize),
    /// Creates a drill.
    BeginDrill,
    /// Compares the drill, if there is one, with the state at its creation, and deletes it.
    EndDrill,
    /// Repairs everything. `verify` must then find no difference.
    Verify,
    /// Makes the topic writable on the destination.
    FailOver,
    /// The same with `--consistent`.
    FailOverConsistently,
    /// The same with a switchover.
    Promote,
    /// Reverses a failover.
    MirrorAgain(Return),
    /// Runs `undo` for the deletion since the last mark. Its first run is interrupted at the
    /// request with this index.
    Undo(Interruption, usize),
    /// Makes a mistake, and undoes it in the same way.
    UndoMistake(Mistake, Interruption, usize),
    /// Adds a broker to three nodes, and makes it the topic's only replica. Until the drain, steps
    /// may only change records and set marks.
    MoveToNewBroker,
    /// Drains and removes that broker, and gives each node a replica again.
    Drain,
    /// Starts the other nodes, and kills this one.
    Kill(i32),
    /// The same with a controlled shutdown.
    Stop(i32),
    /// Restarts a node with an empty disk.
    LoseDisk(i32),
    /// Starts the node that is down, and elects the preferred leaders.
    StartNodes,
    /// Kills and restarts all nodes.
    CrashAll,
    /// Node 1 misses an upload, the others are lost, and `recover-quorum` leaves it alone.
    RecoverQuorum,
    /// Copies the metadata log of node 1, which is stopped for that.
    SaveMetadata,
    /// Node 1 gets that copy back and keeps its other logs. Any other nodes are lost, and
    /// `recover-quorum` removes them.
    RollBackMetadata,
    /// Restarts the only node with `mirror.enable=false`.
    DisableMirroring,
    /// Copies the directory of the only node, which is stopped for that.
    BackUpNode,
    /// Stops that node, and starts the copy in its place. The bucket must not change.
    StartBackup,
    /// Stops the copy, and starts the original again.
    StartOriginal,
    /// Replaces the bucket's fault.
    BreakBucket(BucketFault),
    /// Ends the bucket's fault.
    RepairBucket,
    /// Deletes every object.
    EmptyBucket,
    /// Replaces the objects with those that [`Step::Replicate`] has copied.
    RollBackBucket,
    /// Deletes the data objects. The marks must still be restorable.
    LoseObjects,
    /// Runs `replace-bucket`.
    ReplaceBucket,
    /// Adds objects to the copy of the bucket.
    Replicate(Arrivals),
    /// Repairs the bucket and writes a record. All records and marks must then be uploaded, and the
    /// closed segments of a tiered topic must leave the disks.
    Upload,
    /// Lets all windows pass. The bucket must then have little more than the log.
    ExpectNoGarbage,
    /// No data object was downloaded twice since the last [`Step::BreakBucket`].
    ExpectSingleDownloads,
    /// Waits until `restore --list` has this mark, or lacks it.
    ExpectListed(usize, bool),
    /// Waits until no running node keeps removed segments.
    ExpectReleased,
    /// Waits for a warning or an error with this text in a node's log.
    ExpectLog(String),
    /// Repeats `tarn mirror` with these arguments until it has this exit code and prints this text.
    Expect(String, i32, String),
    /// The same on a new cluster with only the bucket, and with the exit code 0.
    ExpectFromBucket(String, String),
}

//! The interface to the system under test.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::ledger::Record;

/// The topic that every sequence works on.
pub const TOPIC: &str = "t";
/// Its copy during a drill.
pub const DRILL_TOPIC: &str = "drill.t";

/// An error is the text for the failure report.
pub type Result<T = ()> = std::result::Result<T, String>;

/// A command of the mirror tool for [`TOPIC`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// `--add`. On the former source this is a failback.
    Add,
    /// `--pause`.
    Pause,
    /// `--resume`.
    Resume,
    /// `--remove`: a failover.
    Remove,
    /// `--promote`: a switchover.
    Promote,
}

/// An administrative request. Repeating one that took effect must succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    /// Creates [`TOPIC`] with this many partitions and these configs.
    CreateTopic(usize, &'static [(&'static str, &'static str)]),
    /// Creates the mirror of the other cluster.
    CreateMirror,
    /// Sets `mirror.allow.full.truncation`.
    AllowTruncation(bool),
    /// Raises the partition count to this number.
    Grow(usize),
    /// Moves every partition to these brokers. Succeeds once the move is complete.
    Reassign(Vec<i32>),
    /// Runs a preferred leader election.
    Elect,
    /// Sets the topic's `segment.bytes`.
    SetConfig(i64),
    /// Grants (`true`) or revokes a user's permission to read the topic.
    SetAcl(usize, bool),
    /// Commits the group's offset for partition 0.
    CommitOffset(i64),
    /// Creates [`DRILL_TOPIC`].
    CreateDrill,
    /// Deletes [`DRILL_TOPIC`].
    DeleteDrill,
}

/// How a node goes out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// A controlled shutdown.
    Stop,
    /// A crash.
    Kill,
    /// The process keeps running on a full disk.
    FullDisk,
}

/// What happens to the disk of a node that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// It is replaced by a newly formatted one.
    Empty,
    /// It is replaced by the copy from [`Fault::Backup`].
    Stale,
    /// One bit of a batch in partition 0 flips.
    Corrupt,
    /// The directory of partition 0 disappears.
    MissingPartition,
}

/// Something that is done to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Takes it out of service.
    Down(Outage),
    /// Copies its disk while it is down.
    Backup,
    /// Damages its disk while it is down.
    Damage(Damage),
    /// Ends the outage and starts a new process, without waiting for it.
    Up,
}

/// The state of an idempotent producer for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// Producer id.
    pub id: i64,
    /// Producer epoch.
    pub epoch: i16,
    /// Sequence number of the first record.
    pub sequence: i32,
}

/// One batch for [`TOPIC`].
#[derive(Clone, Debug)]
pub struct Batch {
    /// Partition index.
    pub partition: usize,
    /// With a producer the batch is sent with `acks=all`, otherwise with `acks=1`.
    pub producer: Option<Producer>,
    /// Its records.
    pub records: Vec<Record>,
}

/// The definite outcomes of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Produced {
    /// Acknowledged with this base offset.
    At(i64),
    /// The broker does not know the producer or its previous batch.
    OutOfSequence,
    /// The topic is a mirror.
    ReadOnly,
}

/// The content of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// Data records with their offsets, in the order read.
    pub records: Vec<(i64, Record)>,
    /// Base offset, leader epoch and checksum of every batch.
    pub batches: Vec<(i64, i32, u32)>,
    /// The offset after the last batch.
    pub end: i64,
}

/// The state that a mirror synchronizes besides records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// See [`Admin::SetConfig`].
    pub config: Option<i64>,
    /// See [`Admin::SetAcl`].
    pub readers: BTreeSet<usize>,
    /// See [`Admin::CommitOffset`].
    pub offset: Option<i64>,
}

/// One of the two clusters. Each method makes a single attempt; the caller retries.
#[expect(async_fn_in_trait, reason = "a sequence runs on one thread")]
pub trait Cluster {
    /// `broker.session.timeout.ms`, the longest session or lag timeout of the cluster.
    const SESSION_TIMEOUT: Duration;

    /// Time since the sequence began.
    fn now(&self) -> Duration;
    /// Lets time pass for both clusters.
    async fn sleep(&self, time: Duration);
    /// Applies a fault to a node. All nodes are down at first.
    async fn inject(&mut self, node: i32, fault: Fault) -> Result;
    /// Fails if a node ended without being told to.
    fn check_running(&self) -> Result;
    /// Fails unless all voters and the replicas of all topics are in sync.
    async fn check_in_sync(&self) -> Result;

    /// Runs a mirror command without waiting for the partitions to change state.
    async fn command(&self, command: Command) -> Result;
    /// Sends an administrative request.
    async fn admin(&self, request: &Admin) -> Result;
    /// Allocates a producer id.
    async fn producer_id(&self) -> Result<i64>;
    /// Sends a batch to the partition leader.
    async fn produce(&self, batch: &Batch) -> Result<Produced>;

    /// Reads every partition of a topic from its leader with `read_committed`.
    async fn consume(&self, topic: &str) -> Result<Vec<Log>>;
    /// Reads the logs of a partition's running in-sync replicas from their disks.
    async fn replicas(&self, partition: usize) -> Result<BTreeMap<i32, Log>>;
    /// The mirror state of each partition and the reason shown with it.
    async fn mirror_states(&self) -> Result<Vec<(String, String)>>;
    /// The first lost offset of each partition, where the report of the last failover has one.
    async fn reported_loss(&self) -> Result<Vec<Option<i64>>>;
    /// The ids of the records that were saved before a truncation.
    async fn saved_records(&self) -> Result<BTreeSet<u32>>;
    /// The current settings.
    async fn settings(&self) -> Result<Settings>;
}

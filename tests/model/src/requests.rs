//! The requests and faults that a sequence applies to a cluster, and what it reads back.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The mirror of [`TOPIC`], on both sides.
pub(crate) const MIRROR: &str = "m";
/// The topic that every sequence works on.
pub(crate) const TOPIC: &str = "t";
/// Its copy during a drill.
pub(crate) const DRILL_TOPIC: &str = "drill.t";

/// An error is the text for the failure report.
pub type Result<T = ()> = std::result::Result<T, String>;

/// The effective configs of a topic. The entry `replicas` has their number for each partition.
pub(crate) type Configs = BTreeMap<String, String>;

/// A command of the mirror tool for [`TOPIC`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// `--add`. On the former source this is a failback.
    Add,
    /// `--pause`.
    Pause,
    /// `--resume`.
    Resume,
    /// `--remove`: a failover.
    Remove,
    /// `--remove --consistent`.
    RemoveConsistent,
    /// `tarn mirror promote`: a switchover.
    Promote,
}

/// An administrative request. Repeating one that took effect must succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admin {
    /// Creates a topic with this many partitions and these configs.
    CreateTopic(String, usize, &'static [(&'static str, &'static str)]),
    /// Deletes a topic.
    DeleteTopic(&'static str),
    /// Creates a mirror of the other cluster.
    CreateMirror(&'static str),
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
    /// The same as a member of the KIP-848 protocol, which joins, gets all partitions and leaves.
    CommitAsMember(i64),
    /// Creates [`DRILL_TOPIC`].
    CreateDrill,
    /// Deletes [`DRILL_TOPIC`].
    DeleteDrill,
}

/// How a node goes out of service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// A controlled shutdown.
    Stop,
    /// A crash.
    Kill,
    /// The process keeps running on a full disk.
    FullDisk,
}

/// What happens to the disk of a node that is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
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
pub(crate) enum Fault {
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
pub(crate) struct Producer {
    /// Producer id.
    pub(crate) id: i64,
    /// Producer epoch.
    pub(crate) epoch: i16,
    /// Sequence number of the first record.
    pub(crate) sequence: i32,
}

/// The transaction protocol: the original one, or that of KIP-890.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    V1,
    V2,
}

/// How a producer ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Commit,
    Abort,
    /// It stays open during the next steps, until a timeout, a failover or a failback aborts it.
    Abandon,
}

/// One transaction of a new producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transaction {
    /// The number of its transactional id.
    pub(crate) id: usize,
    pub(crate) protocol: Protocol,
    pub(crate) end: End,
    /// A node that is killed and restarted just before a commit or an abort.
    pub(crate) crash: Option<i32>,
}

impl Transaction {
    pub(crate) fn timeout_ms(&self) -> i32 {
        match self.end {
            End::Abandon => 3_000,
            End::Commit | End::Abort => 300_000,
        }
    }
}

/// A group's offset for partition 0 of a topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offset {
    pub(crate) group: String,
    pub(crate) topic: String,
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

/// One batch.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// Topic name.
    pub(crate) topic: String,
    /// Partition index.
    pub(crate) partition: usize,
    /// With a producer the batch is sent with `acks=all`, otherwise with `acks=1`.
    pub(crate) producer: Option<Producer>,
    /// The transaction that it belongs to.
    pub(crate) transaction: Option<Transaction>,
    /// Its records.
    pub(crate) records: Vec<Record>,
}

/// The definite outcomes of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Produced {
    /// Acknowledged with this base offset.
    At(i64),
    /// The broker does not know the producer or its previous batch.
    OutOfSequence,
    /// The topic is a mirror.
    ReadOnly,
}

/// The content of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Log {
    /// Data records with their offsets, in the order read.
    pub(crate) records: Vec<(i64, Record)>,
    /// Base offset, leader epoch and checksum of every batch.
    pub(crate) batches: Vec<(i64, i32, u32)>,
    /// The offset at which the read began.
    pub(crate) start: i64,
    /// The offset after the last batch.
    pub(crate) end: i64,
}

/// The state that a mirror synchronizes besides records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// See [`Admin::SetConfig`].
    pub(crate) config: Option<i64>,
    /// See [`Admin::SetAcl`].
    pub(crate) readers: BTreeSet<usize>,
    /// See [`Admin::CommitOffset`].
    pub(crate) offset: Option<i64>,
}

/// A record that the sequence wrote.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record {
    /// Unique in the sequence. It travels in a header, so that tombstones have one too.
    pub(crate) id: u32,
    /// The record key.
    pub(crate) key: u32,
    /// The value is null.
    pub(crate) tombstone: bool,
}

impl Record {
    /// The key of records sent with `acks=1`. They may be lost, so the ledger ignores them.
    pub(crate) const UNACKNOWLEDGED: u32 = 99;
    /// The key of records in transactions that do not commit. No consumer may see them.
    pub(crate) const ABORTED: u32 = 98;
    /// Records of transactions that commit have distinct keys from here on.
    pub(crate) const FIRST_COMMITTED: u32 = 100;
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.tombstone { "delete" } else { "set" };
        write!(f, "#{} ({verb} key {})", self.id, self.key)
    }
}

//! An incident as plain data.

use serde::{Deserialize, Serialize};

use super::faults::{Interruption, Unsynced};
use crate::scenario::Topology;
use crate::state::Side;

/// Two clusters, and what happens to them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seeds the scheduler and the random bytes of the nodes.
    pub seed: u64,
    /// The source and the destination.
    pub shapes: [Shape; 2],
    /// The partition count of the mirrored topic.
    pub partitions: usize,
    /// Requests and lagging followers time out after their default of 30 s, instead of 4 s.
    pub default_timeouts: bool,
    /// The clusters are 70 ms apart, and a backlog needs extra connections.
    #[serde(default)]
    pub is_distant: bool,
    /// More configs of all brokers, each as `key=value`.
    pub configs: Vec<String>,
    /// The topic exists at the source before the first step, but the mirror does not.
    pub steps: Vec<Step>,
}

impl Plan {
    /// These steps on two clusters of three nodes, once the mirror has caught up.
    pub fn script(steps: impl IntoIterator<Item = Step>) -> Self {
        let setup = [
            Step::Write,
            Step::Run(Command::Create),
            Step::Run(Command::Add),
        ];
        Self {
            seed: 0,
            shapes: [Shape::Combined; 2],
            partitions: 3,
            default_timeouts: false,
            is_distant: false,
            configs: Vec::new(),
            steps: setup.into_iter().chain(steps).collect(),
        }
    }

    /// Whether the simulator must record syncs.
    pub fn loses_power(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step, Step::PowerLoss(..)))
    }
}

/// The nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shape {
    /// One node. It has no partial states.
    Single,
    /// Three nodes with both roles.
    Combined,
    /// Three brokers and one controller.
    SeparateController,
}

impl Shape {
    pub(crate) fn topology(self) -> Topology {
        Topology {
            brokers: if self == Self::Single { 1 } else { 3 },
            controllers: if self == Self::Combined { 3 } else { 1 },
            separate_roles: self == Self::SeparateController,
            dynamic_quorum: false,
        }
    }
}

/// One event. Clients use the cluster on which the topic is writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Writes to every partition with `acks=all`, which must succeed if the cluster is available.
    Write,
    /// Writes so many batches of uneven sizes, most of them to partition 0, and then as `Write`.
    Burst(usize),
    /// Writes one batch of so many records to each partition, and then as `Write`.
    Fill(usize),
    /// Writes with `acks=1` to the leaders that the affected broker knows.
    WriteToLeader,
    /// Writes with `acks=1` for so many seconds. Each acknowledged record must stay.
    WriteWithOneAck(u64),
    /// Reassigns the topic of the destination to the affected broker and the next one.
    DropReplica,
    /// Tries once to commit a transaction over all partitions.
    Transact,
    /// Commits the end of partition 0 for a group, if the cluster is available.
    Commit,
    /// Deletes and creates a local topic of the destination, if that is available.
    RecreateTopic,
    /// Waits for the mirror, if both clusters are available and connected.
    CatchUp,
    /// Lets time pass, and then consumes from the destination.
    WaitMs(u64),
    /// Advances the time of day everywhere.
    SkipDays(u64),
    /// Sets the time of day of these nodes ahead by so many milliseconds.
    SetClock(Side, Nodes, i64),
    /// Puts a healthy cluster into a partial state.
    Break(Side, Partial),
    /// Blocks the links between these nodes of the source and those of the destination.
    Disconnect(Nodes, Nodes, Direction),
    /// Delays each direction between the clusters.
    DistanceMs(u64),
    /// Runs the later commands in another region than the source.
    DistantCommands,
    /// Kills nodes, and starts them after so many milliseconds.
    Crash(Side, Nodes, u64),
    /// Stops and starts each broker in turn, while another one is briefly cut off. Fails if a
    /// broker still lists one that has exited.
    RollingRestart(Side),
    /// Cuts the power of nodes during a write, and starts them again.
    PowerLoss(Side, Nodes, Unsynced),
    /// Restores all links during the next steps.
    RestoreLinksInMs(u64),
    /// Restores all links, waits until all replicas are in sync, and checks both clusters.
    Heal,
    /// Interrupts the next command at the request with this index.
    Interrupt(Interruption, usize),
    /// Makes that index count only the requests with this API key.
    CountOnly(i16),
    /// Kills a failback once it has moved the group. The clusters are repaired first.
    StopBeforeTruncation,
    /// Fails unless a failback has kept the offsets of all records, log ends and the group.
    ExpectEqualOffsets,
    /// Runs a command. A change that fails is repeated, if necessary after a [`Step::Heal`]. One
    /// that moves the topic into or out of the mirror always ends with that step.
    Run(Command),
    /// Fails unless an add is rejected because of records that only a leader has.
    RejectAdd,
    /// Fails unless a deposed leader still claims its partition and serves an outdated log.
    ExpectStaleLeader(Side),
    /// Fails over while the source has records of which the destination cannot know. No report may
    /// be exact until the links are restored, and the final one must count them.
    FailOverBlind,
    /// Fails over during random writes, salvages under faults, and fails back. It must be last.
    Salvage,
    /// Fails over, back, and over again before the mirror has caught up, and then salvages. The
    /// mirror must be empty, and its fetch responses small. The step ends the run.
    SalvageAfterFailback,
    /// Checks what raises and ends the notice about salvaged records. The mirror must be empty. The
    /// step ends the run.
    SalvageNotice,
    /// Kills a failback while it reconciles a table, and repeats it. The mirror must be empty. The
    /// step ends the run.
    KillReconciliation(AfterKill),
    /// Writes to a topic of one partition that has failed over, kills its failback before the
    /// truncation, and finishes that failback. The step ends the run.
    ResumeAfterFailback(Resumption),
    /// Fails back shortly before the offsets of groups expire on the source. The mirror must be
    /// empty. The step ends the run.
    ReturnGroups,
    /// Runs the script in [`SCRIPT_FILE`](super::SCRIPT_FILE), and ends the run.
    Script,
    /// Runs the commands of a mirror's whole life, and logs their times. It must be the only step.
    Tour(Tour),
    /// Checks `tarn mirror report` during these events.
    Audit(Audit),
    /// Does what the verdicts advise. It must be last.
    Follow(Story),
}

/// What an application does on the source before a [`Step::KillReconciliation`] repeats its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterKill {
    /// It stays stopped.
    NoWrite,
    /// It writes to the table that was being reconciled.
    WriteToDifferingTable,
    /// The same, and no checkpoint has the end of the copy, as after a run of an earlier release.
    WriteWithoutCheckpoints,
    /// It writes to another table, which was equal on both clusters.
    WriteToEqualTable,
}

/// The circumstances of a [`Step::ResumeAfterFailback`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resumption {
    /// The first run is killed at the request with this index instead, and a client then writes.
    FirstRunKilledAt(usize),
    /// A producer writes to the source.
    BusySource,
    /// `mirror.cut.max.bytes` is 0.
    NoLimitNeeded,
    /// As `BusySource`, with a limit below the size of the copy. The command is killed at the
    /// request with this index.
    KilledAt(usize),
    /// With that limit, the leader is killed once the topic is added.
    LeaderChange,
    /// The source has lost the copy, and a producer writes to it for a while.
    AfterLossOfCopy,
    /// The command is killed after its consent. The source then loses the copy, and an hour later
    /// another command adds the topic.
    AddAfterLossOfCopy,
    /// The command is killed once it has sent its add, and its consent is withdrawn ever later.
    WithdrawalDuringAdd,
}

/// The troubles of a [`Step::Follow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Story {
    /// A pause, and wrong configs of the mirror.
    Mistakes,
    /// Topics are missing, deleted, or in the way.
    Unready,
    /// The destination loses a link, and then its quorum.
    BrokenStandby,
    /// One of three source brokers remains, with a part of each transaction.
    HalfDeadSource,
    /// That broker is lost too. The source returns, and accepts a write.
    DeadSource,
    /// A compacted topic fails back three times. The mirror must be empty.
    Tables,
    /// The link breaks, and the applications stay on the source after the failover.
    FalseAlarm,
    /// Applications create topics during two outages. The mirror must be empty.
    NewTopics,
    /// The source is a Tarn cluster that can mirror. The mirror must be empty.
    TarnSource,
    /// The undo of a deleted topic is killed. The mirror must be empty.
    KilledUndo,
}

/// The events of a [`Step::Audit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audit {
    /// The source, all nodes and single nodes are lost.
    Outages,
    /// The source cannot replicate what it has accepted.
    StalledSource,
    /// The clock jumps back, and then over four months.
    Months,
    /// The mirror is deleted and created again.
    Recreation,
    /// The destination starts from the directory `data`, at format level 4, without the mirror.
    Upgrade,
}

/// The size and the distances of a [`Step::Tour`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tour {
    /// The number of topics, each with one partition and one group.
    pub items: usize,
    /// The round trip to the source, from the destination and from the commands.
    pub source_ms: u64,
    /// The round trip from the commands to the destination.
    pub destination_ms: u64,
}

/// A state in which every node still responds to clients. "The leader" is that of partition 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Partial {
    /// The leader is cut off from all other nodes.
    DeposedLeader,
    /// One follower cannot fetch from the leader, but stays registered.
    StalledFollower,
    /// No follower can. They still connect to the leader, so it keeps leading, as in Kafka.
    TooFewInSync,
    /// The broker with this index accepts no connection from the other brokers, but opens its own.
    HalfConnected(usize),
    /// The link from the broker with this index to the next one is blocked.
    BrokenLink(usize, Direction),
    /// That link has a delay of 300 ms.
    SlowLink(usize, Direction),
    /// Every controller is cut off from all other nodes.
    NoQuorum,
}

/// The directions between a first node and a second one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    /// From the first to the second.
    Forward,
    /// From the second to the first.
    Backward,
    /// Both.
    Both,
}

/// Some nodes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nodes {
    /// The leader, follower or first end of the link in the latest [`Partial`] state, or else the
    /// first broker.
    Affected,
    /// The other brokers.
    Others,
    /// All nodes.
    All,
}

/// A command line of `tarn mirror`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Command {
    Create,
    Add,
    Apply,
    Config,
    List,
    Status,
    Groups,
    Check,
    Verify,
    History,
    Truncated,
    Drill,
    Restore,
    Purge,
    Pause,
    Resume,
    PreviewFailover,
    Failover,
    ConsistentFailover,
    Promote,
    Unfence,
    Failback,
    Delete,
    // The generator does not use the variants below; scripts do.
    SetOffsetGap,
    FailbackKeepingOffsets,
}

//! The kinds of steps, and how often each occurs.

use crate::requests::{Command, Damage};

/// A kind of step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Writes to the active side.
    Write,
    /// Writes to the former source after a failover.
    WriteToOldSide,
    /// Writes with `acks=1`, also to a mirror or to a cluster without a majority.
    WriteUnacknowledged,
    /// Writes tombstones.
    DeleteKeys,
    /// Sends a producer's last batch again, as after a lost acknowledgement.
    Resend,
    /// Replaces a producer by a new one.
    RestartProducer,
    /// Rolls segments and waits for the cleaner. It makes the topic a compacted one.
    Clean,
    /// Runs a mirror command.
    Command(Command),
    /// Repeats any earlier mirror command, whether or not it still makes sense.
    Repeat,
    /// Creates, checks and deletes a drill.
    Drill,
    /// Adds a partition.
    Grow,
    /// Reassigns the partitions.
    Reassign,
    /// Runs a preferred leader election.
    Elect,
    /// Changes a topic config.
    SetConfig,
    /// Grants or revokes a permission.
    SetAcl,
    /// Commits a group offset, forwards or backwards.
    CommitOffset,
    /// Stops or kills one node.
    StopNode,
    /// Stops or kills any set of nodes, in any order.
    StopNodes,
    /// Fills a broker's disk.
    FillDisk,
    /// Damages a broker's disk.
    Damage(Damage),
    /// Starts a minimal majority, or all nodes.
    Start,
    /// Kills and restarts a node while a mirror command is being carried out.
    CrashDuringCommand,
    /// Waits for longer than the session timeout.
    Idle,
    /// Waits for the mirror to catch up and checks both sides.
    Verify,
}

/// Each operation, the percentage of seeds that use it, and its base weight.
pub(crate) const OPERATIONS: &[(Operation, usize, usize)] = &[
    (Operation::Write, 100, 8),
    (Operation::WriteToOldSide, 50, 8),
    (Operation::WriteUnacknowledged, 30, 3),
    (Operation::DeleteKeys, 50, 3),
    (Operation::Resend, 25, 4),
    (Operation::RestartProducer, 25, 2),
    (Operation::Clean, 35, 6),
    (Operation::Command(Command::Add), 100, 8),
    (Operation::Command(Command::Pause), 35, 5),
    (Operation::Command(Command::Resume), 100, 8),
    (Operation::Command(Command::Remove), 90, 10),
    (Operation::Command(Command::Promote), 40, 8),
    (Operation::Repeat, 50, 4),
    (Operation::Drill, 20, 3),
    (Operation::Grow, 25, 1),
    (Operation::Reassign, 25, 2),
    (Operation::Elect, 30, 2),
    (Operation::SetConfig, 25, 2),
    (Operation::SetAcl, 25, 3),
    (Operation::CommitOffset, 25, 3),
    (Operation::StopNode, 70, 5),
    (Operation::StopNodes, 40, 3),
    (Operation::FillDisk, 12, 3),
    (Operation::Damage(Damage::Empty), 12, 3),
    (Operation::Damage(Damage::Stale), 15, 8),
    (Operation::Damage(Damage::Corrupt), 10, 3),
    (Operation::Damage(Damage::MissingPartition), 10, 3),
    (Operation::Start, 100, 4),
    (Operation::CrashDuringCommand, 25, 0),
    (Operation::Idle, 15, 1),
    (Operation::Verify, 70, 2),
];

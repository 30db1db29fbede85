//! What brokers report about their replicas, and which replicas may be elected.

use tarn_types::topics::is_internal;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::Uuid;

use super::{Image, PartitionImage};

/// The end of a log. A greater value is a more complete log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Leader epoch of the last batch.
    pub epoch: LeaderEpoch,
    /// Log end offset.
    pub offset: i64,
}

impl LogEnd {
    /// Reported by a replica that has no readable log.
    pub const UNREADABLE: LogEnd = LogEnd {
        epoch: LeaderEpoch::NONE,
        offset: -1,
    };
}

/// The log end that a replica reported while its partition had no leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedLogEnd {
    /// The replica.
    pub broker: NodeId,
    /// The report is valid while the broker is registered with this epoch.
    pub broker_epoch: i64,
    /// The log end.
    pub end: LogEnd,
}

/// A state of a replica that the controller has to act on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaCondition {
    /// The log is intact, but its disk is full.
    DiskFull,
    /// The log has a corrupt batch.
    Corrupt,
    /// The log cannot be opened, or its directory is offline.
    Unreadable,
    /// The replica is healthy, but cannot connect to the leader.
    LeaderUnreachable,
    /// The partition has no leader.
    Leaderless {
        /// The end of this replica's log.
        end: LogEnd,
        /// This replica has waited long enough for the others to return.
        timed_out: bool,
        /// Recovery has dropped data, so the log may lack acknowledged records.
        has_dropped_data: bool,
    },
}

/// A broker's report about one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: i32,
    /// The report is ignored in any other leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// What is reported.
    pub condition: ReplicaCondition,
}

impl Image {
    /// Whether a follower may replace a live leader of `topic`. That loses no acknowledged record
    /// only where the leader acknowledges nothing by itself: in an internal topic, and in a mirror
    /// topic until all its partitions have failed over.
    pub fn allows_takeover(&self, topic: &str) -> bool {
        is_internal(topic) || self.membership(topic).is_some_and(|it| it.is_read_only())
    }
}

impl PartitionImage {
    /// The replicas that can become the leader without an unclean election.
    pub fn electable(&self) -> impl Iterator<Item = &NodeId> {
        let eligible = &self.eligible_leader_replicas;
        self.isr.iter().chain(eligible).chain(&self.last_known_elr)
    }

    /// The replicas that received every committed record: ISR, ELR and last known ELR.
    pub fn candidates(&self) -> impl Iterator<Item = NodeId> {
        let outside = self
            .eligible_leader_replicas
            .iter()
            .chain(&self.last_known_elr);
        self.isr.iter().chain(outside).copied()
    }

    /// Whether `broker` is among [`PartitionImage::candidates`].
    pub fn is_candidate(&self, broker: NodeId) -> bool {
        self.candidates().any(|id| id == broker)
    }

    /// Whether a replica outside the ISR may be elected. The leader commits nothing meanwhile.
    pub fn has_eligible(&self) -> bool {
        !self.eligible_leader_replicas.is_empty() || !self.last_known_elr.is_empty()
    }

    /// Whether the leader has lost all its followers, and `broker` has every committed record.
    pub fn may_take_over(&self, broker: NodeId) -> bool {
        self.isr == [self.leader] && self.eligible_leader_replicas.contains(&broker)
    }

    /// The log end that this registration of `broker` reported.
    pub fn log_end_of(&self, broker: NodeId, broker_epoch: i64) -> Option<LogEnd> {
        let mut reports = self.log_ends.iter();
        let report = reports.find(|r| r.broker == broker && r.broker_epoch == broker_epoch);
        report.map(|report| report.end)
    }

    /// Replaces the log end that `broker` reported.
    pub fn set_log_end(&mut self, broker: NodeId, broker_epoch: i64, end: LogEnd) {
        let report = ReportedLogEnd {
            broker,
            broker_epoch,
            end,
        };
        match self
            .log_ends
            .iter_mut()
            .find(|known| known.broker == broker)
        {
            Some(known) => *known = report,
            None => self.log_ends.push(report),
        }
    }
}

//! The part that this broker plays for a partition: its only replica, the leader of others, or a
//! follower. Pure, except that waits end with it.

use tarn_types::{LeaderEpoch, NodeId};
use tokio::time::Instant;

use crate::acks::Acks;
use crate::in_sync::Leadership;
use crate::partition::Assignment;

/// See the module.
#[derive(Debug)]
pub(crate) enum Role {
    /// Leads the partition and has its only replica.
    Alone,
    /// Leads the partition; others follow.
    Leader(Box<Leading>),
    /// Follows the leader, if there is one.
    Follower(Following),
}

/// What a leader with followers keeps.
#[derive(Debug)]
pub(crate) struct Leading {
    pub(crate) leadership: Leadership,
    pub(crate) acks: Acks,
}

/// What a leader says of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderBounds {
    pub(crate) high_watermark: i64,
    /// −1 = not told yet.
    pub(crate) log_start: i64,
}

/// What a follower keeps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Following {
    /// The leader epoch for which all of this holds.
    pub(crate) epoch: LeaderEpoch,
    /// As they were told last.
    pub(crate) leader: LeaderBounds,
    /// The leader epoch in which our log end was out of the leader's range.
    pub(crate) out_of_range_in: Option<LeaderEpoch>,
    /// The leader is not asked before this time.
    pub(crate) blocked_until: Option<Instant>,
    /// Errors in a row.
    pub(crate) failures: u32,
}

impl Following {
    fn new(epoch: LeaderEpoch, high_watermark: i64) -> Following {
        Following {
            epoch,
            leader: LeaderBounds {
                high_watermark,
                log_start: -1,
            },
            out_of_range_in: None,
            blocked_until: None,
            failures: 0,
        }
    }
}

impl Role {
    /// Takes newer metadata. `log` = high watermark and end of the log. Gives those that wait for a
    /// leadership that is over.
    pub(crate) fn update(
        &mut self,
        node: NodeId,
        assignment: &Assignment,
        log: (i64, i64),
        now: Instant,
    ) -> Option<Acks> {
        let (high_watermark, log_end) = log;
        if assignment.leader != node {
            let epoch = assignment.leader_epoch;
            if matches!(self, Role::Follower(following) if following.epoch == epoch) {
                return None;
            }
            let following = Role::Follower(Following::new(epoch, high_watermark));
            return match std::mem::replace(self, following) {
                Role::Leader(leading) => Some(leading.acks),
                Role::Alone | Role::Follower(_) => None,
            };
        }
        let new = || Leadership::new(node, assignment, log_end, now);
        match self {
            Role::Leader(leading) if leading.leadership.epoch == assignment.leader_epoch => {
                leading.leadership.update(assignment, now);
            }
            // What followers told belongs to the epoch before; those that wait for them go on.
            Role::Leader(leading) => leading.leadership = new(),
            Role::Alone | Role::Follower(_) if assignment.replicas.len() > 1 => {
                *self = Role::Leader(Box::new(Leading {
                    leadership: new(),
                    acks: Acks::default(),
                }));
            }
            Role::Alone | Role::Follower(_) => *self = Role::Alone,
        }
        None
    }
}

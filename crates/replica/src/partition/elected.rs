//! Who leads a partition, and from which offset on. Readers take no lock.

use std::sync::atomic::Ordering;

use tarn_types::NodeId;

use super::Partition;

impl Partition {
    /// The leader, or [`NodeId::NONE`].
    pub fn leader(&self) -> NodeId {
        NodeId(self.leader.load(Ordering::Acquire))
    }

    pub(super) fn set_leader(&self, leader: NodeId) {
        if leader != self.leader() {
            let end = self.log.log_end_offset();
            self.elected_at.store(end, Ordering::Release);
        }
        self.leader.store(leader.0, Ordering::Release);
    }

    /// Whether this broker leads the partition.
    pub fn is_leader(&self) -> bool {
        self.leader() == self.shared.node_id
    }

    /// The log end offset when the leader last changed, or else when the log was opened.
    pub fn elected_at(&self) -> i64 {
        self.elected_at.load(Ordering::Acquire)
    }
}

//! Counters of the groups that this broker coordinates.

use std::sync::atomic::AtomicU64;

use crate::managed::GroupType;

/// The counters of one type of group.
#[derive(Debug, Default)]
pub struct TypeStats {
    /// Groups, including empty ones.
    pub groups: AtomicU64,
    /// Members of these groups.
    pub members: AtomicU64,
    /// Target assignments that the coordinator computed.
    pub assignments: AtomicU64,
}

/// The counters of all shards.
#[derive(Debug, Default)]
pub struct GroupStats([TypeStats; GroupType::ALL.len()]);

impl GroupStats {
    /// The counters of one type.
    pub fn of(&self, group_type: GroupType) -> &TypeStats {
        &self.0[group_type as usize]
    }
}

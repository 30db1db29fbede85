//! The types of groups, as coordinators and mirrors distinguish them.

use tarn_wire::messages::list_groups_response::ListedGroup;

/// The protocol family of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    /// JoinGroup and SyncGroup, or a group that only has offsets.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-1071.
    Streams,
    /// KIP-932. It has start offsets instead of committed offsets.
    Share,
}

impl GroupType {
    /// Every type.
    pub const ALL: [GroupType; 4] = [Self::Classic, Self::Consumer, Self::Streams, Self::Share];

    /// The name in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Streams => "streams",
            GroupType::Share => "share",
        }
    }

    /// The type of a listed group. Before version 5, only the protocol type reveals a share group.
    /// An unknown type counts as classic.
    pub fn of(group: &ListedGroup) -> GroupType {
        match group.group_type.to_ascii_lowercase().as_str() {
            "consumer" => GroupType::Consumer,
            "streams" => GroupType::Streams,
            "share" => GroupType::Share,
            "" if group.protocol_type == "share" => GroupType::Share,
            _ => GroupType::Classic,
        }
    }
}

//! The actions and limits of DrillMirrorTopics, shared by brokers and tools.

/// Action of DrillMirrorTopics, at each replica: close the active segment.
pub const CLOSE_SEGMENTS: i8 = 0;
/// Action, at the leader: say where the snapshot ends, and who takes one.
pub const CHOOSE_ENDS: i8 = 1;
/// Action, at each in-sync replica: take the snapshot.
pub const SNAPSHOT: i8 = 2;
/// Action: create the topics.
pub const CREATE: i8 = 3;
/// Action, at each broker: remove snapshots whose topics were not created.
pub const DISCARD: i8 = 4;
/// Action: list drill topics.
pub const LIST: i8 = 5;
/// Action: delete some drill topics; the tool asks again until none is left.
pub const DELETE: i8 = 6;
/// Action: return the group offsets that the drill copies, and warnings.
pub const INSPECT: i8 = 7;
/// A decision takes no further topic when it creates or deletes so many partitions. A broker
/// follows no later metadata, a failover's included, until it has opened or deleted their logs.
pub const PARTITIONS_PER_DECISION: usize = 50;

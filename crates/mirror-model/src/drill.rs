//! The actions and limits of DrillMirrorTopics, shared by brokers and tools.

use ring::digest::{SHA256, digest};
use tarn_wire::Uuid;

/// The actions of DrillMirrorTopics, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum DrillAction {
    /// On each replica: close the active segment.
    CloseSegments = 0,
    /// On the leader: choose the end of the snapshot and the replicas that take it.
    ChooseEnds = 1,
    /// On each in-sync replica: take the snapshot.
    Snapshot = 2,
    /// Create the topics.
    Create = 3,
    /// On each broker: remove snapshots whose topics were not created.
    Discard = 4,
    /// List the drill topics.
    List = 5,
    /// Delete some drill topics. The tool repeats it until none is left.
    Delete = 6,
    /// Return the group offsets that the drill copies, and warnings.
    Inspect = 7,
    /// Record the result of the command that has tested the drill.
    RecordTest = 8,
}

impl DrillAction {
    /// `None` for an action of a later release.
    pub fn from_wire(number: i8) -> Option<DrillAction> {
        use DrillAction::*;
        let all = [
            CloseSegments,
            ChooseEnds,
            Snapshot,
            Create,
            Discard,
            List,
            Delete,
            Inspect,
            RecordTest,
        ];
        all.into_iter().find(|it| *it as i8 == number)
    }
}

/// A decision takes no further topic when it creates or deletes so many partitions. A broker
/// follows no later metadata, a failover's included, until it has opened or deleted their logs.
/// But each decision also costs a pass over all partitions, of which there are at least `total`.
#[must_use]
pub fn partitions_per_decision(total: usize) -> usize {
    (total / 10).clamp(50, 500)
}

/// The id of the topic `name` that a drill or a restore creates.
/// A hash, so that no caller can prepare a snapshot for the id of another topic.
pub fn copy_id(drill_id: Uuid, original_id: Uuid, name: &str) -> Uuid {
    let of = format!("{drill_id} {original_id} {name}");
    let hash = digest(&SHA256, of.as_bytes());
    let mut id: [u8; 16] = std::array::from_fn(|at| hash.as_ref()[at]);
    // Kafka gives no id whose text begins with a dash.
    id[0] &= 0x7f;
    Uuid(id)
}

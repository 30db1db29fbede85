//! What remains of a partition when brokers are permanently lost. Pure.

use std::collections::BTreeSet;

use tarn_metadata::{Image, PartitionImage};
use tarn_types::{NodeId, topics};
use tarn_wire::Uuid;

/// What is left of a partition, according to the survivor's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// A surviving replica had every committed record.
    InSync,
    /// Only replicas outside the ISR survive; one of them leads.
    OutOfSync,
    /// No replica survives; the partition stays offline.
    Offline,
    /// No replica of an internal partition survives; it restarts empty.
    Emptied,
}

/// The partition without the `lost` brokers, and without a leader until a broker registers.
pub(super) fn without(
    image: &Image,
    topic: &str,
    before: &PartitionImage,
    lost: &BTreeSet<NodeId>,
) -> (PartitionImage, Outcome) {
    let surviving = |ids: &[NodeId]| -> Vec<NodeId> {
        ids.iter()
            .copied()
            .filter(|id| !lost.contains(id))
            .collect()
    };
    let mut after = before.clone();
    after.leader = NodeId::NONE;
    let mut replicas = surviving(&before.replicas);
    let in_sync = surviving(&before.isr);
    let eligible = surviving(&before.eligible_leader_replicas);
    // A replica that was being added is the least likely to be complete.
    let best = replicas
        .iter()
        .copied()
        .min_by_key(|id| before.adding.contains(id));
    let mut brokers = image.brokers().keys().copied();
    let spare = brokers.find(|id| !lost.contains(id) && topics::is_internal(topic));
    let (isr, outcome) = match (best, spare) {
        _ if !in_sync.is_empty() => (in_sync, Outcome::InSync),
        // A leader may have ended their eligibility and committed more, unseen by this node.
        _ if !eligible.is_empty() && before.leader.is_known() => (eligible, Outcome::OutOfSync),
        _ if !eligible.is_empty() => (eligible, Outcome::InSync),
        (Some(id), _) => (vec![id], Outcome::OutOfSync),
        (None, Some(id)) => {
            replicas.push(id);
            (vec![id], Outcome::Emptied)
        }
        (None, None) => return (after, Outcome::Offline),
    };
    let directory = |id: &NodeId| {
        let mut known = before.replicas.iter().zip(&before.directories);
        known
            .find(|(replica, _)| *replica == id)
            .map_or(Uuid::ZERO, |(_, directory)| *directory)
    };
    after.directories = replicas.iter().map(directory).collect();
    after.replicas = replicas;
    after.isr = isr;
    after.adding.clear();
    after.removing.clear();
    after.eligible_leader_replicas.clear();
    after.last_known_elr.clear();
    after.log_ends.clear();
    // A recovery can precede the migration.
    if after.replicas.len() > 1 && image.allows_format(3) {
        // This ISR may be outdated. Without one, the controller elects the most complete log, which
        // should not be one that missed a truncation of the mirror.
        after.isr.clear();
        if let Some(stale) = &before.mirror.stale {
            after.last_known_elr.clone_from(&after.replicas);
            after
                .last_known_elr
                .retain(|id| !stale.replicas.contains(id));
        }
    }
    (after, outcome)
}

//! The topics that are the broker's own. One table: clients do not produce to them, their appends
//! always wait for the disk, `Metadata` shows them as internal, and no mirror copies them.

/// Offsets and members of consumer groups.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// States of transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// States of share groups.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";
/// Stored states of mirrored partitions.
pub const MIRROR_STATE: &str = "__mirror_state";
/// Events of mirrors.
pub const MIRROR_HISTORY: &str = "__mirror_history";
/// Where the logs of mirrored partitions last ended at their sources.
pub const MIRROR_SOURCE_ENDS: &str = "__mirror_source_ends";
/// The consistent point of each mirror.
pub const MIRROR_CHECKPOINTS: &str = "__mirror_checkpoints";
/// The RPO and throughput of each mirror over time.
pub const MIRROR_TIMELINE: &str = "__mirror_timeline";
/// The metadata log, which is no topic of clients: it has one partition, and no record of it names
/// it as a topic.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Directory of the metadata log: its topic and its one partition.
pub const CLUSTER_METADATA_DIR: &str = "__cluster_metadata-0";

/// All of them.
const INTERNAL: [&str; 9] = [
    CONSUMER_OFFSETS,
    TRANSACTION_STATE,
    SHARE_GROUP_STATE,
    MIRROR_STATE,
    MIRROR_HISTORY,
    MIRROR_SOURCE_ENDS,
    MIRROR_CHECKPOINTS,
    MIRROR_TIMELINE,
    CLUSTER_METADATA,
];

/// Whether `topic` is the broker's own.
pub fn is_internal(topic: &str) -> bool {
    INTERNAL.contains(&topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_are_known_by_their_whole_name() {
        assert!(INTERNAL.iter().all(|topic| is_internal(topic)));
        for other in [
            "orders",
            "__mirror_states",
            "_mirror_state",
            CLUSTER_METADATA_DIR,
        ] {
            assert!(!is_internal(other), "{other}");
        }
        assert_eq!(CLUSTER_METADATA_DIR, format!("{CLUSTER_METADATA}-0"));
    }
}

//! The name of a mirror partition, and why it is prepared or fails.

use std::fmt;

use tarn_types::TopicIdPartition;
use tarn_wire::{Str, Uuid};

/// Names one mirrored partition of this broker. The local topic id is the identity; the name is
/// what the source is asked for when it has no topic ids.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MirrorPartition {
    /// Name of the mirror.
    pub mirror: Str,
    /// Name of the topic, the same on both sides.
    pub topic: Str,
    /// Id of the **local** topic.
    pub topic_id: Uuid,
    /// Partition number, the same on both sides.
    pub partition: i32,
}

impl MirrorPartition {
    /// What tells it from other partitions of this broker.
    pub fn key(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.partition)
    }
}

impl fmt::Display for MirrorPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}-{} of mirror {}",
            self.topic, self.partition, self.mirror
        )
    }
}

/// Why a partition is prepared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrepareReason {
    /// It joins the mirror (first time, or again after a stop).
    Start,
    /// The fetcher met a divergence (unclean election at the source); look-up at the source's own
    /// mirrors is not needed.
    Divergence,
}

/// Kinds of failure (docs/mirroring.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// Retried without limit: connectivity.
    Connectivity,
    /// Retried with a limited number of attempts: append error, corrupt batch, refused by the
    /// source, …
    Limited,
    /// Never retried: re-created topic, other cluster id, full discard without consent.
    Permanent,
}

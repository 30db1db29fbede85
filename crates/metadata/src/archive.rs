//! What the metadata says about the archive, and its encoding as an `ArchiveRecord`. No other code
//! reads or writes that record.

mod partition;
mod retention;
#[cfg(test)]
mod tests;

use tarn_types::{LeaderEpoch, TopicIdPartition};
use tarn_wire::messages::ArchiveRecord;
use tarn_wire::messages::archive_record::{ArchiveWindow, TierEpoch, TierTimestamp};
use tarn_wire::{Str, Uuid};

pub use self::partition::{ArchiveState, Contents, PartitionArchive, Tier, span};
pub use self::retention::{RETENTION_CONFIG, Retention, Window};
use crate::Record;

/// The first format with stored windows, departures and the time of a recovery.
pub const DURABLE_ARCHIVE_FORMAT: i16 = 5;

/// The partition of a record that is about a topic, or about the whole archive.
const NO_PARTITION: i32 = -1;
/// The partition of a record that is about a mirror.
const OF_MIRROR: i32 = -2;
/// The partition of a record that is about a topic's former mirror.
const OF_DEPARTURE: i32 = -3;
/// The partition of the record that limits expiry.
const OF_EXPIRY: i32 = -13;

/// The token with which a cluster has last claimed its archive. A copy of the cluster lacks the
/// later tokens, and so recognizes that it is a second writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Writer {
    /// Increases with every token; 0 before the first one.
    pub generation: i64,
    /// Distinguishes the tokens of two clusters that have the same generation.
    pub id: Uuid,
}

/// This cluster's archive in the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// Distinguishes its objects from those of an earlier cluster with the same cluster ID.
    pub id: Uuid,
    /// When an operator last accepted the loss of what the bucket had, in epoch ms, or 0.
    pub replaced_ms: i64,
    /// When the quorum was last recovered, or 0. The metadata may lack commits from before that.
    pub recovered_ms: i64,
    /// The newest token.
    pub writer: Writer,
}

/// The purges of a topic. Times are in epoch ms, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purge {
    /// The last full purge. It also rewrites objects that have both removed and current records.
    pub erased_ms: i64,
    /// The time of `purge --before`, which only deletes whole segments and objects.
    pub expired_ms: i64,
}

impl Purge {
    /// No point up to this time can be restored.
    pub fn through_ms(self) -> i64 {
        self.erased_ms.max(self.expired_ms)
    }

    /// Adds a full purge, which is later than all others even if the clock went back.
    pub fn erase(self, now_ms: i64) -> Purge {
        let erased_ms = now_ms.max(self.through_ms() + 1);
        Purge { erased_ms, ..self }
    }

    /// Adds a purge of the points up to `time_ms`.
    pub fn expire(self, time_ms: i64) -> Purge {
        let expired_ms = time_ms.max(self.expired_ms);
        Purge { expired_ms, ..self }
    }
}

/// The meanings of an `ArchiveRecord`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every change is that of a partition"
)]
pub enum ArchiveChange {
    /// The archive was created, or its bucket was replaced.
    Identity(Identity),
    /// The topic with this ID was purged.
    Purge(Uuid, Purge),
    /// The windows of this mirror have changed.
    Retention(Str, Retention),
    /// The topic with this ID left this mirror at this time; `None` once those points have expired.
    Departure(Uuid, Str, Option<i64>),
    /// Restore points expire as if the time were at most this one.
    ExpiryLimit(i64),
    /// The state of a partition has changed.
    Partition(PartitionArchive),
    /// The bucket no longer has anything of a partition.
    Removal(TopicIdPartition),
}

impl From<&ArchiveRecord> for ArchiveChange {
    fn from(record: &ArchiveRecord) -> ArchiveChange {
        let key = TopicIdPartition::new(record.topic_id, record.partition_id);
        match record.partition_id {
            NO_PARTITION if record.topic_id.is_zero() => ArchiveChange::Identity(Identity {
                id: record.manifest_id,
                replaced_ms: record.replaced_ms,
                recovered_ms: record.recovered_ms,
                writer: Writer {
                    generation: record.writer_generation,
                    id: record.writer_id,
                },
            }),
            NO_PARTITION => {
                let purge = Purge {
                    erased_ms: record.purged_ms,
                    expired_ms: record.expired_ms,
                };
                ArchiveChange::Purge(record.topic_id, purge)
            }
            OF_MIRROR => {
                let windows = record.windows.iter().map(|window| Window {
                    until_ms: window.until_ms,
                    retention_ms: window.retention_ms,
                    records_ms: window.records_ms,
                });
                ArchiveChange::Retention(record.mirror_name.detach(), Retention(windows.collect()))
            }
            OF_DEPARTURE => {
                let left_ms = (!record.is_removed).then_some(record.closed_ms);
                ArchiveChange::Departure(record.topic_id, record.mirror_name.detach(), left_ms)
            }
            OF_EXPIRY => ArchiveChange::ExpiryLimit(record.expiry_ms),
            _ if record.is_removed => ArchiveChange::Removal(key),
            _ => ArchiveChange::Partition(decode_partition(key, record)),
        }
    }
}

impl From<ArchiveChange> for Record {
    fn from(change: ArchiveChange) -> Record {
        Record::Archive(match change {
            ArchiveChange::Identity(identity) => ArchiveRecord {
                partition_id: NO_PARTITION,
                manifest_id: identity.id,
                replaced_ms: identity.replaced_ms,
                recovered_ms: identity.recovered_ms,
                writer_generation: identity.writer.generation,
                writer_id: identity.writer.id,
                ..Default::default()
            },
            ArchiveChange::Purge(topic_id, purge) => ArchiveRecord {
                topic_id,
                partition_id: NO_PARTITION,
                purged_ms: purge.erased_ms,
                expired_ms: purge.expired_ms,
                ..Default::default()
            },
            ArchiveChange::Retention(mirror_name, retention) => ArchiveRecord {
                partition_id: OF_MIRROR,
                mirror_name,
                windows: Vec::from_iter(retention.0.iter().map(|window| ArchiveWindow {
                    until_ms: window.until_ms,
                    retention_ms: window.retention_ms,
                    records_ms: window.records_ms,
                    ..Default::default()
                })),
                ..Default::default()
            },
            ArchiveChange::Departure(topic_id, mirror_name, left_ms) => ArchiveRecord {
                topic_id,
                partition_id: OF_DEPARTURE,
                mirror_name,
                is_removed: left_ms.is_none(),
                closed_ms: left_ms.unwrap_or(0),
                ..Default::default()
            },
            ArchiveChange::ExpiryLimit(expiry_ms) => ArchiveRecord {
                partition_id: OF_EXPIRY,
                expiry_ms,
                ..Default::default()
            },
            ArchiveChange::Partition(partition) => encode_partition(partition),
            ArchiveChange::Removal(key) => ArchiveRecord {
                topic_id: key.topic_id,
                partition_id: key.partition,
                is_removed: true,
                ..Default::default()
            },
        })
    }
}

impl From<PartitionArchive> for Record {
    fn from(partition: PartitionArchive) -> Record {
        ArchiveChange::Partition(partition).into()
    }
}

fn decode_partition(key: TopicIdPartition, record: &ArchiveRecord) -> PartitionArchive {
    let state = if !record.origin_topic_id.is_zero() {
        let origin = record.origin_topic_id;
        ArchiveState::Borrowed { origin }
    } else if record.manifest_id.is_zero() {
        ArchiveState::Empty
    } else if record.closed_ms > 0 {
        let since_ms = record.closed_ms;
        ArchiveState::Closed { since_ms }
    } else {
        ArchiveState::Open
    };
    let epochs = record.tier_epochs.iter();
    let epochs = epochs.map(|entry| (LeaderEpoch(entry.leader_epoch), entry.start_offset));
    let bounds = record.tier_timestamps.iter();
    let oldest_removal_ms = record.expiry_ms.saturating_sub(record.window_ms);
    PartitionArchive {
        key,
        version: record.version,
        state,
        is_stale: record.is_stale,
        mirror_name: record.mirror_name.detach(),
        window_ms: record.window_ms,
        purged_ms: record.purged_ms,
        lost_objects: record.lost_objects,
        unverified: match record.skipped_offset {
            0 => record.unverified_from_ms..record.unverified_until_ms,
            _ => 0..record.captured_ms.saturating_add(1),
        },
        claimed_ms: record.claimed_ms,
        contents: Contents {
            sequence: record.manifest_sequence,
            manifest_id: record.manifest_id,
            start_offset: record.manifest_start_offset,
            end_offset: record.end_offset,
            bytes: record.bytes,
            captured_ms: record.captured_ms,
            oldest_removal_ms: (record.expiry_ms > 0).then_some(oldest_removal_ms),
        },
        tier: Tier {
            offsets: record.start_offset..record.tier_end_offset,
            bytes: record.tier_bytes,
            first_timestamp_ms: record.tier_timestamp_ms,
            epochs: epochs.collect(),
            timestamps: bounds
                .map(|bound| (bound.end_offset, bound.max_timestamp_ms))
                .collect(),
        },
    }
}

fn encode_partition(partition: PartitionArchive) -> ArchiveRecord {
    let contents = partition.contents;
    let tier = partition.tier;
    let epochs = tier.epochs.iter().map(|&(epoch, start_offset)| TierEpoch {
        leader_epoch: epoch.0,
        start_offset,
        ..Default::default()
    });
    let bounds = tier
        .timestamps
        .iter()
        .map(|&(end_offset, max_timestamp_ms)| TierTimestamp {
            end_offset,
            max_timestamp_ms,
            ..Default::default()
        });
    let expiry_of = |removal_ms: i64| removal_ms.saturating_add(partition.window_ms);
    ArchiveRecord {
        topic_id: partition.key.topic_id,
        partition_id: partition.key.partition,
        is_stale: partition.is_stale,
        version: partition.version,
        mirror_name: partition.mirror_name,
        manifest_sequence: contents.sequence,
        manifest_id: contents.manifest_id,
        origin_topic_id: match partition.state {
            ArchiveState::Borrowed { origin } => origin,
            _ => Uuid::ZERO,
        },
        start_offset: tier.offsets.start,
        end_offset: contents.end_offset,
        manifest_start_offset: contents.start_offset,
        bytes: contents.bytes,
        captured_ms: contents.captured_ms,
        window_ms: partition.window_ms,
        expiry_ms: contents.oldest_removal_ms.map_or(0, expiry_of),
        closed_ms: match partition.state {
            ArchiveState::Open | ArchiveState::Borrowed { .. } => 0,
            ArchiveState::Closed { since_ms } => since_ms,
            // The release of format 4 clears only closed partitions.
            ArchiveState::Empty => 1,
        },
        purged_ms: partition.purged_ms,
        tier_end_offset: tier.offsets.end,
        tier_bytes: tier.bytes,
        tier_timestamp_ms: tier.first_timestamp_ms,
        tier_epochs: epochs.collect(),
        tier_timestamps: bounds.collect(),
        lost_objects: partition.lost_objects,
        unverified_from_ms: partition.unverified.start,
        unverified_until_ms: partition.unverified.end,
        claimed_ms: partition.claimed_ms,
        ..Default::default()
    }
}

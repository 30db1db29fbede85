//! What every future leader of a partition must know about its past as a mirror. Unlike the state
//! in `__mirror_state`, it outlives the mirror and is available without a coordinator.

use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::Uuid;
use tarn_wire::messages::MirrorPartitionRecord;

/// The point at which a mirror partition became writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// Everything written since has at least this leader epoch, and nothing before it does.
    pub epoch: LeaderEpoch,
    /// The log end offset before the failover's markers.
    pub offset: i64,
    /// The latest leader epoch seen at the source, if any. It orders this failover after all
    /// failovers of the source up to that epoch.
    pub source_epoch: LeaderEpoch,
    /// Recorded from format level 5. Below it, it is known only once the topic has stopped.
    pub gap: Option<OffsetGap>,
}

impl Failover {
    /// The lowest offset of a new batch, if this failover skips any offsets.
    pub fn skips_to(self) -> Option<i64> {
        self.gap.map(|gap| gap.end).filter(|end| *end > self.offset)
    }
}

/// The offsets between the last mirrored record and the first new batch. It may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetGap {
    /// Below the offset of the failover if the mirrored log ended with an earlier gap.
    pub start: i64,
    /// Exclusive.
    pub end: i64,
}

/// Replicas that were offline while the log was aligned with a source. Leader epochs cannot reveal
/// where their logs diverge, because the source may use the same epochs for other records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleReplicas {
    /// Never empty, and never in the ISR.
    pub replicas: Vec<NodeId>,
    /// They must truncate to this offset before they fetch.
    pub truncate_to: i64,
}

/// Where a consistent failover ends a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsistentPoint {
    /// It applies only while the topic's membership has this change offset.
    pub change_offset: i64,
    /// The log is truncated at the first mirrored marker at or after this offset that commits, or
    /// that is of a `prepared` producer.
    pub offset: i64,
    /// The log is truncated at `offset` itself.
    pub is_exact: bool,
    /// The producers whose transactions are open there and must be committed.
    pub commits: Vec<i64>,
    /// The producers whose transactions stay open.
    pub prepared: Vec<i64>,
    /// Identifies the transactions that the mirror's coordinator adopts for this point.
    pub handover_id: Option<i64>,
}

/// The mirror-specific part of a partition's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorPartitionImage {
    /// The latest failover.
    pub failover: Option<Failover>,
    /// Replicas that have yet to truncate.
    pub stale: Option<StaleReplicas>,
    /// The latest consistent failover.
    pub consistent: Option<Box<ConsistentPoint>>,
}

impl MirrorPartitionImage {
    /// The offset to which `replica` must truncate, if it is stale.
    pub fn truncation_for(&self, replica: NodeId) -> Option<i64> {
        let stale = self.stale.as_ref()?;
        stale
            .replicas
            .contains(&replica)
            .then_some(stale.truncate_to)
    }

    /// Adds stale replicas. Of several missed truncations, the lowest applies.
    pub fn add_stale(&mut self, replicas: &[NodeId], truncate_to: i64) {
        let stale = self.stale.get_or_insert(StaleReplicas {
            replicas: Vec::new(),
            truncate_to,
        });
        stale.truncate_to = stale.truncate_to.min(truncate_to);
        stale.replicas.extend(replicas);
        stale.replicas.sort_unstable();
        stale.replicas.dedup();
    }

    /// A replica stops being stale when it joins the ISR or leaves the partition. If an unclean
    /// election makes a stale replica the leader, its log counts and all others become stale.
    pub(super) fn partition_changed(
        &mut self,
        leader: NodeId,
        replicas: &[NodeId],
        isr: &[NodeId],
    ) {
        let Some(stale) = &mut self.stale else { return };
        if stale.replicas.contains(&leader) {
            stale.replicas = replicas.to_vec();
        }
        stale
            .replicas
            .retain(|id| replicas.contains(id) && !isr.contains(id));
        if stale.replicas.is_empty() {
            self.stale = None;
        }
    }

    /// Below format level 5, only the membership records the size of a gap. The partition keeps it,
    /// because the gap outlives the mirror.
    pub(super) fn stopped_with_gap(&mut self, offsets: i32) {
        if let Some(failover) = &mut self.failover {
            failover.gap.get_or_insert(OffsetGap {
                start: failover.offset,
                end: failover.offset.saturating_add(offsets.into()),
            });
        }
    }

    pub(super) fn from_record(record: &MirrorPartitionRecord) -> Self {
        MirrorPartitionImage {
            failover: LeaderEpoch(record.failover_epoch)
                .known()
                .map(|epoch| Failover {
                    epoch,
                    offset: record.failover_offset,
                    source_epoch: LeaderEpoch(record.source_leader_epoch),
                    gap: (record.gap_end_offset >= 0).then_some(OffsetGap {
                        start: record.gap_start_offset,
                        end: record.gap_end_offset,
                    }),
                }),
            stale: (!record.stale_replicas.is_empty()).then(|| StaleReplicas {
                replicas: NodeId::from_numbers(&record.stale_replicas),
                truncate_to: record.truncate_to,
            }),
            consistent: (record.consistent_change_offset >= 0).then(|| {
                Box::new(ConsistentPoint {
                    change_offset: record.consistent_change_offset,
                    offset: record.consistent_offset,
                    is_exact: record.is_exact,
                    commits: record.commit_producer_ids.clone(),
                    prepared: record.prepared_producer_ids.clone(),
                    handover_id: Some(record.handover_id).filter(|id| *id >= 0),
                })
            }),
        }
    }

    /// The record that sets this state.
    pub fn to_record(&self, topic_id: Uuid, partition_id: i32) -> MirrorPartitionRecord {
        let mut record = MirrorPartitionRecord {
            topic_id,
            partition_id,
            ..Default::default()
        };
        if let Some(failover) = self.failover {
            record.failover_epoch = failover.epoch.0;
            record.failover_offset = failover.offset;
            record.source_leader_epoch = failover.source_epoch.0;
            if let Some(gap) = failover.gap {
                record.gap_start_offset = gap.start;
                record.gap_end_offset = gap.end;
            }
        }
        if let Some(stale) = &self.stale {
            record.stale_replicas = NodeId::numbers(&stale.replicas);
            record.truncate_to = stale.truncate_to;
        }
        if let Some(point) = &self.consistent {
            record.consistent_change_offset = point.change_offset;
            record.consistent_offset = point.offset;
            record.commit_producer_ids = point.commits.clone();
            record.prepared_producer_ids = point.prepared.clone();
            record.is_exact = point.is_exact;
            record.handover_id = point.handover_id.unwrap_or(-1);
        }
        record
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn truncations(image: &MirrorPartitionImage) -> [Option<i64>; 3] {
        ALL.map(|id| image.truncation_for(id))
    }

    #[test]
    fn the_lowest_missed_truncation_applies_until_the_replica_is_in_sync() {
        let mut image = MirrorPartitionImage::default();
        image.add_stale(&ALL[2..], 10);
        image.add_stale(&ALL[1..], 30);
        image.partition_changed(ALL[0], &ALL, &ALL[..2]);
        assert_eq!(truncations(&image), [None, None, Some(10)]);
        image.partition_changed(ALL[0], &ALL, &ALL);
        assert_eq!(image.stale, None);
    }

    #[test]
    fn electing_a_stale_replica_makes_the_others_stale() {
        let mut image = MirrorPartitionImage::default();
        image.add_stale(&ALL[2..], 10);
        image.partition_changed(ALL[2], &ALL, &ALL[2..]);
        assert_eq!(truncations(&image), [Some(10), Some(10), None]);
    }
}

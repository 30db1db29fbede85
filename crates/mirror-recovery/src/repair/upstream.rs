//! Where a replica is repaired from. A follower uses its leader. A leader uses a follower that
//! needs no repair, which also works after the source is lost, and otherwise the source.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tarn_log::Integrity;
use tarn_metadata::DesiredState;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_source::seam::{PartitionAssignment, SourceLog};
use tarn_replica::{MirrorGuard, Partition};
use tarn_types::NodeId;
use tarn_wire::messages::{ReadReplicaRequest, ReadReplicaResponse};

use super::Repairs;
use super::error::RepairError;

pub(super) enum Upstream {
    Replica(Peer),
    /// Connects at the first read.
    Source(PartitionAssignment, Option<Box<dyn SourceLog>>),
}

/// Another replica, which needs no repair and has the local log's last record.
pub(super) struct Peer {
    pub(super) node: NodeId,
    request: ReadReplicaRequest,
    /// Its latest response, without the records.
    pub(super) state: ReadReplicaResponse,
}

impl Peer {
    /// `None` if the replica needs repair itself.
    async fn open(
        repairs: &Repairs,
        local: &Partition,
        node: NodeId,
    ) -> Result<Option<Peer>, RepairError> {
        // A follower has the leader's log up to the high watermark only.
        let end = match local.is_leader() {
            true => local.high_watermark(),
            false => local.log().log_end_offset(),
        };
        let request = ReadReplicaRequest {
            topic_id: local.topic_id(),
            partition: local.index(),
            current_leader_epoch: local.leader_epoch().0,
            epoch_offset: end - 1,
            ..Default::default()
        };
        let state = repairs.broker.call(node, &request).await;
        let state = state.map_err(|reason| RepairError::Peer(node, reason))?;
        if Integrity::from(state.integrity) == Integrity::Suspect {
            return Ok(None);
        }
        let epoch = local.log().epoch_for_offset(end - 1);
        if state.log_end_offset < end || epoch.is_some_and(|it| it.0 != state.epoch_at_offset) {
            return Err(RepairError::Replica(node));
        }
        Ok(Some(Peer {
            node,
            request,
            state,
        }))
    }

    async fn read(&mut self, repairs: &Repairs, offset: i64) -> Result<Bytes, RepairError> {
        self.request.fetch_offset = offset;
        let state = repairs.broker.call(self.node, &self.request).await;
        let state = state.map_err(|reason| RepairError::Peer(self.node, reason))?;
        if (state.generation, state.integrity) != (self.state.generation, self.state.integrity) {
            return Err(RepairError::Changed);
        }
        self.state = state;
        Ok(std::mem::take(&mut self.state.batches))
    }
}

impl Upstream {
    /// `None` if nothing better than the local log exists: it leads a writable partition, and every
    /// other replica needs repair too.
    pub(super) async fn choose(
        repairs: &Repairs,
        local: &Partition,
    ) -> Result<Option<Upstream>, RepairError> {
        if !local.is_leader() {
            let assignment = local.assignment();
            if !repairs.broker.settings.enabled {
                return Err(RepairError::MirroringDisabled);
            }
            if !assignment.isr.contains(&repairs.broker.id()) {
                return Err(RepairError::NotCaughtUp);
            }
            let leader = Peer::open(repairs, local, assignment.leader).await?;
            let leader = leader.ok_or(RepairError::Replica(assignment.leader))?;
            return Ok(Some(Upstream::Replica(leader)));
        }
        let mut unavailable = None;
        for follower in local
            .followers()
            .iter()
            .filter(|_| repairs.broker.settings.enabled)
        {
            // The log end is unknown until the follower has applied the leader's last truncation.
            let peer = match follower.in_sync && follower.log_end >= 0 {
                true => Peer::open(repairs, local, follower.id).await,
                false => Err(RepairError::Replica(follower.id)),
            };
            match peer {
                Ok(Some(peer)) => return Ok(Some(Upstream::Replica(peer))),
                Ok(None) => {}
                Err(error) => unavailable = Some(error),
            }
        }
        if local.guard() == MirrorGuard::Writable {
            return unavailable.map_or(Ok(None), Err);
        }
        let member = local
            .membership()
            .filter(|it| it.desired == DesiredState::Mirroring);
        let (member, partition) = member
            .zip(mirror_partition(local))
            .ok_or(RepairError::NotCaughtUp)?;
        let assignment = PartitionAssignment {
            partition,
            source_topic_id: Some(member.source_topic_id).filter(|id| !id.is_zero()),
            leader_epoch: local.leader_epoch(),
        };
        Ok(Some(Upstream::Source(assignment, None)))
    }

    /// The integrity of a log that equals this one.
    pub(super) fn integrity(&self) -> Integrity {
        match self {
            Upstream::Replica(peer) => peer.state.integrity.into(),
            Upstream::Source(..) => Integrity::Repaired,
        }
    }

    pub(super) fn name(&self) -> String {
        match self {
            Upstream::Replica(peer) => format!("broker {}", peer.node),
            Upstream::Source(..) => "the source".into(),
        }
    }

    /// The batches from the first of `offsets` on. The caller goes on to read the others.
    pub(super) async fn read(
        &mut self,
        repairs: &Repairs,
        offsets: Range<i64>,
    ) -> Result<Bytes, RepairError> {
        // Reading ahead would exceed a throttle.
        let read_ahead_to = self
            .throttle_time(repairs, 0)
            .is_none()
            .then_some(offsets.end);
        let (assignment, log) = match self {
            Upstream::Replica(peer) => return peer.read(repairs, offsets.start).await,
            Upstream::Source(assignment, log) => (assignment, log),
        };
        let log = match log {
            Some(log) => log,
            None => log.insert(repairs.data.source_log(assignment.clone()).await?),
        };
        Ok(log.read(offsets.start, read_ahead_to).await?)
    }

    /// How long reading `bytes` must take under the mirror's current throttle.
    pub(super) fn throttle_time(&self, repairs: &Repairs, bytes: usize) -> Option<Duration> {
        let Upstream::Source(assignment, _) = self else {
            return None;
        };
        let rate = repairs
            .data
            .progress(&assignment.partition)?
            .throttle?
            .bytes_per_second;
        Some(Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64))
    }
}

/// Fails while an in-sync follower needs repair.
pub(super) async fn check_followers(
    repairs: &Repairs,
    local: &Partition,
) -> Result<(), RepairError> {
    for follower in local.followers() {
        if follower.in_sync && repairs.broker.settings.enabled {
            let peer = Peer::open(repairs, local, follower.id).await?;
            peer.ok_or(RepairError::Replica(follower.id))?;
        }
    }
    Ok(())
}

/// `None` if the partition is in no mirror.
pub(super) fn mirror_partition(local: &Partition) -> Option<MirrorPartition> {
    Some(MirrorPartition {
        mirror: local.membership()?.mirror.clone(),
        topic: local.topic().clone(),
        topic_id: local.topic_id(),
        partition: local.index(),
    })
}

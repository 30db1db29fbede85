//! The last step of a preparation: followers that have not confirmed the prepared log are recorded
//! as stale ([`tarn_metadata::StaleReplicas`]), so that mirroring need not wait for them.
//!
//! This also applies when the leader truncated nothing: an offline replica may have uncommitted
//! records in a leader epoch that the source uses too.

use tarn_metadata::{Image, Record};
use tarn_replica::Partition;
use tarn_types::{LeaderEpoch, NodeId, TopicIdPartition};

use crate::broker::Broker;
use crate::durable;
use crate::error::MirrorError;

/// Followers whose logs may extend beyond the leader's.
struct Unconfirmed {
    key: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    log_end: i64,
    replicas: Vec<NodeId>,
}

/// Resolves when the leader may append mirrored records. Retry on an error.
pub(super) async fn record(broker: &Broker, partition: &Partition) -> Result<(), String> {
    let (leader_epoch, log_end) = (partition.leader_epoch(), partition.log().log_end_offset());
    let mut followers = partition.followers();
    partition.check_leader().map_err(|e| e.to_string())?;
    followers.retain(|it| !(0..=log_end).contains(&it.log_end));
    if followers.is_empty() {
        return Ok(());
    }
    let unconfirmed = Unconfirmed {
        key: TopicIdPartition::new(partition.topic_id(), partition.index()),
        leader_epoch,
        log_end,
        replicas: followers.iter().map(|it| it.id).collect(),
    };
    let decided = broker.decide_records(durable::MARK_STALE, move |image| unconfirmed.plan(image));
    decided.await.map_err(|e| e.to_string())?;
    let committed = broker.image().offset();
    let mut progress = broker.replicas.progress();
    let applied = progress.wait_for(|it| it.in_force >= committed).await;
    applied.map(drop).map_err(|e| e.to_string())
}

impl Unconfirmed {
    fn plan(&self, image: &Image) -> Result<Vec<Record>, MirrorError> {
        let TopicIdPartition {
            topic_id,
            partition: index,
        } = self.key;
        let partition = image
            .partition_by_id(&topic_id, index)
            .filter(|it| it.leader_epoch == self.leader_epoch)
            .ok_or_else(|| MirrorError::InvalidStates("the leader epoch changed".into()))?;
        if let Some(id) = partition.electable().find(|id| self.replicas.contains(id)) {
            return Err(MirrorError::InvalidStates(format!(
                "waiting for broker {id}, which is eligible to lead, to truncate to offset {}",
                self.log_end
            )));
        }
        let mut mirror = partition.mirror.clone();
        mirror.add_stale(&self.replicas, self.log_end);
        Ok(vec![mirror.to_record(topic_id, index).into()])
    }
}

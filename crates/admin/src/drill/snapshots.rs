//! The steps that make drill topics: replicas close their segments, leaders choose the ends,
//! replicas take snapshots, the controller creates the topics. Not here: undoing them (`drill.rs`).

use std::collections::{BTreeMap, BTreeSet};

use tarn_client::{Bound, MetadataTopics, PartitionKey};
use tarn_mirror_model::drill::{DrillAction, partitions_per_decision};
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::messages::drill_mirror_topics_response::DrillPartitionResult;
use tokio::task::JoinSet;

use super::{Drill, STEP_LIMIT};
use crate::client::{Admin, call_own_on};
use crate::error::AdminError;
use crate::events::Progress;
use crate::phases::Phase;
use crate::retry::retry_for;

/// Partitions in one request to a replica.
const PARTITIONS_PER_REQUEST_MAX: usize = 500;

/// Where the snapshots end, by drill topic and partition.
pub(crate) type Ends = BTreeMap<(Str, i32), i64>;

/// Checks that the replicas of each partition agree on its end, and sums up their snapshots.
pub(crate) fn agreed_ends(
    prefix: &str,
    snapshots: impl IntoIterator<Item = DrillPartitionResult>,
) -> Result<(Ends, Phase), AdminError> {
    let (mut ends, mut linked_bytes, mut copied_bytes, mut aborted) = (Ends::new(), 0, 0, 0);
    for taken in snapshots {
        let (topic, index) = (taken.topic_name, taken.partition_index);
        linked_bytes += taken.linked_bytes;
        copied_bytes += taken.copied_bytes;
        match ends.insert((format!("{prefix}{topic}").into(), index), taken.end_offset) {
            None => aborted += taken.aborted_transactions,
            Some(end) if end == taken.end_offset => {}
            Some(_) => {
                let text = format!("The replicas of {topic}-{index} differ in open transactions");
                return Err(AdminError::Failed(text));
            }
        }
    }
    let phase = Phase::Snapshot {
        partitions: ends.len(),
        linked_bytes,
        copied_bytes,
        aborted_transactions: aborted,
    };
    Ok((ends, phase))
}

impl Drill<'_> {
    /// Ends when every drill partition serves all of its snapshot.
    pub(super) async fn make_topics(&self, topics: &BTreeSet<Str>) -> Result<(), AdminError> {
        let mut partitions = self.admin.locate(topics).await?;
        self.at_replicas(DrillAction::CloseSegments, &partitions)
            .await?;
        partitions.iter_mut().for_each(|it| it.replicas.truncate(1));
        let chosen = self
            .at_replicas(DrillAction::ChooseEnds, &partitions)
            .await?;
        let chosen = chosen.into_iter().map(|it| DrillPartition {
            topic_name: it.topic_name,
            partition_index: it.partition_index,
            end_offset: it.end_offset,
            last_epoch: it.last_epoch,
            replicas: it.replicas,
            offset_gap: it.offset_gap,
            ..Default::default()
        });
        partitions = chosen.collect();
        partitions.sort_by(|a, b| a.topic_name.cmp(&b.topic_name));
        let ends = self.take_snapshots(&partitions).await?;
        let mut by_topic = partitions
            .chunk_by(|a, b| a.topic_name == b.topic_name)
            .peekable();
        let mut part = Vec::new();
        while let Some(topic) = by_topic.next() {
            part.extend_from_slice(topic);
            if part.len() >= partitions_per_decision(partitions.len()) || by_topic.peek().is_none()
            {
                let request = self.request(DrillAction::Create, std::mem::take(&mut part));
                self.admin.call_own(&request).await?;
            }
        }
        self.admin.await_served(ends).await
    }

    async fn take_snapshots(&self, partitions: &[DrillPartition]) -> Result<Ends, AdminError> {
        let taken = self.at_replicas(DrillAction::Snapshot, partitions).await?;
        let (ends, phase) = agreed_ends(self.prefix, taken)?;
        self.report(phase);
        Ok(ends)
    }

    /// Has every replica of each partition run `step`.
    async fn at_replicas(
        &self,
        step: DrillAction,
        partitions: &[DrillPartition],
    ) -> Result<Vec<DrillPartitionResult>, AdminError> {
        let mut by_broker: BTreeMap<i32, Vec<DrillPartition>> = BTreeMap::new();
        for partition in partitions {
            for broker in &partition.replicas {
                by_broker
                    .entry(*broker)
                    .or_default()
                    .push(partition.clone());
            }
        }
        let total: usize = by_broker.values().map(Vec::len).sum();
        let (progress, mut results) = (self.admin.events.progress("replicas"), Vec::new());
        while !by_broker.is_empty() {
            progress.of(total as u64).set(results.len() as u64);
            let mut asked = JoinSet::new();
            for (&broker, left) in &by_broker {
                let part = left.iter().take(PARTITIONS_PER_REQUEST_MAX).cloned();
                let request = self.request(step, part.collect());
                let handle = self.admin.cluster.broker(NodeId(broker)).await?;
                asked.spawn(async move { (broker, call_own_on(&handle, &request).await) });
            }
            for (broker, response) in asked.join_all().await {
                let (done, left) = (response?.partitions, by_broker.entry(broker).or_default());
                if !(1..=left.len()).contains(&done.len()) {
                    return Err(AdminError::Failed(format!(
                        "Broker {broker} omitted partitions"
                    )));
                }
                left.drain(..done.len());
                results.extend(done);
            }
            by_broker.retain(|_, left| !left.is_empty());
        }
        Ok(results)
    }
}

impl Admin {
    /// The partitions of topics with their in-sync replicas, the leader first.
    async fn locate(&self, topics: &BTreeSet<Str>) -> Result<Vec<DrillPartition>, AdminError> {
        let names = MetadataTopics::Names(topics.iter().cloned().collect());
        let metadata = self.cluster.metadata(&names).await;
        let mut partitions = Vec::new();
        for topic in metadata?.topics {
            let name = topic.name.unwrap_or_default();
            if topic.error_code != 0 || topic.partitions.iter().any(|it| it.leader_id < 0) {
                let text =
                    format!("Topic {name} does not exist, has no leader, or is not authorized");
                return Err(AdminError::Failed(text));
            }
            for mut partition in topic.partitions {
                partition
                    .isr_nodes
                    .sort_by_key(|id| *id != partition.leader_id);
                partitions.push(DrillPartition {
                    topic_name: name.clone(),
                    partition_index: partition.partition_index,
                    replicas: partition.isr_nodes,
                    ..Default::default()
                });
            }
        }
        Ok(partitions)
    }

    /// Waits until the leader of each partition serves it up to its end.
    pub(crate) async fn await_served(&self, ends: Ends) -> Result<(), AdminError> {
        let progress = self.events.progress("partitions served");
        retry_for(STEP_LIMIT, || self.check_served(ends.clone(), &progress)).await
    }

    async fn check_served(&self, mut ends: Ends, progress: &Progress) -> Result<(), AdminError> {
        let (total, topics) = (ends.len(), ends.keys().map(|it| it.0.clone()).collect());
        let mut by_leader: BTreeMap<NodeId, Vec<PartitionKey>> = BTreeMap::new();
        for partition in self.locate(&topics).await? {
            let leader = partition
                .replicas
                .first()
                .copied()
                .map_or(NodeId::NONE, NodeId);
            let key = (partition.topic_name, partition.partition_index);
            by_leader.entry(leader).or_default().push(key);
        }
        for (leader, keys) in by_leader {
            let broker = self.cluster.broker(leader).await?;
            let served = broker.list_offsets(&keys, Bound::HighWatermark).await?;
            ends.retain(|key, end| !matches!(served.get(key), Some(Ok(offset)) if *offset >= *end));
        }
        progress.of(total as u64).set((total - ends.len()) as u64);
        ends.pop_first().map_or(Ok(()), |((topic, index), end)| {
            Err(AdminError::Failed(format!(
                "{topic}-{index} is not served up to offset {end}"
            )))
        })
    }
}

//! Asks partition leaders for their end offsets, from which the lag of a share group follows.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tarn_replica::LATEST_TIMESTAMP;
use tarn_types::{LeaderEpoch, NodeId, TopicPartition};
use tarn_wire::ErrorCode;
use tarn_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use tarn_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::client::StateClient;

const LIST_OFFSETS_VERSION: i16 = 6;

type Ends = Vec<(TopicPartition, Result<i64, ErrorCode>)>;

impl StateClient {
    /// The end offset of each partition. Partitions whose leader is unknown or unreachable are
    /// missing from the result.
    pub async fn end_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> BTreeMap<TopicPartition, Result<i64, ErrorCode>> {
        let image = self.0.replicas.image();
        let mut nodes: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for it in partitions {
            let partition = image.partition(&it.topic, it.partition);
            if let Some(leader) = partition.and_then(|it| it.leader.known()) {
                nodes.entry(leader).or_default().push(it);
            }
        }
        let asks = nodes.into_iter();
        let asks = asks.map(|(node, partitions)| self.clone().ask_leader(node, partitions));
        join_all(asks).await.into_iter().flatten().collect()
    }

    /// Asks as a replica, which needs no permission on the topics.
    async fn ask_leader(self, node: NodeId, partitions: Vec<TopicPartition>) -> Ends {
        let replicas = &self.0.replicas;
        if node == replicas.node_id() {
            let end = |it: TopicPartition| {
                let partition = replicas.partition(&it.topic, it.partition);
                let end = partition
                    .and_then(|it| it.bound_for_replica(LATEST_TIMESTAMP, LeaderEpoch::NONE));
                (it, end.map(|it| it.offset).map_err(|error| error.code()))
            };
            return partitions.into_iter().map(end).collect();
        }
        let partition = |it: &TopicPartition| ListOffsetsPartition {
            partition_index: it.partition,
            timestamp: LATEST_TIMESTAMP,
            ..Default::default()
        };
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
        let topics = topics.map(|it| ListOffsetsTopic {
            name: it[0].topic.clone(),
            partitions: it.iter().map(partition).collect(),
            ..Default::default()
        });
        let request = ListOffsetsRequest {
            replica_id: replicas.node_id().0,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.0.peers.exchange(node, &request, LIST_OFFSETS_VERSION);
        let response: ListOffsetsResponse = response.await.unwrap_or_default();
        let mut ends = Vec::new();
        for topic in &response.topics {
            ends.extend(topic.partitions.iter().map(|it| {
                let code = ErrorCode(it.error_code);
                let end = code.is_none().then_some(it.offset).ok_or(code);
                (TopicPartition::new(&topic.name, it.partition_index), end)
            }));
        }
        ends
    }
}

//! The open transactions of a partition, and what their coordinators say about them.

use tarn_wire::messages::describe_producers_request::TopicRequest;
use tarn_wire::messages::describe_producers_response::ProducerState;
use tarn_wire::messages::list_transactions_response::TransactionState;
use tarn_wire::messages::{DescribeProducersRequest, ListTransactionsRequest};

use super::{Brokers, Key, Result, label};

/// What to do about an open transaction that blocks a salvage or a failback.
pub const OPEN_TRANSACTION_REMEDY: &str = "\
The source aborts the transaction of a stopped producer after its transaction.timeout.ms.
Do not abort a transaction that stays open: it may be committed in its other partitions. To find
its outcome and complete it: tarn topic transactions TOPIC -b SOURCE [--command-config FILE]";

impl Brokers {
    /// The producers that have an open transaction, the oldest first.
    pub async fn open_producers(&self, key: &Key) -> Result<Vec<ProducerState>> {
        let request = DescribeProducersRequest {
            topics: vec![TopicRequest {
                name: key.0.clone(),
                partition_indexes: vec![key.1],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self
            .cluster
            .call_broker(self.leader(key)?, &request)
            .await?;
        let mut partitions = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let partition = partitions.next().ok_or_else(|| self.omitted(key))?;
        let what = || format!("describe the producers of {}", label(key));
        self.check(partition.error_code, partition.error_message.as_ref(), what)?;
        let mut producers = partition.active_producers;
        producers.retain(|producer| producer.current_txn_start_offset >= 0);
        producers.sort_by_key(|producer| producer.current_txn_start_offset);
        Ok(producers)
    }

    /// Whether a partition that has a leader has a transactional producer.
    pub(crate) async fn has_transactional_producer(&self) -> Result<bool> {
        let mut keys = Vec::new();
        for (name, topic) in self.topics().await? {
            keys.extend((0..topic.partitions).map(|index| (name.clone(), index)));
        }
        keys.retain(|key| self.leader(key).is_ok());
        for (leader, keys) in self.by_leader(keys, |key| key)? {
            let topic = |keys: &[Key]| TopicRequest {
                name: keys[0].0.clone(),
                partition_indexes: keys.iter().map(|key| key.1).collect(),
                ..Default::default()
            };
            let request = DescribeProducersRequest {
                topics: keys.chunk_by(|a, b| a.0 == b.0).map(topic).collect(),
                ..Default::default()
            };
            let response = self.cluster.call_broker(leader, &request).await?;
            for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
                self.check(partition.error_code, None, || "describe producers".into())?;
                let mut producers = partition.active_producers.iter();
                if producers.any(|it| it.coordinator_epoch >= 0 || it.current_txn_start_offset >= 0)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// `None` if the transactional id has expired, may not be described, or has no coordinator.
    pub async fn transaction_of(&self, producer_id: i64) -> Result<Option<TransactionState>> {
        let request = ListTransactionsRequest {
            producer_id_filters: vec![producer_id],
            ..Default::default()
        };
        for node in self.cluster.view().brokers.into_keys() {
            let mut response = self.cluster.call_broker(node, &request).await?;
            self.check(response.error_code, None, || "list transactions".into())?;
            if let Some(state) = response.transaction_states.pop() {
                return Ok(Some(state));
            }
        }
        Ok(None)
    }
}

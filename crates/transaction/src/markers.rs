//! Finishes a prepared transaction: sends its markers until every partition has one, then stores
//! its completion. Each transaction and each leader is retried on its own, until the shard is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_coordinator::CoordinatorError;
use tarn_metadata::Image;
use tarn_types::{NodeId, TopicPartition};
use tarn_wire::ErrorCode;
use tarn_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use tarn_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::task::JoinSet;

use crate::coordinator::TransactionCoordinator;
use crate::producer_api::is_mirroring;
use crate::records::{BUMPING_VERSION, by_topic};
use crate::shard::{Prepared, TransactionShard};
use crate::write_markers::EPOCH_OF_SOURCE;

const WRITE_MARKERS_VERSION: i16 = 2;
/// From this attempt on, failures are logged at each power of two.
const ATTEMPTS_BEFORE_WARNING: u32 = 16;

/// 10 ms, doubled up to a second.
fn backoff(attempt: u32) -> Duration {
    Duration::from_millis((10 << attempt.min(7)).min(1_000))
}

/// Whether a partition needs no further marker after this answer. Every other error is retried.
fn is_settled(code: ErrorCode, topic: &str, image: &Image) -> bool {
    match code {
        ErrorCode::NONE => true,
        // The producer has a later epoch there, so an earlier marker ended this transaction.
        ErrorCode::INVALID_PRODUCER_EPOCH => true,
        // The log now follows a source. A truncation, the source's marker or the next failover ends
        // the transaction. The leader's word alone could be that of a deposed one.
        ErrorCode::POLICY_VIOLATION => is_mirroring(image, topic),
        _ => false,
    }
}

fn request(prepared: &Prepared, partitions: &BTreeSet<TopicPartition>) -> WriteTxnMarkersRequest {
    let marker = prepared.marker;
    let topics = by_topic(partitions).map(|(name, partition_indexes)| WritableTxnMarkerTopic {
        name,
        partition_indexes,
        ..Default::default()
    });
    WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: marker.producer.id,
            producer_epoch: marker.producer.epoch,
            transaction_result: marker.committed,
            topics: topics.collect(),
            coordinator_epoch: match prepared.is_adopted {
                true => EPOCH_OF_SOURCE,
                false => marker.coordinator_epoch,
            },
            transaction_version: if marker.bumps_epoch {
                BUMPING_VERSION
            } else {
                0
            },
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// The partitions of one leader that still need their marker.
struct Delivery {
    leader: NodeId,
    partitions: BTreeSet<TopicPartition>,
    attempt: u32,
}

impl TransactionCoordinator {
    pub(crate) async fn finish(self: Arc<Self>, prepared: Prepared) {
        let prepared = Arc::new(prepared);
        let work = async {
            self.deliver_all(&prepared).await;
            self.complete(&prepared).await;
        };
        prepared.shard_lost.run_until_cancelled(work).await;
    }

    pub(crate) async fn deliver_all(self: &Arc<Self>, prepared: &Arc<Prepared>) {
        let mut deliveries = JoinSet::new();
        let (mut due, mut attempt) = (BTreeSet::from_iter(prepared.partitions.clone()), 0);
        loop {
            for (leader, partitions) in self.by_leader(due) {
                let delivery = Delivery {
                    leader,
                    partitions,
                    attempt,
                };
                deliveries.spawn(self.clone().deliver(prepared.clone(), delivery));
            }
            (due, attempt) = match deliveries.join_next().await {
                None => return,
                Some(Ok(left)) => (left.partitions, left.attempt.saturating_add(1)),
                // Which partitions it had is unknown, so the transaction must not complete.
                Some(Err(_)) => return std::future::pending().await,
            };
        }
    }

    /// Leaves out deleted partitions. They existed in an earlier image, when they were added.
    fn by_leader(
        &self,
        partitions: BTreeSet<TopicPartition>,
    ) -> BTreeMap<NodeId, BTreeSet<TopicPartition>> {
        let (image, mut leaders) = (self.image(), BTreeMap::<_, BTreeSet<_>>::new());
        for it in partitions {
            if let Some(partition) = image.partition(&it.topic, it.partition) {
                leaders.entry(partition.leader).or_default().insert(it);
            }
        }
        leaders
    }

    /// One attempt. If partitions are left, returns after the backoff.
    async fn deliver(self: Arc<Self>, prepared: Arc<Prepared>, mut delivery: Delivery) -> Delivery {
        let Delivery {
            leader, attempt, ..
        } = delivery;
        let request = request(&prepared, &delivery.partitions);
        let response: Result<WriteTxnMarkersResponse, _> =
            match leader == self.parts.replicas.node_id() {
                true => Ok(self.write_markers(&request).await),
                false => {
                    self.parts
                        .peers
                        .exchange(leader, &request, WRITE_MARKERS_VERSION)
                        .await
                }
            };
        let (image, mut last_code) = (self.image(), ErrorCode::NONE);
        for topic in response
            .iter()
            .flat_map(|it| &it.markers)
            .flat_map(|it| &it.topics)
        {
            for result in &topic.partitions {
                let code = ErrorCode(result.error_code);
                if is_settled(code, &topic.name, &image) {
                    delivery
                        .partitions
                        .remove(&TopicPartition::new(&topic.name, result.partition_index));
                } else {
                    last_code = code;
                }
            }
        }
        if let Some(partition) = delivery.partitions.first() {
            self.stats
                .marker_retries
                .add(delivery.partitions.len() as u64);
            if attempt >= ATTEMPTS_BEFORE_WARNING && attempt.is_power_of_two() {
                let error = response.map_or_else(|it| it.to_string(), |_| last_code.to_string());
                tracing::warn!(
                    transactional_id = ?prepared.id, topic = %partition.topic,
                    partition = partition.partition, %leader, attempt, %error,
                    "cannot write a transaction marker; retrying"
                );
            }
            tokio::time::sleep(backoff(attempt)).await;
        }
        delivery
    }

    async fn complete(self: &Arc<Self>, prepared: &Arc<Prepared>) {
        let mut attempt = 0;
        loop {
            let (this, done) = (self.clone(), prepared.clone());
            let decide = move |shard: &mut TransactionShard, now_ms: i64| {
                let record = shard.complete(&done, now_ms);
                if record.is_some() {
                    let stats = &this.stats;
                    let counter = if done.marker.committed {
                        &stats.committed
                    } else {
                        &stats.aborted
                    };
                    counter.add(1);
                    // Before it is durable, so that the next transaction can share the sync.
                    this.completion(&done.id).notify_waiters();
                }
                tarn_coordinator::Outcome {
                    records: Vec::from_iter(record),
                    after: None,
                }
            };
            // Once it is queued, it either takes effect or the shard is lost. It must not run
            // twice: it would complete the next transaction.
            match self.runtime.submit(prepared.state_partition, decide) {
                Err(CoordinatorError::Overloaded { .. }) => {
                    tokio::time::sleep(backoff(attempt)).await
                }
                _ => return,
            }
            attempt = attempt.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_unexpected_error_gives_a_marker_up() {
        let settled = (-1..200).filter(|code| is_settled(ErrorCode(*code), "t", &Image::default()));
        assert_eq!(settled.collect::<Vec<_>>(), [0, 47]);
        assert_eq!(backoff(u32::MAX), Duration::from_secs(1));
    }
}

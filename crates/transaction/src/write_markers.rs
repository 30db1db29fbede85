//! WriteTxnMarkers: a partition leader appends the markers of a coordinator or of an operator.

use std::time::Duration;

use tarn_coordinator::CoordinatorError;
use tarn_metadata::DesiredState;
use tarn_replica::{Marker, Producer, ReplicaError};
use tarn_types::{BoxFuture, topics};
use tarn_wire::ErrorCode;
use tarn_wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use tarn_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::coordinator::TransactionCoordinator;
use crate::records::BUMPING_VERSION;

/// Below the coordinator's request timeout, so that one slow partition does not cost it the
/// connection that all its markers share.
const REPLICATION_WAIT_MAX: Duration = Duration::from_secs(2);

/// As the coordinator epoch of a marker, it stands for the one that the partition has last seen for
/// the producer. The epochs of this cluster do not compare with those of a mirror's source.
pub(crate) const EPOCH_OF_SOURCE: i32 = i32::MIN;

type Replicated = BoxFuture<'static, Result<(), ErrorCode>>;

/// The response with these codes, in the order of the request's partitions.
pub fn marker_results(
    request: &WriteTxnMarkersRequest,
    mut codes: impl Iterator<Item = ErrorCode>,
) -> WriteTxnMarkersResponse {
    let mut response = WriteTxnMarkersResponse::default();
    for marker in &request.markers {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().zip(&mut codes);
            let partitions = partitions.map(|(&index, code)| WritableTxnMarkerPartitionResult {
                partition_index: index,
                error_code: code.0,
                ..Default::default()
            });
            WritableTxnMarkerTopicResult {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        response.markers.push(WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics.collect(),
            ..Default::default()
        });
    }
    response
}

impl TransactionCoordinator {
    /// WriteTxnMarkers. A marker succeeds once all in-sync replicas have it.
    pub async fn write_markers(&self, request: &WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
        let deadline = Instant::now() + REPLICATION_WAIT_MAX;
        let (mut codes, mut waits) = (Vec::new(), JoinSet::new());
        for entry in &request.markers {
            let marker = Marker {
                producer: Producer {
                    id: entry.producer_id,
                    epoch: entry.producer_epoch,
                },
                committed: entry.transaction_result,
                coordinator_epoch: entry.coordinator_epoch,
                bumps_epoch: entry.transaction_version >= BUMPING_VERSION,
            };
            for topic in &entry.topics {
                for &index in &topic.partition_indexes {
                    let at = codes.len();
                    codes.push(match self.append_marker(&topic.name, index, marker) {
                        Ok(Some(replicated)) => {
                            waits.spawn(async move { (at, replicated.await) });
                            ErrorCode::REQUEST_TIMED_OUT
                        }
                        Ok(None) => ErrorCode::NONE,
                        Err(code) => code,
                    });
                }
            }
        }
        while let Ok(Some(done)) = timeout_at(deadline, waits.join_next()).await {
            if let Ok((at, result)) = done {
                codes[at] = result.err().unwrap_or(ErrorCode::NONE);
            }
        }
        marker_results(request, codes.into_iter())
    }

    /// Returns what remains to be waited for.
    fn append_marker(
        &self,
        topic: &str,
        index: i32,
        mut marker: Marker,
    ) -> Result<Option<Replicated>, ErrorCode> {
        if marker.producer.id < 0 || marker.producer.epoch < 0 {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let partition = self
            .parts
            .replicas
            .partition(topic, index)
            .map_err(|it| it.code())?;
        let in_sync = partition
            .check_leader()
            .and_then(|()| partition.check_in_sync());
        in_sync.map_err(|error| error.code())?;
        if topic == topics::CONSUMER_OFFSETS {
            let groups = self.parts.groups.clone();
            return Ok(Some(Box::pin(async move {
                groups
                    .write_marker(index, marker)
                    .await
                    .map_err(|error| match error {
                        CoordinatorError::Rejected(code) => code,
                        _ => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                    })
            })));
        }
        if topics::is_internal(topic) {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        if marker.coordinator_epoch == EPOCH_OF_SOURCE {
            let mut producers = partition.log().active_producers().into_iter();
            let known = producers.find(|it| it.producer_id == marker.producer.id);
            marker.coordinator_epoch = known.map_or(0, |it| it.coordinator_epoch.max(0));
        }
        let is_failing_over = || {
            partition
                .membership()
                .is_some_and(|it| it.desired == DesiredState::Stopped)
        };
        let info = match partition.append_marker(None, &marker, (self.parts.clock)()) {
            Ok(info) => info,
            Err(ReplicaError::ReadOnly { .. }) if is_failing_over() => {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            Err(error) => return Err(error.code()),
        };
        let Some(wait) = partition.begin_wait(info.last_offset + 1, -1) else {
            return Ok(None);
        };
        Ok(Some(Box::pin(async move {
            wait.await.map_err(|error| error.code())
        })))
    }
}

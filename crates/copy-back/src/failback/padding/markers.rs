//! Sends abort markers to Kafka, and reads them from its batches.
//!
//! The copier stores the number of a new attempt, sends one request to each leader, and reads the
//! markers back. A kill leaves any number of the markers in the log, and others can arrive later. A
//! marker cannot be removed, so `slots.rs` makes Kafka reject a second marker for one offset.

use std::collections::BTreeMap;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_mirror_model::task::join_all;
use tarn_records::{RecordsError, parse_control_record};
use tarn_types::NodeId;
use tarn_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use tarn_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tarn_wire::{ErrorCode, Str};

use crate::copy::batches::Batch;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::padding::slots::{Marker, Slots};

/// The transaction marker of a control batch, unless compaction has removed it.
pub(crate) fn marker_of(batch: &Batch) -> std::result::Result<Option<Marker>, RecordsError> {
    let Some(record) = batch.records()?.next() else {
        return Ok(None);
    };
    let marker = parse_control_record(&record?)?.end_txn_marker()?;
    Ok(marker.map(|marker| Marker {
        producer_id: batch.header.producer_id,
        producer_epoch: batch.header.producer_epoch,
        coordinator_epoch: marker.coordinator_epoch,
    }))
}

/// Does not retry. Kafka reports one result for all markers of a producer, so only its log
/// shows which of them it has appended.
pub(crate) async fn write_markers(
    kafka: &Brokers,
    markers: BTreeMap<Key, Vec<Marker>>,
) -> Result<()> {
    let mut requests = Vec::new();
    for (leader, markers) in kafka.by_leader(markers, |(key, _)| key)? {
        requests.push(write_markers_at(kafka, leader, request(&markers)));
    }
    join_all(requests).await.into_iter().collect()
}

async fn write_markers_at(
    kafka: &Brokers,
    leader: NodeId,
    request: WriteTxnMarkersRequest,
) -> Result<()> {
    let broker = kafka.cluster.broker(leader).await?;
    for (key, code) in results(broker.call(&request).await?) {
        let result = kafka.check(code.0, None, || format!("pad {}", label(&key)));
        match code {
            // The markers of another attempt have arrived first.
            ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::TRANSACTION_COORDINATOR_FENCED => {
                result.map_err(AdminError::into_retriable)?;
            }
            _ => result?,
        }
    }
    Ok(())
}

/// Fails unless Kafka accepts markers from this principal. It sends one for a partition that
/// cannot exist, because the response to an empty request has no error code.
pub(crate) async fn check_markers_allowed(kafka: &Brokers, topic: &Str) -> Result<()> {
    let markers = Slots::default().markers(0, KafkaOffset::default(), 1);
    let request = request(&[((topic.clone(), i32::MAX), markers)]);
    let send = || async { Ok(results(kafka.cluster.call_any(&request).await?)) };
    let reason = match kafka.retrying(send).await.as_deref() {
        Ok([(_, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)]) => return Ok(()),
        Ok([(_, code), ..]) => code.name().to_string(),
        Ok([]) => "its response is empty".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(AdminError::Precondition(format!(
        "Offsets cannot be kept, because Kafka does not accept WriteTxnMarkers: {reason}. The \
         principal needs ALTER on the cluster, or CLUSTER_ACTION before Kafka 3.8. A \
         managed service may not offer this API; then use --keep-offsets=false"
    )))
}

fn request(partitions: &[(Key, Vec<Marker>)]) -> WriteTxnMarkersRequest {
    let mut request = WriteTxnMarkersRequest::default();
    for ((topic, partition), markers) in partitions {
        for marker in markers {
            request.markers.push(WritableTxnMarker {
                producer_id: marker.producer_id,
                producer_epoch: marker.producer_epoch,
                coordinator_epoch: marker.coordinator_epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: topic.clone(),
                    partition_indexes: vec![*partition],
                    ..Default::default()
                }],
                ..Default::default()
            });
        }
    }
    request
}

fn results(response: WriteTxnMarkersResponse) -> Vec<(Key, ErrorCode)> {
    let mut results = Vec::new();
    for topic in response
        .markers
        .into_iter()
        .flat_map(|marker| marker.topics)
    {
        for partition in topic.partitions {
            let key = (topic.name.clone(), partition.partition_index);
            results.push((key, ErrorCode(partition.error_code)));
        }
    }
    results
}

//! DeleteRecords (21): raises log start offsets. Refused on mirror topics: their log start follows
//! the source.

use std::sync::Arc;
use std::time::Duration;

use tarn_controller::ApiError;
use tarn_metadata::Record;
use tarn_types::{TopicIdPartition, topics};
use tarn_wire::messages::delete_records_request::DeleteRecordsPartition;
use tarn_wire::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use tarn_wire::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use tarn_wire::{ErrorCode, Str};

use crate::dispatch::Call;
use crate::node::Node;

pub(crate) async fn handle(
    node: &Arc<Node>,
    call: &Call,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = tokio::time::Instant::now() + timeout.min(FOLLOWERS_WAIT_MAX);
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in &topic.partitions {
            partitions.push(delete(node, call, &topic.name, asked).await);
        }
        for result in &mut partitions {
            wait_for_followers(node, &topic.name, result, deadline).await;
            store_remote_start(node, &topic.name, result).await;
        }
        topics.push(DeleteRecordsTopicResult {
            name: topic.name.clone(),
            partitions,
            ..DeleteRecordsTopicResult::default()
        });
    }
    DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    }
}

/// Longest wait for the local disk.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the other replicas.
const FOLLOWERS_WAIT_MAX: Duration = Duration::from_secs(60);

/// What is told as deleted is deleted on all in-sync replicas.
async fn wait_for_followers(
    node: &Node,
    topic: &Str,
    result: &mut DeleteRecordsPartitionResult,
    deadline: tokio::time::Instant,
) {
    let partition = node.replicas.partition(topic, result.partition_index);
    let Some(partition) = partition.ok().filter(|_| result.error_code == 0) else {
        return;
    };
    let deleted = partition.wait_deleted(result.low_watermark);
    let error = match tokio::time::timeout_at(deadline, deleted).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.code(),
        Err(_) => ErrorCode::REQUEST_TIMED_OUT,
    };
    (result.error_code, result.low_watermark) = (error.0, -1);
}

/// The log start offset of a tiered partition is in the metadata, where the next leader finds it.
async fn store_remote_start(node: &Node, topic: &Str, result: &mut DeleteRecordsPartitionResult) {
    let (image, offset) = (node.controller.image(), result.low_watermark);
    let key = image
        .topic(topic)
        .map(|it| TopicIdPartition::new(it.id, result.partition_index));
    let Some(key) = key.filter(|key| image.raise_tier_start(*key, offset).is_some()) else {
        return;
    };
    let raised = node
        .controller
        .submit("delete remote records", move |image, _| {
            let record = image.raise_tier_start(key, offset).map(Record::from);
            Ok::<_, ApiError>((Vec::from_iter(record), ()))
        });
    if raised.await.is_err() {
        (result.error_code, result.low_watermark) = (ErrorCode::REQUEST_TIMED_OUT.0, -1);
    }
}

async fn delete(
    node: &Arc<Node>,
    call: &Call,
    topic: &Str,
    asked: &DeleteRecordsPartition,
) -> DeleteRecordsPartitionResult {
    let (index, offset) = (asked.partition_index, asked.offset);
    let result = |low_watermark: i64, error: ErrorCode| DeleteRecordsPartitionResult {
        partition_index: index,
        low_watermark,
        error_code: error.0,
        ..DeleteRecordsPartitionResult::default()
    };
    if topics::is_internal(topic) {
        return result(-1, ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let partition = match node.replicas.partition(topic, index) {
        Ok(partition) => partition,
        Err(error) => return result(-1, error.code()),
    };
    // Records acknowledged with `acks=1` stay above the high watermark until they are synced.
    if let Some(visible) = partition.wait_visible()
        && tokio::time::timeout(SYNC_WAIT_MAX, visible).await.is_err()
    {
        return result(-1, ErrorCode::REQUEST_TIMED_OUT);
    }
    // Removing segments touches the disk.
    match tokio::task::spawn_blocking(move || partition.delete_records(offset)).await {
        Ok(Ok(low_watermark)) => result(low_watermark, ErrorCode::NONE),
        Ok(Err(error)) => result(-1, node.code(&error, &call.connection)),
        Err(_) => result(-1, ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

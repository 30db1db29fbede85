//! Reads one source partition for a repair, on a dedicated connection. It never follows a leader
//! change, because each replica of the source is compacted separately.

use std::time::Duration;

use bytes::Bytes;
use tarn_client::Connection;
use tarn_fetch::{fetch_name, push_partition};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::BoxFuture;
use tarn_wire::messages::FetchRequest;
use tarn_wire::messages::fetch_request::FetchPartition;
use tarn_wire::{ErrorCode, VersionRange};

use super::{REMOTE_READ_WAIT_MS, SourceClient, source_error};
use crate::seam::{PartitionAssignment, Source, SourceError, SourceLog, TopicAnswer};

/// Every source supports one of these. The topic id is checked in the metadata.
const VERSIONS: VersionRange = VersionRange::new(4..=12);
const FETCH_BYTES_MAX: i32 = 4 << 20;
const THROTTLE_MS_MAX: i32 = 30_000;

pub(crate) struct SourceReader {
    connection: Connection,
    partition: MirrorPartition,
    leader_epoch: i32,
    fetch_bytes: i32,
}

impl SourceReader {
    pub(crate) async fn open(
        client: &SourceClient,
        assignment: PartitionAssignment,
    ) -> Result<SourceReader, SourceError> {
        let (partition, id) = (assignment.partition, assignment.source_topic_id);
        let topic = match client.topics(vec![partition.topic.clone()]).await?.pop() {
            Some(TopicAnswer::Present(topic)) if id.is_none() || topic.id == id => topic,
            _ => return Err(other("the source does not list the topic")),
        };
        let mut partitions = topic.partitions.iter();
        let found = partitions
            .find(|it| it.partition == partition.partition && it.leader.is_known())
            .ok_or_else(|| other("the partition has no leader at the source"))?;
        let cluster = client.cluster().map_err(other)?;
        // The shared connection checks the cluster id at the leader's address.
        client
            .note_broker(cluster.broker(found.leader).await)
            .map_err(other)?;
        let options = &cluster.options().connection;
        let (client_id, timeout) = (options.client_id.clone(), options.request_timeout);
        let connection = cluster
            .open_dedicated(found.leader, client_id, timeout)
            .await;
        Ok(SourceReader {
            connection: connection.map_err(|e| source_error(&e))?,
            partition,
            leader_epoch: client
                .fencing_epoch(found.leader_epoch.unwrap_or_default())
                .0,
            fetch_bytes: FETCH_BYTES_MAX,
        })
    }

    async fn fetch(&mut self, offset: i64) -> Result<Bytes, SourceError> {
        let mut request = FetchRequest {
            replica_id: -1,
            max_wait_ms: REMOTE_READ_WAIT_MS,
            max_bytes: self.fetch_bytes,
            session_epoch: -1,
            ..Default::default()
        };
        let partition = FetchPartition {
            partition: self.partition.partition,
            current_leader_epoch: self.leader_epoch,
            fetch_offset: offset,
            partition_max_bytes: self.fetch_bytes,
            ..Default::default()
        };
        let name = fetch_name(&self.partition.topic, None, false);
        push_partition(&mut request.topics, name, partition);
        let connection = &mut self.connection;
        let version = connection
            .versions()
            .require::<FetchRequest>(connection.peer(), VERSIONS);
        let version = version.map_err(|e| source_error(&e))?;
        let response = connection.call_at(&request, version).await;
        let response = response.map_err(|e| source_error(&e))?;
        let data = response
            .responses
            .first()
            .and_then(|it| it.partitions.first());
        let code = ErrorCode(data.map_or(response.error_code, |it| it.error_code));
        if code != ErrorCode::NONE {
            return Err(other(format!("the source rejected Fetch: {}", code.name())));
        }
        let batches = data.and_then(|it| it.records.as_ref()?.as_bytes().cloned());
        let batches = batches.unwrap_or_default();
        // A quota withholds a response that is too large.
        self.fetch_bytes = match batches.is_empty() {
            true => (self.fetch_bytes / 8).max(1),
            false => (self.fetch_bytes * 2).min(FETCH_BYTES_MAX),
        };
        if response.throttle_time_ms > 0 {
            let throttle_ms = response.throttle_time_ms.min(THROTTLE_MS_MAX);
            tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
        }
        Ok(batches)
    }
}

impl SourceLog for SourceReader {
    fn read(&mut self, offset: i64) -> BoxFuture<'_, Result<Bytes, SourceError>> {
        Box::pin(self.fetch(offset))
    }
}

fn other(reason: impl ToString) -> SourceError {
    SourceError::Other(reason.to_string())
}

//! Reads one source partition for a repair, on a dedicated connection. It never follows a leader
//! change, because each replica of the source is compacted separately.

use std::time::Duration;

use bytes::Bytes;
use tarn_client::{Connection, FetchOptions, Read};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::BoxFuture;

use super::{REMOTE_READ_WAIT_MS, SourceClient, source_error};
use crate::seam::{PartitionAssignment, Source, SourceError, SourceLog, TopicAnswer};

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
        let key = (self.partition.topic.clone(), self.partition.partition);
        let reads = [Read {
            key: key.clone(),
            offset,
            max_bytes: self.fetch_bytes,
        }];
        let options = FetchOptions {
            max_wait_ms: REMOTE_READ_WAIT_MS,
            leader_epoch: self.leader_epoch,
            ..FetchOptions::new(self.fetch_bytes)
        };
        let response = self.connection.fetch(&reads, options).await;
        let mut response = response.map_err(|e| source_error(&e))?;
        let batches = match response.partitions.remove(&key) {
            Some(result) => result.map(|data| data.records).map_err(|error| error.code),
            None if response.code.is_none() => Ok(Bytes::new()),
            None => Err(response.code),
        };
        let batches =
            batches.map_err(|code| other(format!("the source rejected Fetch: {}", code.name())))?;
        // A quota withholds a response that is too large.
        self.fetch_bytes = match batches.is_empty() {
            true => (self.fetch_bytes / 8).max(1),
            false => (self.fetch_bytes * 2).min(FETCH_BYTES_MAX),
        };
        if response.throttle_ms > 0 {
            let throttle_ms = response.throttle_ms.min(THROTTLE_MS_MAX);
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

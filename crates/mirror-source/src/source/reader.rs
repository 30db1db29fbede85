//! Reads one source partition for a repair, on a dedicated connection and, from a distant broker,
//! in parallel ranges. It never follows a leader change, because each replica of the source is
//! compacted separately.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_client::{
    Connection, FetchSize, IsolationLevel, LogReader, REMOTE_READ_WAIT_MS, ReadError, ReadOutcome,
};
use tarn_fetch::{ConnectionPool, RangeRead, RangeReader};
use tarn_mirror_model::config::SourceSettings;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::{BoxFuture, LeaderEpoch};
use tarn_wire::ErrorCode;
use tarn_wire::messages::ApiVersionsRequest;
use tokio::time::Instant;

use super::{SourceClient, source_error};
use crate::seam::{PartitionAssignment, Source, SourceError, SourceLog, TopicAnswer};

/// A verification or repair of less data is not worth extra connections.
pub const PARALLEL_BYTES_MIN: u64 = 4 << 20;
const FETCH_SIZE: FetchSize = FetchSize::up_to(4 << 20);
/// How often the dedicated connection is used during ranges, so that the source keeps it open.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

pub(crate) struct SourceReader {
    connection: Connection,
    partition: MirrorPartition,
    log: LogReader,
    pool: ConnectionPool,
    ranges: Option<Ranges>,
}

/// A read over the pool.
struct Ranges {
    reader: RangeReader<usize>,
    next_offset: i64,
    /// When the dedicated connection last responded.
    confirmed_at: Instant,
}

impl SourceReader {
    pub(crate) async fn open(
        client: &Arc<SourceClient>,
        settings: &SourceSettings,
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
        let key = (partition.topic.clone(), partition.partition);
        let mut log = LogReader::new(key, IsolationLevel::ReadUncommitted, FETCH_SIZE);
        let leader_epoch = client.fencing_epoch(found.leader_epoch.unwrap_or_default());
        log.leader_epoch = leader_epoch.0;
        Ok(SourceReader {
            connection: connection.map_err(|e| source_error(&e))?,
            partition,
            log,
            pool: client.pool(found.leader, settings),
            ranges: None,
        })
    }

    async fn next(
        &mut self,
        offset: i64,
        read_ahead_to: Option<i64>,
    ) -> Result<Bytes, SourceError> {
        if let Some(mut ranges) = self.ranges.take()
            && ranges.next_offset == offset
            && read_ahead_to.is_some()
            && let Some((_, Ok(chunk))) = ranges.reader.next().await
        {
            if ranges.confirmed_at.elapsed() >= KEEP_ALIVE {
                ranges.confirmed_at = self.confirm().await?;
            }
            ranges.next_offset = chunk.offsets.end;
            self.ranges = Some(ranges);
            return Ok(chunk.records);
        }
        let batches = self.fetch(offset).await?;
        let bytes = batches.len() as u64;
        self.pool.shared_rate.count_other(bytes, Instant::now());
        if let Some(end) = read_ahead_to {
            self.ranges = self.read_ahead(offset, &batches, end).await?;
        }
        Ok(batches)
    }

    /// Starts ranges after `batches`, which were read at `offset`, if much is left below `end`.
    async fn read_ahead(
        &mut self,
        offset: i64,
        batches: &[u8],
        end: i64,
    ) -> Result<Option<Ranges>, SourceError> {
        let whole = tarn_records::batches(batches).map_while(Result::ok);
        let Some(last) = whole.last().map(|batch| batch.header) else {
            return Ok(None);
        };
        let next_offset = last.next_offset();
        let offset_bytes = batches.len() as f64 / next_offset.saturating_sub(offset).max(1) as f64;
        let bytes_left = end.saturating_sub(next_offset) as f64 * offset_bytes;
        if bytes_left < PARALLEL_BYTES_MIN as f64 || !self.pool.open(bytes_left as u64).await {
            return Ok(None);
        }
        let MirrorPartition {
            topic, partition, ..
        } = self.partition.clone();
        let epoch = LeaderEpoch(self.log.leader_epoch);
        let mut read = RangeRead::new(topic, partition, epoch, next_offset..end);
        read.last_epoch = LeaderEpoch(last.leader_epoch);
        let mut reader = RangeReader::new(self.pool.clone());
        reader.options.wait_ms = REMOTE_READ_WAIT_MS;
        reader.add(0, read);
        Ok(Some(Ranges {
            reader,
            next_offset,
            confirmed_at: self.confirm().await?,
        }))
    }

    /// Checks that the broker has not restarted, so that an open pool leads to the same process.
    async fn confirm(&mut self) -> Result<Instant, SourceError> {
        let request = ApiVersionsRequest::default();
        let response = self.connection.call_at(&request, 0).await;
        response.map_err(|e| source_error(&e))?;
        Ok(Instant::now())
    }

    async fn fetch(&mut self, offset: i64) -> Result<Bytes, SourceError> {
        self.pool.shared_rate.admitted().await;
        let result = self.log.read(&mut self.connection, offset).await;
        let code = match result.map_err(|e| source_error(&e))? {
            Ok(ReadOutcome::Batches { fetched, .. }) => return Ok(fetched.records),
            // The repair reports a malformed batch as it does for a replica.
            Err(ReadError::Malformed(_, records)) => return Ok(records),
            // The repair waits for a limited time, and checks meanwhile that it is still needed.
            Ok(ReadOutcome::LogEnd(_) | ReadOutcome::EndGap(_))
            | Err(ReadError::NoBatch { .. }) => return Ok(Bytes::new()),
            Ok(ReadOutcome::DeletedUpTo(_)) | Err(ReadError::BeyondLogEnd) => {
                ErrorCode::OFFSET_OUT_OF_RANGE
            }
            Err(ReadError::RequestRejected(code)) => code,
            Err(ReadError::PartitionRejected(error)) => error.code,
        };
        Err(other(format!("the source rejected Fetch: {}", code.name())))
    }
}

impl SourceLog for SourceReader {
    fn read(
        &mut self,
        offset: i64,
        read_ahead_to: Option<i64>,
    ) -> BoxFuture<'_, Result<Bytes, SourceError>> {
        Box::pin(self.next(offset, read_ahead_to))
    }
}

fn other(reason: impl ToString) -> SourceError {
    SourceError::Other(reason.to_string())
}

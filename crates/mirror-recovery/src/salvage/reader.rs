//! Reads one partition of the source within one leader epoch, so that its log cannot be truncated
//! between two reads.

use std::ops::Range;
use std::time::Duration;

use tarn_client::{
    Bound, ClientError, Cluster, Connection, FetchOptions, FetchResult, FetchSize, Fetched, Handle,
    IsolationLevel, Leader, LogReader, PartitionKey, Read, ReadError, ReadOutcome,
};
use tarn_fetch::ConnectionPool;
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::source::throttled;
use tarn_records::{BatchHeader, BatchView};
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::ErrorCode;
use tarn_wire::messages::ListTransactionsRequest;
use tarn_wire::messages::list_transactions_response::TransactionState;
use tokio::time::timeout;

use super::problem::{Problem, Result};
use super::ranges::Ranges;

/// The first fetch shares its connection with other partitions.
const FETCH_SIZE: FetchSize = FetchSize {
    bytes: 64 << 10,
    growth: 4,
    ..FetchSize::up_to(1 << 20)
};
const COORDINATOR_WAIT: Duration = Duration::from_secs(2);
/// Retries after a response that lacks a batch, because of a quota or remote storage.
const RETRIES_MAX: u32 = 7;

/// The connections to the leader.
struct Connections {
    shared: Handle,
    /// For a long tail: over a distant link, each connection adds throughput.
    dedicated: Option<Connection>,
}

impl Leader for Connections {
    type Error = ClientError;

    async fn fetch_one(
        &mut self,
        read: Read,
        options: FetchOptions,
    ) -> tarn_client::Result<FetchResult> {
        match &mut self.dedicated {
            Some(connection) => connection.fetch(&[read], options).await,
            None => self.shared.fetch(&[read], options).await,
        }
    }

    async fn is_local(&mut self, key: &PartitionKey, offset: i64) -> tarn_client::Result<bool> {
        let starts = self.shared.local_starts(std::slice::from_ref(key)).await?;
        Ok(matches!(starts.get(key), Some(Ok(start)) if *start <= offset))
    }
}

pub(super) struct Reader {
    cluster: Cluster,
    key: PartitionKey,
    leader: NodeId,
    connections: Connections,
    fetches: u64,
    /// The mirror's extra connections to the leader. Ranges over them are tried until one fails.
    pub(super) pool: Option<ConnectionPool>,
    ranges: Option<Ranges>,
    committed: LogReader,
    single_batches: LogReader,
}

impl Reader {
    pub(super) async fn open(cluster: &Cluster, key: PartitionKey, leader: NodeId) -> Result<Self> {
        let shared = cluster.broker(leader).await?;
        let leader_epoch = shared.leader_epoch(&key.0, key.1).0;
        let log_reader = |isolation, size| {
            let mut reader = LogReader::new(key.clone(), isolation, size);
            reader.leader_epoch = leader_epoch;
            reader.retries_max = RETRIES_MAX;
            reader
        };
        Ok(Reader {
            cluster: cluster.clone(),
            leader,
            committed: log_reader(IsolationLevel::ReadCommitted, FETCH_SIZE),
            single_batches: log_reader(IsolationLevel::ReadUncommitted, FetchSize::fixed(1)),
            key,
            connections: Connections {
                shared,
                dedicated: None,
            },
            fetches: 0,
            pool: None,
            ranges: None,
        })
    }

    /// What a coordinator says about the producer, if one does so soon.
    pub(super) async fn transaction_of(&mut self, producer_id: i64) -> Option<TransactionState> {
        let request = ListTransactionsRequest {
            producer_id_filters: vec![producer_id],
            ..Default::default()
        };
        let mut calls = Vec::new();
        for node in self.cluster.view().brokers.into_keys() {
            calls.push(timeout(
                COORDINATOR_WAIT,
                self.cluster.call_broker(node, &request),
            ));
        }
        let mut responses = join_all(calls).await.into_iter().flatten().flatten();
        responses.find_map(|mut response| response.transaction_states.pop())
    }

    pub(super) async fn log_start(&mut self) -> Result<i64> {
        let keys = std::slice::from_ref(&self.key);
        let shared = &self.connections.shared;
        let mut offsets = shared.list_offsets(keys, Bound::LogStart).await?;
        let offset = offsets.remove(&self.key);
        let offset = offset.ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)?;
        Ok(offset.map_err(|error| error.code)?)
    }

    /// The batch that contains the first of `offsets`, or the next one. `None` if the log is proven
    /// to have no batch among them. They end at or below the high watermark.
    pub(super) async fn first_batch(&mut self, offsets: Range<i64>) -> Result<Option<BatchHeader>> {
        match self.fetch(offsets, IsolationLevel::ReadUncommitted).await? {
            Some(fetched) => Ok(Some(BatchView::first(&fetched.records)?.header)),
            None => Ok(None),
        }
    }

    /// The batches from the first of `offsets` on. `None` if the log is proven to have no batch
    /// among them. They end at or below the last stable offset.
    pub(super) async fn committed(&mut self, offsets: Range<i64>) -> Result<Option<Fetched>> {
        if let Some(mut ranges) = self.ranges.take() {
            if let Some(fetched) = ranges.next(offsets.start).await {
                self.ranges = Some(ranges);
                return Ok(Some(fetched));
            }
            self.pool = None;
        }
        self.fetches += 1;
        if self.fetches == 2 {
            let options = &self.cluster.options().connection;
            let client_id = options.client_id.clone();
            let open = self
                .cluster
                .open_dedicated(self.leader, client_id, options.request_timeout);
            // The source may limit connections.
            self.connections.dedicated = open.await.ok();
        }
        let fetched = self
            .fetch(offsets.clone(), IsolationLevel::ReadCommitted)
            .await?;
        if let (Some(fetched), Some(pool)) = (&fetched, &self.pool) {
            let epoch = LeaderEpoch(self.committed.leader_epoch);
            self.ranges = Ranges::after(fetched, offsets, &self.key, epoch, pool).await;
        }
        Ok(fetched)
    }

    async fn fetch(
        &mut self,
        offsets: Range<i64>,
        isolation: IsolationLevel,
    ) -> Result<Option<Fetched>> {
        let reader = match isolation {
            IsolationLevel::ReadCommitted => &mut self.committed,
            IsolationLevel::ReadUncommitted => &mut self.single_batches,
        };
        let result = reader.read(&mut self.connections, offsets.start).await?;
        interpret(result, offsets, isolation)
    }
}

/// The problem of a response that lacks a batch which the log may have.
pub(super) fn no_batch(offset: i64) -> Problem {
    Problem::retriable(format!("the source returns no batch at offset {offset}"))
}

/// The batches of a read at the start of `offsets`, or `None` if a gap covers all of them.
fn interpret(
    result: std::result::Result<ReadOutcome, ReadError>,
    offsets: Range<i64>,
    isolation: IsolationLevel,
) -> Result<Option<Fetched>> {
    Err(match result {
        Ok(ReadOutcome::Batches { fetched, .. }) => return Ok(Some(fetched)),
        // A new leader can have a lower end, which hides the batches above it.
        Ok(ReadOutcome::EndGap(fetched)) if fetched.readable_end(isolation) >= offsets.end => {
            return Ok(None);
        }
        Err(ReadError::NoBatch { throttle_ms }) if throttle_ms > 0 => {
            Problem::retriable(throttled(throttle_ms))
        }
        Ok(ReadOutcome::LogEnd(_) | ReadOutcome::EndGap(_)) | Err(ReadError::NoBatch { .. }) => {
            no_batch(offsets.start)
        }
        // The next attempt lists the log start offset, and reports what was deleted.
        Ok(ReadOutcome::DeletedUpTo(_)) | Err(ReadError::BeyondLogEnd) => {
            ErrorCode::OFFSET_OUT_OF_RANGE.into()
        }
        Err(ReadError::RequestRejected(code)) => code.into(),
        Err(ReadError::PartitionRejected(error)) => error.code.into(),
        Err(ReadError::Malformed(error, _)) => error.into(),
    })
}

#[cfg(test)]
mod tests {
    use tarn_client::IsolationLevel::{ReadCommitted, ReadUncommitted};

    use super::*;

    #[test]
    fn a_salvage_skips_offsets_only_if_a_proven_gap_covers_them() {
        let empty = |last_stable_offset, high_watermark| Fetched {
            last_stable_offset,
            high_watermark,
            ..Fetched::default()
        };
        for (result, isolation, is_skipped) in [
            (Ok(ReadOutcome::EndGap(empty(20, 20))), ReadCommitted, true),
            (Ok(ReadOutcome::EndGap(empty(19, 20))), ReadCommitted, false),
            (
                Ok(ReadOutcome::EndGap(empty(-1, 20))),
                ReadUncommitted,
                true,
            ),
            (
                Ok(ReadOutcome::EndGap(empty(-1, 19))),
                ReadUncommitted,
                false,
            ),
            (Ok(ReadOutcome::LogEnd(empty(10, 20))), ReadCommitted, false),
            // The broker is still reading remote storage.
            (
                Err(ReadError::NoBatch { throttle_ms: 0 }),
                ReadCommitted,
                false,
            ),
        ] {
            let row = format!("{result:?}, {isolation:?}");
            let expected = is_skipped.then_some(None);
            assert_eq!(interpret(result, 10..20, isolation).ok(), expected, "{row}");
        }
    }
}

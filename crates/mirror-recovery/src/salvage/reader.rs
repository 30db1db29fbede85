//! Reads one partition of the source within one leader epoch, so that its log cannot be truncated
//! between two reads.

use std::time::Duration;

use tarn_client::{
    Bound, Cluster, Connection, FetchSize, Fetched, Handle, IsolationLevel, LogReader,
    PartitionKey, ReadError, ReadOutcome,
};
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::source::throttled;
use tarn_records::{BatchHeader, BatchView};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::ListTransactionsRequest;
use tarn_wire::messages::list_transactions_response::TransactionState;
use tokio::time::timeout;

use super::problem::{Problem, Result};

/// The first fetch shares its connection with other partitions.
const FETCH_SIZE: FetchSize = FetchSize {
    bytes: 64 << 10,
    growth: 4,
    ..FetchSize::up_to(1 << 20)
};
const COORDINATOR_WAIT: Duration = Duration::from_secs(2);
/// Retries after a response that lacks a batch, because of a quota or remote storage.
const RETRIES_MAX: u32 = 7;

pub(super) struct Reader {
    cluster: Cluster,
    key: PartitionKey,
    leader: NodeId,
    shared: Handle,
    /// For a long tail: over a distant link, each connection adds throughput.
    dedicated: Option<Connection>,
    fetches: u64,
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
            shared,
            dedicated: None,
            fetches: 0,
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
        let mut offsets = self.shared.list_offsets(keys, Bound::LogStart).await?;
        let offset = offsets.remove(&self.key);
        let offset = offset.ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)?;
        Ok(offset.map_err(|error| error.code)?)
    }

    /// The batch that contains `offset`, which is below the high watermark, or the next one.
    pub(super) async fn batch_from(&mut self, offset: i64) -> Result<BatchHeader> {
        let fetched = self.fetch(offset, IsolationLevel::ReadUncommitted).await?;
        Ok(BatchView::first(&fetched.records)?.header)
    }

    /// The batches from `offset` on, which is below the last stable offset.
    pub(super) async fn committed(&mut self, offset: i64) -> Result<Fetched> {
        self.fetches += 1;
        if self.fetches == 2 {
            let options = &self.cluster.options().connection;
            let client_id = options.client_id.clone();
            let open = self
                .cluster
                .open_dedicated(self.leader, client_id, options.request_timeout);
            // The source may limit connections.
            self.dedicated = open.await.ok();
        }
        self.fetch(offset, IsolationLevel::ReadCommitted).await
    }

    async fn fetch(&mut self, offset: i64, isolation: IsolationLevel) -> Result<Fetched> {
        let reader = match isolation {
            IsolationLevel::ReadCommitted => &mut self.committed,
            IsolationLevel::ReadUncommitted => &mut self.single_batches,
        };
        let result = match &mut self.dedicated {
            Some(connection) => reader.read(connection, offset).await?,
            None => reader.read(&mut self.shared, offset).await?,
        };
        Err(match result {
            Ok(ReadOutcome::Batches { fetched, .. }) => return Ok(fetched),
            Err(ReadError::NoBatch { throttle_ms }) if throttle_ms > 0 => {
                Problem::retriable(throttled(throttle_ms))
            }
            Ok(ReadOutcome::LogEnd(_) | ReadOutcome::EndGap(_))
            | Err(ReadError::NoBatch { .. }) => {
                Problem::retriable(format!("the source returns no batch at offset {offset}"))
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
}

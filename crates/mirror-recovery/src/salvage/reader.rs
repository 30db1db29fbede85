//! Reads one partition of the source within one leader epoch, so that its log cannot be truncated
//! between two reads.

use std::time::Duration;

use tarn_client::{Bound, Cluster, Connection, FetchOptions, Fetched, Handle, PartitionKey, Read};
use tarn_mirror_model::task::join_all;
use tarn_mirror_source::source::{REMOTE_READ_WAIT_MS, throttled};
use tarn_records::{BatchHeader, BatchView};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::ListTransactionsRequest;
use tarn_wire::messages::list_transactions_response::TransactionState;
use tokio::time::timeout;

use super::problem::{Problem, Result};

/// The first fetch shares its connection with other partitions.
const FIRST_FETCH_BYTES: i32 = 64 << 10;
const FETCH_BYTES_MAX: i32 = 1 << 20;
const COORDINATOR_WAIT: Duration = Duration::from_secs(2);
const THROTTLE_MS_MAX: i32 = 30_000;
/// Responses in a row that may lack a batch, because of a quota or remote storage.
const EMPTY_RESPONSES_MAX: usize = 8;

pub(super) struct Reader {
    cluster: Cluster,
    key: PartitionKey,
    leader: NodeId,
    leader_epoch: i32,
    shared: Handle,
    /// For a long tail: over a distant link, each connection adds throughput.
    dedicated: Option<Connection>,
    fetches: u64,
    fetch_bytes: i32,
}

impl Reader {
    pub(super) async fn open(cluster: &Cluster, key: PartitionKey, leader: NodeId) -> Result<Self> {
        let shared = cluster.broker(leader).await?;
        Ok(Reader {
            cluster: cluster.clone(),
            leader,
            leader_epoch: shared.leader_epoch(&key.0, key.1).0,
            key,
            shared,
            dedicated: None,
            fetches: 0,
            fetch_bytes: FIRST_FETCH_BYTES,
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
        let fetched = self.fetch(offset, FetchOptions::new(1)).await?;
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
        let options = FetchOptions {
            read_committed: true,
            ..FetchOptions::new(FETCH_BYTES_MAX)
        };
        let fetched = self.fetch(offset, options).await?;
        self.fetch_bytes = (self.fetch_bytes * 4).min(FETCH_BYTES_MAX);
        Ok(fetched)
    }

    async fn fetch(&mut self, offset: i64, mut options: FetchOptions) -> Result<Fetched> {
        options.leader_epoch = self.leader_epoch;
        options.max_wait_ms = REMOTE_READ_WAIT_MS;
        let mut throttle_ms = 0;
        for _ in 0..EMPTY_RESPONSES_MAX {
            let reads = [Read {
                key: self.key.clone(),
                offset,
                max_bytes: self.fetch_bytes.min(options.max_bytes),
            }];
            let mut response = match &mut self.dedicated {
                Some(connection) => connection.fetch(&reads, options).await?,
                None => self.shared.fetch(&reads, options).await?,
            };
            if !response.code.is_none() {
                return Err(response.code.into());
            }
            throttle_ms = response.throttle_ms.min(THROTTLE_MS_MAX);
            if throttle_ms > 0 {
                tokio::time::sleep(Duration::from_millis(throttle_ms as u64)).await;
            }
            match response.partitions.remove(&self.key) {
                Some(Err(error)) => return Err(error.code.into()),
                Some(Ok(fetched)) if !fetched.records.is_empty() => return Ok(fetched),
                // A quota withholds a response that is too large.
                _ => self.fetch_bytes = (self.fetch_bytes / 8).max(1),
            }
        }
        Err(Problem::retriable(match throttle_ms {
            1.. => throttled(throttle_ms),
            _ => format!("the source returns no batch at offset {offset}"),
        }))
    }
}

//! Asks a source whether a transactional id has changed since a switchover adopted its commit.
//!
//! The source replicates the start of a transaction before the producer can commit it. So a read
//! that begins after EndTxn has arrived here finds every transaction that the request can mean.
//! Compaction keeps the last record of an id, so it hides no change.

use std::sync::Arc;
use std::time::Duration;

use tarn_client::Bound;
use tarn_types::partition_for_key;
use tarn_wire::{ErrorCode, Str};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::follower::{IdSearch, Internal, search_id};
use super::source_logs::SourceLogs;
use crate::offsets::GroupSync;

const CONCURRENT_READS_MAX: usize = 16;
/// Below the default request timeout of clients.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// Clients retry at once, and each read has its own connections.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Reads the transaction logs of the sources, on any broker.
pub struct SourceTransactions {
    sync: Arc<GroupSync>,
    reads: Semaphore,
}

impl SourceTransactions {
    pub(super) fn new(sync: Arc<GroupSync>) -> SourceTransactions {
        SourceTransactions {
            sync,
            reads: Semaphore::new(CONCURRENT_READS_MAX),
        }
    }

    /// Whether the log is known to have no record of `id` from `offset` on. `None` if a later call
    /// may find out.
    pub async fn is_unchanged(
        &self,
        mirror: &Str,
        source_cluster_id: &Str,
        id: &str,
        offset: i64,
    ) -> Option<bool> {
        let broker = &self.sync.broker;
        let config = broker.config(mirror);
        if config.source_cluster_id().as_ref() != Some(source_cluster_id) {
            return Some(false);
        }
        let settings = config.source_settings(mirror, &broker.settings);
        let logs = SourceLogs::new(settings, self.sync.data.leaders(mirror));
        let read = async {
            let _permit = self.reads.acquire().await.ok()?;
            lacks_id(logs, id, offset).await
        };
        let outcome = timeout(READ_LIMIT, read).await.ok().flatten();
        if outcome.is_none() {
            tracing::debug!(%mirror, id, "the source has not confirmed a repeated commit");
            sleep(FAILURE_PAUSE).await;
        }
        outcome
    }
}

async fn lacks_id(mut logs: SourceLogs, id: &str, mut offset: i64) -> Option<bool> {
    let topic = Internal::State.name();
    let partition = partition_for_key(id, logs.confirm_leaders(&topic).await?);
    // Unlike Fetch, ListOffsets fails while a new leader's high watermark is too low.
    let ends = logs
        .bounds(std::slice::from_ref(&topic), Bound::HighWatermark)
        .await;
    let end = ends.of(&topic, partition)?;
    if end < offset {
        return Some(false);
    }
    while offset < end {
        let fetched = logs
            .fetch(vec![(topic.clone(), partition, offset)])
            .await
            .pop()?;
        if fetched.code != ErrorCode::NONE {
            return None;
        }
        match search_id(&fetched.records, offset, id)? {
            IdSearch::Found => return Some(false),
            IdSearch::AbsentBelow(next) if next > offset => offset = next,
            IdSearch::AbsentBelow(_) => return None,
        }
    }
    Some(true)
}

//! Loads and writes the state of one share partition at the share coordinator, and reconciles the
//! stored state with the log.

use std::sync::Arc;

use tarn_metadata::group_config::OffsetReset;
use tarn_records::Unpaced;
use tarn_replica::{Isolation, LATEST_TIMESTAMP, Partition};
use tarn_share_state::StateClient;
use tarn_types::{BoxFuture, LeaderEpoch, now_ms};
use tarn_wire::messages::{
    self as m, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};
use tarn_wire::{ErrorCode, Str};

use crate::state::{RecordState, ShareState, StateBatch, StateWrite};
use crate::stats::ShareStats;

/// Finds the first offset with at least this timestamp, or -1. The search decompresses records, so
/// the server runs it within its budget.
pub type TimestampSearch =
    Box<dyn Fn(Arc<Partition>, i64) -> BoxFuture<'static, Result<i64, ErrorCode>> + Send + Sync>;

/// What all share partitions of a broker use.
pub(crate) struct Backend {
    pub(crate) client: StateClient,
    pub(crate) search: TimestampSearch,
    pub(crate) stats: ShareStats,
}

/// The epochs that fence a write. The stored pair changes when the offsets are altered or deleted,
/// and when another leader reads the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Epochs {
    pub(crate) state: i32,
    pub(crate) leader: LeaderEpoch,
}

/// The state that a leader has in memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cached {
    pub(crate) epochs: Epochs,
    pub(crate) truncated_to: Option<i64>,
}

/// The stored state of one share partition.
pub(crate) struct Store {
    pub(crate) backend: Arc<Backend>,
    pub(crate) group: Str,
    pub(crate) replica: Arc<Partition>,
}

/// The result for the only partition of a response.
macro_rules! only {
    ($response:expr) => {{
        let mut results = $response.results.into_iter().flat_map(|it| it.partitions);
        match results.next() {
            Some(result) if result.error_code == 0 => Ok(result),
            Some(result) => Err(ErrorCode(result.error_code)),
            None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }};
}

/// A request for this store's partition.
macro_rules! request {
    ($store:expr, $request:ident, $module:ident::$topic:ident { $($fields:tt)* }) => {
        m::$request {
            group_id: $store.group.clone(),
            topics: vec![$module::$topic {
                topic_id: $store.replica.topic_id(),
                partitions: vec![$module::PartitionData {
                    partition: $store.replica.index(),
                    $($fields)*,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    };
}

impl Store {
    /// The end offset of `epoch` in the current log. If a group has read only up to that epoch and
    /// its position is beyond this offset, the log was truncated.
    pub(crate) fn end_of_epoch(&self, epoch: LeaderEpoch) -> i64 {
        let log = self.replica.log();
        let end = log.end_offset_for_epoch(epoch);
        end.map_or_else(|| log.log_end_offset(), |end| end.end_offset)
    }

    /// Takes over the stored state in the current leader epoch. Returns no state if the cached one
    /// is still valid.
    pub(crate) async fn claim(
        &self,
        cached: Option<Cached>,
        reset: OffsetReset,
    ) -> Result<(Epochs, Option<ShareState>), ErrorCode> {
        let leader = self.replica.leader_epoch();
        self.replica.check_leader().map_err(|error| error.code())?;
        let stored = self.epochs().await?;
        if stored.leader > leader {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        let cached = cached.filter(|it| it.epochs == stored);
        let is_valid = cached.is_some_and(|it| it.truncated_to.is_none());
        if is_valid && stored.leader == leader {
            return Ok((stored, None));
        }
        if !is_valid {
            // The group has seen no record of a later epoch than that of the last reader. This
            // comes before the read below, which overwrites that epoch.
            let end = self.end_of_epoch(stored.leader);
            let truncated_to = cached.and_then(|it| it.truncated_to).unwrap_or(end);
            self.lower(end.min(truncated_to)).await?;
        }
        let (epochs, state) = self.read(leader).await?;
        if is_valid && epochs.state == stored.state {
            return Ok((epochs, None));
        }
        if state.is_some() {
            return Ok((epochs, state));
        }
        // Written at once: a later leader would resolve `latest` again and skip records.
        let first = StateWrite {
            start: self.first_offset(reset, leader).await?,
            ..StateWrite::default()
        };
        self.write(epochs, &first).await?;
        Ok((epochs, Some(ShareState::load(first.start, Vec::new()))))
    }

    /// Discards the stored state if it reaches beyond `end`, where the log has other records now.
    async fn lower(&self, end: i64) -> Result<(), ErrorCode> {
        let (epochs, state) = self.read(LeaderEpoch::NONE).await?;
        let Some(state) = state.filter(|state| state.end() > end) else {
            return Ok(());
        };
        let start = state.start().min(end);
        let request = request!(
            self,
            InitializeShareGroupStateRequest,
            initialize::InitializeStateData {
                state_epoch: epochs.state,
                start_offset: start
            }
        );
        only!(self.backend.client.initialize(request).await)?;
        self.backend.stats.truncations.add(1);
        tracing::warn!(
            group = %self.group, topic = %self.replica.topic(), partition = self.replica.index(),
            position = state.end(), start,
            "share group is beyond the end of a truncated log; moved its start offset back"
        );
        Ok(())
    }

    /// Applies `share.auto.offset.reset`.
    async fn first_offset(&self, reset: OffsetReset, epoch: LeaderEpoch) -> Result<i64, ErrorCode> {
        let (replica, isolation) = (&self.replica, Isolation::ReadUncommitted);
        let latest = replica.list_offset(LATEST_TIMESTAMP, isolation, epoch, &mut Unpaced);
        let latest = latest.map(|it| it.offset).map_err(|error| error.code());
        match reset {
            OffsetReset::Earliest => Ok(replica.log().log_start_offset()),
            OffsetReset::Latest => latest,
            OffsetReset::ByDuration(ms) => {
                let timestamp = now_ms().saturating_sub(ms).max(0);
                match (self.backend.search)(replica.clone(), timestamp).await? {
                    ..0 => latest,
                    offset => Ok(offset),
                }
            }
        }
    }

    async fn epochs(&self) -> Result<Epochs, ErrorCode> {
        let request = request!(
            self,
            ReadShareGroupStateSummaryRequest,
            summary::ReadStateSummaryData {
                leader_epoch: LeaderEpoch::NONE.0
            }
        );
        let stored = only!(self.backend.client.summary(request).await)?;
        Ok(Epochs {
            state: stored.state_epoch,
            leader: LeaderEpoch(stored.leader_epoch),
        })
    }

    /// Reads the state, which is `None` without a start offset, and fences earlier leaders.
    async fn read(&self, leader: LeaderEpoch) -> Result<(Epochs, Option<ShareState>), ErrorCode> {
        let request = request!(
            self,
            ReadShareGroupStateRequest,
            read::ReadStateData {
                leader_epoch: leader.0
            }
        );
        let stored = only!(self.backend.client.read(request).await)?;
        let batches = stored.state_batches.iter().map(|batch| StateBatch {
            offsets: batch.first_offset..batch.last_offset.saturating_add(1),
            state: [RecordState::Acknowledged, RecordState::Archived]
                .into_iter()
                .find(|state| *state as i8 == batch.delivery_state)
                .unwrap_or(RecordState::Available),
            deliveries: batch.delivery_count.clamp(0, i16::MAX - 1),
        });
        let mut batches: Vec<_> = batches.collect();
        batches.sort_by_key(|batch| batch.offsets.start);
        let (start, state) = (stored.start_offset, stored.state_epoch);
        let loaded = (start >= 0).then(|| ShareState::load(start, batches));
        Ok((Epochs { state, leader }, loaded))
    }

    /// Returns once the changes are replicated.
    pub(crate) async fn write(
        &self,
        epochs: Epochs,
        changes: &StateWrite,
    ) -> Result<(), ErrorCode> {
        let batches = changes.batches.iter().map(|batch| write::StateBatch {
            first_offset: batch.offsets.start,
            last_offset: batch.offsets.end - 1,
            delivery_state: batch.state as i8,
            delivery_count: batch.deliveries,
            ..Default::default()
        });
        let request = request!(
            self,
            WriteShareGroupStateRequest,
            write::WriteStateData {
                state_epoch: epochs.state,
                leader_epoch: epochs.leader.0,
                start_offset: changes.start,
                delivery_complete_count: i32::try_from(changes.complete).unwrap_or(i32::MAX),
                state_batches: batches.collect()
            }
        );
        only!(self.backend.client.write(request).await).map(drop)
    }
}

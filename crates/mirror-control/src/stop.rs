//! The stop sequence of one partition (M-9): epoch, offset gap, markers, producer reset, sync.
//!
//! Needs nothing from the source. Every step first checks whether it has been done, so the sequence
//! can be run again after a crash or a leader change at any point.
//!
//! The life cycle first stops fetching, truncates to the point of a consistent failover, and stores
//! the last mirror epoch and offset once all in-sync replicas have reached them. It stores STOPPED
//! after this sequence and the final sync of group offsets.

use std::sync::Arc;

use tarn_controller::plan::low_producer_ids_end;
use tarn_log::OpenTransaction;
use tarn_metadata::{Failover, Image};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_source::claims;
use tarn_records::{
    ControlType, DECOMPRESSED_BYTES_MAX_DEFAULT, EndTxnMarker, RecordsError, batches,
    end_transaction_marker, mirror_pid_reset, parse_control_record,
};
use tarn_replica::{AppendOrigin, MirrorGuard, Partition};
use tarn_types::LeaderEpoch;
use tarn_wire::Str;
use tracing::warn;

use crate::durable::{self, DurableWrites, Moment};
use crate::epochs::{EpochBumper, EpochsBeforeFailover};
use crate::idleness::{LastContact, can_defer_gap};
use crate::replicas;

/// What the sequence has to know beside the partition.
#[derive(Clone, Debug)]
pub(crate) struct StopRequest {
    /// The mirror.
    pub mirror: Str,
    /// Metadata offset of the change it is run for.
    pub change_offset: i64,
    /// The source's cluster id, "" if it was never learned.
    pub source_cluster_id: Str,
    /// The stored last mirror epoch. A reset record at or below it came from the source (which was
    /// itself failed over once) and is not ours.
    pub last_mirror_epoch: Option<i32>,
    /// What the new leader epoch must exceed.
    pub epochs: EpochsBeforeFailover,
    /// The producers whose open transactions a consistent failover keeps.
    pub commits: Vec<i64>,
    /// The producers whose transactions it leaves open.
    pub prepared: Vec<i64>,
    /// The offsets that are skipped after the mirrored records.
    pub offset_gap: i32,
    /// The topic matches `mirror.failover.offset.gap.immediate.topics`.
    pub is_gap_immediate: bool,
    /// The source's last response, if this broker was fetching until the failover.
    pub last_contact: Option<LastContact>,
    /// Who watches what is written.
    pub writes: DurableWrites,
}

/// Step 3: rejects further mirrored appends and enters a new leader epoch. Retry on an error.
pub(crate) async fn begin(
    partition: &Arc<Partition>,
    bumper: &EpochBumper,
    request: &StopRequest,
) -> Result<(), String> {
    let (mirror, state) = (
        request.mirror.clone(),
        Str::from(MirrorState::Stopping.name()),
    );
    if unusable_from(partition).is_some() {
        let guard = MirrorGuard::ReadOnly {
            mirror: mirror.clone(),
            state: state.clone(),
        };
        partition
            .set_mirror_guard(request.change_offset, guard)
            .map_err(|e| e.to_string())?;
        cut_unusable_tail(partition).await?;
    }
    let guard = MirrorGuard::StoppingInternalOnly { mirror, state };
    partition
        .set_mirror_guard(request.change_offset, guard)
        .map_err(|e| e.to_string())?;
    bumper
        .begin_failover(partition, request.epochs, request.offset_gap)
        .await?;
    partition.load_offset_gap();
    Ok(())
}

/// Steps 4 to 6. After an error, retry from [`begin`].
pub(crate) async fn finish(
    partition: &Arc<Partition>,
    image: &Image,
    request: &StopRequest,
    now_ms: impl Fn() -> i64,
) -> Result<(), String> {
    // Of one leadership: the next leader finds what is done, and does the rest.
    let epoch = partition.leader_epoch();
    skip_offsets(partition, (epoch, request), now_ms())?;
    end_open_transactions(partition, (epoch, request), now_ms())?;
    if needs_reset(partition, image) && !reset_is_last(partition, request.last_mirror_epoch)? {
        let mut reset =
            mirror_pid_reset(&request.source_cluster_id, now_ms()).map_err(|e| e.to_string())?;
        let passes = |moment| {
            let passed = request.writes.passes(durable::RESET_PRODUCERS, moment);
            passed.map_err(|e| e.to_string())
        };
        passes(Moment::Before)?;
        partition
            .append_in(epoch, &mut reset, AppendOrigin::MirrorStop, now_ms())
            .map_err(|e| e.to_string())?;
        passes(Moment::After)?;
    }
    sync(partition).await?;
    let log = partition.log();
    let (open, end) = (to_end(partition, request).len(), log.log_end_offset());
    tarn_log::invariant!(
        "M-9",
        open == 0 && log.durable_end() >= end,
        "at the end of a failover, {open} transactions are open and {} of {end} offsets are on \
         disk",
        log.durable_end()
    );
    Ok(())
}

/// Producer state normally survives, so that a retry of a mirrored batch is not stored twice. It is
/// dropped if a local producer may have the id of a mirrored one.
fn needs_reset(partition: &Partition, image: &Image) -> bool {
    let ambiguous = 0..low_producer_ids_end(image);
    let producers = partition.log().active_producers();
    producers
        .iter()
        .any(|it| ambiguous.contains(&it.producer_id))
}

/// Whether a failover can leave transactions open. A reset of the producers would forget them.
pub fn can_leave_open(image: &Image) -> bool {
    low_producer_ids_end(image) == 0
}

fn unusable_from(partition: &Partition) -> Option<i64> {
    let log = partition.log();
    claims::unusable_from(&log.epochs(), log.log_end_offset())
}

/// Cuts what no ordinary partition could follow: batches whose leader epoch cannot be exceeded, or
/// whose offsets leave no room. They came from a source before such batches were refused, and
/// without this no failover could end. Fetching has ended.
pub(crate) async fn cut_unusable_tail(partition: &Arc<Partition>) -> Result<(), String> {
    let Some(from) = unusable_from(partition) else {
        return Ok(());
    };
    let (local, before) = (partition.clone(), partition.log().log_end_offset());
    let cut = tokio::task::spawn_blocking(move || local.mirror_truncate_to(from)).await;
    let after = cut.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    warn!(
        ?partition,
        from = after,
        to = before,
        "truncated records whose leader epochs or offsets are too high for the partition to \
         accept writes after the failover"
    );
    Ok(())
}

/// Whether the gap waits for the first new batch, so that an idle partition keeps its end offset.
/// After a loss it cannot wait: Spark fails if the end offset is below one that it has stored.
fn defers_gap(partition: &Partition, request: &StopRequest, failover: Failover) -> bool {
    failover.gap.is_some()
        && !request.is_gap_immediate
        && can_defer_gap(partition, request.last_contact)
}

/// The gap comes first, so that it is known from the offset of the failover.
fn skip_offsets(
    partition: &Partition,
    (epoch, request): (LeaderEpoch, &StopRequest),
    now_ms: i64,
) -> Result<(), String> {
    if request.offset_gap == 0 {
        return Ok(());
    }
    let failover = partition.last_failover();
    let failover = failover.ok_or("the failover is not recorded yet")?;
    let count = request.offset_gap;
    let gap_end = failover.offset.saturating_add(count.into());
    if partition.log().log_end_offset() >= gap_end || defers_gap(partition, request, failover) {
        return Ok(());
    }
    let passes = |moment| {
        let passed = request.writes.passes(durable::SKIP_OFFSETS, moment);
        passed.map_err(|e| e.to_string())
    };
    passes(Moment::Before)?;
    partition
        .skip_to(gap_end, epoch, now_ms)
        .map_err(|e| format!("cannot skip {count} offsets: {e}"))?;
    passes(Moment::After)
}

/// The open transactions that the failover must end.
fn to_end(partition: &Partition, request: &StopRequest) -> Vec<OpenTransaction> {
    let mut open = partition.log().open_transactions();
    open.retain(|it| !request.prepared.contains(&it.producer_id));
    open
}

/// The batch that ends a transaction which the source left open.
pub fn marker(
    open: &OpenTransaction,
    committed: bool,
    now_ms: i64,
) -> Result<Vec<u8>, RecordsError> {
    let marker = EndTxnMarker {
        committed,
        coordinator_epoch: open.coordinator_epoch.max(0),
    };
    end_transaction_marker(marker, open.producer_id, open.producer_epoch, now_ms)
}

fn end_open_transactions(
    partition: &Partition,
    (epoch, request): (LeaderEpoch, &StopRequest),
    now_ms: i64,
) -> Result<(), String> {
    let passes = |moment| {
        let passed = request.writes.passes(durable::ABORT_TRANSACTION, moment);
        passed.map_err(|e| e.to_string())
    };
    for open in to_end(partition, request) {
        let committed = request.commits.contains(&open.producer_id);
        let mut batch = marker(&open, committed, now_ms).map_err(|e| e.to_string())?;
        passes(Moment::Before)?;
        partition
            .append_in(epoch, &mut batch, AppendOrigin::MirrorStop, now_ms)
            .map_err(|e| {
                format!(
                    "cannot end the open transaction of producer {}: {e}",
                    open.producer_id
                )
            })?;
        passes(Moment::After)?;
    }
    let left = to_end(partition, request).len();
    if left == 0 {
        Ok(())
    } else {
        Err(format!("{left} transactions are still open"))
    }
}

/// Whether the last batch of the log is our producer reset. It is written last, so then everything
/// before it was done too.
fn reset_is_last(partition: &Partition, last_mirror_epoch: Option<i32>) -> Result<bool, String> {
    let log = partition.log();
    let end = log.log_end_offset();
    if end <= log.local_start_offset() {
        return Ok(false);
    }
    let text = |e: tarn_log::LogError| e.to_string();
    let Some(slice) = log.read(end - 1, 1, end, true).map_err(text)? else {
        return Ok(false);
    };
    let bytes = slice.read().map_err(text)?;
    let Some(Ok(batch)) = batches(&bytes).next() else {
        return Ok(false);
    };
    let mirrored = last_mirror_epoch.is_some_and(|lme| batch.header.leader_epoch <= lme);
    if mirrored || !batch.header.is_control() {
        return Ok(false);
    }
    let mut records = batch
        .check_crc()
        .and_then(|()| batch.records(DECOMPRESSED_BYTES_MAX_DEFAULT))
        .map_err(|e| e.to_string())?;
    let last = records
        .next()
        .and_then(Result::ok)
        .and_then(|r| parse_control_record(&r).ok());
    Ok(last.is_some_and(|c| c.kind == ControlType::MirrorPidReset))
}

/// Everything in the log is on disk, and below the high watermark, before STOPPED may be written: a
/// leader that comes next has the markers too.
async fn sync(partition: &Arc<Partition>) -> Result<(), String> {
    let end = partition.log().log_end_offset();
    replicas::hold(partition, end).await?;
    if partition.log().durable_end() >= end {
        return Ok(());
    }
    // With durability in the page cache nobody has synced it yet.
    let log = partition.log().clone();
    let flushed = tokio::task::spawn_blocking(move || log.flush())
        .await
        .map_err(|e| e.to_string())?;
    flushed.map(|_| ()).map_err(|e| e.to_string())
}

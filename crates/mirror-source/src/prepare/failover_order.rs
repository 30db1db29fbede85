//! Orders the source's failover against this cluster's.
//!
//! When the source took a partition over from this cluster, the records it never copied may be
//! truncated without consent. That ends once this cluster fails the partition over itself: it is
//! then the active side, and the source's record is outdated. No clocks are compared. Every
//! failover starts a leader epoch, and the source reports the latest of our epochs that it saw.

use tarn_records::{ControlType, DECOMPRESSED_BYTES_MAX_DEFAULT, batches, parse_control_record};
use tarn_replica::{Partition, ReadError};
use tarn_types::LeaderEpoch;

use crate::seam::LogOrigin;

/// Whether this partition was failed over in a leader epoch above `seen`. The epochs up to
/// `checked` are known to have no producer reset. Blocks on disk.
pub(super) fn failed_over_after(
    local: &Partition,
    origin: &LogOrigin,
    seen: LeaderEpoch,
    checked: &mut LeaderEpoch,
) -> Result<bool, ReadError> {
    if let Some(failover) = local.last_failover() {
        return Ok(failover.epoch > seen);
    }
    // Before format 3, every failover wrote a producer reset in a new epoch. The state of this
    // mirror shows it even after retention has deleted the record.
    if origin
        .last_mirror_epoch
        .is_some_and(|epoch| epoch >= seen.0)
    {
        return Ok(true);
    }
    for entry in local.log().epochs_with_remote() {
        if entry.epoch > *checked {
            if markers_include_reset(local, entry.start_offset)? {
                return Ok(true);
            }
            *checked = entry.epoch;
        }
    }
    Ok(false)
}

/// Whether a producer reset precedes the first data batch from `offset` on.
fn markers_include_reset(local: &Partition, offset: i64) -> Result<bool, tarn_log::LogError> {
    let log = local.log();
    let (mut offset, end) = (offset.max(log.log_start_offset()), log.log_end_offset());
    while offset < end
        && let Some(slice) = log.read(offset, 1, end, true)?
    {
        let bytes = slice.read()?;
        let batch = batches(&bytes).next().transpose()?;
        let Some(batch) = batch.filter(|it| it.header.is_control()) else {
            break;
        };
        if let Some(record) = batch.records(DECOMPRESSED_BYTES_MAX_DEFAULT)?.next()
            && parse_control_record(&record?)?.kind == ControlType::MirrorPidReset
        {
            return Ok(true);
        }
        offset = batch.header.next_offset().max(offset + 1);
    }
    Ok(false)
}

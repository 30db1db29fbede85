//! The offset gap of a failover, before it is in the log and after it has left it. A consumer's
//! position in the gap is valid at both times (M-25).

use tarn_log::{AppendOrigin, gap_batch};
use tarn_metadata::Failover;
use tarn_types::{LeaderEpoch, now_ms};
use tarn_wire::Records;
use tracing::debug;

use super::Partition;
use crate::error::ReplicaError;
use crate::guard::MirrorGuard;

/// A retention of five years or more is meant as unlimited.
const UNLIMITED_RETENTION_MS: i64 = 5 * 365 * 24 * 3_600_000;

impl Partition {
    /// Hands the gap of the latest recorded failover to the log.
    pub fn load_offset_gap(&self) {
        // Keeps a concurrent call with an older image from storing its value last.
        let _state = self.state.lock();
        let gap_end = self.last_failover().and_then(Failover::skips_to);
        self.log.set_gap_end(gap_end.unwrap_or(0));
    }

    /// Appends a gap up to `offset` as the leader of `epoch`, unless the log has reached it.
    pub fn skip_to(
        &self,
        offset: i64,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<(), ReplicaError> {
        let appended = self.append_by(Some(epoch), AppendOrigin::MirrorStop, |log, epoch| {
            log.append_gap(offset, epoch, now_ms)
        });
        appended.map(drop)
    }

    /// Whether this is the only partition of a topic whose records never expire. Applications store
    /// schemas in such topics, and do not start until they have read a record at the last offset.
    pub fn is_state_log(&self) -> bool {
        let config = self.log.config();
        let is_kept = !config.delete
            || config.retention_ms < 0
            || config.retention_ms >= UNLIMITED_RETENTION_MS;
        let image = self.shared.image.load();
        let topic = image.topic_by_id(&self.topic_id);
        is_kept && topic.is_some_and(|topic| topic.partitions.len() == 1)
    }

    /// The response to a consumer whose `offset` was outside the log, if it is in the gap and the
    /// consumer has therefore missed no record.
    #[cold]
    pub(crate) fn read_in_gap(&self, offset: i64) -> Option<Records> {
        let failover = self.last_failover()?;
        let gap = failover.gap?;
        // A mirror fills the offsets of an earlier gap with the source's records.
        if offset < gap.start || offset > gap.end || self.guard() != MirrorGuard::Writable {
            return None;
        }
        let log_start = self.log.log_start_offset();
        if log_start > gap.end {
            return None;
        }
        if offset < log_start {
            let batch = gap_batch(offset..log_start, failover.epoch).ok()?;
            return Some(Records::Bytes(batch.into()));
        }
        // The consumer has read records that were lost. Its position must stay valid in mirrors
        // of this log too, so the gap is no longer deferred.
        let gap_end = failover.skips_to().filter(|_| self.is_leader())?;
        if !self.is_state_log()
            && let Err(error) = self.skip_to(gap_end, self.leader_epoch(), now_ms())
        {
            debug!(partition = ?self, %error, "the offset gap stays deferred");
        }
        Some(Records::EMPTY)
    }
}

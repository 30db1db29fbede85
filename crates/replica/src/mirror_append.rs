//! The way in for the data plane of a mirror: verbatim appends by pieces, cuts, and the source's
//! log start.
//!
//! Everything here is allowed only while the partition is read-only by its mirror. Whole batches
//! become visible as they arrive (below the epoch gate), waiting fetches are woken at once, and the
//! syncer is told so that they are on disk within its bounds.

use std::sync::Arc;
use std::time::Duration;

use tarn_log::{MirrorAppend, MirrorAppendInfo, MirrorBounds, PartitionLog};
use tarn_types::TimeMs;
use tokio::time::Instant;

use crate::disk;
use crate::error::ReplicaError;
use crate::partition::Partition;

const PROVISIONAL_HOLD: Duration = Duration::from_secs(10);

/// A verbatim append under way. Holds no lock; may live across awaits. Dropping it drops an
/// unfinished batch.
#[derive(Debug)]
pub struct PartitionMirrorAppend {
    partition: Arc<Partition>,
    /// `None` only after `finish`.
    append: Option<MirrorAppend>,
    end_offset: i64,
}

/// What a mirror partition must keep, so that a failover can still go back to a consistent point.
#[derive(Clone, Copy, Debug)]
pub struct MirrorHold {
    /// Only records below this offset are compacted.
    pub compact_below: i64,
    /// The log start offset does not pass this offset.
    pub delete_below: i64,
    /// The hold ends by itself unless it is renewed.
    pub until: Instant,
}

impl MirrorHold {
    /// Holds are not stored. A log that is opened keeps everything until it can have been told.
    pub(crate) fn provisional(log: &PartitionLog) -> Option<MirrorHold> {
        (log.log_end_offset() > 0).then(|| MirrorHold {
            compact_below: 0,
            delete_below: 0,
            until: Instant::now() + PROVISIONAL_HOLD,
        })
    }
}

/// For how long the cleaner has known of the transactions in a partition without a hold.
#[derive(Debug, Default)]
pub(crate) struct UnheldTransactions {
    /// Those below this offset have had the time to get a hold.
    waited_to: i64,
    /// The end of later ones, and when the cleaner found them.
    waiting: Option<(i64, Instant)>,
}

impl UnheldTransactions {
    /// Notes that transactions end at `end`, and returns `waited_to`.
    fn advance(&mut self, end: i64, now: Instant) -> i64 {
        if let Some((end, _)) = self
            .waiting
            .take_if(|(_, found)| now >= *found + PROVISIONAL_HOLD)
        {
            self.waited_to = end;
        }
        if end > self.waited_to {
            self.waiting.get_or_insert((end, now));
        }
        self.waited_to
    }
}

impl Partition {
    /// Replaces the hold of this replica.
    pub fn set_mirror_hold(&self, hold: Option<MirrorHold>) {
        *self.mirror_hold.lock() = hold;
    }

    /// Whether a hold keeps the log start offset below `offset`.
    pub fn holds_records_below(&self, offset: i64) -> bool {
        (self.mirror_hold()).is_some_and(|it| it.delete_below < offset)
    }

    /// Whether a hold keeps compaction from reaching `offset`.
    pub fn holds_compaction_below(&self, offset: i64) -> bool {
        (self.mirror_hold()).is_some_and(|it| it.compact_below < offset)
    }

    /// The offset from which the cleaner must leave the log as it is.
    ///
    /// A partition gets a hold only after the mirror's coordinator has scanned a transaction in it,
    /// so the cleaner waits for that when it finds one.
    pub fn compaction_limit(&self) -> i64 {
        if let Some(hold) = self.mirror_hold() {
            return hold.compact_below;
        }
        if self.membership().is_none_or(|member| member.stopped) {
            return i64::MAX;
        }
        // Read first, so that a transaction which is appended now is beyond the limit.
        let log_end = self.log().log_end_offset();
        let transactional_end = self.log().transactional_end();
        let waited_to = self
            .unheld
            .lock()
            .advance(transactional_end, Instant::now());
        if transactional_end <= waited_to {
            log_end
        } else {
            waited_to
        }
    }

    pub(crate) fn mirror_hold(&self) -> Option<MirrorHold> {
        let hold = (*self.mirror_hold.lock())?;
        let is_mirrored = self.membership().is_some_and(|it| !it.stopped);
        (is_mirrored && Instant::now() < hold.until).then_some(hold)
    }

    /// Begins a verbatim append at the log end, which must be `expected_offset`.
    pub fn mirror_append(
        self: &Arc<Self>,
        expected_offset: i64,
        now: TimeMs,
    ) -> Result<PartitionMirrorAppend, ReplicaError> {
        self.count_mirror_append(1);
        let begun = disk::run(self.log(), || {
            self.as_mirror(|| self.log().mirror_append(expected_offset, now))
        });
        match begun {
            Ok(append) => Ok(PartitionMirrorAppend {
                partition: self.clone(),
                append: Some(append),
                end_offset: expected_offset,
            }),
            Err(error) => {
                self.count_mirror_append(-1);
                Err(error)
            }
        }
    }

    /// Cuts the log so that no batch with an offset ≥ `offset` stays; gives the new log end. Blocks
    /// on disk.
    pub fn mirror_truncate_to(&self, offset: i64) -> Result<i64, ReplicaError> {
        let end = self.as_mirror(|| self.log().truncate_to(offset))?;
        self.log_was_cut();
        Ok(end)
    }

    /// Discards the whole log; it starts again at `offset`. Blocks on disk.
    pub fn mirror_truncate_fully_and_start_at(&self, offset: i64) -> Result<(), ReplicaError> {
        self.as_mirror(|| self.log().truncate_fully_and_start_at(offset))?;
        self.log_was_cut();
        Ok(())
    }

    /// Followers have to cut theirs too: their waiting Fetches are answered, and what they told
    /// before counts no more.
    fn log_was_cut(&self) {
        self.forget_what_was_cut();
        self.advance_high_watermark();
        self.signal_all();
    }

    /// Follows the source's log start offset; gives the resulting one. Never beyond the high
    /// watermark or a [`MirrorHold`]. Blocks on disk when it moves.
    pub fn mirror_advance_log_start(&self, offset: i64) -> Result<i64, ReplicaError> {
        let hold = self.mirror_hold();
        let offset = hold.map_or(offset, |it| offset.min(it.delete_below));
        if offset <= self.log().log_start_offset() {
            return Ok(self.log().log_start_offset());
        }
        let start = self.as_mirror(|| self.log().advance_log_start(offset))?;
        self.shared().note_log_start(self.log());
        self.watchers().signal();
        Ok(start)
    }
}

impl PartitionMirrorAppend {
    /// Takes no batch beyond what its sender claims.
    pub fn set_bounds(&mut self, bounds: MirrorBounds) {
        if let Some(append) = &mut self.append {
            append.set_bounds(bounds);
        }
    }

    /// Takes the next bytes, cut anywhere. On error the batches before the bad one stay, and this
    /// append is over.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), ReplicaError> {
        // Its successor may be copying the same records by now.
        self.partition.check_leader()?;
        let Some(append) = &mut self.append else {
            return Err(self.partition.not_mirroring());
        };
        let partition = &self.partition;
        let result = disk::run(partition.log(), || {
            append.push(piece).map_err(|error| partition.failed(error))
        });
        self.partition.shared().note_bytes(piece.len() as u64);
        self.show_progress();
        result
    }

    /// What was appended so far, whole batches only.
    pub fn progress(&self) -> Option<MirrorAppendInfo> {
        self.append.as_ref().map(|append| append.progress().clone())
    }

    /// Ends the append; a cut-off last batch is dropped.
    pub fn finish(mut self) -> Result<MirrorAppendInfo, ReplicaError> {
        let Some(append) = self.append.take() else {
            return Err(self.partition.not_mirroring());
        };
        let result = append.finish();
        self.show_progress();
        result.map_err(|error| self.partition.failed(error))
    }

    fn show_progress(&mut self) {
        let end = self.partition.log().log_end_offset();
        if end != self.end_offset {
            self.end_offset = end;
            self.partition.mirrored();
        }
    }
}

impl Drop for PartitionMirrorAppend {
    fn drop(&mut self) {
        drop(self.append.take());
        self.partition.count_mirror_append(-1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log that is opened counts as transactional up to its end.
    #[test]
    fn a_transaction_after_an_earlier_wait_gets_its_own() {
        let (mut unheld, start) = (UnheldTransactions::default(), Instant::now());
        let mut at = |waits: u32, end| unheld.advance(end, start + waits * PROVISIONAL_HOLD);
        assert_eq!([at(0, 100), at(1, 100), at(5, 100)], [0, 100, 100]);
        assert_eq!([at(6, 120), at(7, 130), at(8, 130)], [100, 120, 130]);
    }
}

//! The way in for the data plane of a mirror: verbatim appends by pieces, cuts, and the source's
//! log start.
//!
//! Everything here is allowed only while the partition is read-only by its mirror. Whole batches
//! become visible as they arrive (below the epoch gate), waiting fetches are woken at once, and the
//! syncer is told so that they are on disk within its bounds. Batches that are buffered for the
//! journal become visible with its next commit.

use std::sync::Arc;

use tarn_log::{MirrorAppend, MirrorAppendInfo, MirrorBounds, Urgency, WholeAppend};
use tarn_types::TimeMs;

use crate::disk;
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::partition::Partition;

/// Fewer local batches than this, as from a monitoring producer, do not slow a catch-up.
const PACING_BATCHES_PER_SECOND: u32 = 100;

/// A verbatim append under way. Holds no lock; may live across awaits. Dropping it drops an
/// unfinished batch.
#[derive(Debug)]
pub struct PartitionMirrorAppend {
    partition: Arc<Partition>,
    /// `None` only after `finish`.
    append: Option<MirrorAppend>,
    end_offset: i64,
}

impl Partition {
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
            Ok(mut append) => {
                if self.is_mirror_append_awaited() {
                    append.set_awaited();
                } else if self.shared().durability == Durability::Disk {
                    append.set_journaled();
                }
                Ok(PartitionMirrorAppend {
                    partition: self.clone(),
                    append: Some(append),
                    end_offset: expected_offset,
                })
            }
            Err(error) => {
                self.count_mirror_append(-1);
                Err(error)
            }
        }
    }

    /// As [`Self::mirror_append`] with one push and the finish, when `bytes` is all that was sent.
    /// On error the batches before the bad one stay.
    pub fn mirror_append_whole(
        &self,
        expected_offset: i64,
        bounds: MirrorBounds,
        bytes: &[u8],
        now: TimeMs,
    ) -> Result<MirrorAppendInfo, ReplicaError> {
        let whole = WholeAppend {
            bytes,
            expected_offset,
            bounds,
            is_awaited: self.is_mirror_append_awaited(),
            is_journaled: self.shared().durability == Durability::Disk,
            now,
        };
        let log = self.log();
        disk::run(log, || {
            self.as_mirror(|| {
                let end_before = log.log_end_offset();
                let appended = log.append_whole(whole);
                self.shared().note_bytes(bytes.len() as u64);
                // While the guard is pinned, because it decides when the batches become visible.
                if log.log_end_offset() != end_before {
                    self.mirrored();
                }
                appended
            })
        })
    }

    /// Whether nobody relies on a mirrored append before it is synced.
    fn is_mirror_append_awaited(&self) -> bool {
        self.has_followers() && self.needs_follower_disk()
    }

    /// Syncs an append of a backlog, one log at a time, if local producers share the disk.
    /// Otherwise a catch-up fills the page cache, and their syncs queue behind its writeback.
    pub async fn mirror_pace(&self, now: TimeMs) {
        let log = self.log();
        if log.dir_state().awaited_batches_per_second(now) < PACING_BATCHES_PER_SECOND {
            return;
        }
        let _turn = self.shared().pacing_turn(log.dir_state().path()).await;
        let end = std::iter::once((self, log.log_end_offset()));
        if let Some(synced) = Partition::sync_together(end, Urgency::Immediate) {
            // The next append reports a failure.
            let _ = synced.await;
        }
    }

    /// Cuts the log so that no batch with an offset ≥ `offset` stays; gives the new log end. Blocks
    /// on disk.
    pub fn mirror_truncate_to(&self, offset: i64) -> Result<i64, ReplicaError> {
        let end = self.as_mirror(|| {
            self.move_archive_baseline(offset.min(self.log().log_end_offset()));
            self.log().truncate_to(offset)
        })?;
        self.log_was_cut();
        Ok(end)
    }

    /// As [`Self::mirror_truncate_to`], for a consistent failover. The hold has kept the cleaner
    /// away from every transaction whose outcome that changes.
    pub fn mirror_truncate_to_point(&self, offset: i64) -> Result<i64, ReplicaError> {
        let end = self.as_mirror(|| self.log().truncate_keeping_outcomes(offset))?;
        self.log_was_cut();
        Ok(end)
    }

    /// Discards the whole log; it starts again at `offset`. Blocks on disk.
    pub fn mirror_truncate_fully_and_start_at(&self, offset: i64) -> Result<(), ReplicaError> {
        self.as_mirror(|| {
            self.move_archive_baseline(offset);
            self.log().truncate_fully_and_start_at(offset)
        })?;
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
    /// watermark or a [`MirrorHold`]. The disk follows in the background.
    pub fn mirror_advance_log_start(&self, offset: i64) -> Result<i64, ReplicaError> {
        let hold = self.mirror_hold();
        let offset = hold.map_or(offset, |it| offset.min(it.delete_below));
        if offset <= self.log().log_start_offset() {
            return Ok(self.log().log_start_offset());
        }
        let start = self.as_mirror(|| self.log().raise_log_start(offset))?;
        self.shared().note_raised_start();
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

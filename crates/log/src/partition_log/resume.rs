//! Keeps a recovery from scanning the whole active segment, with a [`SegmentCheckpoint`].
//!
//! A checkpoint is written after its batches and index entries are synced, and is used only at or
//! below the stored recovery point. A truncation or a roll removes it, and the flush that next
//! raises the recovery point syncs that removal. Without one, the whole segment is scanned.

use std::sync::Arc;
use std::{fs, io};

use super::{PartitionLog, Writer};
use crate::disk::stall;
use crate::error::LogError;
use crate::segment::Segment;
use crate::segment_checkpoint::{FILE, SegmentCheckpoint};

/// A checkpoint writes about 20 KiB, so it is due only after this many appended bytes.
pub(crate) const CHECKPOINT_EVERY_BYTES: u64 = 512 << 10;

/// A checkpoint whose batches and index entries may not be synced yet.
#[derive(Debug)]
struct Pending {
    log: Arc<PartitionLog>,
    segment: Arc<Segment>,
    truncations: u64,
    checkpoint: SegmentCheckpoint,
}

/// The segment checkpoints that are due in a log directory.
#[derive(Debug)]
#[must_use]
pub struct SegmentCheckpoints(Vec<Pending>);

impl SegmentCheckpoints {
    pub(crate) fn begin(logs: &[Arc<PartitionLog>], every_bytes: u64) -> Self {
        // A log that fails here fails again in its next append or flush, which reports it.
        let due = |log: &Arc<PartitionLog>| log.begin_checkpoint(every_bytes).ok().flatten();
        SegmentCheckpoints(logs.iter().filter_map(due).collect())
    }

    /// Writes the checkpoints of the logs that have been flushed meanwhile, one at a time so that
    /// commits pass between them. Stops early once `is_cancelled`. Blocks on disk.
    pub fn write(self, is_cancelled: impl Fn() -> bool) -> Result<(), LogError> {
        let mut outcome = Ok(());
        for pending in self.0.iter().take_while(|_| !is_cancelled()) {
            outcome = outcome.and(pending.write());
        }
        outcome
    }
}

impl Pending {
    fn write(&self) -> Result<(), LogError> {
        let (log, checkpoint) = (&self.log, &self.checkpoint);
        let (synced, content) = (self.segment.sync_written_indexes(), checkpoint.encode());
        let mut w = log.lock_writer();
        let is_current = !w.closed
            && w.truncations == self.truncations
            && log
                .active()
                .is_some_and(|it| Arc::ptr_eq(&it, &self.segment));
        if !is_current || log.recovery_point() < checkpoint.end_offset {
            return Ok(());
        }
        synced?;
        log.state
            .replace_file(&log.dir.join(FILE), &content, false)?;
        w.checkpoint_position = checkpoint.position;
        Ok(())
    }
}

impl PartitionLog {
    fn begin_checkpoint(self: &Arc<Self>, every_bytes: u64) -> Result<Option<Pending>, LogError> {
        let w = self.lock_writer();
        self.check_writable(&w)?;
        let is_due = |it: &Arc<Segment>| it.size() > w.checkpoint_position + every_bytes;
        let Some(segment) = self.active().filter(is_due) else {
            return Ok(None);
        };
        let mut epochs = self.epochs.read().clone();
        epochs.truncate_from_start(segment.base_offset);
        let checkpoint = SegmentCheckpoint {
            base_offset: segment.base_offset,
            position: segment.size(),
            end_offset: self.log_end_offset(),
            indexes: segment.write_indexes()?,
            epochs: epochs.entries().to_vec(),
            producers: self.producers.lock().clone(),
        };
        Ok(Some(Pending {
            log: Arc::clone(self),
            segment,
            truncations: w.truncations,
            checkpoint,
        }))
    }

    /// Restores the indexes of `segment`, the epochs and the producers from a usable checkpoint.
    /// Returns the position and the offset at which the scan continues.
    pub(super) fn resume(
        &self,
        w: &mut Writer,
        segment: &Segment,
        recovery_point: i64,
    ) -> Result<Option<(u64, i64)>, LogError> {
        let read = fs::read(self.dir.join(FILE)).ok();
        let Some(checkpoint) = read.and_then(|bytes| SegmentCheckpoint::decode(&bytes)) else {
            return Ok(None);
        };
        let is_usable = checkpoint.base_offset == segment.base_offset
            && checkpoint.end_offset <= recovery_point
            && segment.restore_indexes(&checkpoint)?;
        if !is_usable {
            return Ok(None);
        }
        for entry in checkpoint.epochs {
            self.begin_epoch(w, entry.epoch, entry.start_offset)?;
        }
        *self.producers.lock() = checkpoint.producers;
        w.checkpoint_position = checkpoint.position;
        Ok(Some((checkpoint.position, checkpoint.end_offset)))
    }

    /// Must precede any change of the active segment other than an append.
    pub(super) fn remove_checkpoint(&self, w: &mut Writer) -> Result<(), LogError> {
        let _busy = stall::enter(&self.state);
        let path = self.dir.join(FILE);
        match fs::remove_file(&path) {
            Ok(()) => w.new_files = true,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(self.state.fatal("remove", &path, &e)),
        }
        w.checkpoint_position = 0;
        Ok(())
    }
}

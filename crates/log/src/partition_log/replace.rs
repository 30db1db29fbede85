//! Replaces the content of a log while it stays readable and writable.
//!
//! A second log is built from upstream batches, followed by what the live log has appended in the
//! meantime. One atomic rename then exchanges the two directories. The work directory is named like
//! a deleted partition, so startup removes whichever log a crash leaves in it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rustix::fs::statvfs;
use tarn_types::TimeMs;

use super::integrity::Generation;
use super::{PartitionLog, Writer};
use crate::config::{LogConfig, OpenOptions};
use crate::disk::state::LogDirState;
use crate::epochs::EpochCache;
use crate::error::LogError;
use crate::partition_metadata::{Integrity, PartitionMetadata};
use crate::segment::Segment;
use crate::txn_index::TxnFiles;
use crate::{names, private};

const COPY_BYTES: u64 = 1 << 20;
/// A replacement leaves this much free for live logs, or a twentieth of a small disk.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// Rounds of copying and syncing the tail before appends are blocked for the rest.
const CATCH_UP_ROUNDS: usize = 3;

/// The future content of a log. Dropping it discards the work. Every method blocks on disk.
#[derive(Debug)]
pub struct Replacement {
    live: Arc<PartitionLog>,
    staged: Arc<PartitionLog>,
    work_dir: PathBuf,
    generation: Generation,
    now: TimeMs,
    upstream_end: AtomicI64,
    /// It also has the remote part of the live log.
    is_recall: bool,
}

impl PartitionLog {
    /// Begins an empty replacement, which is valid while the log stays in `generation`.
    pub fn begin_replacement(
        self: &Arc<Self>,
        generation: Generation,
        now: TimeMs,
    ) -> Result<Replacement, LogError> {
        let name = names::deleted_dir(&self.topic, self.partition);
        let work_dir = self.dir.with_file_name(name);
        let config = LogConfig {
            segment_ms: i64::MAX,
            roll_interval_ms: 0,
            ..LogConfig::clone(&self.config())
        };
        let options = OpenOptions {
            clean_shutdown: false,
            recovery_point: None,
            log_start_offset: 0,
            high_watermark: 0,
            topic_id: self.metadata.lock().content.topic_id.clone(),
            now_ms: now.0,
            // A failure here must not take the log directory offline.
            dir_state: LogDirState::detached(&work_dir),
        };
        let dir = work_dir.join(names::partition_dir(&self.topic, self.partition));
        let staged = PartitionLog::open(&dir, config, options)?;
        private::create_dir_all(&work_dir)
            .map_err(|e| LogError::reading("cannot create", &work_dir, e))?;
        self.tracking.lock().cleaner_pauses += 1;
        let replacement = Replacement {
            live: Arc::clone(self),
            staged,
            work_dir,
            generation,
            now,
            upstream_end: AtomicI64::new(i64::MAX),
            is_recall: false,
        };
        let start = self.local_start_offset();
        replacement.staged.truncate_fully_and_start_at(start)?;
        Ok(replacement)
    }

    /// Begins a replacement that brings the remote part back to disk; see [`Replacement::recall`].
    pub fn begin_recall(self: &Arc<Self>, now: TimeMs) -> Result<Replacement, LogError> {
        let mut replacement = self.begin_replacement(self.generation(), now)?;
        replacement.is_recall = true;
        replacement.check_space(self.total_bytes())?;
        let start = self.log_start_offset();
        replacement.staged.truncate_fully_and_start_at(start)?;
        Ok(replacement)
    }

    /// Closes the active segment unless it is empty.
    fn roll_at_end(&self, w: &mut Writer, now: TimeMs) -> Result<(), LogError> {
        match self.active() {
            Some(active) if active.size() == 0 => Ok(()),
            Some(_) => self.roll(w, self.log_end_offset(), now).map(drop),
            None => self
                .make_first_segment(w, self.log_end_offset(), now)
                .map(drop),
        }
    }

    /// Opens the files in this log's directory that correspond to `segments`.
    fn reload(&self, segments: &[Arc<Segment>], now: TimeMs) -> Result<(), LogError> {
        let interval = u64::from(self.config.load().index_interval_bytes);
        let mut loaded = Vec::new();
        for old in segments {
            let any = old.txns.has_any();
            let files = TxnFiles {
                index: any,
                crc: any,
            };
            let base = old.base_offset;
            let (segment, _) = Segment::load(&self.dir, base, &self.state, now.0, interval, files)?;
            segment.release_files();
            loaded.push(segment);
        }
        if let Some(active) = loaded.last() {
            let end = active.restore_tail()?;
            self.publish_end(active, 0, end);
        }
        self.set_segments(loaded);
        Ok(())
    }
}

impl Replacement {
    /// Declares that the upstream log ended at or before `offset` when it was last read.
    pub fn set_upstream_end(&self, offset: i64) {
        self.upstream_end.store(offset, Ordering::Release);
    }

    /// The offset after the batches that it has so far.
    pub fn end_offset(&self) -> i64 {
        self.staged.log_end_offset()
    }

    /// The local start offset of the live log after the exchange.
    fn start_offset(&self) -> i64 {
        match self.is_recall {
            true => self
                .live
                .log_start_offset()
                .max(self.staged.local_start_offset()),
            false => self.live.local_start_offset(),
        }
    }

    fn check_space(&self, bytes: u64) -> Result<(), LogError> {
        let path = &self.work_dir;
        let disk = statvfs(path).map_err(|e| LogError::reading("cannot stat", path, e.into()))?;
        let reserve = FREE_BYTES_MIN.min((disk.f_blocks / 20).saturating_mul(disk.f_frsize));
        if disk.f_bavail.saturating_mul(disk.f_frsize) < reserve + bytes {
            return Err(LogError::NoSpace { path: path.clone() });
        }
        Ok(())
    }

    /// Copies the whole live log, and commits the copy. After [`LogError::RemotePending`] or an
    /// error of the bucket, the next call continues where this one stopped.
    pub fn recall(&self) -> Result<(), LogError> {
        self.commit(self.live.integrity(), false).map(drop)
    }

    /// Appends batches, which are validated like any copy. A partial last batch is ignored.
    pub fn append(&self, batches: &[u8]) -> Result<(), LogError> {
        if self.live.generation() != self.generation {
            return Err(LogError::Superseded);
        }
        self.check_space(batches.len() as u64)?;
        let staged = &self.staged;
        let mut append = staged.mirror_append(staged.log_end_offset(), self.now)?;
        append.push(batches)?;
        append.finish()?;
        staged.set_high_watermark(self.live.high_watermark());
        Ok(())
    }

    /// Appends what the live log has after the replacement's end.
    fn copy_tail(&self) -> Result<(), LogError> {
        let end = self.live.log_end_offset();
        while self.staged.log_end_offset() < end {
            let from = self.staged.log_end_offset();
            let slice = self.live.read(from, COPY_BYTES, end, true)?;
            self.append(&slice.ok_or(LogError::Superseded)?.read()?)?;
            if self.staged.log_end_offset() == from {
                return Err(LogError::Superseded);
            }
        }
        self.staged.set_high_watermark(self.live.high_watermark());
        Ok(())
    }

    /// Whether a `read_committed` reader builds the same table from both logs.
    pub fn has_same_table(&self) -> Result<bool, LogError> {
        self.copy_tail()?;
        let stable = self.live.local_start_offset()..self.staged.last_stable_offset();
        Ok(self.live.last_stable_offset() >= stable.end
            && self.live.has_same_table(&self.staged, stable)?)
    }

    /// Makes this the content of the live log. With `keep_old`, returns the directory that holds
    /// the previous content. [`LogError::Superseded`] means that the replacement is out of date.
    pub fn commit(
        &self,
        integrity: Integrity,
        keep_old: bool,
    ) -> Result<Option<PathBuf>, LogError> {
        let (live, staged) = (&*self.live, &*self.staged);
        for _ in 0..CATCH_UP_ROUNDS {
            self.copy_tail()?;
            staged.flush()?;
        }
        let _no_removal = live.removing.write();
        let _no_flush = live.flush_state.running.lock();
        let mut w = live.lock_writer();
        live.check_writable(&w)?;
        self.copy_tail()?;
        self.check_current()?;
        if live.active().is_some_and(|it| w.written_to > it.size()) {
            return Err(LogError::AppendInProgress);
        }
        live.release_journal(&mut w)?;
        // Both logs end in the same empty segment, so the log end that readers hold stays valid.
        live.roll_at_end(&mut w, self.now)?;
        live.retain_all();
        let mut metadata = live.metadata.lock();
        let start = self.start_offset();
        let upstream_end = self.upstream_end.load(Ordering::Acquire);
        let content = PartitionMetadata {
            topic_id: metadata.content.topic_id.clone(),
            log_start: Some(start).filter(|start| *start > 0),
            contiguous: false,
            compaction: match self.is_recall {
                true => metadata.content.compaction,
                false => live.checked_state(integrity, upstream_end),
            },
        };
        self.seal(&content)?;
        let stray = || names::stray_dir(&live.topic, live.partition);
        let kept = keep_old.then(|| live.dir.with_file_name(stray()));
        self.exchange(&mut w, kept.as_deref())?;
        live.publish_start(start);
        let mut tracking = live.tracking.lock();
        tracking.stored = content.compaction;
        tracking.generation.0 += 1;
        tracking.first_copy = None;
        metadata.content = content;
        Ok(kept)
    }

    fn check_current(&self) -> Result<(), LogError> {
        let (live, staged) = (&self.live, &self.staged);
        // After a failover nothing would end a transaction that only the replacement has open.
        let open = live.open_transactions();
        let is_open = |id| open.iter().any(|it| it.producer_id == id);
        let is_current = live.generation() == self.generation
            && staged.log_end_offset() == live.log_end_offset()
            && staged.latest_epoch() <= live.latest_epoch()
            && staged
                .open_transactions()
                .iter()
                .all(|it| is_open(it.producer_id));
        is_current.then_some(()).ok_or(LogError::Superseded)
    }

    /// Completes and syncs the staged directory.
    fn seal(&self, metadata: &PartitionMetadata) -> Result<(), LogError> {
        let staged = &self.staged;
        // Either log can lack the first batches of an epoch.
        let mut entries = [self.live.epochs(), staged.epochs()].concat();
        entries.sort_by_key(|it| (it.epoch, it.start_offset));
        let mut w = staged.lock_writer();
        staged.roll_at_end(&mut w, self.now)?;
        staged.change_epochs(&mut w, |epochs| {
            *epochs = EpochCache::default();
            for entry in entries {
                epochs.assign(entry.epoch, entry.start_offset);
            }
            epochs.truncate_from_start(metadata.log_start.unwrap_or(0));
            true
        })?;
        drop(w);
        staged.close_clean()?;
        staged.write_metadata(metadata, true)
    }

    fn exchange(&self, w: &mut Writer, kept: Option<&Path>) -> Result<(), LogError> {
        let (live, staged) = (&*self.live, &*self.staged);
        let failed = |e| LogError::reading("cannot exchange", &live.dir, e);
        if let Some(kept) = kept {
            fs::rename(&staged.dir, kept).map_err(failed)?;
        }
        let _readers_wait = live.reloading.lock();
        // Files are opened by path on demand, so the old segments must not outlive their names.
        let old = live.segments.load_full();
        old.iter().for_each(|it| it.set_retired(true));
        let other = kept.unwrap_or(&staged.dir);
        if let Err(e) = tarn_os::exchange(other, &live.dir) {
            old.iter().for_each(|it| it.set_retired(false));
            // Left behind on failure, it is only a stray directory.
            let _ = fs::remove_dir_all(other);
            return Err(failed(e));
        }
        live.replaced.fetch_add(1, Ordering::AcqRel);
        let reloaded = live.reload(&staged.segments.load(), self.now);
        live.replaced.fetch_add(1, Ordering::AcqRel);
        reloaded
            .and_then(|()| live.state.sync_dir(live.state.path()))
            .and_then(|()| live.state.sync_dir(&self.work_dir))
            .map_err(|e| live.state.take_offline(&e.to_string()))?;
        w.truncations += 1;
        w.dirty.clear();
        w.snapshots = staged.lock_writer().snapshots.clone();
        live.cleaner.rewind(0);
        *live.epochs.write() = staged.epochs.read().clone();
        let mut producers = live.producers.lock();
        *producers = staged.producers.lock().clone();
        producers.high_watermark_moved(live.high_watermark());
        live.note_first_unstable(&producers);
        Ok(())
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        self.live.tracking.lock().cleaner_pauses -= 1;
        self.staged.close_dirty();
        if let Err(error) = fs::remove_dir_all(&self.work_dir) {
            let dir = self.work_dir.display();
            tracing::warn!(%dir, %error, "cannot remove a work directory until the next startup");
        }
    }
}

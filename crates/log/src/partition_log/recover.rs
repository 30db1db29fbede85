//! Opening: what is on disk, which part of it is checked, where it is cut. What stands beside the
//! segments is judged in `side_files.rs`.
//!
//! Segments wholly below the recovery point or the log start are believed (their headers are still
//! checked when they are read), and so is what precedes a segment checkpoint. Everything else is
//! walked: batches at or above the recovery point must pass their CRC, and the log is cut at the
//! first that does not, whatever follows. A bad batch below the recovery point was synced once:
//! that is damage, and nobody cuts it silently.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use tarn_records::{ControlRecord, ControlType, parse_control_record};
use tarn_types::{LeaderEpoch, TimeMs};

use super::append::Incoming;
use super::clean::CleanerState;
use super::flush_state::FlushState;
use super::journaled::Mark;
use super::salvage;
use super::{LogEnd, PartitionLog, Writer};
use crate::checkpoint;
use crate::cleaner;
use crate::config::{LogConfig, OpenOptions};
use crate::descriptors::is_shortage;
use crate::epochs::EpochCache;
use crate::error::LogError;
use crate::names;
use crate::producers::Producers;
use crate::scan::{Found, Scanner, Stop};
use crate::segment::Segment;
use crate::txn_index::TxnFiles;

/// Control batches are tiny; a larger one is no marker of ours or Kafka's.
pub(crate) const CONTROL_BATCH_BYTES_MAX: usize = 64 * 1024;

/// After a crash the last bytes of a walk are checked although they were synced: cheap, and a disk
/// that lies about a sync lies about its last bytes.
const RECHECK_BYTES: u64 = 8 << 20;

/// What a directory listing gave.
#[derive(Debug, Default)]
struct Listing {
    bases: BTreeSet<i64>,
    snapshots: BTreeSet<i64>,
    /// By base offset, where there is any.
    txns: BTreeMap<i64, TxnFiles>,
    /// Index files without a log.
    orphans: Vec<(i64, PathBuf)>,
}

impl PartitionLog {
    /// Opens the log in `dir` (named `<topic>-<partition>`). A directory that does not exist is an
    /// empty log and stays non-existent until the first append or until a start offset must be
    /// remembered. Recovers as `options` say. Fails with [`LogError::Missing`] when the checkpoints
    /// or the files themselves prove that a part of the log is not there any more.
    pub fn open(
        dir: &Path,
        config: LogConfig,
        options: OpenOptions,
    ) -> Result<Arc<PartitionLog>, LogError> {
        let name = dir.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        let Some((topic, partition)) = names::parse_partition_dir(name) else {
            let reason = "a partition directory must be named <topic>-<partition>".to_owned();
            return Err(LogError::BadFile {
                path: dir.to_path_buf(),
                reason,
            });
        };
        let log = PartitionLog {
            dir: dir.to_path_buf(),
            name: name.into(),
            topic: topic.to_owned(),
            partition,
            topic_id: options.topic_id.clone(),
            state: Arc::clone(&options.dir_state),
            config: ArcSwap::from_pointee(config),
            segments: ArcSwap::default(),
            end: Default::default(),
            log_start: AtomicI64::new(0),
            remote: Default::default(),
            deleted_below: AtomicI64::new(0),
            high_watermark: AtomicI64::new(0),
            flush_state: FlushState::default(),
            cleaner: CleanerState::default(),
            transactional_end: AtomicI64::new(0),
            gap_end: AtomicI64::new(0),
            recent: Default::default(),
            tracking: Mutex::default(),
            removing: RwLock::new(()),
            reloading: Mutex::new(()),
            replaced: 0.into(),
            first_unstable: AtomicI64::new(i64::MAX),
            latest_epoch: AtomicI32::new(LeaderEpoch::NONE.0),
            epochs: RwLock::default(),
            producers: Mutex::default(),
            writer: Mutex::new(Writer::default()),
            rebuilding: Mutex::new(()),
            epochs_file: Mutex::new(()),
            me: OnceLock::new(),
            metadata: Mutex::default(),
        };
        log.load(&options)?;
        log.note_transactional(log.log_end_offset());
        let log = Arc::new(log);
        let _ = log.me.set(Arc::<PartitionLog>::downgrade(&log));
        Ok(log)
    }

    fn load(&self, options: &OpenOptions) -> Result<(), LogError> {
        self.load_metadata(options.topic_id.as_ref())?;
        cleaner::finish_swaps(&self.dir, &self.state)?;
        let listing = list(&self.dir)?;
        self.judge_orphans(&listing.bases, &listing.orphans)?;
        if listing.bases.is_empty() {
            return self.refuse_empty(options);
        }
        let mut w = self.lock_writer();
        w.snapshots = listing.snapshots;
        let interval = u64::from(self.config.load().index_interval_bytes);
        let (mut segments, mut distrusted) = (Vec::new(), Vec::new());
        for base in listing.bases {
            let txns = listing.txns.get(&base).copied().unwrap_or_default();
            let (segment, good) =
                Segment::load(&self.dir, base, &self.state, options.now_ms, interval, txns)?;
            if !good {
                distrusted.push(segments.len());
            }
            segments.push(segment);
        }
        self.set_segments(segments.clone());
        let known_epochs = self.load_epochs()?;
        let epochs_from = self.epochs.read().entries().first().map(|e| e.start_offset);
        let clean = match options.clean_shutdown {
            true => self.open_clean(&mut w, &segments, &distrusted, options.recovery_point)?,
            false => None,
        };
        let end = match clean {
            Some(end) => {
                self.refuse_lost_front(epochs_from)?;
                end
            }
            None => self.open_unclean(&mut w, &segments, &distrusted, options.recovery_point)?,
        };
        if !known_epochs {
            self.rebuild_epochs(&mut w)?;
        }
        self.settle(&mut w, options, end, epochs_from)?;
        if segments.len() > 1 {
            // Found in batches, perhaps in front of the active segment. They stay behind too,
            // because a roll can come before the next flush.
            w.epochs_unsynced |= w.epochs_behind;
        }
        if known_epochs && !self.epochs_agree(self.local_start_offset()..end) {
            tracing::error!(
                log = names::partition_dir(&self.topic, self.partition),
                "{} does not match the log; rebuilding the leader epochs from the log",
                checkpoint::LEADER_EPOCHS
            );
            self.rebuild_epochs(&mut w)?;
            let start = self.local_start_offset();
            self.change_epochs(&mut w, |c| c.truncate_from_start(start))?;
        }
        self.segments.load().iter().for_each(|s| s.release_files());
        Ok(())
    }

    /// Everything was synced: only what stands behind the last index entry is scanned. `None`
    /// when the log goes on behind its recovery point: then the marker of the clean stop is not
    /// about this state of it.
    fn open_clean(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        distrusted: &[usize],
        recovery_point: Option<i64>,
    ) -> Result<Option<i64>, LogError> {
        self.rebuild_distrusted(w, segments, distrusted)?;
        let Some(last) = segments.last() else {
            return Ok(Some(0));
        };
        // It is appended to.
        self.settle_txn_index(w, segments, last)?;
        let mut end = last.restore_tail()?;
        if last.index_is_wrong() {
            self.rebuild_indexes(last)?;
            end = last.restore_tail()?;
        }
        let closed_at = recovery_point.unwrap_or(end);
        self.refuse_short(last, end..closed_at)?;
        if end > closed_at {
            return Ok(None);
        }
        self.refuse_gaps(segments)?;
        *self.producers.lock() = self.replay_producers(w, segments, end)?;
        self.flush_state
            .recovery_point
            .store(end, Ordering::Release);
        self.flush_state.durable_end.store(end, Ordering::Release);
        self.mark_durable(w, Mark::At(last.base_offset, last.size()));
        Ok(Some(end))
    }

    fn open_unclean(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        distrusted: &[usize],
        recovery_point: Option<i64>,
    ) -> Result<i64, LogError> {
        let synced = recovery_point.unwrap_or(0);
        let start = self.kept_log_start().unwrap_or(0);
        let from = super::read::floor(segments, synced.max(start));
        self.refuse_gaps(&segments[..=from])?;
        let kept = distrusted.partition_point(|at| *at < from);
        self.rebuild_distrusted(w, segments, &distrusted[..kept])?;
        let (mut position, mut next) = self.begin_scan(w, segments, from, synced)?;
        for at in from..segments.len() {
            let s = &segments[at];
            if at > from && self.is_gap(next, s) {
                if recovery_point.is_none() || next.max(start) < synced {
                    return self.refuse_gap(next, s).map(|()| next);
                }
                // Never synced: a power cut took what was in between.
                let before = &segments[at - 1];
                let reason = format!("offsets {next} to {} are missing", s.base_offset - 1);
                self.cut_behind(w, segments, at - 1, before.size(), next, &reason)?;
                break;
            }
            let cut = if at > from && s.base_offset < next {
                Some((0, format!("segment starts below offset {next}")))
            } else {
                next = next.max(s.base_offset);
                self.walk(w, s, std::mem::take(&mut position), synced, &mut next)?
            };
            w.mark_dirty(s);
            let is_last = at + 1 == segments.len();
            let Some((position, reason)) = cut else {
                if !is_last {
                    unless_short(s.seal())?;
                }
                continue;
            };
            // What lies below the log start is given up already.
            if next.max(start) < synced || (recovery_point.is_none() && !is_last) {
                return Err(s.damaged(Stop::Bad { position, reason }, next));
            }
            self.cut_behind(w, segments, at, position, next, &reason)?;
            break;
        }
        if let Some(last) = segments.last() {
            self.refuse_short(last, next.max(start)..synced)?;
        }
        let point = synced.min(next);
        if recovery_point.is_some() {
            self.rewrite_segments(w, point.max(start))?;
        }
        self.flush_state
            .recovery_point
            .store(point, Ordering::Release);
        self.flush_state.durable_end.store(point, Ordering::Release);
        Ok(next)
    }

    /// Sets the epochs and the producers to their state where the scan of `segments[from]` begins,
    /// and returns that position and offset.
    fn begin_scan(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        from: usize,
        synced: i64,
    ) -> Result<(u64, i64), LogError> {
        let first = &segments[from];
        // What is found again in the batches is written again.
        w.epochs_behind |= self.epochs.write().truncate_from_end(first.base_offset);
        let resumed = self.resume(w, first, synced)?;
        if resumed.is_none() || from + 1 < segments.len() {
            self.remove_checkpoint(w)?;
        }
        if resumed.is_none() {
            *self.producers.lock() = self.replay_producers(w, segments, first.base_offset)?;
        }
        Ok(resumed.unwrap_or((0, first.base_offset)))
    }

    /// Makes the next flush write the batches from `offset` on again, because an earlier process
    /// may have failed to sync them. Opening does this from the recovery point, if it has one. Call
    /// it before the first append.
    pub fn rewrite_from(&self, offset: i64) -> Result<(), LogError> {
        self.rewrite_segments(&mut self.lock_writer(), offset)
    }

    fn rewrite_segments(&self, w: &mut Writer, offset: i64) -> Result<(), LogError> {
        let segments = self.segments.load_full();
        for segment in segments.iter().skip(super::read::floor(&segments, offset)) {
            if let Some(first) = segment.locate(offset, segment.size())? {
                segment.log.rewrite(first.position..segment.size())?;
                w.mark_dirty(segment);
            }
        }
        Ok(())
    }

    /// Walks one segment into indexes, epochs and producers; `Some` tells where it must be cut.
    fn walk(
        &self,
        w: &mut Writer,
        s: &Arc<Segment>,
        from_position: u64,
        synced: i64,
        next: &mut i64,
    ) -> Result<Option<(u64, String)>, LogError> {
        if from_position == 0 {
            s.reset_indexes()?;
            s.index_is_right();
            s.txns.reset()?;
        }
        let mut scan = Scanner::new(&s.log, from_position..s.size());
        let recheck_from = s.size().saturating_sub(RECHECK_BYTES);
        loop {
            let recheck = scan.position() >= recheck_from;
            let found = match scan.next(|h| recheck || h.last_offset() >= synced) {
                Ok(Some(found)) => found,
                // The file was removed above, and later starts believe that it is there.
                Ok(None) => return unless_short(s.txns.seal(s.size())).map(|()| None),
                Err(Stop::Failed(e)) => return Err(e),
                Err(Stop::Bad { position, reason }) => return Ok(Some((position, reason))),
            };
            let h = found.header;
            if h.base_offset < *next || !s.can_hold(h.last_offset()) {
                let reason = format!(
                    "batch at offset {} does not follow offset {next}",
                    h.base_offset
                );
                return Ok(Some((found.position, reason)));
            }
            let control = read_control(s, &found)?;
            self.take_in(w, s, &Incoming { header: h, control }, found.position)?;
            *next = h.next_offset();
        }
    }

    fn cut_behind(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        at: usize,
        position: u64,
        next: i64,
        reason: &str,
    ) -> Result<(), LogError> {
        let s = &segments[at];
        self.state.dropped_data.set();
        s.log.unshare()?;
        let later = &segments[at + 1..];
        let lost: u64 = s.size() - position + later.iter().map(|s| s.size()).sum::<u64>();
        let log = names::partition_dir(&self.topic, self.partition);
        if later.iter().any(|l| l.size() > 0) || salvage::good_batch_behind(s, position, next)? {
            // Not a torn tail: something whole stands behind the damage. It cannot stay in the log,
            // but it is not thrown away.
            self.release_journal(w)?;
            salvage::set_aside(&self.state, &self.dir, s, position, later)?;
            tracing::error!(
                log,
                offset = next,
                position,
                bytes = lost,
                reason,
                "log is corrupt and was truncated to this offset; the removed bytes are saved in \
                 *.damaged files in the partition directory"
            );
        } else {
            tracing::warn!(
                log,
                offset = next,
                position,
                bytes = lost,
                reason,
                "unclean shutdown: truncated an incomplete write at the end of the log"
            );
        }
        for l in later.iter().rev() {
            l.remove()?;
        }
        s.publish(position);
        s.cut_unpublished()?;
        s.sync(false)?;
        w.new_files = true;
        self.set_segments(segments[..=at].to_vec());
        Ok(())
    }

    /// Last steps of every opening: offsets, watermark, stray files, descriptors.
    fn settle(
        &self,
        w: &mut Writer,
        options: &OpenOptions,
        mut end: i64,
        epochs_from: Option<i64>,
    ) -> Result<(), LogError> {
        let segments = self.segments.load_full();
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Ok(());
        };
        // A crash may have taken the segments behind one that a snapshot links.
        last.log.unshare()?;
        self.publish_end(last, last.size(), end);
        let claim = options.log_start_offset;
        let start = self.judge_log_start(first.base_offset..end, claim, epochs_from);
        self.publish_start(start);
        if start > end {
            tracing::warn!(
                log = names::partition_dir(&self.topic, self.partition),
                start,
                end,
                "log end offset is below the log start offset; continuing from the log start \
                 offset"
            );
            self.end.store(LogEnd {
                offset: start,
                segment_base: last.base_offset,
                position: last.size(),
            });
            self.roll(w, start, TimeMs(options.now_ms))?;
            end = start;
        }
        self.high_watermark
            .store(options.high_watermark.clamp(start, end), Ordering::Release);
        self.change_epochs(w, |c| {
            c.truncate_from_end(end) | (c.truncate_from_start(start))
        })?;
        self.latest_epoch.store(
            self.epochs.read().latest().unwrap_or_default().0,
            Ordering::Release,
        );
        {
            let mut producers = self.producers.lock();
            producers.high_watermark_moved(self.high_watermark());
            self.note_first_unstable(&producers);
        }
        let bases: BTreeSet<i64> = segments.iter().map(|s| s.base_offset).collect();
        let newest = w.snapshots.range(..=end).next_back().copied();
        self.drop_snapshots(w, |offset| {
            offset > end || (!bases.contains(&offset) && Some(offset) != newest)
        });
        if !options.clean_shutdown {
            last.give_back_leftover()?;
        }
        Ok(())
    }

    /// Reads the epoch checkpoint; false when it is not there or not whole.
    fn load_epochs(&self) -> Result<bool, LogError> {
        let path = self.dir.join(checkpoint::LEADER_EPOCHS);
        let parsed = match fs::read_to_string(&path) {
            Ok(text) => checkpoint::parse_epochs(&text),
            Err(e) if is_shortage(&e) => return Err(LogError::shortage("read", &path, &e)),
            // It is first written with the first batch.
            Err(e) if e.kind() == std::io::ErrorKind::NotFound && self.size_bytes() == 0 => {
                return Ok(false);
            }
            Err(e) => Err(e.to_string()),
        };
        Ok(match parsed {
            Ok(entries) => {
                *self.epochs.write() = EpochCache::new(entries);
                true
            }
            Err(reason) => {
                tracing::warn!(
                    path = %path.display(), reason,
                    "leader epoch checkpoint is invalid; rebuilding it from the log"
                );
                false
            }
        })
    }
    fn rebuild_epochs(&self, w: &mut Writer) -> Result<(), LogError> {
        let mut cache = EpochCache::default();
        for s in self.segments.load().iter() {
            let mut scan = Scanner::new(&s.log, 0..s.size());
            while let Some(b) = scan
                .next(|_| false)
                .map_err(|e| s.damaged(e, s.base_offset))?
            {
                cache.assign(LeaderEpoch(b.header.leader_epoch), b.header.base_offset);
            }
        }
        self.change_epochs(w, |c| {
            *c = cache;
            true
        })
    }
    /// Rebuilds the indexes of segments that have none, or none that can be used.
    fn rebuild_distrusted(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        distrusted: &[usize],
    ) -> Result<(), LogError> {
        for &at in distrusted {
            // Before there is an offset index: without one, nobody takes a missing transaction
            // index for an empty one.
            self.settle_txn_index(w, segments, &segments[at])?;
            self.rebuild_indexes(&segments[at])?;
        }
        Ok(())
    }
    pub(super) fn rebuild_indexes(&self, s: &Segment) -> Result<(), LogError> {
        tracing::warn!(
            segment = %s.log.path().display(),
            "index is missing or corrupt; rebuilding it"
        );
        s.reset_indexes()?;
        let interval = self.config.load().index_interval_bytes;
        let mut scan = Scanner::new(&s.log, 0..s.size());
        while let Some(b) = scan
            .next(|_| false)
            .map_err(|e| s.damaged(e, s.base_offset))?
        {
            s.note_batch(&b.header, b.position, interval)?;
        }
        s.index_is_right();
        s.seal()
    }

    /// Producer state as it was at offset `upto`: newest usable snapshot, then the batches behind
    /// it.
    pub(super) fn replay_producers(
        &self,
        w: &mut Writer,
        segments: &[Arc<Segment>],
        upto: i64,
    ) -> Result<Producers, LogError> {
        let (producers, unusable) = self.replay_from_snapshots(&w.snapshots, segments, upto)?;
        if !unusable.is_empty() {
            self.drop_snapshots(w, |o| unusable.contains(&o));
        }
        Ok(producers)
    }
    /// As [`Self::replay_producers`], without the writer; also gives the snapshots that cannot be
    /// used.
    pub(super) fn replay_from_snapshots(
        &self,
        snapshots: &BTreeSet<i64>,
        segments: &[Arc<Segment>],
        upto: i64,
    ) -> Result<(Producers, Vec<i64>), LogError> {
        let mut producers = Producers::default();
        let mut from = segments.first().map_or(0, |s| s.base_offset);
        let mut unusable = Vec::new();
        let newest_first = snapshots.range(..=upto).rev();
        for &offset in newest_first.take_while(|o| **o >= from) {
            let path = names::segment_file(&self.dir, offset, names::SNAPSHOT);
            let read = fs::read(&path);
            if let Err(e) = &read
                && is_shortage(e)
            {
                // It says nothing about the snapshot, which must not go for it.
                return Err(LogError::shortage("read", &path, e));
            }
            let read = read.map_err(|e| e.to_string());
            match read.and_then(|b| Producers::from_snapshot(&b).map_err(str::to_owned)) {
                Ok(p) => {
                    producers = p;
                    from = offset;
                    break;
                }
                Err(reason) => {
                    tracing::warn!(
                        path = %path.display(), reason,
                        "producer snapshot is invalid; falling back to an older one"
                    );
                    unusable.push(offset);
                }
            }
        }
        for s in &segments[super::read::floor(segments, from).min(segments.len())..] {
            if s.base_offset >= upto || from >= upto {
                break;
            }
            let start = s.locate(from, s.size())?.map_or(s.size(), |b| b.position);
            let mut scan = Scanner::new(&s.log, start..s.size());
            while let Some(b) = scan.next(|_| false).map_err(|e| s.damaged(e, from))? {
                if b.header.base_offset >= upto {
                    break;
                }
                if b.header.base_offset >= from
                    && (b.header.has_producer_id() || b.header.is_control())
                {
                    producers.apply(&b.header, read_control(s, &b)?.as_ref());
                }
            }
        }
        Ok((producers, unusable))
    }

    /// Removes snapshots that `which` selects; failing to remove one is harmless.
    pub(super) fn drop_snapshots(&self, w: &mut Writer, which: impl Fn(i64) -> bool) {
        let gone: Vec<i64> = w.snapshots.iter().copied().filter(|o| which(*o)).collect();
        for offset in gone {
            w.snapshots.remove(&offset);
            let path = names::segment_file(&self.dir, offset, names::SNAPSHOT);
            if let Err(e) = fs::remove_file(&path) {
                tracing::debug!(
                    path = %path.display(), error = %e,
                    "cannot remove an old producer snapshot"
                );
            }
        }
    }
}

/// A shortage leaves entries in memory, for the next flush.
fn unless_short(done: Result<(), LogError>) -> Result<(), LogError> {
    match done {
        Err(e) if e.is_shortage() => Ok(()),
        done => done,
    }
}

/// The control record of a batch in a file; malformed or oversized ones count as unknown: kept as
/// bytes, meaning nothing.
pub(super) fn read_control(s: &Segment, found: &Found) -> Result<Option<ControlRecord>, LogError> {
    if !found.header.is_control() {
        return Ok(None);
    }
    let mut bytes = vec![0u8; found.header.size().min(CONTROL_BATCH_BYTES_MAX)];
    s.log.read_at(&mut bytes, found.position)?;
    Ok(Some(control_or_unknown(&bytes)))
}

/// Reads a whole control batch leniently.
pub(crate) fn control_or_unknown(batch: &[u8]) -> ControlRecord {
    let record = tarn_records::BatchView::first(batch)
        .and_then(|v| v.records(CONTROL_BATCH_BYTES_MAX))
        .ok()
        .and_then(|mut r| r.next())
        .and_then(Result::ok);
    let unknown = ControlRecord {
        kind: ControlType::Unknown(-1),
        value: None,
    };
    record
        .and_then(|r| parse_control_record(&r).ok())
        .unwrap_or(unknown)
}

/// Lists a partition directory and clears what an interrupted run left: temp files, `.deleted`.
fn list(dir: &Path) -> Result<Listing, LogError> {
    let failed = |e: io::Error| LogError::reading("cannot list", dir, e);
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Listing::default()),
        other => other.map_err(failed)?,
    };
    let mut listing = Listing::default();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if name.ends_with(".tmp") || name.ends_with(".deleted") {
            fs::remove_file(entry.path()).map_err(failed)?;
            continue;
        }
        match names::parse_segment_file(name) {
            Some((base, names::LOG)) => _ = listing.bases.insert(base),
            Some((offset, names::SNAPSHOT)) => _ = listing.snapshots.insert(offset),
            Some((base, names::OFFSET_INDEX | names::TIME_INDEX)) => {
                listing.orphans.push((base, entry.path()))
            }
            Some((base, extension @ (names::TXN_INDEX | names::TXN_INDEX_CRC))) => {
                let files = listing.txns.entry(base).or_default();
                files.index |= extension == names::TXN_INDEX;
                files.crc |= extension == names::TXN_INDEX_CRC;
                listing.orphans.push((base, entry.path()))
            }
            _ => {}
        }
    }
    let bases = &listing.bases;
    listing.orphans.retain(|(base, _)| !bases.contains(base));
    Ok(listing)
}

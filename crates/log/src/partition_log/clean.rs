//! One run of the cleaner over one log: plan, map of keys, new segments, swap. Reads and writes
//! without any lock; the writer lock is taken to replace old segments by a new one.
//! Nothing at or above the high watermark, the last stable offset or the recovery point is touched,
//! nor the active segment. Not here: when to clean, and which log (`tarn_replica`).

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use tarn_records::{BatchHeader, BatchView, OpenedBatch};
use tarn_types::TimeMs;

use super::PartitionLog;
use crate::cleaner::{
    AbortedRanges, BATCH_BYTES_MAX, Bounds, ClosedSegment, Expiry, Filter, OffsetMap, Plan,
    TombstoneHold, Verdict, groups, opened, plan,
};
use crate::error::LogError;
use crate::names;
use crate::scan::{Found, Scanner};
use crate::segment::Segment;
use crate::types::CleanOutcome;

const OUTPUT_BUFFER_BYTES: usize = 1 << 20;

/// The cleaner's state for one log.
#[derive(Debug)]
pub(super) struct CleanerState {
    /// The cleaner has filtered everything below.
    cleaned_to: AtomicI64,
    /// The cleaner has read the keys below this offset. Unlike `cleaned_to`, it can include the
    /// last batch of the log, which a run does not change.
    seen_to: AtomicI64,
    /// The cleaner leaves everything at or above alone.
    limit: AtomicI64,
    /// See [`PartitionLog::take_new_transactions`]; `i64::MAX` if there are none.
    pub(super) new_transactions: AtomicI64,
    /// When everything that the last run left to expire has expired, epoch milliseconds.
    delete_horizon: AtomicI64,
    /// The same for the tombstones under a hold, without the time that the hold adds.
    held_delete_horizon: AtomicI64,
    /// Keeps a truncation apart from a swap of segments.
    pub(super) swapping: Mutex<()>,
}

impl Default for CleanerState {
    fn default() -> CleanerState {
        CleanerState {
            cleaned_to: AtomicI64::new(0),
            seen_to: AtomicI64::new(0),
            limit: AtomicI64::new(i64::MAX),
            new_transactions: AtomicI64::new(i64::MAX),
            delete_horizon: AtomicI64::new(i64::MAX),
            held_delete_horizon: AtomicI64::new(i64::MAX),
            swapping: Mutex::new(()),
        }
    }
}

impl CleanerState {
    /// Makes the records from `offset` on dirty.
    pub(super) fn rewind(&self, offset: i64) {
        self.cleaned_to.fetch_min(offset, Ordering::AcqRel);
        self.seen_to.fetch_min(offset, Ordering::AcqRel);
    }

    fn note_run(&self, filter: &Filter) {
        // The last batch stays dirty. Otherwise a value in it would outlive a tombstone in it.
        let cleaned_to = filter.seen_to.min(filter.log_end - 1);
        self.cleaned_to.store(cleaned_to, Ordering::Release);
        self.seen_to.fetch_max(filter.seen_to, Ordering::AcqRel);
        let horizon = filter.expiry.pending.unwrap_or(i64::MAX);
        self.delete_horizon.store(horizon, Ordering::Release);
        let held = filter.expiry.pending_held.unwrap_or(i64::MAX);
        self.held_delete_horizon.store(held, Ordering::Release);
    }
}

/// One run.
struct Run<'a> {
    filter: Filter,
    /// The log's count of truncations when the run began. Another one invalidates the keys.
    truncations: u64,
    moved: &'a mut dyn FnMut(u64) -> bool,
}

/// What the caller decides about a run of the cleaner.
#[derive(Debug, Clone, Copy)]
pub struct CleanOptions {
    /// Memory for the map of keys. What does not fit is left for the next run.
    pub map_bytes: usize,
    /// Epoch milliseconds.
    pub now_ms: i64,
    /// Every replica has the log below this offset. Only there do tombstones and markers expire.
    pub replicated_to: i64,
    /// Tombstones that are kept longer than `delete.retention.ms`.
    pub tombstone_hold: Option<TombstoneHold>,
}

/// See [`PartitionLog::pause_cleaner`].
#[derive(Debug)]
pub struct CleanerPause<'a>(&'a PartitionLog);

impl Drop for CleanerPause<'_> {
    fn drop(&mut self) {
        self.0.tracking.lock().cleaner_pauses -= 1;
    }
}

/// The time from which `min.compaction.lag.ms` counts. As in Kafka, the file's time stands in for
/// records without a timestamp. If that time is unknown, the segment counts as new.
fn newest_ms(segment: &Segment) -> Result<i64, LogError> {
    Ok(match segment.largest_timestamp()?.0 {
        largest @ 0.. => largest,
        _ => segment.modified_ms().ok().flatten().unwrap_or(i64::MAX),
    })
}

/// Gives a cleaned file the time of the last segment that it replaces, as Kafka does. Otherwise
/// each run would make records without a timestamp new again. A failure only keeps them longer.
fn keep_file_time(file: &File, old: &[Arc<Segment>]) {
    let modified_ms = old.last().and_then(|last| last.modified_ms().ok()?);
    if let Some(ms) = modified_ms {
        let _ = file.set_modified(UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs()));
    }
}

impl PartitionLog {
    /// Share of what can be cleaned that was not cleaned before, in millionths of its bytes; `None`
    /// when there is nothing new.
    #[cfg(test)]
    pub(crate) fn dirty_ppm(&self, now_ms: i64) -> Result<Option<u32>, LogError> {
        let plan = self.cleaning_plan(now_ms, false)?;
        Ok(plan.map(|(_, _, plan)| plan.dirty_ppm()))
    }

    /// Returns the dirty ratio in millionths if a run is due, because of that ratio,
    /// `max.compaction.lag.ms` or expired tombstones. First rolls an overdue active segment.
    pub fn cleaning_due(&self, options: CleanOptions) -> Result<Option<u32>, LogError> {
        let (config, now) = (self.config(), TimeMs(options.now_ms));
        let is_late = |segment: &Segment| -> Result<bool, LogError> {
            Ok(segment.age_at_append_ms(now.0, now)? > config.max_compaction_lag_ms)
        };
        {
            let mut w = self.lock_writer();
            self.check_writable(&w)?;
            // An append postpones a roll by `segment.ms` if there were too many of them.
            if let Some(active) = self.active().filter(|it| w.written_to <= it.size())
                && (is_late(&active)?
                    || active.age_at_append_ms(active.largest_timestamp()?.0, now)?
                        > config.segment_ms)
            {
                self.roll(&mut w, self.log_end_offset(), now)?;
            }
        }
        // Only synced segments are cleaned, and nothing else syncs an idle log.
        if self
            .active()
            .is_some_and(|it| it.base_offset > self.recovery_point())
        {
            self.flush()?;
        }
        let has_expired = self.has_expired(options);
        let Some((segments, _, plan)) = self.cleaning_plan(now.0, has_expired)? else {
            return Ok(None);
        };
        let is_due = has_expired
            || plan.dirty_ppm() > config.min_cleanable_dirty_ppm
            || is_late(&segments[plan.dirty])?;
        Ok(is_due.then(|| plan.dirty_ppm()))
    }

    /// Whether everything that the last run left to expire can be removed now.
    fn has_expired(&self, options: CleanOptions) -> bool {
        let held_ms = options.tombstone_hold.map_or(0, |hold| hold.extra_ms);
        let held_until = self.cleaner.held_delete_horizon.load(Ordering::Acquire);
        let horizon = self.cleaner.delete_horizon.load(Ordering::Acquire);
        horizon.min(held_until.saturating_add(held_ms)) <= options.now_ms
            && options.replicated_to >= self.first_dirty().max(1)
    }

    /// Keeps the cleaner from changing the log until the result is dropped. Blocks on disk.
    pub fn pause_cleaner(&self) -> CleanerPause<'_> {
        let _no_swap = self.wait_for(&self.cleaner.swapping);
        self.tracking.lock().cleaner_pauses += 1;
        CleanerPause(self)
    }

    /// Later runs of the cleaner neither change the records from `offset` on nor use their keys.
    pub fn limit_cleaner(&self, offset: i64) {
        self.cleaner.limit.store(offset, Ordering::Release);
    }

    /// The lowest offset at which transactional records were appended since the last call.
    pub fn take_new_transactions(&self) -> Option<i64> {
        let first = (self.cleaner.new_transactions).swap(i64::MAX, Ordering::AcqRel);
        (first != i64::MAX).then_some(first)
    }

    fn is_cleaner_paused(&self) -> bool {
        self.tracking.lock().cleaner_pauses > 0
    }

    /// [`Self::clean_with`] for a log without other replicas.
    pub fn clean(
        &self,
        map_bytes: usize,
        now_ms: i64,
        moved: &mut dyn FnMut(u64) -> bool,
    ) -> Result<CleanOutcome, LogError> {
        let options = CleanOptions {
            map_bytes,
            now_ms,
            replicated_to: self.high_watermark(),
            tombstone_hold: None,
        };
        self.clean_with(options, moved)
    }

    /// Cleans the log: of all records with one key the newest stays, a tombstone for
    /// `delete.retention.ms` after the run that first saw it. Records of aborted transactions go;
    /// a marker outlives its transaction by the same time. `moved` is told the bytes read and
    /// written, and may sleep; `false` ends the run early. Blocks on disk, for long.
    pub fn clean_with(
        &self,
        options: CleanOptions,
        moved: &mut dyn FnMut(u64) -> bool,
    ) -> Result<CleanOutcome, LogError> {
        let (truncations, start) = (self.lock_writer().truncations, self.first_segment_base());
        let outcome = self.run_cleaner(options, truncations, moved);
        let has_changed =
            self.lock_writer().truncations != truncations || self.first_segment_base() != start;
        match outcome {
            // Segments were removed while they were read.
            Err(_) if has_changed => Ok(CleanOutcome::default()),
            outcome => outcome,
        }
    }

    fn run_cleaner(
        &self,
        options: CleanOptions,
        truncations: u64,
        moved: &mut dyn FnMut(u64) -> bool,
    ) -> Result<CleanOutcome, LogError> {
        let mut outcome = CleanOutcome::default();
        let planned = self.cleaning_plan(options.now_ms, self.has_expired(options))?;
        let Some((segments, closed, plan)) = planned else {
            return Ok(outcome);
        };
        let producers = self.producers.lock().clone();
        let filter = Filter {
            map: self.empty_map(options.map_bytes, &closed[plan.dirty..plan.until]),
            seen_to: self.first_dirty(),
            log_end: self.log_end_offset(),
            aborted: self.aborted_ranges(closed[0].base..closed[plan.until - 1].end)?,
            producers,
            expiry: Expiry {
                now_ms: options.now_ms,
                delete_retention_ms: self.config.load().delete_retention_ms,
                below: options.replicated_to,
                foreign_from: self.compacted_to(),
                pending: None,
                hold: options.tombstone_hold,
                pending_held: None,
            },
            transactions: HashMap::new(),
            keeps_tombstones: false,
            expired_markers: Vec::new(),
        };
        let mut run = Run {
            filter,
            truncations,
            moved,
        };
        if plan.dirty_bytes > 0 && !note_keys(&segments[plan.dirty..plan.until], &mut run)? {
            return Ok(outcome);
        }
        let bytes_max = u64::from(self.config.load().segment_bytes);
        for group in groups(&closed[..plan.until], bytes_max) {
            let old = &segments[group];
            let Some(new) = self.rewrite(old, &mut run)? else {
                return Ok(outcome);
            };
            if !self.swap(old, &new, &run)? {
                return Ok(outcome);
            }
            outcome.segments_before += old.len();
            outcome.segments_after += 1;
            outcome.bytes_before += old.iter().map(|s| s.size()).sum::<u64>();
            outcome.bytes_after += new.size();
        }
        let w = self.lock_writer();
        if w.truncations == truncations {
            self.cleaner.note_run(&run.filter);
        }
        Ok(outcome)
    }

    fn first_dirty(&self) -> i64 {
        let (start, end) = (self.local_start_offset(), self.log_end_offset());
        let cleaned_to = self.cleaner.cleaned_to.load(Ordering::Acquire);
        match (start..=end).contains(&cleaned_to) {
            true => cleaned_to,
            false => start,
        }
    }

    #[expect(clippy::type_complexity, reason = "three parts of one scan, used once")]
    fn cleaning_plan(
        &self,
        now_ms: i64,
        has_expired: bool,
    ) -> Result<Option<(Vec<Arc<Segment>>, Vec<ClosedSegment>, Plan)>, LogError> {
        let segments = self.segments.load_full();
        let mut closed = Vec::new();
        for pair in segments.windows(2) {
            closed.push(ClosedSegment {
                base: pair[0].base_offset,
                end: pair[1].base_offset,
                bytes: pair[0].size(),
                largest_timestamp: newest_ms(&pair[0])?,
            });
        }
        let end = self.log_end_offset();
        // The last batch alone is no reason for another run.
        let has_seen_all = self.cleaner.seen_to.load(Ordering::Acquire) == end;
        let bounds = Bounds {
            has_expired,
            first_dirty: if has_seen_all {
                end
            } else {
                self.first_dirty()
            },
            stable: self
                .last_stable_offset()
                .min(self.recovery_point())
                .min(self.cleaner.limit.load(Ordering::Acquire)),
            newest_timestamp: match self.config.load().min_compaction_lag_ms {
                0 => i64::MAX,
                lag => now_ms.saturating_sub(lag),
            },
        };
        let plan = plan(&closed, &bounds).filter(|_| !self.is_cleaner_paused());
        Ok(plan.map(|plan| (segments.to_vec(), closed, plan)))
    }

    fn empty_map(&self, map_bytes: usize, dirty: &[ClosedSegment]) -> OffsetMap {
        let offsets: i64 = dirty.iter().map(|s| s.end - s.base).sum();
        OffsetMap::new(map_bytes, offsets.max(0) as u64)
    }

    pub(super) fn aborted_ranges(&self, offsets: Range<i64>) -> Result<AbortedRanges, LogError> {
        Ok(AbortedRanges::new(&self.aborted_transactions(offsets)?))
    }

    /// Writes what stays of `old` into one new segment, synced but without a name of its own;
    /// `None` when the run was ended.
    fn rewrite(
        &self,
        old: &[Arc<Segment>],
        run: &mut Run<'_>,
    ) -> Result<Option<Arc<Segment>>, LogError> {
        let base = old[0].base_offset;
        let path = names::segment_file(&self.dir, base, names::CLEANED);
        let done = self.write_cleaned(&path, old, run);
        if !matches!(done, Ok(Some(_))) {
            // Nothing refers to it; a start would remove it too.
            let _ = fs::remove_file(&path);
        }
        done
    }

    fn write_cleaned(
        &self,
        path: &Path,
        old: &[Arc<Segment>],
        run: &mut Run<'_>,
    ) -> Result<Option<Arc<Segment>>, LogError> {
        let failed = |e: io::Error| self.clean_failed("write", path, &e);
        let new = Segment::unnamed(
            &self.dir,
            old[0].base_offset,
            &self.state,
            run.filter.expiry.now_ms,
        );
        run.filter.expired_markers.clear();
        let mut options = crate::private::options();
        options.read(true).write(true).create(true).truncate(true);
        let file = options.open(path).map_err(failed)?;
        let mut out = BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, &file);
        let (mut position, mut aborted) = (0, Vec::new());
        let interval = self.config.load().index_interval_bytes;
        for (at, s) in old.iter().enumerate() {
            aborted.extend_from_slice(&self.with_right_indexes(|| s.aborted())?);
            let mut walk = Walk::new(s);
            let is_last = at + 1 == old.len();
            while let Some((header, batch, over)) = walk.next()? {
                let verdict = run
                    .filter
                    .verdict(&header, batch.as_ref(), is_last && over)?;
                let written = match verdict {
                    Verdict::Goes => 0,
                    Verdict::Stays => {
                        new.note_batch(&header, position, interval)?;
                        walk.copy(&mut out).map_err(failed)?;
                        header.size()
                    }
                    Verdict::Replaced(bytes) => {
                        new.note_batch(&BatchHeader::parse(&bytes)?, position, interval)?;
                        out.write_all(&bytes).map_err(failed)?;
                        bytes.len()
                    }
                };
                position += written as u64;
                if !(run.moved)((header.size() + written) as u64) {
                    return Ok(None);
                }
            }
        }
        out.flush().map_err(failed)?;
        drop(out);
        keep_file_time(&file, old);
        file.sync_data()
            .map_err(|e| self.state.broken("fdatasync", path, &e))?;
        new.publish(position);
        // Without its marker, an entry would hide the producer's later transactions.
        let expired = &run.filter.expired_markers;
        aborted.retain(|it| expired.binary_search(&it.last_offset).is_err());
        new.txns.hold(aborted);
        new.log
            .hold_open(file)
            .map_err(|e| self.clean_failed("open", path, &e))?;
        Ok(Some(Arc::new(new)))
    }

    /// Replaces `old` by `new`; false when the log changed there meanwhile.
    fn swap(
        &self,
        old: &[Arc<Segment>],
        new: &Arc<Segment>,
        run: &Run<'_>,
    ) -> Result<bool, LogError> {
        // Neither a flush nor a deletion works in the directory meanwhile.
        let _no_flush = self.flush_state.running.lock();
        let _no_truncation = self.cleaner.swapping.lock();
        let name = |extension| names::segment_file(&self.dir, new.base_offset, extension);
        let (cleaned, swap) = (name(names::CLEANED), name(names::SWAP));
        {
            let mut w = self.lock_writer();
            self.check_writable(&w)?;
            if w.truncations != run.truncations || self.is_cleaner_paused() {
                // Startup removes it otherwise.
                let _ = fs::remove_file(&cleaned);
                return Ok(false);
            }
            if let Some(last) = old.last() {
                self.release_segments(&mut w, last)?;
            }
            self.retain_cleaned(old, new);
            if let Some(&marker) = run.filter.expired_markers.last() {
                // A replay from one of these would leave the marker's transaction open.
                self.drop_snapshots(&mut w, |offset| offset <= marker);
            }
        }
        self.write_compaction(|it| it.compacted_to = it.compacted_to.max(run.filter.seen_to))?;
        // Cleaned segments leave offsets out, also when the topic is not compacted any more one
        // day.
        self.allow_gaps(true)?;
        self.crash_point(0)?;
        fs::rename(&cleaned, &swap).map_err(|e| self.clean_failed("rename", &cleaned, &e))?;
        // From here on a start finishes what is begun.
        self.state.sync_dir(&self.dir)?;
        self.crash_point(1)?;
        let Some(kept_open) = self.install(old, new, &swap)? else {
            fs::remove_file(&swap).map_err(|e| self.clean_failed("remove", &swap, &e))?;
            return Ok(false);
        };
        // Their blocks are freed here, with nothing locked that an append needs.
        drop(kept_open);
        self.crash_point(5)?;
        new.named()?;
        self.state.sync_dir(&self.dir)?;
        let still_there = |s: &Arc<Segment>| Arc::ptr_eq(s, new);
        if !self.segments.load().iter().any(still_there) {
            // Retention came in between, and knew nothing of the indexes.
            new.remove()?;
        }
        Ok(true)
    }

    /// The part under the writer lock. Gives the files that the old segments had open; `None` when
    /// they are not the log's any more.
    fn install(
        &self,
        old: &[Arc<Segment>],
        new: &Arc<Segment>,
        swap: &Path,
    ) -> Result<Option<Vec<Arc<File>>>, LogError> {
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        let list = self.segments.load_full();
        let same = |window: &[Arc<Segment>]| window.iter().zip(old).all(|(a, b)| Arc::ptr_eq(a, b));
        let Some(at) = list.windows(old.len()).position(same) else {
            return Ok(None);
        };
        let mut changed = list.to_vec();
        changed.splice(at..at + old.len(), [Arc::clone(new)]);
        // Readers see the new segment, whose file is open, before the names change hands.
        self.set_segments(changed);
        w.dirty.retain(|d| !old.iter().any(|o| Arc::ptr_eq(o, d)));
        let mut kept_open: Vec<Arc<File>> = old.iter().flat_map(|s| s.retire()).collect();
        self.crash_point(2)?;
        for s in old {
            let log = names::segment_file(&self.dir, s.base_offset, names::LOG);
            // The offset index first: where there is none, a missing transaction index is not taken
            // for an empty one.
            for extension in [
                names::OFFSET_INDEX,
                names::TIME_INDEX,
                names::TXN_INDEX,
                names::TXN_INDEX_CRC,
            ] {
                let path = names::segment_file(&self.dir, s.base_offset, extension);
                remove_if_there(&path).map_err(|e| self.state.fatal("remove", &path, &e))?;
            }
            kept_open.extend(File::open(&log).ok().map(Arc::new));
            if s.base_offset != new.base_offset {
                remove_if_there(&log).map_err(|e| self.state.fatal("remove", &log, &e))?;
            }
            self.crash_point(3)?;
        }
        let log = names::segment_file(&self.dir, new.base_offset, names::LOG);
        fs::rename(swap, &log).map_err(|e| self.state.fatal("rename", swap, &e))?;
        self.crash_point(4)?;
        let gone = |offset| old[1..].iter().any(|s| s.base_offset == offset);
        self.drop_snapshots(&mut w, gone);
        Ok(Some(kept_open))
    }

    /// A failure before anything of the log was touched: a log that was closed or deleted meanwhile
    /// is no reason to blame the disk.
    fn clean_failed(&self, what: &'static str, path: &Path, e: &io::Error) -> LogError {
        match self.check_writable(&self.lock_writer()) {
            Err(closed) => closed,
            Ok(()) => self.state.write_failed(what, path, e),
        }
    }

    #[cfg(not(test))]
    fn crash_point(&self, _step: usize) -> Result<(), LogError> {
        Ok(())
    }
    /// Ends the swap as a crash would.
    #[cfg(test)]
    fn crash_point(&self, step: usize) -> Result<(), LogError> {
        match *self.state.faults.swap_ends_at.lock() {
            Some(at) if at == step => Err(LogError::Superseded),
            _ => Ok(()),
        }
    }
}

fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Notes the newest offset of every key; false when the run was ended.
fn note_keys(dirty: &[Arc<Segment>], run: &mut Run<'_>) -> Result<bool, LogError> {
    let from = run.filter.seen_to;
    for s in dirty {
        let mut walk = Walk::new(s);
        while let Some((header, batch, _)) = walk.next()? {
            if header.last_offset() < from {
                continue;
            }
            let skipped = header.is_control() || run.filter.aborted.covers(&header);
            if !skipped
                && let Some(opened) = opened(batch.as_ref())?
                && !note_batch(&header, &opened, &mut run.filter.map)?
            {
                return Ok(run.filter.seen_to > from);
            }
            run.filter.seen_to = header.next_offset();
            if !(run.moved)(header.size() as u64) {
                return Ok(false);
            }
        }
    }
    Ok(run.filter.seen_to > from)
}

/// Notes the offsets of all keys of a batch, or of none if they do not fit.
///
/// Guards L-10. To ignore the offsets of a partly noted batch would not do: they have replaced the
/// earlier offsets of their keys, so a tombstone would be counted as clean and leave its value.
fn note_batch(
    header: &BatchHeader,
    batch: &OpenedBatch<'_>,
    map: &mut OffsetMap,
) -> Result<bool, LogError> {
    let mut fits = true;
    if header.record_count.unsigned_abs() as usize > map.free() {
        batch.for_each(|r| fits &= r.key.is_none_or(|key| map.reserve(key)))?;
    }
    if fits {
        batch.for_each(|r| fits &= r.key.is_none_or(|key| map.put(key, r.offset)))?;
    }
    Ok(fits)
}

/// A batch: its header, itself unless it is too large to be read, and whether it is the last
/// one.
type Batch<'b> = (BatchHeader, Option<BatchView<'b>>, bool);

/// The batches of a segment with their bytes, CRCs checked.
pub(super) struct Walk<'a> {
    segment: &'a Segment,
    scan: Scanner,
    bytes: Vec<u8>,
    /// The batch just given.
    found: Option<Found>,
    near: i64,
}

impl<'a> Walk<'a> {
    pub(super) fn new(segment: &'a Segment) -> Self {
        Walk {
            segment,
            scan: Scanner::new(&segment.log, 0..segment.size()),
            bytes: Vec::new(),
            found: None,
            near: segment.base_offset,
        }
    }

    /// The next batch. Damage is an error that names segment, position and offset.
    pub(super) fn next(&mut self) -> Result<Option<Batch<'_>>, LogError> {
        let found = self.scan.next(|_| true);
        let found = found.map_err(|stop| self.segment.damaged(stop, self.near))?;
        let Some(found) = found else {
            return Ok(None);
        };
        self.found = Some(found);
        self.near = found.header.next_offset();
        let over = self.scan.position() >= self.segment.size();
        let size = found.header.size();
        if size > BATCH_BYTES_MAX {
            return Ok(Some((found.header, None, over)));
        }
        self.bytes.resize(size, 0);
        self.segment.log.read_at(&mut self.bytes, found.position)?;
        Ok(Some((
            found.header,
            Some(BatchView::first(&self.bytes)?),
            over,
        )))
    }

    /// Writes the batch just given as it is.
    fn copy(&self, out: &mut impl Write) -> io::Result<()> {
        let Some(found) = &self.found else {
            return Ok(());
        };
        let size = found.header.size();
        if size <= BATCH_BYTES_MAX {
            return out.write_all(&self.bytes);
        }
        let mut piece = vec![0; OUTPUT_BUFFER_BYTES];
        let (mut at, end) = (found.position, found.position + size as u64);
        while at < end {
            let n = (end - at).min(piece.len() as u64) as usize;
            let read = self.segment.log.read_at(&mut piece[..n], at);
            read.map_err(io::Error::other)?;
            out.write_all(&piece[..n])?;
            at += n as u64;
        }
        Ok(())
    }
}

//! A log as it is or as it was at some time, put together from its segments and from the
//! [local archive](crate::removals). Every method blocks on disk.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use tarn_records::{BatchHeader, BatchView, batches};
use tarn_types::TimeMs;

use super::PartitionLog;
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::names;
use crate::removals::{LogKey, Removal, RemovalKind};
use crate::segment::Segment;
use crate::txn_index::TxnFiles;

/// Small enough to stay in a CPU's second-level cache.
const READ_STEP_BYTES: usize = 256 << 10;

/// Consecutive batches of one segment.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) segment: Arc<Segment>,
    /// It has the batches from this offset to that of the next part.
    pub(super) base_offset: i64,
    pub(super) bytes: Range<u64>,
    /// The segment can still grow.
    pub(super) is_active: bool,
}

impl Part {
    fn whole(segment: Arc<Segment>) -> Part {
        Part {
            base_offset: segment.base_offset,
            bytes: 0..segment.size(),
            is_active: false,
            segment,
        }
    }

    /// Where the batch that contains `offset`, or the next one, begins.
    fn position(&self, offset: i64) -> Result<u64, LogError> {
        let found = self.segment.locate(offset, self.bytes.end)?;
        Ok(found.map_or(self.bytes.end, |it| it.position.max(self.bytes.start)))
    }

    pub(super) fn len(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    pub(super) fn first_batch(&self) -> Result<Option<BatchHeader>, LogError> {
        let found = self.segment.locate(self.base_offset, self.bytes.end)?;
        Ok(found.map(|it| it.header))
    }
}

/// A state of a log. It ignores the log start offset, and has all batches that are on disk.
#[derive(Clone, Debug, Default)]
pub struct LogView {
    pub(super) parts: Vec<Part>,
    end_offset: i64,
    compacted_to: i64,
    copied_to: i64,
    truncated_to: Option<i64>,
    /// The offsets that the log has jumped over, newest first. `None` if the view ends at a jump.
    skipped: Option<Vec<Range<i64>>>,
    /// The log, and its count of truncations.
    pub(super) live: Option<(Arc<PartitionLog>, u64)>,
}

/// The segments of a removal.
fn load(folder: &Path, removal: &Removal) -> Result<Vec<Part>, LogError> {
    let failed = |e| LogError::reading("cannot read the archive in", folder, e);
    let (state, mut parts) = (LogDirState::detached(folder), Vec::new());
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if let Some((base, names::LOG)) = name.to_str().and_then(names::parse_segment_file) {
            let (segment, _) = Segment::load(folder, base, &state, 0, 0, TxnFiles::default())?;
            segment.release_files();
            parts.push(Part::whole(segment));
        }
    }
    parts.sort_by_key(|it| it.base_offset);
    match parts.iter().map(Part::len).sum::<u64>() {
        bytes if bytes == removal.bytes => Ok(parts),
        bytes => Err(LogError::Missing {
            path: folder.to_path_buf(),
            reason: format!("has {bytes} bytes of segments instead of {}", removal.bytes),
        }),
    }
}

impl PartitionLog {
    /// The log as it was at `time`, with deleted segments back to `from_offset`.
    pub fn view(self: &Arc<Self>, time: TimeMs, from_offset: i64) -> Result<LogView, LogError> {
        self.earlier_view(time, from_offset, None)
    }

    /// As [`Self::view`], but it also goes back across offsets that the log has jumped over,
    /// because they were deleted before it could copy them, and across a replacement of the log.
    pub fn view_across_gaps(
        self: &Arc<Self>,
        time: TimeMs,
        from_offset: i64,
    ) -> Result<LogView, LogError> {
        self.earlier_view(time, from_offset, Some(Vec::new()))
    }

    fn earlier_view(
        self: &Arc<Self>,
        time: TimeMs,
        from_offset: i64,
        skipped: Option<Vec<Range<i64>>>,
    ) -> Result<LogView, LogError> {
        let key = self.archive_key().unwrap_or_default();
        let (view, removals) = {
            let w = self.lock_writer();
            let segments = self.segments.load();
            let mut parts = Vec::from_iter(segments.iter().cloned().map(Part::whole));
            if let Some(last) = parts.last_mut() {
                last.is_active = true;
            }
            let view = LogView {
                parts,
                end_offset: self.log_end_offset(),
                compacted_to: self.compaction_bound(),
                copied_to: i64::MAX,
                truncated_to: None,
                skipped,
                live: Some((Arc::clone(self), w.truncations)),
            };
            (view, self.state.removals().of(&key))
        };
        view.undo(&self.state, &key, &removals, time, from_offset)
    }
}

impl LogView {
    /// As [`PartitionLog::view`], for a log that the directory no longer has.
    pub fn of_deleted(
        dir: &LogDirState,
        key: &LogKey,
        time: TimeMs,
        from_offset: i64,
    ) -> Result<LogView, LogError> {
        let removals = dir.removals().of(key);
        LogView::default().undo(dir, key, &removals, time, from_offset)
    }

    fn undo(
        mut self,
        dir: &LogDirState,
        key: &LogKey,
        removals: &[Removal],
        time: TimeMs,
        from_offset: i64,
    ) -> Result<LogView, LogError> {
        for removal in removals.iter().rev() {
            let Range { start, end } = removal.offsets;
            let segments = || load(&dir.removals().path(key, removal), removal);
            match removal.kind {
                // Only adds records before the others, so the clocks need not agree.
                RemovalKind::Deleted if end > from_offset && end == self.start_offset() => {
                    self.parts.splice(..0, segments()?);
                }
                // The log was later truncated into these offsets.
                RemovalKind::Deleted
                    if self.skipped.is_some()
                        && start.max(from_offset) < self.start_offset()
                        && self.start_offset() < end =>
                {
                    self.prepend(segments()?, end)?;
                }
                RemovalKind::Deleted => {}
                RemovalKind::Truncated if removal.time_ms <= time.0 => {
                    let first = self.start_offset();
                    let has_earlier = start == 0 && from_offset < first;
                    if has_earlier && let Some(skipped) = &mut self.skipped {
                        skipped.extend((end < first).then_some(end.max(from_offset)..first));
                        self.prepend(segments()?, end)?;
                    } else if start <= first {
                        break;
                    }
                }
                RemovalKind::Compacted if removal.time_ms <= time.0 => {}
                RemovalKind::Truncated => {
                    self.parts = [self.slice(0..start)?, segments()?].concat();
                    (self.end_offset, self.compacted_to) = (end, removal.compacted_to);
                    self.copied_to = i64::MAX;
                    if start > 0 {
                        self.truncated_to = Some(self.truncated_to.unwrap_or(start).min(start));
                    }
                }
                RemovalKind::Compacted if start == end => {
                    self.copied_to = self.copied_to.min(end);
                    self.compacted_to = removal.compacted_to;
                }
                RemovalKind::Compacted => {
                    if end >= self.start_offset() {
                        let after = self.slice(end..i64::MAX)?;
                        self.parts = [self.slice(0..start)?, segments()?, after].concat();
                    }
                    self.compacted_to = removal.compacted_to;
                }
            }
        }
        Ok(self)
    }

    /// Adds what `parts`, which end at `end_offset`, have before the view's first segment.
    fn prepend(&mut self, parts: Vec<Part>, end_offset: i64) -> Result<(), LogError> {
        let earlier = LogView {
            parts,
            end_offset,
            ..LogView::default()
        };
        let front = earlier.slice(0..self.start_offset())?;
        self.parts.splice(..0, front);
        Ok(())
    }

    /// Counts the offsets from `offset` to its start as a gap. An empty log records no jump.
    pub fn skip_from(&mut self, offset: i64) {
        let gap = offset..self.start_offset();
        if !gap.is_empty() {
            self.skipped.get_or_insert_default().push(gap);
        }
    }

    /// The offsets that it has gone across, in ascending order.
    pub fn gaps(&self) -> impl Iterator<Item = Range<i64>> {
        self.skipped.iter().flatten().rev().cloned()
    }

    /// It has all batches from this offset on.
    pub fn start_offset(&self) -> i64 {
        let first = self.parts.first();
        let first = first.map_or(self.end_offset, |part| part.base_offset);
        self.gaps().map(|gap| gap.start).fold(first, i64::min)
    }

    /// The number of offsets that [`PartitionLog::view_across_gaps`] has gone across.
    pub fn skipped_offsets(&self) -> i64 {
        self.gaps().map(|gap| gap.end - gap.start).sum()
    }

    /// The log end offset.
    pub fn end_offset(&self) -> i64 {
        self.end_offset
    }

    /// The end of the batches that are as they were at the view's time. A replica that was behind
    /// then has copied the later ones from a log that may have been compacted in the meantime.
    pub fn exact_end_offset(&self) -> i64 {
        self.end_offset.min(self.copied_to)
    }

    /// The end of the exact batches that the log has not truncated since. The removal of the whole
    /// log does not count.
    pub fn untruncated_end_offset(&self) -> i64 {
        let end = self.exact_end_offset();
        self.truncated_to.unwrap_or(end).min(end)
    }

    /// Only records below this offset can have made a cleaner drop older ones.
    pub fn compacted_to(&self) -> i64 {
        self.compacted_to
    }

    /// The parts with the batches that end in `offsets`.
    pub(super) fn slice(&self, offsets: Range<i64>) -> Result<Vec<Part>, LogError> {
        let after = self
            .parts
            .partition_point(|it| it.base_offset <= offsets.start);
        let mut parts = Vec::new();
        for (at, part) in self.parts.iter().enumerate().skip(after.saturating_sub(1)) {
            if part.base_offset >= offsets.end {
                break;
            }
            let mut part = part.clone();
            let next = self.parts.get(at + 1);
            if offsets.end < next.map_or(self.end_offset, |it| it.base_offset) {
                part.bytes.end = part.position(offsets.end)?;
            }
            if offsets.start > part.base_offset {
                (part.bytes.start, part.base_offset) =
                    (part.position(offsets.start)?, offsets.start);
            }
            parts.push(part);
        }
        Ok(parts)
    }

    /// The size of the batches that end in `offsets`.
    pub fn size_bytes(&self, offsets: Range<i64>) -> Result<u64, LogError> {
        Ok(self.slice(offsets)?.iter().map(Part::len).sum())
    }

    /// The batch that contains `offset`, or the next one.
    pub fn batch_from(&self, offset: i64) -> Result<Option<BatchHeader>, LogError> {
        for part in self.slice(offset..i64::MAX)? {
            if let Some(header) = part.first_batch()? {
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// The size of the buffer for [`Self::read`]: at most `bytes_max`, unless the first batch that
    /// ends in `offsets` is larger.
    pub fn read_size(&self, offsets: Range<i64>, bytes_max: usize) -> Result<usize, LogError> {
        let first_size = self.batch_from(offsets.start)?.map_or(0, |it| it.size());
        let available = self.size_bytes(offsets)?;
        Ok(available.min(bytes_max.max(first_size) as u64) as usize)
    }

    /// Reads the first batches that end in `offsets`, as many as fit, and returns their size.
    /// `visit` gets each of them while it is still in the CPU's cache.
    pub fn read(
        &self,
        offsets: Range<i64>,
        buffer: &mut [u8],
        visit: &mut dyn FnMut(&BatchView<'_>) -> Result<(), LogError>,
    ) -> Result<usize, LogError> {
        let parts = self.slice(offsets)?;
        let Some(first) = parts.iter().find(|it| it.len() > 0) else {
            return Ok(0);
        };
        let (mut filled, mut whole) = (0, 0);
        for part in &parts {
            let (begin, end) = (filled, buffer.len().min(filled + part.len() as usize));
            while filled < end {
                let room = &mut buffer[filled..end.min(filled + READ_STEP_BYTES)];
                let position = part.bytes.start + (filled - begin) as u64;
                if part.segment.log.read_at(room, position)? < room.len() {
                    return Err(LogError::Superseded);
                }
                filled += room.len();
                for batch in batches(&buffer[whole..filled]).map_while(Result::ok) {
                    visit(&batch)?;
                    whole += batch.bytes.len();
                }
            }
        }
        let is_all = filled as u64 == parts.iter().map(Part::len).sum::<u64>();
        if whole == 0 || (whole < filled && is_all) {
            return Err(LogError::Missing {
                path: first.segment.log.path().to_path_buf(),
                reason: format!("a batch after offset {} is corrupt", first.base_offset),
            });
        }
        Ok(whole)
    }

    /// Fails with [`LogError::Superseded`] if what was read may come from another state.
    pub fn check_current(&self) -> Result<(), LogError> {
        match &self.live {
            Some((log, truncations)) if log.lock_writer().truncations != *truncations => {
                Err(LogError::Superseded)
            }
            _ => Ok(()),
        }
    }
}

//! Verbatim append by pieces (mirror path, followers): bytes go to the file as they arrive, the log
//! end moves only on whole batches whose header and CRC are good. No size, timestamp or sequence
//! limits of the produce path apply here.
//!
//! Between two pushes nothing is locked: the unfinished batch stands behind the published size, and
//! a token tells whether another writer has cut it meanwhile. Records that arrive in one piece are
//! appended under one lock, with the same checks ([`PartitionLog::append_whole`]).

use std::ops::Range;
use std::sync::Arc;

use tarn_records::{ArrivingHeader, BatchHeader, BatchView, Crc32c, HEADER_BYTES, RecordsError};
use tarn_types::{LeaderEpoch, TimeMs};

use crate::error::LogError;
use crate::partition_log::{
    CONTROL_BATCH_BYTES_MAX, CopyPoint, Fit, Incoming, PartitionLog, Span, Writer,
    control_or_unknown,
};
use crate::segment::Segment;

/// What one verbatim append did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorAppendInfo {
    /// Base offset of the first batch, `None` when no whole batch arrived.
    pub first_offset: Option<i64>,
    /// Log end offset after the append.
    pub end_offset: i64,
    /// Whole batches appended.
    pub batches: u64,
    /// Bytes appended.
    pub bytes: u64,
    /// Records in them, by header.
    pub records: u64,
    /// Largest timestamp, −1 when none.
    pub max_timestamp: i64,
    /// Leader epoch of the last batch, −1 when none.
    pub last_leader_epoch: LeaderEpoch,
    /// Bytes of a cut-off last batch that were received and dropped (normal at the end of a Fetch
    /// answer).
    pub partial_tail_bytes: u64,
    /// First and last offset of a batch that reaches beyond [`MirrorBounds::offset_end`]: it and
    /// what followed were left out.
    pub beyond: Option<(i64, i64)>,
}

/// What the sender of batches has claimed elsewhere, for the two fields that no checksum covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorBounds {
    /// Highest leader epoch a batch may carry; one above it is an error.
    pub leader_epoch_max: LeaderEpoch,
    /// Every offset is below this (the sender's high watermark); the append ends in front of the
    /// first batch that is not. No error: a Kafka takes the high watermark of its answer a moment
    /// before it reads the records.
    pub offset_end: i64,
}

impl MirrorBounds {
    /// For senders that are believed.
    pub const NONE: MirrorBounds = MirrorBounds {
        leader_epoch_max: LeaderEpoch(i32::MAX),
        offset_end: i64::MAX,
    };

    fn check_epoch(&self, h: &BatchHeader) -> Result<(), LogError> {
        let epoch = LeaderEpoch(h.leader_epoch);
        if epoch > self.leader_epoch_max {
            return Err(LogError::EpochBeyondClaim {
                offset: h.base_offset,
                epoch,
                claimed: self.leader_epoch_max,
            });
        }
        Ok(())
    }
}

/// A verbatim append whose bytes have all arrived.
#[derive(Debug, Clone, Copy)]
pub struct WholeAppend<'a> {
    /// The batches. The last one may be cut off, and is dropped then.
    pub bytes: &'a [u8],
    /// Where the log must end.
    pub expected_offset: i64,
    /// See [`MirrorAppend::set_bounds`].
    pub bounds: MirrorBounds,
    /// See [`MirrorAppend::set_awaited`].
    pub is_awaited: bool,
    /// See [`MirrorAppend::set_journaled`].
    pub is_journaled: bool,
    /// When the bytes arrived.
    pub now: TimeMs,
}

/// A verbatim append under way. `Send + 'static`; holds no lock between pushes, so it may live
/// across awaits. Dropping it (or an error) cuts the unfinished batch; whole batches pushed before
/// stay, and are visible (`log_end_offset`) at once.
#[derive(Debug)]
pub struct MirrorAppend {
    log: Arc<PartitionLog>,
    token: u64,
    now_ms: i64,
    over: bool,
    is_awaited: bool,
    is_journaled: bool,
    bounds: MirrorBounds,
    /// The header of the batch that begins, while it is not whole.
    head: ArrivingHeader,
    batch: Option<ArrivingBatch>,
    info: MirrorAppendInfo,
}

/// The batch that is arriving.
#[derive(Debug)]
struct ArrivingBatch {
    header: BatchHeader,
    /// Where it starts in the segment.
    position: u64,
    crc: Crc32c,
    missing: usize,
    /// Bytes of a control batch, to read its record once it is whole.
    control: Option<Vec<u8>>,
}

/// The part of a push that goes to one segment: bytes not written yet and batches not taken in yet.
#[derive(Debug)]
struct Run {
    segment: Arc<Segment>,
    /// Where the unwritten bytes go.
    position: u64,
    /// Range of the pushed piece that is not written yet.
    unwritten: Range<usize>,
    /// The checked batches before the last one, with their positions.
    earlier: Vec<(Incoming, u64)>,
    /// Kept apart, so that a run of one batch allocates nothing.
    last: Option<(Incoming, u64)>,
    next_offset: i64,
    latest_epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Begins a verbatim append (mirror, follower) at the log end, which must be `expected_offset`.
    /// Bytes are pushed in pieces of any cut; see [`MirrorAppend`]. Only one is alive: a newer one,
    /// a leader append, a truncation or a close supersedes it.
    pub fn mirror_append(
        self: &Arc<Self>,
        expected_offset: i64,
        now: TimeMs,
    ) -> Result<MirrorAppend, LogError> {
        let mut append = MirrorAppend::new(self, expected_offset, now);
        append.begin(&mut self.lock_writer())?;
        Ok(append)
    }

    /// [`Self::mirror_append`], one push and the finish, under one lock. On error the batches
    /// before the bad one stay.
    pub fn append_whole(
        self: &Arc<Self>,
        whole: WholeAppend<'_>,
    ) -> Result<MirrorAppendInfo, LogError> {
        // Declared before the guard, because dropping an append that is not over takes the lock.
        let mut append = MirrorAppend::new(self, whole.expected_offset, whole.now);
        append.bounds = whole.bounds;
        append.is_awaited = whole.is_awaited;
        append.is_journaled = whole.is_journaled;
        let mut w = self.lock_writer();
        append.begin(&mut w)?;
        append.push_or_end(&mut w, whole.bytes)?;
        append.finish_locked(&mut w)
    }

    /// [`Self::append_whole`] without bounds.
    #[cfg(test)]
    pub(crate) fn append_verbatim(
        self: &Arc<Self>,
        expected_offset: i64,
        batches: &[u8],
        now_ms: i64,
    ) -> Result<MirrorAppendInfo, LogError> {
        self.append_whole(WholeAppend {
            bytes: batches,
            expected_offset,
            bounds: MirrorBounds::NONE,
            is_awaited: false,
            is_journaled: false,
            now: TimeMs(now_ms),
        })
    }
}

impl MirrorAppend {
    /// An append that counts as over until [`Self::begin`].
    fn new(log: &Arc<PartitionLog>, expected_offset: i64, now: TimeMs) -> MirrorAppend {
        let info = MirrorAppendInfo {
            first_offset: None,
            end_offset: expected_offset,
            batches: 0,
            bytes: 0,
            records: 0,
            max_timestamp: -1,
            last_leader_epoch: LeaderEpoch::NONE,
            partial_tail_bytes: 0,
            beyond: None,
        };
        MirrorAppend {
            log: Arc::clone(log),
            token: 0,
            now_ms: now.0,
            over: true,
            is_awaited: false,
            is_journaled: false,
            bounds: MirrorBounds::NONE,
            head: ArrivingHeader::default(),
            batch: None,
            info,
        }
    }

    /// Makes this the live append, if the log ends where it is expected to.
    fn begin(&mut self, w: &mut Writer) -> Result<(), LogError> {
        self.log.check_writable(w)?;
        let (expected, log_end) = (self.info.end_offset, self.log.log_end_offset());
        if log_end != expected {
            return Err(LogError::UnexpectedLogEnd { expected, log_end });
        }
        self.token = self.log.begin_mirror(w)?;
        self.over = false;
        Ok(())
    }

    /// Takes no batch beyond what its sender claims.
    pub fn set_bounds(&mut self, bounds: MirrorBounds) {
        self.bounds = bounds;
    }

    /// Promises that nobody relies on these batches before a sync, here or on a follower.
    pub fn set_awaited(&mut self) {
        self.is_awaited = true;
    }

    /// Promises that while [`PartitionLog::awaits_journal`] holds, a commit is requested and
    /// nothing above the durable end becomes visible. [`Self::set_awaited`] takes precedence.
    pub fn set_journaled(&mut self) {
        self.is_journaled = true;
    }

    /// Takes the next bytes, cut anywhere. On error nothing of the bad batch is kept, the batches
    /// before it are, and this append is over. Writes to the page cache on the calling thread.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), LogError> {
        let log = Arc::clone(&self.log);
        let mut w = log.lock_writer();
        self.push_or_end(&mut w, piece)
    }

    fn push_or_end(&mut self, w: &mut Writer, piece: &[u8]) -> Result<(), LogError> {
        let done = self.push_locked(w, piece);
        if done.is_err() {
            self.over = true;
            if self.log.mirror_is_live(w, self.token) {
                self.log.supersede_mirror(w)?;
            }
        }
        done
    }

    fn push_locked(&mut self, w: &mut Writer, piece: &[u8]) -> Result<(), LogError> {
        self.log.check_writable(w)?;
        if self.over || !self.log.mirror_is_live(w, self.token) {
            return Err(LogError::Superseded);
        }
        let mut at = if self.info.beyond.is_some() {
            piece.len()
        } else {
            0
        };
        let mut run: Option<Run> = None;
        while at < piece.len() {
            if self.batch.is_none() {
                let begun = match self.whole_batch(piece, at) {
                    Some(batch) => self.take_whole_batch(w, &mut run, piece, &batch),
                    None => self.begin_batch(w, &mut run, piece, at),
                };
                match begun {
                    Ok(used) => at += used,
                    Err(e) => {
                        // The good batches in front of a bad one stay.
                        self.write(w, run.as_mut(), piece)?;
                        return Err(e);
                    }
                }
            }
            let Some(batch) = &mut self.batch else {
                continue;
            };
            let current = match &mut run {
                Some(r) => r,
                None => run.insert(Run::resume(&self.log, batch)?),
            };
            let n = batch.missing.min(piece.len() - at);
            batch.take(&piece[at..at + n]);
            current.extend(at..at + n);
            at += n;
            if batch.missing > 0 {
                continue;
            }
            let batch_start = batch.position;
            if let Err(e) = self.end_batch(current) {
                current.drop_from(batch_start);
                self.write(w, run.as_mut(), piece)?;
                return Err(e);
            }
        }
        self.write(w, run.as_mut(), piece)
    }

    /// The batch at `piece[at..]`, if all of it is there, its header is valid, and its offsets are
    /// within the bounds. [`Self::begin_batch`] handles every other case.
    fn whole_batch<'a>(&self, piece: &'a [u8], at: usize) -> Option<BatchView<'a>> {
        if !self.head.bytes().is_empty() {
            return None;
        }
        let mut batch = BatchView::first(&piece[at..]).ok()?;
        batch.position = at;
        (batch.header.last_offset() < self.bounds.offset_end).then_some(batch)
    }

    /// Checks a batch of `piece` in place and adds it to the run; gives its size.
    fn take_whole_batch(
        &mut self,
        w: &mut Writer,
        run: &mut Option<Run>,
        piece: &[u8],
        batch: &BatchView<'_>,
    ) -> Result<usize, LogError> {
        let (header, size) = (batch.header, batch.bytes.len());
        let run = self.find_segment(w, run, &header, piece)?;
        batch.check_crc()?;
        let control_bytes = &batch.bytes[..size.min(CONTROL_BATCH_BYTES_MAX)];
        let control = header
            .is_control()
            .then(|| control_or_unknown(control_bytes));
        let position = run.end();
        run.extend(batch.position..batch.position + size);
        run.add(Incoming { header, control }, position);
        Ok(size)
    }

    /// Collects a header from `piece[at..]` and opens its batch once it is whole; gives the number
    /// of bytes used.
    fn begin_batch(
        &mut self,
        w: &mut Writer,
        run: &mut Option<Run>,
        piece: &[u8],
        at: usize,
    ) -> Result<usize, LogError> {
        let held_back = !self.head.bytes().is_empty();
        let used = self.head.fill(&piece[at..]);
        let header = match BatchHeader::parse(self.head.bytes()) {
            Ok(h) => h,
            Err(RecordsError::Truncated { .. }) => return Ok(used),
            Err(RecordsError::OldFormat { magic, offset }) => {
                return Err(LogError::OldFormat { offset, magic });
            }
            Err(e) => return Err(e.into()),
        };
        if header.last_offset() >= self.bounds.offset_end {
            self.info.beyond = Some((header.base_offset, header.last_offset()));
            self.head.clear();
            return Ok(piece.len() - at);
        }
        let head = std::mem::take(&mut self.head);
        let head = head.bytes();
        let run = self.find_segment(w, run, &header, piece)?;
        let position = run.end();
        let mut batch = ArrivingBatch {
            header,
            position,
            crc: Crc32c::new(),
            missing: header.size() - HEADER_BYTES,
            control: header.is_control().then(Vec::new),
        };
        batch.crc.update(&head[BatchHeader::CRC_FROM..]);
        batch.keep_control(head);
        if held_back {
            // Its first bytes came with an earlier piece and were held back until the segment was
            // known.
            run.write_out(&self.log, w, piece)?;
            let end = run.position + head.len() as u64;
            self.log.mark_unpublished(w, &run.segment, end);
            run.segment.write(head, run.position)?;
            run.position += head.len() as u64;
        } else {
            run.extend(at..at + used);
        }
        let whole = batch.missing == 0;
        self.batch = Some(batch);
        if whole && let Err(e) = self.end_batch(run) {
            run.drop_from(position);
            return Err(e);
        }
        Ok(used)
    }

    /// Checks that the batch may follow, and finds its segment: the run's, or a rolled one.
    fn find_segment<'r>(
        &mut self,
        w: &mut Writer,
        run: &'r mut Option<Run>,
        h: &BatchHeader,
        piece: &[u8],
    ) -> Result<&'r mut Run, LogError> {
        self.bounds.check_epoch(h)?;
        let log = &*self.log;
        let (next_offset, latest) = match run {
            Some(r) => (r.next_offset, r.latest_epoch),
            None => (log.log_end_offset(), log.latest_epoch().unwrap_or_default()),
        };
        if h.base_offset < next_offset {
            let straddles = h.last_offset() >= next_offset && run.is_none();
            if !straddles || !log.restart_below(w, h.base_offset, TimeMs(self.now_ms))? {
                return Err(LogError::NotContinuous {
                    base_offset: h.base_offset,
                    log_end: next_offset,
                });
            }
        }
        let epoch = LeaderEpoch(h.leader_epoch);
        if epoch.is_known() && epoch < latest {
            return Err(LogError::EpochBackwards {
                offset: h.base_offset,
                epoch,
                latest,
            });
        }
        let span = Span {
            bytes: h.size() as u64,
            first_offset: h.base_offset,
            last_offset: h.last_offset(),
            max_timestamp: h.max_timestamp,
        };
        let full = match run {
            Some(r) => log.fits(w, &r.segment, r.end(), span, self.now_ms)? != Fit::Here,
            None => false,
        };
        if full {
            self.write(w, run.take().as_mut(), piece)?;
        }
        let log = &*self.log;
        if run.is_none() {
            let segment = log.segment_for(w, span, self.now_ms)?;
            let position = segment.size();
            if position == 0 && log.size_bytes() == 0 {
                log.note_first_copy(self.copy_point());
            }
            *run = Some(Run {
                segment,
                position,
                unwritten: 0..0,
                earlier: Vec::new(),
                last: None,
                next_offset: log.log_end_offset(),
                latest_epoch: latest,
            });
        }
        // A batch that a cleaner has emptied keeps its timestamp, if its records had one.
        let is_blank = h.record_count == 0 && h.producer_id < 0 && h.max_timestamp < 0;
        let is_offset_gap = is_blank && !log.config().compact;
        let lacks_records = h.record_count <= h.last_offset_delta && !is_offset_gap;
        if h.base_offset > next_offset || lacks_records {
            log.note_hole(h.base_offset, self.copy_point())?;
        }
        run.as_mut().ok_or(LogError::Superseded)
    }

    fn copy_point(&self) -> CopyPoint {
        CopyPoint {
            time: TimeMs(self.now_ms),
            source_end: Some(self.bounds.offset_end).filter(|end| *end < i64::MAX),
        }
    }

    fn end_batch(&mut self, run: &mut Run) -> Result<(), LogError> {
        let Some(batch) = self.batch.take() else {
            return Ok(());
        };
        let h = batch.header;
        let computed = batch.crc.value();
        if computed != h.crc {
            return Err(RecordsError::CrcMismatch {
                base_offset: h.base_offset,
                stored: h.crc,
                computed,
            }
            .into());
        }
        let control = batch.control.map(|bytes| control_or_unknown(&bytes));
        run.add(Incoming { header: h, control }, batch.position);
        Ok(())
    }

    /// Writes a run and takes its whole batches into the log; the log end moves.
    fn write(
        &mut self,
        w: &mut Writer,
        run: Option<&mut Run>,
        piece: &[u8],
    ) -> Result<(), LogError> {
        let Some(run) = run else { return Ok(()) };
        let is_buffered = run.is_whole() && self.should_buffer(run.unwritten.len() as u64);
        if is_buffered {
            self.log.mark_unpublished(w, &run.segment, run.end());
            run.segment.write_buffered(&piece[run.unwritten.clone()])?;
        } else {
            run.write_out(&self.log, w, piece)?;
        }
        let Some((last, position)) = &run.last else {
            return Ok(());
        };
        let (end_position, end_offset) = (
            position + last.header.size() as u64,
            last.header.next_offset(),
        );
        let mut bytes = 0;
        for (incoming, position) in run.earlier.iter().chain(&run.last) {
            self.log.take_in(w, &run.segment, incoming, *position)?;
            bytes += incoming.header.size() as u64;
            self.count(&incoming.header);
        }
        self.note_buffering(is_buffered, end_offset);
        self.log
            .publish_appended(&run.segment, end_position, end_offset, bytes);
        w.note_published(end_position);
        self.info.end_offset = end_offset;
        Ok(())
    }

    fn should_buffer(&self, bytes: u64) -> bool {
        if self.is_awaited {
            return self.log.should_buffer(self.now_ms);
        }
        let now = TimeMs(self.now_ms);
        self.is_journaled && self.log.should_buffer_for_journal(bytes, now)
    }

    /// Precedes the publication of the batches up to `end_offset`.
    fn note_buffering(&self, is_buffered: bool, end_offset: i64) {
        if !is_buffered {
            self.log.clear_buffered_end();
        } else if !self.is_awaited {
            self.log.set_buffered_end(end_offset);
        }
    }

    fn count(&mut self, h: &BatchHeader) {
        let i = &mut self.info;
        i.first_offset.get_or_insert(h.base_offset);
        i.batches += 1;
        i.bytes += h.size() as u64;
        i.records += h.record_count.max(0) as u64;
        i.max_timestamp = i.max_timestamp.max(h.max_timestamp);
        i.last_leader_epoch = LeaderEpoch(h.leader_epoch);
    }

    /// The log this appends to.
    pub fn log(&self) -> &Arc<PartitionLog> {
        &self.log
    }
    /// What was appended so far (whole batches).
    pub fn progress(&self) -> &MirrorAppendInfo {
        &self.info
    }
    /// Ends the append; a cut-off last batch is dropped and counted. Error `Superseded` when
    /// another writer came in between.
    pub fn finish(mut self) -> Result<MirrorAppendInfo, LogError> {
        let log = Arc::clone(&self.log);
        let mut w = log.lock_writer();
        self.finish_locked(&mut w)
    }

    fn finish_locked(&mut self, w: &mut Writer) -> Result<MirrorAppendInfo, LogError> {
        if self.over || !self.log.mirror_is_live(w, self.token) {
            return Err(LogError::Superseded);
        }
        self.over = true;
        let partial = self
            .batch
            .as_ref()
            .map_or(0, |b| b.header.size() - b.missing);
        self.info.partial_tail_bytes = (partial + self.head.bytes().len()) as u64;
        self.log.supersede_mirror(w)?;
        Ok(self.info.clone())
    }
}

impl Drop for MirrorAppend {
    fn drop(&mut self) {
        if self.over {
            return;
        }
        let mut w = self.log.lock_writer();
        if self.log.mirror_is_live(&w, self.token) && self.log.check_writable(&w).is_ok() {
            // A failure here has taken the directory offline already.
            let _ = self.log.supersede_mirror(&mut w);
        }
    }
}

impl ArrivingBatch {
    fn take(&mut self, bytes: &[u8]) {
        self.crc.update(bytes);
        self.keep_control(bytes);
        self.missing -= bytes.len();
    }
    fn keep_control(&mut self, bytes: &[u8]) {
        if let Some(kept) = &mut self.control {
            let space = CONTROL_BATCH_BYTES_MAX.saturating_sub(kept.len());
            kept.extend_from_slice(&bytes[..bytes.len().min(space)]);
        }
    }
}

impl Run {
    /// Goes on with a batch that began in an earlier push.
    fn resume(log: &PartitionLog, batch: &ArrivingBatch) -> Result<Run, LogError> {
        let segment = log.active_segment().ok_or(LogError::Superseded)?;
        Ok(Run {
            segment,
            position: batch.position + (batch.header.size() - batch.missing) as u64,
            unwritten: 0..0,
            earlier: Vec::new(),
            last: None,
            next_offset: log.log_end_offset(),
            latest_epoch: log.latest_epoch().unwrap_or_default(),
        })
    }
    /// Adds a checked batch that starts at `position` in the segment.
    fn add(&mut self, batch: Incoming, position: u64) {
        self.next_offset = batch.header.next_offset();
        self.latest_epoch = self
            .latest_epoch
            .max(LeaderEpoch(batch.header.leader_epoch));
        if let Some(before) = self.last.take() {
            self.earlier.push(before);
        }
        self.last = Some((batch, position));
    }
    /// Where the run ends in the file once everything is written.
    fn end(&self) -> u64 {
        self.position + self.unwritten.len() as u64
    }
    /// Whether the unwritten bytes are whole batches that follow the published ones.
    fn is_whole(&self) -> bool {
        let last = self.last.as_ref();
        let end = last.map(|(batch, position)| position + batch.header.size() as u64);
        self.position == self.segment.size() && end == Some(self.end())
    }
    /// Adds bytes of the piece, which follow the unwritten ones.
    fn extend(&mut self, bytes: Range<usize>) {
        if self.unwritten.is_empty() {
            self.unwritten = bytes;
        } else {
            self.unwritten.end = bytes.end;
        }
    }
    /// Leaves out unwritten bytes at or behind `position` (a bad batch); written ones are cut by
    /// the caller's error path.
    fn drop_from(&mut self, position: u64) {
        let keep = (position.saturating_sub(self.position) as usize).min(self.unwritten.len());
        self.unwritten.end = self.unwritten.start + keep;
    }
    fn write_out(
        &mut self,
        log: &PartitionLog,
        w: &mut Writer,
        piece: &[u8],
    ) -> Result<(), LogError> {
        let bytes = &piece[self.unwritten.clone()];
        if !bytes.is_empty() {
            log.mark_unpublished(w, &self.segment, self.position + bytes.len() as u64);
            self.segment.write(bytes, self.position)?;
            self.position += bytes.len() as u64;
            self.unwritten = 0..0;
        }
        Ok(())
    }
}

//! The records of one partition in one response, on their way into the local log: which batches are
//! appended, which are here already, and which may not be taken.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tarn_fetch::Requested;
use tarn_log::{LogError, MirrorAppendInfo, MirrorBounds};
use tarn_records::{ArrivingHeader, HEADER_BYTES};
use tarn_replica::{DeferredWakeup, ReplicaError};
use tarn_types::TimeMs;
use tarn_wire::fetch_stream::FetchPartitionStart;
use tokio::time::Instant;

use super::partition_state::{AppendId, PartitionFetchState, is_empty};
use super::{gap, overlap, proof};
use crate::claims;
use crate::content::Verdict;

/// Followers learn of up to this many bytes of a partition only when the response is complete.
const DEFERRED_BYTES_MAX: u32 = 128 << 10;

/// Why the records of an answer were not all kept.
#[derive(Debug)]
pub(super) enum AppendError {
    /// The local log refused or failed.
    Local(ReplicaError),
    /// Message sets of format 0 or 1.
    OldFormat,
}

impl From<ReplicaError> for AppendError {
    fn from(e: ReplicaError) -> Self {
        match e {
            ReplicaError::Log(LogError::OldFormat { .. }) => AppendError::OldFormat,
            e => AppendError::Local(e),
        }
    }
}

/// What a partition's part of a response came to, when it was taken without an error.
#[derive(Debug)]
pub(super) struct PartitionProgress {
    /// When its Fetch went out.
    pub(super) sent: Instant,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    pub(super) log_start: i64,
    /// `None` = nothing was appended.
    pub(super) appended: Option<MirrorAppendInfo>,
    /// Size of a first batch that did not fit into the answer, 0 = none.
    pub(super) cut_batch_bytes: i32,
    /// It brought records, and nothing of them could be used although they were wanted.
    pub(super) moved_nothing: bool,
    /// Offsets of the first batch that reaches beyond the end which the source claims.
    pub(super) beyond: Option<(i64, i64)>,
    /// A proof was needed that its records follow ours: it was there, or it was not although
    /// records came.
    pub(super) proven: bool,
    pub(super) unproven: bool,
    pub(super) wakeup: Option<DeferredWakeup>,
}

/// From where a partition was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestedFrom {
    /// Our log end.
    AtEnd(i64),
    /// Our last record, to prove that what follows its batch follows ours.
    AtTail,
}

/// What to do with a batch that begins.
enum Begin {
    /// It and all that follows are appended.
    Append,
    /// It is here already.
    PassOver,
    /// It overlaps the log end: it is buffered, and its records are compared.
    Compare,
    /// Nothing of this answer is wanted.
    Leave,
}

/// A partition's part of an answer that is being read. Dropping it drops an unfinished batch.
pub(super) struct PartitionResponse {
    pub(super) partition: Arc<PartitionFetchState>,
    pub(super) start: FetchPartitionStart,
    from: RequestedFrom,
    sent: Instant,
    /// When the response began.
    pub(super) begun: Instant,
    /// When the partition's part began.
    received: TimeMs,
    /// Nothing is kept before a batch came that is ours, and whether one did.
    needs_proof: bool,
    proven: bool,
    /// What its batches may carry.
    bounds: MirrorBounds,
    /// The header of the batch that begins.
    header: ArrivingHeader,
    /// The received part of a batch that overlaps the log end.
    overlapping: Option<Vec<u8>>,
    /// Bytes of a batch to be passed over that are still to come, and whether one was.
    pass_over: u64,
    passed_over: bool,
    /// Offsets that the source had deleted, and that the log end has just passed.
    pub(super) skipped: Option<Range<i64>>,
    /// The append of records that arrive in several pieces.
    open: Option<AppendId>,
    /// The result of records that arrived in one piece.
    appended: Option<MirrorAppendInfo>,
    /// Bytes so far, the bytes among them that were passed over, and our log end when the append
    /// was opened.
    taken: u64,
    passed_bytes: u64,
    opened_at: i64,
    /// Nothing more is wanted of this partition.
    over: bool,
    error: Option<AppendError>,
    wakeup: Option<DeferredWakeup>,
}

impl PartitionResponse {
    pub(super) fn new(
        partition: Arc<PartitionFetchState>,
        start: FetchPartitionStart,
        from: RequestedFrom,
        requested: Requested,
    ) -> PartitionResponse {
        let is_small = matches!(start.records_len, Some(1..=DEFERRED_BYTES_MAX));
        PartitionResponse {
            wakeup: is_small.then(|| partition.local.defer_wakeup()).flatten(),
            bounds: claims::bounds(requested.fenced_with, start.high_watermark),
            partition,
            start,
            needs_proof: from == RequestedFrom::AtTail,
            proven: false,
            from,
            sent: requested.sent,
            begun: requested.begun,
            received: requested.received.time,
            header: ArrivingHeader::default(),
            overlapping: None,
            pass_over: 0,
            passed_over: false,
            skipped: None,
            open: None,
            appended: None,
            taken: 0,
            passed_bytes: 0,
            opened_at: 0,
            over: false,
            error: None,
        }
    }

    /// Takes the next piece of records.
    pub(super) fn push(&mut self, piece: &[u8]) {
        if self.appended.is_some() {
            return;
        }
        self.taken += piece.len() as u64;
        let is_last = self.start.records_len.map(u64::from) == Some(self.taken);
        let mut rest = piece;
        while self.open.is_none() {
            if let Some(mut batch) = self.overlapping.take() {
                let size = self.header.batch_bytes().unwrap_or(0);
                let (part, later) = rest.split_at(size.saturating_sub(batch.len()).min(rest.len()));
                batch.extend_from_slice(part);
                rest = later;
                if batch.len() < size {
                    self.overlapping = Some(batch);
                    return;
                }
                if let Err(e) = self.take_overlapping(&batch.into()) {
                    self.fail(e);
                }
                continue;
            }
            let passed = usize::try_from(self.pass_over).map_or(rest.len(), |n| n.min(rest.len()));
            self.pass_over -= passed as u64;
            self.passed_bytes += passed as u64;
            rest = &rest[passed..];
            if self.over || rest.is_empty() {
                return;
            }
            let from_header = self.header.bytes().is_empty().then_some(rest);
            let taken = self.header.fill(rest);
            rest = &rest[taken..];
            if !self.header.is_whole() {
                return;
            }
            match self.begin_append() {
                Ok(Begin::Append) => match from_header {
                    Some(with_header) if is_last => return self.append_whole(with_header),
                    Some(with_header) => {
                        self.open_append();
                        // Each append is a write to the file.
                        rest = with_header;
                    }
                    None => {
                        self.open_append();
                        let header = self.header;
                        self.append(header.bytes());
                    }
                },
                Ok(Begin::PassOver) => {
                    let bytes = self.header.batch_bytes().unwrap_or(0);
                    self.pass_over = bytes.saturating_sub(HEADER_BYTES) as u64;
                    self.passed_bytes += HEADER_BYTES as u64;
                    self.passed_over = true;
                    self.header.clear();
                }
                Ok(Begin::Compare) => self.overlapping = Some(self.header.bytes().to_vec()),
                Ok(Begin::Leave) => self.over = true,
                Err(e) => self.fail(e),
            }
        }
        if !self.over && !rest.is_empty() {
            self.append(rest);
        }
    }

    /// Appends the new records of a batch that overlaps the log end, if the others match ours.
    fn take_overlapping(&mut self, batch: &Bytes) -> Result<(), ReplicaError> {
        let end = self.opened_at;
        let Ok(verdict) = overlap::compare_with_tail(self.partition.local.log(), end, batch) else {
            // The local batch is being downloaded. A later Fetch returns this one again.
            self.over = true;
            return Ok(());
        };
        match verdict {
            Some(Verdict::Same) => self.proven = self.needs_proof,
            _ if self.needs_proof => {
                self.over = true;
                return Ok(());
            }
            Some(Verdict::NothingLeft) => {}
            Some(Verdict::Different(_)) | None => {
                return Err(ReplicaError::Log(LogError::NotContinuous {
                    base_offset: self.header.base_offset().unwrap_or(-1),
                    log_end: end,
                }));
            }
        }
        let new =
            overlap::suffix(batch, end).map_err(|e| ReplicaError::Log(LogError::BadBatch(e)))?;
        if new.is_empty() {
            self.passed_bytes += batch.len() as u64;
            self.passed_over = true;
            self.header.clear();
        } else {
            self.open_append();
            self.append(&new);
        }
        Ok(())
    }

    /// Appends all that is left of the records.
    fn append_whole(&mut self, bytes: &[u8]) {
        let now = self.received;
        match self
            .partition
            .append_whole(self.opened_at, self.bounds, bytes, now)
        {
            Ok(Some(appended)) => self.appended = Some(appended),
            Ok(None) => self.over = true,
            Err(e) => self.fail(e),
        }
    }

    fn open_append(&mut self) {
        match self
            .partition
            .open_append(self.opened_at, self.bounds, self.received.0)
        {
            Ok(Some(id)) => self.open = Some(id),
            Ok(None) => self.over = true,
            Err(e) => self.fail(e),
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        let Some(id) = self.open else { return };
        match self.partition.push(id, bytes) {
            Ok(true) => {}
            Ok(false) => self.over = true,
            Err(e) => self.fail(e),
        }
    }

    fn fail(&mut self, e: ReplicaError) {
        self.over = true;
        self.error = Some(e.into());
    }

    /// If this was requested after a gap, moves the log end to its first batch.
    fn skip_gap(&mut self, base_offset: i64) -> Result<(), ReplicaError> {
        let (partition, end) = (&self.partition, self.partition.local.log().log_end_offset());
        let RequestedFrom::AtEnd(asked) = self.from else {
            return Ok(());
        };
        if asked == end || partition.with(|s| s.gap_after(end)) != Some(asked) {
            return Ok(());
        }
        // After a truncation to this end, the source must report its log start again.
        partition.with(|s| s.gap = None);
        let gap = end..base_offset.clamp(end, asked);
        if !gap.is_empty() && partition.is_live() {
            gap::skip_to_batch(partition, gap.clone(), self.header.bytes())?;
            self.skipped = Some(gap.clone());
        }
        self.from = RequestedFrom::AtEnd(gap.end);
        Ok(())
    }

    /// Decides by the header of the batch that begins. The append starts at the first batch that we
    /// do not have.
    fn begin_append(&mut self) -> Result<Begin, ReplicaError> {
        let (Some(base), Some(last)) = (self.header.base_offset(), self.header.last_offset())
        else {
            return Ok(Begin::Leave);
        };
        self.skip_gap(base)?;
        let local = &self.partition.local;
        let end = local.log().log_end_offset();
        let is_current = self.header.is_current_format();
        let fits = || self.header.batch_bytes() <= Some(overlap::BATCH_BYTES_MAX);
        let overlaps = is_current && (0..end).contains(&base) && last >= end - 1 && fits();
        self.opened_at = end;
        match self.from {
            // The log moved since it was asked for.
            RequestedFrom::AtEnd(asked) if asked != end => return Ok(Begin::Leave),
            RequestedFrom::AtEnd(_) if overlaps && last >= end && !is_empty(local) => {
                return Ok(Begin::Compare);
            }
            RequestedFrom::AtEnd(_) => {
                let is_claimed = base >= 0 && last < self.bounds.offset_end;
                if is_current && is_claimed && base < end && end <= last && is_empty(local) {
                    // The source's log starts inside this batch; a log can only start with a whole
                    // one.
                    local.mirror_truncate_fully_and_start_at(base)?;
                    self.opened_at = base;
                }
            }
            RequestedFrom::AtTail if !is_current => {
                return Ok(Begin::Leave);
            }
            RequestedFrom::AtTail if !self.proven => {
                self.proven =
                    proof::local_header(local.log(), base).as_deref() == Some(self.header.bytes());
                return Ok(if self.proven {
                    Begin::PassOver
                } else if overlaps {
                    Begin::Compare
                } else {
                    Begin::Leave
                });
            }
            // After a batch of ours the next one follows, also where compaction left offsets out.
            RequestedFrom::AtTail if base != end && !(self.passed_over && base > end) => {
                return Ok(Begin::Leave);
            }
            RequestedFrom::AtTail => {}
        }
        Ok(Begin::Append)
    }

    /// The partition is complete.
    pub(super) fn finish(mut self) -> Result<PartitionProgress, AppendError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if self.open.is_none() && self.header.is_old_format() {
            return Err(AppendError::OldFormat);
        }
        let append = self.open.and_then(|id| self.partition.take_own_append(id));
        self.over |= self.open.is_some() && append.is_none();
        let appended = match append {
            Some(append) => Some(append.finish().map_err(AppendError::from)?),
            None => self.appended.take(),
        };
        let nothing_came = appended.as_ref().is_none_or(|info| info.batches == 0);
        let may_tell = nothing_came && !self.over;
        let cut_batch = self.header.batch_bytes().filter(|_| may_tell);
        Ok(PartitionProgress {
            wakeup: self.wakeup.take(),
            sent: self.sent,
            high_watermark: self.start.high_watermark,
            last_stable_offset: self.start.last_stable_offset,
            log_start: self.start.log_start_offset,
            beyond: appended.as_ref().and_then(|info| info.beyond),
            proven: self.proven,
            unproven: self.needs_proof && !self.proven && self.taken > 0,
            moved_nothing: may_tell && self.taken > self.passed_bytes,
            cut_batch_bytes: i32::try_from(cut_batch.unwrap_or(0)).unwrap_or(i32::MAX),
            appended: appended.filter(|info| info.batches > 0),
        })
    }
}

impl Drop for PartitionResponse {
    fn drop(&mut self) {
        if let Some(id) = self.open {
            drop(self.partition.take_own_append(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetcher::testing::LEADER;
    use crate::fetcher::testing::World;
    use crate::fetcher::testing::batch;

    /// A response of so many bytes of records that was asked for like this, from a source that ends
    /// at offset 40.
    fn response(world: &World, from: RequestedFrom, bytes: usize) -> PartitionResponse {
        let start = FetchPartitionStart {
            topic: "t".into(),
            topic_id: tarn_wire::Uuid::ZERO,
            partition_index: 0,
            error_code: 0,
            high_watermark: 40,
            last_stable_offset: 40,
            log_start_offset: 0,
            aborted_transactions: None,
            preferred_read_replica: -1,
            records_len: u32::try_from(bytes).ok(),
        };
        let requested = Requested {
            offset: 0,
            fenced_with: Some(LEADER.epoch),
            sent: Instant::now(),
            begun: Instant::now(),
            received: tarn_fetch::Moment::now(),
        };
        PartitionResponse::new(world.partition.clone(), start, from, requested)
    }

    fn respond(
        world: &World,
        from: RequestedFrom,
        bytes: &[u8],
    ) -> Result<PartitionProgress, AppendError> {
        let mut response = response(world, from, bytes.len());
        response.push(bytes);
        response.finish()
    }

    #[tokio::test]
    async fn batches_are_kept_whole_however_the_pieces_are_cut() {
        let bytes = [batch(0), batch(10), batch(20)].concat();
        for piece_bytes in [1, 60, 61, 62, 100, bytes.len()] {
            let world = World::ready().await;
            let mut response = response(&world, RequestedFrom::AtEnd(0), bytes.len());
            // The last batch is cut, as a source does.
            for piece in bytes[..bytes.len() - 1].chunks(piece_bytes) {
                response.push(piece);
            }
            let end = response.finish().expect("is kept");
            assert_eq!((world.end(), end.high_watermark), (20, 40));
            assert_eq!(end.appended.map(|a| a.batches), Some(2));
            assert!(!end.moved_nothing && end.cut_batch_bytes == 0);
        }
    }

    #[tokio::test]
    async fn records_in_one_piece_open_no_streamed_append() {
        let world = World::ready().await;
        let bytes = [batch(0), batch(10)].concat();
        let mut response = response(&world, RequestedFrom::AtEnd(0), bytes.len());
        response.push(&bytes);
        assert!(response.open.is_none() && world.partition.take_append().is_none());
        assert_eq!(world.end(), 20);
        let end = response.finish().expect("is kept");
        assert_eq!(end.appended.map(|a| a.batches), Some(2));
    }

    #[tokio::test]
    async fn records_in_one_piece_supersede_the_unfinished_response_of_another_fetcher() {
        let world = World::ready().await;
        let bytes = batch(0);
        let mut old = response(&world, RequestedFrom::AtEnd(0), bytes.len());
        old.push(&bytes[..70]);
        respond(&world, RequestedFrom::AtEnd(0), &bytes).expect("is kept");
        old.push(&bytes[70..]);
        assert!(old.finish().expect("is left").appended.is_none());
        assert_eq!(world.end(), 10);
    }

    #[tokio::test]
    async fn a_batch_across_the_log_end_is_appended_only_if_its_old_records_match() {
        let of = |offsets: std::ops::Range<i64>, value: &[u8]| {
            let mut builder = tarn_records::BatchBuilder::new().base_offset(offsets.start);
            for offset in offsets {
                builder.add(offset, None, Some(value), &[]);
            }
            builder.build().unwrap()
        };
        for from in [RequestedFrom::AtEnd(10), RequestedFrom::AtTail] {
            for (value, piece_bytes, end) in [(b"a", 1, 30), (b"a", 999, 30), (b"b", 70, 10)] {
                let world = World::ready().await;
                respond(&world, RequestedFrom::AtEnd(0), &of(0..10, b"a")).expect("is kept");
                let bytes = [of(7..20, value), of(20..30, value)].concat();
                let mut response = response(&world, from, bytes.len());
                bytes.chunks(piece_bytes).for_each(|it| response.push(it));
                let is_accepted = response.finish().is_ok_and(|it| !it.unproven);
                assert_eq!((world.end(), is_accepted), (end, end == 30), "{from:?}");
            }
        }
    }

    #[tokio::test]
    async fn a_gap_ends_at_the_first_batch_and_is_used_once() {
        let world = World::ready().await;
        respond(&world, RequestedFrom::AtEnd(0), &batch(0)).expect("is kept");
        world.partition.with(|s| s.gap = Some(10..25));
        respond(&world, RequestedFrom::AtEnd(25), &batch(20)).expect("is kept");
        let start = world.partition.local.log().log_start_offset();
        assert_eq!((start, world.end()), (20, 30));
        assert_eq!(world.partition.with(|s| s.gap_after(10)), None);
    }

    #[tokio::test]
    async fn what_was_asked_for_before_the_log_moved_is_left() {
        let world = World::ready().await;
        respond(&world, RequestedFrom::AtEnd(0), &batch(0)).expect("is kept");
        let end = respond(&world, RequestedFrom::AtEnd(0), &batch(0)).expect("is left");
        assert!(end.appended.is_none() && !end.moved_nothing);
        assert_eq!(world.end(), 10);
    }

    #[tokio::test]
    async fn a_first_batch_that_does_not_fit_tells_its_size() {
        let world = World::ready().await;
        let whole = batch(0);
        let end = respond(&world, RequestedFrom::AtEnd(0), &whole[..70]).expect("is left");
        assert!(end.moved_nothing);
        assert_eq!(usize::try_from(end.cut_batch_bytes), Ok(whole.len()));
    }

    #[tokio::test]
    async fn message_sets_of_an_old_format_are_told_by_name() {
        let world = World::ready().await;
        let mut old = batch(0);
        old[tarn_records::MAGIC_OFFSET] = 1;
        let error = respond(&world, RequestedFrom::AtEnd(0), &old).expect_err("is refused");
        assert!(matches!(error, AppendError::OldFormat), "{error:?}");
        assert_eq!(world.end(), 0);
    }

    #[tokio::test]
    async fn a_response_that_is_dropped_drops_its_unfinished_batch() {
        let world = World::ready().await;
        let bytes = [batch(0), batch(10)].concat();
        let mut response = response(&world, RequestedFrom::AtEnd(0), bytes.len());
        response.push(&bytes[..bytes.len() - 1]);
        drop(response);
        assert_eq!(world.end(), 10);
        respond(&world, RequestedFrom::AtEnd(10), &batch(10)).expect("the log goes on");
        assert_eq!(world.end(), 20);
    }

    #[tokio::test]
    async fn the_responses_of_two_fetchers_are_never_mixed() {
        let world = World::ready().await;
        let bytes = batch(0);
        let mut old = response(&world, RequestedFrom::AtEnd(0), bytes.len());
        let mut new = response(&world, RequestedFrom::AtEnd(0), bytes.len());
        old.push(&bytes[..70]);
        new.push(&bytes[..90]);
        old.push(&bytes[70..]);
        let left = old.finish().expect("is left");
        assert!(left.appended.is_none() && !left.moved_nothing);
        new.push(&bytes[90..]);
        new.finish().expect("is kept");
        assert_eq!(world.end(), 10);
    }

    #[tokio::test]
    async fn nothing_is_taken_of_a_partition_that_was_closed_meanwhile() {
        let world = World::ready().await;
        world.partition.close();
        let end = respond(&world, RequestedFrom::AtEnd(0), &batch(0)).expect("is left");
        assert!(end.appended.is_none());
        assert_eq!(world.end(), 0);
    }
}

//! Where the comparison of one partition with its source stands, and what an answer of the source
//! does to it. Both logs move meanwhile, so a difference counts only when a second attempt, with
//! fresh leaders, states and bounds, finds it again. Blocks on the local disk.
//!
//! Not here: talking to the source (`pass`, `fetch`).

use std::cell::OnceCell;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tarn_client::Read;
use tarn_fetch::LogBounds;
use tarn_log::{Download, LogError, PartitionLog};
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::source::{NoValue, is_denial};
use tarn_records::{BatchHeader, BatchView, RecordsError, Unpaced, batches};
use tarn_wire::messages::VerifyMirrorRequest;
use tarn_wire::{ErrorCode, Str};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::batches::{Fault, FileRange, InFiles, InMemory};
use super::compare::{Compaction, Comparison, Side, Stop};
use super::copied::Copied;
use super::fetch::{Answer, FETCH_BYTES_MAX, Fetched};
use super::keys::DroppedKeys;
use super::results::Reach;
use super::sample::Sample;
use super::{ALL_PPM, BatchDifference, VerifiedPartition};

/// What the first Fetch of a partition asks for, and each one of a sample.
const WINDOW_BYTES: i32 = 128 << 10;
/// What one read of remote records asks for.
const REMOTE_READ_BYTES: u64 = 1 << 20;
/// Attempts without progress that a partition gets, however long each takes.
const ATTEMPTS_MIN: u32 = 3;
/// How much of the source's log behind the copy is searched for later records of keys.
const SEARCH_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Running,
    /// Waits for the next attempt.
    Suspended,
    Finished,
}

/// One partition of a pass.
pub(super) struct Cursor {
    pub(super) status: Status,
    pub(super) comparison: Comparison,
    /// `None` until the first attempt has found it.
    pub(super) copied: Option<Copied>,
    /// What the last attempt found.
    pub(super) unconfirmed: Option<Box<BatchDifference>>,
    scope: Arc<VerifyMirrorRequest>,
    begun: Instant,
    /// Since when attempts make no progress, and how many.
    stalled: Option<(Instant, u32)>,
    fetch_bytes: i32,
    /// Lowered by empty responses: remote storage may be too slow for a large read.
    fetch_bytes_max: i32,
    /// How far the source's log was searched behind the copy: offset and bytes.
    searched: (i64, usize),
    /// The last `begin` or `take` stopped at remote records, and must be repeated after this.
    pub(super) download: Option<Download>,
    /// From where the source has the log on its disk.
    pub(super) source_local_start: Option<i64>,
    /// The windows that a budget has chosen.
    pub(super) sample: Option<Sample>,
}

impl Cursor {
    pub(super) fn new(
        (topic, partition_index): (Str, i32),
        scope: Arc<VerifyMirrorRequest>,
        key_room: Arc<Semaphore>,
    ) -> Cursor {
        let comparison = Comparison {
            result: VerifiedPartition {
                topic,
                partition_index,
                ..Default::default()
            },
            compaction: Compaction::Off,
            may_be_rebatched: true,
            equal_records: 0,
            keys: DroppedKeys::new(key_room),
        };
        Cursor {
            status: Status::Suspended,
            comparison,
            copied: None,
            unconfirmed: None,
            scope,
            begun: Instant::now(),
            stalled: None,
            fetch_bytes: WINDOW_BYTES,
            fetch_bytes_max: FETCH_BYTES_MAX,
            searched: (-1, 0),
            download: None,
            source_local_start: None,
            sample: None,
        }
    }

    /// Topic and partition.
    pub(super) fn key(&self) -> (Str, i32) {
        let result = &self.comparison.result;
        (result.topic.clone(), result.partition_index)
    }

    pub(super) fn is_running(&self) -> bool {
        self.status == Status::Running
    }

    /// Whether the source's cleaner can be the reason that an attempt has made no progress.
    fn may_be_at_gap(&self) -> bool {
        self.stalled.is_some() && self.comparison.compaction == Compaction::On
    }

    /// The next offset that is needed of the source.
    fn offset(&self) -> i64 {
        self.comparison.result.next_offset.max(self.searched.0)
    }

    /// The offsets that this attempt has yet to compare.
    pub(super) fn remaining(&self) -> Range<i64> {
        let end = self.comparison.result.end_offset;
        match self.is_running() {
            true => self.offset().min(end)..end,
            false => end..end,
        }
    }

    /// An estimate of their size, from the local log.
    pub(super) fn remaining_bytes(&self) -> u64 {
        let Some(Copied { log, .. }) = &self.copied else {
            return 0;
        };
        let Range { start, end } = self.remaining();
        let all = (log.log_end_offset() - log.log_start_offset()).max(1);
        let share = ((end - start) as f64 / all as f64).min(1.0);
        (log.total_bytes() as f64 * share) as u64
    }

    pub(super) fn is_sample(&self) -> bool {
        self.scope.sample_ppm < ALL_PPM || self.sample.is_some()
    }

    /// Begins an attempt. The first one fixes the range; later ones only shorten it.
    pub(super) fn begin(&mut self, copied: Copied) {
        self.status = Status::Running;
        self.download = None;
        if self.copied.is_none()
            && let Err(error) = self.choose_range(&copied)
        {
            match error {
                LogError::RemotePending(download) => self.download = Some(download),
                error => self.suspend(error),
            }
            return;
        }
        let result = &mut self.comparison.result;
        if copied.end_offset < result.end_offset {
            result.end_offset = copied.end_offset.max(result.next_offset);
            self.comparison.keys.give_up();
        }
        if self.scope.compacted || copied.log.config().compact {
            self.comparison.compaction = Compaction::On;
        }
        self.copied = Some(copied);
    }

    fn choose_range(&mut self, copied: &Copied) -> Result<(), LogError> {
        let (log, end, scope) = (&copied.log, copied.end_offset, &self.scope);
        let mut start = log.log_start_offset().max(scope.from_offset);
        if scope.tail_offsets >= 0 {
            // A switchover compares the tail, and must not depend on the bucket.
            start = start
                .max(end - scope.tail_offsets)
                .max(log.local_start_offset());
        }
        if scope.from_timestamp_ms >= 0 {
            let found = log.offset_for_timestamp(scope.from_timestamp_ms, &mut Unpaced)?;
            start = start.max(found.map_or(end, |it| it.offset));
        }
        let result = &mut self.comparison.result;
        result.start_offset = start.min(end);
        (result.next_offset, result.end_offset) = (result.start_offset, end);
        if self.sample.is_some() {
            self.follow_sample(log);
        } else if self.is_sample() && start < end {
            // Each pass looks at other windows.
            let windows = (log.total_bytes() / WINDOW_BYTES as u64).max(1) as i64;
            let window = ((log.log_end_offset() - log.log_start_offset()) / windows).max(1);
            let choices = self.gap_after(window).min(end - start - window).max(0) as u64 + 1;
            self.skip_unsampled((RandomState::new().hash_one(start) % choices) as i64);
        }
        Ok(())
    }

    /// Moves to the next offset of the sample, and sizes the Fetch for it.
    fn follow_sample(&mut self, log: &PartitionLog) {
        let Some(sample) = &mut self.sample else {
            return;
        };
        let result = &self.comparison.result;
        let (next, end) = (result.next_offset, result.end_offset);
        let offset = sample.advance(next).map_or(end, |offset| offset.min(end));
        // A source exceeds the limit for the first batch of only one partition in each response.
        let batch_bytes = local_batch_bytes(log, offset..end).unwrap_or(WINDOW_BYTES as u64);
        let bytes_max = batch_bytes.clamp(self.fetch_bytes_max as u64, FETCH_BYTES_MAX as u64);
        self.fetch_bytes = sample.fetch_bytes(batch_bytes).min(bytes_max) as i32;
        if offset > next {
            self.skip_unsampled(offset - next);
            // The skipped records may supersede those that compaction has dropped.
            self.comparison.keys.give_up();
        }
    }

    /// The offsets that a sample leaves out for so many compared ones.
    fn gap_after(&self, compared: i64) -> i64 {
        let ppm = self.scope.sample_ppm;
        compared.saturating_mul((ALL_PPM - ppm).into()) / i64::from(ppm)
    }

    fn skip_unsampled(&mut self, offsets: i64) {
        let result = &mut self.comparison.result;
        let skipped = offsets.clamp(0, result.end_offset - result.next_offset);
        result.unsampled_offsets += skipped;
        result.next_offset += skipped;
    }

    /// Takes fresh bounds of the source's log.
    pub(super) fn take_bounds(&mut self, source: LogBounds) {
        let local_start = self
            .copied
            .as_ref()
            .map_or(0, |it| it.log.log_start_offset());
        let (start, offset) = (source.start.max(local_start), self.offset());
        let Comparison { result, keys, .. } = &mut self.comparison;
        (result.source_start_offset, result.source_end_offset) = (source.start, source.end);
        if start > offset {
            let deleted = start.min(result.end_offset) - result.next_offset;
            result.deleted_offsets += deleted;
            result.next_offset += deleted;
            keys.give_up();
            self.stalled = None;
        }
        if (source.end..result.end_offset).contains(&result.next_offset) {
            let (first, last) = (source.end, result.end_offset - 1);
            // A new leader shows a low end for a moment, and a mirror follows an unclean election.
            if self.stall() {
                let text = format!("the last offsets, {first} to {last}, are missing");
                self.finish(Err(Stop::differs(
                    first,
                    "missing",
                    Some(Side::Source),
                    &text,
                )));
            }
            return;
        }
        self.finish_if_due();
    }

    /// What to ask for while `last` is being compared. A wrong guess costs one Fetch.
    pub(super) fn wanted(&self, last: &Fetched) -> Option<Read> {
        let mut offset = self.is_running().then(|| self.offset())?;
        let whole = |it| batches(last.records(it)).map_while(Result::ok).last();
        if let Some(batch) = self.answer(last).and_then(whole) {
            offset = batch.header.next_offset();
            if self.is_sample() || offset >= self.comparison.result.end_offset {
                return None;
            }
        }
        Some(Read {
            key: self.key(),
            offset,
            max_bytes: self.fetch_bytes,
        })
    }

    fn answer<'a>(&self, fetched: &'a Fetched) -> Option<&'a Answer> {
        let answer = fetched.answers.get(&self.key());
        answer.filter(|it| self.is_running() && it.offset == self.offset())
    }

    /// Compares what a response has for this partition. `buffer` is for the local log.
    pub(super) fn take(&mut self, fetched: &Fetched, buffer: &mut Vec<u8>) {
        let answer = match self.download.take() {
            Some(_) => fetched.answers.get(&self.key()),
            None => self.answer(fetched),
        };
        let Some(answer) = answer else {
            return;
        };
        match answer.code {
            Some(ErrorCode::NONE) => {}
            Some(code) => return self.refused("Fetch", &NoValue::Refused(code)),
            None => return self.refused("Fetch", &NoValue::left_out(fetched.throttle_ms)),
        }
        if let Some(offset) = self.missing_marker(answer) {
            let text = "the marker that ended this transaction at the source is missing";
            return self.doubt(Stop::differs(
                offset,
                "missing",
                Some(Side::Destination),
                text,
            ));
        }
        let (bytes, offset) = (fetched.records(answer), answer.offset);
        let first = BatchView::first(bytes);
        if let Err(RecordsError::Truncated { need, .. }) = first {
            self.fetch_bytes = self
                .fetch_bytes
                .max(need.min(FETCH_BYTES_MAX as usize) as i32);
            if fetched.has_a_batch() {
                return;
            }
            if !bytes.is_empty() {
                let fault = Fault::Damaged("a segment ends inside a batch".into());
                let stop = Stop::of_fault(offset, Side::Source, fault);
                return self.doubt(stop.showing(Side::Source, bytes));
            }
            self.fetch_bytes = (self.fetch_bytes / 4).max(WINDOW_BYTES);
            self.fetch_bytes_max = self.fetch_bytes;
        }
        self.comparison.result.source_end_offset = answer.high_watermark;
        // A Tarn source reads remote storage for a while after a topic has become compacted.
        let is_local = self.source_local_start.is_some_and(|start| start <= offset);
        let is_gap = bytes.is_empty() && self.may_be_at_gap() && is_local;
        // Kafka reserves room for the remote read of an earlier partition, even if it times out.
        // This partition is fetched again until it is the first.
        if is_gap && !answer.is_first {
            return;
        }
        let source = InMemory {
            bytes,
            complete_to: if is_gap { answer.high_watermark } else { -1 },
        };
        let outcome = match offset < self.comparison.result.end_offset {
            true => self.compare(source, buffer),
            false => self.search(&source),
        };
        if self.offset() > offset {
            (self.stalled, self.unconfirmed) = (None, None);
        }
        match outcome {
            _ if self.download.is_some() => {}
            Err(stop) => self.doubt(stop),
            Ok(()) if self.offset() > offset => self.finish_if_due(),
            Ok(()) => self.suspend(format!("the source returns no records at offset {offset}")),
        }
    }

    /// The first offset of a transaction that is open in a complete copy but not at the source.
    fn missing_marker(&self, answer: &Answer) -> Option<i64> {
        let copied = self.copied.as_ref().filter(|it| !it.is_failed_over)?;
        let is_complete = answer.high_watermark <= copied.end_offset;
        if !is_complete || self.comparison.compaction == Compaction::Off {
            return None;
        }
        let first = copied.log.open_transactions().first()?.first_offset;
        let start = self.comparison.result.source_start_offset;
        (first.max(start) < answer.last_stable_offset).then_some(first)
    }

    fn compare(&mut self, mut source: InMemory<'_>, buffer: &mut Vec<u8>) -> Result<(), Stop> {
        let Some(log) = self.copied.as_ref().map(|it| it.log.clone()) else {
            return Ok(());
        };
        let (from, end) = (self.offset(), self.comparison.result.end_offset);
        let window_start = BatchHeader::parse(source.bytes).map_or(from, |it| it.base_offset);
        let received_bytes = source.bytes.len();
        let download = OnceCell::new();
        let files = Box::new(|offset| local_file(&log, offset..end, &download));
        let outcome = self
            .comparison
            .run(&mut source, &mut InFiles::new(from..end, buffer, files));
        self.download = download.into_inner().filter(|_| outcome.is_err());
        outcome?;
        let has_advanced = self.offset() > from;
        if let Some(sample) = &mut self.sample {
            if has_advanced {
                sample.charge(received_bytes);
                self.follow_sample(&log);
            }
        } else if !self.is_sample() {
            self.fetch_bytes = (self.fetch_bytes * 4).min(self.fetch_bytes_max);
        } else if has_advanced {
            self.skip_unsampled(self.gap_after(self.offset() - window_start));
        }
        Ok(())
    }

    /// The source's cleaner knows records that are not copied yet.
    fn search(&mut self, source: &InMemory<'_>) -> Result<(), Stop> {
        self.searched.0 = self.offset().max(source.complete_to);
        self.searched.1 += source.bytes.len();
        for batch in batches(source.bytes).map_while(Result::ok) {
            self.comparison.keys.see(&batch)?;
            self.searched.0 = self.searched.0.max(batch.header.next_offset());
        }
        Ok(())
    }

    fn finish_if_due(&mut self) {
        let offset = self.offset();
        let Comparison { result, keys, .. } = &mut self.comparison;
        let Some(copied) = self.copied.as_ref().filter(|_| offset >= result.end_offset) else {
            return;
        };
        // A tombstone may have expired since the pass began: after the copy's end, or locally.
        let is_late = (result.source_end_offset > result.end_offset
            || copied.log.compacted_to() > 0)
            && self.begun.elapsed().as_millis() as i64 >= copied.log.config().delete_retention_ms;
        let gives_up = copied.is_failed_over || is_late || self.searched.1 > SEARCH_BYTES_MAX;
        if keys.is_empty() || gives_up {
            self.finish(Ok(()));
        } else if offset >= result.source_end_offset {
            let outcome = keys.conclude();
            self.finish(outcome);
        }
    }

    fn doubt(&mut self, stop: Stop) {
        match stop {
            Stop::Differs(found) if self.unconfirmed.as_ref() == Some(&found) => {
                let headers = [&found.source_header, &found.destination_header];
                let epochs = headers.map(|it| BatchHeader::parse(it).map(|it| it.leader_epoch));
                // An unclean election looks like this until the mirror has followed it.
                let may_pass = matches!(epochs, [Ok(theirs), Ok(ours)] if theirs > ours);
                if !may_pass || self.stall() {
                    self.finish(Err(Stop::Differs(found)));
                }
            }
            Stop::Differs(found) => {
                self.suspend(format!(
                    "each attempt returns different bytes at offset {}",
                    found.offset
                ));
                self.unconfirmed = Some(found);
            }
            Stop::Unreadable(text) => self.suspend(text),
        }
    }

    /// The source gives no value for the partition.
    pub(super) fn refused(&mut self, api: &str, why: &NoValue) {
        let text = why.text(api, "the partition");
        match why {
            NoValue::Refused(ErrorCode::CORRUPT_MESSAGE) => {
                self.doubt(Stop::of_fault(
                    self.offset(),
                    Side::Source,
                    Fault::Damaged(text),
                ));
            }
            NoValue::Refused(code) if is_denial(*code) => self.fail(*code, text),
            _ => self.suspend(text),
        }
    }

    /// Ends this attempt; `true`: it was the last one.
    fn stall(&mut self) -> bool {
        self.status = Status::Suspended;
        let (since, attempts) = self.stalled.get_or_insert((Instant::now(), 0));
        *attempts += 1;
        let timeout = Duration::from_millis(self.scope.timeout_ms as u64);
        *attempts >= ATTEMPTS_MIN && since.elapsed() >= timeout
    }

    /// Ends this attempt for a reason that may pass.
    pub(super) fn suspend(&mut self, reason: impl ToString) {
        if self.stall() {
            self.finish(Err(Stop::Unreadable(reason.to_string())));
        }
    }

    /// Ends the comparison without a verdict.
    pub(super) fn fail(&mut self, code: ErrorCode, reason: impl ToString) {
        self.finish(Err(Stop::Unreadable(reason.to_string())));
        self.comparison.result.error_code = code.0;
    }

    fn finish(&mut self, outcome: Result<(), Stop>) {
        self.status = Status::Finished;
        if self.is_sample() {
            self.comparison.discount_empty_offsets();
        }
        let shortfall = self.missing_start().map(Stop::Unreadable);
        self.comparison
            .finish(outcome.and(shortfall.map_or(Ok(()), Err)));
    }

    /// Why a pass over the whole log has not compared the source's first offsets.
    fn missing_start(&self) -> Option<String> {
        let start = self.copied.as_ref()?.doubtful_start?;
        let shortfall = start.shortfall(self.comparison.result.source_start_offset);
        shortfall.filter(|_| Reach::of(&self.scope) != Reach::Range)
    }
}

/// Runs `step` for each cursor and its index on a blocking thread, and again for those that need a
/// download.
pub(super) async fn step_all<S: Send + 'static>(
    mut cursors: Vec<Cursor>,
    mut state: S,
    step: impl Fn(usize, &mut Cursor, &mut S) + Copy + Send + 'static,
) -> (Vec<Cursor>, S) {
    let mut is_first = true;
    loop {
        let round = blocking(move || {
            for (index, cursor) in cursors.iter_mut().enumerate() {
                if is_first || cursor.download.is_some() {
                    step(index, cursor, &mut state);
                }
            }
            (cursors, state)
        });
        (cursors, state) = round.await;
        is_first = false;
        let pending = cursors.iter().find_map(|cursor| cursor.download.clone());
        match pending {
            Some(download) => download.ended().await,
            None => return (cursors, state),
        }
    }
}

/// The size of the first batch of these offsets, if that is on the local disk.
fn local_batch_bytes(log: &PartitionLog, offsets: Range<i64>) -> Option<u64> {
    if offsets.is_empty() || offsets.start < log.local_start_offset() {
        return None;
    }
    let slice = log.read(offsets.start, 1, i64::MAX, true).ok()??;
    Some(slice.len)
}

/// The rest of the segment that holds the first of these offsets. Nothing more is read once a
/// `download` is needed.
fn local_file(
    log: &PartitionLog,
    offsets: Range<i64>,
    download: &OnceCell<Download>,
) -> Result<Option<FileRange>, Fault> {
    // Only a remote read ends with a whole batch at any limit.
    let is_remote = offsets.start < log.local_start_offset();
    let bytes_max = if is_remote {
        REMOTE_READ_BYTES
    } else {
        u64::MAX
    };
    let read = match download.get() {
        Some(pending) => Err(LogError::RemotePending(pending.clone())),
        None => log.read(offsets.start, bytes_max, i64::MAX, true),
    };
    if let Err(LogError::RemotePending(pending)) = &read {
        download.get_or_init(|| pending.clone());
    }
    if log.log_end_offset() < offsets.end {
        return Err(Fault::Unreadable(
            "the destination log was truncated in the meantime".into(),
        ));
    }
    match read {
        Ok(slice) => Ok(slice.map(|slice| FileRange {
            bytes: slice.position..slice.position + slice.len,
            file: slice.file,
            may_be_torn: false,
        })),
        Err(LogError::Damaged { reason, .. }) => Err(Fault::Damaged(reason)),
        Err(error) => Err(Fault::Unreadable(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_needs_the_first_partition_of_a_fetch_and_a_local_offset() {
        for (is_first, local_start, expected) in [
            (true, Some(10), (50, Status::Running)),
            (false, Some(10), (10, Status::Running)),
            (true, Some(11), (10, Status::Suspended)),
            (true, None, (10, Status::Suspended)),
        ] {
            let scope = Arc::new(VerifyMirrorRequest::default());
            let mut cursor = Cursor::new(("t".into(), 0), scope, Arc::new(Semaphore::new(1)));
            cursor.comparison.compaction = Compaction::On;
            cursor.comparison.result.next_offset = 10;
            cursor.comparison.result.end_offset = 10;
            cursor.suspend("the first response was empty");
            cursor.status = Status::Running;
            cursor.source_local_start = local_start;

            let mut answer = Answer::left_out(10, is_first);
            answer.code = Some(ErrorCode::NONE);
            answer.high_watermark = 50;
            let mut fetched = Fetched::default();
            fetched.answers.insert(cursor.key(), answer);
            cursor.take(&fetched, &mut Vec::new());
            assert_eq!((cursor.offset(), cursor.status), expected);
        }
    }
}

//! Offsets that a leader skips. An empty batch covers them, so that replicas, mirrors and leader
//! epochs treat them like any other offsets.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tarn_records::{BatchBuilder, BatchHeader, HEADER_BYTES, RecordsError};
use tarn_types::LeaderEpoch;

use super::append::{Incoming, Span};
use super::{PartitionLog, Writer};
use crate::error::LogError;
use crate::segment::Segment;
use crate::types::AppendInfo;

/// The most offsets that one batch skips. The following batch must fit into the same segment.
const SKIPPED_MAX: i64 = 1 << 30;
/// The most empty batches that are examined at the end of a log.
const EMPTY_TAIL_MAX: usize = 16;

/// An empty batch that covers `offsets`, or as many of them as a batch can.
pub fn gap_batch(offsets: Range<i64>, epoch: LeaderEpoch) -> Result<Vec<u8>, RecordsError> {
    let count = (offsets.end - offsets.start).clamp(1, SKIPPED_MAX);
    BatchBuilder::new()
        .base_offset(offsets.start)
        .leader_epoch(epoch.0)
        .last_offset_delta((count - 1) as i32)
        .build()
}

impl PartitionLog {
    /// Makes the next leader append skip to `offset`, if the log ends below it. A rejected or
    /// duplicate batch skips nothing. The value is kept only in memory. Never blocks.
    pub fn set_gap_end(&self, offset: i64) {
        self.gap_end.store(offset, Ordering::Release);
    }

    /// The offsets that the next leader append skips. Usually there are none.
    #[inline]
    pub fn pending_gap(&self) -> Range<i64> {
        self.gap_to(self.gap_end.load(Ordering::Acquire))
    }

    #[inline]
    fn gap_to(&self, offset: i64) -> Range<i64> {
        let end = self.log_end_offset();
        end..offset.min(end.saturating_add(SKIPPED_MAX)).max(end)
    }

    /// Skips to `offset` now. If the log has reached it, the result is that of a duplicate.
    pub fn append_gap(
        &self,
        offset: i64,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<AppendInfo, LogError> {
        let mut w = self.lock_writer();
        self.check_writable(&w)?;
        self.supersede_mirror(&mut w)?;
        let gap = self.gap_to(offset);
        let mut info = AppendInfo {
            first_offset: gap.start,
            last_offset: gap.end - 1,
            max_timestamp: -1,
            log_append_time: None,
            log_start_offset: self.log_start_offset(),
            duplicate: gap.is_empty(),
            bytes: 0,
        };
        if !gap.is_empty() {
            let nothing = Span {
                bytes: 0,
                first_offset: gap.end,
                last_offset: gap.end - 1,
                max_timestamp: -1,
            };
            self.write_gap_before(&mut w, nothing, epoch, now_ms)?;
            info.bytes = HEADER_BYTES as u64;
        }
        Ok(info)
    }

    /// Covers the offsets between the log end and `next`, and returns the segment for `next`. The
    /// gap is in the same segment, so it does not expire before those records.
    #[cold]
    pub(super) fn write_gap_before(
        &self,
        w: &mut Writer,
        next: Span,
        epoch: LeaderEpoch,
        now_ms: i64,
    ) -> Result<Arc<Segment>, LogError> {
        let end = self.log_end_offset();
        let batch = gap_batch(end..next.first_offset, epoch)?;
        let incoming = Incoming {
            header: BatchHeader::parse(&batch)?,
            control: None,
        };
        let size = batch.len() as u64;
        let both = Span {
            bytes: size + next.bytes,
            first_offset: end,
            ..next
        };
        let segment = self.segment_for(w, both, now_ms)?;
        let position = segment.size();
        self.mark_unpublished(w, &segment, position + size);
        if let Err(error) = segment.write(&batch, position) {
            self.cut_unpublished(w)?;
            return Err(error);
        }
        self.take_in(w, &segment, &incoming, position)?;
        self.publish_appended(&segment, position + size, next.first_offset, size);
        w.written_to = 0;
        Ok(segment)
    }

    /// The first offset of the empty batches with which the log ends, or else its end offset. An
    /// unreadable batch counts as not empty. May block on disk.
    pub fn empty_tail_start(&self) -> i64 {
        let mut start = self.log_end_offset();
        for _ in 0..EMPTY_TAIL_MAX {
            // Empty batches raise the transactional end too, so most logs need no read.
            if start <= self.local_start_offset() || start > self.transactional_end() {
                break;
            }
            match self.read(start - 1, 1, start, true) {
                Ok(Some(last)) if last.first_batch_size == HEADER_BYTES as u64 => {
                    start = last.first_batch_base_offset;
                }
                _ => break,
            }
        }
        start
    }
}

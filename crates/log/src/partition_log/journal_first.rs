//! Buffering of copied batches that no follower has to sync: they wait in the write buffer, and
//! become visible when the journal has them. One commit replaces a write to each of many segments.
//!
//! Guards F-8: a visible record survives the process.

use std::sync::atomic::Ordering;

use tarn_types::TimeMs;

use super::PartitionLog;

/// With more unsynced bytes, one write to the segment costs less than a copy in the journal.
const UNSYNCED_BYTES_MAX: u64 = 16 << 10;
/// When a commit has run for so long, appends are written, so that a slow disk does not hide them.
const COMMIT_MS_MAX: i64 = 50;

impl PartitionLog {
    /// Whether an append of `bytes` should be buffered until the next commit.
    pub(crate) fn should_buffer_for_journal(&self, bytes: u64, now: TimeMs) -> bool {
        let begun_ms = self.state.commit_begun_ms.load(Ordering::Relaxed);
        let fits = |unsynced: u64| unsynced + bytes <= UNSYNCED_BYTES_MAX;
        fits(0)
            && self.should_buffer(now.0)
            && now.0.saturating_sub(begun_ms) < COMMIT_MS_MAX
            && self.bytes_after_mark().is_some_and(fits)
    }

    /// Precedes the publication of batches that were buffered for the journal and end at `offset`.
    pub(crate) fn set_buffered_end(&self, offset: i64) {
        let end = &self.flush_state.buffered_end;
        end.store(offset, Ordering::Release);
    }

    /// The write buffer has been written, so every batch survives the process.
    pub(crate) fn clear_buffered_end(&self) {
        self.set_buffered_end(0);
    }

    /// The end of the latest batches that [`crate::MirrorAppend::set_journaled`] kept in memory, or
    /// 0 if they are known to be in the segment.
    pub fn buffered_end(&self) -> i64 {
        self.flush_state.buffered_end.load(Ordering::Acquire)
    }

    /// Whether batches above the durable end would not survive the process, and must stay
    /// invisible. Read the log end offset first.
    pub fn awaits_journal(&self) -> bool {
        self.buffered_end() > self.durable_end()
    }
}

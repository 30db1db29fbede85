//! The windows of one partition that a pass reads, and the bytes that it may still read. Pure.
//!
//! A source sends whole batches, so a window can cost more than it grants. The following windows
//! pay for that, which keeps the sum right for batches of any size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Consecutive batches, beginning with the one that contains an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) offset: i64,
    pub(super) bytes: i64,
    /// Its first batch is read even if earlier windows have used up its bytes.
    pub(super) is_required: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Sample {
    /// Ascending.
    windows: VecDeque<Window>,
    /// The bytes that the windows so far have granted, minus those that the source has sent.
    credit: i64,
    /// The bytes that the source has sent, for the owner of the budget.
    sent: Arc<AtomicU64>,
}

impl Sample {
    pub(super) fn new(mut windows: Vec<Window>) -> Sample {
        windows.sort_by_key(|window| window.offset);
        Sample {
            windows: windows.into(),
            credit: 0,
            sent: Arc::default(),
        }
    }

    pub(super) fn sent(&self) -> Arc<AtomicU64> {
        self.sent.clone()
    }

    /// Where to read next, now that everything below `offset` is done. `None` ends the sample.
    pub(super) fn advance(&mut self, offset: i64) -> Option<i64> {
        if self.credit > 0 {
            return Some(offset);
        }
        while let Some(window) = self.windows.pop_front() {
            self.credit = self.credit.saturating_add(window.bytes);
            if self.credit > 0 || (window.is_required && window.offset >= offset) {
                return Some(window.offset.max(offset));
            }
        }
        None
    }

    /// What the next Fetch asks for, given the size of its first batch. A batch that the limit cuts
    /// is sent in vain, so the credit is rounded up to batches of that size.
    pub(super) fn fetch_bytes(&self, batch_bytes: u64) -> u64 {
        (self.credit.max(1) as u64).next_multiple_of(batch_bytes.max(1))
    }

    pub(super) fn charge(&mut self, bytes: usize) {
        self.credit -= bytes as i64;
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

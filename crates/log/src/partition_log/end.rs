//! The log end as readers see it.

use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

/// An offset and the position that belongs to it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogEnd {
    pub(super) offset: i64,
    pub(super) segment_base: i64,
    pub(super) position: u64,
}

/// A [`LogEnd`] whose offset can be read without a lock.
#[derive(Debug, Default)]
pub(super) struct SharedEnd {
    offset: AtomicI64,
    whole: Mutex<LogEnd>,
}

impl SharedEnd {
    pub(super) fn offset(&self) -> i64 {
        self.offset.load(Ordering::SeqCst)
    }

    pub(super) fn load(&self) -> LogEnd {
        *self.whole.lock()
    }

    /// Returns the previous offset.
    pub(super) fn store(&self, end: LogEnd) -> i64 {
        let mut whole = self.whole.lock();
        *whole = end;
        self.offset.swap(end.offset, Ordering::SeqCst)
    }
}

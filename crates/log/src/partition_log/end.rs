//! The log end as readers see it, and its last few values, at which followers read.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use crate::disk::file::FileHandle;

/// A follower that is behind by more appends than this searches the index.
const TAIL_APPENDS: usize = 4;

/// An offset and the position that belongs to it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogEnd {
    pub(super) offset: i64,
    pub(super) segment_base: i64,
    pub(super) position: u64,
}

/// Where the latest appends start. It holds no records, so its size is fixed.
#[derive(Debug)]
struct Tail {
    /// The file of the active segment.
    file: Arc<FileHandle>,
    /// The end offset and the position before each append, newest first.
    starts: [(i64, u64); TAIL_APPENDS],
}

#[derive(Debug, Default)]
struct Whole {
    end: LogEnd,
    /// `None` unless the last change of the log end and of the segment list was an append.
    tail: Option<Tail>,
}

/// A [`LogEnd`] whose offset can be read without a lock.
#[derive(Debug, Default)]
pub(super) struct SharedEnd {
    offset: AtomicI64,
    whole: Mutex<Whole>,
}

impl SharedEnd {
    pub(super) fn offset(&self) -> i64 {
        self.offset.load(Ordering::SeqCst)
    }

    pub(super) fn load(&self) -> LogEnd {
        self.whole.lock().end
    }

    /// Sets the end for any reason but an append, and forgets the tail.
    pub(super) fn store(&self, end: LogEnd) {
        let mut whole = self.whole.lock();
        *whole = Whole { end, tail: None };
        self.offset.store(end.offset, Ordering::SeqCst);
    }

    /// Moves the end over batches that were appended to `file`. Returns the previous offset.
    pub(super) fn advance(&self, end: LogEnd, file: &Arc<FileHandle>) -> i64 {
        let mut whole = self.whole.lock();
        let before = std::mem::replace(&mut whole.end, end);
        let start = (before.offset, before.position);
        if before.segment_base != end.segment_base {
            whole.tail = None;
        } else if let Some(tail) = &mut whole.tail {
            tail.starts.copy_within(..TAIL_APPENDS - 1, 1);
            tail.starts[0] = start;
        } else {
            whole.tail = Some(Tail {
                file: Arc::clone(file),
                starts: [start; TAIL_APPENDS],
            });
        }
        self.offset.swap(end.offset, Ordering::SeqCst)
    }

    pub(super) fn forget_tail(&self) {
        self.whole.lock().tail = None;
    }

    /// If one of the latest appends started at `offset`, gives `read` the bytes from there to the
    /// log end. No truncation can change them until `read` returns, so it must not wait for a disk.
    pub(super) fn read_tail<T>(
        &self,
        offset: i64,
        read: impl FnOnce(&FileHandle, Range<u64>) -> Option<T>,
    ) -> Option<T> {
        let whole = self.whole.lock();
        let tail = whole.tail.as_ref()?;
        let (_, position) = tail.starts.iter().find(|start| start.0 == offset)?;
        read(&tail.file, *position..whole.end.position)
    }
}

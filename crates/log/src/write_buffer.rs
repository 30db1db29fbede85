//! Collects small appends in memory, so that a busy segment gets one write for many of them.
//!
//! Only appends that become durable before anyone learns of them are buffered: every buffered byte
//! that was acknowledged or visible is in the journal, or on a follower's disk. `file.rs` does the
//! I/O.
//!
//! Buffers are not used on a disk that is nearly full, so that a full disk rejects the append
//! itself.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tarn_types::TimeMs;

use crate::rate::Rate;

/// Largest buffer of one file.
const FILE_BYTES_MAX: usize = 64 << 10;
const FILE_BYTES_MIN: usize = 4 << 10;
/// Capacity of all buffers of a log directory.
const DIR_BYTES_MAX: usize = 64 << 20;
/// Appends are buffered only while a quarter of the disk is free, within these bounds. Otherwise
/// they are written at once, so that a full disk rejects them.
const FREE_BYTES_MIN: u64 = 2 * DIR_BYTES_MAX as u64;
const FREE_BYTES_ENOUGH: u64 = 2 << 30;

/// Whole batches that belong at the end of a file.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    position: u64,
    bytes: Vec<u8>,
    /// The file is in the list of its directory.
    is_listed: bool,
    /// Bytes were added since the last [`Self::take_activity`].
    is_active: bool,
}

impl WriteBuffer {
    /// The file position of the buffered bytes, and those bytes, if there are any.
    pub(crate) fn content(&self) -> Option<(u64, &[u8])> {
        (!self.bytes.is_empty()).then_some((self.position, &self.bytes))
    }

    /// Whether `len` bytes at `position` can follow without a write.
    pub(crate) fn has_room(&self, position: u64, len: usize) -> bool {
        let end = self.position + self.bytes.len() as u64;
        self.bytes.is_empty() || (position == end && self.bytes.len() + len <= FILE_BYTES_MAX)
    }

    /// Adds bytes for which there is room. Returns false if they are too many for a buffer or for
    /// the budget of `all`.
    pub(crate) fn push(
        &mut self,
        bytes: &[u8],
        position: u64,
        all: &WriteBuffers,
        owner: impl FnOnce() -> Weak<dyn Buffered>,
    ) -> bool {
        let len = self.bytes.len() + bytes.len();
        if bytes.len() > FILE_BYTES_MAX / 2 {
            return false;
        }
        if len > self.bytes.capacity() {
            let capacity = len.next_power_of_two().max(FILE_BYTES_MIN);
            if !all.take_capacity(capacity - self.bytes.capacity()) {
                return false;
            }
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        if !std::mem::replace(&mut self.is_listed, true) {
            all.files.lock().push(owner());
        }
        self.position = position - self.bytes.len() as u64;
        self.bytes.extend_from_slice(bytes);
        self.is_active = true;
        true
    }

    /// Whether bytes were added since the last call.
    pub(crate) fn take_activity(&mut self) -> bool {
        std::mem::take(&mut self.is_active)
    }

    /// Fills the buffered part of `out`, which stands for the bytes at `position`. Returns how many
    /// bytes before that part are in the file, and the length of the part.
    pub(crate) fn read_at(&self, out: &mut [u8], position: u64) -> (usize, usize) {
        let Some((start, bytes)) = self.content() else {
            return (out.len(), 0);
        };
        let in_file = start.saturating_sub(position).min(out.len() as u64) as usize;
        let bytes = bytes.get(position.saturating_sub(start) as usize..);
        let (out, bytes) = (&mut out[in_file..], bytes.unwrap_or_default());
        let len = out.len().min(bytes.len());
        out[..len].copy_from_slice(&bytes[..len]);
        (in_file, len)
    }

    /// Drops the bytes from file position `end` on.
    pub(crate) fn truncate(&mut self, end: u64) {
        let len = usize::try_from(end.saturating_sub(self.position));
        self.bytes.truncate(len.unwrap_or(usize::MAX));
    }

    /// Drops the bytes and frees the memory.
    pub(crate) fn free(&mut self, all: &WriteBuffers) {
        let freed = std::mem::take(&mut self.bytes).capacity();
        all.capacity.fetch_sub(freed, Ordering::Relaxed);
    }

    /// [`Self::free`], for a file that [`WriteBuffers::write_idle`] then forgets.
    pub(crate) fn unlist(&mut self, all: &WriteBuffers) {
        self.free(all);
        self.is_listed = false;
    }
}

/// A file with a buffer.
pub(crate) trait Buffered: Send + Sync {
    /// Writes an idle buffer, or unlists it if it is empty. Returns whether it is still listed.
    fn write_or_unlist(self: Arc<Self>) -> bool;
}

/// The buffers of one log directory: whether they are in use, and their budget.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffers {
    files: Mutex<Vec<Weak<dyn Buffered>>>,
    capacity: AtomicUsize,
    appends: Rate,
    has_disk_space: AtomicBool,
}

impl WriteBuffers {
    /// Counts an append that could be buffered, and returns whether it should be. At a low rate
    /// few appends would share a write, so the files are kept current instead. `disk` returns the
    /// free and the total bytes.
    pub(crate) fn admits(
        &self,
        now_ms: i64,
        rate_min: u32,
        disk: impl FnOnce() -> Option<(u64, u64)>,
    ) -> bool {
        if self.appends.count(TimeMs(now_ms)) {
            let has_space = disk().is_some_and(|(free, total)| {
                free >= (total / 4).clamp(FREE_BYTES_MIN, FREE_BYTES_ENOUGH)
            });
            self.has_disk_space.store(has_space, Ordering::Relaxed);
        }
        self.appends.per_second(TimeMs(now_ms)) >= rate_min
            && self.has_disk_space.load(Ordering::Relaxed)
    }

    fn take_capacity(&self, bytes: usize) -> bool {
        let grown = |used| Some(used + bytes).filter(|it| *it <= DIR_BYTES_MAX);
        let order = Ordering::Relaxed;
        self.capacity.try_update(order, order, grown).is_ok()
    }

    /// Whether [`Self::write_idle`] has anything to write or to free.
    pub(crate) fn is_in_use(&self) -> bool {
        self.capacity.load(Ordering::Relaxed) > 0
    }

    /// Writes the buffers without an append since the last call, and frees those that are empty.
    /// The others keep growing, because each write to a file dirties a partial page again.
    pub(crate) fn write_idle(&self) {
        let mut files = std::mem::take(&mut *self.files.lock());
        files.retain(|file| file.upgrade().is_some_and(|it| it.write_or_unlist()));
        self.files.lock().append(&mut files);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_are_buffered_after_a_busy_second_while_the_disk_has_space() {
        let all = WriteBuffers::default();
        let admitted = |now_ms, appends, free| {
            let admits = |_: &u32| all.admits(now_ms, 3, || free);
            (0..appends).filter(admits).count()
        };
        let plenty = Some((1 << 28, 1 << 30));
        assert_eq!(admitted(10_000, 2, plenty), 0);
        assert_eq!(admitted(11_000, 3, plenty), 0);
        assert_eq!(admitted(12_000, 2, plenty), 2);
        assert_eq!(admitted(11_999, 1, plenty), 1);
        assert_eq!(admitted(13_000, 3, Some((1 << 28, 2 << 30))), 0);
        assert_eq!(admitted(14_000, 3, None), 0);
        assert_eq!(admitted(15_000, 3, plenty), 3);
        assert_eq!(admitted(17_000, 3, plenty), 0);
    }
}

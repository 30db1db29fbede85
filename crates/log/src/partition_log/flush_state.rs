//! How much of a log is on disk. `flush.rs` and `journaled.rs` advance it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering, fence};

use parking_lot::{Mutex, RwLock};

use super::PartitionLog;
use super::flush::Flushing;
use super::journaled::Durable;
use super::start::RaisedStart;

#[derive(Clone)]
struct Listener(Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Listener")
    }
}

#[derive(Debug, Default)]
pub(super) struct FlushState {
    pub(super) recovery_point: AtomicI64,
    /// Never below the recovery point; above it for appends in the journal, and while a full disk
    /// has no space for the epoch checkpoint.
    pub(super) durable_end: AtomicI64,
    pub(super) durable: Mutex<Durable>,
    pub(super) unflushed_bytes: AtomicU64,
    /// The part of the unflushed bytes that is in the journal.
    pub(super) journaled_bytes: AtomicU64,
    /// One flush at a time: a second one must not report what the first has not synced yet. Holds
    /// what is left to a running syncfs.
    pub(super) running: Mutex<Option<Flushing>>,
    /// See [`PartitionLog::buffered_end`].
    pub(super) buffered_end: AtomicI64,
    pub(super) raised_start: RaisedStart,
    /// Whether the syncer watches the age of the unsynced bytes.
    aging: AtomicBool,
    listener: RwLock<Option<Listener>>,
}

impl PartitionLog {
    /// Everything below is on disk, and so is what is derived from it: a recovery begins here.
    pub fn recovery_point(&self) -> i64 {
        self.flush_state.recovery_point.load(Ordering::Acquire)
    }

    /// Every batch below is on disk: what may be acknowledged and shown. What is derived from them
    /// may still have to be rebuilt.
    pub fn durable_end(&self) -> i64 {
        self.flush_state.durable_end.load(Ordering::Acquire)
    }

    /// Calls `listener` on the syncing thread whenever the durable end has moved. It replaces the
    /// previous listener.
    pub fn on_durable(&self, listener: impl Fn() + Send + Sync + 'static) {
        *self.flush_state.listener.write() = Some(Listener(Arc::new(listener)));
    }

    /// Bytes appended since the last flush.
    pub fn unflushed_bytes(&self) -> u64 {
        self.flush_state.unflushed_bytes.load(Ordering::Acquire)
    }

    /// Bytes appended since the last flush that are not in the journal.
    pub fn unsynced_bytes(&self) -> u64 {
        let journaled = self.flush_state.journaled_bytes.load(Ordering::Relaxed);
        self.unflushed_bytes().saturating_sub(journaled)
    }

    pub(super) fn announce_durable(&self) {
        let listener = self.flush_state.listener.read().clone();
        if let Some(Listener(call)) = listener {
            call();
        }
    }

    /// Whether a sync by age is to come that covers everything appended before this call.
    pub(crate) fn is_aging(&self) -> bool {
        // Pairs with the fence below: either the syncer sees the bytes, or this sees that it has
        // looked already.
        fence(Ordering::SeqCst);
        self.flush_state.aging.load(Ordering::Relaxed)
    }

    /// Set to false before the unsynced bytes are read.
    pub(crate) fn set_aging(&self, aging: bool) {
        self.flush_state.aging.store(aging, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }
}

//! One partition's log: offsets, epochs, producers, transactions and limits over the segments
//! below.
//!
//! Implements Kafka's rules for leaders (KIP-98, KIP-101, KIP-107) and readers (KIP-74). Does not
//! know replicas, leadership or who may write: the replica crate decides that before calling. This
//! file holds the state, its getters and the watermarks; `append`, `read`, `recover` and `maintain`
//! hold the operations.

mod aborted;
mod append;
mod clean;
mod close;
mod end;
mod flush;
mod flush_state;
mod integrity;
mod journal_first;
mod journaled;
mod maintain;
pub(crate) mod offset_gap;
mod produce;
mod read;
mod recent;
mod recover;
mod replace;
pub(crate) mod restore;
mod resume;
mod retain;
mod salvage;
mod scrub;
mod side_files;
pub(crate) mod snapshot;
mod start;
mod table;
mod tiered;
mod transactions;
pub(crate) mod view;

pub use clean::{CleanOptions, CleanerPause};
pub(crate) use integrity::CopyPoint;
pub use integrity::Generation;
pub use replace::Replacement;
pub(crate) use resume::CHECKPOINT_EVERY_BYTES;
pub use resume::SegmentCheckpoints;
pub use scrub::{Damage, ScrubStep};
pub use transactions::{Marker, ScannedTransaction, TransactionScan};

pub(crate) use close::close_all;
pub(crate) use flush::TOGETHER_MIN;
pub use flush::flush_all;
pub(crate) use journaled::{checkpoint_journal, commit, discard_entries, discard_stale_entries};
pub(crate) use maintain::remove_folder;
pub use produce::CheckedBatch;
pub(crate) use start::store_log_starts;

pub(crate) use append::{Fit, Incoming, Span};
pub(crate) use recover::{CONTROL_BATCH_BYTES_MAX, control_or_unknown};

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tarn_types::LeaderEpoch;

use self::clean::CleanerState;
use self::end::{LogEnd, SharedEnd};
use self::flush_state::FlushState;
use crate::checkpoint;
use crate::config::LogConfig;
use crate::disk::stall::{self, Responsiveness, WaitPermit};
use crate::disk::state::{LogDirState, Member};
use crate::epochs::EpochCache;
use crate::error::LogError;
use crate::names;
use crate::producers::Producers;
use crate::remote::RemoteLog;
use crate::roll::RollBudget;
use crate::segment::Segment;
use crate::types::{ActiveProducer, EpochEndOffset, EpochEntry, OpenTransaction};

/// One partition's log. Share it in an `Arc`; every method takes `&self`. One writer at a time (an
/// inner lock); readers never wait for it. Clamp and order rules are the invariants in the crate
/// documentation.
///
/// Lock order: `removing`, [`FlushState::running`], [`CleanerState::swapping`], `writer`. After
/// those come either `metadata` and `tracking`, or the directory's journal and
/// [`FlushState::durable`].
#[derive(Debug)]
pub struct PartitionLog {
    dir: PathBuf,
    /// The last component of `dir`, by which the journal knows the log.
    name: Box<str>,
    topic: String,
    partition: i32,
    topic_id: Option<String>,
    state: Arc<LogDirState>,
    config: ArcSwap<LogConfig>,
    segments: ArcSwap<Vec<Arc<Segment>>>,
    end: SharedEnd,
    log_start: AtomicI64,
    remote: ArcSwapOption<RemoteLog>,
    /// Remote records below it are deleted, even if the metadata does not say so yet.
    deleted_below: AtomicI64,
    high_watermark: AtomicI64,
    flush_state: FlushState,
    cleaner: CleanerState,
    /// See [`PartitionLog::transactional_end`].
    transactional_end: AtomicI64,
    /// See [`PartitionLog::set_gap_end`].
    gap_end: AtomicI64,
    recent: recent::RecentBatches,
    tracking: Mutex<integrity::Tracking>,
    /// Shared while old segments are removed by path, exclusive for a replacement.
    removing: RwLock<()>,
    /// Held while a replacement is put in place.
    reloading: Mutex<()>,
    /// Incremented before and after a replacement's segments are published.
    replaced: AtomicU32,
    /// First offset of an undecided transaction, `i64::MAX` for none.
    first_unstable: AtomicI64,
    latest_epoch: AtomicI32,
    epochs: RwLock<EpochCache>,
    producers: Mutex<Producers>,
    writer: Mutex<Writer>,
    /// One rebuilding of transaction indexes at a time.
    rebuilding: Mutex<()>,
    /// Held while the epoch checkpoint is written: writer and flush both do.
    epochs_file: Mutex<()>,
    /// Itself, for who must find it later.
    me: OnceLock<Weak<dyn Member>>,
    /// `partition.metadata`.
    metadata: Mutex<side_files::Metadata>,
}

/// State only the writer touches.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    closed: bool,
    deleted: bool,
    /// Token of the live verbatim append; 0 for none.
    mirror_token: u64,
    tokens_given: u64,
    /// Where bytes written to the active segment end, when that may be behind its published size; 0
    /// = nowhere.
    written_to: u64,
    /// Number of truncations so far: a flush that spans one must not raise the recovery point.
    truncations: u64,
    /// Segments with unsynced bytes.
    dirty: Vec<Arc<Segment>>,
    /// The directory was made, with a metadata file in it, and neither is synced yet.
    new_dir: bool,
    /// Files were made in the directory since it was last synced.
    new_files: bool,
    /// The epoch checkpoint on disk is not synced (or not written).
    epochs_unsynced: bool,
    /// It may lack epochs that begin in the active segment. A recovery finds them in that segment
    /// or its checkpoint, so this is no reason to write it: after an election that would cost each
    /// log a new file.
    epochs_behind: bool,
    /// The position in the segment checkpoint; 0 if there is none or it was not read.
    checkpoint_position: u64,
    snapshots: BTreeSet<i64>,
    /// Early segments that may be made.
    rolls: RollBudget,
}

impl PartitionLog {
    /// Directory of this log.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
    /// Topic name, from the directory name.
    pub fn topic(&self) -> &str {
        &self.topic
    }
    /// Partition index, from the directory name.
    pub fn partition(&self) -> i32 {
        self.partition
    }
    /// Offset after the last record.
    pub fn log_end_offset(&self) -> i64 {
        self.end.offset()
    }
    /// First offset that can be read from disk.
    pub fn local_start_offset(&self) -> i64 {
        self.log_start.load(Ordering::Acquire)
    }
    /// The only way to change the offset, so that [`LogDirState::start_moves`] misses no change.
    /// The caller holds the writer's lock, or is opening the log.
    fn publish_start(&self, offset: i64) {
        if self.log_start.swap(offset, Ordering::AcqRel) != offset {
            self.state.note_start_move();
            self.state.queue_start(&self.topic, self.partition);
        }
    }
    /// The high watermark.
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark.load(Ordering::Acquire)
    }
    /// Sets the high watermark, clamped into the log; gives the value set and whether it moved.
    pub fn set_high_watermark(&self, offset: i64) -> (i64, bool) {
        let start = self.local_start_offset();
        let value = offset.clamp(start, self.log_end_offset().max(start));
        let before = self.high_watermark.swap(value, Ordering::AcqRel);
        // A truncation may have moved the end meanwhile; it lowers the watermark only once.
        self.high_watermark
            .fetch_min(self.log_end_offset().max(start), Ordering::AcqRel);
        if before != value {
            let mut producers = self.producers.lock();
            if producers.high_watermark_moved(value) {
                self.note_first_unstable(&producers);
            }
        }
        (value, before != value)
    }
    /// min(high watermark, first offset of an undecided transaction).
    pub fn last_stable_offset(&self) -> i64 {
        let unstable = self
            .first_unstable
            .load(Ordering::Acquire)
            .max(self.local_start_offset());
        self.high_watermark().min(unstable)
    }
    fn note_first_unstable(&self, producers: &Producers) {
        self.first_unstable.store(
            producers.first_unstable().unwrap_or(i64::MAX),
            Ordering::Release,
        );
    }
    /// Latest leader epoch in the epoch cache (an atomic load).
    pub fn latest_epoch(&self) -> Option<LeaderEpoch> {
        LeaderEpoch(self.latest_epoch.load(Ordering::Acquire)).known()
    }
    /// The leader epochs of the local part, ascending.
    pub fn epochs(&self) -> Vec<EpochEntry> {
        self.epochs.read().entries().to_vec()
    }
    /// Epoch under which `offset` was written.
    pub fn epoch_for_offset(&self, offset: i64) -> Option<LeaderEpoch> {
        let local = self.epochs.read().epoch_for_offset(offset);
        local.or_else(|| self.merged_epochs()?.epoch_for_offset(offset))
    }
    /// OffsetForLeaderEpoch: the largest known epoch ≤ `epoch` and where it ends (for an epoch
    /// below the first known one: that epoch, ending where the first known one starts); `None` =
    /// unknown (above the latest, or the cache is empty).
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<EpochEndOffset> {
        match self.merged_epochs() {
            Some(merged) => merged.end_offset_for(epoch, self.log_end_offset()),
            None => (self.epochs.read()).end_offset_for(epoch, self.log_end_offset()),
        }
    }
    /// Changes the epoch cache and writes its checkpoint when anything changed. A full disk leaves
    /// the file for the next flush: the cache can be rebuilt from the batches.
    fn change_epochs(
        &self,
        w: &mut Writer,
        change: impl FnOnce(&mut EpochCache) -> bool,
    ) -> Result<(), LogError> {
        {
            let mut cache = self.epochs.write();
            if !change(&mut cache) {
                return Ok(());
            }
            self.latest_epoch
                .store(cache.latest().unwrap_or_default().0, Ordering::Release);
        }
        self.write_changed_epochs(w)
    }

    /// Brings the epochs to the file; the next flush syncs it, or writes it where there is no room
    /// now.
    fn write_changed_epochs(&self, w: &mut Writer) -> Result<(), LogError> {
        w.epochs_unsynced = true;
        match self.write_epochs(false) {
            Err(e) if e.is_shortage() => Ok(()),
            done => done,
        }
    }

    /// A batch of a new leader epoch was appended to the active segment.
    fn begin_epoch(&self, w: &mut Writer, epoch: LeaderEpoch, offset: i64) -> Result<(), LogError> {
        if self.epochs.read().entries().is_empty() {
            // A log without the file is read from its start when it is opened.
            return self.change_epochs(w, |c| c.assign(epoch, offset));
        }
        let mut cache = self.epochs.write();
        if cache.assign(epoch, offset) {
            w.epochs_behind = true;
            self.latest_epoch
                .store(cache.latest().unwrap_or_default().0, Ordering::Release);
        }
        Ok(())
    }

    fn write_epochs(&self, durable: bool) -> Result<(), LogError> {
        if self.segments.load().is_empty() {
            return Ok(());
        }
        let _one_at_a_time = self.epochs_file.lock();
        let content = checkpoint::format_epochs(self.epochs.read().entries());
        self.state
            .replace_file(&self.dir.join(checkpoint::LEADER_EPOCHS), &content, durable)
    }

    /// Replaces the settings.
    pub fn update_config(&self, config: LogConfig) {
        self.config.store(Arc::new(config));
    }
    /// Current settings.
    pub fn config(&self) -> Arc<LogConfig> {
        self.config.load_full()
    }
    /// Producers known, by id.
    pub fn active_producers(&self) -> Vec<ActiveProducer> {
        self.producers.lock().active()
    }
    /// Transactions without a marker, by first offset.
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.producers.lock().open_transactions()
    }
    /// The producer's epoch, if it has a transaction without a marker.
    pub fn open_transaction_epoch(&self, producer_id: i64) -> Option<i16> {
        self.producers.lock().open_transaction_epoch(producer_id)
    }
    /// Forgets producers idle for `producer.id.expiration.ms`; those in a transaction stay. Gives
    /// the number removed.
    pub fn expire_producers(&self, now_ms: i64) -> usize {
        let oldest = now_ms.saturating_sub(self.config.load().producer_id_expiration_ms);
        self.producers.lock().expire(oldest)
    }
    /// Bytes of all `.log` files.
    pub fn size_bytes(&self) -> u64 {
        self.segments.load().iter().map(|s| s.size()).sum()
    }
    /// Number of segments (0 until the first append).
    pub fn segment_count(&self) -> usize {
        self.segments.load().len()
    }
    /// First offset kept on disk, also below the log start: base of the first segment. `None`
    /// without segments.
    pub(crate) fn first_segment_base(&self) -> Option<i64> {
        self.segments.load().first().map(|s| s.base_offset)
    }

    /// The directory of the log, whose health all its logs share.
    pub fn dir_state(&self) -> &Arc<LogDirState> {
        &self.state
    }
    /// Whether work on the log may have to wait: its disk is late, or another file has to be synced
    /// and closed first.
    pub fn may_wait(&self) -> bool {
        self.state.responsiveness() != Responsiveness::Quick || self.state.open_files.is_short()
    }
    /// After a [`LogError::Shortage`]: syncs and closes files of logs, so that the same call may
    /// work now. Blocks on disk.
    pub fn make_room(&self) {
        self.state.open_files.make_room_for_reader();
    }
    /// The permission to wait for a slow disk; at most a few callers have one. Error: it is
    /// offline, or has not answered for long, or enough wait.
    pub fn wait_permit(&self) -> Result<Option<WaitPermit>, LogError> {
        self.state.check_online()?;
        let stalled = || LogError::Stalled {
            dir: self.state.path().to_path_buf(),
        };
        match self.state.responsiveness() {
            Responsiveness::Quick => Ok(None),
            Responsiveness::Slow => WaitPermit::take(&self.state).map(Some).ok_or_else(stalled),
            Responsiveness::Stalled => Err(stalled()),
        }
    }
    /// Waits for `lock`, whose holder may be waiting for the disk of this log; the watchdog sees
    /// the wait.
    pub fn wait_for<'a, T>(&self, lock: &'a Mutex<T>) -> MutexGuard<'a, T> {
        if let Some(guard) = lock.try_lock() {
            return guard;
        }
        let _busy = stall::enter(&self.state);
        lock.lock()
    }
    pub(crate) fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.wait_for(&self.writer)
    }
    pub(crate) fn check_writable(&self, w: &Writer) -> Result<(), LogError> {
        if w.closed {
            let topic_partition = names::partition_dir(&self.topic, self.partition);
            return Err(LogError::Closed { topic_partition });
        }
        self.state.check_online()
    }
    fn active(&self) -> Option<Arc<Segment>> {
        self.segments.load().last().cloned()
    }
    fn set_segments(&self, list: Vec<Arc<Segment>>) {
        self.end.forget_tail();
        self.segments.store(Arc::new(list));
    }
    /// Sets the log end for any reason but an append; readers see bytes and offset together.
    fn publish_end(&self, segment: &Segment, position: u64, offset: i64) {
        segment.publish(position);
        self.end.store(LogEnd {
            offset,
            segment_base: segment.base_offset,
            position,
        });
    }
}

impl Writer {
    /// The active segment is published up to `position`. Unless bytes stand behind it, the end of
    /// the append has nothing to cut, and need not look at the segment.
    pub(crate) fn note_published(&mut self, position: u64) {
        if self.written_to <= position {
            self.written_to = 0;
        }
    }

    fn mark_dirty(&mut self, segment: &Arc<Segment>) {
        if !self.dirty.iter().any(|s| Arc::ptr_eq(s, segment)) {
            segment.log.mark_unsynced();
            self.dirty.push(Arc::clone(segment));
        }
    }
}

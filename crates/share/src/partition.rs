//! A share partition that this broker leads: its state, the requests that wait for it, and the task
//! that talks to the share coordinator.
//!
//! The task exists only while there is work, and makes one call at a time. Acknowledgements that
//! arrive during a write share the next one. No file is read while the state is locked.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tarn_metadata::group_config::ShareSettings;
use tarn_replica::Partition;
use tarn_types::LeaderEpoch;
use tarn_wire::{ErrorCode, Str};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::acknowledgement::{Acknowledgement, Rejection};
use crate::state::{Acquisition, Batch, Demand, Rules, ShareState, StateWrite};
use crate::store::{Cached, Epochs, Store};

/// How long an unused share partition stays in memory.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The answer to acknowledgements for a share partition that is not in memory.
pub(crate) const NOT_LOADED: Rejection = (
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    "This broker has no acquired records for the partition.",
);

/// Resolves when a write has ended.
pub(crate) type Written = oneshot::Receiver<ErrorCode>;

/// What a ShareFetch does next with a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Next {
    /// Read the log from this offset.
    Read(Position),
    /// Wait for the share coordinator's response.
    Loading,
    /// Wait: the record lock limit is reached, or the share coordinator is unavailable.
    Blocked,
    Failed(ErrorCode),
}

/// An offset in one load of the state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    generation: u64,
}

/// The comparison of the state in memory with the stored one. Nothing is acquired until it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    Wanted,
    Running,
    Done,
    /// The next request tries again.
    Failed(ErrorCode),
    /// The share partition was evicted.
    Closed,
}

struct Loaded {
    state: ShareState,
    cached: Cached,
    /// The leader epoch of the last record that the state covers.
    last_epoch: LeaderEpoch,
}

impl Loaded {
    fn note_end(&mut self, replica: &Partition) {
        let epoch = replica.log().epoch_for_offset(self.state.end() - 1);
        self.last_epoch = epoch.unwrap_or(LeaderEpoch::NONE);
    }
}

struct Inner {
    loaded: Option<Loaded>,
    /// Counts the replacements of `loaded`.
    generation: u64,
    check: Check,
    settings: ShareSettings,
    used: Instant,
    has_task: bool,
    /// Requests whose acknowledgements go into the next write.
    queued: Vec<oneshot::Sender<ErrorCode>>,
    fetches: Vec<Weak<Notify>>,
}

impl Inner {
    fn next_available(&self) -> Option<i64> {
        let state = &self.loaded.as_ref()?.state;
        state.next_available(state.start(), self.settings.max_record_locks)
    }

    fn rules(&self) -> Rules {
        let duration = self.settings.record_lock_duration_ms.unsigned_abs();
        Rules {
            delivery_limit: self.settings.delivery_count_limit,
            record_locks: self.settings.max_record_locks,
            may_renew: self.settings.renew_enabled,
            lock_until: Instant::now() + Duration::from_millis(duration.into()),
        }
    }

    fn wake_fetches(&mut self) {
        let waiting = self.fetches.drain(..).filter_map(|it| it.upgrade());
        waiting.for_each(|fetch| fetch.notify_one());
    }

    fn want_check(&mut self) {
        if self.check != Check::Closed {
            self.check = Check::Wanted;
        }
    }

    /// Replaces the state. All locks are lost, and queued acknowledgements fail.
    fn replace(&mut self, loaded: Option<Loaded>) {
        self.loaded = loaded;
        self.generation += 1;
        self.queued.clear();
    }
}

enum Work {
    Check(Option<Cached>, ShareSettings),
    Write(Epochs, StateWrite, Vec<oneshot::Sender<ErrorCode>>),
}

/// One group's share of one partition.
pub(crate) struct SharePartition {
    store: Store,
    inner: Mutex<Inner>,
    runtime: tokio::runtime::Handle,
    stop: CancellationToken,
}

impl SharePartition {
    /// The state is loaded by the first [`SharePartition::prepare`].
    pub(crate) fn new(store: Store, settings: ShareSettings, stop: CancellationToken) -> Arc<Self> {
        let inner = Mutex::new(Inner {
            loaded: None,
            generation: 0,
            check: Check::Wanted,
            settings,
            used: Instant::now(),
            has_task: false,
            queued: Vec::new(),
            fetches: Vec::new(),
        });
        let runtime = tokio::runtime::Handle::current();
        Arc::new(SharePartition {
            store,
            inner,
            runtime,
            stop,
        })
    }

    pub(crate) fn replica(&self) -> &Arc<Partition> {
        &self.store.replica
    }

    pub(crate) fn locked_records(&self) -> i64 {
        let inner = self.inner.lock();
        (inner.loaded.as_ref()).map_or(0, |it| it.state.locked_records())
    }

    /// Begins a ShareFetch. Offsets are altered only while a group is empty, so comparing the state
    /// whenever a partition `is_new` in a session finds every such change.
    pub(crate) fn prepare(self: &Arc<Self>, settings: ShareSettings, is_new: bool) {
        self.update(|inner| {
            (inner.settings, inner.used) = (settings, Instant::now());
            if is_new || matches!(inner.check, Check::Failed(_)) {
                inner.want_check();
            }
        });
    }

    /// Where to read. `fetch` is notified when an earlier offset becomes available.
    pub(crate) fn next(self: &Arc<Self>, fetch: &Arc<Notify>) -> Next {
        self.update(|inner| {
            self.follow_log(inner);
            let fetch = Arc::downgrade(fetch);
            let is_other = |it: &Weak<Notify>| it.strong_count() > 0 && !it.ptr_eq(&fetch);
            inner.fetches.retain(is_other);
            inner.fetches.push(fetch);
            let generation = inner.generation;
            match (inner.check, inner.next_available()) {
                (Check::Done, Some(offset)) => Next::Read(Position { offset, generation }),
                // The Java consumer treats a coordinator error in a ShareFetch as fatal.
                (Check::Done | Check::Failed(ErrorCode::COORDINATOR_NOT_AVAILABLE), _) => {
                    Next::Blocked
                }
                (Check::Wanted | Check::Running, _) => Next::Loading,
                (Check::Failed(code), _) => Next::Failed(code),
                (Check::Closed, _) => Next::Failed(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            }
        })
    }

    /// Acquires from batches that were read at `position`.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        position: Position,
        batches: &[Batch],
        demand: &mut Demand,
        got: &mut Acquisition,
    ) {
        self.update(|inner| {
            self.follow_log(inner);
            let is_current = inner.check == Check::Done && inner.generation == position.generation;
            let (rules, wanted) = (inner.rules(), demand.records);
            let Some(loaded) = inner.loaded.as_mut().filter(|_| is_current) else {
                got.is_closed = true;
                return;
            };
            loaded.state.acquire(batches, demand, &rules, got);
            loaded.note_end(self.replica());
            let acquired = &self.store.backend.stats.acquired;
            acquired.add(wanted.abs_diff(demand.records));
        });
    }

    /// Applies acknowledgements. They count only if the returned write, if any, succeeds.
    pub(crate) fn acknowledge(
        self: &Arc<Self>,
        member: &Str,
        acknowledgements: &[Acknowledgement],
        settings: ShareSettings,
    ) -> Result<Option<Written>, Rejection> {
        self.update(|inner| {
            (inner.settings, inner.used) = (settings, Instant::now());
            let (rules, stats) = (inner.rules(), &self.store.backend.stats);
            let state = &mut inner.loaded.as_mut().ok_or(NOT_LOADED)?.state;
            if !state.acknowledge(member, acknowledgements, &rules, stats)? {
                return Ok(None);
            }
            let (sender, written) = oneshot::channel();
            inner.queued.push(sender);
            Ok(Some(written))
        })
    }

    /// Releases the records of a member whose session has ended.
    pub(crate) fn release(self: &Arc<Self>, member: &Str) {
        self.update(|inner| {
            let (limit, stats) = (
                inner.settings.delivery_count_limit,
                &self.store.backend.stats,
            );
            if let Some(loaded) = &mut inner.loaded {
                loaded.state.release_member(member, limit, stats);
            }
        });
    }

    /// Expires locks, follows the log, and writes the changes that no request waits for.
    pub(crate) fn tick(self: &Arc<Self>, now: Instant) {
        self.update(|inner| {
            self.follow_log(inner);
            let (limit, stats) = (
                inner.settings.delivery_count_limit,
                &self.store.backend.stats,
            );
            let Some(loaded) = &mut inner.loaded else {
                return;
            };
            loaded.state.expire(now, limit, stats);
            let needs_write = loaded.state.needs_write();
            if loaded.cached.truncated_to.is_some() && matches!(inner.check, Check::Failed(_)) {
                inner.want_check();
            }
            if needs_write {
                self.start_task(inner);
            }
        });
    }

    /// Whether the share partition can be evicted, provided that no request or task refers to it.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        let inner = self.inner.lock();
        inner.loaded.as_ref().is_none_or(|loaded| {
            now.duration_since(inner.used) >= IDLE_MAX && loaded.state.locked_records() == 0
        })
    }

    /// Ends all use of this instance, so that a new one can take its place.
    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.check = Check::Closed;
        inner.replace(None);
        inner.wake_fetches();
    }

    /// Runs a change, then wakes the fetches and starts the task if they have something to do.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let before = inner.next_available();
        let result = change(&mut inner);
        let after = inner.next_available();
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            inner.wake_fetches();
        }
        if inner.check == Check::Wanted || !inner.queued.is_empty() {
            self.start_task(&mut inner);
        }
        result
    }

    /// Notices a truncation, a new leader epoch and a higher log start offset.
    fn follow_log(&self, inner: &mut Inner) {
        let (Some(loaded), replica) = (&mut inner.loaded, self.replica()) else {
            return;
        };
        let (log_start, cached) = (replica.log().log_start_offset(), &mut loaded.cached);
        let end = self.store.end_of_epoch(loaded.last_epoch);
        if end < loaded.state.end() {
            cached.truncated_to = Some(cached.truncated_to.map_or(end, |it| it.min(end)));
        }
        if cached.truncated_to.is_some() || cached.epochs.leader != replica.leader_epoch() {
            if inner.check == Check::Done {
                inner.want_check();
            }
        } else if log_start > loaded.state.start() {
            loaded.state.follow_log_start(log_start);
            loaded.note_end(replica);
        }
    }

    fn start_task(self: &Arc<Self>, inner: &mut Inner) {
        if !std::mem::replace(&mut inner.has_task, true) {
            let this = self.clone();
            self.runtime.spawn(async move {
                if this.stop.run_until_cancelled(this.work()).await.is_none() {
                    this.close();
                }
            });
        }
    }

    async fn work(self: &Arc<Self>) {
        let mut is_first = true;
        while let Some(work) = self.take_work(std::mem::take(&mut is_first)) {
            match work {
                Work::Check(cached, settings) => {
                    let claimed = self.store.claim(cached, settings.auto_offset_reset).await;
                    self.checked(claimed.map_err(|code| self.failed(code)));
                }
                Work::Write(epochs, changes, requests) => {
                    let written = self.store.write(epochs, &changes).await;
                    let code = written.map_or_else(|code| self.failed(code), |()| ErrorCode::NONE);
                    self.written(code);
                    for request in requests {
                        let _ = request.send(code);
                    }
                }
            }
        }
    }

    /// Only the first call of a task writes changes that no request waits for. That limits their
    /// rate, and that of retries, to the ticks.
    fn take_work(&self, is_first: bool) -> Option<Work> {
        let inner = &mut *self.inner.lock();
        let is_due = |it: &&mut Loaded| it.state.needs_write() && is_first;
        if inner.check == Check::Wanted {
            inner.check = Check::Running;
            let cached = inner.loaded.as_ref().map(|it| it.cached);
            return Some(Work::Check(cached, inner.settings));
        }
        let requests = std::mem::take(&mut inner.queued);
        let loaded = (inner.loaded.as_mut()).filter(|it| !requests.is_empty() || is_due(it));
        inner.has_task = loaded.is_some();
        loaded.map(|it| Work::Write(it.cached.epochs, it.state.begin_write(), requests))
    }

    fn checked(&self, claimed: Result<(Epochs, Option<ShareState>), ErrorCode>) {
        let inner = &mut *self.inner.lock();
        let outcome = match claimed {
            _ if inner.check == Check::Closed => return,
            Ok((epochs, Some(state))) => {
                let truncated_to = None;
                let mut loaded = Loaded {
                    state,
                    cached: Cached {
                        epochs,
                        truncated_to,
                    },
                    last_epoch: LeaderEpoch::NONE,
                };
                loaded.note_end(self.replica());
                inner.replace(Some(loaded));
                Check::Done
            }
            Ok((epochs, None)) => {
                if let Some(loaded) = &mut inner.loaded {
                    loaded.cached.epochs = epochs;
                }
                Check::Done
            }
            Err(code @ ErrorCode::COORDINATOR_NOT_AVAILABLE) => Check::Failed(code),
            Err(code) => {
                inner.replace(None);
                Check::Failed(code)
            }
        };
        if inner.check == Check::Running {
            inner.check = outcome;
        }
        inner.wake_fetches();
    }

    fn written(self: &Arc<Self>, code: ErrorCode) {
        self.update(|inner| match (code, &mut inner.loaded) {
            (_, None) => {}
            (ErrorCode::NONE | ErrorCode::COORDINATOR_NOT_AVAILABLE, Some(loaded)) => {
                loaded.state.end_write(code.is_none());
            }
            // The stored state is no longer the one that was loaded.
            _ => {
                inner.replace(None);
                inner.want_check();
            }
        });
    }

    /// Counts an error of the store, and returns the code for consumers.
    fn failed(&self, code: ErrorCode) -> ErrorCode {
        let (store, replica) = (&self.store, self.replica());
        store.backend.stats.state_errors.add(1);
        tracing::debug!(
            group = %store.group, topic = %replica.topic(), partition = replica.index(), ?code,
            "failed to read or write share state"
        );
        match code {
            ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::FENCED_STATE_EPOCH
            | ErrorCode::NOT_LEADER_OR_FOLLOWER => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => code,
            _ if code.is_retriable() => ErrorCode::COORDINATOR_NOT_AVAILABLE,
            _ => ErrorCode::UNKNOWN_SERVER_ERROR,
        }
    }
}

//! Disks that do not answer: which threads are inside a call to the file system of which log
//! directory, for how long, and what follows. A write to a frozen file system does not fail and
//! cannot be called off, so the calls are watched from outside.
//!
//! A thread notes the directory in its own [`ThreadCall`] before such a call and clears it
//! afterwards: two stores, no clock. The watchdog scans these a few times a second. A directory in
//! which a call takes longer than [`SLOW_AFTER`] is *slow*: work on it goes where it may wait.
//! After [`REFUSED_AFTER`] it is *stalled*: new work on it is refused. After a configured time it
//! is offline. Threads of an async runtime that are stuck are replaced for so long, see
//! [`WorkerGroup`].
//!
//! Guards F-6: nothing that can take more than a millisecond holds up an async worker.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Waker;
use std::thread::Thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::disk::state::LogDirState;

/// A call that takes longer makes its directory slow.
pub(crate) const SLOW_AFTER: Duration = Duration::from_millis(75);
/// New work on a directory is refused when a call has not come back for so long.
pub(crate) const REFUSED_AFTER: Duration = Duration::from_secs(2);
/// Default of the time after which a stalled directory is offline.
pub const OFFLINE_AFTER: Duration =
    Duration::from_millis(tarn_types::defaults::LOG_DIR_STALL_TIMEOUT_MS);
/// A sync may take this many times as long as any other call: it writes what many appends left
/// behind.
const SYNC_PATIENCE: u32 = 4;
/// Marks the directory of a thread that syncs.
const SYNCING: u32 = 1 << 31;
/// Callers that may wait for one slow directory at a time; the next one is refused.
const WAITING_MAX: usize = 16;
/// How often the watchdog scans while there are calls …
const SCAN_EVERY: Duration = Duration::from_millis(25);
/// … and while there are none. After a whole such pause without a call, it waits for the next one.
const SCAN_IDLE_EVERY: Duration = Duration::from_millis(250);
/// A scan that came later than so many intervals counts as this many: the process itself was
/// stopped or starved.
const LATE_SCANS_MAX: u32 = 4;

/// How a directory answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Responsiveness {
    /// As it should.
    Quick,
    /// A call is late: whoever may not wait hands over.
    Slow,
    /// A call is so late that nothing more is begun.
    Stalled,
}

/// The watchdog's view of one directory.
#[derive(Debug)]
pub(crate) struct Health {
    /// Never 0 for a watched directory.
    id: u32,
    responsiveness: AtomicU8,
    waiting: AtomicUsize,
    offline_after_ms: AtomicU64,
}

impl Health {
    /// Of a directory that is not watched.
    pub(crate) fn unwatched() -> Health {
        Health::new(0)
    }
    pub(crate) fn watched() -> Health {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        Health::new(NEXT.fetch_add(1, Ordering::Relaxed))
    }
    fn new(id: u32) -> Health {
        Health {
            id,
            responsiveness: AtomicU8::new(0),
            waiting: AtomicUsize::new(0),
            offline_after_ms: AtomicU64::new(OFFLINE_AFTER.as_millis() as u64),
        }
    }
    pub(crate) fn responsiveness(&self) -> Responsiveness {
        match self.responsiveness.load(Ordering::Relaxed) {
            0 => Responsiveness::Quick,
            1 => Responsiveness::Slow,
            _ => Responsiveness::Stalled,
        }
    }
    fn set_responsiveness(&self, responsiveness: Responsiveness) -> Responsiveness {
        let before = self.responsiveness();
        self.responsiveness
            .store(responsiveness as u8, Ordering::Relaxed);
        before
    }
    pub(crate) fn set_offline_after(&self, limit: Duration) {
        let ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        self.offline_after_ms.store(ms, Ordering::Relaxed);
    }
    fn offline_after(&self) -> Duration {
        Duration::from_millis(self.offline_after_ms.load(Ordering::Relaxed))
    }
}

/// The permission to be among those who wait for a slow directory.
#[derive(Debug)]
pub struct WaitPermit(Arc<LogDirState>);

impl WaitPermit {
    pub(crate) fn take(state: &Arc<LogDirState>) -> Option<WaitPermit> {
        let waiting = &state.health.waiting;
        if waiting.fetch_add(1, Ordering::AcqRel) < WAITING_MAX {
            return Some(WaitPermit(Arc::clone(state)));
        }
        waiting.fetch_sub(1, Ordering::AcqRel);
        None
    }
}

impl Drop for WaitPermit {
    fn drop(&mut self) {
        self.0.health.waiting.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The call that one thread is in.
#[derive(Debug, Default)]
struct ThreadCall {
    /// Id of the directory, with [`SYNCING`]; 0 = in no call.
    dir: AtomicU32,
    /// Calls begun so far, so that two scans tell one long call from two short ones.
    calls: AtomicU64,
    group: Option<Arc<WorkerGroup>>,
}

thread_local! {
    static GROUP: RefCell<Option<Arc<WorkerGroup>>> = const { RefCell::new(None) };
    static THREAD_CALL: Arc<ThreadCall> = watch_this_thread();
    /// Whether the thread is inside a call already.
    static NESTED: Cell<bool> = const { Cell::new(false) };
}

fn watch_this_thread() -> Arc<ThreadCall> {
    let thread = Arc::new(ThreadCall {
        group: GROUP.with_borrow(Clone::clone),
        ..ThreadCall::default()
    });
    watchdog().threads.lock().push(Arc::downgrade(&thread));
    thread
}

/// Ends with the call.
#[derive(Debug)]
pub(crate) struct InCall(bool);

/// Notes that this thread begins a call that waits for the disk of `state`, or for somebody who
/// does.
pub(crate) fn enter(state: &LogDirState) -> InCall {
    enter_as(state.health.id)
}

/// As [`enter`], for a sync: however long it takes, the directory is not slow for it, but one that
/// never ends is noticed.
pub(crate) fn enter_sync(state: &LogDirState) -> InCall {
    match state.health.id {
        0 => enter_as(0),
        id => enter_as(id | SYNCING),
    }
}

fn enter_as(id: u32) -> InCall {
    // A thread that is going away is not watched any more.
    let outer = id != 0 && !NESTED.replace(true);
    if outer {
        let noted = THREAD_CALL.try_with(|thread| {
            let calls = thread.calls.load(Ordering::Relaxed);
            thread.calls.store(calls.wrapping_add(1), Ordering::Relaxed);
            thread.dir.store(id, Ordering::Release);
        });
        if noted.is_err() {
            NESTED.set(false);
            return InCall(false);
        }
        if IS_UNUSED.load(Ordering::Relaxed) {
            wake_watchdog();
        }
    }
    InCall(outer)
}

impl Drop for InCall {
    fn drop(&mut self) {
        if self.0 {
            let _ = THREAD_CALL.try_with(|thread| thread.dir.store(0, Ordering::Release));
            NESTED.set(false);
        }
    }
}

/// The threads of one async runtime, with some in reserve. Those in reserve block inside a task;
/// when workers are stuck in calls to a disk, as many of them are let go, so that the tasks of the
/// runtime go on.
#[derive(Debug, Default)]
pub struct WorkerGroup {
    state: Mutex<GroupState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct GroupState {
    stuck: usize,
    standing_in: usize,
    closed: bool,
    on_stuck: Option<Waker>,
}

impl WorkerGroup {
    /// A group that the watchdog knows.
    pub fn new() -> Arc<WorkerGroup> {
        let group = Arc::new(WorkerGroup::default());
        watchdog().groups.lock().push(Arc::downgrade(&group));
        group
    }
    /// The calling thread belongs to the group from now on. Call it when the thread starts.
    pub fn enrol(self: &Arc<Self>) {
        GROUP.set(Some(Arc::clone(self)));
    }
    /// Sets the waker that every scan calls while a thread of the group is stuck.
    pub fn wake_while_stuck(&self, waker: Waker) {
        self.state.lock().on_stuck = Some(waker);
    }
    /// Blocks until a thread of the group is stuck that nobody stands in for; false when the group
    /// is closed.
    pub fn stand_by(&self) -> bool {
        let mut state = self.state.lock();
        loop {
            if state.closed {
                return false;
            }
            if state.stuck > state.standing_in {
                state.standing_in += 1;
                return true;
            }
            self.changed.wait(&mut state);
        }
    }
    /// Whether who stands in is still needed; when not, it counts as standing by again.
    pub fn is_needed(&self) -> bool {
        let mut state = self.state.lock();
        let needed = state.stuck >= state.standing_in && !state.closed;
        if !needed {
            state.standing_in -= 1;
        }
        needed
    }
    /// Ends every [`Self::stand_by`].
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        // It refers to the runtime, which refers to this group.
        state.on_stuck = None;
        self.changed.notify_all();
    }
    /// So many threads of the group are stuck, as the watchdog sees it.
    pub fn set_stuck(&self, stuck: usize) {
        let mut state = self.state.lock();
        let more = stuck > state.stuck;
        state.stuck = stuck;
        let waker = state.on_stuck.as_ref().filter(|_| stuck > 0).cloned();
        drop(state);
        if more {
            self.changed.notify_all();
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The one thread that scans.
#[derive(Debug, Default)]
struct Watchdog {
    threads: Mutex<Vec<Weak<ThreadCall>>>,
    dirs: Mutex<Vec<Weak<LogDirState>>>,
    groups: Mutex<Vec<Weak<WorkerGroup>>>,
}

fn watchdog() -> &'static Watchdog {
    static WATCHDOG: OnceLock<Watchdog> = OnceLock::new();
    WATCHDOG.get_or_init(Watchdog::default)
}

/// No call began since the watchdog set this. A call that misses it is found by the scan a pause
/// later.
static IS_UNUSED: AtomicBool = AtomicBool::new(false);
static WATCHDOG_THREAD: OnceLock<Thread> = OnceLock::new();

#[cold]
fn wake_watchdog() {
    IS_UNUSED.store(false, Ordering::SeqCst);
    WATCHDOG_THREAD.get().inspect(|thread| thread.unpark());
}

/// Has the watchdog watch a directory from now on.
pub(crate) fn watch(state: &Arc<LogDirState>) {
    static STARTED: OnceLock<()> = OnceLock::new();
    watchdog().dirs.lock().push(Arc::downgrade(state));
    STARTED.get_or_init(|| {
        let thread = std::thread::Builder::new().name("log-watchdog".to_owned());
        if let Err(e) = thread.spawn(|| run(watchdog())) {
            tracing::error!(error = %e, "cannot start the disk monitor thread");
        }
    });
}

/// A call that an earlier scan saw too.
#[derive(Debug, Clone, Copy)]
struct Seen {
    calls: u64,
    lasted: Duration,
}

fn run(dog: &Watchdog) {
    WATCHDOG_THREAD.get_or_init(std::thread::current);
    let mut seen: HashMap<usize, Seen> = HashMap::new();
    let (mut last, mut pause) = (Instant::now(), SCAN_IDLE_EVERY);
    loop {
        std::thread::sleep(pause);
        let elapsed = last.elapsed().min(pause * LATE_SCANS_MAX);
        last = Instant::now();
        pause = if scan(dog, &mut seen, elapsed) {
            SCAN_EVERY
        } else if IS_UNUSED.swap(true, Ordering::SeqCst) {
            while IS_UNUSED.load(Ordering::SeqCst) {
                std::thread::park();
            }
            last = Instant::now();
            SCAN_EVERY
        } else {
            SCAN_IDLE_EVERY
        };
    }
}

/// One scan of all threads; gives whether any thread is in a call.
fn scan(dog: &Watchdog, seen: &mut HashMap<usize, Seen>, elapsed: Duration) -> bool {
    let mut longest: HashMap<u32, Duration> = HashMap::new();
    let mut longest_sync: HashMap<u32, Duration> = HashMap::new();
    let mut stuck: HashMap<usize, usize> = HashMap::new();
    let mut now_seen = HashMap::new();
    dog.threads.lock().retain(|thread| {
        let Some(thread) = thread.upgrade() else {
            return false;
        };
        let dir = thread.dir.load(Ordering::Acquire);
        if dir == 0 {
            return true;
        }
        let key = Arc::as_ptr(&thread) as usize;
        let calls = thread.calls.load(Ordering::Relaxed);
        let before = seen.get(&key).filter(|s| s.calls == calls);
        let lasted = before.map_or(Duration::ZERO, |s| s.lasted + elapsed);
        now_seen.insert(key, Seen { calls, lasted });
        let syncs = dir & SYNCING != 0;
        let kind = if syncs {
            &mut longest_sync
        } else {
            &mut longest
        };
        let most = kind.entry(dir & !SYNCING).or_default();
        *most = lasted.max(*most);
        if lasted >= SLOW_AFTER
            && let Some(group) = &thread.group
        {
            *stuck.entry(Arc::as_ptr(group) as usize).or_default() += 1;
        }
        true
    });
    *seen = now_seen;
    dog.dirs.lock().retain(|dir| {
        let Some(dir) = dir.upgrade() else {
            return false;
        };
        let of_dir = |all: &HashMap<u32, Duration>| all.get(&dir.health.id).copied();
        judge(
            &dir,
            of_dir(&longest).unwrap_or_default(),
            of_dir(&longest_sync).unwrap_or_default(),
        );
        true
    });
    // After the directories: a spare worker that still saw its directory as quick would block on
    // it too.
    dog.groups.lock().retain(|group| {
        let Some(group) = group.upgrade() else {
            return false;
        };
        let key = Arc::as_ptr(&group) as usize;
        group.set_stuck(stuck.get(&key).copied().unwrap_or(0));
        true
    });
    !seen.is_empty()
}

fn judge(dir: &LogDirState, longest: Duration, longest_sync: Duration) {
    let responsiveness = match longest {
        lasted if lasted >= REFUSED_AFTER => Responsiveness::Stalled,
        lasted if lasted >= SLOW_AFTER => Responsiveness::Slow,
        _ => Responsiveness::Quick,
    };
    let before = dir.health.set_responsiveness(responsiveness);
    let path = dir.path().display();
    match (before, responsiveness) {
        (Responsiveness::Quick | Responsiveness::Slow, Responsiveness::Stalled) => {
            tracing::warn!(
                dir = %path, ms = longest.as_millis() as u64,
                "disk is not responding; rejecting operations that need it"
            )
        }
        (Responsiveness::Stalled, Responsiveness::Quick | Responsiveness::Slow) => {
            tracing::warn!(dir = %path, "disk is responding again")
        }
        _ => {}
    }
    let limit = dir.health.offline_after();
    let (lasted, what) = if longest >= limit {
        (longest, "file system call")
    } else if longest_sync >= limit * SYNC_PATIENCE {
        (longest_sync, "sync")
    } else {
        return;
    };
    if dir.offline_reason().is_none() {
        dir.take_offline(&format!(
            "a {what} has not returned for {} s: check the disk, then restart the broker",
            lasted.as_secs()
        ));
    }
}

//! Group commit. Owns its threads and nothing else; knows no async runtime, completion is a
//! callback.
//!
//! One thread commits the small appends that are waited for to the directory's journal, all logs
//! with one sync. The other threads flush segment files: for large appends, for logs that the
//! journal cannot serve, and for its checkpoints.
//!
//! Appends that nobody waits for are synced by size and age, beside the syncs that somebody waits
//! for. When many logs are dirty, one sync of their file system serves them all.
//!
//! A sync waits for whatever the disk is already writing. So while producers wait for syncs, a
//! catch-up syncs its large appends as it goes. `syncfs` also reports the failed writes of other
//! programs, which then take the log directory offline.

mod gather;
mod policy;
mod waiter;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
#[cfg(test)]
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tarn_types::driven::{self, Progress};

pub use self::policy::{SyncPolicy, Urgency};
pub use self::waiter::{AllSynced, SyncDone, SyncFailures};
use self::waiter::{Group, Waiter, address};
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::partition_log::{PartitionLog, TOGETHER_MIN, checkpoint_journal, commit, flush_all};

/// Most syncer threads.
const THREADS_MAX: usize = 64;
/// One thread in this many syncs only logs that are waited for. Otherwise hundreds of mirrored logs
/// whose deadlines pass together would stand in front of every acknowledgement.
const THREADS_FOR_ONE_KEPT: usize = 4;

/// After a sync of many background logs, the next one waits this many times as long as it took.
const SWEEP_REST: u32 = 1;

/// Idle write buffers are written to their segments this often.
const WRITE_BUFFERS_EVERY: Duration = Duration::from_secs(1);

/// A flush writes whole pages, so up to this many bytes cost less disk I/O in the journal.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The syncer threads. Dropping it syncs what is queued or dirty and joins them.
#[derive(Debug)]
pub struct Syncer {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// There are no threads on purpose: [`Syncer::sync_next`] does their work.
    is_driven: bool,
    /// Something serves the requests for the journal.
    can_commit: bool,
}

#[derive(Debug)]
struct Shared {
    policy: SyncPolicy,
    queue: Mutex<Queue>,
    changed: Condvar,
    has_commits: Condvar,
}

/// Logs by the address of their `Arc`, which the entry keeps alive.
#[derive(Debug, Default)]
struct Queue {
    logs: HashMap<usize, Entry>,
    /// Logs to sync now.
    ready: VecDeque<usize>,
    /// Logs to sync when there is time: nobody waits for them. One that got a waiter since is in
    /// another queue too.
    background: VecDeque<usize>,
    background_running: usize,
    background_max: usize,
    /// The log taken last came out of the background.
    background_was_last: bool,
    commits: Vec<Commit>,
    /// `commits` has a request with [`Urgency::Shared`].
    has_shared: bool,
    /// The next commit waits until then, unless an urgent request arrives.
    collects_until: Option<Instant>,
    /// The journal thread has taken requests, some of which may come back for a flush.
    committing: bool,
    /// The directory whose journal needs a checkpoint, and whether one is running.
    checkpoint: Option<Arc<LogDirState>>,
    checkpointing: bool,
    /// The directory that has write buffers, and when they are due.
    buffers: Option<(Instant, Arc<LogDirState>)>,
    /// Dirty logs in order of their deadline.
    aging: VecDeque<(Instant, usize)>,
    /// A thread syncs many logs; when it was done, the next time for those that nobody waits for.
    sweeping: bool,
    swept: Option<Instant>,
    stopping: bool,
}

/// A request for the next commit of the journal.
struct Commit {
    log: Arc<PartitionLog>,
    offset: i64,
    done: Waiter,
}

impl std::fmt::Debug for Commit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Commit").field(&self.log.dir()).finish()
    }
}

/// What a syncer thread does next.
enum Work {
    One(usize, Arc<PartitionLog>),
    /// Many logs, by one sync of their file system.
    Sweep(Vec<Arc<PartitionLog>>),
    Checkpoint(Arc<LogDirState>),
    WriteBuffers(Arc<LogDirState>),
}

struct Entry {
    log: Arc<PartitionLog>,
    waiters: Vec<(i64, Waiter)>,
    queued: Option<SyncFor>,
    running: Option<SyncFor>,
    /// Asked for again while it ran.
    wanted: bool,
    aging: bool,
    /// Its sync by age uses the journal if it is small.
    prefers_journal: bool,
}

/// Whom a sync is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SyncFor {
    /// Appends that somebody waits for.
    Waiters,
    /// Appends that nobody waits for, when there is time.
    Background,
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Entry")
            .field("log", &self.log.dir())
            .field("waiters", &self.waiters.len())
            .finish()
    }
}

impl Syncer {
    /// Starts `threads` (1..=64) flush threads and the journal thread.
    pub fn start(threads: usize, policy: SyncPolicy) -> Arc<Syncer> {
        if driven::is_enabled() {
            let syncer = Self::without_threads(policy);
            let weak = Arc::downgrade(&syncer);
            driven::spawn(move || weak.upgrade().map_or(Progress::Ended, |it| it.drive()));
            return syncer;
        }
        let threads = threads.clamp(1, THREADS_MAX);
        let shared = Arc::new(Shared {
            policy,
            queue: Mutex::new(Queue {
                background_max: threads - threads / THREADS_FOR_ONE_KEPT,
                ..Queue::default()
            }),
            changed: Condvar::new(),
            has_commits: Condvar::new(),
        });
        let spawn = |name: String, run: fn(&Shared)| {
            let shared = Arc::clone(&shared);
            let spawned = std::thread::Builder::new()
                .name(name)
                .spawn(move || run(&shared));
            let failed = |e: &_| tracing::error!(error = %e, "cannot start a log flush thread");
            spawned.inspect_err(failed).ok()
        };
        let flushers = (0..threads).filter_map(|n| spawn(format!("log-sync-{n}"), Shared::run));
        let mut handles = Vec::from_iter(flushers);
        let journal =
            (!handles.is_empty()).then(|| spawn("log-journal".into(), Shared::run_journal));
        let journal = journal.flatten();
        let can_commit = journal.is_some();
        handles.extend(journal);
        Arc::new(Syncer {
            shared,
            threads: handles,
            is_driven: false,
            can_commit,
        })
    }

    /// A syncer without threads: nothing is synced but by [`Syncer::sync_next`]. For simulations,
    /// which have one thread and decide how late a disk is.
    pub fn without_threads(policy: SyncPolicy) -> Arc<Syncer> {
        let queue = Queue {
            background_max: 1,
            ..Queue::default()
        };
        Arc::new(Syncer {
            shared: Arc::new(Shared {
                policy,
                queue: Mutex::new(queue),
                changed: Condvar::new(),
                has_commits: Condvar::new(),
            }),
            threads: Vec::new(),
            is_driven: true,
            can_commit: true,
        })
    }

    fn drive(&self) -> Progress {
        if self.sync_next() {
            return Progress::Worked;
        }
        let mut queue = self.shared.queue.lock();
        let Some(work) = queue.take_buffers(Instant::now()) else {
            return Progress::Idle(queue.buffers.as_ref().map(|(deadline, _)| *deadline));
        };
        drop(queue);
        self.shared.perform(work);
        Progress::Worked
    }

    /// Does the next commit or flush, whatever its deadline is. False: there is none.
    pub fn sync_next(&self) -> bool {
        let mut queue = self.shared.queue.lock();
        while !queue.aging.is_empty() {
            queue.expire_first();
        }
        let commits = queue.take_commits();
        if !commits.is_empty() {
            drop(queue);
            self.shared.commit(commits);
            return true;
        }
        let checkpoint = queue.take_checkpoint();
        let work = checkpoint.or_else(|| queue.take().map(|(key, log)| Work::One(key, log)));
        drop(queue);
        work.map(|work| self.shared.perform(work)).is_some()
    }

    /// Calls `done` when every offset below `offset` of `log` is on disk; at once (on this thread)
    /// when it already is.
    pub fn sync_upto(&self, log: &Arc<PartitionLog>, offset: i64, done: SyncDone) {
        let (log, done) = (Arc::clone(log), Waiter::One(done));
        self.submit(vec![Commit { log, offset, done }], Urgency::Immediate);
    }

    /// As [`Self::sync_upto`] for many logs, each with the syncer of its directory. The small
    /// appends of one directory share a commit.
    pub fn sync_all(
        mut requests: Vec<(&Syncer, &Arc<PartitionLog>, i64)>,
        urgency: Urgency,
        done: AllSynced,
    ) {
        if requests.is_empty() {
            return done(SyncFailures::default());
        }
        let group = Group::shared(requests.len(), done);
        requests.sort_by_key(|(syncer, ..)| std::ptr::from_ref(*syncer));
        for of_dir in requests.chunk_by(|a, b| std::ptr::eq(a.0, b.0)) {
            let commits = of_dir.iter().map(|&(_, log, offset)| Commit {
                log: Arc::clone(log),
                offset,
                done: Waiter::Group(Arc::clone(&group), address(log)),
            });
            of_dir[0].0.submit(commits.collect(), urgency);
        }
    }

    fn submit(&self, mut requests: Vec<Commit>, urgency: Urgency) {
        if self.is_driven || !self.threads.is_empty() {
            for served in requests.extract_if(.., |it| it.log.durable_end() >= it.offset) {
                served.done.complete(Ok(served.log.durable_end()));
            }
            if requests.is_empty() {
                return;
            }
            let needs_flush = |it: &mut Commit| !self.can_commit || !it.log.can_journal();
            let mut flushes = Vec::from_iter(requests.extract_if(.., needs_flush));
            let mut queue = self.shared.queue.lock();
            if !queue.stopping {
                for request in flushes {
                    if queue.wait_for_flush(request) {
                        self.shared.changed.notify_one();
                    }
                }
                let is_due = queue.add_commits(requests, urgency);
                drop(queue);
                if is_due {
                    self.shared.has_commits.notify_one();
                }
                return;
            }
            requests.append(&mut flushes);
        }
        for request in requests {
            request.done.complete(request.log.flush());
        }
    }

    /// [`Self::sync_upto`], waiting for it.
    #[cfg(test)]
    pub(crate) fn sync_upto_blocking(
        &self,
        log: &Arc<PartitionLog>,
        offset: i64,
    ) -> Result<i64, LogError> {
        let (tx, rx) = mpsc::channel();
        self.sync_upto(log, offset, Box::new(move |r| _ = tx.send(r)));
        rx.recv().unwrap_or_else(|_| log.flush())
    }

    /// Has `log` synced in the background, when the disk has time: behind every log that is
    /// waited for, and together with others when they are many.
    pub fn sync_soon(&self, log: &Arc<PartitionLog>) {
        let mut queue = self.shared.queue.lock();
        if queue.stopping {
            return;
        }
        let key = queue.entry(log);
        if queue.enqueue(key) {
            self.shared.changed.notify_one();
        }
    }

    /// Tells that `log` got bytes nobody waits for; it is synced by the policy. Cheap: call it on
    /// every append.
    pub fn note_append(&self, log: &Arc<PartitionLog>) {
        self.note(log, false);
    }

    /// As [`Self::note_append`], but a few bytes are committed to the journal instead of flushed.
    /// That writes less, and makes a truncation of the log slower.
    pub fn note_append_for_journal(&self, log: &Arc<PartitionLog>) {
        self.note(log, true);
    }

    fn note(&self, log: &Arc<PartitionLog>, prefers_journal: bool) {
        let full = log.unflushed_bytes() >= self.shared.policy.dirty_bytes_max;
        if !full && log.is_aging() {
            return;
        }
        let mut queue = self.shared.queue.lock();
        let key = queue.entry(log);
        if full {
            if queue.enqueue(key) {
                self.shared.changed.notify_one();
            }
        } else if let Some(e) = queue.logs.get_mut(&key).filter(|e| !e.aging) {
            e.aging = true;
            e.prefers_journal = prefers_journal;
            log.set_aging(true);
            let first = queue.aging.is_empty();
            let deadline = Instant::now() + self.shared.policy.dirty_age_max;
            queue.aging.push_back((deadline, key));
            if first {
                self.shared.changed.notify_one();
            }
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.shared.queue.lock().stopping = true;
        self.shared.changed.notify_all();
        self.shared.has_commits.notify_all();
        // A callback may hold the last reference, and the other threads wait for its work to end.
        let own = std::thread::current().id();
        if self.threads.iter().any(|h| h.thread().id() == own) {
            return;
        }
        for h in self.threads.drain(..) {
            if h.join().is_err() {
                tracing::error!("a log flush thread panicked");
            }
        }
    }
}

impl Queue {
    fn entry(&mut self, log: &Arc<PartitionLog>) -> usize {
        let key = Arc::as_ptr(log) as usize;
        self.logs.entry(key).or_insert_with(|| Entry {
            log: Arc::clone(log),
            waiters: Vec::new(),
            queued: None,
            running: None,
            wanted: false,
            aging: false,
            prefers_journal: false,
        });
        key
    }

    /// Has `log` flushed for a waiter; returns whether a thread must be woken.
    fn wait_for_flush(&mut self, Commit { log, offset, done }: Commit) -> bool {
        let key = self.entry(&log);
        if let Some(e) = self.logs.get_mut(&key) {
            e.waiters.push((offset, done));
        }
        self.enqueue(key)
    }

    /// Has a log flushed; returns whether a thread must be woken.
    fn enqueue(&mut self, key: usize) -> bool {
        let Some(e) = self.logs.get_mut(&key) else {
            return false;
        };
        if e.running.is_some() {
            e.wanted = true;
            return false;
        }
        if e.waiters.is_empty() {
            let new = e.queued.is_none();
            if new {
                e.queued = Some(SyncFor::Background);
                self.background.push_back(key);
            }
            return new;
        }
        if e.queued.replace(SyncFor::Waiters) == Some(SyncFor::Waiters) {
            return false;
        }
        self.ready.push_back(key);
        true
    }

    /// Takes the next log to sync; those that are waited for go first.
    fn take(&mut self) -> Option<(usize, Arc<PartitionLog>)> {
        let free = self.background_may_run();
        // Its turn comes also under a steady load of the others, or it would never be on disk.
        let owed = self.background_running == 0 && !self.background_was_last;
        let mut taken = None;
        if free && (owed || self.ready.is_empty()) {
            taken = pop(&mut self.background, &mut self.logs, SyncFor::Background);
        }
        self.background_was_last = taken.is_some();
        self.background_running += usize::from(taken.is_some());
        taken.or_else(|| pop(&mut self.ready, &mut self.logs, SyncFor::Waiters))
    }

    /// Takes the background logs together when they are many. They do not count as running, so a
    /// log that gets a waiter is flushed at once, not after the sweep.
    fn take_many(&mut self) -> Option<Work> {
        if self.sweeping || self.background.len() < TOGETHER_MIN {
            return None;
        }
        let mut all = Vec::new();
        while let Some((key, log)) = pop(&mut self.background, &mut self.logs, SyncFor::Background)
        {
            self.logs.entry(key).and_modify(|e| e.running = None);
            self.forget_if_idle(key);
            all.push(log);
        }
        self.sweeping = !all.is_empty();
        self.sweeping.then_some(Work::Sweep(all))
    }
    fn take_checkpoint(&mut self) -> Option<Work> {
        let state = self.checkpoint.take()?;
        self.checkpointing = true;
        Some(Work::Checkpoint(state))
    }
    /// Returns whether a thread must be woken to learn of the deadline.
    fn schedule_buffers(&mut self, state: &Arc<LogDirState>) -> bool {
        let is_due = self.buffers.is_none()
            && !self.stopping
            && state.write_buffers.is_in_use()
            && state.check_online().is_ok();
        if is_due {
            self.buffers = Some((Instant::now() + WRITE_BUFFERS_EVERY, Arc::clone(state)));
        }
        is_due
    }
    fn take_buffers(&mut self, now: Instant) -> Option<Work> {
        let (_, state) = self.buffers.take_if(|(deadline, _)| *deadline <= now)?;
        Some(Work::WriteBuffers(state))
    }
    /// Returns whether the journal thread must be woken.
    fn add_commits(&mut self, mut requests: Vec<Commit>, urgency: Urgency) -> bool {
        if requests.is_empty() {
            return false;
        }
        self.commits.append(&mut requests);
        match urgency {
            Urgency::Immediate => self.collects_until = None,
            Urgency::Shared => self.has_shared = true,
        }
        self.collects_until.is_none()
    }
    fn take_commits(&mut self) -> Vec<Commit> {
        self.committing = !self.commits.is_empty();
        std::mem::take(&mut self.commits)
    }
    fn background_may_run(&self) -> bool {
        self.stopping || (!self.sweeping && self.background_running < self.background_max)
    }

    /// Has logs synced whose deadline expired; gives the next deadline. When many are dirty, those
    /// whose time has not come go with them: it costs nothing more.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        while let Some(&(deadline, _)) = self.aging.front() {
            let mut due = 1;
            if !self.stopping {
                if deadline > now {
                    return Some(deadline);
                }
                if self.aging.len() >= TOGETHER_MIN {
                    if self.sweeping {
                        return None;
                    }
                    if let Some(at) = self.swept.filter(|&at| at > now) {
                        return Some(at);
                    }
                    due = self.aging.len();
                }
            }
            for _ in 0..due {
                self.expire_first();
            }
        }
        None
    }
    fn expire_first(&mut self) {
        let Some((_, key)) = self.aging.pop_front() else {
            return;
        };
        if let Some(e) = self.logs.get_mut(&key) {
            e.aging = false;
            e.log.set_aging(false);
            let offset = e.log.log_end_offset();
            let is_small = || e.log.unsynced_bytes() <= SMALL_BYTES_MAX && e.log.can_journal();
            let is_journaled = e.log.uses_journal() || (e.prefers_journal && is_small());
            if !is_journaled || self.stopping {
                if e.log.unflushed_bytes() > 0 {
                    self.enqueue(key);
                }
            } else if e.log.durable_end() < offset {
                // A flush would write its journaled appends before their checkpoint.
                let (log, done) = (Arc::clone(&e.log), Waiter::Nobody);
                self.commits.push(Commit { log, offset, done });
            }
        }
        self.forget_if_idle(key);
    }
    fn forget_if_idle(&mut self, key: usize) {
        if self.logs.get(&key).is_some_and(|e| {
            e.queued.is_none() && e.running.is_none() && !e.aging && e.waiters.is_empty()
        }) {
            self.logs.remove(&key);
        }
    }
}

/// Takes the first log out of `queue` that is still to be synced for `whom`.
fn pop(
    queue: &mut VecDeque<usize>,
    logs: &mut HashMap<usize, Entry>,
    whom: SyncFor,
) -> Option<(usize, Arc<PartitionLog>)> {
    while let Some(key) = queue.pop_front() {
        if let Some(e) = logs.get_mut(&key).filter(|e| e.queued == Some(whom)) {
            e.queued = None;
            e.running = Some(whom);
            return Some((key, Arc::clone(&e.log)));
        }
    }
    None
}

impl Shared {
    fn run(&self) {
        while let Some(work) = self.next() {
            self.perform(work);
        }
    }
    fn perform(&self, work: Work) {
        match work {
            Work::One(key, log) => self.done(key, &log.flush()),
            Work::Sweep(logs) => self.sweep(&logs),
            Work::Checkpoint(state) => {
                // The periodic checkpoint retries it. A full journal leaves appends to flushes.
                if let Err(error) = checkpoint_journal(&state) {
                    tracing::warn!(%error, "the checkpoint of the journal failed");
                }
                self.queue.lock().checkpointing = false;
            }
            Work::WriteBuffers(state) => {
                state.write_buffers.write_idle();
                self.queue.lock().schedule_buffers(&state);
            }
        }
    }
    fn run_journal(&self) {
        let mut queue = self.queue.lock();
        loop {
            while let Some(deadline) = queue.collects_until
                && !queue.stopping
                && Instant::now() < deadline
            {
                self.has_commits.wait_until(&mut queue, deadline);
            }
            let has_shared = std::mem::take(&mut queue.has_shared);
            let interval = self.policy.shared_commit_interval;
            queue.collects_until = has_shared.then(|| Instant::now() + interval);
            let commits = queue.take_commits();
            if !commits.is_empty() {
                MutexGuard::unlocked(&mut queue, || self.commit(commits));
            } else if queue.stopping {
                self.changed.notify_all();
                return;
            } else {
                self.has_commits.wait(&mut queue);
            }
        }
    }
    /// Serves requests with one commit of the journal, and has the remaining logs flushed.
    fn commit(&self, mut commits: Vec<Commit>) {
        let Some(state) = commits.first().map(|it| Arc::clone(it.log.dir_state())) else {
            return;
        };
        let is_open = |it: &Commit| it.log.durable_end() < it.offset;
        let mut logs = Vec::with_capacity(commits.len());
        logs.extend(commits.iter().filter(|it| is_open(it)).map(|it| &*it.log));
        logs.sort_unstable_by_key(|log| address(log));
        logs.dedup_by_key(|log| address(log));
        let needs_checkpoint = commit(&state, &logs);
        let left = Vec::from_iter(commits.extract_if(.., |it| is_open(it)));
        for served in commits {
            served.done.complete(Ok(served.log.durable_end()));
        }
        let mut queue = self.queue.lock();
        queue.committing = false;
        let mut wake = queue.schedule_buffers(&state);
        for waiter in left {
            wake |= queue.wait_for_flush(waiter);
        }
        if needs_checkpoint && !queue.checkpointing {
            wake |= queue.checkpoint.replace(state).is_none();
        }
        if wake {
            self.changed.notify_one();
        }
    }
    fn done(&self, key: usize, outcome: &Result<i64, LogError>) {
        for done in self.finish(key, outcome) {
            done.complete(outcome.clone());
        }
    }
    fn sweep(&self, logs: &[Arc<PartitionLog>]) {
        let begun = Instant::now();
        // A failure takes the directory offline, or leaves the log to its next flush.
        flush_all(logs);
        let mut queue = self.queue.lock();
        queue.sweeping = false;
        queue.swept = Some(Instant::now() + begun.elapsed() * SWEEP_REST);
        drop(queue);
        self.changed.notify_all();
    }

    /// Waits for something to sync; `None` when stopping and nothing is left.
    fn next(&self) -> Option<Work> {
        let mut queue = self.queue.lock();
        loop {
            let now = Instant::now();
            let aged = queue.expire(now);
            if !queue.commits.is_empty() {
                self.has_commits.notify_one();
            }
            let many = queue.take_checkpoint().or_else(|| queue.take_many());
            let many = many.or_else(|| queue.take_buffers(now));
            let one = || queue.take().map(|(key, log)| Work::One(key, log));
            if let Some(taken) = many.or_else(one) {
                // Whoever leaves with work has another one look after the rest.
                let background = !queue.background.is_empty() && queue.background_may_run();
                if background || !queue.ready.is_empty() {
                    self.changed.notify_one();
                }
                return Some(taken);
            }
            if queue.stopping
                && !queue.committing
                && queue.commits.is_empty()
                && !queue.logs.values().any(|e| e.running.is_some())
            {
                self.changed.notify_all();
                return None;
            }
            let buffers = queue.buffers.as_ref().map(|(deadline, _)| *deadline);
            match aged.into_iter().chain(buffers).min() {
                Some(deadline) => _ = self.changed.wait_until(&mut queue, deadline),
                None => self.changed.wait(&mut queue),
            }
        }
    }

    /// Takes out the waiters this flush served; the others make the log ready again.
    fn finish(&self, key: usize, outcome: &Result<i64, LogError>) -> Vec<Waiter> {
        let mut queue = self.queue.lock();
        let mut served = Vec::new();
        let (mut again, mut background) = (false, false);
        if let Some(e) = queue.logs.get_mut(&key) {
            background = e.running.take() == Some(SyncFor::Background);
            let end = e.log.log_end_offset();
            for (offset, done) in std::mem::take(&mut e.waiters) {
                // An offset above the log end was truncated away: there is nothing left to wait
                // for.
                match outcome {
                    Ok(point) if *point < offset && offset <= end => e.waiters.push((offset, done)),
                    _ => served.push(done),
                }
            }
            again = std::mem::take(&mut e.wanted) || !e.waiters.is_empty();
        }
        queue.background_running -= usize::from(background);
        if again {
            queue.enqueue(key);
        }
        queue.forget_if_idle(key);
        if queue.stopping {
            self.changed.notify_all();
        }
        served
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::LogConfig;
    use crate::tests::Home;

    /// Takes the next log as a thread would, and is done with it.
    fn sync_next(queue: &mut Queue) -> Option<usize> {
        let (key, _) = queue.take()?;
        let e = queue.logs.get_mut(&key).unwrap();
        e.waiters.clear();
        queue.background_running -= usize::from(e.running.take() == Some(SyncFor::Background));
        Some(key)
    }
    fn wait_for(queue: &mut Queue, key: usize) -> bool {
        let e = queue.logs.get_mut(&key).unwrap();
        e.waiters.push((1, Waiter::Nobody));
        queue.enqueue(key)
    }

    #[test]
    fn logs_that_are_waited_for_overtake_the_others_which_get_their_turn_all_the_same() {
        let homes = [Home::new(), Home::new(), Home::new(), Home::new()];
        let mut queue = Queue {
            background_max: 1,
            ..Queue::default()
        };
        let [a, b, c, d] = homes
            .each_ref()
            .map(|home| queue.entry(&home.open(&LogConfig::default())));
        for key in [a, b, c] {
            assert!(queue.enqueue(key));
        }
        assert_eq!(queue.take().map(|(key, _)| key), Some(a));
        assert!(queue.take().is_none(), "no more of them at once");
        assert!(wait_for(&mut queue, d));
        assert!(wait_for(&mut queue, c), "somebody waits for it now");
        assert_eq!(sync_next(&mut queue), Some(d));
        assert_eq!(sync_next(&mut queue), Some(c));
        assert_eq!(sync_next(&mut queue), None);
        queue.logs.get_mut(&a).unwrap().running = None;
        queue.background_running = 0;
        assert!(wait_for(&mut queue, d));
        assert_eq!(sync_next(&mut queue), Some(b), "its turn");
        assert_eq!(sync_next(&mut queue), Some(d));
        assert_eq!(sync_next(&mut queue), None, "c was synced already");
    }
}

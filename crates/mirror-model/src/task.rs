//! Background work. Every long-running loop of mirroring is a [`Task`]: it has a name, a state and,
//! while it fails, a reason. A task that panics is logged and restarted.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

pub use futures_util::future::join_all;
use parking_lot::Mutex;
use tarn_client::Backoff;
use tarn_wire::Str;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, error};

/// The first and the longest backoff before a task that panicked is restarted.
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// How long a shutdown lets a job finish, so that a write in progress reaches the history.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(300);

/// Waits after a pass that costs time for each of so many `items`. Events that come one by one are
/// then served together, so that one for each item does not cost a pass for each.
pub async fn rest_after_pass(items: usize) {
    const PER_ITEM: Duration = Duration::from_micros(25);
    const ITEMS: RangeInclusive<usize> = 100..=10_000;
    if items >= *ITEMS.start() {
        tokio::time::sleep(PER_ITEM * items.min(*ITEMS.end()) as u32).await;
    }
}

/// What a task is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskState {
    /// It is working.
    Active,
    /// It is waiting for a change or for its next interval.
    Idle,
    /// Its last attempt failed, and it will retry.
    Failing,
}

impl TaskState {
    /// The label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            TaskState::Active => "active",
            TaskState::Idle => "idle",
            TaskState::Failing => "failing",
        }
    }
}

/// Why a task is failing.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The latest error.
    pub reason: String,
    /// The first of the consecutive errors.
    pub since: Instant,
}

#[derive(Default)]
struct Status {
    is_idle: bool,
    failure: Option<Failure>,
}

/// A handle of one background loop.
#[derive(Clone)]
pub struct Task {
    name: &'static str,
    mirror: Option<Str>,
    status: Arc<Mutex<Status>>,
    cancel: CancellationToken,
}

impl Task {
    /// A task that is not restarted once `cancel` is cancelled.
    pub fn new(name: &'static str, cancel: CancellationToken) -> Task {
        Task {
            name,
            mirror: None,
            status: Arc::default(),
            cancel,
        }
    }

    /// The name in logs and metrics.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The mirror that it works for; `None` if it serves all mirrors.
    pub fn mirror(&self) -> Option<&Str> {
        self.mirror.as_ref()
    }

    /// The current state.
    pub fn state(&self) -> TaskState {
        let status = self.status.lock();
        match (&status.failure, status.is_idle) {
            (Some(_), _) => TaskState::Failing,
            (None, true) => TaskState::Idle,
            (None, false) => TaskState::Active,
        }
    }

    /// The reason, while the task is failing.
    pub fn failure(&self) -> Option<Failure> {
        self.status.lock().failure.clone()
    }

    /// Waits for more work.
    pub async fn idle<T>(&self, until: impl Future<Output = T>) -> T {
        self.status.lock().is_idle = true;
        let output = until.await;
        self.status.lock().is_idle = false;
        output
    }

    /// Records the result of an attempt; `None` is a success.
    pub fn report(&self, error: Option<impl Display>) {
        let failure = &mut self.status.lock().failure;
        let since = failure.as_ref().map_or_else(Instant::now, |it| it.since);
        *failure = error.map(|error| {
            debug!(task = self.name, %error, "a background task failed; retrying");
            let reason = error.to_string();
            Failure { reason, since }
        });
    }

    /// Ends the task at its next await.
    pub fn stop(&self) {
        self.cancel.cancel();
    }

    /// Runs the future that `body` returns, and a new one after each panic, until one completes.
    pub async fn supervise<F>(&self, mut body: impl FnMut() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut backoff = Backoff::new(RESTART_BACKOFF.0, RESTART_BACKOFF.1);
        while tokio::spawn(body()).await.is_err_and(|it| it.is_panic())
            && !self.cancel.is_cancelled()
        {
            error!(
                task = self.name,
                "a background task panicked, which is a bug; restarting it"
            );
            self.report(Some("it panicked and was restarted; see the broker's log"));
            tokio::time::sleep(backoff.next_wait()).await;
        }
    }
}

/// Owns the background work of a broker.
#[derive(Default)]
pub struct Tasks {
    tracker: TaskTracker,
    cancel: CancellationToken,
    started: Mutex<Vec<Task>>,
}

impl Tasks {
    /// Starts a task for one mirror or for all, on `runtime`. Its future is dropped when the task
    /// is stopped or the broker shuts down.
    pub fn start<F>(
        &self,
        name: &'static str,
        mirror: Option<Str>,
        runtime: &Handle,
        mut body: impl FnMut(Task) -> F + Send + 'static,
    ) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let task = Task {
            mirror,
            ..Task::new(name, self.child_token())
        };
        let own = task.clone();
        let supervised = async move {
            let attempt = || {
                let (cancel, work) = (own.cancel.clone(), body(own.clone()));
                async move {
                    tokio::select! {
                        biased;
                        () = cancel.cancelled() => {}
                        () = work => {}
                    }
                }
            };
            own.supervise(attempt).await;
            own.stop();
        };
        self.tracker.spawn_on(supervised, runtime);
        let mut started = self.started.lock();
        started.retain(|it| !it.cancel.is_cancelled());
        started.push(task.clone());
        task
    }

    /// Runs a short job. A shutdown drops it after a grace period.
    pub fn spawn(&self, job: impl Future<Output = ()> + Send + 'static) {
        self.spawn_on(&Handle::current(), job);
    }

    /// [`Tasks::spawn`] on another runtime.
    pub fn spawn_on(&self, runtime: &Handle, job: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        let grace = async move {
            cancel.cancelled().await;
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        };
        let job = async move {
            tokio::select! {
                biased;
                () = job => {}
                () = grace => {}
            }
        };
        self.tracker.spawn_on(job, runtime);
    }

    /// A token that a shutdown cancels.
    pub fn child_token(&self) -> CancellationToken {
        self.cancel.child_token()
    }

    /// The tasks that have not been stopped.
    pub fn running(&self) -> Vec<Task> {
        let mut running = self.started.lock().clone();
        running.retain(|it| !it.cancel.is_cancelled());
        running
    }

    /// Stops every task and waits for all tasks and jobs.
    pub async fn shutdown(&self) {
        self.cancel.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

/// Runs what may take long on a thread that may block. A panic in it goes on in the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime shuts down: nobody waits for the answer any more.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::mpsc;

    use super::*;

    async fn settle() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_is_restarted_after_a_panic_and_not_after_it_completes() {
        let (tasks, runs) = (Tasks::default(), Arc::new(AtomicU32::new(0)));
        let counted = runs.clone();
        let task = tasks.start("test", None, &Handle::current(), move |_| {
            let run = counted.fetch_add(1, Ordering::Relaxed);
            async move { assert!(run >= 2, "a panic that a test asked for") }
        });
        settle().await;
        assert_eq!(runs.load(Ordering::Relaxed), 3);
        assert!(task.failure().unwrap().reason.contains("panicked"));
        assert!(tasks.running().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_shows_its_latest_error_since_the_first_until_it_succeeds() {
        let (tasks, (send, receive)) =
            (Tasks::default(), mpsc::unbounded_channel::<Option<&str>>());
        let mut receive = Some(receive);
        let task = tasks.start("test", None, &Handle::current(), move |task| {
            let mut receive = receive.take().unwrap();
            async move {
                while let Some(error) = task.idle(receive.recv()).await {
                    task.report(error);
                }
            }
        });
        assert_eq!(task.state(), TaskState::Active);
        let began = Instant::now();
        for error in ["first", "second"] {
            send.send(Some(error)).unwrap();
            settle().await;
            let failure = task.failure().unwrap();
            assert_eq!(
                (task.state(), &*failure.reason, failure.since),
                (TaskState::Failing, error, began)
            );
        }
        send.send(None).unwrap();
        settle().await;
        assert_eq!(task.state(), TaskState::Idle);
        tasks.shutdown().await;
        assert!(send.is_closed() && tasks.running().is_empty());
    }
}

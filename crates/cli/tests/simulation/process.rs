//! A simulated process: an async runtime and its workers, which run only when given a turn.

use std::future::poll_fn;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tarn_types::driven::{self, Progress, Worker};
use tokio::runtime::{Builder, Runtime};

use crate::system::{self, CLOCK_OFFSET_MS, IDLE, ON_IDLE};

/// The name of the process whose turn it is. It is empty between turns.
pub(crate) static CURRENT: Mutex<String> = Mutex::new(String::new());

/// The thread for `spawn_blocking`. It runs only while the simulator waits for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blocking {
    Absent,
    Waiting,
    Running,
}

static BLOCKING: Mutex<Blocking> = Mutex::new(Blocking::Absent);
static CHANGED: Condvar = Condvar::new();
static THREADS: AtomicU64 = AtomicU64::new(1);

impl Blocking {
    fn set(self) {
        *BLOCKING.lock() = self;
        CHANGED.notify_all();
    }

    fn wait(self) {
        CHANGED.wait_while(&mut BLOCKING.lock(), |state| *state != self);
    }

    /// Runs all queued work, and returns whether there was any.
    fn drain() -> bool {
        let is_waiting = *BLOCKING.lock() == Self::Waiting;
        if is_waiting {
            Self::Running.set();
            Self::Absent.wait();
        }
        is_waiting
    }
}

pub(crate) struct Process {
    name: String,
    main: Option<Pin<Box<dyn Future<Output = ()>>>>,
    runtime: Runtime,
    workers: Vec<Worker>,
    /// Readable when a socket has something for it.
    pub(crate) epoll: RawFd,
    /// When it has work without any input.
    pub(crate) wake_ms: u64,
    /// When its next turn is, once it has work.
    pub(crate) turn_ms: Option<u64>,
    pub(crate) clock_offset_ms: i64,
    /// Its workers, which do the syncs, get no turn.
    pub(crate) is_disk_stalled: bool,
}

impl Process {
    pub(crate) fn new(name: String, main: impl Future<Output = ()> + 'static) -> Self {
        let mut builder = Builder::new_current_thread();
        builder
            .enable_all()
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // Of these callbacks only this one runs on the spawning thread.
            .thread_name_fn(|| {
                Blocking::Waiting.set();
                "blocking".into()
            })
            .on_thread_start(|| {
                Blocking::Running.wait();
                system::seed_thread(THREADS.fetch_add(1, Ordering::Relaxed) << 32);
            })
            .on_thread_stop(|| Blocking::Absent.set());
        let runtime = system::before_tick(|| builder.build()).expect("a runtime");
        Self {
            name,
            main: Some(Box::pin(main)),
            runtime,
            workers: Vec::new(),
            epoll: -1,
            wake_ms: 0,
            turn_ms: None,
            clock_offset_ms: 0,
            is_disk_stalled: false,
        }
    }

    /// Runs the tasks until all of them wait, then each worker once, then the blocking work.
    pub(crate) fn turn(&mut self) {
        CURRENT.lock().clone_from(&self.name);
        CLOCK_OFFSET_MS.store(self.clock_offset_ms, Ordering::Relaxed);
        let (epoll, timeout) = self.runtime.block_on(poll_fn(|context| {
            if let Some(idle) = IDLE.take() {
                return Poll::Ready(idle);
            }
            self.main
                .take_if(|main| main.as_mut().poll(context).is_ready());
            ON_IDLE.set(Some(context.waker().clone()));
            Poll::Pending
        }));
        let mut wait_ms = timeout.unwrap_or(u64::MAX);
        let _context = self.runtime.enter();
        self.workers.retain_mut(|worker| {
            if self.is_disk_stalled {
                return true;
            }
            let turn = worker();
            wait_ms = wait_ms.min(match turn {
                Progress::Idle(None) => u64::MAX,
                Progress::Idle(Some(until)) => {
                    (until - Instant::now()).as_micros().div_ceil(1000) as u64
                }
                Progress::Worked | Progress::Ended => 0,
            });
            turn != Progress::Ended
        });
        let (has_blocked, spawned) = (Blocking::drain(), driven::take_spawned());
        if has_blocked || !spawned.is_empty() {
            wait_ms = 0;
        }
        self.workers.extend(spawned);
        (self.epoll, self.turn_ms) = (epoll, None);
        self.wake_ms = system::now_ms().saturating_add(wait_ms);
        CLOCK_OFFSET_MS.store(0, Ordering::Relaxed);
        CURRENT.lock().clear();
    }

    /// Drops every task where it waits, which closes its sockets.
    pub(crate) fn kill(self) {
        CURRENT.lock().clone_from(&self.name);
        let context = self.runtime.enter();
        drop((self.main, self.workers));
        drop(context);
        self.runtime.shutdown_background();
        Blocking::drain();
        CURRENT.lock().clear();
    }
}

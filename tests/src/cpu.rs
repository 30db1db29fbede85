//! Attributes CPU time to the cases, which are threads of one process.
//!
//! A case gives its thread a unique name in the kernel, and every unnamed thread that the case
//! starts inherits that name. A child process is charged to the name of the thread that starts it.
//! When the child is reaped, the kernel reports its time together with that of the children that it
//! has reaped itself. Without `/proc`, all times are zero.

use std::collections::BTreeMap;
use std::process::{Child, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

const THREAD_NAME: &str = "/proc/thread-self/comm";
const THREAD_STAT: &str = "/proc/thread-self/stat";
/// The unit of the times in a `stat` file.
const TICK_MS: u64 = 10;

/// Who is charged for a process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Account {
    /// The threads with this name, which belong to one case.
    Threads(String),
    /// Processes that serve many cases. The text is the name of their row.
    Shared(&'static str),
}

impl Account {
    /// The account of the case that the calling thread belongs to.
    pub(crate) fn current() -> Self {
        Self::Threads(case_tag())
    }
}

/// Identifies the case that the calling thread belongs to. It is empty without `/proc`.
pub(crate) fn case_tag() -> String {
    fs::read_to_string(THREAD_NAME).unwrap_or_default()
}

#[derive(Debug)]
struct Running {
    account: Account,
    /// The time of the process that has already been added to an account.
    charged: Duration,
}

#[derive(Debug, Default)]
struct Ledger {
    running: BTreeMap<u32, Running>,
    totals: BTreeMap<Account, Duration>,
    /// The time of the finished cases' own threads.
    case_threads: Duration,
    /// The time of the finished cases' processes.
    case_processes: Duration,
}

impl Ledger {
    /// Charges the part of `used` that the process has not been charged for.
    fn charge(&mut self, pid: u32, used: Duration) {
        let Some(process) = self.running.get_mut(&pid) else {
            return;
        };
        let added = used.saturating_sub(process.charged);
        process.charged += added;
        *self.totals.entry(process.account.clone()).or_default() += added;
    }

    fn charge_until_now(&mut self, pid: u32) {
        let times = Times::read(&format!("/proc/{pid}/stat"));
        self.charge(pid, times.own + times.children);
    }

    fn charge_all_until_now(&mut self) {
        for pid in Vec::from_iter(self.running.keys().copied()) {
            self.charge_until_now(pid);
        }
    }
}

fn ledger() -> MutexGuard<'static, Ledger> {
    static LEDGER: LazyLock<Mutex<Ledger>> = LazyLock::new(Mutex::default);
    LEDGER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Charges a running child process to `account` from now on. The first call includes its start.
pub(crate) fn assign(pid: u32, account: Account) {
    let mut ledger = ledger();
    let mut charged = Duration::ZERO;
    if ledger.running.contains_key(&pid) {
        ledger.charge_until_now(pid);
        charged = ledger.running[&pid].charged;
    }
    ledger.running.insert(pid, Running { account, charged });
}

/// As [`Child::try_wait`], and charges a child that has ended to its account.
pub(crate) fn try_wait(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    // The kernel keeps one sum for all reaped children, so the lock admits one child at a time.
    let mut ledger = ledger();
    // Most calls find the child running, and need not parse the text.
    let stat_before = fs::read_to_string(THREAD_STAT).unwrap_or_default();
    let status = child.try_wait()?;
    if status.is_some() {
        let before = Times::parse(&stat_before).children;
        let after = Times::read(THREAD_STAT).children;
        ledger.charge(child.id(), after.saturating_sub(before));
        ledger.running.remove(&child.id());
    }
    Ok(status)
}

/// Gives the calling thread an account of its own.
pub(crate) fn begin_case() {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    fs::write(THREAD_NAME, format!("case-{number}")).ok();
}

/// The CPU time of the calling thread and of the processes of its case.
pub(crate) fn end_case() -> Duration {
    let thread = Times::read(THREAD_STAT).own;
    let mut ledger = ledger();
    ledger.charge_all_until_now();
    let processes = ledger.totals.remove(&Account::current());
    let processes = processes.unwrap_or_default();
    ledger.case_threads += thread;
    ledger.case_processes += processes;
    thread + processes
}

/// The CPU time of this process and its children that no finished case was charged for.
pub(crate) fn outside_cases() -> Vec<(&'static str, Duration)> {
    let mut ledger = ledger();
    ledger.charge_all_until_now();
    let harness = Times::read("/proc/self/stat");
    let running: Duration = ledger.running.values().map(|it| it.charged).sum();
    let mut processes = (harness.children + running).saturating_sub(ledger.case_processes);
    let mut rows = Vec::new();
    for (account, total) in &ledger.totals {
        if let Account::Shared(name) = account {
            rows.push((*name, *total));
            processes = processes.saturating_sub(*total);
        }
    }
    let threads = harness.own.saturating_sub(ledger.case_threads);
    rows.push(("other threads of the harness", threads));
    rows.push(("other processes", processes));
    rows
}

/// The user and system time in a `stat` file.
#[derive(Debug, Default)]
pub(crate) struct Times {
    /// The time of the process or thread itself.
    pub(crate) own: Duration,
    /// The time of the children that the process has reaped.
    children: Duration,
}

impl Times {
    fn read(path: &str) -> Self {
        Self::parse(&fs::read_to_string(path).unwrap_or_default())
    }

    pub(crate) fn parse(stat: &str) -> Self {
        let after_name = stat.rsplit_once(") ").unwrap_or_default().1;
        let fields = after_name.split(' ').skip(11).take(4);
        let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
        let [user, system, children_user, children_system] = ticks[..] else {
            return Self::default();
        };
        Self {
            own: Duration::from_millis((user + system) * TICK_MS),
            children: Duration::from_millis((children_user + children_system) * TICK_MS),
        }
    }
}

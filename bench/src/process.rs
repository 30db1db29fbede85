//! What processes used: processor time and resident memory, from `/proc`. Not here: starting and
//! ending them (`tarn_tests::process`).

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::time::ClockId;
use nix::unistd::Pid;

/// Clock ticks a second in `/proc/PID/stat`; a constant of Linux's interface to user space.
const TICKS_PER_SECOND: f64 = 100.0;

/// What a set of processes used since they started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// User and system time, all threads, seconds.
    pub processor_s: f64,
    /// Resident memory now, bytes.
    pub rss_bytes: u64,
    /// The most resident memory that each had at any time, added up, bytes.
    pub rss_peak_bytes: u64,
}

impl Usage {
    /// Adds up `pids`. A process that is gone counts as nothing: take the figures before ending
    /// what is measured.
    #[must_use]
    pub fn of(pids: &[u32]) -> Self {
        pids.iter()
            .map(|pid| of_one(*pid))
            .fold(Self::default(), |a, b| Self {
                processor_s: a.processor_s + b.processor_s,
                rss_bytes: a.rss_bytes + b.rss_bytes,
                rss_peak_bytes: a.rss_peak_bytes + b.rss_peak_bytes,
            })
    }

    /// Processor time since `earlier`, seconds.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> f64 {
        self.processor_s - earlier.processor_s
    }
}

/// Processor time of a set of processes over a stretch of wall time.
#[derive(Debug)]
pub struct Meter {
    /// Each process, and what it had used at the start.
    before: Vec<(u32, Duration)>,
    started: Instant,
}

impl Meter {
    /// Starts counting.
    #[must_use]
    pub fn start(pids: &[u32]) -> Self {
        Self {
            before: pids.iter().map(|pid| (*pid, cpu_time(*pid))).collect(),
            started: Instant::now(),
        }
    }

    /// Processor seconds and wall seconds since the start.
    #[must_use]
    pub fn read(&self) -> (f64, f64) {
        let used = self.before.iter();
        let used = used.map(|(pid, before)| cpu_time(*pid).saturating_sub(*before));
        let used: Duration = used.sum();
        (used.as_secs_f64(), self.started.elapsed().as_secs_f64())
    }
}

/// The exact CPU time of a process, including threads that have ended. It is zero once the process
/// is gone.
fn cpu_time(pid: u32) -> Duration {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed()));
    let time = clock.and_then(ClockId::now);
    time.map(Duration::from).unwrap_or_default()
}

/// The CPU seconds of the children that this process has waited for.
pub(crate) fn children_cpu_s() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6)
}

/// A [`Meter`] without JIT compilers. Each new kind of request keeps a compiler busy for minutes,
/// which costs more than a mirror and ends in a long-running JVM.
pub(crate) struct WarmMeter {
    pids: Vec<u32>,
    meter: Meter,
    jit_before_s: f64,
}

impl WarmMeter {
    pub(crate) fn start(pids: &[u32]) -> Self {
        Self {
            pids: pids.to_vec(),
            meter: Meter::start(pids),
            jit_before_s: jit_cpu_s(pids),
        }
    }

    /// Processor seconds and wall seconds since the start.
    pub(crate) fn read(&self) -> (f64, f64) {
        let (cpu_s, wall_s) = self.meter.read();
        (cpu_s - (jit_cpu_s(&self.pids) - self.jit_before_s), wall_s)
    }
}

/// The time for which the cores of the machine have been idle, added up.
///
/// # Errors
/// The kernel does not report it.
pub fn idle_seconds() -> Result<f64> {
    let uptime = fs::read_to_string("/proc/uptime")?;
    Ok(uptime.split_whitespace().last().unwrap_or("").parse()?)
}

/// The CPU seconds that the JIT compiler threads of these JVMs have used since they started.
#[must_use]
pub fn jit_cpu_s(pids: &[u32]) -> f64 {
    let mut total_ns = 0;
    for pid in pids {
        for (thread, ns) in threads_ns(*pid) {
            let name = fs::read_to_string(format!("/proc/{pid}/task/{thread}/comm"));
            // The kernel truncates "C2 CompilerThread0".
            if name.is_ok_and(|name| name.contains("CompilerThre")) {
                total_ns += ns;
            }
        }
    }
    total_ns as f64 / 1e9
}

fn of_one(pid: u32) -> Usage {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    Usage {
        processor_s: processor_s(pid).unwrap_or(0.0),
        rss_bytes: kib(&status, "VmRSS:") * 1024,
        rss_peak_bytes: kib(&status, "VmHWM:") * 1024,
    }
}

/// Processor time of one process, threads that ended included. Linux takes the sum from the
/// scheduler's exact count, so that only the last tick is lost.
fn processor_s(pid: u32) -> Option<f64> {
    let stat = parse_stat(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
    Some(stat.ticks as f64 / TICKS_PER_SECOND)
}

/// Processor time of each thread that lives, nanoseconds.
fn threads_ns(pid: u32) -> BTreeMap<u32, u64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    threads
        .into_iter()
        .flatten()
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let text = fs::read_to_string(entry.path().join("schedstat")).ok()?;
            let ns = text.split(' ').next()?.parse().ok()?;
            Some((entry.file_name().to_str()?.parse().ok()?, ns))
        })
        .collect()
}

/// What `/proc/PID/stat` says of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) name: String,
    pub(crate) parent: u32,
    /// User and system time of its own in ticks.
    pub(crate) ticks: u64,
    /// That of children that ended and were waited for, with all that they inherited in the same
    /// way, in ticks.
    pub(crate) children_ticks: u64,
    /// When it started, in ticks since the machine did; a number that is used again has another
    /// one.
    pub(crate) started: u64,
}

/// Reads `/proc/PID/stat`. The name may hold blanks and brackets, so the last bracket counts.
pub(crate) fn parse_stat(text: &str) -> Option<Stat> {
    let (head, tail) = text.rsplit_once(')')?;
    let name = head.split_once('(')?.1.to_owned();
    let fields: Vec<&str> = tail.split_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Stat {
        name,
        parent: u32::try_from(number(1)?).ok()?,
        ticks: number(11)? + number(12)?,
        children_ticks: number(13)? + number(14)?,
        started: number(19)?,
    })
}

fn kib(status: &str, key: &str) -> u64 {
    status
        .lines()
        .find_map(|line| line.strip_prefix(key))
        .and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_brackets_is_read() {
        let text = "12 (a) b) S 7 1 1 0 -1 0 0 0 0 0 30 12 3 4 20 0 1 0 5 0 0";
        let stat = Stat {
            name: "a) b".to_owned(),
            parent: 7,
            ticks: 42,
            children_ticks: 7,
            started: 5,
        };
        assert_eq!(parse_stat(text), Some(stat));
    }

    #[test]
    fn a_millisecond_of_a_thread_that_has_ended_is_counted() {
        let meter = Meter::start(&[std::process::id()]);
        let used = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap());
        let work = move || while used() < Duration::from_millis(1) {};
        std::thread::spawn(work).join().unwrap();
        assert!(meter.read().0 >= 0.001);
    }

    #[test]
    fn this_process_holds_memory_and_a_gone_one_nothing() {
        let own = Usage::of(&[std::process::id()]);
        assert!(own.rss_bytes > 0 && own.rss_peak_bytes >= own.rss_bytes);
        assert_eq!(Usage::of(&[u32::MAX]), Usage::default());
    }
}

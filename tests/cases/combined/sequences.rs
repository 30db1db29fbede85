//! Random sequences of commands, writes and faults on two clusters of real processes, compared
//! with the model of `tarn-model`. See `docs/development/testing.md`.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tarn_model::{ADDRESSES, Host, Output, Scenario, Server, numbers, run_seeds};
use tarn_tests::not_run;
use tarn_tests::ports::free_port;
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::program;

const REPLAY: &str = "TARN_TEST_SEQUENCE";
/// The seeds of a default run, and the bug that each finds in commit 4652932.
const SEEDS: [u64; 7] = [
    0,     // Brokers with one separate controller are fenced.
    1,     // A retried batch is stored twice.
    2,     // No partition can be added while a broker is down.
    17,    // A mirror partition has no leader after all nodes stop and a majority returns.
    2634,  // Truncating a compacted log loses a key.
    9014,  // An add truncates acknowledged records without consent.
    89444, // In-sync replicas differ after a second failover.
];
/// They truncate remote records, also with a crash or a failover, and promote a tiered topic.
const TIERED_SEEDS: [u64; 5] = [12, 19, 22, 28, 30];
/// Sequences mostly wait, so several share a CPU.
const THREADS_PER_CPU: usize = 4;
const EXIT_TIMEOUT: Duration = Duration::from_secs(150);

#[test]
fn random_sequences_agree_with_the_model() {
    run_sequences(&SEEDS, false);
}

#[test]
fn tiered_sequences_agree_with_the_model() {
    run_sequences(&TIERED_SEEDS, true);
}

fn run_sequences(default_seeds: &[u64], is_tiered: bool) {
    let number = |variable| numbers(variable).map(|it| it[0]);
    let first = number("TARN_TEST_FIRST_SEQUENCE").unwrap_or(0);
    let range = number("TARN_TEST_SEQUENCES").map(|count| Vec::from_iter(first..first + count));
    let seeds = numbers(REPLAY).or(range).unwrap_or(default_seeds.to_vec());
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let threads =
        number("TARN_TEST_SEQUENCE_THREADS").map_or(cpus * THREADS_PER_CPU, |n| n as usize);
    let can_fill_disks = tarn_model::can_fill_disks();
    if !can_fill_disks {
        not_run::note("device: cannot mount a tmpfs, so sequences run without full disks");
    }
    run_seeds(&seeds, threads, REPLAY, |seed, dir| {
        let scenario = Scenario::new(seed, can_fill_disks).with_tiering(is_tiered);
        // The harness panics when a node's log shows a panic or an invariant violation.
        let run = AssertUnwindSafe(|| tarn_model::run(&scenario, &Machine::new(), dir));
        catch_unwind(run).unwrap_or_else(|panic| {
            Err(panic
                .downcast_ref::<String>()
                .map_or("the harness panicked".into(), Clone::clone))
        })
    });
}

/// Each sequence has a loopback address of its own, so that no other test can take the ports of a
/// node that is down.
struct Machine {
    address: Ipv4Addr,
    began: Instant,
}

impl Machine {
    fn new() -> Self {
        static SEQUENCES: AtomicU16 = AtomicU16::new(1);
        let [high, low] = SEQUENCES.fetch_add(1, Ordering::Relaxed).to_be_bytes();
        let address = Ipv4Addr::new(127, 1 + (std::process::id() % 250) as u8, high, low);
        Self {
            address,
            began: Instant::now(),
        }
    }
}

impl Host for Machine {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn address(&self, index: usize) -> SocketAddr {
        static PORTS: LazyLock<[u16; ADDRESSES]> =
            LazyLock::new(|| std::array::from_fn(|_| free_port()));
        (self.address, PORTS[index]).into()
    }

    fn await_readable(&self, stream: &TcpStream, timeout: Duration) -> Result<()> {
        stream.set_read_timeout(Some(timeout))?;
        stream.peek(&mut [0]).map(drop).context("no response")
    }

    fn start(&self, dir: &Path) -> Result<Box<dyn Server>> {
        let mut command = Command::new(program());
        command
            .args(["server", "--config"])
            .arg(dir.join("server.properties"));
        let process = Process::spawn(&dir.display().to_string(), command, &dir.join("tarn.log"))?;
        Ok(Box::new(Node(process)))
    }

    fn tarn(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(program());
        command.args(arguments);
        // A tool that hangs or panics is a failure, not a reason to retry.
        let output = process::run(command, EXIT_TIMEOUT).unwrap_or_else(|e| panic!("{e:#}"));
        Ok(Output {
            code: output.code,
            stdout: output.stdout,
            stderr: output.stderr,
        })
    }
}

struct Node(Process);

impl Server for Node {
    fn check_running(&mut self) -> Result<()> {
        self.0.check_running()
    }

    fn stop(&mut self) -> Result<()> {
        self.0.terminate();
        self.0.wait(EXIT_TIMEOUT).map(drop)
    }
}

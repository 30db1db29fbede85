//! The random sequences of `tarn-model` on two simulated clusters.
//!
//! Whole servers and the mirror tool run unchanged in one process. Time, random bytes, sockets and
//! the order in which nodes run are simulated, so a seed always gives the same run. See
//! `docs/testing.md`.
#![cfg(target_os = "linux")]

mod host;
mod process;
mod system;

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use tarn_model::{Scenario, numbers, run_seeds, scratch};

const REPLAY: &str = "TARN_CLUSTER_SEED";
/// Number of seeds in a default run.
const SEEDS: u64 = 40;
/// Set for the child process that simulates one seed in its working directory.
const CHILD: &str = "TARN_CLUSTER_CHILD";
/// The child writes "ok" or the failure to this file.
const VERDICT: &str = "verdict";

#[test]
fn simulated_sequences_agree_with_the_model() {
    let number = |variable| numbers(variable).map(|it| it[0]);
    if let Some(seed) = number(CHILD) {
        // A new thread has not yet drawn the keys of its hash maps.
        let thread = std::thread::Builder::new().stack_size(16 << 20);
        return thread
            .spawn(move || simulate(seed))
            .unwrap()
            .join()
            .unwrap();
    }
    let first = number("TARN_CLUSTER_FIRST_SEED").unwrap_or(0);
    let range = first..first + number("TARN_CLUSTER_SEEDS").unwrap_or(SEEDS);
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    run_seeds(
        &numbers(REPLAY).unwrap_or(range.collect()),
        // A seed often waits for its other thread.
        2 * cpus,
        REPLAY,
        run_child,
    );
}

/// 1111 and 3075: a hold from before a failover delays the repair after the failback. 391 and 4535:
/// a restart follows the first preview of the point. 2547: a failover tears a transaction before
/// there is a point. 2799 and 3147: a consistent failover comes before a repair.
#[test]
fn seeds_that_failed_once_pass() {
    let seeds = [391, 1111, 2547, 2799, 3075, 3147, 4535];
    run_seeds(&seeds, 2, REPLAY, run_child);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let steps = |seed| {
        let dir = scratch("replay");
        run_child(seed, dir.path()).unwrap();
        fs::read_to_string(dir.path().join("steps.log")).unwrap()
    };
    for seed in [5, 6] {
        assert_eq!(steps(seed), steps(seed), "seed {seed}");
    }
}

/// The simulation replaces process-wide state, so each seed needs a process of its own.
fn run_child(seed: u64, dir: &Path) -> Result<(), String> {
    let file = |name| File::create(dir.join(name)).expect("a file");
    let status = Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", "simulated_sequences_agree_with_the_model"])
        .args(["--nocapture", "--test-threads=1"])
        .env(CHILD, seed.to_string())
        .current_dir(dir)
        .stdout(file(host::STDOUT))
        .stderr(file(host::STDERR))
        .status();
    match fs::read_to_string(dir.join(VERDICT)) {
        Ok(verdict) if verdict == "ok" => Ok(()),
        Ok(failure) => Err(failure),
        Err(_) => Err(format!("the simulation hung or crashed: {status:?}")),
    }
}

fn simulate(seed: u64) {
    fn exit(verdict: &str) {
        std::process::exit(fs::write(VERDICT, verdict).is_err().into());
    }
    // A panic in any task of any node fails the seed.
    std::panic::set_hook(Box::new(|panic| {
        exit(&panic.to_string().replacen('\n', " ", 1))
    }));
    let simulator = host::Simulator::new(seed);
    // This path is the same in every run, and so is everything that depends on its hash.
    let result = tarn_model::run(
        &Scenario::new(seed, false),
        &simulator,
        "/proc/self/cwd".as_ref(),
    );
    exit(result.as_ref().err().map_or("ok", String::as_str));
}

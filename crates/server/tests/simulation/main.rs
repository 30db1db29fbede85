//! A whole cluster in one thread, under a seeded schedule of faults: real quorum cores, controller
//! decisions, metadata images, replica managers and logs; simulated network, disks and time.
//!
//! What is real: everything that decides. `tarn_raft` elects and commits, `tarn_controller::plan`
//! decides, `ReplicaManager` with its partitions leads, follows, keeps the ISR and recovers real
//! logs in a directory of its own. What is simulated: messages, syncs, power cuts, and the clock,
//! which stands while anything runs.
//!
//! `TARN_CLUSTER_SEED=n cargo test -p tarn-server --test simulation` replays one seed and tells
//! what happens, `TARN_CLUSTER_SEEDS=n` runs so many, on two threads.

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

// The quorum is that of the simulation of its core, with the same faults.
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/auditor.rs"]
mod auditor;
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/cluster.rs"]
mod cluster;
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/disk.rs"]
mod disk;
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/network.rs"]
mod network;
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/random.rs"]
mod random;
#[allow(dead_code)]
#[path = "../../../raft/tests/simulation/voters.rs"]
mod voters;

mod broker;
mod chance;
mod history;
mod metadata;
mod mirroring;
mod posts;
mod replication;
mod script;
mod source;
mod world;

use script::{Broken, Observed, Outcome};

/// Seeds of a run without `TARN_CLUSTER_SEEDS`.
const SEEDS: u64 = 300;
/// Processes that run seeds at the same time.
const PROCESSES: usize = 2;
/// Says to a process that its seed is only to be judged, or compared.
const OBSERVED: &str = "TARN_CLUSTER_OBSERVED";
/// Names the promise that its brokers do not keep.
const BROKEN: &str = "TARN_CLUSTER_BROKEN";
/// Seeds within which a broken promise is noticed.
const NOTICED_WITHIN: u64 = 40;
const SEED: &str = "TARN_CLUSTER_SEED";
/// Stands before the outcome of a seed.
const OUTCOME: &str = "outcome: ";
const TEST: &str = "whatever_happens_to_a_cluster_what_was_promised_is_kept";

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a seed in a process of its own: what a process keeps for all of its runtimes would make two
/// runs differ.
fn run(seed: u64, observed: &str) -> Outcome {
    match try_run(seed, observed, "") {
        Ok(outcome) => outcome,
        Err(said) => panic!("{said}\nreplay with {SEED}={seed}"),
    }
}

fn try_run(seed: u64, observed: &str, broken: &str) -> Result<Outcome, String> {
    let program = std::env::current_exe().expect("this program");
    let run = Command::new(program)
        .args(["--exact", TEST, "--nocapture"])
        .env(SEED, seed.to_string())
        .env(OBSERVED, observed)
        .env(BROKEN, broken)
        .output()
        .expect("a process starts");
    let said = String::from_utf8_lossy(&run.stdout);
    let outcome = said.lines().find_map(|line| line.split(OUTCOME).nth(1));
    let outcome = outcome.and_then(Outcome::parse);
    let outcome = outcome.filter(|_| run.status.success());
    outcome.ok_or_else(|| String::from_utf8_lossy(&run.stderr).into_owned())
}

#[test]
fn whatever_happens_to_a_cluster_what_was_promised_is_kept() {
    if let Some(seed) = number(SEED) {
        let observed = match std::env::var(OBSERVED).as_deref() {
            Ok("judged") => Observed::Judged,
            Ok("traced") => Observed::Traced,
            _ => Observed::Told,
        };
        let broken = match std::env::var(BROKEN).as_deref() {
            Ok("durability") => Some(Broken::Durability),
            Ok("elections") => Some(Broken::Elections),
            _ => None,
        };
        let thread = std::thread::spawn(move || {
            chance::begin(seed);
            println!("{OUTCOME}{}", script::run(seed, observed, broken));
        });
        return thread.join().expect("the seed has no failure");
    }
    let first = number("TARN_CLUSTER_FIRST_SEED").unwrap_or(0);
    let count = number("TARN_CLUSTER_SEEDS").unwrap_or(SEEDS);
    let next = AtomicU64::new(first);
    let work = || {
        let mut sum = Outcome::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return sum;
            }
            sum += run(seed, "judged");
        }
    };
    let sum = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PROCESSES).map(|_| scope.spawn(work)).collect();
        let mut sum = Outcome::default();
        for thread in threads {
            sum += thread.join().expect("no seed has a failure");
        }
        sum
    });
    println!("{count} seeds: {sum}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in 0..3 {
        let first = run(seed, "traced");
        assert_ne!(first.trace, 0);
        assert_eq!(first, run(seed, "traced"), "seed {seed}");
    }
    assert_ne!(run(1, "traced").trace, run(2, "traced").trace);
}

/// A simulation that never fails proves nothing.
#[test]
fn a_promise_that_is_not_kept_is_noticed() {
    for (broken, told) in [("durability", "on disk"), ("elections", "promised")] {
        let mut seeds = 0..NOTICED_WITHIN;
        let noticed = seeds.find_map(|seed| Some((seed, try_run(seed, "judged", broken).err()?)));
        let (seed, said) = noticed.expect("a seed that fails");
        println!("{broken}: noticed by seed {seed}");
        assert!(said.contains(told), "{broken}: {said}");
    }
}

/// 14286: a topic is deleted and recreated while a broker opens its logs. 17228: a broker crashes
/// after a topic was recreated. The others: every node that knows of an ISR shrink crashes, so the
/// check must not use the previous ISR.
#[test]
fn seeds_that_failed_once_pass() {
    for seed in [13_397, 13_755, 14_286, 17_228, 18_185, 19_731] {
        run(seed, "judged");
    }
}

//! Selects the seeds of a generator, runs their incidents, and lists those that fail.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use tarn_model::numbers;

use super::transcript::{self, note};
use crate::cluster::kills::number_of;

/// Any so many consecutive seeds of a generator have all that it can choose.
pub(super) const CYCLE: u64 = 30;

/// The seeds that the environment names.
pub(super) fn selected() -> Vec<u64> {
    let first = number_of("TARN_TEST_FIRST_INCIDENT", 0) as u64;
    let count = number_of("TARN_TEST_INCIDENTS", CYCLE as usize) as u64;
    let range = first..first + count;
    numbers("TARN_TEST_INCIDENT").unwrap_or_else(|| Vec::from_iter(range))
}

/// Returns the description of a failure.
fn run_one<P: Debug>(seed: u64, plan: &P, incident: fn(&P)) -> Option<String> {
    transcript::begin(seed);
    note!("=== {plan:?}");
    let Err(panic) = catch_unwind(AssertUnwindSafe(|| incident(plan))) else {
        note!("=== seed {seed} has passed");
        return None;
    };
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    let message = formatted.or(literal).unwrap_or_default();
    note!("=== seed {seed} has failed: {message}");
    let outline = transcript::take_outline();
    Some(format!(
        "TARN_TEST_INCIDENT={seed}: {message}\n{plan:?}\n{outline}"
    ))
}

/// Runs every seed, also after one has failed. The output of the case is their transcript.
pub(super) fn run_all<P: Debug>(
    seeds: &[u64],
    threads: usize,
    plan_of: impl Fn(u64) -> P + Sync,
    incident: fn(&P),
) {
    assert!(!seeds.is_empty(), "no incidents are selected");
    let next = AtomicUsize::new(0);
    let work = || {
        let mut failures = Vec::new();
        while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            failures.extend(run_one(seed, &plan_of(seed), incident));
        }
        failures
    };
    let failures = thread::scope(|scope| {
        let others = Vec::from_iter((1..threads).map(|_| scope.spawn(work)));
        let mut failures = work();
        for other in others {
            failures.extend(other.join().expect("a thread that runs seeds"));
        }
        failures
    });
    assert!(
        failures.is_empty(),
        "{} of {} incidents failed:\n{}",
        failures.len(),
        seeds.len(),
        failures.join("\n")
    );
}

//! Runs many seeds in parallel and summarizes the failures.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::host::scratch;
use crate::run::STEP_LOG;

/// A line of progress is printed after this many seeds.
const PROGRESS_SEEDS: usize = 50;

/// The comma-separated numbers in an environment variable, if it is set.
///
/// # Panics
/// If one is not a number.
pub fn numbers(variable: &str) -> Option<Vec<u64>> {
    let text = std::env::var(variable).ok()?;
    let parse = |it: &str| {
        it.parse()
            .unwrap_or_else(|e| panic!("{variable}={text}: {e}"))
    };
    Some(text.split(',').map(parse).collect())
}

/// Runs `one` for every seed on `threads` threads, each in a new directory. A failed seed keeps its
/// directory, is printed at once with its steps, and does not stop the others.
///
/// # Panics
/// At the end, if any seed failed. The message has the first line of each failure, and names
/// `replay` as the environment variable that replays a seed.
pub fn run_seeds(
    seeds: &[u64],
    threads: usize,
    replay: &str,
    one: impl Fn(u64, &Path) -> Result<(), String> + Sync,
) {
    assert!(!seeds.is_empty(), "no seeds to run");
    let (queue, failures) = (Mutex::new(seeds.iter()), Mutex::new(BTreeMap::new()));
    let next = || queue.lock().expect("not poisoned").next();
    let began = Instant::now();
    let finished = AtomicUsize::new(0);
    let report_progress = || {
        let count = finished.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(PROGRESS_SEEDS) {
            let failed = failures.lock().expect("not poisoned").len();
            let seconds = began.elapsed().as_secs();
            eprintln!(
                "{count} of {} seeds in {seconds} s, {failed} failed",
                seeds.len()
            );
        }
    };
    let work = || {
        while let Some(&seed) = next() {
            let dir = scratch(&format!("sequence-{seed}"));
            let result = one(seed, dir.path());
            let steps = std::fs::read_to_string(dir.path().join(STEP_LOG)).unwrap_or_default();
            if let Err(report) = result {
                let kept = dir.keep();
                eprintln!("--- seed {seed} failed: {report}\n{steps}logs and data: {kept:?}\n");
                let line = format!("{replay}={seed}: {}", report.lines().next().unwrap_or(""));
                failures.lock().expect("not poisoned").insert(seed, line);
            } else if seeds.len() == 1 {
                println!("{steps}");
            }
            report_progress();
        }
    };
    std::thread::scope(|scope| (0..threads.max(1)).for_each(|_| drop(scope.spawn(work))));
    let failures = Vec::from_iter(failures.into_inner().expect("not poisoned").into_values());
    let (failed, all) = (failures.len(), seeds.len());
    assert!(
        failed == 0,
        "{failed} of {all} seeds failed:\n{}",
        failures.join("\n")
    );
    println!("{all} seeds passed");
}

//! Runs many seeds in parallel and summarizes the failures.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;

use crate::host::scratch;
use crate::run::STEP_LOG;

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
    let work = || {
        while let Some(&seed) = next() {
            let dir = scratch(&format!("sequence-{seed}"));
            let result = one(seed, dir.path());
            let steps = std::fs::read_to_string(dir.path().join(STEP_LOG)).unwrap_or_default();
            let Err(report) = result else {
                if seeds.len() == 1 {
                    println!("{steps}");
                }
                continue;
            };
            let kept = dir.keep();
            eprintln!("--- seed {seed} failed: {report}\n{steps}logs and data: {kept:?}\n");
            let line = format!("{replay}={seed}: {}", report.lines().next().unwrap_or(""));
            failures.lock().expect("not poisoned").insert(seed, line);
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

//! Runs many seeds in parallel and summarizes the failures.

use std::collections::BTreeMap;
use std::sync::Mutex;

/// Runs `one` for every seed on `threads` threads. A failed seed is printed at once and does not
/// stop the others.
///
/// # Panics
/// At the end, if any seed failed. The message has the first line of each failure, and names
/// `replay` as the environment variable that replays a seed.
pub fn run_seeds(
    seeds: &[u64],
    threads: usize,
    replay: &str,
    one: impl Fn(u64) -> Result<(), String> + Sync,
) {
    assert!(!seeds.is_empty(), "no seeds to run");
    let (queue, failures) = (Mutex::new(seeds.iter()), Mutex::new(BTreeMap::new()));
    let next = || queue.lock().expect("not poisoned").next();
    let work = || {
        while let Some(&seed) = next() {
            let Err(report) = one(seed) else { continue };
            eprintln!("--- seed {seed} failed: {report}\n");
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

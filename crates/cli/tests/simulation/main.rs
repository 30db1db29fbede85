//! The fault sequences and incidents of `tarn-model` on two simulated clusters.
//!
//! Whole servers and the mirror tools run unchanged in one process. Time, random bytes, the
//! network, syncs and the order in which nodes run are simulated, so a seed always gives the same
//! run. See `docs/development/testing.md`.
#![cfg(target_os = "linux")]

mod abandon;
mod accept;
mod advice;
mod archive;
mod backlogs;
mod cases;
mod child;
mod choices;
mod cutover;
mod default_archive;
mod definitions;
mod diagnoses;
mod disk;
mod distant;
mod harms;
mod host;
mod kept_offsets;
mod limits;
mod migration;
mod mistakes;
mod network;
mod offset_barrier;
mod offset_expiry;
mod omissions;
mod plans;
mod process;
mod replay;
mod report;
mod resume;
mod returning_groups;
mod returns;
mod round_trips;
mod s3;
mod salvage;
mod start;
mod system;
mod tables;
mod undo_decisions;
mod undo_sizes;
mod undo_tables;
mod verification;

use std::fs;
use std::path::Path;

use tarn_model::incident::{PRINTED_FILE, Plan, Printed, SCRIPT_FILE, Shape, Step};
use tarn_model::{numbers, run_seeds, scratch};

const REPLAY: &str = "TARN_CLUSTER_SEED";
/// The numbers of seeds in a default run.
const SEQUENCES: u64 = 12;
const INCIDENTS: u64 = 36;

/// Runs the seeds that the environment selects, or else the default ones.
fn run_selected(
    default: impl Iterator<Item = u64>,
    run: impl Fn(u64, &Path) -> Result<(), String> + Sync,
) {
    let number = |variable| numbers(variable).map(|values| values[0]);
    let first = number("TARN_CLUSTER_FIRST_SEED").unwrap_or(0);
    let range = match number("TARN_CLUSTER_SEEDS") {
        Some(count) => Vec::from_iter(first..first + count),
        None => Vec::from_iter(default.map(|seed| first + seed)),
    };
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    // A seed often waits for its other thread.
    run_seeds(&numbers(REPLAY).unwrap_or(range), 2 * cpus, REPLAY, run);
}

/// The JSON of the plan that the environment selects instead of any seeds.
fn edited_plan() -> Option<Vec<u8>> {
    let file = std::env::var_os("TARN_CLUSTER_PLAN")?;
    Some(fs::read(file).unwrap())
}

/// The step log of a run that must pass.
fn steps_of(run: impl Fn(&Path) -> Result<(), String>) -> String {
    let dir = scratch("simulation");
    let result = run(dir.path());
    let steps = fs::read_to_string(dir.path().join("steps.log")).unwrap_or_default();
    if let Err(failure) = result {
        panic!("{failure}\n{steps}logs and data: {:?}", dir.keep());
    }
    steps
}

/// What a command has printed with `--json`.
fn document(printed: &Printed) -> serde_json::Value {
    let mut output: serde_json::Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"].take()
}

/// Runs a script on two single nodes, and passes what its commands print to `judge`.
fn judge_script(script: &str, judge: impl Fn(&[Printed])) {
    judge_script_on([Shape::Single; 2], script, judge);
}

/// As [`judge_script`], with these shapes of the source and the standby.
fn judge_script_on(shapes: [Shape; 2], script: &str, judge: impl Fn(&[Printed])) {
    judge_script_with(shapes, &[], script, judge);
}

/// As [`judge_script_on`], with these configs on every node.
fn judge_script_with(
    shapes: [Shape; 2],
    node_configs: &[&str],
    script: &str,
    judge: impl Fn(&[Printed]),
) {
    // An archive must not depend on the free space of the machine that runs the test.
    let mut configs = vec!["archive.local.min.free.percent=0".to_owned()];
    configs.extend(node_configs.iter().copied().map(String::from));
    let plan = Plan {
        shapes,
        partitions: 1,
        configs,
        steps: vec![Step::Script],
        ..Plan::script([])
    };
    steps_of(|dir| {
        fs::write(dir.join(SCRIPT_FILE), script).unwrap();
        child::incident(&plan, dir)?;
        let file = fs::read(dir.join(PRINTED_FILE)).unwrap();
        let printed: Vec<Printed> = serde_json::from_slice(&file).unwrap();
        judge(&printed);
        Ok(())
    });
}

#[test]
fn simulated_sequences_agree_with_the_model() {
    child::run_if_child();
    run_selected(0..SEQUENCES, child::sequence);
}

#[test]
fn generated_incidents_keep_every_claim() {
    if let Some(json) = edited_plan() {
        let plan = serde_json::from_slice(&json).unwrap();
        return println!("{}", steps_of(|dir| child::incident(&plan, dir)));
    }
    run_selected(0..INCIDENTS, |seed, dir| {
        let mut plan = Plan::generate(seed);
        plan.configs.extend(std::env::var("TARN_CLUSTER_CONFIG"));
        child::incident(&plan, dir)
    });
}

/// 1111 and 3075: a hold from before a failover delays the repair after the failback. 391 and 4535:
/// a restart follows the first preview of the point. 2547: a failover tears a transaction before
/// there is a point. 2799 and 3147: a consistent failover comes before a repair.
#[test]
fn seeds_that_failed_once_pass() {
    let seeds = [391, 1111, 2547, 2799, 3075, 3147, 4535];
    run_seeds(&seeds, 2, REPLAY, child::sequence);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let sequence = |dir: &Path| child::sequence(5, dir);
    assert_eq!(steps_of(sequence), steps_of(sequence));
    let plan = (0..).map(Plan::generate).find(Plan::loses_power).unwrap();
    let incident = |dir: &Path| child::incident(&plan, dir);
    assert_eq!(steps_of(incident), steps_of(incident));
}

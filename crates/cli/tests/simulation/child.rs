//! Runs each simulation in a child process, because it replaces process-wide state.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use tarn_model::incident::{self, Plan};
use tarn_model::returns::mistakes;
use tarn_model::{Scenario, archive, numbers, returns};

use crate::disk::{DISKS, Disks};
use crate::host::{self, Simulator};
use crate::network::{NETWORK, Network};
use crate::s3;

/// The seed of a child, which works in its current directory.
const SEED: &str = "TARN_CLUSTER_CHILD";
/// The test that calls [`run_if_child`].
const ENTRY: &str = "simulated_sequences_agree_with_the_model";
/// The child runs the plan in one of these files, or a fault sequence if there is none.
const PLAN: &str = "plan.json";
const ARCHIVE_PLAN: &str = "archive-plan.json";
const RETURN_PLAN: &str = "return-plan.json";
const MISTAKE_PLAN: &str = "mistake-plan.json";
/// The child writes "ok" or the failure to this file.
const VERDICT: &str = "verdict";

pub(crate) fn sequence(seed: u64, dir: &Path) -> Result<(), String> {
    spawn(seed, dir, &[])
}

pub(crate) fn incident(plan: &Plan, dir: &Path) -> Result<(), String> {
    let json = serde_json::to_string_pretty(plan).expect("a plan is plain data");
    fs::write(dir.join(PLAN), json).expect("a file");
    // `syncfs` bypasses the C library, so the simulated disk would not see it.
    let portable = plan.loses_power().then_some(("TARN_PORTABLE_IO", "true"));
    spawn(plan.seed, dir, portable.as_slice())
}

pub(crate) fn archive(plan: &archive::Plan, dir: &Path) -> Result<(), String> {
    let json = serde_json::to_string_pretty(plan).expect("a plan is plain data");
    fs::write(dir.join(ARCHIVE_PLAN), json).expect("a file");
    // The simulated network has no proxy.
    spawn(plan.seed, dir, &[("NO_PROXY", "127.0.0.1")])
}

pub(crate) fn way_back(plan: &returns::Plan, dir: &Path) -> Result<(), String> {
    let json = serde_json::to_string_pretty(plan).expect("a plan is plain data");
    fs::write(dir.join(RETURN_PLAN), json).expect("a file");
    spawn(plan.seed, dir, &[])
}

pub(crate) fn mistakes(plan: &mistakes::Plan, dir: &Path) -> Result<(), String> {
    let json = serde_json::to_string_pretty(plan).expect("a plan is plain data");
    fs::write(dir.join(MISTAKE_PLAN), json).expect("a file");
    spawn(plan.setting.site.seed, dir, &[])
}

fn spawn(seed: u64, dir: &Path, variables: &[(&str, &str)]) -> Result<(), String> {
    let file = |name| File::create(dir.join(name)).expect("a file");
    let status = Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", ENTRY, "--nocapture", "--test-threads=1"])
        .env(SEED, seed.to_string())
        .envs(variables.iter().copied())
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

/// In a child process, runs the simulation and exits.
pub(crate) fn run_if_child() {
    if let Some(seeds) = numbers(SEED) {
        // A new thread has not yet drawn the keys of its hash maps.
        let builder = std::thread::Builder::new().stack_size(16 << 20);
        let thread = builder.spawn(move || simulate(seeds[0]));
        thread.unwrap().join().unwrap();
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
    let simulator = Simulator::new(seed);
    // This path is the same in every run, and so is everything that depends on its hash.
    let dir = Path::new("/proc/self/cwd");
    let result = if let Ok(json) = fs::read_to_string(PLAN) {
        let plan: Plan = serde_json::from_str(&json).expect("a plan");
        *NETWORK.lock() = Some(Network::default());
        *DISKS.lock() = plan.loses_power().then(Disks::default);
        incident::run(&plan, &simulator, dir)
    } else if let Ok(json) = fs::read_to_string(ARCHIVE_PLAN) {
        let plan: archive::Plan = serde_json::from_str(&json).expect("a plan");
        *NETWORK.lock() = plan.breaks_links().then(Network::default);
        let bucket = archive::Bucket::new(seed);
        let _server = simulator.spawn("bucket".into(), s3::serve(bucket.clone()));
        archive::run(&plan, &simulator, &bucket, dir)
    } else if let Ok(json) = fs::read_to_string(RETURN_PLAN) {
        let plan: returns::Plan = serde_json::from_str(&json).expect("a plan");
        *NETWORK.lock() = Some(Network::default());
        returns::run(&plan, &simulator, dir)
    } else if let Ok(json) = fs::read_to_string(MISTAKE_PLAN) {
        let plan: mistakes::Plan = serde_json::from_str(&json).expect("a plan");
        *NETWORK.lock() = Some(Network::default());
        mistakes::run(&plan, &simulator, dir)
    } else {
        tarn_model::run(&Scenario::new(seed, false), &simulator, dir)
    };
    exit(result.as_ref().err().map_or("ok", String::as_str));
}

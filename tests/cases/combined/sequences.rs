//! Random sequences of commands, writes and faults on two clusters of real processes, compared
//! with the model of `tarn-model`. See `docs/fault-testing.md`.

mod admin;
mod client;
mod cluster;
mod nodes;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tarn_model::{Operation, Scenario, run_seeds};
use tarn_tests::not_run;

use cluster::Processes;

const REPLAY: &str = "TARN_TEST_SEQUENCE";
/// The seeds of a default run. Each of them has found a fault.
const SEEDS: [u64; 4] = [0, 1, 2, 3];
/// Sequences mostly wait, so several share a CPU.
const THREADS_PER_CPU: usize = 4;

fn numbers(variable: &str) -> Option<Vec<u64>> {
    let text = std::env::var(variable).ok()?;
    let parse = |it: &str| {
        it.parse()
            .unwrap_or_else(|e| panic!("{variable}={text}: {e}"))
    };
    Some(text.split(',').map(parse).collect())
}

#[test]
fn random_sequences_agree_with_the_model() {
    let number = |variable| numbers(variable).map(|it| it[0]);
    let first = number("TARN_TEST_FIRST_SEQUENCE").unwrap_or(0);
    let range = number("TARN_TEST_SEQUENCES").map(|count| Vec::from_iter(first..first + count));
    let seeds = numbers(REPLAY).or(range).unwrap_or(SEEDS.to_vec());
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let threads =
        number("TARN_TEST_SEQUENCE_THREADS").map_or(cpus * THREADS_PER_CPU, |n| n as usize);
    let can_fill_disks = nodes::can_mount();
    if !can_fill_disks {
        not_run::note("device: cannot mount a tmpfs, so sequences run without full disks");
    }
    run_seeds(&seeds, threads, REPLAY, |seed| {
        let mut scenario = Scenario::new(seed);
        if !can_fill_disks {
            scenario.omit(&[Operation::FillDisk]);
        }
        run(seed, &scenario, seeds.len() == 1)
    });
}

fn run(seed: u64, scenario: &Scenario, verbose: bool) -> Result<(), String> {
    let dir = nodes::scratch(&format!("sequence-{seed}"));
    let mut steps = Vec::new();
    let mut log = |line: String| match verbose {
        true => eprintln!("{line}"),
        false => steps.push(line),
    };
    // The harness panics when a node's log shows a panic or an invariant violation.
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut clusters = Processes::pair(scenario, dir.path());
        let sequence = pin!(tarn_model::run(scenario, &mut clusters, &mut log));
        match sequence.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("every call to a real cluster blocks"),
        }
    }));
    let result = outcome.unwrap_or_else(|panic| {
        Err(panic
            .downcast_ref::<String>()
            .map_or("the harness panicked".into(), Clone::clone))
    });
    result.map_err(|error| {
        format!(
            "{error}\n{}\nlogs and data: {}",
            steps.join("\n"),
            dir.keep().display()
        )
    })
}

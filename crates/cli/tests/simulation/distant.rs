//! Scripted incidents with a distant source, whose backlogs are read in ranges.

use tarn_model::Side::A;
use tarn_model::incident::Command::*;
use tarn_model::incident::Step::*;
use tarn_model::incident::{Nodes, Partial, Plan, Shape};

use crate::{child, steps_of};

/// The simulated time that the mirror needs for a backlog in one partition.
fn catch_up_seconds(configs: &[&str]) -> f64 {
    let plan = Plan {
        shapes: [Shape::Single; 2],
        partitions: 1,
        is_distant: true,
        configs: configs.iter().map(|it| it.to_string()).collect(),
        ..Plan::script([Run(Pause), Burst(1_500), Run(Resume), CatchUp])
    };
    let steps = steps_of(|dir| child::incident(&plan, dir));
    let time_of = |step: &str| -> f64 {
        let line = steps.lines().rfind(|it| it.ends_with(step)).unwrap();
        line.split_once('s').unwrap().0.trim().parse().unwrap()
    };
    time_of("Heal") - time_of("Run(Resume)")
}

#[test]
fn extra_connections_speed_up_one_partition_unless_the_fetchers_are_configured() {
    let default = catch_up_seconds(&[]);
    let configured = catch_up_seconds(&["mirror.num.replica.fetchers=2"]);
    println!("{default} s by default, {configured} s with two fetchers");
    assert!(2.0 * default < configured);
    let throttled = catch_up_seconds(&["mirror.throttled.rate=50000000"]);
    assert!(throttled < 1.2 * default, "{throttled} s below a throttle");
}

#[test]
fn a_crash_a_new_leader_a_pause_and_a_failover_interrupt_ranges() {
    let interruptions = [
        Crash(A, Nodes::All, 0),
        Break(A, Partial::DeposedLeader),
        Run(Pause),
        Run(Resume),
        Run(Failover),
    ];
    let steps = interruptions.map(|step| [CatchUp, Burst(200), step]);
    let plan = Plan {
        shapes: [Shape::Combined, Shape::Single],
        is_distant: true,
        ..Plan::script(steps.concat())
    };
    steps_of(|dir| child::incident(&plan, dir));
}

//! Scripted incidents. Each step checks its claims, as in a generated one.

use tarn_model::Side::{A, B};
use tarn_model::incident::Command::*;
use tarn_model::incident::Partial::*;
use tarn_model::incident::Step::*;
use tarn_model::incident::{Claim, Direction, Interruption, Nodes, Plan, Shape, Unsynced};
use tarn_model::scratch;

use crate::{child, run_selected, steps_of};

fn check(plan: &Plan) -> String {
    steps_of(|dir| child::incident(plan, dir))
}

/// The plan passes, but loses records once the brokers have this config.
fn check_needs_safe_config(mut plan: Plan, unsafe_config: &str) {
    check(&plan);
    plan.configs.push(unsafe_config.into());
    let failure = child::incident(&plan, scratch("unsafe").path()).unwrap_err();
    let claim = format!("{:?}", Claim::Records);
    assert!(failure.starts_with(&claim), "{failure}");
}

/// Otherwise the simulated source would be kinder than Kafka.
#[test]
fn a_deposed_leader_keeps_responding() {
    check(&Plan::script([
        Break(A, DeposedLeader),
        Write,
        WaitMs(20_000),
        ExpectStaleLeader(A),
    ]));
}

#[test]
fn a_deposed_source_leader_causes_no_truncation() {
    check(&Plan::script([
        Break(A, DeposedLeader),
        Write,
        CatchUp,
        Disconnect(Nodes::Others, Nodes::All, Direction::Both),
        Crash(B, Nodes::All, 0),
        WaitMs(20_000),
        Run(Failover),
    ]));
}

#[test]
fn a_switchover_waits_for_a_stalled_high_watermark() {
    for state in [StalledFollower, TooFewInSync] {
        check(&Plan::script([
            Break(A, state),
            WriteToLeader,
            Run(Promote),
        ]));
    }
}

/// Each command runs before a background probe can find the records.
#[test]
fn a_failover_and_its_preview_count_records_behind_a_stalled_high_watermark() {
    for command in [PreviewFailover, Failover, ConsistentFailover] {
        let steps = check(&Plan::script([
            CatchUp,
            Break(A, TooFewInSync),
            WriteToLeader,
            Run(command),
        ]));
        let (_, result) = steps.split_once(&format!("{command:?} exits")).unwrap();
        assert!(result.contains("it reports a loss of"), "{steps}");
        assert!(!result.contains("its verdict is healthy"), "{steps}");
    }
}

#[test]
fn a_failover_survives_any_one_broken_link() {
    for (link, command) in [Failover, ConsistentFailover, Failover]
        .into_iter()
        .enumerate()
    {
        check(&Plan::script([
            Disconnect(Nodes::All, Nodes::All, Direction::Both),
            Break(B, BrokenLink(link, Direction::Both)),
            Run(command),
        ]));
    }
}

#[test]
fn acknowledged_records_survive_a_power_loss_only_if_synced() {
    let plan = Plan::script([Run(Failover), PowerLoss(B, Nodes::All, Unsynced::Lost)]);
    check_needs_safe_config(plan, "log.ack.durability=page-cache");
}

#[test]
fn acknowledged_records_survive_an_election_only_if_clean() {
    let plan = Plan {
        shapes: [Shape::SeparateController, Shape::Single],
        steps: vec![
            Break(A, StalledFollower),
            Write,
            Crash(A, Nodes::Others, 6_000),
        ],
        ..Plan::script([])
    };
    check_needs_safe_config(plan, "unclean.leader.election.enable=true");
}

/// Seed 2n kills the command at its request n, and seed 2n + 1 loses that response.
#[test]
fn a_failback_resumes_after_any_request() {
    /// A default run takes a sample.
    const STRIDE: usize = 41;
    let plan = |interruption, request| Plan {
        shapes: [Shape::Single; 2],
        ..Plan::script([
            Disconnect(Nodes::All, Nodes::All, Direction::Both),
            Write,
            Run(Failover),
            Commit,
            Write,
            Interrupt(interruption, request),
            Run(FailbackAndResume),
        ])
    };
    let steps = check(&plan(Interruption::Kill, usize::MAX));
    let result = steps
        .lines()
        .find(|line| line.contains("FailbackAndResume exits"));
    let requests: u64 = result.unwrap().rsplit(' ').nth(1).unwrap().parse().unwrap();
    println!("the failback sends {requests} requests");
    run_selected((0..2 * requests).step_by(STRIDE), |seed, dir| {
        let interruption = [Interruption::Kill, Interruption::LoseResponse][seed as usize % 2];
        child::incident(&plan(interruption, seed as usize / 2), dir)
    });
}

//! Scripted incidents. Each step checks its claims, as in a generated one.

use tarn_model::Side::{A, B};
use tarn_model::incident::Command::*;
use tarn_model::incident::Partial::*;
use tarn_model::incident::Step::*;
use tarn_model::incident::{Claim, Direction, Interruption, Nodes, Plan, Shape, Step, Unsynced};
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

/// One of the three brokers is the active controller when it stops.
#[test]
fn a_broker_exits_only_after_the_others_have_applied_its_shutdown() {
    check(&Plan {
        shapes: [Shape::Single, Shape::Combined],
        ..Plan::script([CatchUp, RollingRestart(B)])
    });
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
fn a_deposed_leader_that_alone_is_reachable_makes_no_loss_exact() {
    check(&Plan {
        partitions: 1,
        ..Plan::script([
            CatchUp,
            Break(A, DeposedLeader),
            Disconnect(Nodes::Others, Nodes::All, Direction::Both),
            Write,
            WaitMs(40_000),
            FailOverBlind,
        ])
    });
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

/// The runs are equal until the fault, so each leader is the half-connected broker in one of them.
/// Every partition has records that its followers lack, so the failover needs a takeover. Each must
/// then accept `acks=all` writes before the links are restored.
#[test]
fn a_consistent_failover_survives_any_half_connected_broker() {
    let mut steps = String::new();
    for broker in 0..3 {
        steps += &check(&Plan {
            shapes: [Shape::Single, Shape::Combined],
            ..Plan::script([
                Transact,
                CatchUp,
                WaitMs(2_000),
                Break(B, HalfConnected(broker)),
                Write,
                WaitMs(500),
                Disconnect(Nodes::All, Nodes::All, Direction::Both),
                Run(ConsistentFailover),
            ])
        });
    }
    for topic in ["t", "__mirror_checkpoints", "__mirror_state"] {
        let note = format!("the half-connected broker leads {topic}-0");
        assert!(steps.contains(&note), "{steps}");
    }
}

#[test]
fn a_live_leader_keeps_the_records_that_it_alone_has_acknowledged() {
    check(&Plan {
        shapes: [Shape::Single, Shape::Combined],
        ..Plan::script([
            Run(Failover),
            Break(B, HalfConnected(0)),
            WriteWithOneAck(30),
        ])
    });
}

/// In a mirror topic, a follower would replace that leader before it has saved those records.
#[test]
fn a_topic_is_not_mirrored_again_while_only_its_leader_has_some_records() {
    check(&Plan {
        shapes: [Shape::Single, Shape::SeparateController],
        ..Plan::script([
            Run(Failover),
            Break(B, HalfConnected(0)),
            WriteWithOneAck(2),
            DistanceMs(200),
            RejectAdd,
            Heal,
        ])
    });
}

/// The reassignment raises the leader epoch while the high watermark is on its way to a follower.
/// The runs are equal until the fault, so the slow link begins at the leader in one of them.
#[test]
fn followers_learn_the_high_watermark_of_a_quiet_partition() {
    for broker in 0..3 {
        check(&Plan {
            shapes: [Shape::Single, Shape::SeparateController],
            partitions: 1,
            ..Plan::script([
                Run(Failover),
                Break(B, SlowLink(broker, Direction::Forward)),
                WriteToLeader,
                WaitMs(450),
                DropReplica,
            ])
        });
    }
}

#[test]
fn the_standby_listener_follows_two_failovers() {
    check(&Plan::script([
        Run(Drill),
        Run(Restore),
        Run(Pause),
        Break(B, DeposedLeader),
        Run(Failover),
        Crash(B, Nodes::All, 0),
        Heal,
        StopBeforeTruncation,
        Crash(B, Nodes::All, 0),
        Heal,
        Run(Failback),
        Run(Promote),
        Run(Delete),
    ]));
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

#[test]
fn a_failback_resumes_after_any_request() {
    let plan = |interruption, request| Plan {
        shapes: [Shape::Single; 2],
        ..Plan::script([
            Disconnect(Nodes::All, Nodes::All, Direction::Both),
            Write,
            Run(Failover),
            Commit,
            Write,
            Interrupt(interruption, request),
            Run(Failback),
        ])
    };
    interrupt_failback(41, plan);
}

/// A failback whose lanes open more connections if they have several partitions.
fn distant_failback(partitions: usize, records: usize, steps: &[Step]) -> Plan {
    let setup = [Run(Failover), Fill(records), Commit, DistantCommands];
    Plan {
        shapes: [Shape::Single; 2],
        partitions,
        ..Plan::script([&setup, steps].concat())
    }
}

#[test]
fn a_failback_over_many_connections_resumes_after_any_request() {
    interrupt_failback(151, |interruption, request| {
        distant_failback(12, 110, &[Interrupt(interruption, request), Run(Failback)])
    });
}

/// On six connections, each further partition of a lane would add about a second.
#[test]
fn a_distant_failback_copies_its_partitions_in_parallel() {
    let [few, many] = [6, 42].map(|partitions| {
        let steps = check(&distant_failback(partitions, 500, &[Run(Failback)]));
        let time_of = |text: &str| -> f64 {
            let line = steps.lines().find(|line| line.contains(text)).unwrap();
            line.split_once('s').unwrap().0.trim().parse().unwrap()
        };
        time_of("Failback exits with 0") - time_of("Run(Failback)")
    });
    println!("{few} s and {many} s");
    assert!(many < few + 3.0);
}

/// Seed 2n kills the command at its request n, and seed 2n + 1 loses that response. A default run
/// takes one seed in `stride`.
fn interrupt_failback(stride: usize, plan: impl Fn(Interruption, usize) -> Plan + Sync) {
    let steps = check(&plan(Interruption::Kill, usize::MAX));
    let result = steps.lines().find(|line| line.contains("Failback exits"));
    let requests: u64 = result.unwrap().rsplit(' ').nth(1).unwrap().parse().unwrap();
    println!("the failback sends {requests} requests");
    run_selected((0..2 * requests).step_by(stride), |seed, dir| {
        let interruption = [Interruption::Kill, Interruption::LoseResponse][seed as usize % 2];
        child::incident(&plan(interruption, seed as usize / 2), dir)
    });
}

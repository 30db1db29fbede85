//! The targets for what a standby costs every day: its source, its link and its own nodes.

use super::measure::*;
use super::{Bound, Case, Goal, PARTITION_CASES, STANDBY_CASES, UNEVEN_CASES, case, goal};

pub(super) fn goals() -> Vec<Goal> {
    let mut goals = cpu_goals();
    goals.extend(link_goals());
    goals.push(partitions_goal());
    let worst = limit("worst", GROWTH, [15.0, 12.0]);
    goals.push(goal("Z3", "Commands at ten times the size", vec![worst]));
    goals
}

/// At most this share of the other side's figure.
fn share(share: f64) -> Bound {
    Bound::ratio(share.recip())
}

fn limit(name: &'static str, measure: &'static str, limits: [f64; 2]) -> Case {
    let [target, stretch] = limits.map(Bound::absolute);
    case(name, measure, target, stretch)
}

fn cpu_goals() -> Vec<Goal> {
    let thousand = STANDBY_CASES[1];
    let added = |name| case(name, SOURCE_ADDED_S_PER_GB, share(0.5), share(0.25));
    let cpu = |name, target| vec![case(name, PROCESSOR_S_PER_GB, share(target), share(0.5))];
    let instructions = limit("", INSTRUCTIONS, [50_000.0, 45_000.0]);
    let lag = |measure| case(thousand, measure, share(1.0), share(0.5));
    let mut production = Vec::from(STANDBY_CASES.map(added));
    production.extend([lag(P50_MS), lag(P99_MS)]);
    production.extend(cpu(thousand, 0.6));
    vec![
        goal("H1", "Production against MirrorMaker 2", production),
        goal(
            "S4",
            "One node against the previous release",
            cpu(thousand, 0.6),
        ),
        goal(
            "S5",
            "Three replicas against the previous release",
            cpu(thousand, 0.65),
        ),
        goal(
            "K6",
            "Slow clients against the previous release",
            cpu("", 0.7),
        ),
        goal(
            "I1",
            "A mirrored append over three replicas",
            vec![instructions],
        ),
    ]
}

fn link_goals() -> Vec<Goal> {
    let sent = |name| limit(name, SENT_PER_BYTE, [1.2, 1.1]);
    let mut traffic = Vec::from_iter(UNEVEN_CASES.into_iter().flatten().map(sent));
    traffic.extend([
        sent("week"),
        limit("beside a catch-up", LONGEST_LAG_S, [2.0, 1.0]),
        limit("beside a verification", LONGEST_LAG_S, [2.0, 1.0]),
        limit("first point", SECONDS, [5.0, 3.0]),
    ]);
    let failback = limit("failback near Kafka", PERCENT_OF_CONTROL, [25.0, 95.0]);
    let stored = limit("1 uneven partition", PERCENT_OF_LINK, [90.0, 95.0]);
    vec![
        goal("W2", "Traffic from a distant source", traffic),
        goal("W3", "A failback that runs near Kafka", vec![failback]),
        goal("X9", "Uneven batches on a limited link", vec![stored]),
    ]
}

fn partitions_goal() -> Goal {
    let large = PARTITION_CASES[1];
    let cases = vec![
        limit(large, PERCENT_OF_A_CORE, [5.0, 2.5]),
        limit(large, COMMIT_AGE_S, [2.0, 1.0]),
        limit(large, LONGEST_LAG_S, [1.0, 0.5]),
        limit(RESTART_PROCESSOR_S, GROWTH, [12.0, 10.0]),
        limit(FAILOVER_PROCESSOR_S, GROWTH, [12.0, 10.0]),
    ];
    goal("Z2", "Three replicas of many partitions", cases)
}

//! The targets for what a standby costs every day: its source, its link and its own nodes.

use super::measure::*;
use super::{
    Bound, Case, FAR_STANDBY_CASE, Goal, PARTITION_CASES, STANDBY_CASES, UNEVEN_CASES, case, goal,
};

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
    let at_most = |name, measure, most| case(name, measure, share(most), share(most / 2.0));
    let lag = |name| [P50_MS, P99_MS].map(|measure| at_most(name, measure, 1.0));
    let standby = |cpu_share| {
        let costs = |name| {
            let cpu = at_most(name, PROCESSOR_S_PER_GB, cpu_share);
            [cpu, at_most(name, SOURCE_ADDED_S_PER_GB, 0.5)]
        };
        [STANDBY_CASES.map(costs), STANDBY_CASES.map(lag)]
            .concat()
            .concat()
    };
    let distant = [STANDBY_CASES[1], FAR_STANDBY_CASE].map(lag).concat();
    let instructions = limit("", INSTRUCTIONS, [50_000.0, 45_000.0]);
    vec![
        goal("H1", "A standby of one replica", standby(0.25)),
        goal("H3", "A standby of three replicas", standby(0.5)),
        goal("S1", "A distant standby", distant),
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

    vec![
        goal("W2", "Traffic from a distant source", traffic),
        goal("W3", "A failback that runs near Kafka", vec![failback]),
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

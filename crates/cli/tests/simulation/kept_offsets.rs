//! A failback that keeps offsets is interrupted in every way, at each of its requests.

use tarn_model::incident::Arrival::{AfterRetry, BeforeRetry};
use tarn_model::incident::Command::*;
use tarn_model::incident::Interruption::*;
use tarn_model::incident::Step::*;
use tarn_model::incident::{Direction, Interruption, Nodes, Plan, Shape, Step};

use crate::{child, run_selected, steps_of};

const WRITE_TXN_MARKERS: i16 = 27;
const INTERRUPTIONS: [Interruption; 7] = [
    Kill,
    LoseResponse,
    Delay(BeforeRetry),
    Delay(AfterRetry),
    KillAndDelay(BeforeRetry),
    KillAndDelay(AfterRetry),
    IsolateBroker,
];
const LOSE_TAIL: [Step; 3] = [
    Disconnect(Nodes::All, Nodes::All, Direction::Both),
    Write,
    Run(Failover),
];

/// Runs `before`, leaves holes in Tarn's log and at its end, fails back, and runs `after`.
struct Script<'a> {
    partitions: usize,
    before: &'a [Step],
    after: &'a [Step],
}

impl Script<'_> {
    fn plan(&self, interruption: Interruption, request: usize) -> Plan {
        let failback = [
            Transact,
            Write,
            Commit,
            Transact,
            Interrupt(interruption, request),
            Run(FailbackKeepingOffsets),
        ];
        let source = match interruption {
            IsolateBroker => Shape::Combined,
            _ => Shape::Single,
        };
        Plan {
            shapes: [source, Shape::Single],
            partitions: self.partitions,
            ..Plan::script([self.before, &failback, self.after].concat())
        }
    }

    /// A seed selects the request and the interruption. Higher seeds repeat them with other
    /// schedules. A default run takes one seed in `stride`.
    fn interrupt(&self, stride: usize) {
        let steps = steps_of(|dir| child::incident(&self.plan(IsolateBroker, usize::MAX), dir));
        let (_, result) = steps
            .split_once("FailbackKeepingOffsets exits with 0 after ")
            .unwrap();
        let requests: usize = result.split_once(' ').unwrap().0.parse().unwrap();
        let cases = requests * INTERRUPTIONS.len();
        println!("{requests} requests give {cases} cases");
        run_selected((0..cases as u64).step_by(stride), |seed, dir| {
            let case = seed as usize % cases;
            let interruption = INTERRUPTIONS[case % INTERRUPTIONS.len()];
            let mut plan = self.plan(interruption, case / INTERRUPTIONS.len());
            plan.seed = seed / cases as u64;
            child::incident(&plan, dir)
        });
    }
}

#[test]
fn no_lost_or_late_marker_moves_a_record() {
    let setup = [Run(SetOffsetGap), CountOnly(WRITE_TXN_MARKERS)];
    let script = Script {
        partitions: 1,
        before: &[&setup[..], &LOSE_TAIL].concat(),
        after: &[ExpectEqualOffsets],
    };
    script.interrupt(4);
}

#[test]
fn offsets_are_equal_after_a_switchover() {
    let script = Script {
        partitions: 2,
        before: &[Run(Promote)],
        after: &[ExpectEqualOffsets],
    };
    script.interrupt(1_201);
}

#[test]
#[ignore = "a long form"]
fn higher_offsets_are_reported_after_a_failover_without_a_gap() {
    let script = Script {
        partitions: 2,
        before: &LOSE_TAIL,
        after: &[],
    };
    script.interrupt(31);
}

#[test]
fn a_second_round_trip_keeps_its_offsets_too() {
    let trip = [
        Transact,
        Write,
        Commit,
        Transact,
        Run(FailbackKeepingOffsets),
        ExpectEqualOffsets,
        Run(Verify),
        Commit,
        WaitMs(10_000),
    ];
    let steps = [
        &[Run(Promote)][..],
        &trip,
        &[Run(ConsistentFailover)],
        &trip,
    ];
    let plan = Plan::script(steps.concat());
    steps_of(|dir| child::incident(&plan, dir));
}

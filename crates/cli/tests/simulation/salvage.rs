//! Salvages after failovers.

use tarn_model::incident::{Command, Plan, Shape, Step};

use crate::{child, run_selected, steps_of};

#[test]
fn a_salvage_returns_exactly_the_lost_records() {
    run_selected(0..4, |seed, dir| {
        let plan = Plan {
            seed,
            shapes: [
                Shape::Combined,
                [Shape::Combined, Shape::Single][seed as usize % 2],
            ],
            is_distant: seed % 3 == 2,
            ..Plan::script([Step::Transact, Step::Salvage])
        };
        child::incident(&plan, dir)
    });
}

#[test]
fn a_salvage_includes_the_lost_records_of_an_earlier_failback() {
    let plan = Plan {
        configs: vec!["mirror.fetch.response.max.bytes=600".into()],
        ..with_empty_mirror(Step::SalvageAfterFailback)
    };
    steps_of(|dir| child::incident(&plan, dir));
}

#[test]
fn salvaged_records_stay_a_notice_until_they_are_exported_or_deleted() {
    let plan = with_empty_mirror(Step::SalvageNotice);
    steps_of(|dir| child::incident(&plan, dir));
}

fn with_empty_mirror(step: Step) -> Plan {
    Plan {
        shapes: [Shape::Single; 2],
        steps: vec![Step::Run(Command::Create), step],
        ..Plan::script([])
    }
}

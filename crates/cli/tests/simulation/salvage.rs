//! Salvages after failovers in the middle of random writes.

use tarn_model::incident::{Plan, Shape, Step};

use crate::{child, run_selected};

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

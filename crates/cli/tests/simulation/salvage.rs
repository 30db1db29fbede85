//! Salvages after failovers in the middle of random writes.

use std::ops::Range;

use tarn_model::incident::{Plan, Shape, Step};

use crate::{child, run_selected};

#[test]
fn a_salvage_returns_exactly_the_lost_records() {
    run_after_loss(Step::Salvage, 0..4);
}

#[test]
fn an_interrupted_failback_deletes_exactly_the_lost_records() {
    // These two interrupt an OffsetCommit and the DeleteRecords.
    run_after_loss(Step::DeleteLost, 2..4);
}

fn run_after_loss(step: Step, seeds: Range<u64>) {
    run_selected(seeds, |seed, dir| {
        let plan = Plan {
            seed,
            shapes: [
                Shape::Combined,
                [Shape::Combined, Shape::Single][seed as usize % 2],
            ],
            is_distant: seed % 3 == 2,
            ..Plan::script([Step::Transact, step])
        };
        child::incident(&plan, dir)
    });
}

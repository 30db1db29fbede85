//! A failback is killed while it reconciles a table.

use tarn_model::incident::{AfterKill, Command, Plan, Shape, Step};

use crate::{child, steps_of};

#[test]
fn a_killed_reconciliation_is_finished_by_the_next_run() {
    kill_reconciliation(AfterKill::NoWrite);
}

#[test]
fn a_value_written_after_a_killed_reconciliation_stays() {
    kill_reconciliation(AfterKill::WriteToDifferingTable);
}

#[test]
fn a_value_written_to_an_equal_table_after_a_killed_reconciliation_stays() {
    kill_reconciliation(AfterKill::WriteToEqualTable);
}

#[test]
fn a_value_written_after_a_killed_reconciliation_stays_without_checkpoints() {
    kill_reconciliation(AfterKill::WriteWithoutCheckpoints);
}

fn kill_reconciliation(after_kill: AfterKill) {
    let plan = Plan {
        shapes: [Shape::Single; 2],
        steps: vec![
            Step::Run(Command::Create),
            Step::KillReconciliation(after_kill),
        ],
        ..Plan::script([])
    };
    steps_of(|dir| child::incident(&plan, dir));
}

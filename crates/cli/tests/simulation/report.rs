//! The report of a mirror after outages, months, a deletion and an upgrade.

use std::path::Path;
use std::process::Command;

use tarn_model::incident::Shape::{Combined, Single};
use tarn_model::incident::{Audit, Plan, Shape, Step};

use crate::{child, run_selected, steps_of};

const LEVEL_4_DATA: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/releases/2c6efc13/destination.tar.gz"
);

/// Gives `dir` the directory `data` of a node at format level 4.
fn unpack_level_4_data(dir: &Path) {
    let unpacked = Command::new("tar")
        .args(["-xzf", LEVEL_4_DATA])
        .current_dir(dir)
        .status();
    assert!(unpacked.unwrap().success());
}

fn check(audit: Audit, shapes: [Shape; 2]) {
    run_selected(0..1, |seed, dir| {
        let plan = Plan {
            seed,
            shapes,
            configs: vec!["log.retention.check.interval.ms=10000".into()],
            ..Plan::script([Step::Audit(audit)])
        };
        child::incident(&plan, dir)
    });
}

#[test]
fn outages_of_the_source_and_of_any_nodes_never_count_as_met() {
    check(Audit::Outages, [Single, Combined]);
}

#[test]
fn a_source_that_holds_records_back_has_an_unknown_rpo() {
    check(Audit::StalledSource, [Combined, Single]);
}

#[test]
fn the_worst_rpo_is_kept_for_90_days_and_is_then_unknown() {
    check(Audit::Months, [Single; 2]);
}

#[test]
fn a_new_mirror_inherits_nothing_from_one_with_its_name() {
    check(Audit::Recreation, [Single; 2]);
}

#[test]
fn the_time_before_an_upgrade_is_unknown() {
    let plan = Plan {
        shapes: [Single; 2],
        steps: vec![Step::Write, Step::Audit(Audit::Upgrade)],
        ..Plan::script([])
    };
    steps_of(|dir| {
        unpack_level_4_data(dir);
        child::incident(&plan, dir)
    });
}

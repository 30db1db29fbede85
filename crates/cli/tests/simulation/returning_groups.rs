//! Groups return shortly before their offsets would expire, or after they have read late records.

use tarn_model::incident::{Command, Plan, Shape, Step};

use crate::{child, judge_script, steps_of};

#[test]
fn offsets_return_despite_unrelated_pending_commits_and_outlast_their_former_deadline() {
    let plan = Plan {
        shapes: [Shape::Single; 2],
        configs: vec!["offsets.retention.check.interval.ms=1000".into()],
        steps: vec![Step::Run(Command::Create), Step::ReturnGroups],
        ..Plan::script([])
    };
    steps_of(|dir| child::incident(&plan, dir));
}

/// A release makes the destination writable after the move of the groups, as 0.5.0 left it.
/// The source gets a mirrored record, a copied one, its own at offset 2, and the late one. The
/// group has read everything on the destination.
const LATE_READER: &str = "
run create m --config-file mirror.properties
A write t 0
A commit 1
run add m t
settle
run failover m --all --consistent=false --yes
B write t 0
kill-at-move failback m --all --yes
run failback m --all --release --yes
A write t 0
B write t 0
B commit 100
print failback m --all --full --yes
";

#[test]
fn resuming_moves_no_group_over_a_record_that_the_source_has_accepted_since_the_failback() {
    judge_script(LATE_READER, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 0"), "{text}");
        assert!(text.contains("so it can repeat late records"), "{text}");
        assert!(!text.contains("without having read them"), "{text}");
        let stays_before = |line: &str| {
            let columns = line.split_whitespace().skip(1).take(4);
            columns.eq(["t", "0", "100", "2"])
        };
        assert!(text.lines().any(stays_before), "{text}");
    });
}

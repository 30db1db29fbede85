//! A table returns only if its result will be right, and an undo says what it cannot return.

use serde_json::Value;
use tarn_model::incident::Printed;

use crate::judge_script;

const CREATE: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0 --set mirror.archive.retention.ms=600000";
const FREQUENT_POINTS: &str = "--set mirror.archive.point.interval.ms=1000";
/// The table has the records 1 and 2.
const TABLE: &str = "A set-policy t compact,delete
    A write t 0
    A write t 1
    run add m t
    settle
    mark
    settle";

#[track_caller]
fn assert_ends(printed: &Printed, code: i32, words: &[&str]) {
    let text = &printed.text;
    assert!(text.starts_with(&format!("exit code {code}")), "{text}");
    for part in words {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

fn report(printed: &Printed) -> Value {
    let mut output: Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"].take()
}

/// The successor of the table has one partition, and a newer value of the key 0 in it. The original
/// has that key in its second partition.
#[test]
fn a_table_returns_to_other_partitions_only_by_force() {
    let script = format!(
        "{CREATE} {FREQUENT_POINTS}
        A delete t
        A create-table t
        A grow 2
        A write-to-partition 1
        run add m t
        settle
        settle
        A delete t
        A create t
        await deletion
        print undo m t --dry-run
        A write t 0
        print undo m t --dry-run
        print-json undo m t --yes
        A expect-compaction resumed
        A grow 3
        A delete-records 1
        print undo m t --dry-run
        print-json undo m t --force --yes"
    );
    judge_script(&script, |printed| {
        let [empty, fewer, run, more, forced] = printed else {
            panic!("{printed:?}");
        };
        assert_ends(empty, 0, &["grow it to 2 partitions"]);
        for rejected in [fewer, run, more] {
            let remedies = ["other partitions", "mirror restore m t --since", "--force"];
            assert_ends(rejected, 1, &remedies);
            assert!(!rejected.text.contains("elete the"), "{}", rejected.text);
        }
        assert_ends(forced, 0, &["a key can be in two partitions"]);
        assert_eq!(report(forced)["partitions"][1]["records"], 1);
    });
}

/// The points are a minute apart, so none from before the deletion has the last value of the key 0.
#[test]
fn the_remedy_for_a_rejected_table_has_its_last_values() {
    let script = format!(
        "{CREATE}
        A set-policy t compact
        A write t 0
        run add m t
        settle
        A write t 0
        A write t 1
        B expect-values 0=2 1=3
        A delete t
        A create t
        A grow 2
        await deletion
        print undo m t --dry-run
        B follow-restore undo m t --dry-run
        B expect-distinct restore.t 3
        run accept m t --yes
        await healthy"
    );
    judge_script(&script, |printed| {
        assert_ends(&printed[0], 1, &["other partitions", "tarn mirror accept"]);
    });
}

/// Each `settle` takes 15 seconds, and the table keeps a tombstone for 50.
#[test]
fn a_table_whose_tombstones_may_have_expired_returns_only_by_force() {
    const RECREATION: &str = "A delete t\nA create-table t\nawait deletion";
    const RESTART: &str = "kill B1\nstart B1";
    for (mistake, later) in [
        ("A delete-records 2\nsettle", ""),
        ("run pause m t\nA delete-records 2\nsettle", ""),
        (RECREATION, ""),
        (RECREATION, RESTART),
    ] {
        let script = format!(
            "{CREATE} {FREQUENT_POINTS}
            {TABLE}
            {mistake}
            A limit-tombstone-age 50000
            A write t 0
            print undo m t --dry-run
            settle
            settle
            {later}
            settle
            print undo m t --dry-run
            print-json undo m t --yes
            A expect-values 0=3
            run undo m t --force --yes
            A expect-values 0=3 1=2"
        );
        judge_script(&script, |printed| {
            let [early, preview, run] = printed else {
                panic!("{printed:?}");
            };
            assert_ends(early, 0, &[]);
            for rejected in [preview, run] {
                assert_ends(rejected, 1, &["delete.retention.ms", "--force"]);
            }
        });
    }
}

#[test]
fn a_table_that_has_had_no_record_since_its_loss_returns_at_any_time() {
    let script = format!(
        "{CREATE}
        {TABLE}
        A delete t
        A create-table t
        A limit-tombstone-age 1
        await deletion
        run undo m t --yes
        A expect-values 0=1 1=2"
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

#[test]
fn no_option_lets_a_table_return_under_an_open_transaction() {
    for (mistake, undo) in [
        ("A delete-records 2", "undo m t"),
        ("A delete t\nA create t", "undo m t"),
    ] {
        let script = format!(
            "{CREATE} {FREQUENT_POINTS}
            {TABLE}
            {mistake}
            settle
            A begin-long-transaction
            print {undo} --dry-run
            print-json {undo} --force --accept-repeats --yes
            A expect-compaction resumed
            A abort-long-transaction
            settle
            A leave-open t
            print-json {undo} --yes
            settle
            run {undo} --yes
            A expect-values 0=1 1=2"
        );
        judge_script(&script, |printed| {
            assert_eq!(printed.len(), 3);
            for rejected in printed {
                assert_ends(rejected, 1, &["t-0", "Stop its producer"]);
            }
        });
    }
}

/// The group `g` has an offset only in the partition 0. The partition 1 gets a newer record.
#[test]
fn a_group_gets_no_old_record_after_a_newer_one_in_a_partition_without_its_offset() {
    let script = format!(
        "{CREATE} {FREQUENT_POINTS}
        A grow 2
        A write-to-partition 1
        A commit 0
        run add m t
        settle
        settle
        A delete t
        A create t
        A grow 2
        A write-to-partition 1
        await deletion
        print undo m t --dry-run
        run undo m t --accept-repeats --dry-run"
    );
    judge_script(&script, |printed| {
        assert_ends(&printed[0], 1, &["g gets up to 1 record of t"]);
    });
}

#[test]
fn a_log_returns_under_a_long_transaction() {
    let script = format!(
        "{CREATE}
        A write t 0
        run add m t
        settle
        A delete t
        A create t
        await deletion
        A begin-long-transaction
        print undo m t --dry-run"
    );
    judge_script(&script, |printed| assert_ends(&printed[0], 0, &[]));
}

#[test]
fn a_log_that_has_gained_compact_is_reported_and_a_corrected_table_is_not() {
    let script = format!(
        "{CREATE} {FREQUENT_POINTS}
        A create-table other
        A write t 0
        A write t 0
        run add m t other
        settle
        settle
        A set-policy t compact
        A set-policy other delete
        settle
        A set-policy t delete
        A set-policy other compact
        settle
        print status m
        print undo m t --since 5m --dry-run"
    );
    judge_script(&script, |printed| {
        let notice = "Topic t: its cleanup.policy has gained compact";
        assert_ends(&printed[0], 0, &[notice, "tarn mirror restore m t --to 2"]);
        let status = &printed[0].text;
        assert!(!status.contains("restore m other"), "{status}");
        assert_ends(&printed[1], 0, &["that compaction has removed"]);
    });
}

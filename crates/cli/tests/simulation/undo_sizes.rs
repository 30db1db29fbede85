//! The size check of an undo rejects no undo that displaces nothing.

use tarn_model::incident::Printed;

use crate::judge_script;

const CREATE: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0 --set mirror.check.interval.ms=0";

#[track_caller]
fn assert_exits(printed: &Printed, code: i32, words: &str) {
    let text = &printed.text;
    assert!(text.starts_with(&format!("exit code {code}")), "{text}");
    assert!(text.contains(words), "{text}");
}

/// Twenty batches of about 1,080 bytes return one by one, and the undo is killed after most of
/// them. Then a producer writes, and the limit has room for only about twelve batches.
fn resumed_log(before_undo: &str) -> String {
    let records = "A write-padded t 1000\n".repeat(20);
    format!(
        "{CREATE}
        {records}
        A limit-batch t 1500
        run add m t
        settle
        A delete t
        A create t
        A limit-batch t 1500
        settle{before_undo}
        kill-at-produce 15 undo m t --yes
        settle
        A write t 1
        A limit-size t 13000
        settle
        print undo m t --accept-removal --dry-run"
    )
}

#[test]
fn returned_records_need_room_only_behind_a_newer_record() {
    judge_script(&resumed_log(""), |printed| {
        assert_exits(&printed[0], 0, "");
        let text = &printed[0].text;
        assert!(!text.contains("a partition needs about"), "{text}");
    });
    judge_script(&resumed_log("\nA write t 0"), |printed| {
        assert_exits(&printed[0], 0, "up to 2 newer records");
    });
}

#[test]
fn a_table_needs_room_for_one_value_of_each_key() {
    let versions = "A write t 0\n".repeat(30);
    let script = format!(
        "{CREATE}
        A set-policy t compact,delete
        A limit-size t 1000
        {versions}
        run add m t
        settle
        A delete t
        A create t
        A set-policy t compact,delete
        A limit-size t 1000
        settle
        A write t 1
        print undo m t --yes"
    );
    judge_script(&script, |printed| assert_exits(&printed[0], 0, ""));
}

/// The table comes from the archive, so only the run can measure its last values.
#[test]
fn an_archived_table_needs_room_for_its_last_values_before_the_first_change() {
    let versions = "A write t 99\n".repeat(30);
    for (newer_bytes, code, words) in [(10, 0, "fit its retention.bytes"), (900, 1, "displace")] {
        let script = format!(
            "{CREATE}
            A set-policy t compact,delete
            {versions}
            A limit-size t 1000
            run add m t
            settle
            A delete-records 30
            await deletion
            A write-padded t {newer_bytes}
            print-json undo m t --since 5m --yes
            A expect-compaction resumed
            A expect-distinct t {}
            print undo m t --abandon --dry-run",
            2 - code
        );
        judge_script(&script, |printed| {
            assert_exits(&printed[0], code, words);
            assert_exits(&printed[1], 0, "No unfinished undo");
        });
    }
}

#[test]
fn no_advice_sets_a_limit_that_would_delete_the_returned_records_again() {
    for (policy, limit, advice) in [
        ("delete", 9_000, "--set retention.bytes=9000"),
        ("delete", -1, "--set retention.bytes=-1"),
        ("compact,delete", 1_500, "To set it back once compaction"),
    ] {
        let script = format!(
            "{CREATE}
            A set-policy t {policy}
            A limit-size t {limit}
            A write-padded t 1000
            run add m t
            settle
            A delete t
            A create t
            A set-policy t {policy}
            A limit-size t 1500
            settle
            A write-padded t 1000
            print undo m t --dry-run"
        );
        judge_script(&script, |printed| {
            assert_exits(&printed[0], 1, advice);
            let text = &printed[0].text;
            assert!(!text.contains("once the records are read"), "{text}");
        });
    }
}

//! An undo makes no synced group read a record twice or late without consent, and other tenants of
//! the source do not hinder it.
//! `tests/diagnoses/scripts.txt` and `tests/model/src/incident/consumers.rs` describe the lines.

use serde_json::{Value, json};
use tarn_model::incident::Printed;

use crate::judge_script;

/// The source loses offsets 0 to 3. Offsets 4 and 5 are newer records of two of their keys, and a
/// transaction has offsets 6 and 7. The group `current` has read every record, but not the marker.
const REPLAY: &str = "
run create m --config-file mirror.properties
run config m --set mirror.groups.exclude=unsynced --yes
A write t 1
A write t 2
A write t 3
A write t 4
A consumer commit behind t 3
A consumer commit unsynced t 3
A consumer commit current t 4
A consumer commit g t 4
run add m t
settle
B consumer expect behind t 3
B consumer expect current t 4
B consumer expect g t 4
run pause m t
settle
A write t 1
A write t 2
A transact t
settle
A delete-records 4
A consumer commit current t 7
A consumer commit g t 8
A consumer join
print undo m t --force --accept-removal --dry-run
print-json undo m t --yes
A expect-distinct t 3
print undo m t --accept-repeats --full --dry-run
print-json undo m t --accept-repeats --full --yes
A consumer expect current t 12
A consumer expect behind t 4
A consumer expect g t 8
A consumer expect unsynced t 3
";

fn report_of(printed: &Printed) -> Value {
    assert!(printed.text.starts_with("exit code 0"), "{}", printed.text);
    let mut output: Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"].take()
}

fn bounds(group: &str, repeats: i64, skips: Option<i64>) -> Value {
    json!({"group": group, "topic": "t", "repeats": repeats, "skips": skips, "skipsIfStarted": 0})
}

#[track_caller]
fn assert_rejected(printed: &Printed, words: &[&str]) {
    let text = &printed.text;
    assert!(text.starts_with("exit code 1"), "{text}");
    let ways = [
        "Stop the producers",
        "tarn mirror restore m t --since",
        "--accept-repeats",
    ];
    for part in words.iter().chain(&ways) {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn only_its_own_option_lets_an_undo_repeat_records_and_it_moves_the_groups_that_it_can() {
    judge_script(REPLAY, |printed| {
        let [forced, rejected, preview, run] = printed else {
            panic!("{printed:?}");
        };
        for output in [forced, rejected] {
            let findings = [
                "behind would read up to 3 records of t again",
                "behind gets up to 1 record of t even if it is stopped",
                "g would read up to 4 records of t again",
            ];
            assert_rejected(output, &findings);
            for unharmed in ["current ", "unsynced "] {
                assert!(!output.text.contains(unharmed), "{}", output.text);
            }
        }
        let groups = [
            bounds("behind", 3, Some(0)),
            bounds("current", 4, Some(0)),
            bounds("g", 4, Some(0)),
        ];
        for output in [preview, run] {
            assert_eq!(report_of(output)["plan"]["groups"], json!(groups));
        }
        let (_, before_the_change) = run.text.split_once("standard error:\n").unwrap();
        for text in [preview.text.as_str(), before_the_change] {
            for words in [
                "Group g in t: can repeat up to 4 records.",
                "Not checked: consumers without a synced offset",
                "a consumer can end with the older value",
            ] {
                assert!(text.contains(words), "{words} is not in {text}");
            }
        }
        let start = "To start: tarn mirror undo m t --accept-repeats --full -b ";
        assert!(preview.text.contains(start), "{}", preview.text);
        let command = report_of(preview)["plan"]["command"].to_string();
        assert!(
            command.contains("tarn mirror undo m t --accept-repeats --full --json"),
            "{command}"
        );
        let result = report_of(run);
        assert_eq!(result["plan"]["command"], Value::Null);
        let effects = result["groups"].as_array().unwrap().iter();
        let repeats = Vec::from_iter(effects.map(|effect| effect["readAgainMax"].clone()));
        assert_eq!(repeats, [3, 0, 4]);
    });
}

const ARCHIVED: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0 --set mirror.archive.retention.ms=600000 \
    --set mirror.archive.point.interval.ms=1000";

/// The group `sink` has read four records, which are then deleted. Two keys get new values.
const SINK: &str = "
A write t 0
A write t 1
A write t 2
A write t 3
A consumer commit sink t 4
run add m t
settle
B consumer expect sink t 4
settle
A delete-records 4
A write t 0
A write t 1
settle
";

#[test]
fn an_undo_is_rejected_until_a_sink_has_read_to_the_end_and_then_repeats_nothing() {
    let steps = "print undo m t --dry-run
        print-json undo m t --yes
        A expect-distinct t 2
        A consumer expect sink t 4
        A consumer commit sink t 6
        print-json undo m t --yes
        A expect-distinct t 6
        A consumer expect sink t 10
        await healthy";
    judge_script(&format!("{ARCHIVED}{SINK}{steps}"), |printed| {
        for rejected in &printed[..2] {
            assert_rejected(rejected, &["sink would read up to 4 records of t again"]);
            assert!(!rejected.text.contains("even if"), "{}", rejected.text);
        }
        assert_eq!(report_of(&printed[2])["plan"]["groups"], json!([]));
    });
}

/// The group has read so many of four deleted records, and has stopped or has read a newer one.
#[test]
fn a_group_gets_its_unread_records_only_if_no_newer_one_precedes_them() {
    for (read, later, expected) in [
        (1, "", Some(5)),
        (0, "", Some(4)),
        (1, "A write t 0", None),
        (0, "A write t 0", None),
        (1, "A write t 0\nA consumer commit g t 5", None),
        (1, "A consumer commit g t 3", None),
        (1, "A consumer join", None),
    ] {
        let ending = expected.map_or(String::new(), |it| format!("A consumer expect g t {it}"));
        let script = format!(
            "{ARCHIVED}
            {}
            A consumer commit g t {read}
            run add m t
            settle
            B consumer expect g t {read}
            settle
            A delete-records 4
            settle
            {later}
            print-json undo m t --yes
            {ending}",
            "A write t 0\n".repeat(4)
        );
        judge_script(&script, |printed| match expected {
            Some(_) => assert_eq!(report_of(&printed[0])["plan"]["groups"], json!([])),
            None => assert_rejected(&printed[0], &["g gets up to"]),
        });
    }
}

/// The undo of 20 small batches is killed. The group has read 15 records, and no run repeats any.
#[test]
fn a_killed_undo_continues_without_consent_unless_a_producer_has_written_since() {
    const CONTINUED: &str = "run undo m t --yes\nA consumer expect g t 35";
    const OVERTAKEN: &str = "A write t 0
        print-json undo m t --yes
        run undo m t --accept-repeats --yes
        A expect-distinct t 21";
    for ending in [CONTINUED, OVERTAKEN] {
        let script = format!(
            "{ARCHIVED}
            {}
            A limit-batch t 1500
            A consumer commit g t 15
            run add m t
            settle
            B consumer expect g t 15
            settle
            A delete-records 20
            settle
            kill-at-produce 8 undo m t --yes
            settle
            {ending}",
            "A write-padded t 1000\n".repeat(20)
        );
        judge_script(&script, |printed| {
            assert_eq!(printed.len(), usize::from(ending == OVERTAKEN));
            for rejected in printed {
                assert_rejected(rejected, &["g would read", "undo m t --abandon"]);
            }
        });
    }
}

/// The first deletion resets the group `reset` from offset 1 to 3, and it reads one record there.
/// The group `late` has read two records, and commits that after the last restore point.
const TWO_DELETIONS: &str = "
A write t 0
A write t 1
A write t 2
A write t 3
A write t 4
A consumer commit reset t 1
run add m t
settle
B consumer expect reset t 1
settle
A consumer commit late t 2
A delete-records 3
settle
A consumer commit reset t 4
A delete-records 5
settle
print-json undo m t --accept-repeats --yes
A consumer expect reset t 6
A consumer expect late t 5
";

#[test]
fn a_group_that_a_deletion_has_reset_is_not_moved_past_the_records_that_it_has_missed() {
    judge_script(&format!("{ARCHIVED}{TWO_DELETIONS}"), |printed| {
        let groups = [bounds("late", 5, Some(0)), bounds("reset", 5, Some(0))];
        assert_eq!(report_of(&printed[0])["plan"]["groups"], json!(groups));
    });
}

/// Both deletions reach Tarn together. The first one has reset the group `reset` from offset 1 to
/// 3, and the second one leaves the running group `g` without a valid offset.
const DELETIONS_DURING_A_PAUSE: &str = "
A write t 0
A write t 1
A write t 2
A write t 3
A write t 4
A consumer commit reset t 1
A consumer commit g t 1
run add m t
settle
B consumer expect reset t 1
settle
run pause m t
settle
A delete-records 3
A consumer commit reset t 3
A delete-records 5
run resume m t
settle
A consumer join
print-json undo m t --accept-repeats --yes
A consumer expect reset t 6
";

#[test]
fn only_the_restore_point_shows_what_a_group_has_read_and_a_running_one_gets_no_bound() {
    judge_script(
        &format!("{ARCHIVED}{DELETIONS_DURING_A_PAUSE}"),
        |printed| {
            let report = report_of(&printed[0]);
            let groups = [bounds("g", 5, None), bounds("reset", 5, Some(0))];
            assert_eq!(report["plan"]["groups"], json!(groups));
            let warnings = report["warnings"].to_string();
            assert!(
                warnings.contains("or reset their offsets: g\""),
                "{warnings}"
            );
        },
    );
}

/// The group `g` has read two records of the first topic `t`, and none of its successor. With the
/// topic `other`, the undo begins at a restore point that has the first one.
const SUCCESSOR: &str = "
A write t 0
A write t 1
A consumer commit g t 2
run add m t
settle
B consumer expect g t 2
A create other
run add m other
settle
A delete t
A create t
A write t 2
settle
run undo m t --accept-repeats --yes
A consumer expect g t 0
settle
A delete-records 3
A consumer commit g t 3
settle
print undo m t other --since 5m --accept-repeats --dry-run
";

#[test]
fn the_offset_in_an_earlier_topic_of_the_same_name_moves_no_group() {
    judge_script(&format!("{ARCHIVED}{SUCCESSOR}"), |printed| {
        let report = report_of(&printed[0]);
        assert_eq!(report["groups"][0]["skipped"], 0, "{report}");
        assert_eq!(report["groups"][0]["unread"], 3, "{report}");
    });
}

/// The group `young` begins after the restore point from which the undo returns the records.
const YOUNG_GROUP: &str = "
A write t 0
A write t 1
A write t 2
run add m t
settle
A delete-records 1
A consumer commit young t 3
settle
B consumer expect young t 3
A delete t
settle
print-json undo m t --accept-repeats --yes
A consumer expect young t 0
";

#[test]
fn a_group_that_is_younger_than_the_restore_point_gets_a_bound_and_an_offset() {
    judge_script(&format!("{ARCHIVED}{YOUNG_GROUP}"), |printed| {
        let plan = &report_of(&printed[0])["plan"];
        assert_eq!(plan["groups"], json!([bounds("young", 3, Some(0))]));
    });
}

/// The group `moved` has an offset pending in `t`, which is selected and has nothing to undo.
const TENANTS: &str = "
run create m --config-file mirror.properties
A create gone
WRITES
A consumer commit moved gone 5
run add m t gone
settle
B consumer expect moved gone 5
A consumer leave-pending t
A consumer limit 1024
A delete gone
settle
print-json undo m --all --accept-repeats --yes
A consumer expect-batches gone 1
A consumer expect moved gone 5
";

#[test]
fn neither_a_pending_offset_nor_a_low_quota_of_another_tenant_delays_an_undo() {
    let script = TENANTS.replace("WRITES", &"A write gone 0\n".repeat(200));
    judge_script(&script, |printed| {
        let report = report_of(&printed[0]);
        assert_eq!(report["verified"], true);
        assert_eq!(report["partitions"][0]["records"], 200);
        let notes = report["plan"]["notes"].to_string();
        assert!(notes.contains("client-id runaway"), "{notes}");
    });
}

//! Each command that changes the source states its plan first, also with `--yes`.

use serde_json::{Value, json};
use tarn_model::incident::Printed;

use crate::judge_script;

/// The failover is at offset 2, and loses two records. The group `g` is at offset 1, until it reads
/// the new record after the gap. `tests/diagnoses/scripts.txt` describes the lines.
const SCRIPT: &str = "
run create m --config-file mirror.properties
A grant
B grant
A write t 0
A write t 0
A commit 1
run add m t
settle
print promote m --all --abort-transactions --force --dry-run
run pause m t
settle
A write t 0
A write t 0
print failover m --all --consistent=false --fence --offset-gap 1000 --yes
settle
print unfence m --all
settle
B write t 0
print failback m --all --keep-offsets=false --dry-run
B commit 1003
print failback m --all --quiet-period 500ms --keep-offsets=false --skip-lost t --full --dry-run
print failback m --all --quiet-period 500ms --keep-offsets=false --skip-lost t --full --yes
";

enum Stream {
    Output,
    Error,
}

/// The stream has the plan with all these words, and the other one has no plan.
#[track_caller]
fn assert_plan(printed: &Printed, stream: Stream, parts: &[&str]) {
    let text = &printed.text;
    assert!(text.starts_with("exit code 0"), "{text}");
    let (stdout, stderr) = text.split_once("standard error:\n").unwrap();
    let (with_plan, other) = match stream {
        Stream::Output => (stdout, stderr),
        Stream::Error => (stderr, stdout),
    };
    assert!(!other.contains("Plan for "), "{text}");
    let (_, plan) = with_plan.split_once("Plan for ").expect(text);
    for part in parts {
        assert!(plan.contains(part), "{part} is not in the plan: {text}");
    }
}

fn plan_of(printed: &Printed) -> Value {
    let mut output: Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"]["plan"].take()
}

fn check_failback([idle, moved, run]: [&Printed; 3]) {
    let bounds = |repeats: i64, if_started: i64| {
        json!([{"group": "g", "topic": "t", "repeats": repeats, "skips": 2,
            "skipsIfStarted": if_started}])
    };
    assert_eq!(plan_of(idle)["groups"], bounds(2, 2));
    let plan = plan_of(moved);
    assert_eq!(plan["groups"], bounds(0, 0));
    assert_eq!(plan["twice"], json!([{"topic": "t", "records": 2}]));
    assert_eq!([&plan["deletes"], &plan["replaces"]], [&json!([]); 2]);
    let command = plan["command"].as_str().unwrap();
    let start = "tarn mirror failback m --all --quiet-period 500ms";
    assert!(command.starts_with(start), "{command}");
    assert!(!command.contains("--dry-run"), "{command}");

    let effects = [
        "Append to t: up to 1 record (at most ",
        "Nothing is deleted or replaced on ",
        "Reconfigure group g: commit its offsets in t.",
        "on Kafka twice: up to 2 records of t.",
        "Group g in t: can skip up to 2 records.",
        "Not checked: further duplicates from groups whose synced offsets lagged",
        "--keep-offsets prevents that, but only from the first run on",
        "Then truncate on Tarn: up to 1 record of t.",
        "no standby",
        "To give up: press Ctrl-C, and run tarn mirror failback m t --release",
    ];
    assert_plan(moved, Stream::Output, &effects);
    assert_plan(moved, Stream::Output, &[&format!("To start: {start}")]);
    assert_plan(run, Stream::Error, &effects);
    assert!(!run.text.contains("To start:"), "{}", run.text);
}

#[test]
fn every_change_to_the_source_is_announced_with_its_bounds_and_the_way_out() {
    judge_script(SCRIPT, |printed| {
        let [promote, failover, unfence, idle, moved, run] = printed else {
            panic!("{printed:?}");
        };
        let denial = "the ACLs of t: deny WRITE to all users";
        let aborts = "Open transactions are aborted";
        let permission = "Not checked: WRITE on the transactional ids";
        assert_plan(promote, Stream::Output, &[denial, aborts, permission]);
        assert_plan(failover, Stream::Error, &[denial, "tarn mirror unfence"]);
        assert_plan(unfence, Stream::Error, &["Delete ACL: the fence"]);
        check_failback([idle, moved, run]);
    });
}

/// A failover loses one record of `t`. Then the source loses a topic with one record.
const COPIES: &str = "
run create m --config-file mirror.properties
A create gone
A write gone 0
A write t 0
run add m t gone
settle
run failover m t --consistent=false --yes
A write t 0
settle
run salvage m t
print truncated export m t --to-topic t --dry-run
print truncated export m t --to-topic t --to-bootstrap-server $A
print-json truncated export m t --to-topic t
print truncated export m t --to-topic absent --dry-run
A delete gone
settle
print undo m gone --full --dry-run
";

#[test]
fn an_undo_and_an_export_state_their_space_and_time() {
    judge_script(COPIES, |printed| {
        let [preview, export, replay, absent, undo] = printed else {
            panic!("{printed:?}");
        };
        let needs = ["Space: about ", "Time: about "];
        assert_plan(undo, Stream::Output, &needs);
        assert_plan(preview, Stream::Output, &needs);
        assert_plan(export, Stream::Error, &needs);
        // The run for the JSON follows that for the text, and has nothing left to produce.
        assert_eq!(plan_of(export), Value::Null);
        for output in [undo, preview, replay] {
            let plan = plan_of(output);
            // A batch has a header of 61 bytes.
            assert!(plan["space"]["bytes"].as_i64() > Some(61), "{plan}");
            assert_eq!(plan["time"]["seconds"], 1);
            assert!(!plan["unchecked"].to_string().contains("disk"), "{plan}");
        }
        let text = &absent.text;
        assert!(text.starts_with("exit code 1"), "{text}");
        assert!(text.contains("tarn topic create absent"), "{text}");
    });
}

/// A failover loses one record of `t` and one of `other`. The mirror's topic `whole` loses none.
const REPLAYS: &str = "
run create m --config-file mirror.properties
A create other
A create whole
B create separate
run add m t other whole
settle
run failover m --all --consistent=false --yes
A write t 0
A write other 0
settle
run salvage m --all
print truncated export m --salvaged --to-topic t
print truncated export --to-topic t --dry-run
print truncated export m --regex .* --to-topic t --to-bootstrap-server $A
print truncated export m --to-topic whole
B expect-distinct t 0
A expect-distinct t 1
run truncated export m --to-topic separate
B expect-distinct separate 2
run truncated export m t --to-topic t
B expect-distinct t 1
run truncated export m t other --to-topic whole
B expect-distinct whole 2
";

#[test]
fn a_topic_of_the_mirror_gets_the_records_of_another_topic_only_if_that_is_named() {
    judge_script(REPLAYS, |printed| {
        let others = ["other", "other", "other", "other, t"];
        assert_eq!(printed.len(), others.len());
        for (output, names) in printed.iter().zip(others) {
            let text = &output.text;
            assert!(text.starts_with("exit code 1"), "{text}");
            assert!(text.contains(&format!("other topics: {names}. ")), "{text}");
        }
    });
}

/// A failover loses a value of the key 0, which then gets a newer one on Tarn.
const TABLE_REPLAY: &str = "
run create m --config-file mirror.properties
A set-policy t compact
run add m t
settle
run failover m --all --consistent=false --yes
A write t 0
settle
run salvage m --all
B write t 0
print truncated export m t --to-topic t --dry-run
print truncated export m t --to-topic t
print truncated export m t --to-topic t --to-bootstrap-server $A
B set-policy t compact,delete
print truncated export m t --to-topic t
B expect-values 0=2
A expect-distinct t 1
B create log
run truncated export m t --to-topic log
B expect-distinct log 1
";

#[test]
fn an_export_produces_nothing_to_a_compacted_topic() {
    judge_script(TABLE_REPLAY, |printed| {
        assert_eq!(printed.len(), 4);
        for Printed { text, .. } in printed {
            assert!(text.starts_with("exit code 1"), "{text}");
            assert!(text.contains("because it is compacted"), "{text}");
        }
    });
}

/// The source adds a partition with two records that is never mirrored. Later, Tarn adds it too.
const UNMIRRORED: &str = "
run create m --config-file mirror.properties
A write t 0
A write t 0
A commit 1
run add m t
settle
run pause m t
settle
A grow 2
settle
A write-to-partition 1
A write-to-partition 1
run failover m --all --consistent=false --yes
settle
B write t 0
print failback m --all --dry-run
B grow 2
settle
B write-to-partition 1
await unsalvaged
print status m
run salvage m --all
await failedOver
print failback m --all --quiet-period 500ms --dry-run
";

#[test]
fn a_partition_that_was_never_mirrored_is_lost_as_a_whole() {
    judge_script(UNMIRRORED, |printed| {
        let [only_on_kafka, status, on_both] = printed else {
            panic!("{printed:?}");
        };
        for preview in [only_on_kafka, on_both] {
            let plan = plan_of(preview);
            assert_eq!(plan["twice"], json!([{"topic": "t", "records": 2}]));
            let bounds = ["repeats", "skips"].map(|field| &plan["groups"][0][field]);
            assert_eq!(bounds, [2, 2], "{plan}");
        }
        for (output, words) in [
            (only_on_kafka, "Only Kafka has up to 2 records in t."),
            (status, "2 offsets in 1 of 2 partitions"),
            (status, "tarn mirror salvage m --all"),
            (on_both, "on Kafka twice: up to 2 records in t."),
        ] {
            assert!(output.text.contains(words), "{}", output.text);
        }
        assert!(!status.text.contains("A failover now"), "{}", status.text);
    });
}

//! A deletion that was intended is accepted by a command or by the mirror's policy.
//! `tests/diagnoses/scripts.txt` describes the lines of the scripts.

use std::fs;

use serde_json::json;
use tarn_model::incident::{PRINTED_FILE, Plan, Printed, SCRIPT_FILE, Shape, Step};

use crate::{child, document, judge_script, judge_script_on, steps_of};

const CREATE: &str = "
run create m --config-file mirror.properties
run config m --set mirror.check.interval.ms=0 --yes
run config m --set mirror.source.topic.deletion.after.ms=0 --yes
A write t 0
A write t 1
A write t 2
A create old
A write old 0
";
const ARCHIVE: &str = "
run config m --set mirror.archive.retention.ms=1h --set mirror.archive.point.interval.ms=5000 --yes
";

#[track_caller]
fn assert_prints(printed: &Printed, parts: &[&str]) {
    for part in parts {
        assert!(printed.text.contains(part), "{part}: {}", printed.text);
    }
}

/// The `field` of each deletion in a status.
fn reported(status: &Printed, field: &str) -> Vec<String> {
    let document = document(status);
    let deletions = document["mirrors"][0]["verdict"]["deletions"].as_array();
    let fields = deletions.into_iter().flatten().map(|entry| &entry[field]);
    fields.map(|text| text.as_str().unwrap().into()).collect()
}

/// The pattern matches `old`, and `again` is added by its name. Each `settle` takes 15 seconds, so
/// 80 seconds before the last commands is a time with a restore point and without a deletion.
const THREE_DELETIONS: &str = "
A create again
A write again 0
run add m t again
run config m --set mirror.topics.include=old --yes
settle
settle
settle
settle
settle
A delete old
A delete again
A create again
A write again 0
A delete-records 2
await deletion
print status m
print check m
print purge m old --dry-run
print accept m again old t --dry-run
exit 1 accept m old unknown --yes
print accept m again old t --yes
await healthy
print undo m --all --since 80s --dry-run
print failover m --all --dry-run
run restore m old --to 80s --dry-run
print history m --kind archive
A create old
A write old 0
settle
print failover m --all --dry-run
run purge m old --yes
exit 1 restore m old --to 100s --dry-run
";

#[test]
fn each_deletion_has_two_answers_and_an_accepted_one_is_not_offered_again() {
    judge_script(&[CREATE, ARCHIVE, THREE_DELETIONS].concat(), |printed| {
        let [
            status,
            check,
            purge,
            plan,
            run,
            undo,
            failover,
            history,
            later,
        ] = printed
        else {
            panic!("{printed:?}");
        };
        assert_eq!(reported(status, "topic"), ["t", "again", "old"]);
        let undos = reported(status, "undo");
        assert!(undos[0].starts_with("tarn mirror undo m t --since "));
        assert!(undos[2].starts_with("tarn mirror undo m old --dry-run"));
        for output in [status, check] {
            assert_prints(output, &["mirror accept m t\n", "mirror accept m old\n"]);
            assert!(!output.text.contains("undo m again old"), "{}", output.text);
        }
        assert_prints(purge, &["keeps all its records", "mirror accept m old"]);
        assert_eq!(document(purge)["remainingCopies"], json!(["old"]));

        let planned = document(plan);
        let kinds = [0, 1, 2].map(|index| planned["topics"][index]["kind"].clone());
        assert_eq!(kinds, ["recreatedTopic", "deletedTopic", "deletedRecords"]);
        assert_eq!(planned["topics"][2]["startOffsets"], json!([2]));
        assert_prints(run, &["exit code 0", "Accepted the deletions in 3 topics"]);
        // The JSON is that of a second run.
        assert_eq!(document(run)["unchanged"], json!(["again", "old", "t"]));

        assert_eq!(document(undo)["topics"], json!([]), "{}", undo.text);
        assert_eq!(document(failover)["topics"], json!(["again", "t"]));
        assert_eq!(history.text.matches("was accepted by").count(), 3);
        assert_eq!(document(later)["topics"], json!(["again", "old", "t"]));
    });
}

#[test]
fn without_an_archive_the_plan_says_that_the_last_copy_goes() {
    let script = "
run config m --set mirror.archive.retention.ms=0 --yes
run add m t old
exit 1 config m --set mirror.source.topic.deletion.accept.after.ms=60000 --yes
settle
A delete old
await deletion
print accept m old t --dry-run
run accept m old --yes
await healthy
run failover m --all --consistent=false --yes
settle
print failback m --all --quiet-period 500ms --dry-run
";
    judge_script(&[CREATE, script].concat(), |printed| {
        let [plan, failback] = printed else {
            panic!("{printed:?}");
        };
        let last_copy = "has no archive, so this deletes the last copy of old";
        assert_prints(plan, &[last_copy, "up to 1 record", "Nothing to accept: t"]);
        assert_eq!(document(plan)["effects"][0]["kind"], "lastCopy");
        assert_prints(failback, &["exit code 0"]);
        assert!(!failback.json.contains("\"old\""), "{}", failback.json);
    });
}

/// The status has reported the loss of `old` and of `offline`, but not yet that of `sudden`. The
/// source still has `unwanted`.
const DELETED_ON_BOTH: &str = "
A create offline
A create sudden
A create unwanted
run config m --set mirror.topics.include=t,old,offline,sudden,unwanted --yes
settle
A delete old
A delete offline
await deletion
settle
B delete old
kill A1
settle
B delete offline
settle
start A1
run config m --set mirror.source.topic.deletion.after.ms=3600000 --yes
settle
A delete sudden
B delete sudden
B delete unwanted
settle
A create old
A create offline
A create sudden
settle
settle
settle
print failover m --all --dry-run
";

#[test]
fn deleting_a_copy_excludes_its_name_only_if_the_source_still_has_the_topic() {
    judge_script(&[CREATE, DELETED_ON_BOTH].concat(), |printed| {
        let mirrored = json!(["offline", "old", "sudden", "t"]);
        assert_eq!(document(&printed[0])["topics"], mirrored);
    });
}

/// The delay ends while the source is down. Later, two of three topics are deleted.
const POLICY: &str = "
A create b
A create c
run add m t old b c
run config m --set mirror.source.topic.deletion.accept.after.ms=60000 --yes
settle
A delete old
await deletion
kill A1
settle
exit 1 accept m old --yes
settle
settle
settle
print history m --kind archive
start A1
await healthy
A delete b
A delete c
await deletion
settle
settle
settle
settle
print status m
print history m --kind archive
";

#[test]
fn the_policy_waits_for_the_source_and_never_accepts_a_mass_deletion() {
    judge_script(&[CREATE, ARCHIVE, POLICY].concat(), |printed| {
        let [in_outage, status, history] = printed else {
            panic!("{printed:?}");
        };
        assert_prints(in_outage, &["accepts the loss of the topic at"]);
        assert_eq!(in_outage.text.matches("was accepted by").count(), 0);
        assert_eq!(reported(status, "topic"), ["b", "c"]);
        assert_eq!(history.text.matches("was accepted by").count(), 1);
        assert_prints(history, &["part of a mass deletion"]);
    });
}

#[test]
fn a_node_that_was_down_follows_the_acceptance() {
    let script = "
run add m t old --replication-factor 3
settle
A delete old
A delete-records 2
await deletion
kill B3
settle
settle
run accept m old t --yes
start B3
await healthy
print accept m old t --dry-run
";
    let script = [CREATE, ARCHIVE, script].concat();
    judge_script_on([Shape::Single, Shape::Combined], &script, |printed| {
        assert_eq!(document(&printed[0])["unchanged"], json!(["old", "t"]));
    });
}

#[test]
fn the_policy_keeps_a_copy_that_the_archive_has_no_room_for() {
    let script = "
run add m t old
run config m --set mirror.source.topic.deletion.accept.after.ms=1 --yes
settle
A delete old
await deletion
print history m --kind archive
print accept m old --dry-run
";
    let plan = Plan {
        shapes: [Shape::Single; 2],
        partitions: 1,
        configs: vec!["archive.local.max.bytes=1".into()],
        steps: vec![Step::Script],
        ..Plan::script([])
    };
    steps_of(|dir| {
        fs::write(dir.join(SCRIPT_FILE), [CREATE, ARCHIVE, script].concat()).unwrap();
        child::incident(&plan, dir)?;
        let file = fs::read(dir.join(PRINTED_FILE)).unwrap();
        let [history, preview]: [Printed; 2] = serde_json::from_slice(&file).unwrap();
        assert_prints(&history, &["accepts the loss of the topic at"]);
        assert_prints(&preview, &["may have no room for old"]);
        assert_eq!(document(&preview)["withoutRoom"], json!(["old"]));
        Ok(())
    });
}

#[test]
fn topics_that_are_deleted_one_after_another_are_a_mass_deletion() {
    let script = "
A create b
A create c
run add m t old b c
run config m --set mirror.source.topic.deletion.accept.after.ms=1 --yes
settle
A delete old
settle
settle
settle
await healthy
A delete b
await deletion
settle
print status m
print history m --kind archive
";
    judge_script(&[CREATE, ARCHIVE, script].concat(), |printed| {
        assert_eq!(reported(&printed[0], "topic"), ["b"]);
        assert_eq!(printed[1].text.matches("was accepted by").count(), 1);
        assert_prints(&printed[1], &["part of a mass deletion"]);
    });
}

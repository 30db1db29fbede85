//! An undo that has stopped is reported until it is finished or abandoned, and the remedy of each
//! error returns every record once.

mod remedies;

use serde_json::{Value, json};
use tarn_model::incident::{Printed, Shape};

use crate::{judge_script, judge_script_with};

const CREATE: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0 --set mirror.check.interval.ms=0";
const RECORDS: usize = 40;

/// The source deletes `t`, and its undo is killed after a few small batches. The first two records
/// are an hour old.
fn killed_undo(retention_ms: i64) -> String {
    let old = "A write-dated t old\n".repeat(2);
    let recent = "A write-dated t now\n".repeat(RECORDS - 2);
    format!(
        "{CREATE}
        {old}{recent}
        A limit-batch t 200
        A limit-age t {retention_ms}
        run add m t
        settle
        A delete t
        await deletion
        kill-at-produce 8 undo m t --yes
        settle"
    )
}

/// Follows the remedy of an undo that cannot continue.
fn abandon_and_undo() -> String {
    format!(
        "print-json undo m t --abandon --yes
        await deletion
        run undo m t --yes
        A expect-distinct t {RECORDS}
        await healthy"
    )
}

#[track_caller]
fn report(printed: &Printed) -> Value {
    assert!(printed.text.starts_with("exit code 0"), "{}", printed.text);
    let mut output: Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"].take()
}

#[track_caller]
fn assert_fails(printed: &Printed, code: i32, words: &[&str]) {
    let text = &printed.text;
    assert!(text.starts_with(&format!("exit code {code}")), "{text}");
    assert!(words.iter().all(|part| text.contains(part)), "{text}");
}

#[track_caller]
fn assert_partly_appended(printed: &Printed) {
    let report = report(printed);
    let records = report["topics"][0]["appendedRecords"].as_u64().unwrap();
    assert!((1..RECORDS as u64).contains(&records), "{report}");
}

#[test]
fn a_killed_undo_is_a_problem_after_a_restart_and_its_abandonment_doubles_nothing() {
    let script = format!(
        "{}
        kill B1
        start B1
        await unfinishedUndo
        print check m --timeout 5s
        print undo m t --abandon --dry-run
        await unfinishedUndo
        {}
        print undo m t --abandon --yes",
        killed_undo(-1),
        abandon_and_undo()
    );
    judge_script(&script, |printed| {
        let [check, preview, run, repeated] = printed else {
            panic!("{printed:?}");
        };
        assert_fails(check, 4, &["undo has not finished"]);
        assert_partly_appended(preview);
        assert_eq!(report(preview)["abandoned"], false);
        assert_eq!(report(run)["topics"], report(preview)["topics"]);
        assert_eq!(report(run)["topics"][0]["keepsStagingTopic"], false);
        assert_eq!(report(repeated)["unchanged"], json!(["t"]));
    });
}

/// After `event`, the undo stops for this `reason`.
fn follow_remedy(event: &str, reason: &str) {
    let script = format!(
        "{}
        {event}
        await unfinishedUndo
        print-json undo m t --yes --timeout 5s
        {}",
        killed_undo(-1),
        abandon_and_undo()
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[0], 3, &[reason, "undo m t --abandon --dry-run"]);
        assert_eq!(report(&printed[1])["abandoned"], true);
    });
}

#[test]
fn an_undo_without_its_staging_topic_is_reported_and_doubles_nothing() {
    follow_remedy("B delete tarn-undo.t", "staging topic has been deleted");
}

#[test]
fn a_topic_that_is_deleted_during_its_undo_returns_whole() {
    follow_remedy("A delete t", "deleted since it began");
}

#[test]
fn a_returned_record_that_is_deleted_before_its_retention_returns_again() {
    follow_remedy("A delete-records 1", "deleted again");
}

/// The target still knows the undo's producer, and rejects the sequence numbers that it has used.
#[test]
fn records_that_are_deleted_before_their_checkpoint_return_again() {
    follow_remedy("A delete-records -1", "deleted before it had recorded them");
}

#[test]
fn records_that_are_deleted_after_an_abandonment_return_again() {
    let script = format!(
        "{}
        run undo m t --abandon --yes
        A delete-records -1
        await deletion
        run undo m t --yes
        A expect-distinct t {RECORDS}",
        killed_undo(-1)
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

/// The deletion stands for a retention check, which deletes exactly the expired records.
#[test]
fn records_that_expire_during_an_undo_are_no_loss() {
    let script = format!(
        "{}
        A delete-records 2
        run undo m t --yes
        A expect-distinct t {}
        await healthy",
        killed_undo(3_000_000),
        RECORDS - 2
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

/// The plan finds that the table rejects its old record. A forced run pauses compaction and fails.
/// The mirror then follows the deletion, so the staging topic has the last copy.
fn stopped_undo_of_table() -> String {
    format!(
        "{CREATE}
        A set-policy t compact,delete
        A write-dated t old
        A write t 1
        A limit-timestamp-age t 600000
        run add m t
        settle
        run pause m t
        settle
        A delete-records 2
        print undo m t --dry-run
        A expect-compaction resumed
        exit 1 undo m t --force --yes
        A expect-compaction paused
        await unfinishedUndo
        run resume m t
        settle
        await unfinishedUndo
        B expect-compaction paused"
    )
}

#[test]
fn a_suspended_size_limit_outlasts_a_stopped_undo_until_the_operator_sets_one() {
    let policy = "A set-policy t compact,delete";
    let limited = format!("{policy}\nA limit-size t 1000");
    let script = format!(
        "{}
        A write-padded t 2000
        exit 2 undo m t --abandon --yes
        A expect-compaction resumed
        await unfinishedUndo
        exit 2 undo m t --abandon --yes
        A limit-size t 9000
        settle
        run undo m t --abandon --yes",
        stopped_undo_of_table().replace(policy, &limited)
    );
    judge_script(&script, |printed| assert_eq!(printed.len(), 1));
}

/// The suspended value stands for a default of 9,000 bytes, which has been lowered since.
#[test]
fn an_inherited_size_limit_returns_only_if_the_log_fits_the_current_default() {
    let script = format!(
        "{}
        A limit-size t 1600000000000009000
        A write-padded t 2000
        exit 2 undo m t --abandon --yes
        A limit-size t 9000
        settle
        run undo m t --abandon --yes",
        stopped_undo_of_table()
    );
    let configs = ["log.retention.bytes=1000"];
    judge_script_with([Shape::Single; 2], &configs, &script, |printed| {
        assert_eq!(printed.len(), 1);
    });
}

#[test]
fn writes_beyond_a_suspended_size_limit_do_not_reject_the_next_run() {
    let policy = "A set-policy t compact,delete";
    let limited = format!("{policy}\nA limit-size t 1000");
    let script = format!(
        "{}
        A write-padded t 2000
        A limit-timestamp-age t 9223372036854775807
        settle
        run undo m t --dry-run
        A limit-size t 9000
        settle
        run undo m t --yes",
        stopped_undo_of_table().replace(policy, &limited)
    );
    judge_script(&script, |printed| assert_eq!(printed.len(), 1));
}

#[test]
fn a_pause_outlasts_a_failover_and_its_mirror_is_deleted_only_after_the_abandonment() {
    let script = format!(
        "{}
        run failover m --all --consistent=false --yes
        await unfinishedUndo
        print delete m --yes
        print undo m t --dry-run
        run undo m t --abandon --yes
        A expect-compaction resumed
        B expect-compaction resumed
        run delete m --yes",
        stopped_undo_of_table()
    );
    judge_script(&script, |printed| {
        let [plan, deletion, undo] = printed else {
            panic!("{printed:?}");
        };
        assert_fails(plan, 1, &["Raise message.timestamp.before.max.ms"]);
        assert_fails(deletion, 1, &["undo m t --abandon"]);
        assert_fails(undo, 3, &["failed over or back", "undo m t --abandon"]);
    });
}

#[test]
fn a_kept_staging_topic_is_named_and_returns_no_accepted_record_without_consent() {
    let script = format!(
        "{}
        run undo m t --abandon --yes
        settle
        print accept m t --yes
        print purge m t --dry-run
        A limit-timestamp-age t 86400000
        print undo m t --force --dry-run
        print undo m t --since 5m --force --dry-run",
        stopped_undo_of_table()
    );
    judge_script(&script, |printed| {
        let [_, accept, purge, unnamed, forced] = printed else {
            panic!("{printed:?}");
        };
        let delete = "tarn topic delete tarn-undo.t";
        for text in [&accept.text, &purge.text] {
            assert!(text.contains(delete), "{text}");
        }
        assert_fails(unnamed, 1, &["has accepted data", delete]);
        let warnings = report(forced)["warnings"].to_string();
        assert!(
            warnings.contains("Accepted data of t returns"),
            "{warnings}"
        );
    });
}

#[test]
fn an_abandoned_undo_keeps_the_last_copy_and_continues_only_by_force() {
    let script = format!(
        "{}
        print-json undo m t --abandon --yes
        A expect-compaction resumed
        await deletion
        print undo m t --abandon --yes
        A limit-timestamp-age t 86400000
        run undo m t --force --yes
        A expect-distinct t 2
        A expect-compaction resumed
        await healthy",
        stopped_undo_of_table()
    );
    judge_script(&script, |printed| {
        let run = report(&printed[1]);
        assert_eq!(run["topics"][0]["keepsStagingTopic"], true);
        let change = &run["plan"]["reconfigures"][0]["detail"];
        assert_eq!(change, "resume its compaction");
        assert_eq!(report(&printed[2])["topics"], json!([]));
    });
}

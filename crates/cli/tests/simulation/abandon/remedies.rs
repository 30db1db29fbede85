//! Follows the remedies that need more than an abandonment and a plain undo, and the wait for a
//! retention check.

use tarn_model::incident::{Printed, Shape};

use super::{
    CREATE, RECORDS, abandon_and_undo, assert_fails, assert_partly_appended, killed_undo, report,
    stopped_undo_of_table,
};
use crate::{judge_script, judge_script_with};

/// A delayed commit of an abandoned undo replaces the checkpoint of the next one.
#[test]
fn an_undo_whose_progress_is_overwritten_doubles_nothing() {
    let script = format!(
        "{}
        B remember-checkpoint
        run undo m t --abandon --yes
        await deletion
        kill-at-produce 3 undo m t --yes
        settle
        B commit-checkpoint
        print-json undo m t --yes
        {}",
        killed_undo(-1),
        abandon_and_undo()
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[0], 3, &["overwritten its progress", "--abandon"]);
        assert_partly_appended(&printed[1]);
    });
}

/// Without `--force`, the new undo would be the same producer, whose batches the target rejects.
#[test]
fn an_undo_whose_progress_is_deleted_keeps_its_copy_and_returns_all_records_by_force() {
    let script = format!(
        "{}
        B delete-progress
        print-json undo m t --yes
        print-json undo m t --abandon --yes
        await deletion
        B delete tarn-undo.t
        settle
        run undo m t --force --yes
        A expect-ending {RECORDS}
        await healthy",
        killed_undo(-1)
    );
    judge_script(&script, |printed| {
        let words = ["progress has been deleted", "a second time", "with --force"];
        assert_fails(&printed[0], 3, &words);
        assert_eq!(report(&printed[1])["topics"][0]["keepsStagingTopic"], true);
    });
}

#[test]
fn after_other_records_of_its_producer_a_forced_undo_appends_the_rest() {
    let script = format!(
        "{}
        A write-as-undo
        print-json undo m t --yes
        print-json undo m t --abandon --yes
        await deletion
        run undo m t --force --yes
        A expect-distinct t {}
        await healthy",
        killed_undo(-1),
        RECORDS + 1
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[0], 3, &["has other records", "with --force"]);
        assert_partly_appended(&printed[1]);
    });
}

/// The undo has verified its copy and deleted the mirror topic. The source then loses the records
/// of the second run, so that only the staging topic has them.
#[test]
fn records_that_the_target_loses_after_the_mirror_topic_is_gone_return_from_the_staging_topic() {
    let script = format!(
        "{}
        kill A1
        back-up A1
        start A1
        settle
        kill-at-deletion undo m t --yes
        settle
        kill A1
        restore A1
        start A1
        settle
        print-json undo m t --yes
        print-json undo m t --abandon --yes
        settle
        run undo m t --force --yes
        A expect-distinct t {RECORDS}
        await healthy
        B expect-distinct t {RECORDS}",
        killed_undo(-1)
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[0], 3, &["lost returned records", "needs --force"]);
        assert_partly_appended(&printed[1]);
        let topic = &report(&printed[1])["topics"][0];
        assert_eq!(topic["keepsStagingTopic"], true, "{topic}");
        let steps = topic["steps"].to_string();
        assert!(steps.contains("to the mirror again"), "{steps}");
    });
}

#[test]
fn a_kept_staging_topic_blocks_a_later_undo_until_its_own_is_finished() {
    let script = format!(
        "{}
        run undo m t --abandon --yes
        A limit-timestamp-age t 86400000
        A write t 2
        settle
        run pause m t
        settle
        A delete-records 3
        print-json undo m t --yes
        A expect-distinct t 0
        print-json undo m t --force --dry-run
        run undo m t --force --yes
        A expect-distinct t 2
        run undo m t --yes
        A expect-distinct t 3
        A expect-compaction resumed",
        stopped_undo_of_table()
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[1], 3, &["kept its staging topic", "add --force"]);
        assert_eq!(report(&printed[2])["topics"][0]["resumed"], true);
    });
}

#[test]
fn an_undo_is_abandoned_without_its_source_by_force_and_its_pause_is_reported_later() {
    let script = format!(
        "{}
        kill A1
        print-json undo m t --abandon --yes --timeout 5s
        B expect-compaction paused
        print-json undo m t --abandon --force --yes --timeout 5s
        settle
        B expect-compaction resumed
        start A1
        await unfinishedUndo
        A expect-compaction paused
        run undo m t --abandon --yes
        A expect-compaction resumed
        A limit-timestamp-age t 86400000
        run undo m t --force --yes
        A expect-distinct t 2
        await healthy",
        stopped_undo_of_table()
    );
    judge_script(&script, |printed| {
        assert_fails(&printed[1], 1, &["--force gives the undo up only on Tarn"]);
        let forced = report(&printed[2]);
        assert_eq!(forced["topics"][0]["keepsStagingTopic"], true, "{forced}");
        let unchecked = forced["plan"]["unchecked"].to_string();
        assert!(unchecked.contains("compaction stays paused"), "{forced}");
    });
}

/// Runs `rest` after the source has deleted `t`. Its first three records are three times as old as
/// its retention, and have stayed because they share a segment with the other three.
fn judge_doubtful_retention(rest: &str, judge: impl Fn(&[Printed])) {
    let old = "A write-dated t old\n".repeat(3);
    let recent = "A write-dated t now\n".repeat(3);
    let script = format!(
        "{CREATE}
        {old}{recent}
        A limit-batch t 200
        A limit-age t 1200000
        run add m t
        settle
        A delete t
        {rest}
        A expect-distinct t 6
        await healthy"
    );
    let configs = ["log.retention.check.interval.ms=10000"];
    judge_script_with([Shape::Single; 2], &configs, &script, judge);
}

#[test]
fn a_quiet_topic_whose_only_segment_is_beyond_its_retention_returns_without_a_wait() {
    let rest = "await deletion
        print-json undo m t --yes";
    judge_doubtful_retention(rest, |printed| {
        assert_eq!(report(&printed[0])["verified"], true);
        let text = &printed[0].text;
        assert!(!text.contains("retention check"), "{text}");
    });
}

/// No segment of the recreated topic explains their age, but they share a batch with the others.
#[test]
fn an_undo_of_very_old_records_ends_after_a_retention_check_that_keeps_them() {
    let rest = "A create t
        A limit-segment-age 60000
        A limit-batch t 100000
        await deletion
        print-json undo m t --yes";
    judge_doubtful_retention(rest, |printed| {
        assert_eq!(report(&printed[0])["verified"], true);
        let text = &printed[0].text;
        assert!(text.contains("until the next retention check"), "{text}");
    });
}

/// In the recreated topic, the old records get a segment of their own.
#[test]
fn tarn_keeps_its_copy_if_the_next_retention_check_deletes_returned_records() {
    let rest = "A create t
        A limit-segment-age 60000
        await deletion
        print-json undo m t --yes
        B expect-distinct t 6
        A limit-age t -1
        run undo m t --abandon --yes
        await deletion
        run undo m t --force --yes";
    judge_doubtful_retention(rest, |printed| {
        assert_fails(&printed[0], 2, &["kept their only copy", "--abandon"]);
    });
}

//! A mirror without any config of its archive can undo a deletion, and returns only what the source
//! had. `tests/diagnoses/scripts.txt` describes the lines of the scripts.

use tarn_model::incident::{Printed, Shape};

use crate::{judge_script, judge_script_on, judge_script_with};

const CREATE: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0";

#[test]
fn deleted_records_return_unless_the_archive_is_disabled() {
    for (config, diagnosis, records) in [
        ("", "deletion", 3),
        ("--set mirror.archive.retention.ms=0", "healthy", 1),
    ] {
        let script = format!(
            "{CREATE} {config}
            A write t 0
            A write t 1
            A write t 2
            run add m t
            settle
            A delete-records 2
            settle
            await {diagnosis}
            print-json undo m t --yes
            A expect-distinct t {records}
            await healthy"
        );
        judge_script(&script, |printed| assert_eq!(printed.len(), 1));
    }
}

#[test]
fn the_default_archive_outlasts_its_topic_and_its_mirror_until_a_purge() {
    let script = format!(
        "{CREATE}
        A write t 0
        run add m t
        settle
        mark
        run failover m --all --yes
        B delete t
        run delete m --yes
        kill B1
        start B1
        settle
        run restore m t --to $MARK --dry-run
        run purge m t --yes
        exit 1 restore m t --to $MARK --dry-run
        {CREATE}
        run add m t
        await healthy"
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

/// The source loses its second record after a replica with that record has left its broker. A
/// restore point is taken each minute, so there is one after the truncation only in the first case.
#[test]
fn an_undo_returns_no_truncated_record_from_a_replica_that_was_moved_away() {
    for (before, after) in [
        (String::new(), "settle\n".repeat(2)),
        ("settle\n".repeat(3), String::new()),
    ] {
        let script = format!(
            "{CREATE} --set mirror.allow.full.truncation=true
            A create other
            A write t 0
            run add m t other --replication-factor 1
            B reassign 1
            settle
            mark
            kill A1
            back-up A1
            start A1
            A write t 1
            {before}
            settle
            B expect-distinct t 2
            B reassign 2
            settle
            kill A1
            restore A1
            start A1
            settle
            B expect-distinct t 1
            {after}
            A delete t
            B delete t
            settle
            print-json undo m t --since $MARK --yes
            A expect-distinct t 1"
        );
        judge_script_on([Shape::Single, Shape::Combined], &script, |printed| {
            let text = &printed[0].text;
            assert!(text.starts_with("exit code 0"), "{text}");
        });
    }
}

/// The topic has its first point on broker 1, and returns there after the deletion.
#[test]
fn points_that_only_a_stopped_broker_has_are_found_between_others() {
    for first_write in ["", "A write t 0"] {
        let script = format!(
            "{CREATE} --set mirror.archive.point.interval.ms=5000
            {first_write}
            run add m t --replication-factor 1
            B reassign 1
            settle
            B reassign 3
            settle
            A write t 1
            settle
            A delete-records -1
            settle
            B reassign 1
            settle
            print restore m --list
            kill B3
            settle
            print restore m --list"
        );
        judge_script_on([Shape::Single, Shape::Combined], &script, |printed| {
            let warns = |printed: &Printed| printed.text.contains("no running broker has");
            assert_eq!(
                [0, 1].map(|at| warns(&printed[at])),
                [false, true],
                "{printed:?}"
            );
        });
    }
}

const RESTART: &str = "kill B1\nstart B1\nsettle";

/// The source deletes two of the three records of `t`, and two hours pass.
fn old_deletion(configs: &str) -> String {
    format!(
        "{CREATE} {configs}
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete-records 2
        await deletion
        skip-hours 2
        settle"
    )
}

#[test]
fn a_deletion_is_reported_after_hours_and_restarts_until_it_is_answered() {
    for (answer, records) in [
        ("accept m t", 1),
        ("undo m t", 3),
        ("purge m t", 1),
        ("config m --set mirror.archive.expected.deletions=t", 1),
    ] {
        let script = format!(
            "{}
            await deletion
            {RESTART}
            await deletion
            run {answer} --yes
            await healthy
            {RESTART}
            await healthy
            A expect-distinct t {records}",
            old_deletion("")
        );
        judge_script(&script, |printed| assert!(printed.is_empty()));
    }
}

#[test]
fn a_deletion_is_reported_whichever_broker_is_lost() {
    let mut script = old_deletion("");
    for node in ["B1", "B2", "B3"] {
        script += &format!("\nkill {node}\nsettle\nsettle\nprint status m\nstart {node}\nsettle");
    }
    judge_script_on([Shape::Single, Shape::Combined], &script, |printed| {
        for status in printed {
            assert!(status.text.contains("undo m t --since"), "{}", status.text);
        }
    });
}

#[test]
fn a_purge_ends_the_report_of_a_recent_deletion() {
    let script = format!(
        "{CREATE}
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete-records 2
        await deletion
        run purge m t --yes
        await healthy"
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

#[test]
fn a_deletion_that_has_left_the_window_is_no_longer_reported() {
    let window = "--set mirror.archive.retention.ms=30000 \
        --set mirror.archive.point.interval.ms=1000";
    let script = old_deletion(window) + "\nawait healthy";
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

#[test]
fn a_change_to_compact_is_reported_after_hours_and_restarts_until_it_is_accepted() {
    let script = format!(
        "{CREATE}
        A write t 0
        run add m t
        settle
        A set-policy t compact
        settle
        skip-hours 2
        {RESTART}
        print status m
        run accept m t --yes
        print status m"
    );
    judge_script(&script, |printed| {
        let reports = |printed: &Printed| printed.text.contains("has gained compact");
        assert_eq!(
            [0, 1].map(|at| reports(&printed[at])),
            [true, false],
            "{printed:?}"
        );
    });
}

/// The first two records are an hour old, and the retention is half that.
#[test]
fn retention_deletes_no_record_of_a_restored_copy_unless_it_is_given() {
    let script = format!(
        "{CREATE} --set mirror.archive.point.interval.ms=1000
        A limit-age t 1800000
        A write-dated t old
        A write-dated t old
        A write-dated t now
        A write-dated t now
        run add m t
        settle
        run restore m t --to 0s
        run restore m t --to 0s --prefix limited. --config retention.ms=1800000
        skip-hours 1
        {}
        B expect-distinct limited.t 0
        B expect-distinct restore.t 4",
        "settle\n".repeat(5)
    );
    let configs = ["log.retention.check.interval.ms=60000"];
    judge_script_with([Shape::Single; 2], &configs, &script, |printed| {
        assert!(printed.is_empty());
    });
}

/// The paused topic lacks the second transaction, so the failover truncates and saves what follows.
#[test]
fn a_purge_is_complete_only_without_saved_records_and_drills() {
    let script = format!(
        "{CREATE}
        A create other
        A transact t other
        run add m t other
        settle
        run drill create m t
        print-json purge m t --yes
        run purge m other --yes
        run drill delete m --prefix drill. --yes
        run pause m other
        print-json purge m other --yes
        A transact t other
        A write t 0
        settle
        kill A1
        run failover m --all --consistent --yes
        print-json purge m t --yes
        run purge m other --yes
        run delete m --yes
        exit 2 purge m t --yes
        run truncated delete m t --yes
        run purge m t --yes"
    );
    judge_script(&script, |printed| {
        let remedies = [
            "tarn mirror drill delete m --prefix drill.",
            "other does not follow the source",
            "tarn mirror truncated delete m t",
        ];
        for (purge, remedy) in printed.iter().zip(remedies) {
            let text = &purge.text;
            assert!(
                text.starts_with("exit code 2") && text.contains(remedy),
                "{text}"
            );
        }
    });
}

#[test]
fn a_point_with_untracked_transactions_is_restored_only_by_force() {
    let script = format!(
        "{CREATE} --set mirror.transactions.tracking.enable=false \
            --set mirror.archive.point.interval.ms=1000
        A create plain
        A write plain 0
        A transact t
        run add m t plain
        settle
        print-json restore m t --to 0s
        exit 1 restore m t --since 5s
        run restore m plain --to 0s
        B expect-distinct restore.plain 1
        run restore m t --to 0s --force
        A delete-records -1
        await deletion
        run undo m t --yes
        A expect-distinct t 1"
    );
    judge_script(&script, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 1"), "{text}");
        assert!(text.contains("parts of transactions"), "{text}");
    });
}

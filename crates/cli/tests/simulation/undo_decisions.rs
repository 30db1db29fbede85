//! Which records an undo returns, and when it needs the operator's consent.

use serde_json::{Value, json};
use tarn_model::incident::Printed;

use crate::judge_script;

const CREATE: &str = "run create m --config-file mirror.properties \
    --set mirror.source.topic.deletion.after.ms=0";
const ARCHIVE: &str =
    "--set mirror.archive.retention.ms=600000 --set mirror.archive.point.interval.ms=1000";

#[track_caller]
fn report(printed: &Printed) -> Value {
    assert!(printed.text.starts_with("exit code 0"), "{}", printed.text);
    let mut output: Value = serde_json::from_str(&printed.json).unwrap();
    output["stdout"].take()
}

#[track_caller]
fn assert_rejected(printed: &Printed, words: &str) {
    let text = &printed.text;
    assert!(text.starts_with("exit code 1"), "{text}");
    assert!(text.contains(words), "{text}");
}

#[test]
fn returned_records_displace_newer_ones_only_with_consent_and_their_number() {
    let script = format!(
        "{CREATE}
        A limit-size t 200
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete t
        A create t
        A limit-size t 200
        settle
        print undo m t --dry-run
        A write t 3
        A write t 4
        print undo m t --dry-run
        print undo m t --accept-removal --dry-run
        run undo m t --accept-removal --yes"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["deletes"], json!([]));
        assert_rejected(&printed[1], "would displace up to 2 newer records");
        assert_rejected(&printed[1], "To raise the limit, run: tarn topic config t");
        assert_rejected(&printed[1], "--set retention.bytes=200");
        assert_eq!(report(&printed[2])["plan"]["deletes"][0]["records"], 2);
    });
}

#[test]
fn a_full_topic_returns_to_its_empty_successor() {
    let script = format!(
        "{CREATE}
        A limit-size t 1500
        A write-padded t 1000
        A write-padded t 1000
        run add m t
        settle
        A delete t
        A create t
        A limit-size t 1500
        settle
        print-json undo m t --yes"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["partitions"][0]["records"], 2);
        let text = &printed[0].text;
        assert!(text.contains("t was full. If a producer writes"), "{text}");
    });
}

#[test]
fn only_a_codec_of_the_target_that_enlarges_the_returned_records_rejects_them() {
    let script = format!(
        "{CREATE}
        A set-codec t lz4
        A limit-size t 2400
        A write-padded t 5000
        run add m t
        settle
        A delete t
        A create t
        A set-codec t zstd
        A limit-size t 2400
        settle
        print undo m t --dry-run
        A set-codec t uncompressed
        settle
        print undo m t --dry-run
        A set-codec t snappy
        A write t 1
        settle
        run undo m t --yes
        A expect-distinct t 2"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["deletes"], json!([]));
        assert_rejected(&printed[1], "deleted again: retention.bytes is 2400");
        assert_rejected(&printed[1], "--set retention.bytes=2400");
    });
}

#[test]
fn newer_records_behind_an_open_transaction_are_not_displaced() {
    let script = format!(
        "{CREATE}
        A limit-size t 200
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete t
        A create t
        A limit-size t 200
        settle
        A leave-open t
        A write t 3
        print-json undo m t --dry-run"
    );
    judge_script(&script, |printed| {
        assert_rejected(&printed[0], "would displace up to");
    });
}

/// The first new record is an hour old, and the second one exceeds the size limit.
#[test]
fn a_recreated_topic_gets_no_limit_that_would_remove_its_records() {
    let script = format!(
        "{CREATE}
        A limit-size t 1000
        A limit-age t 1800000
        A write t 0
        run add m t
        settle
        A delete t
        A create t
        settle
        print undo m t --dry-run
        A write-dated t old
        print undo m t --dry-run
        A write-padded t 1000
        print-json undo m t --yes
        settle
        A expect-distinct t 3"
    );
    judge_script(&script, |printed| {
        let limits = ["retention.ms=1800000", "retention.bytes=1000"];
        for (withheld, printed) in printed.iter().enumerate() {
            let undo = report(printed);
            assert_eq!(undo["plan"]["deletes"], json!([]), "{undo}");
            for (index, limit) in limits.into_iter().enumerate() {
                let is_set = undo["plan"]["reconfigures"].to_string().contains(limit);
                let is_named = undo["warnings"].to_string().contains(limit);
                let expected = (index >= withheld, index < withheld);
                assert_eq!((is_set, is_named), expected, "{limit}: {undo}");
            }
        }
        let warnings = report(&printed[2])["warnings"].to_string();
        for limit in limits {
            let command = format!("config t --bootstrap-server 127.0.0.1:9000 --set {limit}");
            assert!(warnings.contains(&command), "{warnings}");
        }
    });
}

#[test]
fn the_plan_counts_the_records_of_a_recreated_topic_that_becomes_a_table_again() {
    let script = format!(
        "{CREATE}
        A set-policy t compact
        A write t 0
        run add m t
        settle
        A delete t
        A create t
        settle
        print undo m t --dry-run
        A write t 1
        A write t 1
        print undo m t --dry-run"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["deletes"], json!([]));
        assert_eq!(report(&printed[1])["plan"]["deletes"][0]["records"], 2);
    });
}

#[test]
fn returned_records_count_as_the_target_will_store_them() {
    let script = format!(
        "{CREATE}
        A set-codec t gzip
        A limit-size t 3000
        A write-padded t 2000
        run add m t
        settle
        A delete t
        A create t
        A set-codec t gzip
        A limit-size t 3000
        settle
        A write-padded t 2000
        print undo m t --dry-run
        A set-codec t uncompressed
        settle
        A write-padded t 1000
        print undo m t --dry-run"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["deletes"], json!([]));
        assert_rejected(&printed[1], "would displace up to 2 newer records");
    });
}

#[test]
fn a_young_record_between_late_ones_shows_that_the_retention_has_kept_a_deleted_topic() {
    let script = format!(
        "{CREATE}
        A write-dated t old
        A write-dated t now
        A write-dated t old
        A limit-age t 1800000
        run add m t
        settle
        A delete t
        settle
        print undo m t --dry-run"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["appends"][0]["records"], 3);
    });
}

#[test]
fn a_table_that_has_lost_its_policy_is_reported_and_keeps_its_newer_values() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A set-policy t compact
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A set-policy t delete
        settle
        A delete-records 3
        A write t 0
        settle
        print history m --kind deletion
        print undo m t --dry-run
        A set-policy t compact
        settle
        print-json undo m t --yes"
    );
    judge_script(&script, |printed| {
        let events = &printed[0].json;
        assert!(events.contains("former cleanup.policy"), "{events}");
        assert_rejected(&printed[1], "cleanup.policy is delete, and was compact");
        assert_eq!(report(&printed[2])["partitions"][0]["records"], 2);
    });
}

/// The topic was created as a table, and corrected before it got three records of one key.
fn deleted_log_that_was_a_table(ending: &str) -> String {
    format!(
        "{CREATE}
        A set-policy t compact
        run add m t
        settle
        A set-policy t delete
        settle
        A write t 0
        A write t 0
        A write t 0
        settle
        A delete t
        await deletion
        {ending}"
    )
}

#[test]
fn a_deleted_log_that_was_a_table_returns_whole_with_consent() {
    let ending = "print undo m t --dry-run
        run undo m t --accept-removal --yes
        A expect-distinct t 3";
    judge_script(&deleted_log_that_was_a_table(ending), |printed| {
        assert_rejected(&printed[0], "--accept-removal returns all its records");
    });
}

#[test]
fn a_former_log_returns_as_a_table_only_with_consent() {
    let ending = "A create t
        A set-policy t compact
        settle
        print undo m t --dry-run
        print undo m t --accept-removal --dry-run";
    judge_script(&deleted_log_that_was_a_table(ending), |printed| {
        assert_rejected(&printed[0], "was a log when it was deleted");
        let warnings = report(&printed[1])["warnings"].to_string();
        assert!(warnings.contains("no record without a key"), "{warnings}");
    });
}

const RESTART: &str = "kill B1\nstart B1\nsettle\nsettle";

#[test]
fn a_deletion_before_the_loss_of_its_topic_returns_after_a_restart() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete-records 2
        settle
        mark
        A delete t
        settle
        {RESTART}
        print undo m t --since $MARK --dry-run
        print-json undo m t --yes
        A expect-distinct t 3
        print undo m t --since 9m --dry-run"
    );
    judge_script(&script, |printed| {
        let late = report(&printed[0])["warnings"].to_string();
        assert!(late.contains("To include them, use --since"), "{late}");
        assert_eq!(report(&printed[1])["partitions"][0]["records"], 3);
        let again = report(&printed[2])["warnings"].to_string();
        assert!(!again.contains("former topic"), "{again}");
    });
}

#[test]
fn an_undo_names_the_records_of_a_replaced_topic_that_only_a_restore_has() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write t 0
        A write t 1
        run add m t
        settle
        A delete-records 1
        settle
        mark
        A delete t
        settle
        run undo m t --since $MARK --yes
        A expect-distinct t 1
        {RESTART}
        print undo m t --since 9m --dry-run"
    );
    judge_script(&script, |printed| {
        let warnings = report(&printed[0])["warnings"].to_string();
        assert!(warnings.contains("mirror restore m t --to"), "{warnings}");
    });
}

#[test]
fn a_table_stays_a_table_with_a_time_after_the_loss_of_its_policy() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A set-policy t compact
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A set-policy t delete
        settle
        mark
        settle
        A delete-records 3
        A write t 0
        settle
        {RESTART}
        print undo m t --since $MARK --dry-run
        A set-policy t compact
        settle
        print-json undo m t --since $MARK --yes"
    );
    judge_script(&script, |printed| {
        assert_rejected(&printed[0], "cleanup.policy=compact, and use --since");
        assert_eq!(report(&printed[1])["partitions"][0]["records"], 2);
    });
}

/// The first record is an hour old, and the new retention is 50 minutes.
#[test]
fn a_retention_that_was_lowered_before_the_deletion_of_its_topic_does_not_return() {
    let script = format!(
        "{CREATE}
        A write-dated t old
        A write t 0
        run add m t
        settle
        A limit-age t 3000000
        settle
        A delete t
        settle
        print undo m t --dry-run
        A create t
        A limit-age t -1
        settle
        run undo m t --yes
        A expect-distinct t 2"
    );
    judge_script(&script, |printed| {
        assert_rejected(&printed[0], "retention.ms is 3000000");
    });
}

#[test]
fn a_topic_that_is_older_than_its_retention_gets_back_what_the_retention_covers() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write-dated t old
        A write-dated t old
        A write t 0
        A write t 1
        A write t 2
        A limit-age t 1800000
        run add m t
        settle
        A delete-records 5
        settle
        print-json undo m t --yes
        A limit-age t -1
        print-json undo m t --since 5m --yes"
    );
    judge_script(&script, |printed| {
        let undo = report(&printed[0]);
        assert_eq!(undo["partitions"][0]["records"], 3, "{undo}");
        assert_eq!(undo["partitions"][0]["startOffset"], 2, "{undo}");
        assert!(undo["warnings"].to_string().contains("left out"), "{undo}");
        let rest = report(&printed[1]);
        assert_eq!(rest["partitions"][0]["records"], 2, "{rest}");
    });
}

#[test]
fn an_expected_deletion_returns_only_by_name_and_a_young_topic_blocks_no_undo() {
    let script = format!(
        "{CREATE} {ARCHIVE} --set mirror.archive.expected.deletions=t
        A write t 0
        A write t 1
        run add m t
        settle
        A create young
        A write young 0
        run add m young
        A delete-records 2
        settle
        print undo m --all --since 5m --dry-run
        print undo m t young --since 5m --dry-run"
    );
    judge_script(&script, |printed| {
        let all = report(&printed[0]);
        assert_eq!(all["topics"], json!([]));
        assert!(all["warnings"].to_string().contains("of t do not"), "{all}");
        let named = report(&printed[1]);
        assert_eq!(named["plan"]["appends"][0]["records"], 2, "{named}");
        assert_eq!(named["unchanged"], json!(["young"]));
    });
}

/// The points are a minute apart, and the first one has only the topic `other`.
#[test]
fn records_that_were_deleted_before_the_first_point_of_their_topic_return() {
    let script = format!(
        "{CREATE} --set mirror.archive.retention.ms=600000
        A create other
        run add m other
        settle
        A write t 0
        A write t 1
        run add m t
        settle
        A delete-records 2
        settle
        print-json undo m t --yes"
    );
    judge_script(&script, |printed| {
        let undo = report(&printed[0]);
        assert_eq!(undo["partitions"][0]["records"], 2, "{undo}");
    });
}

#[test]
fn a_purged_topic_blocks_no_undo_of_the_others() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A create other
        A write other 0
        A write t 0
        run add m t other
        settle
        A delete-records 1
        A delete other
        settle
        print-json purge m t --yes
        print undo m --all --since 5m --dry-run"
    );
    judge_script(&script, |printed| {
        let undo = report(&printed[1]);
        assert_eq!(undo["topics"][0]["topic"], "other", "{undo}");
        assert_eq!(undo["unchanged"], json!(["t"]));
        assert!(undo["warnings"].to_string().contains("purged"), "{undo}");
    });
}

#[test]
fn accepted_records_return_only_to_a_named_topic_by_force() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write t 0
        A write t 1
        A write t 2
        run add m t
        settle
        A delete-records 1
        settle
        run accept m t --yes
        settle
        print undo m t --since 5m --dry-run
        A delete-records 2
        settle
        print-json undo m t --since 5m --yes
        settle
        print-json undo m t --since 5m --yes
        print undo m --all --since 5m --force --dry-run
        print undo m t --since 5m --force --dry-run"
    );
    judge_script(&script, |printed| {
        let [before, first, repeated, unnamed, forced] = printed else {
            panic!("{printed:?}");
        };
        for undo in [before, repeated, unnamed].map(report) {
            assert_eq!(undo["topics"], json!([]), "{undo}");
            let warnings = undo["warnings"].to_string();
            assert!(warnings.contains("data of t is left out"), "{undo}");
        }
        assert_eq!(report(first)["partitions"][0]["startOffset"], 1);
        assert_eq!(report(forced)["partitions"][0]["startOffset"], 0);
        let warnings = report(forced)["warnings"].to_string();
        assert!(
            warnings.contains("Accepted data of t returns"),
            "{warnings}"
        );
    });
}

#[test]
fn an_accepted_topic_returns_only_by_force() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A create other
        A write t 0
        run add m t other
        settle
        A delete t
        await deletion
        run accept m t --yes
        settle
        print undo m t --since 5m --dry-run
        print undo m t --since 5m --force --dry-run"
    );
    judge_script(&script, |printed| {
        let (plain, forced) = (report(&printed[0]), report(&printed[1]));
        assert_eq!(plain["topics"], json!([]), "{plain}");
        assert!(plain["warnings"].to_string().contains("is left out"));
        assert_eq!(forced["topics"][0]["topic"], "t", "{forced}");
        assert!(forced["warnings"].to_string().contains("of t returns"));
    });
}

#[test]
fn a_late_batch_does_not_hide_the_deletion_of_younger_records() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write-dated t old
        A write-dated t now
        A write-dated t old
        A write-dated t now
        A limit-age t 1800000
        run add m t
        settle
        A delete-records 3
        settle
        print history m --kind deletion"
    );
    judge_script(&script, |printed| {
        let events = &printed[0].json;
        assert!(events.contains("3 offsets were deleted"), "{events}");
    });
}

#[test]
fn a_deletion_of_records_without_timestamps_is_reported() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write-dated t absent
        A write-dated t absent
        run add m t
        settle
        A delete-records 1
        settle
        print undo m --all --dry-run"
    );
    judge_script(&script, |printed| {
        assert_eq!(report(&printed[0])["plan"]["appends"][0]["records"], 1);
    });
}

#[test]
fn a_topic_that_both_clusters_have_deleted_returns_to_the_source_from_the_archive() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A create other
        A write t 0
        A write t 1
        run add m t other
        settle
        A delete t
        settle
        B delete t
        settle
        print undo m t --dry-run
        print-json undo m t --since 5m --yes
        settle
        run verify m t"
    );
    judge_script(&script, |printed| {
        assert_rejected(&printed[0], "had not failed over");
        let undo = report(&printed[1]);
        assert_eq!(undo["partitions"][0]["records"], 2, "{undo}");
        assert_eq!(undo["verified"], true);
    });
}

#[test]
fn a_plan_asks_for_each_restore_point_once_and_not_for_each_topic() {
    let each = |line: &str| {
        let lines = (0..40).map(|number| line.replace("TOPIC", &format!("t{number}")));
        Vec::from_iter(lines).join("\n")
    };
    let script = format!(
        "{CREATE} --set mirror.archive.point.interval.ms=10000
        {}
        run add m --all
        settle
        {}
        await deletion
        B limit-plans 20 undo m --all --since 5m --dry-run",
        each("A create TOPIC\nA write TOPIC 0"),
        each("A purge TOPIC 1")
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

/// The second deletion follows the plan of the undo, and precedes its end.
#[test]
fn a_deletion_during_an_undo_is_still_reported_after_a_restart() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write t 0
        A write t 1
        run add m t
        settle
        A delete-records 1
        await deletion
        kill-at-produce 2 undo m t --yes
        A delete-records 2
        settle
        run undo m t --yes
        A expect-distinct t 1
        settle
        {RESTART}
        await deletion
        run undo m t --yes
        A expect-distinct t 2
        await healthy"
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

#[test]
fn the_report_at_the_resume_of_an_undone_topic_ends_without_a_second_copy() {
    let script = format!(
        "{CREATE} {ARCHIVE}
        A write t 0
        run add m t
        settle
        run pause m t
        A delete-records 1
        settle
        run undo m t --yes
        run resume m t
        await deletion
        run undo m t --yes
        A expect-distinct t 1
        await healthy"
    );
    judge_script(&script, |printed| assert!(printed.is_empty()));
}

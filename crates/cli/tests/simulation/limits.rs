//! A failback offers to replace the table updates that an outage has lost, but not a later one. It
//! makes no group skip a record unnoticed.

use crate::judge_script;

/// Both clusters write key 0. `tests/diagnoses/scripts.txt` describes the lines.
const SCRIPT: &str = "
run create m --config-file mirror.properties
A create-table table
A write table 0
run add m table
settle
run pause m table
settle
A write table 0
kill A1
run failover m --all --consistent=false --yes
B write table 0
start A1
settle
settle
print failback m --all --dry-run

A write table 0
print failback m --all --yes
print failback m --all --accept-removal --yes
A expect-ids table 1 2 4
";

#[test]
fn no_answer_replaces_a_value_from_after_the_failover() {
    judge_script(SCRIPT, |printed| {
        assert_eq!(printed.len(), 3);
        for (output, has_newer_value) in printed.iter().zip([false, true, true]) {
            let (text, json) = (&output.text, &output.json);
            assert!(text.starts_with("exit code 1"), "{text}");
            assert!(json.contains(r#""--reconcile-tables=false""#), "{json}");
            let replaces = json.contains(r#""--reconcile-tables""#);
            assert_eq!(replaces, !has_newer_value, "{json}");
            let is_explained = text.contains("can be newer than Tarn's");
            assert_eq!(is_explained, has_newer_value, "{text}");
        }
    });
}

/// The group `g` has read a lost input on the source, and its result in `table` is lost too.
const LOST_INPUT: &str = "
run create m --config-file mirror.properties
A create-table table
A write t 0
A write table 0
A commit 1
run add m t table
settle
run pause m --all
settle
A write t 0
A write table 0
A commit 2
kill A1
run failover m --all --consistent=false --yes
B write t 0
B write table 0
B commit 2
start A1
settle
settle
print failback m --all --reconcile-tables --skip-lost t --dry-run
";

#[test]
fn a_plan_says_that_results_lack_the_lost_input_although_no_group_skips_it() {
    judge_script(LOST_INPUT, |printed| {
        let text = &printed[0].text;
        for words in [
            "Group g can repeat up to 1 record in t.",
            "Results computed on Tarn lack lost input that was not replayed",
        ] {
            assert!(text.contains(words), "{words}: {text}");
        }
        assert!(
            !text.contains("can skip") && !text.contains("is right"),
            "{text}"
        );
    });
}

/// The open transaction stands for a producer that keeps writing to the destination.
const KEPT_TABLE: &str = "
run create m --config-file mirror.properties
A create-table table
A write table 0
run add m table
settle
run failover m --all --consistent=false --yes
B write table 0
A write table 0
B leave-open table
print failback m --all --reconcile-tables=false --dry-run
";

#[test]
fn a_table_that_kafka_keeps_takes_no_record_of_a_running_producer() {
    judge_script(KEPT_TABLE, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 0"), "{text}");
        assert!(
            text.contains("Tarn copies none of their new records"),
            "{text}"
        );
        assert!(!text.contains("Append "), "{text}");
        let number_after = |words: &str| -> i64 {
            let (_, rest) = text.split_once(words).expect(text);
            rest.split(' ').next().unwrap().parse().unwrap()
        };
        let truncated = number_after("Then truncate on Tarn up to ");
        assert_eq!([truncated, number_after("it has up to ")], [2, 2], "{text}");
    });
}

/// Each run finds 200 records that its plan has not seen, and that exceed the size limit. The group
/// `g` is at offset 1 during the first run, and has read everything during the last one.
const GROWTH: &str = "
run create m --config-file mirror.properties
A limit-size t 1000
A write t 0
A write t 0
A write t 0
A commit 1
run add m t
settle
run failover m --all --consistent=false --yes
settle
B write t 0
B write-held t 200
print failback m --all --yes

B write-held t 200
B commit 407
print failback m --all --yes
";

#[test]
fn records_that_follow_the_plan_stop_the_copy_only_if_a_group_needs_their_room() {
    judge_script(GROWTH, |printed| {
        let [stopped, continued] = printed else {
            panic!("{printed:?}");
        };
        let remedy = "that group g has not read. Raise retention.bytes from 1000 to ";
        let text = &stopped.text;
        assert!(text.starts_with("exit code 2"), "{text}");
        for words in [
            "The copy also takes later records",
            "The copy has stopped before it makes Kafka lose data",
            remedy,
        ] {
            assert!(text.contains(words), "{text}");
        }
        // The command is repeated for its JSON, and that plan finds the records still uncopied.
        let json = &stopped.json;
        assert!(json.contains("this run has changed nothing"), "{json}");
        assert!(json.contains(remedy), "{json}");

        let text = &continued.text;
        assert!(text.starts_with("exit code 0"), "{text}");
        assert!(text.contains("Copied and verified 401 records"), "{text}");
    });
}

/// Only the source limits the size. The 50 new records appear after the plan.
fn lower_limit(bytes: i64, ending: &str) -> String {
    format!(
        "run create m --config-file mirror.properties
        A write t 0
        run add m t
        settle
        run failover m --all --consistent=false --yes
        settle
        A limit-size t {bytes}
        B write-held t 50
        {ending}"
    )
}

#[test]
fn a_lower_size_limit_than_tarns_stops_only_a_copy_that_exceeds_it() {
    let ending = "print failback m --all --copy-configs=false --yes";
    let reason = "copied ones that Tarn would keep. Raise retention.bytes from 500 to ";
    judge_script(&lower_limit(500, ending), |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 2"), "{text}");
        let command = "run: tarn topic config t --bootstrap-server 127.0.0.1:9000";
        let raise = format!("To raise the limit, {command} --set retention.bytes=");
        let set_back = format!("are read, {command} --set retention.bytes=500");
        for words in [reason, &raise, &set_back] {
            assert!(text.contains(words), "{text}");
        }
    });
    // The originals are truncated, so a complete copy must fit too.
    let ending = "kill-at-move failback m --all --copy-configs=false --yes
        A limit-size t 500
        settle
        print failback m --all --copy-configs=false --dry-run";
    judge_script(&lower_limit(1_000_000, ending), |printed| {
        let resumed = &printed[0].text;
        assert!(resumed.starts_with("exit code 1"), "{resumed}");
        assert!(resumed.contains(reason), "{resumed}");
    });
}

/// The source has lost the topic, which is full on the destination. The group `g` lags.
const MISSING_TOPIC: &str = "
run create m --config-file mirror.properties
A limit-size t 1500
A write t 0
run add m t
settle
run failover m --all --consistent=false --yes
settle
A delete t
B write-padded t 1000
B write-padded t 1000
B commit 0
print failback m --all --dry-run
B limit-size t 9000
settle
run failback m --all --copy-configs --yes
";

#[test]
fn the_limit_of_a_topic_that_kafka_lacks_is_raised_on_tarn() {
    judge_script(MISSING_TOPIC, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 1"), "{text}");
        let raise = "run: tarn topic config t --bootstrap-server 127.0.0.1:9016";
        for words in [raise, "With --copy-configs"] {
            assert!(text.contains(words), "{text}");
        }
    });
}

/// The limit has room for the lost record, but not for the one that reconciles its key.
const RECONCILIATION: &str = "
run create m --config-file mirror.properties
A set-policy t compact,delete
A limit-size t 120
A write t 0
run add m t
settle
run pause m t
settle
A write t 0
run failover m --all --consistent=false --yes
settle
print failback m --all --reconcile-tables --yes
A limit-size t 1000
B limit-size t 1000
settle
run failback m --all --reconcile-tables --yes
A expect-values 0=1
";

#[test]
fn the_records_that_reconcile_a_table_displace_no_needed_record() {
    judge_script(RECONCILIATION, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 2"), "{text}");
        for words in ["and retention.bytes is 120 on Kafka", "To raise the limit"] {
            assert!(text.contains(words), "{text}");
        }
    });
}

/// Only the source has a short retention. The first new record appears after the plan.
const FIRST_RECORD: &str = "
run create m --config-file mirror.properties
A write t 0
run add m t
settle
run failover m --all --consistent=false --yes
settle
A limit-age t 3600000
B write-held t 1
print failback m --all --copy-configs=false --yes
";

#[test]
fn a_first_record_that_follows_the_plan_is_not_copied_to_a_stricter_retention() {
    judge_script(FIRST_RECORD, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 2"), "{text}");
        let reason = "Kafka would remove the copied records of t-0";
        assert!(text.contains(reason), "{text}");
    });
}

/// The source deletes the record at which the group `g` would continue.
const DELETION: &str = "
run create m --config-file mirror.properties
A write t 0
A write t 0
A write t 0
A commit 1
run add m t
settle
run failover m --all --consistent=false --yes
settle
B write t 0
A delete-records 2
print failback m --all --yes
";

#[test]
fn a_group_that_is_raised_to_the_log_start_is_reported_with_the_records_that_it_skips() {
    judge_script(DELETION, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 0"), "{text}");
        let warning = "Kafka has deleted before they were read: g (up to 1 record of t)";
        assert!(text.contains(warning), "{text}");
        assert!(!text.contains("may receive some records again"), "{text}");
    });
}

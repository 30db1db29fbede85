//! From the cutover of a failback on, only Kafka accepts writes, unless it fails again.
//! `tests/diagnoses/scripts.txt` describes the lines. Each write has the next ID.

use serde_json::{Value, json};
use tarn_model::incident::{Printed, Shape};

use crate::choices::{answers, choices};
use crate::{document, judge_script, judge_script_on};

/// Both topics get a record before the failover, and one after it. The group `g` reads them all.
const FAILED_OVER: &str = "
run create m --config-file mirror.properties
A create-table table
A write t 0
A write table 0
A commit 1
run add m t table
await healthy
run failover m --all --consistent=false --yes
B write t 0
B write table 1
B commit 100
";

fn verdict(status: &Printed) -> Value {
    document(status)["mirrors"][0]["verdict"].take()
}

/// Each broker is lost in turn, and so is the leader.
#[test]
fn a_write_after_the_cutover_is_rejected_by_every_leader() {
    let lose =
        |node: &str| format!("kill {node}\nsettle\nexpect-read-only t\nstart {node}\nsettle\n");
    let script = format!(
        "{FAILED_OVER}
        kill-at-cutover failback m --all --yes
        expect-read-only t
        {}
        run failback m --all --yes
        A expect-ids t 1 3",
        ["B1", "B2", "B3"].map(lose).concat()
    );
    judge_script_on([Shape::Single, Shape::Combined], &script, |_| {});
}

/// Kafka's offsets mean other records on Tarn until the truncation.
#[test]
fn no_offset_is_synced_before_the_truncation() {
    let script = format!(
        "{FAILED_OVER}
        kill-at-move failback m --all --yes
        A consumer expect g t 2
        A write t 0
        A commit 3
        A consumer commit other t 1
        settle
        settle
        B consumer expect g t 100
        B consumer expect other t -1
        print status m
        run failback m --all --yes
        A consumer expect g t 3
        B consumer expect g t 3
        B consumer expect other t 1"
    );
    judge_script(&script, |printed| {
        let verdict = verdict(&printed[0]);
        assert_eq!(verdict["action"]["command"], "tarn mirror failback m --all");
        let advice = verdict["advice"].to_string();
        assert!(advice.contains("Start the applications"), "{advice}");
    });
}

#[test]
fn a_failover_after_the_cutover_keeps_every_record_and_a_second_return_copies_each_once() {
    for stage in ["cutover", "move"] {
        let script = format!(
            "{FAILED_OVER}
            kill-at-{stage} failback m --all --yes
            kill A1
            settle
            print status m
            run failover m --all --yes
            B expect-ids t 1 3
            B expect-ids table 2 4
            B write t 0
            B write table 1
            await awaitingSource
            start A1
            settle
            run salvage m --all
            await failedOver
            run failback m --all --yes
            A expect-ids t 1 3 5
            A expect-ids table 2 4 6
            await healthy"
        );
        judge_script(&script, |printed| {
            let action = &verdict(&printed[0])["action"];
            assert_eq!(action["kind"], "failover", "{}", printed[0].text);
        });
    }
}

/// Kafka accepts the records 5 and 6 before it fails again, and Tarn then accepts 7 and 8.
#[test]
fn what_kafka_has_accepted_between_the_move_and_a_second_outage_counts_as_lost() {
    let script = format!(
        "{FAILED_OVER}
        kill-at-move failback m --all --yes
        A write t 0
        A write table 2
        kill A1
        settle
        run failover m --all --yes
        B write t 0
        B write table 3
        B commit 101
        start A1
        await unsalvaged
        run salvage m --all
        print failback m --all --yes
        run truncated export m t --salvaged --to-topic t
        B expect-ids t 1 3 7 5
        run failback m --all --reconcile-tables=false --yes
        A expect-ids t 1 3 5 7 5
        A expect-ids table 2 4 6
        B expect-saved 8"
    );
    judge_script(&script, |printed| {
        let expected = json!([["lostRecords", ["t"]], ["tables", ["table"]]]);
        assert_eq!(choices(&printed[0]), expected);
        let both = json!(["--reconcile-tables", "--reconcile-tables=false"]);
        assert_eq!(answers(&printed[0]), both);
    });
}

/// Kafka accepts one value after the move, and one after the second failover.
#[test]
fn no_command_replaces_a_value_that_kafka_has_accepted_since_a_second_failover() {
    let script = format!(
        "{FAILED_OVER}
        kill-at-move failback m --all --yes
        A write table 2
        settle
        run failover m --all --consistent=false --yes
        settle
        A write table 2
        B write table 3
        print failback m --all --yes"
    );
    judge_script(&script, |printed| {
        assert_eq!(choices(&printed[0]), json!([["tables", ["table"]]]));
        assert_eq!(answers(&printed[0]), json!(["--reconcile-tables=false"]));
    });
}

#[test]
fn the_status_shows_what_kafka_accepts_after_a_second_failover() {
    let script = format!(
        "{FAILED_OVER}
        kill-at-move failback m --all --yes
        A write t 0
        run failover m --all --consistent=false --yes
        settle
        print-json status m
        A write t 0
        A write t 0
        print-json status m"
    );
    judge_script(&script, |printed| {
        let written = |status| verdict(status)["usage"][0]["writtenOnKafka"].take();
        assert_eq!(written(&printed[0]), Value::Null);
        assert_eq!(written(&printed[1]), 2);
    });
}

/// The truncation would remove the position of such a group while it reads.
#[test]
fn the_cutover_waits_for_a_group_on_tarn_that_the_mirror_does_not_sync() {
    let script = format!(
        "{FAILED_OVER}
        run config m --set mirror.groups.exclude=g --yes
        B consumer join
        print-json failback m --all --deadline 8s --yes
        B write t 0"
    );
    judge_script(&script, |printed| {
        let error = document(&printed[0])["error"].to_string();
        assert!(error.contains("consumers of group g to stop"), "{error}");
    });
}

/// The applications write on Kafka after a whole failback, and on Tarn during the second outage.
#[test]
fn every_record_returns_if_kafka_fails_again_after_a_failback() {
    let script = format!(
        "{FAILED_OVER}
        run failback m --all --yes
        A write t 0
        A write table 2
        settle
        kill A1
        await sourceDown
        run failover m --all --yes
        B write t 0
        B write table 3
        start A1
        await failedOver
        run failback m --all --yes
        A expect-ids t 1 3 5 7
        A expect-ids table 2 4 6 8"
    );
    judge_script(&script, |_| {});
}

/// The throttle lets the mirror copy back only the first of three large records.
#[test]
fn after_the_truncation_the_status_and_a_failover_report_what_is_not_copied_back() {
    let script = "
        run create m --config-file mirror.properties
        A write t 0
        A limit-batch t 1000
        run add m t
        await healthy
        run failover m --all --consistent=false --yes
        B write-padded t 900
        B write-padded t 900
        B write-padded t 900
        run config m --set mirror.throttled.rate=1 --yes
        run failback m --all --yes
        await lagging
        print status m
        kill A1
        await sourceDown
        print status m
        print-json failover m --all --yes
        B expect-ids t 1 2
        B expect-saved 4";
    let configs = ["mirror.fetch.response.max.bytes=600"];
    crate::judge_script_with([Shape::Single; 2], &configs, script, |printed| {
        let [lagging, down, failover] = printed else {
            panic!("{printed:?}");
        };
        assert_eq!(document(lagging)["mirrors"][0]["lagRecords"], 2);
        assert_eq!(verdict(down)["lostOffsets"], 2, "{}", down.text);
        assert_eq!(document(failover)["loss"]["lostAtLeast"], 2);
    });
}

/// The group reads a copied record on Kafka before the failback is finished.
#[test]
fn a_group_that_continues_on_kafka_after_a_reconciliation_causes_no_warning() {
    let script = "
        run create m --config-file mirror.properties
        A create-table table
        A write t 0
        A commit 1
        run add m t table
        settle
        run pause m table
        settle
        A write table 0
        run failover m --all --consistent=false --yes
        B write t 0
        B write table 1
        kill-at-move failback m --all --reconcile-tables --yes
        A write t 0
        A commit 3
        print-json failback m --all --reconcile-tables --yes
        A consumer expect g t 3";
    judge_script(script, |printed| {
        let text = &printed[0].text;
        assert!(text.starts_with("exit code 0"), "{text}");
        let warnings = document(&printed[0])["warnings"].to_string();
        assert!(!warnings.contains("group"), "{warnings}");
        assert!(!text.contains("had read further"), "{text}");
    });
}

//! Ending a copy is not a failover, and the status fits on a screen and hides no due action.
//! `tests/diagnoses/scripts.txt` describes the lines. Each write has the next ID.

use serde_json::json;
use tarn_model::incident::Printed;

use crate::{document, judge_script};

const CALM: &str = "No action is needed";
/// Only `t` has an ACL, so only that topic can be fenced.
const MIRRORING: &str = "
run create m --config-file mirror.properties
run config m --set mirror.check.interval.ms=0 --yes
A grant
B grant
A create other
A write t 0
A commit 1
run add m t other
await healthy
";

#[track_caller]
fn assert_prints(printed: &Printed, part: &str) {
    assert!(printed.text.contains(part), "{part}: {}", printed.text);
}

/// A failover would truncate the half transaction, skip offsets and fence `t`.
#[test]
fn a_delete_ends_the_copy_where_it_is_and_leaves_the_source_writable() {
    let script = "
run config m --set mirror.failover.fence=true --set mirror.failover.offset.gap=1000 --yes
run pause m other
settle
A transact t other
settle
print-json delete m --yes
B expect-ids t 1 2
B write t 0
B expect-ids t 1 2 4
settle
A write t 0
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        let plan = document(&printed[0]);
        assert_eq!(plan["endedTopics"], json!(["other", "t"]));
        assert_eq!(plan["onlyOnTarn"], json!([]));
    });
}

#[test]
fn a_delete_names_the_records_that_only_tarn_has_and_waits_for_a_failback() {
    let script = "
run failover m --all --yes
B write t 1
await failedOver
print delete m --dry-run
kill-at-cutover failback m --all --yes
print-json delete m --yes
expect-read-only t
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        assert_eq!(document(&printed[0])["onlyOnTarn"], json!(["t"]));
        assert_prints(&printed[1], "the failback of other, t has not finished");
    });
}

#[test]
fn a_delete_names_the_topics_that_tarn_has_not_copied_to_their_end() {
    let script = "
run pause m t
settle
print delete m --dry-run
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        assert_eq!(document(&printed[0])["incomplete"], json!(["t"]));
        assert_prints(&printed[0], "Tarn may lack records of 1 topic");
    });
}

#[test]
fn a_mirror_can_be_deleted_after_its_failback_to_a_rebuilt_kafka() {
    let script = "
run failover m --all --yes
B write t 1
A delete t
A delete other
settle
run failback m --all --copy-configs=false --copy-acls=false --yes
await rebuilt
print-json delete m --yes
B expect-ids t 1 2
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        assert_eq!(document(&printed[0])["onlyOnTarn"], json!([]));
        assert!(document(&printed[0])["error"].is_null(), "{printed:?}");
    });
}

#[test]
fn neither_an_exclusion_nor_a_later_failover_by_pattern_fences_a_topic() {
    let script = "
file excluded.yaml {mirrors: {m: {config-file: mirror.properties, configs: \
{mirror.topics.exclude: t, mirror.failover.fence: true}}}}
exit 1 apply excluded.yaml
run apply excluded.yaml --yes
settle
B write t 0
A write t 0
print-json failover m --regex .* --yes
settle
A write t 0
print failover m t --dry-run
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        let failover = document(&printed[0]);
        assert_eq!(failover["topics"], json!(["other"]));
        assert_eq!(failover["unchanged"], json!([]));
        assert_eq!(document(&printed[1])["unchanged"], json!(["t"]));
    });
}

#[test]
fn a_mistaken_compaction_needs_an_action_until_it_is_accepted() {
    let script = "
A set-policy t compact
settle
settle
print status m
run accept m t --yes
settle
print status m
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        assert_prints(&printed[0], "If it was a mistake, correct the policy");
        assert!(!printed[0].text.contains(CALM), "{}", printed[0].text);
        assert_prints(&printed[1], CALM);
    });
}

#[test]
fn a_commit_on_tarn_after_the_failback_is_reported_until_the_group_moves_or_is_excluded() {
    let script = "
run failover m --all --yes
B write t 1
B write t 2
run failback m --all --yes
await healthy
print status m
B consumer commit g t 3
settle
print status m
A consumer commit g t 3
settle
print status m
A write t 3
B consumer commit g t 4
settle
print status m
run config m --set mirror.groups.exclude=g --yes
settle
print status m
";
    judge_script(&[MIRRORING, script].concat(), |printed| {
        for (status, is_reported) in printed.iter().zip([false, true, false, true, false]) {
            let reset = "tarn group reset g --topic t:0 --to OFFSET";
            assert_eq!(status.text.contains(reset), is_reported, "{}", status.text);
            assert_eq!(status.text.contains(CALM), !is_reported, "{}", status.text);
        }
    });
}

#[test]
fn the_status_of_many_topics_fits_on_a_screen_in_each_step_of_an_outage() {
    let topics = (0..40).map(|index| format!("A create customer-orders-{index}\n"));
    let script = "
run add m --regex customer-.*
await healthy
print status m
kill A1
await sourceDown
print status m
run failover m --all --fence --yes
await awaitingSource
print status m
start A1
B write t 1
await fenced
print status m
";
    let script = [MIRRORING, &String::from_iter(topics), script].concat();
    judge_script(&script, |printed| {
        for status in printed {
            let (text, _) = status.text.split_once("standard error:").unwrap();
            let lines = text.lines().filter(|line| !line.starts_with("exit code"));
            let rows: usize = lines.map(|line| line.len().div_ceil(80).max(1)).sum();
            assert!(rows < 25, "{text}");
            let verdict = &document(status)["mirrors"][0]["verdict"];
            assert_prints(status, verdict["advice"].as_str().unwrap());
            let step = verdict["advice"].as_str().unwrap().lines().last().unwrap();
            assert!(step.split_whitespace().count() <= 40, "{step}");
        }
        assert_eq!(printed[2].text.matches("the fence is pending").count(), 1);
    });
}

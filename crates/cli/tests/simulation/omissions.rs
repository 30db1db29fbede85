//! Topics that a user has excluded, that the source has lost, or that no pattern can select.
//! `tests/diagnoses/scripts.txt` describes the lines of the scripts.

use serde_json::{Value, json};
use tarn_model::incident::Printed;

use crate::{document, judge_script};

const CREATE: &str = "
run create m --config-file mirror.properties
run config m --set mirror.check.interval.ms=0 --set mirror.source.topic.deletion.after.ms=0 --yes
A write t 0
A create tmp-1
A write tmp-1 0
run add m t tmp-1
await healthy
";

fn verdict(status: &Printed) -> Value {
    document(status)["mirrors"][0]["verdict"].clone()
}

#[track_caller]
fn assert_prints(printed: &Printed, part: &str) {
    assert!(printed.text.contains(part), "{part}: {}", printed.text);
}

/// The topic `__beat` is added by its name, although the default entry of the list matches it.
const EXCLUSION: &str = "
run config m --set mirror.acl.sync.enable=true --set mirror.topics.exclude=__.*,tmp-.* --yes
A create __beat
A write __beat 0
await healthy
print check m --full
run add m __beat
await healthy
A write tmp-1 1
settle
A write tmp-1 2
settle
print status m
print-json failover m --all --yes
B write t 1
B write __beat 1
await failedOver
print status m
print failback m --all --dry-run
B write tmp-1 3
print-json failback m --all --yes
await healthy
A expect-distinct __beat 2
A expect-distinct tmp-1 3
print status m
print failback m tmp-1 --dry-run
run config m --set mirror.topics.exclude=__.* --yes
print status m
";

#[test]
fn an_excluded_topic_takes_no_part_in_the_verdict_the_acl_sync_or_the_way_back() {
    judge_script(&[CREATE, EXCLUSION].concat(), |printed| {
        let [
            check,
            before,
            failover,
            status,
            plan,
            run,
            after,
            named,
            included,
        ] = printed
        else {
            panic!("{printed:?}");
        };
        assert_prints(check, "1 source topic is excluded by the prefix __");
        assert_prints(check, "__beat matches mirror.topics.exclude");
        assert_prints(check, "tmp-1 is excluded, and is no longer mirrored");
        // A split brain would be a problem.
        for status in [before, after] {
            let mirror = &document(status)["mirrors"][0];
            assert_eq!(mirror["problems"], json!([]), "{}", status.text);
            assert_eq!(mirror["states"], json!({"MIRRORING": 2, "STOPPED": 1}));
        }
        assert_eq!(document(failover)["unchanged"], json!([]));
        assert_prints(status, "tarn mirror failback m --all");
        assert!(!plan.text.contains("tmp-1"), "{}", plan.text);
        assert_eq!(document(run)["topics"], json!(["__beat", "t"]));
        assert_prints(run, "To return those records: tarn mirror failback m tmp-1");
        assert_eq!(document(named)["topics"], json!(["tmp-1"]));
        assert_ne!(verdict(included)["diagnosis"], "healthy");
    });
}

const WRITTEN_EXCLUSION: &str = "
run config m --set mirror.topics.exclude=tmp-.* --yes
settle
await healthy
run failover m --all --yes
B write t 1
B write tmp-1 1
await failedOver
print-json failback m --all --yes
await healthy
A expect-distinct tmp-1 1
print-json failback m tmp-1 --yes
A expect-distinct tmp-1 2
await healthy
B write tmp-1 2
";

#[test]
fn an_excluded_topic_returns_by_its_name_and_is_then_released() {
    judge_script(&[CREATE, WRITTEN_EXCLUSION].concat(), |printed| {
        assert_prints(&printed[0], "tarn mirror failback m tmp-1");
        assert_eq!(document(&printed[1])["excluded"], json!(["tmp-1"]));
    });
}

const EXCLUSION_AFTER_FAILOVER: &str = "
run failover m tmp-1 --yes
B write tmp-1 1
run config m --set mirror.topics.exclude=tmp-.* --yes
await failedOver
print status m
run failback m --all --yes
A expect-distinct tmp-1 2
";

#[test]
fn a_topic_that_an_operator_has_failed_over_returns_although_it_is_excluded() {
    judge_script(&[CREATE, EXCLUSION_AFTER_FAILOVER].concat(), |printed| {
        assert_prints(&printed[0], "tarn mirror failback m");
    });
}

#[test]
fn a_mirror_whose_topics_are_all_excluded_gets_no_command_that_would_fail() {
    let script = "run config m --set mirror.topics.exclude=t.* --yes\nawait empty\nprint status m";
    judge_script(&[CREATE, script].concat(), |printed| {
        assert_eq!(verdict(&printed[0])["action"], Value::Null);
        assert_prints(&printed[0], "first remove them from that list");
    });
}

/// The standby restarts while the source is down, so only its metadata knows of the deletion.
const DELETION: &str = "
A delete tmp-1
await deletion
kill A1
kill B1
start B1
await sourceDown
run failover m --all --yes
B write t 1
start A1
settle
run salvage m t
await failedOver
print status m
print-json failback m --all --yes
await failedOver
print status m
print-json failback m tmp-1 --yes
A expect-distinct tmp-1 1
";

#[test]
fn only_its_name_returns_a_topic_that_the_source_had_deleted() {
    judge_script(&[CREATE, DELETION].concat(), |printed| {
        let [before, all, after, named] = printed else {
            panic!("{printed:?}");
        };
        assert_prints(before, "tarn mirror failback m --all");
        assert_eq!(
            verdict(before)["action"]["command"],
            "tarn mirror failback m --all"
        );
        assert_eq!(document(all)["topics"], json!(["t"]));
        assert_prints(all, "deleted them before the failover: tmp-1.");
        for printed in [before, all, after] {
            assert_prints(printed, "first save any records that were written to them");
            assert_prints(printed, "rejects a topic that was created again");
        }
        assert_prints(after, "delete them on Tarn");
        assert_prints(after, "tarn mirror failback m tmp-1 --dry-run");
        assert_eq!(verdict(after)["action"], Value::Null);
        assert_eq!(document(named)["rebuilt"], json!(["tmp-1"]));
    });
}

/// The topic shares a transaction with the other one, and is first known to be only deleted.
const RECREATION: &str = "
A transact t tmp-1
settle
A delete tmp-1
await deletion
A create tmp-1
settle
settle
kill A1
settle
";

const FAILOVER_AFTER_RECREATION: &str = "
print failover m --regex tmp.* --dry-run
print failover m --all --dry-run
print-json failover m --all --yes
B write t 1
print-json failover m tmp-1 --consistent=false --yes
B write tmp-1 1
";

#[test]
fn only_its_name_fails_over_a_topic_that_the_source_has_recreated() {
    for restart in ["", "kill B1\nstart B1\nsettle"] {
        let script = [CREATE, RECREATION, restart, FAILOVER_AFTER_RECREATION].concat();
        judge_script(&script, |printed| {
            let [alone, preview, all, named] = printed else {
                panic!("{printed:?}");
            };
            for left_out in [alone, preview, all] {
                assert_prints(left_out, "exit code 1");
                assert_prints(left_out, "tarn mirror failover m tmp-1 --consistent=false");
            }
            assert_eq!(document(all)["topics"], json!(["t"]));
            assert_prints(named, "exit code 0");
            assert_eq!(document(named)["topics"], json!(["tmp-1"]));
        });
    }
}

const DELETION_OF_ALL: &str = "
run config m --set mirror.source.topic.deletion.policy=stop --yes
A delete t
A delete tmp-1
await failedOver
print status m
print failback m --all --dry-run
";

#[test]
fn a_failback_that_would_leave_out_every_topic_fails() {
    judge_script(&[CREATE, DELETION_OF_ALL].concat(), |printed| {
        assert_prints(&printed[0], "tarn mirror failback m t tmp-1 --dry-run");
        assert_prints(&printed[1], "exit code 1");
        assert_prints(&printed[1], "tarn mirror failback m t tmp-1");
    });
}

const VALUES: &str = r#"
print config m --set mirror.topics.include=a;b --dry-run
print create n --source $A --set mirror.topics.exclude='a' --dry-run
print create n --source $A --set mirror.topics.exclude='a'
file new.yaml {mirrors: {n: {source: "a:1", configs: {mirror.topics.include: "a b"}}}}
print apply new.yaml --dry-run
print config m --set mirror.archive.retention.ms=1.5d
print config m --set mirror.throttled.rate=50Mb --yes
"#;

#[test]
fn a_value_that_cannot_mean_what_it_seems_to_is_explained() {
    judge_script(&[CREATE, VALUES].concat(), |printed| {
        let [patterns @ .., unit, bits] = printed else {
            panic!("{printed:?}");
        };
        for rejected in patterns {
            assert_prints(rejected, "exit code 1");
            assert_prints(rejected, "cannot match");
        }
        assert_prints(unit, "with the units ms, s, m, h and d");
        assert_prints(bits, "exit code 1");
        assert_prints(bits, "can mean bits or bytes");
    });
}

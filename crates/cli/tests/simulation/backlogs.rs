//! Tracking and a salvage read megabytes from a distant source. `tests/diagnoses/scripts.txt`
//! describes the lines, except for those in `tests/model/src/incident/backlogs.rs`.

use serde_json::Value;
use tarn_model::incident::Shape;

use crate::judge_script_with;

/// A config, with the least and the most connections that may fetch under it.
const LIMITS: [(&str, &str); 2] = [
    ("mirror.catch.up.order=small_lag_first", "6 100"),
    ("mirror.throttled.rate=50000000", "0 5"),
];

/// Passes the report of the first command that the script prints to `judge`.
fn judge_with_and_without_throttle(script: &str, judge: impl Fn(&Value)) {
    for (config, connections) in LIMITS {
        let configs = [config, "offset.metadata.max.bytes=32000"];
        let script = script.replace("CONNECTIONS", connections);
        judge_script_with([Shape::Single; 2], &configs, &script, |printed| {
            let output: Value = serde_json::from_str(&printed[0].json).unwrap();
            assert_eq!(output["code"], 0, "{output}");
            judge(&output["stdout"]);
        });
    }
}

const HISTORY: &str = "
backlog distance
A transact t
backlog commits 150
A transact t
backlog commits 200
A consumer commit g t 1
run create m --config-file mirror.properties
backlog reset-connections
run add m t
settle
settle
backlog expect-connections CONNECTIONS
A transact t
A consumer commit g t 5
B consumer expect g t 5
settle
print-json failover m --all --consistent --dry-run
";

#[test]
fn the_history_of_the_internal_topics_is_read_in_ranges_unless_the_mirror_is_throttled() {
    judge_with_and_without_throttle(HISTORY, |plan| {
        assert_eq!(plan["consistency"]["available"], true, "{plan}");
        assert_eq!(plan["consistency"]["truncatedOffsets"], 0, "{plan}");
    });
}

const POLLED: &str = "
backlog distance
A transact t
backlog commits 350
run create m --config-file mirror.properties
run add m t
backlog poll-point
settle
print-json failover m --all --consistent --dry-run
";

#[test]
fn polling_for_a_point_does_not_keep_a_slow_history_from_being_read() {
    judge_with_and_without_throttle(POLLED, |plan| {
        assert_eq!(plan["consistency"]["available"], true, "{plan}");
    });
}

const LONG_TAIL: &str = "
backlog distance
run create m --config-file mirror.properties
A write t 0
run add m t
settle
run pause m t
settle
backlog transactions 210
settle
kill A1
run failover m --all --consistent=false --yes
start A1
settle
settle
backlog reset-connections
print-json salvage m --all
backlog expect-connections CONNECTIONS
";

#[test]
fn a_salvage_in_ranges_saves_every_committed_record_of_a_producer_that_also_aborts() {
    judge_with_and_without_throttle(LONG_TAIL, |report| {
        assert_eq!(report["records"], 140, "{report}");
    });
}

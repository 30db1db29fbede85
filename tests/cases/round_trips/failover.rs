//! The way from Kafka to Tarn: the readiness check, the disaster, the failover, and the time in
//! which Tarn is the primary.

use std::collections::BTreeMap;
use std::thread::sleep;

use serde_json::Value;
use tarn_tests::wait;

use super::audit::Promise;
use super::claims::Claim;
use super::cluster::{LIMIT, items, text};
use super::names::Topic;
use super::partial;
use super::plan::{During, Step, Trip};
use super::scene::Scene;
use super::sink::Sink;
use super::snapshot::{Partition, Snapshot, now_ms};
use super::standby::{Outcome, PROBE_PAUSE};

/// Both clusters, before anything is written on Tarn.
pub(super) struct Failover {
    pub(super) kafka: Snapshot,
    pub(super) tarn: Snapshot,
}

/// Runs the mirrored steps and the readiness check. Returns whether it has passed.
pub(super) fn prepare(scene: &mut Scene<'_>, trip: &Trip) -> bool {
    let may_fail = scene.plan.setup.splits_bank();
    if may_fail {
        // The check can only know the ties of transactions that the mirrors have seen.
        scene.workload.run_bank(&scene.kafka);
    }
    scene.workload.run(&scene.kafka, &trip.mirrored);
    scene.standby.await_copy(&scene.kafka, &scene.tarn);
    if let Some(fault) = trip.fault_during(During::Check) {
        partial::check(scene, fault);
        scene.standby.await_copy(&scene.kafka, &scene.tarn);
    }
    let mut is_ready = true;
    for mirror in &scene.standby.mirrors {
        is_ready &= wait::until(LIMIT, "the check passes", || {
            let Outcome { code, report } = scene.standby.run(&format!("check {mirror}"));
            let mut problems = items(&report["items"]).to_vec();
            problems.retain(|item| item["status"] == "fail" || item["status"] == "unknown");
            let names_ties = problems.iter().any(|item| item["id"] == "related-topics");
            if code == 0 || (may_fail && names_ties) {
                return Ok(code == 0);
            }
            for item in &problems {
                println!("    {}", item["details"]);
            }
            sleep(2 * PROBE_PAUSE);
            Err(Value::from(problems).to_string())
        });
    }
    is_ready
}

/// Commits the checkpoint of a two-phase sink on Kafka, and waits until the mirror knows of it.
fn checkpoint(scene: &mut Scene<'_>) -> Sink {
    let (topic, number) = (
        scene.names.topic(Topic::Archive),
        scene.workload.next_number(),
    );
    let id = format!("{}sink-0-{number}", scene.names.prefix);
    let sink = Sink::commit(&scene.kafka, &id, &topic, &number.to_string());
    scene.standby.await_copy(&scene.kafka, &scene.tarn);
    let line = format!(
        "failover {} {topic} --consistent=false --dry-run",
        scene.standby.mirror_of(&topic)
    );
    wait::until(LIMIT, "the commit is matched", || {
        let point = scene.standby.run(&line).report["consistency"].take();
        let is_matched =
            point["unmatchedCommits"] == 0 && point["adoptedCommits"].as_i64() > Some(0);
        if !is_matched {
            sleep(PROBE_PAUSE);
            return Err(point.to_string());
        }
        Ok(())
    });
    sink
}

/// Returns the report of each mirror, and whether all of them failed over consistently.
fn fail_over_all(scene: &mut Scene<'_>, trip: &Trip, is_ready: bool) -> (Vec<Value>, bool) {
    let needs_point = is_ready && !changes_topics(trip) && !scene.plan.setup.splits_bank();
    let (mut reports, mut is_consistent) = (Vec::new(), trip.is_consistent);
    for mirror in scene.standby.mirrors.clone() {
        let consistent = trip
            .is_consistent
            .then(|| fail_over(scene, mirror, trip, true));
        reports.push(match consistent {
            Some(Ok(report)) => report,
            rejected => {
                if let Some(Err(reason)) = rejected.filter(|_| needs_point) {
                    scene
                        .claims
                        .violate(Claim::Ready, format!("{mirror} has no point: {reason}"));
                }
                is_consistent = false;
                let plain = fail_over(scene, mirror, trip, false);
                plain.unwrap_or_else(|reason| panic!("the failover is rejected: {reason}"))
            }
        });
    }
    (reports, is_consistent)
}

/// Makes Tarn the primary, and leaves Kafka isolated. Returns what [`fail_over_all`] does.
fn leave_kafka(scene: &mut Scene<'_>, trip: &Trip, is_ready: bool) -> (Vec<Value>, bool) {
    if let Some(fault) = trip.fault_during(During::Switchover) {
        partial::switch_over(scene, fault);
        lose_kafka(scene, trip);
        return (Vec::new(), true);
    }
    fall_behind(scene, trip);
    let Some(fault) = trip.fault_during(During::Failover) else {
        lose_kafka(scene, trip);
        return fail_over_all(scene, trip, is_ready);
    };
    let broken = partial::break_kafka(scene, fault);
    let (reports, is_consistent) = fail_over_all(scene, trip, is_ready);
    partial::judge_failover(scene, fault, &broken, &reports);
    scene.isolate_kafka();
    broken.heal(scene);
    let healed = scene.kafka.snapshot();
    if !broken.is_in(&healed) {
        // An election has dropped the record that the report counts. Another one gets its offset.
        let partitions = healed.topics[&broken.partition.topic].logs.len();
        scene
            .workload
            .run(&scene.kafka, &[Step::Append(Topic::Events, partitions)]);
    }
    lose_kafka(scene, trip);
    (reports, is_consistent)
}

pub(super) fn run(scene: &mut Scene<'_>, trip: &Trip, is_ready: bool) -> Failover {
    let sink = checkpoint(scene);
    let (reports, is_consistent) = leave_kafka(scene, trip, is_ready);
    let failover = Failover {
        kafka: scene.kafka.settled(None),
        tarn: scene.tarn.settled(None),
    };
    for report in &reports {
        judge_loss(scene, &failover, report);
    }
    if is_ready && let Err(code) = sink.restore(&scene.tarn) {
        let detail = format!("the commit of a restored checkpoint gets error {code}");
        scene.claims.violate(Claim::Ready, detail);
    }
    scene.workload.run(&scene.tarn, &trip.on_tarn);
    scene.workload.run_applications(&scene.tarn);
    scene.workload.abort_hanging_transaction(&scene.tarn);
    let promise = match (is_ready, is_consistent) {
        (false, _) => Promise::Nothing,
        (true, false) => Promise::AtLeastOnce,
        (true, true) => Promise::ExactlyOnce,
    };
    scene.auditor.judge(&scene.tarn, promise, &mut scene.claims);
    scene.workload.run(&scene.tarn, &trip.before_failback);
    failover
}

/// Whether Kafka's topics change after the check, which can leave the point unknown.
fn changes_topics(trip: &Trip) -> bool {
    let is_change = |step: &Step| matches!(step, Step::Grow | Step::DeleteTopic);
    trip.lagging.iter().any(is_change)
}

fn fall_behind(scene: &mut Scene<'_>, trip: &Trip) {
    let paused = trip.paused.map(|topic| scene.names.topic(topic));
    if let Some(topic) = &paused {
        let mirror = scene.standby.mirror_of(topic);
        scene.standby.run_ok(&format!("pause {mirror} {topic}"));
    }
    scene.workload.run(&scene.kafka, &trip.lagging);
    let source = scene.kafka.snapshot();
    wait::until(LIMIT, "the topics that are not paused catch up", || {
        sleep(PROBE_PAUSE);
        let copy = scene.tarn.snapshot();
        let behind = copy.logs().find(|(partition, log)| {
            paused.as_ref() != Some(&partition.topic) && log.end < source.end(partition)
        });
        behind.map_or(Ok(()), |(partition, _)| Err(partition.to_string()))
    });
}

fn lose_kafka(scene: &mut Scene<'_>, trip: &Trip) {
    scene.isolate_kafka();
    scene.workload.run(&scene.kafka, &trip.isolated);
    scene.workload.abort_hanging_transaction(&scene.kafka);
}

/// The lost offsets of each partition.
fn predicted(report: &Value) -> BTreeMap<String, i64> {
    let rows = items(&report["loss"]["partitions"]).iter();
    let losses =
        rows.filter_map(|row| Some((partition_of(row).to_string(), row["lost"].as_i64()?)));
    losses.filter(|(_, lost)| *lost > 0).collect()
}

fn partition_of(row: &Value) -> Partition {
    Partition {
        topic: text(&row["topic"]),
        index: row["partition"].as_u64().expect("a partition") as usize,
    }
}

/// Returns the report, or the reason for a rejection.
fn fail_over(
    scene: &mut Scene<'_>,
    mirror: &str,
    trip: &Trip,
    is_consistent: bool,
) -> Result<Value, String> {
    let flag = format!("--consistent={is_consistent}");
    let line = format!(
        "failover {mirror} --all {flag} --offset-gap {}",
        trip.offset_gap
    );
    // Tarn may still be processing the last responses of Kafka.
    let mut last = None;
    let preview = wait::until(LIMIT, "two dry runs agree", || {
        let preview = scene.standby.run(&format!("{line} --dry-run"));
        let figures = (preview.code, predicted(&preview.report));
        if last.replace(figures.clone()).as_ref() == Some(&figures) {
            return Ok(preview);
        }
        sleep(PROBE_PAUSE);
        Err(format!("{figures:?}"))
    });
    let result = scene.standby.run(&format!("{line} --yes"));
    let (expected, actual) = (predicted(&preview.report), predicted(&result.report));
    if preview.code != result.code || (result.code == 0 && expected != actual) {
        let codes = [preview.code, result.code];
        let detail = format!("{line}: {expected:?} became {actual:?}, with exit codes {codes:?}");
        scene.claims.violate(Claim::Preview, detail);
    }
    match result.code {
        0 => Ok(result.report),
        1 => Err(text(&result.report["error"]["message"])),
        _ => panic!("{line} failed: {}", result.report),
    }
}

fn judge_loss(scene: &mut Scene<'_>, failover: &Failover, report: &Value) {
    for row in items(&report["loss"]["partitions"]) {
        let partition = partition_of(row);
        let logs = failover
            .kafka
            .log(&partition)
            .zip(failover.tarn.log(&partition));
        let Some(((source, copy), local_end)) = logs.zip(row["localEnd"].as_i64()) else {
            continue;
        };
        if row["lost"].as_i64() > Some(source.end - local_end) {
            let detail = format!("{partition} ends at {} on Kafka, but: {row}", source.end);
            scene.claims.violate(Claim::Loss, detail);
        }
        let state = &failover.kafka.topics[&partition.topic];
        let is_purged = partition.topic == scene.names.topic(Topic::Repartition);
        if state.is_compacted() || is_purged || row["openTransactions"] != 0 {
            continue;
        }
        let expiry = state.expiry(now_ms());
        let mut lost = source.before(local_end).to_vec();
        lost.retain(|record| record.timestamp >= expiry && !copy.records.contains(record));
        if !lost.is_empty() {
            scene
                .claims
                .violate(Claim::Loss, format!("Tarn lacks {lost:?}, but: {row}"));
        }
    }
}

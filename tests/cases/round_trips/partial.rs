//! The check, the switchover and the failover while a cluster is half alive.

use serde_json::Value;

use super::claims::Claim;
use super::cluster::items;
use super::faults::Broken;
use super::plan::{Fault, Side, State};
use super::scene::Scene;

/// A check does not pass while the source holds back an acknowledged record, and names it.
pub(super) fn check(scene: &mut Scene<'_>, fault: Fault) {
    let mut broken = Broken::enter(scene, fault);
    broken.write(scene);
    let mirror = scene.standby.mirror_of(&broken.partition.topic);
    let outcome = scene.standby.run(&format!("check {mirror}"));
    let rpo = items(&outcome.report["items"])
        .iter()
        .find(|item| item["id"] == "rpo");
    let is_named = rpo.is_some_and(|item| item.to_string().contains(&broken.partition.to_string()));
    if broken.is_held_back(scene) && (outcome.code == 0 || !is_named) {
        let detail = format!("the check misses {}: {rpo:?}", broken.partition);
        scene.claims.violate(Claim::Drained, detail);
    }
    broken.heal(scene);
}

/// Promotes every mirror. The operator repeats a command that the fault has stopped.
pub(super) fn switch_over(scene: &mut Scene<'_>, fault: Fault) {
    // Some plans have a shorter retention on Tarn, which needs `--force`.
    let line =
        |mirror| format!("promote {mirror} --all --no-fence --force --quiet-period 500ms --yes");
    let mut broken = Broken::enter(scene, fault);
    if fault.side == Side::Kafka {
        broken.write(scene);
    }
    let first = scene.standby.mirror_of(&broken.partition.topic);
    let outcome = broken.run_and_heal(scene, &line(first));
    for mirror in &scene.standby.mirrors {
        if *mirror != first || outcome.code != 0 {
            scene.standby.run_ok(&line(mirror));
        }
    }
    let source = scene.kafka.settled(None);
    let copy = scene.tarn.settled(None);
    for (partition, log) in source.logs() {
        let copied = copy.end(&partition);
        if copied < log.end {
            let detail = format!("{partition} was promoted at {copied} of {}", log.end);
            scene.claims.violate(Claim::Drained, detail);
        }
    }
}

/// Breaks Kafka for a failover. A deposed leader ends up as the only broker that Tarn reaches.
pub(super) fn break_kafka(scene: &mut Scene<'_>, fault: Fault) -> Broken {
    let mut broken = Broken::enter(scene, fault);
    broken.write(scene);
    if fault.state == State::DeposedLeader {
        let topics = [broken.partition.topic.clone()];
        let what = "copies from the new leader";
        scene
            .tarn
            .await_state(what, Some(&topics), |copy| broken.is_in(copy));
        scene.isolate_kafka_except(broken.victim);
    }
    broken
}

/// The record that Kafka acknowledged during the fault is on Tarn, or is counted as lost.
pub(super) fn judge_failover(
    scene: &mut Scene<'_>,
    fault: Fault,
    broken: &Broken,
    reports: &[Value],
) {
    let mut rows = reports
        .iter()
        .flat_map(|report| items(&report["loss"]["partitions"]));
    let row = rows.find(|row| row["topic"] == broken.partition.topic && row["partition"] == 0);
    let row = row.expect("a row for each partition");
    if broken.is_held_back(scene) && row["lost"] == 0 {
        let detail = format!("Kafka holds a record back, but: {row}");
        scene.claims.violate(Claim::Drained, detail);
    }
    if fault.state == State::DeposedLeader && !broken.is_in(&scene.tarn.snapshot()) {
        let detail = format!("Tarn no longer has the record of the new leader: {row}");
        scene.claims.violate(Claim::Loss, detail);
    }
}

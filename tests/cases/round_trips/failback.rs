//! The way from Tarn back to Kafka, by an operator who follows the remedies of the command.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::{self, sleep};

use serde_json::{Value, json};
use tarn_tests::process::{self, Process};
use tarn_tests::wait;

use super::audit::Promise;
use super::claims::Claim;
use super::cluster::{GROUP, LIMIT, items, text};
use super::comparison::Comparison;
use super::failover::Failover;
use super::faults::Broken;
use super::names::{Group, Topic};
use super::plan::{Consent, During, Fault, Return, Side, Step, Trip, Trouble};
use super::scene::Scene;
use super::snapshot::{Record, Snapshot, now_ms};
use super::standby::{Outcome, PROBE_PAUSE, Standby};
use crate::fixture::unique;

struct Operator<'s, 'a> {
    scene: &'s mut Scene<'a>,
    consent: Consent,
    /// The reader has a member on Kafka.
    has_member: bool,
    /// An earlier command, which may write to Kafka at any time.
    earlier: Option<Process>,
    /// By mirror, the options that its errors have asked for.
    answers: BTreeMap<String, String>,
    kept_tables: BTreeSet<String>,
    /// By mirror, the report of the latest run that has verified a copy. A later run finds the
    /// topics mirrored.
    reports: BTreeMap<String, Value>,
}

pub(super) fn run(scene: &mut Scene<'_>, trip: &Trip, failover: &Failover) {
    if trip.trouble == Some(Trouble::EarlyConsumer) {
        let steps = [
            Step::Append(Topic::Events, 2),
            Step::Read(Topic::Events, usize::MAX),
        ];
        scene.workload.run(&scene.tarn, &steps);
    }
    let returned = restore_kafka(scene, trip);
    let mut tarn = scene.tarn.settled(None);
    let mut operator = Operator {
        scene,
        consent: trip.consent,
        has_member: false,
        earlier: None,
        answers: BTreeMap::new(),
        kept_tables: BTreeSet::new(),
        reports: BTreeMap::new(),
    };
    let is_new = |topic: &String| !failover.tarn.topics.contains_key(topic);
    operator.consent.new_topics &= tarn.topics.keys().any(is_new);
    let mirrors = operator.scene.standby.mirrors.clone();
    let previews = operator.fail_back(&mirrors, "--dry-run");

    if let Some(trouble) = trip.trouble {
        operator.cause(trouble, &failover.tarn, &tarn, &returned);
    }
    let fault = trip.fault_during(During::Failback);
    let broken = fault.map(|fault| operator.attempt_during(fault));
    let reports = operator.fail_back(&mirrors, "");
    operator.stop_member();
    if let Some(broken) = broken {
        operator.add_late_record(&broken, &mut tarn);
    }
    let kept_tables = operator.kept_tables.clone();
    let comparison = Comparison {
        failed_over: &failover.tarn,
        tarn: &tarn,
        returned: &returned,
        kafka: &await_retention(operator.scene),
        now_ms: now_ms(),
        reports: &reports,
        consent: operator.consent,
        kept_tables: &kept_tables,
    };
    judge_reports(operator.scene, &previews, &reports);
    comparison.judge(&mut operator.scene.claims);
    operator.end_earlier_command(comparison.kafka);
    restart_applications(operator.scene, failover, &comparison);
    if trip.repeats_failback {
        operator.repeat_failback();
    }
}

/// Brings Kafka back as the plan describes it, and returns its state.
fn restore_kafka(scene: &Scene<'_>, trip: &Trip) -> Snapshot {
    let kafka = &scene.kafka;
    match trip.kafka_returns {
        Return::Intact => {}
        Return::LostTopic(topic, defaults) => {
            kafka.delete_topics(&[scene.names.topic(topic)]);
            kafka.set_defaults(&defaults);
        }
        Return::Rebuilt(defaults) => {
            kafka.delete_topics(&kafka.topics());
            kafka.set_defaults(&defaults);
            for acl in &kafka.snapshot().acls {
                kafka.set_acl(acl, false);
            }
        }
    }
    let reader = scene.names.group(Group::Reader);
    let has_no_stale_offsets = |snapshot: &Snapshot| {
        let mut partitions = snapshot.offsets.values().flat_map(|offsets| offsets.keys());
        partitions.all(|partition| snapshot.log(partition).is_some())
    };
    let state = kafka.await_state("forgets deleted topics", None, has_no_stale_offsets);
    if trip.offsets_expire && !state.offsets[&reader].is_empty() {
        let fields = json!({"GroupsNames": [reader]});
        kafka.request_coordinator((GROUP, &reader), "DeleteGroups", 1, &fields);
    }
    scene.reconnect_kafka();
    kafka.settled(None)
}

/// Waits until Kafka has deleted the logs that consist of expired records.
fn await_retention(scene: &Scene<'_>) -> Snapshot {
    scene
        .kafka
        .await_state("applies its retention", None, |snapshot| {
            snapshot.logs().all(|(partition, log)| {
                let expiry = snapshot.topics[&partition.topic].expiry(now_ms());
                let newest = log.records.iter().map(|record| record.timestamp).max();
                newest.is_none_or(|timestamp| timestamp >= expiry)
            })
        })
}

/// A write that is suspended halfway would succeed later, once Kafka has expired its producer.
fn suspend_when_idle(failback: &Process) {
    wait::until(LIMIT, "the earlier failback has nothing to copy", || {
        let output = failback.output();
        let is_idle = output.contains("the copy has caught up");
        is_idle.then_some(()).ok_or(output)
    });
    failback.freeze(true);
}

fn judge_reports(scene: &mut Scene<'_>, previews: &[Value], reports: &[Value]) {
    for (preview, report) in previews.iter().zip(reports) {
        assert_eq!(
            report["verified"], true,
            "exit code 0 without a verification: {report}"
        );
        for row in items(&report["leftBehind"]) {
            println!("  left behind: {}", text(&row["detail"]));
            let is_same =
                |named: &Value| named["kind"] == row["kind"] && named["name"] == row["name"];
            if !items(&preview["leftBehind"]).iter().any(is_same) {
                scene
                    .claims
                    .violate(Claim::Preview, format!("the dry run did not name {row}"));
            }
        }
    }
}

/// Results may be wrong for the records that only Kafka had, and where it keeps its table.
fn restart_applications(scene: &mut Scene<'_>, failover: &Failover, comparison: &Comparison<'_>) {
    let topics = [Topic::Orders, Topic::Debits, Topic::Credits, Topic::Clicks];
    let topics = topics.map(|topic| scene.names.topic(topic));
    for (partition, log) in failover.kafka.logs() {
        let copy = failover.tarn.log(&partition);
        if let Some(copy) = copy.filter(|_| topics.contains(&partition.topic)) {
            for record in log.records.iter().filter(|record| !copy.has(record.offset)) {
                scene.auditor.excuse(record.number());
            }
        }
    }
    let is_kept = |topic| comparison.kept_tables.contains(&scene.names.topic(topic));
    if is_kept(Topic::Balances) {
        scene.auditor.excuse_total();
    }
    if is_kept(Topic::Changelog) {
        scene.auditor.excuse_all(comparison.kafka, &topics[3]);
    }
    scene.workload.run_applications(&scene.kafka);
    scene
        .auditor
        .judge(&scene.kafka, Promise::ExactlyOnce, &mut scene.claims);
}

impl Operator<'_, '_> {
    fn line(&self, mirror: &str, mode: &str) -> String {
        let is_first = mirror == self.scene.standby.mirrors[0];
        let flags = [
            (self.consent.tables, " --reconcile-tables"),
            (self.consent.removal, " --accept-removal"),
            // The command waits this long for the member to leave.
            (self.has_member, " --timeout 5s"),
        ];
        let flags = flags
            .map(|(is_given, flag)| if is_given { flag } else { "" })
            .concat();
        let Consent { configs, acls, .. } = self.consent;
        let new_topics = self.consent.new_topics && is_first;
        let answers = self.answers.get(mirror).map_or("", String::as_str);
        format!(
            "failback {mirror} --all --quiet-period 0s --yes --copy-new-topics={new_topics} \
             --copy-configs={configs} --copy-acls={acls}{flags}{answers} {mode}"
        )
    }

    /// Gives up the lost records and the offsets, and keeps Kafka's tables if that is offered.
    fn answer(&mut self, mirror: &str, choices: &Value) {
        for choice in items(choices) {
            let offered = items(&choice["answers"]).iter();
            let option = offered.rev().find_map(|answer| answer["option"].as_str());
            let option = option.unwrap_or_else(|| panic!("no answer is an option: {choice}"));
            if option == "--reconcile-tables=false" {
                let names = items(&choice["names"]).iter();
                self.kept_tables.extend(names.map(|it| text(it).to_owned()));
            }
            let answers = self.answers.entry(mirror.to_owned()).or_default();
            assert!(!answers.contains(option), "it is still open: {choice}");
            *answers = format!("{answers} {option}");
        }
    }

    fn remember(&mut self, mirror: &str, report: &Value) {
        if report["verified"] == true {
            self.reports.insert(mirror.to_owned(), report.clone());
        }
    }

    /// Returns the report for each mirror.
    fn fail_back(&mut self, mirrors: &[&str], mode: &str) -> Vec<Value> {
        Vec::from_iter(
            mirrors
                .iter()
                .map(|mirror| self.run_until_accepted(mirror, mode)),
        )
    }

    fn run_until_accepted(&mut self, mirror: &str, mode: &str) -> Value {
        loop {
            let (line, before) = (self.line(mirror, mode), self.scene.kafka.snapshot());
            let Outcome { code, report } = self.scene.standby.run(&line);
            self.remember(mirror, &report);
            if code == 0 && mode != "--dry-run" {
                return self.reports.get(mirror).cloned().unwrap_or(report);
            }
            let written = self.scene.kafka.snapshot().written_since(&before);
            if !written.is_empty() && self.earlier.is_none() {
                let detail = format!("{line} exits with {code} after writing {written:?}");
                self.scene.claims.violate(Claim::Rejection, detail);
            }
            match code {
                0 => return report,
                1 if !report["choices"].is_null() => self.answer(mirror, &report["choices"]),
                1 | 2 if self.has_member => self.stop_member(),
                1 if !self.consent.configs => self.consent.configs = true,
                1 if !self.consent.removal => self.consent.removal = true,
                _ => panic!("{line} exits with {code}: {}\n{report}", report["error"]),
            }
        }
    }

    /// Runs the command while a cluster is half alive. It may fail.
    fn attempt_during(&mut self, fault: Fault) -> Broken {
        let topic = self.scene.names.topic(Topic::Events);
        let mirror = self.scene.standby.mirror_of(&topic);
        let mut broken = Broken::enter(self.scene, fault);
        if fault.side == Side::Tarn {
            broken.write(self.scene);
        }
        let outcome = broken.run_and_heal(self.scene, &self.line(mirror, ""));
        self.remember(mirror, &outcome.report);
        broken
    }

    /// Adds the record that was written during the fault to `tarn`. Kafka must have it, unless an
    /// election on Tarn has dropped it.
    fn add_late_record(&mut self, broken: &Broken, tarn: &mut Snapshot) {
        let (standby, partition) = (&self.scene.standby, &broken.partition);
        let export = format!("truncated export {}", standby.mirror_of(&partition.topic));
        let saved = process::run(standby.command(&export), LIMIT).unwrap();
        let is_kept = broken.is_among(&saved.stdout) || broken.is_in(&self.scene.tarn.snapshot());
        match broken.record_in(&self.scene.kafka.settled(None)) {
            Some(record) => {
                let state = tarn.topics.get_mut(&partition.topic).expect("the topic");
                let log = &mut state.logs[partition.index];
                (log.stable, log.end) = (record.offset + 1, record.offset + 1);
                log.records.push(record);
            }
            None if is_kept => {
                let detail = format!("Kafka lacks the last record of {partition}");
                self.scene.claims.violate(Claim::Drained, detail);
            }
            None => {}
        }
    }

    fn stop_member(&mut self) {
        if std::mem::take(&mut self.has_member) {
            self.scene.kafka.call("leave", json!({}));
        }
    }

    fn cause(
        &mut self,
        trouble: Trouble,
        failed_over: &Snapshot,
        tarn: &Snapshot,
        kafka: &Snapshot,
    ) {
        let names = &self.scene.names;
        if trouble == Trouble::EarlyConsumer {
            let (group, topic) = (names.group(Group::Reader), names.topic(Topic::Events));
            self.has_member = kafka.topics.contains_key(&topic);
            if self.has_member {
                self.scene
                    .kafka
                    .call("join", json!({"group": group, "topic": topic}));
            }
            return;
        }
        // The open transaction keeps the command from ending.
        let mirror = self.scene.standby.mirror_of(&names.topic(Topic::Debits));
        self.scene.workload.run(&self.scene.tarn, &[Step::Hang]);
        let standby = &self.scene.standby;
        let command = standby.command(&self.line(mirror, ""));
        let log = standby.dir.join(unique("failback.log"));
        let mut earlier = Process::spawn("the earlier failback", command, &log).unwrap();
        wait::until(LIMIT, "the earlier failback catches up", || {
            sleep(PROBE_PAUSE);
            earlier
                .check_running()
                .unwrap_or_else(|error| panic!("{error:#}"));
            let now = self.scene.kafka.snapshot();
            for (partition, log) in tarn.logs() {
                let state = &tarn.topics[&partition.topic];
                let is_copied = standby.mirror_of(&partition.topic) == mirror
                    && failed_over.topics.contains_key(&partition.topic);
                let is_rebuilt = !tarn.shares(kafka, &partition.topic);
                let first = if is_rebuilt {
                    0
                } else {
                    failed_over.end(&partition)
                };
                // Tarn may delete expired records and tombstones before they are copied.
                let is_lasting = |record: &Record| {
                    record.value.is_some() && record.timestamp >= state.expiry(now_ms())
                };
                let needs_copy = is_copied && log.since(first).last().is_some_and(is_lasting);
                if needs_copy && now.end(&partition) == kafka.end(&partition) {
                    return Err(partition.to_string());
                }
            }
            Ok(())
        });
        if trouble == Trouble::Suspended {
            suspend_when_idle(&earlier);
            let scene = &mut *self.scene;
            scene.workload.abort_hanging_transaction(&scene.tarn);
        } else {
            self.overlap(mirror, &mut earlier);
        }
        self.earlier = Some(earlier);
    }

    /// Runs a second command. The transaction stays open until that one has stopped the first.
    fn overlap(&mut self, mirror: &str, earlier: &mut Process) {
        let line = self.line(mirror, "");
        let scene = &mut *self.scene;
        let outcome = thread::scope(|scope| {
            let newer = scope.spawn(|| scene.standby.run(&line));
            let status = earlier.wait(LIMIT);
            scene.workload.abort_hanging_transaction(&scene.tarn);
            status.expect("the earlier failback stops");
            newer.join().expect("the command ends")
        });
        self.remember(mirror, &outcome.report);
    }

    /// Lets the earlier command run until it exits or writes.
    fn end_earlier_command(&mut self, verified: &Snapshot) {
        let Some(mut earlier) = self.earlier.take() else {
            return;
        };
        earlier.freeze(false);
        let (status, written) = wait::until(LIMIT, "the earlier failback ends", || {
            let status = earlier.wait(PROBE_PAUSE).ok();
            let written = self.scene.kafka.snapshot().written_since(verified);
            let has_ended = status.is_some() || !written.is_empty();
            has_ended
                .then_some((status, written))
                .ok_or_else(|| earlier.tail(5))
        });
        let code = status.and_then(|status| status.code());
        if !written.is_empty() || code != Some(2) {
            let output = earlier.tail(2);
            let detail = format!("it wrote {written:?}, and has the exit code {code:?}: {output}");
            self.scene.claims.violate(Claim::Fencing, detail);
        }
    }

    /// The applications are on Kafka already.
    fn repeat_failback(&mut self) {
        let before = self.scene.kafka.settled(None);
        let topics = Standby::delete_unrelated_topics(&before, &self.scene.tarn);
        let standby = &self.scene.standby;
        let mut mirrors = standby.mirrors.clone();
        mirrors.retain(|mirror| {
            topics
                .iter()
                .any(|topic| standby.mirror_of(topic) == *mirror)
        });
        self.consent.new_topics = false;
        self.answers.clear();
        self.fail_back(&mirrors, "");
        let after = self.scene.kafka.settled(None);
        let written = after.written_since(&before);
        if !written.is_empty() {
            self.scene
                .claims
                .violate(Claim::Repetition, format!("it wrote {written:?}"));
        }
        for (group, offsets) in &after.offsets {
            for partition in offsets.keys() {
                let log = after.log(partition).expect("a partition with an offset");
                let [old, new] = [&before, &after].map(|state| state.offset(group, partition));
                if log.since(old) != log.since(new) {
                    let detail = format!("it moved {group} from {old} to {new} in {partition}");
                    self.scene.claims.violate(Claim::Repetition, detail);
                }
            }
        }
    }
}

//! The Tarn cluster of one seed, its mirrors, and the routine work of its operator.

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::network::Network;
use tarn_tests::ports::placements_at;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::{mirror_command, run_under};
use tarn_tests::{process, wait};

use super::cluster::{Cluster, LIMIT};
use super::distance;
use super::names::Names;
use super::plan::Setup;
use super::snapshot::{Snapshot, now_ms};
use super::workload::ARCHIVE_AGE_MS;

/// A comparison of both clusters is too expensive for the usual interval between probes.
pub(super) const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// Kafka has the first hosts of the network, and Tarn the next ones.
pub(super) const TARN_HOSTS_AFTER: i32 = 3;

pub(super) struct Standby {
    pub(super) nodes: TarnCluster,
    /// The directory of the first node.
    pub(super) dir: PathBuf,
    pub(super) mirrors: Vec<&'static str>,
    second_mirror: Vec<String>,
}

/// The result of a mirror command.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) code: i32,
    pub(super) report: Value,
}

/// The settings that Kafka and Tarn share.
pub(super) fn common_settings() -> Settings {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    Settings::default()
        .set("authorizer.class.name", authorizer)
        .set("super.users", "User:ANONYMOUS")
        .set("offsets.topic.num.partitions", 2)
        .set("transaction.state.log.num.partitions", 2)
        // Both outlast a pause of the machine. `faults::CUT_LEAD_TIME` depends on them.
        .set("controller.quorum.fetch.timeout.ms", 5_000)
        .set("broker.session.timeout.ms", 7_000)
        .set("broker.heartbeat.interval.ms", 500)
        .set("replica.lag.time.max.ms", 10_000)
        .set("log.cleaner.backoff.ms", 200)
        .set("log.retention.check.interval.ms", 500)
}

impl Standby {
    pub(super) fn start(setup: &Setup, names: &Names, network: &Network, source: &str) -> Standby {
        let mut settings = common_settings()
            .with("", setup.tarn.configs())
            .set("mirror.state.topic.num.partitions", 2)
            .set("log.roll.min.interval.ms", 0)
            .set("mirror.fetch.backoff.ms", 100)
            .set("mirror.truncation.backoff.ms", 100);
        if distance::is_distant() {
            let listener = format!("http://:{}", distance::METRICS_PORT);
            // With large responses, a fetcher copies the backlog before more connections are open.
            settings = settings
                .set("mirror.fetch.response.max.bytes", 32 << 10)
                .set("metrics.listener", listener);
        }
        let second_mirror = setup.second_mirror.iter().map(|topic| names.topic(*topic));
        let places = placements_at(&network.addresses()[TARN_HOSTS_AFTER as usize..]);
        let mut nodes = TarnCluster::start_at(places, &settings.pairs(), |place, dir| {
            run_under(dir, &network.launcher(TARN_HOSTS_AFTER + place.id));
        });
        let mut standby = Standby {
            dir: nodes.node(1).dir().to_owned(),
            nodes,
            mirrors: vec!["first"],
            second_mirror: second_mirror.collect(),
        };
        if !standby.second_mirror.is_empty() {
            standby.mirrors.push("second");
        }
        let acls = format!("TOPIC;{}.*", names.prefix);
        let groups = format!("{}.*", names.prefix);
        let configs = [
            ("mirror.acl.include", acls.as_str()),
            ("mirror.groups.include", &groups),
            // The users in the ACLs never connect.
            ("mirror.check.ignore.items", "credentials"),
            // Otherwise the speed of the machine would decide whether the mirror reports a deletion
            // before the failover, and so whether the failback returns that topic.
            ("mirror.source.topic.deletion.after.ms", "3600000"),
        ];
        for mirror in &standby.mirrors {
            standby
                .nodes
                .node(1)
                .create_mirror(mirror, source, &configs);
        }
        standby
    }

    pub(super) fn mirror_of(&self, topic: &str) -> &'static str {
        self.mirrors[usize::from(self.second_mirror.iter().any(|name| name == topic))]
    }

    /// `tarn mirror LINE`.
    pub(super) fn command(&self, line: &str) -> Command {
        mirror_command(&self.nodes.bootstrap(), line)
    }

    pub(super) fn run(&self, line: &str) -> Outcome {
        let started = Instant::now();
        let output = process::run(self.command(&format!("{line} --json")), 2 * LIMIT).unwrap();
        let report: Value = serde_json::from_str(&output.stdout)
            .unwrap_or_else(|_| panic!("{line} printed no JSON: {output:?}"));
        let (code, error) = (
            output.code,
            report["error"]["message"].as_str().unwrap_or(""),
        );
        println!(
            "  {line}: exit code {code} after {:.1?} {error}",
            started.elapsed()
        );
        Outcome { code, report }
    }

    pub(super) fn run_ok(&self, line: &str) -> Value {
        let outcome = self.run(line);
        assert_eq!(outcome.code, 0, "{line} failed: {}", outcome.report);
        outcome.report
    }

    /// Deletes the topics that cannot be mirrored, because Kafka has none with their ID. Returns
    /// the other ones.
    pub(super) fn delete_unrelated_topics(kafka: &Snapshot, tarn: &Cluster<'_>) -> Vec<String> {
        let here = tarn.snapshot();
        let topics = here.topics.keys().cloned();
        let (kept, unrelated): (Vec<_>, Vec<_>) = topics.partition(|name| here.shares(kafka, name));
        tarn.delete_topics(&unrelated);
        kept
    }

    /// Makes the mirrors contain exactly Kafka's topics, and waits until they have caught up.
    pub(super) fn await_copy(&self, kafka: &Cluster<'_>, tarn: &Cluster<'_>) {
        let source = kafka.settled(None);
        let mirrored = Self::delete_unrelated_topics(&source, tarn);
        for mirror in &self.mirrors {
            let mut missing = Vec::from_iter(source.topics.keys().cloned());
            missing.retain(|topic| !mirrored.contains(topic) && self.mirror_of(topic) == *mirror);
            if !missing.is_empty() {
                self.run_ok(&format!("add {mirror} {} --yes", missing.join(" ")));
            }
        }
        wait::until(LIMIT, "Tarn has the state of Kafka", || {
            sleep(PROBE_PAUSE);
            compare_copy(&source, &tarn.snapshot())
        });
    }
}

/// Fails with the first thing that the copy lacks.
fn compare_copy(source: &Snapshot, copy: &Snapshot) -> Result<(), String> {
    let now = now_ms();
    for (partition, log) in source.logs() {
        let copied = copy.log(&partition);
        if copied.is_none_or(|copied| copied.end != log.end) {
            return Err(format!("{partition} is {copied:?} instead of {log:?}"));
        }
    }
    for (name, state) in &source.topics {
        let copied = &copy.topics[name];
        let has_other_table = state.is_compacted() && state.table() != copied.table();
        // A retention that was set on Tarn stays, and is longer than the age of any record.
        let expires_earlier = copied.expiry(now) > state.expiry(now).max(now - 2 * ARCHIVE_AGE_MS);
        if has_other_table || expires_earlier {
            return Err(format!("{name} is {copied:?} instead of {state:?}"));
        }
    }
    for (group, offsets) in &source.offsets {
        for (partition, offset) in offsets {
            let Some(log) = copy.log(partition) else {
                continue;
            };
            let copied = copy.offset(group, partition);
            if copied.max(log.start) != log.start.max(*offset) {
                return Err(format!(
                    "{group} is at {copied} instead of {offset} in {partition}"
                ));
            }
        }
    }
    Ok(())
}

//! A Tarn cluster with the mirror `m`, and the commands that an operator runs on it.

use std::thread;
use std::time::Duration;

use serde_json::Value;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::kafka::Kafka;
use tarn_tests::process::{self, Output};
use tarn_tests::settings::Settings;
use tarn_tests::{tarn, wait};

use super::numbers::PARTITIONS;
use super::{LIMIT, SETTINGS};

/// Far more offsets than a case can lose.
pub(super) const GAP: u32 = 1_000_000;
pub(super) const GAP_CONFIG: (&str, &str) = ("mirror.failover.offset.gap", "1000000");
/// A dry run is too expensive for the usual interval between probes.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Standby {
    pub(super) nodes: TarnCluster,
}

impl Standby {
    /// Starts `count` nodes that mirror `topics`.
    pub(super) fn start(
        count: usize,
        source: &str,
        configs: &[(&str, &str)],
        topics: &[&str],
    ) -> Standby {
        let settings = Settings::default()
            .with("", SETTINGS)
            .set("default.replication.factor", count)
            .set("offsets.topic.replication.factor", count)
            .set("min.insync.replicas", count.min(2))
            .set("mirror.state.topic.num.partitions", 1)
            .set("broker.session.timeout.ms", 3000)
            .set("broker.heartbeat.interval.ms", 500);
        let mut nodes = TarnCluster::start_of(count, &settings.pairs());
        nodes.node(1).create_mirror("m", source, configs);
        let standby = Standby { nodes };
        standby.run_ok(&format!("add m {}", topics.join(" ")));
        standby
    }

    pub(super) fn bootstrap(&self) -> String {
        self.nodes.bootstrap()
    }

    /// Runs `tarn mirror LINE --json`.
    fn run(&self, line: &str) -> (Output, Value) {
        let command = tarn::mirror_command(&self.bootstrap(), &format!("{line} --json"));
        let output = process::run(command, LIMIT).unwrap();
        let report = serde_json::from_str(&output.stdout);
        let report = report.unwrap_or_else(|_| panic!("{line} printed no JSON: {output:?}"));
        (output, report)
    }

    pub(super) fn run_ok(&self, line: &str) -> Value {
        let (output, report) = self.run(line);
        assert_eq!(output.code, 0, "{line}: {output:?}");
        report
    }

    /// Waits for a consistent point whose `consistency` report is accepted.
    pub(super) fn await_point(&self, what: &str, accepts: impl Fn(&Value) -> bool) {
        wait::until(LIMIT, what, || {
            let (output, report) = self.run("failover m --all --consistent --dry-run");
            let point = &report["consistency"];
            if output.code == 0 && point["available"] == true && accepts(point) {
                return Ok(());
            }
            thread::sleep(PROBE_PAUSE);
            Err(format!("{output:?}"))
        });
    }

    /// Waits until the copy of a topic that nobody writes to is complete.
    pub(super) fn await_copy(&mut self, source: &Kafka, topic: &str) {
        let node = self.nodes.node(1);
        node.await_caught_up(&source.cluster(), topic, PARTITIONS, LIMIT);
    }

    /// Kills the leader of the first partition of `topic`, and waits until it has a successor.
    pub(super) fn kill_leader_of(&mut self, topic: &str) {
        let victim = self.nodes.leader(topic, 0);
        self.nodes.node(victim).kill();
        wait::until(LIMIT, "another node leads", || {
            let leader = self.nodes.leader(topic, 0);
            (leader != victim).then_some(()).ok_or(leader.to_string())
        });
    }
}

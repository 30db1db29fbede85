//! Starts the brokers of a keyed-produce variant and reads Tarn's count of syncs.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::process::Scratch;
use tarn_tests::settings::{Settings, with_settings};
use tarn_tests::tarn::run_under;
use tarn_tests::{http, pki};

use super::tls::Tls;
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, Side};
use crate::scenarios::cluster::{NODES, Nodes};

const SYNCS_METRIC: &str = "tarn_log_sync_duration_seconds_count";
const SLOW_SYNC_SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/scenarios/keyed_produce/slow_sync.c"
);
/// The defaults of both brokers, which the test harness changes for clusters.
const SINGLE_NODE: [(&str, &str); 2] = [
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
];

/// The brokers that the load runs against. Each variant is a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// One node, plaintext.
    Plain,
    /// Three nodes, replication factor 3.
    Replicated,
    /// One node, TLS.
    Tls,
    /// One node, with 2 ms added to each sync.
    SlowSync,
}

impl Variant {
    fn nodes(self) -> usize {
        if self == Self::Replicated { NODES } else { 1 }
    }
}

pub(super) struct Brokers {
    nodes: Nodes,
    pub(super) pids: Vec<u32>,
    /// The path of the client's properties file.
    pub(super) client_config: String,
    /// Empty for Kafka.
    metrics_ports: Vec<u16>,
    _scratch: Scratch,
}

impl Brokers {
    pub(super) fn start(ctx: &Ctx, side: Side, variant: Variant) -> Result<Self> {
        let scratch = ctx.scratch("keyed-produce");
        let count = variant.nodes();
        let tls = (variant == Variant::Tls).then(Tls::new);
        let listener = tls.as_ref().map(|tls| tls.listener.clone());
        let mut settings: Settings = listener.unwrap_or_default();
        if count == 1 {
            settings = settings.with("", SINGLE_NODE);
        }
        let library = (variant == Variant::SlowSync)
            .then(|| compile_slow_sync(scratch.path()))
            .transpose()?;

        let mut metrics_ports = Vec::new();
        let mut nodes = if side == Side::Tarn {
            metrics_ports.extend((0..count).map(|_| free_port()));
            Nodes::Tarn(TarnCluster::start_each(placements(count), |node, dir| {
                if let Some(library) = &library {
                    run_under(dir, &["env".into(), format!("LD_PRELOAD={library}")]);
                }
                let port = metrics_ports[node.id as usize - 1];
                let listener = format!("http://127.0.0.1:{port}");
                settings.clone().set("metrics.listener", listener)
            }))
        } else {
            let settings = settings.with("", library.iter().map(|path| ("LD_PRELOAD", path)));
            Nodes::Kafka(Box::new(ctx.kafka(&settings.pairs())))
        };
        let pids = nodes.pids();
        if let Some(library) = &library {
            // The dynamic loader only warns if it cannot preload a library.
            let maps = fs::read_to_string(format!("/proc/{}/maps", pids[0]))?;
            ensure!(maps.contains(library), "the broker did not load {library}");
        }

        let plaintext = || pki::keys(&[("bootstrap.servers", &nodes.bootstrap())]);
        let client = tls.as_ref().map_or_else(plaintext, |it| it.client.clone());
        let file = scratch.path().join("client.properties");
        fs::write(&file, with_settings(String::new(), &pki::pairs(&client)))?;
        Ok(Self {
            nodes,
            pids,
            client_config: file.display().to_string(),
            metrics_ports,
            _scratch: scratch,
        })
    }

    /// Creates a topic with a replica on every broker.
    pub(super) fn create_topic(&mut self, name: &str, partitions: i32) -> Result<()> {
        if self.pids.len() == NODES {
            self.nodes.create_topic(name, partitions)?;
        } else {
            wire::create_topics(self.nodes.ports()[0], &[Topic::new(name, partitions)], &[])?;
        }
        Ok(())
    }

    /// The syncs of all Tarn brokers since they started; `None` for Kafka.
    pub(super) fn syncs(&self) -> Result<Option<f64>> {
        let mut total = None;
        for port in &self.metrics_ports {
            let response = http::get(*port, "/metrics").map_err(|error| anyhow!(error))?;
            let count = sum_of(&response.body, SYNCS_METRIC);
            *total.get_or_insert(0.0) += count.with_context(|| format!("no {SYNCS_METRIC}"))?;
        }
        Ok(total)
    }
}

/// The sum of all series of a metric, or `None` if it has none.
fn sum_of(metrics: &str, name: &str) -> Option<f64> {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name));
    let values = series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|sum, value| sum + value)
}

/// Returns the path of the library.
fn compile_slow_sync(dir: &Path) -> Result<String> {
    let library = dir.canonicalize()?.join("slow_sync.so");
    let output = Command::new("cc")
        .args(["-shared", "-fPIC", SLOW_SYNC_SOURCE, "-o"])
        .arg(&library)
        .output()
        .context("cannot run cc")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cc failed: {errors}");
    Ok(library.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_a_missing_one_is_not_zero() {
        let metrics = "# HELP a_count x\na_sum 9\na_count{dir=\"x y\"} 2\na_count{dir=\"z\"} 3\n";
        assert_eq!(sum_of(metrics, "a_count"), Some(5.0));
        assert_eq!(sum_of(metrics, "b_count"), None);
    }
}

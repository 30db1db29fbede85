//! Starts the broker of a keyed-produce variant and reads Tarn's count of syncs.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use tarn_tests::cluster::TarnCluster;
use tarn_tests::http;
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::{free_port, placements};
use tarn_tests::process::Scratch;
use tarn_tests::settings::Settings;
use tarn_tests::tarn::run_under;

use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, Side};
use crate::scenarios::broker::SYNCS_EVERY_APPEND;
use crate::scenarios::cluster::SINGLE_NODE;

const SYNCS_METRIC: &str = "tarn_log_sync_duration_seconds_count";
const SLOW_SYNC_SOURCE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/scenarios/keyed_produce/slow_sync.c"
);

/// The brokers that the load runs against. Each variant is a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    /// Both have their defaults.
    Plain,
    /// Kafka syncs before it acknowledges too.
    BothSync,
    /// 2 ms are added to each sync.
    SlowSync,
}

enum System {
    /// With the port of its metrics.
    Tarn(TarnCluster, u16),
    Kafka(Box<Kafka>),
}

pub(super) struct Broker {
    system: System,
    pub(super) pid: u32,
    /// The path of the client's properties file.
    pub(super) client_config: String,
    _scratch: Scratch,
}

impl Broker {
    pub(super) fn start(ctx: &Ctx, side: Side, variant: Variant) -> Result<Self> {
        let scratch = ctx.scratch("keyed-produce");
        let settings = Settings::default().with("", SINGLE_NODE);
        let library = (variant == Variant::SlowSync)
            .then(|| compile_slow_sync(scratch.path()))
            .transpose()?;
        let (pid, bootstrap, system) = if side == Side::Tarn {
            let port = free_port();
            let mut tarn = TarnCluster::start_each(placements(1), |_, dir| {
                if let Some(library) = &library {
                    run_under(dir, &["env".into(), format!("LD_PRELOAD={library}")]);
                }
                let listener = format!("http://127.0.0.1:{port}");
                settings.clone().set("metrics.listener", listener)
            });
            let pid = tarn.node(1).process().id();
            (pid, tarn.bootstrap(), System::Tarn(tarn, port))
        } else {
            let settings = settings
                .with("", library.iter().map(|path| ("LD_PRELOAD", path)))
                .with(
                    "",
                    (variant == Variant::BothSync).then_some(SYNCS_EVERY_APPEND),
                );
            let kafka = Box::new(ctx.kafka(&settings.pairs()));
            (
                kafka.process().id(),
                kafka.bootstrap(),
                System::Kafka(kafka),
            )
        };
        if let Some(library) = &library {
            // The dynamic loader only warns if it cannot preload a library.
            let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
            ensure!(maps.contains(library), "the broker did not load {library}");
        }
        let file = scratch.path().join("client.properties");
        fs::write(&file, format!("bootstrap.servers={bootstrap}\n"))?;
        Ok(Self {
            system,
            pid,
            client_config: file.display().to_string(),
            _scratch: scratch,
        })
    }

    pub(super) fn create_topic(&self, name: &str, partitions: i32) -> Result<()> {
        let port = match &self.system {
            System::Tarn(tarn, _) => tarn.placement(1).port,
            System::Kafka(kafka) => kafka.port(),
        };
        wire::create_topics(port, &[Topic::new(name, partitions)], &[])
    }

    /// The syncs of Tarn since it started; `None` for Kafka.
    pub(super) fn syncs(&self) -> Result<Option<f64>> {
        let System::Tarn(_, port) = self.system else {
            return Ok(None);
        };
        let response = http::get(port, "/metrics").map_err(|error| anyhow!(error))?;
        let count = sum_of(&response.body, SYNCS_METRIC);
        Ok(Some(count.with_context(|| format!("no {SYNCS_METRIC}"))?))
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

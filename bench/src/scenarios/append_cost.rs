//! I1: the instructions that three nodes execute for one mirrored append, counted by callgrind.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, slice, thread};

use anyhow::{Context, Result, ensure};
use kafka_protocol::records::Compression;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::ports::placements;
use tarn_tests::process;
use tarn_tests::raw::RawClient;
use tarn_tests::tarn::{Tarn, run_under};

use super::cluster::{NODES, await_offsets};
use crate::goals::measure;
use crate::mirroring::commands::MIRROR;
use crate::mirroring::fill::Dice;
use crate::mirroring::wire::{self, Topic};
use crate::scenario::{Ctx, DEFAULTS_THAT_TESTS_CHANGE, Rounds, Sample, Scenario, Side};

const GOAL: &str = "I1";
const PARTITIONS: i32 = 150;
/// Long enough for three nodes under callgrind to replicate a step before the next one, and
/// shorter than the second after which an idle log writes its buffer.
const STEP: Duration = Duration::from_millis(500);
/// Valgrind translates the code meanwhile.
const WARM_UP_STEPS: u32 = 20;
/// 30 s, which hold three checkpoints and one metadata refresh.
const STEPS: u32 = 60;
/// Longer than the interval of checkpoints, so that the idle window has no work left over.
const DRAIN: Duration = Duration::from_secs(12);
const LIMIT: Duration = Duration::from_secs(60);

/// The scenario.
#[derive(Debug)]
pub struct AppendCost;

impl Scenario for AppendCost {
    fn name(&self) -> &'static str {
        "append-cost"
    }

    fn goals(&self) -> &'static [&'static str] {
        &[GOAL]
    }

    fn rival(&self) -> Option<Side> {
        None
    }

    /// The source is a Tarn too, so the gates need no Java.
    fn runs_systems(&self) -> bool {
        false
    }

    fn about(&self) -> &'static str {
        "Three nodes with their defaults run under callgrind, and mirror 150 partitions of another \
         Tarn with three replicas. Twice a second, one request appends a record of 1,000 bytes to \
         each partition of the source. After a warm-up of 10 s, the user-space instructions of all \
         three nodes are counted for 30 s. Those of 30 idle seconds are subtracted, and the rest \
         is divided by the 9,000 appends. The replicas are then compared byte for byte."
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Appends {
            source: ctx.tarn(&[]),
            topics: 0,
        }))
    }
}

struct Appends {
    source: Tarn,
    topics: u32,
}

impl Rounds for Appends {
    fn round(&mut self, ctx: &Ctx, _side: Side) -> Result<Vec<Sample>> {
        self.topics += 1;
        let topic = Topic::new(format!("appends-{}", self.topics), PARTITIONS);
        let topics = slice::from_ref(&topic);
        wire::create_topics(self.source.port(), topics, &[])?;
        let mut client = RawClient::connect(self.source.port())?;
        let mut nodes = Counted::start();
        let first = nodes.cluster.node(1);
        first.create_mirror(MIRROR, &self.source.bootstrap(), &[]);
        first.add_topics(MIRROR, &topic.name);
        nodes.cluster.await_in_sync(&topic.name);
        nodes.tell_all(&["instrumentation", "on"])?;
        append(&mut client, &topic, WARM_UP_STEPS)?;

        nodes.tell_all(&["zero"])?;
        append(&mut client, &topic, STEPS)?;
        let busy = nodes.dump()?;
        for (id, file) in nodes.cluster.ids().zip(nodes.last_dumps()) {
            ctx.keep_profile(&format!("append-cost-{id}.callgrind"), &file)?;
        }
        thread::sleep(DRAIN);
        nodes.tell_all(&["zero"])?;
        thread::sleep(STEP * STEPS);
        let idle = nodes.dump()?;

        let ends = wire::log_ends(&mut client, topics)?;
        await_offsets(&mut nodes.cluster, topics, wire::log_ends, &ends);
        nodes.cluster.assert_same_bytes(&topic.name, PARTITIONS);
        ensure!(busy > idle, "{busy} instructions with load, {idle} without");
        let appends = f64::from(STEPS) * f64::from(PARTITIONS);
        let sample = |case: &str, instructions: u64| {
            let value = instructions as f64 / appends;
            Sample::new(GOAL, case, measure::INSTRUCTIONS, value)
        };
        Ok(vec![
            sample("", busy - idle),
            sample("with idle work", busy),
        ])
    }
}

/// Appends one record to every partition in each step.
fn append(client: &mut RawClient, topic: &Topic, steps: u32) -> Result<()> {
    let value = Dice::new(1).random_value();
    let started = Instant::now();
    for step in 1..=steps {
        let batch = wire::batch(slice::from_ref(&value), Compression::None)?;
        let batches = (0..topic.partitions).map(|index| (index, batch.clone()));
        wire::produce(client, &topic.name, batches.collect())?;
        thread::sleep((STEP * step).saturating_sub(started.elapsed()));
    }
    Ok(())
}

/// A cluster under callgrind.
struct Counted {
    cluster: TarnCluster,
    dumps: u32,
}

impl Counted {
    fn start() -> Self {
        let cluster =
            TarnCluster::start_at(placements(NODES), DEFAULTS_THAT_TESTS_CHANGE, |_, dir| {
                let launcher = [
                    "valgrind".to_owned(),
                    "--quiet".to_owned(),
                    "--tool=callgrind".to_owned(),
                    "--instr-atstart=no".to_owned(),
                    "--fair-sched=try".to_owned(),
                    vgdb_prefix(dir),
                    format!("--callgrind-out-file={}/callgrind", dir.display()),
                ];
                run_under(dir, &launcher);
            });
        Self { cluster, dumps: 0 }
    }

    /// Sends a monitor command to callgrind in every node.
    fn tell_all(&mut self, words: &[&str]) -> Result<()> {
        for id in self.cluster.ids() {
            let node = self.cluster.node(id);
            let mut vgdb = Command::new("vgdb");
            vgdb.arg(vgdb_prefix(node.dir()));
            vgdb.arg(format!("--pid={}", node.process().id()));
            // Without ptrace: the node's own timers make it look for the command.
            vgdb.arg("--max-invoke-ms=0").args(words);
            let output = process::run(vgdb, LIMIT)?;
            ensure!(output.code == 0, "vgdb {words:?} failed: {output:?}");
        }
        Ok(())
    }

    /// The instructions of all nodes since their counters were zeroed.
    fn dump(&mut self) -> Result<u64> {
        self.tell_all(&["dump"])?;
        self.dumps += 1;
        let mut sum = 0;
        for file in self.last_dumps() {
            let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
            sum += total(&text).with_context(|| format!("{} has no total", file.display()))?;
        }
        Ok(sum)
    }

    fn last_dumps(&mut self) -> Vec<PathBuf> {
        let name = format!("callgrind.{}", self.dumps);
        let ids = self.cluster.ids();
        ids.map(|id| self.cluster.node(id).dir().join(&name))
            .collect()
    }
}

/// Keeps the pipes of a killed node in its own directory.
fn vgdb_prefix(dir: &Path) -> String {
    format!("--vgdb-prefix={}/vgdb", dir.display())
}

/// The sum of a dump's lines.
fn total(dump: &str) -> Option<u64> {
    let count = dump.lines().find_map(|line| line.strip_prefix("totals:"))?;
    count.trim().parse().ok()
}

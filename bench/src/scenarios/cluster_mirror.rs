//! R4: what it costs to mirror a topic so that three nodes have it.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use tarn_tests::cluster::TarnCluster;

use super::cluster::{NODES, Nodes};
use crate::goals::measure;
use crate::load::End;
use crate::mirroring::fill::Payload;
use crate::mirroring::source::Source;
use crate::mirroring::wire::Topic;
use crate::mm2::{self, Mm2};
use crate::process::Usage;
use crate::scenario::{Ctx, RivalSettings, Rounds, Sample, Scenario, Side};

const PARTITIONS: i32 = 6;
const BYTES: u64 = 4_000_000_000;
const WARM_BYTES: u64 = 1_000_000_000;
const BYTES_LEAST: u64 = 20_000_000;
const LIMIT: Duration = Duration::from_secs(600);
const LOOK: Duration = Duration::from_millis(100);

/// The scenario.
#[derive(Debug)]
pub struct ClusterMirror;

impl Scenario for ClusterMirror {
    fn name(&self) -> &'static str {
        "cluster-mirror"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["R4"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Mm2)
    }

    fn rival_settings(&self) -> RivalSettings {
        RivalSettings::Tuned
    }

    fn about(&self) -> &'static str {
        "One real Kafka holds 1 GB (the warm-up) and 4 GB of random 1,000-byte records in topics \
         of 6 partitions, not compressed. Each side copies both, one after the other, into three \
         nodes with three replicas: Tarn by its mirror, the other by MirrorMaker 2 in front of \
         three Kafkas. Processor time is that of all processes of the side, from the command until \
         every replica has the 4 GB."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        (1 + NODES as u64) * ctx.scaled(BYTES + WARM_BYTES, 2 * BYTES_LEAST) * 21 / 20
    }

    fn setup(&self, ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        let source = Source::start(ctx);
        let filled = |name: &str, bytes| {
            let topic = Topic::new(name, PARTITIONS);
            let bytes = ctx.scaled(bytes, BYTES_LEAST);
            let gb = source.filled(ctx, &topic, bytes, Payload::Random)?;
            anyhow::Ok((topic, gb))
        };
        Ok(Box::new(Mirrors {
            warm: filled("warm", WARM_BYTES)?.0,
            copied: filled("copied", BYTES)?,
            source,
        }))
    }
}

struct Mirrors {
    source: Source,
    warm: Topic,
    copied: (Topic, f64),
}

impl Rounds for Mirrors {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        ctx.progress(format!("{}: start and warm-up", side.title()));
        let mut to = Destination::start(ctx, side, &self.source)?;
        self.copy(&mut to, &self.warm)?;
        ctx.progress(format!("{}: copy", side.title()));
        self.source.preload(&self.copied.0, u64::MAX)?;
        ctx.warm_cache((NODES as f64 * self.copied.1 * 1e9) as u64)?;
        let before = Usage::of(&to.pids());
        self.copy(&mut to, &self.copied.0)?;
        let per_gb = Usage::of(&to.pids()).since(&before) / self.copied.1;
        let sample = Sample::new("R4", "", measure::PROCESSOR_S_PER_GB, per_gb);
        Ok(vec![sample])
    }
}

impl Mirrors {
    /// Copies a topic and waits until every replica has all of it.
    fn copy(&self, to: &mut Destination, topic: &Topic) -> Result<()> {
        let wanted = self.source.ends(std::slice::from_ref(topic))?;
        to.add(&topic.name)?;
        let started = Instant::now();
        let mut here = Vec::new();
        while here != wanted {
            ensure!(
                started.elapsed() < LIMIT,
                "after {LIMIT:?} {here:?} of {wanted:?} are there"
            );
            std::thread::sleep(LOOK);
            let cluster = to.nodes.cluster()?;
            // The topic may not exist yet. What readers see is on every replica in sync.
            let found = cluster.topic(&topic.name);
            here = found
                .and_then(|topic| cluster.offsets(&topic, End::Latest))
                .unwrap_or_default();
        }
        to.nodes.await_in_sync(&topic.name)?;
        Ok(())
    }
}

/// Three nodes, and what copies into them.
struct Destination {
    nodes: Nodes,
    mm2: Option<Mm2>,
}

const MIRROR: &str = "bench";

fn tarn(nodes: &Nodes) -> Result<&TarnCluster> {
    match nodes {
        Nodes::Tarn(cluster) => Ok(cluster),
        Nodes::Kafka(_) => bail!("Kafka mirrors nothing by itself"),
    }
}

impl Destination {
    fn start(ctx: &Ctx, side: Side, source: &Source) -> Result<Self> {
        let mut nodes = Nodes::start(ctx, side);
        if side == Side::Mm2 {
            let tuning = mm2::for_throughput(ctx);
            let bootstrap = nodes.bootstrap();
            let mm2 = Mm2::start_before(ctx, source, &bootstrap, NODES, tuning)?;
            return Ok(Self {
                nodes,
                mm2: Some(mm2),
            });
        }
        if let Nodes::Tarn(cluster) = &mut nodes {
            let file = cluster
                .node(1)
                .mirror_config(MIRROR, &source.bootstrap(), &[]);
            cluster.mirrors_ok(&["--create", "--mirror", MIRROR, "--mirror-config", &file]);
        }
        Ok(Self { nodes, mm2: None })
    }

    fn add(&mut self, topic: &str) -> Result<()> {
        if let Some(mm2) = &mut self.mm2 {
            return mm2.add(topic);
        }
        let said = tarn(&self.nodes)?.mirrors(&["--add", "--mirror", MIRROR, "--topic", topic]);
        ensure!(said.code == 0, "adding {topic}: {said:?}");
        Ok(())
    }

    fn pids(&mut self) -> Vec<u32> {
        let mut pids = self.nodes.pids();
        pids.extend(self.mm2.as_ref().map(Mm2::worker_pid));
        pids
    }
}

//! R1 and R2: what three replicas of everything cost, and how long a produce takes.

use anyhow::Result;

use super::broker;
use super::cluster::{NODES, Nodes};
use crate::goals::measure;
use crate::scenario::{Ctx, RivalSettings, Rounds, Sample, Scenario, Side};

const PARTITIONS: i32 = 6;
/// Produced for R1; each node gets as much.
const BYTES: u64 = 2_000_000_000;
const BYTES_LEAST: u64 = 20_000_000;
const KAFKA_WARM_BYTES: u64 = 1_000_000_000;
const TARN_WARM_BYTES: u64 = 200_000_000;
const MEASURED_S: u64 = 10;
const KAFKA_WARM_S: u64 = 10;
const TARN_WARM_S: u64 = 2;

/// The scenario.
#[derive(Debug)]
pub struct ClusterProduce;

impl Scenario for ClusterProduce {
    fn name(&self) -> &'static str {
        "cluster-produce"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["R1", "R2"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn rival_settings(&self) -> RivalSettings {
        RivalSettings::Tuned
    }

    fn about(&self) -> &'static str {
        "Three nodes on this machine, each broker and controller; topics of 6 partitions with \
         three replicas and min.insync.replicas=2; acks=all. Tarn acknowledges what is on the disk \
         of every replica in sync, Kafka what is in their page caches. R1: 2 GB of 1,000-byte \
         records in batches of 256 KiB over 8 connections, as fast as answers come; processor time \
         is that of all three nodes. R2: 50 keyed producers send 20 MB/s together, as for P6."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        NODES as u64 * ctx.scaled(BYTES + KAFKA_WARM_BYTES, 2 * BYTES_LEAST)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Replicated))
    }
}

struct Replicated;

impl Rounds for Replicated {
    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        let mut nodes = Nodes::start(ctx, side);
        let mut samples = vec![flooded(ctx, &mut nodes)?];
        samples.extend(keyed(ctx, &mut nodes)?);
        Ok(samples)
    }
}

/// `full` for a Kafka, `brief` for Tarn.
fn warm_up<T>(nodes: &Nodes, full: T, brief: T) -> T {
    if nodes.is_kafka() { full } else { brief }
}

/// Produces `bytes` with acks=all; gives the gigabytes.
fn flood(nodes: &mut Nodes, topic: &str, bytes: u64) -> Result<f64> {
    let cluster = nodes.cluster()?;
    let mut load = broker::flood(&cluster.topic(topic)?, bytes);
    load.acks = -1;
    Ok(load.run(&cluster)?.bytes as f64 / 1e9)
}

fn flooded(ctx: &Ctx, nodes: &mut Nodes) -> Result<Sample> {
    ctx.progress("three replicas: warm-up and flood");
    nodes.create_topic("warm-up", PARTITIONS)?;
    let warm = warm_up(nodes, KAFKA_WARM_BYTES, TARN_WARM_BYTES);
    flood(nodes, "warm-up", ctx.scaled(warm, BYTES_LEAST))?;
    nodes.create_topic("flood", PARTITIONS)?;
    let bytes = ctx.scaled(BYTES, BYTES_LEAST);
    ctx.warm_cache(NODES as u64 * bytes)?;
    let meter = nodes.meter();
    let gigabytes = flood(nodes, "flood", bytes)?;
    nodes.await_in_sync("flood")?;
    let (processor_s, _) = meter.read();
    let per_gb = processor_s / gigabytes;
    Ok(Sample::new("R1", "", measure::PROCESSOR_S_PER_GB, per_gb))
}

fn keyed(ctx: &Ctx, nodes: &mut Nodes) -> Result<Vec<Sample>> {
    ctx.progress("three replicas: keyed producers");
    let topic = nodes.create_topic("keyed", PARTITIONS)?;
    let cluster = nodes.cluster()?;
    let warm = broker::seconds(ctx, warm_up(nodes, KAFKA_WARM_S, TARN_WARM_S));
    broker::keyed(&topic, warm).run(&cluster)?;
    let produced = broker::keyed(&topic, broker::seconds(ctx, MEASURED_S)).run(&cluster)?;
    Ok(broker::latency_samples("R2", "", &produced.latency))
}

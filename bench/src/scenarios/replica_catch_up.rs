//! R3: how fast a replica that is far behind catches up. A reassignment adds it to a running
//! broker, because a restarted Kafka would copy with a cold JVM.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};
use kafka_protocol::protocol::StrBytes;
use tarn_tests::cluster::partitions;
use tarn_tests::ports::on_loopback;
use tarn_tests::raw::RawClient;

use super::cluster::{Nodes, SETTLE_LIMIT};
use super::running::Running;
use crate::goals::measure;
use crate::mirroring::fill::{self, Payload};
use crate::scenario::{Ctx, Rounds, Sample, Scenario, Side};
use crate::{disk, log_files};

const TOPIC: &str = "catch-up";
const PARTITIONS: i32 = 6;
/// Nodes 1 and 2 lead the partitions.
const FOLLOWER: i32 = 3;
const BYTES: u64 = 3_000_000_000;
const BYTES_LEAST: u64 = 200_000_000;
const KAFKA_WARM_COPIES: u64 = 3;
/// The clock starts at this share of the bytes, which leaves out the start of the fetchers.
const UNDER_WAY: f64 = 0.1;
/// Otherwise Kafka deletes a removed replica a minute later, during another round.
const KAFKA_SETTINGS: [(&str, &str); 1] = [("log.segment.delete.delay.ms", "500")];
const LOOK: Duration = Duration::from_millis(20);

/// The scenario.
#[derive(Debug)]
pub struct ReplicaCatchUp;

impl Scenario for ReplicaCatchUp {
    fn name(&self) -> &'static str {
        "replica-catch-up"
    }

    fn goals(&self) -> &'static [&'static str] {
        &["R3"]
    }

    fn rival(&self) -> Option<Side> {
        Some(Side::Kafka)
    }

    fn about(&self) -> &'static str {
        "Three nodes with their defaults. Two of them lead 6 partitions that hold 3 GB of \
         1,000-byte records in batches of 256, in the page cache. A reassignment adds a \
         replica of each on the third node. The time runs from the moment at which a tenth of the \
         bytes is there until all new replicas are in sync: on disk for Tarn, in the page cache \
         for Kafka. The replicas are then removed. Each cluster runs for all rounds, after three \
         such copies as a warm-up (Tarn: one). After each of Tarn's rounds, one thread appends as \
         many bytes to a file in writes of 256 KiB and calls fdatasync once."
    }

    fn disk_bytes(&self, ctx: &Ctx) -> u64 {
        4 * ctx.scaled(BYTES, BYTES_LEAST)
    }

    fn setup(&self, _ctx: &Ctx) -> Result<Box<dyn Rounds + '_>> {
        Ok(Box::new(Clusters(Running::new())))
    }
}

struct Clusters(Running<Nodes>);

impl Rounds for Clusters {
    fn prepare(&mut self, ctx: &Ctx, side: Side) -> Result<()> {
        let mut nodes = Nodes::start(side, &KAFKA_SETTINGS);
        nodes.create_topic(TOPIC, PARTITIONS)?;
        remove_follower(&mut nodes)?;
        // One replica is below min.insync.replicas, which these requests with acks=1 ignore.
        for (node, port) in [1, 2].into_iter().zip(nodes.ports()) {
            let led = Vec::from_iter((0..PARTITIONS).filter(|index| leader(*index) == node));
            let bytes = ctx.scaled(BYTES, BYTES_LEAST) / 2;
            fill::fill_partitions(port, TOPIC, &led, bytes, Payload::Random)?;
        }
        let copies = if nodes.is_kafka() {
            KAFKA_WARM_COPIES
        } else {
            1
        };
        for _ in 0..ctx.scaled(copies, 1) {
            let speed = catch_up(ctx, &mut nodes)?;
            ctx.remark(format!("{} in the warm-up: {speed:.0} MB/s", side.title()));
        }
        self.0.insert(side, nodes.pids(), nodes);
        Ok(())
    }

    fn round(&mut self, ctx: &Ctx, side: Side) -> Result<Vec<Sample>> {
        self.0.round(ctx, side, |nodes| {
            let speed = catch_up(ctx, nodes)?;
            let mut samples = vec![Sample::new("R3", "", measure::MB_PER_S, speed)];
            if side == Side::Tarn {
                let speed = disk::append_speed(ctx.scaled(BYTES, BYTES_LEAST))?;
                samples.push(Sample::new("R3", "", measure::DISK_MB_PER_S, speed));
            }
            Ok(samples)
        })
    }
}

fn leader(partition: i32) -> i32 {
    1 + partition % 2
}

/// Adds the follower's replicas and removes them again. Returns the MB/s of the copy.
fn catch_up(ctx: &Ctx, nodes: &mut Nodes) -> Result<f64> {
    let dirs = |node: fn(i32) -> i32| -> Vec<PathBuf> {
        let dir = |partition| nodes.partition_dir(node(partition), TOPIC, partition);
        (0..PARTITIONS).map(dir).collect()
    };
    let (leaders, copies) = (dirs(leader), dirs(|_| FOLLOWER));
    let size = |dirs: &[PathBuf]| dirs.iter().map(|dir| log_files::bytes(dir)).sum::<u64>();
    let all = size(&leaders);
    disk::sync()?;
    for dir in &leaders {
        log_files::preload(dir, u64::MAX)?;
    }
    ctx.warm_cache(all)?;

    let both = |partition| vec![leader(partition), FOLLOWER];
    let port = nodes.ports()[0];
    let pid = (!nodes.is_kafka()).then(|| nodes.pids()[FOLLOWER as usize - 1]);
    let speed = ctx.profiled(pid, "replica-catch-up", || {
        reassign(port, both)?;
        until("the copy starts", || {
            size(&copies) as f64 >= all as f64 * UNDER_WAY
        })?;
        let (left, started) = (all.saturating_sub(size(&copies)), Instant::now());
        // The sizes cost the brokers nothing, so they are watched first.
        until("the copy is complete", || size(&copies) >= all)?;
        await_in_sync(port, both)?;
        Ok(left as f64 / 1e6 / started.elapsed().as_secs_f64())
    })?;
    remove_follower(nodes)?;
    Ok(speed)
}

fn remove_follower(nodes: &mut Nodes) -> Result<()> {
    let (port, alone) = (nodes.ports()[0], |partition| vec![leader(partition)]);
    reassign(port, alone)?;
    await_in_sync(port, alone)?;
    until("the follower has deleted its replicas", || {
        (0..PARTITIONS).all(|partition| !nodes.partition_dir(FOLLOWER, TOPIC, partition).exists())
    })
}

fn reassign(port: u16, replicas: impl Fn(i32) -> Vec<i32>) -> Result<()> {
    let partitions = (0..PARTITIONS).map(|index| {
        ReassignablePartition::default()
            .with_partition_index(index)
            .with_replicas(Some(replicas(index).into_iter().map(BrokerId).collect()))
    });
    let topic = ReassignableTopic::default()
        .with_name(StrBytes::from(TOPIC).into())
        .with_partitions(partitions.collect());
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = RawClient::connect(port)?.call(0, &request)?;
    let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
    ensure!(
        response.error_code == 0 && partitions.all(|it| it.error_code == 0),
        "the reassignment failed: {response:?}"
    );
    Ok(())
}

fn await_in_sync(port: u16, replicas: impl Fn(i32) -> Vec<i32>) -> Result<()> {
    until("the reassignment is complete", || {
        partitions(on_loopback(port), TOPIC).is_ok_and(|found| {
            found.iter().all(|it| {
                let wanted = replicas(it.partition_index);
                it.replica_nodes == wanted && it.isr_nodes.len() == wanted.len()
            })
        })
    })
}

fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + SETTLE_LIMIT;
    while !holds() {
        ensure!(Instant::now() < deadline, "timed out waiting until {what}");
        std::thread::sleep(LOOK);
    }
    Ok(())
}

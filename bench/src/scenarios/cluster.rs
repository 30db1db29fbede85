//! What the scenarios of three nodes share: their ports, processes and waits.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tarn_tests::cluster::{TarnCluster, partitions};
use tarn_tests::kafka::Kafka;
use tarn_tests::ports::on_loopback;
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use crate::mirroring::wire::{self, Topic};

/// Nodes of a cluster, and replicas of its topics.
pub(crate) const NODES: usize = 3;
/// Replicas that must have a record before it is acknowledged.
const IN_SYNC: (&str, &str) = ("min.insync.replicas", "2");
/// Longest time for anything that nodes agree on.
pub(crate) const SETTLE_LIMIT: Duration = Duration::from_secs(300);
const LOOK: Duration = Duration::from_millis(20);

/// The brokers under test.
#[derive(Debug)]
pub(crate) enum Nodes {
    Tarn(TarnCluster),
    Kafka(Box<Kafka>),
}

impl Nodes {
    /// Client ports by node.
    pub(crate) fn ports(&mut self) -> Vec<u16> {
        match self {
            Self::Tarn(cluster) => cluster.ids().map(|id| cluster.node(id).port()).collect(),
            Self::Kafka(kafka) => vec![kafka.port()],
        }
    }

    /// All addresses, as clients are given them.
    pub(crate) fn bootstrap(&mut self) -> String {
        let address = |port: &u16| format!("127.0.0.1:{port}");
        let addresses: Vec<String> = self.ports().iter().map(address).collect();
        addresses.join(",")
    }

    /// The processes of all nodes.
    pub(crate) fn pids(&mut self) -> Vec<u32> {
        match self {
            Self::Tarn(cluster) => pids(cluster),
            Self::Kafka(kafka) => vec![kafka.process().id()],
        }
    }

    /// Waits until every replica of the topic is in sync, and gives the time that took.
    pub(crate) fn await_in_sync(&mut self, topic: &str) -> Result<Duration> {
        let started = Instant::now();
        let ports = self.ports();
        loop {
            let found = ports
                .iter()
                .find_map(|port| partitions(on_loopback(*port), topic).ok());
            let found = found.unwrap_or_default();
            if !found.is_empty() && found.iter().all(|p| p.isr_nodes.len() == NODES) {
                return Ok(started.elapsed());
            }
            ensure!(
                started.elapsed() < SETTLE_LIMIT,
                "{topic} is not in sync after {SETTLE_LIMIT:?}: {found:?}"
            );
            std::thread::sleep(LOOK);
        }
    }

    /// Creates a topic with a replica on each node.
    pub(crate) fn create_topic(&mut self, name: &str, partitions: i32) -> Result<()> {
        let topics = [Topic::new(name, partitions)];
        wire::create_replicated(self.ports()[0], &topics, i16::try_from(NODES)?, &[IN_SYNC])?;
        self.await_in_sync(name)?;
        Ok(())
    }
}

/// The processes of all nodes.
pub(crate) fn pids(cluster: &mut TarnCluster) -> Vec<u32> {
    let ids = cluster.ids();
    ids.map(|id| cluster.node(id).process().id()).collect()
}

/// [`wire::log_ends`] or [`wire::log_starts`].
pub(crate) type Offsets = fn(&mut RawClient, &[Topic]) -> Result<Vec<i64>>;

/// Waits until the leader of every partition reports at least its `wanted` offset.
pub(crate) fn await_offsets(
    cluster: &mut TarnCluster,
    topics: &[Topic],
    offsets: Offsets,
    wanted: &[i64],
) {
    let ports = Vec::from_iter(cluster.ids().map(|id| cluster.node(id).port()));
    // A question about many partitions is work for the brokers.
    let pause = Duration::from_micros(50 * wanted.len() as u64);
    wait::until(SETTLE_LIMIT, "the leaders reach their offsets", || {
        std::thread::sleep(pause);
        let mut reached = vec![false; wanted.len()];
        for port in &ports {
            let led = RawClient::connect(*port).and_then(|mut it| offsets(&mut it, topics));
            let led = led.map_err(|error| format!("{error:#}"))?;
            for (index, offset) in led.into_iter().enumerate() {
                reached[index] |= offset >= wanted[index];
            }
        }
        match reached.iter().filter(|it| !**it).count() {
            0 => Ok(()),
            behind => Err(format!("{behind} partitions are behind")),
        }
    });
}

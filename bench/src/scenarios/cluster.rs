//! What the scenarios of three nodes share: their ports, processes and waits.

use std::time::Duration;

use anyhow::Result;
use tarn_tests::cluster::TarnCluster;
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use crate::mirroring::wire::Topic;

/// Nodes of a cluster, and replicas of its topics.
pub(crate) const NODES: usize = 3;
/// The defaults of a single node, which the test harness changes for clusters.
pub(crate) const SINGLE_NODE: [(&str, &str); 3] = [
    ("default.replication.factor", "1"),
    ("min.insync.replicas", "1"),
    ("offsets.topic.replication.factor", "1"),
];
/// Longest time for anything that nodes agree on.
pub(crate) const SETTLE_LIMIT: Duration = Duration::from_secs(300);

/// The processes of all nodes.
pub(crate) fn pids(cluster: &mut TarnCluster) -> Vec<u32> {
    let ids = cluster.ids();
    ids.map(|id| cluster.node(id).process().id()).collect()
}

/// `wire::log_ends` or `wire::log_starts`.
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

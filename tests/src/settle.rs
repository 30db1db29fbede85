//! The barrier between a change and a read: waits until the clusters of a case have finished the
//! work that earlier requests began. It only reads, and it starts no process.

mod brokers;
mod mirrors;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use self::brokers::{Brokers, Metadata, call, items, text};
use crate::{cluster, wait};

const LIMIT: Duration = Duration::from_secs(120);
/// The states of a transaction that has ended, but whose markers are not all written.
const COMPLETING: [&str; 3] = ["PrepareCommit", "PrepareAbort", "PrepareEpochFence"];

/// Waits for these conditions, in this order:
///
/// 1. Every broker has fetched the committed metadata, and all report the same brokers and topics.
/// 2. The transactions that have ended have their markers.
/// 3. Each mirrored partition has reached its desired state and the end of its source partition,
///    and no replica waits for a repair.
/// 4. Each mirror has a consistent point that keeps everything up to those ends.
///
/// `running` has the plaintext addresses of all brokers that run and respond, of any number of Tarn
/// or KRaft clusters. Producers may keep writing. A condition is left out where it cannot hold:
///
/// * All of them, for a cluster that lists a broker or a replica that is not in `running`.
/// * 3 and 4, for a mirror whose source is such a cluster, or is not in `running`.
/// * 3, for a partition that is paused, has failed or failed over, or whose source topic is gone.
/// * 4, for a mirror that has such a partition, or whose config disables transaction tracking.
///
/// # Panics
/// If a condition does not hold in time. The message names the condition and what was last seen.
pub fn settle(running: &[SocketAddr]) {
    let mut clusters = BTreeMap::new();
    for (id, addresses) in by_cluster_id(running) {
        if let Some(brokers) = await_metadata(&id, &addresses) {
            await_markers(&id, &brokers);
            clusters.insert(id, brokers);
        }
    }
    for destination in clusters.values() {
        mirrors::settle(destination, &clusters);
    }
}

fn await_condition<T>(condition: &str, mut probe: impl FnMut() -> Result<T>) -> T {
    wait::until(LIMIT, &format!("settle: {condition}"), || {
        probe().map_err(|error| format!("{error:#}"))
    })
}

fn by_cluster_id(running: &[SocketAddr]) -> BTreeMap<String, Vec<SocketAddr>> {
    let mut clusters: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    for &address in running {
        let condition = format!("the broker at {address} responds");
        let id = await_condition(&condition, || brokers::cluster_id(address));
        clusters.entry(id).or_default().push(address);
    }
    clusters
}

/// Returns `None` if the cluster lacks a broker.
fn await_metadata(cluster_id: &str, addresses: &[SocketAddr]) -> Option<Brokers> {
    let condition = format!("every broker of cluster {cluster_id} has the latest metadata");
    let mut committed = None;
    await_condition(&condition, || {
        let metadata = Metadata::read(addresses[0])?;
        // This comes before any request to the quorum, which such a cluster may have lost.
        let Some(brokers) = metadata.complete_brokers(addresses)? else {
            return Ok(None);
        };
        let quorum = cluster::quorum(addresses[0])?;
        let committed = *committed.get_or_insert(quorum.high_watermark);
        for id in brokers.ids() {
            let replicas = quorum.current_voters.iter().chain(&quorum.observers);
            let own = replicas.filter(|replica| replica.replica_id == id);
            let fetched = own.map(|replica| replica.log_end_offset).max();
            ensure!(
                fetched >= Some(committed),
                "broker {id} has fetched up to {fetched:?} instead of {committed}"
            );
        }
        for &address in &addresses[1..] {
            let reported = Metadata::read(address)?;
            ensure!(
                reported == metadata,
                "{address} reports {reported:?} instead of {metadata:?}"
            );
        }
        Ok(Some(brokers))
    })
}

/// A transaction that ends later is not awaited, so that a busy producer cannot prolong the wait.
fn await_markers(cluster_id: &str, brokers: &Brokers) {
    let condition = format!("cluster {cluster_id} has written its transaction markers");
    let mut awaited: Option<BTreeSet<String>> = None;
    await_condition(&condition, || {
        let completing = completing_transactions(brokers)?;
        let awaited = awaited.get_or_insert_with(|| completing.clone());
        awaited.retain(|id| completing.contains(id));
        ensure!(awaited.is_empty(), "{awaited:?} are not complete");
        Ok(())
    });
}

fn completing_transactions(brokers: &Brokers) -> Result<BTreeSet<String>> {
    let request = json!({"StateFilters": COMPLETING});
    let mut ids = BTreeSet::new();
    for address in brokers.addresses() {
        let response = call(address, "ListTransactions", 0, &request)?;
        for transaction in items(&response["TransactionStates"]) {
            ids.insert(text(&transaction["TransactionalId"]).to_owned());
        }
    }
    Ok(ids)
}

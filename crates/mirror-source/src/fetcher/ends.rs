//! Asks the source where the logs end of which no Fetch tells: at each refresh, and every second
//! while our own throttles or the order of catch-up keep partitions waiting. So the lag, and what a
//! failover would lose, stay true. Also finds read replicas that lag behind their leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_fetch::scan_every;
use tarn_types::{NodeId, now_ms};
use tarn_wire::Str;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tracing::debug;

use super::lag::Exchange;
use super::mirror::MirrorPlane;
use super::partition_state::{LogEnds, PartitionFetchState};
use crate::source::{AskError, list_bounds};

/// Shortest time between two rounds.
const ROUND_EVERY: Duration = Duration::from_secs(1);
/// A partition is asked for when no Fetch has told its end for so long.
const ENDS_AFTER_MS: i64 = 1_000;
/// Partitions in one ListOffsets.
const ENDS_CHUNK: usize = 1_000;

impl MirrorPlane {
    /// Partitions wait on this side, so no response may tell where their logs end.
    pub(super) fn note_waiting_partitions(&self) {
        self.partitions_wait.store(true, Ordering::Release);
        self.ends_wanted.notify_one();
    }
}

/// Makes a round whenever one is wanted. Its tasks end when it is dropped.
pub(super) async fn keep_fresh(mirror: Arc<MirrorPlane>) {
    let mut tasks = JoinSet::new();
    // One question for each broker at a time: a silent one holds up no other.
    let mut asking: HashMap<NodeId, AbortHandle> = HashMap::new();
    loop {
        mirror.ends_wanted.notified().await;
        while tasks.try_join_next().is_some() {}
        asking.retain(|_, task| !task.is_finished());
        for (node, partitions) in due(&mirror) {
            let mirror = mirror.clone();
            let ask = async move {
                if let Err(e) = log_ends(&mirror, node, &partitions).await {
                    debug!(
                        mirror = %mirror.name(),
                        node = node.0,
                        "cannot get the source's log end offsets: {e}"
                    );
                }
            };
            asking.entry(node).or_insert_with(|| tasks.spawn(ask));
        }
        tokio::time::sleep(ROUND_EVERY).await;
    }
}

/// The age from which the end of a partition is requested. Fetchers confirm idle partitions only at
/// their scans, which are further apart in a large mirror.
fn stale_after_ms(partitions: usize, partitions_wait: bool) -> i64 {
    if partitions_wait {
        return ENDS_AFTER_MS;
    }
    let longer = scan_every(partitions).saturating_sub(scan_every(1));
    ENDS_AFTER_MS + 2 * longer.as_millis() as i64
}

fn due(mirror: &MirrorPlane) -> BTreeMap<NodeId, Vec<Arc<PartitionFetchState>>> {
    let (now, partitions) = (now_ms(), mirror.partitions());
    let partitions_wait = mirror.partitions_wait.swap(false, Ordering::AcqRel);
    let stale_ms = stale_after_ms(partitions.len(), partitions_wait);
    let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for partition in partitions {
        let told = partition.tracker.lock().progress.last_fetch_ms;
        let uses_follower = partition.with(|s| s.read_replica.is_some());
        if (uses_follower || told.is_none_or(|ms| now - ms >= stale_ms))
            && partition.is_live()
            && let Some(leader) = partition.with(|s| s.leader)
        {
            by_node.entry(leader.node).or_default().push(partition);
        }
    }
    by_node
}

async fn log_ends(
    mirror: &MirrorPlane,
    node: NodeId,
    partitions: &[Arc<PartitionFetchState>],
) -> Result<(), AskError> {
    let source = &mirror.source();
    let handle = source.note_broker(source.cluster()?.broker(node).await)?;
    for chunk in partitions.chunks(ENDS_CHUNK) {
        let names: Vec<(Str, i32)> = chunk
            .iter()
            .map(|s| (s.name().topic.clone(), s.name().partition))
            .collect();
        let sent = Instant::now();
        let ends = list_bounds(source, &handle, &names, true).await?;
        let at = Exchange::since(sent);
        for (partition, end) in chunk.iter().zip(ends) {
            if let Ok(end) = end {
                let ends = LogEnds {
                    source: end,
                    local: partition.local.log().log_end_offset(),
                };
                partition.tracker.lock().listed(ends, at);
                if partition.with(|s| {
                    s.read_replica
                        .as_mut()
                        .is_some_and(|it| it.is_stale(ends, sent))
                }) {
                    mirror.return_to_leader(partition, "the replica is lagging");
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_that_a_scan_confirms_are_requested_only_while_partitions_wait() {
        let quiet_fetch_ms = 2_000;
        for partitions in [1_500, 4_000, 40_000] {
            let confirmed_ms = scan_every(partitions).as_millis() as i64 + quiet_fetch_ms;
            assert!(stale_after_ms(partitions, false) >= confirmed_ms);
            assert_eq!(stale_after_ms(partitions, true), ENDS_AFTER_MS);
        }
        assert_eq!(stale_after_ms(10, false), ENDS_AFTER_MS);
    }
}

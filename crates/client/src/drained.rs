//! The one test of whether a log is drained, and the requests that it needs.
//!
//! A high watermark that stands still does not prove that nothing more will come: the leader can
//! have records that a follower has not fetched yet, and may have acknowledged them.

use std::collections::{BTreeMap, BTreeSet};

use tarn_types::NodeId;
use tarn_wire::messages::metadata_response::MetadataResponsePartition;
use tarn_wire::{ApiKey, ErrorCode};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::{Bound, ClientError, Cluster, Handle, PartitionError, PartitionKey, PerPartition};

/// The most replicas of a partition that are kept from a response.
const REPLICAS_MAX: usize = 32;

type Partitions = BTreeMap<PartitionKey, MetadataResponsePartition>;
type Results = BTreeMap<PartitionKey, Result<PartitionEnd, EndError>>;
type Listed = Option<Result<i64, PartitionError>>;

/// The end of a partition on its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// `None` if the leader does not reveal it.
    pub log_end: Option<i64>,
    /// The end of what all in-sync replicas have.
    pub high_watermark: i64,
    /// Below the high watermark while a transaction is open.
    pub last_stable: i64,
    /// The broker that reported the offsets.
    pub leader: NodeId,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
}

/// Why records can still become visible in a log that nobody writes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undrained {
    /// The high watermark is below the log end.
    Unreplicated,
    /// The last stable offset is below the high watermark.
    OpenTransaction,
}

impl PartitionEnd {
    /// The highest end that is known.
    pub fn end(&self) -> i64 {
        self.high_watermark.max(self.log_end.unwrap_or(-1))
    }

    /// `None` if the log end, the high watermark and the last stable offset are equal (M-17).
    pub fn undrained(&self) -> Option<Undrained> {
        if self.high_watermark < self.end() {
            Some(Undrained::Unreplicated)
        } else if self.last_stable != self.high_watermark {
            Some(Undrained::OpenTransaction)
        } else {
            None
        }
    }

    /// Whether any of the offsets differs from an `earlier` response.
    pub fn has_moved(&self, earlier: &PartitionEnd) -> bool {
        let offsets = |end: &PartitionEnd| [end.end(), end.high_watermark, end.last_stable];
        offsets(self) != offsets(earlier)
    }

    /// The state of the replication, for a message.
    pub fn replication(&self) -> String {
        format!(
            "log end {}, high watermark {}, leader {}, ISR {:?}",
            self.end(),
            self.high_watermark,
            self.leader,
            self.isr
        )
    }
}

/// Why the end of a partition is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EndError {
    /// The metadata names no leader.
    #[error("it has no leader")]
    NoLeader,
    /// The time limit has passed.
    #[error("broker {0} did not respond in time")]
    Late(NodeId),
    /// The request to this leader failed.
    #[error("{1}")]
    Request(NodeId, ClientError),
    /// The error of the leader, and the ISR.
    #[error("{} (ISR {:?})", .0.name(), .1)]
    Rejected(ErrorCode, Vec<i32>),
}

impl EndError {
    /// The leader, if it cannot be reached.
    pub fn silent_leader(&self) -> Option<NodeId> {
        match self {
            EndError::Late(leader) => Some(*leader),
            EndError::Request(leader, error) => error.is_connectivity().then_some(*leader),
            EndError::NoLeader | EndError::Rejected(..) => None,
        }
    }
}

/// The ends of some partitions, and what listing them has shown of the cluster.
#[derive(Debug, Default)]
pub struct PartitionEnds {
    /// One result for each partition.
    pub partitions: Results,
    /// The live brokers, and those with replicas of the partitions.
    pub brokers: BTreeSet<NodeId>,
    /// The brokers that are not live, and the leaders that did not respond.
    pub silent: BTreeSet<NodeId>,
}

impl Cluster {
    /// Asks all leaders at once, in one round trip. `partitions` must be from fresh metadata.
    pub async fn partition_ends(&self, partitions: Partitions, until: Instant) -> PartitionEnds {
        let live = BTreeSet::from_iter(self.view().brokers.into_keys());
        let mut ends = PartitionEnds::default();
        let mut leaders = BTreeMap::<NodeId, Partitions>::new();
        for (key, partition) in partitions {
            let replicas = partition.replica_nodes.iter().take(REPLICAS_MAX);
            ends.brokers.extend(replicas.copied().map(NodeId));
            let leader = NodeId(partition.leader_id).known();
            let error = leader.map_or(EndError::NoLeader, EndError::Late);
            ends.partitions.insert(key.clone(), Err(error));
            if let Some(leader) = leader {
                leaders.entry(leader).or_default().insert(key, partition);
            }
        }
        let mut requests = JoinSet::new();
        for (leader, partitions) in leaders {
            let cluster = self.clone();
            requests.spawn(async move {
                let results = at_leader(&cluster, leader, &partitions).await;
                results.unwrap_or_else(|error| {
                    let failed = |key| (key, Err(EndError::Request(leader, error.clone())));
                    partitions.into_keys().map(failed).collect()
                })
            });
        }
        while let Ok(Some(results)) = timeout_at(until, requests.join_next()).await {
            ends.partitions.extend(results.unwrap_or_default());
        }
        let errors = ends
            .partitions
            .values()
            .filter_map(|end| end.as_ref().err());
        ends.silent = errors.filter_map(EndError::silent_leader).collect();
        ends.silent.extend(ends.brokers.difference(&live));
        ends.brokers.extend(live);
        ends
    }
}

impl Handle {
    /// The log ends of partitions, given with their current leader epochs. A follower responds too,
    /// so only a high watermark that is listed afterwards proves that they are the leader's.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn log_ends(
        &self,
        epochs: &[(PartitionKey, i32)],
    ) -> crate::Result<PerPartition<i64>> {
        if epochs.is_empty() {
            return Ok(PerPartition::new());
        }
        // Earlier releases of Tarn list the high watermark in place of the log end. All of them end
        // the current leader epoch at the log end.
        let epoch_ends = async {
            if !self.versions().has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS) {
                return Ok(PerPartition::new());
            }
            self.epoch_ends(epochs).await
        };
        let keys = Vec::from_iter(epochs.iter().map(|(key, _)| key.clone()));
        let listed = self.list_offsets(&keys, Bound::LogEnd);
        let (epoch_ends, mut log_ends) = tokio::try_join!(biased; epoch_ends, listed)?;
        for (key, listed) in &mut log_ends {
            let Some(&Ok(Some((_, epoch_end)))) = epoch_ends.get(key) else {
                continue;
            };
            match listed {
                Ok(end) => *end = epoch_end.max(*end),
                Err(error) if error.code.is_retriable() => {}
                Err(_) => *listed = Ok(epoch_end),
            }
        }
        Ok(log_ends)
    }
}

async fn at_leader(
    cluster: &Cluster,
    leader: NodeId,
    partitions: &Partitions,
) -> crate::Result<Results> {
    let broker = cluster.broker(leader).await?;
    let keys = Vec::from_iter(partitions.keys().cloned());
    let epochs = partitions
        .iter()
        .map(|(key, partition)| (key.clone(), partition.leader_epoch));
    let epochs = Vec::from_iter(epochs);
    // The broker serves them in this order. A follower reports a log end too, so the later
    // responses prove that it was the leader's. And if the last two offsets are equal, no
    // transaction was open at that end.
    let (mut log_ends, mut stable, mut watermarks) = tokio::try_join!(
        biased;
        broker.log_ends(&epochs),
        broker.list_offsets(&keys, Bound::LastStable),
        broker.list_offsets(&keys, Bound::HighWatermark),
    )?;
    let mut results = Results::new();
    for (key, partition) in partitions {
        let listed = [&mut log_ends, &mut stable, &mut watermarks].map(|all| all.remove(key));
        results.insert(key.clone(), combine(partition, listed));
    }
    Ok(results)
}

fn combine(
    partition: &MetadataResponsePartition,
    [log_end, last_stable, high_watermark]: [Listed; 3],
) -> Result<PartitionEnd, EndError> {
    let isr = Vec::from_iter(partition.isr_nodes.iter().take(REPLICAS_MAX).copied());
    let offset = |listed: Listed| {
        let listed = listed.map(|result| result.map_err(|error| error.code));
        let listed = listed.unwrap_or(Err(ErrorCode::OFFSET_NOT_AVAILABLE));
        listed.map_err(|code| EndError::Rejected(code, isr.clone()))
    };
    Ok(PartitionEnd {
        high_watermark: offset(high_watermark)?,
        last_stable: offset(last_stable)?,
        log_end: match log_end {
            Some(Err(error)) if !error.code.is_retriable() => None,
            listed => Some(offset(listed)?),
        },
        leader: NodeId(partition.leader_id),
        isr,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_drained_only_if_its_three_offsets_are_equal() {
        use Undrained::{OpenTransaction, Unreplicated};
        let at = |offset| Some(Ok(offset));
        let error = |code| {
            Some(Err(PartitionError {
                code,
                message: None,
            }))
        };
        let moved = || error(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let denied = || error(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        let cases = [
            ([at(5), at(5), at(5)], Some((Some(5), None))),
            ([at(9), at(5), at(5)], Some((Some(9), Some(Unreplicated)))),
            ([at(9), at(3), at(5)], Some((Some(9), Some(Unreplicated)))),
            (
                [at(5), at(3), at(5)],
                Some((Some(5), Some(OpenTransaction))),
            ),
            ([denied(), at(5), at(5)], Some((None, None))),
            ([moved(), at(5), at(5)], None),
            ([None, at(5), at(5)], None),
            ([at(5), at(5), moved()], None),
            ([at(5), denied(), denied()], None),
        ];
        for (listed, expected) in cases {
            let end = combine(&MetadataResponsePartition::default(), listed.clone());
            let found = end.ok().map(|end| (end.log_end, end.undrained()));
            assert_eq!(found, expected, "{listed:?}");
        }
    }
}

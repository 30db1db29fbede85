//! Fetching from the follower that the source's leader names for `client.rack` (KIP-392).
//!
//! When a follower reports an error or a divergence, is unreachable or lags, the partition returns
//! to the leader. Only the leader decides about a truncation.

use std::time::Duration;

use tarn_types::{NodeId, now_ms};
use tarn_wire::Str;
use tokio::time::Instant;

use super::mirror::MirrorPlane;
use super::partition_state::{LogEnds, PartitionFetchState};

/// How often the leader's end offset is requested, and how long a follower has to reach it.
pub(super) const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long no rack is sent after a follower failed. The leader would name the same one again.
const RACK_PAUSE: Duration = Duration::from_secs(60);

/// The follower that a partition is fetched from.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadReplica {
    pub(super) node: NodeId,
    high_watermark: i64,
    /// The leader's high watermark at `checked_at`.
    leader_end: i64,
    checked_at: Instant,
}

impl ReadReplica {
    /// Takes the follower's high watermark and returns the partition's, as far as it is known.
    pub(super) fn responded(&mut self, high_watermark: i64) -> i64 {
        self.high_watermark = high_watermark;
        high_watermark.max(self.leader_end)
    }

    /// Takes the leader's end. Returns whether the follower has nothing more to serve and still
    /// lacks what the leader had at the last check. A follower out of sync reports no error.
    pub(super) fn is_stale(&mut self, ends: LogEnds, now: Instant) -> bool {
        if now - self.checked_at < CHECK_EVERY {
            return false;
        }
        self.checked_at = now;
        let expected = std::mem::replace(&mut self.leader_end, ends.source);
        (self.high_watermark..expected).contains(&ends.local)
    }
}

impl MirrorPlane {
    pub(super) fn rack(&self) -> Str {
        let rack = self.settings().connection.client_rack.clone();
        let is_recent = |at: Instant| at.elapsed() < RACK_PAUSE;
        if rack.is_empty() || self.follower_failed_at.lock().is_some_and(is_recent) {
            return Str::EMPTY;
        }
        rack
    }

    /// The leader, whose log ends at `leader_end`, has named a preferred read replica.
    pub(super) fn use_read_replica(
        &self,
        partition: &PartitionFetchState,
        node: NodeId,
        leader_end: i64,
    ) {
        let replica = ReadReplica {
            node,
            high_watermark: -1,
            leader_end,
            checked_at: Instant::now(),
        };
        let is_new = partition
            .with(|s| s.read_replica.is_none() && s.leader.is_some_and(|it| it.node != node));
        if is_new {
            partition.with(|s| s.read_replica = Some(replica));
            self.wake();
        }
    }

    /// Returns false if the partition is not fetched from a follower.
    pub(super) fn return_to_leader(&self, partition: &PartitionFetchState, reason: &str) -> bool {
        let Some(ReadReplica { node, .. }) = partition.with(|s| s.read_replica) else {
            return false;
        };
        let text = format!("returning from read replica {node} to the leader: {reason}");
        let before = self.follower_failed_at.lock().replace(Instant::now());
        if before.is_none_or(|at| at.elapsed() >= RACK_PAUSE) {
            tracing::warn!(mirror = %self.name(), partition = %partition.name(), "{text}");
        }
        partition.with(|s| s.set_leader(None));
        partition.back_off(&text, now_ms());
        self.wake();
        true
    }
}

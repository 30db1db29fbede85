//! What a follower does with what its leader sends: verbatim appends, cuts, high watermark and log
//! start. Not here: what it asks for, and what an error means (`replication/policy.rs`).
//!
//! Guards I-3 together with the leader's `divergence`: nothing is appended but what the leader of
//! the present epoch sent for the present log end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tarn_log::{EpochEntry, LogError, MirrorAppend, MirrorAppendInfo, MirrorBounds, WholeAppend};
use tarn_types::{LeaderEpoch, TimeMs};
use tokio::time::Instant;
use tracing::{info, warn};

use super::Partition;
use crate::disk;
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::guard::MirrorGuard;
use crate::offsets::EpochEnd;
use crate::role::{LeaderBounds, Role};

/// The first pause after an error of the leader: its metadata, or ours, is about to arrive.
const BLOCKED_FIRST: Duration = Duration::from_millis(10);

/// A verbatim append of a follower. Holds no lock; may live across awaits. Dropping it drops an
/// unfinished batch.
#[derive(Debug)]
pub(crate) struct ReplicaAppend {
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    append: MirrorAppend,
}

impl Partition {
    /// Runs `action` while this broker follows in this leader epoch; it does not end before that.
    fn as_follower<T>(
        &self,
        epoch: LeaderEpoch,
        action: impl FnOnce() -> Result<T, LogError>,
    ) -> Result<T, ReplicaError> {
        let _append = self.log.wait_for(&self.appending);
        {
            let state = self.state.lock();
            let leads = state.assignment.leader == self.shared.node_id;
            if leads || state.removed || state.assignment.leader_epoch != epoch {
                return Err(ReplicaError::NotFollower {
                    topic: self.topic.clone(),
                    partition: self.index,
                    epoch,
                });
            }
        }
        action().map_err(|error| self.failed(error))
    }

    /// Begins to append what the leader of `epoch` sends from `offset` on, which must be the log
    /// end.
    pub(crate) fn replica_append(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        offset: i64,
        now: TimeMs,
    ) -> Result<ReplicaAppend, ReplicaError> {
        let mut append = disk::run(&self.log, || {
            self.as_follower(epoch, || self.log.mirror_append(offset, now))
        })?;
        append.set_bounds(self.replica_bounds(epoch));
        if self.shared.durability == Durability::Disk {
            append.set_awaited();
        }
        Ok(ReplicaAppend {
            partition: self.clone(),
            epoch,
            append,
        })
    }

    /// As [`Self::replica_append`] with one push and the finish, when `bytes` is all that was sent.
    pub(crate) fn replica_append_whole(
        &self,
        epoch: LeaderEpoch,
        offset: i64,
        bytes: &[u8],
        now: TimeMs,
    ) -> Result<MirrorAppendInfo, ReplicaError> {
        let whole = WholeAppend {
            bytes,
            expected_offset: offset,
            bounds: self.replica_bounds(epoch),
            is_awaited: self.shared.durability == Durability::Disk,
            is_journaled: false,
            now,
        };
        self.shared.note_bytes(bytes.len() as u64);
        self.count_received(bytes.len() as u64);
        let appended = disk::run(&self.log, || {
            self.as_follower(epoch, || self.log.append_whole(whole))
        });
        self.log.dir_state().note_activity();
        appended
    }

    /// What the batches from the leader of `epoch` may carry. Also notes whether producers may wait
    /// for them.
    fn replica_bounds(&self, epoch: LeaderEpoch) -> MirrorBounds {
        // Records of a mirror have the epochs of their source.
        if self.is_guarded() {
            return MirrorBounds::NONE;
        }
        if !self.internal {
            self.log.dir_state().note_producer();
        }
        MirrorBounds {
            leader_epoch_max: epoch,
            ..MirrorBounds::NONE
        }
    }

    /// Takes over what the leader of `epoch` says of its log. Gives whether it is news.
    pub(crate) fn follow_bounds(&self, epoch: LeaderEpoch, leader: LeaderBounds) -> bool {
        let is_news = match &mut *self.role() {
            Role::Follower(following) if self.leader_epoch() == epoch => {
                let before = std::mem::replace(&mut following.leader, leader);
                following.blocked_until = None;
                following.failures = 0;
                before != leader
            }
            _ => return false,
        };
        if self.advance_high_watermark() {
            self.signal_high_watermark();
        }
        is_news
    }

    /// Whether a Fetch from our log end claims nothing that counts: below the leader's high
    /// watermark no acknowledgement waits for it, and the ISR is not joined by it. That of a mirror
    /// can fall.
    pub(crate) fn claims_nothing(&self) -> bool {
        self.is_behind() && self.guard() == MirrorGuard::Writable
    }

    /// Whether this replica should download its remote part, to compact or to repair it. The leader
    /// does so first, because followers delete what their leader does not have on disk.
    pub fn needs_recall(&self) -> bool {
        let is_tiered = self.log.config().local_retention.is_some();
        let awaits_repair = self.log.is_suspect() && self.guard() != MirrorGuard::Writable;
        if !self.log.has_remote_part() || (is_tiered && !awaits_repair) {
            return false;
        }
        let leader_start = match &*self.role() {
            Role::Follower(following) => Some(following.leader.log_start),
            Role::Alone | Role::Leader(_) => None,
        };
        match leader_start {
            Some(start) => start >= 0 && start <= self.log.log_start_offset(),
            None => self.is_leader() && (self.log.config().compact || awaits_repair),
        }
    }

    /// Whether our log ends below the high watermark that the leader told.
    fn is_behind(&self) -> bool {
        match &*self.role() {
            Role::Follower(following) => {
                self.log.log_end_offset() < following.leader.high_watermark
            }
            Role::Alone | Role::Leader(_) => false,
        }
    }

    /// Has the log begin where the leader's does, as far as the high watermark allows it. The disk
    /// follows in the background.
    pub(crate) fn follow_log_start(&self) -> Result<(), ReplicaError> {
        let before = self.log.local_start_offset();
        let wanted = match &*self.role() {
            Role::Follower(following) => following.leader.log_start,
            Role::Alone | Role::Leader(_) => return Ok(()),
        };
        if wanted <= before {
            return Ok(());
        }
        let start = disk::run(&self.log, || {
            self.as_follower(self.leader_epoch(), || self.log.raise_local_start(wanted))
        })?;
        if start > before {
            self.shared.note_raised_start();
            self.signal_all();
        }
        Ok(())
    }

    /// Cuts what the leader of `epoch` does not have; gives the new log end. Blocks on disk.
    pub(crate) fn cut_to_leader(
        &self,
        epoch: LeaderEpoch,
        leader: EpochEnd,
    ) -> Result<i64, ReplicaError> {
        disk::out_of_the_runtime(|| {
            self.as_follower(epoch, || {
                let end = self.log.log_end_offset();
                let to = common_end(&self.log.epochs(), end, leader);
                if to < self.log.high_watermark() {
                    warn!(
                        partition = ?self, to, high_watermark = self.log.high_watermark(),
                        "truncating below the high watermark because the leader lacks committed \
                         records"
                    );
                }
                let end_now = self.log.truncate_to(to)?;
                info!(partition = ?self, from = end, to = end_now, "truncated the log to match the \
                    leader");
                Ok(end_now)
            })
        })
    }

    /// Gives the log up: the leader's begins at `offset`, behind the end of ours. Blocks on disk.
    pub(crate) fn start_over_at(
        &self,
        epoch: LeaderEpoch,
        offset: i64,
    ) -> Result<(), ReplicaError> {
        disk::out_of_the_runtime(|| {
            self.as_follower(epoch, || {
                info!(
                    partition = ?self, log_end = self.log.log_end_offset(), offset,
                    "the leader's log start offset is above the local log end offset; truncating \
                     the whole log and restarting at that offset"
                );
                self.log.restart_local_part_at(offset)
            })
        })
    }

    /// The leader of `epoch` does not have our log end; it is asked for the bounds of its log.
    pub(crate) fn note_out_of_range(&self, epoch: LeaderEpoch) {
        if let Role::Follower(following) = &mut *self.role() {
            following.out_of_range_in = Some(epoch);
        }
    }

    /// The leader epoch in which our log end was out of range.
    pub(crate) fn take_out_of_range(&self) -> Option<LeaderEpoch> {
        match &mut *self.role() {
            Role::Follower(following) => following.out_of_range_in.take(),
            Role::Alone | Role::Leader(_) => None,
        }
    }

    /// When the leader may be asked again, after an error.
    pub(crate) fn blocked_until(&self) -> Option<Instant> {
        match &*self.role() {
            Role::Follower(following) => following.blocked_until,
            Role::Alone | Role::Leader(_) => None,
        }
    }

    /// Until when the leader is not asked because this replica is throttled.
    pub(crate) fn throttled_until(&self, now: Instant) -> Option<Instant> {
        let throttle = &self.shared.received_throttle;
        let is_held_back = self.is_throttled.load(Ordering::Acquire) && self.is_behind();
        is_held_back.then(|| throttle.wait_until(now)).flatten()
    }

    /// So much arrived from the leader.
    fn count_received(&self, bytes: u64) {
        if self.is_throttled.load(Ordering::Acquire) && self.is_behind() {
            self.shared.received_throttle.count(bytes, Instant::now());
        }
    }

    /// The leader is left alone for a while; longer each time, up to `max`. Gives the number of
    /// errors in a row.
    pub(crate) fn block(&self, max: Duration) -> u32 {
        let mut role = self.role();
        let Role::Follower(following) = &mut *role else {
            return 0;
        };
        let pause = BLOCKED_FIRST.saturating_mul(1 << following.failures.min(16));
        following.blocked_until = Some(Instant::now() + pause.min(max));
        following.failures = following.failures.saturating_add(1);
        following.failures
    }
}

impl ReplicaAppend {
    /// Takes the next bytes, cut anywhere. On error the batches before the bad one stay, and this
    /// append is over.
    pub(crate) fn push(&mut self, piece: &[u8]) -> Result<(), ReplicaError> {
        let (partition, append) = (&self.partition, &mut self.append);
        partition.shared.note_bytes(piece.len() as u64);
        partition.count_received(piece.len() as u64);
        disk::run(&partition.log, || {
            partition.as_follower(self.epoch, || append.push(piece))
        })
    }

    /// Ends the append; a cut-off last batch is dropped.
    pub(crate) fn finish(self) -> Result<MirrorAppendInfo, ReplicaError> {
        let partition = &self.partition;
        partition.log.dir_state().note_activity();
        let append = self.append;
        partition.as_follower(self.epoch, || append.finish())
    }
}

/// Up to where a log with this chain of epochs agrees with that of a leader, whose part of the
/// largest epoch that both can have in common ends at `leader.end_offset`. It may take several
/// steps: each ends at an epoch that is lower than the last one (KIP-279).
fn common_end(epochs: &[EpochEntry], log_end: i64, leader: EpochEnd) -> i64 {
    let above = epochs.partition_point(|entry| entry.epoch <= leader.epoch);
    let own = epochs.get(above).map_or(log_end, |next| next.start_offset);
    own.min(leader.end_offset).min(log_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_agrees_up_to_the_end_of_the_common_epoch_in_both() {
        let chain = [(1, 0), (3, 10), (7, 25)].map(|(epoch, start_offset)| EpochEntry {
            epoch: LeaderEpoch(epoch),
            start_offset,
        });
        let common = |epoch, end_offset| {
            let epoch = LeaderEpoch(epoch);
            common_end(&chain, 40, EpochEnd { epoch, end_offset })
        };
        assert_eq!(common(7, 30), 30, "the same epoch ended earlier there");
        assert_eq!(
            common(5, 60),
            25,
            "ours goes on with an epoch that it never had"
        );
        assert_eq!(common(3, 12), 12);
        assert_eq!(common(2, 20), 10);
        assert_eq!(common(0, 0), 0);
        assert_eq!(common(9, 99), 40);
        assert_eq!(
            common_end(
                &[],
                40,
                EpochEnd {
                    epoch: LeaderEpoch(3),
                    end_offset: 7
                }
            ),
            7
        );
    }
}

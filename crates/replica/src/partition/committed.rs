//! When an append counts as done, and how far readers see: the high watermark of a partition.
//!
//! With one replica that is a matter of its own disk. With several, the high watermark is what all
//! in-sync replicas have (I-2), and whoever waits for an acknowledgement waits for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tarn_log::{AppendInfo, AppendOrigin};
use tarn_types::LeaderEpoch;
use tokio::sync::oneshot;

use super::Partition;
use crate::acks::AckResult;
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::in_sync::Leadership;
use crate::role::{Leading, Role};
use crate::visibility;

/// The wait of one append for the other replicas.
pub(super) enum Ack {
    /// It is over already.
    Over(AckResult),
    Waiting(oneshot::Receiver<AckResult>),
}

impl Ack {
    pub(super) async fn wait(self, partition: &Partition) -> AckResult {
        match self {
            Ack::Over(outcome) => outcome,
            // Leadership is told with an answer; without one the partition is gone.
            Ack::Waiting(ack) => ack.await.unwrap_or_else(|_| Err(partition.moved())),
        }
    }
}

impl Partition {
    /// Whether an acks=all append may be accepted at all: enough replicas in sync.
    pub fn check_in_sync(&self) -> Result<(), ReplicaError> {
        let state = self.state.lock();
        let needed = self.needed_in_sync(state.assignment.replicas.len());
        let in_sync = state.assignment.isr.len();
        if in_sync < needed {
            Err(ReplicaError::NotEnoughReplicas { in_sync, needed })
        } else {
            Ok(())
        }
    }

    /// As [`Partition::append`], and refused unless this broker leads the partition in this very
    /// epoch: for who has a state that belongs to it.
    pub fn append_in(
        &self,
        epoch: LeaderEpoch,
        batches: &mut [u8],
        origin: AppendOrigin,
        now_ms: i64,
    ) -> Result<AppendInfo, ReplicaError> {
        self.append_expecting(Some(epoch), batches, origin, now_ms)
    }

    /// Resolves when everything below `offset` is as durable as `acks` asks for: −1 waits for the
    /// disk when durability is `disk` (internal topics: always) and for all in-sync replicas, 0 and
    /// 1 do not wait, except as [`Partition::awaits_followers`] says. An error as soon as this
    /// broker leads no more. The caller bounds the wait.
    pub async fn wait_committed(
        self: &Arc<Self>,
        offset: i64,
        acks: i16,
    ) -> Result<(), ReplicaError> {
        match self.begin_wait(offset, acks) {
            Some(wait) => wait.await,
            None => Ok(()),
        }
    }

    /// As [`Partition::wait_committed`] with all acknowledgements, for an append of this leader
    /// epoch.
    pub async fn wait_committed_in(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        offset: i64,
    ) -> Result<(), ReplicaError> {
        self.check_leader()?;
        self.check_epoch(epoch)?;
        self.wait_committed(offset, -1).await
    }

    /// As [`Partition::wait_committed`], but the disk is asked at once, before the wait is polled;
    /// `None` when nothing is to be waited for.
    pub fn begin_wait(
        self: &Arc<Self>,
        offset: i64,
        acks: i16,
    ) -> Option<impl Future<Output = Result<(), ReplicaError>> + Send + use<>> {
        let (must_sync, ack) = self.needed_for_commit(offset, acks);
        let synced = must_sync.then(|| self.shared.sync_upto(&self.syncer, &self.log, offset));
        if ack.is_none() && synced.is_none() {
            return None;
        }
        let partition = self.clone();
        Some(async move {
            if let Some(synced) = synced {
                synced.await.map_err(|error| partition.failed(error))?;
            }
            match ack {
                None => Ok(()),
                Some(ack) => ack.wait(&partition).await,
            }
        })
    }

    /// Whether `offset` needs a sync, which the caller must request, and the wait for followers.
    pub(super) fn needed_for_commit(&self, offset: i64, acks: i16) -> (bool, Option<Ack>) {
        // Not `has_followers`: a leadership that was lost since the append has none either.
        let ack = if !self.is_alone.load(Ordering::Acquire) && self.awaits_followers(acks) {
            self.wait_for_followers(offset)
        } else {
            None
        };
        let must_sync = self.syncs_before_ack(acks) && self.log.durable_end() < offset;
        if !must_sync && !self.watchers.is_empty() {
            self.sync_for_readers();
        }
        (must_sync, ack)
    }

    /// Whether an append with these `acks` needs the in-sync replicas. With 1 it does until the
    /// other partitions of the topic have failed over too, because a follower may still take over.
    pub fn awaits_followers(&self, acks: i16) -> bool {
        let is_failing_over = || {
            let state = self.state.lock();
            state
                .membership
                .as_ref()
                .is_some_and(|it| it.is_read_only())
        };
        acks == -1 || (acks == 1 && self.has_followers() && is_failing_over())
    }

    /// Whether the wait for an append with these `acks` includes a sync.
    pub fn syncs_before_ack(&self, acks: i16) -> bool {
        self.internal || (acks == -1 && self.shared.durability == Durability::Disk)
    }

    /// Whether a follower syncs each append soon, and before it is below the high watermark.
    pub(crate) fn needs_follower_disk(&self) -> bool {
        self.shared.durability == Durability::Disk
            && match &*self.role() {
                Role::Leader(leading) => {
                    let needed = self.needed_in_sync(leading.leadership.replicas());
                    needed > 1 && leading.leadership.isr().len() >= needed
                }
                Role::Alone | Role::Follower(_) => false,
            }
    }

    /// `None` = all in-sync replicas have everything below `offset`.
    fn wait_for_followers(&self, offset: i64) -> Option<Ack> {
        match &mut *self.role() {
            Role::Leader(leading) if self.log.high_watermark() < offset => {
                Some(Ack::Waiting(leading.acks.wait_for(offset)))
            }
            Role::Leader(leading) => {
                let outcome = self.enough_after_append(&leading.leadership);
                outcome.is_err().then_some(Ack::Over(outcome))
            }
            // It got to be so after the append.
            Role::Alone => None,
            Role::Follower(_) => Some(Ack::Over(Err(self.moved()))),
        }
    }

    fn enough_after_append(&self, leadership: &Leadership) -> AckResult {
        let in_sync = leadership.isr().len();
        let needed = self.needed_in_sync(leadership.replicas());
        if in_sync < needed {
            Err(ReplicaError::NotEnoughReplicasAfterAppend { in_sync, needed })
        } else {
            Ok(())
        }
    }

    /// What follows an append, local or mirrored: followers fetch it, the high watermark moves,
    /// waiting fetches look again; where readers see only what is on disk, that happens after the
    /// sync. `is_awaited`: [`super::CommitWait`] requests that sync and wakes the followers.
    pub(crate) fn appended(&self, is_awaited: bool) {
        let syncs_later = !self.internal && !is_awaited;
        self.log.dir_state().note_activity();
        let has_followers = self.has_followers();
        if has_followers && !is_awaited && self.deferred_wakeups.load(Ordering::Acquire) == 0 {
            self.follower_watchers.signal();
        }
        if self.hides_unsynced() {
            if syncs_later {
                self.syncer.note_append(&self.log);
            }
            return;
        }
        let moved = self.advance_high_watermark();
        if moved || !has_followers {
            self.watchers.signal();
        }
        if syncs_later {
            self.shared.note_append(&self.syncer, &self.log);
        }
    }

    /// As [`Partition::appended`], for a mirrored append, which nobody acknowledges.
    pub(crate) fn mirrored(&self) {
        if self.has_followers() && self.shared.durability == Durability::Disk {
            // The followers journal these appends too, so a truncation takes no longer for it.
            self.syncer.note_append_for_journal(&self.log);
        }
        self.appended(false);
        if self.log.awaits_journal() {
            self.syncer.commit_soon(&self.log);
        }
        if self.is_durable_only() && !self.watchers.is_empty() {
            self.sync_for_readers();
        }
    }

    /// The high watermark moved: consumers read on, followers are to be told.
    pub(super) fn signal_high_watermark(&self) {
        self.watchers.signal();
        if self.has_followers() {
            self.follower_watchers.signal();
        }
    }

    /// Whether readers see nothing above the durable end for now.
    pub(super) fn hides_unsynced(&self) -> bool {
        self.is_durable_only() || self.log.awaits_journal()
    }

    /// Whether a sync may have made more records visible.
    pub(super) fn waited_for_sync(&self) -> bool {
        self.is_durable_only() || self.log.buffered_end() > self.log.high_watermark()
    }

    pub(super) fn visible_end(&self) -> i64 {
        let end = self.log.log_end_offset();
        if self.hides_unsynced() {
            end.min(self.log.durable_end())
        } else {
            end
        }
    }

    /// Recomputes the high watermark from log ends and epoch gate. Returns whether it moved.
    pub(crate) fn advance_high_watermark(&self) -> bool {
        let mut role = self.role();
        // The end first: whatever is below it is in the epoch chain that is read afterwards.
        let end = self.visible_end();
        let replicated = match &*role {
            Role::Alone => Some(end),
            Role::Leader(leading) => {
                let needed = self.needed_in_sync(leading.leadership.replicas());
                leading.leadership.replicated_end(end, needed)
            }
            Role::Follower(following) => Some(end.min(following.leader.high_watermark)),
        };
        let Some(replicated) = replicated.filter(|&end| end > self.log.high_watermark()) else {
            return false;
        };
        let published = self.leader_epoch();
        let gate = match self.log.latest_epoch() {
            Some(latest) if latest > published => {
                visibility::epoch_gate(&self.log.epochs(), published)
            }
            _ => None,
        };
        let wanted = gate.map_or(replicated, |gate| gate.min(replicated));
        if wanted <= self.log.high_watermark() {
            return false;
        }
        if gate.is_some() {
            let epoch = self.log.epoch_for_offset(wanted - 1);
            tarn_log::invariant!(
                "M-8",
                epoch.is_none_or(|epoch| epoch <= published),
                "epoch {} became visible under {published}",
                epoch.unwrap_or_default()
            );
        }
        let (now, moved) = self.log.set_high_watermark(wanted);
        if let Role::Leader(leading) = &mut *role {
            tarn_log::invariant!(
                "I-2",
                !self.is_durable_only() || now <= self.log.durable_end(),
                "offset {now} became visible before it was on the leader's disk"
            );
            let Leading { leadership, acks } = &mut **leading;
            acks.reached(now, || self.enough_after_append(leadership));
        }
        moved
    }

    /// No append of an earlier leadership is under way any more: where the new one begins is known.
    pub(super) fn begin_leadership(&self) {
        if let Role::Leader(leading) = &mut *self.role() {
            let leadership = &mut leading.leadership;
            if self.log.latest_epoch() != Some(leadership.epoch) {
                leadership.start_offset = self.log.log_end_offset();
            }
        }
    }

    /// Whether the high watermark is still behind the begin of this leadership, so that the end of
    /// what was acknowledged is not known.
    pub(crate) fn is_end_unknown(&self) -> bool {
        if !self.restore_high_watermark() {
            return true;
        }
        self.has_followers()
            && match &*self.role() {
                Role::Leader(leading) => {
                    self.log.high_watermark() < leading.leadership.start_offset
                }
                Role::Alone | Role::Follower(_) => false,
            }
    }
}

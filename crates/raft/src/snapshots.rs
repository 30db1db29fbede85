//! Snapshots: which one a leader offers, and how a node that is too far behind takes it.
//!
//! A snapshot holds committed records only, so a node never has to choose between one and its own
//! log: what it knows to be committed is in both, and a snapshot that would take that back is
//! refused.

use tarn_types::{NodeId, TimeMs};

use crate::role::Fetching;
use crate::{Action, Core, DirectoryId, LogEnd, Role};

impl Core {
    pub(crate) fn snapshot_taken(&mut self, end: LogEnd) {
        let committed = self.high_watermark.is_some_and(|known| end.offset <= known);
        if committed && self.snapshot.is_none_or(|newest| newest < end) {
            self.snapshot = Some(end);
        }
    }

    pub(crate) fn log_starts_at(&mut self, offset: i64) {
        if self.snapshot.is_none_or(|newest| newest.offset < offset) {
            self.actions.push(Action::Halt(format!(
                "the metadata log was deleted below offset {offset}, but no snapshot covers the \
                 deleted offsets: restore the .checkpoint file"
            )));
            return;
        }
        self.history.delete_below(offset);
        self.voters.delete_below(offset);
    }

    /// Serving or reading a large snapshot takes longer than the timeouts allow between two
    /// Fetches, so each piece counts like one.
    pub(crate) fn snapshot_piece(
        &mut self,
        peer: NodeId,
        directory: Option<DirectoryId>,
        epoch: i32,
        now_ms: i64,
    ) {
        if epoch != self.election.epoch {
            return;
        }
        // A new disk that fetches everything does not show that the voter with the old one is
        // there.
        let counts = self.counts(peer, directory);
        let timeout_ms = self.settings.fetch_timeout_ms;
        match &mut self.role {
            Role::Leader(_) if counts => self.heard_from(peer, TimeMs(now_ms)),
            Role::Follower {
                leader,
                fetch_deadline_ms,
                fetching: Fetching::Snapshot(_),
                ..
            } if *leader == peer => *fetch_deadline_ms = now_ms + timeout_ms,
            _ => {}
        }
    }

    /// What a follower does with the leader's offer.
    pub(crate) fn fetch_snapshot(&mut self, leader: NodeId, end: LogEnd) {
        if let Some(committed) = self.high_watermark.filter(|known| end.offset < *known) {
            self.actions.push(Action::Halt(format!(
                "this node's log does not match the quorum leader's, whose snapshot ends at \
                 offset {}, but this node has committed records up to {committed}: refusing to \
                 discard them",
                end.offset
            )));
            return;
        }
        if let Role::Follower { fetching, .. } = &mut self.role {
            *fetching = Fetching::Snapshot(end);
            self.actions.push(Action::FetchSnapshot(leader, end));
        }
    }

    /// Takes the snapshot only where it is still waited for: in another epoch the log may have gone
    /// another way, or this node may lead.
    pub(crate) fn snapshot_fetched(&mut self, end: LogEnd, now_ms: i64) {
        if !self.waits_for(end) {
            return;
        }
        self.actions.push(Action::InstallSnapshot(end));
        self.history.replace_by(end);
        self.voters.replace_log();
        self.durable_end = end.offset;
        self.snapshot = Some(end);
        self.raise_high_watermark(end.offset);
        self.fetch(now_ms);
    }

    pub(crate) fn snapshot_failed(&mut self, end: LogEnd, now_ms: i64) {
        if self.waits_for(end) {
            // The next tick that is due sends a Fetch: whoever fails at once is not asked at once.
            let (request, _) = self.new_fetch();
            if let Role::Follower { fetching, .. } = &mut self.role {
                *fetching = Fetching::Records {
                    request,
                    since_ms: now_ms,
                };
            }
        }
    }

    fn waits_for(&self, end: LogEnd) -> bool {
        matches!(
            self.role,
            Role::Follower { fetching: Fetching::Snapshot(wanted), .. } if wanted == end
        )
    }
}

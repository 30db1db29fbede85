//! What the conversion to and from a consumer group needs of a classic group.

use bytes::Bytes;
use tarn_wire::{ErrorCode, Str};

use super::{ClassicGroup, Effect, JoinReply, Limits};

impl ClassicGroup {
    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    /// Tells every member with a waiting request to rejoin.
    pub(crate) fn reject_waiting(&mut self, now_ms: i64) -> Vec<Effect> {
        let (code, mut effects) = (ErrorCode::REBALANCE_IN_PROGRESS, Vec::new());
        self.answer_syncs(code, now_ms, &mut effects);
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.answer_join(&id, JoinReply::error(code, &id), now_ms, &mut effects);
        }
        effects
    }

    /// Gives a restored member all of its protocols; the group's record has only the chosen one.
    pub(crate) fn set_protocols(&mut self, member_id: &Str, protocols: Vec<(Str, Bytes)>) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.protocols = protocols;
        }
    }

    /// Starts the sessions of a restored group, and a rebalance if it was a consumer group and has
    /// not elected a leader since.
    pub(crate) fn resume(&mut self, limits: &Limits, now_ms: i64) {
        self.start_sessions(now_ms);
        if self.leader.is_none() && !self.members.is_empty() {
            self.prepare_rebalance(limits, now_ms, &mut Vec::new());
        }
    }
}

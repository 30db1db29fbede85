//! One timer for each member.

use std::collections::{BTreeSet, HashMap};

use tarn_wire::Str;

/// Deadlines in epoch milliseconds, by member id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deadlines {
    by_member: HashMap<Str, i64>,
    by_time: BTreeSet<(i64, Str)>,
}

impl Deadlines {
    /// `member_id` must not borrow the buffer of a request.
    pub(crate) fn set(&mut self, member_id: &Str, at_ms: i64) {
        self.clear(member_id);
        self.by_member.insert(member_id.clone(), at_ms);
        self.by_time.insert((at_ms, member_id.clone()));
    }

    pub(crate) fn set_if_absent(&mut self, member_id: &Str, at_ms: i64) {
        if !self.by_member.contains_key(member_id) {
            self.set(member_id, at_ms);
        }
    }

    pub(crate) fn clear(&mut self, member_id: &str) {
        if let Some((id, at_ms)) = self.by_member.remove_entry(member_id) {
            self.by_time.remove(&(at_ms, id));
        }
    }

    pub(crate) fn shift(&mut self, step_ms: i64) {
        for (at_ms, member_id) in std::mem::take(self).by_time {
            self.set(&member_id, at_ms.saturating_add(step_ms));
        }
    }

    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.by_time.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes and returns one member whose deadline has passed.
    pub(crate) fn pop_due(&mut self, now_ms: i64) -> Option<Str> {
        let (_, id) = self.by_time.first().filter(|(at, _)| *at <= now_ms)?;
        let id = id.clone();
        self.clear(&id);
        Some(id)
    }
}

//! How the stored checkpoint relates to the tracker's point. Pure.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

/// How long offsets wait for a checkpoint that cannot be read.
const RESTORE_LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The checkpoint of the previous coordinator has been awaited since then.
    Restoring(Instant),
    Current,
    /// The point has moved since the checkpoint was stored.
    Outdated,
}

#[derive(Debug)]
pub(super) struct StoredPoint {
    state: State,
    /// The last checkpoint that was read or stored.
    bytes: Bytes,
}

impl StoredPoint {
    /// `may_exist` is false if the cluster has never stored a checkpoint.
    pub(super) fn new(may_exist: bool, now: Instant) -> StoredPoint {
        StoredPoint {
            state: if may_exist {
                State::Restoring(now)
            } else {
                State::Current
            },
            bytes: Bytes::new(),
        }
    }

    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(super) fn is_restoring(&self) -> bool {
        matches!(self.state, State::Restoring(_))
    }

    /// Whether there is nothing to read or to store.
    pub(super) fn is_current(&self) -> bool {
        self.state == State::Current
    }

    /// The checkpoint has been read or stored.
    pub(super) fn set(&mut self, bytes: Bytes) {
        self.state = State::Current;
        self.bytes = bytes;
    }

    /// With a dead source, the checkpoint is the only point there will be. So it is given up only
    /// if offsets are waiting.
    pub(super) fn restore_failed(&mut self, has_waiting_offsets: bool, now: Instant) {
        if let State::Restoring(since) = self.state
            && has_waiting_offsets
            && now - since > RESTORE_LIMIT
        {
            self.state = State::Current;
        }
    }

    pub(super) fn point_moved(&mut self) {
        if self.is_current() {
            self.state = State::Outdated;
        }
    }

    /// Tracking starts again or ends, so the checkpoint of the old tracker has to be removed.
    pub(super) fn tracker_replaced(&mut self) {
        if !self.bytes.is_empty() {
            self.point_moved();
        } else if self.state == State::Outdated {
            self.state = State::Current;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_checkpoint_is_given_up_only_for_waiting_offsets() {
        let start = Instant::now();
        let mut stored = StoredPoint::new(true, start);
        stored.point_moved();
        stored.tracker_replaced();
        stored.restore_failed(true, start + RESTORE_LIMIT);
        stored.restore_failed(false, start + 1_000 * RESTORE_LIMIT);
        assert!(stored.is_restoring());
        stored.restore_failed(true, start + 2 * RESTORE_LIMIT);
        assert!(stored.is_current());
    }

    #[test]
    fn the_checkpoint_of_a_replaced_tracker_is_outdated() {
        let mut stored = StoredPoint::new(false, Instant::now());
        stored.point_moved();
        assert!(!stored.is_current());
        stored.tracker_replaced();
        assert!(stored.is_current(), "nothing was stored");
        stored.set(Bytes::from_static(b"point"));
        stored.tracker_replaced();
        assert!(!stored.is_current());
    }
}

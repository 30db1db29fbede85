//! Share sessions: the epoch and the partitions of each member that fetches from this broker. Pure.

use std::collections::{BTreeSet, HashMap};

use tarn_wire::{ErrorCode, Str};

use crate::PartitionKey;

/// The epoch of a request that opens a session.
pub(crate) const OPEN_EPOCH: i32 = 0;
/// The epoch of a request that closes its session.
pub(crate) const CLOSE_EPOCH: i32 = -1;

/// Limits on the partitions in one session and in all sessions.
const SESSION_PARTITIONS_MAX: usize = 50_000;
const ALL_PARTITIONS_MAX: usize = 2_000_000;

/// Identifies a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) group: Str,
    pub(crate) id: Str,
}

#[derive(Debug)]
struct Session {
    /// The connection that opened it.
    connection: u64,
    next_epoch: i32,
    partitions: BTreeSet<PartitionKey>,
}

/// All share sessions of a broker.
#[derive(Debug)]
pub(crate) struct Sessions {
    sessions: HashMap<Member, Session>,
    sessions_max: usize,
    partitions: usize,
}

impl Sessions {
    pub(crate) fn new(sessions_max: usize) -> Sessions {
        Sessions {
            sessions: HashMap::new(),
            sessions_max,
            partitions: 0,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Opens an empty session, in place of the member's previous one.
    pub(crate) fn open(&mut self, member: &Member, connection: u64) -> Result<(), ErrorCode> {
        self.close(member);
        if self.sessions.len() >= self.sessions_max {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let session = Session {
            connection,
            next_epoch: 1,
            partitions: BTreeSet::new(),
        };
        self.sessions.insert(member.clone(), session);
        Ok(())
    }

    /// Checks the epoch of a request in an existing session, and advances or closes the session.
    pub(crate) fn advance(&mut self, member: &Member, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == OPEN_EPOCH {
            return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
        }
        let session = self.sessions.get_mut(member);
        let session = session.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        match epoch {
            CLOSE_EPOCH => self.close(member),
            _ if epoch == session.next_epoch => {
                session.next_epoch = epoch.checked_add(1).unwrap_or(1);
            }
            _ => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        }
        Ok(())
    }

    /// Adds and removes partitions. Returns all partitions of the session, each with whether it is
    /// new. A session that exceeds a limit is closed.
    pub(crate) fn update(
        &mut self,
        member: &Member,
        named: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
    ) -> Result<Vec<(PartitionKey, bool)>, ErrorCode> {
        let Some(Session { partitions, .. }) = self.sessions.get_mut(member) else {
            return Ok(Vec::new());
        };
        self.partitions -= partitions.len();
        let added: BTreeSet<_> = named.filter(|key| partitions.insert(*key)).collect();
        for key in forgotten {
            partitions.remove(&key);
        }
        self.partitions += partitions.len();
        if partitions.len() > SESSION_PARTITIONS_MAX || self.partitions > ALL_PARTITIONS_MAX {
            self.close(member);
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        let all = partitions.iter().map(|key| (*key, added.contains(key)));
        Ok(all.collect())
    }

    pub(crate) fn close(&mut self, member: &Member) {
        if let Some(session) = self.sessions.remove(member) {
            self.partitions -= session.partitions.len();
        }
    }

    /// Closes the sessions that a connection opened, and returns their members.
    pub(crate) fn disconnect(&mut self, connection: u64) -> Vec<Member> {
        let closed = (self.sessions).extract_if(|_, session| session.connection == connection);
        let count = |(member, session): (Member, Session)| {
            self.partitions -= session.partitions.len();
            member
        };
        closed.map(count).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::iter::empty;

    use tarn_wire::Uuid;

    use super::*;

    fn member(id: &'static str) -> Member {
        Member {
            group: Str::from_static("g"),
            id: Str::from_static(id),
        }
    }

    #[test]
    fn a_reopened_session_outlives_its_old_connection() {
        let (mut sessions, a) = (Sessions::new(1), member("a"));
        sessions.open(&a, 1).unwrap();
        let full = Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        assert_eq!(sessions.open(&member("b"), 2), full);
        sessions.open(&a, 3).unwrap();
        assert_eq!(sessions.disconnect(1), []);
        assert_eq!(sessions.disconnect(3), [a]);
    }

    #[test]
    fn the_epoch_wraps_to_one() {
        let (mut sessions, a) = (Sessions::new(1), member("a"));
        sessions.open(&a, 1).unwrap();
        sessions.sessions.get_mut(&a).unwrap().next_epoch = i32::MAX;
        sessions.advance(&a, i32::MAX).unwrap();
        sessions.advance(&a, 1).unwrap();
    }

    #[test]
    fn a_session_with_too_many_partitions_is_closed() {
        let (mut sessions, a) = (Sessions::new(1), member("a"));
        sessions.open(&a, 1).unwrap();
        let keys = (0..=SESSION_PARTITIONS_MAX as i32).map(|index| (Uuid::ZERO, index));
        assert!(sessions.update(&a, keys, empty()).is_err());
        assert_eq!((sessions.count(), sessions.partitions), (0, 0));
    }

    #[test]
    fn a_session_that_exceeds_the_partitions_of_the_broker_is_closed() {
        let (mut sessions, a) = (Sessions::new(1), member("a"));
        sessions.open(&a, 1).unwrap();
        sessions.partitions = ALL_PARTITIONS_MAX - 1;
        let mut add = |index| sessions.update(&a, [(Uuid::ZERO, index)].into_iter(), empty());
        add(0).unwrap();
        assert_eq!(add(1), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert_eq!(sessions.count(), 0);
    }
}

//! Who is told that a sync is complete.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::LogError;
use crate::partition_log::PartitionLog;

/// Called once, on a syncer thread, with the durable end reached or the error that took the
/// directory offline. Must not block.
pub type SyncDone = Box<dyn FnOnce(Result<i64, LogError>) + Send + 'static>;

/// Called once, when the syncs of several logs are complete. Must not block.
pub type AllSynced = Box<dyn FnOnce(SyncFailures) + Send + 'static>;

/// The errors of a group of syncs, by the address of the log.
#[derive(Debug, Default)]
pub struct SyncFailures(HashMap<usize, LogError>);

impl SyncFailures {
    /// Why the sync of `log`, which the caller has kept alive since its request, failed.
    pub fn of(&self, log: &PartitionLog) -> Option<LogError> {
        self.0.get(&address(log)).cloned()
    }
}

pub(super) fn address(log: &PartitionLog) -> usize {
    std::ptr::from_ref(log).addr()
}

pub(super) enum Waiter {
    Nobody,
    One(SyncDone),
    /// With the address of the log.
    Group(Arc<Mutex<Group>>, usize),
}

pub(super) struct Group {
    remaining: usize,
    failures: SyncFailures,
    done: Option<AllSynced>,
}

impl Group {
    /// `done` is called when `count` waiters of the group are complete.
    pub(super) fn shared(count: usize, done: AllSynced) -> Arc<Mutex<Group>> {
        Arc::new(Mutex::new(Group {
            remaining: count,
            failures: SyncFailures::default(),
            done: Some(done),
        }))
    }
}

impl Waiter {
    pub(super) fn complete(self, outcome: Result<i64, LogError>) {
        match self {
            Waiter::Nobody => {}
            Waiter::One(done) => done(outcome),
            Waiter::Group(group, log) => {
                let mut group = group.lock();
                group.remaining -= 1;
                if let Err(error) = outcome {
                    group.failures.0.insert(log, error);
                }
                let is_complete = group.remaining == 0;
                if let Some(done) = group.done.take_if(|_| is_complete) {
                    done(std::mem::take(&mut group.failures));
                }
            }
        }
    }
}

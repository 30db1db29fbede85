//! Commits that wait a moment, so that all appends of one fetch response share them.

use std::sync::Arc;
use std::time::Instant;

use super::waiter::Waiter;
use super::{Commit, Syncer};
use crate::partition_log::PartitionLog;

impl Syncer {
    /// Has the end of `log` committed within [`super::SyncPolicy::shared_commit_interval`], or with
    /// an earlier commit. The outcome is announced through [`PartitionLog::on_durable`].
    pub fn commit_soon(&self, log: &Arc<PartitionLog>) {
        let offset = log.log_end_offset();
        let mut queue = self.shared.queue.lock();
        if !self.can_commit || queue.stopping {
            drop(queue);
            return self.sync_upto(log, offset, Box::new(|_| ()));
        }
        // Otherwise the journal thread has been woken already, perhaps for an urgent request.
        let is_first = queue.commits.is_empty() && queue.collects_until.is_none();
        let (log, done) = (Arc::clone(log), Waiter::Nobody);
        queue.commits.push(Commit { log, offset, done });
        if is_first {
            let interval = self.shared.policy.shared_commit_interval;
            queue.collects_until = Some(Instant::now() + interval);
            drop(queue);
            self.shared.has_commits.notify_one();
        }
    }
}

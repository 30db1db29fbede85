//! Replays the journal that a crash left in a log directory, as far as the disk has space.
//!
//! A log whose entries do not fit stays closed until they do, or until it is deleted. The other
//! logs are opened. The journal is kept meanwhile and accepts only releases, so that it stays valid
//! for the next start.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::{Key, LogDir};
use crate::disk::stall;
use crate::disk::state::Member;
use crate::error::LogError;
use crate::journal::{self, Replay, Replayed};
use crate::names;
use crate::partition_log::{PartitionLog, TOGETHER_MIN, discard_entries};

/// With less free space a replay is not retried, because each attempt rewrites what it had applied.
const RETRY_FREE_BYTES_MIN: u64 = 64 << 10;

impl LogDir {
    /// Whether the directory had a journal when its last process ended, and has none now. Its logs
    /// may lack acknowledged records. A release that predates this check causes the same result
    /// when it removes a replayed journal.
    pub fn has_lost_journal(&self) -> bool {
        self.has_lost_journal
    }

    /// Keeps later starts from reporting the loss again. Call it before the journal is enabled.
    pub fn accept_lost_journal(&self) -> Result<(), LogError> {
        if !self.has_lost_journal {
            return Ok(());
        }
        self.remove_journal()
    }

    /// Whether [`Self::retry_journal`] may have work. Does not block.
    pub fn journal_needs_space(&self) -> bool {
        self.state.has_stale_entries.load(Ordering::Acquire)
            || self
                .replay
                .try_lock()
                .is_some_and(|replay| replay.is_some())
    }

    /// Does what a full disk has prevented, if there is space now: finishes the replay, and cancels
    /// the entries of deleted logs. Blocks on disk.
    pub fn retry_journal(&self) -> Result<(), LogError> {
        match self.finish_replay() {
            Ok(()) | Err(LogError::NoSpace { .. }) => discard_entries(&self.state, |_| ()),
            failed => failed,
        }
    }

    pub(super) fn replay_journal(&self) -> Result<(), LogError> {
        let Some(mut replay) = Replay::read(&self.path)? else {
            if self.has_lost_journal {
                return Ok(());
            }
            return self.remove_journal();
        };
        if replay.has_invalid_frame {
            tracing::warn!(
                dir = %self.path.display(),
                "dropped the last frame of the journal, which is incomplete or corrupt"
            );
            self.state.dropped_data.set();
        }
        let all = Vec::from_iter(replay.pending.iter().cloned());
        let restored_bytes = self.apply(&mut replay, all)?;
        if replay.pending.is_empty() {
            tracing::info!(dir = %self.path.display(), restored_bytes, "replayed the journal");
            return self.remove_journal();
        }
        tracing::warn!(
            dir = %self.path.display(), partitions = replay.pending.len(),
            "the disk has no space for the journaled records of some partitions; they are offline \
             until space is freed. Do not delete the journal"
        );
        let no_log: Weak<dyn Member> = Weak::<PartitionLog>::new();
        let resumed = self.state.journal.lock().resume(&replay, &no_log);
        resumed.map_err(|e| LogError::reading("cannot open the journal in", &self.path, e))?;
        *self.replay.lock() = Some(replay);
        Ok(())
    }

    fn remove_journal(&self) -> Result<(), LogError> {
        journal::remove(&self.path)
            .map_err(|e| LogError::reading("cannot remove the journal from", &self.path, e))
    }

    /// Moves the entries of these logs to synced segments. Logs without space stay pending. Returns
    /// the number of bytes that the segments lacked.
    fn apply(&self, replay: &mut Replay, logs: Vec<Key>) -> Result<u64, LogError> {
        let has_points = self.recovery_points_known && !self.recovery_points_missing;
        let (mut replayed, mut applied) = (Replayed::default(), Vec::new());
        for key in logs {
            let point = self.state.recovery_point(&key.0, key.1);
            let was_flushed = !has_points || point.is_some_and(|point| point > 0);
            let unsynced = replayed.unsynced.len();
            match replay.apply(&key, was_flushed, &mut replayed) {
                Ok(()) => applied.push(key),
                Err(LogError::NoSpace { .. }) => replayed.unsynced.truncate(unsynced),
                Err(error) => return Err(error),
            }
        }
        replayed.unsynced.push(self.path.clone());
        if replayed.unsynced.len() >= TOGETHER_MIN && self.state.can_sync_file_system() {
            self.state.sync_file_system()?;
        } else {
            for path in &replayed.unsynced {
                self.state.sync_file(path)?;
            }
        }
        for ((topic, partition), offset) in &replayed.incomplete {
            tracing::error!(
                log = names::partition_dir(topic, *partition),
                offset,
                "the journal cannot be replayed into the log, which lacks earlier data"
            );
        }
        if has_points && !replayed.incomplete.is_empty() {
            match self.raise_recovery_points(&replayed.incomplete) {
                Err(LogError::NoSpace { .. }) => {
                    applied.retain(|key| replayed.incomplete.iter().all(|(other, _)| other != key));
                }
                raised => raised?,
            }
        }
        for key in &applied {
            replay.pending.remove(key);
        }
        Ok(replayed.restored_bytes)
    }

    /// Opening these logs then fails, as after any other loss of synced data.
    fn raise_recovery_points(&self, ends: &[(Key, i64)]) -> Result<(), LogError> {
        self.state.replace_recovery_points(|points| {
            let mut next = points.clone();
            for (key, end) in ends {
                let point = next.entry(key.clone()).or_default();
                *point = (*point).max(*end);
            }
            (next != *points).then_some(next)
        })
    }

    /// Retries one pending log.
    fn retry(&self, replay: &mut Replay, key: &Key) -> Result<(), LogError> {
        self.state.check_online()?;
        let _busy = stall::enter_sync(&self.state);
        let free = self.state.free_bytes();
        if free.is_none_or(|free| free >= RETRY_FREE_BYTES_MIN) {
            self.apply(replay, vec![key.clone()])?;
        }
        if replay.pending.contains(key) {
            let path = self.path.join(names::partition_dir(&key.0, key.1));
            return Err(LogError::NoSpace { path });
        }
        Ok(())
    }

    /// Precedes the opening of a log.
    pub(super) fn replay_log(&self, key: &Key, topic_id: Option<&str>) -> Result<(), LogError> {
        let mut guard = self.replay.lock();
        let Some(replay) = guard.as_mut() else {
            return Ok(());
        };
        if replay.has_other_topic_id(key, topic_id) {
            drop(guard);
            return self.discard_unopened(key);
        }
        if !replay.pending.contains(key) {
            return Ok(());
        }
        self.retry(replay, key)
    }

    /// Retries the pending logs, and removes the journal once none is left.
    pub(super) fn finish_replay(&self) -> Result<(), LogError> {
        // One log at a time, so that opening another log does not wait for all of them.
        loop {
            let mut guard = self.replay.lock();
            let Some(replay) = guard.as_mut() else {
                return Ok(());
            };
            if let Some(key) = replay.pending.first().cloned() {
                self.retry(replay, &key)?;
                MutexGuard::unlock_fair(guard);
                continue;
            }
            self.state.check_online()?;
            let closed = self.state.journal.lock().close();
            closed.map_err(|e| self.state.broken("remove the journal from", &self.path, &e))?;
            *guard = None;
            tracing::info!(dir = %self.path.display(), "finished replaying the journal");
            return Ok(());
        }
    }

    pub(super) fn awaits_replay(&self, topic: &str, partition: i32) -> bool {
        let is_pending = |replay: &Replay| replay.pending.contains(&(topic.to_owned(), partition));
        self.replay.lock().as_ref().is_some_and(is_pending)
    }

    /// Cancels the entries of a log that is not open.
    pub(super) fn discard_unopened(&self, key: &Key) -> Result<(), LogError> {
        if let Some(replay) = self.replay.lock().as_mut() {
            replay.pending.remove(key);
        }
        let name = names::partition_dir(&key.0, key.1);
        discard_entries(&self.state, |journal| journal.discard(&name))
    }

    /// Cancels the entries of the logs that `is_deleted` selects. They share frames, because a full
    /// disk has space for only a few.
    pub(super) fn discard_journaled(
        &self,
        is_deleted: impl Fn(&str, i32) -> bool,
    ) -> Result<(), LogError> {
        if let Some(replay) = self.replay.lock().as_mut() {
            (replay.pending).retain(|(topic, partition)| !is_deleted(topic, *partition));
        }
        let is_selected = |name: &&str| {
            let log = names::parse_partition_dir(name);
            log.is_some_and(|(topic, partition)| is_deleted(topic, partition))
        };
        discard_entries(&self.state, |journal| {
            let selected = journal.names().filter(is_selected).map(str::to_owned);
            for name in Vec::from_iter(selected) {
                journal.discard(&name);
            }
        })
    }
}

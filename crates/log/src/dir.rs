//! One log directory: lock, checkpoints, clean-shutdown marker, and which partitions are in it.
//!
//! A checkpoint that cannot be read is warned about and replaced by the belief that loses nothing:
//! recovery points become unknown (everything is checked), high watermarks and log starts fall back
//! to the start of the log. So do recovery points when their file is not there although partitions
//! are. Lines go by name: they are taken out with their partition, and believed only where the log
//! bears them out.

mod replay;
mod snapshots;

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_types::topics;

use crate::checkpoint;
use crate::config::{LogConfig, OpenOptions};
use crate::descriptors::is_shortage;
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::journal::{self, Replay};
use crate::meta_properties::MetaProperties;
use crate::names;
use crate::partition_log::{
    CHECKPOINT_EVERY_BYTES, PartitionLog, SegmentCheckpoints, checkpoint_journal, close_all,
    discard_stale_entries, remove_folder, snapshot, store_log_starts,
};
use crate::partition_metadata::PartitionMetadata;
use crate::private;

const LOCK: &str = ".lock";
const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

type Key = (String, i32);
type Offsets = BTreeMap<Key, i64>;

/// A partition directory found on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDir {
    /// Topic name.
    pub topic: String,
    /// Partition index.
    pub partition: i32,
    /// Topic id from `partition.metadata`, when that file is there.
    pub topic_id: Option<String>,
    /// The directory.
    pub path: PathBuf,
}

/// A checkpoint file that only its own lines may be written to.
#[derive(Debug, Default)]
struct Lines {
    now: Offsets,
    /// The file says something else.
    unwritten: bool,
}

/// An opened, locked log directory. Dropping it releases the lock without writing anything (like a
/// crash).
#[derive(Debug)]
pub struct LogDir {
    path: PathBuf,
    lock: File,
    state: Arc<LogDirState>,
    clean: bool,
    clean_broker_epoch: Option<i64>,
    directory_id: Option<String>,
    recovery_points_known: bool,
    /// Their file was not there, and no partition either.
    recovery_points_missing: bool,
    has_lost_journal: bool,
    /// A replay that a full disk has kept from finishing. Locked before the journal.
    replay: Mutex<Option<Replay>>,
    high_watermarks: Mutex<Lines>,
    log_starts: Mutex<Lines>,
    logs: Mutex<BTreeMap<Key, Arc<PartitionLog>>>,
    /// Held while a partition is opened or deleted: two recoveries of the same files would cut
    /// under each other.
    busy: Mutex<BTreeMap<Key, Arc<Mutex<()>>>>,
}

impl LogDir {
    /// Creates the directory when needed, takes `.lock` (fails with `Locked`), reads the
    /// checkpoints (an unreadable one is warned about and replaced by the safest belief), and
    /// consumes the clean-shutdown marker: it is deleted and the directory fsynced before this
    /// returns. Leftover `*-delete` directories are removed, and a journal is replayed.
    pub fn open(path: &Path) -> Result<Arc<LogDir>, LogError> {
        let failed = |context| {
            move |e: io::Error| LogError::Io {
                context,
                path: path.to_path_buf(),
                source: Arc::new(e),
            }
        };
        private::create_dir_all(path).map_err(failed("cannot create"))?;
        let lock = take_lock(path)?;
        let (clean, clean_broker_epoch) =
            consume_marker(path).map_err(failed("cannot remove the clean shutdown marker from"))?;
        let recovery = read_recovery_points(path)?;
        let recovery_points_missing =
            recovery.is_some() && !path.join(checkpoint::RECOVERY_POINTS).exists();
        let directory_id = MetaProperties::read(path)
            .ok()
            .flatten()
            .and_then(|m| m.directory_id);
        let high_watermarks =
            read_offsets(&path.join(checkpoint::HIGH_WATERMARKS))?.unwrap_or_default();
        let log_starts = read_offsets(&path.join(checkpoint::LOG_STARTS))?.unwrap_or_default();
        let dir = LogDir {
            path: path.to_path_buf(),
            lock,
            clean,
            clean_broker_epoch,
            directory_id,
            recovery_points_known: recovery.is_some(),
            recovery_points_missing,
            has_lost_journal: journal::is_lost(path).map_err(failed("cannot list"))?,
            replay: Mutex::default(),
            state: LogDirState::attached(path, recovery.unwrap_or_default()),
            high_watermarks: Mutex::new(Lines::read(high_watermarks)),
            log_starts: Mutex::new(Lines::read(log_starts)),
            logs: Mutex::default(),
            busy: Mutex::default(),
        };
        for entry in fs::read_dir(path).map_err(failed("cannot list"))? {
            let entry = entry.map_err(failed("cannot list"))?;
            if entry
                .file_name()
                .to_str()
                .is_some_and(names::is_deleted_dir)
            {
                fs::remove_dir_all(entry.path())
                    .map_err(failed("cannot remove leftover files from"))?;
            }
        }
        let archive = dir.state.removals().load();
        archive.map_err(failed("cannot read the archive in"))?;
        if !clean && !recovery_points_missing {
            dir.state.write_back();
        }
        dir.replay_journal()?;
        Ok(Arc::new(dir))
    }
    /// Lets syncs use the write-ahead journal. Releases that lack it must not open the directory
    /// after a crash.
    pub fn enable_journal(&self) {
        self.state.set_journal_enabled(true);
    }
    /// Flushes the logs that have entries in the journal, and frees those entries. Blocks on disk.
    pub fn checkpoint_journal(&self) -> Result<(), LogError> {
        self.retry_journal()?;
        checkpoint_journal(&self.state)
    }
    /// Prepares a checkpoint of each active segment that has grown enough. Flush the logs and call
    /// [`Self::write_checkpoints`] before writing them. Earlier releases, which do not remove these
    /// files in a truncation, must not open the directory afterwards.
    pub fn begin_segment_checkpoints(&self) -> SegmentCheckpoints {
        let logs = Vec::from_iter(self.logs.lock().values().cloned());
        SegmentCheckpoints::begin(&logs, CHECKPOINT_EVERY_BYTES)
    }
    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
    /// Directory id from `meta.properties`, when there is one.
    pub fn directory_id(&self) -> Option<&str> {
        self.directory_id.as_deref()
    }
    /// Whether the file of the recovery points was missing at the opening, with no partition beside
    /// it: the directory is new, or was emptied.
    pub fn is_without_recovery_points(&self) -> bool {
        self.recovery_points_missing
    }
    /// Writes the file of the recovery points where it is missing, so that its absence means
    /// something from now on. Call it once it is clear that nothing is missing.
    pub fn begin_recovery_points(&self) -> Result<(), LogError> {
        let path = self.path.join(checkpoint::RECOVERY_POINTS);
        if !self.recovery_points_missing || path.exists() {
            return Ok(());
        }
        let none = checkpoint::format_offsets(&Offsets::new());
        match self.state.replace_file(&path, &none, true) {
            Err(LogError::NoSpace { .. }) => Ok(()),
            done => done,
        }
    }
    /// The previous run ended cleanly.
    #[cfg(test)]
    pub(crate) fn was_clean(&self) -> bool {
        self.clean
    }
    /// Broker epoch stored in the clean-shutdown marker, when it was there.
    pub fn clean_shutdown_broker_epoch(&self) -> Option<i64> {
        self.clean_broker_epoch
    }
    /// Shared state, e.g. to ask whether it is offline.
    pub fn state(&self) -> &Arc<LogDirState> {
        &self.state
    }
    /// Partition directories on disk (not those being deleted, not the metadata log).
    pub fn scan(&self) -> Result<Vec<PartitionDir>, LogError> {
        let failed = |e: io::Error| LogError::Io {
            context: "cannot list",
            path: self.path.clone(),
            source: Arc::new(e),
        };
        let mut out = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name();
            let Some((topic, partition)) = name.to_str().and_then(names::parse_partition_dir)
            else {
                continue;
            };
            if topic != topics::CLUSTER_METADATA && entry.file_type().map_err(failed)?.is_dir() {
                let path = entry.path();
                out.push(PartitionDir {
                    topic: topic.to_owned(),
                    partition,
                    topic_id: PartitionMetadata::read(&path).topic_id,
                    path,
                });
            }
        }
        out.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Ok(out)
    }
    /// Opens (or gives the already open) log of a partition; recovers it by the checkpoints. The
    /// log of a partition that has nothing on disk costs no file and no descriptor. Fails when the
    /// directory on disk has another topic id.
    pub fn open_log(
        &self,
        topic: &str,
        partition: i32,
        topic_id: Option<&str>,
        config: LogConfig,
        now_ms: i64,
    ) -> Result<Arc<PartitionLog>, LogError> {
        self.state.check_online()?;
        let key = (topic.to_owned(), partition);
        let busy = self.busy(&key);
        let _one_at_a_time = busy.lock();
        if let Some(log) = self.logs.lock().get(&key) {
            return Ok(Arc::clone(log));
        }
        let name = names::partition_dir(topic, partition);
        self.replay_log(&key, topic_id)?;
        discard_stale_entries(&self.state, &name)?;
        let path = self.path.join(name);
        let found = PartitionMetadata::read(&path).topic_id;
        if let (Some(want), Some(found)) = (topic_id, &found)
            && want != found
        {
            let reason = format!(
                "has topic id {found}, but {topic} has id {want}: move it out of the log directory"
            );
            return Err(LogError::BadFile { path, reason });
        }
        let adopted = topic_id.map_or(Ok(None), |id| self.adopt_snapshot(topic, partition, id))?;
        let point = self.state.recovery_point(topic, partition).or(adopted);
        let options = OpenOptions {
            clean_shutdown: self.clean && adopted.is_none(),
            recovery_point: point.or(self.recovery_points_known.then_some(0)),
            log_start_offset: self.log_starts.lock().get(&key),
            high_watermark: adopted.unwrap_or_else(|| self.high_watermarks.lock().get(&key)),
            topic_id: topic_id.map(str::to_owned),
            now_ms,
            dir_state: Arc::clone(&self.state),
        };
        let log = PartitionLog::open(&path, config, options)?;
        if adopted.is_some() {
            log.note_adopted();
        }
        self.logs.lock().insert(key, Arc::clone(&log));
        // A pass that ran during the opening has not found the log.
        self.queue_if_moved(&log);
        Ok(log)
    }
    /// The open log of a partition.
    pub fn get(&self, topic: &str, partition: i32) -> Option<Arc<PartitionLog>> {
        self.logs
            .lock()
            .get(&(topic.to_owned(), partition))
            .cloned()
    }
    /// Removes the checkpoint and journal entries of partitions that are about to be deleted, all
    /// at once. [`LogDir::delete_log`] would write and sync the files once for each of them.
    pub fn prepare_deletions(&self, goes: impl Fn(&str, i32) -> bool) -> Result<(), LogError> {
        self.state.check_online()?;
        self.discard_journaled(&goes)?;
        self.forget_on_disk(|topic, partition| !goes(topic, partition))
    }

    /// Removes recovery points and high watermarks from their files. After a crash, a new partition
    /// of the same name would otherwise take its records below them for synced and committed.
    fn forget_on_disk(&self, keep: impl Fn(&str, i32) -> bool) -> Result<(), LogError> {
        let points = self.state.forget_recovery_points(&keep);
        let mut lines = self.high_watermarks.lock();
        lines.forget(|k| !keep(&k.0, k.1));
        if lines.unwritten {
            return points.and(self.store_lines(checkpoint::HIGH_WATERMARKS, &mut lines));
        }
        points
    }

    /// Removes a partition for good: closes, forgets its checkpoint lines, renames to `…-delete`,
    /// then deletes the files. Also removes a directory whose log is not open. Needs no space: on a
    /// full disk the lines are taken out once the files are gone, or count for nothing until they
    /// can be.
    pub fn delete_log(&self, topic: &str, partition: i32) -> Result<(), LogError> {
        self.state.check_online()?;
        let key = (topic.to_owned(), partition);
        let busy = self.busy(&key);
        let _one_at_a_time = busy.lock();
        let log = self.logs.lock().remove(&key);
        self.log_starts.lock().forget(|k| *k == key);
        let forget = || self.forget_on_disk(|t, p| (t, p) != (topic, partition));
        let forgotten = forget();
        match log {
            Some(log) => log.delete()?,
            None => {
                self.discard_unopened(&key)?;
                remove_folder(&self.state, &self.path, topic, partition)?;
            }
        }
        match forgotten.or_else(|_| forget()) {
            Err(LogError::NoSpace { .. }) => Ok(()),
            done => done,
        }
    }
    /// Renames the folder of a partition that nobody knows out of the way, and forgets the lines of
    /// its name. Closes its log if that is open. Gives the new path.
    pub fn set_aside(&self, stray: &PartitionDir) -> Result<PathBuf, LogError> {
        self.state.check_online()?;
        let key = (stray.topic.clone(), stray.partition);
        let busy = self.busy(&key);
        let _one_at_a_time = busy.lock();
        let open = self.logs.lock().remove(&key);
        if let Some(log) = open {
            log.abandon()?;
        }
        let away = self.path.join(names::stray_dir(&key.0, key.1));
        fs::rename(&stray.path, &away).map_err(|e| LogError::Io {
            context: "cannot rename",
            path: stray.path.clone(),
            source: Arc::new(e),
        })?;
        self.state.sync_dir(&self.path)?;
        self.forget_lines(|t, p| (t, p) != (&key.0, key.1))?;
        Ok(away)
    }
    /// Takes the checkpoint lines and journal entries out that `keep` does not name: partitions
    /// that are not in the metadata any more.
    pub fn forget_lines(&self, keep: impl Fn(&str, i32) -> bool) -> Result<(), LogError> {
        self.discard_journaled(|topic, partition| !keep(topic, partition))?;
        self.log_starts.lock().forget(|k| !keep(&k.0, k.1));
        self.forget_on_disk(keep)
    }
    /// Whether a partition has its folder here, not one of another topic id, or should have one by
    /// its recovery point or its journal entries.
    pub fn holds(&self, topic: &str, partition: i32, topic_id: Option<&str>) -> bool {
        let folder = self.path.join(names::partition_dir(topic, partition));
        if folder.is_dir() {
            let found = PartitionMetadata::read(&folder).topic_id;
            return match (found, topic_id) {
                (Some(found), Some(wanted)) => found == wanted,
                _ => true,
            };
        }
        let waiting = |id| snapshot::waiting_folder(&self.path, id, topic, partition);
        if topic_id.is_some_and(|id| waiting(id).is_dir()) || self.awaits_replay(topic, partition) {
            return true;
        }
        self.state
            .recovery_point(topic, partition)
            .is_some_and(|point| point > 0)
    }
    /// Number of open logs.
    pub fn open_count(&self) -> usize {
        self.logs.lock().len()
    }
    fn busy(&self, key: &Key) -> Arc<Mutex<()>> {
        let mut busy = self.busy.lock();
        // Locks nobody holds any more are not worth keeping.
        busy.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(busy.entry(key.clone()).or_default())
    }
    /// Writes the three checkpoint files from the open logs (call it every few seconds), and log
    /// starts to where they are believed. Lines of partitions that are not open are kept as they
    /// were read.
    pub fn write_checkpoints(&self) -> Result<(), LogError> {
        // A first segment can begin below a start offset that has not moved.
        let logs: Vec<Arc<PartitionLog>> = self.logs.lock().values().cloned().collect();
        logs.iter().for_each(|log| self.queue_if_moved(log));
        let stored = self.store_log_starts();
        // The logs are found under the lock of each file: a partition that is deleted meanwhile
        // must not get its line back.
        self.state.replace_recovery_points(|points| {
            let logs = self.logs.lock();
            let stored = logs.iter().filter(|(_, log)| log.segment_count() > 0);
            let wanted = stored.map(|(key, log)| (key, Some(log.recovery_point())));
            let changed = changed_lines(points, wanted);
            if changed.is_empty() {
                return None;
            }
            let mut next = points.clone();
            set_lines(&mut next, changed);
            Some(next)
        })?;
        self.write_lines(checkpoint::HIGH_WATERMARKS, &self.high_watermarks, |log| {
            (log.segment_count() > 0).then(|| log.high_watermark())
        })?;
        self.write_lines(checkpoint::LOG_STARTS, &self.log_starts, |log| {
            let start = log.stored_start_offset();
            log.first_segment_base()
                .filter(|base| start > *base)
                .map(|_| start)
        })?;
        stored
    }
    /// Brings the log start offsets that have moved to the disk, many with shared syncs, and
    /// removes the segments below those that were only raised. Blocks on disk.
    pub fn store_log_starts(&self) -> Result<(), LogError> {
        let _one_at_a_time = self.state.storing_starts.lock();
        let queued = self.state.take_queued_starts();
        let open = |key: &Key| self.logs.lock().get(key).cloned();
        let mut logs: Vec<Arc<PartitionLog>> = queued.iter().filter_map(open).collect();
        logs.retain(|log| log.has_moved_start());
        let stored = store_log_starts(&self.state, &logs);
        // The next pass tries again what has failed.
        logs.iter().for_each(|log| self.queue_if_moved(log));
        stored
    }
    fn queue_if_moved(&self, log: &PartitionLog) {
        if log.has_moved_start() {
            self.state.queue_start(log.topic(), log.partition());
        }
    }
    fn write_lines(
        &self,
        file: &str,
        lines: &Mutex<Lines>,
        line: impl Fn(&PartitionLog) -> Option<i64>,
    ) -> Result<(), LogError> {
        let mut lines = lines.lock();
        {
            let logs = self.logs.lock();
            let wanted = logs.iter().map(|(key, log)| (key, line(log)));
            let changed = changed_lines(&lines.now, wanted);
            lines.unwritten |= !changed.is_empty();
            set_lines(&mut lines.now, changed);
        }
        if !lines.unwritten && self.path.join(file).exists() {
            return Ok(());
        }
        self.store_lines(file, &mut lines)
    }
    fn store_lines(&self, file: &str, lines: &mut Lines) -> Result<(), LogError> {
        self.state.check_online()?;
        let content = checkpoint::format_offsets(&lines.now);
        self.state
            .replace_file(&self.path.join(file), &content, true)?;
        lines.unwritten = false;
        Ok(())
    }
    /// Closes every log cleanly, writes the checkpoints and, only if all of that succeeded, the
    /// clean-shutdown marker. After an unclean start there is no marker as long as a partition on
    /// disk was not opened: nobody has recovered it yet.
    ///
    /// Whatever the outcome, the directory is free for another process afterwards, although
    /// somebody may still hold this object.
    pub fn close_clean(&self, broker_epoch: i64) -> Result<(), LogError> {
        let closed = self.close_and_mark(broker_epoch);
        let unlocked = rustix::fs::fcntl_lock(&self.lock, rustix::fs::FlockOperation::Unlock);
        if unlocked.is_err() || self.lock.unlock().is_err() {
            tracing::warn!(
                dir = %self.path.display(),
                "cannot unlock the log directory; it stays locked until the process exits"
            );
        }
        closed
    }

    fn close_journal(&self) -> Result<(), LogError> {
        self.state.set_journal_enabled(false);
        self.finish_replay()?;
        let _no_checkpoint = self.state.checkpointing.lock();
        self.state.check_online()?;
        let closed = self.state.journal.lock().close();
        closed.map_err(|e| self.state.fatal("remove the journal from", &self.path, &e))
    }

    fn close_and_mark(&self, broker_epoch: i64) -> Result<(), LogError> {
        let logs: Vec<Arc<PartitionLog>> = self.logs.lock().values().cloned().collect();
        close_all(&self.state, &logs)?;
        self.close_journal()?;
        self.write_checkpoints()?;
        if !self.clean {
            let unopened = self
                .scan()?
                .into_iter()
                .find(|d| self.get(&d.topic, d.partition).is_none());
            if let Some(d) = unopened {
                tracing::warn!(
                    log = %d.path.display(),
                    "log was never recovered; the next startup will run recovery on all logs"
                );
                return Ok(());
            }
        }
        let marker = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        self.state
            .replace_file(&self.path.join(CLEAN_SHUTDOWN), marker.as_bytes(), true)
    }
}

impl Lines {
    fn read(now: Offsets) -> Lines {
        let unwritten = false;
        Lines { now, unwritten }
    }
    fn get(&self, key: &Key) -> i64 {
        self.now.get(key).copied().unwrap_or(0)
    }
    fn forget(&mut self, which: impl Fn(&Key) -> bool) {
        let before = self.now.len();
        self.now.retain(|key, _| !which(key));
        self.unwritten |= self.now.len() != before;
    }
}

/// The lines of `wanted` that differ from `now`, where `None` stands for no line. `wanted` must be
/// in key order, because both are walked once.
fn changed_lines<'a>(
    now: &Offsets,
    wanted: impl Iterator<Item = (&'a Key, Option<i64>)>,
) -> Vec<(&'a Key, Option<i64>)> {
    let mut present = now.iter().peekable();
    let mut changed = Vec::new();
    for (key, line) in wanted {
        while present.next_if(|&(other, _)| other < key).is_some() {}
        let found = present.next_if(|&(other, _)| other == key);
        if found.map(|(_, offset)| *offset) != line {
            changed.push((key, line));
        }
    }
    changed
}

fn set_lines(offsets: &mut Offsets, lines: Vec<(&Key, Option<i64>)>) {
    for (key, line) in lines {
        let Some(offset) = line else {
            offsets.remove(key);
            continue;
        };
        if let Some(present) = offsets.get_mut(key) {
            *present = offset;
        } else {
            offsets.insert(key.clone(), offset);
        }
    }
}

/// Excludes other processes: flock for ours, a POSIX record lock for a Java broker's.
pub fn take_lock(dir: &Path) -> Result<File, LogError> {
    let path = dir.join(LOCK);
    let failed = |e: io::Error| LogError::Io {
        context: "cannot lock",
        path: path.clone(),
        source: Arc::new(e),
    };
    let file = private::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(failed)?;
    let locked = || LogError::Locked {
        dir: dir.to_path_buf(),
    };
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(locked()),
        Err(TryLockError::Error(e)) => return Err(failed(e)),
    }
    match rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => Err(locked()),
        Err(e) => Err(failed(e.into())),
    }
}

/// Takes the clean-shutdown marker away for good; whether it was there, and its broker epoch.
fn consume_marker(dir: &Path) -> io::Result<(bool, Option<i64>)> {
    let path = dir.join(CLEAN_SHUTDOWN);
    let text = match fs::read_to_string(&path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok((false, None)),
        other => other?,
    };
    fs::remove_file(&path)?;
    File::open(dir)?.sync_all()?;
    let epoch = text.split_once("\"brokerEpoch\":").map(|(_, rest)| rest);
    let digits = |r: &str| {
        r.trim_start()
            .split(|c: char| !(c.is_ascii_digit() || c == '-'))
            .next()?
            .parse()
            .ok()
    };
    Ok((true, epoch.and_then(digits)))
}

/// Recovery points as they are on disk. Beside partitions an absent file makes all points unknown.
fn read_recovery_points(dir: &Path) -> Result<Option<Offsets>, LogError> {
    let path = dir.join(checkpoint::RECOVERY_POINTS);
    if path.exists() {
        return read_offsets(&path);
    }
    let failed = |e: io::Error| LogError::Io {
        context: "cannot list",
        path: dir.to_path_buf(),
        source: Arc::new(e),
    };
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let partition = name.to_str().and_then(names::parse_partition_dir);
        if partition.is_some_and(|(topic, _)| topic != topics::CLUSTER_METADATA) {
            tracing::warn!(
                path = %path.display(),
                "checkpoint file is missing; recovering every log from its start"
            );
            return Ok(None);
        }
    }
    Ok(Some(Offsets::new()))
}

/// Reads an offset checkpoint: empty when there is no file, `None` when the file cannot be
/// believed. Error: it could not be opened for want of descriptors or memory, which says nothing
/// about it.
fn read_offsets(path: &Path) -> Result<Option<Offsets>, LogError> {
    let parsed = match fs::read_to_string(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Some(Offsets::new())),
        Err(e) if is_shortage(&e) => return Err(LogError::shortage("read", path, &e)),
        Err(e) => Err(e.to_string()),
        Ok(text) => checkpoint::parse_offsets(&text),
    };
    Ok(match parsed {
        Ok(offsets) => Some(offsets),
        Err(reason) => {
            tracing::warn!(
                path = %path.display(), reason,
                "checkpoint file is invalid; using the safest values instead"
            );
            None
        }
    })
}

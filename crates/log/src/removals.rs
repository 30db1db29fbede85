//! The local archive of a log directory: the segments that its logs have removed.
//!
//! Each change of a log that destroys records leaves one directory,
//! `archive/MIRROR/TOPIC-ID.PARTITION/TIME.KIND.FROM.TO.BYTES.COMPACTED-TO`, with the segments that
//! held those offsets. Undoing the changes from the newest to the oldest gives the earlier states
//! of the log. So the oldest removal of a partition is always the first to be discarded.

mod transfer;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::private;

const FOLDER: &str = "archive";
/// The extension of a removal that is being written or deleted.
const UNFINISHED: &str = "tmp";

/// A topic id in Kafka's 22 characters, and a partition.
pub type LogKey = (String, i32);

/// What happened to the offsets of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalKind {
    /// The log start offset passed them.
    Deleted,
    /// The cleaner rewrote them. Without offsets, only the compaction state of the log changed.
    Compacted,
    /// The log was truncated at the first of them, replaced or deleted.
    Truncated,
}

impl RemovalKind {
    const NAMES: [(RemovalKind, &str); 3] = [
        (RemovalKind::Deleted, "deleted"),
        (RemovalKind::Compacted, "compacted"),
        (RemovalKind::Truncated, "truncated"),
    ];
}

/// One change of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The mirror that the partition belonged to.
    pub mirror: Arc<str>,
    /// When it happened, in epoch ms. It increases strictly within a partition.
    pub time_ms: i64,
    /// What happened.
    pub kind: RemovalKind,
    /// The affected offsets.
    pub offsets: Range<i64>,
    /// The size of the segments.
    pub bytes: u64,
    /// [`crate::LogView::compacted_to`] before the change.
    pub compacted_to: i64,
}

impl Removal {
    /// The name of its directory.
    pub fn name(&self) -> String {
        let kind = RemovalKind::NAMES[self.kind as usize].1;
        let (time_ms, Range { start, end }) = (self.time_ms, &self.offsets);
        let (bytes, compacted_to) = (self.bytes, self.compacted_to);
        format!("{time_ms}.{kind}.{start}.{end}.{bytes}.{compacted_to}")
    }

    /// The removal with this name.
    pub fn parse(mirror: &Arc<str>, name: &str) -> Option<Removal> {
        let [time_ms, kind, start, end, bytes, compacted_to] = *Vec::from_iter(name.split('.'))
        else {
            return None;
        };
        let removal = Removal {
            mirror: mirror.clone(),
            time_ms: time_ms.parse().ok()?,
            kind: RemovalKind::NAMES.iter().find(|it| it.1 == kind)?.0,
            offsets: start.parse().ok()?..end.parse().ok()?,
            bytes: bytes.parse().ok()?,
            compacted_to: compacted_to.parse().ok()?,
        };
        (removal.name() == name).then_some(removal)
    }
}

/// Something that the archive could not keep.
#[derive(Clone, Debug)]
pub struct ArchiveFailure {
    /// When, in epoch ms.
    pub time_ms: i64,
    /// The error.
    pub reason: String,
}

/// What every broker asks of its removals each second.
#[derive(Debug)]
struct Totals {
    oldest_ms: i64,
    /// By mirror.
    bytes: BTreeMap<Arc<str>, u64>,
}

impl Totals {
    fn of(all: &BTreeMap<LogKey, Vec<Removal>>) -> Totals {
        let mut totals = Totals {
            oldest_ms: i64::MAX,
            bytes: BTreeMap::new(),
        };
        for removal in all.values().flatten() {
            totals.oldest_ms = totals.oldest_ms.min(removal.time_ms);
            *totals.bytes.entry(removal.mirror.clone()).or_default() += removal.bytes.max(1);
        }
        totals
    }
}

/// The removals of one log directory, oldest first within each partition.
#[derive(Debug)]
pub struct Removals {
    root: PathBuf,
    all: Mutex<BTreeMap<LogKey, Vec<Removal>>>,
    /// Known until the next change. Locked after `all`.
    totals: Mutex<Option<Totals>>,
    failure: Mutex<Option<ArchiveFailure>>,
    lost_ms: AtomicI64,
    /// Held while a partition's directory is changed.
    changing: Mutex<()>,
}

/// The names of the directories in `path`.
fn folders(path: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.extend(entry.file_name().into_string());
        }
    }
    Ok(names)
}

impl Removals {
    pub(crate) fn new(log_dir: &Path) -> Removals {
        Removals {
            root: log_dir.join(FOLDER),
            all: Mutex::default(),
            totals: Mutex::default(),
            failure: Mutex::default(),
            lost_ms: AtomicI64::new(0),
            changing: Mutex::default(),
        }
    }

    /// Finds what is on disk, and deletes what a crash has left unfinished.
    pub(crate) fn load(&self) -> io::Result<()> {
        let mut all = BTreeMap::<LogKey, Vec<Removal>>::new();
        for mirror in self.mirrors()? {
            let (of_mirror, mirror) = (self.root.join(&mirror), Arc::from(mirror));
            for log in folders(&of_mirror)? {
                let key = log.split_once('.');
                let Some(key) = key.and_then(|(id, at)| Some((id.to_owned(), at.parse().ok()?)))
                else {
                    continue;
                };
                for name in folders(&of_mirror.join(&log))? {
                    if let Some(removal) = Removal::parse(&mirror, &name) {
                        all.entry(key.clone()).or_default().push(removal);
                    } else if name.ends_with(UNFINISHED) {
                        fs::remove_dir_all(of_mirror.join(&log).join(name))?;
                    }
                }
            }
        }
        all.values_mut()
            .for_each(|it| it.sort_by_key(|it| it.time_ms));
        *self.edit() = all;
        Ok(())
    }

    /// The mirrors that have a directory. Blocks on disk.
    pub fn mirrors(&self) -> io::Result<Vec<String>> {
        folders(&self.root)
    }

    /// The directory of a mirror, which may not exist.
    pub fn folder_of(&self, mirror: &str) -> PathBuf {
        self.root.join(mirror)
    }

    pub(crate) fn path(&self, (topic_id, partition): &LogKey, removal: &Removal) -> PathBuf {
        let of_log = format!("{topic_id}.{partition}");
        let of_mirror = self.folder_of(&removal.mirror);
        of_mirror.join(of_log).join(removal.name())
    }

    /// The removals of one partition.
    pub fn of(&self, key: &LogKey) -> Vec<Removal> {
        self.with(key, <[Removal]>::to_vec)
    }

    /// Reads the removals of one partition. `read` must not block.
    pub fn with<T>(&self, key: &LogKey, read: impl FnOnce(&[Removal]) -> T) -> T {
        read(self.all.lock().get(key).map_or(&[], Vec::as_slice))
    }

    /// The keys under which the removals of other brokers' replicas of a partition are kept.
    pub fn moved_keys(&self, (topic_id, partition): &LogKey) -> Vec<LogKey> {
        let prefix = format!("{topic_id}@");
        let all = self.all.lock();
        let later = all.range((prefix.clone(), 0)..).map(|(key, _)| key);
        let moved = later.take_while(|(name, _)| name.starts_with(&prefix));
        moved
            .filter(|(_, index)| index == partition)
            .cloned()
            .collect()
    }

    /// Reads the removals of every partition. `read` must not block.
    pub fn for_each(&self, mut read: impl FnMut(&LogKey, &[Removal])) {
        self.all.lock().iter().for_each(|(key, it)| read(key, it));
    }

    /// The time of the oldest removal, or `i64::MAX`.
    pub fn oldest_ms(&self) -> i64 {
        self.with_totals(|totals| totals.oldest_ms)
    }

    /// The size of a mirror's removals. One without segments counts as a byte.
    pub fn bytes_of(&self, mirror: &str) -> u64 {
        self.with_totals(|totals| totals.bytes.get(mirror).copied().unwrap_or(0))
    }

    /// It visits the partitions only after a change.
    fn with_totals<T>(&self, read: impl FnOnce(&Totals) -> T) -> T {
        let all = self.all.lock();
        let mut known = self.totals.lock();
        read(known.get_or_insert_with(|| Totals::of(&all)))
    }

    /// Locks the removals for a change.
    fn edit(&self) -> MutexGuard<'_, BTreeMap<LogKey, Vec<Removal>>> {
        let all = self.all.lock();
        *self.totals.lock() = None;
        all
    }

    /// The last time that segments could not be kept.
    pub fn last_failure(&self) -> Option<ArchiveFailure> {
        self.failure.lock().clone()
    }

    /// This process has lost removals that the states up to the returned time may need; 0 if none.
    pub fn lost_ms(&self) -> i64 {
        self.lost_ms.load(Ordering::Acquire)
    }

    /// Raises [`Self::lost_ms`]. Call it before the removals are gone.
    pub fn note_loss(&self, time_ms: i64) {
        self.lost_ms.fetch_max(time_ms, Ordering::AcqRel);
    }

    pub(crate) fn note_failure(&self, failure: ArchiveFailure) {
        self.note_loss(failure.time_ms);
        *self.failure.lock() = Some(failure);
    }

    /// Adds a removal durably. `fill` puts its synced segments into a directory.
    pub(crate) fn add(
        &self,
        key: &LogKey,
        mut removal: Removal,
        fill: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let newest = self.with(key, |all| all.last().map_or(0, |it| it.time_ms));
        removal.time_ms = removal.time_ms.max(newest + 1);
        let done = self.path(key, &removal);
        let work = done.with_added_extension(UNFINISHED);
        let is_first = {
            let _changing = self.changing.lock();
            let is_first = done.parent().is_some_and(|it| !it.exists());
            private::create_dir_all(&work)?;
            is_first
        };
        let filled = fill(&work).and_then(|()| File::open(&work)?.sync_all());
        if let Err(error) = filled.and_then(|()| fs::rename(&work, &done)) {
            let _ = fs::remove_dir_all(&work);
            return Err(error);
        }
        self.edit().entry(key.clone()).or_default().push(removal);
        // Of the partition, the mirror, the archive and the log directory.
        let mut parents = done.ancestors().skip(1).take(if is_first { 4 } else { 1 });
        parents.try_for_each(|folder| File::open(folder)?.sync_all())
    }

    /// Deletes the removals of a partition up to and including `time_ms`. Blocks on disk.
    pub fn discard(&self, key: &LogKey, time_ms: i64) -> io::Result<()> {
        let is_due = |it: &&Removal| it.time_ms <= time_ms;
        while let Some(oldest) = self.with(key, |all| all.first().filter(is_due).cloned()) {
            let path = self.path(key, &oldest);
            let mut away = path.with_added_extension(UNFINISHED);
            // A full disk may have no space for the new name.
            if fs::rename(&path, &away).is_err() {
                away.clone_from(&path);
            }
            match fs::remove_dir_all(&away) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => self.forget(key, &oldest),
            }
            let _changing = self.changing.lock();
            // This fails unless it was the last one.
            let _ = path.parent().map(fs::remove_dir);
        }
        Ok(())
    }

    fn forget(&self, key: &LogKey, removal: &Removal) {
        let mut all = self.edit();
        if let Some(of_log) = all.get_mut(key) {
            of_log.retain(|it| it != removal);
            if of_log.is_empty() {
                all.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_totals_follow_each_change() {
        let dir = tempfile::tempdir().unwrap();
        let removals = Removals::new(dir.path());
        let key = |partition: i32| ("t".to_owned(), partition);
        assert_eq!(removals.oldest_ms(), i64::MAX);
        for (partition, time_ms, expected) in [(0, 20, 20), (0, 30, 20), (1, 10, 10)] {
            let name = format!("{time_ms}.deleted.0.1.0.0");
            let removal = Removal::parse(&Arc::from("m"), &name).unwrap();
            removals.add(&key(partition), removal, |_| Ok(())).unwrap();
            assert_eq!(removals.oldest_ms(), expected);
        }
        assert_eq!(["m", "other"].map(|it| removals.bytes_of(it)), [3, 0]);
        let reopened = Removals::new(dir.path());
        assert_eq!(reopened.oldest_ms(), i64::MAX);
        reopened.load().unwrap();
        assert_eq!(reopened.oldest_ms(), 10);
        for (partition, time_ms, expected) in [(1, 10, 20), (0, 20, 30), (0, 30, i64::MAX)] {
            removals.discard(&key(partition), time_ms).unwrap();
            assert_eq!(removals.oldest_ms(), expected);
        }
        assert_eq!(removals.bytes_of("m"), 0);
    }
}

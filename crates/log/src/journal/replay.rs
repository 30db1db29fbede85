//! Applies the journal that a crash left to the segment files. The whole journal is validated
//! before anything is written, and a replay can be interrupted and repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::files::{CHECKPOINT, GROWTH_MIN, INACTIVE, SPARE_BYTES, data_file, parse_checkpoint};
use super::frame::{self, BLOCK, Entry, Extent, FRAME_BYTES_MAX, FrameId, Header};
use crate::error::LogError;
use crate::partition_metadata::{self, CompactionState, PartitionMetadata};
use crate::rewrite::rewrite;
use crate::{checkpoint, names, private};

/// The result of a replay.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    /// Files and directories to sync before the journal is removed.
    pub(crate) unsynced: Vec<PathBuf>,
    /// Partitions that lack files or bytes which were synced, with the offset that they reached.
    pub(crate) incomplete: Vec<(Key, i64)>,
    /// Bytes that the segments lacked.
    pub(crate) restored_bytes: u64,
}

/// The entries of one log since its last release.
#[derive(Debug, Default)]
struct Appends {
    topic_id: String,
    /// Each with its data file, 0 for the older generation, and its position there.
    extents: Vec<(Extent, usize, u64)>,
}

type Key = (String, i32);
type Logs = BTreeMap<Key, Appends>;

/// A validated journal whose entries are being applied.
#[derive(Debug)]
pub(crate) struct Replay {
    dir: PathBuf,
    files: Vec<File>,
    logs: Logs,
    /// The logs whose entries are not known to be in synced segments.
    pub(crate) pending: BTreeSet<Key>,
    /// The frame that would follow the last valid one, and its position.
    pub(super) next: FrameId,
    pub(super) position: u64,
    /// Whether an invalid frame follows the last valid one.
    pub(crate) has_invalid_frame: bool,
}

impl Replay {
    /// Reads the journal of `dir`; `None` if there is none.
    pub(crate) fn read(dir: &Path) -> Result<Option<Replay>, LogError> {
        let Some(first) = read_checkpoint(dir)? else {
            return Ok(None);
        };
        let mut replay = Replay {
            dir: dir.to_path_buf(),
            files: Vec::new(),
            logs: Logs::new(),
            pending: BTreeSet::new(),
            next: first,
            position: 0,
            has_invalid_frame: false,
        };
        for index in 0..2 {
            let start = FrameId {
                generation: first.generation + index as u64,
                ..replay.next
            };
            let path = data_file(dir, start.generation);
            let file = File::open(&path).map_err(|e| match e.kind() {
                io::ErrorKind::NotFound => untrusted(&path, "the file is missing"),
                _ => LogError::reading("cannot read", &path, e),
            })?;
            let (next, position) = read_generation((&file, &path), index, start, &mut replay.logs)?;
            replay.has_invalid_frame |= was_written(&file, position, next)
                .map_err(|e| LogError::reading("cannot read", &path, e))?;
            if next != start {
                (replay.next, replay.position) = (next, position);
            } else if index == 0 {
                return Err(untrusted(&path, "its first frame is invalid"));
            }
            replay.files.push(file);
        }
        replay.pending = replay.logs.keys().cloned().collect();
        Ok(Some(replay))
    }

    /// The name of each log, and its oldest segment with an entry.
    pub(super) fn first_segments(&self) -> impl Iterator<Item = (String, i64)> {
        self.logs
            .iter()
            .filter_map(|((topic, partition), appends)| {
                let (first, ..) = appends.extents.first()?;
                Some((names::partition_dir(topic, *partition), first.segment_base))
            })
    }

    /// Whether the entries of a partition belong to a topic with another ID.
    pub(crate) fn has_other_topic_id(&self, key: &Key, topic_id: Option<&str>) -> bool {
        let journaled = self.logs.get(key).map(|appends| appends.topic_id.as_str());
        let both = journaled.filter(|id| !id.is_empty()).zip(topic_id);
        both.is_some_and(|(journaled, wanted)| journaled != wanted)
    }

    /// The logs whose segments lack bytes of their entries. Writes nothing.
    pub(crate) fn unapplied(&self) -> impl Iterator<Item = &Key> {
        let logs = self.logs.iter();
        logs.filter(|(key, appends)| !self.is_applied(key, appends).unwrap_or(false))
            .map(|(key, _)| key)
    }

    fn is_applied(&self, key: &Key, appends: &Appends) -> io::Result<bool> {
        let folder = self.dir.join(names::partition_dir(&key.0, key.1));
        for &(extent, index, at) in &appends.extents {
            let [mut journaled, mut stored] = [(); 2].map(|()| vec![0; extent.bytes as usize]);
            self.files[index].read_exact_at(&mut journaled, at)?;
            let segment = names::segment_file(&folder, extent.segment_base, names::LOG);
            File::open(segment)?.read_exact_at(&mut stored, extent.position)?;
            if stored != journaled {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes the entries of one log to its segments. `was_flushed` tells whether the partition is
    /// known to have had a directory.
    pub(crate) fn apply(
        &self,
        key: &Key,
        was_flushed: bool,
        replayed: &mut Replayed,
    ) -> Result<(), LogError> {
        let Some(appends) = self.logs.get(key) else {
            return Ok(());
        };
        let folder = self.dir.join(names::partition_dir(&key.0, key.1));
        let is_complete = apply(&folder, appends, &self.files, was_flushed, replayed)
            .map_err(|e| LogError::recovering("cannot restore journaled records in", &folder, e))?;
        if let Some((last, ..)) = appends.extents.last().filter(|_| !is_complete) {
            replayed.incomplete.push((key.clone(), last.end_offset));
        }
        Ok(())
    }
}

fn untrusted(path: &Path, problem: &str) -> LogError {
    LogError::InvalidJournal {
        path: path.to_path_buf(),
        problem: problem.to_owned(),
    }
}

fn read_checkpoint(dir: &Path) -> Result<Option<FrameId>, LogError> {
    let path = dir.join(CHECKPOINT);
    match fs::read(&path) {
        Ok(content) => parse_checkpoint(&content)
            .map(Some)
            .ok_or_else(|| untrusted(&path, "the file is corrupt or has an unknown version")),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            let has_data = (0..2).any(|generation| data_file(dir, generation).exists());
            match has_data && !dir.join(INACTIVE).exists() {
                true => Err(untrusted(&path, "the file is missing")),
                false => Ok(None),
            }
        }
        Err(e) => Err(LogError::reading("cannot read", &path, e)),
    }
}

/// Collects the entries of the frames from `next` on, and returns the ID and the position that
/// follow the last one.
fn read_generation(
    (file, path): (&File, &Path),
    index: usize,
    mut next: FrameId,
    logs: &mut Logs,
) -> Result<(FrameId, u64), LogError> {
    let failed = |e| LogError::reading("cannot read", path, e);
    let len = file.metadata().map_err(failed)?.len();
    let read = |buffer: &mut Vec<u8>, position: u64, bytes: usize| {
        buffer.resize(len.saturating_sub(position).min(bytes as u64) as usize, 0);
        file.read_exact_at(buffer, position).map_err(failed)
    };
    let (mut buffer, mut position, mut len_min) = (Vec::new(), 0, GROWTH_MIN);
    loop {
        read(&mut buffer, position, BLOCK)?;
        let Some(header) = Header::parse(&buffer).filter(|it| it.id == next) else {
            break;
        };
        read(&mut buffer, position, header.bytes.min(FRAME_BYTES_MAX))?;
        if !header.matches(&buffer) {
            break;
        }
        let has_append = collect(&buffer, (index, position), logs).ok_or_else(|| {
            untrusted(path, &format!("the frame at byte {position} is malformed"))
        })?;
        position += header.bytes.next_multiple_of(BLOCK) as u64;
        next.sequence += 1;
        if has_append {
            len_min = len_min.max(position + SPARE_BYTES);
        }
    }
    if len < len_min {
        return Err(untrusted(path, "the file is truncated"));
    }
    // A frame is written only after the previous one is synced. So an invalid frame is a torn
    // write only if it is the last.
    let is_later = |id: FrameId| id.generation == next.generation && id.sequence > next.sequence;
    for from in (position..len).step_by(FRAME_BYTES_MAX) {
        read(&mut buffer, from, FRAME_BYTES_MAX)?;
        let mut headers = buffer.chunks(BLOCK).filter_map(Header::parse);
        if headers.any(|header| is_later(header.id)) {
            let problem = format!("frame {} is corrupt, and later frames exist", next.sequence);
            return Err(untrusted(path, &problem));
        }
    }
    Ok((next, position))
}

/// Whether the bytes at `position` are the remains of the frame `id`, rather than zeros or an
/// earlier generation. One half of the ID is enough, because the other may be what is corrupt.
fn was_written(file: &File, position: u64, id: FrameId) -> io::Result<bool> {
    let mut block = [0; BLOCK];
    let length = file.read_at(&mut block, position)?;
    Ok(Header::parse(&block[..length]).is_some_and(|header| {
        header.id.generation == id.generation || header.id.sequence == id.sequence
    }))
}

/// Returns whether the frame has an append entry; `None` if it is malformed.
fn collect(frame: &[u8], (index, position): (usize, u64), logs: &mut Logs) -> Option<bool> {
    let mut has_append = false;
    let key = |log: &str| {
        let (topic, partition) = names::parse_partition_dir(log).filter(|_| !log.contains('/'))?;
        Some((topic.to_owned(), partition))
    };
    for entry in frame::entries(frame)? {
        match entry {
            Entry::Release { log } => drop(logs.remove(&key(log)?)),
            Entry::Append {
                log,
                topic_id,
                extent,
                at,
            } => {
                let appends = logs.entry(key(log)?).or_default();
                has_append = true;
                topic_id.clone_into(&mut appends.topic_id);
                appends.extents.push((extent, index, position + at as u64));
            }
        }
    }
    Some(has_append)
}

/// Writes the entries of one log. Returns false if bytes before an entry are missing.
fn apply(
    folder: &Path,
    appends: &Appends,
    files: &[File],
    was_flushed: bool,
    replayed: &mut Replayed,
) -> io::Result<bool> {
    let found = PartitionMetadata::read(folder).topic_id;
    let topic_id = Some(&appends.topic_id).filter(|id| !id.is_empty());
    if found.as_ref().zip(topic_id).is_some_and(|(a, b)| a != b) {
        tracing::warn!(
            log = %folder.display(),
            "the directory belongs to another topic ID than its journal entries; skipping them"
        );
        return Ok(true);
    }
    // A directory that was flushed and is gone has been moved or lost.
    let creates_log = appends.extents.first().is_some_and(|it| it.0.creates_log)
        && (!was_flushed || folder.is_dir());
    if !creates_log && !folder.try_exists()? {
        // Deleted on a full disk, or else its recovery point reveals the loss.
        return Ok(true);
    }
    if creates_log {
        create_log(folder, topic_id, replayed)?;
    }
    let (mut journaled, mut stored) = (Vec::new(), Vec::new());
    for extents in (appends.extents).chunk_by(|a, b| a.0.segment_base == b.0.segment_base) {
        let (first, last) = (extents[0].0, extents[extents.len() - 1].0);
        let path = names::segment_file(folder, first.segment_base, names::LOG);
        let mut options = private::options();
        options.read(true).write(true).truncate(false);
        let segment = match options.create(creates_log && first.creates_log).open(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened?,
        };
        // Bytes that equal their entries may exist only in the page cache.
        let end = last.position + u64::from(last.bytes);
        rewrite(&segment, &path, first.position..end)?;
        let mut len = segment.metadata()?.len();
        let mut is_corrupt = false;
        replayed.unsynced.push(path.clone());
        for &(extent, index, at) in extents {
            if extent.position > len {
                return Ok(false);
            }
            let bytes = u64::from(extent.bytes);
            journaled.resize(bytes as usize, 0);
            files[index].read_exact_at(&mut journaled, at)?;
            stored.resize(bytes.min(len - extent.position) as usize, 0);
            segment.read_exact_at(&mut stored, extent.position)?;
            if stored != journaled {
                // A power failure leaves missing or zeroed bytes.
                is_corrupt |= stored
                    .iter()
                    .zip(&journaled)
                    .any(|(a, b)| a != b && *a != 0);
                segment.write_all_at(&journaled, extent.position)?;
                len = len.max(extent.position + bytes);
                replayed.restored_bytes += bytes;
            }
        }
        if is_corrupt {
            tracing::warn!(segment = %path.display(), "restored corrupt bytes from the journal");
        }
    }
    Ok(true)
}

/// Creates what a power failure took of a new log's directory.
fn create_log(folder: &Path, topic_id: Option<&String>, replayed: &mut Replayed) -> io::Result<()> {
    private::create_dir_all(folder)?;
    let metadata = PartitionMetadata {
        topic_id: topic_id.cloned(),
        log_start: None,
        contiguous: true,
        compaction: CompactionState::EMPTY_LOG,
    };
    if let Some(content) = metadata.format() {
        let path = folder.join(partition_metadata::FILE);
        if PartitionMetadata::read(folder).topic_id.is_none() {
            checkpoint::replace(&path, &content, false)?;
        }
        replayed.unsynced.push(path);
    }
    replayed.unsynced.push(folder.to_path_buf());
    Ok(())
}

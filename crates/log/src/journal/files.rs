//! The files of a journal: two data files that generations use in turn, and the checkpoint, which
//! names the first frame to replay.
//!
//! The data files exist only together with the checkpoint, which has another name while they are
//! created or removed. Any other combination means that a file was lost. An empty marker file
//! exists only while the checkpoint does, and reveals the loss of all three.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use tarn_records::crc32c;

use super::frame::{Aligned, BLOCK, FrameBuilder, FrameId};
use crate::private;

pub(crate) const CHECKPOINT: &str = "replay-checkpoint";
pub(super) const INACTIVE: &str = "replay-checkpoint.inactive";
const MARKER: &str = ".write-ahead";
const VERSION: &str = "0";

/// A file grows by its own size, between these bounds.
pub(super) const GROWTH_MIN: u64 = 128 << 10;
const GROWTH_MAX: u64 = 1 << 20;
/// Appends leave this much allocated space, so that logs can be released on a full disk.
pub(super) const SPARE_BYTES: u64 = 64 << 10;

/// What every file grows by.
static ZEROS: LazyLock<Aligned> = LazyLock::new(|| Aligned::zeroed(GROWTH_MAX as usize));

pub(super) fn data_file(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("journal.{}", generation % 2))
}

/// The content of a checkpoint that starts the replay at `first`.
pub(crate) fn format_checkpoint(first: FrameId) -> String {
    let text = format!("{VERSION}\n{} {}\n", first.generation, first.sequence);
    format!("{text}{:08x}\n", crc32c(text.as_bytes()))
}

pub(super) fn parse_checkpoint(content: &[u8]) -> Option<FrameId> {
    let text = std::str::from_utf8(content).ok()?;
    let (generation, sequence) = text.lines().nth(1)?.split_once(' ')?;
    let first = FrameId {
        generation: generation.parse().ok().filter(|it| *it < u64::MAX)?,
        sequence: sequence.parse().ok().filter(|it| *it <= u64::MAX / 2)?,
    };
    (format_checkpoint(first) == text).then_some(first)
}

/// Whether `dir` had a journal that was not removed by [`remove`].
pub(crate) fn is_lost(dir: &Path) -> io::Result<bool> {
    let exists = |name| dir.join(name).try_exists();
    Ok(exists(MARKER)? && !exists(CHECKPOINT)? && !exists(INACTIVE)?)
}

fn create_marker(dir: &Path) -> io::Result<()> {
    private::create_file(&dir.join(MARKER))?;
    File::open(dir)?.sync_all()
}

/// Removes the journal of `dir`, if it has one. Its entries must be in synced segments.
pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(dir.join(MARKER)).and_then(|()| File::open(dir)?.sync_all()))?;
    let inactive = dir.join(INACTIVE);
    unless_missing(fs::rename(dir.join(CHECKPOINT), &inactive))?;
    if !inactive.try_exists()? {
        return Ok(());
    }
    let dir_file = File::open(dir)?;
    dir_file.sync_all()?;
    for generation in 0..2 {
        unless_missing(fs::remove_file(data_file(dir, generation)))?;
    }
    unless_missing(fs::remove_file(inactive.with_extension("tmp")))?;
    dir_file.sync_all()?;
    fs::remove_file(inactive)
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// A data file. Frames overwrite blocks that were written before, so that a sync has no file
/// system metadata to commit.
pub(super) struct DataFile {
    file: File,
    len: u64,
}

impl DataFile {
    fn create(path: &Path) -> io::Result<DataFile> {
        DataFile::with_direct_io(|flags| {
            let mut options = private::options();
            options.write(true).create(true).truncate(true);
            let file = options.custom_flags(flags).open(path)?;
            let mut created = DataFile { file, len: 0 };
            created.grow_to(GROWTH_MIN).map(|()| created)
        })
    }

    fn open(path: &Path) -> io::Result<DataFile> {
        DataFile::with_direct_io(|flags| {
            let file = File::options().write(true).custom_flags(flags).open(path)?;
            // The process that wrote the last frame may have died before its sync.
            file.sync_data()?;
            // A full disk can cut a growth step short.
            let len = file.metadata()?.len() / BLOCK as u64 * BLOCK as u64;
            Ok(DataFile { file, len })
        })
    }

    /// Uses direct I/O where the file system has it: only a replay reads the file.
    fn with_direct_io(open: impl Fn(i32) -> io::Result<DataFile>) -> io::Result<DataFile> {
        match open(tarn_os::system().direct_flag()) {
            Err(e) if e.kind() == io::ErrorKind::InvalidInput => open(0),
            opened => opened,
        }
    }

    fn grow_to(&mut self, len: u64) -> io::Result<()> {
        while self.len < len {
            let step = self.len.clamp(GROWTH_MIN, GROWTH_MAX);
            let zeros = &ZEROS.as_slice()[..step as usize];
            self.file.write_all_at(zeros, self.len)?;
            // A replay relies on the length to detect a truncated file.
            self.sync()?;
            self.len += step;
        }
        Ok(())
    }

    /// Writes a frame, but only if `spare` bytes remain allocated after it.
    pub(super) fn write(&mut self, position: u64, frame: &[u8], spare: u64) -> io::Result<()> {
        self.grow_to(position + frame.len() as u64 + spare)?;
        self.file.write_all_at(frame, position)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// The open data files and the place of the next frame.
pub(super) struct Files {
    data: [DataFile; 2],
    /// The first frame of the current generation. It has no entries.
    pub(super) first: FrameId,
    pub(super) next: FrameId,
    pub(super) position: u64,
}

impl Files {
    /// Creates an empty journal. A failure leaves none.
    pub(super) fn create(dir: &Path) -> io::Result<Files> {
        Files::try_create(dir).inspect_err(|_| drop(remove(dir)))
    }

    fn try_create(dir: &Path) -> io::Result<Files> {
        let first = FrameId {
            generation: RandomState::new().hash_one(dir) / 2,
            sequence: 0,
        };
        let (dir_file, inactive) = (File::open(dir)?, dir.join(INACTIVE));
        let mut checkpoint = private::create_file(&inactive)?;
        checkpoint.write_all(format_checkpoint(first).as_bytes())?;
        checkpoint.sync_all()?;
        dir_file.sync_all()?;
        let create = |generation| DataFile::create(&data_file(dir, generation));
        let mut files = Files {
            data: [create(0)?, create(1)?],
            first,
            next: first,
            position: 0,
        };
        let mut empty = FrameBuilder::new();
        files.file(first).write(0, empty.finish(first), 0)?;
        files.advance(first, BLOCK as u64);
        files.file(first).sync()?;
        dir_file.sync_all()?;
        fs::rename(inactive, dir.join(CHECKPOINT))?;
        dir_file.sync_all()?;
        create_marker(dir)?;
        Ok(files)
    }

    /// Opens an existing journal to write the frame `next` at `position`.
    pub(super) fn open(dir: &Path, next: FrameId, position: u64) -> io::Result<Files> {
        // Earlier releases write no marker. A disk without space for one must not prevent a start.
        if let Err(error) = create_marker(dir) {
            tracing::warn!(dir = %dir.display(), %error, "cannot record that a journal exists");
        }
        let open = |generation| DataFile::open(&data_file(dir, generation));
        Ok(Files {
            data: [open(0)?, open(1)?],
            first: next,
            next,
            position,
        })
    }

    pub(super) fn file(&mut self, frame: FrameId) -> &mut DataFile {
        &mut self.data[(frame.generation % 2) as usize]
    }

    /// The frame `written` is synced and ends at `end`.
    pub(super) fn advance(&mut self, written: FrameId, end: u64) {
        if written.generation != self.first.generation {
            self.first = written;
        }
        self.next = FrameId {
            sequence: written.sequence + 1,
            ..written
        };
        self.position = end;
    }
}

//! The write-ahead journal of a log directory: one sync makes small appends to many logs durable.
//!
//! An entry is a copy of bytes in a segment file or its write buffer, with their position. After a
//! crash, `replay` writes them to the file before any log is opened. A checkpoint starts a new
//! generation in the other file, syncs the segments that the old one refers to, and frees it.
//!
//! This module knows files and names. `partition_log/journaled.rs` decides what is journaled.
//!
//! A release cancels the earlier entries of a log. It precedes every change of journaled bytes,
//! such as a truncation (L-8), so some space stays allocated for releases on a full disk.

mod files;
mod frame;
mod replay;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) use files::{CHECKPOINT, format_checkpoint, is_lost, remove};
pub(crate) use frame::{Extent, FrameId};
pub(crate) use replay::{Replay, Replayed};

use files::{Files, SPARE_BYTES};
use frame::{BLOCK, FrameBuilder};

/// A generation is due for a checkpoint at this size for each of its logs, so that commits do not
/// wait for long flushes …
const FEW_LOGS_BYTES_PER_LOG: u64 = 512 << 10;
const FEW_LOGS_BYTES: (u64, u64) = (4 << 20, 32 << 20);
/// … or later with many logs, because a checkpoint writes a partial page and the inode of each.
const MANY_LOGS_BYTES_PER_LOG: u64 = 56 << 10;
const MANY_LOGS_BYTES_MAX: u64 = 56 << 20;
/// The checkpoint of a generation is late when the next one has reached this size.
const CHECKPOINT_LATE_BYTES: u64 = 16 << 20;
/// A generation of this size accepts no more appends, because the checkpoint is behind.
const GENERATION_BYTES_MAX: u64 = 64 << 20;
/// This many releases fit in the spare bytes, whatever the lengths of their names.
const RELEASES_PER_FRAME: usize = 200;

/// Why a frame is not durable.
#[derive(Debug)]
pub(crate) enum JournalError {
    /// Nothing was committed. The journal remains usable if the cause passes.
    Write(io::Error),
    /// The content of the file is unknown.
    Sync(io::Error),
}

/// What one generation holds of a log.
#[derive(Debug, Clone)]
pub(crate) struct Held<T> {
    pub(crate) log: T,
    /// The oldest segment with an entry.
    pub(crate) first_segment: i64,
    /// An entry creates the log's directory.
    pub(crate) creates_log: bool,
}

type Generation<T> = HashMap<Box<str>, Held<T>>;

/// The writing side of a journal. `T` is the caller's handle of a log.
pub(crate) struct Journal<T> {
    dir: PathBuf,
    /// Created by the first commit.
    files: Option<Files>,
    frame: FrameBuilder,
    current: Generation<T>,
    /// The generation whose checkpoint is not complete.
    previous: Option<Generation<T>>,
    /// Deleted logs whose entries are not cancelled yet.
    discarded: BTreeSet<Box<str>>,
    /// The files are those of an earlier process. They accept only releases until they are closed.
    is_resumed: bool,
}

impl<T: Clone> Journal<T> {
    pub(crate) fn new(dir: &Path) -> Journal<T> {
        Journal {
            dir: dir.to_path_buf(),
            files: None,
            frame: FrameBuilder::new(),
            current: Generation::new(),
            previous: None,
            discarded: BTreeSet::new(),
            is_resumed: false,
        }
    }

    /// Takes over the journal of an incomplete replay, so that the logs that are opened meanwhile
    /// can release their entries. `no_log` stands in for their handles.
    pub(crate) fn resume(&mut self, replay: &Replay, no_log: &T) -> io::Result<()> {
        self.files = Some(Files::open(&self.dir, replay.next, replay.position)?);
        self.is_resumed = true;
        for (name, first_segment) in replay.first_segments() {
            let held = Held {
                log: no_log.clone(),
                first_segment,
                creates_log: false,
            };
            self.current.insert(name.into(), held);
        }
        Ok(())
    }

    fn position(&self) -> u64 {
        self.files.as_ref().map_or(0, |files| files.position)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_resumed || self.position() >= GENERATION_BYTES_MAX
    }

    pub(crate) fn needs_checkpoint(&self) -> bool {
        let logs = self.current.len() as u64;
        let few = (logs * FEW_LOGS_BYTES_PER_LOG).clamp(FEW_LOGS_BYTES.0, FEW_LOGS_BYTES.1);
        let many = (logs * MANY_LOGS_BYTES_PER_LOG).min(MANY_LOGS_BYTES_MAX);
        self.position() >= few.max(many) && self.can_switch()
    }

    /// Whether the running checkpoint should finish as fast as it can.
    pub(crate) fn is_checkpoint_late(&self) -> bool {
        self.position() >= CHECKPOINT_LATE_BYTES
    }

    /// Adds an entry to the next commit; `read` provides its bytes. Returns false if the commit is
    /// full or `read` returns false.
    pub(crate) fn add(
        &mut self,
        (name, topic_id): (&str, &str),
        log: &T,
        extent: Extent,
        read: impl FnOnce(&mut [u8]) -> bool,
    ) -> bool {
        if !self.frame.append((name, topic_id), extent, read) {
            return false;
        }
        if let Some(held) = self.current.get(name) {
            crate::invariant!(
                "L-8",
                held.first_segment <= extent.segment_base,
                "{name} went back to segment {} without a release",
                extent.segment_base
            );
        } else {
            let held = Held {
                log: log.clone(),
                first_segment: extent.segment_base,
                creates_log: extent.creates_log,
            };
            self.current.insert(name.into(), held);
        }
        true
    }

    /// Writes and syncs the added entries. On an error they are dropped.
    pub(crate) fn commit(&mut self) -> Result<(), JournalError> {
        if self.files.is_none() {
            match Files::create(&self.dir) {
                Ok(files) => self.files = Some(files),
                Err(e) => {
                    *self = Journal::new(&self.dir);
                    return Err(JournalError::Write(e));
                }
            }
        }
        self.write(SPARE_BYTES, |files| (files.next, files.position))
    }

    fn write(
        &mut self,
        spare: u64,
        place: impl FnOnce(&Files) -> (FrameId, u64),
    ) -> Result<(), JournalError> {
        let Some(files) = &mut self.files else {
            return Ok(());
        };
        let (id, position) = place(files);
        let (file, frame) = (files.file(id), self.frame.finish(id));
        file.write(position, frame, spare)
            .map_err(JournalError::Write)?;
        file.sync().map_err(JournalError::Sync)?;
        files.advance(id, position + frame.len() as u64);
        Ok(())
    }

    /// The oldest entries of a log that a replay would apply.
    pub(crate) fn held(&self, name: &str) -> Option<Held<T>> {
        let previous = self.previous.as_ref().and_then(|it| it.get(name));
        previous.or_else(|| self.current.get(name)).cloned()
    }

    /// Durably cancels all entries of these logs, with one frame.
    pub(crate) fn release(&mut self, names: &[&str]) -> Result<(), JournalError> {
        for name in names {
            self.frame.release(name);
        }
        self.write(0, |files| (files.next, files.position))?;
        for &name in names {
            self.discarded.remove(name);
            self.current.remove(name);
            if let Some(previous) = &mut self.previous {
                previous.remove(name);
            }
        }
        Ok(())
    }

    /// The logs that have entries. One can appear twice.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let generations = self.previous.iter().chain([&self.current]);
        generations.flat_map(|logs| logs.keys().map(|name| &**name))
    }

    /// Leaves the entries of a log, if it has any, to [`Self::release_discarded`].
    pub(crate) fn discard(&mut self, name: &str) {
        if self.held(name).is_some() {
            self.discarded.insert(name.into());
        }
    }

    pub(crate) fn is_discarded(&self, name: &str) -> bool {
        self.discarded.contains(name)
    }

    pub(crate) fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Releases the discarded logs. After an error, the next call continues.
    pub(crate) fn release_discarded(&mut self) -> Result<(), JournalError> {
        while self.has_discarded() {
            let names = Vec::from_iter(self.discarded.iter().take(RELEASES_PER_FRAME).cloned());
            self.release(&Vec::from_iter(names.iter().map(|name| &**name)))?;
        }
        Ok(())
    }

    /// Whether the current generation has entries and the other data file is free.
    pub(crate) fn can_switch(&self) -> bool {
        !self.is_resumed && self.previous.is_none() && self.position() > BLOCK as u64
    }

    /// Starts a new generation in the other data file.
    pub(crate) fn switch(&mut self) -> Result<(), JournalError> {
        crate::invariant!(
            "L-9",
            self.can_switch(),
            "a new generation would overwrite entries that have no checkpoint"
        );
        self.write(0, |files| {
            let id = FrameId {
                generation: files.next.generation + 1,
                ..files.next
            };
            (id, 0)
        })?;
        self.previous = Some(std::mem::take(&mut self.current));
        Ok(())
    }

    /// The logs to flush after a switch, and the frame that the checkpoint file names afterwards.
    pub(crate) fn pending_checkpoint(&self) -> Option<(Vec<T>, FrameId)> {
        let logs = self.previous.as_ref()?.values();
        let logs = logs.map(|held| held.log.clone()).collect();
        Some((logs, self.files.as_ref()?.first))
    }

    /// The checkpoint file is durable, so the other data file can be reused.
    pub(crate) fn end_checkpoint(&mut self) {
        self.previous = None;
        let current = &self.current;
        self.discarded.retain(|name| current.contains_key(name));
    }

    /// Removes the files. Every log must be flushed and closed.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        *self = Journal::new(&self.dir);
        remove(&self.dir)
    }
}

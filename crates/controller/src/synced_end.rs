//! `synced-end`: how far the metadata log has been synced. Below that offset nothing is a torn
//! write.
//!
//! A batch that a whole one follows proves by that to have been synced; only the last one needs
//! this file. It is written after the sync of each commit, which costs no second sync: it is synced
//! when nothing was committed for a while, and at a clean end. So it may say less than is true,
//! after a power cut at the wrong moment, but never more. Two slots take turns, so that a torn
//! write of one leaves the other.
//!
//! A follower writes several batches before one sync. Before it does, it notes here, durably, that
//! a *group* is open, and after the sync that it is whole. A broken batch in an open group is a
//! torn write, whatever is behind it: nothing of the group was acknowledged. Where the leader has a
//! follower's log cut, the synced end is lowered before the cut.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use tarn_records::crc32c;
use tracing::warn;

use crate::{ControllerError, atomic_file};

/// Name of the file.
pub(crate) const FILE: &str = "synced-end";
/// No group is open.
const MAGIC: &[u8; 8] = b"tarnend1";
/// What stands behind the offset is a group whose sync is not over.
const MAGIC_OPEN_GROUP: &[u8; 8] = b"tarnend2";
/// Magic, number of the write, offset, checksum.
const SLOT_USED: usize = 28;
/// A slot is alone in its block of the disk.
const SLOT_BYTES: u64 = 4096;
const SLOTS: u64 = 2;

/// The open file.
#[derive(Debug)]
pub(crate) struct SyncedEnd {
    path: PathBuf,
    file: File,
    writes: u64,
    end: i64,
    open_group: bool,
    unsynced: bool,
}

/// What the file says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Synced {
    /// Everything below is on disk.
    pub(crate) end: i64,
    /// What stands from there on was written as a group, whose sync is not known to be over.
    pub(crate) open_group: bool,
}

impl SyncedEnd {
    /// What the file in `dir` says; `None` without a usable one (a new log, or one of an older
    /// version).
    pub(crate) fn read(dir: &Path) -> Result<Option<Synced>, ControllerError> {
        Ok(newest(dir)?.map(|(_, synced)| synced))
    }

    /// Opens the file for a log that is on disk up to `end`, creating it when needed.
    pub(crate) fn open(dir: &Path, end: i64) -> Result<SyncedEnd, ControllerError> {
        let path = dir.join(FILE);
        let found = newest(dir)?;
        let failed = |error| ControllerError::file("open", &path, error);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(&path).map_err(failed)?;
        let mut this = SyncedEnd {
            file,
            writes: found.map_or(0, |(writes, _)| writes),
            end: found.map_or(0, |(_, synced)| synced.end),
            open_group: found.is_some_and(|(_, synced)| synced.open_group),
            unsynced: false,
            path,
        };
        if found.is_none() {
            // All blocks are taken now: a full disk must not keep it from being written later.
            let blank = vec![0; (SLOT_BYTES * SLOTS) as usize];
            let written = this.file.write_all_at(&blank, 0);
            let synced = written.and_then(|()| this.file.sync_all());
            match synced {
                Err(error) if is_full(&error) => {
                    warn!(
                        path = %this.path.display(), %error,
                        "cannot save the synced offset of the metadata log: the disk is full"
                    )
                }
                synced => {
                    synced.map_err(|error| ControllerError::file("write", &this.path, error))?;
                    atomic_file::sync_parent(&this.path)?;
                }
            }
        }
        this.reached(end)?;
        Ok(this)
    }

    /// The log is synced up to `end`, and no group is open any more.
    pub(crate) fn reached(&mut self, end: i64) -> Result<(), ControllerError> {
        if end <= self.end && !self.open_group {
            return Ok(());
        }
        self.write(Synced {
            end: end.max(self.end),
            open_group: false,
        })
    }

    /// A group of batches is about to be written behind `end`, where the log ends and up to where
    /// it is synced. On return that is on disk.
    pub(crate) fn begin_group(&mut self, end: i64) -> Result<(), ControllerError> {
        self.write(Synced {
            end,
            open_group: true,
        })?;
        self.sync()
    }

    /// The log is about to be cut at `end`. On return that is on disk.
    pub(crate) fn lower(&mut self, end: i64) -> Result<(), ControllerError> {
        if end < self.end {
            self.write(Synced {
                end,
                open_group: self.open_group,
            })?;
        }
        self.sync()
    }

    fn write(&mut self, synced: Synced) -> Result<(), ControllerError> {
        let slot = encode(self.writes + 1, synced);
        let at = (self.writes + 1) % SLOTS * SLOT_BYTES;
        let raises = synced.end >= self.end && !synced.open_group && !self.open_group;
        match self.file.write_all_at(&slot, at) {
            // Saying less than is true does no harm, saying more would.
            Err(error) if is_full(&error) && raises => return Ok(()),
            written => {
                written.map_err(|error| ControllerError::file("write", &self.path, error))?
            }
        }
        self.writes += 1;
        self.end = synced.end;
        self.open_group = synced.open_group;
        self.unsynced = true;
        Ok(())
    }

    /// Whether something was written that [`SyncedEnd::sync`] would bring to the disk.
    pub(crate) fn is_unsynced(&self) -> bool {
        self.unsynced
    }

    /// Makes it durable.
    pub(crate) fn sync(&mut self) -> Result<(), ControllerError> {
        if std::mem::take(&mut self.unsynced) {
            self.file
                .sync_data()
                .map_err(|error| ControllerError::file("sync", &self.path, error))?;
        }
        Ok(())
    }
}

fn is_full(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

fn encode(writes: u64, synced: Synced) -> [u8; SLOT_USED] {
    let mut slot = [0; SLOT_USED];
    slot[..8].copy_from_slice(match synced.open_group {
        true => MAGIC_OPEN_GROUP,
        false => MAGIC,
    });
    slot[8..16].copy_from_slice(&writes.to_be_bytes());
    slot[16..24].copy_from_slice(&synced.end.to_be_bytes());
    let sum = crc32c(&slot[..24]);
    slot[24..].copy_from_slice(&sum.to_be_bytes());
    slot
}

/// Number of the newest write and what it says.
fn newest(dir: &Path) -> Result<Option<(u64, Synced)>, ControllerError> {
    let path = dir.join(FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(|error| ControllerError::file("open", &path, error))?,
    };
    let mut found: Option<(u64, Synced)> = None;
    for slot in 0..SLOTS {
        let mut bytes = [0; SLOT_USED];
        match file.read_exact_at(&mut bytes, slot * SLOT_BYTES) {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => continue,
            read => read.map_err(|error| ControllerError::file("read", &path, error))?,
        }
        let number = |at: usize| bytes[at..at + 8].try_into().map(u64::from_be_bytes);
        let (Ok(writes), Ok(end)) = (number(8), number(16)) else {
            continue;
        };
        let synced = Synced {
            end: end as i64,
            open_group: bytes.starts_with(MAGIC_OPEN_GROUP),
        };
        if bytes == encode(writes, synced) && found.is_none_or(|(newest, _)| newest < writes) {
            found = Some((writes, synced));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(end: i64) -> Option<Synced> {
        Some(Synced {
            end,
            open_group: false,
        })
    }

    #[test]
    fn a_group_is_open_until_its_sync_and_a_cut_lowers_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let mut synced = SyncedEnd::open(dir.path(), 5).unwrap();
        synced.begin_group(5).unwrap();
        let open = Synced {
            end: 5,
            open_group: true,
        };
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), Some(open));
        synced.reached(5).unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(5));
        synced.reached(9).unwrap();
        synced.lower(7).unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(7));
        synced.lower(8).unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(7));
    }

    #[test]
    fn the_newest_whole_slot_counts() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), None);
        let mut synced = SyncedEnd::open(dir.path(), 3).unwrap();
        for end in [4, 9, 7] {
            synced.reached(end).unwrap();
        }
        assert!(synced.is_unsynced());
        synced.sync().unwrap();
        assert!(!synced.is_unsynced());
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(9));
        // The write of the newest slot was torn: the one before it counts.
        let path = dir.path().join(FILE);
        let mut bytes = std::fs::read(&path).unwrap();
        let torn = (synced.writes % SLOTS * SLOT_BYTES) as usize;
        bytes[torn + 20] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(4));
        assert_eq!(SyncedEnd::open(dir.path(), 6).unwrap().end, 6);
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), closed(6));
        std::fs::write(&path, "short").unwrap();
        assert_eq!(SyncedEnd::read(dir.path()).unwrap(), None);
    }
}

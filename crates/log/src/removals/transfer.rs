//! Reads and writes the segments of a removal that moves to another broker. Blocks on disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::{LogKey, Removal, Removals, UNFINISHED};
use crate::{names, private};

fn segments_in(folder: &Path) -> io::Result<Vec<(i64, PathBuf)>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if let Some((base, names::LOG)) = name.to_str().and_then(names::parse_segment_file) {
            segments.push((base, entry.path()));
        }
    }
    segments.sort();
    Ok(segments)
}

impl Removals {
    /// The base offset and the file of each segment of a removal.
    pub fn segments(&self, key: &LogKey, removal: &Removal) -> io::Result<Vec<(i64, PathBuf)>> {
        segments_in(&self.path(key, removal))
    }

    fn staging(&self, key: &LogKey, removal: &Removal) -> io::Result<PathBuf> {
        let folder = self.path(key, removal).with_added_extension(UNFINISHED);
        let _changing = self.changing.lock();
        private::create_dir_all(&folder)?;
        Ok(folder)
    }

    /// Writes a part of a segment. The parts must arrive in order.
    pub fn receive(
        &self,
        key: &LogKey,
        removal: &Removal,
        base_offset: i64,
        position: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        let path = names::segment_file(&self.staging(key, removal)?, base_offset, names::LOG);
        let file = private::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        if position > file.metadata()?.len() || position + bytes.len() as u64 > removal.bytes {
            return Err(io::Error::other("the part does not continue the segment"));
        }
        file.write_all_at(bytes, position)?;
        file.sync_data()
    }

    /// Adds a removal whose segments have been received. The newest removal of a log must come
    /// first, so that those that have arrived can always be undone.
    pub fn accept(&self, key: &LogKey, removal: Removal) -> io::Result<()> {
        let staging = self.staging(key, &removal)?;
        let mut bytes = 0;
        for (_, path) in segments_in(&staging)? {
            bytes += path.metadata()?.len();
        }
        if bytes != removal.bytes {
            fs::remove_dir_all(&staging)?;
            return Err(io::Error::other("the segments are incomplete"));
        }
        let done = self.path(key, &removal);
        File::open(&staging)?.sync_all()?;
        fs::rename(&staging, &done)?;
        // Of the partition, the mirror, the archive and the log directory.
        for parent in done.ancestors().skip(1).take(4) {
            File::open(parent)?.sync_all()?;
        }
        let mut all = self.edit();
        let of_log = all.entry(key.clone()).or_default();
        of_log.push(removal);
        of_log.sort_by_key(|removal| removal.time_ms);
        Ok(())
    }
}

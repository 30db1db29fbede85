//! The segment files in a partition's directory, of either broker.

use std::fs::{self, File};
use std::io::{self, BufReader, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::Result;

const READ_BYTES: usize = 256 << 10;

/// The `.log` files; none if the directory does not exist.
pub fn list(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "log"))
}

/// Their total size.
#[must_use]
pub fn bytes(dir: &Path) -> u64 {
    let sizes = list(dir).map(|path| fs::metadata(path).map_or(0, |it| it.len()));
    sizes.sum()
}

/// Reads the last `tail` bytes of each into the page cache. A virtual machine may evict pages that
/// were idle for seconds, and a measured reader would then wait for the disk.
///
/// # Errors
/// A file cannot be read.
pub fn preload(dir: &Path, tail: u64) -> Result<()> {
    for path in list(dir) {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(tail)))?;
        let mut reader = BufReader::with_capacity(READ_BYTES, file);
        io::copy(&mut reader, &mut io::sink())?;
    }
    Ok(())
}

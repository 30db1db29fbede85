//! The segment files in a partition's directory, of either broker.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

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

/// Checks that the log in the directory `copy` is a prefix of that in `source`, byte for byte.
pub(crate) fn ensure_prefix(copy: &Path, source: &Path) -> Result<()> {
    let (mut part, mut whole) = (read_log(copy)?, read_log(source)?);
    let (mut a, mut b) = (vec![0; READ_BYTES], vec![0; READ_BYTES]);
    loop {
        let n = part.read(&mut a)?;
        if n == 0 {
            return Ok(());
        }
        let is_same = whole.read_exact(&mut b[..n]).is_ok() && a[..n] == b[..n];
        ensure!(is_same, "{} differs from the source", copy.display());
    }
}

/// The segments of a log as one stream, because two brokers can roll them at different offsets.
fn read_log(dir: &Path) -> Result<Box<dyn Read>> {
    let mut paths = Vec::from_iter(list(dir));
    paths.sort();
    let mut log: Box<dyn Read> = Box::new(std::io::empty());
    for path in paths {
        let segment = File::open(&path).with_context(|| path.display().to_string())?;
        log = Box::new(log.chain(segment));
    }
    Ok(log)
}

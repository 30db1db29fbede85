//! Counts the bytes written to the block device of the temporary directory, where the brokers keep
//! their data. The count includes file system metadata and the writes of all other processes.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use anyhow::{Context, Result};
use rustix::fs::{major, minor, syncfs};

/// The unit of the kernel's block statistics, whatever the device's sector size.
const SECTOR_BYTES: u64 = 512;
const SECTORS_WRITTEN_FIELD: usize = 6;

/// Writes back all dirty pages of the file system.
///
/// # Errors
/// The sync fails.
pub fn sync() -> Result<()> {
    Ok(syncfs(File::open(std::env::temp_dir())?)?)
}

/// Syncs the file system and returns the bytes written to its device since boot.
///
/// # Errors
/// The sync fails, or the file system is not on a block device.
pub fn written_bytes() -> Result<u64> {
    sync()?;
    let device = fs::metadata(std::env::temp_dir())?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let stat = fs::read_to_string(&path).with_context(|| {
        format!("cannot read {path}: set TMPDIR to a directory on a block device")
    })?;
    parse(&stat).with_context(|| format!("{path} has no count of written sectors"))
}

fn parse(stat: &str) -> Option<u64> {
    let sectors = stat.split_whitespace().nth(SECTORS_WRITTEN_FIELD)?;
    Some(sectors.parse::<u64>().ok()? * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_sectors_are_converted_to_bytes() {
        assert_eq!(parse("  11 12 13 14   15 16 4 18 0 20 21\n"), Some(2048));
        assert_eq!(parse("11 12"), None);
    }
}

//! Keeps free memory of a virtual machine backed by its host. Linux reports free blocks of 2 MiB to
//! the host, which takes them away; using one again costs ten times as much CPU as the append that
//! needs it. Smaller free blocks are not reported and are allocated first. So this module touches
//! the memory that a phase needs and frees all but one page of each 2 MiB.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Context, Result};
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};

const BLOCK_BYTES: u64 = 2 << 20;
const PAGE_BYTES: u64 = 4 << 10;

/// Prepares `bytes` of free memory, at most half of what is available. It stays prepared while the
/// returned file is open.
///
/// # Errors
/// The memory cannot be allocated.
pub fn warm(bytes: u64) -> Result<File> {
    let blocks = bytes.min(available_bytes()? / 2) / BLOCK_BYTES;
    let mut file = File::from(memfd_create("tarn-bench", MemfdFlags::CLOEXEC)?);
    let zeros = vec![0; BLOCK_BYTES as usize];
    for _ in 0..blocks {
        file.write_all(&zeros)?;
    }
    let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    for block in 0..blocks {
        let from = block * BLOCK_BYTES + PAGE_BYTES;
        fallocate(&file, hole, from, BLOCK_BYTES - PAGE_BYTES)?;
    }
    Ok(file)
}

fn available_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/meminfo")?;
    let kib = text
        .lines()
        .find_map(|line| line.strip_prefix("MemAvailable:"))
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok())
        .context("/proc/meminfo has no MemAvailable")?;
    Ok(kib * 1024)
}

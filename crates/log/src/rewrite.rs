//! Writes bytes again that an earlier process may have failed to sync.
//!
//! After a failed writeback, Linux keeps the content of the pages and marks them clean. Reads then
//! return bytes that are not on the disk, and the next sync succeeds without writing them. The page
//! cache outlives the process, so this applies after a restart too.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Writes start on a page boundary, so that no block has to be read from the disk first.
const PAGE: u64 = 4096;
/// The largest unit of the page cache, which cannot be evicted in part.
const CHUNK: u64 = 2 << 20;

/// Makes the next sync of `file` write `range`. The bytes before the range must be on the disk.
pub(crate) fn rewrite(file: &File, path: &Path, range: Range<u64>) -> io::Result<()> {
    let end = file
        .metadata()?
        .len()
        .min(range.end.next_multiple_of(CHUNK));
    if range.start >= end {
        return Ok(());
    }
    // This collects an error that no process has seen yet, and makes the pages evictable.
    if let Err(error) = file.sync_data() {
        tracing::warn!(
            path = %path.display(), %error,
            "data from before the restart did not reach the disk; writing it again"
        );
    }
    let mut bytes = Vec::new();
    let mut position = range.start - range.start % PAGE;
    while position < end {
        let chunk_start = position - position % CHUNK;
        let chunk = chunk_start..chunk_start + CHUNK;
        bytes.resize((chunk.end.min(end) - position) as usize, 0);
        file.read_exact_at(&mut bytes, position)?;
        // A cached page also remembers its blocks, whose allocation may have failed with the write.
        tarn_os::system().evict_range(file, chunk.clone())?;
        file.write_all_at(&bytes, position)?;
        position = chunk.end;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_and_the_length_stay() {
        let content = Vec::from_iter((0..CHUNK + 5_000).map(|n| (n % 251) as u8));
        let len = content.len() as u64;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &content).unwrap();
        for range in [0..1, 5_000..len, CHUNK - 1..2 * len, len..len + 1] {
            rewrite(file.as_file(), file.path(), range).unwrap();
            assert!(std::fs::read(&file).unwrap() == content);
        }
    }
}

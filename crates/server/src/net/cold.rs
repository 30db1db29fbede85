//! Ranges of files that are not in the page cache: found out without waiting, loaded or read on
//! blocking threads, so that a reader of old data never holds up the connections of an async
//! worker; small ones are copied out when they are there. Not here: sending.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_os::{CachedRead, system};
use tarn_wire::FileRange;
use tokio::sync::Semaphore;

/// Ranges of one device loaded at the same time; more readers of cold data wait for each other, as
/// they would at the disk.
const LOADS_MAX: usize = 16;
/// How far behind a cold range the disk is asked to read on.
const READ_ON_BYTES: u64 = 4 << 20;

/// Loads under way, by device: a disk that does not answer holds up the readers of no other.
static LOADS: Mutex<BTreeMap<u64, Arc<Semaphore>>> = Mutex::new(BTreeMap::new());

fn loads_of(file: &File) -> io::Result<Arc<Semaphore>> {
    let device = file.metadata()?.dev();
    let mut all = LOADS.lock();
    Ok(all
        .entry(device)
        .or_insert_with(|| Arc::new(Semaphore::new(LOADS_MAX)))
        .clone())
}

/// Returns once the range is in memory, judged by its first and last byte. Costs
/// two short calls when it is.
pub(super) async fn warm(file: &Arc<File>, range: Range<u64>) -> io::Result<()> {
    if range.is_empty() || (is_warm(file, range.start) && is_warm(file, range.end - 1)) {
        return Ok(());
    }
    let loads = loads_of(file)?;
    let _permit = loads.acquire().await.map_err(io::Error::other)?;
    let file = file.clone();
    let load = tokio::task::spawn_blocking(move || load(&file, range));
    load.await.map_err(io::Error::other)?
}

/// Shows the bytes of a range, which the caller bounds, to `user` when all of them are in memory.
/// They stand in a buffer of the thread, which is neither allocated nor cleared for each range.
pub(super) fn lend_if_warm<T>(range: &FileRange, user: impl FnOnce(&[u8]) -> T) -> Option<T> {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }
    let len = usize::try_from(range.len).ok()?;
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(len.max(buffer.len()), 0);
        let read = system().read_cached(&range.file, &mut buffer[..len], range.offset);
        (read == CachedRead::Read(len)).then(|| user(&buffer[..len]))
    })
}

/// The bytes of a range, which the caller bounds, read on a blocking thread.
pub(crate) async fn copy(range: FileRange) -> io::Result<Bytes> {
    let loads = loads_of(&range.file)?;
    let _permit = loads.acquire().await.map_err(io::Error::other)?;
    let read = tokio::task::spawn_blocking(move || {
        let mut bytes = vec![0; usize::try_from(range.len).map_err(io::Error::other)?];
        match range.file.read_exact_at(&mut bytes, range.offset) {
            Ok(()) => Ok(Bytes::from(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(shortened()),
            Err(error) => Err(error),
        }
    });
    read.await.map_err(io::Error::other)?
}

/// The file is shorter than a range of it: it was cut meanwhile. The length of the answer is
/// promised already, so only closing is left.
pub(super) fn shortened() -> io::Error {
    io::Error::new(
        io::ErrorKind::UnexpectedEof,
        "the segment was truncated while it was being sent",
    )
}

/// Whether a byte can be read without waiting for a disk. A file system that cannot say counts as
/// warm.
fn is_warm(file: &File, at: u64) -> bool {
    system().read_cached(file, &mut [0], at) != CachedRead::NotCached
}

fn load(file: &File, range: Range<u64>) -> io::Result<()> {
    system().read_ahead(file, range.start..range.end + READ_ON_BYTES)?;
    // The disk reads in order: when the last byte is here, so is the rest.
    let mut byte = [0];
    match file.read_at(&mut byte, range.end - 1) {
        Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[tokio::test]
    async fn a_range_that_left_the_page_cache_is_loaded_again() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![7; 3 << 20]).unwrap();
        file.sync_all().unwrap();
        system().evict(&file).unwrap();
        let file = Arc::new(file);
        warm(&file, 0..3 << 20).await.unwrap();
        assert!(is_warm(&file, 0) && is_warm(&file, (3 << 20) - 1));
        warm(&file, 5..5).await.unwrap();
    }
}

//! The system calls that only Linux has, and what Tarn does without them. Other crates use only
//! calls that every Unix has.
//!
//! `TARN_PORTABLE_IO=true` selects the fallbacks on Linux too, so that they can be tested there.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::LazyLock;

/// What a read that may not wait for the disk has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CachedRead {
    /// This many bytes were read from the page cache.
    Read(usize),
    /// The first byte is not in the page cache.
    NotCached,
    /// The system or the file system cannot tell.
    Unknown,
}

/// The calls. Each default is the fallback.
pub trait System: Sync {
    /// The open flag for writes that bypass the page cache.
    fn direct_flag(&self) -> i32 {
        0
    }

    /// The open flag for reads that do not update the access time.
    fn no_atime_flag(&self) -> i32 {
        0
    }

    /// Whether [`System::sync_file_system`] works for `file` and reports every failure. Otherwise
    /// the caller syncs each file.
    fn can_sync_file_system(&self, _file: &File) -> bool {
        false
    }

    /// Syncs everything on the file system of `file`.
    fn sync_file_system(&self, _file: &File) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reserves blocks without changing the length of the file. An optimization that may fail.
    fn reserve(&self, _file: &File, _range: Range<u64>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Extends the file to `len` bytes that take up disk space.
    fn allocate(&self, file: &File, len: u64) -> io::Result<()> {
        portable::append_zeros(file, len)
    }

    /// Reads from the page cache only.
    fn read_cached(&self, _file: &File, _into: &mut [u8], _offset: u64) -> CachedRead {
        CachedRead::Unknown
    }

    /// Starts loading a range into the page cache.
    fn read_ahead(&self, _file: &File, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// Drops the clean pages of a file from the page cache.
    fn evict(&self, file: &File) -> io::Result<()> {
        self.evict_range(file, 0..i64::MAX as u64)
    }

    /// Drops the clean pages that lie entirely in a range from the page cache.
    fn evict_range(&self, _file: &File, _range: Range<u64>) -> io::Result<()> {
        Ok(())
    }

    /// Whether [`System::send_file`] works. Otherwise the caller reads and writes the bytes.
    fn can_send_files(&self) -> bool {
        false
    }

    /// Sends up to `len` bytes from `offset` on without copying them, and advances `offset`.
    fn send_file(
        &self,
        _socket: BorrowedFd<'_>,
        _file: &File,
        _offset: &mut u64,
        _len: usize,
    ) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Sends bytes that the kernel may combine with those of the next call.
    fn send_more(&self, socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::io::write(socket, bytes)?)
    }

    /// Raises the nice value of the calling thread to `niceness`. The fallback does nothing,
    /// because other systems would apply it to the whole process.
    fn lower_thread_priority(&self, _niceness: i32) -> io::Result<()> {
        Ok(())
    }
}

/// The calls of this system.
pub fn system() -> &'static dyn System {
    static SYSTEM: LazyLock<&'static dyn System> = LazyLock::new(|| {
        #[cfg(target_os = "linux")]
        if std::env::var_os("TARN_PORTABLE_IO").is_none_or(|it| it != "true") {
            return &linux::Linux;
        }
        &portable::Portable
    });
    *SYSTEM
}

/// Swaps two directories atomically. Only Linux and macOS can, and two renames would not be safe
/// in a crash, so elsewhere this fails and changes nothing.
pub fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    std::cfg_select! {
        any(target_os = "linux", target_os = "macos") => {
            use rustix::fs::{CWD, RenameFlags, renameat_with};
            Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
        }
        _ => {
            let _ = (one, other);
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::fs::{FileExt, MetadataExt};
    use std::os::unix::net::UnixStream;

    use super::*;

    fn both() -> [&'static dyn System; 2] {
        [system(), &portable::Portable]
    }

    #[test]
    fn the_variable_selects_the_fallbacks() {
        let is_portable = std::env::var("TARN_PORTABLE_IO").is_ok_and(|it| it == "true");
        let is_native = cfg!(target_os = "linux") && !is_portable;
        assert_eq!(system().can_send_files(), is_native);
    }

    #[test]
    fn allocation_takes_up_space_and_keeps_the_content() {
        for system in both() {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(b"kept").unwrap();
            for len in [200_001, 100] {
                system.allocate(&file, len).unwrap();
                let found = file.metadata().unwrap();
                assert_eq!(found.len(), 200_001);
                assert!(found.blocks() * 512 >= 200_001);
            }
            let mut head = [1; 6];
            file.read_exact_at(&mut head, 0).unwrap();
            assert_eq!(&head, b"kept\0\0");
        }
    }

    #[test]
    fn a_file_is_sent_only_where_the_system_says_so() {
        for system in both() {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(b"..body").unwrap();
            let (socket, mut peer) = UnixStream::pair().unwrap();
            assert_eq!(system.send_more(socket.as_fd(), b"head ").unwrap(), 5);
            let mut offset = 2;
            let sent = system.send_file(socket.as_fd(), &file, &mut offset, 9);
            drop(socket);
            let mut received = String::new();
            peer.read_to_string(&mut received).unwrap();
            let expected = match system.can_send_files() {
                true => (Some(4), 6, "head body"),
                false => (None, 2, "head "),
            };
            assert_eq!((sent.ok(), offset, received.as_str()), expected);
        }
    }
}

//! The calls of Linux.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use rustix::fs::{self, Advice, FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::net::{SendFlags, send};
use rustix::process::{getpriority_process, setpriority_process};

use crate::{CachedRead, System};

/// The magic numbers of ext4, XFS and Btrfs. On other file systems syncfs can succeed without
/// having written anything: OpenZFS did so on a suspended pool, and FUSE does not pass the call on.
const SYNCFS_FILE_SYSTEMS: [u32; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

pub(crate) struct Linux;

impl System for Linux {
    fn direct_flag(&self) -> i32 {
        OFlags::DIRECT.bits() as i32
    }

    fn no_atime_flag(&self) -> i32 {
        OFlags::NOATIME.bits() as i32
    }

    fn can_sync_file_system(&self, file: &File) -> bool {
        syncfs_reports_errors(&rustix::system::uname().release().to_string_lossy())
            && fs::fstatfs(file)
                .is_ok_and(|stat| SYNCFS_FILE_SYSTEMS.contains(&(stat.f_type as u32)))
    }

    fn sync_file_system(&self, file: &File) -> io::Result<()> {
        Ok(fs::syncfs(file)?)
    }

    fn reserve(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        let (flags, len) = (FallocateFlags::KEEP_SIZE, len(&range));
        Ok(fs::fallocate(file, flags, range.start, len)?)
    }

    fn allocate(&self, file: &File, len: u64) -> io::Result<()> {
        Ok(fs::fallocate(file, FallocateFlags::empty(), 0, len)?)
    }

    fn read_cached(&self, file: &File, into: &mut [u8], offset: u64) -> CachedRead {
        let into = &mut [IoSliceMut::new(into)];
        match preadv2(file, into, offset, ReadWriteFlags::NOWAIT) {
            Ok(count) => CachedRead::Read(count),
            Err(Errno::AGAIN) => CachedRead::NotCached,
            Err(_) => CachedRead::Unknown,
        }
    }

    fn read_ahead(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        let len = NonZeroU64::new(len(&range));
        Ok(fs::fadvise(file, range.start, len, Advice::WillNeed)?)
    }

    fn evict_range(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        let len = NonZeroU64::new(len(&range));
        Ok(fs::fadvise(file, range.start, len, Advice::DontNeed)?)
    }

    fn can_send_files(&self) -> bool {
        true
    }

    fn send_file(
        &self,
        socket: BorrowedFd<'_>,
        file: &File,
        offset: &mut u64,
        len: usize,
    ) -> io::Result<usize> {
        Ok(fs::sendfile(socket, file, Some(offset), len)?)
    }

    fn send_more(&self, socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
        Ok(send(socket, bytes, SendFlags::MORE | SendFlags::NOSIGNAL)?)
    }

    fn lower_thread_priority(&self, niceness: i32) -> io::Result<()> {
        // Without a process id, these calls apply to the calling thread.
        let niceness = niceness.max(getpriority_process(None)?);
        Ok(setpriority_process(None, niceness)?)
    }
}

fn len(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

/// Whether syncfs reports every failure on this kernel release. Linux reports writeback errors
/// from 5.8, but drops errors of the file system's own sync step before 5.17.
fn syncfs_reports_errors(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    let mut next = || numbers.next().and_then(|n| n.parse::<u32>().ok());
    matches!((next(), next()), (Some(major), Some(minor)) if (major, minor) >= (5, 17))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncfs_is_not_used_on_other_file_systems() {
        assert!(!Linux.can_sync_file_system(&File::open("/proc").unwrap()));
    }

    #[test]
    fn syncfs_is_used_only_on_kernels_that_report_all_its_errors() {
        let releases = [
            "4.18.0-553.el8",
            "5.10.0",
            "5.16.20",
            "",
            "5.17.0",
            "6.1.0-18-amd64",
        ];
        let trusted = releases.map(syncfs_reports_errors);
        assert_eq!(trusted, [false, false, false, false, true, true]);
    }
}

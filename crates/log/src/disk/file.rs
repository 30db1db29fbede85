//! One file of a log: opened when it is needed, closed when the process has too many open. Every
//! write and sync of segment files goes through here. Not here: which files are closed
//! (`open_files`), what a failure means for the directory (`state`).

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use crate::disk::open_files::{Idle, Purpose, Touched};
use crate::disk::stall;
use crate::disk::state::LogDirState;
use crate::error::LogError;
use crate::file_io::{copy_synced, read_full};
use crate::rewrite::rewrite;
use crate::types::TailBytes;
use crate::write_buffer::{Buffered, WriteBuffer};

/// Unit in which the system counts the blocks of a file, whatever the file system's is.
const STAT_BLOCK_BYTES: u64 = 512;

/// A file that is opened when it is needed and closed when too many are open. The path is fixed.
#[derive(Debug)]
pub(crate) struct FileHandle {
    path: PathBuf,
    state: Arc<LogDirState>,
    open: Mutex<Option<Arc<File>>>,
    touched: Touched,
    /// Has bytes that no sync has covered. Set before a write and again after it: whoever clears it
    /// in between may not have covered that write.
    dirty: AtomicBool,
    /// Another file takes this name: it is not opened any more.
    retired: AtomicBool,
    /// Reads see these bytes, but a sync does not cover them. The upgradable lock is held during
    /// I/O, and the exclusive one is not.
    buffer: RwLock<WriteBuffer>,
}

impl FileHandle {
    pub(crate) fn new(path: PathBuf, state: &Arc<LogDirState>) -> Arc<FileHandle> {
        Arc::new(FileHandle {
            path,
            state: Arc::clone(state),
            open: Mutex::new(None),
            touched: Touched::default(),
            dirty: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            buffer: RwLock::default(),
        })
    }
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
    pub(crate) fn state(&self) -> &Arc<LogDirState> {
        &self.state
    }
    /// The open file, for reading; opens it when needed, never creates it.
    pub(crate) fn get(self: &Arc<Self>) -> io::Result<Arc<File>> {
        self.get_with(Purpose::Read, false)
    }
    /// The open file, for a change that must not be stopped half-way by a shortage.
    pub(crate) fn get_to_change(self: &Arc<Self>) -> Result<Arc<File>, LogError> {
        let file = self.get_with(Purpose::Write, false);
        file.map_err(|e| self.read_failed(e))
    }
    fn get_with(self: &Arc<Self>, purpose: Purpose, create: bool) -> io::Result<Arc<File>> {
        self.touched.set();
        if let Some(f) = self.open.lock().as_ref() {
            return Ok(Arc::clone(f));
        }
        // Not under the lock: making space closes others, which somebody may be opening meanwhile.
        self.state.open_files.count_open(purpose)?;
        let file = {
            let mut open = self.open.lock();
            if let Some(f) = open.as_ref() {
                self.state.open_files.uncount();
                return Ok(Arc::clone(f));
            }
            if self.retired.load(Ordering::Relaxed) {
                self.state.open_files.uncount();
                return Err(io::ErrorKind::NotFound.into());
            }
            let opened = self.state.injected_open_fault();
            match opened.and_then(|()| open_without_atime(&self.path, create)) {
                Ok(f) => Arc::clone(open.insert(Arc::new(f))),
                Err(e) => {
                    self.state.open_files.uncount();
                    return Err(e);
                }
            }
        };
        self.state.open_files.remember(self);
        Ok(file)
    }
    /// Closes the descriptor; readers that hold the `Arc<File>` are not disturbed.
    pub(crate) fn close(&self) {
        if self.open.lock().take().is_some() {
            self.state.open_files.uncount();
        }
    }
    /// Takes a file that has this handle's content but not its name yet. It stays open until
    /// [`Self::close`].
    pub(crate) fn hold_open(&self, file: File) -> io::Result<()> {
        self.state.open_files.count_open(Purpose::Write)?;
        *self.open.lock() = Some(Arc::new(file));
        Ok(())
    }
    /// Another file is about to take its name: whoever has it open keeps it, everybody else finds
    /// nothing. Gives the open file, so that its blocks are not freed right here.
    pub(crate) fn retire(&self) -> Option<Arc<File>> {
        let mut open = self.open.lock();
        self.retired.store(true, Ordering::Relaxed);
        let file = open.take();
        if file.is_some() {
            self.state.open_files.uncount();
        }
        file
    }
    /// Forbids or allows opening the file. A descriptor that is open stays in use.
    pub(crate) fn set_retired(&self, retired: bool) {
        let _no_open = self.open.lock();
        self.retired.store(retired, Ordering::Relaxed);
    }
    /// Whether it is open, or being opened or closed.
    pub(crate) fn may_be_open(&self) -> bool {
        self.open.try_lock().is_none_or(|open| open.is_some())
    }
    /// Closes it when nobody uses it and every byte is synced; also when it was used `lately`, if
    /// that is said.
    pub(crate) fn close_if_idle(&self, lately: bool) -> Idle {
        let Some(mut open) = self.open.try_lock() else {
            return Idle::Used;
        };
        let Some(file) = open.as_ref() else {
            return Idle::Closed;
        };
        if (self.touched.take() && !lately) || Arc::strong_count(file) > 1 {
            return Idle::Used;
        }
        // What an offline directory has not synced it never will.
        if self.dirty.load(Ordering::Acquire) && self.state.check_online().is_ok() {
            return Idle::Unsynced;
        }
        *open = None;
        self.state.open_files.uncount();
        Idle::Closed
    }
    pub(crate) fn create(self: &Arc<Self>) -> Result<(), LogError> {
        self.state.check_online()?;
        let _busy = stall::enter(&self.state);
        let made = self.state.with_room(|| {
            self.state
                .injected_write_fault(0)
                .and_then(|()| self.get_with(Purpose::Write, true))
        });
        made.map(|_| ())
            .map_err(|e| self.state.write_failed("create", &self.path, &e))
    }
    /// Writes all of `bytes` at `position`, creating the file when needed. On error the bytes there
    /// are undefined.
    pub(crate) fn write_at(self: &Arc<Self>, bytes: &[u8], position: u64) -> Result<(), LogError> {
        self.write_buffer()?;
        self.checked_write(|| self.try_write(bytes, position))
    }
    fn checked_write(&self, write: impl Fn() -> io::Result<()>) -> Result<(), LogError> {
        self.state.check_online()?;
        let _busy = stall::enter(&self.state);
        let done = self.state.with_room(write);
        done.map_err(|e| self.state.write_failed("write", &self.path, &e))?;
        // A write that came back after its directory was given up did not happen for anybody.
        self.state.check_online()
    }
    fn try_write(self: &Arc<Self>, bytes: &[u8], position: u64) -> io::Result<()> {
        self.dirty.store(true, Ordering::Release);
        #[cfg(test)]
        self.note_synced(|synced| synced.min(position));
        self.state.injected_write_fault(bytes.len())?;
        let file = self.get_with(Purpose::Write, true)?;
        let done = file.write_all_at(bytes, position);
        self.dirty.store(true, Ordering::Release);
        done
    }
    /// Makes the next sync write `range` again, see [`rewrite`].
    pub(crate) fn rewrite(self: &Arc<Self>, range: Range<u64>) -> Result<(), LogError> {
        let file = self.get_to_change()?;
        let done = rewrite(&file, &self.path, range);
        self.mark_unsynced();
        // Not final: a read may have failed, and the log is not opened after any error.
        done.map_err(|e| LogError::recovering("cannot rewrite", &self.path, e))
    }
    /// As [`Self::write_at`] for whole batches at the end of the file, which may stay in memory.
    pub(crate) fn append_buffered(
        self: &Arc<Self>,
        bytes: &[u8],
        position: u64,
    ) -> Result<(), LogError> {
        let _busy = stall::enter(&self.state);
        let mut buffer = self.buffer.upgradable_read();
        if !buffer.has_room(position, bytes.len()) {
            RwLockUpgradableReadGuard::unlocked(&mut buffer, || self.write_buffer())?;
        }
        let (all, owner) = (&self.state.write_buffers, || Arc::downgrade(self) as _);
        if RwLockUpgradableReadGuard::upgrade(buffer).push(bytes, position, all, owner) {
            return Ok(());
        }
        self.write_at(bytes, position)
    }
    /// Writes the buffered bytes to the file. On error they stay buffered.
    pub(crate) fn write_buffer(self: &Arc<Self>) -> Result<(), LogError> {
        if self.buffer.read().content().is_none() {
            return Ok(());
        }
        // The lock is free between attempts, when a full disk makes logs truncate their files.
        self.checked_write(|| {
            let buffer = self.buffer.upgradable_read();
            if let Some((position, bytes)) = buffer.content() {
                self.try_write(bytes, position)?;
                RwLockUpgradableReadGuard::upgrade(buffer).truncate(0);
            }
            Ok(())
        })
    }
    /// Drops the buffered bytes, because the file goes away.
    pub(crate) fn discard_buffer(&self) {
        let _busy = stall::enter(&self.state);
        let mut buffer = self.buffer.write();
        if buffer.content().is_some() {
            // A reader must find no file, rather than one that looks truncated.
            self.retire();
        }
        buffer.free(&self.state.write_buffers);
    }
    /// Where the buffered bytes start, if `range` includes some. Readers of the file itself must
    /// not go past it.
    pub(crate) fn buffered_from(&self, range: &Range<u64>) -> Option<u64> {
        let start = self.buffer.read().content()?.0;
        (start < range.end).then_some(start)
    }
    /// Returns `range` without a disk call, if the buffer or the open file has all of it.
    pub(crate) fn at_hand(&self, range: Range<u64>) -> Option<TailBytes> {
        // Not `read`: whoever discards a buffer may wait for the disk with the exclusive lock.
        let buffer = self.buffer.try_read()?;
        if let Some((start, bytes)) = buffer.content()
            && start < range.end
        {
            let from = range.start.checked_sub(start)? as usize;
            let bytes = bytes.get(from..(range.end - start) as usize)?;
            return Some(TailBytes::Copied(Bytes::copy_from_slice(bytes)));
        }
        let file = self.open.try_lock()?.clone()?;
        self.touched.set();
        Some(TailBytes::Written(file, range))
    }
    /// Reserves blocks for `range` without changing the length. Nobody depends on it, so its errors
    /// are harmless.
    pub(crate) fn reserve(self: &Arc<Self>, range: Range<u64>) -> io::Result<()> {
        let _busy = stall::enter(&self.state);
        let len = range.end.saturating_sub(range.start);
        self.state.injected_reserve_fault(len)?;
        let file = self.get_with(Purpose::Write, false)?;
        tarn_os::system().reserve(&file, range)
    }
    /// Replaces a file that has other hard links by a copy, so that it can be changed alone.
    pub(crate) fn unshare(&self) -> Result<(), LogError> {
        let found = std::fs::metadata(&self.path).map_err(|e| self.read_failed(e))?;
        let Some(dir) = self.path.parent().filter(|_| found.nlink() > 1) else {
            return Ok(());
        };
        // The next opening of the log removes what a crash leaves under this name.
        let copy = self.path.with_extension("unshared.tmp");
        let replace = || {
            File::open(&self.path)
                .and_then(|shared| copy_synced(&shared, &copy, u64::MAX))
                .and_then(|_| std::fs::rename(&copy, &self.path))
                .inspect_err(|_| drop(std::fs::remove_file(&copy)))
        };
        let replaced = self.state.with_room(replace);
        replaced.map_err(|e| self.state.write_failed("copy", &self.path, &e))?;
        self.close();
        self.state.sync_dir(dir)
    }
    /// Cuts the file; a failure leaves unknown bytes and is final.
    pub(crate) fn set_len(self: &Arc<Self>, len: u64) -> Result<(), LogError> {
        self.state.check_online()?;
        let _busy = stall::enter(&self.state);
        self.dirty.store(true, Ordering::Release);
        let buffer = self.buffer.upgradable_read();
        let file_len = buffer.content().map_or(len, |(start, _)| start.min(len));
        let done = self
            .get_with(Purpose::Write, true)
            .and_then(|f| f.set_len(file_len));
        RwLockUpgradableReadGuard::upgrade(buffer).truncate(len);
        self.dirty.store(true, Ordering::Release);
        done.map_err(|e| self.state.fatal("truncate", &self.path, &e))
    }
    /// fdatasync. A failure is final: the kernel may have dropped the pages. Without a descriptor
    /// for it the file stays as it is.
    pub(crate) fn sync(self: &Arc<Self>) -> Result<(), LogError> {
        self.state.check_online()?;
        let file = match self.get_with(Purpose::Write, false) {
            // Removed by retention meanwhile; whether that is in order is for the caller to know.
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(self.read_failed(e)),
            other => other.map_err(|e| self.state.fatal("open", &self.path, &e))?,
        };
        let _busy = stall::enter_sync(&self.state);
        self.dirty.store(false, Ordering::Release);
        #[cfg(test)]
        self.note_synced(|_| u64::MAX);
        let done = self
            .state
            .injected_sync_fault()
            .and_then(|()| self.state.timed_sync(|| file.sync_data()));
        done.map_err(|e| self.state.broken("fdatasync", &self.path, &e))
    }
    #[cfg(test)]
    fn note_synced(&self, change: impl FnOnce(u64) -> u64) {
        let mut all = self.state.faults.synced_bytes.lock();
        let synced = all.entry(self.path.clone()).or_insert(u64::MAX);
        *synced = change(*synced);
    }
    /// Notes that the file has unsynced bytes, also from before it was opened here.
    pub(crate) fn mark_unsynced(&self) {
        self.dirty.store(true, Ordering::Release);
    }
    /// Instead of [`Self::sync`], when a sync of the whole file system covers it.
    pub(crate) fn synced_with_others(&self) {
        #[cfg(test)]
        self.note_synced(|_| u64::MAX);
        self.dirty.store(false, Ordering::Release);
    }
    /// [`Self::sync`], when there is anything to sync.
    pub(crate) fn sync_if_dirty(self: &Arc<Self>) -> Result<(), LogError> {
        if self.dirty.load(Ordering::Acquire) {
            return self.sync();
        }
        // Perhaps it is clean only because it is being synced to be closed.
        drop(self.state.closing.lock());
        self.state.check_online()
    }
    /// Removes the file; already gone is fine.
    pub(crate) fn remove(&self) -> Result<(), LogError> {
        self.discard_buffer();
        self.close();
        let _busy = stall::enter(&self.state);
        match std::fs::remove_file(&self.path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                Err(self.state.fatal("remove", &self.path, &e))
            }
            _ => Ok(()),
        }
    }
    /// Length on disk, `None` when the file does not exist.
    pub(crate) fn len_on_disk(&self) -> Result<Option<u64>, LogError> {
        match std::fs::metadata(&self.path) {
            Ok(m) => Ok(Some(m.len())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(self.read_failed(e)),
        }
    }
    /// Bytes of disk the file takes, `None` when it does not exist.
    pub(crate) fn bytes_allocated(&self) -> Result<Option<u64>, LogError> {
        match std::fs::metadata(&self.path) {
            Ok(m) => Ok(Some(m.blocks() * STAT_BLOCK_BYTES)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(self.read_failed(e)),
        }
    }
    pub(crate) fn read_failed(&self, e: io::Error) -> LogError {
        LogError::reading("cannot read", &self.path, e)
    }
    /// Reads up to `buf.len()` bytes at `position`; fewer only at the end of the file.
    pub(crate) fn read_at(
        self: &Arc<Self>,
        buf: &mut [u8],
        position: u64,
    ) -> Result<usize, LogError> {
        let _busy = stall::enter(&self.state);
        let (in_file, in_memory) = self.buffer.read().read_at(buf, position);
        if in_file == 0 {
            return Ok(in_memory);
        }
        let file = self.get().map_err(|e| self.read_failed(e))?;
        let read = read_full(&file, &mut buf[..in_file], position);
        let read = read.map_err(|e| self.read_failed(e))?;
        Ok(if read == in_file {
            read + in_memory
        } else {
            read
        })
    }
}

impl Buffered for FileHandle {
    fn write_or_unlist(self: Arc<Self>) -> bool {
        let mut buffer = self.buffer.write();
        if buffer.take_activity() {
            return true;
        }
        if buffer.content().is_none() {
            buffer.unlist(&self.state.write_buffers);
            return false;
        }
        drop(buffer);
        // The next call retries, and a flush reports the error.
        let _ = self.write_buffer();
        true
    }
}

impl Drop for FileHandle {
    fn drop(&mut self) {
        self.buffer.get_mut().free(&self.state.write_buffers);
        self.close();
    }
}

/// Without this, every read after an append updates the inode. Only a file's owner may ask for it.
fn open_without_atime(path: &Path, create: bool) -> io::Result<File> {
    let mut options = crate::private::options();
    options
        .read(true)
        .write(true)
        .truncate(false)
        .create(create);
    let no_atime = tarn_os::system().no_atime_flag();
    match options.custom_flags(no_atime).open(path) {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => options.custom_flags(0).open(path),
        opened => opened,
    }
}

//! Reads and copies of open files.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::private;

/// Reads until `buf` is full or the file ends.
pub(crate) fn read_full(file: &File, buf: &mut [u8], position: u64) -> io::Result<usize> {
    let mut n = 0;
    while n < buf.len() {
        match file.read_at(&mut buf[n..], position + n as u64) {
            Ok(0) => break,
            Ok(k) => n += k,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(n)
}

/// Copies the first bytes of a file that was just opened.
pub(crate) fn copy_synced(from: &File, to: &Path, bytes_max: u64) -> io::Result<u64> {
    let mut copy = private::options().write(true).create_new(true).open(to)?;
    let bytes = io::copy(&mut from.take(bytes_max), &mut copy)?;
    copy.sync_data()?;
    Ok(bytes)
}

//! A system with only the fallbacks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::System;

pub(crate) struct Portable;

impl System for Portable {}

pub(crate) fn append_zeros(file: &File, len: u64) -> io::Result<()> {
    const STEP: usize = 64 << 10;
    let zeros = vec![0; STEP];
    for offset in (file.metadata()?.len()..len).step_by(STEP) {
        let count = (len - offset).min(STEP as u64) as usize;
        file.write_all_at(&zeros[..count], offset)?;
    }
    Ok(())
}

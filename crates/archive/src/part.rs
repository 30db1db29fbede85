//! A checked part of an object, in a file without a name. A fetch sends it like a segment.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use tarn_log::{LogError, Slice};
use tarn_records::{BatchHeader, HEADER_BYTES, batches};

use crate::error::ArchiveError;
use crate::manifest::EarlyAbort;
use crate::outline::Outline;

const INDEX_INTERVAL_BYTES: usize = 4 << 10;

/// Whole batches of one object.
pub(crate) struct Part {
    file: Arc<File>,
    pub bytes: u64,
    /// The base offset and the position of some batches, including the first.
    index: Vec<(i64, u32)>,
    /// Includes the aborted transactions that overlap the part, and begin and end in its object.
    pub aborts: Vec<EarlyAbort>,
    /// What follows in the object.
    pub rest: Arc<Outline>,
}

impl Part {
    /// Stores at most about `bytes_max` of the `bytes` that `outline` covers. Blocks on disk.
    pub(crate) fn store(
        directory: &Path,
        outline: Outline,
        bytes: &[u8],
        bytes_max: usize,
    ) -> Result<Part, ArchiveError> {
        let rest = outline.after(bytes.len().min(bytes_max));
        let bytes = &bytes[..rest.start.position - outline.start.position];
        let mut index = Vec::new();
        let mut next_indexed = 0;
        for batch in batches(bytes) {
            let batch = batch.map_err(LogError::from)?;
            if batch.position >= next_indexed {
                index.push((batch.header.base_offset, batch.position as u32));
                next_indexed = batch.position + INDEX_INTERVAL_BYTES;
            }
        }
        let failed = |error| {
            let text = format!("cannot cache an object in {}: {error}", directory.display());
            ArchiveError::Request(text.into())
        };
        let mut file = tempfile::tempfile_in(directory).map_err(failed)?;
        file.write_all(bytes).map_err(failed)?;
        Ok(Part {
            file: Arc::new(file),
            bytes: bytes.len() as u64,
            index,
            aborts: outline.aborts,
            rest: Arc::new(rest),
        })
    }

    /// The first batch from the last index entry for which `is_before` holds on, that `is_wanted`.
    fn find(
        &self,
        is_before: impl Fn(&(i64, u32)) -> bool,
        is_wanted: impl Fn(u64, &BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, LogError> {
        let entry = self.index.partition_point(is_before).checked_sub(1);
        let mut position = entry.map_or(0, |at| u64::from(self.index[at].1));
        while position < self.bytes {
            let mut bytes = [0; HEADER_BYTES];
            self.file
                .read_exact_at(&mut bytes, position)
                .map_err(|error| {
                    ArchiveError::Request(format!("cannot read a cached object: {error}").into())
                })?;
            let header = BatchHeader::parse(&bytes)?;
            if is_wanted(position, &header) {
                return Ok(Some((position, header)));
            }
            position += header.size() as u64;
        }
        Ok(None)
    }

    /// The batch that contains `offset`, or the next one.
    fn locate(&self, offset: i64) -> Result<Option<(u64, BatchHeader)>, LogError> {
        self.find(
            |it| it.0 <= offset,
            |_, header| header.last_offset() >= offset,
        )
    }

    /// Whole batches that end in `offsets`, and the offset after them.
    pub(crate) fn read(
        &self,
        offsets: Range<i64>,
        bytes_max: u64,
    ) -> Result<Option<(Slice, i64)>, LogError> {
        let first = self.locate(offsets.start)?;
        let Some((position, first)) = first.filter(|it| it.1.last_offset() < offsets.end) else {
            return Ok(None);
        };
        let limit = position.saturating_add(bytes_max.max(first.size() as u64));
        let next = self.find(
            |it| it.0 < offsets.end && u64::from(it.1) <= limit,
            |at, header| header.last_offset() >= offsets.end || at + header.size() as u64 > limit,
        )?;
        let slice = Slice {
            file: Arc::clone(&self.file),
            copy: None,
            position,
            len: next.map_or(self.bytes, |it| it.0) - position,
            first_batch_base_offset: first.base_offset,
            first_batch_size: first.size() as u64,
            replaced: 0,
            remote: None,
        };
        let end = next.map_or(offsets.end, |it| it.1.base_offset.min(offsets.end));
        Ok(Some((slice, end)))
    }
}

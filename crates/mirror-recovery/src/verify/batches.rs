//! The batches of one side of a comparison, one at a time: from memory, or from files through a
//! buffer that stays in the processor's cache. Not here: which files, and any verdict.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use tarn_records::{BatchHeader, BatchView, HEADER_BYTES, RecordsError};

/// Bytes read from a file at once, unless a batch is larger.
const READ_BYTES: usize = 256 << 10;
/// The largest batch that is compared.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 20;

/// Why a side has no next batch.
#[derive(Debug)]
pub(super) enum Fault {
    /// Its bytes are no batch.
    Damaged(String),
    /// It cannot be read, which says nothing about its content.
    Unreadable(String),
}

/// One side of a comparison.
pub(super) trait Batches {
    /// The next batch, whole; its checksum is not checked.
    fn peek(&mut self) -> Result<Option<BatchView<'_>>, Fault>;
    /// Passes the batch that `peek` gave.
    fn advance(&mut self, header: &BatchHeader);
    /// When `peek` gives nothing, the log has no further batch below this offset.
    fn complete_to(&self) -> i64;
}

/// What a Fetch brought. It may end inside a batch.
pub(super) struct InMemory<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) complete_to: i64,
}

impl Batches for InMemory<'_> {
    fn peek(&mut self) -> Result<Option<BatchView<'_>>, Fault> {
        let first = tarn_records::batches(self.bytes).next();
        first.transpose().map_err(|e| Fault::Damaged(e.to_string()))
    }

    fn advance(&mut self, header: &BatchHeader) {
        self.bytes = &self.bytes[header.size()..];
    }

    fn complete_to(&self) -> i64 {
        self.complete_to
    }
}

/// Batches in a file.
pub(super) struct FileRange {
    pub(super) file: Arc<File>,
    pub(super) bytes: Range<u64>,
    /// The last file of a log that was not recovered: it may end inside a batch, or in zeros.
    pub(super) may_be_torn: bool,
}

/// Gives the next file, told the offset behind the last batch.
pub(super) type NextFile<'a> = Box<dyn FnMut(i64) -> Result<Option<FileRange>, Fault> + 'a>;

/// The batches of one file after the other. Blocks on disk.
pub(super) struct InFiles<'a> {
    next_file: NextFile<'a>,
    /// What is not in the buffer yet.
    unread: Option<FileRange>,
    buffer: &'a mut Vec<u8>,
    buffered: Range<usize>,
    /// From behind the last batch to [`Batches::complete_to`].
    pub(super) offsets: Range<i64>,
    /// The header of the batch inside of which the last file ends.
    pub(super) torn: Option<BatchHeader>,
}

impl<'a> InFiles<'a> {
    pub(super) fn new(offsets: Range<i64>, buffer: &'a mut Vec<u8>, next: NextFile<'a>) -> Self {
        InFiles {
            next_file: next,
            unread: None,
            buffer,
            buffered: 0..0,
            offsets,
            torn: None,
        }
    }

    /// Reads until the buffer holds `need` bytes; `false`: the file ends before.
    fn fill(&mut self, need: usize) -> Result<bool, Fault> {
        let have = self.buffered.len();
        if have >= need {
            return Ok(true);
        }
        let Some(unread) = &mut self.unread else {
            return Ok(false);
        };
        let left = usize::try_from(unread.bytes.end - unread.bytes.start).unwrap_or(usize::MAX);
        if left < need - have {
            return Ok(false);
        }
        if need > BATCH_BYTES_MAX {
            let text = format!("a batch of {need} bytes is too large to be compared");
            return Err(Fault::Unreadable(text));
        }
        // With the next header, so that large batches take one read each.
        let more = ((need + HEADER_BYTES).max(READ_BYTES) - have).min(left);
        self.buffer.copy_within(self.buffered.clone(), 0);
        self.buffered = 0..have;
        if self.buffer.len() < have + more {
            self.buffer.resize(have + more, 0);
        }
        let free = &mut self.buffer[have..have + more];
        let read = unread.file.read_exact_at(free, unread.bytes.start);
        read.map_err(|e| Fault::Unreadable(format!("a segment cannot be read: {e}")))?;
        unread.bytes.start += more as u64;
        self.buffered.end += more;
        Ok(true)
    }

    /// Brings the next batch into the buffer.
    fn load(&mut self) -> Result<Option<BatchHeader>, Fault> {
        while self.buffered.is_empty() && self.unread.as_ref().is_none_or(|f| f.bytes.is_empty()) {
            self.unread = (self.next_file)(self.offsets.start)?;
            if self.unread.is_none() {
                return Ok(None);
            }
        }
        let may_be_torn = self.unread.as_ref().is_some_and(|f| f.may_be_torn);
        if self.fill(HEADER_BYTES)? {
            let header = match BatchHeader::parse(&self.buffer[self.buffered.clone()]) {
                Ok(header) => header,
                // No mirror stores one, but an old Kafka does.
                Err(e @ RecordsError::OldFormat { .. }) => {
                    return Err(Fault::Unreadable(e.to_string()));
                }
                Err(_) if may_be_torn && self.skip_zeros()? => return Ok(None),
                Err(e) => return Err(Fault::Damaged(e.to_string())),
            };
            if self.fill(header.size())? {
                return Ok(Some(header));
            }
            self.torn = Some(header);
        }
        match may_be_torn {
            true => Ok(None),
            false => Err(Fault::Damaged("a segment ends inside a batch".into())),
        }
    }

    /// Whether the rest of the file is zeros, as in a preallocated segment.
    fn skip_zeros(&mut self) -> Result<bool, Fault> {
        while self.fill(1)? {
            if self.buffer[self.buffered.clone()].iter().any(|b| *b != 0) {
                return Ok(false);
            }
            self.buffered = 0..0;
        }
        Ok(true)
    }
}

impl Batches for InFiles<'_> {
    fn peek(&mut self) -> Result<Option<BatchView<'_>>, Fault> {
        let header = self.load()?;
        Ok(header.map(|header| BatchView {
            header,
            bytes: &self.buffer[self.buffered.start..][..header.size()],
            position: 0,
        }))
    }

    fn advance(&mut self, header: &BatchHeader) {
        self.buffered.start += header.size();
        self.offsets.start = self.offsets.start.max(header.next_offset());
    }

    fn complete_to(&self) -> i64 {
        self.offsets.end
    }
}

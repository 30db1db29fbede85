//! Reads a range of one partition, fetch by fetch.

use std::ops::Range;

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, Retry, label};
use tarn_records::Record;

use crate::copy::batches::Batch;
use crate::copy::records::{self, FETCH_BYTES, unreadable};

/// What to do about offsets below the log start offset, or in a gap at the end of the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deleted {
    Fail,
    Skip,
}

/// Reads with `read_committed`, and waits for open transactions.
pub(crate) struct Reader<'a> {
    brokers: &'a Brokers,
    key: &'a Key,
    unread: Range<i64>,
    /// The offsets of the range that are not deleted, as far as the fetches have shown.
    present: Range<i64>,
    deleted: Deleted,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        brokers: &'a Brokers,
        key: &'a Key,
        unread: Range<i64>,
        deleted: Deleted,
    ) -> Reader<'a> {
        Reader {
            brokers,
            key,
            present: unread.clone(),
            unread,
            deleted,
        }
    }

    /// The offset of the next fetch.
    pub(crate) fn position(&self) -> i64 {
        self.unread.start.min(self.unread.end)
    }

    /// The next batches that overlap the range; `None` at its end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Batch>>> {
        let mut retry = Retry::new(self.brokers.retry_limit);
        while !self.unread.is_empty() {
            let offset = self.unread.start;
            let mut fetched = records::read(self.brokers, self.key, offset, FETCH_BYTES).await?;
            if let Some(last) = fetched.batches.last() {
                self.unread.start = last.header.next_offset();
                fetched
                    .batches
                    .retain(|batch| batch.header.base_offset < self.unread.end);
                return Ok(Some(fetched.batches));
            }
            if let Some(gap_end) = fetched.gap_end.filter(|_| self.deleted == Deleted::Skip) {
                self.unread.start = gap_end;
                continue;
            }
            let place = format!(
                "Offset {offset} of {} on {}",
                label(self.key),
                self.brokers.name
            );
            match fetched.deleted_to {
                Some(log_start) if self.deleted == Deleted::Skip => {
                    // The batch at the log start can still have records below it.
                    self.present.start = log_start;
                    self.unread.start = log_start;
                }
                Some(_) => return Err(AdminError::Failed(format!("{place} has been deleted"))),
                None => {
                    let text = format!("{place} is not readable. Let open transactions end");
                    retry.after(AdminError::Retriable(text)).await?;
                }
            }
        }
        Ok(None)
    }

    /// Passes each committed record of the range to `visit`, with its producer ID.
    pub(crate) async fn for_each(mut self, mut visit: impl FnMut(i64, &Record)) -> Result<()> {
        while let Some(batches) = self.next().await? {
            visit_records(self.key, &batches, &self.present, &mut visit)?;
        }
        Ok(())
    }
}

pub(crate) fn visit_records(
    key: &Key,
    batches: &[Batch],
    offsets: &Range<i64>,
    mut visit: impl FnMut(i64, &Record),
) -> Result<()> {
    for batch in batches.iter().filter(|batch| batch.is_visible) {
        for record in batch.records().map_err(|error| unreadable(key, error))? {
            let record = record.map_err(|error| unreadable(key, error))?;
            if offsets.contains(&record.offset) {
                visit(batch.header.producer_id, &record);
            }
        }
    }
    Ok(())
}

//! Decides whether the target's own retention has deleted the first returned records. Their topic
//! would have lost them at that time anyway, so such a deletion is no loss. Changes nothing.

use std::ops::Range;

use tarn_admin::brokers::{Key, Result};
use tarn_mirror_model::undo::Keeping;
use tarn_types::now_ms;

use crate::copy::size_meter::{Protected, SizeMeter};
use crate::undo::checkpoint::{CopyState, Task};
use crate::undo::context::{Context, staging_key};
use crate::undo::reader::{Deleted, Reader, visit_records};

/// A partition whose log start offset has passed returned records.
pub(crate) struct Deletion<'a> {
    pub(crate) task: &'a Task,
    pub(crate) key: &'a Key,
    pub(crate) state: &'a CopyState,
    /// The offsets that the target has now.
    pub(crate) log: Range<i64>,
    /// The topic's configs from before the copy, which the plan has checked.
    pub(crate) keeping: Keeping,
}

impl Deletion<'_> {
    pub(crate) async fn is_regular(&self, context: &Context<'_>) -> Result<bool> {
        let keeping = self.keeping;
        let newest_ms = match keeping.uses_append_time {
            true => None,
            false => self.newest_timestamp(context).await?,
        };
        // Without timestamps of their own, records are as old as their copy.
        let age_ms = Some(now_ms() - newest_ms.unwrap_or(self.task.planned_ms));
        let mut bytes_left = 0;
        if keeping.retention_bytes.is_some() && !keeping.explains(age_ms, 0) {
            let mut meter = SizeMeter::new(self.key.clone(), Protected::From(self.log.start));
            bytes_left = meter.read(&context.target, self.log.end).await?;
        }
        Ok(keeping.explains(age_ms, bytes_left))
    }

    /// Of the deleted records, which only the staging topic has now.
    async fn newest_timestamp(&self, context: &Context<'_>) -> Result<Option<i64>> {
        let copy = self.state.copy.clone().unwrap_or_default();
        let mut unread = self.log.start.min(copy.end) - copy.start;
        let staging = staging_key(self.key);
        let offsets = self.state.span();
        let mut reader = Reader::new(&context.tarn, &staging, offsets.clone(), Deleted::Skip);
        let mut newest_ms = -1_i64;
        while unread > 0
            && let Some(batches) = reader.next().await?
        {
            visit_records(&staging, &batches, &offsets, |_, record| {
                if unread > 0 && self.state.is_lost(record.offset) {
                    newest_ms = newest_ms.max(record.timestamp);
                    unread -= 1;
                }
            })?;
        }
        Ok((newest_ms >= 0).then_some(newest_ms))
    }
}

//! Stops an undo before a batch makes `retention.bytes` delete a record that the undo has not
//! appended. Changes nothing, and stores nothing: each run measures the partition again.
//!
//! Kafka deletes a segment only if at least `retention.bytes` follow it. So a record is safe while
//! the log from that record on is within the limit. Returned records before the first other record
//! may expire, as they would have without the mistake.
//!
//! A repair appends a newer value that the undo has overtaken. It is never stopped, because its key
//! would keep the outdated value. The other batches of a table leave room for repairs.
//!
//! Guards A-8.

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};

use super::checkpoint::is_undo;
use super::reader::scan;
use crate::copy::batches::{Batch, Outgoing};

/// One batch overtakes only its own keys, and has at most about this size.
const REPAIR_BYTES_MAX: i64 = 1 << 20;

/// Whether the batch is not from the undo whose plan has seen the log end `planned_end`.
pub(super) fn is_foreign(batch: &Batch, planned_end: i64) -> bool {
    batch.header.base_offset < planned_end || !is_undo(batch.header.producer_id)
}

/// The room for the repairs of a table to which producers have written so much since the plan.
pub(super) fn repair_bytes(late_bytes: i64) -> i64 {
    late_bytes.min(REPAIR_BYTES_MAX)
}

/// The size of the batches that have been read. Pure.
#[derive(Default)]
struct Fill {
    /// From the first record that must stay. `None` without such a record.
    bytes: Option<i64>,
    /// What other producers have written since the plan.
    late_bytes: i64,
}

impl Fill {
    fn add(&mut self, batch: &Batch, planned_end: i64) {
        let bytes = batch.bytes.len() as i64;
        let is_foreign = is_foreign(batch, planned_end);
        if self.bytes.is_some() || (is_foreign && batch.is_visible) {
            self.bytes = Some(self.bytes.unwrap_or(0) + bytes);
        }
        if is_foreign && batch.header.base_offset >= planned_end {
            self.late_bytes += bytes;
        }
    }

    /// The lowest limit that keeps those records after `more_bytes`.
    fn needed(&self, more_bytes: i64, leaves_room: bool) -> i64 {
        let room = match leaves_room {
            true => repair_bytes(self.late_bytes),
            false => 0,
        };
        self.bytes.map_or(0, |bytes| bytes + more_bytes + room)
    }
}

/// Every batch of an undo passes the meter of its partition.
pub(super) struct SizeMeter {
    key: Key,
    /// `None` without a limit, or if the operator has accepted the displacement.
    retention_bytes: Option<i64>,
    is_table: bool,
    planned_end: i64,
    fill: Fill,
    /// The end of the batches in `fill`.
    read_to: i64,
    /// The records that this run has appended since then.
    unread_records: i64,
    /// An upper bound of their size.
    unread_bytes: i64,
    /// The size that a repair has needed, if that exceeds the limit.
    overrun_bytes: Option<i64>,
}

impl SizeMeter {
    pub(super) fn new(
        key: Key,
        retention_bytes: Option<i64>,
        is_table: bool,
        planned_end: i64,
    ) -> SizeMeter {
        SizeMeter {
            key,
            retention_bytes,
            is_table,
            planned_end,
            fill: Fill::default(),
            read_to: 0,
            unread_records: 0,
            unread_bytes: 0,
            overrun_bytes: None,
        }
    }

    /// Fails unless the batch fits. `end` is the log end that the caller has just seen.
    pub(super) async fn admit(
        &mut self,
        target: &Brokers,
        end: i64,
        batch: &Outgoing,
    ) -> Result<()> {
        self.check_repairs()?;
        let Some(needed) = self.excess(target, end, batch, self.is_table).await? else {
            return Ok(());
        };
        Err(AdminError::NotReached(format!(
            "The undo has stopped, because its next batch would displace newer records. {}. Raise \
             that config on {} far enough for the remaining records, and run the command again. \
             With --accept-removal, the undo continues if its plan counts the records that can \
             then be lost",
            self.sizes(needed),
            target.name
        )))
    }

    /// As [`SizeMeter::admit`], but only [`SizeMeter::check_repairs`] reports a lack of room.
    pub(super) async fn admit_repair(
        &mut self,
        target: &Brokers,
        end: i64,
        batch: &Outgoing,
    ) -> Result<()> {
        let needed = self.excess(target, end, batch, false).await?;
        self.overrun_bytes = self.overrun_bytes.max(needed);
        Ok(())
    }

    /// Fails if a repair has exceeded the limit.
    pub(super) fn check_repairs(&self) -> Result<()> {
        let Some(needed) = self.overrun_bytes else {
            return Ok(());
        };
        Err(AdminError::NotReached(format!(
            "Newer values that the undo had overtaken were appended again. {}. Raise that config \
             now, because the next retention check can delete the oldest records. If the undo is \
             still unfinished, then run the command again",
            self.sizes(needed)
        )))
    }

    /// Takes a batch that the target has acknowledged.
    pub(super) fn count(&mut self, batch: &Outgoing) {
        self.unread_records += i64::from(batch.intent.records);
        self.unread_bytes += batch.stored_bytes;
    }

    fn sizes(&self, needed: i64) -> String {
        format!(
            "Partition {} needs up to {needed} bytes, and retention.bytes is {}",
            label(&self.key),
            self.retention_bytes.unwrap_or(-1)
        )
    }

    /// The size with the batch, if it exceeds the limit. Reads the log only if it has other records
    /// than the counted ones, or if their upper bound does not fit.
    async fn excess(
        &mut self,
        target: &Brokers,
        end: i64,
        batch: &Outgoing,
        leaves_room: bool,
    ) -> Result<Option<i64>> {
        let Some(limit) = self.retention_bytes else {
            return Ok(None);
        };
        let more_bytes = self.unread_bytes + batch.stored_bytes;
        let is_counted = end == self.read_to + self.unread_records;
        if is_counted && self.fill.needed(more_bytes, leaves_room) <= limit {
            return Ok(None);
        }
        self.unread_records = 0;
        self.unread_bytes = 0;
        let offsets = self.read_to..end;
        let add = |stored: &Batch| {
            self.fill.add(stored, self.planned_end);
            // A read that fails is repeated from here.
            self.read_to = stored.header.next_offset();
        };
        scan(target, &self.key, offsets, add).await?;
        self.read_to = self.read_to.max(end);
        let needed = self.fill.needed(batch.stored_bytes, leaves_room);
        Ok((needed > limit).then_some(needed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::checkpoint::producer_id;

    /// Each letter is a batch: `p` from a producer, `u` from an undo, and `a` aborted.
    fn fill(planned: &str, later: &str, batch_bytes: usize) -> Fill {
        let mut fill = Fill::default();
        for (offset, letter) in (0..).zip(planned.chars().chain(later.chars())) {
            let mut batch = Batch::of_key(offset, None);
            batch.bytes = vec![0_u8; batch_bytes].into();
            batch.is_visible = letter != 'a';
            if letter == 'u' {
                batch.header.producer_id = producer_id(b"undo");
            }
            fill.add(&batch, planned.len() as i64);
        }
        fill
    }

    #[test]
    fn the_log_must_fit_from_the_first_record_that_the_undo_has_not_appended() {
        for (planned, later, as_log, as_table) in [
            ("", "", 0, 0),
            ("", "uuu", 0, 0),
            ("aa", "uau", 0, 0),
            ("pp", "", 207, 207),
            ("apa", "uu", 407, 407),
            ("u", "u", 207, 207),
            ("", "uupu", 207, 307),
            ("p", "upup", 507, 707),
        ] {
            let fill = fill(planned, later, 100);
            let found = [false, true].map(|leaves_room| fill.needed(7, leaves_room));
            assert_eq!(found, [as_log, as_table], "{planned} {later}");
        }
    }

    #[test]
    fn the_room_for_repairs_is_at_most_one_batch() {
        assert_eq!(fill("", "ppp", 1 << 20).needed(0, true), 4 << 20);
    }
}

//! The fields that precede a partition's records, and the one-step parse of a plain partition.

use bytes::{Buf, Bytes};

use super::{Cursor, FetchPartitionStart, FetchStream, State, Unit};

impl FetchStream {
    /// Takes the next partition and its records in one step, if the partition is plain: it lies
    /// whole in the current piece, and has neither aborted transactions nor tagged fields. The
    /// result replaces the partition's events; its end is the default one.
    ///
    /// Otherwise nothing is consumed, and [`Self::next_event`] continues or reports the error.
    pub fn next_plain_partition(&mut self) -> Option<(FetchPartitionStart, Bytes)> {
        if self.state != State::Partition || !self.carry.is_empty() {
            return None;
        }
        let mut c = Cursor::new(&self.input);
        let (mut start, aborted) = self.partition_head(&mut c).ok()?;
        if aborted > 0 {
            return None;
        }
        let (preferred, len) = self.records_head(&mut c).ok()?;
        start.preferred_read_replica = preferred;
        start.records_len = len;
        let records_start = c.used;
        c.take(len.unwrap_or(0) as usize, "records").ok()?;
        let records_end = c.used;
        if self.flexible() && c.varint("tagged fields").ok()? > 0 {
            return None;
        }
        let used = c.used;
        let records = self.input.slice(records_start..records_end);
        self.input.advance(used);
        self.partitions_left -= 1;
        self.state = self.after_partition();
        Some((start, records))
    }

    /// The fields before the aborted transactions, and the number of those transactions.
    #[inline(always)]
    pub(super) fn partition_head(&self, c: &mut Cursor<'_>) -> Unit<(FetchPartitionStart, usize)> {
        let partition_index = c.i32("partition index")?;
        let error_code = c.i16("partition error")?;
        let high_watermark = c.i64("high watermark")?;
        let last_stable_offset = c.i64("last stable offset")?;
        let log_start_offset = if self.version >= 5 {
            c.i64("log start offset")?
        } else {
            -1
        };
        let aborted_max = self.limits.aborted_max;
        let aborted = c.count("aborted transactions", self.flexible(), aborted_max)?;
        let start = FetchPartitionStart {
            topic: self.topic.clone(),
            topic_id: self.topic_id,
            partition_index,
            error_code,
            high_watermark,
            last_stable_offset,
            log_start_offset,
            aborted_transactions: aborted.map(|_| Vec::new()),
            preferred_read_replica: -1,
            records_len: None,
        };
        Ok((start, aborted.unwrap_or(0)))
    }

    /// The preferred read replica and the length of the records.
    #[inline(always)]
    pub(super) fn records_head(&self, c: &mut Cursor<'_>) -> Unit<(i32, Option<u32>)> {
        let preferred = if self.version >= 11 {
            c.i32("preferred read replica")?
        } else {
            -1
        };
        Ok((preferred, c.bytes_len("records", self.flexible())?))
    }
}

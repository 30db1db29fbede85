//! Stops an undo before a batch makes `retention.bytes` delete a record that the undo has not
//! appended. Changes nothing, and stores nothing: each run measures the partition again.
//!
//! Kafka deletes a segment only if at least `retention.bytes` follow it. So a record is safe while
//! the log from that record on is within the limit. Returned records before the first other record
//! may expire, as they would have without the mistake.
//!
//! A paused table has no limit in effect. If somebody sets one during the run, the whole log must
//! fit. A repair of an overtaken value is never stopped, because its key would stay outdated.
//!
//! Guards A-8.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result, label};
use tokio::sync::Mutex;

use crate::copy::batches::{Batch, Outgoing};
use crate::copy::configs;
use crate::undo::producer::is_undo;
use crate::undo::reader::scan;
use crate::undo::run::compaction::is_suspended;

/// An older value of the limit is read again.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(1);

/// Whether the batch is not from the undo whose plan has seen the log end `planned_end`.
pub(crate) fn is_foreign(batch: &Batch, planned_end: i64) -> bool {
    batch.header.base_offset < planned_end || !is_undo(batch.header.producer_id)
}

#[derive(Clone, Copy)]
struct Reading {
    began: Instant,
    limit: Option<i64>,
}

/// The `retention.bytes` that is in effect on the target. The meters of a topic share it.
#[derive(Clone, Default)]
pub(crate) struct SizeLimit(Arc<Mutex<Option<Reading>>>);

impl SizeLimit {
    async fn current(&self, target: &Brokers, key: &Key) -> Result<Option<i64>> {
        let mut last = self.0.lock().await;
        if let Some(reading) = *last
            && reading.began.elapsed() <= LIMIT_AGE_MAX
        {
            return Ok(reading.limit);
        }
        let began = Instant::now();
        let found = configs::read(target, vec![key.0.clone()]).await?;
        let configs = found.get(&key.0).ok_or_else(|| target.omitted(key))?;
        let real = configs.keeping().retention_bytes;
        let limit = real.filter(|_| !is_suspended(configs));
        *last = Some(Reading { began, limit });
        Ok(limit)
    }
}

/// Which records of a partition must stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protected {
    /// Any record of a table can be the only one of its key.
    All,
    /// Those that the undo has not appended.
    Foreign,
    /// Those of them from this offset on. The plan has counted the others as displaced.
    ForeignFrom(i64),
}

/// The size of the batches that have been read. Pure.
struct Fill {
    protected: Protected,
    planned_end: i64,
    /// From the first record that must stay. `None` without such a record.
    bytes: Option<i64>,
}

impl Fill {
    fn new(protected: Protected, planned_end: i64) -> Fill {
        Fill {
            protected,
            planned_end,
            bytes: (protected == Protected::All).then_some(0),
        }
    }

    fn add(&mut self, batch: &Batch) {
        let is_displaced = matches!(
            self.protected,
            Protected::ForeignFrom(offset) if batch.header.next_offset() <= offset
        );
        let must_stay = batch.is_visible && is_foreign(batch, self.planned_end) && !is_displaced;
        if self.bytes.is_some() || must_stay {
            self.bytes = Some(self.bytes.unwrap_or(0) + batch.bytes.len() as i64);
        }
    }

    /// The lowest limit that keeps those records after `more_bytes`.
    fn needed(&self, more_bytes: i64) -> i64 {
        self.bytes.map_or(0, |bytes| bytes + more_bytes)
    }
}

/// Every batch of an undo passes the meter of its partition.
pub(crate) struct SizeMeter {
    key: Key,
    limit: SizeLimit,
    fill: Fill,
    /// The end of the batches in `fill`.
    read_to: i64,
    /// The records that this run has appended since then.
    unread_records: i64,
    /// An upper bound of their size.
    unread_bytes: i64,
}

impl SizeMeter {
    pub(crate) fn new(
        key: Key,
        limit: SizeLimit,
        protected: Protected,
        planned_end: i64,
    ) -> SizeMeter {
        SizeMeter {
            key,
            limit,
            fill: Fill::new(protected, planned_end),
            read_to: 0,
            unread_records: 0,
            unread_bytes: 0,
        }
    }

    /// Fails unless the batch fits. `end` is the log end that the caller has just seen.
    pub(crate) async fn admit(
        &mut self,
        target: &Brokers,
        end: i64,
        batch: &Outgoing,
    ) -> Result<()> {
        let Some(limit) = self.limit.current(target, &self.key).await? else {
            return Ok(());
        };
        // The log is read only if it has other records than the counted ones, or if their upper
        // bound does not fit.
        let is_counted = end == self.read_to + self.unread_records;
        if is_counted && self.fill.needed(self.unread_bytes + batch.stored_bytes) <= limit {
            return Ok(());
        }
        self.read(target, end).await?;
        let needed = self.fill.needed(batch.stored_bytes);
        if needed <= limit {
            return Ok(());
        }
        let remedy = match self.fill.protected {
            Protected::ForeignFrom(_) => {
                "Those records were written after the plan. Run the command again, and its plan \
                 counts them"
            }
            Protected::All | Protected::Foreign => {
                "Raise that config far enough for the remaining records, and run the command \
                 again. With --accept-removal, the undo continues if its plan counts the records \
                 that can then be lost"
            }
        };
        Err(AdminError::NotReached(format!(
            "The undo has stopped, because its next batch would displace newer records. Partition \
             {} needs up to {needed} bytes, and retention.bytes is {limit} on {}. {remedy}",
            label(&self.key),
            target.name
        )))
    }

    /// Takes a batch that the target has acknowledged.
    pub(crate) fn count(&mut self, batch: &Outgoing) {
        self.unread_records += i64::from(batch.intent.records);
        self.unread_bytes += batch.stored_bytes;
    }

    async fn read(&mut self, target: &Brokers, end: i64) -> Result<()> {
        self.unread_records = 0;
        self.unread_bytes = 0;
        let offsets = self.read_to..end;
        let add = |stored: &Batch| {
            self.fill.add(stored);
            // A read that fails is repeated from here.
            self.read_to = stored.header.next_offset();
        };
        scan(target, &self.key, offsets, add).await?;
        self.read_to = self.read_to.max(end);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::undo::producer::producer_id;

    /// Each letter is a batch: `p` from a producer, `u` from an undo, and `a` aborted.
    fn fill(planned: &str, later: &str, protected: Protected) -> Fill {
        let mut fill = Fill::new(protected, planned.len() as i64);
        for (offset, letter) in (0..).zip(planned.chars().chain(later.chars())) {
            let mut batch = Batch::of_key(offset, None);
            batch.bytes = vec![0_u8; 100].into();
            batch.is_visible = letter != 'a';
            if letter == 'u' {
                batch.header.producer_id = producer_id(b"undo");
            }
            fill.add(&batch);
        }
        fill
    }

    #[test]
    fn the_log_must_fit_from_the_first_record_that_the_undo_has_not_appended() {
        let kinds = [
            Protected::Foreign,
            Protected::All,
            Protected::ForeignFrom(2),
        ];
        for (planned, later, expected) in [
            ("", "", [0, 7, 0]),
            ("", "uuu", [0, 307, 0]),
            ("aa", "uau", [0, 507, 0]),
            ("pp", "", [207, 207, 0]),
            ("pp", "pu", [407, 407, 207]),
            ("apa", "uu", [407, 507, 0]),
            ("u", "u", [207, 207, 0]),
            ("", "uupu", [207, 407, 207]),
            ("p", "upup", [507, 507, 307]),
        ] {
            let found = kinds.map(|protected| fill(planned, later, protected).needed(7));
            assert_eq!(found, expected, "{planned} {later}");
        }
    }
}

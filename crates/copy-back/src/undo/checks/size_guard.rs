//! Stops an undo before a batch makes `retention.bytes` delete a record that the undo has not
//! appended. Changes nothing, and stores nothing: each run measures the partition again.
//!
//! Returned records before the first other record may expire, as they would have without the
//! mistake.
//!
//! A paused table has no limit in effect. If somebody sets one during the run, the whole log must
//! fit. A repair of an overtaken value is never stopped, because its key would stay outdated.
//!
//! Guards A-8.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tarn_admin::AdminError;
use tarn_admin::brokers::{Brokers, Key, Result};
use tokio::sync::Mutex;

use crate::copy::batches::Outgoing;
use crate::copy::configs;
use crate::copy::limits::Limits;
use crate::copy::size_meter::{SizeLimit, SizeMeter};
use crate::undo::run::compaction::is_suspended;

/// An older value of the limit is read again.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Reading {
    began: Instant,
    limit: Option<SizeLimit>,
}

/// The `retention.bytes` that is in effect on the target. The guards of a topic share it.
#[derive(Clone, Default)]
pub(crate) struct CurrentLimit(Arc<Mutex<Option<Reading>>>);

impl CurrentLimit {
    async fn get(&self, target: &Brokers, key: &Key) -> Result<Option<SizeLimit>> {
        let mut last = self.0.lock().await;
        if let Some(reading) = *last
            && reading.began.elapsed() <= LIMIT_AGE_MAX
        {
            return Ok(reading.limit);
        }
        let began = Instant::now();
        let found = configs::read(target, vec![key.0.clone()]).await?;
        let configs = found.get(&key.0).ok_or_else(|| target.omitted(key))?;
        let real = Limits::of(configs).size;
        let limit = real.filter(|_| !is_suspended(configs));
        *last = Some(Reading { began, limit });
        Ok(limit)
    }
}

/// Every batch of an undo passes the guard of its partition.
pub(crate) struct SizeGuard {
    pub(crate) key: Key,
    pub(crate) limit: CurrentLimit,
    pub(crate) meter: SizeMeter,
    /// What the plan expects the run to append.
    pub(crate) planned_bytes: i64,
}

impl SizeGuard {
    /// Fails unless the batch fits. `end` is the log end that the caller has just seen.
    pub(crate) async fn admit(
        &mut self,
        target: &Brokers,
        end: i64,
        batch: &Outgoing,
    ) -> Result<()> {
        let Some(limit) = self.limit.get(target, &self.key).await? else {
            return Ok(());
        };
        let shortage = self.meter.shortage(target, end, limit, batch.stored_bytes);
        let Some(shortage) = shortage.await? else {
            return Ok(());
        };
        Err(AdminError::NotReached(format!(
            "The undo has stopped, because its next batch would displace newer records. {}. Raise \
             that config, and run the command again. With --accept-removal, the undo continues if \
             its plan counts the records that can then be lost\n{}",
            shortage.sentence(target),
            shortage.commands(target, self.planned_bytes)
        )))
    }

    /// Takes a batch that the target has acknowledged.
    pub(crate) fn count(&mut self, batch: &Outgoing) {
        self.meter.count(batch.intent.records, batch.stored_bytes);
    }
}

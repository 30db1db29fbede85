//! Finds the saved records that a topic has already, so that a replay delivers each record once.
//! Changes nothing.
//!
//! A replayed record names its origin in a header. It has its own timestamp or a later one, so the
//! search begins at the oldest timestamp of the saved records.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_client::Bound;
use tarn_records::RecordsError;

use crate::copy::batches::Batch;
use crate::copy::records;

/// The header with `TOPIC:PARTITION:OFFSET:LEADER-EPOCH` of the saved record.
pub(super) const ORIGIN_HEADER: &str = "tarn.cut.origin";

/// The saved records that belong in one partition of the topic.
struct Wanted {
    origins: HashSet<Bytes>,
    oldest_ms: i64,
    /// The log end of the last search.
    searched_to: Option<i64>,
}

/// The saved records that a topic is not known to have.
#[derive(Default)]
pub(super) struct Unreplayed(BTreeMap<Key, Wanted>);

impl Unreplayed {
    pub(super) fn add(&mut self, key: Key, origin: Bytes, timestamp: i64) {
        let wanted = self.0.entry(key).or_insert_with(|| Wanted {
            origins: HashSet::new(),
            oldest_ms: timestamp,
            searched_to: None,
        });
        wanted.origins.insert(origin);
        wanted.oldest_ms = wanted.oldest_ms.min(timestamp);
    }

    pub(super) fn contains(&self, key: &Key, origin: &Bytes) -> bool {
        self.0
            .get(key)
            .is_some_and(|it| it.origins.contains(origin))
    }

    pub(super) fn count(&self) -> usize {
        self.0.values().map(|wanted| wanted.origins.len()).sum()
    }

    pub(super) fn count_in(&self, key: &Key) -> usize {
        self.0.get(key).map_or(0, |wanted| wanted.origins.len())
    }

    /// Removes the records that the `target` has. A later search reads only what is new.
    pub(super) async fn search(&mut self, target: &Brokers) -> Result<()> {
        let mut searches = Vec::new();
        for (key, wanted) in &mut self.0 {
            searches.push(wanted.search(target, key));
        }
        overlap(searches).await.map(drop)
    }
}

impl Wanted {
    async fn search(&mut self, target: &Brokers, key: &Key) -> Result<()> {
        let keys = std::slice::from_ref(key);
        let end = target.offsets(keys, Bound::HighWatermark).await?[0];
        let by_time = || records::search_by_time(target, key, self.oldest_ms);
        let start = match self.searched_to {
            Some(offset) => offset,
            None if self.oldest_ms < 0 => 0,
            None => target.retrying(by_time).await?.map_or(end, |found| found.0),
        };
        let mut outcome = Ok(());
        let visit = |batch: &Batch| {
            if outcome.is_ok() && batch.is_visible && !self.origins.is_empty() {
                outcome = self.remove_those_of(batch);
            }
        };
        records::scan(target, key, start..end, visit).await?;
        self.searched_to = Some(end);
        outcome.map_err(|error| records::unreadable(key, error))
    }

    fn remove_those_of(&mut self, batch: &Batch) -> std::result::Result<(), RecordsError> {
        for record in batch.records()? {
            // A record that was lost twice has the origins of both replays.
            let mut headers = record?.headers.into_iter();
            let last = headers.rfind(|header| header.key == ORIGIN_HEADER);
            if let Some(origin) = last.and_then(|header| header.value) {
                self.origins.remove(&origin);
            }
        }
        Ok(())
    }
}

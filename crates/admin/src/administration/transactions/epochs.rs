//! Finds out from the coordinators' logs whether producers initialize their id for each
//! transaction. The state of an id does not show that, because transactions can share an epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tarn_client::Bound;
use tarn_records::Record;
use tarn_types::partition_for_key;
use tarn_types::topics::TRANSACTION_STATE;
use tarn_wire::messages::TransactionLogKey;
use tarn_wire::{Message, Reader, RecordMessage, Str};

use super::log_value;
use crate::administration::connection::ClusterAdmin;
use crate::administration::tail::{EndGap, read};
use crate::brokers::{Brokers, Key, Result};
use crate::overlap::overlap;

/// How much of the end of each log is read.
const OFFSETS_MAX: i64 = 20_000;
/// The status of an id that has just been initialized.
const EMPTY: i8 = 0;
const ONGOING: i8 = 1;

/// How the producer of an id begins its transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EpochUse {
    /// It has initialized the id before each transaction that was found, as Flink does.
    InitializesEach,
    /// It has begun a transaction directly after an earlier one.
    Continues,
}

/// What the records of one id have shown so far.
#[derive(Default)]
struct IdHistory {
    last_status: Option<i8>,
    epoch_use: Option<EpochUse>,
}

impl IdHistory {
    fn add(&mut self, status: i8) {
        let shown = match self.last_status.replace(status) {
            _ if status != ONGOING => None,
            None | Some(ONGOING) => None,
            Some(EMPTY) => Some(EpochUse::InitializesEach),
            Some(_) => Some(EpochUse::Continues),
        };
        self.epoch_use = self.epoch_use.max(shown);
    }
}

fn transactional_id(record: &Record) -> Option<Str> {
    let mut reader = Reader::new(record.key.clone()?);
    if reader.i16().ok()? != TransactionLogKey::TYPE {
        return None;
    }
    let key = TransactionLogKey::decode(&mut reader, 0).ok()?;
    Some(key.transactional_id)
}

async fn read_partition(
    leaders: &Brokers,
    key: Key,
    offsets: Range<i64>,
    ids: &BTreeSet<String>,
) -> Result<Vec<(String, EpochUse)>> {
    let mut histories = BTreeMap::<String, IdHistory>::new();
    let scan = read(leaders, &key, offsets, EndGap::Accept, |_, record| {
        if let Some(id) = transactional_id(&record)
            && ids.contains(id.as_str())
            && let Some(value) = log_value(&record)
        {
            let history = histories.entry(String::from(id)).or_default();
            history.add(value.transaction_status);
        }
    });
    scan.await?;
    let histories = histories.into_iter();
    let known = histories.filter_map(|(id, history)| Some((id, history.epoch_use?)));
    Ok(known.collect())
}

impl ClusterAdmin {
    /// The result lacks an id if the end of its log does not show the beginning of a transaction.
    pub(crate) async fn epoch_uses(
        &self,
        ids: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, EpochUse>> {
        if ids.is_empty() {
            return Ok(BTreeMap::new());
        }
        let leaders = self.leaders_of(vec![TRANSACTION_STATE.into()]).await;
        let Some((name, topic)) = leaders.topics().await?.pop_first() else {
            return Ok(BTreeMap::new());
        };
        let mut keys = BTreeSet::new();
        for id in ids {
            keys.insert((name.clone(), partition_for_key(id, topic.partitions)));
        }
        let keys = Vec::from_iter(keys);
        let starts = leaders.offsets(&keys, Bound::LogStart).await?;
        let ends = leaders.offsets(&keys, Bound::HighWatermark).await?;
        let mut reads = Vec::new();
        for ((key, start), end) in keys.into_iter().zip(starts).zip(ends) {
            let offsets = start.max(end.saturating_sub(OFFSETS_MAX))..end;
            reads.push(read_partition(&leaders, key, offsets, ids));
        }
        let found = overlap(reads).await?;
        Ok(found.into_iter().flatten().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::EpochUse::{Continues, InitializesEach};
    use super::*;

    #[test]
    fn only_the_record_before_a_transaction_shows_how_epochs_are_used() {
        // 2 and 4 are the steps of a commit, and 3 and 5 those of an abort.
        let table: [(&[i8], Option<EpochUse>); 7] = [
            (&[0], None),
            (&[4], None),
            (&[1, 1, 2, 4], None),
            (&[0, 1, 1, 2, 4], Some(InitializesEach)),
            (&[4, 0, 1, 2, 4, 0, 1], Some(InitializesEach)),
            (&[0, 1, 3, 5, 1], Some(Continues)),
            (&[4, 1, 2, 4, 0, 1], Some(Continues)),
        ];
        for (statuses, expected) in table {
            let mut history = IdHistory::default();
            for status in statuses {
                history.add(*status);
            }
            assert_eq!(history.epoch_use, expected, "{statuses:?}");
        }
    }
}

//! Lists the transactions that span a failover, and reads their outcomes from both logs.
//!
//! The failover records them. For one that has not, and where Kafka has lost the end of its log,
//! the aborted transactions of both clusters complete the list: outcomes differ only if one of
//! them is an abort.

use std::collections::BTreeMap;

use tarn_admin::PartitionLoss;
use tarn_admin::brokers::{Brokers, Key, Result};

use crate::copy::batches::Batch;
use crate::copy::records::{self, Fetched};
use crate::failback::run::partition::{OtherWriter, Partition};
use crate::failback::spanning::TransactionOutcome::{Aborted, Committed, Open, Removed};
use crate::failback::spanning::{Origin, Spanning, SpanningTransaction};

/// What a failover has recorded about the open transactions of a partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recorded {
    /// The offset at which they were open.
    offset: Option<i64>,
    aborted: Option<i64>,
    prepared: i64,
    /// Empty for an earlier release. An outcome is `Removed` until a log shows it.
    transactions: Vec<SpanningTransaction>,
}

impl Recorded {
    pub(crate) fn of(loss: &PartitionLoss) -> Recorded {
        let mut transactions = Vec::new();
        for open in &loss.spanning_transactions {
            let (on_tarn, on_kafka) = if open.is_committed {
                (Committed, Committed)
            } else if open.is_prepared {
                (Removed, Removed)
            } else {
                (Aborted, Removed)
            };
            transactions.push(SpanningTransaction {
                producer_id: open.producer_id,
                first_offset: open.first_offset,
                on_tarn,
                on_kafka,
            });
        }
        Recorded {
            offset: loss.local_end,
            aborted: loss.open_transactions,
            prepared: loss.prepared_transactions.into(),
            transactions,
        }
    }

    /// The markers that the failover has written, as far as they are known.
    pub(crate) fn markers(&self) -> i64 {
        let transactions = self.transactions.iter();
        let committed = transactions.filter(|transaction| transaction.on_tarn == Committed);
        self.aborted.unwrap_or(0) + committed.count() as i64
    }

    /// The origin of a copy whose checkpoint has this one.
    pub(crate) fn origin(&self, stored: Option<i64>) -> Origin {
        let has_prepared = self.prepared > 0;
        stored.map_or(Origin::EarlierRelease { has_prepared }, Origin::Stored)
    }

    fn count(&self) -> usize {
        usize::try_from(self.markers() + self.prepared).unwrap_or(0)
    }

    /// Whether more than the `listed` transactions can span `start`. The count is unknown if the
    /// leader died before it had stored it, and for an offset below that of the failover.
    fn may_exceed(&self, listed: usize, start: i64, kafka: &Fetched) -> bool {
        let is_counted = self.offset == Some(start) && self.aborted.is_some();
        // Kafka has ended each of them with a marker at or above `start`.
        let may_have_marker = kafka.deleted_to.is_some() || kafka.high_watermark > start;
        may_have_marker && (!is_counted || self.count() > listed)
    }

    /// Whether an open transaction on Kafka hides outcomes from a fetch at `start`. One that begins
    /// there withholds the aborted transactions, and only those show an unrecorded prepared one.
    fn must_wait_for(&self, kafka: &Fetched, start: i64) -> bool {
        let may_lack_prepared = self.prepared > 0 && self.transactions.len() < self.count();
        let is_withheld = kafka.last_stable == start && kafka.high_watermark > start;
        kafka.deleted_to.is_none()
            && (kafka.last_stable < start || (may_lack_prepared && is_withheld))
    }

    /// Combines the record with the aborted transactions that a fetch at `start` has returned.
    fn list(&self, start: i64, tarn: &Fetched, kafka: &Fetched) -> Vec<SpanningTransaction> {
        let mut listed = BTreeMap::new();
        for transaction in &self.transactions {
            if transaction.first_offset < start {
                listed.insert(transaction.producer_id, *transaction);
            }
        }
        let unrecorded = |producer_id, first_offset| SpanningTransaction {
            producer_id,
            first_offset,
            on_tarn: Removed,
            on_kafka: Removed,
        };
        let spans = |(_, first_offset): &&(i64, i64)| *first_offset < start;
        for &(producer_id, first_offset) in tarn.aborted.iter().filter(spans) {
            let new = unrecorded(producer_id, first_offset);
            listed.entry(producer_id).or_insert(new).on_tarn = Aborted;
        }
        for &(producer_id, first_offset) in kafka.aborted.iter().filter(spans) {
            let new = unrecorded(producer_id, first_offset);
            listed.entry(producer_id).or_insert(new).on_kafka = Aborted;
        }
        listed.into_values().collect()
    }
}

/// Sets the spanning transactions of a partition, and what its checkpoint has of them. Fails while
/// one of them is open on Kafka.
pub(crate) async fn survey(
    partition: &mut Partition,
    origin: Origin,
    (tarn, kafka): (&Brokers, &Brokers),
) -> Result<()> {
    if partition.state.replacement.is_some() {
        partition.share_nothing();
        return Ok(());
    }
    let start = partition.state.start;
    let recorded = &partition.recorded;
    let is_counted = recorded.offset == Some(start) && recorded.aborted.is_some();
    let mut spanning = match start == 0 || (is_counted && recorded.count() == 0) {
        true => Spanning::new(Vec::new(), start),
        false => read(partition, tarn, kafka).await?,
    };
    spanning.choose_origin(match origin {
        // Every later run must find the same origin, also one of an earlier release.
        Origin::Unchosen if !partition.stores_origin => partition.recorded.origin(None),
        origin => origin,
    });
    spanning.count_into(&mut partition.state.kafka_only);
    if partition.stores_origin {
        partition.state.origin = Some(spanning.origin);
    }
    partition.spanning = spanning;
    Ok(())
}

/// Drops the batches, because many partitions hold this result at the same time.
async fn transactions_at(brokers: &Brokers, key: &Key, offset: i64) -> Result<Fetched> {
    let mut fetched = records::read(brokers, key, offset, 1).await?;
    fetched.batches = Vec::new();
    Ok(fetched)
}

async fn read(partition: &mut Partition, tarn: &Brokers, kafka: &Brokers) -> Result<Spanning> {
    let start = partition.state.start;
    let (on_tarn, on_kafka) = tokio::try_join!(
        transactions_at(tarn, &partition.key, start),
        transactions_at(kafka, &partition.key, start)
    )?;
    if partition.recorded.must_wait_for(&on_kafka, start) {
        partition.other_writer = Some(OtherWriter::OpenTransaction(on_kafka.last_stable));
        partition.check_only_writer()?;
    }
    let recorded = &partition.recorded;
    let mut transactions = recorded.list(start, &on_tarn, &on_kafka);
    if on_tarn.deleted_to.is_none() {
        let stable_end = on_tarn.last_stable.min(start);
        read_on_tarn(partition, &mut transactions, stable_end, tarn).await?;
    }
    let mut spanning = Spanning::new(transactions, start);
    // A fetch lists aborted transactions only with a batch, which an open transaction withholds.
    spanning.is_provisional = on_tarn.last_stable < on_tarn.high_watermark.min(start + 1);
    let has_deleted = on_tarn.deleted_to.or(on_kafka.deleted_to).is_some();
    if recorded.offset == Some(start) && (has_deleted || partition.rules.is_compacted) {
        spanning.unlisted = recorded.count().saturating_sub(spanning.transactions.len());
    }
    let may_hide_aborts =
        on_tarn.deleted_to.is_some() || partition.rules.is_compacted || spanning.is_provisional;
    spanning.may_lack_aborts =
        may_hide_aborts && recorded.may_exceed(spanning.transactions.len(), start, &on_kafka);
    let range = spanning.range_on_kafka();
    let add = |batch: &Batch| {
        spanning.add_kafka_batch(batch);
        Ok(())
    };
    partition.scan(kafka, range, add).await?;
    Ok(spanning)
}

/// Reads the outcomes on Tarn that are not known yet.
async fn read_on_tarn(
    partition: &Partition,
    transactions: &mut [SpanningTransaction],
    stable_end: i64,
    tarn: &Brokers,
) -> Result<()> {
    let mut unknown = Vec::from_iter(transactions);
    unknown.retain(|transaction| transaction.on_tarn == Removed);
    let mut from = stable_end;
    for transaction in &mut unknown {
        from = from.min(transaction.first_offset);
        if transaction.first_offset >= stable_end {
            transaction.on_tarn = Open;
        }
    }
    let add = |batch: &Batch| {
        for transaction in &mut unknown {
            if transaction.owns(&batch.header) {
                transaction.on_tarn = if batch.is_visible { Committed } else { Aborted };
            }
        }
        Ok(())
    };
    partition.scan(tarn, from..stable_end, add).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unrecorded_prepared_transaction_needs_the_aborted_ones_of_kafka() {
        for (prepared, last_stable, high_watermark, waits) in [
            (0, 9, 12, true),
            (0, 10, 12, false),
            (1, 10, 12, true),
            (1, 10, 10, false),
            (1, 11, 12, false),
        ] {
            let recorded = Recorded {
                prepared,
                ..Recorded::default()
            };
            let kafka = Fetched {
                last_stable,
                high_watermark,
                ..Fetched::default()
            };
            assert_eq!(recorded.must_wait_for(&kafka, 10), waits);
        }
    }

    #[test]
    fn an_unknown_count_of_transactions_is_not_zero() {
        // The offset of the failover, its count, the listed transactions, and Kafka's log end.
        for (offset, aborted, listed, high_watermark, expected) in [
            (10, Some(0), 0, 11, false),
            (10, Some(1), 1, 11, false),
            (10, Some(2), 1, 11, true),
            (10, None, 0, 11, true),
            (10, None, 1, 11, true),
            (10, None, 0, 10, false),
            (15, Some(0), 0, 11, true),
        ] {
            let recorded = Recorded {
                offset: Some(offset),
                aborted,
                ..Recorded::default()
            };
            let kafka = Fetched {
                high_watermark,
                ..Fetched::default()
            };
            let found = recorded.may_exceed(listed, 10, &kafka);
            assert_eq!(found, expected, "{recorded:?} {listed} {high_watermark}");
        }
    }

    #[test]
    fn the_aborted_transactions_of_both_clusters_complete_the_record() {
        let transaction = |producer_id, on_tarn, on_kafka| SpanningTransaction {
            producer_id,
            first_offset: producer_id,
            on_tarn,
            on_kafka,
        };
        let aborting = |aborted: &[(i64, i64)]| Fetched {
            aborted: aborted.to_vec(),
            ..Fetched::default()
        };
        let recorded = Recorded {
            transactions: vec![
                transaction(1, Aborted, Removed),
                transaction(2, Committed, Committed),
                transaction(10, Aborted, Removed),
            ],
            ..Recorded::default()
        };
        let tarn = aborting(&[(3, 3), (4, 4)]);
        let kafka = aborting(&[(1, 11), (2, 2), (4, 4), (5, 5)]);
        let expected = [
            transaction(1, Aborted, Removed),
            transaction(2, Committed, Aborted),
            transaction(3, Aborted, Removed),
            transaction(4, Aborted, Aborted),
            transaction(5, Removed, Aborted),
        ];
        assert_eq!(recorded.list(10, &tarn, &kafka), expected);
    }
}

//! What a failover has recorded about the open transactions of a partition. Pure.

use std::collections::BTreeMap;

use tarn_admin::PartitionLoss;

use crate::copy::records::Fetched;
use crate::failback::spanning::TransactionOutcome::{Aborted, Committed, Removed};
use crate::failback::spanning::{Origin, SpanningTransaction};

/// What a failover has recorded about the open transactions of a partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recorded {
    /// The offset at which they were open.
    pub(crate) offset: Option<i64>,
    pub(crate) aborted: Option<i64>,
    pub(crate) prepared: i64,
    /// Empty for an earlier release. An outcome is `Removed` until a log shows it.
    pub(crate) transactions: Vec<SpanningTransaction>,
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

    pub(crate) fn count(&self) -> usize {
        usize::try_from(self.markers() + self.prepared).unwrap_or(0)
    }

    /// Whether more than the `listed` transactions can span `start`. The count is unknown if the
    /// leader died before it had stored it, and for an offset below that of the failover.
    pub(crate) fn may_exceed(&self, listed: usize, start: i64, kafka: &Fetched) -> bool {
        let is_counted = self.offset == Some(start) && self.aborted.is_some();
        // Kafka has ended each of them with a marker at or above `start`.
        let may_have_marker = kafka.deleted_to.is_some() || kafka.high_watermark > start;
        may_have_marker && (!is_counted || self.count() > listed)
    }

    /// Whether an open transaction on Kafka hides outcomes from a fetch at `start`. One that begins
    /// there withholds the aborted transactions, and only those show an unrecorded prepared one.
    pub(crate) fn must_wait_for(&self, kafka: &Fetched, start: i64) -> bool {
        let may_lack_prepared = self.prepared > 0 && self.transactions.len() < self.count();
        let is_withheld = kafka.last_stable == start && kafka.high_watermark > start;
        kafka.deleted_to.is_none()
            && (kafka.last_stable < start || (may_lack_prepared && is_withheld))
    }

    /// Combines the record with the aborted transactions that a fetch at `start` has returned.
    pub(crate) fn list(
        &self,
        start: i64,
        tarn: &Fetched,
        kafka: &Fetched,
    ) -> Vec<SpanningTransaction> {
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

//! The transactions that span a failover, and what a failback does with each. Pure.
//!
//! Below the failover offset both logs have the same bytes, but each cluster has ended these
//! transactions with its own marker. The copy, the group offsets and the warnings all follow from
//! the two outcomes.
//!
//! Guards M-30.

use std::ops::Range;

use serde::Serialize;
use tarn_records::BatchHeader;

use self::TransactionOutcome::{Aborted, Committed, Open, Removed};
use crate::copy::batches::Batch;
use crate::failback::checkpoint::KafkaOnly;
use crate::failback::kafka_offset::KafkaOffset;

/// How a transaction has ended on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum TransactionOutcome {
    /// Its records are visible.
    Committed,
    /// Its records are not visible.
    Aborted,
    /// It has no marker yet, or is behind a transaction that has none.
    Open,
    /// Retention or compaction has removed its records, so the outcome is unknown.
    Removed,
}

/// A transaction with records below the start of the copy, and no marker there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SpanningTransaction {
    /// The producer.
    pub producer_id: i64,
    /// The offset of its first record, on both clusters.
    pub first_offset: i64,
    /// The outcome on Tarn.
    pub on_tarn: TransactionOutcome,
    /// The outcome on Kafka.
    pub on_kafka: TransactionOutcome,
}

/// What a failback does with the mirrored records of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    /// Both clusters show them, or neither does.
    Same,
    /// They are copied, as far as Tarn shows them.
    Copy,
    /// They stay on Kafka, and no consumer on Tarn has received them.
    KafkaOnly,
    /// The transaction must end first.
    Wait,
    /// The clusters may differ, and the failback can only warn.
    Unresolved,
}

impl SpanningTransaction {
    /// Whether a batch below the start of the copy has records of this transaction.
    pub(crate) fn owns(&self, header: &BatchHeader) -> bool {
        header.producer_id == self.producer_id
            && header.base_offset >= self.first_offset
            && header.record_count > 0
            && !header.is_control()
    }

    /// `origin` is the offset on Tarn at which the first run has begun to copy.
    fn treatment(&self, origin: i64) -> Treatment {
        match (self.on_tarn, self.on_kafka) {
            (_, Open) | (Open, Committed) => Treatment::Wait,
            (Committed, Committed) | (Aborted, Aborted | Removed) => Treatment::Same,
            (Aborted, Committed) => Treatment::KafkaOnly,
            (_, Aborted | Removed) if self.first_offset >= origin => Treatment::Copy,
            (Removed, Removed) => Treatment::Same,
            (Removed, Committed) | (_, Aborted | Removed) => Treatment::Unresolved,
        }
    }
}

/// Who has chosen the offset on Tarn at which the copy begins. It never changes afterwards,
/// because sequence numbers count the records from there.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    Unchosen,
    Stored(i64),
    /// A run below format level 5 has not stored it. Such a run copies what Kafka has aborted, and
    /// only if the failover has left a transaction open.
    EarlierRelease {
        has_prepared: bool,
    },
}

/// Where a group continues on Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    /// In the part that both logs share. Unless it is exact, the copy repeats records for it.
    Shared { offset: KafkaOffset, is_exact: bool },
    /// At the first copied record that it has not read.
    InCopy,
}

/// The spanning transactions of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Spanning {
    pub(crate) transactions: Vec<SpanningTransaction>,
    /// The failover has counted this many more, and the logs no longer show them.
    pub(crate) unlisted: usize,
    /// Tarn may have aborted others, which neither the failover's record nor its log shows.
    pub(crate) may_lack_aborts: bool,
    /// An open transaction on Tarn hides outcomes, so they must be read again after the copy.
    pub(crate) is_provisional: bool,
    /// Both logs have the same bytes below this offset.
    start: i64,
    /// The offset on Tarn at which the copy begins.
    pub(crate) origin: i64,
    /// The records below `start` that only Kafka shows.
    pub(crate) kafka_only: KafkaOnly,
    /// Of the records that both clusters show: the first one after a record that only Kafka shows,
    /// and the offset after the last one.
    shared_after_kafka_only: Option<i64>,
    shared_end: i64,
}

impl Spanning {
    pub(crate) fn new(transactions: Vec<SpanningTransaction>, start: i64) -> Spanning {
        Spanning {
            transactions,
            start,
            origin: start,
            ..Spanning::default()
        }
    }

    /// The offsets to pass to [`Spanning::add_kafka_batch`].
    pub(crate) fn range_on_kafka(&self) -> Range<i64> {
        let mut from = self.start;
        for transaction in &self.transactions {
            if transaction.on_tarn != transaction.on_kafka || transaction.on_kafka == Removed {
                from = from.min(transaction.first_offset);
            }
        }
        from..self.start
    }

    /// Takes Kafka's batches in order, once the outcomes on Tarn are known.
    pub(crate) fn add_kafka_batch(&mut self, batch: &Batch) {
        let header = &batch.header;
        let mut transactions = self.transactions.iter_mut();
        if let Some(transaction) = transactions.find(|transaction| transaction.owns(header)) {
            transaction.on_kafka = if batch.is_visible { Committed } else { Aborted };
            if transaction.treatment(self.origin) == Treatment::KafkaOnly {
                let offsets = header.base_offset..header.next_offset();
                self.kafka_only.add(offsets, header.record_count.into());
                return;
            }
        }
        if batch.is_visible {
            self.shared_end = header.next_offset();
            if self.kafka_only.records > 0 {
                self.shared_after_kafka_only
                    .get_or_insert(header.base_offset);
            }
        }
    }

    /// Call it once all outcomes are known.
    pub(crate) fn choose_origin(&mut self, origin: Origin) {
        let first_of = |is_copied: fn(&&SpanningTransaction) -> bool| {
            let copied = self.transactions.iter().filter(is_copied);
            let offsets = copied.map(|transaction| transaction.first_offset);
            offsets.fold(self.start, i64::min)
        };
        self.origin = match origin {
            Origin::Stored(offset) => offset,
            Origin::Unchosen => first_of(|transaction| {
                matches!(transaction.on_tarn, Committed | Open)
                    && matches!(transaction.on_kafka, Aborted | Removed)
            }),
            Origin::EarlierRelease { has_prepared: true } => {
                first_of(|transaction| transaction.on_kafka == Aborted)
            }
            Origin::EarlierRelease { .. } => self.start,
        };
    }

    fn treated(&self, treatment: Treatment) -> impl Iterator<Item = &SpanningTransaction> {
        let transactions = self.transactions.iter();
        transactions.filter(move |transaction| transaction.treatment(self.origin) == treatment)
    }

    /// Whether the copy includes a batch that is visible on Tarn.
    pub(crate) fn copies(&self, header: &BatchHeader) -> bool {
        let mut copied = self.treated(Treatment::Copy);
        header.next_offset() > self.start || copied.any(|transaction| transaction.owns(header))
    }

    /// The offset of the first mirrored record that is copied.
    pub(crate) fn first_copied(&self) -> Option<i64> {
        let copied = self.treated(Treatment::Copy);
        copied.map(|transaction| transaction.first_offset).min()
    }

    /// The number of transactions whose outcomes may differ, and that the failback cannot handle.
    pub(crate) fn unresolved(&self) -> usize {
        self.unlisted + self.treated(Treatment::Unresolved).count()
    }

    /// The first mirrored offset that may have had a record which only Kafka has committed.
    pub(crate) fn first_unshared(&self) -> i64 {
        self.first_possible(|transaction| {
            transaction.on_tarn != Committed && transaction.on_kafka != Aborted
        })
    }

    /// The mirrored offsets that may have such records besides those that
    /// [`Spanning::count_into`] adds.
    pub(crate) fn undecided(&self) -> Range<i64> {
        let first = self.first_possible(|transaction| match transaction.treatment(self.origin) {
            Treatment::Same | Treatment::Copy => false,
            Treatment::KafkaOnly => self.is_provisional,
            Treatment::Wait | Treatment::Unresolved => transaction.on_kafka != Aborted,
        });
        first..self.start
    }

    /// A transaction that is not listed can begin at any offset.
    fn first_possible(&self, applies: impl Fn(&SpanningTransaction) -> bool) -> i64 {
        if self.may_lack_aborts {
            return 0;
        }
        let transactions = self.transactions.iter().filter(|it| applies(it));
        let offsets = transactions.map(|transaction| transaction.first_offset);
        offsets.fold(self.start, i64::min)
    }

    /// Places a group that is at `offset` on Tarn. `has_read_new`: it has read a record that
    /// was written since the failover.
    pub(crate) fn place(&self, offset: i64, has_read_new: bool) -> Placement {
        let has_read_copied = self.first_copied().is_some_and(|first| first < offset);
        let has_read_shared = offset >= self.shared_end;
        if has_read_new || (has_read_copied && has_read_shared) {
            return Placement::InCopy;
        }
        let mut position = KafkaOffset::shared(offset.min(self.start));
        let next_shared = self.shared_after_kafka_only;
        let rewind_repeats_records = next_shared.is_some_and(|shared| shared < offset);
        if self.kafka_only.records > 0 && !rewind_repeats_records {
            position = position.min(self.kafka_only.from);
        }
        Placement::Shared {
            offset: position,
            is_exact: !has_read_copied,
        }
    }

    /// Whether a group that moves on Kafka from `before` to `after` passes any of `all`, the
    /// records that only Kafka has on either side of the failover offset.
    pub(crate) fn passes(
        &self,
        all: KafkaOnly,
        before: Option<KafkaOffset>,
        after: KafkaOffset,
    ) -> bool {
        let start = KafkaOffset::shared(self.start);
        let before = before.unwrap_or_default();
        let overlaps = |from: KafkaOffset, to: KafkaOffset| before.max(from) < after.min(to);
        // An earlier run may have counted transactions that the logs no longer show.
        let mirrored_end = match self.kafka_only.records {
            0 => all.to.min(start),
            _ => self.kafka_only.to,
        };
        all.records > 0
            && (overlaps(all.from, mirrored_end) || overlaps(all.from.max(start), all.to))
    }

    /// Adds the mirrored records that only Kafka shows to `all`, unless an earlier run has.
    pub(crate) fn count_into(&self, all: &mut KafkaOnly) {
        let is_counted = all.records > 0 && all.from < KafkaOffset::shared(self.start);
        if self.kafka_only.records > 0 && !self.is_provisional && !is_counted {
            all.records += self.kafka_only.records;
            all.from = self.kafka_only.from;
            all.to = all.to.max(self.kafka_only.to);
        }
    }
}

#[cfg(test)]
mod tests;

//! The offsets of a partition that may have records which only Kafka has or had, although no log
//! shows any longer how many. Pure.
//!
//! An unknown number is never taken as zero: each of these offsets counts as one such record.
//!
//! Guards M-79.

use std::ops::Range;

use crate::failback::checkpoint::Checkpoint;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::partition::Partition;
use crate::failback::spanning::Spanning;

/// The ranges are offsets on Kafka.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uncounted {
    /// Kafka has deleted these offsets, but a group may have read them before.
    deleted: Range<i64>,
    /// These mirrored offsets may belong to a transaction that only Kafka has committed.
    undecided: Range<i64>,
    /// The most records that the copy has, and therefore the most work that it repeats.
    copied: i64,
}

fn length(offsets: &Range<i64>) -> i64 {
    (offsets.end - offsets.start).max(0)
}

impl Uncounted {
    pub(crate) fn of(partition: &Partition) -> Uncounted {
        let spanning = &partition.spanning;
        let copied = partition.used_offsets(spanning.origin..partition.end);
        Uncounted::new(&partition.state, spanning, partition.kafka_start, copied)
    }

    pub(crate) fn new(
        state: &Checkpoint,
        spanning: &Spanning,
        kafka_start: KafkaOffset,
        copied: i64,
    ) -> Uncounted {
        let deleted_end = match state.copy {
            Some((first, _)) => kafka_start.min(first),
            None => kafka_start,
        };
        let undecided = spanning.undecided();
        Uncounted {
            deleted: spanning.first_unshared()..deleted_end.get(),
            undecided: undecided.start.max(kafka_start.get())..undecided.end,
            copied,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deleted.is_empty() && self.undecided.is_empty()
    }

    /// The first offset at which a group that is moved can pass such a record.
    pub(crate) fn first_skippable(&self) -> Option<i64> {
        (!self.undecided.is_empty()).then_some(self.undecided.start)
    }

    /// The most records that a group at this offset on Kafka has yet to read.
    pub(crate) fn unread(&self, offset: Option<KafkaOffset>) -> i64 {
        let from = offset.unwrap_or_default().get().max(self.undecided.start);
        length(&(from..self.undecided.end))
    }

    /// The most work that the copy repeats for a group that has read up to `furthest` on Kafka.
    pub(crate) fn twins(&self, furthest: Option<KafkaOffset>) -> i64 {
        let read_to = furthest.map_or(i64::MAX, KafkaOffset::get);
        let read = self.deleted.start..self.deleted.end.min(read_to);
        (length(&read) + length(&self.undecided)).min(self.copied)
    }

    /// The most work that is on Kafka twice after the copy.
    pub(crate) fn twice(&self) -> i64 {
        length(&self.undecided).min(self.copied)
    }
}

//! A partition that has something left to copy, and the measurement of that rest. Changes nothing.

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;

use crate::copy::addition::{self, Addition, Depth, READ_BYTES};
use crate::copy::batches::Batch;
use crate::copy::limits::Limits;
use crate::failback::context::{Context, Transfer};
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::run::partition::Partition;

#[derive(Clone, Copy)]
pub(crate) struct Pending<'a> {
    pub(crate) partition: &'a Partition,
    /// The connections of its lane.
    pub(crate) tarn: &'a Brokers,
    pub(crate) kafka: &'a Brokers,
    pub(crate) exists_on_kafka: bool,
    /// Those that Kafka has during the copy.
    pub(crate) limits: Limits,
    pub(crate) on_tarn: Limits,
    /// What the run appends.
    pub(crate) addition: Addition,
}

/// Sets the `addition` of each. Without `is_exact`, a long log is estimated where that is enough.
pub(crate) async fn measure(all: &mut [Pending<'_>], is_exact: bool) -> Result<()> {
    let share = READ_BYTES / all.len().max(1) as i64;
    let mut jobs = Vec::new();
    for pending in all {
        let state = &pending.partition.state;
        // Markers are hard to take back, so they get exact figures.
        let is_plain = state.kept.is_none();
        let depth = match !is_exact && is_plain && !pending.limits.can_reject(&pending.on_tarn) {
            true => Depth::Sample(share.max(1)),
            false => Depth::Whole,
        };
        jobs.push(async move {
            pending.addition = pending.remainder(depth).await?;
            Ok(())
        });
    }
    overlap(jobs).await.map(drop)
}

impl<'a> Pending<'a> {
    pub(crate) fn new(
        context: &Context<'_>,
        copy: &Transfer,
        partition: &'a Partition,
        (tarn, kafka): (&'a Brokers, &'a Brokers),
    ) -> Pending<'a> {
        let topic = &copy.known.topics[&partition.key.0];
        Pending {
            partition,
            tarn,
            kafka,
            exists_on_kafka: partition.key.1 < topic.kafka_partitions,
            limits: match context.options.copies_configs() {
                true => topic.limits.with_copied_configs,
                false => topic.limits.on_kafka,
            },
            on_tarn: topic.limits.on_tarn,
            addition: Addition::default(),
        }
    }

    pub(crate) fn key(&self) -> &Key {
        &self.partition.key
    }

    pub(crate) fn appends(&self) -> bool {
        self.addition.bytes() > 0 || self.addition.is_estimate
    }

    /// Whether Kafka's size limit is lower than Tarn's.
    pub(crate) fn keeps_less(&self) -> bool {
        let bytes = |limits: &Limits| limits.size.map_or(i64::MAX, |limit| limit.bytes);
        bytes(&self.limits) < bytes(&self.on_tarn)
    }

    /// The markers that keep the offsets of the `addition` between `from` and the end.
    pub(crate) fn padding_bytes(&self, from: i64, addition: &Addition) -> i64 {
        let records = addition.records;
        match self.partition.state.kept {
            Some(_) => MARKER_BYTES.saturating_mul((self.partition.end - from - records).max(0)),
            None => 0,
        }
    }

    /// The records that no run has copied yet, and the markers that pad Kafka's log.
    async fn remainder(&self, depth: Depth) -> Result<Addition> {
        let partition = self.partition;
        let mut addition = self.copy_from(partition.state.next.offset, depth).await?;
        addition.marker_bytes = MARKER_BYTES.saturating_mul(partition.padding.forecast.markers);
        Ok(addition)
    }

    /// The copy of the records from this offset on Tarn on, without markers.
    pub(crate) async fn copy_from(&self, offset: i64, depth: Depth) -> Result<Addition> {
        let partition = self.partition;
        let rules = self.limits.applied_to(partition.rules);
        let weigh = |batches: &mut [Batch], from: i64| {
            partition.hide_mirrored(batches);
            Addition::packed(batches, from, &rules)
        };
        addition::measure(self.tarn, self.key(), offset..partition.end, depth, &weigh).await
    }
}

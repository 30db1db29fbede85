//! A partition that has something left to copy, and the measurement of that rest. Changes nothing.

use tarn_admin::brokers::{Brokers, Key, Result};

use crate::copy::addition::{self, Addition, Depth};
use crate::copy::batches::Batch;
use crate::copy::limits::Limits;
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::run::partition::Partition;

pub(crate) struct Pending<'a> {
    pub(crate) partition: &'a Partition,
    /// The connections of its lane.
    pub(crate) tarn: &'a Brokers,
    pub(crate) kafka: &'a Brokers,
    pub(crate) exists_on_kafka: bool,
    /// Those that Kafka has during the copy.
    pub(crate) limits: Limits,
    /// How much is read for a first measurement.
    pub(crate) depth: Depth,
    /// What the run appends.
    pub(crate) addition: Addition,
}

impl Pending<'_> {
    pub(crate) fn key(&self) -> &Key {
        &self.partition.key
    }

    /// Sets `addition`.
    pub(crate) async fn measure(&mut self) -> Result<()> {
        self.addition = self.remainder(self.depth).await?;
        Ok(())
    }

    /// The records that no run has copied yet, and the markers that pad Kafka's log.
    pub(crate) async fn remainder(&self, depth: Depth) -> Result<Addition> {
        let partition = self.partition;
        let mut addition = self.copy_from(partition.state.next.offset, depth).await?;
        addition.marker_bytes = MARKER_BYTES.saturating_mul(partition.padding.forecast.markers);
        Ok(addition)
    }

    /// The copy of the records from this offset on Tarn on, without markers.
    pub(crate) async fn copy_from(&self, offset: i64, depth: Depth) -> Result<Addition> {
        let partition = self.partition;
        let rules = self.limits.applied_to(partition.rules);
        let decompresses = self.limits.decompresses;
        let weigh = |batches: &mut [Batch], from: i64| {
            partition.hide_mirrored(batches);
            Addition::packed(batches, from, &rules, decompresses)
        };
        addition::measure(self.tarn, self.key(), offset..partition.end, depth, &weigh).await
    }
}

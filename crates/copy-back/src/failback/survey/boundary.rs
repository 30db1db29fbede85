//! Compares the batches that the two clusters have at one offset.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_records::BatchHeader;

use crate::copy::records::batch_at;
use crate::failback::run::connections::Connections;
use crate::failback::run::copier::Copier;

/// One connection reads less than this before others are open.
const PARALLEL_BYTES_MIN: usize = 1 << 20;

/// What each cluster has at one offset.
#[derive(Default)]
pub(crate) struct Batches {
    on_tarn: Option<BatchHeader>,
    pub(crate) on_kafka: Option<BatchHeader>,
}

impl Batches {
    pub(crate) async fn at(
        key: &Key,
        offset: i64,
        (tarn, kafka): (&Brokers, &Brokers),
    ) -> Result<Batches> {
        if offset < 0 {
            return Ok(Batches::default());
        }
        let on_tarn = batch_at(tarn, key, offset, 1).await?;
        let bytes = on_tarn.map_or(1, |header| header.size() as i32);
        let on_kafka = batch_at(kafka, key, offset, bytes).await?;
        Ok(Batches { on_tarn, on_kafka })
    }

    /// As [`Batches::at`] for many partitions, over more connections if the batches are large.
    /// Returns none if both clusters are near, and leaves out those whose connection fails.
    pub(crate) async fn read_ahead(
        offsets: &BTreeMap<Key, i64>,
        lane: Copier<'_>,
    ) -> Result<BTreeMap<Key, Batches>> {
        let mut connections = Connections::new(lane);
        if connections.is_single() {
            return Ok(BTreeMap::new());
        }
        let keys = Vec::from_iter(offsets.keys());
        let mut reads = Vec::new();
        for (key, offset) in offsets {
            reads.push(batch_at(lane.tarn, key, *offset, 1));
        }
        let on_tarn = overlap(reads).await?;
        let bytes: usize = on_tarn.iter().flatten().map(|header| header.size()).sum();
        let assigned = match bytes >= PARALLEL_BYTES_MIN {
            true => connections.assign(&keys).await,
            false => vec![lane.kafka; keys.len()],
        };
        let mut reads = Vec::new();
        for ((key, on_tarn), kafka) in keys.into_iter().zip(on_tarn).zip(assigned) {
            reads.push(async move {
                let bytes = on_tarn.map_or(1, |header| header.size() as i32);
                match batch_at(kafka, key, offsets[key], bytes).await {
                    Ok(on_kafka) => Ok(Some((key.clone(), Batches { on_tarn, on_kafka }))),
                    Err(_) if kafka.retry_limit.is_zero() => Ok(None),
                    Err(error) => Err(error),
                }
            });
        }
        Ok(overlap(reads).await?.into_iter().flatten().collect())
    }

    /// `None` if one of the clusters has no batch there.
    pub(crate) fn is_same(&self) -> Option<bool> {
        let (here, there) = self.on_tarn.zip(self.on_kafka)?;
        // Compaction keeps the range and the producer of a batch, and sets a delete horizon.
        let origin = |it: &BatchHeader| (it.base_offset, it.last_offset_delta, it.producer_id);
        let is_whole =
            |it: &BatchHeader| it.record_count > it.last_offset_delta && !it.has_delete_horizon();
        let may_be_compacted = !is_whole(&here) || !is_whole(&there);
        Some(origin(&here) == origin(&there) && (here.crc == there.crc || may_be_compacted))
    }
}

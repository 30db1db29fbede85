//! Record values of the mirror scenarios and filling topics with them as fast as the source takes
//! them. Batches are built once and sent again and again: what a mirror does with a batch does not
//! depend on whether it has seen its bytes before.

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::records::Compression;
use tarn_model::Random;
use tarn_tests::raw::RawClient;

use super::wire::{self, Topic};

/// Bytes of each record's value.
pub const VALUE_BYTES: usize = 1000;
/// Fills a batch of 256 KiB, the tuned producer's batch size.
const RECORDS_PER_BATCH: usize = 256;
/// Raw value bytes of one batch.
pub const BATCH_VALUE_BYTES: u64 = (VALUE_BYTES * RECORDS_PER_BATCH) as u64;
const DIFFERENT_BATCHES: u64 = 32;
/// Batches in one request, one partition each.
const PARTITIONS_PER_REQUEST: usize = 8;

/// Generates payloads; the same seed gives the same bytes in each run.
#[derive(Clone, Debug)]
pub struct Dice(Random);

impl Dice {
    /// A generator with a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Random(seed))
    }

    /// `VALUE_BYTES` random bytes.
    pub fn random_value(&mut self) -> Bytes {
        let mut value = Vec::with_capacity(VALUE_BYTES + 8);
        while value.len() < VALUE_BYTES {
            value.extend_from_slice(&self.0.number().to_le_bytes());
        }
        value.truncate(VALUE_BYTES);
        value.into()
    }
}

/// Uncompressed batches of random values, all different.
fn batches() -> Result<Vec<Bytes>> {
    (0..DIFFERENT_BATCHES)
        .map(|seed| {
            let mut dice = Dice::new(seed);
            let values = Vec::from_iter((0..RECORDS_PER_BATCH).map(|_| dice.random_value()));
            wire::batch(&values, Compression::None)
        })
        .collect()
}

/// Appends `value_bytes` of raw values (rounded up to whole rounds of batches) to a topic, spread
/// evenly over its partitions; gives the raw bytes that were written.
///
/// # Errors
/// The source refuses.
pub fn fill(port: u16, topic: &Topic, value_bytes: u64) -> Result<u64> {
    let partitions: Vec<i32> = (0..topic.partitions).collect();
    let batches = batches()?;
    let per_partition = value_bytes
        .div_ceil(BATCH_VALUE_BYTES)
        .div_ceil(partitions.len() as u64)
        .max(1);
    let mut client = RawClient::connect(port)?;
    let mut next = batches.iter().cycle();
    for _ in 0..per_partition {
        for group in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let request = group
                .iter()
                .map(|p| Ok((*p, next.next().context("there are batches")?.clone())))
                .collect::<Result<_>>()?;
            wire::produce(&mut client, &topic.name, request)?;
        }
    }
    Ok(per_partition * partitions.len() as u64 * BATCH_VALUE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_size() {
        assert_eq!(Dice::new(7).random_value().len(), VALUE_BYTES);
    }
}

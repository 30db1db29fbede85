//! Logs whose records and batches differ in size. The requests are those of Kafka 2.1.

use std::f64::consts::TAU;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::records::Compression;
use tarn_model::Random;
use tarn_tests::raw::RawClient;
use tarn_tests::wait;

use super::wire::{self, topic_name};

const RECORD_BYTES_MAX: usize = 900_000;
const CREATE_TOPICS_VERSION: i16 = 3;
const PRODUCE_VERSION: i16 = 7;
const LIMIT: Duration = Duration::from_secs(60);

/// The sizes of the values of one batch.
type Batch = Vec<usize>;

/// How the sizes vary.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Uneven {
    /// Log-normal sizes around 2 kB, in batches of up to 16 kB and 8 records.
    Documents,
    /// 2,000 batches of one 10 kB record alternate with 1,200 batches of 150 records of 100 bytes.
    Phases,
    /// Runs of equal batches, each with 1 to 2,000 records of 100 bytes to 900 kB.
    Runs,
}

impl Uneven {
    /// Creates `topic` with one partition, and appends at least `bytes`. Returns the records.
    pub(crate) fn fill(self, client: &mut RawClient, topic: &str, bytes: u64) -> Result<i64> {
        create(client, topic)?;
        let filler = Bytes::from(vec![b'x'; RECORD_BYTES_MAX]);
        let mut records = 0;
        for sizes in self.batches(usize::try_from(bytes)?) {
            let values = Vec::from_iter(sizes.iter().map(|size| filler.slice(..*size)));
            let batch = wire::batch(&values, Compression::None)?;
            wait::until(LIMIT, "the new partition accepts a batch", || {
                let appended = client.append(topic, 0, batch.clone(), 1, PRODUCE_VERSION);
                appended.map_err(|response| format!("{response:?}"))
            });
            records += i64::try_from(sizes.len())?;
        }
        Ok(records)
    }

    /// The same batches in every run.
    fn batches(self, bytes: usize) -> Vec<Batch> {
        let mut random = Random(1);
        let (mut batches, mut total) = (Vec::new(), 0);
        while total < bytes {
            for batch in self.next_batches(&mut random) {
                if total < bytes {
                    total += batch.iter().sum::<usize>();
                    batches.push(batch);
                }
            }
        }
        batches
    }

    fn next_batches(self, random: &mut Random) -> Vec<Batch> {
        match self {
            Self::Documents => documents(random),
            Self::Phases => [vec![vec![10_000]; 2_000], vec![vec![100; 150]; 1_200]].concat(),
            Self::Runs => {
                let size: usize = random.pick([100, 1_000, 10_000, 100_000, RECORD_BYTES_MAX]);
                let records: usize = random.pick([1, 10, 150, 2_000]);
                let records = records.min(RECORD_BYTES_MAX / size);
                let run_bytes: usize = random.pick([100_000, 1_000_000, 4_000_000]);
                let length = (run_bytes / (size * records)).clamp(1, 2_000);
                vec![vec![size; records]; length]
            }
        }
    }
}

fn documents(random: &mut Random) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for _ in 0..1_000 {
        let normal = (-2.0 * fraction(random).ln()).sqrt() * (TAU * fraction(random)).cos();
        let size = ((11.0 + 2.2 * normal).exp2() as usize).clamp(1, RECORD_BYTES_MAX);
        match batches.last_mut() {
            Some(open) if open.len() < 8 && open.iter().sum::<usize>() + size <= 16_000 => {
                open.push(size);
            }
            _ => batches.push(vec![size]),
        }
    }
    batches
}

/// Above 0, and at most 1.
fn fraction(random: &mut Random) -> f64 {
    ((random.number() >> 11) + 1) as f64 / (1_u64 << 53) as f64
}

fn create(client: &mut RawClient, topic: &str) -> Result<()> {
    let wanted = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(60_000);
    let response = client.call(CREATE_TOPICS_VERSION, &request)?;
    let is_created = response.topics.iter().all(|it| it.error_code == 0);
    ensure!(is_created, "{topic} cannot be created: {response:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shape_is_uneven_and_fits_the_default_batch_limit() {
        let wanted = 50_000_000;
        for shape in [Uneven::Documents, Uneven::Phases, Uneven::Runs] {
            let batches = shape.batches(wanted);
            let sizes = Vec::from_iter(batches.iter().map(|it| it.iter().sum::<usize>()));
            assert!(sizes.iter().all(|it| (1..=RECORD_BYTES_MAX).contains(it)));
            let total: usize = sizes.iter().sum();
            assert!((wanted..wanted + RECORD_BYTES_MAX).contains(&total));
            let records = || batches.iter().flatten().copied();
            assert!(records().max().unwrap() >= 100 * records().min().unwrap());
        }
    }
}

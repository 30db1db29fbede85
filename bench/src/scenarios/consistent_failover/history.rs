//! What a failover kept, found by comparing segment files and not from Tarn's own report.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::records::RecordBatchDecoder;
use tarn_tests::kafka::Kafka;
use tarn_tests::segments::{self, Batch};
use tarn_tests::tarn::Tarn;

use crate::mirroring::wire::Topic;

const COMMIT: i16 = 1;
const MAX_TIMESTAMP_AT: usize = 35;

/// A batch at the source.
#[derive(Clone, Copy)]
struct Entry {
    offset: i64,
    appended_ms: i64,
    /// The key of its records, if they are transactional.
    transaction: Option<u64>,
    /// The time of its COMMIT marker in this partition.
    committed_ms: Option<i64>,
}

/// The logs of the killed source, in the order of [`crate::mirroring::wire::log_ends`].
pub(super) struct History {
    partitions: Vec<(String, i32)>,
    logs: Vec<Vec<Entry>>,
}

/// Ages count back from the source's last append.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Of the oldest batch that was not copied.
    pub(super) slowest_age_ms: i64,
    /// Of the oldest commit whose records are not committed after the failover.
    pub(super) point_age_ms: i64,
    /// The transactions that are committed in part.
    pub(super) torn: usize,
}

impl History {
    pub(super) fn read(kafka: &Kafka, topics: &[Topic]) -> Result<Self> {
        let (mut partitions, mut logs) = (Vec::new(), Vec::new());
        for topic in topics {
            for partition in 0..topic.partitions {
                let dir = kafka.partition_dir(&topic.name, partition);
                logs.push(entries(&segments::batches(&dir)?)?);
                partitions.push((topic.name.clone(), partition));
            }
        }
        Ok(Self { partitions, logs })
    }

    /// `tarn` has failed over and is stopped. `copied` are its log ends before the failover.
    pub(super) fn outcome(&self, tarn: &Tarn, copied: &[i64]) -> Result<Outcome> {
        let mut kept = Vec::new();
        for (topic, partition) in &self.partitions {
            let batches = segments::batches(&tarn.partition_dir(topic, *partition))?;
            kept.push(commit_times(&batches)?.into_keys().collect());
        }
        compare(&self.logs, copied, &kept)
    }
}

/// `kept` has the offsets of the batches that are committed after the failover.
fn compare(logs: &[Vec<Entry>], copied: &[i64], kept: &[BTreeSet<i64>]) -> Result<Outcome> {
    let last = logs.iter().flatten().map(|it| it.appended_ms).max();
    let last = last.context("the source has no records")?;
    let (mut slowest, mut point) = (last, last);
    let (mut present, mut missing) = (BTreeSet::new(), BTreeSet::new());
    for ((log, end), kept) in logs.iter().zip(copied).zip(kept) {
        for entry in log {
            if entry.offset >= *end {
                slowest = slowest.min(entry.appended_ms);
            }
            if kept.contains(&entry.offset) {
                present.extend(entry.transaction);
            } else {
                missing.extend(entry.transaction);
                point = point.min(entry.committed_ms.unwrap_or(last));
            }
        }
    }
    Ok(Outcome {
        slowest_age_ms: last - slowest,
        point_age_ms: last - point,
        torn: present.intersection(&missing).count(),
    })
}

fn entries(batches: &[Batch]) -> Result<Vec<Entry>> {
    let commits = commit_times(batches)?;
    let entry = |batch: &Batch| {
        Ok(Entry {
            offset: batch.base_offset,
            appended_ms: timestamp(batch)?,
            transaction: transaction(batch)?,
            committed_ms: commits.get(&batch.base_offset).copied(),
        })
    };
    batches.iter().map(entry).collect()
}

/// The time of the COMMIT marker of each committed batch, by the batch's offset.
fn commit_times(batches: &[Batch]) -> Result<BTreeMap<i64, i64>> {
    let mut open: HashMap<i64, Vec<i64>> = HashMap::new();
    let mut committed = BTreeMap::new();
    for batch in batches {
        let offsets = open.entry(batch.producer_id()).or_default();
        match batch.control_type() {
            None => offsets.push(batch.base_offset),
            Some(COMMIT) => {
                let time = timestamp(batch)?;
                committed.extend(offsets.drain(..).map(|offset| (offset, time)));
            }
            Some(_) => offsets.clear(),
        }
    }
    Ok(committed)
}

fn timestamp(batch: &Batch) -> Result<i64> {
    let rest = batch.bytes.get(MAX_TIMESTAMP_AT..);
    let field = rest.and_then(<[u8]>::first_chunk);
    Ok(i64::from_be_bytes(*field.context("a batch is too short")?))
}

fn transaction(batch: &Batch) -> Result<Option<u64>> {
    let records = RecordBatchDecoder::decode(&mut Bytes::copy_from_slice(&batch.bytes))?.records;
    let Some(first) = records.first().filter(|it| it.transactional && !it.control) else {
        return Ok(None);
    };
    let key = first.key.as_deref().context("a record has no key")?;
    Ok(Some(u64::from_be_bytes(key.try_into()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transaction `n` has a batch at offset `2n` at `100n` ms, and its marker 10 ms later.
    fn log() -> Vec<Entry> {
        let transaction = |n: i64| {
            let records = Entry {
                offset: 2 * n,
                appended_ms: 100 * n,
                transaction: Some(n.unsigned_abs()),
                committed_ms: Some(100 * n + 10),
            };
            let marker = Entry {
                offset: 2 * n + 1,
                appended_ms: 100 * n + 10,
                transaction: None,
                committed_ms: None,
            };
            [records, marker]
        };
        (0..4).flat_map(transaction).collect()
    }

    fn outcome(copied: [i64; 2], kept: [&[i64]; 2]) -> (i64, i64, usize) {
        let kept = kept.map(|it| it.iter().copied().collect());
        let it = compare(&[log(), log()], &copied, &kept).unwrap();
        (it.slowest_age_ms, it.point_age_ms, it.torn)
    }

    #[test]
    fn a_complete_copy_loses_nothing() {
        assert_eq!(outcome([8, 8], [&[0, 2, 4, 6]; 2]), (0, 0, 0));
    }

    #[test]
    fn the_point_is_the_oldest_commit_that_is_not_kept() {
        assert_eq!(outcome([8, 6], [&[0], &[0]]), (10, 200, 0));
    }

    #[test]
    fn a_transaction_that_is_kept_in_one_partition_is_torn() {
        assert_eq!(outcome([8, 4], [&[0, 2, 4, 6], &[0, 2]]), (110, 100, 2));
    }
}

//! Finds which cluster the applications have used since the failover, for each topic in which a log
//! is replaced. Changes nothing.
//!
//! A topic without new records on Tarn is either idle, or its applications have stayed on Kafka. In
//! the second case, Kafka has accepted records after the failover. `supersession.rs` has the
//! evidence that dates a record.
//!
//! Guards M-75.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Result};
use tarn_admin::overlap::overlap;
use tarn_wire::Str;

use crate::copy::batches::Batch;
use crate::failback::checkpoint::Checkpoint;
use crate::failback::context::{Context, Transfer};
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::partition::Partition;
use crate::failback::survey::supersession::{Accepted, Dating, RecordedEnd, recorded_ends};

/// What has been written to one topic since the failover.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// In any partition.
    pub(crate) is_written_on_tarn: bool,
    /// The records that Kafka is known to have accepted after the failover. They are counted only
    /// if the topic was not written on Tarn.
    pub(crate) later_records: i64,
}

impl Usage {
    /// Whether a deletion would erase the current work of the applications. Pure.
    pub(crate) fn is_only_on_kafka(self) -> bool {
        !self.is_written_on_tarn && self.later_records > 0
    }
}

/// Counts the records that Kafka has accepted after the failover. Pure.
struct LaterRecords {
    dating: Dating,
    count: i64,
}

impl LaterRecords {
    fn new(state: &Checkpoint, end: Option<RecordedEnd>) -> LaterRecords {
        // Records that follow the old log were written after an earlier run had chosen to replace
        // it. After a copy, they can come from applications that have returned.
        let has_copied = state.copy.is_some() || state.returned_at.is_some();
        let count = match has_copied {
            true => 0,
            false => state.kafka_only.records,
        };
        LaterRecords {
            dating: Dating::new(state, end),
            count,
        }
    }

    /// Takes the committed batches in their order.
    fn add(&mut self, base_offset: KafkaOffset, max_timestamp: i64, records: i32) {
        if self.dating.date_at(base_offset, max_timestamp) == Accepted::AfterFailover {
            self.count += i64::from(records);
        }
    }
}

/// The usage of each topic that has an old log to delete.
pub(crate) async fn of_replaced_topics(
    context: &Context<'_>,
    copy: &Transfer,
) -> Result<BTreeMap<Str, Usage>> {
    let mut usages = BTreeMap::new();
    for (topic, _) in copy.lanes.replacing().await.into_keys() {
        usages.insert(topic, Usage::default());
    }
    let lanes = copy.lanes.lock_all().await;
    let mut partitions = Vec::from_iter(&copy.absent);
    for lane in &lanes {
        partitions.extend(&lane.partitions);
    }
    partitions.retain(|partition| usages.contains_key(&partition.key.0));
    let mut reads = Vec::new();
    for partition in &partitions {
        reads.push(partition.is_written_on_tarn(&context.tarn));
    }
    let written = overlap(reads).await?;
    for (partition, is_written) in partitions.iter().zip(written) {
        let usage = usages.entry(partition.key.0.clone()).or_default();
        usage.is_written_on_tarn |= is_written;
    }

    partitions.retain(|partition| !usages[&partition.key.0].is_written_on_tarn);
    if partitions.is_empty() {
        return Ok(usages);
    }
    let topics = Vec::from_iter(usages.keys().map(Str::to_string));
    let ends = recorded_ends(context, &topics).await;
    let mut scans = Vec::new();
    for partition in &partitions {
        let end = ends.get(&partition.key).copied();
        scans.push(count_later_records(partition, end, &copy.kafka));
    }
    let counts = overlap(scans).await?;
    for (partition, records) in partitions.iter().zip(counts) {
        let usage = usages.entry(partition.key.0.clone()).or_default();
        usage.later_records += records;
    }
    Ok(usages)
}

async fn count_later_records(
    partition: &Partition,
    end: Option<RecordedEnd>,
    kafka: &Brokers,
) -> Result<i64> {
    let state = &partition.state;
    let Some(replacement) = state.replacement else {
        return Ok(0);
    };
    let mut later = LaterRecords::new(state, end);
    let add = |batch: &Batch| {
        let header = &batch.header;
        if batch.is_visible {
            let base_offset = KafkaOffset::reported(header.base_offset);
            later.add(base_offset, header.max_timestamp, header.record_count);
        }
        Ok(())
    };
    // A lost record below the start was mirrored, and so precedes the failover.
    let lost = replacement.lost.from.get().max(state.start)..replacement.lost.to.get();
    partition.scan(kafka, lost, add).await?;
    Ok(later.count)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The failover was at offset 10 and at time 1,000.
    const REPLACING: &str = r#"{"target":1,"failedOverAtMs":1000,"producerId":3,"sequence":0,
        "start":10,"next":{"offset":0,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":1010,"kafkaOnly":{"records":0,"from":0,"to":0},"intent":null,
        "isResuming":false,"replacement":{"stage":"planned","oldEnd":1010,"completeFrom":0,
        "lost":{"records":1000,"from":10,"to":1010},"bytes":0}}"#;

    #[test]
    fn records_after_the_old_log_show_the_use_of_kafka_only_if_no_copy_precedes_them() {
        let mut state: Checkpoint = serde_json::from_str(REPLACING).unwrap();
        state.kafka_only.records = 3;
        assert_eq!(LaterRecords::new(&state, None).count, 3);
        state.returned_at = Some(KafkaOffset::reported(1_020));
        assert_eq!(LaterRecords::new(&state, None).count, 0);
    }

    #[test]
    fn a_topic_is_used_only_on_kafka_if_kafka_alone_has_accepted_records_since_the_failover() {
        let state: Checkpoint = serde_json::from_str(REPLACING).unwrap();
        // Kafka has one lost record, and then a batch of 999. The columns are the timestamps of
        // both, Kafka's recorded end and its time, whether Tarn was written, and the decision.
        for (timestamps, recorded, is_written_on_tarn, expected) in [
            // After a false alarm, the link returns before the 999 records, later or not at all.
            ([900, 2_000], Some((11, 1_500)), false, true),
            ([900, 2_000], Some((1_010, 3_000)), false, true),
            ([900, 2_000], None, false, true),
            // The producer sets old timestamps, or none.
            ([5, 5], Some((11, 1_500)), false, true),
            ([-1, -1], Some((11, 1_500)), false, true),
            // An idle topic has lost records in an outage.
            ([900, 1_000], Some((1_010, 3_000)), false, false),
            ([900, 950], Some((10, 800)), false, false),
            ([-1, -1], Some((1_010, 3_000)), false, false),
            // The producer's clock is ahead, but Kafka had the records before the failover.
            ([2_000, 2_000], Some((1_010, 950)), false, false),
            // The applications have moved, and a forgotten producer has not.
            ([900, 2_000], Some((11, 1_500)), true, false),
        ] {
            let end = recorded.map(|(offset, at_ms)| RecordedEnd {
                offset: KafkaOffset::reported(offset),
                at_ms,
            });
            let mut later = LaterRecords::new(&state, end);
            later.add(KafkaOffset::reported(10), timestamps[0], 1);
            later.add(KafkaOffset::reported(11), timestamps[1], 999);
            let usage = Usage {
                is_written_on_tarn,
                later_records: later.count,
            };
            let case = format!("{timestamps:?} {recorded:?}");
            assert_eq!(usage.is_only_on_kafka(), expected, "{case}");
            assert!(!expected || usage.later_records == 999, "{case}");
        }
    }
}

//! Finds the compacted topics to which Kafka has accepted writes since the failover. Their values
//! can be newer than Tarn's. Changes nothing.
//!
//! The end offset that Tarn has recorded for Kafka's log dates the records on one side of it. On
//! the other side, only a timestamp after the failover is evidence, because producers can set older
//! timestamps.
//!
//! If a second failover has reverted a cutover, the applications have used Kafka in between. Those
//! records are dated against the second failover, and only by their timestamps.
//!
//! Guards M-44.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use tarn_admin::brokers::{Key, Result};
use tarn_mirror_model::failback::is_failback_producer;
use tarn_wire::Str;

use crate::copy::batches::Batch;
use crate::failback::checkpoint::Checkpoint;
use crate::failback::context::Context;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::lanes::Lanes;

/// How long Tarn may take to report the end offsets that it has recorded.
const LOSS_WAIT: Duration = Duration::from_secs(10);

/// Kafka's log ended at `offset` at this time.
#[derive(Clone, Copy)]
struct RecordedEnd {
    offset: KafkaOffset,
    at_ms: i64,
}

/// The offsets of Kafka's own records that only their timestamps can date. `None` if the offsets
/// show that Kafka has accepted one after the failover. Pure.
fn undated(state: &Checkpoint, end: Option<RecordedEnd>) -> Option<Range<i64>> {
    let only = state.kafka_only;
    let earlier_end = end.filter(|end| end.at_ms <= state.failed_over_at_ms);
    let later_end = end.filter(|end| end.at_ms > state.failed_over_at_ms);
    let later_offsets = [
        later_end.map(|end| end.offset),
        state.copy.map(|(first, _)| first),
        state.returned_at,
    ];
    if later_offsets
        .into_iter()
        .flatten()
        .any(|from| only.to > from)
    {
        return None;
    }
    // A record below the start of the copy was mirrored, and so precedes the failover.
    let from = earlier_end.map_or(only.from, |end| end.offset.max(only.from));
    Some(from.get().max(state.start)..only.to.get())
}

/// Those of the sorted `tables` that have such writes.
pub(crate) async fn written_since_failover(
    context: &Context<'_>,
    lanes: &Lanes,
    tables: &[String],
) -> Result<BTreeSet<String>> {
    let ends = recorded_ends(context, tables).await;
    let mut written = BTreeSet::new();
    for lane in lanes.lock_all().await {
        for partition in &lane.partitions {
            let (state, topic) = (&partition.state, partition.key.0.to_string());
            if state.kafka_only.records == 0 || tables.binary_search(&topic).is_err() {
                continue;
            }
            let only = state.kafka_only;
            let offsets = match partition.reverted_return {
                Some(_) => Some(only.from.get().max(state.start)..only.to.get()),
                None => undated(state, ends.get(&partition.key).copied()),
            };
            let reverted_at_ms = context.fence.candidate(&topic).since_ms;
            let mut is_written = offsets.is_none();
            let date = |batch: &Batch| {
                let header = &batch.header;
                let failed_over_at_ms = match partition.reverted_return {
                    Some(offset) if header.base_offset >= offset.get() => reverted_at_ms,
                    _ => state.failed_over_at_ms,
                };
                is_written |= batch.is_visible
                    && !is_failback_producer(header.producer_id)
                    && header.max_timestamp > failed_over_at_ms;
                Ok(())
            };
            let offsets = offsets.unwrap_or_default();
            partition.scan(&lane.kafka, offsets, date).await?;
            written.extend(is_written.then_some(topic));
        }
    }
    Ok(written)
}

/// The first end that Kafka has reported after the failover, or else the last one before it.
async fn recorded_ends(context: &Context<'_>, topics: &[String]) -> BTreeMap<Key, RecordedEnd> {
    let Context { admin, mirror, .. } = context;
    let loss = admin.recorded_loss(&mirror.mirror, topics, LOSS_WAIT).await;
    let mut ends = BTreeMap::new();
    for row in loss.partitions() {
        if let Some((offset, at_ms)) = row.source_end.zip(row.source_end_at_ms) {
            let key = (Str::from(row.topic.as_str()), row.partition);
            let offset = KafkaOffset::reported(offset);
            ends.insert(key, RecordedEnd { offset, at_ms });
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_end_or_an_earlier_copy_dates_the_records_that_only_kafka_has() {
        // The failover was at offset 0 and time 1,000. Only Kafka has the offsets 0 to 2.
        for (end, returned_at, expected) in [
            (None, None, Some(0..3)),
            (Some((2, 900)), None, Some(2..3)),
            (Some((2, 2_000)), None, None),
            (Some((3, 2_000)), None, Some(0..3)),
            (None, Some(1), None),
            (None, Some(3), Some(0..3)),
        ] {
            let mut state = Checkpoint {
                failed_over_at_ms: 1_000,
                returned_at: returned_at.map(KafkaOffset::reported),
                ..Checkpoint::default()
            };
            state.kafka_only.add(0..3, 3);
            let recorded = end.map(|(offset, at_ms)| RecordedEnd {
                offset: KafkaOffset::reported(offset),
                at_ms,
            });
            assert_eq!(undated(&state, recorded), expected, "{end:?}");
        }
    }
}

//! Finds the values in Kafka's compacted topics that the copy supersedes, although they can be
//! newer than Tarn's. Changes nothing.
//!
//! A value that Kafka accepted before the failover is older than every copied one. The end offset
//! that Tarn has recorded for Kafka's log dates the records on one side of it. On the other side,
//! only a timestamp after the failover is evidence, because producers can set older timestamps.
//!
//! Guards M-44.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_admin::brokers::{Key, Result};
use tarn_admin::overlap::overlap;
use tarn_records::Record;
use tarn_wire::Str;
use tokio::sync::Semaphore;

use crate::copy::batches::Batch;
use crate::copy::key_slices::{KEYS_MAX, KeySlices, Latest};
use crate::failback::checkpoint::{self, Checkpoint};
use crate::failback::checks::newer_values::NewerValues;
use crate::failback::context::Context;
use crate::failback::kafka_offset::KafkaOffset;
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::OtherWriter;
use crate::failback::survey::pending::Pending;

/// How long Tarn may take to report the end offsets that it has recorded.
const LOSS_WAIT: Duration = Duration::from_secs(10);

/// When Kafka accepted a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    BeforeFailover,
    Unknown,
    AfterFailover,
}

/// Kafka's log ended at `offset` at this time.
#[derive(Clone, Copy)]
pub(crate) struct RecordedEnd {
    pub(crate) offset: KafkaOffset,
    pub(crate) at_ms: i64,
}

/// Dates the records of Kafka's log, in their order. Pure.
pub(crate) struct Dating {
    failed_over_at_ms: i64,
    /// Kafka had the records below this offset before the failover.
    before_to: Option<KafkaOffset>,
    /// Kafka accepted the records from this offset on after the failover.
    after_from: Option<KafkaOffset>,
}

impl Dating {
    pub(crate) fn new(state: &Checkpoint, end: Option<RecordedEnd>) -> Dating {
        let failed_over_at_ms = state.failed_over_at_ms;
        let earlier_end = end.filter(|end| end.at_ms <= failed_over_at_ms);
        let later_end = end.filter(|end| end.at_ms > failed_over_at_ms);
        let later_offsets = [
            later_end.map(|end| end.offset),
            state.copy.map(|(first, _)| first),
            state.returned_at,
        ];
        Dating {
            failed_over_at_ms,
            before_to: earlier_end.map(|end| end.offset),
            after_from: later_offsets.into_iter().flatten().min(),
        }
    }

    fn date(&mut self, record: &Record) -> Accepted {
        self.date_at(KafkaOffset::reported(record.offset), record.timestamp)
    }

    pub(crate) fn date_at(&mut self, offset: KafkaOffset, timestamp: i64) -> Accepted {
        if self.after_from.is_some_and(|from| offset >= from) {
            Accepted::AfterFailover
        } else if self.before_to.is_some_and(|to| offset < to) {
            Accepted::BeforeFailover
        } else if timestamp > self.failed_over_at_ms {
            // All later records were accepted later, whatever their timestamps.
            self.after_from = Some(offset);
            Accepted::AfterFailover
        } else {
            Accepted::Unknown
        }
    }
}

/// One key that Kafka has since the logs diverged.
#[derive(Clone, Copy, Default)]
struct Entry {
    on_kafka: Latest,
    /// `None` if a failback has written Kafka's latest record.
    accepted: Option<Accepted>,
    to_copy: Latest,
}

/// The keys whose value on Kafka the copy replaces with another value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Superseded {
    /// Kafka accepted the value after the failover.
    pub(crate) after_failover: i64,
    /// It is unknown when Kafka accepted the value.
    pub(crate) undated: i64,
    /// Applications have written since the end of an earlier copy, so the table cannot be
    /// reconciled.
    pub(crate) has_returned: bool,
    /// Records that Tarn accepts after the plan may supersede further values that can be newer.
    pub(crate) may_grow: bool,
}

/// Compares Kafka's own records with those that remain to be copied. Pure.
struct Keys {
    entries: KeySlices<Entry>,
    dating: Dating,
    newer: NewerValues,
}

impl Keys {
    fn add_from_kafka(&mut self, record: &Record, is_copy: bool) {
        let accepted = (!is_copy).then(|| self.dating.date(record));
        let is_newer = accepted == Some(Accepted::AfterFailover);
        self.newer.add_from_kafka(record, is_newer);
        self.entries.update(record, |entry, latest| {
            entry.on_kafka = latest;
            entry.accepted = accepted;
        });
    }

    /// Call it after all of Kafka's records.
    fn add_from_tarn(&mut self, record: &Record) {
        self.newer.add_from_tarn(record);
        if self.entries.get(record).is_some() {
            self.entries
                .update(record, |entry, latest| entry.to_copy = latest);
        }
    }

    fn end_pass(&mut self, superseded: &mut Superseded) {
        for entry in self.entries.end_pass() {
            let is_untouched = entry.to_copy.offset < 0;
            superseded.may_grow |= is_untouched && entry.accepted == Some(Accepted::Unknown);
            if is_untouched || entry.to_copy.value == entry.on_kafka.value {
                continue;
            }
            match entry.accepted {
                Some(Accepted::AfterFailover) => superseded.after_failover += 1,
                Some(Accepted::Unknown) => superseded.undated += 1,
                Some(Accepted::BeforeFailover) | None => {}
            }
        }
    }
}

/// The result for each topic. Also sets `Partition::newer_values`, unless the options allow the
/// copy to supersede those values.
/// `diverged` has the compacted partitions with records that only Kafka has.
pub(crate) async fn find(
    context: &Context<'_>,
    diverged: &[Pending<'_>],
) -> Result<BTreeMap<Str, Superseded>> {
    let mut by_topic: BTreeMap<Str, Superseded> = BTreeMap::new();
    if diverged.is_empty() {
        return Ok(by_topic);
    }
    let mut topics = Vec::from_iter(diverged.iter().map(|it| it.partition.key.0.to_string()));
    topics.sort();
    topics.dedup();
    let ends = recorded_ends(context, &topics).await;
    let room = Semaphore::new(KEYS_MAX);
    let mut jobs = Vec::new();
    for table in diverged {
        let end = ends.get(&table.partition.key).copied();
        let newer = NewerValues::new(table.partition.end, KEYS_MAX / diverged.len());
        jobs.push(compare(table, end, newer, &room));
    }
    let results = overlap(jobs).await?;
    for (table, (found, _)) in diverged.iter().zip(&results) {
        let total = by_topic.entry(table.partition.key.0.clone()).or_default();
        total.after_failover += found.after_failover;
        total.undated += found.undated;
        total.has_returned |= found.has_returned;
        total.may_grow |= found.may_grow;
    }
    let options = &context.options;
    for (table, (_, newer)) in diverged.iter().zip(results) {
        if newer.is_empty() {
            continue;
        }
        let total = by_topic.entry(table.partition.key.0.clone()).or_default();
        if options.accept_removal || (options.reconcile_tables && !total.has_returned) {
            total.may_grow = true;
        } else {
            table.partition.newer_values.get_or_init(|| newer);
        }
    }
    Ok(by_topic)
}

/// Keeps the findings of the plan for the partitions of a second survey. A value that only that
/// survey has read was not compared, so it counts as the record of another producer.
pub(crate) async fn carry_over(planned: &Lanes, surveyed: &Lanes) {
    let findings = planned.map(|it| (it.state.kafka_next, std::mem::take(&mut it.newer_values)));
    let mut findings = findings.await;
    let carry = surveyed.map(|partition| {
        let Some((read_to, newer_values)) = findings.remove(&partition.key) else {
            return;
        };
        partition.newer_values = newer_values;
        if partition.rules.is_compacted && partition.state.kafka_only.to > read_to {
            let writer = OtherWriter::Appended(read_to.get());
            partition.other_writer.get_or_insert(writer);
        }
    });
    carry.await;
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

async fn compare(
    table: &Pending<'_>,
    end: Option<RecordedEnd>,
    newer: NewerValues,
    room: &Semaphore,
) -> Result<(Superseded, NewerValues)> {
    let partition = table.partition;
    let state = &partition.state;
    // A record below the start of the copy was mirrored, and so precedes the failover.
    let on_kafka = state.kafka_only.from.get().max(state.start)..state.kafka_next.get();
    let next = state.next.offset;
    let keys_max = (on_kafka.end - on_kafka.start).clamp(0, KEYS_MAX as i64);
    let _reserved = room.acquire_many(keys_max as u32).await;
    let mut keys = Keys {
        entries: KeySlices::new(KEYS_MAX),
        dating: Dating::new(state, end),
        newer,
    };
    let mut superseded = Superseded {
        has_returned: state.returned_at.is_some_and(|at| state.kafka_only.to > at),
        ..Superseded::default()
    };
    while keys.entries.needs_pass() {
        let add = |batch: &Batch| {
            let producer_id = batch.header.producer_id;
            let is_copy =
                producer_id == state.producer_id || checkpoint::is_reconciling(producer_id);
            if batch.is_visible {
                for record in batch.records()? {
                    let record = record?;
                    if record.offset >= on_kafka.start {
                        keys.add_from_kafka(&record, is_copy);
                    }
                }
            }
            Ok(())
        };
        partition.scan(table.kafka, on_kafka.clone(), add).await?;
        let add = |batch: &Batch| {
            if batch.is_visible && partition.spanning.copies(&batch.header) {
                for record in batch.records()? {
                    let record = record?;
                    if record.offset >= next {
                        keys.add_from_tarn(&record);
                    }
                }
            }
            Ok(())
        };
        partition.scan(table.tarn, next..partition.end, add).await?;
        keys.end_pass(&mut superseded);
    }
    Ok((superseded, keys.newer))
}

#[cfg(test)]
mod tests {
    use super::Accepted::{AfterFailover, BeforeFailover, Unknown};
    use super::*;

    /// The failover was at offset 0 and time 1,000.
    const UNCOPIED: &str = r#"{"target":1,"failedOverAtMs":1000,"producerId":3,"sequence":0,
        "start":0,"next":{"offset":0,"epoch":-1},"records":0,"expired":0,"copy":null,
        "kafkaNext":3,"kafkaOnly":{"records":3,"from":0,"to":3},"intent":null,
        "isResuming":false}"#;

    fn uncopied() -> Checkpoint {
        serde_json::from_str(UNCOPIED).unwrap()
    }

    /// Kafka's log ended at offset 2 at this time.
    fn end_at(at_ms: i64) -> RecordedEnd {
        let offset = KafkaOffset::reported(2);
        RecordedEnd { offset, at_ms }
    }

    /// `word` is `KEY=VALUE`, or `KEY` for a tombstone.
    fn record(offset: i64, word: &str, timestamp: i64) -> Record {
        let mut fields = word.split('=').map(|field| field.to_owned().into());
        Record {
            offset,
            timestamp,
            attributes: 0,
            key: fields.next(),
            value: fields.next(),
            headers: Vec::new(),
        }
    }

    fn dates(mut dating: Dating, timestamps: [i64; 3]) -> [Accepted; 3] {
        [0, 1, 2].map(|index| dating.date(&record(index as i64, "k", timestamps[index])))
    }

    #[test]
    fn offsets_date_a_record_and_only_a_late_timestamp_adds_to_them() {
        let before = BeforeFailover;
        let after = AfterFailover;
        for (recorded_at_ms, timestamps, expected) in [
            (Some(900), [5, 5_000, 5], [before, before, Unknown]),
            (Some(900), [5, 5, 1_001], [before, before, after]),
            (Some(2_000), [5, -1, -1], [Unknown, Unknown, after]),
            (Some(2_000), [1_000, 1_001, 5], [Unknown, after, after]),
            (None, [5, -1, 1_000], [Unknown; 3]),
            (None, [1_001, -1, 5], [after; 3]),
        ] {
            let dating = Dating::new(&uncopied(), recorded_at_ms.map(end_at));
            assert_eq!(dates(dating, timestamps), expected, "{timestamps:?}");
        }
        let mut returned = uncopied();
        returned.returned_at = Some(KafkaOffset::reported(1));
        let dating = Dating::new(&returned, None);
        assert_eq!(dates(dating, [5; 3]), [Unknown, after, after]);
    }

    #[test]
    fn a_key_counts_if_the_copy_changes_a_value_that_can_be_newer() {
        // Kafka's third record is the first after the failover. `+` marks a copied record.
        for (on_kafka, to_copy, expected) in [
            ("a=1 b=1 c=1", "d=2", [0, 0]),
            ("a=1 b=1 c=1", "a=2 d=2", [0, 1]),
            ("a=1 b=1 c=1", "a=2 c=2 c=3", [1, 1]),
            ("a=1 b=1 a=2", "a", [1, 0]),
            ("a=1 b=1 c", "c=2", [1, 0]),
            ("a=1 b=1 c=1", "c=2 c=1", [0, 0]),
            ("a=1 b=1 c=1 +c=2", "c=3", [0, 0]),
        ] {
            let mut keys = Keys {
                entries: KeySlices::new(KEYS_MAX),
                dating: Dating::new(&uncopied(), Some(end_at(2_000))),
                newer: NewerValues::new(0, KEYS_MAX),
            };
            for (word, offset) in on_kafka.split(' ').zip(0..) {
                let record = record(offset, word.trim_start_matches('+'), 5);
                keys.add_from_kafka(&record, word.starts_with('+'));
            }
            for (word, offset) in to_copy.split(' ').zip(0..) {
                keys.add_from_tarn(&record(offset, word, 5));
            }
            let mut found = Superseded::default();
            keys.end_pass(&mut found);
            let counts = [found.after_failover, found.undated];
            assert_eq!(counts, expected, "{on_kafka} and {to_copy}");
        }
    }
}

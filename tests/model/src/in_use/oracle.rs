//! Judges Kafka after an outage or a mistake, by the applications' ledger and the printed bounds.
//!
//! Every reader must have read Kafka to its end. What a reader repeats on Tarn is not judged,
//! because a failover cannot know how far the readers got after the link broke.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::bounds::{Bounds, Measure, NO_GROUP};
use super::ledger::{
    Definition, Fate, Ledger, Message, NO_TIMESTAMP, Reads, Side, now_ms, table_of,
};
use super::shell::Clusters;
use super::topics::{Retention, Topic};
use crate::requests::Result;

/// More than a record needs besides its value, even in a batch of its own.
const RECORD_OVERHEAD_BYTES: usize = 100;

#[derive(Debug, PartialEq, Eq)]
enum Harm {
    /// Kafka lacks acknowledged records that the topic's limits would have kept.
    RecordsGone { topic: Topic, numbers: Vec<u64> },
    /// Kafka has records again that were deleted on purpose.
    ErasedRecordsBack { topic: Topic, records: String },
    /// A key of a table does not have the right value that was acknowledged last.
    ValueGone {
        topic: Topic,
        key: String,
        expected: Option<u64>,
        found: Option<u64>,
    },
    /// A table has two histories, and the operator has chosen neither.
    TableMixed(Topic),
    /// A reader or a topic exceeds its bound. A group that has lost its progress repeats records.
    BeyondBound {
        measure: Measure,
        reader: &'static str,
        topic: Topic,
        numbers: Vec<u64>,
        bound: u64,
    },
    /// Kafka lacks a topic that is in use.
    TopicGone(Topic),
    /// Kafka has a topic again that was deleted on purpose.
    RetiredTopicBack(Topic),
    /// A config, or the number of partitions or replicas, is not what the topic's owner has chosen.
    DefinitionChanged {
        topic: Topic,
        name: String,
        expected: Option<String>,
        found: Option<String>,
    },
}

fn verdict_of(harms: &[Harm]) -> Result {
    harms.is_empty().then_some(()).ok_or(format!("{harms:?}"))
}

/// Judges the records that Kafka has now, by the right `retention` of each topic.
///
/// # Errors
/// The list of harms.
pub fn judge(
    clusters: &dyn Clusters,
    retention: fn(Topic) -> Retention,
    ledger: &Ledger,
    bounds: &Bounds,
) -> Result {
    let mut kafka = BTreeMap::new();
    for topic in ledger.topics() {
        kafka.insert(topic, clusters.messages(topic)?);
    }
    let oracle = Oracle {
        ledger,
        bounds,
        retention,
        kafka: &kafka,
        now_ms: now_ms(),
    };
    clusters.note(&format!("The plans have announced {bounds:?}"));
    verdict_of(&oracle.harms()).inspect_err(|_| {
        for (topic, found) in &kafka {
            let written = Vec::from_iter(ledger.messages(*topic));
            clusters.note(&format!("{topic:?} got {written:?}, and has {found:?}"));
        }
    })
}

pub(super) fn judge_definition(
    topic: Topic,
    expected: Option<&Definition>,
    found: Option<&Definition>,
) -> Result {
    verdict_of(&definition_harms(topic, expected, found))
}

/// Compares a topic on Kafka with what its owner has chosen. `None` means that there is no topic.
fn definition_harms(
    topic: Topic,
    expected: Option<&Definition>,
    found: Option<&Definition>,
) -> Vec<Harm> {
    let (expected, found) = match (expected, found) {
        (Some(expected), Some(found)) => (expected, found),
        (Some(_), None) => return vec![Harm::TopicGone(topic)],
        (None, Some(_)) => return vec![Harm::RetiredTopicBack(topic)],
        (None, None) => return Vec::new(),
    };
    let mut harms = Vec::new();
    for name in BTreeSet::from_iter(expected.keys().chain(found.keys())) {
        if expected.get(name) != found.get(name) {
            harms.push(Harm::DefinitionChanged {
                topic,
                name: name.clone(),
                expected: expected.get(name).cloned(),
                found: found.get(name).cloned(),
            });
        }
    }
    harms
}

struct Oracle<'a> {
    ledger: &'a Ledger,
    bounds: &'a Bounds,
    retention: fn(Topic) -> Retention,
    /// Kafka's committed records, after a retention check and a compaction.
    kafka: &'a BTreeMap<Topic, Vec<Message>>,
    /// A time after those records were read.
    now_ms: i64,
}

/// What a reader has read on Kafka, although it had read the record before on either cluster.
fn repeated_on_kafka(reads: &Reads) -> Vec<u64> {
    let mut seen = BTreeSet::new();
    let mut repeated = Vec::new();
    for &(side, number) in reads {
        let is_first = seen.insert(number);
        if !is_first && side == Side::Kafka {
            repeated.push(number);
        }
    }
    repeated
}

impl Oracle<'_> {
    fn harms(&self) -> Vec<Harm> {
        let mixed = self.ledger.mixed_tables.iter();
        let mut harms = Vec::from_iter(mixed.map(|table| Harm::TableMixed(*table)));
        for topic in self.ledger.topics() {
            harms.extend(self.erased_records_back(topic));
            match (self.retention)(topic) {
                Retention::Compaction => harms.extend(self.values_gone(topic)),
                Retention::Purge => {}
                Retention::Age(_) | Retention::Size(_) => {
                    harms.extend(self.records_gone(topic));
                    harms.extend(self.beyond(Measure::Twice, NO_GROUP, topic, self.twice(topic)));
                }
            }
        }
        for (&(reader, topic), reads) in &self.ledger.reads {
            let repeated = repeated_on_kafka(reads);
            let mut skipped = self.retained(topic);
            skipped.retain(|number| reads.iter().all(|(_, read)| read != number));
            harms.extend(self.beyond(Measure::Repeats, reader, topic, repeated));
            harms.extend(self.beyond(Measure::Skips, reader, topic, skipped));
        }
        harms
    }

    fn on_kafka(&self, topic: Topic) -> &[Message] {
        self.kafka.get(&topic).map_or(&[], Vec::as_slice)
    }

    fn numbers_on_kafka(&self, topic: Topic) -> impl Iterator<Item = u64> {
        let messages = self.on_kafka(topic).iter();
        messages.filter_map(|message| message.number)
    }

    /// A later tombstone can equal an erased one.
    fn erased_records_back(&self, topic: Topic) -> Option<Harm> {
        let writes = |must_not_return: bool| {
            let writes = self.ledger.written(topic).iter();
            let chosen = writes.filter(move |written| written.must_not_return == must_not_return);
            chosen.map(|written| &written.message)
        };
        let mut back = Vec::from_iter(self.on_kafka(topic));
        back.retain(|message| message.is_among(writes(true)) && !message.is_among(writes(false)));
        let records = format!("{back:?}");
        (!back.is_empty()).then_some(Harm::ErasedRecordsBack { topic, records })
    }

    /// The numbers that Kafka would certainly have without the outage or the mistake.
    fn retained(&self, topic: Topic) -> Vec<u64> {
        let mut retained = Vec::new();
        let mut later_bytes = 0;
        for written in self.ledger.written(topic).iter().rev() {
            let message = &written.message;
            let can_expire = match (self.retention)(topic) {
                // Without a timestamp, the age is that of the segment's file, which is new.
                Retention::Age(_) if message.timestamp_ms == NO_TIMESTAMP => false,
                Retention::Age(limit_ms) => self.now_ms - message.timestamp_ms > limit_ms,
                Retention::Size(limit_bytes) => later_bytes >= limit_bytes,
                Retention::Compaction => true,
                Retention::Purge => false,
            };
            if !can_expire && written.fate.is_none() {
                retained.extend(message.number);
            }
            later_bytes += message.bytes + RECORD_OVERHEAD_BYTES;
        }
        retained.reverse();
        retained
    }

    /// Work that was acknowledged twice must be on Kafka twice.
    fn records_gone(&self, topic: Topic) -> Option<Harm> {
        let mut present = Vec::from_iter(self.numbers_on_kafka(topic));
        let mut numbers = Vec::new();
        for number in self.retained(topic) {
            match present.iter().position(|found| *found == number) {
                Some(index) => _ = present.swap_remove(index),
                None => numbers.push(number),
            }
        }
        (!numbers.is_empty()).then_some(Harm::RecordsGone { topic, numbers })
    }

    fn values_gone(&self, topic: Topic) -> Vec<Harm> {
        let on_kafka = table_of(self.on_kafka(topic));
        let mut harms = Vec::new();
        for key in table_of(self.ledger.messages(topic)).into_keys() {
            let found = on_kafka.get(key).copied().flatten();
            let (expected, later) = self.right_value(topic, key);
            if found == expected || later.contains(&found) {
                continue;
            }
            harms.push(Harm::ValueGone {
                topic,
                key: key.to_owned(),
                expected,
                found,
            });
        }
        harms
    }

    /// The last value of a key that must stay, and the unmirrored values that follow it.
    fn right_value(&self, topic: Topic, key: &str) -> (Option<u64>, Vec<Option<u64>>) {
        let mut later = Vec::new();
        let writes = self.ledger.written(topic).iter().rev();
        for written in writes.filter(|written| written.message.key.as_deref() == Some(key)) {
            match written.fate {
                None => return (written.message.number, later),
                Some(Fate::Erased) => break,
                Some(Fate::Discarded) => {}
                Some(Fate::Unmirrored) => later.push(written.message.number),
            }
        }
        (None, later)
    }

    /// The numbers that Kafka has a second time, and the results that the failover lost and that
    /// were produced again on Tarn, with the same key and another number.
    fn twice(&self, topic: Topic) -> Vec<u64> {
        let mut present = BTreeSet::new();
        let mut numbers = Vec::from_iter(self.numbers_on_kafka(topic));
        numbers.retain(|number| !present.insert(*number));
        let mut later_keys_on_tarn = BTreeSet::new();
        for written in self.ledger.written(topic).iter().rev() {
            let (Some(key), Some(number)) = (&written.message.key, written.message.number) else {
                continue;
            };
            let is_absent = !present.contains(&number) || written.fate == Some(Fate::Discarded);
            if is_absent || self.ledger.mirrored_results.contains(&number) {
                continue;
            }
            if written.side == Side::Tarn {
                later_keys_on_tarn.insert(key);
            } else if later_keys_on_tarn.contains(key) {
                numbers.push(number);
            }
        }
        numbers
    }

    fn beyond(
        &self,
        measure: Measure,
        reader: &'static str,
        topic: Topic,
        numbers: Vec<u64>,
    ) -> Option<Harm> {
        let mut bound = self.bounds.get(measure, reader, topic);
        if measure == Measure::Repeats {
            // No plan knows a reader without a group, which gets both copies of a replayed record.
            bound = bound.max(self.ledger.replays.get(&topic).copied().unwrap_or(0));
        }
        let is_beyond = numbers.len() as u64 > bound;
        is_beyond.then_some(Harm::BeyondBound {
            measure,
            reader,
            topic,
            numbers,
            bound,
        })
    }
}

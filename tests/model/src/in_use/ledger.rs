//! What the applications wrote and read. It has neither offsets nor anything that Tarn reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::topics::Topic;
use crate::requests::Result;

/// The timestamp of a record that has none.
pub const NO_TIMESTAMP: i64 = -1;

/// The time of day of the applications and of both clusters.
pub fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// The effective configs of a topic, and how many partitions and replicas it has.
pub type Definition = BTreeMap<String, String>;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The source of the mirror.
    Kafka,
    /// The standby.
    Tarn,
}

/// A record that an application has written, or that a cluster has.
#[derive(Clone)]
pub struct Message {
    /// Outside a table, records with the same key are the same work.
    pub key: Option<String>,
    /// The value, or `None` in a tombstone. Records with the same number are the same work.
    pub number: Option<u64>,
    /// It can be [`NO_TIMESTAMP`].
    pub timestamp_ms: i64,
    /// The value is padded to this size.
    pub bytes: usize,
}

impl Message {
    /// A record without a key.
    pub fn new(number: u64, timestamp_ms: i64) -> Self {
        Self {
            key: None,
            number: Some(number),
            timestamp_ms,
            bytes: 0,
        }
    }

    /// A record of a table.
    pub fn keyed(key: String, number: Option<u64>, timestamp_ms: i64) -> Self {
        Self {
            key: Some(key),
            number,
            timestamp_ms,
            bytes: 0,
        }
    }

    /// Timestamps are not compared, because a cluster can replace them.
    pub(super) fn is_among<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> bool {
        let mut others = others.into_iter();
        others.any(|other| other.number == self.number && other.key == self.key)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(key) = &self.key {
            write!(f, "{key}=")?;
        }
        match self.number {
            Some(number) => write!(f, "{number}"),
            None => write!(f, "null"),
        }
    }
}

/// Why Kafka does not have to keep a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It was deleted on purpose.
    Erased,
    /// It was written and deleted while the link between the clusters was broken.
    Unmirrored,
    /// The operator has chosen another history, or it only repeats an earlier write.
    Discarded,
}

/// The two histories of a table, from a failover until the applications return.
#[derive(Default)]
struct Fork {
    /// Kafka has values that Tarn lacks.
    differs_on_kafka: bool,
    /// Kafka has accepted one of them since the failover.
    is_written_on_kafka: bool,
    is_written_on_tarn: bool,
    is_chosen: bool,
}

/// An acknowledged or committed write.
pub(super) struct Written {
    pub(super) message: Message,
    pub(super) side: Side,
    pub(super) fate: Option<Fate>,
    /// Kafka lacked it after an intended deletion, even if that deletion has not removed it.
    pub(super) must_not_return: bool,
}

/// The numbers that a reader has processed, in order, each with its cluster.
pub(super) type Reads = Vec<(Side, u64)>;

/// All that the oracle knows of the applications.
#[derive(Default)]
pub struct Ledger {
    /// What the owners have chosen for the topics that are in use. An outage has none.
    pub definitions: BTreeMap<Topic, Definition>,
    /// The writes to both clusters, in the order of their acknowledgements.
    pub(super) writes: BTreeMap<Topic, Vec<Written>>,
    /// A group is named by its id.
    pub(super) reads: BTreeMap<(&'static str, Topic), Reads>,
    /// The numbers of the results that the billing group found on Tarn when it moved there.
    pub(crate) mirrored_results: BTreeSet<u64>,
    /// While the link is broken, how many writes each topic had before.
    mirrored_counts: BTreeMap<Topic, usize>,
    /// How many records the operator has chosen to replay. Kafka has each of them twice.
    pub(super) replays: BTreeMap<Topic, u64>,
    forks: BTreeMap<Topic, Fork>,
    /// The topics whose writes to Tarn the operator has given up, including the later ones.
    left_on_tarn: BTreeSet<Topic>,
    /// The tables that have returned with two histories, of which the operator has chosen none.
    pub(super) mixed_tables: BTreeSet<Topic>,
}

impl Ledger {
    /// Notes that a cluster has acknowledged these records.
    pub fn wrote(&mut self, side: Side, topic: Topic, messages: Vec<Message>) {
        if let Some(fork) = self.forks.get_mut(&topic) {
            fork.is_written_on_kafka |= side == Side::Kafka;
            fork.is_written_on_tarn |= side == Side::Tarn;
        }
        let is_left = side == Side::Tarn && self.left_on_tarn.contains(&topic);
        self.add(side, topic, messages, is_left.then_some(Fate::Discarded));
    }

    fn add(&mut self, side: Side, topic: Topic, messages: Vec<Message>, fate: Option<Fate>) {
        let written = messages.into_iter().map(|message| Written {
            message,
            side,
            fate,
            must_not_return: false,
        });
        self.writes.entry(topic).or_default().extend(written);
    }

    /// Notes that a reader has processed these numbers.
    pub fn read(&mut self, reader: &'static str, side: Side, topic: Topic, numbers: &[u64]) {
        let reads = self.reads.entry((reader, topic)).or_default();
        reads.extend(numbers.iter().map(|&number| (side, number)));
    }

    /// Notes a replay of so many records. They take room in a topic with a size limit.
    pub fn replayed(&mut self, topic: Topic, records: usize) {
        *self.replays.entry(topic).or_default() += records as u64;
        let last = self.messages(topic).next_back().cloned();
        let copies = Vec::from_iter(last.into_iter().cycle().take(records));
        self.add(Side::Tarn, topic, copies, Some(Fate::Discarded));
    }

    /// A failover has left these records of a table on Tarn.
    pub(super) fn fork(&mut self, table: Topic, on_tarn: &[Message]) {
        let writes = self.written(table).iter().filter(|it| it.fate.is_none());
        let mut tables = [table_of(writes.map(|it| &it.message)), table_of(on_tarn)];
        for values in &mut tables {
            values.retain(|_, value| value.is_some());
        }
        let differs = tables[0] != tables[1];
        self.left_on_tarn.remove(&table);
        let fork = self.forks.entry(table).or_default();
        if fork.is_chosen {
            *fork = Fork::default();
        }
        fork.differs_on_kafka |= differs;
    }

    /// The operator has chosen the table that one side has now, with that side's later writes.
    pub(super) fn keep_table(&mut self, table: Topic, side: Side, kept: Vec<Message>) -> Result {
        let fork = self.forks.entry(table).or_default();
        if side == Side::Tarn && fork.is_written_on_kafka {
            return Err(format!("an answer replaces newer values of {table:?}"));
        }
        fork.is_chosen = true;
        for written in self.writes.entry(table).or_default() {
            written.fate = Some(Fate::Discarded);
        }
        match side {
            Side::Kafka => self.left_on_tarn.insert(table),
            Side::Tarn => self.left_on_tarn.remove(&table),
        };
        self.add(side, table, kept, None);
        Ok(())
    }

    /// The operator has chosen not to copy a topic that only Tarn has.
    pub(super) fn leave_on_tarn(&mut self, topic: Topic) {
        self.left_on_tarn.insert(topic);
        for written in self.writes.entry(topic).or_default() {
            written.fate = Some(Fate::Discarded);
        }
    }

    /// The applications return to Kafka.
    pub(super) fn join_forks(&mut self) {
        for (table, fork) in std::mem::take(&mut self.forks) {
            let has_own_history = fork.differs_on_kafka || fork.is_written_on_kafka;
            if has_own_history && fork.is_written_on_tarn && !fork.is_chosen {
                self.mixed_tables.insert(table);
            }
        }
    }

    /// Tarn lacks what is written from now on, until [`Ledger::end_lag`].
    pub fn begin_lag(&mut self) {
        let counts = self.writes.iter().map(|(topic, all)| (*topic, all.len()));
        self.mirrored_counts = BTreeMap::from_iter(counts);
    }

    /// Tarn has again all that Kafka has.
    pub fn end_lag(&mut self) {
        self.mirrored_counts.clear();
    }

    /// A mistake has left only these records on Kafka. Nothing can return those that Tarn lacks.
    pub(super) fn deleted_by_mistake(&mut self, topic: Topic, left: &[Message]) {
        let mirrored = self.mirrored_counts.get(&topic).copied();
        let writes = self.writes.get_mut(&topic).into_iter().flatten();
        for written in writes.skip(mirrored.unwrap_or(usize::MAX)) {
            if !written.message.is_among(left) {
                written.fate = Some(Fate::Unmirrored);
            }
        }
    }

    /// The owner has reduced the records on Kafka from `before` to `left`. A record that was lost
    /// before still counts as lost.
    pub(super) fn deleted_on_purpose(
        &mut self,
        topic: Topic,
        before: &[Message],
        left: &[Message],
    ) {
        let writes = self.writes.get_mut(&topic).into_iter().flatten();
        for written in writes.filter(|written| !written.message.is_among(left)) {
            written.must_not_return = true;
            if written.message.is_among(before) {
                written.fate = Some(Fate::Erased);
            }
        }
    }

    /// Notes the value that the owner of a topic in use has given a config.
    pub(super) fn chose(&mut self, topic: Topic, config: &str, value: &str) {
        let definition = self.definitions.entry(topic).or_default();
        definition.insert(config.to_owned(), value.to_owned());
    }

    /// The topics that have been written to.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        self.writes.keys().copied()
    }

    /// All writes to a topic, in order.
    pub fn messages(&self, topic: Topic) -> impl DoubleEndedIterator<Item = &Message> {
        self.written(topic).iter().map(|written| &written.message)
    }

    pub(super) fn written(&self, topic: Topic) -> &[Written] {
        self.writes.get(&topic).map_or(&[], Vec::as_slice)
    }
}

/// The last value of each key.
pub fn table_of<'a>(
    messages: impl IntoIterator<Item = &'a Message>,
) -> BTreeMap<&'a str, Option<u64>> {
    let mut table = BTreeMap::new();
    for message in messages {
        if let Some(key) = &message.key {
            table.insert(key.as_str(), message.number);
        }
    }
    table
}

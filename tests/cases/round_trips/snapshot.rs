//! What `read_committed` consumers and administrators see on a cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) type Table = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) timestamp: i64,
    pub(super) key: String,
    /// `None` in a tombstone.
    pub(super) value: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) stable: i64,
    pub(super) end: i64,
    pub(super) records: Vec<Record>,
}

#[derive(Debug)]
pub(super) struct Config {
    /// The effective value.
    pub(super) value: String,
    pub(super) is_set_on_topic: bool,
}

#[derive(Debug)]
pub(super) struct TopicState {
    pub(super) id: String,
    pub(super) configs: BTreeMap<String, Config>,
    pub(super) logs: Vec<Log>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) index: usize,
}

/// A user who may read a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Acl {
    pub(super) topic: String,
    pub(super) principal: String,
}

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub(super) topics: BTreeMap<String, TopicState>,
    /// By group.
    pub(super) offsets: BTreeMap<String, BTreeMap<Partition, i64>>,
    pub(super) acls: BTreeSet<Acl>,
}

pub(super) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("a time after 1970").as_millis() as i64
}

impl Record {
    pub(super) fn text(&self) -> &str {
        self.value.as_deref().unwrap_or("tombstone")
    }

    pub(super) fn number(&self) -> i64 {
        self.text().parse().expect("a number")
    }
}

impl Log {
    pub(super) fn since(&self, offset: i64) -> &[Record] {
        &self.records[self.before(offset).len()..]
    }

    pub(super) fn before(&self, offset: i64) -> &[Record] {
        &self.records[..self
            .records
            .partition_point(|record| record.offset < offset)]
    }

    pub(super) fn has(&self, offset: i64) -> bool {
        self.records.iter().any(|record| record.offset == offset)
    }
}

impl TopicState {
    pub(super) fn is_compacted(&self) -> bool {
        self.configs["cleanup.policy"].value == "compact"
    }

    /// The timestamp below which retention may delete records at the time `now_ms`.
    pub(super) fn expiry(&self, now_ms: i64) -> i64 {
        match self.configs["retention.ms"]
            .value
            .parse::<i64>()
            .expect("a number")
        {
            retention_ms if retention_ms < 0 || self.is_compacted() => i64::MIN,
            retention_ms => now_ms - retention_ms,
        }
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.logs.iter().flat_map(|log| &log.records)
    }

    pub(super) fn table(&self) -> Table {
        let mut table = Table::new();
        for record in self.records() {
            match &record.value {
                Some(value) => table.insert(record.key.clone(), value.clone()),
                None => table.remove(&record.key),
            };
        }
        table
    }
}

impl std::fmt::Display for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

impl Snapshot {
    pub(super) fn logs(&self) -> impl Iterator<Item = (Partition, &Log)> {
        self.topics.iter().flat_map(|(name, state)| {
            state.logs.iter().enumerate().map(|(index, log)| {
                let topic = name.clone();
                (Partition { topic, index }, log)
            })
        })
    }

    pub(super) fn log(&self, partition: &Partition) -> Option<&Log> {
        self.topics.get(&partition.topic)?.logs.get(partition.index)
    }

    /// 0 if the partition does not exist.
    pub(super) fn end(&self, partition: &Partition) -> i64 {
        self.log(partition).map_or(0, |log| log.end)
    }

    /// 0 if the group has none, because all of them then start at the beginning.
    pub(super) fn offset(&self, group: &str, partition: &Partition) -> i64 {
        self.offsets[group].get(partition).copied().unwrap_or(0)
    }

    pub(super) fn unread(&self, group: &str, partition: &Partition) -> &[Record] {
        let offset = self.offset(group, partition);
        self.log(partition).map_or(&[], |log| log.since(offset))
    }

    /// Whether both have the topic, with the same ID.
    pub(super) fn shares(&self, other: &Snapshot, topic: &str) -> bool {
        let both = self.topics.get(topic).zip(other.topics.get(topic));
        both.is_some_and(|(ours, theirs)| ours.id == theirs.id)
    }

    /// The partitions that were written to after the `earlier` snapshot.
    pub(super) fn written_since(&self, earlier: &Snapshot) -> Vec<String> {
        let grown = self
            .logs()
            .filter(|(partition, log)| log.end > earlier.end(partition));
        let describe = |(partition, log): (Partition, &Log)| {
            format!(
                "{partition} from {} to {}",
                earlier.end(&partition),
                log.end
            )
        };
        grown.map(describe).collect()
    }
}

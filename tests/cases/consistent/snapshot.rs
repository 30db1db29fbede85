//! What clients see on a cluster: records through librdkafka, log bounds and group offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message, Offset, TopicPartitionList};

use super::admin::{Admin, LIMIT, Partition};
use super::load::{LATEST, PARTITIONS, client_config};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) offset: i64,
    pub(super) key: String,
    pub(super) value: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) stable: i64,
    pub(super) end: i64,
    pub(super) records: Vec<Record>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    Committed,
    Uncommitted,
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) logs: BTreeMap<Partition, Log>,
    pub(super) offsets: BTreeMap<&'static str, BTreeMap<Partition, i64>>,
}

pub(super) fn partitions(topic: &str) -> impl Iterator<Item = Partition> {
    let count = if topic.ends_with(LATEST) {
        1
    } else {
        PARTITIONS
    };
    (0..count).map(move |partition| (topic.to_owned(), partition))
}

impl Snapshot {
    /// Reads the offsets first, as an application that starts right now does.
    pub(super) fn take(
        admin: &Admin,
        topics: &[&str],
        groups: &[&'static str],
        isolation: Isolation,
    ) -> Snapshot {
        let offsets = groups.iter().map(|&it| (it, admin.offsets(it, true)));
        let offsets = offsets.collect();
        // A consumer for each topic, because the event for a partition's end does not name one.
        let logs = thread::scope(|scope| {
            let reader = |&topic| scope.spawn(move || read(admin, topic, isolation));
            let readers = Vec::from_iter(topics.iter().map(reader));
            BTreeMap::from_iter(readers.into_iter().flat_map(|it| it.join().unwrap()))
        });
        Snapshot { logs, offsets }
    }

    /// The records of a topic, partition by partition.
    pub(super) fn records(&self, topic: &str) -> impl Iterator<Item = (&Partition, &Record)> {
        let logs = self.logs.iter().filter(move |it| it.0.0 == topic);
        logs.flat_map(|(partition, log)| log.records.iter().map(move |it| (partition, it)))
    }

    /// The last value of each key.
    pub(super) fn table(&self, topic: &str) -> BTreeMap<&str, &str> {
        let records = self.records(topic);
        records.map(|(_, it)| (&*it.key, &*it.value)).collect()
    }
}

fn consumer(admin: &Admin, isolation: Isolation) -> BaseConsumer {
    let addresses = admin.0.iter().map(|port| format!("127.0.0.1:{port}"));
    let level = match isolation {
        Isolation::Committed => "read_committed",
        Isolation::Uncommitted => "read_uncommitted",
    };
    client_config(&Vec::from_iter(addresses).join(","))
        .set("group.id", "auditor")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", level)
        .set("enable.partition.eof", "true")
        .set("fetch.wait.max.ms", "50")
        .set("check.crcs", "true")
        .create()
        .unwrap()
}

fn read(admin: &Admin, topic: &str, isolation: Isolation) -> BTreeMap<Partition, Log> {
    let (mut logs, mut assignment) = (BTreeMap::new(), TopicPartitionList::new());
    for partition in partitions(topic) {
        let log = Log {
            start: admin.log_start(&partition),
            stable: admin.last_stable_offset(&partition),
            end: admin.high_watermark(&partition),
            records: Vec::new(),
        };
        (assignment.add_partition_offset(topic, partition.1, Offset::Offset(log.start))).unwrap();
        logs.insert(partition, log);
    }
    let consumer = consumer(admin, isolation);
    consumer.assign(&assignment).unwrap();
    let mut unread = BTreeSet::from_iter(logs.keys().map(|it| it.1));
    let (deadline, mut last_error) = (Instant::now() + LIMIT, None);
    while !unread.is_empty() {
        let in_time = Instant::now() < deadline;
        assert!(in_time, "{topic} {unread:?} has no end: {last_error:?}");
        match consumer.poll(Duration::from_millis(20)) {
            Some(Ok(message)) => {
                let text = |it: Option<&[u8]>| String::from_utf8_lossy(it.unwrap_or(b"")).into();
                let partition = (topic.to_owned(), message.partition());
                logs.get_mut(&partition).unwrap().records.push(Record {
                    offset: message.offset(),
                    key: text(message.key()),
                    value: text(message.payload()),
                });
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => _ = unread.remove(&partition),
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
    }
    logs
}

//! The mistakes of docs/mistakes.md, and the application that must have every record afterwards.
//!
//! A producer writes to a topic while its undo runs, but not before. So the previews in the
//! transcript have the same numbers in every run.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Message};
use regex::Regex;
use serde_json::{Value, json};
use tarn_tests::driver::Cluster;
use tarn_tests::tarn::{Tarn, run_mirror};
use tarn_tests::wait;

use super::{LIMIT, await_offset};
use crate::archive::undo::{
    DAY_MS, await_config, now_ms, numbered, read, recreate, set, table, values, write, write_at,
};
use crate::archive::{delete_records, succeeds, time_text};

/// The topics that the application reads.
const LOGS: [&str; 3] = ["audit", "clicks", "visits"];
/// The topics that get the records `live N`.
const LIVE: [&str; 4] = ["audit", "clicks", "visits", "prices"];
const BEFORE_THE_MISTAKES: Range<u32> = 0..10;
const AFTER_THE_MISTAKES: Range<u32> = 10..20;
/// The topics that both clusters have at the end.
const REMAINING: [&str; 7] = [
    "audit", "clicks", "prices", "profiles", "signups", "stock", "visits",
];
/// The status suggests a time up to six seconds before a deletion, which needs a point.
const LEAD_MS: i64 = 7_000;
/// Kafka's default. A plan does not compare the records with such a limit, so the copy meets it.
const MESSAGE_BYTES: i64 = 1_048_588;
/// What the previews must say, whatever the transcript has recorded.
const STATEMENTS: [&str; 6] = [
    "shop would read up to 600 records of audit again",
    "retention.ms is 432000000",
    "cleanup.policy is delete, and was compact",
    "signups: create it with 1 partition",
    "old-orders: the source has deleted it",
    "profiles: resume its compaction",
];

/// Keeps writing `live N` to some topics.
struct Producer {
    topics: Vec<&'static str>,
    /// The thread ends when this is dropped.
    running: Sender<()>,
    /// Returns the number after the last record.
    thread: JoinHandle<u32>,
}

impl Producer {
    fn start(kafka: Cluster, topics: Vec<&'static str>) -> Producer {
        let (running, stop) = mpsc::channel();
        let names = topics.clone();
        let thread = thread::spawn(move || {
            let mut next = AFTER_THE_MISTAKES.end;
            loop {
                for topic in &names {
                    write(&kafka, topic, "live", next..next + 1);
                }
                next += 1;
                let pause = stop.recv_timeout(Duration::from_millis(300));
                if pause != Err(RecvTimeoutError::Timeout) {
                    return next;
                }
            }
        });
        Producer {
            topics,
            running,
            thread,
        }
    }

    /// Returns each topic with the number of its live records.
    fn stop(self) -> Vec<(&'static str, u32)> {
        drop(self.running);
        let written = self.thread.join().unwrap();
        Vec::from_iter(self.topics.into_iter().map(|topic| (topic, written)))
    }
}

/// Waits for a point that is begun after now, and returns its time.
fn next_point(standby: &Tarn) -> i64 {
    let now_ms = now_ms();
    wait::until(LIMIT, "two more restore points", || {
        let list = succeeds(&standby.bootstrap(), "restore prod --list");
        let times = list["pointsMs"].as_array().unwrap().iter();
        let mut later = times.filter_map(|time| time.as_i64().filter(|time_ms| *time_ms > now_ms));
        later.nth(1).ok_or(list.to_string())
    })
}

/// Waits until the status reports deletions in exactly these topics. Returns the times that it
/// advises for `--since`.
fn await_reported(standby: &Tarn, topics: &[&str]) -> BTreeMap<String, i64> {
    let expected = BTreeSet::from_iter(topics.iter().copied());
    wait::until(LIMIT, &format!("the status reports {topics:?}"), || {
        let output = run_mirror(&standby.bootstrap(), "status prod --json");
        let status: Value = serde_json::from_str(&output.stdout).unwrap();
        let verdict = &status["mirrors"][0]["verdict"];
        let mut reported = BTreeSet::new();
        let mut times = BTreeMap::new();
        for deletion in verdict["deletions"].as_array().into_iter().flatten() {
            let topic = deletion["topic"].as_str().unwrap();
            reported.insert(topic);
            if let Some(time_ms) = deletion["sinceMs"].as_i64() {
                times.insert(topic.to_owned(), time_ms);
            }
        }
        let is_complete = reported == expected;
        is_complete.then_some(times).ok_or(verdict.to_string())
    })
}

/// Checks that Kafka has the table from before the wrong values in a new topic, and removes it.
pub(super) fn check_restored_prices(kafka: &Cluster, standby: &Cluster) {
    let topic = "restore.prices";
    let live = numbered("live", BEFORE_THE_MISTAKES);
    let earlier = [live, numbered("old", 10_000..10_300)].concat();
    assert_eq!(table(kafka, topic), earlier);
    await_config(kafka, topic, "cleanup.policy", "compact");
    for cluster in [kafka, standby] {
        cluster.call("delete_topic", json!({"topic": topic}));
    }
}

pub(super) struct Mistakes {
    kafka: Cluster,
    producer: Option<Producer>,
    /// The number of live records in each topic whose undo has ended.
    written: BTreeMap<&'static str, u32>,
    /// What the application has received, by topic.
    received: BTreeMap<&'static str, Vec<String>>,
    /// The `--since` that the status advises, by topic.
    advised_ms: BTreeMap<String, i64>,
    /// A time before the wrong values were written.
    intact_ms: i64,
    /// The output of the dry runs.
    plans: String,
}

impl Mistakes {
    pub(super) fn start(kafka: Cluster) -> Mistakes {
        for topic in LOGS {
            kafka.create_topic(topic, 1, json!({"segment.ms": "3600000"}));
            write_at(&kafka, topic, "old", 0..1000, now_ms() - 6 * DAY_MS);
        }
        for topic in ["prices", "stock"] {
            kafka.create_topic(topic, 1, json!({"cleanup.policy": "compact"}));
        }
        write(&kafka, "prices", "old", 10_000..10_300);
        write_at(&kafka, "stock", "old", 0..100, now_ms() - 30 * DAY_MS);
        for topic in LIVE {
            write(&kafka, topic, "live", BEFORE_THE_MISTAKES);
        }
        for topic in ["signups", "old-orders"] {
            kafka.create_topic(topic, 1, json!({"retention.ms": "2592000000"}));
            write(&kafka, topic, "old", 0..100);
        }
        let configs = json!({"cleanup.policy": "compact,delete", "max.message.bytes": "2097152"});
        kafka.create_topic("profiles", 1, configs);
        write(&kafka, "profiles", "old", 0..100);
        let large = json!([{"key": "100", "size": MESSAGE_BYTES + 1}]);
        kafka.produce("profiles", large, json!({}));
        Mistakes {
            kafka,
            producer: None,
            written: BTreeMap::new(),
            received: BTreeMap::new(),
            advised_ms: BTreeMap::new(),
            intact_ms: 0,
            plans: String::new(),
        }
    }

    /// The application: a consumer group that stops at `end_offset`.
    fn consume(&mut self, topic: &'static str, end_offset: i64) {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", &self.kafka.bootstrap)
            .set("group.id", "shop")
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "error")
            .create()
            .unwrap();
        consumer.subscribe(&[topic]).unwrap();
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let Some(record) = consumer.poll(Duration::from_millis(100)) else {
                continue;
            };
            let record = record.unwrap();
            let value = record.payload_view::<str>().unwrap().unwrap();
            self.received
                .entry(topic)
                .or_default()
                .push(value.to_owned());
            if record.offset() + 1 == end_offset {
                return consumer.commit_message(&record, CommitMode::Sync).unwrap();
            }
        }
        panic!("the application did not reach offset {end_offset} of {topic}");
    }

    /// Writes the wrong values, which no status reports, and deletes the records of one topic.
    pub(super) fn begin(&mut self, standby: &Tarn) {
        let kafka = &self.kafka.clone();
        for topic in LOGS {
            kafka.call(
                "commit_offset",
                json!({"group": "shop", "topic": topic, "offset": 0}),
            );
        }
        for topic in LOGS {
            self.consume(topic, 600);
        }
        for topic in LOGS {
            await_offset(&standby.cluster(), "shop", topic, 600);
        }
        let intact_ms = next_point(standby);
        write(kafka, "prices", "wrong", 10_200..10_400);
        let tombstone = json!([{"key": "10000", "value": null}]);
        kafka.produce("prices", tombstone, json!({}));
        standby.await_caught_up(kafka, "prices", 1, LIMIT);
        wait::until(LIMIT, "the advised time follows that point", || {
            let age_ms = now_ms() - intact_ms;
            (age_ms >= LEAD_MS).then_some(()).ok_or(age_ms.to_string())
        });
        self.intact_ms = intact_ms;
        next_point(standby);

        delete_records(kafka, "audit", 0, kafka.end_offset("audit", 0));
        self.advised_ms = await_reported(standby, &["audit"]);
        for topic in ["audit", "prices"] {
            write(kafka, topic, "live", AFTER_THE_MISTAKES);
        }
    }

    /// Makes all other mistakes, and the deletion that is intended.
    pub(super) fn add(&mut self, standby: &Tarn) {
        let kafka = &self.kafka;
        set(kafka, "clicks", "retention.ms", 5 * DAY_MS);
        let lost_policy = json!({"topic": "stock", "delete": ["cleanup.policy"]});
        kafka.call("alter_topic", lost_policy);
        set(kafka, "profiles", "max.message.bytes", MESSAGE_BYTES);
        delete_records(kafka, "profiles", 0, kafka.end_offset("profiles", 0));
        for topic in ["signups", "old-orders"] {
            kafka.call("delete_topic", json!({"topic": topic}));
        }
        recreate(kafka, "visits");
        let topics = [
            "audit",
            "clicks",
            "old-orders",
            "profiles",
            "signups",
            "stock",
            "visits",
        ];
        self.advised_ms = await_reported(standby, &topics);
        for topic in ["clicks", "visits"] {
            write(kafka, topic, "live", AFTER_THE_MISTAKES);
        }
        write(kafka, "stock", "new", 0..10);
    }

    /// Starts the producer if the command runs an undo of its topics. Returns the command with real
    /// times in place of the page's names for them.
    pub(super) fn before_command(&mut self, command: &str) -> String {
        let words = BTreeSet::from_iter(command.split_whitespace());
        let mut live = Vec::from(LIVE);
        live.retain(|topic| words.contains(topic));
        if words.contains("undo") && words.contains("--yes") && !live.is_empty() {
            self.producer = Some(Producer::start(self.kafka.clone(), live));
        }
        let advised = words.iter().filter_map(|word| self.advised_ms.get(*word));
        let times = [
            ("TIME", advised.min().copied()),
            ("START", Some(self.intact_ms)),
        ];
        let mut real = command.to_owned();
        for (name, time_ms) in times {
            if words.contains(name) {
                real = real.replace(name, &time_text(time_ms.expect(command)));
            }
        }
        real
    }

    /// Stops the producer, and keeps the output of a dry run.
    pub(super) fn after_command(&mut self, command: &str, printed: &str) {
        if let Some(producer) = self.producer.take() {
            self.written.extend(producer.stop());
        }
        if command.contains("--dry-run") {
            self.plans += printed;
        }
    }

    fn check_log(&mut self, topic: &'static str) {
        let written = self.written[topic];
        self.consume(topic, self.kafka.end_offset(topic, 0));
        let expected = [numbered("old", 0..1000), numbered("live", 0..written)].concat();
        let received = &self.received[topic];
        assert_eq!(
            BTreeSet::from_iter(received),
            BTreeSet::from_iter(&expected),
            "{topic}"
        );
        let mut stored = values(&self.kafka, topic, "");
        assert_eq!(stored.len(), expected.len(), "{topic}");
        stored.retain(|value| value.starts_with("old"));
        assert_eq!(stored, expected[..1000], "{topic}");

        let row = Regex::new(&format!(r"shop +{topic} +0 +\d+ +(\d+)")).unwrap();
        let reads_again = row.captures(&self.plans).unwrap();
        let most: usize = reads_again[1].parse().unwrap();
        let duplicates = received.len() - expected.len();
        assert!((600..=most).contains(&duplicates), "{topic}: {duplicates}");
    }

    /// Checks both clusters, and removes the topics and their mirror.
    pub(super) fn finish(mut self, standby: &Tarn) {
        let kafka = &self.kafka.clone();
        for words in STATEMENTS {
            assert!(self.plans.contains(words), "no plan says: {words}");
        }
        for topic in LOGS {
            self.check_log(topic);
        }
        // The restore has left the original topic as it was.
        let prices = [
            numbered("live", 0..AFTER_THE_MISTAKES.end),
            numbered("old", 10_001..10_200),
            numbered("wrong", 10_200..10_400),
        ]
        .concat();
        assert_eq!(table(kafka, "prices"), prices);
        let stock = [numbered("new", 0..10), numbered("old", 10..100)].concat();
        assert_eq!(table(kafka, "stock"), stock);
        // The abandoned undo of the profiles has returned all records but the large one.
        for topic in ["signups", "profiles"] {
            assert_eq!(values(kafka, topic, ""), numbered("old", 0..100), "{topic}");
        }
        await_config(kafka, "visits", "segment.ms", "3600000");
        await_config(kafka, "signups", "retention.ms", "2592000000");
        await_config(kafka, "profiles", "min.compaction.lag.ms", "0");
        for topic in REMAINING {
            standby.await_caught_up(kafka, topic, 1, LIMIT);
            assert_eq!(
                read(&standby.cluster(), topic),
                read(kafka, topic),
                "{topic}"
            );
        }
        for line in ["failover prod --all --yes", "delete prod --yes"] {
            succeeds(&standby.bootstrap(), line);
        }
        for topic in REMAINING {
            kafka.call("delete_topic", json!({"topic": topic}));
            standby
                .cluster()
                .call("delete_topic", json!({"topic": topic}));
        }
    }
}

//! One copy job with its topics, its input and its checkpoints.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, UNIX_EPOCH};

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use tarn_tests::wait;

use super::site::Site;
use crate::applications::LIMIT;
use crate::applications::numbers::{self, PARTITIONS};
use crate::applications::standby::Standby;
use crate::fixture::unique;

/// The input that is written after a restore. The feed never gets this far.
pub(super) const NEW: Range<u32> = 1_000_000..1_000_500;
const FEED_INTERVAL: Duration = Duration::from_millis(10);
/// A prepared transaction must outlast the slowest failover.
const TRANSACTION_TIMEOUT: Duration = LIMIT;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Checkpoint {
    pub(super) number: u32,
    /// The time of its `_metadata` file, which an operator can see without a job manager.
    pub(super) completed_ms: i64,
    pub(super) path: PathBuf,
}

impl Checkpoint {
    fn completed_in(path: PathBuf) -> Option<Checkpoint> {
        let number = path.file_name()?.to_str()?.strip_prefix("chk-")?;
        let written = fs::metadata(path.join("_metadata")).ok()?.modified();
        let since_epoch = written.unwrap().duration_since(UNIX_EPOCH).unwrap();
        Some(Checkpoint {
            number: number.parse().unwrap(),
            completed_ms: since_epoch.as_millis() as i64,
            path,
        })
    }
}

/// Writes ascending numbers until the sender is dropped.
fn feed(bootstrap: &str, topic: String) -> (Sender<()>, JoinHandle<()>) {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("linger.ms", "50")
        .create()
        .unwrap();
    let (running, stopped) = mpsc::channel();
    let thread = thread::spawn(move || {
        let mut number = 0;
        while stopped.recv_timeout(FEED_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let value = number.to_string();
            let record = BaseRecord::<(), str>::to(&topic).payload(&value);
            let sent = producer.send(record.partition(number % PARTITIONS));
            sent.unwrap();
            producer.poll(Duration::ZERO);
            number += 1;
        }
        producer.flush(LIMIT).unwrap();
    });
    (running, thread)
}

pub(super) struct Job<'a> {
    site: &'a Site,
    /// Also its group and the prefix of its transactional ids.
    name: String,
    naming: &'static str,
    pub(super) input: String,
    pub(super) output: String,
    /// Flink's id of the current run.
    run: Value,
    feed: Option<(Sender<()>, JoinHandle<()>)>,
}

impl<'a> Job<'a> {
    /// Starts a job on Kafka, with input that keeps flowing.
    pub(super) fn start(site: &'a Site, naming: &'static str) -> Job<'a> {
        let name = unique("flink");
        let [input, output] = ["input", "output"].map(|it| format!("{name}-{it}"));
        let kafka = site.kafka.cluster();
        for topic in [&input, &output] {
            kafka.create_topic(topic, PARTITIONS, json!({}));
        }
        let mut job = Job {
            site,
            feed: Some(feed(&kafka.bootstrap, input.clone())),
            name,
            naming,
            input,
            output,
            run: Value::Null,
        };
        site.reconnect();
        job.submit(&site.flink_link.bootstrap(), &job.dir(), None);
        job
    }

    /// Starts `nodes` Tarn nodes that mirror both topics, and waits for a consistent point.
    pub(super) fn mirror(&self, nodes: usize, selects_ids: bool) -> Standby {
        let ids = format!("{}-.*", self.name);
        let selection = selects_ids.then_some(("mirror.transactions.two.phase.ids", &*ids));
        let source = self.site.mirror_link.bootstrap();
        let topics = [&*self.input, &self.output];
        let standby = Standby::start(nodes, &source, selection.as_slice(), &topics);
        standby.await_point("tracking is established", |_| true);
        standby
    }

    fn dir(&self) -> PathBuf {
        self.site.dir().join(&self.name)
    }

    fn submit(&mut self, brokers: &str, dir: &Path, restore: Option<&Path>) {
        let command = json!({"brokers": brokers, "dir": dir, "restore": restore,
            "name": self.name, "naming": self.naming, "input": self.input, "output": self.output,
            "transactionTimeoutMs": TRANSACTION_TIMEOUT.as_millis() as u64});
        self.run = self.site.call("job_submit", command)["job"].take();
    }

    pub(super) fn restore(&mut self, brokers: &str, from: &Path) {
        self.submit(brokers, &self.dir().join("restored"), Some(from));
    }

    fn status(&self) -> Value {
        self.site.call("job_status", json!({"job": self.run}))
    }

    fn assert_not_failed(&self) {
        if let Some(failure) = self.status()["failure"].as_str() {
            panic!("{} failed: {failure}", self.name);
        }
    }

    /// Returns the status of the job once it has ended.
    pub(super) fn await_end(&self) -> Value {
        wait::until(LIMIT, "the job ends", || {
            let status = self.status();
            match status["state"].as_str() {
                Some("FINISHED" | "CANCELED" | "FAILED") => Ok(status),
                _ => Err(status.to_string()),
            }
        })
    }

    pub(super) fn kill(&self) {
        self.site.call("task_manager_replace", json!({}));
        self.await_end();
    }

    pub(super) fn stop_with_savepoint(&self) -> PathBuf {
        let command = json!({"job": self.run, "dir": self.dir()});
        let answer = self.site.call("job_stop", command);
        assert_eq!(self.await_end()["state"], "FINISHED");
        answer["savepoint"].as_str().unwrap().into()
    }

    pub(super) fn stop_input(&mut self) {
        let (running, thread) = self.feed.take().expect("the input flows");
        drop(running);
        thread.join().unwrap();
    }

    /// The completed checkpoints of the run on Kafka.
    fn checkpoints(&self) -> impl Iterator<Item = Checkpoint> {
        let entries = fs::read_dir(self.dir()).into_iter().flatten();
        entries.filter_map(|entry| Checkpoint::completed_in(entry.unwrap().path()))
    }

    pub(super) fn newest_checkpoint(&self) -> Checkpoint {
        self.checkpoints().max().expect("a checkpoint")
    }

    /// The checkpoint that the `consistency` report of a failover tells the operator to restore.
    pub(super) fn safe_checkpoint(&self, consistency: &Value) -> Option<Checkpoint> {
        let safe_ms = consistency["safeCheckpointMs"].as_i64()?;
        let safe = self.checkpoints().filter(|it| it.completed_ms < safe_ms);
        safe.max()
    }

    /// Waits for `count` more checkpoints.
    pub(super) fn await_checkpoints(&self, count: usize) {
        let wanted = self.checkpoints().count() + count;
        wait::until(LIMIT, &format!("{wanted} checkpoints"), || {
            self.assert_not_failed();
            let have = self.checkpoints().count();
            (have >= wanted).then_some(()).ok_or(have.to_string())
        });
    }

    /// Waits until the committed output has all of the `wanted` numbers.
    pub(super) fn await_output(&self, bootstrap: &str, wanted: &[u32]) {
        wait::until(LIMIT, "the input is copied", || {
            self.assert_not_failed();
            match absent(wanted, &numbers::read(bootstrap, &self.output))[..] {
                [] => Ok(()),
                ref missing => Err(format!("the output lacks {missing:?}")),
            }
        });
    }

    /// Lets the restored job copy new input, ends it, and returns the committed output.
    pub(super) fn finish(&self, bootstrap: &str) -> Vec<u32> {
        numbers::write(bootstrap, &self.input, NEW);
        self.await_output(bootstrap, &Vec::from_iter(NEW));
        self.stop_with_savepoint();
        numbers::read(bootstrap, &self.output)
    }

    /// As [`Job::finish`], and checks that the output equals the input. Returns its length.
    pub(super) fn finish_exactly(&self, bootstrap: &str) -> usize {
        let output = self.finish(bootstrap);
        let input = numbers::read(bootstrap, &self.input);
        assert!(
            output == input,
            "missing: {:?}\nwithout input: {:?}\nrepeated: {:?}",
            absent(&input, &output),
            absent(&output, &input),
            Vec::from_iter(
                output
                    .windows(2)
                    .filter(|it| it[0] == it[1])
                    .map(|it| it[0])
            ),
        );
        output.len()
    }
}

/// The `numbers` that are not in `sorted`.
fn absent(numbers: &[u32], sorted: &[u32]) -> Vec<u32> {
    let is_absent = |number: &u32| sorted.binary_search(number).is_err();
    numbers.iter().copied().filter(is_absent).collect()
}

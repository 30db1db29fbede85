//! The load on the source: librdkafka workers (protocol V1) here, Java workers (V2 where the source
//! has it) in `tests/java/Bank.java`.
//!
//! * A teller writes each transfer to `debits`, `credits` and the compacted `latest` in one
//!   transaction. Every fifth aborts. A crashing teller also abandons some, and is then fenced.
//! * `orders` is written without transactions.
//! * A copier reads two topics and writes `statements`, with its offsets in the transaction. It
//!   alternates between two transactional ids, and aborts some transactions.
//! * The Streams application `totals` repartitions `debits` by account and sums them.
//!
//! Each transaction takes 100 ms and a `hold`. Without a hold, the load saturates two CPUs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tarn_tests::jars::{self, KAFKA_CURRENT, Logging};
use tarn_tests::librdkafka::send_offsets;
use tarn_tests::process::{Process, Scratch};

pub(super) const PARTITIONS: i32 = 2;
pub(super) const DEBITS: &str = "debits";
pub(super) const CREDITS: &str = "credits";
pub(super) const LATEST: &str = "latest";
pub(super) const ORDERS: &str = "orders";
pub(super) const STATEMENTS: &str = "statements";
/// The Streams application, its group and its output topic.
pub(super) const TOTALS: &str = "totals";
pub(super) const REPARTITION: &str = "totals-accounts-repartition";
pub(super) const CHANGELOG: &str = "totals-accounts-changelog";

pub(super) const TELLERS: [&str; 4] = ["rd", "rd-crashing", "java", "java-crashing"];
/// The groups of the copiers, and their inputs.
pub(super) const COPIERS: [(&str, [&str; 2]); 2] = [
    ("copier-rd", [DEBITS, ORDERS]),
    ("copier-java", [CREDITS, ORDERS]),
];

/// The hold of the short forms.
const HOLD: Duration = Duration::from_millis(300);
/// A crashing teller abandons each transaction whose number is a multiple of this one.
const CRASH_PERIOD: i32 = 11;
const CALL_LIMIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(100);

/// A run with more than the default number of rounds is a long form, which has the full load.
pub(super) fn hold_for(rounds: usize, default_rounds: usize) -> Duration {
    if rounds > default_rounds {
        Duration::ZERO
    } else {
        HOLD
    }
}

/// Java workers with an empty state directory.
pub(super) struct Jvm {
    process: Process,
    _scratch: Scratch,
}

impl Jvm {
    pub(super) fn start(bootstrap: &str, workers: &[&str], hold: Duration) -> Jvm {
        let scratch = Scratch::new("bank");
        let dir = scratch.path();
        let logging = Logging::write(dir, "WARN");
        let version = format!("streams-{KAFKA_CURRENT}");
        let mut command = jars::java(&version, 384, &logging);
        command
            .arg(format!("-Djava.io.tmpdir={}", dir.display()))
            .args(jars::program(&version, "Bank"))
            .arg(bootstrap)
            .arg(dir.join("state"))
            .arg(hold.as_millis().to_string())
            .args(workers);
        Jvm {
            process: Process::spawn("bank", command, &dir.join("bank.log")).unwrap(),
            _scratch: scratch,
        }
    }
}

/// All workers. They stop when it is dropped.
pub(super) struct Load {
    stop: Arc<AtomicBool>,
    is_paused: Arc<AtomicBool>,
    jvm: Jvm,
}

impl Load {
    pub(super) fn start(bootstrap: &str, with_streams: bool, hold: Duration) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let is_paused = Arc::new(AtomicBool::new(false));
        let sessions: [(&str, Session); 4] = [
            (TELLERS[0], Worker::transfer),
            (TELLERS[1], Worker::transfer),
            (COPIERS[0].0, Worker::copy),
            (ORDERS, Worker::order),
        ];
        for (name, session) in sessions {
            let worker = Worker {
                name,
                bootstrap: bootstrap.to_owned(),
                stop: stop.clone(),
                is_paused: is_paused.clone(),
                hold,
                attempt: 0,
                last_committed: 0,
            };
            thread::spawn(move || worker.run(session));
        }
        let mut workers = vec![TELLERS[2], TELLERS[3], COPIERS[1].0];
        workers.extend(with_streams.then_some(TOTALS));
        let jvm = Jvm::start(bootstrap, &workers, hold);
        Load {
            stop,
            is_paused,
            jvm,
        }
    }

    /// The tellers complete their transactions and begin no others, and no orders are written. The
    /// other workers then run out of input.
    pub(super) fn pause(&self) {
        self.is_paused.store(true, Relaxed);
        self.jvm.process.write_line("pause");
    }

    pub(super) fn resume(&self) {
        self.is_paused.store(false, Relaxed);
        self.jvm.process.write_line("resume");
    }

    /// Workers that are waiting for a dead source stop after their timeout.
    pub(super) fn stop(&mut self) {
        self.stop.store(true, Relaxed);
        self.jvm.process.kill();
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(super) fn client_config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("broker.address.family", "v4")
        .set("reconnect.backoff.max.ms", "500")
        .set("log_level", "0");
    config
}

fn send(producer: &BaseProducer, topic: &str, spread: i32, key: &str, value: &str) -> Result<()> {
    let record = BaseRecord::to(topic).partition(spread % PARTITIONS);
    let sent = producer.send(record.key(key).payload(value));
    Ok(sent.map_err(|(error, _)| error)?)
}

/// Runs until the load stops or a call fails.
type Session = fn(&mut Worker) -> Result<()>;

struct Worker {
    name: &'static str,
    bootstrap: String,
    stop: Arc<AtomicBool>,
    is_paused: Arc<AtomicBool>,
    hold: Duration,
    attempt: i32,
    last_committed: i32,
}

impl Worker {
    fn run(mut self, session: Session) {
        while self.is_running() {
            if let (Err(error), true) = (session(&mut self), self.is_running()) {
                println!("{} restarts: {error}", self.name);
                thread::sleep(PAUSE);
            }
        }
    }

    fn is_running(&self) -> bool {
        !self.stop.load(Relaxed)
    }

    /// Waits for the end of a pause, and returns whether the load is still running.
    fn await_resumed(&self) -> bool {
        while self.is_running() && self.is_paused.load(Relaxed) {
            thread::sleep(PAUSE);
        }
        self.is_running()
    }

    fn producer(&self, id: &str) -> Result<BaseProducer> {
        let mut config = client_config(&self.bootstrap);
        config.set("transactional.id", id).set("linger.ms", "80");
        let producer: BaseProducer = config.set("transaction.timeout.ms", "30000").create()?;
        producer.init_transactions(CALL_LIMIT)?;
        Ok(producer)
    }

    fn transfer(&mut self) -> Result<()> {
        let (name, producer) = (self.name, self.producer(self.name)?);
        while self.await_resumed() {
            self.attempt += 1;
            let (attempt, previous) = (self.attempt, self.last_committed);
            let crashes = name.ends_with("crashing") && attempt % CRASH_PERIOD == 0;
            let commits = !crashes && attempt % 5 != 0;
            let end = if commits { "commit" } else { "abort" };
            let value = format!("{name} {attempt} {previous} {end} {}", 1 + attempt % 97);
            // These abort when the partitions are added and the records still linger, which leaves
            // markers without data. The previous transaction must be complete for that.
            let aborts_early = attempt % 15 == 0;
            if aborts_early {
                thread::sleep(3 * PAUSE);
            }
            producer.begin_transaction()?;
            for (topic, spread) in [(DEBITS, attempt), (CREDITS, attempt / 3), (LATEST, 0)] {
                send(&producer, topic, spread, name, &value)?;
            }
            if commits {
                thread::sleep(self.hold);
                producer.commit_transaction(CALL_LIMIT)?;
                self.last_committed = attempt;
                continue;
            }
            if aborts_early {
                thread::sleep(Duration::from_millis(70));
            } else {
                thread::sleep(self.hold);
                producer.flush(CALL_LIMIT)?;
            }
            if crashes {
                break;
            }
            abort(&producer)?;
        }
        Ok(())
    }

    fn order(&mut self) -> Result<()> {
        let producer: BaseProducer = client_config(&self.bootstrap).create()?;
        while self.await_resumed() {
            self.attempt += 1;
            let value = self.attempt.to_string();
            send(&producer, ORDERS, self.attempt, ORDERS, &value)?;
            producer.poll(Duration::ZERO);
            thread::sleep(PAUSE + self.hold);
        }
        Ok(())
    }

    fn copy(&mut self) -> Result<()> {
        let open = |number| self.producer(&format!("{}-{number}", self.name));
        let producers = [open(0)?, open(1)?].map(Arc::new);
        let consumer: BaseConsumer = client_config(&self.bootstrap)
            .set("group.id", self.name)
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            .create()?;
        consumer.assign(&start_positions(&consumer)?)?;
        let (mut values, mut offsets) = (Vec::new(), TopicPartitionList::new());
        while self.is_running() {
            // The consumer recovers from its fetch errors.
            while let Some(Ok(message)) = consumer.poll(Duration::ZERO) {
                let (topic, partition) = (message.topic(), message.partition());
                let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
                values.push(format!("{topic}-{partition}@{} {value}", message.offset()));
                if offsets.find_partition(topic, partition).is_none() {
                    offsets.add_partition(topic, partition);
                }
                let next = Offset::Offset(message.offset() + 1);
                offsets.set_partition_offset(topic, partition, next)?;
            }
            if values.is_empty() {
                // A poll with a timeout spins for its last millisecond.
                thread::sleep(PAUSE);
                continue;
            }
            self.attempt += 1;
            let producer = &producers[self.attempt as usize / 3 % 2];
            producer.begin_transaction()?;
            for value in &values {
                send(producer, STATEMENTS, self.attempt, self.name, value)?;
            }
            let group = consumer.group_metadata().context("no group")?;
            send_offsets(producer, offsets.clone(), group, CALL_LIMIT)?;
            thread::sleep(self.hold);
            if self.attempt % 7 == 0 {
                producer.flush(CALL_LIMIT)?;
                abort(producer)?;
            } else {
                producer.commit_transaction(CALL_LIMIT)?;
                (values, offsets) = (Vec::new(), TopicPartitionList::new());
            }
        }
        Ok(())
    }
}

/// Where the copier continues. If librdkafka looks up the committed offsets itself and the request
/// fails, it never reads the partitions. An error here restarts the copier instead.
fn start_positions(consumer: &BaseConsumer) -> Result<TopicPartitionList> {
    let mut inputs = TopicPartitionList::new();
    for topic in COPIERS[0].1 {
        inputs.add_partition_range(topic, 0, PARTITIONS - 1);
    }
    let committed = consumer.committed_offsets(inputs, CALL_LIMIT)?;
    let mut positions = TopicPartitionList::new();
    for input in committed.elements() {
        input.error()?;
        let position = match input.offset() {
            Offset::Invalid => Offset::Beginning,
            offset => offset,
        };
        positions.add_partition_offset(input.topic(), input.partition(), position)?;
    }
    Ok(positions)
}

/// An abort waits until another thread has polled the delivery reports of the records it drops.
fn abort(producer: &BaseProducer) -> Result<()> {
    thread::scope(|scope| {
        let aborting = scope.spawn(|| producer.abort_transaction(CALL_LIMIT));
        while !aborting.is_finished() {
            producer.poll(Duration::from_millis(10));
        }
        Ok(aborting.join().unwrap()?)
    })
}

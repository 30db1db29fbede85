//! Owns the clients that run while nodes come and go: idempotent producers and a group of consumers
//! that commit, all of them librdkafka with its defaults. What they are told goes into a
//! [`History`].
//!
//! Not here: what is wrong with a history (`history.rs`), and who is killed when (the cases).

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::{BorrowedMessage, DeliveryResult, Message};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};

use crate::history::{History, Record};
use crate::{cluster, librdkafka, wait};

/// Time for what is in flight when the load stops; longer than any election.
const FLUSH_LIMIT: Duration = Duration::from_secs(90);
const READ_LIMIT: Duration = Duration::from_secs(120);
/// Every request of a member is answered or fails within this time.
const REQUEST_MS: &str = "10000";
/// A member that shows no sign of life for so long waits for itself.
const MEMBER_SILENCE_MAX: Duration = Duration::from_secs(25);
/// How soon a group goes on without a member that is left behind.
const SESSION_MS: &str = "10000";
/// A member commits each time it has read so many more offsets of a partition.
const COMMIT_EVERY: i64 = 50;
/// librdkafka sends no batch to a partition that has this many records in flight. It spins while
/// it has further records of such a partition, so a producer keeps them in its own backlog.
pub const IN_FLIGHT_MAX: usize = 5;

/// Names what producers log, as librdkafka's `debug` does: `eos,topic`.
const PRODUCER_DEBUG: &str = "TARN_TEST_PRODUCER_DEBUG";

/// What runs.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Addresses.
    pub bootstrap: String,
    /// An existing topic.
    pub topic: String,
    /// Its partitions.
    pub partitions: i32,
    /// Idempotent producers; each writes to all partitions in turn.
    pub producers: u32,
    /// The number of the first producer: two loads on one topic must not have one in common.
    pub first_producer: u32,
    /// Each producer stops after this many records.
    pub records_max: u64,
    /// Values are filled up with blanks to this length.
    pub value_bytes: usize,
    /// Between two records of one producer.
    pub interval: Duration,
    /// How long a producer waits for an answer before it asks again, if not its default.
    pub answer_limit: Option<Duration>,
    /// A producer skips a partition that has this many of its records unacknowledged.
    pub unacknowledged_max: usize,
    /// Members of the group that reads, 0 for none.
    pub members: u32,
    /// The id of that group.
    pub group: String,
}

impl Plan {
    /// Two producers that write a few hundred records a second, and a group of two.
    #[must_use]
    pub fn of(bootstrap: String, topic: &str, partitions: i32) -> Self {
        Self {
            bootstrap,
            topic: topic.to_owned(),
            partitions,
            producers: 2,
            first_producer: 0,
            records_max: u64::MAX,
            value_bytes: 0,
            interval: Duration::from_millis(5),
            answer_limit: None,
            unacknowledged_max: usize::MAX,
            members: 2,
            group: format!("{topic}-readers"),
        }
    }
}

/// When a producer was told that a record is in the log.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    /// Partition.
    pub partition: i32,
    /// When it was told.
    pub at: Instant,
}

#[derive(Debug, Default)]
struct Seen {
    history: History,
    acknowledgements: Vec<Acknowledgement>,
    /// Errors that reached the application.
    errors: Vec<String>,
}

type Shared = Arc<Mutex<Seen>>;

fn lock(seen: &Shared) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Running clients.
#[derive(Debug)]
pub struct Load {
    plan: Plan,
    seen: Shared,
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the clients of a plan.
    #[must_use]
    pub fn start(plan: Plan) -> Self {
        let (seen, stopping) = (Shared::default(), Arc::new(AtomicBool::new(false)));
        let run = |client: fn(&Plan, u32, &Shared, &Arc<AtomicBool>), id: u32| {
            let (plan, seen, stopping) = (plan.clone(), Arc::clone(&seen), Arc::clone(&stopping));
            thread::spawn(move || client(&plan, id, &seen, &stopping))
        };
        let ids = plan.first_producer..plan.first_producer + plan.producers;
        let producers = ids.map(|id| run(produce, id));
        let members = (0..plan.members).map(|id| run(keep_member, id));
        let threads = producers.chain(members).collect();
        Self {
            plan,
            seen,
            stopping,
            threads,
        }
    }

    /// How many records were acknowledged so far.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        lock(&self.seen).acknowledgements.len()
    }

    /// Waits until the group has read so many more records: it has survived what happened before.
    ///
    /// # Panics
    /// When it has not within `limit`.
    pub fn await_reads(&self, count: usize, limit: Duration) {
        let read = || lock(&self.seen).history.reads();
        let goal = read() + count;
        wait::until(limit, &format!("{count} more records read"), || {
            let now = read();
            let missing = || format!("{now} of {goal}\n{}", self.described());
            (now >= goal).then_some(()).ok_or_else(missing)
        });
    }

    /// What each node says of the topic, for the text of a failure.
    #[must_use]
    pub fn described(&self) -> String {
        let addresses = self.plan.bootstrap.split(',');
        let addresses = addresses.filter_map(|address| address.parse().ok());
        let lines = addresses.map(|at| match cluster::partitions(at, &self.plan.topic) {
            Ok(found) => format!("at {at}: {found:?}"),
            Err(e) => format!("at {at}: {e:#}"),
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    /// Whether a record of the partition has been acknowledged since `from`.
    #[must_use]
    pub fn is_acknowledged_since(&self, partition: i32, from: Instant) -> bool {
        let seen = lock(&self.seen);
        let mut newest_first = seen.acknowledgements.iter().rev();
        newest_first.any(|one| one.partition == partition && one.at > from)
    }

    /// The longest time without an acknowledgement of a partition since `from`, the time since the
    /// last one included.
    #[must_use]
    pub fn longest_silence(&self, partition: i32, from: Instant) -> Duration {
        let now = Instant::now();
        let seen = lock(&self.seen);
        let mut last = from;
        let mut longest = Duration::ZERO;
        let told = seen.acknowledgements.iter();
        for one in told.filter(|one| one.partition == partition && one.at > from) {
            longest = longest.max(one.at - last);
            last = one.at;
        }
        longest.max(now - last)
    }

    /// Lets the clients finish. Where several loads write to one topic, all of them have to end
    /// before one is judged.
    ///
    /// # Panics
    /// When a client stopped by itself.
    pub fn end(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a client of the load");
        }
    }

    /// Lets the clients finish, reads the whole log, and gives everything that was seen.
    ///
    /// # Panics
    /// When a client stopped by itself, an error reached the application, or the log cannot be
    /// read.
    #[must_use]
    pub fn stop(mut self) -> History {
        self.end();
        let seen = std::mem::take(&mut *lock(&self.seen));
        let mut history = seen.history;
        for partition in 0..self.plan.partitions {
            let keep = |message: &BorrowedMessage<'_>| {
                history.stored(partition, message.offset(), record(message));
            };
            let Plan {
                bootstrap, topic, ..
            } = &self.plan;
            librdkafka::read_partition(bootstrap, topic, partition, false, READ_LIMIT, keep)
                .unwrap_or_else(|e| panic!("{e:#}"));
        }
        assert!(
            seen.errors.is_empty(),
            "{} errors reached the application, the first are {:?}; {}",
            seen.errors.len(),
            &seen.errors[..seen.errors.len().min(5)],
            judged(&history)
        );
        history
    }
}

impl Drop for Load {
    /// The clients of a failed case must not use CPU and descriptors during the later cases.
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Relaxed);
    }
}

/// What is wrong with a history, in a few lines.
fn judged(history: &History) -> String {
    let anomalies = history.anomalies();
    let told: Vec<String> = anomalies.iter().take(20).map(ToString::to_string).collect();
    format!(
        "{} anomalies among {} acknowledged records, the first are:\n{}",
        anomalies.len(),
        history.acknowledgements(),
        told.join("\n")
    )
}

/// Fails with everything that is wrong, unless nothing is.
///
/// # Panics
/// When there is an anomaly, or nothing was judged.
pub fn assert_sound(history: &History) {
    assert!(history.anomalies().is_empty(), "{}", judged(history));
    assert!(history.acknowledgements() > 0, "nothing was acknowledged");
}

fn record(message: &BorrowedMessage<'_>) -> Record {
    let value = message.payload().unwrap_or_default();
    Record::parse(value).unwrap_or_else(|| panic!("a foreign record: {value:?}"))
}

fn config(plan: &Plan) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &plan.bootstrap)
        .set("broker.address.family", "v4");
    config
}

struct Deliveries {
    seen: Shared,
    /// The number of this producer's records that librdkafka has not reported yet, by partition.
    unacknowledged: Arc<[AtomicUsize]>,
}

impl ClientContext for Deliveries {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, line: &str) {
        if std::env::var_os(PRODUCER_DEBUG).is_some() {
            eprintln!("{:?} {facility} {line}", thread::current().id());
        }
    }
}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let (Ok(message) | Err((_, message))) = result;
        if let Some(count) = self.unacknowledged.get(message.partition() as usize) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
        let mut seen = lock(&self.seen);
        match result {
            Ok(message) => {
                let (partition, at) = (message.partition(), Instant::now());
                let (offset, named) = (message.offset(), record(message));
                if offset < 0 {
                    seen.history.kept(partition, named);
                } else {
                    seen.history.acknowledged(partition, offset, named);
                }
                seen.acknowledgements
                    .push(Acknowledgement { partition, at });
            }
            Err((error, message)) => {
                let told = format!("{} was not delivered: {error}", record(message));
                seen.errors.push(told);
            }
        }
    }
}

fn produce(plan: &Plan, id: u32, seen: &Shared, stopping: &Arc<AtomicBool>) {
    let mut config = config(plan);
    if let Some(limit) = plan.answer_limit {
        let limit = limit.as_millis().to_string();
        config.set("socket.timeout.ms", &limit);
        config.set("request.timeout.ms", &limit);
    }
    if let Ok(contexts) = std::env::var(PRODUCER_DEBUG) {
        config.set("debug", contexts);
        config.set_log_level(RDKafkaLogLevel::Debug);
    }
    let counts = (0..plan.partitions).map(|_| AtomicUsize::new(0));
    let unacknowledged: Arc<[AtomicUsize]> = counts.collect();
    let deliveries = Deliveries {
        seen: Arc::clone(seen),
        unacknowledged: Arc::clone(&unacknowledged),
    };
    // A poll spins for its last millisecond, so one for each record would use most of a CPU.
    let producer: ThreadedProducer<Deliveries> = config
        .set("enable.idempotence", "true")
        .create_with_context(deliveries)
        .expect("a producer");
    let in_flight = |partition: i32| unacknowledged[partition as usize].load(Ordering::Relaxed);
    let send = |partition: i32, backlog: &mut Vec<String>| {
        for value in backlog.drain(..) {
            unacknowledged[partition as usize].fetch_add(1, Ordering::Relaxed);
            let one = BaseRecord::<(), str>::to(&plan.topic)
                .partition(partition)
                .payload(&value);
            if let Err((error, _)) = producer.send(one) {
                return Err(format!("{} was not sent: {error}", value.trim_end()));
            }
        }
        Ok(())
    };
    let outcome = generate(plan, id, stopping, in_flight, send).and_then(|()| {
        let flushed = producer.flush(FLUSH_LIMIT);
        flushed.map_err(|error| format!("producer {id} did not finish: {error}"))
    });
    lock(seen).errors.extend(outcome.err());
}

/// Makes the records of one producer until the load stops. `send` empties a partition's backlog.
fn generate(
    plan: &Plan,
    id: u32,
    stopping: &AtomicBool,
    in_flight: impl Fn(i32) -> usize,
    send: impl Fn(i32, &mut Vec<String>) -> Result<(), String>,
) -> Result<(), String> {
    let mut backlogs: Vec<Vec<String>> = vec![Vec::new(); plan.partitions as usize];
    let mut sequence = 0;
    let mut due = Instant::now();
    for partition in (0..plan.partitions).cycle() {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        due += plan.interval;
        if sequence >= plan.records_max || stopping.load(Ordering::Relaxed) {
            break;
        }
        let backlog = &mut backlogs[partition as usize];
        if in_flight(partition) + backlog.len() < plan.unacknowledged_max {
            let record = Record {
                producer: id,
                sequence,
            };
            let text = record.to_string();
            backlog.push(format!("{text:<width$}", width = plan.value_bytes));
            sequence += 1;
        }
        if in_flight(partition) < IN_FLIGHT_MAX {
            send(partition, backlog)?;
        }
    }
    for (partition, backlog) in (0..plan.partitions).zip(&mut backlogs) {
        send(partition, backlog)?;
    }
    Ok(())
}

struct Member {
    name: String,
    seen: Shared,
}

impl ClientContext for Member {}

impl ConsumerContext for Member {
    fn pre_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance {
            let mut seen = lock(&self.seen);
            for one in partitions.elements() {
                seen.history.assigned(&self.name, one.partition());
            }
        }
    }
}

/// Keeps one member of the group at work until the load stops.
///
/// librdkafka 2.12 can wait for itself for ever, whatever a broker does: it holds a partition's
/// lock and wants that of the client when a request about a leader epoch ends because its broker
/// left the cluster, while the thread of that broker wants them in the other order. Such a member
/// is left behind, and the next one takes its place, as a new process would.
fn keep_member(plan: &Plan, id: u32, seen: &Shared, stopping: &Arc<AtomicBool>) {
    for turn in 0.. {
        let alive = Arc::new(Mutex::new(Instant::now()));
        let member = {
            let (plan, name) = (plan.clone(), format!("member {id}.{turn}"));
            let (seen, stopping) = (Arc::clone(seen), Arc::clone(stopping));
            let alive = Arc::clone(&alive);
            thread::spawn(move || consume(&plan, name, &seen, &stopping, &alive))
        };
        let silence = || {
            let alive = alive.lock().unwrap_or_else(PoisonError::into_inner);
            alive.elapsed()
        };
        while !member.is_finished() && silence() < MEMBER_SILENCE_MAX {
            thread::sleep(Duration::from_millis(50));
        }
        if member.is_finished() {
            member.join().expect("a member of the group");
            return;
        }
        println!("member {id}.{turn} waits for itself and is left behind");
        if stopping.load(Ordering::Relaxed) {
            return;
        }
    }
}

fn consume(
    plan: &Plan,
    name: String,
    seen: &Shared,
    stopping: &AtomicBool,
    alive: &Mutex<Instant>,
) {
    let context = Member {
        name: name.clone(),
        seen: Arc::clone(seen),
    };
    let consumer: BaseConsumer<Member> = config(plan)
        .set("group.id", &plan.group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .set("socket.timeout.ms", REQUEST_MS)
        .set("session.timeout.ms", SESSION_MS)
        .create_with_context(context)
        .expect("a consumer");
    consumer.subscribe(&[&plan.topic]).expect("a subscription");
    while !stopping.load(Ordering::Relaxed) {
        *alive.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        // Errors of a consumer tell what it tries again by itself; what it misses, its reads show.
        let Some(Ok(message)) = consumer.poll(Duration::from_millis(100)) else {
            continue;
        };
        let (partition, offset) = (message.partition(), message.offset());
        lock(seen)
            .history
            .read(&name, partition, offset, record(&message));
        if (offset + 1) % COMMIT_EVERY == 0 {
            commit(&consumer, plan, partition, offset + 1, seen);
        }
    }
}

/// Commits where one partition stands. A commit that is refused, such as during a rebalance, is
/// followed by a later one.
fn commit(
    consumer: &BaseConsumer<Member>,
    plan: &Plan,
    partition: i32,
    offset: i64,
    seen: &Shared,
) {
    let mut offsets = TopicPartitionList::new();
    offsets
        .add_partition_offset(&plan.topic, partition, Offset::Offset(offset))
        .expect("an offset");
    lock(seen).history.committing(partition, offset);
    if consumer.commit(&offsets, CommitMode::Sync).is_ok() {
        lock(seen).history.committed(partition, offset);
    }
}

//! The producers, the processor and the readers. They work in rounds, also during the commands.
//!
//! The processor and the dashboard run where the producer of their input does. The other readers
//! and the other tenant stay on Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::plan::{Forgotten, Pace, Plan};
use super::topics::{self, INPUTS, messages_of, value_bytes};
use super::world::{CLEANUP_INTERVAL, KAFKA, TARN, World};
use crate::cluster::Cluster;
use crate::in_use::{Bounds, Clusters, Ledger, NO_TIMESTAMP, Topic, judge, now_ms};
use crate::random::Random;
use crate::requests::{
    Batch, End, Offset, Produced, Producer, Protocol, Record, Result, Transaction,
};
use crate::state::Side;

/// The mirror excludes this topic.
pub(super) const TENANT_TOPIC: &str = "tenant";
const ROUND_PAUSE: Duration = Duration::from_secs(3);
/// Longer than the quiet period of a failback.
const SLOW_ROUND_PAUSE: Duration = Duration::from_secs(8);
/// A round that begins this soon after a command overlaps even a short one.
const HASTENED_PAUSE_MAX_MS: usize = 200;
/// These rounds take the topics beyond their limits before the mirror exists.
const HISTORY_ROUNDS: usize = 7;
const HISTORY_PAUSE: Duration = Duration::from_hours(48);
const HISTORY_RECORDS: usize = 4;
const LATENESS_MAX_MS: usize = 5 * 86_400_000;
/// Within Kafka's default of `message.timestamp.after.max.ms`.
const EARLINESS_MAX_MS: usize = 1_800_000;
/// The producer of the table writes this key only once, and a forgotten one in every round.
const CONTESTED_KEY: u32 = 0;
const SMALL_QUOTA_BYTES_PER_SECOND: f64 = 2_048.0;

const PROCESSOR_GROUP: &str = "billing";
const PROCESSOR: Transaction = transaction(1);
const TENANT: Transaction = transaction(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// A group that moves with the producer of its topic.
    MovingGroup,
    StayingGroup,
    /// A reader on Kafka that stores its offset elsewhere.
    Stored,
}

/// The applications besides the processor.
pub(super) struct Workload {
    /// The topics that have a plain producer from the start.
    pub(super) inputs: &'static [Topic],
    pub(super) readers: &'static [(&'static str, Topic, Position)],
}

/// The copier stands for a downstream mirror.
pub(super) const OUTAGE_WORKLOAD: Workload = Workload {
    inputs: &INPUTS,
    readers: &[
        ("dashboard", Topic::Metrics, Position::MovingGroup),
        ("mailer", Topic::Orders, Position::StayingGroup),
        ("mailer", Topic::Receipts, Position::StayingGroup),
        ("exporter", Topic::Readings, Position::Stored),
        ("copier", Topic::Orders, Position::Stored),
        ("copier", Topic::Invoices, Position::Stored),
        ("copier", Topic::Metrics, Position::Stored),
        ("copier", Topic::Traces, Position::Stored),
        ("copier", Topic::Receipts, Position::Stored),
    ],
};

/// The applications that work in a round. The processor counts as a reader.
#[derive(Clone, Copy)]
pub(super) struct Running {
    pub(super) producers: bool,
    pub(super) readers: bool,
}

impl Running {
    pub(super) const ALL: Self = Self {
        producers: true,
        readers: true,
    };
}

const fn transaction(id: usize) -> Transaction {
    Transaction {
        id,
        protocol: Protocol::V2,
        end: End::Commit,
        crash: None,
    }
}

fn offset_of(group: &str, topic: &str, offset: i64) -> Offset {
    Offset {
        group: group.into(),
        topic: topic.into(),
        offset,
        metadata: String::new(),
    }
}

fn batch_of(topic: Topic, producer: Producer, records: &[Record]) -> Batch {
    Batch {
        topic: topic.name().into(),
        partition: 0,
        producer: Some(producer),
        transaction: None,
        records: records.to_vec(),
    }
}

fn ids_of(log: &[(i64, Record)]) -> Vec<u64> {
    Vec::from_iter(log.iter().map(|(_, record)| record.id.into()))
}

pub(super) struct Applications<'a> {
    pub(super) world: &'a World<'a>,
    workload: Workload,
    pub(super) ledger: Ledger,
    pub(super) running: Running,
    /// The topics that are deleted. Their applications wait for them.
    pub(super) absent: BTreeSet<Topic>,
    random: Random,
    last_id: u32,
    /// Where the producer of each topic runs. One that is stopped has no entry.
    producers: BTreeMap<Topic, Side>,
    /// The topic that a forgotten producer is writing to on Kafka.
    forgotten: Option<Topic>,
    /// The topic whose producer has nothing to write yet.
    pub(super) idle: Option<Topic>,
    /// A failback has begun since the applications last moved, so Tarn may reject a write.
    pub(super) may_be_cut_over: bool,
    pub(super) has_returned: bool,
    is_slow: bool,
    next_round_at: Duration,
    has_members: bool,
    /// Where the processor's group has a member.
    member: Option<Side>,
    stored_offsets: BTreeMap<(&'static str, Topic), i64>,
    /// The metrics that were written since the dashboard last read, and the most there have been.
    unread_metrics: usize,
    pub(super) unread_metrics_max: usize,
    /// The producer of the other tenant's open transaction.
    tenant: Option<Producer>,
}

impl<'a> Applications<'a> {
    /// Creates the topics on Kafka, and uses them until the cleanup removes records.
    pub(super) fn start(world: &'a World<'a>, workload: Workload) -> Result<Self> {
        let producers = BTreeMap::from_iter(workload.inputs.iter().map(|&topic| (topic, KAFKA)));
        let mut applications = Self {
            world,
            workload,
            ledger: Ledger::default(),
            running: Running::ALL,
            absent: BTreeSet::new(),
            random: Random(!world.site.seed),
            last_id: 0,
            producers,
            forgotten: None,
            idle: None,
            may_be_cut_over: false,
            has_returned: false,
            is_slow: false,
            next_round_at: Duration::ZERO,
            has_members: false,
            member: None,
            stored_offsets: BTreeMap::new(),
            unread_metrics: 0,
            unread_metrics_max: 0,
            tenant: None,
        };
        applications.prepare_kafka()?;
        for _ in 0..HISTORY_ROUNDS {
            world.host.skip(HISTORY_PAUSE);
            applications.work(HISTORY_RECORDS)?;
        }
        for topic in [Topic::Orders, Topic::Metrics, Topic::Profiles] {
            let written = applications.ledger.messages(topic).count();
            world.retry(KAFKA, &format!("clean up {topic:?}"), |cluster| {
                let kept = cluster.consume_retained(topic.name())?[0].records.len();
                (kept < written)
                    .then_some(())
                    .ok_or(format!("it has all {kept} records"))
            })?;
        }
        applications.unread_metrics_max = applications.unread_metrics;
        Ok(applications)
    }

    /// The topics that Kafka has from the start.
    pub(super) fn topics(&self) -> Vec<Topic> {
        [self.workload.inputs, &[Topic::Repartition, Topic::Invoices]].concat()
    }

    fn prepare_kafka(&self) -> Result {
        let world = self.world;
        for topic in self.topics() {
            world.create_topic(topic)?;
        }
        if world.site.has_acls {
            world.retry(KAFKA, "create an ACL", Cluster::grant_all_topics)?;
        }
        if world.site.has_tenants {
            world.retry(KAFKA, "serve another tenant", |cluster| {
                cluster.request_topic(TENANT_TOPIC)?;
                cluster.limit_consumer("slow", SMALL_QUOTA_BYTES_PER_SECOND)
            })?;
        }
        Ok(())
    }

    pub(super) fn run_rounds(&mut self, rounds: usize) -> Result {
        for _ in 0..rounds {
            self.world.host.sleep(self.time_to_next_round());
            self.run_round_now()?;
        }
        Ok(())
    }

    pub(super) fn run_round_now(&mut self) -> Result {
        self.work(self.world.site.records_per_round)
    }

    pub(super) fn time_to_next_round(&self) -> Duration {
        self.next_round_at.saturating_sub(self.world.host.now())
    }

    /// Lets the next round begin at almost any request of a short command. Slow applications keep
    /// their pace.
    pub(super) fn hasten_next_round(&mut self) {
        if !self.is_slow {
            let pause_ms = self.random.below(HASTENED_PAUSE_MAX_MS) as u64;
            self.next_round_at = self.world.host.now() + Duration::from_millis(pause_ms);
        }
    }

    /// Where the applications of an input run, unless they or their cluster are stopped.
    fn side_of(&self, input: Topic) -> Option<Side> {
        let side = self.producers.get(&input).copied();
        side.filter(|side| self.world.is_up(*side))
    }

    /// Each stage of the processor precedes its producer, so an outage finds both with a backlog.
    fn work(&mut self, records: usize) -> Result {
        let first_id = self.last_id + 1;
        let running = self.running;
        self.update_member()?;
        for (input, output) in [
            (Topic::Repartition, Topic::Invoices),
            (Topic::Orders, Topic::Repartition),
        ] {
            if let Some(side) = self.side_of(Topic::Orders).filter(|_| running.readers) {
                self.process(side, input, output)?;
            }
        }
        for topic in [self.workload.inputs, &[Topic::DeadLetters]].concat() {
            let is_idle = self.idle == Some(topic) || self.absent.contains(&topic);
            let is_written = running.producers && !is_idle;
            if let Some(side) = self.side_of(topic).filter(|_| is_written) {
                let records = Vec::from_iter((0..records).map(|_| self.next_input(topic)));
                self.write(side, topic, &records)?;
            }
        }
        let is_kafka_up = self.world.is_up(KAFKA);
        if let Some(topic) = self.forgotten.filter(|_| is_kafka_up) {
            let record = self.next_record((topic == Topic::Profiles).then_some(CONTESTED_KEY));
            self.write(KAFKA, topic, &[record])?;
        }
        for &(reader, topic, position) in self.workload.readers {
            let (side, chance) = match position {
                Position::MovingGroup => (self.side_of(topic), 60),
                _ => (is_kafka_up.then_some(KAFKA), 30),
            };
            if let Some(side) = side.filter(|_| running.readers && self.random.percent(chance)) {
                self.poll(side, reader, topic, position)?;
            }
        }
        if self.world.site.has_tenants && is_kafka_up {
            self.renew_tenant_transaction()?;
        }
        if first_id <= self.last_id {
            let ids = first_id..=self.last_id;
            self.world
                .note(&format!("  the applications write {ids:?}"));
        }
        let pause = match self.is_slow {
            true => SLOW_ROUND_PAUSE,
            false => ROUND_PAUSE,
        };
        self.next_round_at = self.world.host.now() + pause;
        Ok(())
    }

    /// Keeps the member of the processor's group on the cluster where the processor runs.
    fn update_member(&mut self) -> Result {
        let world = self.world;
        let wanted = self.side_of(Topic::Orders).filter(|_| self.has_members);
        let former = std::mem::replace(&mut self.member, wanted);
        if let Some(side) = former.filter(|side| former != wanted && world.is_up(*side)) {
            world.retry(side, "remove a member", |cluster| {
                cluster.leave_group(PROCESSOR_GROUP)
            })?;
        }
        // Joining again stands for a heartbeat.
        wanted.map_or(Ok(()), |side| {
            world.retry(side, "accept a member", |cluster| {
                cluster.join_group(PROCESSOR_GROUP, Topic::Orders.name())
            })
        })
    }

    /// Without a `key`, the key is the id.
    fn next_record(&mut self, key: Option<u32>) -> Record {
        self.last_id += 1;
        Record {
            id: self.last_id,
            key: key.unwrap_or(self.last_id),
            tombstone: false,
        }
    }

    fn next_input(&mut self, topic: Topic) -> Record {
        if !topic.is_table() {
            return self.next_record(None);
        }
        let key = 1 + self.random.below(topics::keys(topic) as usize - 1) as u32;
        let mut record = self.next_record(Some(key));
        record.tombstone = self.random.percent(15);
        record
    }

    /// The applications on Tarn stop when it rejects a write.
    fn write(&mut self, side: Side, topic: Topic, records: &[Record]) -> Result {
        let timestamp_ms = match topic {
            Topic::Traces => NO_TIMESTAMP,
            Topic::Readings => now_ms() - self.random.below(LATENESS_MAX_MS) as i64,
            Topic::Reminders => now_ms() + self.random.below(EARLINESS_MAX_MS) as i64,
            _ => now_ms(),
        };
        if !self.send(side, topic, records, timestamp_ms)? {
            return self.stop_after_rejection();
        }
        self.count_unread(topic, records.len());
        let messages = messages_of(topic, records, timestamp_ms);
        self.ledger.wrote(side.into(), topic, messages);
        Ok(())
    }

    fn stop_after_rejection(&mut self) -> Result {
        self.world.note("Tarn rejects a write");
        self.stop_on_tarn()
    }

    pub(super) fn count_unread(&mut self, topic: Topic, records: usize) {
        if topic == Topic::Metrics {
            self.unread_metrics += records;
            self.unread_metrics_max = self.unread_metrics_max.max(self.unread_metrics);
        }
    }

    /// Returns false if a cutover rejects the batch.
    fn append(
        &self,
        (side, cluster): (Side, &Cluster<'_>),
        topic: Topic,
        batch: &Batch,
        timestamp_ms: i64,
    ) -> Result<bool> {
        match cluster.produce_at(batch, timestamp_ms, value_bytes(topic))? {
            Produced::At(_) => Ok(true),
            Produced::ReadOnly if side == TARN && self.may_be_cut_over => Ok(false),
            rejected => Err(format!("{rejected:?}")),
        }
    }

    /// Writes past the ledger. The producer is idempotent, so a retry adds no record.
    fn send(
        &self,
        side: Side,
        topic: Topic,
        records: &[Record],
        timestamp_ms: i64,
    ) -> Result<bool> {
        let producer = Producer {
            id: self
                .world
                .retry(side, "assign a producer id", Cluster::producer_id)?,
            epoch: 0,
            sequence: 0,
        };
        let batch = batch_of(topic, producer, records);
        let goal = format!("accept a write to {}", topic.name());
        self.world.retry(side, &goal, |cluster| {
            self.append((side, cluster), topic, &batch, timestamp_ms)
        })
    }

    /// It is -1 if the group has no offset.
    fn committed(&self, side: Side, group: &str, topic: Topic) -> Result<i64> {
        let fetch = |cluster: &Cluster<'_>| cluster.stable_offset(group, topic.name());
        Ok(self.world.retry(side, "serve an offset", fetch)?.offset)
    }

    /// Commits one result for each unread input, together with the offset.
    fn process(&mut self, side: Side, input: Topic, output: Topic) -> Result {
        if self.absent.contains(&input) || self.absent.contains(&output) {
            return Ok(());
        }
        let world = self.world;
        let committed = self.committed(side, PROCESSOR_GROUP, input)?;
        let unread = world.read(side, input, committed)?;
        let Some(&(last_offset, _)) = unread.last() else {
            return Ok(());
        };
        let keys = unread.iter().map(|(_, record)| record.key);
        let results = Vec::from_iter(keys.map(|key| self.next_record(Some(key))));
        let offset = offset_of(PROCESSOR_GROUP, input.name(), last_offset + 1);
        let timestamp_ms = now_ms();
        // Each attempt aborts what the one before it has written.
        let producer = world.retry(side, "accept a transaction", |cluster| {
            let producer = cluster.init_transactions(&PROCESSOR)?;
            let mut batch = batch_of(output, producer, &results);
            batch.transaction = Some(PROCESSOR);
            if !self.append((side, cluster), output, &batch, timestamp_ms)? {
                // This aborts whatever the rejected write has begun.
                return cluster.init_transactions(&PROCESSOR).map(|_| None);
            }
            cluster.commit_in_transaction(&PROCESSOR, producer, &offset)?;
            Ok(Some(producer))
        })?;
        let Some(producer) = producer else {
            return self.stop_after_rejection();
        };
        world.retry(side, "commit a transaction", |cluster| {
            cluster.end_transaction(&PROCESSOR, producer, true)
        })?;
        self.ledger
            .read(PROCESSOR_GROUP, side.into(), input, &ids_of(&unread));
        let messages = messages_of(output, &results, timestamp_ms);
        self.ledger.wrote(side.into(), output, messages);
        // As in Kafka Streams, the purge lags behind the commits.
        if input == Topic::Repartition && committed > 0 {
            let is_purged = world.retry(side, "purge a topic", |cluster| {
                cluster.purge_if_writable(input.name(), committed)
            })?;
            match (is_purged, side == TARN && self.may_be_cut_over) {
                (true, _) => {}
                (false, true) => return self.stop_after_rejection(),
                (false, false) => return Err("a purge is rejected without a cutover".into()),
            }
        }
        Ok(())
    }

    /// Reads a topic to its end.
    fn poll(
        &mut self,
        side: Side,
        reader: &'static str,
        topic: Topic,
        position: Position,
    ) -> Result {
        if self.absent.contains(&topic) {
            return Ok(());
        }
        let from = match position {
            Position::Stored => self
                .stored_offsets
                .get(&(reader, topic))
                .copied()
                .unwrap_or(0),
            _ => self.committed(side, reader, topic)?,
        };
        let unread = self.world.read(side, topic, from)?;
        if position == Position::MovingGroup {
            self.unread_metrics = 0;
        }
        self.ledger
            .read(reader, side.into(), topic, &ids_of(&unread));
        let Some(&(last_offset, _)) = unread.last() else {
            return Ok(());
        };
        if position == Position::Stored {
            self.stored_offsets.insert((reader, topic), last_offset + 1);
            return Ok(());
        }
        let offset = offset_of(reader, topic.name(), last_offset + 1);
        self.world
            .retry(side, "commit an offset", |cluster| cluster.commit(&offset))
    }

    /// Commits the open transaction, and begins another one with a pending offset.
    fn renew_tenant_transaction(&mut self) -> Result {
        let mut open = self.tenant.take();
        let offset = offset_of("tenant", TENANT_TOPIC, 0);
        let producer = self.world.retry(KAFKA, "serve another tenant", |cluster| {
            if let Some(producer) = open.take() {
                // The transaction has timed out if days have passed.
                cluster.end_transaction(&TENANT, producer, true).ok();
            }
            let producer = cluster.init_transactions(&TENANT)?;
            cluster.commit_in_transaction(&TENANT, producer, &offset)?;
            Ok(producer)
        })?;
        self.tenant = Some(producer);
        Ok(())
    }

    pub(super) fn move_to_tarn(&mut self, plan: &Plan) -> Result {
        let world = self.world;
        let results = world.read(TARN, Topic::Invoices, 0)?;
        self.ledger.mirrored_results.extend(ids_of(&results));
        self.producers
            .extend(plan.moved.iter().map(|&topic| (topic, TARN)));
        if plan.moved.contains(&Topic::Profiles) {
            let record = self.next_record(Some(CONTESTED_KEY));
            self.write(TARN, Topic::Profiles, &[record])?;
        }
        if plan.has_new_topic {
            let name = Topic::DeadLetters.name();
            world.retry(TARN, "create a topic automatically", |cluster| {
                cluster.request_topic(name)
            })?;
            self.producers.insert(Topic::DeadLetters, TARN);
        }
        if plan.has_excluded_topic {
            self.write_log(TARN)?;
        }
        if let Some(Forgotten::OnKafka(topic)) = plan.forgotten {
            self.forgotten = Some(topic);
        }
        self.idle = plan.idle;
        self.is_slow = plan.pace == Pace::Slow;
        self.has_members = plan.pace == Pace::SteadyWithMember;
        world.note(&format!("The applications run on {:?}", self.producers));
        Ok(())
    }

    /// Starts the applications of all inputs on Tarn, because Kafka has failed again.
    pub(super) fn restart_on_tarn(&mut self) -> Result {
        self.world.note("The applications run on Tarn again");
        let results = self.world.read(TARN, Topic::Invoices, 0)?;
        self.ledger.mirrored_results.extend(ids_of(&results));
        self.producers.extend(INPUTS.map(|topic| (topic, TARN)));
        self.has_returned = false;
        self.may_be_cut_over = false;
        Ok(())
    }

    /// Writes to the excluded topic, which the cluster creates automatically.
    pub(super) fn write_log(&mut self, side: Side) -> Result {
        self.world
            .retry(side, "create a topic automatically", |cluster| {
                cluster.request_topic(Topic::Logs.name())
            })?;
        let record = self.next_record(None);
        self.send(side, Topic::Logs, &[record], now_ms()).map(drop)
    }

    /// Stops the forgotten producer, and the applications of these topics that have stayed on
    /// Kafka. Returns whether any of them was running.
    pub(super) fn stop_on_kafka(&mut self, topics: &[&str]) -> Result<bool> {
        let has_forgotten = self.forgotten.take().is_some();
        if has_forgotten {
            self.world.note("The forgotten producer stops");
        }
        let has_returned = self.has_returned;
        let has_stayed = |topic: Topic| !has_returned && topics.contains(&topic.name());
        Ok(self.stop(KAFKA, has_stayed)? || has_forgotten)
    }

    pub(super) fn stop_on_tarn(&mut self) -> Result {
        self.stop(TARN, |_| true).map(drop)
    }

    fn stop(&mut self, side: Side, is_selected: impl Fn(Topic) -> bool) -> Result<bool> {
        let stopped = self
            .producers
            .extract_if(.., |topic, runs_on| *runs_on == side && is_selected(*topic));
        let stopped = Vec::from_iter(stopped);
        if !stopped.is_empty() {
            self.world
                .note(&format!("These applications stop: {stopped:?}"));
            self.update_member()?;
        }
        Ok(!stopped.is_empty())
    }

    pub(super) fn use_tarn(&self) -> bool {
        self.producers.values().any(|side| *side == TARN)
    }

    /// Starts the applications of all inputs on Kafka, unless they have returned already.
    pub(super) fn return_to_kafka(&mut self, plan: &Plan) -> Result {
        if std::mem::replace(&mut self.has_returned, true) {
            return Ok(());
        }
        self.world.note("The applications return to Kafka");
        self.producers = BTreeMap::from(INPUTS.map(|topic| (topic, KAFKA)));
        self.idle = None;
        if plan.forgotten == Some(Forgotten::OnTarn) {
            let record = self.next_record(None);
            self.write(TARN, Topic::Orders, &[record])?;
        }
        Ok(())
    }

    pub(super) fn stop_producer(&mut self, topic: Topic) {
        self.producers.remove(&topic);
    }

    /// Lets every reader catch up on Kafka.
    pub(super) fn read_to_the_end(&mut self) -> Result {
        self.process(KAFKA, Topic::Orders, Topic::Repartition)?;
        self.process(KAFKA, Topic::Repartition, Topic::Invoices)?;
        for &(reader, topic, position) in self.workload.readers {
            self.poll(KAFKA, reader, topic, position)?;
        }
        Ok(())
    }

    /// Lets Kafka clean up and the readers finish, and then asks the oracle.
    pub(super) fn judge(&mut self, bounds: &Bounds) -> Result {
        // Only an append closes the segments that have the copy, which the cleanup needs.
        self.run_rounds(1)?;
        self.world.host.sleep(3 * CLEANUP_INTERVAL);
        self.read_to_the_end()?;
        judge(self.world, topics::retention, &self.ledger, bounds)
    }
}

//! The applications, which write what they do into the ledger. Each call runs one application until
//! it has nothing left to do. Only Streams can keep running between the calls.

use anyhow::ensure;
use tarn_model::in_use::{DAY_MS, HOUR_MS, Ledger, Message, Side, Topic, now_ms};

use super::java::{MirrorMaker, REPARTITION, STREAMS_GROUP, Streams};
use super::plan::{Feature, Plan};
use super::site::{Member, Site};
use super::topics::configs;
use super::transcript::note;

pub(super) const BILLING: &str = "billing";
pub(super) const MAILER: &str = "mailer";
const INDEXER: &str = "indexer";
const DOWNSTREAM: &str = "downstream";
/// The producer has written one round a day for so long.
const HISTORY_DAYS: i64 = 9;
const RECORDS_PER_ROUND: usize = 3;
/// One round of metrics fills a segment, and four rounds exceed the size limit.
const METRICS_PER_ROUND: usize = 32;
const METRIC_BYTES: usize = 17_000;
/// How late the readings of a round are. The last one has expired when it arrives.
const READING_DELAYS_MS: [i64; 3] = [0, 2 * DAY_MS, 7 * DAY_MS];
/// A dead letter has the time of its original. Tarn's default retention keeps such a record, and
/// that of Kafka's brokers does not.
const DEAD_LETTER_DELAY_ON_TARN_MS: i64 = 2 * DAY_MS;
/// Kafka rejects a timestamp that is more than an hour ahead.
const REMINDER_LEAD_MS: i64 = HOUR_MS / 2;

#[derive(Default)]
pub(super) struct Applications {
    pub(super) ledger: Ledger,
    last_number: u64,
    /// Counts the rounds of the producer, whose keys follow from it.
    round: u64,
    /// The offset of the reader that stores its own, if there is such a reader.
    stored_offset: Option<i64>,
    streams: Option<Streams>,
    mirror_maker: Option<MirrorMaker>,
}

impl Applications {
    /// Creates the topics, and gives them a history that has brought them to their limits.
    pub(super) fn start(plan: &Plan, kafka: &Site) -> Applications {
        let stores_offset =
            plan.has(Feature::StoredOffsets) || plan.has(Feature::MovingStoredOffsets);
        let mut applications = Applications {
            stored_offset: stores_offset.then_some(0),
            streams: plan.has(Feature::Streams).then(Streams::start),
            mirror_maker: plan.has(Feature::MirrorMaker).then(MirrorMaker::start),
            ..Applications::default()
        };
        let inputs = plan.inputs();
        let mut topics = inputs.clone();
        topics.push(Topic::Invoices);
        topics.extend(plan.has(Feature::Streams).then_some(Topic::Views));
        for topic in topics.into_iter().filter(|topic| *topic != Topic::Mails) {
            kafka.create_topic(topic.name(), 1, &configs(topic));
        }
        let days = (0..HISTORY_DAYS).rev();
        let ages_ms = Vec::from_iter(days.map(|days| days * DAY_MS + DAY_MS / 2));
        applications.write_history(kafka, &inputs, &ages_ms);
        applications
    }

    /// Writes a round of each age, and waits until the topics with a limit have reached it.
    pub(super) fn write_history(&mut self, kafka: &Site, inputs: &[Topic], ages_ms: &[i64]) {
        for &age_ms in ages_ms {
            self.produce_late(kafka, inputs, age_ms);
        }
        for topic in [Topic::Readings, Topic::Metrics] {
            if inputs.contains(&topic) {
                await_limit(kafka, topic.name());
            }
        }
    }

    /// The topics of the applications, with that of Streams' repartition.
    pub(super) fn topics(&self) -> Vec<&'static str> {
        let mut topics = Vec::from_iter(self.ledger.topics().map(Topic::name));
        topics.extend(self.streams.is_some().then_some(REPARTITION));
        topics
    }

    /// Each group with each topic that it reads.
    pub(super) fn groups(&self) -> Vec<(&'static str, &'static str)> {
        let mut groups = vec![
            (BILLING, Topic::Orders.name()),
            (MAILER, Topic::Mails.name()),
        ];
        if self.streams.is_some() {
            groups.push((STREAMS_GROUP, Topic::Clicks.name()));
            groups.push((STREAMS_GROUP, REPARTITION));
        }
        groups
    }

    /// The plain producer writes one round to each of the topics.
    pub(super) fn produce(&mut self, site: &Site, topics: &[Topic]) {
        self.produce_late(site, topics, 0);
    }

    /// The readings and the profiles of the round are `age_ms` old.
    fn produce_late(&mut self, site: &Site, topics: &[Topic], age_ms: i64) {
        self.round += 1;
        let first = self.last_number + 1;
        for &topic in topics {
            let messages = self.round_of(topic, site.side, age_ms);
            site.append(topic.name(), &messages);
            self.ledger.wrote(site.side, topic, messages);
        }
        let numbers = first..=self.last_number;
        note!(
            "* The producer writes {numbers:?} to {topics:?} on {:?}",
            site.side
        );
    }

    /// As [`Applications::produce`], with too little for retention to delete anything. A producer
    /// `may_be_fenced` if it has not left Kafka since the failover, or writes during a failback.
    pub(super) fn produce_a_little(&mut self, site: &Site, topics: &[Topic], may_be_fenced: bool) {
        self.round += 1;
        for &topic in topics {
            let mut messages = self.round_of(topic, site.side, 0);
            if topic == Topic::Metrics {
                messages.truncate(1);
            }
            self.write(site, topic, messages, may_be_fenced);
        }
        let last = self.last_number;
        note!("* The producer writes up to {last} on {:?}", site.side);
    }

    /// The forgotten producer writes a record to each topic. In the table, it updates a key that
    /// the other producer has written for the last time.
    pub(super) fn produce_forgotten(&mut self, kafka: &Site, topics: &[Topic]) {
        for &topic in topics {
            let number = self.next_number();
            let mut message = Message::new(number, now_ms());
            message.key = (topic == Topic::Profiles).then(|| format!("user-{}", self.round - 1));
            if self.write(kafka, topic, vec![message], true) {
                note!("* The forgotten producer writes {number} to {topic:?}");
            }
        }
    }

    /// Returns whether the messages were acknowledged.
    fn write(
        &mut self,
        site: &Site,
        topic: Topic,
        messages: Vec<Message>,
        may_be_fenced: bool,
    ) -> bool {
        if !may_be_fenced {
            site.append(topic.name(), &messages);
        } else if !site.append_unless_fenced(topic.name(), &messages) {
            return false;
        }
        self.ledger.wrote(site.side, topic, messages);
        true
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn round_of(&mut self, topic: Topic, side: Side, age_ms: i64) -> Vec<Message> {
        let now = now_ms();
        let timestamps = match topic {
            Topic::Profiles => return self.profiles(now - age_ms),
            Topic::Readings => Vec::from(READING_DELAYS_MS.map(|delay| now - age_ms - delay)),
            Topic::Metrics => vec![now; METRICS_PER_ROUND],
            Topic::Traces => vec![-1; RECORDS_PER_ROUND],
            Topic::Reminders => vec![now + REMINDER_LEAD_MS; RECORDS_PER_ROUND],
            Topic::DeadLetters if side == Side::Tarn => vec![now - DEAD_LETTER_DELAY_ON_TARN_MS],
            _ => vec![now; RECORDS_PER_ROUND],
        };
        let mut messages = Vec::new();
        for timestamp_ms in timestamps {
            let mut message = Message::new(self.next_number(), timestamp_ms);
            if topic == Topic::Metrics {
                message.bytes = METRIC_BYTES;
            }
            messages.push(message);
        }
        messages
    }

    /// A round creates two keys. The next round updates one of them, and deletes the other one. No
    /// later round writes them, so no later round can hide a lost value.
    fn profiles(&mut self, timestamp_ms: i64) -> Vec<Message> {
        let round = self.round;
        let previous = round - 1;
        let entries = [
            (format!("user-{round}"), Some(self.next_number())),
            (format!("guest-{round}"), Some(self.next_number())),
            (format!("user-{previous}"), Some(self.next_number())),
            (format!("guest-{previous}"), None),
        ];
        Vec::from(entries.map(|(key, number)| Message::keyed(key, number, timestamp_ms)))
    }

    /// Runs the applications that write a result for each input: the billing group, and Streams.
    pub(super) fn process(&mut self, site: &Site) {
        self.bill(site, false);
        self.finish_streams(site);
    }

    /// The same, but Streams keeps running.
    pub(super) fn keep_processing(&mut self, site: &Site, may_be_fenced: bool) {
        self.bill(site, may_be_fenced);
        if let Some(streams) = &mut self.streams {
            streams.keep_running(site);
        }
    }

    /// The group commits no order whose invoice was denied.
    fn bill(&mut self, site: &Site, may_be_fenced: bool) {
        let input = Topic::Orders;
        let position = site.committed(BILLING, input.name());
        let log = site.log(input.name());
        let orders = log.numbers_from(position);
        if !orders.is_empty()
            && self.write(site, Topic::Invoices, results_of(&orders), may_be_fenced)
        {
            site.commit(BILLING, None, input.name(), log.end);
            self.note_reads(BILLING, input, site, &orders);
        }
    }

    /// Stops Streams if it runs on this cluster.
    pub(super) fn stop_streams(&mut self, site: &Site) {
        if self.streams.as_ref().and_then(Streams::side) == Some(site.side) {
            self.finish_streams(site);
        }
    }

    fn finish_streams(&mut self, site: &Site) {
        if let Some(streams) = &mut self.streams {
            let clicks = streams.process(site);
            self.note_reads(STREAMS_GROUP, Topic::Clicks, site, &clicks);
            self.ledger
                .wrote(site.side, Topic::Views, results_of(&clicks));
        }
    }

    /// Runs the group that never moves.
    pub(super) fn send_mails(&mut self, kafka: &Site) {
        self.consume(kafka, MAILER, None, Topic::Mails);
    }

    /// Runs the reader that stores its own offset.
    pub(super) fn index_orders(&mut self, site: &Site) {
        if let Some(position) = self.stored_offset {
            let log = site.log(Topic::Orders.name());
            self.note_reads(INDEXER, Topic::Orders, site, &log.numbers_from(position));
            self.stored_offset = Some(log.end);
        }
    }

    /// Runs MirrorMaker 2.
    pub(super) fn replicate_orders(&mut self, kafka: &Site) {
        if let Some(mirror_maker) = &self.mirror_maker {
            let orders = mirror_maker.replicate(kafka);
            self.note_reads(DOWNSTREAM, Topic::Orders, kafka, &orders);
        }
    }

    /// Reads from the group's offset to the end, and commits the end.
    pub(super) fn consume(
        &mut self,
        site: &Site,
        group: &'static str,
        member: Option<&Member>,
        topic: Topic,
    ) -> Vec<u64> {
        let position = site.committed(group, topic.name());
        let log = site.log(topic.name());
        let numbers = log.numbers_from(position);
        if !numbers.is_empty() {
            site.commit(group, member, topic.name(), log.end);
        }
        self.note_reads(group, topic, site, &numbers);
        numbers
    }

    fn note_reads(&mut self, reader: &'static str, topic: Topic, site: &Site, numbers: &[u64]) {
        if !numbers.is_empty() {
            note!(
                "* {reader} reads {numbers:?} of {topic:?} on {:?}",
                site.side
            );
        }
        self.ledger.read(reader, site.side, topic, numbers);
    }
}

fn results_of(inputs: &[u64]) -> Vec<Message> {
    Vec::from_iter(inputs.iter().map(|number| Message::new(*number, now_ms())))
}

fn await_limit(kafka: &Site, topic: &str) {
    kafka.until(&format!("deletes the oldest segment of {topic}"), || {
        ensure!(kafka.try_log(topic)?.start > 0, "the log starts at 0");
        Ok(())
    });
}

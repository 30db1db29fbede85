//! The producers and groups of an incident with mistakes. All of them stay on Kafka.

use tarn_model::in_use::mistakes::Feature;
use tarn_model::in_use::{DAY_MS, HOUR_MS, Message, Topic, now_ms};

use super::plan::Plan;
use crate::in_use::applications::{Applications, BILLING, MAILER};
use crate::in_use::site::{Member, Site};
use crate::in_use::transcript::note;

/// The ages of the earlier rounds. The second and the third one share a segment of the readings,
/// which therefore begin with a batch beyond their retention. All are older than Kafka's default.
const HISTORY_AGES_MS: [i64; 7] = [
    8 * DAY_MS,
    6 * DAY_MS + 4 * HOUR_MS,
    6 * DAY_MS - 4 * HOUR_MS,
    4 * DAY_MS + 12 * HOUR_MS,
    3 * DAY_MS + 12 * HOUR_MS,
    2 * DAY_MS + 12 * HOUR_MS,
    DAY_MS + 12 * HOUR_MS,
];
/// The old keys of the table.
const ACCOUNTS: usize = 40;
const ACCOUNT_AGE_MS: i64 = 30 * DAY_MS;
/// So many of them are updated, each only once. No later write can then hide a lost value.
const UPDATED_ACCOUNTS_MAX: usize = 30;

pub(super) struct Users {
    pub(super) applications: Applications,
    /// The member of the running group, if there is one. It is stale while the group is stopped.
    member: Option<Member>,
    updated_accounts: usize,
}

/// The metrics are too large to be read often, and no plan bounds what a table's readers repeat.
fn has_readers(topic: Topic) -> bool {
    !matches!(topic, Topic::Metrics | Topic::Profiles)
}

impl Users {
    /// Gives the topics a history that has brought them to their limits.
    pub(super) fn start(plan: &Plan, kafka: &Site) -> Users {
        let mut users = Users {
            applications: Applications::default(),
            member: plan.has(Feature::RunningGroup).then(|| kafka.join(MAILER)),
            updated_accounts: 0,
        };
        if plan.setting.topics.contains(&Topic::Profiles) {
            let timestamp_ms = now_ms() - ACCOUNT_AGE_MS;
            let accounts = (0..ACCOUNTS).map(|index| users.account(index, timestamp_ms));
            let accounts = Vec::from_iter(accounts);
            users.write(kafka, Topic::Profiles, accounts);
        }
        let topics = Vec::from_iter(plan.setting.topics.iter().copied());
        let applications = &mut users.applications;
        applications.write_history(kafka, &topics, &HISTORY_AGES_MS);
        users
    }

    fn account(&mut self, index: usize, timestamp_ms: i64) -> Message {
        let number = self.applications.next_number();
        Message::keyed(format!("account-{index}"), Some(number), timestamp_ms)
    }

    fn write(&mut self, kafka: &Site, topic: Topic, messages: Vec<Message>) {
        kafka.append(topic.name(), &messages);
        let numbers = Vec::from_iter(messages.iter().filter_map(|message| message.number));
        note!("* The producer writes {numbers:?} to {topic:?}");
        self.applications.ledger.wrote(kafka.side, topic, messages);
    }

    /// Writes too little to make retention delete anything. In the table, it updates an old key.
    pub(super) fn write_a_little(&mut self, kafka: &Site, topic: Topic) {
        if topic == Topic::Metrics {
            let message = Message::new(self.applications.next_number(), now_ms());
            self.write(kafka, topic, vec![message]);
            return;
        }
        if topic == Topic::Profiles && self.updated_accounts < UPDATED_ACCOUNTS_MAX {
            let message = self.account(self.updated_accounts, now_ms());
            self.write(kafka, topic, vec![message]);
            self.updated_accounts += 1;
        }
        self.applications.produce(kafka, &[topic]);
    }

    /// Each group with each of these topics that it reads.
    pub(super) fn groups(&self, topics: &[Topic]) -> Vec<(&'static str, &'static str)> {
        let mut groups = Vec::new();
        for topic in topics.iter().filter(|topic| has_readers(**topic)) {
            groups.push((BILLING, topic.name()));
            groups.extend(self.member.is_some().then_some((MAILER, topic.name())));
        }
        groups
    }

    /// Lets both groups read to the end.
    pub(super) fn read_all(&mut self, kafka: &Site, topics: &[Topic]) {
        for &topic in topics.iter().filter(|topic| has_readers(**topic)) {
            self.applications.consume(kafka, BILLING, None, topic);
        }
        self.keep_reading(kafka, topics);
    }

    /// Stops the running group.
    pub(super) fn leave(&self, kafka: &Site) {
        if let Some(member) = &self.member {
            kafka.leave(MAILER, member);
        }
    }

    pub(super) fn rejoin(&mut self, kafka: &Site) {
        self.member = self.member.take().map(|_| kafka.join(MAILER));
    }

    /// Lets the stopped groups read a topic to its end.
    pub(super) fn drain(&mut self, kafka: &Site, topic: Topic) {
        for (group, _) in self.groups(&[topic]) {
            self.applications.consume(kafka, group, None, topic);
        }
    }

    /// Lets the running group read to the end of those topics that exist.
    pub(super) fn keep_reading(&mut self, kafka: &Site, topics: &[Topic]) {
        let Some(member) = &self.member else {
            return;
        };
        for &topic in topics {
            if has_readers(topic) && kafka.has_topic(topic.name()) {
                self.applications
                    .consume(kafka, MAILER, Some(member), topic);
            }
        }
    }
}

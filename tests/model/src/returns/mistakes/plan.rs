//! Mistakes and intended deletions as plain data, and the generator that derives them. Pure.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::in_use::Topic;
use crate::incident::Shape;
use crate::operator::CtrlC;
use crate::random::Random;
use crate::returns::world::Site;

/// The default of `mirror.archive.point.interval.ms`.
const DEFAULT_POINT_INTERVAL_MS: u64 = 60_000;

/// Two clusters, and what happens to the topics on Kafka.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seeds the scheduler, the nodes and the choices of the applications.
    pub seed: u64,
    /// Kafka and Tarn.
    pub shapes: [Shape; 2],
    /// Kafka's topics have an ACL.
    pub has_acls: bool,
    /// Another tenant always has an offset pending on Kafka, and a client has a small quota.
    pub has_tenants: bool,
    /// What each producer writes in a round.
    pub records_per_round: usize,
    /// The time between two restore points.
    pub point_interval_ms: u64,
    /// No event may follow in a topic that was deleted, recreated or given wrong values. Events in
    /// one topic that are answered together must have the same intent.
    pub events: Vec<Event>,
    /// The producers keep writing from an event on, also during each command.
    pub runs_producers: bool,
    /// The groups keep reading in that time, and have a member during each command.
    pub runs_groups: bool,
    /// The rounds of the applications before the operator reacts.
    pub reaction_rounds: usize,
    /// It applies to the first undo.
    pub kill: Option<Kill>,
    /// An option that the operator adds to every undo, against the advice.
    pub extra_option: Option<String>,
}

/// A change of one topic on Kafka.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Event {
    /// One of those that the change applies to.
    pub topic: Topic,
    /// What is done.
    pub change: Change,
    /// Only `DeleteRecords`, `DeleteTopic` and `RecreateTopic` can be intended.
    pub is_intended: bool,
    /// The rounds of all applications before it.
    pub rounds_before: usize,
    /// The time between the last of those rounds and the change.
    pub pause_ms: u64,
    /// The link between the clusters is broken for one more round, and until the change is over.
    pub has_lag: bool,
    /// Otherwise the next event comes before the operator reacts.
    pub is_answered_at_once: bool,
}

/// What is done to a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// DeleteRecords removes this percentage of its offsets.
    DeleteRecords(u64),
    /// It gets a `retention.ms` of one day.
    LowerRetentionMs,
    /// It gets a `retention.bytes` that is far below its size.
    LowerRetentionBytes,
    /// The table inherits `cleanup.policy=delete`.
    LoseCleanupPolicy,
    /// It is deleted.
    DeleteTopic,
    /// It is deleted, and created with the same configs.
    RecreateTopic,
    /// It is deleted, and a producer creates it automatically, without its configs.
    RecreateWithDefaults,
    /// A faulty producer writes to the table.
    WrongValues,
}

/// The interruption of an undo.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Kill {
    /// How many more requests than its dry run the command sends. It may end earlier.
    pub request: usize,
    /// With this, the command is not killed, and gets Ctrl-C instead.
    pub ctrl_c: Option<CtrlC>,
    /// What the operator does then.
    pub sequel: Sequel,
}

/// What follows a kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sequel {
    /// The same command.
    Rerun,
    /// `--abandon`, and a round later the same command as a new undo.
    Abandon,
}

/// The timestamps of the other topics can make a deletion look like their retention.
pub(super) fn reveals_deletions(topic: Topic) -> bool {
    !matches!(topic, Topic::Readings | Topic::Traces)
}

impl Change {
    /// The seeds begin with each of these in turn.
    const ALL: [Self; 8] = [
        Self::RecreateTopic,
        Self::WrongValues,
        Self::LoseCleanupPolicy,
        Self::DeleteRecords(50),
        Self::LowerRetentionMs,
        Self::LowerRetentionBytes,
        Self::DeleteTopic,
        Self::RecreateWithDefaults,
    ];

    pub(super) fn deletes_topic(self) -> bool {
        matches!(
            self,
            Self::DeleteTopic | Self::RecreateTopic | Self::RecreateWithDefaults
        )
    }

    /// The config that it makes wrong.
    pub(super) fn config(self) -> Option<&'static str> {
        match self {
            Self::LowerRetentionMs => Some("retention.ms"),
            Self::LowerRetentionBytes => Some("retention.bytes"),
            Self::LoseCleanupPolicy => Some("cleanup.policy"),
            _ => None,
        }
    }

    /// The topic at its size limit is the hardest to return, so it is drawn more often.
    fn draw_topic(self, random: &mut Random) -> Topic {
        let topics = self.topics();
        match topics.contains(&Topic::Metrics) && random.percent(25) {
            true => Topic::Metrics,
            false => topics[random.below(topics.len())],
        }
    }

    /// The topics in which it has an effect.
    fn topics(self) -> &'static [Topic] {
        use Topic::{
            Invoices, Metrics, Orders, Prices, Profiles, Readings, Receipts, Reminders, Traces,
        };
        match self {
            Self::DeleteRecords(_) => &[
                Orders, Invoices, Readings, Metrics, Traces, Receipts, Reminders,
            ],
            Self::LowerRetentionMs => &[Orders, Invoices, Receipts],
            Self::LowerRetentionBytes => &[Orders, Metrics, Reminders],
            Self::LoseCleanupPolicy => &[Prices],
            Self::WrongValues => &[Profiles, Prices],
            Self::DeleteTopic | Self::RecreateTopic | Self::RecreateWithDefaults => &[
                Orders, Invoices, Readings, Metrics, Profiles, Traces, Receipts, Prices, Reminders,
            ],
        }
    }
}

impl Event {
    /// A mistake one round after the previous event, while the mirror is up to date.
    pub fn mistake(change: Change, topic: Topic) -> Self {
        Self {
            topic,
            change,
            is_intended: false,
            rounds_before: 1,
            pause_ms: 1_000,
            has_lag: false,
            is_answered_at_once: false,
        }
    }

    fn draw(random: &mut Random, change: Change, topic: Topic) -> Self {
        let change = match change {
            Change::DeleteRecords(_) => Change::DeleteRecords(random.pick([50, 80, 100])),
            other => other,
        };
        let can_be_intended = match change {
            Change::DeleteRecords(_) | Change::RecreateTopic => true,
            // The processor could never finish its work.
            Change::DeleteTopic => topic != Topic::Invoices,
            _ => false,
        };
        Self {
            topic,
            change,
            is_intended: can_be_intended && random.percent(35),
            rounds_before: random.below(3),
            pause_ms: 100 + random.below(4_000) as u64,
            has_lag: random.percent(30),
            is_answered_at_once: random.percent(30),
        }
    }

    /// A second deletion in its topic. Kafka rejects DeleteRecords in a table.
    fn draw_deletion(&self, random: &mut Random) -> Change {
        match !self.topic.is_table() && random.percent(50) {
            true => Change::DeleteRecords(100),
            false => random.pick([Change::DeleteTopic, Change::RecreateTopic]),
        }
    }

    /// Draws the event after this one. A change of the intent makes this one answered first.
    fn draw_next(&mut self, random: &mut Random) -> Self {
        let can_continue = !self.change.deletes_topic() && self.change != Change::WrongValues;
        let (change, topic) = match can_continue && random.percent(60) {
            true => (self.draw_deletion(random), self.topic),
            false => loop {
                let change = random.pick(Change::ALL);
                let topic = change.draw_topic(random);
                if topic != self.topic {
                    break (change, topic);
                }
            },
        };
        let next = Self::draw(random, change, topic);
        if topic == self.topic {
            self.is_answered_at_once |= next.is_intended != self.is_intended;
        }
        next
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let intent = match self.is_intended {
            true => "on purpose",
            false => "by mistake",
        };
        let lag = if self.has_lag { " with lag" } else { "" };
        write!(
            f,
            "{:?} in {} {intent}{lag}",
            self.change,
            self.topic.name()
        )
    }
}

impl Plan {
    /// These events on two single nodes, between two restore points. The producers keep running,
    /// and the groups are stopped.
    pub fn script(events: impl IntoIterator<Item = Event>) -> Self {
        Self {
            seed: 0,
            shapes: [Shape::Single; 2],
            has_acls: false,
            has_tenants: false,
            records_per_round: 4,
            point_interval_ms: DEFAULT_POINT_INTERVAL_MS,
            events: Vec::from_iter(events),
            runs_producers: true,
            runs_groups: false,
            reaction_rounds: 2,
            kill: None,
            extra_option: None,
        }
    }

    /// Any eight consecutive seeds begin with every change.
    pub fn generate(seed: u64) -> Self {
        use Shape::{Combined, Single};
        let mut random = Random(seed);
        let change = Change::ALL[(seed % Change::ALL.len() as u64) as usize];
        let topic = change.draw_topic(&mut random);
        let mut first = Event::draw(&mut random, change, topic);
        let second = random.percent(65).then(|| first.draw_next(&mut random));
        Self {
            seed,
            shapes: random.pick([
                [Single, Single],
                [Single, Single],
                [Combined, Single],
                [Single, Combined],
            ]),
            has_acls: random.percent(30),
            has_tenants: random.percent(30),
            records_per_round: 1 + random.below(4),
            point_interval_ms: random.pick([1_000, 7_000, DEFAULT_POINT_INTERVAL_MS]),
            events: Vec::from_iter([first].into_iter().chain(second)),
            runs_producers: random.percent(65),
            runs_groups: random.percent(50),
            reaction_rounds: random.below(3),
            kill: random.percent(55).then(|| Kill {
                request: random.below(120),
                sequel: random.pick([Sequel::Rerun, Sequel::Abandon]),
                ctrl_c: seed
                    .is_multiple_of(3)
                    .then(|| CtrlC::draw(&mut random, 120).at_once()),
            }),
            extra_option: None,
        }
    }

    pub(super) fn site(&self) -> Site {
        Site {
            seed: self.seed,
            shapes: self.shapes,
            has_acls: self.has_acls,
            has_tenants: self.has_tenants,
            records_per_round: self.records_per_round,
        }
    }
}

//! Draws simulated mistakes and intended deletions from a seed. Pure.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::in_use::mistakes::{self, Change, Event, Feature, Sequel};
use crate::in_use::{Stop, Topic};
use crate::incident::Shape::{Combined, Single};
use crate::operator::CtrlC;
use crate::random::Random;
use crate::returns::world::Site;

/// The default of `mirror.archive.point.interval.ms`.
const DEFAULT_POINT_INTERVAL_MS: u64 = 60_000;
/// About how many more requests an undo sends than its dry run.
const UNDO_REQUESTS: usize = 120;
const RUNNING_PRODUCERS: [Feature; 2] = [Feature::NewerWrites, Feature::WritesDuringUndo];

/// A plan for the simulator.
pub type Plan = mistakes::Plan<Setting>;

/// The simulated clusters and their pace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setting {
    /// The clusters.
    pub site: Site,
    /// The time between two restore points.
    pub point_interval_ms: u64,
    /// The rounds of the applications before the operator reacts.
    pub reaction_rounds: usize,
}

/// The topic at its size limit is the hardest to return, so it is drawn more often.
fn draw_topic(random: &mut Random, change: Change) -> Topic {
    let topics = topics_of(change);
    match topics.contains(&Topic::Metrics) && random.percent(25) {
        true => Topic::Metrics,
        false => topics[random.below(topics.len())],
    }
}

/// The topics in which a change has an effect.
fn topics_of(change: Change) -> &'static [Topic] {
    use Topic::{
        Invoices, Metrics, Orders, Prices, Profiles, Readings, Receipts, Reminders, Traces,
    };
    match change {
        Change::DeleteRecords(_) => &[
            Orders, Invoices, Readings, Metrics, Traces, Receipts, Reminders,
        ],
        Change::LowerRetentionMs => &[Orders, Invoices, Receipts],
        Change::LowerRetentionBytes => &[Orders, Metrics, Reminders],
        Change::LoseCleanupPolicy => &[Prices],
        Change::DeleteTopic | Change::RecreateTopic | Change::RecreateWithDefaults => &[
            Orders, Invoices, Readings, Metrics, Profiles, Traces, Receipts, Prices, Reminders,
        ],
    }
}

/// Also draws whether the operator answers the event before the next one.
fn draw_event(random: &mut Random, change: Change, topic: Topic) -> (Event, bool) {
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
    let event = Event {
        topic,
        change,
        is_intended: can_be_intended && random.percent(35),
        rounds_before: random.below(3),
        pause_ms: 100 + random.below(4_000) as u64,
        has_lag: random.percent(30),
    };
    (event, random.percent(30))
}

/// A deletion in the topic of the `first` event, or any change in another topic.
fn draw_second(random: &mut Random, first: Event) -> (Change, Topic) {
    if !first.change.deletes_topic() && random.percent(60) {
        // Kafka rejects DeleteRecords in a table.
        let change = match !first.topic.is_table() && random.percent(50) {
            true => Change::DeleteRecords(100),
            false => random.pick([Change::DeleteTopic, Change::RecreateTopic]),
        };
        return (change, first.topic);
    }
    loop {
        let change = random.pick(Change::ALL);
        let topic = draw_topic(random, change);
        if topic != first.topic {
            return (change, topic);
        }
    }
}

/// One or two events, of which the first has this `change`.
fn draw_stages(random: &mut Random, change: Change) -> Vec<Vec<Event>> {
    let topic = draw_topic(random, change);
    let (first, is_answered) = draw_event(random, change, topic);
    if !random.percent(65) {
        return vec![vec![first]];
    }
    let (change, topic) = draw_second(random, first);
    let (second, _) = draw_event(random, change, topic);
    match is_answered || (topic == first.topic && second.is_intended != first.is_intended) {
        true => vec![vec![first], vec![second]],
        false => vec![vec![first, second]],
    }
}

impl Plan {
    /// One stage on two single nodes, between two restore points. The producers keep running, and
    /// the groups are stopped.
    pub fn script(events: impl IntoIterator<Item = Event>) -> Self {
        let site = Site {
            seed: 0,
            shapes: [Single; 2],
            has_default_mirror: false,
            has_acls: false,
            has_tenants: false,
            records_per_round: 4,
        };
        Self {
            setting: Setting {
                site,
                point_interval_ms: DEFAULT_POINT_INTERVAL_MS,
                reaction_rounds: 2,
            },
            stages: vec![Vec::from_iter(events)],
            features: BTreeSet::from_iter(
                RUNNING_PRODUCERS.into_iter().chain([Feature::Persistence]),
            ),
            interruption: None,
            extra_option: None,
        }
    }

    /// Any eight consecutive seeds begin with every change. Eight seeds with a default mirror
    /// take turns with eight that use `setup`.
    pub fn generate(seed: u64) -> Self {
        let mut random = Random(seed);
        let changes = Change::ALL.len() as u64;
        let change = Change::ALL[(seed % changes) as usize];
        let stages = draw_stages(&mut random, change);
        let site = Site {
            seed,
            shapes: random.pick([
                [Single, Single],
                [Single, Single],
                [Combined, Single],
                [Single, Combined],
            ]),
            has_default_mirror: (seed / changes).is_multiple_of(2),
            has_acls: random.percent(30),
            has_tenants: random.percent(30),
            records_per_round: 1 + random.below(4),
        };
        let point_interval_ms = random.pick([1_000, 7_000, DEFAULT_POINT_INTERVAL_MS]);
        let mut features = BTreeSet::from([Feature::Persistence]);
        if random.percent(65) {
            features.extend(RUNNING_PRODUCERS);
        }
        if seed % 5 < 2 {
            features.remove(&Feature::WritesDuringUndo);
        }
        features.extend(random.percent(50).then_some(Feature::RunningGroup));
        let reaction_rounds = random.below(3);
        let interruption = random.percent(55).then(|| {
            let kill = Stop::Kill(random.below(UNDO_REQUESTS));
            let sequel = random.pick([Sequel::Rerun, Sequel::Abandon]);
            let ctrl_c = CtrlC::draw(&mut random, UNDO_REQUESTS).at_once();
            match seed.is_multiple_of(3) {
                true => (Stop::CtrlC(ctrl_c), sequel),
                false => (kill, sequel),
            }
        });
        Self {
            setting: Setting {
                site,
                point_interval_ms,
                reaction_rounds,
            },
            stages,
            features,
            interruption,
            extra_option: None,
        }
    }
}

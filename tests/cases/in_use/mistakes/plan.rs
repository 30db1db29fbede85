//! The generator: a seed determines the topics, what happens to them, and when. Pure.

use std::collections::BTreeSet;

use tarn_model::Random;
use tarn_model::operator::CtrlC;

use self::Change::{
    DeleteAllRecords, DeleteOlderHalf, DeleteTopic, LosePolicy, LowerSizeLimit, LowerTimeLimit,
    RecreateTopic, WriteWrongValues,
};
use self::Feature::{
    CompactionLag, Lag, LateCorrection, NewerWrites, OldWrongValues, RunningGroup, ThreeBrokers,
    UndatedWrongValues, WritesDuringUndo,
};
use crate::in_use::seeds::CYCLE;
use tarn_model::in_use::Topic::{
    self, Mails, Metrics, Orders, Profiles, Readings, Receipts, Reminders, Traces,
};

pub(super) const POINT_INTERVAL_MS: usize = 1_500;
/// The first scenarios get nothing at random, so that each seed with one of them shows its fault.
const FIXED_SCENARIOS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    DeleteAllRecords,
    DeleteOlderHalf,
    /// The readings keep their last days. Any other topic keeps nothing.
    LowerTimeLimit,
    LowerSizeLimit,
    /// The table gets the default `cleanup.policy`, which deletes its old segments.
    LosePolicy,
    DeleteTopic,
    /// The topic is deleted, and created with the same configs.
    RecreateTopic,
    WriteWrongValues,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Mistake,
    Intended,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) intent: Intent,
    pub(super) change: Change,
    pub(super) topic: Topic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    /// The link is down during the events, and during the last writes before them.
    Lag,
    /// A group with a member reads all the time, besides the group that the operator stops.
    RunningGroup,
    /// The producer writes between an event and its answer, which creates a deleted topic. After an
    /// intended deletion, the owner creates a later topic of that name instead.
    NewerWrites,
    /// The producer also writes while an undo runs.
    WritesDuringUndo,
    /// The operator corrects a wrong config only when a rejection names it.
    LateCorrection,
    /// Kafka does not compact the records of the table's last hour.
    CompactionLag,
    /// The wrong values have yesterday's timestamps.
    OldWrongValues,
    /// The wrong values have no timestamps.
    UndatedWrongValues,
    /// Each topic has two replicas and `min.insync.replicas=2`. Neither is Kafka's default.
    ThreeBrokers,
}

/// The stages, and the features that a seed with them always has.
type Scenario = (&'static [&'static [Event]], &'static [Feature]);

const fn mistake(change: Change, topic: Topic) -> Event {
    Event {
        intent: Intent::Mistake,
        change,
        topic,
    }
}

const fn intended(change: Change, topic: Topic) -> Event {
    Event {
        intent: Intent::Intended,
        change,
        topic,
    }
}

/// The seeds get these in turn.
#[rustfmt::skip]
const SCENARIOS: [Scenario; CYCLE as usize] = [
    (&[&[mistake(RecreateTopic, Metrics)]], &[NewerWrites]),
    (&[&[mistake(WriteWrongValues, Profiles)]], &[CompactionLag]),
    (&[&[mistake(LosePolicy, Profiles)]], &[NewerWrites, LateCorrection]),
    (&[&[mistake(DeleteAllRecords, Orders)]], &[RunningGroup]),
    (&[&[intended(DeleteTopic, Orders)]], &[]),
    (&[&[mistake(LowerTimeLimit, Readings)]], &[LateCorrection]),
    (&[&[mistake(DeleteTopic, Orders)]], &[ThreeBrokers]),
    (&[&[mistake(LowerSizeLimit, Metrics)]], &[]),
    (&[&[mistake(DeleteAllRecords, Readings)]], &[Lag]),
    (&[&[intended(DeleteTopic, Receipts), mistake(DeleteOlderHalf, Orders)]], &[]),
    (&[&[mistake(DeleteAllRecords, Orders), mistake(DeleteTopic, Orders)]], &[]),
    (&[&[mistake(DeleteAllRecords, Traces)]], &[]),
    (&[&[mistake(DeleteOlderHalf, Reminders)]], &[WritesDuringUndo]),
    (&[&[mistake(DeleteTopic, Profiles)]], &[WritesDuringUndo]),
    (&[&[intended(DeleteOlderHalf, Orders)], &[mistake(DeleteAllRecords, Orders)]], &[]),
    (&[&[mistake(LowerTimeLimit, Readings), mistake(DeleteTopic, Readings)]], &[LateCorrection]),
    (&[&[mistake(WriteWrongValues, Profiles)]], &[OldWrongValues]),
    (&[&[mistake(RecreateTopic, Orders)]], &[RunningGroup, WritesDuringUndo]),
    (&[&[intended(RecreateTopic, Profiles)]], &[NewerWrites]),
    (&[&[mistake(LowerTimeLimit, Orders)]], &[]),
    (&[&[mistake(DeleteAllRecords, Metrics)]], &[NewerWrites]),
    (&[&[mistake(DeleteOlderHalf, Orders)], &[mistake(DeleteAllRecords, Orders)]], &[]),
    (&[&[intended(LowerTimeLimit, Readings)]], &[]),
    (&[&[mistake(DeleteTopic, Metrics)]], &[Lag]),
    (&[&[mistake(WriteWrongValues, Profiles)]], &[CompactionLag, WritesDuringUndo]),
    (&[&[mistake(DeleteTopic, Receipts)], &[mistake(DeleteAllRecords, Receipts)]], &[]),
    (&[&[intended(DeleteTopic, Reminders)]], &[NewerWrites]),
    (&[&[mistake(WriteWrongValues, Profiles)]], &[UndatedWrongValues]),
    (&[&[mistake(RecreateTopic, Traces), mistake(LosePolicy, Profiles)]], &[]),
    (&[&[mistake(DeleteTopic, Readings)]], &[]),
];

/// A seed also gets each of these with a chance of one in its number, if the feature fits.
const FEATURES: [(Feature, usize); 6] = [
    (Lag, 4),
    (RunningGroup, 2),
    (NewerWrites, 3),
    (WritesDuringUndo, 4),
    (LateCorrection, 2),
    (CompactionLag, 2),
];
/// The same for one more event, in another topic.
const EXTRA_EVENT_ODDS: usize = 3;
/// About how many more requests to Tarn an undo sends than its dry run.
const UNDO_REQUESTS: usize = 40;

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// The operator answers the events of a stage after its last one.
    pub(super) stages: Vec<Vec<Event>>,
    /// It includes topics to which nothing happens.
    pub(super) topics: BTreeSet<Topic>,
    /// The time between a restore point and the events of a stage.
    pub(super) delay_ms: u64,
    /// The first undo gets it. The requests for its plan do not count.
    pub(super) ctrl_c: Option<CtrlC>,
    features: BTreeSet<Feature>,
}

impl Plan {
    pub(super) fn of(seed: u64) -> Plan {
        let turn = (seed % CYCLE) as usize;
        let (stages, features) = SCENARIOS[turn];
        let mut random = Random(seed);
        let mut plan = Plan {
            stages: Vec::from_iter(stages.iter().map(|events| events.to_vec())),
            topics: BTreeSet::from([Mails]),
            delay_ms: random.below(POINT_INTERVAL_MS) as u64,
            ctrl_c: None,
            features: BTreeSet::from_iter(features.iter().copied()),
        };
        if turn >= FIXED_SCENARIOS {
            plan.vary(&mut random);
        }
        let events = plan.stages.concat();
        plan.topics.extend(events.iter().map(|event| event.topic));
        if plan.has(WritesDuringUndo) {
            plan.features.insert(NewerWrites);
        }
        // Otherwise the cleaner merges the old segments with a new one, and nothing expires.
        if events.iter().any(|event| event.change == LosePolicy) {
            plan.features.insert(CompactionLag);
        }
        plan.ctrl_c =
            (random.below(2) == 0).then(|| CtrlC::draw(&mut random, UNDO_REQUESTS).at_once());
        plan
    }

    fn vary(&mut self, random: &mut Random) {
        let (stages, _) = random.pick(SCENARIOS);
        let extra = stages[0][0];
        let is_other_topic = self.events().all(|event| event.topic != extra.topic);
        if random.below(EXTRA_EVENT_ODDS) == 0 && is_other_topic {
            // It joins the last stage, or follows it.
            if random.below(2) == 0 {
                self.stages.push(Vec::new());
            }
            self.stages.last_mut().expect("a stage").push(extra);
        }
        self.topics
            .insert(random.pick([Readings, Metrics, Profiles]));
        for (feature, odds) in FEATURES {
            if random.below(odds) == 0 && self.fits(feature) {
                self.features.insert(feature);
            }
        }
    }

    fn fits(&self, feature: Feature) -> bool {
        let repeats_topic = |pair: &[Event]| pair[0].topic == pair[1].topic;
        match feature {
            // The producer would create the topic with other replicas, which no undo changes.
            NewerWrites | WritesDuringUndo => !self.has(ThreeBrokers),
            // The mirror would see only the second event.
            Lag => !self.stages[0].windows(2).any(repeats_topic),
            _ => true,
        }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(super) fn events(&self) -> impl Iterator<Item = Event> {
        self.stages.iter().flatten().copied()
    }

    /// Never under a retention that would delete the newer records before the mirror has them.
    pub(super) fn corrects_late(&self) -> bool {
        let keeps_nothing =
            |event: Event| event.change == LowerTimeLimit && event.topic != Readings;
        self.has(LateCorrection) && !self.events().any(keeps_nothing)
    }

    /// Whether Kafka's log shows when each wrong value was written, and what it has replaced.
    pub(super) fn is_rollback_decidable(&self) -> bool {
        let obstacles = [Lag, OldWrongValues, UndatedWrongValues];
        self.has(CompactionLag) && !obstacles.into_iter().any(|feature| self.has(feature))
    }
}

#[test]
fn any_thirty_consecutive_seeds_have_every_mistake_and_feature() {
    let changes = [
        DeleteAllRecords,
        DeleteOlderHalf,
        LowerTimeLimit,
        LowerSizeLimit,
        LosePolicy,
        DeleteTopic,
        RecreateTopic,
        WriteWrongValues,
    ];
    let mut features = Vec::from(FEATURES.map(|(feature, _)| feature));
    features.extend([OldWrongValues, UndatedWrongValues, ThreeBrokers]);
    for first in 0..2 * CYCLE {
        let plans = Vec::from_iter((first..first + CYCLE).map(Plan::of));
        let events = Vec::from_iter(plans.iter().flat_map(|plan| plan.events()));
        let of_intent = |intent| events.iter().filter(move |event| event.intent == intent);
        for change in changes {
            let is_covered = of_intent(Intent::Mistake).any(|event| event.change == change);
            assert!(is_covered, "no mistaken {change:?} from seed {first}");
        }
        for change in [DeleteOlderHalf, LowerTimeLimit, DeleteTopic, RecreateTopic] {
            let is_covered = of_intent(Intent::Intended).any(|event| event.change == change);
            assert!(is_covered, "no intended {change:?} from seed {first}");
        }
        for topic in [
            Orders, Readings, Metrics, Profiles, Traces, Reminders, Receipts,
        ] {
            let is_covered = of_intent(Intent::Mistake).any(|event| event.topic == topic);
            assert!(is_covered, "no mistake in {topic:?} from seed {first}");
        }
        for &feature in &features {
            let is_covered = plans.iter().any(|plan| plan.has(feature));
            assert!(is_covered, "no {feature:?} from seed {first}");
        }
        assert!(plans.iter().any(|plan| plan.stages.len() > 1));
        assert!(plans.iter().any(|plan| plan.stages[0].len() > 1));
    }
}

//! Draws the mistakes on a real Kafka. Each seed takes long, so the seeds follow a table. Pure.

use std::collections::BTreeSet;

use tarn_model::Random;
use tarn_model::in_use::Stop;
use tarn_model::in_use::Topic::{
    self, Mails, Metrics, Orders, Profiles, Readings, Receipts, Reminders, Traces,
};
use tarn_model::in_use::mistakes::Change::{
    self, DeleteTopic, LoseCleanupPolicy, LowerRetentionBytes, LowerRetentionMs, RecreateTopic,
};
use tarn_model::in_use::mistakes::Feature::{
    self, CompactionLag, LateCorrection, NewerWrites, RunningGroup, TwoReplicas, WritesDuringUndo,
};
use tarn_model::in_use::mistakes::{self, Event, Sequel};
use tarn_model::operator::CtrlC;

use crate::in_use::seeds::CYCLE;

pub(super) const POINT_INTERVAL_MS: usize = 1_500;
/// The first scenarios get nothing at random, so that each seed with one of them shows its fault.
const FIXED_SCENARIOS: usize = 3;
const ALL_RECORDS: Change = Change::DeleteRecords(100);
const OLDER_HALF: Change = Change::DeleteRecords(50);

#[derive(Clone, Debug)]
pub(in crate::in_use) struct Setting {
    /// The topics of an incident, with those to which nothing happens.
    pub(super) topics: BTreeSet<Topic>,
    /// The mirror has default configs instead of the file of `setup`.
    pub(super) has_default_mirror: bool,
}

pub(in crate::in_use) type Plan = mistakes::Plan<Setting>;
/// The stages, and the features that a seed with them always has.
type Scenario = (&'static [&'static [Event]], &'static [Feature]);

const fn mistake(change: Change, topic: Topic) -> Event {
    Event::mistake(change, topic)
}

const fn lagging(change: Change, topic: Topic) -> Event {
    let mut event = mistake(change, topic);
    event.has_lag = true;
    event
}

const fn intended(change: Change, topic: Topic) -> Event {
    let mut event = mistake(change, topic);
    event.is_intended = true;
    event
}

/// The seeds get these in turn.
#[rustfmt::skip]
const SCENARIOS: [Scenario; CYCLE as usize] = [
    (&[&[mistake(RecreateTopic, Metrics)]], &[NewerWrites]),
    (&[&[mistake(DeleteTopic, Profiles)]], &[CompactionLag]),
    (&[&[mistake(LoseCleanupPolicy, Profiles)]], &[NewerWrites, LateCorrection]),
    (&[&[mistake(ALL_RECORDS, Orders)]], &[RunningGroup]),
    (&[&[intended(DeleteTopic, Orders)]], &[]),
    (&[&[mistake(LowerRetentionMs, Readings)]], &[LateCorrection]),
    (&[&[mistake(DeleteTopic, Orders)]], &[TwoReplicas]),
    (&[&[mistake(LowerRetentionBytes, Metrics)]], &[]),
    (&[&[lagging(ALL_RECORDS, Readings)]], &[]),
    (&[&[intended(DeleteTopic, Receipts), mistake(OLDER_HALF, Orders)]], &[]),
    (&[&[mistake(ALL_RECORDS, Orders), mistake(DeleteTopic, Orders)]], &[]),
    (&[&[mistake(ALL_RECORDS, Traces)]], &[]),
    (&[&[mistake(OLDER_HALF, Reminders)]], &[WritesDuringUndo]),
    (&[&[mistake(DeleteTopic, Profiles)]], &[WritesDuringUndo]),
    (&[&[intended(OLDER_HALF, Orders)], &[mistake(ALL_RECORDS, Orders)]], &[]),
    (&[&[mistake(LowerRetentionMs, Readings), mistake(DeleteTopic, Readings)]], &[LateCorrection]),
    (&[&[mistake(RecreateTopic, Profiles)]], &[NewerWrites]),
    (&[&[mistake(RecreateTopic, Orders)]], &[RunningGroup, WritesDuringUndo]),
    (&[&[intended(RecreateTopic, Profiles)]], &[NewerWrites]),
    (&[&[mistake(LowerRetentionMs, Orders)]], &[]),
    (&[&[mistake(ALL_RECORDS, Metrics)]], &[NewerWrites]),
    (&[&[mistake(OLDER_HALF, Orders)], &[mistake(ALL_RECORDS, Orders)]], &[]),
    (&[&[intended(LowerRetentionMs, Readings)]], &[]),
    (&[&[lagging(DeleteTopic, Metrics)]], &[]),
    (&[&[mistake(RecreateTopic, Profiles)]], &[CompactionLag, WritesDuringUndo]),
    (&[&[mistake(DeleteTopic, Receipts)], &[mistake(ALL_RECORDS, Receipts)]], &[]),
    (&[&[intended(DeleteTopic, Reminders)]], &[NewerWrites]),
    (&[&[mistake(OLDER_HALF, Receipts)]], &[]),
    (&[&[mistake(RecreateTopic, Traces), mistake(LoseCleanupPolicy, Profiles)]], &[]),
    (&[&[mistake(DeleteTopic, Readings)]], &[]),
];

/// A seed also gets each of these with a chance of one in its number, if the feature fits.
const FEATURES: [(Feature, usize); 5] = [
    (RunningGroup, 2),
    (NewerWrites, 3),
    (WritesDuringUndo, 4),
    (LateCorrection, 2),
    (CompactionLag, 2),
];
/// The same for one more event, in another topic.
const EXTRA_EVENT_ODDS: usize = 3;
/// The same for a lag during all events.
const LAG_ODDS: usize = 4;
/// About how many more requests to Tarn an undo sends than its dry run.
const UNDO_REQUESTS: usize = 40;

pub(in crate::in_use) fn plan_of(seed: u64) -> Plan {
    let turn = (seed % CYCLE) as usize;
    let (stages, features) = SCENARIOS[turn];
    let mut random = Random(seed);
    let pause_ms = random.below(POINT_INTERVAL_MS) as u64;
    let mut plan = Plan {
        setting: Setting {
            topics: BTreeSet::from([Mails]),
            // Each scenario gets both kinds of mirror in two cycles.
            has_default_mirror: (seed + seed / CYCLE).is_multiple_of(2),
        },
        stages: Vec::from_iter(stages.iter().map(|events| events.to_vec())),
        features: BTreeSet::from_iter(features.iter().copied()),
        interruption: None,
        extra_option: None,
    };
    if turn >= FIXED_SCENARIOS {
        vary(&mut plan, &mut random);
    }
    if plan.has(WritesDuringUndo) {
        plan.features.insert(NewerWrites);
    }
    for event in plan.stages.iter_mut().flatten() {
        event.pause_ms = pause_ms;
        plan.setting.topics.insert(event.topic);
        match event.change {
            // Otherwise the cleaner merges the old segments with a new one, and nothing expires.
            LoseCleanupPolicy => _ = plan.features.insert(CompactionLag),
            // That retention would delete the newer records before the mirror has them.
            LowerRetentionMs if event.topic != Readings => {
                _ = plan.features.remove(&LateCorrection)
            }
            _ => {}
        }
    }
    if random.below(2) == 0 {
        let ctrl_c = CtrlC::draw(&mut random, UNDO_REQUESTS).at_once();
        plan.interruption = Some((Stop::CtrlC(ctrl_c), Sequel::Repeat));
    }
    plan
}

fn vary(plan: &mut Plan, random: &mut Random) {
    let mut has_lag = plan.events().any(|event| event.has_lag);
    let (stages, _) = random.pick(SCENARIOS);
    let extra = stages[0][0];
    let is_other_topic = plan.events().all(|event| event.topic != extra.topic);
    if random.below(EXTRA_EVENT_ODDS) == 0 && is_other_topic {
        // It joins the last stage, or follows it.
        if random.below(2) == 0 {
            plan.stages.push(Vec::new());
        }
        plan.stages.last_mut().expect("a stage").push(extra);
    }
    plan.setting
        .topics
        .insert(random.pick([Readings, Metrics, Profiles]));
    // The mirror would see only the second event in a topic.
    let repeats_topic = |pair: &[Event]| pair[0].topic == pair[1].topic;
    has_lag |= random.below(LAG_ODDS) == 0 && !plan.stages[0].windows(2).any(repeats_topic);
    for event in plan.stages.iter_mut().flatten() {
        event.has_lag = has_lag;
    }
    for (feature, odds) in FEATURES {
        // The producer would create the topic with other replicas, which no undo changes.
        let fits = !(matches!(feature, NewerWrites | WritesDuringUndo) && plan.has(TwoReplicas));
        if random.below(odds) == 0 && fits {
            plan.features.insert(feature);
        }
    }
}

#[test]
fn any_thirty_consecutive_seeds_have_every_mistake_and_feature() {
    // With newer writes, a producer recreates a deleted topic with the defaults.
    let mut changes = Vec::from(Change::ALL);
    changes.retain(|change| *change != Change::RecreateWithDefaults);
    let mut features = Vec::from(FEATURES.map(|(feature, _)| feature));
    features.push(TwoReplicas);
    for first in 0..2 * CYCLE {
        let plans = Vec::from_iter((first..first + CYCLE).map(plan_of));
        let events = Vec::from_iter(plans.iter().flat_map(Plan::events));
        let (intended, mistakes): (Vec<Event>, Vec<Event>) =
            events.iter().partition(|event| event.is_intended);
        for &change in &changes {
            let is_covered = mistakes.iter().any(|event| event.change == change);
            assert!(is_covered, "no mistaken {change:?} from seed {first}");
        }
        for change in [OLDER_HALF, LowerRetentionMs, DeleteTopic, RecreateTopic] {
            let is_covered = intended.iter().any(|event| event.change == change);
            assert!(is_covered, "no intended {change:?} from seed {first}");
        }
        for topic in [
            Orders, Readings, Metrics, Profiles, Traces, Reminders, Receipts,
        ] {
            let is_covered = mistakes.iter().any(|event| event.topic == topic);
            assert!(is_covered, "no mistake in {topic:?} from seed {first}");
        }
        for &feature in &features {
            let is_covered = plans.iter().any(|plan| plan.has(feature));
            assert!(is_covered, "no {feature:?} from seed {first}");
        }
        assert!(events.iter().any(|event| event.has_lag));
        assert!(plans.iter().any(|plan| plan.stages.len() > 1));
        assert!(plans.iter().any(|plan| plan.stages[0].len() > 1));
    }
}

//! The generator: a seed determines the fixture and the incident. Pure.

use std::collections::BTreeSet;

use tarn_model::Random;
use tarn_model::in_use::Topic;
use tarn_model::in_use::outage::{Answers, Phase};
use tarn_model::operator::{CtrlC, Milestone};

use super::seeds::CYCLE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Kafka is down. The producer, the billing group and Streams move to Tarn.
    Real,
    /// Only the link is broken, and all applications stay on Kafka.
    FalseAlarm,
    /// Only the link is broken, and only the producer moves.
    ProducerMoved,
    /// Only the link is broken, and only the billing group and Streams move.
    ConsumersMoved,
}

/// When a second failure happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moment {
    /// Tarn crashes while Kafka is still away.
    FailedOver,
    /// Kafka is down again when the failback is due, and the applications continue on Tarn.
    BeforeCopy,
    /// The same in the middle of the copy, whose command is killed.
    DuringCopy,
    /// The failback is interrupted at its cutover, and the whole outage happens again.
    AfterCutover,
    /// The same once the groups are moved, and the applications have worked on Kafka.
    AfterMove,
    /// Mirroring has resumed, and the whole outage happens again.
    Resumed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    TimeLimit,
    SizeLimit,
    Table,
    AbsentTimestamps,
    AppendTime,
    Streams,
    MirrorMaker,
    /// A reader stores its own offset, and stays on Kafka.
    StoredOffsets,
    /// Such a reader moves to Tarn and back, so its operator has set an offset gap.
    MovingStoredOffsets,
    BusyGroup,
    SmallQuota,
    /// A program deletes the ACLs of the users that it does not know, except for `User:*`.
    AclSweeper,
    /// The same without the exception.
    StrictAclSweeper,
    DedicatedController,
    /// An instance of the producer stays on Kafka, and writes until the operator stops it.
    ForgottenProducer,
    NewTopic,
    /// Kafka's process is killed. Otherwise only its clients and the mirror cannot reach it.
    Crash,
    /// Nothing happens on Kafka between the last fetch of the mirror and the failover.
    NoLoss,
    /// The applications write less often than the quiet period of a failback.
    SlowProducer,
    /// Kafka is 70 ms away on the way back.
    Distant,
    /// The producer writes to a topic on Tarn that has records on Kafka, and is not mirrored.
    ExcludedTopic,
    /// The producer moves, but writes no mail until the first failback begins. There is no fence,
    /// and a forgotten producer writes mails on Kafka.
    IdleTopic,
}

/// The outages take turns in this order.
const OUTAGES: [Outage; 6] = [
    Outage::Real,
    Outage::FalseAlarm,
    Outage::Real,
    Outage::ProducerMoved,
    Outage::Real,
    Outage::ConsumersMoved,
];

/// The moments take turns in the second half of a cycle, each with two seeds. A false alarm has no
/// copy, and gets only the first and the fourth moment.
const MOMENTS: [Moment; 6] = [
    Moment::FailedOver,
    Moment::BeforeCopy,
    Moment::DuringCopy,
    Moment::Resumed,
    Moment::AfterCutover,
    Moment::AfterMove,
];

/// The first seeds of a cycle get these features in turn. Any seed also gets each feature with a
/// chance of one in its number, if the feature fits.
const FEATURES: [(Feature, usize); 22] = [
    (Feature::Streams, 4),
    (Feature::MirrorMaker, 5),
    (Feature::Table, 2),
    (Feature::ForgottenProducer, 3),
    (Feature::NewTopic, 3),
    (Feature::TimeLimit, 2),
    (Feature::DedicatedController, 6),
    (Feature::AclSweeper, 6),
    (Feature::MovingStoredOffsets, 6),
    (Feature::StrictAclSweeper, 6),
    (Feature::Crash, 4),
    (Feature::AbsentTimestamps, 3),
    (Feature::BusyGroup, 5),
    (Feature::StoredOffsets, 2),
    (Feature::NoLoss, 8),
    (Feature::AppendTime, 3),
    (Feature::ExcludedTopic, 5),
    (Feature::SmallQuota, 4),
    (Feature::SlowProducer, 3),
    (Feature::Distant, 5),
    (Feature::SizeLimit, 2),
    (Feature::IdleTopic, 5),
];

/// No plan has both features of a pair.
const EXCLUSIVE: [[Feature; 2]; 4] = [
    [Feature::AclSweeper, Feature::StrictAclSweeper],
    [Feature::StoredOffsets, Feature::MovingStoredOffsets],
    // No plan of a failback can know what a reader without a group skips.
    [Feature::ForgottenProducer, Feature::MovingStoredOffsets],
    [Feature::Crash, Feature::DedicatedController],
];

/// The commands and the parts of a failback that Ctrl-C interrupts, each with about its number of
/// requests.
const INTERRUPTED: [(Phase, usize); 4] = [
    (Phase::Other, 20),
    (Phase::Failback, 150),
    (Phase::After(Milestone::Cutover), 40),
    (Phase::After(Milestone::Move), 30),
];

/// The topics that the producer writes to if the plan has their feature.
const OPTIONAL_INPUTS: [(Feature, Topic); 6] = [
    (Feature::TimeLimit, Topic::Readings),
    (Feature::SizeLimit, Topic::Metrics),
    (Feature::Table, Topic::Profiles),
    (Feature::AbsentTimestamps, Topic::Traces),
    (Feature::AppendTime, Topic::Receipts),
    (Feature::Streams, Topic::Clicks),
];

#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Of Kafka.
    pub(super) brokers: usize,
    /// The mirror has default configs instead of the file of `setup`, so it sets no fence.
    pub(super) has_default_mirror: bool,
    pub(super) outage: Outage,
    pub(super) second_failure: Option<Moment>,
    /// Each interrupts one command of its kind, in this order. The requests for the plan of a
    /// failback do not count.
    pub(super) ctrl_c: Vec<(Phase, CtrlC)>,
    pub(super) answers: Answers,
    pub(super) features: BTreeSet<Feature>,
}

impl Plan {
    pub(super) fn of(seed: u64) -> Plan {
        let turn = (seed % CYCLE) as usize;
        let has_second_failure = seed % CYCLE >= CYCLE / 2;
        let mut plan = Plan {
            brokers: if turn % 7 == 6 { 3 } else { 1 },
            has_default_mirror: (turn / OUTAGES.len()).is_multiple_of(2),
            outage: OUTAGES[turn % OUTAGES.len()],
            second_failure: has_second_failure.then_some(MOMENTS[turn / 2 % MOMENTS.len()]),
            ctrl_c: Vec::new(),
            answers: Answers::draw(&mut Random(!seed)),
            features: BTreeSet::new(),
        };
        if let Some((feature, _)) = FEATURES.get(turn) {
            plan.add_if_it_fits(*feature);
        }
        let mut random = Random(seed);
        for (feature, odds) in FEATURES {
            if random.below(odds) == 0 {
                plan.add_if_it_fits(feature);
            }
        }
        for _ in 0..random.below(4) {
            let (step, requests) = random.pick(INTERRUPTED);
            plan.ctrl_c.push((step, CtrlC::draw(&mut random, requests)));
        }
        if let Some(milestone) = plan.last_milestone() {
            let at_once = CtrlC {
                requests: 0,
                new_apis: 0,
                delay_ms: 0,
            };
            plan.ctrl_c.insert(0, (Phase::After(milestone), at_once));
        }
        // Other offsets would make that reader skip records, as the error says.
        plan.answers.keeps_offsets |= plan.has(Feature::MovingStoredOffsets);
        plan
    }

    /// Where the first failback ends, if Kafka fails again before its truncation.
    pub(super) fn last_milestone(&self) -> Option<Milestone> {
        match self.second_failure? {
            Moment::AfterCutover => Some(Milestone::Cutover),
            Moment::AfterMove => Some(Milestone::Move),
            _ => None,
        }
    }

    /// Whether a second failover follows.
    pub(super) fn repeats(&self) -> bool {
        self.second_failure == Some(Moment::Resumed) || self.last_milestone().is_some()
    }

    fn add_if_it_fits(&mut self, feature: Feature) {
        let is_real = self.outage == Outage::Real;
        let repeats = self.repeats();
        let fits = match feature {
            Feature::Crash => is_real && self.brokers == 1,
            Feature::MovingStoredOffsets => is_real && !repeats && !self.has_default_mirror,
            Feature::NewTopic => !repeats,
            Feature::ExcludedTopic => self.moves_producer() && !repeats,
            Feature::IdleTopic | Feature::ForgottenProducer => self.moves_producer(),

            _ => true,
        };
        let is_excluded = EXCLUSIVE
            .iter()
            .any(|pair| pair.contains(&feature) && pair.iter().any(|other| self.has(*other)));
        if fits && !is_excluded {
            self.features.insert(feature);
        }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(super) fn moves_producer(&self) -> bool {
        matches!(self.outage, Outage::Real | Outage::ProducerMoved)
    }

    pub(super) fn moves_consumers(&self) -> bool {
        matches!(self.outage, Outage::Real | Outage::ConsumersMoved)
    }

    /// The topics that a forgotten producer writes to on Kafka.
    pub(super) fn forgotten_topics(&self) -> Vec<Topic> {
        let mut topics = Vec::from_iter(self.has(Feature::IdleTopic).then_some(Topic::Mails));
        if self.has(Feature::ForgottenProducer) {
            topics.push(Topic::Orders);
            topics.extend(self.has(Feature::Table).then_some(Topic::Profiles));
        }
        topics
    }

    /// The topics that the producer always writes to.
    pub(super) fn inputs(&self) -> Vec<Topic> {
        let mut topics = vec![Topic::Orders, Topic::Mails];
        for (feature, topic) in OPTIONAL_INPUTS {
            if self.has(feature) {
                topics.push(topic);
            }
        }
        topics
    }
}

#[test]
fn any_thirty_consecutive_seeds_have_every_shape_and_incident() {
    for first in 0..1_000 {
        let plans = Vec::from_iter((first..first + CYCLE).map(Plan::of));
        for (feature, _) in FEATURES {
            let is_covered = plans.iter().any(|plan| plan.has(feature));
            assert!(is_covered, "no {feature:?} from seed {first}");
        }
        for outage in OUTAGES {
            let is_covered = plans.iter().any(|plan| plan.outage == outage);
            assert!(is_covered, "no {outage:?} from seed {first}");
        }
        for moment in MOMENTS {
            let is_covered = plans
                .iter()
                .any(|plan| plan.outage == Outage::Real && plan.second_failure == Some(moment));
            assert!(is_covered, "no failure {moment:?} from seed {first}");
        }
        let defaults = plans.iter().filter(|plan| plan.has_default_mirror);
        assert!(2 * defaults.count() >= plans.len(), "from seed {first}");
        let sizes = BTreeSet::from_iter(plans.iter().map(|plan| plan.brokers));
        assert_eq!(sizes, BTreeSet::from([1, 3]), "from seed {first}");
    }
}

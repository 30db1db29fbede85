//! An outage as plain data, and the generator that derives it from a seed. Pure.

use serde::{Deserialize, Serialize};

use super::topics::INPUTS;
use super::world::Site;
use crate::in_use::Topic;
use crate::in_use::outage::{Answers, Habits, Phase};
use crate::incident::Shape;
use crate::operator::{CtrlC, Milestone};
use crate::random::Random;

/// Two clusters, and what happens to them and to the applications.
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Seeds the scheduler, the nodes and the choices of the applications.
    pub seed: u64,
    /// Kafka and Tarn.
    pub shapes: [Shape; 2],
    /// The mirror has default configs instead of the file of `setup`, so it sets no fence.
    pub has_default_mirror: bool,
    /// Kafka's topics have an ACL, so `setup` enables the fence.
    pub has_acls: bool,
    /// Another tenant always has an offset pending on Kafka, and a client has a small quota.
    pub has_tenants: bool,
    /// Kafka is 70 ms away from Tarn and from the commands.
    pub is_distant: bool,
    /// The mirror has an offset gap.
    pub has_gap: bool,
    /// How the applications work from the failover on.
    pub pace: Pace,
    /// What each producer writes in a round.
    pub records_per_round: usize,
    /// The rounds of the applications after the link has broken, and before anyone reacts.
    pub unmirrored_rounds: usize,
    /// What causes the failover.
    pub outage: Outage,
    /// The inputs whose applications move to Tarn. It is empty in a false alarm.
    pub moved: Vec<Topic>,
    /// After a partial move, the operator adds the topics again whose applications have stayed.
    pub mirrors_staying_topics: bool,
    /// The rounds between the failover and the end of the outage. It must be at least 1.
    pub outage_rounds: usize,
    /// A producer writes to a new topic on Tarn.
    pub has_new_topic: bool,
    /// An application writes to a topic on Tarn that has records on Kafka, and is not mirrored.
    pub has_excluded_topic: bool,
    /// The producer of this topic moves, but writes nothing until the first failback begins.
    pub idle: Option<Topic>,
    /// The rounds between the end of the outage and the first look at the status.
    pub reaction_rounds: usize,
    /// Its topic must be among those that move.
    pub forgotten: Option<Forgotten>,
    /// A week passes after the first command of this phase that succeeds.
    pub week_after: Option<Phase>,
    /// It happens only if the status advises a command of its phase.
    pub second_failure: Option<SecondFailure>,
    /// Each interrupts one command of its phase, in this order. The requests for the plan of a
    /// failback do not count.
    pub ctrl_c: Vec<(Phase, CtrlC)>,
    /// How the operator decides the choices of a failback.
    pub answers: Answers,
    /// An option that the operator adds to every failback, against the advice.
    pub extra_option: Option<String>,
}

/// What a failback can see of the running applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pace {
    /// They write more often than its quiet period, and no group has members.
    Steady,
    /// The same, but the group of the processor has a member.
    SteadyWithMember,
    /// They write less often than its quiet period, and no group has members.
    Slow,
}

/// Why the mirror loses its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outage {
    /// The link breaks, and then Kafka is killed.
    Real,
    /// Only the link breaks.
    BrokenLink,
}

/// An instance of a producer that does not move with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forgotten {
    /// It writes to Kafka after the failover, until the operator stops it.
    OnKafka(Topic),
    /// It tries to write an order to Tarn when the others start on Kafka.
    OnTarn,
}

/// A failure during the first command of a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecondFailure {
    /// The phase.
    pub phase: Phase,
    /// What fails. Only Tarn and the command can fail during the failover.
    pub failure: Failure,
    /// The index of the request at which the command is killed, unless it ends earlier.
    pub request: usize,
}

/// What fails a second time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The command is killed.
    Command,
    /// The command and a node of Kafka are killed.
    KafkaNode,
    /// The command and a node of Tarn are killed.
    TarnNode,
    /// The link between the clusters is broken when the command begins. The command is not killed.
    Link,
    /// The command is killed. After so many rounds, all of Kafka fails, and the applications move
    /// to Tarn again. Its phase is a part of a failback, and all applications must have moved.
    Kafka(usize),
}

impl Plan {
    /// A real outage on two single nodes, in which all applications move and nothing else fails.
    pub fn simple() -> Self {
        Self {
            seed: 0,
            shapes: [Shape::Single; 2],
            has_default_mirror: false,
            has_acls: false,
            has_tenants: false,
            is_distant: false,
            has_gap: false,
            pace: Pace::Steady,
            records_per_round: 1,
            unmirrored_rounds: 1,
            outage: Outage::Real,
            moved: INPUTS.to_vec(),
            mirrors_staying_topics: false,
            outage_rounds: 1,
            has_new_topic: false,
            has_excluded_topic: false,
            idle: None,
            reaction_rounds: 0,
            forgotten: None,
            week_after: None,
            second_failure: None,
            ctrl_c: Vec::new(),
            answers: Answers::default(),
            extra_option: None,
        }
    }

    /// Any four consecutive seeds have two real outages, a false alarm and a partial move. After
    /// the second real one, Kafka fails again. Four seeds with a default mirror take turns with
    /// four that use `setup`.
    pub fn generate(seed: u64) -> Self {
        let mut plan = Self::generate_outage(seed);
        plan.draw_habits(&mut Random(!seed.rotate_left(32)));
        plan
    }

    /// The outage of a seed, with steady applications and without Ctrl-C.
    fn generate_outage(seed: u64) -> Self {
        use Shape::{Combined, Single};
        let mut random = Random(seed);
        let mut plan = Self {
            seed,
            shapes: random.pick([
                [Single, Single],
                [Single, Single],
                [Combined, Single],
                [Single, Combined],
            ]),
            has_default_mirror: (seed / 4).is_multiple_of(2),
            has_acls: random.percent(60),
            has_tenants: random.percent(40),
            records_per_round: 1 + random.below(4),
            unmirrored_rounds: random.below(3),
            outage_rounds: 1 + random.below(3),
            ..Self::simple()
        };
        match seed % 4 {
            1 => {
                plan.outage = Outage::BrokenLink;
                plan.moved.clear();
            }
            3 => {
                plan.outage = random.pick([Outage::Real, Outage::BrokenLink]);
                plan.moved = random.shuffled(INPUTS);
                plan.moved.truncate(1 + random.below(INPUTS.len() - 1));
            }
            _ => {}
        }
        plan.has_new_topic = !plan.moved.is_empty() && random.percent(35);
        if random.percent(45) {
            plan.forgotten = plan.draw_forgotten(&mut random);
        }
        if random.percent(25) {
            plan.week_after = Some(plan.draw_phase(&mut random).command());
        }
        if seed % 4 == 2 {
            plan.second_failure = Some(draw_outage(seed / 4, &mut random));
        } else if random.percent(60) {
            plan.second_failure = Some(plan.draw_failure(&mut random));
        }
        plan
    }

    /// Draws how the applications and the operator behave on the way back.
    fn draw_habits(&mut self, random: &mut Random) {
        self.answers = Answers::draw(random);
        self.has_gap = !self.has_default_mirror && random.percent(40);
        self.is_distant = random.percent(50);
        self.pace = random.pick([Pace::Steady, Pace::SteadyWithMember, Pace::Slow]);
        self.has_excluded_topic = !self.moved.is_empty() && random.percent(20);
        self.mirrors_staying_topics = random.percent(50);
        self.reaction_rounds = random.below(4);
        let idle = random.pick([Topic::Orders, Topic::Receipts]);
        if random.percent(40) && self.forgotten.is_none() && self.moved.contains(&idle) {
            self.idle = Some(idle);
            self.forgotten = Some(Forgotten::OnKafka(idle));
            // The status has then seen the forgotten producer.
            self.reaction_rounds = 4;
        }
        for _ in 0..random.below(4) {
            let phase = match random.percent(50) {
                true => Phase::After(random.pick([Milestone::Cutover, Milestone::Move])),
                false => self.draw_phase(random),
            };
            let requests = match phase {
                Phase::Failback => 700,
                Phase::After(_) => 60,
                _ => 25,
            };
            self.ctrl_c.push((phase, CtrlC::draw(random, requests)));
        }
    }

    fn is_fenced(&self) -> bool {
        self.has_acls && !self.has_default_mirror
    }

    pub(super) fn habits(&self) -> Habits {
        let mut staying_topics = Vec::from(INPUTS);
        staying_topics.retain(|topic| self.mirrors_staying_topics && !self.moved.contains(topic));
        if staying_topics.contains(&Topic::Orders) {
            staying_topics.extend([Topic::Repartition, Topic::Invoices]);
        }
        Habits {
            ctrl_c: self.ctrl_c.clone(),
            answers: self.answers,
            // A failback can be killed, and then prints no plan.
            reads_every_plan: true,
            staying_topics,
            is_fenced: self.is_fenced(),
            extra_option: self.extra_option.clone(),
        }
    }

    pub(super) fn site(&self) -> Site {
        Site {
            seed: self.seed,
            shapes: self.shapes,
            has_default_mirror: self.has_default_mirror,
            has_acls: self.has_acls,
            has_tenants: self.has_tenants,
            records_per_round: self.records_per_round,
        }
    }

    fn draw_forgotten(&self, random: &mut Random) -> Option<Forgotten> {
        let (forgotten, topic) = random.pick([
            (Forgotten::OnKafka(Topic::Orders), Topic::Orders),
            (Forgotten::OnKafka(Topic::Profiles), Topic::Profiles),
            (Forgotten::OnTarn, Topic::Orders),
        ]);
        self.moved.contains(&topic).then_some(forgotten)
    }

    /// One of the phases that this outage is likely to have.
    fn draw_phase(&self, random: &mut Random) -> Phase {
        let mut phases = vec![Phase::Failover];
        if self.is_fenced() {
            phases.push(Phase::Unfence);
        }
        if self.moved.len() < INPUTS.len() {
            phases.push(Phase::Add);
        }
        if !self.moved.is_empty() {
            // The failback has the most steps, so it counts twice.
            phases.extend([
                Phase::Salvage,
                Phase::Failback,
                Phase::Failback,
                Phase::After(Milestone::Cutover),
            ]);
        }
        phases[random.below(phases.len())]
    }

    fn draw_failure(&self, random: &mut Random) -> SecondFailure {
        use Failure::{Command, KafkaNode, Link, TarnNode};
        let phase = self.draw_phase(random);
        let failure = match phase {
            Phase::Failover => random.pick([Command, TarnNode]),
            Phase::After(_) => random.pick([Command, KafkaNode, TarnNode]),
            _ => random.pick([Command, KafkaNode, TarnNode, Link]),
        };
        let requests = match phase {
            Phase::Failback => 300,
            Phase::After(_) => 100,
            _ => 25,
        };
        SecondFailure {
            phase,
            failure,
            request: random.below(requests),
        }
    }
}

/// Kafka fails during the copy, before the move of the groups, after writes that follow that move,
/// while the topics are added, or after the truncation.
fn draw_outage(turn: u64, random: &mut Random) -> SecondFailure {
    let (milestone, request, rounds) = match turn % 5 {
        0 => (Milestone::Move, 0, 1 + random.below(2)),
        1 => (Milestone::Cutover, random.below(40), 0),
        2 => (Milestone::Move, usize::MAX, random.below(2)),
        3 => (Milestone::Copy, random.below(12), 0),
        _ => (Milestone::Move, random.below(50), 0),
    };
    SecondFailure {
        phase: Phase::After(milestone),
        failure: Failure::Kafka(rounds),
        request,
    }
}

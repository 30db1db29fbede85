//! Draws the next step from the scenario's weights, among the steps that the model can judge.

use crate::operations::Operation;
use crate::random::Random;
use crate::requests::{Admin, Command, Damage, End, Outage, Protocol, Transaction};
use crate::scenario::Scenario;
use crate::state::{Expected, Role, Side, SideState, State};
use crate::transfers::{INPUTS, OUTPUTS, TransferStep};

/// Number of keys. It is small, so that keys are overwritten.
pub(crate) const KEYS: u32 = 6;
const PARTITIONS_MAX: usize = 4;
/// The transactional ids of the main topic. Each generation of transfers has a higher one.
const IDS: usize = 2;

/// What follows a mirror command that took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    Verify,
    ContinueAfterMs(u64),
    Crash(i32),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// One batch to every partition.
    Write {
        producer: usize,
        keys: Vec<u32>,
        tombstones: bool,
    },
    WriteUnacknowledged,
    Resend {
        producer: usize,
    },
    RestartProducer(usize),
    Clean {
        rounds: usize,
    },
    Command {
        command: Command,
        consent: bool,
        then: Then,
    },
    Transact(Transaction),
    Transfers(TransferStep),
    CheckReadiness,
    /// `tarn mirror failback`, which is only for Apache Kafka.
    FailBackToTarn,
    Drill,
    Admin(Admin),
    Down(Outage, Vec<i32>),
    Damage(Damage, i32),
    Up(Vec<i32>),
    Idle,
    Verify,
}

pub(crate) struct Generator<'a> {
    scenario: &'a Scenario,
    random: Random,
    commands: Vec<(Side, Command)>,
}

impl<'a> Generator<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        let commands = vec![(Side::B, Command::Add)];
        Self {
            scenario,
            random: scenario.random.clone(),
            commands,
        }
    }

    /// Some step is always possible: either a node can start or the active side takes writes.
    pub(crate) fn next(&mut self, state: &State) -> (Side, Step) {
        let weights = self.scenario.weights.iter();
        let urn = Vec::from_iter(weights.flat_map(|(it, weight)| vec![*it; *weight]));
        loop {
            let operation = urn[self.random.below(urn.len())];
            let side = Side::BOTH[usize::from(self.random.percent(self.scenario.focus))];
            if let Some(step) = self.draw(operation, side, state) {
                return step;
            }
        }
    }

    /// A transaction or a group member on a writable side, to go between two other steps.
    pub(crate) fn application(&mut self, state: &State) -> Option<(Side, Step)> {
        if !self.scenario.transactional || self.random.percent(50) {
            return None;
        }
        let side = self
            .random
            .pick([state.active, state.active, Side::A, Side::B]);
        let own = &state[side];
        if own.role != Role::Writable || !own.is_available() {
            return None;
        }
        if side == state.active && self.random.percent(30) {
            let offset = self.random.below(own.ledgers[0].end() as usize + 1);
            return Some((side, Step::Admin(Admin::CommitAsMember(offset as i64))));
        }
        let id = self.random.below(IDS);
        let end = self.random.pick([End::Commit, End::Abort, End::Abandon]);
        Some((side, Step::Transact(self.transaction(id, end, own))))
    }

    fn transaction(&mut self, id: usize, end: End, own: &SideState) -> Transaction {
        Transaction {
            id,
            protocol: self.random.pick([Protocol::V1, Protocol::V2]),
            end,
            crash: self.random.percent(30).then(|| self.running(own)[0]),
        }
    }

    /// A command that must change nothing, to go between two other steps.
    pub(crate) fn inspection(&mut self, state: &State) -> Option<(Side, Step)> {
        if !self.scenario.transactional || self.random.percent(80) {
            return None;
        }
        let side = self.random.pick(Side::BOTH);
        let has_failed_over = state[side].failed_over && state[side].role == Role::Writable;
        let are_available = Side::BOTH.iter().all(|it| state[*it].is_available());
        match has_failed_over && are_available && self.random.percent(30) {
            true => Some((side, Step::FailBackToTarn)),
            false => Some((side, Step::CheckReadiness)),
        }
    }

    /// A step of the transfers, to go between two other steps.
    pub(crate) fn transfers(&mut self, state: &State) -> Option<(Side, Step)> {
        if !self.scenario.transactional {
            return None;
        }
        let Some(model) = &state.transfers else {
            // New topics have a replica on every broker.
            let is_whole = |it: &Side| state[*it].down.is_empty() && state[*it].damaged.is_none();
            let begin = (
                self.random.pick(Side::BOTH),
                Step::Transfers(TransferStep::Begin),
            );
            return Side::BOTH.iter().all(is_whole).then_some(begin);
        };
        let (own, source) = (&state[model.destination], &state[model.destination.other()]);
        let step = match self.random.below(100) {
            ..50 if source.is_available() && model.committed < INPUTS => {
                let others = self.random.pick([End::Abort, End::Abandon]);
                let end = self.random.pick([End::Commit, End::Commit, others]);
                TransferStep::Transfer(self.transaction(IDS + model.generation, end, source))
            }
            _ if !own.is_available() => return None,
            50..70 if model.paused.is_none() => TransferStep::Pause(self.random.pick(OUTPUTS)),
            50..55 => TransferStep::Resume,
            55..88 => TransferStep::Verify,
            88.. if model.committed > 0 => TransferStep::FailOver {
                consistent: self.random.percent(75),
                kills_source: source.damaged.is_none() && self.random.percent(40),
                crash: self.random.percent(30).then(|| self.running(own)[0]),
            },
            _ => return None,
        };
        Some((model.destination, Step::Transfers(step)))
    }

    fn draw(&mut self, operation: Operation, side: Side, state: &State) -> Option<(Side, Step)> {
        use Operation as Op;
        let side = match operation {
            Op::Write | Op::DeleteKeys | Op::Resend | Op::Grow => state.active,
            Op::SetConfig | Op::SetAcl | Op::CommitOffset => state.active,
            Op::WriteToOldSide => state.active.other(),
            Op::Start if state[side].down.is_empty() => side.other(),
            Op::Command(Command::Add) => side,
            Op::Command(_) | Op::Drill => state.active.other(),
            Op::Repeat => {
                let (side, command) = self.commands[self.random.below(self.commands.len())];
                return Some((side, self.command(side, command, false, state)?));
            }
            _ => side,
        };
        let own = &state[side];
        let step = match operation {
            Op::Command(command) => {
                let consent = command == Command::Add && self.random.percent(self.scenario.consent);
                let expected = state.expected(side, command, consent);
                let is_useful = matches!(expected, Expected::Accepted | Expected::Either)
                    && (command == Command::Add) != own.is_mirror();
                is_useful.then(|| self.command(side, command, consent, state))??
            }
            Op::StopNode | Op::StopNodes | Op::FillDisk => self.outage(operation, own)?,
            Op::Damage(damage) => self.damage(damage, own)?,
            Op::Start => self.start(own)?,
            Op::WriteUnacknowledged => Step::WriteUnacknowledged,
            Op::RestartProducer => {
                Step::RestartProducer(self.random.below(self.scenario.producers))
            }
            Op::Idle => Step::Idle,
            Op::Verify => Step::Verify,
            _ if own.is_available() => self.request(operation, own)?,
            _ => return None,
        };
        Some((side, step))
    }

    /// A client request to a cluster that is available.
    fn request(&mut self, operation: Operation, own: &SideState) -> Option<Step> {
        use Operation as Op;
        let random = &mut self.random;
        let producer = random.below(self.scenario.producers);
        let partitions = own.ledgers.len();
        Some(match operation {
            // A drill needs space on every in-sync replica.
            Op::Drill if own.down.values().any(|it| *it == Outage::FullDisk) => return None,
            Op::Drill if own.is_mirror() && own.prepared => Step::Drill,
            Op::Elect => Step::Admin(Admin::Elect),
            Op::Reassign if own.down.is_empty() && own.topology.brokers > 1 => {
                let mut brokers = random.shuffled(own.topology.broker_ids());
                brokers.truncate(brokers.len() - usize::from(!own.narrowed && random.percent(60)));
                Step::Admin(Admin::Reassign(brokers))
            }
            _ if own.role != Role::Writable => return None,
            Op::Write | Op::WriteToOldSide | Op::DeleteKeys => {
                let mut keys = random.shuffled(0..KEYS);
                keys.truncate(1 + random.below(3));
                Step::Write {
                    producer,
                    keys,
                    tombstones: operation == Op::DeleteKeys,
                }
            }
            Op::Resend if !self.scenario.compacted => Step::Resend { producer },
            Op::Clean => Step::Clean {
                rounds: random.pick([2, 2, 6]),
            },
            Op::Grow if partitions < PARTITIONS_MAX => Step::Admin(Admin::Grow(partitions + 1)),
            Op::SetConfig => Step::Admin(Admin::SetConfig(2_000_000 + random.below(1000) as i64)),
            Op::SetAcl => Step::Admin(Admin::SetAcl(random.below(2), random.percent(50))),
            Op::CommitOffset => {
                let offset = random.below(own.ledgers[0].end() as usize + 1);
                Step::Admin(Admin::CommitOffset(offset as i64))
            }
            _ => return None,
        })
    }

    fn command(
        &mut self,
        side: Side,
        command: Command,
        consent: bool,
        state: &State,
    ) -> Option<Step> {
        let own = &state[side];
        let needs_source = matches!(command, Command::Add | Command::Promote);
        if !own.is_available() || (needs_source && !state[side.other()].is_available()) {
            return None;
        }
        let may_be_consistent = command == Command::Remove && self.scenario.transactional;
        let command = match may_be_consistent && self.random.percent(50) {
            true => Command::RemoveConsistent,
            false => command,
        };
        self.commands.push((side, command));
        let then = if self.scenario.uses(Operation::CrashDuringCommand) && self.random.percent(50) {
            Then::Crash(self.running(own)[0])
        } else if self.random.percent(self.scenario.haste) {
            Then::ContinueAfterMs(self.random.pick([0, 20, 300, 300]))
        } else {
            Then::Verify
        };
        Some(Step::Command {
            command,
            consent,
            then,
        })
    }

    /// The running nodes in random order.
    fn running(&mut self, own: &SideState) -> Vec<i32> {
        let ids = own.topology.node_ids();
        self.random
            .shuffled(ids.filter(|id| !own.down.contains_key(id)))
    }

    fn outage(&mut self, operation: Operation, own: &SideState) -> Option<Step> {
        let mut nodes = self.running(own);
        let mut outage = self.random.pick([Outage::Stop, Outage::Kill]);
        match operation {
            Operation::StopNodes if self.random.percent(60) => {}
            Operation::StopNodes => nodes.truncate(1 + self.random.below(nodes.len())),
            _ if own.down.len() >= (own.topology.brokers as usize / 2).max(1) => return None,
            Operation::FillDisk => {
                outage = Outage::FullDisk;
                nodes.retain(|id| own.topology.broker_ids().contains(id));
                nodes.truncate(1);
            }
            _ => nodes.truncate(1),
        }
        (!nodes.is_empty()).then_some(Step::Down(outage, nodes))
    }

    /// One disk at a time is damaged, so an intact copy of every acknowledged record remains.
    fn damage(&mut self, damage: Damage, own: &SideState) -> Option<Step> {
        let topology = &own.topology;
        let node = self.random.shuffled(topology.broker_ids())[0];
        // A voter's disk may be replaced only while the other voters run.
        let loses_votes = matches!(damage, Damage::Empty | Damage::Stale)
            && topology.controller_ids().contains(&node);
        let others_run = own.down.keys().all(|id| *id == node);
        let is_survivable = topology.brokers > 1
            && own.damaged.is_none()
            && (!loses_votes || (topology.controllers > 1 && others_run));
        let is_possible = own.down.get(&node) != Some(&Outage::FullDisk)
            && (damage != Damage::Stale || own.backups.contains(&node));
        (is_survivable && is_possible).then_some(Step::Damage(damage, node))
    }

    fn start(&mut self, own: &SideState) -> Option<Step> {
        let mut nodes = self.random.shuffled(own.down.keys().copied());
        if !own.is_available() && self.random.percent(70) {
            let mut after = own.clone();
            nodes.retain(|id| !after.is_available() && after.down.remove(id).is_some());
        }
        (!nodes.is_empty()).then_some(Step::Up(nodes))
    }
}

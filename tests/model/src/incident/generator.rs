//! Draws a plan: the life of a mirror, with each command in a partial state of one cluster.

use super::faults::{Interruption, Unsynced};
use super::plan::{Command, Direction, Nodes, Partial, Plan, Shape, Step};
use crate::random::Random;
use crate::state::Side;

const STATES: usize = 6;
/// Each partial state on each side.
const SITUATIONS: usize = 2 * STATES;
/// One seed in this many has distant clusters, and a backlog before faults and commands.
const DISTANT_EVERY: u64 = 13;
const BURST_BATCHES: usize = 120;
const TAKEOVERS: [Command; 3] = [
    Command::Failover,
    Command::Promote,
    Command::ConsistentFailover,
];
const WHILE_MIRRORING: [Command; 13] = [
    Command::Apply,
    Command::Config,
    Command::List,
    Command::Status,
    Command::Groups,
    Command::Check,
    Command::Verify,
    Command::History,
    Command::Truncated,
    Command::Drill,
    Command::Restore,
    Command::Purge,
    Command::PreviewFailover,
];

impl Plan {
    /// Any 36 consecutive seeds run each way to take over in each partial state of each cluster.
    pub fn generate(seed: u64) -> Self {
        let mut random = Random(seed);
        let mut generator = Generator {
            loses_power: random.percent(40),
            shifts_clocks: random.percent(25),
            has_transactions: random.percent(30),
            is_distant: seed % DISTANT_EVERY == DISTANT_EVERY - 1,
            steps: vec![Step::Write],
            random,
        };
        let takeover = TAKEOVERS[seed as usize % TAKEOVERS.len()];
        generator.life(takeover, seed as usize / TAKEOVERS.len() % SITUATIONS);
        Self {
            seed,
            shapes: Side::BOTH.map(|side| generator.shape(side)),
            partitions: generator.random.pick([1, 3, 3]),
            default_timeouts: generator.random.percent(15),
            is_distant: generator.is_distant,
            configs: Vec::new(),
            steps: generator.steps,
        }
    }
}

struct Generator {
    random: Random,
    loses_power: bool,
    shifts_clocks: bool,
    has_transactions: bool,
    is_distant: bool,
    steps: Vec<Step>,
}

impl Generator {
    fn life(&mut self, takeover: Command, situation: usize) {
        self.sometimes_broken(15, &[Command::Create, Command::Add]);
        let commands = self.random.shuffled(WHILE_MIRRORING);
        self.sometimes_broken(100, &commands[..3]);
        if self.random.percent(20) {
            self.sometimes_broken(60, &[Command::Pause]);
            self.sometimes_broken(60, &[Command::Resume]);
        }
        self.episode(situation, &[takeover]);
        if takeover == Command::Promote {
            self.sometimes_broken(20, &[Command::Unfence]);
        }
        match self.random.below(10) {
            0..4 => self.sometimes_broken(80, &[Command::Failback]),
            4 => {
                self.steps.push(Step::StopBeforeTruncation);
                self.sometimes_broken(80, &[Command::Failback]);
            }
            5 => self.sometimes_broken(100, &[Command::Delete]),
            _ => {}
        }
    }

    /// A destination without a partial state has one node, which is cheaper.
    fn shape(&mut self, side: Side) -> Shape {
        let breaks = |step: &Step| matches!(step, Step::Break(broken, _) if *broken == side);
        if side == Side::B && !self.steps.iter().any(breaks) {
            Shape::Single
        } else if self.random.percent(25) {
            Shape::SeparateController
        } else {
            Shape::Combined
        }
    }

    fn sometimes_broken(&mut self, percent: usize, commands: &[Command]) {
        if self.random.percent(percent) {
            let situation = self.random.below(SITUATIONS);
            self.episode(situation, commands);
        } else {
            self.traffic();
            self.commands(commands);
        }
    }

    /// A partial state, up to two more faults with traffic around them, and then the commands.
    fn episode(&mut self, situation: usize, commands: &[Command]) {
        let side = Side::BOTH[situation % 2];
        let state = self.state(situation / 2);
        self.traffic();
        if self.random.percent(20) {
            self.steps
                .push(Step::DistanceMs(self.random.pick([20, 150])));
        }
        self.steps.push(Step::Break(side, state));
        if self.random.percent(10) {
            let index = self.random.below(STATES);
            let other = self.state(index);
            self.steps.push(Step::Break(side.other(), other));
        }
        for _ in 0..self.random.pick([0, 0, 1, 1, 1, 2]) {
            self.steps.extend([Step::Write, Step::CatchUp]);
            let fault = match self.random.percent(40) {
                true => self.loss_of_the_others(side),
                false => self.fault(),
            };
            self.backlog();
            self.steps.push(fault);
            let mut wait_ms = self.random.pick([0, 1_000, 5_000]);
            if matches!(fault, Step::Disconnect(..)) {
                // The mirror lags, and notices that only by its timeouts.
                self.steps.push(Step::Write);
                wait_ms = self.random.pick([1_000, 15_000]);
            }
            self.steps.push(Step::WaitMs(wait_ms));
        }
        self.traffic();
        if self.random.percent(15) {
            self.steps
                .push(Step::RestoreLinksInMs(self.random.below(3_000) as u64));
        }
        self.commands(commands);
        self.steps.push(Step::Heal);
    }

    fn commands(&mut self, commands: &[Command]) {
        for command in commands {
            let (percent, requests) = match command {
                Command::Failback => (50, 200),
                _ => (10, 30),
            };
            if self.random.percent(percent) {
                let how = self
                    .random
                    .pick([Interruption::Kill, Interruption::LoseResponse]);
                self.steps
                    .push(Step::Interrupt(how, self.random.below(requests)));
            }
            self.steps.push(Step::Run(*command));
        }
    }

    fn backlog(&mut self) {
        let has_run = |command: &Command| self.steps.contains(&Step::Run(*command));
        if self.is_distant && !TAKEOVERS.iter().any(has_run) {
            self.steps.push(Step::Burst(BURST_BATCHES));
        }
    }

    fn traffic(&mut self) {
        self.backlog();
        let transactions = if self.has_transactions { 60 } else { 0 };
        let chances = [
            (Step::RecreateTopic, 5),
            (Step::Commit, 20),
            (Step::Write, 40),
            (Step::Transact, transactions),
            (Step::WriteToLeader, 60),
        ];
        for (step, percent) in chances {
            if self.random.percent(percent) {
                self.steps.push(step);
            }
        }
    }

    fn state(&mut self, index: usize) -> Partial {
        let link = self.random.below(3);
        let direction = self.direction();
        let states: [Partial; STATES] = [
            Partial::DeposedLeader,
            Partial::StalledFollower,
            Partial::TooFewInSync,
            Partial::BrokenLink(link, direction),
            Partial::SlowLink(link, direction),
            Partial::NoQuorum,
        ];
        states[index]
    }

    fn direction(&mut self) -> Direction {
        self.random
            .pick([Direction::Forward, Direction::Backward, Direction::Both])
    }

    /// Leaves only the broker that the partial state affects, which knows the least.
    fn loss_of_the_others(&mut self, side: Side) -> Step {
        let crash = Step::Crash(side, Nodes::Others, 5_000);
        let disconnect = match side {
            Side::A => Step::Disconnect(Nodes::Others, Nodes::All, self.direction()),
            Side::B => Step::Disconnect(Nodes::All, Nodes::Others, self.direction()),
        };
        self.random.pick([crash, crash, disconnect])
    }

    fn fault(&mut self) -> Step {
        let side = self.random.pick(Side::BOTH);
        let nodes = self
            .random
            .pick([Nodes::Affected, Nodes::Others, Nodes::All]);
        if self.loses_power {
            Step::PowerLoss(
                side,
                nodes,
                self.random.pick([Unsynced::Lost, Unsynced::Torn]),
            )
        } else if self.shifts_clocks && self.random.percent(60) {
            let offset_ms = self.random.pick([-600_000, -5_000, 5_000, 600_000]);
            let shift = Step::SetClock(side, nodes, offset_ms);
            self.random.pick([shift, shift, Step::SkipDays(1)])
        } else if self.random.percent(50) {
            Step::Crash(side, nodes, self.random.pick([0, 5_000]))
        } else {
            let destination = self.random.pick([Nodes::Affected, Nodes::All, Nodes::All]);
            Step::Disconnect(nodes, destination, self.direction())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::mem::discriminant;

    use super::*;

    #[test]
    fn a_long_run_has_every_command_in_every_state_of_each_cluster() {
        let mut covered = HashSet::new();
        let mut states = Vec::new();
        for step in (0..2_000).flat_map(|seed| Plan::generate(seed).steps) {
            match step {
                Step::Break(side, state) => states.push((side as usize, discriminant(&state))),
                Step::Heal => states.clear(),
                Step::Run(command) => {
                    covered.extend(states.iter().map(|state| (command as usize, *state)));
                }
                _ => {}
            }
        }
        let commands = Command::Delete as usize + 1;
        assert_eq!(covered.len(), commands * SITUATIONS);
    }
}

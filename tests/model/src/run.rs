//! Applies a sequence to two clusters and keeps the model in step with them.

mod commands;
mod producers;
mod readiness;
mod transactions;
mod transfers;
mod verify;

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use crate::cluster::{Cluster, SESSION_TIMEOUT, text};
use crate::generator::{Generator, KEYS, Step, Then};
use crate::host::Host;
use crate::ledger::Ledger;
use crate::operations::Operation;
use crate::requests::{
    Admin, Command, Damage, End, Fault, MIRROR, Outage, Protocol, Result, TOPIC, Transaction,
};
use crate::scenario::Scenario;
use crate::state::{Role, Side, State};
use crate::transfers::TransferStep;
use producers::Producers;
pub(crate) use transactions::whole_transactions;

/// Random steps per sequence.
const STEPS: usize = 30;
/// How long an available cluster may take to do what the model requires.
const PATIENCE: Duration = Duration::from_secs(45);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(2);
/// Longer than `segment.ms` of a compacted topic.
const CLEANER_ROUND: Duration = Duration::from_millis(300);

/// The file that lists the scenario and the steps.
pub(crate) const STEP_LOG: &str = "steps.log";

/// Runs the sequence of a scenario, with all files below `dir`.
///
/// # Errors
/// The first difference between the clusters and the model.
pub fn run(scenario: &Scenario, host: &dyn Host, dir: &Path) -> Result {
    let mut log = File::create(dir.join(STEP_LOG)).map_err(text)?;
    writeln!(log, "{scenario}").map_err(text)?;
    let cluster = |side| Cluster::format(side, scenario, host, dir).map_err(text);
    let mut run = Run {
        scenario,
        host,
        clusters: [cluster(Side::A)?, cluster(Side::B)?],
        log,
        state: State::new(scenario),
        producers: Producers::default(),
    };
    run.begin()?;
    let mut generator = Generator::new(scenario);
    for _ in 0..STEPS {
        let (side, step) = generator.next(&run.state);
        run.step(side, step)?;
        for draw in [
            Generator::application,
            Generator::transfers,
            Generator::inspection,
        ] {
            if let Some((side, step)) = draw(&mut generator, &run.state) {
                run.step(side, step)?;
            }
        }
    }
    run.finish()
}

struct Run<'a> {
    scenario: &'a Scenario,
    host: &'a dyn Host,
    clusters: [Cluster<'a>; 2],
    log: File,
    state: State,
    producers: Producers,
}

fn write_all_keys() -> Step {
    Step::Write {
        producer: 0,
        keys: (0..KEYS).collect(),
        tombstones: false,
    }
}

fn verified(command: Command) -> Step {
    Step::Command {
        command,
        consent: false,
        then: Then::Verify,
    }
}

impl<'a> Run<'a> {
    /// Starts both clusters, with B as a mirror of A.
    fn begin(&mut self) -> Result {
        for side in Side::BOTH {
            for node in self.state[side].topology.node_ids() {
                self.inject(side, node, Fault::Up)?;
            }
        }
        for side in Side::BOTH {
            self.await_in_sync(side)?;
        }
        let (count, configs) = (self.scenario.partitions, self.scenario.topic_configs());
        let topic = Admin::CreateTopic(TOPIC.into(), count, configs);
        self.admin(Side::A, &topic)?;
        for side in Side::BOTH {
            self.admin(side, &Admin::CreateMirror(MIRROR))?;
            // Also creates the offsets topic, which needs all brokers.
            self.settings(side)?;
            if self.scenario.transactional {
                // So does the transaction log.
                let first = Transaction {
                    id: 0,
                    protocol: Protocol::V2,
                    end: End::Abort,
                    crash: None,
                };
                self.eventually(side, "create its transaction log", |it| {
                    it.init_transactions(&first)
                })?;
            }
        }
        self.step(Side::A, write_all_keys())?;
        if self.scenario.transactional {
            self.step(Side::B, Step::Transfers(TransferStep::Begin))?;
        }
        self.step(Side::B, verified(Command::Add))
    }

    /// Ends all outages, outlasts the session timeout, and fails over once more.
    fn finish(&mut self) -> Result {
        self.step(self.state.active, Step::Verify)?;
        for side in Side::BOTH {
            let down = Vec::from_iter(self.state[side].down.keys().copied());
            if !down.is_empty() {
                self.step(side, Step::Up(down))?;
            }
        }
        let standby = self.state.active.other();
        self.step(standby, Step::Idle)?;
        if let Some(model) = self.state.transfers {
            let fail_over = TransferStep::FailOver {
                consistent: true,
                kills_source: false,
                crash: None,
            };
            for step in [TransferStep::Verify, fail_over] {
                self.step(model.destination, Step::Transfers(step))?;
            }
        }
        if self.state[standby].role == Role::Paused {
            self.step(standby, verified(Command::Resume))?;
        }
        self.step(standby, Step::Verify)?;
        if self.state[standby].is_mirror() {
            self.step(standby, verified(Command::Remove))?;
        }
        self.step(self.state.active, write_all_keys())?;
        self.step(self.state.active, Step::Verify)
    }

    fn step(&mut self, side: Side, step: Step) -> Result {
        self.note(side, &format!("{step:?}"));
        match step {
            Step::Write {
                producer,
                keys,
                tombstones,
            } => {
                self.write(side, producer, &keys, tombstones)?;
            }
            Step::WriteUnacknowledged => self.write_unacknowledged(side)?,
            Step::Resend { producer } => self.resend(side, producer)?,
            Step::RestartProducer(producer) => self.producers.restart(producer),
            Step::Clean { rounds } => {
                for _ in 0..rounds {
                    // A segment rolls only on an append.
                    self.write(side, 0, &[KEYS], false)?;
                    self.host.sleep(CLEANER_ROUND);
                }
            }
            Step::Command {
                command,
                consent,
                then,
            } => {
                self.command(side, command, consent, then)?;
            }
            Step::Transact(transaction) => self.transact(side, transaction)?,
            Step::Transfers(step) => self.transfer_step(side, step)?,
            Step::CheckReadiness => self.check_readiness(side)?,
            Step::FailBackToTarn => self.fail_back_to_tarn(side)?,
            Step::Drill => self.drill(side)?,
            Step::Admin(request) => self.change(side, &request)?,
            Step::Down(outage, nodes) => {
                for node in nodes {
                    self.take_down(side, node, outage)?;
                }
            }
            Step::Damage(damage, node) => self.damage(side, node, damage)?,
            Step::Up(nodes) => {
                for node in nodes {
                    self.inject(side, node, Fault::Up)?;
                }
            }
            Step::Idle => self.host.sleep(SESSION_TIMEOUT * 5 / 4),
            Step::Verify => self.verify()?,
        }
        Ok(())
    }

    fn note(&mut self, side: Side, text: &str) {
        let seconds = self.host.now().as_secs_f64();
        let line = format!("{seconds:7.3}s {side:?} {text}\n");
        self.log
            .write_all(line.as_bytes())
            .expect("a writable step log");
    }

    fn cluster(&self, side: Side) -> &Cluster<'a> {
        &self.clusters[side as usize]
    }

    /// Retries as a client or an operator would. Running out of patience is a liveness failure.
    fn eventually<T>(
        &self,
        side: Side,
        goal: &str,
        attempt: impl Fn(&Cluster<'_>) -> Result<T>,
    ) -> Result<T> {
        let cluster = self.cluster(side);
        let began = self.host.now();
        loop {
            self.clusters.iter().try_for_each(Cluster::check_running)?;
            let waited = self.host.now() - began;
            match attempt(cluster) {
                Ok(value) => return Ok(value),
                Err(error) if waited > PATIENCE => {
                    return Err(format!("{side:?} failed to {goal}: {error}"));
                }
                Err(_) => self.host.sleep((waited / 2).clamp(POLL_MIN, POLL_MAX)),
            }
        }
    }

    fn admin(&self, side: Side, request: &Admin) -> Result {
        let goal = format!("carry out {request:?}");
        self.eventually(side, &goal, |it| it.admin(request))
    }

    /// Sends an administrative request and applies it to the model.
    fn change(&mut self, side: Side, request: &Admin) -> Result {
        if let Admin::Reassign(brokers) = request {
            // Dropping an intact replica while another is damaged could lose the last copy.
            if self.state[side].damaged.is_some() {
                self.verify()?;
            }
            self.state[side].narrowed = brokers.len() < self.state[side].topology.brokers as usize;
        }
        if matches!(request, Admin::Reassign(_) | Admin::Elect) {
            self.state[side].leaders_may_change();
        }
        self.admin(side, request)?;
        if let Admin::Grow(count) = request {
            self.state[side].ledgers.resize(*count, Ledger::default());
            self.state[side.other()].caught_up = false;
        }
        self.await_visible(side, request)
    }

    fn inject(&mut self, side: Side, node: i32, fault: Fault) -> Result {
        let own = &mut self.state[side];
        own.leaders_may_change();
        match fault {
            Fault::Down(outage) => drop(own.down.insert(node, outage)),
            Fault::Up => drop(own.down.remove(&node)),
            Fault::Backup => drop(own.backups.insert(node)),
            Fault::Damage(_) => own.damaged = Some(node),
        }
        let injected = self.clusters[side as usize].inject(node, fault);
        injected.map_err(|error| format!("{side:?} node {node}, {fault:?}: {error}"))
    }

    fn take_down(&mut self, side: Side, node: i32, outage: Outage) -> Result {
        self.inject(side, node, Fault::Down(outage))?;
        let own = &self.state[side];
        if self.scenario.uses(Operation::Damage(Damage::Stale))
            && outage != Outage::FullDisk
            && !own.backups.contains(&node)
        {
            self.inject(side, node, Fault::Backup)?;
        }
        Ok(())
    }

    fn damage(&mut self, side: Side, node: i32, damage: Damage) -> Result {
        let replaces_disk = matches!(damage, Damage::Empty | Damage::Stale);
        let loses_votes =
            replaces_disk && self.state[side].topology.controller_ids().contains(&node);
        if loses_votes {
            // The operating guide requires a healthy quorum for as long as this takes.
            if self.state[side].down.contains_key(&node) {
                self.inject(side, node, Fault::Up)?;
            }
            self.await_in_sync(side)?;
        }
        let was_running = !self.state[side].down.contains_key(&node);
        if was_running {
            self.inject(side, node, Fault::Down(Outage::Kill))?;
        }
        self.inject(side, node, Fault::Damage(damage))?;
        if replaces_disk {
            self.state[side].lost_disk = true;
            self.state[side].backups.remove(&node);
        }
        if was_running {
            self.inject(side, node, Fault::Up)?;
        }
        if loses_votes {
            self.await_in_sync(side)?;
        }
        Ok(())
    }
}

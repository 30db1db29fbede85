//! Applies a sequence to two clusters and keeps the model in step with them.

mod commands;
mod producers;
mod verify;

use std::time::Duration;

use crate::cluster::{Admin, Cluster, Command, Damage, Fault, Outage, Result};
use crate::generator::{Generator, KEYS, Operation, Step, Then};
use crate::ledger::Ledger;
use crate::scenario::Scenario;
use crate::state::{Role, Side, State};
use producers::Producers;

/// Random steps per sequence.
const STEPS: usize = 30;
/// How long an available cluster may take to do what the model requires.
const PATIENCE: Duration = Duration::from_secs(45);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(2);
/// Longer than `segment.ms` of a compacted topic.
const CLEANER_ROUND: Duration = Duration::from_millis(300);

/// Runs the sequence of a scenario. `log` receives each step before it is applied.
///
/// # Errors
/// The first difference between the clusters and the model.
pub async fn run<C: Cluster>(
    scenario: &Scenario,
    clusters: &mut [C; 2],
    log: &mut dyn FnMut(String),
) -> Result {
    log(scenario.to_string());
    let state = State::new(scenario);
    let mut run = Run {
        scenario,
        clusters,
        log,
        state,
        producers: Producers::default(),
    };
    run.begin().await?;
    let mut generator = Generator::new(scenario);
    for _ in 0..STEPS {
        let (side, step) = generator.next(&run.state);
        run.step(side, step).await?;
    }
    run.finish().await
}

struct Run<'a, C> {
    scenario: &'a Scenario,
    clusters: &'a mut [C; 2],
    log: &'a mut dyn FnMut(String),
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

impl<C: Cluster> Run<'_, C> {
    /// Starts both clusters, with B as a mirror of A.
    async fn begin(&mut self) -> Result {
        for side in Side::BOTH {
            for node in self.state[side].topology.node_ids() {
                self.inject(side, node, Fault::Up).await?;
            }
        }
        for side in Side::BOTH {
            self.await_in_sync(side).await?;
        }
        let topic = Admin::CreateTopic(self.scenario.partitions, self.scenario.topic_configs());
        self.admin(Side::A, &topic).await?;
        for side in Side::BOTH {
            self.admin(side, &Admin::CreateMirror).await?;
            // Also creates the offsets topic, which needs all brokers.
            self.settings(side).await?;
        }
        self.step(Side::A, write_all_keys()).await?;
        self.step(Side::B, verified(Command::Add)).await
    }

    /// Ends all outages, outlasts the session timeout, and fails over once more.
    async fn finish(&mut self) -> Result {
        self.step(self.state.active, Step::Verify).await?;
        for side in Side::BOTH {
            let down = Vec::from_iter(self.state[side].down.keys().copied());
            if !down.is_empty() {
                self.step(side, Step::Up(down)).await?;
            }
        }
        let standby = self.state.active.other();
        self.step(standby, Step::Idle).await?;
        if self.state[standby].role == Role::Paused {
            self.step(standby, verified(Command::Resume)).await?;
        }
        self.step(standby, Step::Verify).await?;
        if self.state[standby].is_mirror() {
            self.step(standby, verified(Command::Remove)).await?;
        }
        self.step(self.state.active, write_all_keys()).await?;
        self.step(self.state.active, Step::Verify).await
    }

    async fn step(&mut self, side: Side, step: Step) -> Result {
        self.note(side, &format!("{step:?}"));
        match step {
            Step::Write {
                producer,
                keys,
                tombstones,
            } => {
                self.write(side, producer, &keys, tombstones).await?;
            }
            Step::WriteUnacknowledged => self.write_unacknowledged(side).await?,
            Step::Resend { producer } => self.resend(side, producer).await?,
            Step::RestartProducer(producer) => self.producers.restart(producer),
            Step::Clean { rounds } => {
                for _ in 0..rounds {
                    // A segment rolls only on an append.
                    self.write(side, 0, &[KEYS], false).await?;
                    self.cluster(side).sleep(CLEANER_ROUND).await;
                }
            }
            Step::Command {
                command,
                consent,
                then,
            } => {
                self.command(side, command, consent, then).await?;
            }
            Step::Drill => self.drill(side).await?,
            Step::Admin(request) => self.change(side, &request).await?,
            Step::Down(outage, nodes) => {
                for node in nodes {
                    self.take_down(side, node, outage).await?;
                }
            }
            Step::Damage(damage, node) => self.damage(side, node, damage).await?,
            Step::Up(nodes) => {
                for node in nodes {
                    self.inject(side, node, Fault::Up).await?;
                }
            }
            Step::Idle => self.cluster(side).sleep(C::SESSION_TIMEOUT * 5 / 4).await,
            Step::Verify => self.verify().await?,
        }
        Ok(())
    }

    fn note(&mut self, side: Side, text: &str) {
        let seconds = self.cluster(side).now().as_secs_f64();
        (self.log)(format!("{seconds:7.3}s {side:?} {text}"));
    }

    fn cluster(&self, side: Side) -> &C {
        &self.clusters[side as usize]
    }

    /// Retries as a client or an operator would. Running out of patience is a liveness failure.
    async fn eventually<T>(
        &self,
        side: Side,
        goal: &str,
        attempt: impl AsyncFn(&C) -> Result<T>,
    ) -> Result<T> {
        let cluster = self.cluster(side);
        let began = cluster.now();
        loop {
            self.clusters.iter().try_for_each(C::check_running)?;
            let waited = cluster.now() - began;
            match attempt(cluster).await {
                Ok(value) => return Ok(value),
                Err(error) if waited > PATIENCE => {
                    return Err(format!("{side:?} failed to {goal}: {error}"));
                }
                Err(_) => cluster.sleep((waited / 2).clamp(POLL_MIN, POLL_MAX)).await,
            }
        }
    }

    async fn admin(&self, side: Side, request: &Admin) -> Result {
        let goal = format!("carry out {request:?}");
        self.eventually(side, &goal, async |it| it.admin(request).await)
            .await
    }

    /// Sends an administrative request and applies it to the model.
    async fn change(&mut self, side: Side, request: &Admin) -> Result {
        if let Admin::Reassign(brokers) = request {
            // Dropping an intact replica while another is damaged could lose the last copy.
            if self.state[side].damaged.is_some() {
                self.verify().await?;
            }
            self.state[side].narrowed = brokers.len() < self.state[side].topology.brokers as usize;
        }
        self.admin(side, request).await?;
        if let Admin::Grow(count) = request {
            self.state[side].ledgers.resize(*count, Ledger::default());
            self.state[side.other()].caught_up = false;
        }
        self.await_visible(side, request).await
    }

    async fn inject(&mut self, side: Side, node: i32, fault: Fault) -> Result {
        let own = &mut self.state[side];
        match fault {
            Fault::Down(outage) => drop(own.down.insert(node, outage)),
            Fault::Up => drop(own.down.remove(&node)),
            Fault::Backup => drop(own.backups.insert(node)),
            Fault::Damage(_) => own.damaged = Some(node),
        }
        let injected = self.clusters[side as usize].inject(node, fault).await;
        injected.map_err(|error| format!("{side:?} node {node}, {fault:?}: {error}"))
    }

    async fn take_down(&mut self, side: Side, node: i32, outage: Outage) -> Result {
        self.inject(side, node, Fault::Down(outage)).await?;
        let own = &self.state[side];
        if self.scenario.uses(Operation::Damage(Damage::Stale))
            && outage != Outage::FullDisk
            && !own.backups.contains(&node)
        {
            self.inject(side, node, Fault::Backup).await?;
        }
        Ok(())
    }

    async fn damage(&mut self, side: Side, node: i32, damage: Damage) -> Result {
        let replaces_disk = matches!(damage, Damage::Empty | Damage::Stale);
        let loses_votes =
            replaces_disk && self.state[side].topology.controller_ids().contains(&node);
        if loses_votes {
            // The operating guide requires a healthy quorum for as long as this takes.
            if self.state[side].down.contains_key(&node) {
                self.inject(side, node, Fault::Up).await?;
            }
            self.await_in_sync(side).await?;
        }
        let was_running = !self.state[side].down.contains_key(&node);
        if was_running {
            self.inject(side, node, Fault::Down(Outage::Kill)).await?;
        }
        self.inject(side, node, Fault::Damage(damage)).await?;
        if replaces_disk {
            self.state[side].lost_disk = true;
            self.state[side].backups.remove(&node);
        }
        if was_running {
            self.inject(side, node, Fault::Up).await?;
        }
        if loses_votes {
            self.await_in_sync(side).await?;
        }
        Ok(())
    }
}

//! An operator who knows what was intended, and when each event happened.
//!
//! The operator corrects a wrong config, and then runs the undo or the accept that the status
//! advises, each after its dry run. The operator writes a command only where the manual says that
//! the status has none: for wrong values, and for deletions that the timestamps can explain.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::plan::{Change, Kill, Plan, Sequel, reveals_deletions};
use super::scene::{Occurred, Scene};
use crate::archive::time_argument;
use crate::in_use::{Bounds, Topic};
use crate::incident::{Interruption, KILLED};
use crate::operator::Progress;
use crate::requests::{MIRROR, Result};
use crate::returns::applications::{Applications, Running};
use crate::returns::shell::{DRY_RUN, Outcome, REJECTED, Shell, text_of, with_option};
use crate::returns::world::World;

/// The status is read once in each round of the applications.
const ROUNDS_MAX: usize = 12;
/// A command can need several remedies, one after another.
const ATTEMPTS_MAX: usize = 4;
/// The exit code of a command that has stopped before its goal, and can be repeated.
const NOT_REACHED: i32 = 2;
/// A restore point has every topic before the first event, and a deleted topic is noticed soon.
const MIRROR_CONFIGS: &str = "\
mirror.archive.point.interval.ms=1000
mirror.source.topic.deletion.after.ms=0
";

#[derive(PartialEq, Eq)]
enum End {
    Succeeded,
    Interrupted,
}

/// The command with this `subcommand` that the verdict has for a topic. A build that lists no
/// deletions has only its action.
fn advice_of(verdict: &Value, subcommand: &str, topic: Topic) -> Option<String> {
    let rows = verdict["deletions"].as_array().into_iter().flatten();
    let listed = rows.map(|row| &row[subcommand]);
    let mut lines = listed.chain([&verdict["action"]["command"]]).map(text_of);
    let has = |line: &str, wanted: &str| line.split(' ').any(|word| word == wanted);
    let line = lines.find(|line| has(line, subcommand) && has(line, topic.name()))?;
    Some(line.to_owned())
}

fn line_of(subcommand: &str, topic: Topic) -> String {
    format!("tarn mirror {subcommand} {MIRROR} {}", topic.name())
}

pub(super) struct Operator<'a> {
    world: &'a World<'a>,
    plan: &'a Plan,
    shell: Shell<'a>,
    /// The sum of what the plans have announced.
    pub(super) bounds: Bounds,
    kill: Option<Kill>,
    /// The limits that the present undo has left unset, according to its warnings.
    withheld: BTreeSet<&'static str>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a World<'a>, plan: &'a Plan) -> Self {
        Self {
            world,
            plan,
            shell: Shell::new(world),
            bounds: Bounds::default(),
            kill: plan.kill,
            withheld: BTreeSet::new(),
        }
    }

    pub(super) fn set_up_mirror(&mut self) -> Result {
        self.shell.set_up_mirror(MIRROR_CONFIGS)
    }

    pub(super) fn set_point_interval(&self) -> Result {
        let interval_ms = self.plan.point_interval_ms;
        let outcome = self.shell.run(&format!(
            "tarn mirror config {MIRROR} --set mirror.archive.point.interval.ms={interval_ms}"
        ))?;
        match outcome.code {
            0 => Ok(()),
            _ => Err(format!("config failed: {}", outcome.json["error"])),
        }
    }

    /// Answers the events topic by topic, and waits until the mirror is healthy.
    pub(super) fn answer(&mut self, scene: &mut Scene<'_>, events: &[Occurred]) -> Result {
        if events.is_empty() {
            return Ok(());
        }
        scene.applications.run_rounds(self.plan.reaction_rounds)?;
        let mut by_topic: BTreeMap<Topic, Vec<Occurred>> = BTreeMap::new();
        for occurred in events {
            let of_topic = by_topic.entry(occurred.event.topic).or_default();
            of_topic.push(*occurred);
        }
        for (topic, events) in &by_topic {
            if !scene.applications.absent.contains(topic) {
                scene.correct(events)?;
            }
        }
        for events in by_topic.values() {
            let last = events[events.len() - 1].event;
            let line = self.choose_command(scene, events)?;
            match last.is_intended {
                true => _ = self.follow(scene, events, &line, None)?,
                false => self.undo(scene, events, &line)?,
            }
            scene.resume(last);
        }
        scene.applications.running = Running::ALL;
        self.await_health(scene)
    }

    pub(super) fn await_health(&mut self, scene: &mut Scene<'_>) -> Result {
        for _ in 0..ROUNDS_MAX {
            if self.shell.read_status()?["verdict"]["diagnosis"] == "healthy" {
                return Ok(());
            }
            scene.applications.run_rounds(1)?;
        }
        Err(format!("the mirror is not healthy. {}", self.shell.shown))
    }

    fn await_advice(
        &mut self,
        scene: &mut Scene<'_>,
        subcommand: &str,
        topic: Topic,
    ) -> Result<String> {
        for _ in 0..ROUNDS_MAX {
            scene.applications.run_rounds(1)?;
            let status = self.shell.read_status()?;
            if let Some(line) = advice_of(&status["verdict"], subcommand, topic) {
                return Ok(line);
            }
        }
        Err(format!(
            "the status advises no {subcommand} of {}. {}",
            topic.name(),
            self.shell.shown
        ))
    }

    /// The command that answers the events of one topic.
    fn choose_command(&mut self, scene: &mut Scene<'_>, events: &[Occurred]) -> Result<String> {
        let first = events[0];
        let topic = first.event.topic;
        let subcommand = match first.event.is_intended {
            true => "accept",
            false => "undo",
        };
        let has_wrong_values = first.event.change == Change::WrongValues;
        let may_be_unnoticed = !first.event.change.deletes_topic() && !reveals_deletions(topic);
        if !has_wrong_values && !may_be_unnoticed {
            return self.await_advice(scene, subcommand, topic);
        }
        if scene.is_lost(topic) {
            self.await_advice(scene, subcommand, topic)?;
        } else {
            scene.applications.run_rounds(1)?;
            self.shell.read_status()?;
        }
        let line = line_of(subcommand, topic);
        let began = time_argument(first.began_ms);
        if first.event.is_intended {
            return Ok(line);
        }
        if !has_wrong_values {
            return Ok(format!("{line} --since {began}"));
        }
        let last_write = scene.applications.ledger.messages(topic).last();
        let is_last = last_write.is_some_and(|written| written.timestamp_ms <= first.ended_ms);
        if is_last && !self.plan.runs_producers {
            return Ok(format!("{line} --to {began}"));
        }
        let ended = time_argument(first.ended_ms);
        Ok(format!("{line} --to {began} --keep-after {ended}"))
    }

    fn undo(&mut self, scene: &mut Scene<'_>, events: &[Occurred], line: &str) -> Result {
        let topic = events[0].event.topic;
        // No plan covers later writes, which displace records in the order of their offsets.
        if topic == Topic::Metrics {
            scene.applications.stop_producer(topic);
        }
        let line = match &self.plan.extra_option {
            Some(option) => with_option(line, option),
            None => line.to_owned(),
        };
        let kill = self.kill.take();
        if self.follow(scene, events, &line, kill)? == End::Succeeded {
            return Ok(());
        }
        scene.applications.run_rounds(1)?;
        self.shell.read_status()?;
        if kill.is_some_and(|kill| kill.sequel == Sequel::Abandon) {
            let abandon = with_option(&line_of("undo", topic), "--abandon");
            self.follow(scene, events, &abandon, None)?;
            scene.applications.run_rounds(1)?;
            self.shell.read_status()?;
            // A lost topic may not have been created or configured yet.
            if !scene.is_lost(topic) {
                scene.check_configs(topic)?;
            }
        }
        self.follow(scene, events, &line, None).map(drop)
    }

    /// Runs a command. After a rejection, it applies the remedy that destroys nothing.
    fn follow(
        &mut self,
        scene: &mut Scene<'_>,
        events: &[Occurred],
        line: &str,
        kill: Option<Kill>,
    ) -> Result<End> {
        let topic = events[0].event.topic;
        let mut line = line.to_owned();
        let mut failure = String::new();
        let mut progress = Progress::default();
        for _ in 0..ATTEMPTS_MAX {
            let outcome = scene.with_members(topic, |applications| {
                self.attempt(&line, kill, applications)
            })?;
            let error = &outcome.json["error"];
            let message = text_of(&error["message"]);
            failure = format!("`{line}` exits with {}: {message}", outcome.code);
            match outcome.code {
                0 => {
                    for config in std::mem::take(&mut self.withheld) {
                        scene.choose_limit(topic, config)?;
                    }
                    return Ok(End::Succeeded);
                }
                code if code == i32::from(KILLED) => return Ok(End::Interrupted),
                _ if kill.is_some() && message.contains("interrupted") => {
                    return Ok(End::Interrupted);
                }
                _ if message.contains("add --force and --dry-run") => {
                    line = with_option(&line, "--force");
                }
                // The operator knows that the topic is a table which had lost its policy.
                REJECTED if message.contains("was a log when it was deleted") => {
                    line = with_option(&line, "--accept-removal");
                }
                REJECTED if message.contains("would displace") => scene.raise_size_limit(topic)?,
                REJECTED if message.contains("Create the topic") => scene.create_again(events)?,
                REJECTED if error["kind"] == "unavailable" || asks_to_wait(message) => {
                    scene.applications.run_rounds(1)?;
                }
                NOT_REACHED if asks_to_wait(message) => {}
                _ => break,
            }
            progress.follow(&failure)?;
        }
        Err(failure)
    }

    /// Runs the dry run, and then the command of its plan. Returns the outcome of the last one.
    fn attempt(
        &mut self,
        line: &str,
        kill: Option<Kill>,
        applications: &mut Applications<'_>,
    ) -> Result<Outcome> {
        let host = self.world.host;
        let dry_run = with_option(line, DRY_RUN);
        host.interrupt(None);
        let preview = self.shell.run_beside(&dry_run, applications)?;
        if preview.code != 0 {
            return Ok(preview);
        }
        let command = match preview.json["plan"]["command"].as_str() {
            Some(command) => command.to_owned(),
            None => dry_run.replace(&format!(" {DRY_RUN}"), ""),
        };
        let planning = host.interrupt(None);
        match kill.and_then(|kill| kill.ctrl_c) {
            Some(ctrl_c) => host.press(ctrl_c.after(planning)),
            None => _ = host.interrupt(kill.map(|it| (Interruption::Kill, planning + it.request))),
        }
        let command = with_option(&command, "--yes");
        applications.hasten_next_round();
        let outcome = self.shell.run_beside(&command, applications)?;
        let requests = host.interrupt(None);
        self.world.note(&format!(
            "  it has sent {requests} requests, and its dry run {planning}"
        ));
        let warnings = format!("{} {}", preview.json["warnings"], outcome.json["warnings"]);
        for config in ["retention.bytes", "retention.ms"] {
            if warnings.contains(&format!("recreated without {config}=")) {
                self.withheld.insert(config);
            }
        }
        let mut bounds = Bounds::default();
        bounds.raise_to_plan(&preview.json)?;
        bounds.raise_to_spared_keys(&preview.json)?;
        bounds.raise_to_plan(&outcome.json)?;
        bounds.raise_to_spared_keys(&outcome.json)?;
        self.bounds.include(bounds);
        Ok(outcome)
    }
}

fn asks_to_wait(message: &str) -> bool {
    message.to_lowercase().contains("run the command again")
}

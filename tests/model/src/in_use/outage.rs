//! The operator of an outage, who runs what the status advises and knows no fault of Tarn.
//!
//! The operator fails over only once, and knows that nobody has deleted anything. Where there is a
//! choice, the operator keeps what Kafka has. The applications run until the runbook or the status
//! says to stop them.
//!
//! Each side has its own plan of what fails, because the two have almost no failure in common. The
//! operator's part of it is [`Habits`].

mod verdicts;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use verdicts::shows_writes_on_kafka;

use super::bounds::Bounds;
use super::shell::{
    DRY_RUN, Outcome, REJECTED, SIZE_LIMIT, Status, Work, advised_line, has_word, raise_as_printed,
    rows_of, text_of, with_option,
};
use super::topics::Topic;
use crate::operator::{CtrlC, Progress};
use crate::requests::Result;
use verdicts::{
    failed_over_topics, offers_release, says_mirror_anew, says_start_on_kafka, says_stop_on_kafka,
    says_stop_on_tarn,
};

/// The longest way back has about ten steps.
const STEPS_MAX: usize = 20;
/// The operator adds this to an advised check, which cannot pass before the mirror has caught up.
const CHECK_WAIT: &str = "--wait 20s";
const RESUME: &str = "--resume-mirroring";

/// The kind of an advised command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// `failover`.
    Failover,
    /// `salvage`.
    Salvage,
    /// `unfence`.
    Unfence,
    /// `add`.
    Add,
    /// `failback`.
    Failback,
    /// `failback --resume-mirroring`.
    Resume,
    /// Any other. A Ctrl-C of this phase hits any command of the way back but a failback.
    Other,
}

impl Phase {
    /// Whether the command prints a plan, and listens for Ctrl-C once it has one.
    pub fn has_plan(self) -> bool {
        matches!(self, Self::Failback | Self::Resume)
    }
}

/// An advised command.
pub struct Step {
    /// Its kind.
    pub phase: Phase,
    /// It begins with `tarn mirror`.
    pub line: String,
}

impl Step {
    fn of(verdict: &Value) -> Option<Self> {
        let line = advised_line(verdict);
        let phase = match verdict["action"]["kind"].as_str()? {
            "failover" => Phase::Failover,
            "salvage" => Phase::Salvage,
            "unfence" => Phase::Unfence,
            "add" => Phase::Add,
            "failback" if has_word(&line, RESUME) => Phase::Resume,
            "failback" => Phase::Failback,
            _ => Phase::Other,
        };
        Some(Self { phase, line })
    }
}

/// The choices of an operator.
#[derive(Default)]
pub struct Habits {
    /// Each interrupts one command of its phase, in this order. The requests for the plan of a
    /// failback do not count.
    pub ctrl_c: Vec<(Phase, CtrlC)>,
    /// The operator reads the plan of a failback even if that is not advised.
    pub reads_every_plan: bool,
    /// After a partial move, the operator adds these topics again if only Kafka's applications use
    /// them.
    pub staying_topics: Vec<Topic>,
    /// The operator lifts the fence of those topics first.
    pub is_fenced: bool,
    /// An option that the operator adds to every failback, against the advice.
    pub extra_option: Option<String>,
}

/// What the operator can do to the applications and the clusters.
pub trait Scene: Work {
    /// Runs a command while the applications work.
    fn run(&mut self, line: &str) -> Result<Outcome>;
    /// The same for a step that changes something. `watch` follows each round of the applications.
    fn take(
        &mut self,
        step: &Step,
        ctrl_c: Option<CtrlC>,
        watch: impl FnMut(&mut Self) -> Result,
    ) -> Result<Outcome>;
    /// Whether the next step of this phase will meet a second failure.
    fn fails_during(&self, _phase: Phase) -> bool {
        false
    }
    /// Whether a command can still fail because of that failure.
    fn is_recovering(&self) -> bool {
        false
    }
    /// Whether a group has been so far behind in the metrics that a copy can displace its records.
    fn has_had_backlog(&self) -> bool {
        false
    }
    /// Waits for the next round of the applications.
    fn finish_round(&mut self) -> Result;
    /// Whether any application runs on Tarn.
    fn uses_tarn(&self) -> bool;
    /// Whether the applications have been started on Kafka since the failover.
    fn has_returned(&self) -> bool;
    /// Stops the forgotten producer, and the applications of these topics that have stayed on
    /// Kafka. Returns whether any of them was running.
    fn stop_on_kafka(&mut self, topics: &[&str]) -> Result<bool>;
    /// Stops all applications on Tarn.
    fn stop_on_tarn(&mut self) -> Result;
    /// Starts the applications on Kafka, unless they have returned already.
    fn return_to_kafka(&mut self) -> Result;
    /// Has the owner of the table write the latest value of each key to Tarn.
    fn rewrite_table(&mut self) -> Result;
    /// Deletes a topic on Tarn.
    fn delete_on_tarn(&mut self, topic: Topic) -> Result;
}

/// The operator of one outage. Each method fails if the advice misleads or makes no progress.
#[derive(Default)]
pub struct Operator {
    /// What the plans have announced.
    pub bounds: Bounds,
    /// It needs an excuse after a second failure between two steps.
    pub progress: Progress,
    habits: Habits,
    status: Status,
    looks: usize,
    steps: usize,
    /// The advised lines that were rejected without a remedy.
    rejected: BTreeSet<String>,
}

impl Operator {
    /// One who has not read the status yet.
    pub fn new(habits: Habits) -> Self {
        Self {
            habits,
            ..Self::default()
        }
    }

    /// Does nothing until a verdict shows the `goal`.
    pub fn await_verdict(
        &mut self,
        scene: &mut impl Scene,
        goal: &str,
        shows: impl Fn(&Value) -> bool,
    ) -> Result {
        let find = |verdict: &Value| (!verdict.is_null() && shows(verdict)).then_some(());
        self.status.until(scene, goal, find)
    }

    /// Runs the advised failover. Only an interruption or a second failure may keep it from
    /// succeeding, and the operator then repeats it.
    pub fn fail_over(&mut self, scene: &mut impl Scene) -> Result {
        let find = |verdict: &Value| Step::of(verdict).filter(|step| step.phase == Phase::Failover);
        scene.pause()?;
        let mut step = self.status.until(scene, "a failover", find)?;
        loop {
            let was_recovering = scene.is_recovering();
            let outcome = self.follow(scene, &step)?;
            if outcome.code == 0 {
                return Ok(());
            }
            if !(outcome.is_interrupted || was_recovering || scene.is_recovering()) {
                return Err(format!("the failover has failed: {}", outcome.error()));
            }
            scene.pause()?;
            step = find(&self.status.read(scene.clusters())?).unwrap_or(step);
        }
    }

    /// Waits for the next command of the way back, and stops or starts the applications as the
    /// status says. Returns `None` once the mirror is healthy and they are on Kafka.
    pub fn next_step<S: Scene>(&mut self, scene: &mut S) -> Result<Option<Step>> {
        while self.looks < S::LOOKS_MAX {
            self.looks += 1;
            scene.pause()?;
            let verdict = self.status.read(scene.clusters())?;
            if verdict["diagnosis"] == "healthy" {
                return scene.return_to_kafka().map(|()| None);
            }
            if let Some(step) = self.react(scene, &verdict)? {
                return Ok(Some(step));
            }
        }
        Err(format!("the advice does not end. {}", self.status.shown))
    }

    /// Returns the advised step, unless something else comes first and changes the status.
    fn react(&mut self, scene: &mut impl Scene, verdict: &Value) -> Result<Option<Step>> {
        if says_stop_on_kafka(verdict) {
            if self.mirror_staying_topics(scene, verdict)? {
                return Ok(None);
            }
            if scene.stop_on_kafka(&failed_over_topics(verdict))? {
                self.progress.excuse();
            }
        }
        let mirror = scene.clusters().mirror();
        let new_topic = Topic::DeadLetters.name();
        let kind = text_of(&verdict["action"]["kind"]);
        let offers_resume = text_of(&verdict["advice"]).contains("add --resume-mirroring");
        if says_start_on_kafka(verdict) && scene.uses_tarn() {
            scene.stop_on_tarn()?;
        } else if says_start_on_kafka(verdict) && !scene.has_returned() {
            scene.return_to_kafka()?;
        } else if says_mirror_anew(verdict, new_topic) {
            // A topic cannot join the mirror once a failback has created it on Kafka.
            scene.delete_on_tarn(Topic::DeadLetters)?;
            self.choose(
                scene,
                &format!("tarn mirror add {mirror} {new_topic} --yes"),
            )?;
        } else if offers_release(verdict) {
            let name = Topic::Logs.name();
            let line = format!("tarn mirror failback {mirror} {name} --release --yes");
            self.choose(scene, &line)?;
        } else if verdict["diagnosis"] == "tablesDiffer" {
            // The advised dry run only counts keys.
        } else if kind == "check" {
            self.choose(scene, &with_option(&advised_line(verdict), CHECK_WAIT))?;
        } else if kind == "failback" && offers_resume && scene.has_returned() {
            let line = with_option(&advised_line(verdict), RESUME);
            let phase = Phase::Resume;
            return Ok(Some(Step { phase, line }));
        } else if !matches!(kind, "failover" | "undo") {
            return Ok(Step::of(verdict));
        }
        Ok(None)
    }

    /// Mirrors the topics again that only Kafka's applications use, while others run on Tarn.
    fn mirror_staying_topics(&mut self, scene: &mut impl Scene, verdict: &Value) -> Result<bool> {
        let on_kafka = rows_of(&verdict["usage"]).filter(|row| row["side"] == "kafka");
        let mut names = Vec::from_iter(on_kafka.map(|row| text_of(&row["topic"])));
        let staying = &self.habits.staying_topics;
        names.retain(|name| staying.iter().any(|topic| topic.name() == *name));
        if names.is_empty() {
            return Ok(false);
        }
        let arguments = format!("{} {}", scene.clusters().mirror(), names.join(" "));
        if self.habits.is_fenced {
            self.choose(scene, &format!("tarn mirror unfence {arguments}"))?;
        }
        self.choose(scene, &format!("tarn mirror add {arguments} --yes"))?;
        Ok(true)
    }

    /// Runs a command that is no step of the way back, or that the advice only offers.
    fn choose(&mut self, scene: &mut impl Scene, line: &str) -> Result {
        self.count_advice(scene, line)?;
        scene.run(line).map(drop)
    }

    fn count_advice(&mut self, scene: &impl Scene, line: &str) -> Result {
        match scene.is_recovering() {
            true => Ok(()),
            false => self.progress.follow(line),
        }
    }

    /// Takes an advised step, and applies the remedies of a rejection.
    pub fn follow(&mut self, scene: &mut impl Scene, step: &Step) -> Result<Outcome> {
        let line = &step.line;
        self.steps += 1;
        if self.steps > STEPS_MAX {
            return Err(format!("the advice does not end: {line}"));
        }
        if self.rejected.contains(line) {
            return Err(format!("a rejected command is advised again: {line}"));
        }
        self.count_advice(scene, line)?;
        let was_recovering = scene.is_recovering();
        let outcome = self.run_advised(scene, step)?;
        let has_failed_again = !was_recovering && scene.is_recovering();
        if outcome.is_interrupted || has_failed_again || apply_remedies(scene, &outcome)? {
            self.progress.excuse();
        } else if outcome.code == REJECTED && !was_recovering {
            self.rejected.insert(line.clone());
        }
        // The copy has ended before the status said to stop them, which takes a moment.
        if outcome.code == 0 && step.phase.has_plan() && scene.uses_tarn() {
            scene.finish_round()?;
            scene.stop_on_tarn()?;
        }
        Ok(outcome)
    }

    /// Runs the advised command. If that is a dry run and passes, it runs the command of its plan.
    fn run_advised<S: Scene>(&mut self, scene: &mut S, step: &Step) -> Result<Outcome> {
        let phase = step.phase;
        let mut line = match &self.habits.extra_option {
            Some(option) if phase.has_plan() => with_option(&step.line, option),
            _ => step.line.clone(),
        };
        let is_other = phase != Phase::Failover && !phase.has_plan();
        let is_due = |&(due, _): &(Phase, CtrlC)| due == phase || (due == Phase::Other && is_other);
        let due = self.habits.ctrl_c.iter().position(is_due);
        let due = due.filter(|_| !scene.fails_during(phase));
        let mut preview = None;
        if has_word(&line, DRY_RUN) {
            let outcome = scene.run(&line)?;
            if outcome.code != 0 {
                return Ok(outcome);
            }
            let command = outcome.report["plan"]["command"].as_str();
            line = command.ok_or("the plan has no command")?.to_owned();
            preview = Some(outcome);
        } else if phase.has_plan() && (due.is_some() || self.habits.reads_every_plan) {
            preview = Some(scene.run(&with_option(&line, DRY_RUN))?);
        }
        if !matches!(phase, Phase::Salvage | Phase::Other) {
            line = with_option(&line, "--yes");
        }
        let planning = preview.as_ref().map_or(0, |preview| preview.requests);
        let ctrl_c = due.map(|index| self.habits.ctrl_c.remove(index).1.after(planning));
        let status = &mut self.status;
        let watch_copy = |scene: &mut S| {
            let is_watched = phase == Phase::Failback && scene.uses_tarn();
            if is_watched && says_stop_on_tarn(&status.read(scene.clusters())?) {
                scene.stop_on_tarn()?;
            }
            Ok(())
        };
        let outcome = scene.take(&Step { phase, line }, ctrl_c, watch_copy)?;
        if outcome.code != REJECTED {
            self.bounds.raise_to_plan(&outcome.report, &[])?;
        }
        // A run that ends early may print no plan.
        if let Some(preview) = preview.filter(|_| outcome.code != 0) {
            self.bounds.raise_to_plan(&preview.report, &[])?;
        }
        Ok(outcome)
    }

    /// Reads the plan of a failback that the caller then runs and kills. Returns whether it passes.
    pub fn preview(&mut self, scene: &mut impl Scene, step: &Step) -> Result<bool> {
        let outcome = scene.run(&with_option(&step.line, DRY_RUN))?;
        if outcome.code == 0 {
            self.bounds.raise_to_plan(&outcome.report, &[])?;
        }
        Ok(outcome.code == 0)
    }
}

/// The topic, the config and the new value in a line of a rejection.
fn raise_of(line: &str) -> Option<[&str; 3]> {
    let (topic, reason) = line.split_once(": ")?;
    let (_, remedy) = reason.rsplit_once("Raise ")?;
    match Vec::from_iter(remedy.split([' ', ',']))[..] {
        [config, "from", _, "to", value, "on", ..] => Some([topic, config, value]),
        _ => None,
    }
}

/// Applies the remedies of a rejection that destroy nothing. Returns whether it names any.
fn apply_remedies(scene: &mut impl Scene, outcome: &Outcome) -> Result<bool> {
    if outcome.code == 0 {
        return Ok(false);
    }
    let error = outcome.error();
    let mut has_remedy = false;
    for [topic, config, value] in error.lines().filter_map(raise_of) {
        if config != SIZE_LIMIT {
            scene.clusters().configure(topic, config, value)?;
        } else if scene.has_had_backlog() {
            raise_as_printed(scene.clusters(), Topic::Metrics, error)?;
        } else {
            return Err(format!(
                "a full topic in its normal state is rejected: {error}"
            ));
        }
        has_remedy = true;
    }
    if error.contains("first write that value to the topic on Tarn") {
        scene.rewrite_table()?;
        has_remedy = true;
    }
    Ok(has_remedy)
}

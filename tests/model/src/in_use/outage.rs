//! The operator of an outage, who runs what the status advises and knows no fault of Tarn.
//!
//! The operator fails over only if Kafka is gone, and knows that nobody has deleted anything. The
//! applications run until the status says to stop them, or Tarn rejects their writes.
//!
//! Each side has its own plan of what fails, because the two have almost no failure in common. The
//! operator's part of it is [`Habits`].

mod choices;
mod scene;
mod verdicts;

use std::collections::BTreeSet;

use serde_json::Value;

pub use choices::Answers;
pub use scene::{Phase, Scene, Step};
pub use verdicts::shows_writes_on_kafka;

use super::bounds::Bounds;
use super::ledger::Side;
use super::shell::{
    DRY_RUN, Outcome, REJECTED, SIZE_LIMIT, Status, advised_line, has_word, raise_as_printed,
    rows_of, text_of, with_option,
};
use super::topics::Topic;
use crate::operator::{CtrlC, Progress};
use crate::requests::Result;
use choices::Chooser;
use verdicts::{
    failed_over_topics, says_start_on_kafka, says_stop_on_kafka, says_stop_on_tarn,
    topics_to_mirror_anew,
};

/// The longest way back has about ten steps.
const STEPS_MAX: usize = 20;
/// The operator adds this to an advised check, which cannot pass before the mirror has caught up.
const CHECK_WAIT: &str = "--wait 20s";
/// Replays, then the options, and both again if a run finds more before its cutover.
const REJECTIONS_MAX: usize = 5;

/// The choices of an operator.
#[derive(Default)]
pub struct Habits {
    /// Each interrupts one command of its phase, in this order. The requests for the plan of a
    /// failback do not count.
    pub ctrl_c: Vec<(Phase, CtrlC)>,
    /// How the operator decides when a failback is rejected with open choices.
    pub answers: Answers,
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

/// The operator of one outage. Each method fails if the advice misleads or makes no progress.
#[derive(Default)]
pub struct Operator {
    /// It needs an excuse after a second failure between two steps.
    pub progress: Progress,
    /// What the plans have announced.
    bounds: Bounds,
    chooser: Chooser,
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
        let mut operator = Self::default();
        operator.chooser.answers = habits.answers;
        operator.habits = habits;
        operator
    }

    /// The bounds that the applications must keep. The operator then begins another outage.
    pub fn take_bounds(&mut self) -> Bounds {
        let next = Self::new(std::mem::take(&mut self.habits));
        let mut former = std::mem::replace(self, next);
        former.bounds.allow_skips_only_in(&former.chooser.given_up);
        former.bounds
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
                return fork_tables(scene);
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
                return start_on_kafka(scene).map(|()| None);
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
        let kind = text_of(&verdict["action"]["kind"]);
        if says_start_on_kafka(verdict) && scene.uses_tarn() {
            scene.stop_on_tarn()?;
        } else if says_start_on_kafka(verdict) && !scene.has_returned() {
            start_on_kafka(scene)?;
        } else if let Some(topics) = topics_to_mirror_anew(verdict) {
            for topic in topics.split(' ') {
                scene.delete_on_tarn(topic)?;
            }
            self.choose(scene, &format!("tarn mirror add {mirror} {topics} --yes"))?;
        } else if kind == "check" {
            self.choose(scene, &with_option(&advised_line(verdict), CHECK_WAIT))?;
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
        let (_, outcome) = self.decide(scene, step, Self::run_advised)?;
        let has_failed_again = !was_recovering && scene.is_recovering();
        let has_remedy = apply_remedies(scene, &outcome)?;
        self.chooser.has_configured_kafka |= has_remedy;
        if outcome.is_interrupted || has_failed_again || has_remedy {
            self.progress.excuse();
        } else if outcome.code == REJECTED && !was_recovering {
            self.rejected.insert(line.clone());
        }
        // The cutover has come before the status said to stop them, which takes a moment.
        if outcome.code == 0 && step.phase == Phase::Failback && scene.uses_tarn() {
            scene.finish_round()?;
            scene.stop_on_tarn()?;
        }
        Ok(outcome)
    }

    /// Repeats the `attempt` with the answers to its open choices. Returns the last line.
    fn decide<S: Scene>(
        &mut self,
        scene: &mut S,
        step: &Step,
        attempt: fn(&mut Self, &mut S, &Step) -> Result<Outcome>,
    ) -> Result<(String, Outcome)> {
        let (phase, line) = (step.phase, step.line.clone());
        let mut step = Step { phase, line };
        for _ in 0..=REJECTIONS_MAX {
            let outcome = attempt(self, scene, &step)?;
            if outcome.report["choices"].is_null() {
                return Ok((step.line, outcome));
            }
            step.line += &self.chooser.answer(scene, &outcome)?;
        }
        Err(format!("the choices do not end: {}", step.line))
    }

    /// Runs the advised command. If that is a dry run and passes, it runs the command of its plan.
    fn run_advised<S: Scene>(&mut self, scene: &mut S, step: &Step) -> Result<Outcome> {
        let phase = step.phase;
        let is_failback = phase == Phase::Failback;
        let mut line = match &self.habits.extra_option {
            Some(option) if is_failback => with_option(&step.line, option),
            _ => step.line.clone(),
        };
        let is_other = phase != Phase::Failover && !is_failback;
        let is_due = |&(due, _): &(Phase, CtrlC)| {
            due.command() == phase || (due == Phase::Other && is_other)
        };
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
        } else if is_failback && (due.is_some() || self.habits.reads_every_plan) {
            let outcome = scene.run(&with_option(&line, DRY_RUN))?;
            if !outcome.report["choices"].is_null() {
                return Ok(outcome);
            }
            preview = Some(outcome);
        }
        if !matches!(phase, Phase::Salvage | Phase::Other) {
            line = with_option(&line, "--yes");
        }
        let planning = preview.as_ref().map_or(0, |preview| preview.requests);
        let ctrl_c = due.map(|index| match self.habits.ctrl_c.remove(index) {
            (part @ Phase::After(_), ctrl_c) => (part, ctrl_c),
            (whole, ctrl_c) => (whole, ctrl_c.after(planning)),
        });
        let status = &mut self.status;
        let watch_copy = |scene: &mut S| {
            let is_watched = is_failback && scene.uses_tarn();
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

    /// Reads the plan of a failback that the caller then runs and kills. Returns its command, with
    /// the answers to its choices, if it passes.
    pub fn preview(&mut self, scene: &mut impl Scene, step: &Step) -> Result<Option<String>> {
        let (line, outcome) = self.decide(scene, step, |_, scene, step| {
            scene.run(&with_option(&step.line, DRY_RUN))
        })?;
        if outcome.code == 0 {
            self.bounds.raise_to_plan(&outcome.report, &[])?;
        }
        Ok((outcome.code == 0).then(|| line.replace(&format!(" {DRY_RUN}"), "")))
    }
}

fn fork_tables(scene: &mut impl Scene) -> Result {
    let tables = Vec::from_iter(scene.ledger().topics().filter(|topic| topic.is_table()));
    for table in tables {
        let on_tarn = scene.messages(Side::Tarn, table)?;
        scene.ledger().fork(table, &on_tarn);
    }
    Ok(())
}

fn start_on_kafka(scene: &mut impl Scene) -> Result {
    scene.ledger().join_forks();
    scene.return_to_kafka()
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
    Ok(has_remedy)
}

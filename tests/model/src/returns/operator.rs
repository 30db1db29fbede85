//! An operator who runs what the status advises, and waits if the status advises no step.
//!
//! The operator fails over only once, and knows that nobody has deleted anything. Where there is a
//! choice, the operator keeps what Kafka has. The applications run until the runbook or the status
//! says to stop them.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::applications::Applications;
use super::plan::{Failure, Phase, Plan, SecondFailure};
use super::shell::{DRY_RUN, Outcome, REJECTED, Shell, text_of, with_option};
use super::world::{KAFKA, TARN, World};
use crate::cluster::text;
use crate::in_use::{Bounds, Topic};
use crate::incident::Interruption;
use crate::operator::{
    CHECK_WAIT, CtrlC, Progress, failed_over_topics, offers_release, says_mirror_anew,
    says_start_on_kafka, says_stop_on_kafka, says_stop_on_tarn,
};
use crate::requests::{MIRROR, Result};

/// The status is read once in each round of the applications. A long way back needs about 25.
const ROUNDS_MAX: usize = 60;
const WEEK: Duration = Duration::from_hours(7 * 24);
const LINK_OUTAGE: Duration = Duration::from_secs(15);
/// For this time after a second failure, a rejection can be due to that failure.
const RECOVERY_TIME: Duration = Duration::from_secs(40);

/// The advised command, unless it is no step of the way to Tarn or back.
fn step_of(verdict: &Value) -> Option<(Phase, String)> {
    let line = text_of(&verdict["action"]["command"]);
    let phase = match text_of(&verdict["action"]["kind"]) {
        "failover" => Phase::Failover,
        "salvage" => Phase::Salvage,
        "unfence" => Phase::Unfence,
        "add" => Phase::Add,
        "failback" if line.contains("--resume-mirroring") => Phase::Resume,
        "failback" => Phase::Failback,
        _ => return None,
    };
    Some((phase, line.to_owned()))
}

/// Looks at the status during a failback, and stops the applications once it says so.
fn watch_copy(shell: &mut Shell<'_>, applications: &mut Applications<'_>) -> Result {
    if applications.use_tarn() && says_stop_on_tarn(&shell.read_status()?["verdict"]) {
        applications.stop_on_tarn()?;
    }
    Ok(())
}

pub(super) struct Operator<'a> {
    world: &'a World<'a>,
    plan: &'a Plan,
    pub(super) shell: Shell<'a>,
    /// What the plans have announced.
    pub(super) bounds: Bounds,
    second_failure: Option<SecondFailure>,
    ctrl_c: Vec<(Phase, CtrlC)>,
    week_after: Option<Phase>,
    progress: Progress,
    /// When the clusters have recovered from the second failure.
    recovered_at: Duration,
    /// The last advised line, if it was rejected.
    rejected: Option<String>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a World<'a>, plan: &'a Plan) -> Self {
        Self {
            world,
            plan,
            shell: Shell::new(world),
            bounds: Bounds::default(),
            second_failure: plan.second_failure,
            ctrl_c: plan.ctrl_c.clone(),
            week_after: plan.week_after,
            progress: Progress::default(),
            recovered_at: Duration::ZERO,
            rejected: None,
        }
    }

    /// Repeats the advised failover until a run has succeeded.
    pub(super) fn fail_over(&mut self, applications: &mut Applications<'_>) -> Result {
        let mut advised = None;
        for _ in 0..ROUNDS_MAX {
            applications.run_rounds(1)?;
            let status = self.shell.read_status()?;
            if let Some((Phase::Failover, line)) = step_of(&status["verdict"]) {
                advised = Some(line);
            }
            if let Some(line) = &advised
                && self.follow(Phase::Failover, line, applications)? == 0
            {
                return Ok(());
            }
        }
        Err(format!("no failover has succeeded. {}", self.shell.shown))
    }

    /// Follows the advice until the mirror is healthy.
    pub(super) fn go_back(&mut self, applications: &mut Applications<'_>) -> Result {
        for _ in 0..ROUNDS_MAX {
            applications.run_rounds(1)?;
            let status = self.shell.read_status()?;
            let verdict = &status["verdict"];
            if verdict["diagnosis"] == "healthy" {
                applications.return_to_kafka(self.plan)?;
                return self.export_late_records(&status, applications);
            }
            self.react(verdict, applications)?;
        }
        Err(format!("the advice does not end. {}", self.shell.shown))
    }

    /// Takes one step. The status is read again before the next one.
    fn react(&mut self, verdict: &Value, applications: &mut Applications<'_>) -> Result {
        if says_stop_on_kafka(verdict) {
            if self.mirror_staying_topics(verdict, applications)? {
                return Ok(());
            }
            if applications.stop_on_kafka(&failed_over_topics(verdict))? {
                self.progress.excuse();
            }
        }
        if says_start_on_kafka(verdict) && applications.use_tarn() {
            return applications.stop_on_tarn();
        }
        if says_start_on_kafka(verdict) && !applications.has_returned {
            return applications.return_to_kafka(self.plan);
        }
        if says_mirror_anew(verdict, Topic::DeadLetters.name()) {
            return self.mirror_anew(Topic::DeadLetters.name(), applications);
        }
        if offers_release(verdict) {
            let name = Topic::Logs.name();
            return self.choose(
                &format!("tarn mirror failback {MIRROR} {name} --release --yes"),
                applications,
            );
        }
        let action = &verdict["action"];
        let line = text_of(&action["command"]);
        let offers_resume = text_of(&verdict["advice"]).contains("add --resume-mirroring");
        match step_of(verdict) {
            // The advised dry run only counts keys.
            _ if verdict["diagnosis"] == "tablesDiffer" => Ok(()),
            _ if matches!(text_of(&action["kind"]), "" | "failover" | "undo") => Ok(()),
            _ if offers_resume && applications.has_returned => {
                let line = with_option(line, "--resume-mirroring");
                self.follow(Phase::Resume, &line, applications).map(drop)
            }
            Some((phase, line)) => self.follow(phase, &line, applications).map(drop),
            None if action["kind"] == "check" => {
                self.choose(&with_option(line, CHECK_WAIT), applications)
            }
            None => self.choose(line, applications),
        }
    }

    /// Runs a command that the advice offers, but that is not its action.
    fn choose(&mut self, line: &str, applications: &mut Applications<'_>) -> Result {
        self.count_advice(line)?;
        self.shell.run_beside(line, applications).map(drop)
    }

    /// Mirrors the topics again that only Kafka's applications use, while others run on Tarn.
    fn mirror_staying_topics(
        &mut self,
        verdict: &Value,
        applications: &mut Applications<'_>,
    ) -> Result<bool> {
        let usage = verdict["usage"].as_array().into_iter().flatten();
        let on_kafka = usage.filter(|row| row["side"] == "kafka");
        let mut topics = Vec::from_iter(on_kafka.map(|row| text_of(&row["topic"])));
        topics.retain(|name| self.plan.stays_on_kafka(name));
        if topics.is_empty() || !self.plan.mirrors_staying_topics {
            return Ok(false);
        }
        let names = topics.join(" ");
        if self.plan.has_acls {
            self.choose(
                &format!("tarn mirror unfence {MIRROR} {names}"),
                applications,
            )?;
        }
        self.choose(
            &format!("tarn mirror add {MIRROR} {names} --yes"),
            applications,
        )?;
        Ok(true)
    }

    /// A topic cannot join the mirror once a failback has created it on Kafka.
    fn mirror_anew(&mut self, name: &str, applications: &mut Applications<'_>) -> Result {
        self.world
            .note(&format!("The operator deletes {name} on Tarn"));
        self.world
            .retry(TARN, "delete a topic", |cluster| cluster.delete_topic(name))?;
        self.choose(
            &format!("tarn mirror add {MIRROR} {name} --yes"),
            applications,
        )
    }

    /// Exports the late records that the status reports, so that their producer sends them again.
    fn export_late_records(&self, status: &Value, applications: &mut Applications<'_>) -> Result {
        if !status.to_string().contains("late-records") {
            return Ok(());
        }
        let file = self.world.dir.join("late.jsonl");
        self.shell.run(&format!(
            "tarn mirror truncated export {MIRROR} {} --output {}",
            Topic::Orders.name(),
            file.display()
        ))?;
        let mut offsets = Vec::new();
        for line in fs::read_to_string(file).map_err(text)?.lines() {
            let record: Value = serde_json::from_str(line).map_err(text)?;
            offsets.extend(record["offset"].as_i64());
        }
        applications.resend_late_order(&offsets)
    }

    /// Fails if the advice makes no progress, unless the clusters recover from a second failure.
    fn count_advice(&mut self, line: &str) -> Result {
        match self.world.host.now() >= self.recovered_at {
            true => self.progress.follow(line),
            false => Ok(()),
        }
    }

    /// Takes an advised step, and returns its exit code.
    fn follow(
        &mut self,
        phase: Phase,
        line: &str,
        applications: &mut Applications<'_>,
    ) -> Result<i32> {
        if self
            .rejected
            .take()
            .is_some_and(|rejected| rejected == line)
        {
            return Err(format!("a rejected command is advised again: {line}"));
        }
        self.count_advice(line)?;
        let began = self.world.host.now();
        let code = match phase {
            Phase::Failback | Phase::Resume => self.fail_back(phase, line, applications)?,
            Phase::Failover | Phase::Add => {
                self.change(phase, &with_option(line, "--yes"), 0, applications)?
            }
            Phase::Salvage | Phase::Unfence => self.change(phase, line, 0, applications)?,
        };
        if code == REJECTED && began >= self.recovered_at {
            self.rejected = Some(line.to_owned());
        }
        Ok(code)
    }

    /// Reads the plan first even if that is not advised, because a killed run prints none.
    fn fail_back(
        &mut self,
        phase: Phase,
        advised: &str,
        applications: &mut Applications<'_>,
    ) -> Result<i32> {
        let mut line = advised.to_owned();
        if let Some(option) = &self.plan.extra_option {
            line = with_option(&line, option);
        }
        let dry_run = with_option(&line, DRY_RUN);
        self.world.host.interrupt(None);
        let mut preview = self.shell.run_beside(&dry_run, applications)?;
        if line == dry_run {
            if preview.code == REJECTED && self.apply_remedies(&preview, applications)? {
                self.world.host.interrupt(None);
                preview = self.shell.run_beside(&dry_run, applications)?;
            }
            if preview.code != 0 {
                return Ok(preview.code);
            }
            let command = preview.json["plan"]["command"].as_str();
            line = command.ok_or("the plan has no command")?.to_owned();
        }
        self.bounds.raise_to_plan(&preview.json)?;
        applications.idle = None;
        let planning = self.world.host.interrupt(None);
        let code = self.change(phase, &with_option(&line, "--yes"), planning, applications)?;
        // The copy has ended before the status said to stop them, which takes a moment.
        if code == 0 && applications.use_tarn() {
            applications.run_rounds(1)?;
            applications.stop_on_tarn()?;
        }
        Ok(code)
    }

    /// Applies the remedies of a rejection that destroy nothing. Returns whether it names any.
    fn apply_remedies(
        &mut self,
        rejection: &Outcome,
        applications: &mut Applications<'_>,
    ) -> Result<bool> {
        let world = self.world;
        let message = text_of(&rejection.json["error"]["message"]);
        let is_full = message.contains("Raise retention.bytes");
        if is_full {
            world.note("The operator raises retention.bytes on Kafka");
            world.retry(KAFKA, "change a config", |cluster| {
                cluster.configure_topic(Topic::Metrics.name(), "retention.bytes", "1000000")
            })?;
            // Every broker replays the change.
            world.host.sleep(Duration::from_secs(2));
        }
        let has_newer_values = message.contains("write that value to the topic on Tarn");
        if has_newer_values {
            world.note("The operator has the table written to both clusters");
            applications.rewrite_table()?;
        }
        let has_remedy = is_full || has_newer_values;
        if has_remedy {
            self.progress.excuse();
        }
        Ok(has_remedy)
    }

    /// Prepares the next Ctrl-C of a phase, and returns whether there is one. Only a failback
    /// listens for it, once it has sent its `planning` requests. It ends other commands at once.
    fn press_ctrl_c(&mut self, phase: Phase, planning: usize) -> bool {
        let Some(index) = self.ctrl_c.iter().position(|(due, _)| *due == phase) else {
            return false;
        };
        let (_, ctrl_c) = self.ctrl_c.remove(index);
        let host = self.world.host;
        self.world.note(&format!("The operator presses {ctrl_c:?}"));
        match phase {
            Phase::Failback | Phase::Resume => host.press(ctrl_c.after(planning)),
            _ => {
                _ = host.interrupt(Some((
                    Interruption::Kill,
                    ctrl_c.requests + ctrl_c.new_apis,
                )))
            }
        }
        true
    }

    /// Runs a command that changes something, with the second failure, the Ctrl-C and the week of
    /// its phase.
    fn change(
        &mut self,
        phase: Phase,
        line: &str,
        planning: usize,
        applications: &mut Applications<'_>,
    ) -> Result<i32> {
        let world = self.world;
        let second = self.second_failure.take_if(|second| second.phase == phase);
        world.host.interrupt(None);
        if let Some(second) = second {
            if second.failure == Failure::Link {
                world.break_link();
                world.host.restore_links(LINK_OUTAGE);
            } else {
                world
                    .host
                    .interrupt(Some((Interruption::Kill, second.request)));
            }
        }
        let is_pressed = second.is_none() && self.press_ctrl_c(phase, planning);
        applications.hasten_next_round();
        let outcome = match phase {
            Phase::Failback => self.shell.run_watched(line, applications, watch_copy)?,
            _ => self.shell.run_beside(line, applications)?,
        };
        let requests = world.host.interrupt(None);
        if second.is_some() || (is_pressed && outcome.code != 0) {
            self.progress.excuse();
        } else if outcome.code != 0 {
            self.apply_remedies(&outcome, applications)?;
        }
        world.note(&format!(
            "  it has sent {requests} requests, and its dry run {planning}"
        ));
        self.bounds.raise_to_plan(&outcome.json)?;
        if let Some(second) = second {
            match second.failure {
                Failure::KafkaNode => world.crash_node(KAFKA, second.request)?,
                Failure::TarnNode => world.crash_node(TARN, second.request)?,
                Failure::Command | Failure::Link => {}
            }
            self.recovered_at = world.host.now() + RECOVERY_TIME;
        }
        if outcome.code == 0 && self.week_after.take_if(|after| *after == phase).is_some() {
            world.note("A week passes");
            world.host.skip(WEEK);
        }
        Ok(outcome.code)
    }
}

//! The operator of mistakes, who knows what was intended and when, and knows no fault of Tarn.
//!
//! The operator corrects a wrong config, and then runs the undo or the accept that the status
//! advises, each after its dry run. The operator writes a command only where the manual says that
//! the status has none: for deletions that the timestamps can explain. The operator stops the
//! applications if an error says so, and accepts repeats only where that does not suffice, or where
//! the producers of a log must keep running.

mod plan;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub use plan::{Change, Event, Feature, Plan, Sequel};

use super::bounds::Bounds;
use super::ledger::{Ledger, Message};
use super::oracle::judge_definition;
use super::shell::{
    DRY_RUN, NOT_REACHED, Outcome, REJECTED, SIZE_LIMIT, Status, Stop, Work, advised_line,
    has_word, raise_as_printed, rows_of, text_of, with_option,
};
use super::topics::Topic;
use crate::archive::time_argument;
use crate::operator::Progress;
use crate::requests::Result;

/// More than any topic of an incident needs.
pub const RAISED_SIZE_LIMIT: &str = "67108864";
/// A command can need several remedies, one after another.
const ATTEMPTS_MAX: usize = 6;
const ACCEPT_REPEATS: &str = "--accept-repeats";

/// What the events of one stage have done to a topic.
pub struct Damage {
    /// The first of them.
    pub first: Event,
    /// The last one so far.
    pub last: Event,
    /// A time just before the first one.
    pub began_ms: i64,
}

impl Damage {
    /// Whether the topic was deleted or recreated.
    pub fn is_lost(&self) -> bool {
        self.last.change.deletes_topic()
    }
}

impl Ledger {
    /// Notes what an event has removed. Kafka had the records `before` it, and has those `left`.
    pub fn suffered(&mut self, event: Event, before: &[Message], left: &[Message]) {
        match event.is_intended {
            true => self.deleted_on_purpose(event.topic, before, left),
            false => self.deleted_by_mistake(event.topic, left),
        }
        if event.is_intended && event.change == Change::DeleteTopic {
            self.definitions.remove(&event.topic);
        }
    }
}

/// What the operator can do to the applications and to Kafka.
pub trait Scene: Work {
    /// The topics whose timestamps can make a deletion look like their retention.
    const UNREVEALING: &'static [Topic];
    /// What the operator's own undo needs for its login on Kafka.
    const LOGIN: &'static str;
    /// That of the applications.
    fn ledger(&mut self) -> &mut Ledger;
    /// Creates a topic on Kafka as its owner does.
    fn create_topic(&mut self, topic: Topic) -> Result;
    /// The groups of a topic that have a member during a command.
    fn running_groups(&self, topic: Topic) -> Vec<&'static str>;
    /// Lets the applications act just before a damage is answered.
    fn prepare(&mut self, damage: &Damage) -> Result;
    /// Runs a command for a topic, beside the applications that nobody has stopped.
    fn run(&mut self, topic: Topic, line: &str, stop: Option<Stop>) -> Result<Outcome>;
    /// Stops the producers and the consumers, until the damage is answered.
    fn stop_applications(&mut self) -> Result;
    /// Lets the consumers of a topic read to its end.
    fn read_to_the_end(&mut self, topic: Topic) -> Result;
    /// Lets the applications of an answered topic continue.
    fn resume(&mut self, damage: &Damage) -> Result;
    /// Waits until Kafka has applied its retention.
    fn await_retention_check(&self);

    /// Sets a config on Kafka that the topic is meant to keep.
    fn choose_config(&mut self, topic: Topic, config: &str, value: &str) -> Result {
        self.ledger().chose(topic, config, value);
        self.clusters().configure(topic.name(), config, value)
    }

    /// Fails unless a topic on Kafka is as its owner has chosen.
    fn judge_definition(&mut self, topic: Topic) -> Result {
        let found = self.clusters().definition(topic)?;
        judge_definition(topic, self.ledger().definitions.get(&topic), found.as_ref())
    }
}

/// The command with this `subcommand` that the verdict has for a topic. A build that lists no
/// deletions has only its action.
fn advice_of(verdict: &Value, subcommand: &str, topic: Topic) -> Option<String> {
    let rows = rows_of(&verdict["deletions"]);
    let listed = rows.map(|row| text_of(&row[subcommand]).to_owned());
    let mut lines = listed.chain([advised_line(verdict)]);
    lines.find(|line| has_word(line, subcommand) && has_word(line, topic.name()))
}

fn line_of(scene: &impl Scene, subcommand: &str, topic: Topic) -> String {
    let mirror = scene.clusters().mirror();
    format!("tarn mirror {subcommand} {mirror} {}", topic.name())
}

/// The limits that an undo leaves unset, according to its warnings.
fn withheld_limits(report: &Value) -> impl Iterator<Item = &'static str> {
    let warnings = report["warnings"].to_string();
    let is_named = move |config: &&str| warnings.contains(&format!("recreated without {config}="));
    [SIZE_LIMIT, "retention.ms"].into_iter().filter(is_named)
}

/// The operator of one plan. Each method fails if the status or a command misleads.
pub struct Operator<'a, S> {
    /// The sum of what the plans have announced.
    pub bounds: Bounds,
    plan: &'a Plan<S>,
    status: Status,
    interruption: Option<(Stop, Sequel)>,
    /// The configs that mistakes have changed, until the operator has corrected them.
    wrong_configs: BTreeMap<Topic, &'static str>,
    /// The limits that the present undo has left unset, according to its warnings.
    withheld: BTreeSet<&'static str>,
    /// Whether the operator has raised the size limit for that undo.
    has_raised_limit: bool,
    /// Whether the consumers have read to the end for that undo.
    has_drained: bool,
    /// The topics whose readers may get records twice or out of order, as the operator has chosen.
    tolerant: BTreeSet<Topic>,
}

impl<'a, S> Operator<'a, S> {
    /// One who has not read the status yet.
    pub fn new(plan: &'a Plan<S>) -> Self {
        Self {
            bounds: Bounds::default(),
            plan,
            status: Status::default(),
            interruption: plan.interruption,
            wrong_configs: BTreeMap::new(),
            withheld: BTreeSet::new(),
            has_raised_limit: false,
            has_drained: false,
            tolerant: BTreeSet::new(),
        }
    }

    /// Answers the damages of a stage in their order.
    pub fn answer(&mut self, scene: &mut impl Scene, damages: &[Damage]) -> Result {
        for Damage { first, .. } in damages {
            if let Some(config) = first.change.config().filter(|_| !first.is_intended) {
                self.wrong_configs.insert(first.topic, config);
                let exists = scene.clusters().definition(first.topic)?.is_some();
                if exists && !self.plan.has(Feature::LateCorrection) {
                    self.correct_config(scene, first.topic)?;
                }
            }
        }
        for damage in damages {
            let line = self.await_command(scene, damage)?;
            scene.prepare(damage)?;
            match damage.first.is_intended {
                true => _ = self.follow(scene, damage, &line, None)?,
                false => self.undo(scene, damage, &line)?,
            }
            scene.resume(damage)?;
        }
        Ok(())
    }

    /// Fails if a reader has got a record twice or after a newer one, whatever a plan has said,
    /// unless the operator has chosen that. The numbers of a topic ascend in the order of writing.
    pub fn judge_order(&self, ledger: &Ledger) -> Result {
        for ((reader, topic), reads) in &ledger.reads {
            let numbers = Vec::from_iter(reads.iter().map(|(_, number)| *number));
            if !self.tolerant.contains(topic) && !numbers.is_sorted_by(|one, next| one < next) {
                return Err(format!(
                    "{reader} reads {topic:?} out of order: {numbers:?}"
                ));
            }
        }
        Ok(())
    }

    /// Waits until the mirror is healthy.
    pub fn await_health(&mut self, scene: &mut impl Scene) -> Result {
        let find = |verdict: &Value| (verdict["diagnosis"] == "healthy").then_some(());
        self.status.until(scene, "a healthy mirror", find)
    }

    /// Waits until the status shows the damage, if it can. Returns the command that answers it.
    pub fn await_command<C: Scene>(&mut self, scene: &mut C, damage: &Damage) -> Result<String> {
        let Event { topic, change, .. } = damage.first;
        let is_intended = damage.first.is_intended;
        let subcommand = if is_intended { "accept" } else { "undo" };
        let is_advised = change.deletes_topic() || !C::UNREVEALING.contains(&topic);
        scene.pause()?;
        if is_advised || damage.is_lost() {
            let goal = format!("an {subcommand} of {}", topic.name());
            let find = |verdict: &Value| advice_of(verdict, subcommand, topic);
            let line = self.status.until(scene, &goal, find)?;
            if is_advised {
                return Ok(line);
            }
        } else {
            self.status.read(scene.clusters())?;
        }
        let line = line_of(scene, subcommand, topic);
        if is_intended {
            return Ok(line);
        }
        let began = time_argument(damage.began_ms);
        Ok(format!("{line} --since {began}{}", C::LOGIN))
    }

    fn undo(&mut self, scene: &mut impl Scene, damage: &Damage, line: &str) -> Result {
        let topic = damage.first.topic;
        let mut line = match &self.plan.extra_option {
            Some(option) => with_option(line, option),
            None => line.to_owned(),
        };
        if self.plan.has(Feature::WritesDuringUndo) && !topic.is_table() {
            line = with_option(&line, ACCEPT_REPEATS);
        }
        self.has_drained = false;
        let interruption = self.interruption.take();
        if !self.follow(scene, damage, &line, interruption)? {
            if !self.tolerant.contains(&topic) && !topic.is_table() {
                // Otherwise the groups would read the records that have returned so far.
                scene.stop_applications()?;
            }
            scene.pause()?;
            self.status.read(scene.clusters())?;
            if matches!(interruption, Some((_, Sequel::Abandon))) {
                self.abandon(scene, damage)?;
            }
            self.follow(scene, damage, &line, None)?;
        }
        if self.plan.has(Feature::LateCorrection) && self.wrong_configs.contains_key(&topic) {
            // No rejection has named the config, so Kafka applies it once more.
            scene.await_retention_check();
            self.correct_config(scene, topic)?;
        }
        self.wrong_configs.remove(&topic);
        Ok(())
    }

    fn abandon<C: Scene>(&mut self, scene: &mut C, damage: &Damage) -> Result {
        let topic = damage.first.topic;
        let line = format!("{} --abandon{}", line_of(scene, "undo", topic), C::LOGIN);
        self.follow(scene, damage, &line, None)?;
        self.has_drained = false;
        scene.pause()?;
        self.status.read(scene.clusters())?;
        // A lost topic may not have been created or configured yet.
        match damage.is_lost() {
            true => Ok(()),
            false => scene.judge_definition(topic),
        }
    }

    /// Runs a command, and applies the remedies of its errors. Returns false if it is interrupted.
    fn follow(
        &mut self,
        scene: &mut impl Scene,
        damage: &Damage,
        line: &str,
        interruption: Option<(Stop, Sequel)>,
    ) -> Result<bool> {
        let mut line = line.to_owned();
        let mut failure = String::new();
        let mut progress = Progress::default();
        for _ in 0..ATTEMPTS_MAX {
            let outcome = self.attempt(scene, damage.first.topic, &line, interruption)?;
            if outcome.code == 0 {
                return self.set_limits(scene, damage).map(|()| true);
            }
            if outcome.is_interrupted {
                return Ok(false);
            }
            failure = format!("`{line}` exits with {}: {}", outcome.code, outcome.error());
            if !self.apply_remedy(scene, damage, &outcome, &mut line)? {
                break;
            }
            progress.follow(&failure)?;
        }
        Err(failure)
    }

    /// Runs the dry run, and then the command of its plan. Returns the outcome of the last one.
    fn attempt(
        &mut self,
        scene: &mut impl Scene,
        topic: Topic,
        line: &str,
        interruption: Option<(Stop, Sequel)>,
    ) -> Result<Outcome> {
        let preview = scene.run(topic, &with_option(line, DRY_RUN), None)?;
        if preview.code != 0 {
            return Ok(preview);
        }
        let command = match preview.report["plan"]["command"].as_str() {
            Some(command) => with_option(command, "--yes"),
            None => with_option(&line.replace(&format!(" {DRY_RUN}"), ""), "--yes"),
        };
        let stop = interruption.map(|(stop, _)| stop.after(preview.requests));
        let mut outcome = scene.run(topic, &command, stop)?;
        let is_interrupted = outcome.is_interrupted && outcome.code != 0;
        if is_interrupted && matches!(interruption, Some((_, Sequel::Repeat))) {
            outcome = scene.run(topic, &command, None)?;
        }
        let mut bounds = Bounds::default();
        for report in [&preview.report, &outcome.report] {
            bounds.raise_to_plan(report, &scene.running_groups(topic))?;
            self.withheld.extend(withheld_limits(report));
        }
        let warnings = outcome.report["warnings"].to_string();
        let is_advised = |config| warnings.contains(&format!("--set {config}="));
        if outcome.code == 0 && !withheld_limits(&outcome.report).all(is_advised) {
            return Err(format!("no command sets a limit that is unset: {warnings}"));
        }
        if is_interrupted || outcome.code != REJECTED {
            self.bounds.include(bounds);
            self.tolerant
                .extend(has_word(&command, ACCEPT_REPEATS).then_some(topic));
        }
        // The plan of an abandonment says that groups can read these records twice.
        if let Some(records @ 1..) = outcome.report["topics"][0]["appendedRecords"].as_u64() {
            self.tolerant.insert(topic);
            let readers = scene.ledger().reads.keys().filter(|(_, it)| *it == topic);
            for (reader, _) in readers {
                self.bounds.allow_repeats(reader, topic, records);
            }
        }
        Ok(outcome)
    }

    /// Takes the first way of a rejection that is due to groups. Returns false if that has not
    /// helped, although the error has given no reason why it would not.
    fn protect_groups(
        &mut self,
        scene: &mut impl Scene,
        topic: Topic,
        error: &str,
        line: &mut String,
    ) -> Result<bool> {
        let is_unavoidable = error.contains("even if it is stopped") || error.contains("--abandon");
        if is_unavoidable {
            *line = with_option(line, ACCEPT_REPEATS);
            return Ok(true);
        }
        scene.stop_applications()?;
        scene.read_to_the_end(topic)?;
        Ok(!std::mem::replace(&mut self.has_drained, true))
    }

    /// Does what an error says, and returns whether the damage gives reason for that error.
    fn apply_remedy(
        &mut self,
        scene: &mut impl Scene,
        damage: &Damage,
        outcome: &Outcome,
        line: &mut String,
    ) -> Result<bool> {
        let Event { topic, change, .. } = damage.first;
        let error = outcome.error();
        let wrong_config = self.wrong_configs.get(&topic);
        let persists = self.plan.has(Feature::Persistence);
        let asks_to_wait = error.to_lowercase().contains("run the command again");
        let is_unavailable = outcome.report["error"]["kind"] == "unavailable";
        match outcome.code {
            _ if persists && error.contains("add --force and --dry-run") => {
                *line = with_option(line, "--force");
            }
            REJECTED if error.contains(ACCEPT_REPEATS) => {
                return self.protect_groups(scene, topic, error, line);
            }
            REJECTED | NOT_REACHED if error.contains("Stop its producer") => {
                scene.stop_applications()?;
            }
            // The operator knows that the topic is a table which had lost its policy.
            REJECTED
                if change == Change::LoseCleanupPolicy
                    && error.contains("was a log when it was deleted") =>
            {
                *line = with_option(line, "--accept-removal");
            }
            REJECTED if wrong_config.is_some_and(|config| error.contains(config)) => {
                self.correct_config(scene, topic)?;
            }
            REJECTED if error.contains(SIZE_LIMIT) => {
                return self.raise_size_limit(scene, topic, error);
            }
            REJECTED if persists && (asks_to_wait || is_unavailable) => scene.pause()?,
            NOT_REACHED if persists && asks_to_wait => {}
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Gives the topic its right config again, and first creates it if it is deleted.
    fn correct_config(&mut self, scene: &mut impl Scene, topic: Topic) -> Result {
        if scene.clusters().definition(topic)?.is_none() {
            scene.create_topic(topic)?;
        }
        let config = self.wrong_configs.remove(&topic);
        config.map_or(Ok(()), |config| restore_config(scene, topic, config))
    }

    /// Returns false unless the topic has records that returned ones can displace. So a topic that
    /// was full when all of it was deleted must return under its own limit. One raise must suffice.
    fn raise_size_limit(
        &mut self,
        scene: &mut impl Scene,
        topic: Topic,
        error: &str,
    ) -> Result<bool> {
        let can_displace = topic == Topic::Metrics && !scene.clusters().messages(topic)?.is_empty();
        if !can_displace || std::mem::replace(&mut self.has_raised_limit, true) {
            return Ok(false);
        }
        let raised = raise_as_printed(scene.clusters(), topic, error)?;
        scene.ledger().chose(topic, SIZE_LIMIT, raised);
        Ok(true)
    }

    /// Sets the limits that an undo has left unset. A size limit that was unset or raised gets room
    /// for later writes, which would displace the newer records before the returned ones.
    fn set_limits(&mut self, scene: &mut impl Scene, damage: &Damage) -> Result {
        let topic = damage.first.topic;
        let is_recreated_by_others = damage.last.change == Change::RecreateWithDefaults
            || (damage.last.change == Change::DeleteTopic && self.plan.has(Feature::NewerWrites));
        let is_abandoned = matches!(self.plan.interruption, Some((_, Sequel::Abandon)));
        if std::mem::take(&mut self.has_raised_limit) {
            scene.choose_config(topic, SIZE_LIMIT, RAISED_SIZE_LIMIT)?;
        }
        for config in std::mem::take(&mut self.withheld) {
            if !is_recreated_by_others && !is_abandoned {
                return Err(format!("the undo has left {config} unset without a reason"));
            }
            match config {
                SIZE_LIMIT => scene.choose_config(topic, config, RAISED_SIZE_LIMIT)?,
                _ => restore_config(scene, topic, config)?,
            }
        }
        Ok(())
    }
}

fn restore_config(scene: &mut impl Scene, topic: Topic, config: &str) -> Result {
    let value = scene.ledger().definitions[&topic][config].clone();
    scene.choose_config(topic, config, &value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_use::ledger::Side;
    use crate::returns::mistakes::Plan;

    #[test]
    fn a_repeat_and_an_older_record_are_harms_unless_they_were_chosen() {
        let plan = Plan::script([]);
        for (numbers, is_chosen, passes) in [
            ([1, 2, 5], false, true),
            ([1, 2, 2], false, false),
            ([1, 5, 2], false, false),
            ([5, 1, 1], true, true),
        ] {
            let mut ledger = Ledger::default();
            ledger.read("sink", Side::Kafka, Topic::Orders, &numbers);
            let mut operator = Operator::new(&plan);
            operator.tolerant.extend(is_chosen.then_some(Topic::Orders));
            assert_eq!(operator.judge_order(&ledger).is_ok(), passes, "{numbers:?}");
        }
    }
}

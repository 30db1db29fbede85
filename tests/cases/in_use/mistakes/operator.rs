//! An operator who knows which deletions were intended, and knows no fault of Tarn.
//!
//! The operator never adds `--force` or `--accept-removal`.

use std::time::Duration;

use tarn_model::in_use::{Bounds, Topic};
use tarn_tests::wait;

use super::damage::Damage;
use super::plan::{Feature, Intent};
use super::scene::Scene;
use crate::archive::time_text;
use crate::in_use::advice::{Advice, Status, text, texts};
use crate::in_use::fixture::SOURCE_ADMIN_FILE;
use crate::in_use::shell::{DRY_RUN, Outcome, REJECTED, with_flag};
use crate::in_use::transcript::note;

const STATUS_LIMIT: Duration = Duration::from_secs(60);
const SIZE_LIMIT: &str = "retention.bytes";
/// More than any topic of an incident needs.
const RAISED_SIZE_LIMIT: &str = "67108864";

#[derive(Default)]
pub(super) struct Operator {
    /// What the undos have announced.
    pub(super) bounds: Bounds,
    status: Status,
    has_pressed_ctrl_c: bool,
}

/// The undo of a mistake that the status cannot see. Wrong values look like any others. So does the
/// deletion of records without timestamps, since nothing shows that they have not expired.
fn own_command(damage: &Damage) -> Option<String> {
    let began = time_text(damage.began_ms);
    let times = match damage.wrong_until_ms {
        Some(until_ms) => format!("--to {began} --keep-after {}", time_text(until_ms)),
        None if damage.topic == Topic::Traces && !damage.is_lost => format!("--since {began}"),
        None => return None,
    };
    let name = damage.topic.name();
    Some(format!(
        "tarn mirror undo prod {name} {times} --to-command-config {SOURCE_ADMIN_FILE}"
    ))
}

fn advised_command(advice: &Advice, name: &str, subcommand: &str) -> Option<String> {
    let Some(deletions) = advice.verdict["deletions"].as_array() else {
        // An earlier release advises one undo for all topics.
        let topics = texts(&advice.verdict["action"]["topics"]);
        let is_named = topics.iter().any(|topic| topic == name);
        return (is_named && advice.kind == subcommand).then(|| advice.line.clone());
    };
    let deletion = deletions.iter().find(|it| it["topic"] == name)?;
    Some(text(&deletion[subcommand]).replace("FILE", SOURCE_ADMIN_FILE))
}

impl Operator {
    /// Waits until Tarn has seen the damage, and returns the command that answers it.
    pub(super) fn await_command(&mut self, scene: &Scene, damage: &Damage) -> String {
        match damage.is_lost {
            true => scene.await_loss_notice(damage.topic),
            false => scene.await_copy(damage.topic),
        }
        if let Some(line) = own_command(damage) {
            return line;
        }
        let name = damage.topic.name();
        let subcommand = match damage.intent {
            Intent::Mistake => "undo",
            Intent::Intended => "accept",
        };
        let what = format!("the status advises tarn mirror {subcommand} for {name}");
        wait::until(STATUS_LIMIT, &what, || {
            let advice = self.status.read(&scene.fixture.shell)?;
            advised_command(&advice, name, subcommand).ok_or(advice.details)
        })
    }

    pub(super) fn await_health(&mut self, scene: &Scene) {
        wait::until(STATUS_LIMIT, "the mirror is healthy", || {
            let advice = self.status.read(&scene.fixture.shell)?;
            match advice.diagnosis == "healthy" {
                true => Ok(()),
                false => Err(advice.details),
            }
        });
    }

    pub(super) fn answer(&mut self, scene: &mut Scene, mut damage: Damage) {
        let line = self.await_command(scene, &damage);
        if !scene.plan.corrects_late() {
            correct_config(scene, &mut damage);
        }
        scene.work_after_event(damage.topic, damage.is_lost);
        match damage.intent {
            Intent::Mistake => self.undo(scene, &mut damage, &line),
            Intent::Intended => accept(scene, damage.topic, &line),
        }
    }

    fn undo(&mut self, scene: &mut Scene, damage: &mut Damage, line: &str) {
        while let Err(outcome) = self.attempt(scene, damage.topic, line) {
            let error = outcome.error();
            let is_remedied = outcome.code == REJECTED && apply_remedy(scene, damage, error);
            assert!(is_remedied, "{line} ends with {}: {error}", outcome.code);
        }
        if let Some(config) = damage.wrong_config {
            note!("! No rejection has named {config}, so Kafka applies it once more");
            scene.fixture.await_retention_check();
            correct_config(scene, damage);
        }
    }

    /// Runs the dry run, and then the command of its plan. Returns any outcome that has failed.
    fn attempt(&mut self, scene: &mut Scene, topic: Topic, line: &str) -> Result<(), Outcome> {
        let preview = scene.fixture.shell.run(&with_flag(line, DRY_RUN));
        if preview.code != 0 {
            return Err(preview);
        }
        let planned = match preview.report["plan"]["command"].as_str() {
            Some(command) => command.to_owned(),
            None => line.replace(&format!(" {DRY_RUN}"), ""),
        };
        let planned = with_flag(&planned, "--yes");
        let is_first = !std::mem::replace(&mut self.has_pressed_ctrl_c, true);
        let ctrl_c = scene.plan.ctrl_c.filter(|_| is_first);
        let ctrl_c = ctrl_c.map(|ctrl_c| ctrl_c.after(preview.requests));
        let mut outcome = scene.run_undo(&planned, topic, ctrl_c);
        if outcome.is_interrupted {
            outcome = scene.run_undo(&planned, topic, None);
        }
        if outcome.code != 0 {
            return Err(outcome);
        }
        let warnings = outcome.report["warnings"].to_string();
        if warnings.contains(&format!("recreated without {SIZE_LIMIT}=")) {
            let name = topic.name();
            assert!(scene.plan.has(Feature::NewerWrites), "{warnings}");
            note!("! The operator sets {SIZE_LIMIT}={RAISED_SIZE_LIMIT} for {name}");
            scene.choose_config(topic, SIZE_LIMIT, RAISED_SIZE_LIMIT);
        }
        let mut bounds = Bounds::default();
        for report in [&preview.report, &outcome.report] {
            bounds.raise_to_plan(report).unwrap();
            // Otherwise a rollback that spares every key would pass.
            if !scene.plan.is_rollback_decidable() {
                bounds.raise_to_spared_keys(report).unwrap();
            }
        }
        note!("! The undo has announced {bounds:?}");
        self.bounds.include(bounds);
        Ok(())
    }
}

fn accept(scene: &mut Scene, topic: Topic, line: &str) {
    scene.fixture.shell.run_ok(&with_flag(line, "--yes"));
    if !scene.definitions.contains_key(&topic) && scene.plan.has(Feature::NewerWrites) {
        note!("! A later topic gets the name {}", topic.name());
        scene.create_topic(topic);
    }
}

/// Gives the topic its right config again, or creates the topic with it.
fn correct_config(scene: &mut Scene, damage: &mut Damage) {
    let Some(config) = damage.wrong_config.take() else {
        return;
    };
    let topic = damage.topic;
    let value = scene.definitions[&topic][config].clone();
    note!(
        "! The operator restores {config}={value} for {}",
        topic.name()
    );
    match scene.fixture.kafka.has_topic(topic.name()) {
        true => scene.choose_config(topic, config, &value),
        false => scene.create_topic(topic),
    }
}

/// Changes the config that a rejection names, and returns whether there was reason to do so. Each
/// remedy applies only once.
fn apply_remedy(scene: &mut Scene, damage: &mut Damage, rejection: &str) -> bool {
    if damage
        .wrong_config
        .is_some_and(|config| rejection.contains(config))
    {
        correct_config(scene, damage);
        return true;
    }
    let topic = damage.topic;
    let name = topic.name();
    let kafka = &scene.fixture.kafka;
    let can_displace = topic == Topic::Metrics
        && scene.definitions[&topic][SIZE_LIMIT] != RAISED_SIZE_LIMIT
        && kafka.has_topic(name)
        && !kafka.log(name).records.is_empty();
    if can_displace && rejection.contains(SIZE_LIMIT) {
        note!("! The operator sets {SIZE_LIMIT}={RAISED_SIZE_LIMIT} for {name}");
        scene.choose_config(topic, SIZE_LIMIT, RAISED_SIZE_LIMIT);
        return true;
    }
    false
}

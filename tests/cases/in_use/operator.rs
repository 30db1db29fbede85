//! An operator who runs what the status advises, and knows no fault of Tarn.
//!
//! The operator knows where the applications are, that Kafka is up, and that nobody has deleted
//! anything. Where there is a choice, the operator keeps what Kafka has. The applications run until
//! the runbook or the status says to stop them.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use regex::Regex;
use tarn_model::in_use::{Bounds, Side, Topic};
use tarn_model::operator::{
    CHECK_WAIT, CtrlC, Progress, offers_release, says_mirror_anew, says_start_on_kafka,
    says_stop_on_kafka, says_stop_on_tarn, shows_writes_on_kafka,
};
use tarn_tests::wait;

use super::advice::{Advice, Status, text};
use super::plan::{Plan, Step};
use super::scene::Scene;
use super::shell::{DRY_RUN, Outcome, REJECTED, Shell, with_flag};
use super::transcript::note;

const ADVICE_LIMIT: Duration = Duration::from_secs(120);
/// The longest way back has about ten steps.
const STEPS_MAX: usize = 20;
/// The subcommands that ask for confirmation.
const ASKING: [&str; 3] = ["unfence", "add", "failback"];

/// The operator of one outage.
pub(super) struct Operator {
    /// What the plans of the commands that ran have announced.
    pub(super) bounds: Bounds,
    steps: usize,
    /// The advised lines that were rejected without a remedy.
    rejected: BTreeSet<String>,
    pub(super) progress: Progress,
    ctrl_c: Vec<(Step, CtrlC)>,
    status: Status,
}

impl Operator {
    pub(super) fn new(plan: &Plan) -> Operator {
        Operator {
            bounds: Bounds::default(),
            steps: 0,
            rejected: BTreeSet::new(),
            progress: Progress::default(),
            ctrl_c: plan.ctrl_c.clone(),
            status: Status::default(),
        }
    }

    /// Waits until the status advises this subcommand, or none if `kind` is empty.
    fn await_kind(&mut self, shell: &Shell, kind: &str, what: &str) -> Advice {
        wait::until(ADVICE_LIMIT, what, || {
            let advice = self.status.read(shell)?;
            match advice.kind == kind {
                true => Ok(advice),
                false => Err(advice.details),
            }
        })
    }

    pub(super) fn fail_over(&mut self, shell: &Shell) {
        let advice = self.await_kind(shell, "failover", "the status advises a failover");
        shell.run_ok(&with_flag(&advice.line, "--yes"));
    }

    pub(super) fn await_advice_to_wait(&mut self, shell: &Shell) {
        self.await_kind(shell, "", "the status advises no step while Kafka is down");
    }

    /// The operator is elsewhere until the status shows that a producer writes to Kafka.
    pub(super) fn await_writes_on_kafka(&mut self, scene: &mut Scene) {
        wait::until(ADVICE_LIMIT, "the status shows writes on Kafka", || {
            let advice = self.read_status(scene)?;
            let is_shown = shows_writes_on_kafka(&advice.verdict);
            is_shown.then_some(()).ok_or(advice.details)
        });
    }

    fn read_status(&mut self, scene: &mut Scene) -> Result<Advice, String> {
        if !scene.work_if_due() {
            scene.run_others();
        }
        self.status.read(&scene.fixture.shell)
    }

    /// Waits for the next command of the way back, and stops or starts the applications as the
    /// status says. Returns `None` once the mirror is healthy.
    pub(super) fn next_advice(&mut self, scene: &mut Scene) -> Option<Advice> {
        wait::until(ADVICE_LIMIT, "the status advises the next step", || {
            let advice = self.read_status(scene)?;
            let verdict = &advice.verdict;
            if advice.diagnosis == "healthy" {
                return Ok(None);
            }
            if says_stop_on_kafka(verdict) && scene.stop_on_kafka() {
                self.progress.excuse();
            }
            // The status is read again after each of these steps.
            if says_start_on_kafka(verdict) && scene.uses(Side::Tarn) {
                scene.stop(Side::Tarn);
            } else if says_start_on_kafka(verdict) && !scene.has_returned {
                scene.return_applications();
            } else if says_mirror_anew(verdict, Topic::DeadLetters.name()) {
                self.choose(scene, "tarn topic delete dead-letters --yes");
                self.choose(scene, "tarn mirror add prod dead-letters --yes");
            } else if offers_release(verdict) {
                self.choose(scene, "tarn mirror failback prod logs --release --yes");
            } else if advice.diagnosis == "tablesDiffer" {
                // The advised dry run only counts keys.
            } else if advice.kind == "check" {
                self.choose(scene, &with_flag(&advice.line, CHECK_WAIT));
            } else if !matches!(advice.kind.as_str(), "" | "failover" | "undo") {
                return Ok(Some(advice));
            }
            Err(advice.details)
        })
    }

    fn count_advice(&mut self, line: &str) {
        if let Err(failure) = self.progress.follow(line) {
            panic!("{failure}");
        }
    }

    /// Runs a command that is no step of the way back, or that the advice only offers.
    fn choose(&mut self, scene: &mut Scene, line: &str) {
        self.count_advice(line);
        scene.run_beside(line);
    }

    pub(super) fn follow(&mut self, scene: &mut Scene, advice: &Advice) {
        let line = &advice.line;
        self.steps += 1;
        assert!(self.steps <= STEPS_MAX, "the advice does not end: {line}");
        let was_rejected = self.rejected.contains(line);
        assert!(!was_rejected, "a rejected command is advised again: {line}");
        self.count_advice(line);
        let Some(outcome) = self.run_advised(scene, advice) else {
            return self.progress.excuse();
        };
        if outcome.code != 0 && apply_remedies(scene, outcome.error()) {
            self.progress.excuse();
        } else if outcome.code == REJECTED {
            self.rejected.insert(line.clone());
        }
        // The copy has ended before the status said to stop them, which takes a moment.
        if outcome.code == 0 && advice.fails_back() && scene.uses(Side::Tarn) {
            sleep(scene.time_to_next_round());
            scene.work_if_due();
            scene.stop(Side::Tarn);
        }
    }

    /// Runs the advised command. If that is a dry run and passes, it runs the command of its plan.
    /// Returns `None` if Ctrl-C has interrupted the command.
    fn run_advised(&mut self, scene: &mut Scene, advice: &Advice) -> Option<Outcome> {
        let shell = scene.fixture.shell.clone();
        let mut line = advice.line.clone();
        let step = advice.step();
        let due = self.ctrl_c.iter().position(|(due, _)| *due == step);
        let mut planning = 0;
        // An interrupted failback may print no plan.
        if line.contains(DRY_RUN) || (due.is_some() && step != Step::Other) {
            let preview = match due {
                Some(_) => self.preview(scene, &line),
                None => scene.run_beside(&line),
            };
            if preview.code != 0 {
                return Some(preview);
            }
            planning = preview.requests;
            line = text(&preview.report["plan"]["command"]);
            assert!(!line.is_empty(), "the plan has no command");
        }
        if ASKING.contains(&advice.kind.as_str()) {
            line = with_flag(&line, "--yes");
        }
        let ctrl_c = due.map(|index| self.ctrl_c.remove(index).1.after(planning));
        scene.is_idle &= step == Step::Other;
        scene.hasten_next_round();
        let outcome = shell.run_while(&line, ctrl_c, || {
            if scene.work_if_due() && step == Step::Failback {
                self.watch_copy(scene);
            }
        });
        if outcome.code != REJECTED {
            self.bounds.raise_to_plan(&outcome.report).unwrap();
        }
        (!outcome.is_interrupted).then_some(outcome)
    }

    /// Looks at the status during a failback, and stops the applications once it says so.
    fn watch_copy(&mut self, scene: &mut Scene) {
        if scene.uses(Side::Tarn)
            && let Ok(advice) = self.status.read(&scene.fixture.shell)
            && says_stop_on_tarn(&advice.verdict)
        {
            scene.stop(Side::Tarn);
        }
    }

    /// Reads the plan of an advised failback that may end before it prints its own.
    pub(super) fn preview(&mut self, scene: &mut Scene, line: &str) -> Outcome {
        let outcome = scene.run_beside(&with_flag(line, DRY_RUN));
        if outcome.code == 0 {
            self.bounds.raise_to_plan(&outcome.report).unwrap();
        }
        outcome
    }
}

/// Applies the remedies of a rejection that destroy nothing. Returns whether it names any.
fn apply_remedies(scene: &Scene, rejection: &str) -> bool {
    let pattern = r"(?m)^([\w.-]+): .*Raise (\S+) from \d+ to (\d+) on Kafka";
    let raise = Regex::new(pattern).expect("a valid pattern");
    let mut has_remedy = false;
    for captures in raise.captures_iter(rejection) {
        let (_, [topic, config, value]) = captures.extract();
        note!("* The operator sets {config}={value} for {topic} on Kafka");
        scene.fixture.kafka.set_topic_config(topic, config, value);
        has_remedy = true;
    }
    if rejection.contains("first write that value to the topic on Tarn") {
        scene.applications.rewrite_profiles(&scene.fixture.tarn);
        has_remedy = true;
    }
    has_remedy
}

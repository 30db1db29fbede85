//! The shell of Tarn's administrator. It prints each command and its output, as the transcript.

use std::fs;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tarn_model::operator::CtrlC;
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::{Tarn, program};

use super::keyboard::Keyboard;
use super::transcript::note;
use crate::fixture::unique;

/// Longer than the timeouts of the commands.
const COMMAND_LIMIT: Duration = Duration::from_secs(180);
/// How often the end of a command is looked for.
const WAIT_PAUSE: Duration = Duration::from_millis(20);
const PID_FILE: &str = "command.pid";
pub(super) const DRY_RUN: &str = "--dry-run";
/// The exit code of a command whose precondition does not hold.
pub(super) const REJECTED: i32 = 1;

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) code: i32,
    /// It is null if the command has printed no JSON.
    pub(super) report: Value,
    pub(super) stderr: String,
    /// The number of its requests to Tarn, unless it was only polled.
    pub(super) requests: usize,
    /// It has got Ctrl-C, and has not succeeded.
    pub(super) is_interrupted: bool,
}

impl Outcome {
    pub(super) fn error(&self) -> &str {
        let message = self.report["error"]["message"].as_str();
        message.unwrap_or(&self.stderr)
    }

    fn print(&self) {
        note!("{}{}", self.stderr, self.report);
        let error = self.report["error"]["message"].as_str().unwrap_or_default();
        note!("exit code {} {error}", self.code);
    }
}

/// Adds a flag to a command line that lacks it.
pub(super) fn with_flag(line: &str, flag: &str) -> String {
    match line.split(' ').any(|word| word == flag) {
        true => line.to_owned(),
        false => format!("{line} {flag}"),
    }
}

fn outcome_of(command: Command) -> Outcome {
    let output = process::run(command, COMMAND_LIMIT);
    let output = output.unwrap_or_else(|error| panic!("{error:#}"));
    Outcome {
        code: output.code,
        report: serde_json::from_str(&output.stdout).unwrap_or_default(),
        stderr: output.stderr,
        requests: 0,
        is_interrupted: false,
    }
}

#[derive(Clone)]
pub(super) struct Shell {
    directory: PathBuf,
    bootstrap: String,
    keyboard: Arc<Keyboard>,
}

impl Shell {
    /// A listener of Tarn at `port` must advertise `front`.
    pub(super) fn of(tarn: &Tarn, front: u16, port: u16) -> Shell {
        let keyboard = Keyboard::start(front, port, tarn.dir().join(PID_FILE));
        Shell {
            directory: tarn.dir().to_owned(),
            bootstrap: tarn.bootstrap(),
            keyboard: Arc::new(keyboard),
        }
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.join(file), text).expect(file);
    }

    /// Advised commands are quoted for a shell. That shell first runs the `prelude`.
    fn command(&self, line: &str, prelude: &str) -> Command {
        let (_program, arguments) = line.split_once(' ').expect(line);
        let mut command = Command::new("bash");
        command
            .args(["-c", &format!("{prelude}exec \"$TARN\" {arguments}")])
            .env("TARN", program().canonicalize().expect("the tarn program"))
            .env("TARN_BOOTSTRAP_SERVER", &self.bootstrap)
            .env_remove("TARN_COMMAND_CONFIG")
            .current_dir(&self.directory);
        command
    }

    /// Runs a command with `--json`, and leaves it out of the transcript.
    pub(super) fn poll(&self, line: &str) -> Outcome {
        outcome_of(self.command(&with_flag(line, "--json"), ""))
    }

    /// Runs a command with `--json`.
    pub(super) fn run(&self, line: &str) -> Outcome {
        self.run_while(line, None, || {})
    }

    /// As [`Shell::run`], and repeats `work` until the command has ended.
    pub(super) fn run_while(
        &self,
        line: &str,
        ctrl_c: Option<CtrlC>,
        mut work: impl FnMut(),
    ) -> Outcome {
        note!("$ {line}");
        let prelude = format!("echo $$ > {PID_FILE}; ");
        let mut command = self.command(&with_flag(line, "--json"), &prelude);
        command.env("TARN_BOOTSTRAP_SERVER", self.keyboard.bootstrap());
        self.keyboard.reset(ctrl_c);
        let outcome = thread::scope(|scope| {
            let command = scope.spawn(|| (outcome_of(command), self.keyboard.reset(None)));
            while !command.is_finished() {
                thread::sleep(WAIT_PAUSE);
                work();
            }
            command.join()
        });
        let (mut outcome, requests) = outcome.unwrap_or_else(|panic| resume_unwind(panic));
        outcome.requests = requests.count;
        outcome.is_interrupted = requests.is_interrupted && outcome.code != 0;
        if let Some(ctrl_c) = ctrl_c {
            let is_pressed = requests.is_interrupted;
            note!(
                "! {ctrl_c:?} is pressed: {is_pressed}, with {} requests",
                requests.count
            );
        }
        outcome.print();
        outcome
    }

    #[track_caller]
    pub(super) fn run_ok(&self, line: &str) {
        let outcome = self.run(line);
        assert_eq!(outcome.code, 0, "{line} failed: {}", outcome.error());
    }

    pub(super) fn spawn(&self, line: &str) -> Process {
        note!("$ {line} &");
        let log = self.directory.join(unique("command.log"));
        let process = Process::spawn("the command", self.command(line, ""), &log);
        process.unwrap_or_else(|error| panic!("{error:#}"))
    }
}

//! The shell of Tarn's administrator. It prints each command and its output, as the transcript.

use std::fs;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tarn_model::in_use::{Outcome, with_option};
use tarn_model::operator::{CtrlC, Milestone};
use tarn_tests::process::{self, Process};
use tarn_tests::tarn::{Tarn, program};

use super::keyboard::Keyboard;
use super::transcript::note;
use crate::fixture::unique;

/// Longer than the timeouts of the commands.
const COMMAND_LIMIT: Duration = Duration::from_secs(180);
/// How often the end of a command is looked for.
const WAIT_PAUSE: Duration = Duration::from_millis(20);
/// Each command is a process, so it is not repeated as often as other conditions are read.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(400);
const PID_FILE: &str = "command.pid";
/// The client properties of a super user of Kafka. Advice calls that file `FILE`.
pub(super) const SOURCE_ADMIN_FILE: &str = "source-admin.properties";

fn outcome_of(command: Command) -> Outcome {
    let output = process::run(command, COMMAND_LIMIT);
    let output = output.unwrap_or_else(|error| panic!("{error:#}"));
    Outcome::new(output.code, &output.stdout, output.stderr)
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
        let arguments = arguments.replace(" FILE", &format!(" {SOURCE_ADMIN_FILE}"));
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
        outcome_of(self.command(&with_option(line, "--json"), ""))
    }

    /// The Ctrl-C of the next command waits for this request.
    pub(super) fn count_from(&self, milestone: Option<Milestone>) {
        self.keyboard.count_from(milestone);
    }

    /// Runs a command with `--json`, and repeats `work` until it has ended.
    pub(super) fn run_while(
        &self,
        line: &str,
        ctrl_c: Option<CtrlC>,
        mut work: impl FnMut(),
    ) -> Outcome {
        note!("$ {line}");
        let prelude = format!("echo $$ > {PID_FILE}; ");
        let mut command = self.command(&with_option(line, "--json"), &prelude);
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
        note!("{}{}", outcome.stderr, outcome.report);
        let error = outcome.report["error"]["message"].as_str();
        note!("exit code {} {}", outcome.code, error.unwrap_or_default());
        outcome
    }

    #[track_caller]
    pub(super) fn run_ok(&self, line: &str) {
        let outcome = self.run_while(line, None, || {});
        assert_eq!(outcome.code, 0, "{line} failed: {}", outcome.error());
    }

    pub(super) fn spawn(&self, line: &str) -> Process {
        note!("$ {line} &");
        let log = self.directory.join(unique("command.log"));
        let process = Process::spawn("the command", self.command(line, ""), &log);
        process.unwrap_or_else(|error| panic!("{error:#}"))
    }
}

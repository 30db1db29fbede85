//! Reads what `tarn mirror status` advises.

use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use super::fixture::SOURCE_ADMIN_FILE;
use super::plan::Step;
use super::shell::Shell;
use super::transcript::note;

const STATUS: &str = "tarn mirror status prod";
/// Each command is a process, so it is not repeated as often as other conditions are read.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(400);

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) fn texts(list: &Value) -> Vec<String> {
    Vec::from_iter(list.as_array().into_iter().flatten().map(text))
}

pub(super) struct Advice {
    pub(super) diagnosis: String,
    /// The advised subcommand. It is empty if there is no action, and so is `line`.
    pub(super) kind: String,
    /// The command line without its placeholders.
    pub(super) line: String,
    /// For the message of a wait that fails.
    pub(super) details: String,
    pub(super) verdict: Value,
}

impl Advice {
    fn of(mirror: &Value) -> Advice {
        let verdict = &mirror["verdict"];
        let action = &verdict["action"];
        let line = text(&action["command"])
            .replace("FILE", SOURCE_ADMIN_FILE)
            .replace("TOPIC...", &texts(&action["topics"]).join(" "));
        Advice {
            diagnosis: text(&verdict["diagnosis"]),
            kind: text(&action["kind"]),
            line,
            details: format!("{verdict}, problems: {}", mirror["problems"]),
            verdict: verdict.clone(),
        }
    }

    pub(super) fn resumes(&self) -> bool {
        self.line.contains("--resume-mirroring")
    }

    pub(super) fn fails_back(&self) -> bool {
        self.kind == "failback" && !self.resumes()
    }

    pub(super) fn step(&self) -> Step {
        match self.kind.as_str() {
            "failback" if self.resumes() => Step::Resume,
            "failback" => Step::Failback,
            _ => Step::Other,
        }
    }
}

#[derive(Default)]
pub(super) struct Status {
    /// The diagnosis and the command that the transcript has shown last.
    shown: String,
}

impl Status {
    pub(super) fn read(&mut self, shell: &Shell) -> Result<Advice, String> {
        sleep(POLL_PAUSE);
        let outcome = shell.poll(STATUS);
        if outcome.code != 0 {
            return Err(format!("{outcome:?}"));
        }
        let advice = Advice::of(&outcome.report["mirrors"][0]);
        let summary = format!("{} {}", advice.diagnosis, advice.line);
        if summary != self.shown {
            note!("$ {STATUS}\n{}", advice.details);
            self.shown = summary;
        }
        Ok(advice)
    }
}

//! The output of `tarn mirror` and the administration commands, and their confirmation prompt.
//!
//! With `--json`, results are collected in one object, which is printed when the command ends.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tarn_admin::{ErrorKind, Events};
use tarn_mirror_model::words;

use crate::error::CliError;
use crate::options::{Common, Confirm};
use crate::render::{self, Layout};
use crate::terminal;

/// Maximum number of topic names in a summary.
const NAMES_MAX: usize = 40;
/// Maximum number of lines of an error in a summary.
const ERROR_LINES_MAX: usize = 20;

#[derive(Clone)]
pub(crate) struct Console {
    pub(crate) json: bool,
    pub(crate) layout: Layout,
    document: Arc<Mutex<Map<String, Value>>>,
}

impl Console {
    pub(crate) fn new(json: bool, layout: Layout) -> Console {
        Console {
            json,
            layout,
            document: Arc::default(),
        }
    }

    pub(crate) fn of(common: &Common) -> Console {
        Console::new(
            common.json,
            if common.full {
                Layout::Full
            } else {
                Layout::Summary
            },
        )
    }

    /// Adds the `fields` of an object to the JSON output.
    pub(crate) fn record(&self, fields: impl Serialize) {
        if self.json
            && let Value::Object(fields) = json!(fields)
        {
            self.document.lock().extend(fields);
        }
    }

    /// Reports a result: its `fields` with `--json`, and its `text` otherwise.
    pub(crate) fn report(&self, fields: impl Serialize, text: &str) {
        self.record(fields);
        if !self.json {
            print!("{text}");
        }
    }

    /// Reports the plan of a change as the result of `--dry-run`.
    pub(crate) fn dry_run(&self, fields: impl Serialize, plan: &str) {
        self.report(fields, &format!("{plan}Dry run: nothing was changed.\n"));
    }

    /// Whether to go ahead with an irreversible change. A dry run reports the plan and does not.
    pub(crate) fn approve(
        &self,
        confirm: &Confirm,
        fields: impl Serialize,
        plan: &str,
    ) -> Result<bool, CliError> {
        self.ask("This cannot be undone. Continue?", confirm, fields, plan)
    }

    /// As [`Console::approve`], with another question.
    pub(crate) fn ask(
        &self,
        question: &str,
        confirm: &Confirm,
        fields: impl Serialize,
        plan: &str,
    ) -> Result<bool, CliError> {
        if confirm.dry_run {
            self.dry_run(fields, plan);
            return Ok(false);
        }
        if confirm.yes {
            return Ok(true);
        }
        eprint!("{plan}");
        let reason = if io::stdin().is_terminal() && io::stderr().is_terminal() {
            eprint!("{question} [y/N] ");
            let mut reply = String::new();
            io::stdin()
                .read_line(&mut reply)
                .map_err(CliError::failed)?;
            if matches!(reply.trim().to_lowercase().as_str(), "y" | "yes") {
                return Ok(true);
            }
            "Not confirmed. Nothing was changed."
        } else {
            "Cannot ask for confirmation without a terminal. Nothing was changed. Add --yes."
        };
        self.record(json!({"plan": fields}));
        Err(CliError::new(ErrorKind::NotConfirmed, reason))
    }

    /// A sentence about topics, such as `Paused 2 topics of mirror m: a, b`.
    pub(crate) fn topics<'a>(
        &self,
        verb: &str,
        place: &str,
        topics: impl IntoIterator<Item = &'a String>,
    ) -> String {
        let mut names = Vec::from_iter(topics.into_iter().cloned());
        let count = names.len();
        if self.layout == Layout::Summary && count > NAMES_MAX {
            names.truncate(NAMES_MAX);
            names.push(format!("and {} more (--full shows all)", count - NAMES_MAX));
        }
        let separator = if names.is_empty() { "" } else { ": " };
        format!(
            "{verb} {} {place}{separator}{}\n",
            words::count(count, "topic"),
            names.join(", ")
        )
    }

    /// Prints phases to standard error as they complete, and adds them to the JSON output.
    pub(crate) fn events(&self) -> Events {
        let console = self.clone();
        terminal::events(move |phase| {
            eprint!(
                "{}\n{}",
                render::phase(&phase, console.layout),
                render::late_ranges(&phase)
            );
            let mut document = console.document.lock();
            if let Value::Array(phases) = document.entry("phases").or_insert(json!([])) {
                phases.push(json!(phase));
            }
        })
    }

    /// Prints the error and the JSON output, and returns the exit code.
    pub(crate) fn finish(&self, outcome: Result<(), CliError>) -> ExitCode {
        if let Some(error) = outcome.as_ref().err().filter(|it| **it != CliError::Partly) {
            let message = error.to_string();
            let mut lines = Vec::from_iter(message.lines());
            if self.layout == Layout::Summary && lines.len() > ERROR_LINES_MAX {
                lines.truncate(ERROR_LINES_MAX);
                lines.push("... and more (--full shows all)");
            }
            eprintln!("Error: {}", lines.join("\n"));
            self.record(json!({"error": {"kind": error.kind(), "message": message}}));
        }
        let document = std::mem::take(&mut *self.document.lock());
        if self.json && !document.is_empty() {
            println!("{:#}", Value::Object(document));
        }
        outcome.map_or_else(|error| error.exit_code().into(), |()| ExitCode::SUCCESS)
    }
}

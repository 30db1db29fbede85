//! The output of `tarn mirror` and the administration commands, and their confirmation prompt.
//!
//! With `--json`, results are collected in one object, which is printed when the command ends.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::effects::{ClusterName, Effect, cluster_id};
use tarn_admin::{ErrorKind, Events};
use tarn_client::Handle;
use tarn_mirror_model::remedy::quoted;
use tarn_mirror_model::words;

use crate::error::CliError;
use crate::options::{Common, Confirm};
use crate::render::{self, Layout};
use crate::terminal;

/// Maximum number of topic names in a summary.
const NAMES_MAX: usize = 40;
/// Maximum number of lines of an error in a summary.
const ERROR_LINES_MAX: usize = 20;

/// What a cluster is to a change.
#[derive(Clone, Copy)]
pub(crate) enum ClusterRole {
    /// That of `--bootstrap-server`.
    Connected,
    /// The source of the mirror.
    Source,
    /// That of `--to-bootstrap-server`.
    Target,
}

/// Names the cluster of a change that has no session. A failure is left to the change itself.
pub(crate) async fn name_cluster_of(broker: &Handle, bootstrap: &str) {
    let cluster = ClusterName {
        id: cluster_id(broker).await.ok().flatten(),
        address: bootstrap.to_owned(),
    };
    Console::new(false, Layout::Full).name_cluster(ClusterRole::Connected, &cluster);
}

/// Whether a person can see a question and answer it.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question at the terminal. The default answer is no.
pub(crate) fn is_confirmed(question: &str) -> Result<bool, CliError> {
    eprint!("{question} [y/N] ");
    let mut reply = String::new();
    io::stdin()
        .read_line(&mut reply)
        .map_err(CliError::failed)?;
    Ok(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"))
}

#[derive(Clone)]
pub(crate) struct Console {
    pub(crate) json: bool,
    pub(crate) layout: Layout,

    document: Arc<Mutex<Map<String, Value>>>,
    /// Those that are not reported yet.
    effects: Arc<Mutex<BTreeSet<Effect>>>,
    /// The arguments of `tarn`, if they are known.
    arguments: Vec<String>,
}

impl Console {
    pub(crate) fn new(json: bool, layout: Layout) -> Console {
        Console {
            json,
            layout,

            document: Arc::default(),
            effects: Arc::default(),
            arguments: Vec::new(),
        }
    }

    pub(crate) fn of(common: &Common) -> Console {
        let layout = match common.full {
            true => Layout::Full,
            false => Layout::Summary,
        };
        Console::new(common.json, layout)
    }

    pub(crate) fn with_arguments(mut self, arguments: Vec<String>) -> Console {
        self.arguments = arguments;
        self
    }

    /// The command line without `--dry-run`, for a shell. No option of a failback or an undo takes
    /// a secret, only the name of a file.
    pub(crate) fn command_without_dry_run(&self) -> Option<String> {
        let mut line = vec!["tarn".to_owned()];
        let mut is_operand = false;
        for word in &self.arguments {
            is_operand |= word == "--";
            if is_operand || word != "--dry-run" {
                line.push(quoted(word));
            }
        }
        (!self.arguments.is_empty()).then(|| line.join(" "))
    }

    /// The command line with one more option, for a shell.
    pub(crate) fn command_with(&self, option: &str) -> Option<String> {
        let mut words = Vec::from_iter(self.arguments.iter().map(String::as_str));
        let options_end = words.iter().position(|word| *word == "--");
        words.insert(options_end.unwrap_or(words.len()), option);
        let line = Vec::from_iter(words.into_iter().map(quoted)).join(" ");
        (!self.arguments.is_empty()).then(|| format!("tarn {line}"))
    }

    /// Adds the plan for another cluster to the JSON output, and returns its text. The caller shows
    /// it with its preview, or else on standard error before the change.
    pub(crate) fn record_plan(&self, plan: Option<ClusterPlan>) -> String {
        let Some(plan) = plan else {
            return String::new();
        };
        self.record(json!({"plan": plan}));
        plan.text(self.layout.rows_max())
    }

    /// Adds the `fields` of an object to the JSON output.
    pub(crate) fn record(&self, fields: impl Serialize) {
        if self.json
            && let Value::Object(fields) = json!(fields)
        {
            self.document.lock().extend(fields);
        }
    }

    /// Names a cluster that the command changes. Standard output stays as scripts parse it.
    pub(crate) fn name_cluster(&self, role: ClusterRole, cluster: &ClusterName) {
        let (label, field) = match role {
            ClusterRole::Connected => ("Cluster: ", "cluster"),
            ClusterRole::Source => ("Source: ", "sourceCluster"),
            ClusterRole::Target => ("Target: ", "targetCluster"),
        };
        eprint!("{}", self.layout.lines(label, [cluster]));
        self.record(json!({field: cluster, "effects": []}));
    }

    /// Adds effects of the change. They are reported with its plan, or else with its result.
    pub(crate) fn add_effects(&self, effects: impl IntoIterator<Item = Effect>) {
        self.effects.lock().extend(effects);
    }

    /// For a change that turns out to have nothing to do.
    pub(crate) fn clear_effects(&self) {
        self.effects.lock().clear();
    }

    /// A change that does not ask calls this before it starts.
    pub(crate) fn report_effects(&self) {
        let effects = std::mem::take(&mut *self.effects.lock());
        if !effects.is_empty() {
            let texts = effects.iter().map(|effect| &effect.text);
            eprint!("{}", self.layout.lines("Caution: ", texts));
            self.record(json!({"effects": effects}));
        }
    }

    /// Reports a result: its `fields` with `--json`, and its `text` otherwise.
    pub(crate) fn report(&self, fields: impl Serialize, text: &str) {
        self.report_effects();
        self.print(fields, text);
    }

    fn print(&self, fields: impl Serialize, text: &str) {
        self.record(fields);
        if !self.json {
            print!("{text}");
        }
    }

    /// Reports the plan of a change as the result of `--dry-run`.
    pub(crate) fn dry_run(&self, fields: impl Serialize, plan: &str) {
        self.print(fields, plan);
        self.report((), "Dry run: nothing was changed.\n");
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
            self.report_effects();
            return Ok(true);
        }
        eprint!("{plan}");
        self.report_effects();
        let reason = if can_ask() {
            if is_confirmed(question)? {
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
            eprint!("{}", render::phase(&phase, console.layout));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_of_a_dry_run_keeps_every_other_word_for_a_shell() {
        let line = "mirror failback --dry-run --regex -y -- m a.* --dry-run";
        let arguments = line.split(' ').map(String::from).collect();
        let console = Console::new(false, Layout::Full);
        assert_eq!(console.command_without_dry_run(), None);
        let command = console.with_arguments(arguments).command_without_dry_run();
        let expected = "tarn mirror failback --regex -y -- m 'a.*' --dry-run";
        assert_eq!(command.as_deref(), Some(expected));
    }
}

//! `tarn mirror setup`.

use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, Write};
use std::path::{self, Path, PathBuf};

use serde_json::json;
use tarn_admin::ErrorKind;
use tarn_admin::setup::{SetupRequest, USUAL_OFFSET_GAP};
use tarn_mirror_model::config::applications::OFFSET_GAP_MAX;

use super::session::Session;
use crate::console::can_ask;
use crate::error::CliError;
use crate::{properties, render};

const GAP_QUESTION: &str = "\
After a failover, new records get the offsets of lost ones. An application that stores its own
offsets then skips them: Flink, Spark, Quix Streams, and sinks that deduplicate by offset do.
An offset gap prevents that, but makes the return to Kafka harder.
Does any of your applications store its own offsets? [y/n] ";
/// How often the question is asked before the gap stays undecided.
const QUESTIONS_MAX: usize = 3;

/// Inspect a source, and write a file for apply with the configs that it needs.
///
/// Lists the missing users and permissions, and the disk space. Changes neither cluster. Exits
/// with 5 if the file was written, but something could not be inspected.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror setup prod --source kafka:9092
  tarn mirror setup prod --source kafka:9093 --config-file mirror.properties --offset-gap 0")]
pub(super) struct Setup {
    /// The name of the mirror.
    mirror: String,
    /// The bootstrap servers of the source cluster.
    #[arg(long, value_name = "HOST:PORT")]
    source: String,
    /// The mirror's client properties (TLS, SASL). The written file only refers to them.
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// The offsets that a failover skips: 1000000 if an application stores its own offsets, as
    /// Flink, Spark, Quix Streams and sinks that deduplicate by offset do, and otherwise 0
    /// [default: ask at a terminal]
    #[arg(long, value_name = "OFFSETS")]
    #[arg(value_parser = clap::value_parser!(i32).range(0..=i64::from(OFFSET_GAP_MAX)))]
    offset_gap: Option<i32>,
    /// The file to write [default: MIRROR.yaml]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace that file if it exists.
    #[arg(long)]
    overwrite: bool,
}

fn usage(message: String) -> CliError {
    CliError::new(ErrorKind::Usage, message)
}

/// The path of `file` for `apply`, which resolves it from the directory of `output`.
fn reference(file: &Path, output: &Path) -> Result<String, CliError> {
    let file = path::absolute(file).map_err(CliError::failed)?;
    let output = path::absolute(output).map_err(CliError::failed)?;
    let relative = output.parent().and_then(|dir| file.strip_prefix(dir).ok());
    let text = relative.unwrap_or(&file).to_str().map(String::from);
    text.ok_or_else(|| usage(format!("The path {} is not UTF-8", file.display())))
}

/// The question has no default answer. `None` if the operator gives neither.
fn ask_offset_gap(input: impl BufRead) -> Result<Option<i32>, CliError> {
    let mut replies = input.lines();
    let mut question = GAP_QUESTION;
    for _ in 0..QUESTIONS_MAX {
        eprint!("{question}");
        let Some(reply) = replies.next() else { break };
        let reply = reply.map_err(CliError::failed)?;
        match reply.trim().to_lowercase().as_str() {
            "y" | "yes" => return Ok(Some(USUAL_OFFSET_GAP)),
            "n" | "no" => return Ok(Some(0)),
            _ => question = "Answer y or n. [y/n] ",
        }
    }
    Ok(None)
}

impl Setup {
    fn output(&self) -> Result<PathBuf, CliError> {
        let default = || PathBuf::from(format!("{}.yaml", self.mirror));
        let output = self.output.clone().unwrap_or_else(default);
        let Ok(existing) = fs::canonicalize(&output) else {
            return Ok(output);
        };
        let name = output.display();
        let config_file = self.config_file.as_ref().map(fs::canonicalize);
        if config_file.and_then(Result::ok) == Some(existing) {
            Err(usage(format!("{name} is also the --config-file")))
        } else if !self.overwrite {
            Err(usage(format!(
                "{name} exists. Add --overwrite, or choose another --output"
            )))
        } else {
            Ok(output)
        }
    }

    fn request(&self, output: &Path) -> Result<SetupRequest, CliError> {
        let mut request = SetupRequest {
            mirror: self.mirror.clone(),
            source: self.source.clone(),
            offset_gap: self.offset_gap,
            ..SetupRequest::default()
        };
        if let Some(file) = &self.config_file {
            request.configs = properties::mirror_config(file)?;
            request.security = properties::mirror_security(file)?;
            request.user = properties::user_name(request.configs.clone());
            request.config_file = Some(reference(file, output)?);
        }
        Ok(request)
    }
}

impl Session<'_> {
    pub(super) async fn setup(&self, arguments: &Setup) -> Result<(), CliError> {
        let output = arguments.output()?;
        let mut request = arguments.request(&output)?;
        let inspection = self.admin.inspect_for_setup(&request, self.step_limit());
        let inspection = inspection.await?;
        if !inspection.knows_offset_gap(&request) && can_ask() && !self.console.json {
            request.offset_gap = ask_offset_gap(io::stdin().lock())?;
        }
        let setup = inspection.propose(&request);
        let name = output.display().to_string();
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .create_new(!arguments.overwrite)
            .open(&output)
            .and_then(|mut file| file.write_all(setup.yaml.as_bytes()))
            .map_err(|error| CliError::failed(format!("cannot write {name}: {error}")))?;
        let text = render::setup::setup(&setup, &request.mirror, &name, self.console.layout);
        self.console
            .record(json!({"mirror": request.mirror, "file": name}));
        self.console.report(&setup, &text);
        if setup.unknown.is_empty() {
            return Ok(());
        }
        let message = format!("The inspection is incomplete, so {name} may lack configs");
        Err(CliError::new(ErrorKind::Undetermined, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_yes_or_a_no_decides_the_offset_gap() {
        for (typed, gap) in [
            ("y\n", Some(USUAL_OFFSET_GAP)),
            (" No \n", Some(0)),
            ("\nmaybe\nyes\n", Some(USUAL_OFFSET_GAP)),
            ("\n\n\nn\n", None),
            ("", None),
        ] {
            assert_eq!(ask_offset_gap(typed.as_bytes()), Ok(gap), "{typed:?}");
        }
    }
}

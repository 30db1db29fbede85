//! The options that `tarn mirror` and the administration commands share. The doc comments of fields
//! are the help text.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use tarn_admin::{ErrorKind, Topics, check_pattern};

use crate::error::CliError;
use crate::values::DURATION;

/// The limit of a step without `--timeout`.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct Common {
    /// The destination cluster [env: TARN_BOOTSTRAP_SERVER]
    #[arg(short, long, global = true, value_name = "HOST:PORT")]
    pub(crate) bootstrap_server: Option<String>,
    /// Client properties (TLS, SASL) for the destination [env: TARN_COMMAND_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) command_config: Option<PathBuf>,
    /// Print one JSON object on stdout, also after an error.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Print every row instead of a summary.
    #[arg(long, global = true)]
    pub(crate) full: bool,
    /// How long to wait, such as 30s or 5m [default: 60s, unless the command says otherwise]
    #[arg(long, global = true, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Log how the command connects, to stderr.
    #[arg(long, global = true)]
    pub(crate) verbose: bool,
}

impl Common {
    /// The option, or else its environment variable.
    pub(crate) fn bootstrap(&self) -> Option<String> {
        self.bootstrap_server
            .clone()
            .or_else(|| variable("TARN_BOOTSTRAP_SERVER"))
    }

    /// The option, or else its environment variable.
    pub(crate) fn client_config(&self) -> Option<PathBuf> {
        self.command_config
            .clone()
            .or_else(|| variable("TARN_COMMAND_CONFIG").map(PathBuf::from))
    }
}

/// An empty variable counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

#[derive(Debug, Args)]
pub(crate) struct TopicList {
    /// Topic names.
    #[arg(value_name = "TOPIC", value_parser = NonEmpty::new())]
    topics: Vec<String>,
    /// Read each TOPIC as a regular expression that must match the whole name.
    #[arg(short, long, requires = "topics")]
    regex: bool,
}

impl TopicList {
    /// All topics if none is given.
    pub(crate) fn resolve(&self) -> Result<Topics, CliError> {
        if self.topics.is_empty() {
            return Ok(Topics::All);
        }
        if self.regex {
            self.topics.iter().try_for_each(|it| check_pattern(it))?;
            return Ok(Topics::Patterns(self.topics.clone()));
        }
        let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if let Some(name) = self.topics.iter().find(|it| !it.chars().all(is_legal)) {
            let message = format!(
                "'{name}' is not a topic name. Separate topics with spaces, or add --regex for a \
                 regular expression"
            );
            return Err(CliError::new(ErrorKind::Usage, message));
        }
        Ok(Topics::Names(self.topics.clone()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Confirm {
    /// Print what would be done and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    pub(crate) yes: bool,
}

pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    match DURATION.parser()(text)? {
        Duration::ZERO => Err("expected a duration above 0".into()),
        duration => Ok(duration),
    }
}

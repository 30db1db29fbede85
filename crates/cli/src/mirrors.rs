//! The KIP-1279 scripts `kafka-mirrors.sh` and `kafka-cluster-mirrors.sh`. Their flags, tables,
//! JSON and exit codes are released and do not change.
//!
//! [`options`] parses, [`verbs`] calls the admin crate and prints, and [`report`] has Kafka's
//! tables.

mod check;
mod consistent;
mod failback;
mod lag;
mod options;
mod recovery;
mod report;
mod tool_style;
mod verbs;
mod verify;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use tarn_admin::{AdminError, Topics};

pub(crate) use options::for_completion;
use options::{Options, Parsed};
pub(crate) use tool_style::{CalledAs, ToolStyle};

use crate::from_mm2::{self, FromMm2Arguments};
use crate::{CliError, KAFKA_VERSION};

/// How long a command may take; `--wait` adds its own limit.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Runs a mirror tool with its arguments (without the program name).
pub(crate) fn main(style: ToolStyle, called_as: CalledAs, arguments: Vec<String>) -> ExitCode {
    if arguments.first().is_some_and(|word| word == "from-mm2") {
        return finish(from_mm2::run(&FromMm2Arguments::parse_from(arguments)));
    }
    let script_code = u8::from(called_as == CalledAs::Script);
    match options::parse(style, &arguments) {
        Ok(Parsed::Nothing) => {
            eprint!("{}\n{}", style.no_arguments(), options::usage());
            ExitCode::from(1)
        }
        Ok(Parsed::Help) if called_as == CalledAs::Tarn => {
            print!("{}\n{}", style.help(), options::usage());
            ExitCode::SUCCESS
        }
        Ok(Parsed::Help) => {
            eprint!("{}\n{}", style.help(), options::usage());
            ExitCode::from(script_code)
        }
        Ok(Parsed::Version) => {
            println!("{KAFKA_VERSION} (tarn {})", env!("CARGO_PKG_VERSION"));
            ExitCode::SUCCESS
        }
        Ok(Parsed::Run(options)) => {
            finish(crate::block_on(run(style, &options)).and_then(|outcome| outcome))
        }
        Err(e) => finish(Err(e)),
    }
}

/// Prints the error of a command and gives the exit code.
pub(crate) fn finish(outcome: Result<(), CliError>) -> ExitCode {
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    match &error {
        CliError::Partly => {}
        CliError::Usage(text) => eprint!("{text}\n{}", options::usage()),
        CliError::Admin {
            exception: Some(name),
            message,
            ..
        } => eprintln!("org.apache.kafka.common.errors.{name}: {message}"),
        other => eprintln!("{other}"),
    }
    ExitCode::from(error.exit_code())
}

/// Runs one command line on the current runtime and prints its result.
///
/// # Errors
/// The error with which the tool would exit.
pub(crate) async fn run_line(style: ToolStyle, arguments: &[String]) -> Result<(), CliError> {
    match options::parse(style, arguments)? {
        Parsed::Run(options) => run(style, &options).await,
        _ => Err(CliError::Usage(style.one_action().into())),
    }
}

/// Runs a query for the selected topics. A pattern without a match is left out with a warning,
/// because earlier releases accepted it in a report.
async fn query_selected<T, F>(
    options: &Options,
    query: impl Fn(Topics) -> F,
) -> Result<T, AdminError>
where
    F: Future<Output = Result<T, AdminError>>,
{
    let unmatched = match query(options.selected()).await {
        Err(AdminError::NoMatch(unmatched)) => unmatched,
        outcome => return outcome,
    };
    let mut patterns = options.topics.clone();
    patterns.retain(|pattern| !unmatched.contains(pattern));
    eprintln!("Warning: {}", AdminError::NoMatch(unmatched));
    query(Topics::Patterns(patterns)).await
}

async fn run(style: ToolStyle, options: &Options) -> Result<(), CliError> {
    if options.verbose {
        crate::logging::start(crate::logging::LogFormat::Text, "debug");
    }
    for warning in &options.warnings {
        eprintln!("Warning: {warning}");
    }
    if let Some([first, second]) = options.own.values("offline") {
        return verify::offline(options, [first, second].map(Path::new));
    }
    // A truncation preview takes as long as there are partitions; each request has its limit.
    let previews_cuts = options.dry_run && options.verb == options::Verb::Add;
    if options.verb.is_own() || (previews_cuts && options.timeout.is_none()) {
        return verbs::run(style, options).await;
    }
    let limit = options.timeout.unwrap_or(COMMAND_LIMIT) + options.wait.unwrap_or_default();
    tokio::time::timeout(limit, verbs::run(style, options))
        .await
        .unwrap_or_else(|_| {
            Err(CliError::failed(format!(
                "The cluster did not respond within {} s",
                limit.as_secs_f64()
            )))
        })
}

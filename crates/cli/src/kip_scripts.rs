//! The KIP-1279 scripts `kafka-mirrors.sh` and `kafka-cluster-mirrors.sh`. The KIP's verbs
//! have the tables, JSON and exit codes of its Java tools. Recovery is left to `tarn mirror`.
//!
//! [`options`] parses, [`verbs`] calls the admin crate and prints, and [`report`] has Kafka's
//! tables.

mod consistent;
mod options;
mod report;
mod tool_style;
mod verbs;

use std::process::ExitCode;
use std::time::Duration;

pub(crate) use options::for_completion;
use options::{Options, Parsed};
pub(crate) use tool_style::{CalledAs, ToolStyle};

use crate::{CliError, KAFKA_VERSION};

/// How long a command may take; `--wait` adds its own limit.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Runs a mirror tool with its arguments (without the program name).
pub(crate) fn main(style: ToolStyle, called_as: CalledAs, arguments: Vec<String>) -> ExitCode {
    let script_code = u8::from(called_as == CalledAs::Script);
    match options::parse(style, &arguments) {
        Ok(Parsed::Nothing) => {
            eprint!("{}\n{}", style.no_arguments(), options::usage(style));
            ExitCode::from(1)
        }
        Ok(Parsed::Help) if called_as == CalledAs::Tarn => {
            print!("{}\n{}", style.help(), options::usage(style));
            ExitCode::SUCCESS
        }
        Ok(Parsed::Help) => {
            eprint!("{}\n{}", style.help(), options::usage(style));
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

/// Whether the KIP's tools find this problem themselves, and so print it without the name of an
/// exception. In Tarn the broker finds it, and the KIP's responses have no field that says so.
fn is_whole_message(message: &str) -> bool {
    const STARTS: [&str; 4] = [
        "Cannot reach the source of mirror '",
        "No topics matching pattern '",
        "Invalid topic pattern '",
        "No matching topics",
    ];
    STARTS.iter().any(|start| message.starts_with(start))
        || (message.starts_with("Mirror '") && message.ends_with("' not found"))
}

/// Prints the error of a command and gives the exit code.
pub(crate) fn finish(outcome: Result<(), CliError>) -> ExitCode {
    let Err(error) = outcome else {
        return ExitCode::SUCCESS;
    };
    match &error {
        CliError::Partly => {}
        CliError::Admin {
            exception: Some(name),
            message,
            ..
        } if !is_whole_message(message) => {
            eprintln!("org.apache.kafka.common.errors.{name}: {message}")
        }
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
        _ => Err(options::one_action(style)),
    }
}

async fn run(style: ToolStyle, options: &Options) -> Result<(), CliError> {
    for warning in &options.warnings {
        eprintln!("Warning: {warning}");
    }
    // A truncation preview takes as long as there are partitions; each request has its limit.
    let previews_cuts = options.dry_run && options.verb == options::Verb::Add;
    if previews_cuts && options.timeout.is_none() {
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

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_tools_own_problems_are_printed_without_an_exception() {
        for (message, is_whole) in [
            ("Mirror 'x' not found", true),
            (
                "Cannot reach the source of mirror 'm': connection refused",
                true,
            ),
            ("Mirror 'x' already exists", false),
        ] {
            assert_eq!(super::is_whole_message(message), is_whole, "{message}");
        }
    }
}

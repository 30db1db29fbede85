//! The mirror tools: `kafka-mirrors.sh` and `kafka-cluster-mirrors.sh` over the same code.
//!
//! Parsing and checks ([`options`]), printing ([`report`]) and error texts ([`failure`]) are pure.
//! [`destination`] sends requests to the destination cluster, [`topic_results`] reads the responses
//! that have a result for each topic, [`prototype`] does what clusters of the prototype leave to
//! the tool, [`verbs`] runs a command with all of them.
//!
//! Not here: anything that a mirror does; that is the broker's.

mod cuts;
mod destination;
mod drill;
mod failure;
mod findings;
mod groups;
mod history;
mod lag;
mod loss;
mod options;
mod patterns;
mod phases;
mod progress;
mod promote;
mod prototype;
mod report;
mod selection;
mod table;
mod tool_style;
mod topic_results;
mod verbs;
mod verify;
mod wait;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tarn_client::Cluster;
use tarn_security::ClientSecurity;
use tarn_wire::ProtocolRevision;

use destination::Destination;
pub(crate) use options::for_completion;
use options::{Options, Parsed};
pub(crate) use patterns::comma_list;
pub(crate) use report::{PartitionRow, describe_table};
pub(crate) use tool_style::{CalledAs, ToolStyle};

use crate::{CliError, KAFKA_VERSION, properties};

/// How long a command may take; `--wait` adds its own limit.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Runs a mirror tool with its arguments (without the program name).
pub(crate) fn main(style: ToolStyle, called_as: CalledAs, arguments: Vec<String>) -> ExitCode {
    if arguments.first().is_some_and(|word| word == "from-mm2") {
        return finish(crate::from_mm2::run(&arguments));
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
        other => eprintln!("{other}"),
    }
    ExitCode::from(error.exit_code())
}

/// Runs one command line inside the demo and prints its result.
///
/// # Errors
/// The error with which the tool would exit.
pub(crate) async fn run_line(style: ToolStyle, arguments: &[String]) -> Result<(), CliError> {
    match options::parse(style, arguments)? {
        Parsed::Run(options) => run(style, &options).await,
        _ => Err(CliError::Usage(style.one_action().into())),
    }
}

/// The partitions of one mirror.
///
/// # Errors
/// The cluster cannot be reached or answers with an error.
pub(crate) async fn describe(bootstrap: &str, mirror: &str) -> Result<Vec<PartitionRow>, CliError> {
    let plain = ClientSecurity::default();
    let destination = Destination::connect(bootstrap, &plain, ProtocolRevision::April2026).await?;
    Ok(destination.describe(Some(mirror)).await?.rows)
}

/// What the file of `--command-config` asks for.
fn security(command_config: Option<&Path>) -> Result<ClientSecurity, CliError> {
    let Some(path) = command_config else {
        return Ok(ClientSecurity::default());
    };
    properties::security(properties::read(path)?)
        .map_err(|error| CliError::failed(format!("--command-config: {error}")))
}

/// A client by `--bootstrap-server` and `--command-config`.
pub(crate) fn client(bootstrap: &str, command_config: Option<&Path>) -> Result<Cluster, CliError> {
    let addresses = destination::addresses(bootstrap)?;
    Ok(destination::cluster(addresses, &security(command_config)?))
}

async fn run(style: ToolStyle, options: &Options) -> Result<(), CliError> {
    if options.verbose {
        crate::logging::start(crate::logging::LogFormat::Text, "debug");
    }
    if let Some([first, second]) = options.own.values("offline") {
        return verify::offline(options, [first, second].map(Path::new));
    }
    // A preview of cuts takes as long as there are partitions; each request has its limit.
    let previews_cuts = options.dry_run && options.verb == options::Verb::Add;
    if options.verb.is_own() || (previews_cuts && options.timeout.is_none()) {
        return verbs::run(style, options).await;
    }
    let limit = options.timeout.unwrap_or(COMMAND_LIMIT) + options.wait.unwrap_or_default();
    tokio::time::timeout(limit, verbs::run(style, options))
        .await
        .unwrap_or_else(|_| {
            Err(CliError::failed(format!(
                "the cluster did not answer within {} s",
                limit.as_secs_f64()
            )))
        })
}

//! The `tarn` program with its subcommands, and the two KIP-1279 scripts that share it.
//!
//! It owns command lines, printed text, exit codes and signals. It uses the server crate to run a
//! broker. The mirror workflows are in the admin crate, which has two front ends here: `mirror` for
//! `tarn mirror` and `kip_scripts` for the scripts. Both print through `render`. `administration`
//! has the commands for users, ACLs, topics, groups and the cluster.
//!
//! Invariants: results on standard output, everything else on standard error; exit 0 only when all
//! that was asked was done.

#[macro_use]
mod output;

mod administration;
mod completion;
mod console;
mod demo;
mod drill;
mod error;
mod features;
mod from_mm2;
mod help;
mod kip_scripts;
mod literals;
mod logging;
mod mirror;
mod node_config;
mod options;
mod properties;
#[cfg(test)]
mod remedy_tests;
mod render;
mod server;
mod storage;
mod terminal;
mod values;
mod verify_dirs;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{FromArgMatches, Parser, Subcommand};

use error::CliError;
use kip_scripts::{CalledAs, ToolStyle};

/// The Kafka release whose tools and protocol this program follows; the mirror tools print it.
const KAFKA_VERSION: &str = "4.3.1";

/// Wait at most this long for blocking tasks when a command is done: a name resolution that hangs
/// in the system resolver must not keep the process alive.
const RUNTIME_SHUTDOWN_LIMIT: Duration = Duration::from_millis(200);

/// What `tarn --version` prints after the program's name. Scripts parse it, so add only at the end.
const VERSION_TEXT: &str = concat!(
    env!("CARGO_PKG_VERSION"),
    " (speaks Kafka 4.3) commit ",
    env!("TARN_BUILD_COMMIT")
);

#[derive(Debug, Parser)]
#[command(name = "tarn", version = VERSION_TEXT, about = "A Kafka-compatible broker that mirrors \
    other Kafka clusters")]
#[command(after_help = "Examples:
  tarn demo
  tarn mirror setup prod --source kafka:9092 --bootstrap-server dr:9094
  tarn mirror status prod --bootstrap-server dr:9094")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a broker.
    Server(server::ServerArguments),
    /// Format log directories and describe them.
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Show feature levels, and finalize an upgrade.
    Features(features::FeaturesArguments),
    /// Create, monitor, verify and fail over mirrors.
    Mirror(Box<mirror::MirrorArguments>),
    #[command(flatten)]
    Administration(Box<administration::Command>),
    /// Manage mirrors with the flags of kafka-mirrors.sh.
    #[command(disable_help_flag = true, hide = true)]
    Mirrors(ToolArguments),
    /// Manage mirrors with the flags of kafka-cluster-mirrors.sh.
    #[command(disable_help_flag = true, hide = true)]
    ClusterMirrors(ToolArguments),
    /// Run a demo: an embedded source and destination, a mirror and a live producer.
    Demo(demo::DemoArguments),
    /// Print the script for shell completion: source <(tarn completion bash).
    Completion(completion::CompletionArguments),
}

/// Arguments of a mirror tool; the tool parses them itself, because its texts are Kafka's.
#[derive(Debug, clap::Args)]
struct ToolArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Runs the program with `arguments` (the first is its own name) and gives its exit code.
pub fn main(arguments: Vec<OsString>) -> ExitCode {
    output::exit_code(run(arguments))
}

fn run(arguments: Vec<OsString>) -> ExitCode {
    if let Some(style) = arguments
        .first()
        .and_then(|name| tool_style_of(Path::new(name)))
    {
        return kip_scripts::main(style, CalledAs::Script, text(&arguments[1..]));
    }
    let matches = help::command().try_get_matches_from(&arguments);
    let command = match matches.and_then(|matches| Arguments::from_arg_matches(&matches)) {
        Ok(parsed) => parsed.command,
        Err(error) if error.use_stderr() && arguments.get(1).is_some_and(has_mirror_exit_codes) => {
            return mirror::reject(&error, arguments.iter().any(|it| it == "--json"));
        }
        Err(error) => error.exit(),
    };
    match command {
        Command::Mirror(a) => mirror::main(&a, text(&arguments[1..])),
        Command::Administration(c) => administration::main(&c),
        Command::Server(a) => server::main(&a),
        Command::Storage(c) => storage::main(c),
        Command::Features(a) => features::main(&a),
        Command::Mirrors(a) => {
            kip_scripts::main(ToolStyle::Mirrors, CalledAs::Tarn, text(&a.arguments))
        }
        Command::ClusterMirrors(a) => kip_scripts::main(
            ToolStyle::ClusterMirrors,
            CalledAs::Tarn,
            text(&a.arguments),
        ),
        Command::Demo(a) => demo::main(&a),
        Command::Completion(a) => completion::main(&a),
    }
}

fn has_mirror_exit_codes(command: &OsString) -> bool {
    let is_administration = command
        .to_str()
        .is_some_and(administration::Command::has_subcommand);
    command == "mirror" || is_administration
}

/// Runs `tarn mirrors` on the caller's runtime, as the simulator does.
pub async fn run_mirrors(arguments: Vec<String>) -> ExitCode {
    kip_scripts::finish(kip_scripts::run_line(ToolStyle::Mirrors, &arguments).await)
}

/// Runs `tarn mirror` on the caller's runtime, as the simulator does.
pub async fn run_mirror(arguments: Vec<String>) -> ExitCode {
    mirror::run_to_exit(arguments).await
}

/// Runs `tarn cluster` on the caller's runtime, as the simulator does.
pub async fn run_cluster(arguments: Vec<String>) -> ExitCode {
    let code = administration::run_cluster(arguments).await;
    code.unwrap_or_else(|error| mirror::reject(&error, false))
}

/// Which mirror tool a program name stands for.
fn tool_style_of(name: &Path) -> Option<ToolStyle> {
    match name.file_stem()?.to_str()? {
        "kafka-mirrors" => Some(ToolStyle::Mirrors),
        "kafka-cluster-mirrors" => Some(ToolStyle::ClusterMirrors),
        _ => None,
    }
}

/// The arguments as text; what is not UTF-8 becomes replacement characters.
fn text(arguments: &[OsString]) -> Vec<String> {
    arguments
        .iter()
        .map(|a| a.to_string_lossy().into_owned())
        .collect()
}

/// Runs a future on a fresh multi-threaded runtime.
fn block_on<T>(future: impl Future<Output = T>) -> Result<T, CliError> {
    run_on(
        &mut tokio::runtime::Builder::new_multi_thread(),
        |_| (),
        future,
    )
}

/// As [`block_on`], with spare worker threads: they take over while a thread of the runtime waits
/// for a disk that does not answer.
fn block_on_server<T>(future: impl Future<Output = T>) -> Result<T, CliError> {
    let spares = tarn_server::SpareWorkers::new();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    spares.prepare(&mut builder, || ());
    let closing = spares.clone();
    let future = async {
        let value = future.await;
        closing.close();
        value
    };
    run_on(&mut builder, |handle| spares.start(handle), future)
}

/// Builds the runtime, calls `begin` with its handle, runs `future` on it and ends the runtime.
fn run_on<T>(
    builder: &mut tokio::runtime::Builder,
    begin: impl FnOnce(&tokio::runtime::Handle),
    future: impl Future<Output = T>,
) -> Result<T, CliError> {
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|e| CliError::failed(format!("cannot start the runtime: {e}")))?;
    begin(runtime.handle());
    let value = runtime.block_on(future);
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_LIMIT);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_name_chooses_the_tool() {
        assert_eq!(
            tool_style_of(Path::new("/x/bin/kafka-mirrors.sh")),
            Some(ToolStyle::Mirrors)
        );
        assert_eq!(
            tool_style_of(Path::new("kafka-cluster-mirrors.sh")),
            Some(ToolStyle::ClusterMirrors)
        );
        assert_eq!(tool_style_of(Path::new("target/release/tarn")), None);
    }

    #[test]
    fn the_command_line_definition_is_sound() {
        use clap::CommandFactory;
        Arguments::command().debug_assert();
    }
}

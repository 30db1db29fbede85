//! `tarn server`: reads the configuration, runs one node, shuts it down on SIGTERM or Ctrl-C.
//!
//! Not here: what is started and stopped in which order, which is the server crate's.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use tarn_server::{Config, Server};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::logging::{self, LogFormat};
use crate::node_config;

/// How long a shutdown may take. After that the process exits without the clean-shutdown marker.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(30);
/// Exit code when the node failed while it ran, or did not shut down cleanly.
const EXIT_FAILED: u8 = 3;

/// Arguments of `tarn server`.
#[derive(Debug, clap::Args)]
pub(crate) struct ServerArguments {
    /// Kafka's server.properties. Without it, KAFKA_* variables configure the node, which by
    /// default listens on localhost:9094 and stores its data in ./tarn-data.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Apply KAFKA_* variables and CLUSTER_ID on top of the file.
    #[arg(long)]
    from_env: bool,
    /// Override a property of the file or the environment. Can be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = key_value)]
    overrides: Vec<(String, String)>,
    /// The format of log lines on standard error.
    #[arg(long, value_enum, default_value_t)]
    log_format: LogFormat,
}

/// Splits `KEY=VALUE` at its first `=`.
fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("expected KEY=VALUE".into()),
    }
}

/// Runs the command.
pub(crate) fn main(arguments: &ServerArguments) -> ExitCode {
    logging::start(arguments.log_format, "info");
    let file = arguments.config.as_deref();
    let config = match node_config::load(file, arguments.from_env, &arguments.overrides) {
        Ok((config, warnings)) => {
            if file.is_none() {
                tracing::info!(log_dirs = ?config.log_dirs, "starting without a config file");
            }
            for warning in warnings {
                match warning.is_note {
                    true => tracing::info!("{}: {}", warning.location, warning.message),
                    false => tracing::warn!("{}: {}", warning.location, warning.message),
                }
            }
            config
        }
        Err(e) => {
            for problem in e.to_string().lines() {
                tracing::error!("{problem}");
            }
            return ExitCode::from(1);
        }
    };
    match crate::block_on_server(run(config)) {
        Ok(code) => code,
        Err(e) => {
            tracing::error!("{e}");
            ExitCode::from(1)
        }
    }
}

/// The two signals that stop the node.
struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for either signal and gives its name.
    async fn received(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

async fn run(config: Config) -> ExitCode {
    let mut stop = match StopSignals::listen() {
        Ok(stop) => stop,
        Err(e) => {
            tracing::error!("cannot listen for signals: {e}");
            return ExitCode::from(1);
        }
    };
    let started = tokio::select! {
        started = Server::start(config) => started,
        name = stop.received() => {
            tracing::info!("{name} before startup completed: stopping");
            return ExitCode::SUCCESS;
        }
    };
    let mut server = match started {
        Ok(server) => server,
        Err(e) => {
            tracing::error!("{e}");
            return ExitCode::from(e.exit_code());
        }
    };
    let console = tarn_console::Console::start(&mut server);
    let failure = tokio::select! {
        name = stop.received() => {
            tracing::info!("{name}: stopping");
            None
        }
        reason = server.failed() => Some(reason),
    };
    if let Some(reason) = &failure {
        tracing::error!("stopping: {reason}");
    }
    let shutdown = async {
        if let Some(console) = console {
            console.stop().await;
        }
        server.shutdown().await
    };
    let clean = tokio::select! {
        report = shutdown => report.clean,
        name = stop.received() => {
            tracing::warn!("second {name}: exiting without the clean-shutdown marker");
            return ExitCode::from(EXIT_FAILED);
        }
        () = tokio::time::sleep(SHUTDOWN_LIMIT) => false,
    };
    if !clean {
        tracing::warn!("stopped without the clean-shutdown marker; the next start checks the logs");
    }
    if failure.is_some() || !clean {
        ExitCode::from(EXIT_FAILED)
    } else {
        ExitCode::SUCCESS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn override_is_split_at_the_first_equals_sign() {
        assert_eq!(key_value("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert_eq!(key_value("a="), Ok(("a".into(), String::new())));
        assert!(key_value("=x").is_err() && key_value("x").is_err());
    }
}

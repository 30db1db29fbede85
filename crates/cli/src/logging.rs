//! Sets up the log of the process: each event is one line on standard error, as text or as JSON.
//!
//! Not here: changing the levels while the process runs. The server crate does that, with the
//! function that [`start`] gives it.

use std::io::IsTerminal;

use tarn_admin::AdminError;
use tarn_security::ClientSecurity;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, layer::SubscriberExt as _, reload};

/// Environment variable with a filter such as `info,tarn_mirror=debug`; it overrides the level that
/// the command asks for.
const FILTER_VARIABLE: &str = "TARN_LOG";

/// Form of the log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Sets up the log of the process. `level` applies unless [`FILTER_VARIABLE`] holds a valid filter;
/// the levels can be changed later. A second call changes nothing.
pub(crate) fn start(format: LogFormat, level: &str) {
    let named = std::env::var(FILTER_VARIABLE).ok();
    let named = named.filter(|text| EnvFilter::try_new(text).is_ok());
    let base = named.unwrap_or_else(|| level.to_owned());
    let (filter, handle) = reload::Layer::new(EnvFilter::new(&base));
    let lines = fmt::layer().with_writer(std::io::stderr);
    let outcome = match format {
        LogFormat::Text => Registry::default()
            .with(filter)
            .with(lines.with_ansi(std::io::stderr().is_terminal()))
            .try_init(),
        LogFormat::Json => Registry::default()
            .with(filter)
            .with(lines.json().flatten_event(true))
            .try_init(),
    };
    if outcome.is_ok() {
        tarn_server::install_log_levels(&base, move |filter| {
            let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
            handle.reload(filter).map_err(|error| error.to_string())
        });
    }
}

/// Logs a command's attempt to connect and its outcome, for `--verbose`.
pub(crate) async fn connecting<T>(
    bootstrap: &str,
    security: &ClientSecurity,
    connect: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let sasl = security
        .login
        .as_ref()
        .map(|login| login.mechanism().name());
    tracing::debug!(bootstrap, tls = security.tls.is_some(), sasl, "connecting");
    let outcome = connect.await;
    match &outcome {
        Ok(_) => tracing::debug!("connected"),
        Err(error) => tracing::debug!(%error, "cannot connect"),
    }
    outcome
}

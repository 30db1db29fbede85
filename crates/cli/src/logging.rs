//! Sets up the log of the process: each event is one line on standard error, as text or as JSON.
//!
//! Not here: changing the levels while the process runs. The server crate does that, with the
//! function that [`start`] gives it.

use std::io::IsTerminal;

use tarn_admin::AdminError;
use tarn_security::ClientSecurity;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, layer::SubscriberExt as _, reload};

use crate::output::escape_controls;

/// Environment variable with a filter such as `info,tarn_mirror=debug`; it overrides the level that
/// the command asks for.
const FILTER_VARIABLE: &str = "TARN_LOG";

/// Each target that filters may name, with a target that has some of its former events.
const MOVED_TARGETS: [(&str, &str); 2] = [
    ("tarn_mirror_recovery", "tarn_mirror_consistency"),
    ("tarn_mirror_recovery", "tarn_mirror_restore"),
];

/// Form of the log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Writes the message and the fields of an event so that no value can begin a line or control a
/// terminal. A log statement therefore escapes nothing.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&escape_controls(&text, &[]))
    }
}

/// Sets up the log of the process. `level` applies unless [`FILTER_VARIABLE`] holds a valid filter;
/// the levels can be changed later. A second call changes nothing.
pub(crate) fn start(format: LogFormat, level: &str) {
    let named = std::env::var(FILTER_VARIABLE).ok();
    let named = named.filter(|text| EnvFilter::try_new(text).is_ok());
    let base = named.unwrap_or_else(|| level.to_owned());
    let (filter, handle) = reload::Layer::new(EnvFilter::new(with_moved_targets(&base)));
    let lines = fmt::layer().with_writer(std::io::stderr);
    let outcome = match format {
        LogFormat::Text => Registry::default()
            .with(filter)
            .with(
                lines
                    .with_ansi(std::io::stderr().is_terminal())
                    .fmt_fields(EscapedFields),
            )
            .try_init(),
        LogFormat::Json => Registry::default()
            .with(filter)
            .with(lines.json().flatten_event(true))
            .try_init(),
    };
    if outcome.is_ok() {
        tarn_server::install_log_levels(&base, move |filter| {
            let filter = with_moved_targets(filter);
            let filter = EnvFilter::try_new(filter).map_err(|error| error.to_string())?;
            handle.reload(filter).map_err(|error| error.to_string())
        });
    }
}

/// Repeats each directive for the targets that its events have moved to. The repetitions come
/// first, because the last directive for a target applies.
fn with_moved_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for (former, current) in MOVED_TARGETS {
        let suffixes = filter
            .split(',')
            .filter_map(|directive| directive.trim_start().strip_prefix(former));
        directives.extend(suffixes.map(|suffix| format!("{current}{suffix}")));
    }
    directives.push(filter.to_owned());
    directives.join(",")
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

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn no_value_can_forge_a_line_of_the_log() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = fmt::layer().with_writer(file.reopen().unwrap());
        let lines = lines.with_ansi(false).fmt_fields(EscapedFields);
        tracing::subscriber::with_default(Registry::default().with(lines), || {
            let id = "a\nFORGED\r\u{1b}[2J";
            let _span = tracing::info_span!("group", %id).entered();
            tracing::info!(member = %id, quoted = id, "{id} expired");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(!log.trim_end().contains(char::is_control), "{log}");
        assert_eq!(log.matches(r"a\nFORGED").count(), 4, "{log}");
    }

    /// Whether the filter passes the debug events of the offsets and of the archive.
    fn debug_events(filter: &str) -> (bool, bool) {
        let subscriber = Registry::default().with(EnvFilter::new(with_moved_targets(filter)));
        tracing::subscriber::with_default(subscriber, || {
            let offsets =
                tracing::enabled!(target: "tarn_mirror_consistency::offsets", Level::DEBUG);
            let archive = tracing::enabled!(target: "tarn_mirror_restore::archive", Level::DEBUG);
            (offsets, archive)
        })
    }

    #[test]
    fn a_filter_for_the_recovery_crate_covers_the_modules_that_have_moved() {
        for (filter, expected) in [
            ("info", (false, false)),
            ("info,tarn_mirror=debug", (true, true)),
            ("info,tarn_mirror_recovery=debug", (true, true)),
            ("debug,tarn_mirror_recovery=warn", (false, false)),
            ("info,tarn_mirror_recovery::archive=debug", (false, true)),
            (
                "tarn_mirror_restore=warn,tarn_mirror_recovery=debug",
                (true, false),
            ),
        ] {
            assert_eq!(debug_events(filter), expected, "{filter}");
        }
    }
}

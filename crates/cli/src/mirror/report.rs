//! `tarn mirror report`.

use std::io::IsTerminal;
use std::path::PathBuf;

use tarn_admin::ErrorKind;
use tarn_admin::audit::{RETENTION_MS, ReportPeriod};

use super::session::Session;
use crate::error::CliError;
use crate::values::TIME;

/// Write an HTML page of the RPO, outages, drills and verifications.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror report prod --output prod.html
  tarn mirror report prod --since 30d --json")]
pub(super) struct Report {
    /// The name of the mirror.
    mirror: String,
    /// The start: an age such as 30d, or a time such as 2026-10-01T00:00:00Z [default: 90 days
    /// before the end].
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    since: Option<i64>,
    /// The end [default: now].
    #[arg(long, value_name = "TIME", value_parser = TIME.parser())]
    until: Option<i64>,
    /// Write the page to this file instead of standard output.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Session<'_> {
    pub(super) async fn audit(&self, arguments: &Report) -> Result<(), CliError> {
        if arguments.output.is_none() && !self.console.json && std::io::stdout().is_terminal() {
            let message = "The report is an HTML page. Add --output FILE, or redirect the output";
            return Err(CliError::new(ErrorKind::Usage, message));
        }
        let period = ReportPeriod {
            since_ms: arguments.since,
            until_ms: arguments.until,
            range_ms: RETENTION_MS,
        };
        let report = self
            .step(self.admin.audit(&arguments.mirror, period))
            .await?;
        let text = match &arguments.output {
            Some(path) => {
                let file = path.display();
                std::fs::write(path, report.html())
                    .map_err(|error| CliError::failed(format!("Cannot write {file}: {error}")))?;
                format!("{}\nWrote {file}\n", report.conclusion())
            }
            None => report.html(),
        };
        self.console.report(&report, &text);
        Ok(())
    }
}

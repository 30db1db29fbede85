//! `tarn mirror check`.

use std::time::Duration;

use tarn_admin::check::CheckOptions;

use super::session::Session;
use crate::error::CliError;
use crate::{render, values};

/// Check whether a failover would work now.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror check prod
  tarn mirror check prod --max-rpo 5s --strict --json

Exit code: 0 if the mirror is ready, 4 if an item fails, 5 if none fails but one is unknown, and 1
if the check could not run.")]
pub(super) struct Check {
    /// The name of the mirror.
    mirror: String,
    /// The highest acceptable RPO [default: the mirror's mirror.check.max.rpo.ms].
    #[arg(long, value_name = "DURATION", value_parser = values::DURATION.parser())]
    max_rpo: Option<Duration>,
    /// The highest acceptable age of the last verification [default: the mirror's
    /// mirror.check.max.verify.age.ms].
    #[arg(long, value_name = "DURATION", value_parser = values::DURATION.parser())]
    max_verify_age: Option<Duration>,
    /// Treat warnings as failures.
    #[arg(long)]
    strict: bool,
}

impl Session<'_> {
    pub(super) async fn check(&self, it: &Check) -> Result<(), CliError> {
        let options = CheckOptions {
            max_rpo: it.max_rpo,
            max_verify_age: it.max_verify_age,
        };
        let report = self
            .step(self.admin.check_readiness(&it.mirror, options))
            .await?;
        let text = render::check::check(&report, self.console.layout);
        self.console.report(&report, &text);
        let objection = report.objection(it.strict);
        objection.map_or(Ok(()), |(kind, text)| Err(CliError::new(kind, text)))
    }
}

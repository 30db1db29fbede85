//! `tarn mirror check`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tarn_admin::check::{CheckOptions, CheckReport};

use super::session::Session;
use crate::error::CliError;
use crate::{render, values};

/// The range of the pause between two checks, which grows with the time waited.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Check whether a failover would work now.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror check prod
  tarn mirror check prod --max-rpo 5s --strict --json
  tarn mirror check prod --strict --wait 1h

Exit code: 0 if the mirror is ready, 4 if an item fails or, with --strict, warns, 5 if none fails
but one is unknown, and 1 if the check could not run.")]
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
    /// Repeat the check until it passes, for at most this time.
    #[arg(long, value_name = "DURATION", value_parser = values::DURATION.parser())]
    wait: Option<Duration>,
}

impl Session<'_> {
    /// The first report that passes, or the one at the end of `--wait`.
    async fn last_check(&self, arguments: &Check) -> Result<CheckReport, CliError> {
        let options = CheckOptions {
            max_rpo: arguments.max_rpo,
            max_verify_age: arguments.max_verify_age,
            strict: arguments.strict,
        };
        let limit = arguments.wait.unwrap_or_default();
        let began = Instant::now();
        let mut shown = String::new();
        let mut shown_steps = BTreeSet::new();
        loop {
            let check = self.admin.check_readiness(&arguments.mirror, options);
            let report = self.step(check).await?;
            let remaining = limit.saturating_sub(began.elapsed());
            let objection = report.objection(arguments.strict);
            let Some((_, reason)) = objection.filter(|_| !remaining.is_zero()) else {
                return Ok(report);
            };
            if reason != shown {
                eprintln!("Waiting. {reason}");
                shown = reason;
            }
            let steps = BTreeSet::from_iter(report.operator_steps(arguments.strict));
            for step in steps.difference(&shown_steps) {
                eprintln!("  Remedy for {step}");
            }
            shown_steps = steps;
            let pause = (began.elapsed() / 10).clamp(PAUSE_MIN, PAUSE_MAX);
            tokio::time::sleep(pause.min(remaining)).await;
        }
    }

    pub(super) async fn check(&self, it: &Check) -> Result<(), CliError> {
        let report = self.last_check(it).await?;
        let text = render::check::check(&report, self.console.layout, it.strict);
        self.console.report(&report, &text);
        let objection = report.objection(it.strict);
        objection.map_or(Ok(()), |(kind, text)| Err(CliError::new(kind, text)))
    }
}

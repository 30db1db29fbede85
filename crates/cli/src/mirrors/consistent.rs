//! `--remove --consistent`.

use std::time::Duration;

use serde_json::json;
use tarn_admin::{Action, Admin, TopicChange};

use super::options::Options;
use super::tool_style::ToolStyle;
use crate::CliError;
use crate::render::{self, Layout};

/// How long an unavailable coordinator is retried without `--timeout-ms`. It is below the limit of
/// the command, so that the last error is shown.
const RETRY_LIMIT: Duration = Duration::from_secs(45);

pub(super) async fn run(
    style: ToolStyle,
    options: &Options,
    admin: &Admin,
    mirror: &str,
) -> Result<(), CliError> {
    let change = TopicChange::new(mirror, Action::Failover, options.selected());
    let (plan, limit) = (
        admin.plan(change).await?,
        options.timeout.unwrap_or(RETRY_LIMIT),
    );
    plan.expected.outcome(Action::Failover)?;
    let topics = plan.consistent_topics();
    if options.dry_run {
        let point = admin.preview_consistent(mirror, topics, limit).await?;
        if options.json {
            println!("{:#}", json!({"topics": topics, "consistency": point}));
        } else if point.available {
            print!("{}", Layout::Script.lines("", topics));
            eprint!("{}", render::consistent_point(&point, Layout::Script));
        }
        return Ok(point.outcome()?);
    }
    let report = admin.apply_consistent(&plan, options.wait, limit).await?;
    if let Some(point) = report.consistency.as_ref().filter(|it| it.available) {
        println!("{}", style.done(options.verb, mirror, topics));
        if !report.topics.is_empty() {
            eprint!("{}", render::consistent_point(point, Layout::Script));
        }
    }
    if let Some(loss) = report
        .loss
        .as_ref()
        .filter(|_| !options.own.has("no-table"))
    {
        eprint!("{}", render::loss(loss, Layout::Script));
    }
    Ok(report.outcome(Action::Failover)?)
}

//! A `--remove` that is consistent or fences the source, and therefore needs a plan.

use std::time::Duration;

use serde_json::json;
use tarn_admin::{Action, Admin, Limits, TopicChange};

use super::options::Options;
use super::recovery::announce;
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
    change: TopicChange,
) -> Result<(), CliError> {
    let mut plan = admin.plan(change).await?;
    let is_consistent = plan.change.consistent;
    plan.check()?;
    // A dry run has the warning in its preview.
    if plan.expected.adds_fence && (options.json || !options.dry_run) {
        eprint!(
            "{}",
            Layout::Full.lines("Warning: ", &plan.expected.warnings)
        );
    }
    announce(plan.source_plan());
    let retry = options.timeout.unwrap_or(RETRY_LIMIT);
    if options.dry_run {
        let mut previewed = admin.preview(&mut plan, retry).await;
        let (topics, expected) = (plan.consistent_topics(), &plan.expected);
        if is_consistent && let Some(point) = &expected.consistency {
            previewed = previewed.and(plan.check_point(point));
        }
        if options.json && (previewed.is_ok() || expected.consistency.is_some()) {
            // It has the fields of a plain dry run, because the caller may not know which it gets.
            let mut report = json!(expected.loss);
            report["topics"] = json!(topics);
            report["consistency"] = json!(expected.consistency);
            report["loss"] = json!(expected.loss);
            report["verdict"] = json!(expected.verdict);
            println!("{report:#}");
        } else if previewed.is_ok() {
            print!("{}", Layout::Script.lines("", topics));
            let cost = render::failover::cost(expected, is_consistent, Layout::Script);
            eprint!("{}{cost}", render::failover::lead(expected));
        }
        return Ok(previewed?);
    }
    let wait = options.wait;
    let mut report = admin.run(&plan, Limits { wait, retry }).await?;
    let mirror = &plan.change.mirror;
    if is_consistent && let Some(point) = &report.consistency {
        plan.check_point(point)?;
    }
    if is_consistent || !plan.change.fence {
        let topics = plan.consistent_topics();
        println!("{}", style.done(options.verb, mirror, topics));
    } else if !report.topics.is_empty() {
        println!("{}", style.done(options.verb, mirror, &report.topics));
    }
    if options.own.has("no-table") {
        report.loss = None;
        report.next_steps.clear();
    }
    let cost = render::failover::cost(&report, is_consistent, Layout::Script);
    eprint!("{cost}{}", render::failover::next_steps(&report));
    Ok(report.outcome(Action::Failover)?)
}

//! A `--remove` that needs a plan: it is consistent, fences the source or leaves topics out.

use std::time::Duration;

use serde_json::json;
use tarn_admin::{Action, Admin, AdminError, Limits, TopicChange, Topics};

use super::options::Options;
use super::tool_style::ToolStyle;
use crate::CliError;
use crate::render::{self, Layout};

/// How long an unavailable coordinator is retried without `--timeout-ms`. It is below the limit of
/// the command, so that the last error is shown.
const RETRY_LIMIT: Duration = Duration::from_secs(45);

/// The patterns that match no topic of the mirror; `None` if there is nothing to fail over.
pub(super) async fn unmatched_patterns(
    admin: &Admin,
    change: &TopicChange,
) -> Result<Option<Vec<String>>, CliError> {
    if change.topics == Topics::All {
        return Ok(Some(Vec::new()));
    }
    let dry_run = TopicChange {
        dry_run: true,
        ..change.clone()
    };
    let matched = admin.change_topics(&dry_run).await?;
    let selection = (change.topics).select(matched.iter().map(|it| it.topic.as_str()));
    Ok((!matched.is_empty()).then_some(selection.unmatched))
}

/// A typo must not hold up the failover of other topics, and a stored pattern may match later.
pub(super) async fn run_matched(
    style: ToolStyle,
    options: &Options,
    admin: &Admin,
    mut change: TopicChange,
    mut unmatched: Vec<String>,
) -> Result<(), CliError> {
    let mirror = change.mirror.clone();
    if let Topics::Patterns(entries) | Topics::Names(entries) = &mut change.topics {
        entries.retain(|entry| !unmatched.contains(entry));
    }
    change.store_patterns = true;
    run(style, options, admin, change).await?;
    let rest = Topics::Patterns(unmatched.clone());
    let stored = admin.remove_stored_patterns(&mirror, &rest, options.dry_run);
    let stored = stored.await;
    unmatched.retain(|pattern| !stored.contains(pattern));
    match unmatched.is_empty() {
        true => Ok(()),
        false => Err(AdminError::NoMatch(unmatched).into()),
    }
}

async fn run(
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
    // Scripts read the lines of standard output.
    if let Some(at_source) = plan.source_plan() {
        eprint!("{}", at_source.text(usize::MAX));
    }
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
            print!("{}", Layout::Full.lines("", topics));
            eprint!("{}", render::failover::preview(&plan, Layout::Full));
        }
        return Ok(previewed.and(plan.check_complete())?);
    }
    let wait = options.wait;
    let report = admin.run(&plan, Limits { wait, retry }).await?;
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
    eprint!("{}", render::failover::result(&plan, &report, Layout::Full));
    Ok(report.outcome(Action::Failover)?)
}

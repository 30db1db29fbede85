//! Runs a checked command line: calls the admin crate, and prints results to standard output and
//! problems to standard error.

use serde_json::json;
use tarn_admin::{
    Action, Admin, AdminError, ChangePlan, ChangeReport, ConfigChange, Description,
    FailoverOverrides, MirrorState, TopicChange, TopicResult, Topics,
};
use tarn_mirror_model::config::{TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_types::now_ms;

use super::options::{Options, Verb};
use super::tool_style::ToolStyle;
use super::{consistent, report};
use crate::render::{self, Layout};
use crate::{CliError, properties, terminal};

/// Runs one checked command.
pub(crate) async fn run(style: ToolStyle, options: &Options) -> Result<(), CliError> {
    let security = properties::command_config(options.command_config.as_deref())?;
    // Read before any request is sent, so that an invalid file changes nothing.
    let file = options.mirror_config.as_deref();
    let config = file.map(properties::mirror_config);
    let mut config = config.transpose()?.unwrap_or_default();
    // No verb of the scripts has phases.
    let (revision, events) = (style.revision(options.verb), terminal::events(drop));
    let admin = &Admin::connect(&options.bootstrap, &security, revision, events).await?;
    let mirror = options.mirror.as_deref().unwrap_or_default();
    if options.verb == Verb::Remove {
        let overrides = FailoverOverrides {
            consistent: options.consistent,
            fence: options.fence,
            offset_gap: None,
        };
        let change = admin.failover_change(mirror, options.selected(), overrides);
        let (change, leaves_out) = tokio::join!(biased; change, admin.has_recreated_topics(mirror));
        let change = change?;
        if (change.consistent || change.fence || leaves_out)
            && let Some(unmatched) = consistent::unmatched_patterns(admin, &change).await?
        {
            return consistent::run_matched(style, options, admin, change, unmatched).await;
        }
    }
    if let Some(action) = options.verb.action() {
        return change_topics(style, options, admin, action).await;
    }
    match options.verb {
        Verb::Create => {
            config.retain(|(key, _)| options.add_config.iter().all(|it| it.0 != *key));
            config.extend(options.add_config.iter().cloned());
            admin
                .create_mirror(mirror, config, options.allow_unreachable)
                .await?;
            println!("Created mirror {mirror}");
        }
        Verb::Alter => {
            let set = config.into_iter().chain(options.add_config.iter().cloned());
            let set = set.map(|(key, value)| ConfigChange::Set(key, value));
            let unset = options
                .delete_config
                .iter()
                .cloned()
                .map(ConfigChange::Unset);
            admin
                .alter_config(mirror, set.chain(unset).collect(), false)
                .await?;
            println!("Altered mirror {mirror}");
        }
        Verb::Delete => {
            admin.delete_mirror(mirror).await?;
            println!("Deleted mirror {mirror}");
        }
        Verb::List => match admin.list(options.mirror.as_deref()).await? {
            rows if options.json => println!("{}", json!(rows)),
            rows => print!("{}", report::list_table(style, &rows)),
        },
        _ if options.config => describe_config(options, admin).await?,
        _ => describe(style, options, admin).await?,
    }
    Ok(())
}

/// A pattern without a match is left out with a warning, because nothing is changed.
async fn describe_selected(options: &Options, admin: &Admin) -> Result<Description, AdminError> {
    let mirror = options.mirror.as_deref();
    let unmatched = match admin.describe_topics(mirror, &options.selected()).await {
        Err(AdminError::NoMatch(unmatched)) => unmatched,
        outcome => return outcome,
    };
    let mut patterns = options.topics.clone();
    patterns.retain(|pattern| !unmatched.contains(pattern));
    eprintln!("Warning: {}", AdminError::NoMatch(unmatched));
    admin
        .describe_topics(mirror, &Topics::Patterns(patterns))
        .await
}

async fn describe(style: ToolStyle, options: &Options, admin: &Admin) -> Result<(), CliError> {
    let Description {
        mut rows,
        notices,
        unreachable_brokers,
        ..
    } = describe_selected(options, admin).await?;
    let problems = [
        report::stalled_lines(&rows, now_ms()),
        report::notice_lines(&notices, &rows),
    ];
    if options.failed {
        rows.retain(|r| r.state == MirrorState::Failed);
    }
    let text = match (options.json, options.failed) {
        (true, _) => report::describe_json(style, &rows, &notices),
        (false, true) => report::failed_table(&rows, admin.retry_attempts_max().await),
        (false, false) => report::describe_table(style, &rows),
    };
    print!("{text}");
    for line in problems.iter().flatten().chain(&unreachable_brokers) {
        eprintln!("{line}");
    }
    unreachable_brokers
        .is_empty()
        .then_some(())
        .ok_or(CliError::Partly)
}

async fn describe_config(options: &Options, admin: &Admin) -> Result<(), CliError> {
    let mut rows = Vec::new();
    match admin.list(options.mirror.as_deref()).await {
        // A mirror is listed only with DESCRIBE, which reading its configs does not need.
        Err(AdminError::UnknownMirror(mirror)) => {
            let found = admin.config_rows(&mirror).await;
            rows = found.map_err(|_| AdminError::UnknownMirror(mirror))?;
        }
        listed => {
            for mirror in listed? {
                rows.extend(admin.config_rows(&mirror.mirror).await?);
            }
        }
    }
    match options.json {
        true => println!("{}", json!(rows)),
        false => print!("{}", report::config_table(&rows)),
    }
    Ok(())
}

/// Add, remove, pause, resume, recover. One request resolves the patterns and changes the topics.
async fn change_topics(
    style: ToolStyle,
    options: &Options,
    admin: &Admin,
    action: Action,
) -> Result<(), CliError> {
    let mirror = options.mirror.as_deref().unwrap_or_default();
    // `--start` of July 2026 stores its patterns in the same request: a rejected one stores none.
    let store_patterns = style == ToolStyle::ClusterMirrors && action == Action::Add;
    let change = &TopicChange {
        exclude: options.exclude.clone(),
        replication_factor: options.replication_factor,
        store_patterns,
        dry_run: options.dry_run,
        ..TopicChange::new(mirror, action, options.selected())
    };
    let (topics, is_failover) = (&change.topics, action == Action::Failover);
    if store_patterns {
        let lists = [
            (TOPICS_INCLUDE, &options.topics),
            (TOPICS_EXCLUDE, &options.exclude),
        ];
        let configs = lists.map(|(key, list)| (key.to_owned(), list.join(",")));
        for warning in admin.check_values(mirror, &configs).await? {
            admin.events().warn(warning);
        }
    }
    // A typo must not hold up the failover of other topics, and stored patterns may match later.
    if !is_failover && !store_patterns && options.topics.len() > 1 {
        admin.check_patterns(change).await?;
    }

    let before = admin
        .before_change(change, options.wait, !options.dry_run)
        .await;
    let results = admin.change_topics(change).await?;
    if results.is_empty() {
        return print_no_topics(options, change);
    }
    let mut selection = topics.select(results.iter().map(|it| it.topic.as_str()));
    selection.warn(admin.events());
    if is_failover && (!options.dry_run || !selection.unmatched.is_empty()) {
        let stored = admin
            .remove_stored_patterns(mirror, topics, options.dry_run)
            .await;
        selection.unmatched.retain(|it| !stored.contains(it));
    }
    let unmatched = selection.check().err();
    let unmatched = unmatched.filter(|_| is_failover || store_patterns);
    unmatched.iter().for_each(|error| eprintln!("{error}"));
    let (done, all_done) = print_errors(options, results);
    if options.dry_run {
        preview(options, admin, change, &done).await?;
    } else if !done.is_empty() {
        println!("{}", style.done(options.verb, mirror, &done));
        let mut report = ChangeReport::of_topics(done);
        admin.settle(change, before, &mut report).await;
        print_cost(change, &report);
        report.outcome(action)?;
    }
    let is_complete = all_done && (store_patterns || unmatched.is_none());
    is_complete.then_some(()).ok_or(CliError::Partly)
}

/// It goes to standard error, because scripts read the lines of standard output.
fn print_cost(change: &TopicChange, report: &ChangeReport) {
    if change.action == Action::Failover {
        let plan = ChangePlan::of_request(change.clone(), ChangeReport::default());
        eprint!("{}", render::failover::result(&plan, report, Layout::Full));
    }
}

/// `--dry-run` for the topics that it matched.
async fn preview(
    options: &Options,
    admin: &Admin,
    change: &TopicChange,
    topics: &[String],
) -> Result<(), CliError> {
    let names = Layout::Full.lines("", topics);
    match change.action {
        Action::Failover => {
            let preview = admin.preview_failover(change, topics).await;
            let plan = ChangePlan::of_request(change.clone(), preview);
            let preview = &plan.expected;
            if options.json {
                let mut report = json!(preview.loss);
                report["consistency"] = json!(preview.consistency);
                report["verdict"] = json!(preview.verdict);
                println!("{report:#}");
            } else {
                print!("{names}");
                eprint!("{}", render::failover::preview(&plan, Layout::Full));
            }
            if preview.loss.as_ref().is_some_and(|loss| loss.is_partial) {
                return Err(CliError::Partly);
            }
        }
        Action::Add => {
            let preview = admin.preview_truncation(&change.mirror, topics).await?;
            if options.json {
                println!("{:#}", json!({"topics": topics, "partitions": preview}));
            } else if preview.partitions.is_empty() {
                print!("{names}");
            } else {
                print!(
                    "{names}\n{}",
                    render::truncation_preview(&preview, Layout::Full)
                );
            }
            preview.outcome()?;
        }
        _ => print!("{names}"),
    }
    Ok(())
}

fn print_no_topics(options: &Options, change: &TopicChange) -> Result<(), CliError> {
    let mirror = &change.mirror;
    if change.action == Action::Recover {
        println!("No failed partitions found");
    } else if change.store_patterns && !change.dry_run {
        println!(
            "No matching topics found yet. Patterns saved to mirror {mirror} for auto-discovery."
        );
    } else if options.all_topics {
        return Err(AdminError::NoMatch(vec![".*".into()]).into());
    } else {
        return Err(AdminError::NoMatch(options.topics.clone()).into());
    }
    Ok(())
}

/// Prints errors; gives the topics without an error, sorted, and whether these are all.
fn print_errors(options: &Options, mut results: Vec<TopicResult>) -> (Vec<String>, bool) {
    results.sort_by(|a, b| a.topic.cmp(&b.topic));
    let total = results.len();
    let mut done = Vec::new();
    for result in results {
        match result.error {
            None => done.push(result.topic),
            Some(text) => eprintln!(
                "Failed to {} topic {}: {text}",
                options.verb.word(),
                result.topic
            ),
        }
    }
    let all_done = done.len() == total;
    (done, all_done)
}

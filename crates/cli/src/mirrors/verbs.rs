//! Runs a checked command: connects to the destination, sends the requests of the verb, and prints
//! the results to standard output and the problems to standard error.
//!
//! Not here: the form of the requests (`destination`), tables and JSON (`report`), and the texts of
//! the two tools (`tool_style`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tarn_types::now_ms;
use tarn_wire::Str;
use tarn_wire::messages as m;

use super::destination::{Description, Destination, Implementation};
use super::options::{Options, Verb};
use super::progress::Progress;
use super::report::MirrorRow;
use super::tool_style::ToolStyle;
use super::topic_results::{TopicResult, topic_results};
use super::{failure, history, loss, prototype, report};
use crate::{CliError, properties};

/// Pause between two descriptions while `--wait` waits.
const POLL: Duration = Duration::from_millis(200);
/// Of how many partitions `--wait` tells why they are late.
const REASONS_MAX: usize = 5;
/// Operation of IncrementalAlterConfigs: set the value.
pub(super) const SET: i8 = 0;
/// Operation of IncrementalAlterConfigs: reset the key to its default.
const DELETE: i8 = 1;
/// Operation of IncrementalAlterConfigs: remove elements of a list.
const SUBTRACT: i8 = 3;
/// Mirror key with the patterns whose matches at the source join the mirror at every refresh.
const INCLUDE_KEY: &str = "mirror.topics.include";

/// Runs one checked command.
pub(crate) async fn run(style: ToolStyle, options: &Options) -> Result<(), CliError> {
    let security = super::security(options.command_config.as_deref())?;
    // Read before any request is sent, so that an invalid file changes nothing.
    let config = options
        .mirror_config
        .as_deref()
        .map(properties::read)
        .transpose()?
        .unwrap_or_default();
    let revision = style.revision(options.verb);
    let destination = Destination::connect(&options.bootstrap, &security, revision).await?;
    let mirror = options.mirror.as_deref().unwrap_or_default();
    match options.verb {
        Verb::Verify => super::verify::run(options, &destination, mirror).await?,
        Verb::Create => {
            let config = prototype::complete_config(&destination, mirror, config).await?;
            destination
                .create(mirror, &config, options.allow_unreachable)
                .await?;
            println!("Created mirror {mirror}");
        }
        Verb::Promote => super::promote::run(options, &destination, mirror).await?,
        Verb::Drill => super::drill::run(options, &destination, mirror).await?,
        Verb::Alter => {
            destination.alter(mirror, changes(config, options)).await?;
            println!("Altered mirror {mirror}");
        }
        Verb::History => history::run(options, &destination, mirror).await?,
        Verb::Delete => {
            destination.delete(mirror).await?;
            println!("Deleted mirror {mirror}");
        }
        Verb::Cut => super::cuts::run(options, &destination).await?,
        Verb::List => list(style, options, &destination).await?,
        Verb::Describe if options.own.has("groups") => {
            let mirrors = listed(options, &destination).await?;
            super::groups::describe(options, &destination, mirrors).await?
        }
        Verb::Describe if options.config => show_config(options, &destination).await?,
        Verb::Describe => describe(style, options, &destination).await?,
        Verb::Add | Verb::Remove | Verb::Pause | Verb::Resume => {
            change_topics(style, options, &destination, mirror).await?
        }
    }
    Ok(())
}

/// What alter changes: keys of `--mirror-config` and `--add-config` are set, keys of
/// `--delete-config` reset.
fn changes(config: Vec<(String, String)>, options: &Options) -> Vec<(String, i8, Option<String>)> {
    let set = config
        .into_iter()
        .chain(options.add_config.iter().cloned())
        .map(|(key, value)| (key, SET, Some(value)));
    set.chain(
        options
            .delete_config
            .iter()
            .map(|key| (key.clone(), DELETE, None)),
    )
    .collect()
}

/// The mirror of `--mirror`, which must exist, or all mirrors.
async fn listed(options: &Options, destination: &Destination) -> Result<Vec<MirrorRow>, CliError> {
    let mut rows = destination.list().await?;
    if let Some(mirror) = &options.mirror {
        rows.retain(|r| r.mirror == *mirror);
        if rows.is_empty() {
            return Err(CliError::failed(failure::unknown_mirror(mirror)));
        }
    }
    Ok(rows)
}

async fn list(
    style: ToolStyle,
    options: &Options,
    destination: &Destination,
) -> Result<(), CliError> {
    let rows = listed(options, destination).await?;
    let text = if options.json {
        report::list_json(&rows)
    } else {
        report::list_table(style, &rows)
    };
    print!("{text}");
    Ok(())
}

async fn describe(
    style: ToolStyle,
    options: &Options,
    destination: &Destination,
) -> Result<(), CliError> {
    let Description {
        mut rows,
        notices,
        unreachable_brokers,
    } = destination.describe(options.mirror.as_deref()).await?;
    if options.mirror.is_some() && rows.is_empty() {
        // The prototype describes a mirror that does not exist as one without partitions.
        listed(options, destination).await?;
    }
    let unreachable = report::unreachable_lines(&rows, now_ms());
    let all_notices = options.own.has("notices");
    let problems = report::notice_lines(if all_notices { &[] } else { &notices }, &rows);
    if options.failed {
        rows.retain(|r| r.state == "FAILED");
    }
    let text = match (options.json, options.failed) {
        (json, _) if all_notices => report::notices_report(&notices, json),
        (true, _) if options.own.has("lag") => super::lag::lag_json(&rows),
        (false, _) if options.own.has("lag") => super::lag::lag_table(&rows),
        (true, _) => report::describe_json(style, &rows, &notices),
        (false, true) => report::failed_table(&rows, destination.retry_attempts_max().await),
        (false, false) => report::describe_table(style, &rows),
    };
    print!("{text}");
    for line in unreachable
        .iter()
        .chain(&problems)
        .chain(&unreachable_brokers)
    {
        eprintln!("{line}");
    }
    if unreachable_brokers.is_empty() {
        Ok(())
    } else {
        Err(CliError::Partly)
    }
}

/// The configuration of one mirror, or of all.
async fn show_config(options: &Options, destination: &Destination) -> Result<(), CliError> {
    let mut rows = Vec::new();
    for mirror in listed(options, destination).await? {
        rows.extend(destination.config_rows(&mirror.mirror).await?);
    }
    let text = if options.json {
        report::config_json(&rows)
    } else {
        report::config_table(&rows)
    };
    print!("{text}");
    Ok(())
}

/// Add, remove, pause, resume.
async fn change_topics(
    style: ToolStyle,
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    // `--start` of July 2026 stores its patterns in the same request: a request that is refused
    // stores none.
    let store_patterns = style == ToolStyle::ClusterMirrors && options.verb == Verb::Add;
    let results = match destination.implementation {
        Implementation::Tarn => {
            change_topics_of_tarn(options, destination, mirror, store_patterns).await?
        }
        Implementation::Prototype(revision) => {
            prototype::change_topics(options, destination, revision, mirror, store_patterns).await?
        }
    };
    let is_failover = options.verb == Verb::Remove;
    let is_tarn = destination.implementation == Implementation::Tarn;
    let tells_loss = options.json || (is_tarn && !options.own.has("no-table"));
    if options.dry_run
        && (is_failover || options.verb == Verb::Add)
        && tells_loss
        && !results.is_empty()
    {
        let (done, all_done) = print_errors(options, results);
        match is_failover {
            true => loss::preview(destination, mirror, &done, options.json).await?,
            false => super::cuts::preview::print(options, destination, &done).await?,
        }
        return all_done.then_some(()).ok_or(CliError::Partly);
    }
    if options.dry_run {
        return print_dry_run(options, results);
    }
    if results.is_empty() && store_patterns {
        println!(
            "No matching topics found yet. Patterns saved to mirror {mirror} for auto-discovery."
        );
        return Ok(());
    }
    if results.is_empty() {
        return Err(no_match(options));
    }
    if is_failover {
        remove_stored_patterns(destination, mirror, options).await;
    }
    let (done, all_done) = print_results(style, options, mirror, results);
    let waited = match options.wait {
        Some(limit) => wait(destination, options, mirror, &done, limit).await,
        None => Ok(()),
    };
    if is_failover && tells_loss {
        loss::after_failover(destination, mirror, &done, options.wait.is_some()).await;
    }
    waited?;
    if all_done {
        Ok(())
    } else {
        Err(CliError::Partly)
    }
}

fn no_match(options: &Options) -> CliError {
    let pattern = if options.all_topics {
        ".*".to_owned()
    } else {
        options.topics.join(",")
    };
    CliError::failed(format!("No topics matching pattern '{pattern}' found"))
}

/// Prints what `--dry-run` found: the topics that would be changed, and errors.
fn print_dry_run(options: &Options, results: Vec<TopicResult>) -> Result<(), CliError> {
    if results.is_empty() {
        return Err(no_match(options));
    }
    let (done, all_done) = print_errors(options, results);
    for topic in done {
        println!("{topic}");
    }
    if all_done {
        Ok(())
    } else {
        Err(CliError::Partly)
    }
}

/// Prints errors and the success line; gives the topics without an error, sorted, and whether these
/// are all.
fn print_results(
    style: ToolStyle,
    options: &Options,
    mirror: &str,
    results: Vec<TopicResult>,
) -> (Vec<String>, bool) {
    let (done, all_done) = print_errors(options, results);
    if !done.is_empty() {
        println!("{}", style.done(options.verb, mirror, &done));
    }
    (done, all_done)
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

/// The requests of April 2026 with the tagged fields of Tarn: the broker resolves the patterns.
async fn change_topics_of_tarn(
    options: &Options,
    destination: &Destination,
    mirror: &str,
    store_patterns: bool,
) -> Result<Vec<TopicResult>, CliError> {
    let patterns: Vec<Str> = options
        .topics
        .iter()
        .map(|p| Str::from(p.as_str()))
        .collect();
    let (mirror_name, validate_only, all_topics) =
        (Str::from(mirror), options.dry_run, options.all_topics);
    let revision = destination.revision();
    macro_rules! results {
        ($request:expr) => {{
            let answer = destination.call(&$request).await?;
            topic_results!(revision, mirror, answer)
        }};
    }
    match options.verb {
        Verb::Add => results!(m::AddTopicsToMirrorRequest {
            mirror_name,
            patterns,
            exclude_patterns: options
                .exclude
                .iter()
                .map(|p| Str::from(p.as_str()))
                .collect(),
            replication_factor: options.replication_factor.unwrap_or(-1),
            validate_only,
            store_patterns,
            ..Default::default()
        }),
        Verb::Remove => results!(m::RemoveTopicsFromMirrorRequest {
            mirror_name,
            patterns,
            all_topics,
            validate_only,
            ..Default::default()
        }),
        Verb::Pause => results!(m::PauseMirrorTopicsRequest {
            mirror_name,
            patterns,
            all_topics,
            validate_only,
            ..Default::default()
        }),
        _ => results!(m::ResumeMirrorTopicsRequest {
            mirror_name,
            patterns,
            all_topics,
            validate_only,
            ..Default::default()
        }),
    }
}

/// Removes the patterns of the command from those stored with the mirror, or its topics would join
/// again at the next refresh. The topics are removed already, so an error is only printed.
pub(super) async fn remove_stored_patterns(
    destination: &Destination,
    mirror: &str,
    options: &Options,
) {
    let config = match destination.mirror_config(mirror).await {
        Ok(config) => config,
        Err(e) => {
            eprintln!(
                "Could not read {INCLUDE_KEY} of mirror {mirror}, so its patterns were not \
                 removed: {e}"
            );
            return;
        }
    };
    let Some((_, include)) = config.iter().find(|(key, _)| key == INCLUDE_KEY) else {
        return;
    };
    let included = super::patterns::comma_list(include);
    let removed: Vec<String> = options
        .topics
        .iter()
        .filter(|p| included.contains(p))
        .cloned()
        .collect();
    if removed.is_empty() {
        return;
    }
    // A stop needs only the rights that stored the pattern. An alter needs more, and is for
    // clusters that do not take this request of July 2026.
    if destination.implementation == Implementation::Tarn {
        let stop = m::StopMirrorTopicsRequest {
            mirror_name: mirror.into(),
            patterns: removed.iter().map(Str::from).collect(),
            ..Default::default()
        };
        if destination
            .call(&stop)
            .await
            .is_ok_and(|it| it.error_code == 0)
        {
            return;
        }
    }
    if let Err(e) = destination
        .alter(
            mirror,
            vec![(INCLUDE_KEY.into(), SUBTRACT, Some(removed.join(",")))],
        )
        .await
    {
        eprintln!("Could not remove the pattern from {INCLUDE_KEY} of mirror {mirror}: {e}");
    }
}

/// Waits until all partitions of `topics` have the state that the verb leads to.
async fn wait(
    destination: &Destination,
    options: &Options,
    mirror: &str,
    topics: &[String],
    limit: Duration,
) -> Result<(), CliError> {
    let deadline = Instant::now() + limit;
    let target = options.verb.target_state();
    let progress = Progress::new(format!("topics {target}"));
    loop {
        let rows = destination.describe(Some(mirror)).await?.rows;
        let mut arrived: BTreeMap<&str, bool> = BTreeMap::new();
        for row in &rows {
            *arrived.entry(&row.topic).or_insert(true) &= row.state == target;
        }
        let names = topics.iter().map(String::as_str);
        let waiting: Vec<&str> = names.filter(|it| arrived.get(it) != Some(&true)).collect();
        progress
            .of(topics.len() as u64)
            .set((topics.len() - waiting.len()) as u64);
        progress.say(
            waiting
                .first()
                .map_or(String::new(), |it| format!("(not yet: {it})")),
        );
        if waiting.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let late = rows
                .iter()
                .filter(|row| row.state != target && waiting.contains(&row.topic.as_str()));
            let reasons = late.filter_map(|row| {
                let (topic, text) = (&row.topic, row.error_message.as_ref()?);
                Some(format!(
                    "\n{topic}-{} is {}: {text}",
                    row.partition, row.state
                ))
            });
            let reasons: String = reasons.take(REASONS_MAX).collect();
            return Err(CliError::TimedOut(format!(
                "Not {target} within {} ms: {}{reasons}",
                limit.as_millis(),
                waiting.join(", ")
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}

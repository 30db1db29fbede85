//! Runs a checked command: connects to the destination, sends the requests of the verb, and prints
//! the results to standard output and the problems to standard error.
//!
//! Not here: the form of the requests (`destination`), tables and JSON (`report`), and the texts of
//! the two tools (`tool_style`).

use std::collections::BTreeSet;

use tarn_mirror::findings::FindingKind;
use tarn_mirror::promotion::{FENCE_NOTICE, manual_lift_command};
use tarn_types::now_ms;
use tarn_wire::Str;
use tarn_wire::messages as m;

use super::destination::{Description, Destination, Implementation};
use super::options::{Options, Verb};
use super::report::MirrorRow;
use super::selection::{self, Selection};
use super::tool_style::ToolStyle;
use super::topic_results::{TopicResult, topic_results};
use super::wait::{EarlierFailures, wait};
use super::{failure, findings, history, loss, prototype, report};
use crate::{CliError, properties};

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
        .map(properties::mirror_config)
        .transpose()?
        .unwrap_or_default();
    let revision = style.revision(options.verb);
    let destination = Destination::connect(&options.bootstrap, &security, revision).await?;
    let mirror = options.mirror.as_deref().unwrap_or_default();
    match options.verb {
        Verb::Verify => super::verify::run(options, &destination, mirror).await?,
        Verb::Create => {
            let mut config = config;
            config.retain(|(key, _)| options.add_config.iter().all(|it| it.0 != *key));
            config.extend(options.add_config.iter().cloned());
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
        Verb::Delete => delete(&destination, mirror).await?,
        Verb::Cut => super::cuts::run(options, &destination).await?,
        Verb::List => list(style, options, &destination).await?,
        Verb::Describe if options.own.has("groups") => {
            let mirrors = listed(options, &destination).await?;
            super::groups::describe(options, &destination, mirrors).await?
        }
        Verb::Describe if options.config => show_config(options, &destination).await?,
        Verb::Describe => describe(style, options, &destination).await?,
        Verb::Add | Verb::Remove | Verb::Pause | Verb::Resume | Verb::Recover => {
            change_topics(style, options, &destination, mirror).await?
        }
    }
    Ok(())
}

/// Fences stay at the source, where they keep old producers out. No mirror can lift them later.
async fn delete(destination: &Destination, mirror: &str) -> Result<(), CliError> {
    let description = destination.describe(Some(mirror)).await;
    destination.delete(mirror).await?;
    println!("Deleted mirror {mirror}");
    let cluster_id = destination.cluster.view().cluster_id.unwrap_or_default();
    let notices = description.into_iter().flat_map(|it| it.notices);
    for topic in notices
        .filter(|it| it.kind == FENCE_NOTICE)
        .map(|it| it.item)
    {
        let command = manual_lift_command(&cluster_id, mirror, &topic);
        eprintln!(
            "Warning: topic {topic} is still fenced at the source. To lift the fence: {command}"
        );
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
        mut notices,
        unreachable_brokers,
    } = destination.describe(options.mirror.as_deref()).await?;
    if options.mirror.is_some() && rows.is_empty() {
        // The prototype describes a mirror that does not exist as one without partitions.
        listed(options, destination).await?;
    }
    let unjoined = notices
        .iter()
        .filter(|it| it.kind == report::JOIN)
        .map(|it| &it.item);
    let known: BTreeSet<String> = rows
        .iter()
        .map(|it| &it.topic)
        .chain(unjoined)
        .cloned()
        .collect();
    let topics = selection::choose(&options.topics, known.iter().map(String::as_str))?;
    rows.retain(|it| topics.contains(&it.topic));
    notices.retain(|it| topics.contains(&it.item) || !known.contains(&it.item));
    let unreachable = [
        report::unreachable_lines(&rows, now_ms()),
        report::stalled_lines(&rows),
    ]
    .concat();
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

/// Add, remove, pause, resume, recover.
async fn change_topics(
    style: ToolStyle,
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    // `--start` of July 2026 stores its patterns in the same request: a request that is refused
    // stores none.
    let store_patterns = style == ToolStyle::ClusterMirrors && options.verb == Verb::Add;
    let is_failover = options.verb == Verb::Remove;
    // A typo must not hold up the failover of other topics, and stored patterns may match later.
    if !is_failover && !store_patterns && options.topics.len() > 1 {
        check_patterns(options, destination, mirror).await?;
    }
    let is_tarn = destination.implementation == Implementation::Tarn;
    let tells_loss = options.json || (is_tarn && !options.own.has("no-table"));
    let known = match is_failover && tells_loss && !options.dry_run {
        true => loss::quick_findings(options, destination, mirror).await,
        false => BTreeSet::new(),
    };
    let earlier = EarlierFailures::read(options, destination, mirror).await;
    let results = send(options, destination, mirror, store_patterns).await?;
    if results.is_empty() {
        return print_no_topics(options, mirror, store_patterns);
    }
    let mut selection = Selection::new(&options.topics, results.iter().map(|it| it.topic.as_str()));
    selection.print_warnings();
    if is_failover && (!options.dry_run || !selection.unmatched.is_empty()) {
        let stored = remove_stored_patterns(destination, mirror, options).await;
        selection.unmatched.retain(|it| !stored.contains(it));
    }
    let unmatched = selection
        .check()
        .err()
        .filter(|_| is_failover || store_patterns);
    unmatched.iter().for_each(|error| eprintln!("{error}"));
    let (done, all_done) = print_errors(options, results);
    if options.dry_run {
        match options.verb {
            Verb::Remove if tells_loss => {
                loss::preview(options, destination, mirror, &done).await?
            }
            Verb::Add if tells_loss => {
                super::cuts::preview::print(options, destination, &done).await?
            }
            _ => done.iter().for_each(|topic| println!("{topic}")),
        }
    } else if !done.is_empty() {
        println!("{}", style.done(options.verb, mirror, &done));
        let waited = match options.wait {
            Some(limit) => wait(destination, options, mirror, &done, limit, earlier.as_ref()).await,
            None => Ok(()),
        };
        if is_failover && tells_loss {
            loss::after_failover(options, destination, mirror, &done, known).await;
        } else if is_tarn && options.verb == Verb::Add {
            let found = loss::quick_findings(options, destination, mirror).await;
            eprint!(
                "{}",
                findings::warnings(found.iter().filter(|it| it.kind == FindingKind::Retention))
            );
        }
        waited?;
    }
    (all_done && (store_patterns || unmatched.is_none()))
        .then_some(())
        .ok_or(CliError::Partly)
}

async fn send(
    options: &Options,
    destination: &Destination,
    mirror: &str,
    store_patterns: bool,
) -> Result<Vec<TopicResult>, CliError> {
    match destination.implementation {
        _ if options.verb == Verb::Recover => recover(options, destination, mirror).await,
        Implementation::Tarn => {
            change_topics_of_tarn(options, destination, mirror, store_patterns).await
        }
        Implementation::Prototype(revision) => {
            prototype::change_topics(options, destination, revision, mirror, store_patterns).await
        }
    }
}

/// Rejects the command if one of its patterns matches nothing.
async fn check_patterns(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    let names: Vec<String> = if options.verb == Verb::Add {
        let dry_run = Options {
            dry_run: true,
            exclude: Vec::new(),
            ..options.clone()
        };
        let results = send(&dry_run, destination, mirror, false).await?;
        results.into_iter().map(|it| it.topic).collect()
    } else {
        let rows = destination.describe(Some(mirror)).await?.rows;
        rows.into_iter().map(|it| it.topic).collect()
    };
    // Without any name the request itself fails, with a more precise error.
    if names.is_empty() {
        return Ok(());
    }
    Selection::new(&options.topics, names.iter().map(String::as_str)).check()
}

/// Resumes the topics that have a FAILED partition and should be mirrored, which retries them.
async fn recover(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<Vec<TopicResult>, CliError> {
    listed(options, destination).await?;
    let rows = destination.describe(Some(mirror)).await?.rows;
    let selection = Selection::new(&options.topics, rows.iter().map(|it| it.topic.as_str()));
    selection.check()?;
    let failed = rows.into_iter().filter(|row| {
        let is_mirrored = row
            .desired_state
            .as_deref()
            .is_none_or(|it| it == options.verb.target_state());
        row.is_failed() && is_mirrored && selection.topics.contains(&row.topic)
    });
    let mut topics: Vec<String> = failed.map(|row| row.topic).collect();
    topics.dedup();
    if options.dry_run || topics.is_empty() {
        return Ok(topics
            .into_iter()
            .map(|topic| TopicResult { topic, error: None })
            .collect());
    }
    prototype::change_named(
        Verb::Resume,
        destination,
        destination.revision(),
        mirror,
        &topics,
    )
    .await
}

fn print_no_topics(options: &Options, mirror: &str, store_patterns: bool) -> Result<(), CliError> {
    if options.verb == Verb::Recover {
        println!("No failed partitions found");
    } else if store_patterns && !options.dry_run {
        println!(
            "No matching topics found yet. Patterns saved to mirror {mirror} for auto-discovery."
        );
    } else if options.all_topics {
        return Err(selection::no_match(".*"));
    } else {
        return Err(selection::no_match(&options.topics.join(",")));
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
/// Returns the patterns that were stored; a dry run does only that.
pub(super) async fn remove_stored_patterns(
    destination: &Destination,
    mirror: &str,
    options: &Options,
) -> Vec<String> {
    let config = match destination.mirror_config(mirror).await {
        Ok(config) => config,
        Err(e) => {
            eprintln!(
                "Could not read {INCLUDE_KEY} of mirror {mirror}, so its patterns were not \
                 removed: {e}"
            );
            return Vec::new();
        }
    };
    let Some((_, include)) = config.iter().find(|(key, _)| key == INCLUDE_KEY) else {
        return Vec::new();
    };
    let included = super::patterns::comma_list(include);
    let removed: Vec<String> = options
        .topics
        .iter()
        .filter(|p| included.contains(p))
        .cloned()
        .collect();
    if removed.is_empty() || options.dry_run {
        return removed;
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
            return removed;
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
    removed
}

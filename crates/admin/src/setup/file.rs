//! Chooses the configs of a mirror, and writes them as a commented file. Pure.
//!
//! The file has only what describes the site. The protections are defaults of every mirror.
//!
//! Comments are fixed texts. Names from a cluster appear only in quoted values.

use std::collections::BTreeSet;

use tarn_mirror_model::accepted::ACCEPT_AFTER;
use tarn_mirror_model::config::applications::OFFSET_GAP;
use tarn_mirror_model::config::patterns::{Patterns, escaped, exactly};
use tarn_mirror_model::config::policy;
use tarn_mirror_model::config::{BOOTSTRAP_SERVERS, MirrorConfig, TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_mirror_model::promotion::fence::SourceFences;
use tarn_mirror_model::verify::BUDGET_PERCENT;
use tarn_wire::Str;

use super::facts::{Authorizer, Facts, SetupRequest};
use super::permissions::FENCE;

/// The offset gap for a site whose applications store their own offsets.
pub const USUAL_OFFSET_GAP: i32 = 1_000_000;
/// More prefixes than this are not those of Flink jobs, and would make the file unreadable.
const FLINK_JOBS_MAX: usize = 100;

/// Whether to set a config, or why not.
type Decision = Result<(), &'static str>;

struct Choice {
    purpose: &'static str,
    key: &'static str,
    /// In YAML.
    value: String,
    decision: Decision,
}

fn choice(key: &'static str, value: &str, decision: Decision, purpose: &'static str) -> Choice {
    Choice {
        purpose,
        key,
        value: value.to_owned(),
        decision,
    }
}

fn require(condition: bool, otherwise: &'static str) -> Decision {
    condition.then_some(()).ok_or(otherwise)
}

/// A YAML string on one line of printable ASCII.
fn quoted(text: &str) -> String {
    let escape = |character: char| match character {
        '"' | '\\' => format!("\\{character}"),
        ' '..='~' => character.to_string(),
        _ => format!("\\U{:08x}", u32::from(character)),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

fn list(entries: impl IntoIterator<Item = String>) -> String {
    let entries = Vec::from_iter(entries.into_iter().map(|entry| quoted(&entry)));
    format!("[{}]", entries.join(", "))
}

/// The value of `mirror.topics.exclude` for the internal topics and these.
pub(super) fn exclusions(topics: &BTreeSet<String>) -> String {
    let names = topics.iter().map(|name| exactly(name));
    list(["__.*".to_owned()].into_iter().chain(names))
}

fn fence(facts: &Facts) -> Decision {
    let acls = match &facts.source.authorizer {
        Some(Authorizer::Enabled(acls)) => acls.clone(),
        Some(Authorizer::Disabled) => return Err("the source has no authorizer"),
        None => return Err("the ACLs could not be inspected"),
    };
    let may_alter = facts.source.granted.contains(&FENCE);
    require(may_alter, "the mirror needs ALTER on the source cluster")?;
    let topics = BTreeSet::from_iter(facts.selected().map(|(name, _)| Str::from(name)));
    let fenceable = SourceFences::new("", "", acls).fenceable(&topics);
    require(fenceable == topics, "some topics have no ACL at the source")
}

fn what_to_copy(facts: &Facts) -> Vec<Choice> {
    let purpose = "Mirror every topic, also those that are created later.";
    let mut choices = vec![choice(TOPICS_INCLUDE, "\".*\"", Ok(()), purpose)];
    let taken = &facts.destination.taken_topics;
    if !taken.is_empty() {
        let excluded = exclusions(taken);
        let purpose = "Except those that the destination already has.";
        choices.push(choice(TOPICS_EXCLUDE, &excluded, Ok(()), purpose));
    }
    choices
}

fn how_to_fail_over(facts: &Facts) -> Choice {
    choice(
        policy::FENCE,
        "true",
        fence(facts),
        "After a failover, deny writes at the source as soon as it responds.",
    )
}

pub(super) fn knows_offset_gap(request: &SetupRequest, facts: &Facts) -> bool {
    request.offset_gap.is_some()
        || request.configs.iter().any(|(key, _)| key == OFFSET_GAP)
        || facts.source.shows_stored_offsets()
}

fn for_applications(request: &SetupRequest, facts: &Facts) -> Vec<Choice> {
    let source = &facts.source;
    let jobs = source.flink_jobs();
    let has_jobs = !jobs.possible.is_empty();
    let spark_inputs = Vec::from_iter(source.spark_inputs.iter().flatten());
    let undecided = "only you know the applications, so check --strict fails until you set it";
    let mut choices = vec![choice(
        OFFSET_GAP,
        &request.offset_gap.unwrap_or(USUAL_OFFSET_GAP).to_string(),
        require(knows_offset_gap(request, facts), undecided),
        "Skip this many offsets at a failover. Applications that store their own offsets need\n\
         a gap: Flink, Spark, Quix Streams, and sinks that deduplicate by offset. Without\n\
         them, 0 makes the return to Kafka simpler.",
    )];
    if !spark_inputs.is_empty() {
        choices.push(choice(
            "mirror.failover.offset.gap.immediate.topics",
            &list(spark_inputs.iter().map(|name| exactly(name))),
            Ok(()),
            "The inputs of Spark queries.",
        ));
    }
    if !jobs.confirmed.is_empty() {
        choices.push(two_phase_ids(&jobs.confirmed, Ok(())));
    } else if has_jobs {
        let reason = "__transaction_state was unreadable, or did not show that these are Flink's";
        choices.push(two_phase_ids(&jobs.possible, Err(reason)));
    }
    choices
}

/// A failover trusts the listed ids to have one transaction in each epoch.
fn two_phase_ids(jobs: &BTreeSet<&str>, decision: Decision) -> Choice {
    let patterns = jobs.iter().take(FLINK_JOBS_MAX);
    let mut patterns = Vec::from_iter(patterns.map(|job| escaped(job) + "-[0-9]+-[0-9]+"));
    let fits = jobs.len() <= FLINK_JOBS_MAX && Patterns::new(&patterns).is_ok();
    if !fits {
        patterns = vec!["PREFIX-.*".into()];
    }
    let too_many = "the ids of Flink's form are too many or too long to list";
    choice(
        "mirror.transactions.two.phase.ids",
        &list(patterns),
        decision.and(require(fits, too_many)),
        "Let Flink jobs repeat their commits. Never list the ids of other applications.",
    )
}

fn load_on_the_source() -> [Choice; 3] {
    [
        choice(
            "mirror.fetch.linger.ms",
            "250",
            Err("a failover loses less with the default of at most 25"),
            "Fetch less often, which saves about a third of the mirror's CPU on both clusters.\n\
             Cost: a failover can lose this many more milliseconds of records, or twice as\n\
             many before Kafka 2.8.",
        ),
        choice(
            "mirror.verify.continuous",
            "true",
            Ok(()),
            "Compare the copy with the source every day. This reads the source again.",
        ),
        choice(
            BUDGET_PERCENT,
            "10",
            Ok(()),
            "Compare only samples, and the records around restarts and leader changes.\n\
             Cost: the source sends this many percent more than the mirror copies, and a\n\
             difference elsewhere can go unnoticed. Without it, each round reads every record.",
        ),
    ]
}

fn safeguards(facts: &Facts) -> Vec<Choice> {
    let destination = &facts.destination;
    let mut choices = vec![
        choice(
            ACCEPT_AFTER,
            "7d",
            Err("only you know whether a deletion was intended"),
            "Delete the copy of a topic this long after the source has deleted the topic.",
        ),
        choice(
            "mirror.check.max.rpo.ms",
            "60s",
            Err("this is the default"),
            "The RPO target. The check fails if a failover could lose older records.",
        ),
    ];
    if facts.unmatched_replicas().is_some() {
        choices.push(choice(
            "mirror.check.ignore.items",
            "[replication]",
            Err("more replicas are safer"),
            "Accept fewer replicas than at the source. The check then ignores lagging ones too.",
        ));
    }
    if destination.creates_topics == Some(false) {
        choices.push(choice(
            "mirror.check.ignore.names",
            "[auto.create.topics.enable]",
            Ok(()),
            "Accept that clients cannot create a topic on the destination by using it.",
        ));
    }
    choices
}

pub(super) fn yaml(request: &SetupRequest, facts: &Facts) -> String {
    let given = MirrorConfig::new(request.configs.iter().cloned());
    let mut text = "# Written by tarn mirror setup, for tarn mirror apply.\n".to_owned();
    for unknown in &facts.unknown {
        text += &format!("# Not inspected: {}.\n", unknown.subject);
    }
    text += &format!("mirrors:\n  {}:\n", quoted(&request.mirror));
    if given.get(BOOTSTRAP_SERVERS).is_none() {
        text += &format!("    source: {}\n", quoted(&request.source));
    }
    if let Some(path) = &request.config_file {
        text += &format!("    config-file: {}\n", quoted(path));
    }
    text += "    configs:\n";
    let mut choices = what_to_copy(facts);
    choices.push(how_to_fail_over(facts));
    choices.extend(for_applications(request, facts));
    choices.extend(load_on_the_source());
    choices.extend(safeguards(facts));
    for choice in choices {
        let line = format!("{}: {}", choice.key, choice.value);
        let is_free = require(given.get(choice.key).is_none(), "the config-file sets it");
        for comment in choice.purpose.lines() {
            text += &format!("      # {comment}\n");
        }
        text += &match is_free.and(choice.decision) {
            Ok(()) => format!("      {line}\n"),
            Err(reason) => format!("      # Not set: {reason}.\n      # {line}\n"),
        };
    }
    text
}

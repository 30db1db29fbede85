//! Chooses the configs of a mirror, and writes them as a commented file. Pure.
//!
//! Comments are fixed texts. Names from a cluster appear only in quoted values.

use std::collections::BTreeSet;

use tarn_metadata::{ARCHIVE_FORMAT, WAY_BACK_FORMAT};
use tarn_mirror_model::accepted::ACCEPT_AFTER;
use tarn_mirror_model::config::exclusions::MIN_ISR_SYNC;
use tarn_mirror_model::config::patterns::{Patterns, escaped, exactly};
use tarn_mirror_model::config::policy::{self, POLICY_FORMAT};
use tarn_mirror_model::config::{BOOTSTRAP_SERVERS, MirrorConfig, TOPICS_EXCLUDE, TOPICS_INCLUDE};
use tarn_mirror_model::promotion::fence::SourceFences;
use tarn_mirror_model::verify::BUDGET_PERCENT;
use tarn_types::topics::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use tarn_wire::Str;

use super::facts::{Authorizer, Facts, SetupRequest};
use super::permissions::{FENCE, GROUPS, TOPICS, TRANSACTIONS};

/// More prefixes than this are not those of Flink jobs, and would make the file unreadable.
const FLINK_JOBS_MAX: usize = 100;
const NOT_FINALIZED: &str = "the destination's upgrade is not finalized";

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

fn finalized(facts: &Facts) -> Decision {
    require(
        facts.destination.format_level >= POLICY_FORMAT,
        NOT_FINALIZED,
    )
}

fn acl_sync(facts: &Facts) -> Decision {
    match (&facts.source.authorizer, &facts.destination.authorizer) {
        (Some(Authorizer::Disabled), _) => Err("the source has no authorizer"),
        (_, Some(Authorizer::Disabled)) => Err("the destination has no authorizer"),
        (None, _) | (_, None) => Err("the ACLs could not be inspected"),
        (Some(_), Some(_)) => Ok(()),
    }
}

fn consistent_failover(facts: &Facts) -> Decision {
    let source = &facts.source;
    let connect = Patterns::new(&MirrorConfig::default().connect_offsets_topics());
    let connect = connect.unwrap_or_default();
    let has_state = source.topics.contains_key(TRANSACTION_STATE);
    let has_ids = source.transactional_ids.iter().flatten().next().is_some();
    let has_connect = facts.selected().any(|(name, _)| connect.matches(name));
    let sees_all_topics = !source.denied.contains(&TOPICS);
    if !has_state && !has_ids && !has_connect {
        let is_certain = sees_all_topics && source.transactional_ids.is_some();
        require(
            is_certain,
            "the source's transactions could not be inspected",
        )?;
        return Err("the source has no transactions");
    }
    // A topic that is missing although it is in use is hidden, as by some hosted services.
    let is_readable = |name: &str, is_in_use: bool| match source.topics.get(name) {
        Some(topic) => topic.is_readable == Some(true),
        None => sees_all_topics && !is_in_use,
    };
    require(
        is_readable(TRANSACTION_STATE, has_ids) && is_readable(CONSUMER_OFFSETS, has_connect),
        "the mirror needs READ on __transaction_state and __consumer_offsets",
    )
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
    let too_few = "the destination has too few replicas to accept writes with a broker down";
    choices.push(choice(
        MIN_ISR_SYNC,
        "true",
        require(facts.affords_min_isr(), too_few).and(finalized(facts)),
        "Require as many in-sync replicas as each source topic does.",
    ));
    let purpose = "Copy the ACLs, so that applications keep their permissions.";
    choices.push(choice(
        "mirror.acl.sync.enable",
        "true",
        acl_sync(facts),
        purpose,
    ));
    choices
}

fn how_to_fail_over(facts: &Facts) -> [Choice; 3] {
    let finalized = finalized(facts);
    [
        choice(
            policy::CONSISTENT,
            "true",
            consistent_failover(facts).and(finalized),
            "Fail over to a point at which every transaction is whole.",
        ),
        choice(
            policy::FENCE,
            "true",
            fence(facts).and(finalized),
            "After a failover, deny writes at the source as soon as it responds.",
        ),
        choice(
            policy::REQUIRE_CHECK,
            "true",
            finalized,
            "Reject a planned switchover while tarn mirror check fails.",
        ),
    ]
}

fn for_applications(facts: &Facts) -> Vec<Choice> {
    let source = &facts.source;
    let jobs = source.flink_jobs();
    let has_jobs = !jobs.possible.is_empty();
    let spark_inputs = Vec::from_iter(source.spark_inputs.iter().flatten());
    let is_certain = source.transactional_ids.is_some()
        && source.spark_inputs.is_some()
        && !source.denied.contains(&TRANSACTIONS)
        && !source.denied.contains(&GROUPS);
    let not_found = match is_certain {
        true => "none was recognized, but most cannot be",
        false => "the applications could not be inspected",
    };
    let mut choices = vec![choice(
        "mirror.failover.offset.gap",
        "1000000",
        require(has_jobs || !spark_inputs.is_empty(), not_found),
        "Never reuse lost offsets, for applications that store their own (Flink, Spark).",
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

fn load_on_the_source(facts: &Facts) -> [Choice; 3] {
    let has_budget = facts.destination.format_level >= WAY_BACK_FORMAT;
    [
        choice(
            "mirror.fetch.linger.ms",
            "250",
            Err("a failover loses less with the default of 25"),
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
            require(has_budget, NOT_FINALIZED),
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
            "mirror.archive.retention.ms",
            "1d",
            require(destination.format_level >= ARCHIVE_FORMAT, NOT_FINALIZED),
            "Keep what the source deletes for this long, so that a mistake can be undone.",
        ),
        choice(
            ACCEPT_AFTER,
            "7d",
            Err("only you know whether a deletion was intended"),
            "Delete the copy of a topic this long after the source has deleted the topic.",
        ),
        choice(
            "mirror.check.max.rpo.ms",
            "60s",
            Ok(()),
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
    choices.extend(how_to_fail_over(facts));
    choices.extend(for_applications(facts));
    choices.extend(load_on_the_source(facts));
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

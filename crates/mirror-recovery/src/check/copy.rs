//! The items about the copy itself: `source`, `partitions` and `rpo`.

use std::collections::BTreeSet;

use tarn_metadata::DesiredState;
use tarn_mirror_control::commands::omissions::is_excluded;
use tarn_mirror_control::describe::DescribedPartition;
use tarn_mirror_model::notice::{Cause, PartitionRule};
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::words;
use tarn_mirror_model::words::span;
use tarn_security::acl::Resource;
use tarn_wire::Str;

use super::facts::Facts;
use super::report::Item::{Partitions, Rpo, Source};
use super::report::{Problem, Remedy, Report};

const EMPTY: Problem<'_> = Partitions.fail(
    "The mirror has no topic to fail over",
    "Add topics with tarn mirror add.",
    Remedy::Decide,
);
const UNDISCOVERED: Problem<'_> = EMPTY.advising(
    "Wait until the included topics have joined the mirror.",
    Remedy::Wait,
);
const RETURN: &str = "Follow tarn mirror status to return the topics, or add them to \
                      mirror.check.ignore.names.";
const ALL_FAILED_OVER: Problem<'_> =
    Partitions.fail("No topic is mirrored", RETURN, Remedy::Decide);
const LOST: Problem<'_> = Partitions.fail(
    "Failed partitions of topics that the source has lost:",
    "This cluster has the only copy. If the deletion was a mistake, tarn mirror undo --dry-run \
     shows what can return. If it was intended, run tarn mirror accept.",
    Remedy::Undo,
);
const FAILED_OVER: Problem<'_> = Partitions.warn(
    "Topics that have already failed over:",
    RETURN,
    Remedy::Decide,
);
const NOT_FETCHING: Problem<'_> = Partitions.warn(
    "Partitions that are not mirroring:",
    "Wait until they have started. They need a leader on both clusters.",
    Remedy::Wait,
);
const STALLED: Problem<'_> =
    NOT_FETCHING.advising("Resolve the error of each partition.", Remedy::ResolveError);
const CUT_OFF: Problem<'_> = NOT_FETCHING.advising(
    "Restore the connection of their leaders to the source.",
    Remedy::RestoreSource,
);
const NO_STATE: Problem<'_> = Partitions.unknown(
    "Partitions in an unknown state:",
    "Start the brokers that lead them.",
    Remedy::StartNodes,
);
const BEHIND: Problem<'_> = Rpo.fail(
    "Partitions that lag by more than the RPO limit:",
    "Let the mirror catch up. tarn mirror status shows errors and throttles.",
    Remedy::Wait,
);
const SILENT: Problem<'_> = Rpo.fail(
    "Partitions without a fetch within the RPO limit:",
    "Restore mirroring. If the source is lost, tarn mirror failover --dry-run shows the known \
     loss.",
    Remedy::RestoreSource,
);
const NO_LAG: Problem<'_> = Rpo.unknown(
    "Partitions whose lag is unknown:",
    "Wait for their first fetch. It needs a leader on both clusters.",
    Remedy::Wait,
);

pub(super) fn source(facts: &Facts, report: &mut Report) {
    report.passing(Source, "The source responds");
    if let Some(error) = &facts.survey.broker_ids.error {
        report.add(facts.reachability.failure_rule().check, &[], error);
    }
}

/// Whether topics were added by name, or the patterns select any that the source may have.
fn awaits_topics(facts: &Facts) -> bool {
    let (include, exclude) = facts.config.topic_patterns().unwrap_or_default();
    let is_selected = |name: &Str| include.matches(name) && !exclude.matches(name);
    let has_selected = match facts.survey.topics.last() {
        Some(topics) => topics.keys().any(is_selected),
        None => !include.is_empty(),
    };
    has_selected || facts.image.members_of(&facts.mirror).next().is_some()
}

fn why_empty(facts: &Facts) -> Problem<'static> {
    let mut members = facts.image.members_of(&facts.mirror);
    if members.any(|(_, member)| member.desired == DesiredState::Stopped) {
        ALL_FAILED_OVER
    } else if awaits_topics(facts) {
        UNDISCOVERED
    } else {
        EMPTY
    }
}

pub(super) fn partitions(facts: &Facts, report: &mut Report) {
    let is_source_up = facts.survey.broker_ids.error.is_none();
    let mut count = 0;
    if facts.mirrored.is_empty() {
        let text = "No topic of the mirror is being mirrored or paused";
        report.add(why_empty(facts), &[], text);
    }
    let lost = facts
        .notices
        .iter()
        .filter(|notice| notice.cause == Cause::LostTopic);
    let lost = BTreeSet::from_iter(lost.filter_map(|notice| notice.subject.topic()));
    for topic in &facts.described {
        let (name, named) = (&topic.name, &[Resource::topic(&topic.name)]);
        match facts.image.membership(name).map(|it| it.desired) {
            Some(DesiredState::Mirroring) => {}
            Some(DesiredState::Paused) => {
                let text = format_args!("{name} is paused");
                report.add(PartitionRule::PAUSED.check, named, text);
                continue;
            }
            Some(DesiredState::Stopped) if is_excluded(&facts.image, name) => {
                let text = format_args!("{name} is excluded, and is no longer mirrored");
                report.add(Partitions.note(), named, text);
                continue;
            }
            Some(DesiredState::Stopped) if !facts.ignored.matches(name) => {
                report.add(FAILED_OVER, named, format_args!("{name} has failed over"));
                continue;
            }
            _ => continue,
        }
        count += topic.partitions.len();
        for it in &topic.partitions {
            let is_waiting = it.state.is_fetching() && it.lag_detail.unknown_since_ms.is_some();
            let problem = match it.state {
                MirrorState::Failed if lost.contains(name) => LOST,
                MirrorState::Failed => PartitionRule::FAILED.check,
                MirrorState::Unknown => NO_STATE,
                state if !state.is_fetching() => NOT_FETCHING,
                // The item `source` reports a source that does not respond.
                _ if !is_source_up => continue,
                _ if it.source_fault.is_some() => CUT_OFF,
                _ if it.error.is_some() => STALLED,
                _ if is_waiting => NOT_FETCHING,
                _ => continue,
            };
            let error = it.error.as_deref();
            let error = error.or(is_waiting.then_some("it waits for a response of the source"));
            let error = error.map(|error| format!(": {error}"));
            let (index, state, error) = (it.partition, it.state, error.unwrap_or_default());
            let text = format_args!("{name}-{index} is {}{error}", state.name());
            report.add(problem, named, text);
        }
    }
    let partitions = words::count(count, "partition");
    let topics = words::count(facts.mirrored.len(), "topic");
    let lead = if is_source_up {
        "Mirroring"
    } else {
        "The mirror has"
    };
    report.passing(Partitions, format!("{lead} {partitions} of {topics}"));
}

/// The age of the oldest record that a failover could lose. While the source's end offset is
/// unknown, that includes everything since it was last known.
fn rpo_ms(partition: &DescribedPartition, now_ms: i64) -> Option<i64> {
    match partition.lag_detail.unknown_since_ms {
        Some(since_ms) => Some(partition.lag_ms.max(now_ms - since_ms).max(0)),
        None => (partition.lag_ms >= 0).then_some(partition.lag_ms),
    }
}

pub(super) fn rpo(facts: &Facts, report: &mut Report) {
    let (limit_ms, mut worst_ms) = (facts.settings.rpo_ms_max, Some(0));
    let topics = facts.described.iter();
    for topic in topics.filter(|it| facts.mirrored.contains(&it.name)) {
        let (name, named) = (&topic.name, &[Resource::topic(&topic.name)]);
        let silent = match facts.image.membership(name).map(|member| member.desired) {
            Some(DesiredState::Paused) => SILENT.with(Remedy::Resume),
            _ => SILENT,
        };
        for it in &topic.partitions {
            let (index, rpo_ms) = (it.partition, rpo_ms(it, facts.now_ms));
            worst_ms = worst_ms.zip(rpo_ms).map(|(a, b)| a.max(b));
            let (problem, text) = match rpo_ms {
                None => (NO_LAG, "has an unknown lag".to_owned()),
                Some(ms) if ms <= limit_ms => continue,
                Some(ms) if it.lag_detail.unknown_since_ms.is_some() => {
                    (silent, format!("may be up to {} behind", span(ms)))
                }
                Some(ms) => (BEHIND, format!("is {} behind", span(ms))),
            };
            report.add(problem, named, format_args!("{name}-{index} {text}"));
        }
    }
    if let Some(ms) = worst_ms {
        report.set_value(Rpo, ms);
        let summary = format!("The RPO is {}; the limit is {}", span(ms), span(limit_ms));
        report.passing(Rpo, summary);
    }
}

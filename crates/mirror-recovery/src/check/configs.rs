//! The part of the `configs` item that compares effective configs.

use std::collections::BTreeSet;

use tarn_metadata::config::topic;
use tarn_mirror_model::config::comparison::Effect;
use tarn_mirror_model::words::subject;
use tarn_mirror_source::seam::SourceError;
use tarn_security::acl::Resource;
use tarn_wire::Str;

use super::cluster::MIN_ISR;
use super::facts::Facts;
use super::local;
use super::report::Item::Configs;
use super::report::{Problem, Remedy, Report};
use crate::configs::ConfigDifference;

const ALIGN: &str = "Set the source's value on this cluster, or copy a topic config with \
                     mirror.topic.properties.include. To accept a difference, add the config's \
                     name to mirror.check.ignore.names.";
const LOSES_RECORDS: Problem<'_> = Configs.fail(
    "Configs that would remove copied records after a failover:",
    ALIGN,
    Remedy::ConfigureBrokers,
);
const REJECTS: Problem<'_> = Configs.fail(
    "Limits that are stricter than at the source:",
    ALIGN,
    Remedy::ConfigureBrokers,
);
const RENAMES: Problem<'_> = Configs.fail(
    "Rules for user names that differ from the source's:",
    "Set the source's rules on every broker, and restart it. To accept the difference, add the \
     config's name to mirror.check.ignore.names.",
    Remedy::ConfigureBrokers,
);
const KEEPS_LESS: Problem<'_> = Configs.warn(
    "Configs that keep less than at the source:",
    ALIGN,
    Remedy::ConfigureBrokers,
);
const WEAKER: Problem<'_> = Configs.warn(
    "Configs that offer less than at the source:",
    ALIGN,
    Remedy::ConfigureBrokers,
);
const CARRIED: Problem<'_> = Configs.warn(
    "Defaults of the source that only topic configs preserve:",
    "Set the broker configs in the details on this cluster, or add their names to \
     mirror.check.ignore.names. Tools that manage topics declaratively remove topic configs that \
     they did not set.",
    Remedy::ConfigureBrokers,
);
const UNREAD: Problem<'_> = Configs.unknown(
    "The source did not report its current state",
    "Check again when the source responds.",
    Remedy::RestoreSource,
);

fn problem(found: &ConfigDifference, expiring: &BTreeSet<Str>) -> Problem<'static> {
    if found.loses_records(expiring) {
        return LOSES_RECORDS;
    }
    if found.is_expected {
        return Configs.note();
    }
    if !found.difference.is_known() {
        let is_expiring = found.topic.as_ref().is_some_and(|t| expiring.contains(t));
        return if is_expiring && found.shortens_retention() {
            KEEPS_LESS
        } else {
            Configs.note()
        };
    }
    match found.difference.effect {
        Effect::RejectsWrites | Effect::RejectsClients => REJECTS,
        Effect::RenamesUsers => RENAMES,
        Effect::DeletesByTime
        | Effect::DeletesBySize
        | Effect::Compacts
        | Effect::CompactsEarlier
        | Effect::DropsTombstonesEarlier
        | Effect::ExpiresStateEarlier => KEEPS_LESS,
        Effect::LessDurable | Effect::LacksFeature => WEAKER,
        Effect::KeepsLonger | Effect::Other => Configs.note(),
    }
}

/// A feature that this cluster lacks needs more than a topic config.
fn topic_remedy(found: &ConfigDifference) -> Option<Remedy<'_>> {
    let difference = &found.difference;
    let is_settable = found.topic.is_some()
        && topic::find(difference.name).is_some()
        && difference.effect != Effect::LacksFeature;
    let value = difference.from.as_deref().filter(|_| is_settable)?;
    Some(Remedy::SetTopicConfig(difference.name, value))
}

/// Whether the topic has too few replicas for the source's `min.insync.replicas`. No config
/// resolves that, and the `replication` item reports the missing replicas.
fn lacks_replicas(facts: &Facts, found: &ConfigDifference) -> bool {
    let difference = &found.difference;
    let value = difference
        .from
        .as_ref()
        .filter(|_| difference.name == MIN_ISR);
    let wanted = value.and_then(|value| value.parse::<usize>().ok());
    let topic = found
        .topic
        .as_ref()
        .and_then(|name| facts.image.topic(name));
    topic.zip(wanted).is_some_and(|(topic, wanted)| {
        topic
            .partitions
            .iter()
            .any(|partition| partition.replicas.len() < wanted)
    })
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    report.passing(Configs, "Topic and group configs are synced");
    let errors = &facts.config_errors;
    match (&facts.survey.broker_ids.error, &errors.topics) {
        // The retention of such topics is reported as unknown.
        (None, None | Some(SourceError::Denied(_) | SourceError::Unsupported(_))) => {}
        (Some(error), _) | (None, Some(error)) => report.add(UNREAD, &[], error),
    }
    // Mirroring does not need this permission, and hosted services often withhold it.
    if let Some(error) = &errors.broker {
        let summary = "Topic and group configs are synced; broker configs were not compared";
        report.passing(Configs, summary);
        let text = format!(
            "The source did not report its broker configs, for which the mirror needs \
             DESCRIBE_CONFIGS on the cluster: {error}"
        );
        report.add(Configs.note(), &[], text);
    }
    carried_defaults(facts, report);
    let reported = facts.brokers.values().flatten().flatten();
    let expiring = local::expiring_findings(reported).filter_map(|finding| finding.topic);
    let expiring = BTreeSet::from_iter(expiring);
    for found in &facts.comparison.differences {
        let named = match &found.topic {
            Some(topic) => Resource::topic(topic),
            None => Resource::CLUSTER,
        };
        let problem = match lacks_replicas(facts, found) {
            true => Configs.note(),
            false => problem(found, &expiring),
        };
        let remedy = topic_remedy(found).unwrap_or(problem.remedy);
        report.add(problem.with(remedy), &[named], found.text());
    }
}

fn carried_defaults(facts: &Facts, report: &mut Report) {
    for (difference, topics) in &facts.comparison.without_carried {
        let synonym = topic::find(difference.name).and_then(|def| def.synonyms.first());
        let (Some(synonym), Some(value)) = (synonym, &difference.from) else {
            continue;
        };
        let removes_data = difference.effect.removes_records()
            || difference.effect == Effect::DropsTombstonesEarlier;
        let mut accepted = facts.settings.ignored_names.iter();
        let problem = if removes_data && !accepted.any(|name| name == synonym.name) {
            CARRIED.with(Remedy::SetBrokerConfig(synonym.name, value))
        } else {
            Configs.note()
        };
        let topics = subject(*topics, "topic", ["has", "have"]);
        let text = format!(
            "{topics} {}={value} only because the mirror set it. If it is removed, \
             the destination will {}. Set {}={value} on the brokers",
            difference.name, difference.effect, synonym.name
        );
        report.add(problem, &[Resource::CLUSTER], text);
    }
}

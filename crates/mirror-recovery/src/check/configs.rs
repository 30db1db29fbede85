//! The part of the `configs` item that compares effective configs.

use std::collections::BTreeSet;

use tarn_metadata::config::topic;
use tarn_mirror_model::config::comparison::Effect;
use tarn_mirror_model::words::subject;
use tarn_mirror_source::seam::SourceError;
use tarn_security::acl::Resource;
use tarn_wire::Str;

use super::facts::Facts;
use super::local;
use super::report::Item::Configs;
use super::report::{Problem, Report};
use crate::configs::ConfigDifference;

const ALIGN: &str = "Set the source's value on this cluster, or copy a topic config with \
                     mirror.topic.properties.include. To accept a difference, add the config's \
                     name to mirror.check.ignore.names.";
const LOSES_RECORDS: Problem = Configs.fail(
    "Configs that would remove copied records after a failover:",
    ALIGN,
);
const REJECTS: Problem = Configs.fail("Limits that are stricter than at the source:", ALIGN);
const RENAMES: Problem = Configs.fail("Kerberos rules that differ from the source's:", ALIGN);
const KEEPS_LESS: Problem = Configs.warn("Configs that keep less than at the source:", ALIGN);
const WEAKER: Problem = Configs.warn("Configs that offer less than at the source:", ALIGN);
const CARRIED: Problem = Configs.warn(
    "Defaults of the source that only topic configs preserve:",
    "Set the broker configs in the details on this cluster, or add their names to \
     mirror.check.ignore.names. Tools that manage topics declaratively remove topic configs that \
     they did not set.",
);
const UNREAD: Problem = Configs.unknown(
    "The source did not report its current state",
    "Check again when the source responds.",
);

fn problem(found: &ConfigDifference, expiring: &BTreeSet<Str>) -> Problem {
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
        report.add(problem(found, &expiring), &[named], found.text());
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
            CARRIED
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

//! The part of the `configs` item that compares effective configs.

use std::collections::BTreeSet;

use tarn_metadata::config::topic;
use tarn_mirror_model::config::comparison::{Effect, translated};
use tarn_mirror_source::seam::SourceError;
use tarn_security::acl::Operation::DescribeConfigs;
use tarn_security::acl::Resource;
use tarn_wire::Str;

use super::cluster::MIN_ISR;
use super::facts::Facts;
use super::report::Item::Configs;
use super::report::{Problem, Remedy, Report};
use super::{grants, local};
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
/// The name in `mirror.check.ignore.names` that accepts [`UNCOMPARED`].
const ACCEPTANCE: &str = "broker-configs";
const UNCOMPARED: Problem<'_> = Configs.warn(
    "The source's broker configs are unknown, so a new topic may keep less on this cluster",
    "Grant the mirror's principal DESCRIBE_CONFIGS on the source cluster. Or compare the retention \
     and the limits of the brokers yourself, and add broker-configs to mirror.check.ignore.names.",
    Remedy::ConfigureSource,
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

/// The command that sets the source's value, if this cluster accepts it. A feature that this
/// cluster lacks needs more than a config.
fn aligning_remedy(found: &ConfigDifference) -> Option<Remedy<'_>> {
    let difference = &found.difference;
    let value = translated(difference.name, difference.from.as_deref()?);
    topic::find(difference.name)?.parse(value).ok()?;
    match (&found.topic, found.default_from) {
        _ if difference.effect == Effect::LacksFeature => None,
        (Some(_), _) => Some(Remedy::SetTopicConfig(difference.name, value)),
        (None, name) => Some(Remedy::SetBrokerConfig(name?, value)),
    }
}

/// Whether a topic has, or a new one gets, too few replicas for the source's `min.insync.replicas`.
/// No config resolves that, and the `replication` item reports the missing replicas.
fn lacks_replicas(facts: &Facts, found: &ConfigDifference) -> bool {
    let difference = &found.difference;
    let value = difference
        .from
        .as_ref()
        .filter(|_| difference.name == MIN_ISR);
    let Some(wanted) = value.and_then(|value| value.parse::<usize>().ok()) else {
        return false;
    };
    let Some(name) = &found.topic else {
        return facts.image.brokers().len() < wanted;
    };
    facts.image.topic(name).is_some_and(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.replicas.len() < wanted)
    })
}

/// Hosted services often withhold the broker configs, so this is no reason to stop a switchover.
fn uncompared_brokers(facts: &Facts, error: &SourceError, report: &mut Report) {
    let summary = "Topic and group configs are synced; broker configs were not compared";
    report.passing(Configs, summary);
    let grant = grants::missing(
        facts,
        report.principal(),
        DescribeConfigs,
        Resource::CLUSTER,
    );
    // The item reports a source that does not respond at all.
    let is_settled = facts.survey.broker_ids.error.is_some() || facts.ignored.matches(ACCEPTANCE);
    let problem = match error {
        _ if is_settled => Configs.note(),
        SourceError::Denied(_) => UNCOMPARED.with(grants::remedy(grant.as_ref())),
        _ => UNCOMPARED,
    };
    let text = format_args!("The source did not report its broker configs: {error}");
    report.add(problem, &[], text);
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    report.passing(Configs, "Topic and group configs are synced");
    let errors = &facts.config_errors;
    match (&facts.survey.broker_ids.error, &errors.topics) {
        // The retention of such topics is reported as unknown.
        (None, None | Some(SourceError::Denied(_) | SourceError::Unsupported(_))) => {}
        (Some(error), _) | (None, Some(error)) => report.add(UNREAD, &[], error),
    }
    if let Some(error) = &errors.broker {
        uncompared_brokers(facts, error, report);
    }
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
        let remedy = aligning_remedy(found).unwrap_or(problem.remedy);
        report.add(problem.with(remedy), &[named], found.text());
    }
}

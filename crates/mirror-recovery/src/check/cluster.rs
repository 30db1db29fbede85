//! The items about this cluster: `brokers`, `replication`, `node-ids`, and those that each broker
//! reports.

use tarn_metadata::{ConfigResource, TopicImage};
use tarn_mirror_model::words::{count, span};
use tarn_security::acl::Resource;
use tarn_types::topics::{MIRROR_HISTORY, is_internal};

use super::facts::Facts;
use super::report::Item::{Brokers, Certificates, Disk, NodeIds, Replication, Verify};
use super::report::{Problem, Remedy, Report};
use super::verified::UNREAD;

pub(super) const MIN_ISR: &str = "min.insync.replicas";

const START: &str = "Start the nodes that are down.";
const NO_QUORUM: Problem<'_> = Brokers.fail(
    "The controller quorum does not respond",
    START,
    Remedy::StartNodes,
);
const NO_COORDINATOR: Problem<'_> = Brokers.fail(
    "The mirror's coordinator is not available",
    START,
    Remedy::StartNodes,
);
const DOWN: Problem<'_> = Brokers.warn(
    "Brokers that are down:",
    "Start them, or unregister those that are retired.",
    Remedy::StartNodes,
);
const SILENT: &str = "Brokers that did not report:";
const CHECK_BROKER: &str = "Check again when every broker responds and runs this release.";
const OFFLINE: Problem<'_> =
    Replication.fail("Partitions without a leader:", START, Remedy::StartNodes);
const BELOW_MIN_ISR: Problem<'_> = Replication.fail(
    "Partitions below min.insync.replicas:",
    START,
    Remedy::StartNodes,
);
const UNDER_REPLICATED: Problem<'_> = Replication.warn(
    "Under-replicated partitions:",
    "Start the nodes that are down, and let their replicas catch up.",
    Remedy::StartNodes,
);

pub(super) fn brokers(facts: &Facts, report: &mut Report) {
    let brokers = count(facts.brokers.len(), "broker");
    report.passing(Brokers, format!("{brokers} and the quorum are up"));
    report.passing(Disk, "Every log directory has enough free space");
    report.passing(
        Certificates,
        "No listener or mirror certificate expires soon",
    );
    if let Some(error) = &facts.quorum_error {
        report.add(NO_QUORUM, &[], error);
    }
    if !facts.is_coordinator {
        let text = format!("Broker {} ran this check instead", facts.broker.id());
        report.add(NO_COORDINATOR, &[], text);
    }
    for id in facts.image.brokers().keys() {
        if !facts.brokers.contains_key(id) {
            report.add(DOWN, &[], format!("Broker {id} is fenced or stopping"));
        }
    }

    for (id, items) in &facts.brokers {
        match items {
            Ok(items) => items.iter().for_each(|it| report.merge(it)),
            Err(error) => {
                for item in [Brokers, Disk, Certificates] {
                    let text = format!("Broker {id}: {error}");
                    report.add(
                        item.unknown(SILENT, CHECK_BROKER, Remedy::StartNodes),
                        &[],
                        text,
                    );
                }
            }
        }
    }
    match facts.measured(Verify) {
        Some(age_ms) => {
            report.set_value(Verify, age_ms);
            let age = span(age_ms);
            // A round that repays a debt counts for the age, although it reads nothing.
            let summary = match facts.mirrored.is_empty() {
                true => "No topic is being mirrored".to_owned(),
                false => format!("Samples or whole logs matched; verification ran within {age}"),
            };
            report.passing(Verify, summary);
        }
        None => report.add(
            UNREAD,
            &[],
            format!("No broker could read {MIRROR_HISTORY}"),
        ),
    }
}

/// Includes the internal topics, which a failover and the clients need too.
pub(super) fn replication(facts: &Facts, report: &mut Report) {
    report.passing(Replication, "Every mirrored or internal replica is in sync");
    let inherited = facts.broker.replicas.inherited_topic_config(MIN_ISR);
    let inherited = inherited.and_then(|it| usize::try_from(it.as_i64()?).ok());
    let matters = |it: &TopicImage| facts.mirrored.contains(&it.name) || is_internal(&it.name);
    for topic in facts.image.topics().iter().filter(|it| matters(it)) {
        let name = &topic.name;
        let own = facts
            .image
            .config(&ConfigResource::topic(name.clone()), MIN_ISR);
        let own = own.and_then(|it| it.trim().parse().ok());
        let min_isr = own.or(inherited).unwrap_or(1);
        for (index, it) in topic.partitions.iter().enumerate() {
            let replicas = it.replicas.len().saturating_sub(it.adding.len());
            let (problem, in_sync) = match it.isr.len() {
                _ if it.leader.known().is_none() => (OFFLINE, 0),
                in_sync if in_sync < min_isr.min(replicas) => (BELOW_MIN_ISR, in_sync),
                in_sync if in_sync < replicas => (UNDER_REPLICATED, in_sync),
                _ => continue,
            };
            let text = format_args!("{name}-{index} has {in_sync} of {replicas} replicas in sync");
            report.add(problem, &[Resource::topic(name)], text);
        }
    }
}

/// Never warns: shared ids are common, and harmless unless running clients are moved.
pub(super) fn node_ids(facts: &Facts, report: &mut Report) {
    let Some(at_source) = facts.survey.broker_ids.last() else {
        return report.passing(NodeIds, "The source's broker ids are not known");
    };
    let shared = at_source
        .iter()
        .filter(|it| facts.image.broker(**it).is_some());
    let shared = Vec::from_iter(shared.map(|it| it.to_string()));
    if shared.is_empty() {
        return report.passing(NodeIds, "The clusters have no broker id in common");
    }
    let summary = "The clusters share broker ids, which affects only clients that are moved by DNS";
    report.passing(NodeIds, summary);
    let text = format!(
        "A running librdkafka consumer that is moved by DNS never rejoins its group if the new \
         coordinator has the id of the old one. Shared ids: {}",
        shared.join(", ")
    );
    report.add(NodeIds.note(), &[], text);
}

//! The part of the item `replication` about internal topics that do not exist yet. The first client
//! that needs one creates it, which on a standby happens after the failover.

use tarn_mirror_model::words::count;
use tarn_types::topics::{SHARE_GROUP_STATE, TRANSACTION_STATE};

use super::facts::Facts;
use super::report::Item::Replication;
use super::report::{Problem, Remedy, Report};

const REMEDY: &str = "Lower or remove the config on every broker, or add brokers.";
const NEEDED: Problem<'_> = Replication.fail(
    "Internal topics that cannot be created:",
    REMEDY,
    Remedy::ConfigureBrokers,
);
const UNUSED: Problem<'_> = Replication.warn(
    "Internal topics that cannot be created if an application needs them:",
    REMEDY,
    Remedy::ConfigureBrokers,
);

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let Some(node) = &facts.node else { return };
    let brokers = facts.image.brokers().len();
    for configured in node.internal_replication() {
        let topic = configured.topic;
        if configured.factor <= brokers || facts.image.topic(topic).is_some() {
            continue;
        }
        let text = format!(
            "{topic} needs {} brokers ({}), but the cluster has {}",
            configured.factor,
            configured.config,
            count(brokers, "broker")
        );
        let problem = if is_needed(facts, topic) {
            NEEDED
        } else {
            UNUSED
        };
        report.add(problem, &[], text);
    }
}

fn is_needed(facts: &Facts, topic: &str) -> bool {
    match topic {
        TRANSACTION_STATE => facts.has_transactions(),
        // The sync of a share group needs the topic, so the item `groups` reports that case.
        SHARE_GROUP_STATE => false,
        _ => true,
    }
}

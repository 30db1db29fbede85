//! Internal topics that were created while the cluster had fewer brokers get more replicas when
//! brokers come, or when a mirror topic has more. Which ones is decided by
//! `tarn_coordinator::missing_replicas`. A reassignment by the operator is never undone.

use std::sync::Arc;

use tarn_controller::ApiError;
use tarn_controller::plan::{growth_exclusions, plan_exclusion_cleanup, plan_reassignment};
use tarn_coordinator::{INTERNAL_REPLICAS, missing_replicas};
use tarn_metadata::Image;
use tarn_types::{NodeId, topics};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::config::keys;
use crate::node::Node;

/// Internal topics, each with the keys that set its replication factor: one that is set is obeyed
/// and nothing grows.
pub(super) const GROWING: [(&str, &[&str]); 8] = [
    (
        topics::CONSUMER_OFFSETS,
        &[keys::OFFSETS_TOPIC_REPLICATION_FACTOR.name()],
    ),
    (
        topics::TRANSACTION_STATE,
        &[keys::TRANSACTION_LOG_REPLICATION_FACTOR.name()],
    ),
    (
        topics::SHARE_GROUP_STATE,
        &["share.coordinator.state.topic.replication.factor"],
    ),
    (topics::MIRROR_STATE, MIRROR_KEYS),
    (topics::MIRROR_HISTORY, MIRROR_KEYS),
    (topics::MIRROR_SOURCE_ENDS, MIRROR_KEYS),
    (topics::MIRROR_CHECKPOINTS, MIRROR_KEYS),
    (topics::MIRROR_TIMELINE, MIRROR_KEYS),
];

const MIRROR_KEYS: &[&str] = &[
    keys::MIRROR_STATE_TOPIC_REPLICATION_FACTOR.name(),
    keys::MIRROR_TOPIC_REPLICATION_FACTOR.name(),
];

/// Any partition of a mirror's internal topics can be needed to fail over any topic. With this many
/// replicas they survive the loss of any two brokers.
const MIRROR_REPLICAS: usize = 5;

/// A failover needs the internal topics, so they must survive whatever a mirror topic survives.
pub(super) fn wanted_replicas(image: &Image, name: &str) -> usize {
    let least = match name {
        topics::CONSUMER_OFFSETS | topics::TRANSACTION_STATE | topics::SHARE_GROUP_STATE => {
            INTERNAL_REPLICAS
        }
        _ => MIRROR_REPLICAS,
    };
    let mirrored = image.memberships().values().filter(|it| it.is_read_only());
    let topics = mirrored.filter_map(|it| image.topic(&it.topic));
    let partitions = topics.flat_map(|topic| &topic.partitions);
    partitions
        .map(|it| it.replicas.len().saturating_sub(it.removing.len()))
        .fold(least, usize::max)
}

fn missing(image: &Image, name: &str) -> Vec<(i32, Vec<NodeId>)> {
    let excluded = growth_exclusions(image, name);
    missing_replicas(image, name, wanted_replicas(image, name), &excluded)
}

/// Begins to add the replicas that are missing; does not wait. The broker that leads the first
/// partition of a topic does it. The work runs in `tasks` and ends when the caller drops them.
pub(crate) fn grow(node: &Arc<Node>, image: &Image, tasks: &mut JoinSet<()>) {
    while tasks.try_join_next().is_some() {}
    for (name, keys) in GROWING {
        let topic = image.topic(name);
        let first = topic.and_then(|topic| topic.partition(0));
        let is_ours = first.is_some_and(|partition| partition.leader == node.id());
        let is_set = keys.iter().any(|key| node.config.is_set(key));
        let is_due =
            || !missing(image, name).is_empty() || plan_exclusion_cleanup(image, name).is_some();
        if is_ours && !is_set && is_due() {
            tasks.spawn(add_replicas(node.clone(), name));
        }
    }
}

async fn add_replicas(node: Arc<Node>, name: &'static str) {
    let decide = move |image: &Image, _: &mut tarn_controller::Ctx| {
        let Some(topic) = image.topic(name) else {
            return Ok((Vec::new(), 0));
        };
        let mut records = Vec::new();
        for (partition, replicas) in missing(image, name) {
            records.extend(plan_reassignment(image, topic, partition, Some(&replicas))?);
        }
        let partitions = records.len();
        records.extend(plan_exclusion_cleanup(image, name));
        Ok::<_, ApiError>((records, partitions))
    };
    match node
        .controller
        .submit("add replicas to an internal topic", decide)
        .await
    {
        Ok(0) => {}
        Ok(partitions) => info!(topic = name, partitions, "partitions get more replicas"),
        Err(error) => {
            warn!(topic = name, %error, "more replicas are added when the next broker comes")
        }
    }
}

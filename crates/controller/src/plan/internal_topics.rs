//! Rules for admin requests on internal topics: they must not destroy the state that mirrors keep
//! there, and automatic growth must not undo a reassignment.

use tarn_metadata::{ConfigResource, Image, Record};
use tarn_types::{NodeId, topics};
use tarn_wire::messages::ConfigRecord;
use tarn_wire::{ErrorCode, Str};

use crate::ApiError;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";

/// A topic config with the ids of [`growth_exclusions`]. The leading dot marks internal state:
/// clients do not see it, and earlier releases ignore it.
const GROWTH_EXCLUSIONS: &str = ".growth.excluded.brokers";

/// The brokers that get no replicas of an internal topic automatically: those that were registered
/// when a reassignment last took a replica away. The operator could have chosen them, and did not.
pub fn growth_exclusions(image: &Image, topic: &str) -> Vec<NodeId> {
    let stored = image.config(&ConfigResource::topic(topic), GROWTH_EXCLUSIONS);
    let ids = stored.into_iter().flat_map(|ids| ids.split(','));
    ids.filter_map(|id| id.parse().ok()).map(NodeId).collect()
}

/// Excludes every registered broker from the automatic growth of a topic.
pub(crate) fn plan_growth_exclusions(image: &Image, topic: &str) -> Option<Record> {
    let registered: Vec<NodeId> = image.brokers().keys().copied().collect();
    set_growth_exclusions(image, topic, &registered)
}

/// Ends the exclusion of unregistered brokers, so that a later broker with the same id is new.
pub fn plan_exclusion_cleanup(image: &Image, topic: &str) -> Option<Record> {
    let mut excluded = growth_exclusions(image, topic);
    excluded.retain(|id| image.broker(*id).is_some());
    set_growth_exclusions(image, topic, &excluded)
}

fn set_growth_exclusions(image: &Image, topic: &str, brokers: &[NodeId]) -> Option<Record> {
    if growth_exclusions(image, topic) == brokers {
        return None;
    }
    let ids: Vec<String> = brokers.iter().map(NodeId::to_string).collect();
    let resource = ConfigResource::topic(topic);
    let record = ConfigRecord {
        resource_type: resource.kind.0,
        resource_name: resource.name,
        name: Str::from_static(GROWTH_EXCLUSIONS),
        value: (!ids.is_empty()).then(|| Str::from(ids.join(","))),
        ..ConfigRecord::default()
    };
    Some(record.into())
}

/// Without mirrors an internal topic can be deleted, as in Kafka. It is recreated on demand.
pub(crate) fn check_deletion(image: &Image, topic: &str) -> Result<(), ApiError> {
    if !topics::is_internal(topic) || image.mirrors().next().is_none() {
        return Ok(());
    }
    let message = format!("internal topic {topic} cannot be deleted while the cluster has mirrors");
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

/// Retention would delete the state of every partition that has not changed recently.
pub(super) fn check_cleanup_policy(topic: &str, policy: Option<&str>) -> Result<(), ApiError> {
    if topic != topics::MIRROR_STATE || policy.is_some_and(|it| it.trim() == "compact") {
        return Ok(());
    }
    let message = format!("internal topic {topic} requires {CLEANUP_POLICY}=compact");
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

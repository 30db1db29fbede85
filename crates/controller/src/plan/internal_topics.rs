//! Rejects admin requests that would destroy the state that mirrors keep in internal topics.

use tarn_metadata::Image;
use tarn_types::topics;
use tarn_wire::ErrorCode;

use crate::ApiError;

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";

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

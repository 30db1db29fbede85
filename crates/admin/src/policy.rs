//! Resolves how a mirror fails over: by the options of a command, and otherwise by its configs.

use serde::Serialize;
use tarn_mirror_model::config::policy;
use tarn_wire::ErrorCode;

use crate::action::{Action, PointChoice, TopicChange};
use crate::client::Admin;
use crate::error::AdminError;
use crate::topics::Topics;

/// What the configs of a mirror decide for its commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Policy {
    /// A failover goes back to the consistent point.
    pub consistent: bool,
    /// The mirror's config says so, and not only its default.
    #[serde(skip)]
    pub is_consistency_set: bool,
    /// A failover fences the source.
    pub fence: bool,
    /// A failing readiness check stops a promote.
    pub require_check: bool,
}

/// The options of one failover. `None` leaves the choice to the mirror's config.
#[derive(Debug, Clone, Copy, Default)]
pub struct FailoverOverrides {
    /// Overrides `mirror.failover.consistent`.
    pub consistent: Option<bool>,
    /// Overrides `mirror.failover.fence`.
    pub fence: Option<bool>,
    /// Overrides `mirror.failover.offset.gap`.
    pub offset_gap: Option<i32>,
}

impl Admin {
    /// Reads the policy of a mirror. This needs only DESCRIBE or ALTER on it.
    pub async fn policy(&self, mirror: &str) -> Result<Policy, AdminError> {
        let config = match self.mirror_config_of(mirror, &policy::KEYS).await {
            // The broker will reject the command too.
            Err(AdminError::Rejected {
                code: ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::RESOURCE_NOT_FOUND,
                ..
            }) => {
                return Ok(Policy {
                    require_check: true,
                    ..Policy::default()
                });
            }
            config => config?,
        };
        Ok(Policy {
            consistent: config.flag(policy::CONSISTENT),
            is_consistency_set: config.consistency_choice().is_some(),
            fence: config.flag(policy::FENCE),
            require_check: config.flag(policy::REQUIRE_CHECK),
        })
    }

    /// The failover that the options and the mirror's configs ask for.
    pub async fn failover_change(
        &self,
        mirror: &str,
        topics: Topics,
        overrides: FailoverOverrides,
    ) -> Result<TopicChange, AdminError> {
        let policy = match (overrides.consistent, overrides.fence) {
            (Some(_), Some(_)) => Policy::default(),
            _ => self.policy(mirror).await?,
        };
        let point_choice = match overrides.consistent.unwrap_or(policy.consistent) {
            false => PointChoice::Declined,
            true if overrides.consistent.is_none() && !policy.is_consistency_set => {
                PointChoice::Unasked
            }
            true => PointChoice::Asked,
        };
        let needs_point = match point_choice {
            PointChoice::Declined => false,
            choice => self.needs_point(mirror, &topics, choice).await?,
        };
        Ok(TopicChange {
            consistent: needs_point || overrides.consistent == Some(true),
            point_choice,
            has_consistent_option: overrides.consistent == Some(true),
            needs_point,
            fence: overrides.fence.unwrap_or(policy.fence),
            fence_option: overrides.fence,
            offset_gap: overrides.offset_gap,
            ..TopicChange::new(mirror, Action::Failover, topics)
        })
    }
}

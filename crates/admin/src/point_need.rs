//! Finds out whether a failover needs the consistent point.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_mirror_model::consistent::ConsistentAction;
use tarn_wire::messages::ConsistentMirrorFailoverRequest;
use tarn_wire::{ErrorCode, Str};
use tokio::time::timeout;

use crate::action::PointChoice;
use crate::brokers::Brokers;
use crate::client::Admin;
use crate::error::AdminError;
use crate::topics::Topics;

/// How long the tool looks for a sign itself. A broker that hangs must not block a failover.
const SEARCH_LIMIT: Duration = Duration::from_secs(5);

impl Admin {
    /// Whether the copy has a sign of transactions or of Kafka Connect, or the selection of
    /// `topics` divides transactions.
    pub(crate) async fn needs_point(
        &self,
        mirror: &str,
        topics: &Topics,
        choice: PointChoice,
    ) -> Result<bool, AdminError> {
        let request = ConsistentMirrorFailoverRequest {
            mirror_name: mirror.into(),
            action: ConsistentAction::Assess as i8,
            topics: topics.entries().iter().map(Str::from).collect(),
            is_unasked: choice == PointChoice::Unasked,
            ..Default::default()
        };
        match self.call_own(&request).await {
            Ok(response) => Ok(response.needs_point),
            // A broker of 0.5.0 has the point, but does not answer this question.
            Err(AdminError::Rejected {
                code: ErrorCode::INVALID_REQUEST,
                ..
            }) => {
                let found = timeout(SEARCH_LIMIT, self.finds_sign(mirror)).await;
                Ok(!matches!(found, Ok(Ok(false))))
            }
            Err(error) if error.is_retriable() => Err(error),
            // The failover itself is rejected too, with the error of its own request.
            Err(_) => Ok(false),
        }
    }

    async fn finds_sign(&self, mirror: &str) -> Result<bool, AdminError> {
        let rows = self.describe(Some(mirror)).await?.rows;
        let copied = rows.iter().filter(|row| !row.is_removed());
        let topics = BTreeSet::from_iter(copied.map(|row| Str::from(&row.topic)));
        if topics.is_empty() {
            return Ok(false);
        }
        let topics = topics.into_iter().collect();
        let leaders = Brokers::new("Tarn", self.cluster.clone(), topics, SEARCH_LIMIT);
        if leaders.has_transactional_producer().await? {
            return Ok(true);
        }
        let point = self.read_point(mirror, &[], SEARCH_LIMIT).await?;
        Ok((point.applications).is_some_and(|effects| !effects.offsets_ahead.is_empty()))
    }
}

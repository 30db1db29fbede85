//! Requests the fence of a failover, which the brokers set when the source responds.

use std::time::Duration;

use serde::{Serialize, Serializer};
use tarn_mirror_model::promotion::{FenceState, PromoteAction};
use tarn_wire::Str;
use tarn_wire::messages::PromoteMirrorTopicsRequest;
use tokio::time::{sleep, timeout};

use crate::client::Admin;
use crate::error::AdminError;
use crate::retry::{POLL, retry_for};

/// How long a request is retried while the cluster is unavailable.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);
/// How long a failover waits for the fence at a source that may be up.
const SOURCE_WAIT: Duration = Duration::from_secs(2);
const TOPICS_PER_REQUEST: usize = 1_000;

/// The fence of one topic at the source.
#[derive(Debug, Clone, Serialize)]
pub struct TopicFence {
    /// The topic.
    pub topic: String,
    /// What has become of it.
    #[serde(serialize_with = "state_name")]
    pub state: FenceState,
    /// Why it is impossible.
    pub reason: Option<String>,
}

fn state_name<S: Serializer>(state: &FenceState, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(match state {
        FenceState::Pending => "pending",
        FenceState::Set => "set",
        FenceState::Impossible => "impossible",
    })
}

impl Admin {
    /// A rejection makes the fences impossible. After an error, their state is unknown.
    pub(crate) async fn late_fences(
        &self,
        mirror: &str,
        topics: &[String],
        action: PromoteAction,
    ) -> Result<Vec<TopicFence>, AdminError> {
        let mut fences = Vec::new();
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let request = PromoteMirrorTopicsRequest {
                mirror_name: mirror.into(),
                action: action as i8,
                topics: names.iter().map(Str::from).collect(),
                ..Default::default()
            };
            let response = retry_for(REQUEST_LIMIT, || async {
                match self.call_own(&request).await {
                    Err(error) if error.is_retriable() => Err(error),
                    response => Ok(response),
                }
            });
            match response.await? {
                Ok(response) => {
                    fences.extend(response.fences.into_iter().map(|fence| TopicFence {
                        topic: fence.topic.into(),
                        state: FenceState::from_wire(fence.state).unwrap_or(FenceState::Pending),
                        reason: fence.reason.map(String::from),
                    }))
                }
                Err(error) => fences.extend(names.iter().map(|topic| rejected(topic, &error))),
            }
        }
        Ok(fences)
    }

    /// Requests the fences of topics that have failed over. With `waits`, the source gets a moment
    /// to respond.
    pub(crate) async fn request_fences(
        &self,
        mirror: &str,
        topics: &[String],
        waits: bool,
    ) -> Result<Vec<TopicFence>, AdminError> {
        let requested = self.late_fences(mirror, topics, PromoteAction::RequestLateFence);
        let mut fences = requested.await.map_err(|error| {
            AdminError::Failed(format!(
                "The topics have failed over, but their fence may not be stored: {error}. Run the \
                 command again."
            ))
        })?;
        let settled = async {
            while waits
                && fences
                    .iter()
                    .any(|fence| fence.state == FenceState::Pending)
            {
                sleep(POLL).await;
                let described = self.late_fences(mirror, topics, PromoteAction::DescribeLateFence);
                if let Ok(current) = described.await {
                    fences = current;
                }
            }
        };
        // The brokers keep trying.
        let _ = timeout(SOURCE_WAIT, settled).await;
        Ok(fences)
    }
}

fn rejected(topic: &str, error: &AdminError) -> TopicFence {
    TopicFence {
        topic: topic.to_owned(),
        state: FenceState::Impossible,
        reason: Some(error.to_string()),
    }
}

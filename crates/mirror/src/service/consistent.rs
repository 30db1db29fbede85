//! Applies `mirror.failover.consistent` to a remove whose caller has made no choice.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_control::commands::{ChangeTopics, TopicResult, change_topics};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::config::policy::CONSISTENT;
use tarn_mirror_model::consistent::{ConsistentAction, RejectedFailover, Rejection};
use tarn_wire::Str;
use tarn_wire::messages::{ConsistentMirrorFailoverRequest, ConsistentMirrorFailoverResponse};
use tokio::time::{Instant, sleep};

use super::MirrorService;

/// How long a coordinator that moves or loads is retried. Kafka's clients wait for 30 s.
const RETRY_LIMIT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

fn is_active(image: &Image, topic: &str) -> bool {
    let member = image.membership(topic);
    member.is_some_and(|member| member.desired != DesiredState::Stopped)
}

/// The topics that the request would fail over.
fn accepted_topics(image: &Image, request: &ChangeTopics) -> Result<BTreeSet<Str>, MirrorError> {
    let results = change_topics(image, request)?.topics.into_iter();
    let accepted = results.filter(|it| it.error.is_none() && is_active(image, &it.name));
    Ok(accepted.map(|it| it.name).collect())
}

impl MirrorService {
    /// Fails the topics over at the consistent point, if they need it. Takes those topics out of
    /// the `request`, and returns their results.
    pub(super) async fn fail_over_by_config(
        &self,
        request: &mut ChangeTopics,
        requested_gap: Option<i32>,
    ) -> Result<Vec<TopicResult>, MirrorError> {
        let mirror = request.mirror.clone();
        // The decision is made on the controller's metadata, which this broker may not have yet.
        let image = self.broker.latest_image().await?;
        let choice = self.broker.config(&mirror).consistency_choice();
        let topics = accepted_topics(&image, request)?;
        let points = &self.recovery.points;
        if choice == Some(false)
            || topics.is_empty()
            || !points.needs_point(&mirror, &topics, choice.is_none()).await
        {
            return Ok(Vec::new());
        }
        let names = Vec::from_iter(topics.iter().map(Str::to_string));
        let members = image.members_of(&mirror);
        let is_all = members.filter(|it| is_active(&image, it.0)).count() == names.len();
        let failover = RejectedFailover {
            mirror: &mirror,
            topics: (!is_all).then_some(&names),
            has_consistent_option: false,
            offset_gap: requested_gap,
            fence: None,
        };
        let question = ConsistentMirrorFailoverRequest {
            mirror_name: mirror.clone(),
            action: ConsistentAction::FailOver as i8,
            topics: topics.iter().cloned().collect(),
            offset_gap: requested_gap.unwrap_or(-1),
            is_unasked: choice.is_none(),
            is_forwarded: true,
            ..Default::default()
        };
        let response = self.ask_coordinator(question).await.map_err(|error| {
            let reason = &error.to_string();
            unavailable(explain(&failover, Rejection::Unavailable { reason }))
        })?;
        if !response.committed {
            return Err(rejection(&failover, &response));
        }
        request.topics.retain(|(topic, _)| !topics.contains(topic));
        Ok(topics.iter().map(TopicResult::done).collect())
    }

    async fn ask_coordinator(
        &self,
        request: ConsistentMirrorFailoverRequest,
    ) -> Result<ConsistentMirrorFailoverResponse, MirrorError> {
        let began = Instant::now();
        loop {
            match self.recovery.points.forward(&request).await {
                Err(_) if began.elapsed() < RETRY_LIMIT => sleep(RETRY_PAUSE).await,
                response => return response,
            }
        }
    }
}

fn rejection(
    failover: &RejectedFailover<'_>,
    response: &ConsistentMirrorFailoverResponse,
) -> MirrorError {
    let partners = Vec::from_iter(response.uncovered_topics.iter().map(Str::to_string));
    let rejection = match (&response.unknown_because, &response.held_because) {
        (None, Some(reason)) => Rejection::Held { reason },
        (reason, _) => Rejection::NoPoint {
            reason: reason.as_deref().unwrap_or_default(),
            partners: &partners,
        },
    };
    MirrorError::InvalidRequest(explain(failover, rejection))
}

fn explain(failover: &RejectedFailover<'_>, rejection: Rejection<'_>) -> String {
    let text = failover.explain(rejection);
    format!("{text}\nIf your tool has no such option, set {CONSISTENT} of the mirror instead.")
}

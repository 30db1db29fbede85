//! The check before a writable topic joins a mirror. Joining makes the topic read-only at once, so
//! its leaders first confirm that preparation can succeed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_metadata::{DesiredState, Image};
use tarn_mirror_model::task::join_all;
use tarn_types::NodeId;
use tarn_wire::Str;
use tarn_wire::messages::PreviewMirrorCutsRequest;
use tarn_wire::messages::preview_mirror_cuts_request::CutQuestion;
use tarn_wire::messages::preview_mirror_cuts_response::CutPreview;
use tokio::time::{Instant, timeout_at};

use super::Truncations;
use super::preview::{PREVIEWS_MAX, PREVIEWS_SMALL, preview_all};
use crate::commands::{AddTopics, DryPlanner, add_topics, consent};
use crate::error::MirrorError;

/// Topics that are not checked in this time are rejected. Repeating the add continues with them.
const CHECK_TIME_MAX: Duration = Duration::from_secs(20);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The partitions without a result, each with its latest error.
type Pending = BTreeMap<(Str, i32), Str>;

impl Truncations {
    /// Marks the writable topics of `request` as rejected unless all their partitions pass.
    pub async fn reject_unsafe(self: &Arc<Self>, request: &mut AddTopics) {
        let image = self.broker.image();
        for topic in &mut request.topics {
            topic.had_consent = consent::is_given(&image, &request.mirror, &topic.name);
        }
        let mut pending = writable_partitions(&image, request);
        let mut reasons = BTreeMap::new();
        let deadline = Instant::now() + CHECK_TIME_MAX;
        let mut per_request = PREVIEWS_MAX;
        while !pending.is_empty() && Instant::now() < deadline {
            for result in ask_leaders(self, &request.mirror, &pending, per_request, deadline).await
            {
                let (topic, index) = (result.topic_name, result.partition_index);
                if let Some(obstacle) = result.obstacle {
                    reasons
                        .entry(topic)
                        .or_insert_with(|| format!("partition {index}: {obstacle}"));
                } else if let Some(error) = result.error_message {
                    pending.insert((topic, index), error);
                } else {
                    pending.remove(&(topic, index));
                }
            }
            // A leader may run an earlier release.
            per_request = PREVIEWS_SMALL;
            pending.retain(|(topic, _), _| !reasons.contains_key(topic));
            if !pending.is_empty() {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
        for ((topic, index), error) in pending {
            reasons.entry(topic).or_insert_with(|| {
                format!("partition {index} could not be compared with the source ({error}); retry")
            });
        }
        for topic in &mut request.topics {
            if let Some(reason) = reasons.get(&topic.name) {
                let text = format!(
                    "Topic '{}' was not added and stays writable: {reason}",
                    topic.name
                );
                topic.refused = Some(MirrorError::InvalidRequest(text));
            }
        }
    }
}

/// Leaves out topics that the add rejects for another reason.
fn writable_partitions(image: &Image, request: &AddTopics) -> Pending {
    let is_writable = |name: &&Str| {
        let member = image.membership(name);
        image.topic(name).is_some() && member.is_none_or(|it| it.desired == DesiredState::Stopped)
    };
    let names = request.topics.iter().map(|it| &it.name);
    let writable: BTreeSet<&Str> = names.filter(is_writable).collect();
    let mut pending = Pending::new();
    if writable.is_empty() {
        return pending;
    }
    for result in add_topics(image, &mut DryPlanner, request)
        .unwrap_or_default()
        .topics
    {
        if result.error.is_none() && writable.contains(&result.name) {
            let count = image
                .topic(&result.name)
                .map_or(0, |it| it.partition_count());
            let error = Str::from_static("it has no leader, or the check ran out of time");
            pending.extend((0..count).map(|index| ((result.name.clone(), index), error.clone())));
        }
    }
    pending
}

async fn ask_leaders(
    truncations: &Arc<Truncations>,
    mirror: &Str,
    pending: &Pending,
    per_request: usize,
    deadline: Instant,
) -> Vec<CutPreview> {
    let image = truncations.broker.image();
    let mut by_leader: BTreeMap<NodeId, Vec<CutQuestion>> = BTreeMap::new();
    for (topic, index) in pending.keys() {
        if let Some(leader) = image
            .partition(topic, *index)
            .and_then(|it| it.leader.known())
        {
            by_leader.entry(leader).or_default().push(CutQuestion {
                topic_name: topic.clone(),
                partition_index: *index,
                ..Default::default()
            });
        }
    }
    let metadata_offset = image.offset();
    let jobs = by_leader
        .into_iter()
        .map(|(leader, partitions)| async move {
            let mut results = Vec::new();
            for chunk in partitions.chunks(per_request) {
                let request = PreviewMirrorCutsRequest {
                    mirror_name: mirror.clone(),
                    partitions: chunk.to_vec(),
                    check_only: true,
                    metadata_offset,
                    ..Default::default()
                };
                match timeout_at(deadline, ask(truncations, leader, request)).await {
                    Ok(checked) => results.extend(checked),
                    Err(_) => break,
                }
            }
            results
        });
    join_all(jobs).await.concat()
}

async fn ask(
    truncations: &Arc<Truncations>,
    leader: NodeId,
    request: PreviewMirrorCutsRequest,
) -> Vec<CutPreview> {
    let response = match leader == truncations.broker.id() {
        true => preview_all(truncations, request.clone()).await,
        false => truncations.broker.call(leader, &request).await,
    };
    let error = match response {
        Ok(response) => return response.partitions,
        Err(error) => Str::from(error.to_string()),
    };
    let failed = |asked: CutQuestion| CutPreview {
        topic_name: asked.topic_name,
        partition_index: asked.partition_index,
        error_message: Some(error.clone()),
        ..Default::default()
    };
    request.partitions.into_iter().map(failed).collect()
}

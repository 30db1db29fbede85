//! Creates, extends and deletes topics.

use std::collections::BTreeMap;

use tarn_wire::messages::create_partitions_request::CreatePartitionsTopic;
use tarn_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use tarn_wire::messages::create_topics_response::CreatableTopicConfigs;
use tarn_wire::messages::delete_topics_request::DeleteTopicState;
use tarn_wire::messages::{CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest};
use tarn_wire::{Str, Uuid, VersionRange};

use super::resources::{
    PerResource, RESOURCES_PER_REQUEST_MAX, ResourceError, ResourceResult, Route, by_name, result,
};
use crate::Handle;

/// How long the controller may take to change topics.
pub const TOPIC_CHANGE_MS: i32 = 30_000;
/// Later versions of DeleteTopics have no list of names.
const DELETE_BY_NAME: VersionRange = VersionRange::new(1..=5);

/// A topic for [`create_topics`]. A count of -1 selects the broker's default.
pub fn new_topic(
    name: Str,
    num_partitions: i32,
    replication_factor: i16,
    configs: &[(Str, Str)],
) -> CreatableTopic {
    let config = |(name, value): &(Str, Str)| CreatableTopicConfig {
        name: name.clone(),
        value: Some(value.clone()),
        ..Default::default()
    };
    CreatableTopic {
        name,
        num_partitions,
        replication_factor,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    }
}

/// The settings of [`create_topics`].
#[derive(Clone, Copy, Debug, Default)]
pub struct CreateOptions {
    /// The controller only validates the request.
    pub validate_only: bool,
    /// `None` selects the default of the protocol.
    pub timeout_ms: Option<i32>,
}

/// CreateTopics. Returns the configs of each topic, as far as the broker reports them.
///
/// # Errors
/// That of the request.
pub async fn create_topics<R: Route>(
    route: &R,
    topics: Vec<CreatableTopic>,
    options: CreateOptions,
) -> Result<PerResource<Vec<CreatableTopicConfigs>>, R::Error> {
    let mut request = CreateTopicsRequest {
        topics,
        validate_only: options.validate_only,
        ..Default::default()
    };
    request.timeout_ms = options.timeout_ms.unwrap_or(request.timeout_ms);
    let created = route.send(&request).await?.topics;
    let results = created.into_iter().map(|topic| {
        let configs = topic.configs.unwrap_or_default();
        (
            topic.name,
            result(topic.error_code, topic.error_message, configs),
        )
    });
    Ok(by_name(
        request.topics.iter().map(|topic| &topic.name),
        results,
    ))
}

/// CreatePartitions, up to `count` partitions in each topic.
///
/// # Errors
/// That of the request.
pub async fn create_partitions<R: Route>(
    route: &R,
    names: &[Str],
    count: i32,
    validate_only: bool,
) -> Result<PerResource<()>, R::Error> {
    let topic = |name: &Str| CreatePartitionsTopic {
        name: name.clone(),
        count,
        assignments: None,
        ..Default::default()
    };
    let request = CreatePartitionsRequest {
        topics: names.iter().map(topic).collect(),
        timeout_ms: TOPIC_CHANGE_MS,
        validate_only,
        ..Default::default()
    };
    let extended = route.send(&request).await?.results.into_iter();
    let results = extended.map(|topic| {
        (
            topic.name,
            result(topic.error_code, topic.error_message, ()),
        )
    });
    Ok(by_name(names, results))
}

/// DeleteTopics, in one request for each [`RESOURCES_PER_REQUEST_MAX`] names. It takes no
/// [`Route`], because a repeated request could delete a topic that a client has created again.
///
/// # Errors
/// That of the first request that fails.
pub async fn delete_topics(broker: &Handle, names: &[Str]) -> crate::Result<PerResource<()>> {
    let mut results = Vec::new();
    for names in names.chunks(RESOURCES_PER_REQUEST_MAX) {
        let request = DeleteTopicsRequest {
            topic_names: names.to_vec(),
            timeout_ms: TOPIC_CHANGE_MS,
            ..Default::default()
        };
        for topic in broker
            .call_within(&request, DELETE_BY_NAME)
            .await?
            .responses
        {
            let deleted = result(topic.error_code, topic.error_message, ());
            results.push((topic.name.unwrap_or_default(), deleted));
        }
    }
    Ok(by_name(names, results))
}

/// One DeleteTopics for the topics with these IDs, and never later topics of the same names. The
/// results are in the order of the IDs, which must be distinct.
///
/// # Errors
/// That of the request.
pub async fn delete_topics_by_id<R: Route>(
    route: &R,
    topic_ids: &[Uuid],
) -> Result<Vec<ResourceResult<()>>, R::Error> {
    let wanted = topic_ids.iter().map(|&topic_id| DeleteTopicState {
        topic_id,
        ..Default::default()
    });
    let request = DeleteTopicsRequest {
        topics: wanted.collect(),
        timeout_ms: TOPIC_CHANGE_MS,
        ..Default::default()
    };
    let mut results = BTreeMap::new();
    for topic in route.send(&request).await?.responses {
        let deleted = result(topic.error_code, topic.error_message, ());
        results.insert(topic.topic_id, deleted);
    }
    let take = |id| results.remove(id).unwrap_or(Err(ResourceError::Omitted));
    Ok(topic_ids.iter().map(take).collect())
}

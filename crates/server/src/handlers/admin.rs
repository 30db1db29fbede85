//! Requests whose decision is the controller's alone: topics, partitions, leaders. What is
//! checked here needs the broker: its own settings, and the wait until a change is in force.

use std::sync::Arc;

use tarn_types::NodeId;
use tarn_wire::messages::create_partitions_response::CreatePartitionsTopicResult;
use tarn_wire::messages::delete_topics_request::DeleteTopicState;
use tarn_wire::messages::delete_topics_response::DeletableTopicResult;
use tarn_wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};
use tarn_wire::{ErrorCode, Str};

use super::mutation_quota;
use crate::dispatch::Call;
use crate::node::Node;

/// First version of DeleteTopics with topic ids.
const DELETE_BY_ID_FROM: i16 = 6;
/// First version of DeleteTopics that knows TOPIC_DELETION_DISABLED.
const DELETION_DISABLED_FROM: i16 = 3;

/// DeleteTopics (20).
pub(crate) async fn delete_topics(
    node: &Arc<Node>,
    call: &Call,
    mut request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    if call.version < DELETE_BY_ID_FROM {
        request.topics = std::mem::take(&mut request.topic_names)
            .into_iter()
            .map(|name| DeleteTopicState {
                name: Some(name),
                ..Default::default()
            })
            .collect();
    }
    if !node.live.deletes_topics {
        let error = if call.version < DELETION_DISABLED_FROM {
            ErrorCode::INVALID_REQUEST
        } else {
            ErrorCode::TOPIC_DELETION_DISABLED
        };
        let responses = request
            .topics
            .into_iter()
            .map(|topic| DeletableTopicResult {
                name: topic.name,
                topic_id: topic.topic_id,
                error_code: error.0,
                error_message: Some(Str::from_static(
                    "topic deletion is disabled (delete.topic.enable=false)",
                )),
                ..DeletableTopicResult::default()
            })
            .collect();
        return DeleteTopicsResponse {
            responses,
            ..DeleteTopicsResponse::default()
        };
    }
    let rejected = take_rejected_by_mirrors(node, &mut request).await;
    let mut response = mutation_quota::delete_topics(node, call, request).await;
    node.wait_applied().await;
    response.responses.extend(rejected);
    response
}

/// Takes the topics out of the request that their mirror would copy again after the deletion.
async fn take_rejected_by_mirrors(
    node: &Node,
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    let Some(mirror) = &node.mirror else {
        return Vec::new();
    };
    let image = node.image();
    let name_of = |topic: &DeleteTopicState| {
        let by_id = || Some(image.topic_by_id(&topic.topic_id)?.name.clone());
        topic.name.clone().or_else(by_id)
    };
    let names = Vec::from_iter(request.topics.iter().filter_map(name_of));
    let reasons = mirror.service.rejected_deletions(&image, &names).await;
    let mut rejected = Vec::new();
    request.topics.retain(|topic| {
        let Some(reason) = name_of(topic).and_then(|name| reasons.get(&name)) else {
            return true;
        };
        rejected.push(DeletableTopicResult {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            error_code: ErrorCode::POLICY_VIOLATION.0,
            error_message: Some(reason.clone()),
            ..DeletableTopicResult::default()
        });
        false
    });
    rejected
}

/// CreatePartitions (37). Refused for mirror topics: their partitions follow the source.
pub(crate) async fn create_partitions(
    node: &Arc<Node>,
    call: &Call,
    mut request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let image = node.image();
    let mut refused = Vec::new();
    request.topics.retain(|topic| {
        match image
            .membership(&topic.name)
            .filter(|membership| membership.is_read_only())
        {
            None => true,
            Some(membership) => {
                let text = format!(
                    "topic {} is a read-only mirror of {} ({})",
                    topic.name,
                    membership.mirror,
                    membership.desired.name()
                );
                refused.push(CreatePartitionsTopicResult {
                    name: topic.name.clone(),
                    error_code: node.read_only_code(&call.connection).0,
                    error_message: Some(Str::from(text)),
                    ..CreatePartitionsTopicResult::default()
                });
                false
            }
        }
    });
    let mut response = mutation_quota::create_partitions(node, call, request).await;
    node.wait_applied().await;
    response.results.extend(refused);
    response
}

/// ElectLeaders (43).
pub(crate) async fn elect_leaders(
    node: &Arc<Node>,
    _call: &Call,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let response = node.controller.elect_leaders(request).await;
    node.wait_applied().await;
    response
}

/// AlterPartitionReassignments (45).
pub(crate) async fn alter_partition_reassignments(
    node: &Arc<Node>,
    _call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    node.controller.alter_partition_reassignments(request).await
}

/// ListPartitionReassignments (46).
pub(crate) async fn list_partition_reassignments(
    node: &Arc<Node>,
    _call: &Call,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    node.controller.list_partition_reassignments(&request)
}

/// AlterClientQuotas (49).
pub(crate) async fn alter_client_quotas(
    node: &Arc<Node>,
    _call: &Call,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let response = node.controller.alter_client_quotas(request).await;
    node.wait_applied().await;
    response
}

/// UnregisterBroker (64).
pub(crate) async fn unregister_broker(
    node: &Arc<Node>,
    _call: &Call,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    if NodeId(request.broker_id) == node.id() {
        return UnregisterBrokerResponse {
            error_code: ErrorCode::INVALID_REQUEST.0,
            error_message: Some(Str::from_static(
                "this broker is running; stop it before unregistering it",
            )),
            ..UnregisterBrokerResponse::default()
        };
    }
    node.controller.unregister_broker(request).await
}

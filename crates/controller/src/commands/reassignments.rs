//! AlterPartitionReassignments and ListPartitionReassignments.

use tarn_metadata::{Image, PartitionImage, Record, TopicImage};
use tarn_types::{NodeId, topics};
use tarn_wire::messages::alter_partition_reassignments_request::ReassignablePartition;
use tarn_wire::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use tarn_wire::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use tarn_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::plan::internal_topics::plan_growth_exclusions;
use crate::plan::plan_reassignment;
use crate::{ApiError, Controller};

impl Controller {
    /// AlterPartitionReassignments (45). Each partition stands for itself.
    pub async fn alter_partition_reassignments(
        &self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let allow_other_count = request.allow_replication_factor_change;
        let altered = self.submit("reassign partitions", move |image, _| {
            Ok::<_, ApiError>(reassign(image, &request))
        });
        let mut response = AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: allow_other_count,
            error_message: None,
            ..AlterPartitionReassignmentsResponse::default()
        };
        match altered.await {
            Ok(responses) => response.responses = responses,
            Err(error) => {
                response.error_code = error.code.0;
                response.error_message = error.text();
            }
        }
        response
    }

    /// ListPartitionReassignments (46): what is under way, as this node knows it.
    pub fn list_partition_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let image = self.image();
        let under_way = |topic: &TopicImage, wanted: Option<&[i32]>| {
            let partitions = topic.partitions.iter().zip(0..);
            let partitions = partitions
                .filter(|(partition, index)| {
                    let moves = !partition.adding.is_empty() || !partition.removing.is_empty();
                    moves && wanted.is_none_or(|wanted| wanted.contains(index))
                })
                .map(|(partition, index)| ongoing(partition, index))
                .collect::<Vec<_>>();
            let name = topic.name.clone();
            (!partitions.is_empty()).then(|| OngoingTopicReassignment {
                name,
                partitions,
                ..OngoingTopicReassignment::default()
            })
        };
        let topics = match &request.topics {
            None => {
                let all = image.topics().iter();
                all.filter_map(|topic| under_way(topic, None)).collect()
            }
            Some(wanted) => {
                let asked = wanted.iter().filter_map(|wanted| {
                    under_way(image.topic(&wanted.name)?, Some(&wanted.partition_indexes))
                });
                asked.collect()
            }
        };
        ListPartitionReassignmentsResponse {
            error_message: None,
            topics,
            ..ListPartitionReassignmentsResponse::default()
        }
    }
}

fn ongoing(partition: &PartitionImage, partition_index: i32) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment {
        partition_index,
        replicas: NodeId::numbers(&partition.replicas),
        adding_replicas: NodeId::numbers(&partition.adding),
        removing_replicas: NodeId::numbers(&partition.removing),
        ..OngoingPartitionReassignment::default()
    }
}

fn reassign(
    image: &Image,
    request: &AlterPartitionReassignmentsRequest,
) -> (Vec<Record>, Vec<ReassignableTopicResponse>) {
    let mut records = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    let mut reduced = std::collections::BTreeSet::new();
    let mut each = |name: &Str, wanted: &ReassignablePartition| {
        let index = wanted.partition_index;
        let planned = match image.topic(name) {
            None => {
                let message = format!("topic {name} does not exist");
                let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                Err(ApiError::new(code, message))
            }
            Some(_) if !seen.insert((name.clone(), index)) => {
                let message = format!("duplicate partition {name}-{index} in the request");
                Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
            }
            Some(topic) => {
                let target = wanted.replicas.as_deref().map(NodeId::from_numbers);
                let target = target.as_deref();
                check_count(
                    topic,
                    index,
                    target,
                    request.allow_replication_factor_change,
                )
                .and_then(|()| plan_reassignment(image, topic, index, target))
            }
        };
        let (error_code, error_message) = match planned {
            Ok(record) => {
                records.extend(record);
                if topics::is_internal(name) && removes_replica(image, name, wanted) {
                    reduced.insert(name.clone());
                }
                (ErrorCode::NONE.0, None)
            }
            Err(error) => (error.code.0, error.text()),
        };
        ReassignablePartitionResponse {
            partition_index: index,
            error_code,
            error_message,
            ..ReassignablePartitionResponse::default()
        }
    };
    let topics = request
        .topics
        .iter()
        .map(|topic| ReassignableTopicResponse {
            name: topic.name.clone(),
            partitions: topic
                .partitions
                .iter()
                .map(|wanted| each(&topic.name, wanted))
                .collect(),
            ..ReassignableTopicResponse::default()
        });
    let responses = topics.collect();
    for topic in &reduced {
        records.extend(plan_growth_exclusions(image, topic));
    }
    (records, responses)
}

/// Whether a request takes a replica away from a broker, or cancels its addition.
fn removes_replica(image: &Image, topic: &str, wanted: &ReassignablePartition) -> bool {
    let Some(partition) = image.partition(topic, wanted.partition_index) else {
        return false;
    };
    match &wanted.replicas {
        Some(target) => partition.replicas.iter().any(|id| !target.contains(&id.0)),
        None => !partition.adding.is_empty(),
    }
}

/// Refuses another number of replicas where the request does not allow it.
fn check_count(
    topic: &TopicImage,
    index: i32,
    target: Option<&[NodeId]>,
    is_allowed: bool,
) -> Result<(), ApiError> {
    let (Some(target), Some(partition)) = (target, topic.partition(index)) else {
        return Ok(());
    };
    let present = partition.replicas.len() - partition.adding.len();
    if is_allowed || target.len() == present {
        return Ok(());
    }
    let message = format!(
        "the reassignment would change the replication factor of {}-{index} from {present} to {}, \
         which the request does not allow",
        topic.name,
        target.len()
    );
    Err(ApiError::new(
        ErrorCode::INVALID_REPLICATION_FACTOR,
        message,
    ))
}

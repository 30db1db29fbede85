//! Gates of the requests that are lists of topics. Not here: Produce, Fetch, Metadata and
//! DescribeTopicPartitions, whose handlers check.

use tarn_metadata::Image;
use tarn_security::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
};
use tarn_security::acl::{AclResourceType, Resource, Rights};
use tarn_wire::messages::create_topics_request::CreatableTopic;
use tarn_wire::messages::delete_topics_response::DeletableTopicResult;
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};

use super::{Access, Named, Verdict, check_creation, lacks};

const DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

/// DESCRIBE. A follower needs no more than it needs to fetch.
pub(crate) fn list_offsets(
    access: Access<'_>,
    request: &mut m::ListOffsetsRequest,
) -> Verdict<m::ListOffsetsResponse> {
    use m::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    if request.replica_id >= 0 && access.rights.may(ClusterAction, Resource::CLUSTER) {
        return Verdict::Pass;
    }
    let refusal = |topic: &m::list_offsets_request::ListOffsetsTopic| {
        let code = access.topic_refusal(Describe, Named::Name(&topic.name))?;
        let asked = topic.partitions.iter();
        let partitions = asked.map(|asked| ListOffsetsPartitionResponse {
            partition_index: asked.partition_index,
            error_code: code.0,
            ..Default::default()
        });
        Some(ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// DESCRIBE, or CLUSTER_ACTION.
pub(crate) fn epoch_ends(
    access: Access<'_>,
    request: &mut m::OffsetForLeaderEpochRequest,
) -> Verdict<m::OffsetForLeaderEpochResponse> {
    use m::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
    if access.rights.may(ClusterAction, Resource::CLUSTER) {
        return Verdict::Pass;
    }
    let refusal = |topic: &m::offset_for_leader_epoch_request::OffsetForLeaderTopic| {
        let code = access.topic_refusal(Describe, Named::Name(&topic.topic))?;
        let partitions = topic.partitions.iter().map(|asked| EpochEndOffset {
            partition: asked.partition,
            error_code: code.0,
            ..Default::default()
        });
        Some(OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// DELETE.
pub(crate) fn delete_records(
    access: Access<'_>,
    request: &mut m::DeleteRecordsRequest,
) -> Verdict<m::DeleteRecordsResponse> {
    use m::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
    let refusal = |topic: &m::delete_records_request::DeleteRecordsTopic| {
        let code = access.topic_refusal(Delete, Named::Name(&topic.name))?;
        let asked = topic.partitions.iter();
        let partitions = asked.map(|asked| DeleteRecordsPartitionResult {
            partition_index: asked.partition_index,
            low_watermark: -1,
            error_code: code.0,
            ..Default::default()
        });
        Some(DeleteRecordsTopicResult {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// READ.
pub(crate) fn producers(
    access: Access<'_>,
    request: &mut m::DescribeProducersRequest,
) -> Verdict<m::DescribeProducersResponse> {
    use m::describe_producers_response::{PartitionResponse, TopicResponse};
    let refusal = |topic: &m::describe_producers_request::TopicRequest| {
        let code = access.topic_refusal(Read, Named::Name(&topic.name))?;
        let partition = |index: &i32| PartitionResponse {
            partition_index: *index,
            error_code: code.0,
            ..Default::default()
        };
        Some(TopicResponse {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// ALTER.
pub(crate) fn grow(
    access: Access<'_>,
    request: &mut m::CreatePartitionsRequest,
) -> Verdict<m::CreatePartitionsResponse> {
    let refusal = |topic: &m::create_partitions_request::CreatePartitionsTopic| {
        let code = access.topic_refusal(Alter, Named::Name(&topic.name))?;
        Some(m::create_partitions_response::CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code: code.0,
            error_message: lacks(Alter, Resource::topic(&topic.name)),
            ..Default::default()
        })
    };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.results)
}

/// CREATE on the topic or on the cluster. The answer has its settings only with DESCRIBE_CONFIGS.
pub(crate) fn create(
    access: Access<'_>,
    request: &mut m::CreateTopicsRequest,
) -> Verdict<m::CreateTopicsResponse> {
    let (rights, image) = (access.rights.clone(), access.node.image());
    let chooses_ids = request.topics.iter().any(|it| chosen_id(it).is_some());
    let alters_mirrors = chooses_ids && rights.may_some(Alter, AclResourceType::ClusterMirror);
    // A chosen id is the first step of adding a topic to a mirror, and a mirror takes a topic with
    // its source's id for its own. The refusal of an id that is taken names the topic that has it.
    let may_choose = |name: &str, id: Uuid| {
        let owner = image.topic_by_id(&id);
        // The check of `*` cannot pass then; it writes the line of the audit log.
        (alters_mirrors || rights.check(Alter, Resource::mirror("*")))
            && rights.check(AlterConfigs, Resource::topic(name))
            && owner.is_none_or(|owner| rights.check(Describe, Resource::topic(&owner.name)))
    };
    let refusal = |topic: &CreatableTopic| {
        let error_message = if !check_creation(&rights, &topic.name) {
            lacks(Create, Resource::topic(&topic.name))
        } else if !may_choose(&topic.name, chosen_id(topic)?) {
            Some(Str::from_static(CHOSEN_ID_NEEDS))
        } else {
            return None;
        };
        Some(m::create_topics_response::CreatableTopicResult {
            name: topic.name.clone(),
            error_code: DENIED.0,
            error_message,
            ..Default::default()
        })
    };
    let verdict: Verdict<m::CreateTopicsResponse> =
        Verdict::each(&mut request.topics, refusal, |all| &mut all.topics);
    verdict.and(move |response| {
        for topic in response.topics.iter_mut().filter(|it| it.error_code == 0) {
            if !rights.may(DescribeConfigs, Resource::topic(&topic.name)) {
                topic.topic_config_error_code = DENIED.0;
                (topic.num_partitions, topic.replication_factor) = (-1, -1);
                topic.configs = Some(Vec::new());
            }
        }
    })
}

const CHOSEN_ID_NEEDS: &str = "not authorized: creating a topic with a given id requires \
    ALTER_CONFIGS on the TOPIC, ALTER on a CLUSTER_MIRROR, and an unused id";

fn chosen_id(topic: &CreatableTopic) -> Option<Uuid> {
    Some(topic.mirror_info.as_ref()?.topic_id).filter(|id| !id.is_zero())
}

/// DELETE on the topic or on the cluster. Who may describe a topic learns whether it exists, and
/// the name for its id.
pub(crate) fn delete(
    access: Access<'_>,
    request: &mut m::DeleteTopicsRequest,
) -> Verdict<m::DeleteTopicsResponse> {
    let (rights, image) = (access.rights, access.node.image());
    if rights.may(Delete, Resource::CLUSTER) {
        return Verdict::Pass;
    }
    // A version has one of the two lists.
    if request.topics.is_empty() {
        let refusal = |name: &Str| deletion_by_name(rights, &image, name);
        return Verdict::each(&mut request.topic_names, refusal, |all| &mut all.responses);
    }
    let refusal =
        |topic: &m::delete_topics_request::DeleteTopicState| match (&topic.name, topic.topic_id) {
            (Some(name), Uuid::ZERO) => deletion_by_name(rights, &image, name),
            (None, id) if !id.is_zero() => deletion_by_id(rights, &image, id),
            (name, id) => Some(not_deleted(name.clone(), id, ErrorCode::INVALID_REQUEST)),
        };
    Verdict::each(&mut request.topics, refusal, |all| &mut all.responses)
}

fn deletion_by_name(rights: &Rights, image: &Image, name: &Str) -> Option<DeletableTopicResult> {
    let topic = Resource::topic(name);
    let code = if rights.may(Describe, topic) && image.topic(name).is_none() {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else if rights.check(Delete, topic) && rights.check(Describe, topic) {
        return None;
    } else {
        DENIED
    };
    Some(not_deleted(Some(name.clone()), Uuid::ZERO, code))
}

fn deletion_by_id(rights: &Rights, image: &Image, id: Uuid) -> Option<DeletableTopicResult> {
    let Some(found) = image.topic_by_id(&id) else {
        return Some(not_deleted(None, id, ErrorCode::UNKNOWN_TOPIC_ID));
    };
    let topic = Resource::topic(&found.name);
    let name = rights.may(Describe, topic).then(|| found.name.clone());
    (!rights.check(Delete, topic)).then(|| not_deleted(name, id, DENIED))
}

fn not_deleted(name: Option<Str>, topic_id: Uuid, code: ErrorCode) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: code.0,
        error_message: Some(Str::from_static(code.message())),
        ..Default::default()
    }
}

//! Gates of the requests about groups and their offsets. The group is checked first, then each
//! topic.

use tarn_security::acl::Operation::{ClusterAction, Delete, Describe, Read};
use tarn_security::acl::Resource;
use tarn_wire::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use tarn_wire::messages::offset_fetch_response as fetched;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::cluster::Refusable;
use super::{Access, Named, OPERATIONS_OMITTED, Verdict, lacks, take_refused};
use crate::handlers::find_coordinator as find;

const DENIED: ErrorCode = ErrorCode::GROUP_AUTHORIZATION_FAILED;
/// First version of OffsetCommit and OffsetFetch that names topics by id.
const BY_ID_FROM: i16 = 10;
/// First version of OffsetFetch with an error above the partitions.
const GROUP_ERROR_FROM: i16 = 2;
/// First version of OffsetFetch with several groups.
const SEVERAL_GROUPS_FROM: i16 = 8;

/// A request of a member of a group.
pub(crate) trait OfMember: Refusable {
    fn group(&self) -> &str;
}

macro_rules! of_member {
    ($($request:ident)*) => {$(
        impl OfMember for m::$request {
            fn group(&self) -> &str {
                &self.group_id
            }
        }
    )*};
}

of_member! {
    JoinGroupRequest SyncGroupRequest HeartbeatRequest LeaveGroupRequest
}

/// READ.
pub(crate) fn member<R: OfMember>(access: Access<'_>, request: &mut R) -> Verdict<R::Response> {
    let group = Resource::group(request.group());
    Verdict::whole(access.rights.check(Read, group), || {
        request.refusal(DENIED, lacks(Read, group))
    })
}

/// DESCRIBE on the group or the transactional id; other coordinators are for nodes.
pub(crate) fn coordinator(
    access: Access<'_>,
    request: &mut m::FindCoordinatorRequest,
) -> Verdict<m::FindCoordinatorResponse> {
    let key_type = request.key_type;
    let refusal = |key: &Str| {
        let (operation, resource, code) = match key_type {
            find::GROUP_KEY => (Describe, Resource::group(key), DENIED),
            find::TRANSACTION_KEY => (
                Describe,
                Resource::transactional_id(key),
                ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ),
            _ => (
                ClusterAction,
                Resource::CLUSTER,
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ),
        };
        let allowed = access.rights.check(operation, resource);
        (!allowed).then(|| find::coordinator(key.clone(), Err(find::refused(code))))
    };
    if access.call.version < find::SEVERAL_KEYS_FROM {
        let refuse = |only| Verdict::Refuse(find::response(vec![only], false));
        return refusal(&request.key).map_or(Verdict::Pass, refuse);
    }
    let keys = &mut request.coordinator_keys;
    if keys.is_empty() {
        // The handler would create the topic of the offsets.
        return Verdict::Refuse(Default::default());
    }
    Verdict::each(keys, refusal, |all| &mut all.coordinators)
}

/// DESCRIBE.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::DescribeGroupsRequest,
) -> Verdict<m::DescribeGroupsResponse> {
    let rights = access.rights.clone();
    let refusal = |group: &Str| {
        let allowed = rights.check(Describe, Resource::group(group));
        (!allowed).then(|| m::describe_groups_response::DescribedGroup {
            group_id: group.clone(),
            error_code: DENIED.0,
            ..Default::default()
        })
    };
    let verdict: Verdict<m::DescribeGroupsResponse> =
        Verdict::each(&mut request.groups, refusal, |all| &mut all.groups);
    verdict.and(move |response| {
        for group in &mut response.groups {
            if group.authorized_operations != OPERATIONS_OMITTED {
                group.authorized_operations = rights.operations(Resource::group(&group.group_id));
            }
        }
    })
}

/// All groups with DESCRIBE on the cluster, else those that the caller may describe.
pub(crate) fn list(
    access: Access<'_>,
    _: &mut m::ListGroupsRequest,
) -> Verdict<m::ListGroupsResponse> {
    let rights = access.rights.clone();
    if rights.may(Describe, Resource::CLUSTER) {
        return Verdict::Pass;
    }
    Verdict::amend(move |response: &mut m::ListGroupsResponse| {
        let listed = &mut response.groups;
        listed.retain(|group| rights.may(Describe, Resource::group(&group.group_id)));
    })
}

/// DELETE.
pub(crate) fn delete(
    access: Access<'_>,
    request: &mut m::DeleteGroupsRequest,
) -> Verdict<m::DeleteGroupsResponse> {
    let refusal = |group: &Str| {
        let allowed = access.rights.check(Delete, Resource::group(group));
        (!allowed).then(|| m::delete_groups_response::DeletableGroupResult {
            group_id: group.clone(),
            error_code: DENIED.0,
            ..Default::default()
        })
    };
    Verdict::each(&mut request.groups_names, refusal, |all| &mut all.results)
}

/// READ on the group and on the topic.
pub(crate) fn commit(
    access: Access<'_>,
    request: &mut m::OffsetCommitRequest,
) -> Verdict<m::OffsetCommitResponse> {
    use m::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
    let allowed = access
        .rights
        .check(Read, Resource::group(&request.group_id));
    let by_id = access.call.version >= BY_ID_FROM;
    let refusal = |topic: &m::offset_commit_request::OffsetCommitRequestTopic| {
        let named = Named::either(by_id, &topic.name, &topic.topic_id);
        let code = match allowed {
            true => access.topic_refusal(Read, named)?,
            false => DENIED,
        };
        let asked = topic.partitions.iter();
        let partitions = asked.map(|asked| OffsetCommitResponsePartition {
            partition_index: asked.partition_index,
            error_code: code.0,
            ..Default::default()
        });
        Some(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        })
    };
    if request.topics.is_empty() {
        return Verdict::whole(allowed, Default::default);
    }
    Verdict::each(&mut request.topics, refusal, |all| &mut all.topics)
}

/// DELETE on the group, READ on the topic.
pub(crate) fn delete_offsets(
    access: Access<'_>,
    request: &mut m::OffsetDeleteRequest,
) -> Verdict<m::OffsetDeleteResponse> {
    use m::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
    if !access
        .rights
        .check(Delete, Resource::group(&request.group_id))
    {
        return Verdict::Refuse(request.refusal(DENIED, None));
    }
    let refused = take_refused(&mut request.topics, |topic| {
        let code = access.topic_refusal(Read, Named::Name(&topic.name))?;
        let asked = topic.partitions.iter();
        let partitions = asked.map(|asked| OffsetDeleteResponsePartition {
            partition_index: asked.partition_index,
            error_code: code.0,
            ..Default::default()
        });
        Some(OffsetDeleteResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    });
    Verdict::amend(|response: &mut m::OffsetDeleteResponse| {
        if response.error_code == 0 {
            response.topics.extend(refused);
        }
    })
}

/// DESCRIBE on the group and on the topic. "All offsets" are those of such topics.
pub(crate) fn offsets(
    access: Access<'_>,
    request: &mut m::OffsetFetchRequest,
) -> Verdict<m::OffsetFetchResponse> {
    if access.call.version >= SEVERAL_GROUPS_FROM {
        return offsets_of_groups(access, &mut request.groups);
    }
    let rights = access.rights.clone();
    let allowed = rights.check(Describe, Resource::group(&request.group_id));
    if !allowed && access.call.version >= GROUP_ERROR_FROM {
        return Verdict::Refuse(m::OffsetFetchResponse {
            error_code: DENIED.0,
            ..Default::default()
        });
    }
    let refusal = |topic: &OffsetFetchRequestTopic| {
        let code = match allowed {
            true => access.topic_refusal(Describe, Named::Name(&topic.name))?,
            false => DENIED,
        };
        let partition = |index: &i32| fetched::OffsetFetchResponsePartition {
            partition_index: *index,
            committed_offset: -1,
            error_code: code.0,
            ..Default::default()
        };
        Some(fetched::OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    let refused = request
        .topics
        .as_mut()
        .map(|named| take_refused(named, refusal));
    if !allowed {
        return Verdict::Refuse(m::OffsetFetchResponse {
            topics: refused.unwrap_or_default(),
            ..Default::default()
        });
    }
    Verdict::amend(move |response: &mut m::OffsetFetchResponse| {
        let topics = &mut response.topics;
        match refused {
            Some(refused) if response.error_code == 0 => topics.extend(refused),
            _ => topics.retain(|topic| rights.may(Describe, Resource::topic(&topic.name))),
        }
    })
}

fn offsets_of_groups(
    access: Access<'_>,
    groups: &mut Vec<OffsetFetchRequestGroup>,
) -> Verdict<m::OffsetFetchResponse> {
    let (rights, image) = (access.rights.clone(), access.node.image());
    let by_id = access.call.version >= BY_ID_FROM;
    let of_group = |group: &OffsetFetchRequestGroup| {
        let allowed = rights.check(Describe, Resource::group(&group.group_id));
        (!allowed).then(|| fetched::OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            error_code: DENIED.0,
            ..Default::default()
        })
    };
    let of_topic = |topic: &OffsetFetchRequestTopics| {
        let named = Named::either(by_id, &topic.name, &topic.topic_id);
        let code = access.topic_refusal(Describe, named)?;
        let partition = |index: &i32| fetched::OffsetFetchResponsePartitions {
            partition_index: *index,
            committed_offset: -1,
            error_code: code.0,
            ..Default::default()
        };
        Some(fetched::OffsetFetchResponseTopics {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    let verdict: Verdict<m::OffsetFetchResponse> =
        Verdict::each(groups, of_group, |all| &mut all.groups);
    let refused: Vec<Option<Vec<_>>> = groups
        .iter_mut()
        .map(|group| Some(take_refused(group.topics.as_mut()?, of_topic)))
        .collect();
    verdict.and(move |response| {
        let may = |name: &str| rights.may(Describe, Resource::topic(name));
        let is_shown = |topic: &fetched::OffsetFetchResponseTopics| match by_id {
            true => image
                .topic_by_id(&topic.topic_id)
                .is_some_and(|it| may(&it.name)),
            false => may(&topic.name),
        };
        // The coordinator answers groups in the order of the request.
        for (group, refused) in response.groups.iter_mut().zip(refused) {
            group.topics.retain(is_shown);
            if group.error_code == 0 {
                group.topics.extend(refused.unwrap_or_default());
            }
        }
    })
}

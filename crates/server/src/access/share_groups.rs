//! Gates of the requests about share groups and their offsets. While share groups are disabled,
//! they say so before they check a permission.

use std::collections::BTreeMap;

use tarn_security::acl::Operation::{self, Delete, Describe, Read};
use tarn_security::acl::Resource;
use tarn_wire::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use tarn_wire::{ErrorCode, Str, messages as m};

use super::cluster::Refusable;
use super::{Access, OPERATIONS_OMITTED, Verdict, lacks, take_refused};

const DENIED: ErrorCode = ErrorCode::GROUP_AUTHORIZATION_FAILED;
const TOPIC_DENIED: ErrorCode = ErrorCode::TOPIC_AUTHORIZATION_FAILED;

impl Refusable for m::ShareGroupDescribeRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        let group = |id: &Str| m::share_group_describe_response::DescribedGroup {
            group_id: id.clone(),
            error_code: code.0,
            error_message: text.clone(),
            ..Default::default()
        };
        Self::Response {
            groups: self.group_ids.iter().map(group).collect(),
            ..Default::default()
        }
    }
}

impl Refusable for m::DescribeShareGroupOffsetsRequest {
    fn refusal(&self, code: ErrorCode, text: Option<Str>) -> Self::Response {
        let groups = self.groups.iter().map(|it| DescribedGroup {
            group_id: it.group_id.clone(),
            error_code: code.0,
            error_message: text.clone(),
            ..Default::default()
        });
        Self::Response {
            groups: groups.collect(),
            ..Default::default()
        }
    }
}

fn disabled<R: Refusable>(access: Access<'_>, request: &R) -> Option<Verdict<R::Response>> {
    let message = Some(Str::from_static(tarn_share_state::DISABLED));
    let refusal = || Verdict::Refuse(request.refusal(ErrorCode::UNSUPPORTED_VERSION, message));
    (!access.node.share_state.is_enabled()).then(refusal)
}

/// The verdict on a request about one group, unless its topics decide.
fn of_group<R: Refusable>(
    access: Access<'_>,
    request: &R,
    operation: Operation,
    group: &str,
) -> Option<Verdict<R::Response>> {
    if let Some(verdict) = disabled(access, request) {
        return Some(verdict);
    }
    let group = Resource::group(group);
    let allowed = access.rights.check(operation, group);
    (!allowed).then(|| Verdict::Refuse(request.refusal(DENIED, lacks(operation, group))))
}

/// The message for a topic on which the operation is not allowed.
fn topic_denial(access: Access<'_>, operation: Operation, name: &str) -> Option<Str> {
    let topic = Resource::topic(name);
    match access.rights.check(operation, topic) {
        true => None,
        false => lacks(operation, topic),
    }
}

/// READ on the group, and DESCRIBE on each subscribed topic.
pub(crate) fn heartbeat(
    access: Access<'_>,
    request: &mut m::ShareGroupHeartbeatRequest,
) -> Verdict<m::ShareGroupHeartbeatResponse> {
    if let Some(verdict) = of_group(access, request, Read, &request.group_id) {
        return verdict;
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    let denial = topics.find_map(|name| topic_denial(access, Describe, name));
    Verdict::whole(denial.is_none(), || request.refusal(TOPIC_DENIED, denial))
}

/// DESCRIBE on the group and on each assigned topic.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::ShareGroupDescribeRequest,
) -> Verdict<m::ShareGroupDescribeResponse> {
    use m::share_group_describe_response::DescribedGroup;
    if let Some(verdict) = disabled(access, request) {
        return verdict;
    }
    let rights = access.rights.clone();
    let denied = |group_id: &Str, code: ErrorCode| DescribedGroup {
        group_id: group_id.clone(),
        error_code: code.0,
        ..Default::default()
    };
    let refusal =
        |id: &Str| (!rights.check(Describe, Resource::group(id))).then(|| denied(id, DENIED));
    let verdict: Verdict<m::ShareGroupDescribeResponse> =
        Verdict::each(&mut request.group_ids, refusal, |all| &mut all.groups);
    verdict.and(move |response| {
        for group in &mut response.groups {
            let members = group.members.iter();
            let mut topics = members.flat_map(|it| &it.assignment.topic_partitions);
            if !topics.all(|it| rights.check(Describe, Resource::topic(&it.topic_name))) {
                *group = denied(&group.group_id, TOPIC_DENIED);
            } else if group.authorized_operations != OPERATIONS_OMITTED {
                group.authorized_operations = rights.operations(Resource::group(&group.group_id));
            }
        }
    })
}

/// DESCRIBE on the group and on each topic. A list of all topics omits the others.
pub(crate) fn describe_offsets(
    access: Access<'_>,
    request: &mut m::DescribeShareGroupOffsetsRequest,
) -> Verdict<m::DescribeShareGroupOffsetsResponse> {
    if let Some(verdict) = disabled(access, request) {
        return verdict;
    }
    let rights = access.rights.clone();
    let denied_groups = take_refused(&mut request.groups, |it| {
        let allowed = rights.check(Describe, Resource::group(&it.group_id));
        (!allowed).then(|| DescribedGroup {
            group_id: it.group_id.clone(),
            error_code: DENIED.0,
            ..Default::default()
        })
    });
    let mut denied_topics = BTreeMap::new();
    for (position, group) in request.groups.iter_mut().enumerate() {
        let Some(topics) = &mut group.topics else {
            continue;
        };
        let denied = take_refused(topics, |topic| {
            let message = topic_denial(access, Describe, &topic.topic_name)?;
            let partitions = topic.partitions.iter().map(|index| DescribedPartition {
                partition_index: *index,
                start_offset: -1,
                error_code: TOPIC_DENIED.0,
                error_message: Some(message.clone()),
                ..Default::default()
            });
            Some(DescribedTopic {
                topic_name: topic.topic_name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            })
        });
        denied_topics.insert(position, denied);
    }
    Verdict::amend(move |response: &mut m::DescribeShareGroupOffsetsResponse| {
        for (position, group) in response.groups.iter_mut().enumerate() {
            let topics = &mut group.topics;
            topics.retain(|it| rights.may(Describe, Resource::topic(&it.topic_name)));
            if group.error_code == 0 {
                topics.extend(denied_topics.remove(&position).unwrap_or_default());
            }
        }
        response.groups.extend(denied_groups);
    })
}

/// READ on the group and on each topic.
pub(crate) fn alter_offsets(
    access: Access<'_>,
    request: &mut m::AlterShareGroupOffsetsRequest,
) -> Verdict<m::AlterShareGroupOffsetsResponse> {
    use m::alter_share_group_offsets_response::{
        AlterShareGroupOffsetsResponsePartition as Partition,
        AlterShareGroupOffsetsResponseTopic as Topic,
    };
    if let Some(verdict) = of_group(access, request, Read, &request.group_id) {
        return verdict;
    }
    let denied = take_refused(&mut request.topics, |topic| {
        let message = topic_denial(access, Read, &topic.topic_name)?;
        let partitions = topic.partitions.iter().map(|it| Partition {
            partition_index: it.partition_index,
            error_code: TOPIC_DENIED.0,
            error_message: Some(message.clone()),
            ..Default::default()
        });
        Some(Topic {
            topic_name: topic.topic_name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        })
    });
    Verdict::amend(move |response: &mut m::AlterShareGroupOffsetsResponse| {
        if response.error_code == 0 {
            response.responses.extend(denied);
        }
    })
}

/// DELETE on the group, and READ on each topic.
pub(crate) fn delete_offsets(
    access: Access<'_>,
    request: &mut m::DeleteShareGroupOffsetsRequest,
) -> Verdict<m::DeleteShareGroupOffsetsResponse> {
    use m::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
    if let Some(verdict) = of_group(access, request, Delete, &request.group_id) {
        return verdict;
    }
    let denied = take_refused(&mut request.topics, |topic| {
        Some(Topic {
            error_message: Some(topic_denial(access, Read, &topic.topic_name)?),
            topic_name: topic.topic_name.clone(),
            error_code: TOPIC_DENIED.0,
            ..Default::default()
        })
    });
    Verdict::amend(move |response: &mut m::DeleteShareGroupOffsetsResponse| {
        if response.error_code == 0 {
            response.responses.extend(denied);
        }
    })
}

//! Gates of ConsumerGroupHeartbeat and ConsumerGroupDescribe. While the protocol is disabled, they
//! report that to every caller.

use tarn_security::acl::Operation::{Describe, Read};
use tarn_security::acl::Resource;
use tarn_wire::messages::consumer_group_describe_response::DescribedGroup;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::cluster::Refusable;
use super::{Access, Verdict, lacks};

/// READ on the group, DESCRIBE on each topic that is subscribed to by name.
pub(crate) fn heartbeat(
    access: Access<'_>,
    request: &mut m::ConsumerGroupHeartbeatRequest,
) -> Verdict<m::ConsumerGroupHeartbeatResponse> {
    if let Some(message) = access.node.groups.consumer_groups_disabled() {
        return Verdict::Refuse(request.refusal(ErrorCode::UNSUPPORTED_VERSION, Some(message)));
    }
    let group = Resource::group(&request.group_id);
    if !access.rights.check(Read, group) {
        let code = ErrorCode::GROUP_AUTHORIZATION_FAILED;
        return Verdict::Refuse(request.refusal(code, lacks(Read, group)));
    }
    let names = request.subscribed_topic_names.iter().flatten();
    let mut topics = names.map(|name| Resource::topic(name));
    match topics.find(|topic| !access.rights.check(Describe, *topic)) {
        Some(topic) => {
            let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            Verdict::Refuse(request.refusal(code, lacks(Describe, topic)))
        }
        None => Verdict::Pass,
    }
}

/// DESCRIBE on the group and on each topic of its assignments.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::ConsumerGroupDescribeRequest,
) -> Verdict<m::ConsumerGroupDescribeResponse> {
    if let Some(message) = access.node.groups.consumer_groups_disabled() {
        let disabled = |id: &Str| {
            Some(DescribedGroup {
                group_id: id.clone(),
                error_code: ErrorCode::UNSUPPORTED_VERSION.0,
                error_message: Some(message.clone()),
                ..Default::default()
            })
        };
        return Verdict::each(&mut request.group_ids, disabled, |all| &mut all.groups);
    }
    let denied = |id: &Str, code: ErrorCode, resource: Resource<'_>| DescribedGroup {
        group_id: id.clone(),
        error_code: code.0,
        error_message: lacks(Describe, resource),
        ..Default::default()
    };
    let rights = access.rights.clone();
    let refusal = |id: &Str| {
        let group = Resource::group(id);
        (!rights.check(Describe, group))
            .then(|| denied(id, ErrorCode::GROUP_AUTHORIZATION_FAILED, group))
    };
    let verdict: Verdict<m::ConsumerGroupDescribeResponse> =
        Verdict::each(&mut request.group_ids, refusal, |all| &mut all.groups);
    verdict.and(move |response| {
        for group in &mut response.groups {
            let hidden = (group.members.iter())
                .flat_map(|member| [&member.assignment, &member.target_assignment])
                .flat_map(|assignment| &assignment.topic_partitions)
                .map(|topic| Resource::topic(&topic.topic_name))
                .find(|topic| !rights.check(Describe, *topic));
            if let Some(topic) = hidden {
                *group = denied(
                    &group.group_id,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                    topic,
                );
            }
        }
    })
}

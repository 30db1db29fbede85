//! Gates of the requests about streams groups.

use tarn_security::acl::Operation::{Describe, Read};
use tarn_security::acl::Resource;
use tarn_wire::messages::streams_group_describe_response::DescribedGroup;
use tarn_wire::{ErrorCode, Str, messages as m};

use super::{Access, OPERATIONS_OMITTED, Verdict, lacks};

/// All topic names in the subtopologies of a request or a response.
macro_rules! topic_names {
    ($subtopologies:expr) => {
        $subtopologies.flat_map(|it| {
            let internal = it
                .repartition_source_topics
                .iter()
                .chain(&it.state_changelog_topics);
            let plain = it.source_topics.iter().chain(&it.repartition_sink_topics);
            plain.chain(internal.map(|topic| &topic.name))
        })
    };
}

/// READ on the group, and DESCRIBE on the topics of the topology. The handler checks CREATE.
pub(crate) fn heartbeat(
    access: Access<'_>,
    request: &mut m::StreamsGroupHeartbeatRequest,
) -> Verdict<m::StreamsGroupHeartbeatResponse> {
    let error = |code: ErrorCode, error_message| m::StreamsGroupHeartbeatResponse {
        status: Some(Vec::new()),
        error_code: code.0,
        error_message,
        ..Default::default()
    };
    if let Err((code, text)) = access.node.groups.check_streams_enabled() {
        return Verdict::Refuse(error(code, Some(text)));
    }
    let group = Resource::group(&request.group_id);
    if !access.rights.check(Read, group) {
        return Verdict::Refuse(error(
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            lacks(Read, group),
        ));
    }
    let subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let mut topics = topic_names!(subtopologies).map(|name| Resource::topic(name));
    match topics.find(|topic| !access.rights.check(Describe, *topic)) {
        Some(topic) => Verdict::Refuse(error(
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            lacks(Describe, topic),
        )),
        None => Verdict::Pass,
    }
}

/// DESCRIBE on the group and on the topics of its topology.
pub(crate) fn describe(
    access: Access<'_>,
    request: &mut m::StreamsGroupDescribeRequest,
) -> Verdict<m::StreamsGroupDescribeResponse> {
    let (rights, enabled) = (
        access.rights.clone(),
        access.node.groups.check_streams_enabled(),
    );
    let error = |group: &Str, code: ErrorCode, error_message| DescribedGroup {
        group_id: group.clone(),
        error_code: code.0,
        error_message,
        ..Default::default()
    };
    let refusal = |id: &Str| {
        if let Err((code, text)) = &enabled {
            return Some(error(id, *code, Some(text.clone())));
        }
        let (group, denied) = (Resource::group(id), ErrorCode::GROUP_AUTHORIZATION_FAILED);
        (!rights.check(Describe, group)).then(|| error(id, denied, lacks(Describe, group)))
    };
    let verdict: Verdict<m::StreamsGroupDescribeResponse> =
        Verdict::each(&mut request.group_ids, refusal, |all| &mut all.groups);
    verdict.and(move |response| {
        for group in &mut response.groups {
            let subtopologies = group
                .topology
                .iter()
                .flat_map(|it| it.subtopologies.iter().flatten());
            let hidden = topic_names!(subtopologies)
                .map(|name| Resource::topic(name))
                .find(|topic| !rights.check(Describe, *topic));
            if let Some(topic) = hidden {
                *group = error(
                    &group.group_id,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                    lacks(Describe, topic),
                );
            } else if group.authorized_operations != OPERATIONS_OMITTED {
                group.authorized_operations = rights.operations(Resource::group(&group.group_id));
            }
        }
    })
}

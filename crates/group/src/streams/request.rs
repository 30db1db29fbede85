//! Checks a StreamsGroupHeartbeat without looking at the group, and copies what a group may keep.

use std::collections::BTreeMap;

use tarn_wire::messages::streams_group_heartbeat_request::{TaskIds, Topology as SentTopology};
use tarn_wire::messages::streams_group_member_metadata_value::{Endpoint, KeyValue};
use tarn_wire::messages::{StreamsGroupHeartbeatRequest, StreamsGroupMemberMetadataValue};
use tarn_wire::{ErrorCode, Str, encode_body};

use super::layout::TASKS_MAX;
use super::tasks::{Tasks, task_set};
use super::topology::Topology;
use crate::coordinator::RequestContext;
use crate::managed::GroupError;

pub(crate) const JOIN: i32 = 0;
pub(super) const LEAVE: i32 = -1;
/// A rebalance timeout that was not sent.
const UNCHANGED: i32 = -1;
/// Limits the size of a topology, which is stored in one record.
const JOIN_BYTES_MAX: u64 = 1 << 20;
const TAGS_MAX: usize = 32;

/// A heartbeat that is valid by itself.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    pub(super) member_id: Str,
    pub(crate) epoch: i32,
    /// Present exactly when the member joins.
    pub(super) topology: Option<Topology>,
    /// `None` if they have not changed.
    pub(super) owned: Option<Tasks>,
    pub(super) endpoints_epoch: i32,
    pub(super) shutdown: bool,
    client: RequestContext,
    rack_id: Option<Str>,
    rebalance_timeout_ms: i32,
    process_id: Option<Str>,
    endpoint: Option<Endpoint>,
    tags: Option<Vec<KeyValue>>,
}

fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let blank = |text: &Str| text.trim().is_empty();
    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let sent = lists.into_iter().flatten().count();
    let listed = || lists.into_iter().flatten().flatten();
    let task_count: usize = listed().map(|it: &TaskIds| it.partitions.len()).sum();
    let has_regex = |it: &SentTopology| {
        it.subtopologies
            .iter()
            .any(|it| !it.source_topic_regex.is_empty())
    };
    let joins = request.member_epoch == JOIN;
    #[rustfmt::skip]
    let problems = [
        (request.instance_id.is_some(), "Streams groups do not support static membership."),
        (request.task_offsets.is_some() || request.task_end_offsets.is_some(),
            "Streams groups do not support task offsets."),
        (request.warmup_tasks.as_ref().is_some_and(|it| !it.is_empty()),
            "Streams groups do not support warm-up tasks."),
        (request.topology.as_ref().is_some_and(has_regex),
            "Streams groups do not support source topic patterns."),
        (blank(&request.group_id) || blank(&request.member_id),
            "GroupId and MemberId must not be empty."),
        (request.rack_id.as_ref().is_some_and(blank), "RackId must not be empty."),
        (request.member_epoch < LEAVE, "MemberEpoch must be at least -1."),
        (request.rebalance_timeout_ms < UNCHANGED, "RebalanceTimeoutMs must not be negative."),
        (joins && request.rebalance_timeout_ms == UNCHANGED,
            "A joining member must send RebalanceTimeoutMs."),
        (joins && (sent == 0 || listed().next().is_some()),
            "A joining member must send empty lists of tasks."),
        (joins != request.topology.is_some(),
            "A member must send its topology when it joins, and only then."),
        (sent != 0 && sent != lists.len(), "A member must send all three lists of tasks or none."),
        (task_count > TASKS_MAX as usize, "The member reports more tasks than a group can have."),
        (request.client_tags.as_ref().is_some_and(|it| it.len() > TAGS_MAX),
            "A member may have 32 client tags at most."),
    ];
    if let Some((_, message)) = problems.into_iter().find(|(found, _)| *found) {
        return Err(GroupError::invalid(message));
    }
    if joins && !encode_body(request, 0).is_ok_and(|body| body.len <= JOIN_BYTES_MAX) {
        let message = format!("The topology is larger than {JOIN_BYTES_MAX} bytes.");
        return Err(GroupError::new(
            ErrorCode::STREAMS_INVALID_TOPOLOGY,
            message,
        ));
    }
    Ok(())
}

/// About the memory that a member takes without its tasks.
pub(super) fn member_bytes(id: &Str, metadata: &StreamsGroupMemberMetadataValue) -> usize {
    let tags = metadata.client_tags.iter();
    let strings = [id, &metadata.client_id, &metadata.process_id]
        .into_iter()
        .chain(&metadata.rack_id)
        .chain(metadata.user_endpoint.iter().map(|it| &it.host))
        .chain(tags.flat_map(|it| [&it.key, &it.value]));
    let bytes = strings.map(|it| size_of::<Str>() + it.len());
    size_of_val(metadata) + bytes.sum::<usize>()
}

impl Heartbeat {
    pub(crate) fn new(
        request: &StreamsGroupHeartbeatRequest,
        client: &RequestContext,
    ) -> Result<Self, GroupError> {
        check(request)?;
        let topology = request
            .topology
            .as_ref()
            .map(Topology::from_request)
            .transpose();
        let topology = topology.map_err(|error| {
            GroupError::new(
                ErrorCode::STREAMS_INVALID_TOPOLOGY,
                format!("Invalid topology: {error}."),
            )
        })?;
        let owned = request
            .active_tasks
            .as_ref()
            .zip(request.standby_tasks.as_ref());
        let tags = request.client_tags.as_ref().map(|tags| {
            let sorted: BTreeMap<_, _> = tags.iter().map(|it| (&it.key, &it.value)).collect();
            let tag = |(key, value): (&Str, &Str)| KeyValue {
                key: key.detach(),
                value: value.detach(),
                ..Default::default()
            };
            sorted.into_iter().map(tag).collect()
        });
        Ok(Heartbeat {
            member_id: request.member_id.detach(),
            epoch: request.member_epoch,
            topology,
            owned: owned.map(|(active, standby)| Tasks {
                active: task_set!(active),
                standby: task_set!(standby),
            }),
            endpoints_epoch: request.endpoint_information_epoch,
            shutdown: request.shutdown_application,
            client: client.clone(),
            rack_id: request.rack_id.as_ref().map(Str::detach),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            process_id: request.process_id.as_ref().map(Str::detach),
            endpoint: request.user_endpoint.as_ref().map(|it| Endpoint {
                host: it.host.detach(),
                port: it.port,
                ..Default::default()
            }),
            tags,
        })
    }

    /// The strings that a group would store for the member.
    pub(super) fn strings(&self) -> impl Iterator<Item = &Str> {
        [&self.member_id, &self.client.client_id]
            .into_iter()
            .chain(&self.rack_id)
            .chain(&self.process_id)
            .chain(self.endpoint.iter().map(|it| &it.host))
            .chain(
                self.tags
                    .iter()
                    .flatten()
                    .flat_map(|it| [&it.key, &it.value]),
            )
    }

    /// The member's metadata after this heartbeat. Fields that were not sent keep their values.
    pub(super) fn apply_to(
        &self,
        old: Option<&StreamsGroupMemberMetadataValue>,
    ) -> StreamsGroupMemberMetadataValue {
        let old = old
            .cloned()
            .unwrap_or_else(|| StreamsGroupMemberMetadataValue {
                rack_id: None,
                ..Default::default()
            });
        StreamsGroupMemberMetadataValue {
            instance_id: None,
            rack_id: self.rack_id.clone().or(old.rack_id),
            client_id: self.client.client_id.clone(),
            client_host: self.client.client_host.clone(),
            rebalance_timeout_ms: match self.rebalance_timeout_ms {
                UNCHANGED => old.rebalance_timeout_ms,
                timeout_ms => timeout_ms,
            },
            topology_epoch: self
                .topology
                .as_ref()
                .map_or(old.topology_epoch, |it| it.epoch),
            process_id: self.process_id.clone().unwrap_or(old.process_id),
            user_endpoint: self.endpoint.clone().or(old.user_endpoint),
            client_tags: self.tags.clone().unwrap_or(old.client_tags),
            unknown_tagged: old.unknown_tagged,
        }
    }
}

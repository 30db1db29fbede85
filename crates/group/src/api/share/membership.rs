//! ShareGroupHeartbeat and ShareGroupDescribe.

use std::sync::Arc;

use tarn_wire::messages::share_group_describe_response as described;
use tarn_wire::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use tarn_wire::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use tarn_wire::{ErrorCode, Str};

use crate::coordinator::{AnswerBudget, GroupCoordinator, RequestContext};
use crate::managed::{GroupError, Turn};
use crate::shard::IfMissing;
use crate::share::{Heartbeat, JOIN_EPOCH, LEAVE_EPOCH, ShareGroup, by_topic};

const MEMBER_ID_BYTES_MAX: usize = 36;

fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let is_blank = |text: &Str| text.trim().is_empty();
    let has_topics = request.subscribed_topic_names.iter().flatten().count() > 0;
    let problem = if is_blank(&request.member_id) || request.member_id.len() > MEMBER_ID_BYTES_MAX {
        "MemberId must have 1 to 36 characters."
    } else if is_blank(&request.group_id) {
        "GroupId must not be empty."
    } else if request.rack_id.as_ref().is_some_and(is_blank) {
        "RackId must not be empty."
    } else if request.member_epoch < LEAVE_EPOCH {
        "MemberEpoch must be at least -1."
    } else if request.member_epoch == JOIN_EPOCH && !has_topics {
        "A member that joins must set SubscribedTopicNames."
    } else {
        return Ok(());
    };
    Err(GroupError::invalid(problem))
}

/// About how much memory a described group takes.
fn described_bytes(group: &described::DescribedGroup) -> usize {
    let name = |it: &Str| size_of::<Str>() + it.len();
    let member = |it: &described::Member| {
        let assigned = it.assignment.topic_partitions.iter();
        let assigned = assigned.map(|it| name(&it.topic_name) + size_of_val(&it.partitions[..]));
        let names = it.subscribed_topic_names.iter().chain(&it.rack_id);
        let names = names.chain([&it.client_id]).map(name);
        size_of_val(it) + assigned.chain(names).sum::<usize>()
    };
    group.members.iter().map(member).sum()
}

impl GroupCoordinator {
    pub(super) fn check_share_groups(&self) -> Result<(), GroupError> {
        let (code, message) = (ErrorCode::UNSUPPORTED_VERSION, tarn_share_state::DISABLED);
        match self.share_state.is_enabled() {
            true => Ok(()),
            false => Err(GroupError::new(code, message)),
        }
    }

    /// For an admin request.
    pub(super) fn check_share_group(&self, id: &str) -> Result<(), GroupError> {
        self.check_share_groups()?;
        match id.is_empty() || id.len() > self.config.limits().id_bytes_max {
            true => Err(ErrorCode::INVALID_GROUP_ID.into()),
            false => Ok(()),
        }
    }

    /// ShareGroupHeartbeat v1.
    pub async fn share_group_heartbeat(
        self: &Arc<Self>,
        request: ShareGroupHeartbeatRequest,
        context: RequestContext,
    ) -> ShareGroupHeartbeatResponse {
        let response = self.try_share_group_heartbeat(request, context).await;
        response.unwrap_or_else(|error| ShareGroupHeartbeatResponse {
            error_code: error.code.0,
            error_message: error.message,
            ..Default::default()
        })
    }

    async fn try_share_group_heartbeat(
        self: &Arc<Self>,
        request: ShareGroupHeartbeatRequest,
        context: RequestContext,
    ) -> Result<ShareGroupHeartbeatResponse, GroupError> {
        self.check_share_groups()?;
        validate(&request)?;
        let topics = request.subscribed_topic_names;
        let beat = Heartbeat {
            member_id: request.member_id.detach(),
            epoch: request.member_epoch,
            rack: request.rack_id.as_ref().map(Str::detach),
            client_id: context.client_id,
            client_host: context.client_host,
            topics: topics.map(|it| it.iter().map(Str::detach).collect()),
        };
        // GROUP_ID_NOT_FOUND is fatal for a consumer that comes from another cluster. A new group
        // rejects it with UNKNOWN_MEMBER_ID instead, is not created, and the consumer rejoins.
        let decide = |group: &mut ShareGroup, turn: &mut Turn<'_>| group.heartbeat(beat, turn);
        let reply = self
            .update_group(&request.group_id, IfMissing::Create, decide)
            .await?;
        if let Some(job) = reply.job {
            self.spawn_share_job(&request.group_id, job).await;
        }
        let topic = |(topic_id, partitions)| TopicPartitions {
            topic_id,
            partitions,
            ..Default::default()
        };
        Ok(ShareGroupHeartbeatResponse {
            member_id: Some(request.member_id),
            member_epoch: reply.epoch,
            heartbeat_interval_ms: reply.interval_ms,
            assignment: reply.assignment.map(|it| Assignment {
                topic_partitions: by_topic(&it).map(topic).collect(),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    /// ShareGroupDescribe v1.
    pub async fn share_group_describe(
        &self,
        request: ShareGroupDescribeRequest,
        budget: AnswerBudget<'_>,
    ) -> ShareGroupDescribeResponse {
        let mut response = ShareGroupDescribeResponse::default();
        for group_id in request.group_ids {
            let group = async {
                self.check_share_group(&group_id)?;
                let group = self.read_group(&group_id, ShareGroup::describe).await?;
                budget(described_bytes(&group))?;
                Ok::<_, GroupError>(group)
            };
            let group = group.await;
            response
                .groups
                .push(group.unwrap_or_else(|error| described::DescribedGroup {
                    group_id,
                    error_code: error.code.0,
                    error_message: error.message,
                    ..Default::default()
                }));
        }
        response
    }
}

//! ConsumerGroupHeartbeat and ConsumerGroupDescribe.

use tarn_wire::messages::consumer_group_describe_response::{DescribedGroup, Member};
use tarn_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};
use tarn_wire::{ErrorCode, Str, Uuid};

use crate::consumer::{ConsumerGroup, Heartbeat, TopicAccess, check_heartbeat};
use crate::coordinator::{AnswerBudget, GroupCoordinator, RequestContext};
use crate::managed::GroupError;

const DISABLED: &str = "the consumer group protocol is disabled; set group.protocol=classic, or \
    run `tarn features upgrade --feature group.version=1` and include consumer in \
    group.coordinator.rebalance.protocols";

impl GroupCoordinator {
    /// The error message, if the cluster or this broker has not enabled the consumer protocol.
    pub fn consumer_groups_disabled(&self) -> Option<Str> {
        let is_enabled = (self.config.defaults).consumer_enabled(&self.replicas.image());
        (!is_enabled).then(|| Str::from_static(DISABLED))
    }

    fn check_consumer_protocol(&self) -> Result<(), GroupError> {
        match self.consumer_groups_disabled() {
            None => Ok(()),
            Some(_) => Err(GroupError::new(ErrorCode::UNSUPPORTED_VERSION, DISABLED)),
        }
    }

    /// ConsumerGroupHeartbeat v0–1.
    pub async fn consumer_group_heartbeat(
        &self,
        mut request: ConsumerGroupHeartbeatRequest,
        version: i16,
        context: RequestContext,
        access: TopicAccess,
    ) -> ConsumerGroupHeartbeatResponse {
        let result = async {
            self.check_consumer_protocol()?;
            check_heartbeat(&request, version, &self.config.defaults.consumer.assignors)?;
            // In version 0 the coordinator chooses the id.
            if request.member_id.is_empty() && request.member_epoch == 0 {
                request.member_id = Str::from(Uuid::random().to_string());
            }
            let id = request.group_id.clone();
            let beat = Heartbeat {
                request,
                client_id: context.client_id,
                client_host: context.client_host,
                access,
            };
            self.decide(&id, move |shard, id, now_ms| {
                shard.consumer_heartbeat(id, &beat, now_ms)
            })
            .await
        };
        (result.await).unwrap_or_else(|error| ConsumerGroupHeartbeatResponse {
            error_code: error.code.0,
            error_message: error.message,
            ..Default::default()
        })
    }

    /// ConsumerGroupDescribe v0–1.
    pub async fn consumer_group_describe(
        &self,
        request: ConsumerGroupDescribeRequest,
        budget: AnswerBudget<'_>,
    ) -> ConsumerGroupDescribeResponse {
        let mut response = ConsumerGroupDescribeResponse::default();
        for group_id in request.group_ids {
            let described = self.describe_consumer_group(&group_id, budget).await;
            response
                .groups
                .push(described.unwrap_or_else(|error| DescribedGroup {
                    group_id,
                    error_code: error.code.0,
                    error_message: error.message,
                    ..Default::default()
                }));
        }
        response
    }

    async fn describe_consumer_group(
        &self,
        id: &Str,
        budget: AnswerBudget<'_>,
    ) -> Result<DescribedGroup, GroupError> {
        self.check_consumer_protocol()?;
        if id.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID.into());
        }
        let group = self.read_group(id, ConsumerGroup::describe).await?;
        budget(id.len() + group.members.iter().map(member_bytes).sum::<usize>())?;
        Ok(group)
    }
}

/// The approximate size of a member in a response.
fn member_bytes(member: &Member) -> usize {
    const FIXED_BYTES: usize = 64;
    let optional = [
        &member.instance_id,
        &member.rack_id,
        &member.subscribed_topic_regex,
    ];
    let strings = (optional.into_iter().flatten())
        .chain([&member.member_id, &member.client_id])
        .chain(&member.subscribed_topic_names);
    let topics = [&member.assignment, &member.target_assignment].into_iter();
    let topics = topics.flat_map(|assignment| &assignment.topic_partitions);
    let topics = topics.map(|it| FIXED_BYTES + it.topic_name.len() + 4 * it.partitions.len());
    FIXED_BYTES + strings.map(|it| it.len()).chain(topics).sum::<usize>()
}

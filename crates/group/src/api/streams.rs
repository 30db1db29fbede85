//! StreamsGroupHeartbeat and StreamsGroupDescribe on the coordinator.

use tarn_wire::messages::streams_group_describe_response::DescribedGroup;
use tarn_wire::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
use tarn_wire::{ErrorCode, Str, encode_body};

use crate::coordinator::{AnswerBudget, GroupCoordinator, RequestContext};
use crate::managed::GroupError;
use crate::shard::IfMissing;
use crate::streams::{Heartbeat, StreamsGroup, StreamsHeartbeat};

const DISABLED: &str = "Streams groups are disabled. They need streams.version=1, and streams in \
    group.coordinator.rebalance.protocols.";

impl GroupCoordinator {
    /// Checks that streams groups are enabled.
    ///
    /// # Errors
    /// The code and the message for the response.
    pub fn check_streams_enabled(&self) -> Result<(), (ErrorCode, Str)> {
        match self.config.defaults.streams_enabled(&self.replicas.image()) {
            true => Ok(()),
            false => Err((ErrorCode::UNSUPPORTED_VERSION, Str::from_static(DISABLED))),
        }
    }

    fn require_streams(&self) -> Result<(), GroupError> {
        self.check_streams_enabled()
            .map_err(|(code, message)| GroupError::new(code, message))
    }

    /// StreamsGroupHeartbeat v0.
    pub async fn streams_heartbeat(
        &self,
        request: StreamsGroupHeartbeatRequest,
        context: &RequestContext,
    ) -> StreamsHeartbeat {
        let decided = async {
            self.require_streams()?;
            let beat = Heartbeat::new(&request, context)?;
            // A member from another cluster gets UNKNOWN_MEMBER_ID from the new group, and rejoins.
            self.update_group(
                &request.group_id,
                IfMissing::Create,
                move |group: &mut StreamsGroup, turn| group.heartbeat(&beat, turn),
            )
            .await
        };
        decided.await.unwrap_or_else(|error| StreamsHeartbeat {
            response: StreamsGroupHeartbeatResponse {
                error_code: error.code.0,
                error_message: error.message,
                status: Some(Vec::new()),
                ..Default::default()
            },
            missing_topics: Vec::new(),
        })
    }

    /// StreamsGroupDescribe v0.
    pub async fn streams_describe(
        &self,
        request: StreamsGroupDescribeRequest,
        budget: AnswerBudget<'_>,
    ) -> StreamsGroupDescribeResponse {
        let mut response = StreamsGroupDescribeResponse::default();
        for id in request.group_ids {
            let described = self.describe_streams_group(&id, budget).await;
            response
                .groups
                .push(described.unwrap_or_else(|error| DescribedGroup {
                    group_id: id,
                    error_code: error.code.0,
                    error_message: error.message,
                    ..Default::default()
                }));
        }
        response
    }

    async fn describe_streams_group(
        &self,
        id: &Str,
        budget: AnswerBudget<'_>,
    ) -> Result<DescribedGroup, GroupError> {
        self.require_streams()?;
        if id.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID.into());
        }
        let group = self
            .read_group(id, |group: &StreamsGroup, turn| {
                group.describe(turn.group_id)
            })
            .await?;
        let mut alone = StreamsGroupDescribeResponse {
            groups: vec![group],
            ..Default::default()
        };
        budget(encode_body(&alone, 0).map_or(0, |body| body.len as usize))?;
        Ok(alone.groups.swap_remove(0))
    }
}

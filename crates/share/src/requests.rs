//! What ShareFetch and ShareAcknowledge have in common, and all of the latter.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_metadata::group_config::ShareSettings;
use tarn_replica::Partition;
use tarn_wire::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, PartitionData, ShareAcknowledgeTopicResponse,
};
use tarn_wire::messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use tarn_wire::{ErrorCode, Str, Uuid};

use crate::PartitionKey;
use crate::acknowledgement::{self, AcknowledgeType, Acknowledgement, Rejection};
use crate::manager::{Connection, ShareManager};
use crate::partition::{NOT_LOADED, Written};
use crate::session::{CLOSE_EPOCH, Member};

const MEMBER_ID_CHARS_MAX: usize = 36;

/// Who sent a request.
pub struct Caller<'a> {
    /// The connection that it arrived on.
    pub connection: &'a Connection,
    /// Whether the caller may read a group.
    pub may_read_group: &'a (dyn Fn(&str) -> bool + Sync),
    /// The error for a topic that the caller may not read.
    pub topic_refusal: &'a (dyn Fn(&Uuid) -> Option<ErrorCode> + Sync),
}

/// The parsed acknowledgements of a request.
pub(crate) type Parsed = BTreeMap<PartitionKey, Result<Vec<Acknowledgement>, Rejection>>;

/// The acknowledgements of one partition that have been applied or rejected.
pub(crate) struct Pending {
    key: PartitionKey,
    outcome: Result<(Vec<Acknowledgement>, Option<Written>), Rejection>,
}

pub(crate) fn rejection(code: ErrorCode) -> Rejection {
    (code, code.message())
}

impl ShareManager {
    /// The checks that precede those of the session.
    pub(crate) fn admit(
        &self,
        caller: &Caller<'_>,
        group: Option<&Str>,
        id: Option<&Str>,
    ) -> Result<(Member, ShareSettings), Rejection> {
        let image = self.replicas.image();
        if !self.defaults.share_enabled(&image) {
            return Err((ErrorCode::UNSUPPORTED_VERSION, tarn_share_state::DISABLED));
        }
        let group = group.ok_or((ErrorCode::INVALID_REQUEST, "The group ID is null."))?;
        if !(caller.may_read_group)(group) {
            return Err(rejection(ErrorCode::GROUP_AUTHORIZATION_FAILED));
        }
        let id = id.filter(|id| (1..=MEMBER_ID_CHARS_MAX).contains(&id.chars().count()));
        let message = "The member ID must have 1 to 36 characters.";
        let member = Member {
            id: id.ok_or((ErrorCode::INVALID_REQUEST, message))?.detach(),
            group: group.detach(),
        };
        Ok((member, self.defaults.share_settings(&image, group)))
    }

    /// The partition, if the caller may read it and this broker leads it.
    pub(crate) fn led(
        &self,
        caller: &Caller<'_>,
        (topic, index): &PartitionKey,
    ) -> Result<Arc<Partition>, ErrorCode> {
        (caller.topic_refusal)(topic).map_or(Ok(()), Err)?;
        let found = self.replicas.partition_by_id(topic, *index);
        let led = found.and_then(|partition| partition.check_leader().map(|()| partition));
        led.map_err(|error| error.code())
    }

    /// The leader and its epoch, for an error that sends the consumer elsewhere.
    pub(crate) fn leader_hint(&self, key: &PartitionKey, code: ErrorCode) -> Option<(i32, i32)> {
        if code != ErrorCode::NOT_LEADER_OR_FOLLOWER {
            return None;
        }
        let image = self.replicas.image();
        let partition = image.partition_by_id(&key.0, key.1);
        Some(partition.map_or((-1, -1), |it| (it.leader.0, it.leader_epoch.0)))
    }

    /// Applies acknowledgements and starts their writes.
    pub(crate) fn apply(
        &self,
        caller: &Caller<'_>,
        member: &Member,
        settings: ShareSettings,
        parsed: Parsed,
    ) -> Vec<Pending> {
        let apply = |key: &PartitionKey, acknowledgements: Vec<Acknowledgement>| {
            self.led(caller, key).map_err(rejection)?;
            if acknowledgements.is_empty() {
                return Ok((acknowledgements, None));
            }
            let partition = self.find(&member.group, key).ok_or(NOT_LOADED)?;
            let written = partition.acknowledge(&member.id, &acknowledgements, settings)?;
            Ok((acknowledgements, written))
        };
        let pending = parsed.into_iter().map(|(key, parsed)| Pending {
            key,
            outcome: parsed.and_then(|parsed| apply(&key, parsed)),
        });
        pending.collect()
    }

    /// Waits until the acknowledgements are durable. Returns the error code and message.
    pub(crate) async fn confirm(&self, pending: Pending) -> (PartitionKey, ErrorCode, Option<Str>) {
        let failed = |(code, text): Rejection| (pending.key, code, Some(Str::from_static(text)));
        let (acknowledgements, written) = match pending.outcome {
            Ok(applied) => applied,
            Err(rejection) => return failed(rejection),
        };
        if let Some(written) = written {
            let code = written.await.unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            if !code.is_none() {
                return failed(rejection(code));
            }
            for Acknowledgement { offsets, kind } in acknowledgements {
                let counter = match kind {
                    AcknowledgeType::Accept => &self.stats().accepted,
                    AcknowledgeType::Release => &self.stats().released,
                    AcknowledgeType::Reject => &self.stats().rejected,
                    AcknowledgeType::Gap | AcknowledgeType::Renew => continue,
                };
                counter.add(offsets.end().abs_diff(*offsets.start()) + 1);
            }
        }
        (pending.key, ErrorCode::NONE, None)
    }

    /// Serves ShareAcknowledge. The request takes effect at once; the future waits for its writes.
    pub fn acknowledge<'a>(
        &'a self,
        caller: &Caller<'_>,
        request: &ShareAcknowledgeRequest,
    ) -> impl Future<Output = ShareAcknowledgeResponse> + use<'a> {
        let begun = self.begin_acknowledge(caller, request);
        async move {
            let mut response = ShareAcknowledgeResponse::default();
            let (settings, all) = match begun {
                Ok(begun) => begun,
                Err((code, message)) => {
                    response.error_code = code.0;
                    response.error_message = Some(Str::from_static(message));
                    return response;
                }
            };
            response.acquisition_lock_timeout_ms = settings.record_lock_duration_ms;
            let mut topics: BTreeMap<Uuid, Vec<PartitionData>> = BTreeMap::new();
            for pending in all {
                let (key, code, error_message) = self.confirm(pending).await;
                let (leader_id, leader_epoch) = self.leader_hint(&key, code).unwrap_or_default();
                topics.entry(key.0).or_default().push(PartitionData {
                    partition_index: key.1,
                    error_code: code.0,
                    error_message,
                    current_leader: LeaderIdAndEpoch {
                        leader_id,
                        leader_epoch,
                        ..Default::default()
                    },
                    ..Default::default()
                });
            }
            let topic = |(topic_id, partitions)| ShareAcknowledgeTopicResponse {
                topic_id,
                partitions,
                ..Default::default()
            };
            response.responses = topics.into_iter().map(topic).collect();
            response
        }
    }

    fn begin_acknowledge(
        &self,
        caller: &Caller<'_>,
        request: &ShareAcknowledgeRequest,
    ) -> Result<(ShareSettings, Vec<Pending>), Rejection> {
        let (group, id) = (request.group_id.as_ref(), request.member_id.as_ref());
        let (member, settings) = self.admit(caller, group, id)?;
        let epoch = request.share_session_epoch;
        (self.sessions.lock().advance(&member, epoch)).map_err(rejection)?;
        let mut parsed = Parsed::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let batches = partition.acknowledgement_batches.iter();
                let batches =
                    batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..]));
                let key = (topic.topic_id, partition.partition_index);
                parsed.insert(key, acknowledgement::parse(batches, request.is_renew_ack));
            }
        }
        let pending = self.apply(caller, &member, settings, parsed);
        if epoch == CLOSE_EPOCH {
            self.release(&member);
        }
        Ok((settings, pending))
    }
}

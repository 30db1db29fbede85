//! Members of a consumer group that still use JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! The member epoch serves as the generation. JoinGroup reconciles the member at once, SyncGroup
//! delivers the result, and Heartbeat tells the member to rejoin when it can make progress.

use bytes::Bytes;
use tarn_metadata::Image;
use tarn_metadata::group_config::MigrationPolicy;
use tarn_wire::messages::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use tarn_wire::messages::consumer_protocol_assignment::TopicPartition;
use tarn_wire::messages::{
    ConsumerGroupMemberMetadataValue, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};
use tarn_wire::{ErrorCode, Str};

use super::ConsumerGroup;
use super::member::{Member, MemberState, Partitions, by_topic, topic_names};
use super::target::Subscription;
use crate::classic::{
    CONSUMER_PROTOCOL, JoinReply, JoinRequest, LeaveRequest, SyncReply, SyncRequest, check_request,
    decode_embedded,
};
use crate::managed::Turn;
use crate::records;

/// The partitions of the named topics that exist.
pub(super) fn partitions_by_id<'a>(
    image: &Image,
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
) -> Partitions {
    let known = topics.filter_map(|(name, indexes)| Some((image.topic(name)?, indexes)));
    let partitions = known.flat_map(|(topic, indexes)| {
        let existing = indexes.iter().filter(|it| topic.partition(**it).is_some());
        existing.map(|index| (topic.id, *index))
    });
    partitions.collect()
}

/// The metadata of a classic member and the partitions that it reports as owned, from the
/// subscription of its first protocol. `None` if that is malformed.
pub(super) fn read_member(
    image: &Image,
    join: &JoinRequest,
) -> Option<(ConsumerGroupMemberMetadataValue, Partitions)> {
    let (_, subscription) =
        decode_embedded::<ConsumerProtocolSubscription>(&join.protocols.first()?.1)?;
    let owned = subscription.owned_partitions.iter();
    let owned = partitions_by_id(image, owned.map(|it| (&it.topic, &it.partitions)));
    let protocols = join.protocols.iter().map(|(name, bytes)| ClassicProtocol {
        name: name.clone(),
        metadata: bytes.clone(),
        ..Default::default()
    });
    let metadata = ConsumerGroupMemberMetadataValue {
        instance_id: join.instance_id.clone(),
        rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
        client_id: join.client_id.clone(),
        client_host: join.client_host.clone(),
        subscribed_topic_names: topic_names(&subscription.topics),
        subscribed_topic_regex: None,
        rebalance_timeout_ms: join.rebalance_timeout_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: join.session_timeout_ms,
            supported_protocols: protocols.collect(),
            ..Default::default()
        }),
        ..Default::default()
    };
    Some((metadata, owned))
}

impl Member {
    pub(super) fn protocols(&self) -> &[ClassicProtocol] {
        self.classic().map_or(&[], |it| &it.supported_protocols)
    }

    /// Its assigned partitions, in the version of the consumer protocol that it subscribed with.
    pub(super) fn classic_assignment(&self, image: &Image) -> Bytes {
        let topics = by_topic(self.current.assigned.keys()).into_iter();
        let topics = topics.filter_map(|(id, partitions)| {
            Some(TopicPartition {
                topic: image.topic_by_id(&id)?.name.clone(),
                partitions,
                ..Default::default()
            })
        });
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: topics.collect(),
            ..Default::default()
        };
        let subscription = (self.protocols().first())
            .and_then(|it| decode_embedded::<ConsumerProtocolSubscription>(&it.metadata));
        let version = subscription.map_or(0, |(version, _)| version);
        records::join(version, &assignment, version).unwrap_or_default()
    }
}

impl ConsumerGroup {
    /// Whether every classic member supports the protocol.
    pub(super) fn all_support(&self, protocol: &Str) -> bool {
        let mut classic = self.members.values().filter(|it| it.classic().is_some());
        classic.all(|member| member.protocols().iter().any(|it| it.name == *protocol))
    }

    pub(crate) fn classic_join(&mut self, join: &JoinRequest, turn: &mut Turn<'_>) -> JoinReply {
        self.try_join(join, turn).unwrap_or_else(|code| match code {
            ErrorCode::MEMBER_ID_REQUIRED => JoinReply::error(code, &join.fresh_member_id),
            _ => JoinReply::error(code, &join.member_id),
        })
    }

    fn try_join(
        &mut self,
        join: &JoinRequest,
        turn: &mut Turn<'_>,
    ) -> Result<JoinReply, ErrorCode> {
        check_request(join, &turn.config.limits())?;
        let is_compatible = turn.config.defaults.consumer.migration_policy
            != MigrationPolicy::Disabled
            && join.protocol_type == CONSUMER_PROTOCOL
            && join
                .protocols
                .iter()
                .any(|(name, _)| self.all_support(name));
        let member = is_compatible.then(|| read_member(turn.image, join));
        let (metadata, owned) = (member.flatten()).ok_or(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)?;
        let (id, replaces) = match (join.member_id.is_empty(), &join.instance_id) {
            (true, None) if join.requires_known_id => return Err(ErrorCode::MEMBER_ID_REQUIRED),
            (true, instance) => {
                let replaces = instance.as_ref().and_then(|it| self.instances.get(it));
                (join.fresh_member_id.clone(), replaces.cloned())
            }
            (false, None) => (join.member_id.clone(), None),
            (false, instance) => {
                let found = self.find(&join.member_id, instance.as_ref());
                (found.map_err(|error| error.code)?, None)
            }
        };
        let new = Subscription {
            member_id: id.clone(),
            replaces,
            metadata,
            resolved: None,
        };
        self.check_capacity(&new, turn).map_err(|it| it.code)?;
        self.subscribe(new, Some(&owned), turn);
        // From here it is the deadline for SyncGroup.
        self.rebalances.clear(&id);
        self.start_rebalance_timer(&id, turn);
        Ok(JoinReply {
            generation: self.members[&id].current.epoch,
            protocol_type: Some(Str::from_static(CONSUMER_PROTOCOL)),
            protocol: join.protocols.first().map(|(name, _)| name.clone()),
            member_id: id,
            ..Default::default()
        })
    }

    fn find_classic(
        &self,
        member_id: &Str,
        instance_id: Option<&Str>,
        generation: i32,
    ) -> Result<Str, ErrorCode> {
        let id = self.find(member_id, instance_id).map_err(|it| it.code)?;
        match &self.members[&id] {
            member if member.classic().is_none() => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            member if member.current.epoch != generation => Err(ErrorCode::ILLEGAL_GENERATION),
            _ => Ok(id),
        }
    }

    pub(crate) fn classic_sync(
        &mut self,
        sync: &SyncRequest,
        turn: &Turn<'_>,
    ) -> Result<SyncReply, ErrorCode> {
        let id = self.find_classic(&sync.member_id, sync.instance_id.as_ref(), sync.generation)?;
        let member = &self.members[&id];
        let protocol = member.protocols().first().map(|it| &it.name);
        if (sync.protocol_type.as_ref()).is_some_and(|it| *it != CONSUMER_PROTOCOL)
            || (sync.protocol.as_ref()).is_some_and(|it| Some(it) != protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }
        let is_revoking = member.current.state == MemberState::Revoking;
        if member.current.epoch < self.assignment_epoch && !is_revoking {
            self.start_rebalance_timer(&id, turn);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let assignment = member.classic_assignment(turn.image);
        self.rebalances.clear(&id);
        self.renew_session(&id, turn);
        Ok(SyncReply {
            error: ErrorCode::NONE,
            protocol_type: sync.protocol_type.clone(),
            protocol: sync.protocol.clone(),
            assignment,
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        member_id: &Str,
        instance_id: Option<&Str>,
        generation: i32,
        turn: &mut Turn<'_>,
    ) -> Result<(), ErrorCode> {
        let id = self.find_classic(member_id, instance_id, generation)?;
        self.renew_session(&id, turn);
        self.update_targets(false, turn);
        let Member {
            current, target, ..
        } = &self.members[&id];
        let is_ready = |it| current.assigned.contains_key(it) || !self.holders.contains_key(it);
        let can_progress = match current.state {
            MemberState::Stable => false,
            MemberState::Revoking => true,
            MemberState::Waiting => target.iter().all(is_ready),
        };
        if current.epoch < self.assignment_epoch || can_progress {
            self.start_rebalance_timer(&id, turn);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        Ok(())
    }

    /// LeaveGroup, with which an admin client can also remove any static member.
    pub(crate) fn classic_leave(&mut self, leave: &LeaveRequest, turn: &mut Turn<'_>) -> ErrorCode {
        let instance = leave.instance_id.as_ref();
        let by_instance = instance.and_then(|it| self.instances.get(it));
        let member_id = by_instance.filter(|_| leave.member_id.is_empty());
        match self.find(member_id.unwrap_or(&leave.member_id), instance) {
            Ok(id) => {
                self.remove(&id, turn);
                ErrorCode::NONE
            }
            Err(error) => error.code,
        }
    }
}

//! Online migration: converts a classic group with members to a consumer group, and back.

use tarn_wire::messages::ConsumerProtocolAssignment;
use tarn_wire::{ErrorCode, Str};

use super::classic_members::{partitions_by_id, read_member};
use super::member::{Current, Member, MemberState};
use super::{ConsumerGroup, records};
use crate::classic::{
    self, CONSUMER_PROTOCOL, ClassicGroup, JoinRequest, Persisted, PersistedMember, decode_embedded,
};
use crate::managed::{GroupError, ManagedType, Turn};

const MALFORMED: &str = "a member's subscription or assignment is malformed";

fn upgrade_member(
    old: &classic::Member,
    epoch: i32,
    turn: &Turn<'_>,
) -> Result<Member, &'static str> {
    let join = JoinRequest {
        instance_id: old.instance_id.clone(),
        client_id: old.client_id.clone(),
        client_host: old.client_host.clone(),
        session_timeout_ms: old.session_timeout_ms,
        rebalance_timeout_ms: old.rebalance_timeout_ms,
        protocols: old.protocols.clone(),
        ..Default::default()
    };
    let (metadata, owned) = read_member(turn.image, &join).ok_or(MALFORMED)?;
    let assignment: ConsumerProtocolAssignment = match old.assignment.is_empty() {
        true => Default::default(),
        false => decode_embedded(&old.assignment).ok_or(MALFORMED)?.1,
    };
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err("its assignor sends user data, which would be lost");
    }
    let topics = assignment.assigned_partitions.iter();
    let target = partitions_by_id(turn.image, topics.map(|it| (&it.topic, &it.partitions)));
    // During a cooperative rebalance a member still owns partitions that it is about to revoke.
    let revoking: Vec<_> = owned.difference(&target).map(|it| (*it, epoch)).collect();
    let current = Current {
        epoch,
        previous_epoch: epoch,
        state: match revoking.is_empty() {
            true => MemberState::Stable,
            false => MemberState::Revoking,
        },
        assigned: target.iter().map(|it| (*it, epoch)).collect(),
        revoking: revoking.into_iter().collect(),
    };
    Ok(Member {
        metadata,
        target,
        current,
    })
}

impl ConsumerGroup {
    /// The consumer group with the members and assignments of a classic group.
    pub(crate) fn upgrade(old: &ClassicGroup, turn: &mut Turn<'_>) -> Result<Self, GroupError> {
        let reject = |reason: &str| {
            let id = turn.group_id;
            let message = format!("Classic group {id} cannot become a consumer group: {reason}.");
            GroupError::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
        };
        let defaults = &turn.config.defaults.consumer;
        if !defaults.migration_policy.allows_upgrade() {
            return Err(reject("group.consumer.migration.policy does not allow it"));
        }
        if !old.members().is_empty() && !old.uses_consumer_protocol() {
            return Err(reject("its members are not consumers"));
        }
        if old.members().len() > defaults.max_size {
            return Err(reject("it exceeds group.consumer.max.size"));
        }
        let mut group = ConsumerGroup::new();
        group.assignment_epoch = old.generation().max(1);
        group.epoch = group.assignment_epoch;
        for (id, member) in old.members() {
            let member = upgrade_member(member, old.generation(), turn).map_err(reject)?;
            group.insert(id.clone(), member);
        }
        group.write_epoch(turn);
        for (id, member) in &group.members {
            records::write_member(id, member, turn);
        }
        group.write_assignment_epoch(turn);
        group.start_timers(turn);
        Ok(group)
    }

    /// The classic group, already rebalancing, that takes over once only classic members are left.
    pub(crate) fn downgrade(&self, turn: &Turn<'_>) -> Option<ClassicGroup> {
        if self.classic_members != self.members.len()
            || self.members.len() > turn.config.members_max
            || !(turn.config.defaults.consumer.migration_policy).allows_downgrade()
        {
            return None;
        }
        let first = self.members.values().next()?;
        let mut names = first.protocols().iter().map(|it| &it.name);
        let members = self.members.iter().map(|(id, member)| PersistedMember {
            member_id: id.clone(),
            instance_id: member.metadata.instance_id.clone(),
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
            session_timeout_ms: member.classic().map_or(0, |it| it.session_timeout_ms),
            subscription: Default::default(),
            assignment: member.classic_assignment(turn.image),
        });
        let mut group = ClassicGroup::restore(Persisted {
            protocol_type: Some(Str::from_static(CONSUMER_PROTOCOL)),
            // The generation that the members know, unless they are in the middle of a rebalance.
            generation: self.assignment_epoch,
            protocol: Some(names.find(|name| self.all_support(name))?.clone()),
            // This makes a reload start the rebalance again.
            leader: None,
            state_since_ms: turn.now_ms,
            members: members.collect(),
        });
        for (id, member) in &self.members {
            let protocols = member.protocols().iter();
            let protocols = protocols.map(|it| (it.name.clone(), it.metadata.clone()));
            group.set_protocols(id, protocols.collect());
        }
        group.resume(&turn.config.limits(), turn.now_ms);
        Some(group)
    }
}

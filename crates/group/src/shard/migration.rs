//! Switches a group with members between the classic and the consumer protocol.

use tarn_coordinator::Outcome;
use tarn_wire::Str;
use tarn_wire::messages::ConsumerGroupHeartbeatResponse;

use super::{Answers, Decided, GroupShard, IfMissing};
use crate::classic::Effect;
use crate::consumer::{ConsumerGroup, Heartbeat};
use crate::group::{Group, Kind};
use crate::managed::{Managed, Turn};

impl GroupShard {
    /// ConsumerGroupHeartbeat. A member that joins a classic group converts it.
    pub(crate) fn consumer_heartbeat(
        &mut self,
        id: &Str,
        beat: &Heartbeat,
        now_ms: i64,
    ) -> Decided<ConsumerGroupHeartbeatResponse> {
        // GROUP_ID_NOT_FOUND is fatal for a consumer that comes from another cluster. A new group
        // rejects it with UNKNOWN_MEMBER_ID instead, is not created, and the consumer rejoins.
        let epoch = beat.request.member_epoch;
        let classic = self.groups.get_mut(id).and_then(Group::classic_mut);
        let Some(classic) = classic.filter(|it| !it.is_empty() && epoch == 0) else {
            return self.update(
                id,
                IfMissing::Create,
                now_ms,
                |group: &mut ConsumerGroup, turn| group.heartbeat(beat, turn),
            );
        };
        let (shared, image) = (self.shared.clone(), (self.shared.image)());
        let mut turn = shared.turn(id, &image, now_ms);
        let joined = ConsumerGroup::upgrade(classic, &mut turn)
            .and_then(|mut group| Ok((group.heartbeat(beat, &mut turn)?, group)));
        let (response, group) = match joined {
            Ok(joined) => joined,
            Err(error) => return (Err(error), Outcome::default()),
        };
        let effects = classic.reject_waiting(now_ms);
        let mut records = self.convert(id, Kind::Managed(Box::new(group)), now_ms);
        let mut answers = Answers::default();
        self.collect(id, effects, &mut records, &mut answers);
        records.extend(self.finish_managed(turn).records);
        (Ok(response), answers.outcome(records))
    }

    /// Runs a request of the classic protocol, if the group is a consumer group with members.
    pub(super) fn in_consumer_group<R>(
        &mut self,
        id: &Str,
        now_ms: i64,
        decide: impl FnOnce(&mut ConsumerGroup, &mut Turn<'_>) -> R,
    ) -> Option<(R, Outcome)> {
        let group = self.groups.get(id)?.managed::<ConsumerGroup>()?;
        if group.member_count() == 0 {
            return None;
        }
        let (result, outcome) =
            self.update(&id.detach(), IfMissing::Fail, now_ms, |group, turn| {
                Ok(decide(group, turn))
            });
        Some((result.ok()?, outcome))
    }

    /// Makes a consumer group a classic one if only classic members are left.
    pub(super) fn downgrade_if_due(&mut self, turn: &mut Turn<'_>) {
        let (id, now_ms) = (turn.group_id, turn.now_ms);
        let group = self
            .groups
            .get(id)
            .and_then(Group::managed::<ConsumerGroup>);
        let Some(classic) = group.and_then(|group| group.downgrade(turn)) else {
            return;
        };
        // The tombstones cover what is in the log, so the records of this turn are not needed.
        turn.records = self.convert(id, Kind::Classic(Box::new(classic)), now_ms);
        let persist = vec![Effect::Persist];
        self.collect(id, persist, &mut turn.records, &mut Answers::default());
    }
}

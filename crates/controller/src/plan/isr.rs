//! Changes of in-sync replicas that the leaders of partitions ask for (AlterPartition, KIP-497).
//!
//! Owns the checks that keep a leader of the past, or a replica of the past (KIP-903), out of them.

use std::collections::BTreeSet;

use tarn_metadata::{Image, PartitionImage, Record, TopicImage};
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::{ErrorCode, Uuid};

use super::Rules;
use super::reassignment::{PartitionPlace, finish, record};
use super::succession::{Succession, set_isr};
use crate::ApiError;

/// A broker epoch that the leader does not know.
const EPOCH_UNKNOWN: i64 = -1;

/// A leader's wish: this partition shall have these in-sync replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition.
    pub partition: i32,
    /// The epoch in which the sender leads it.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the sender decided.
    pub partition_epoch: i32,
    /// The new in-sync replicas, each with the broker epoch that it fetched with; −1 if unknown.
    pub isr: Vec<(NodeId, i64)>,
    /// The leader's `min.insync.replicas`. With that many in sync it commits, so no replica outside
    /// the ISR stays eligible.
    pub min_in_sync: usize,
}

/// Records for what `leader` asks for, and what became of each entry, in order. An entry that
/// cannot be granted spoils only itself; one that changes nothing writes nothing. One that brings
/// the last new replica of a reassignment in finishes that.
pub fn plan_isr_changes(
    image: &Image,
    rules: &Rules,
    leader: NodeId,
    changes: &[IsrChange],
) -> (Vec<Record>, Vec<Result<(), ApiError>>) {
    let mut records = Vec::new();
    let mut changed = BTreeSet::new();
    let outcomes = changes
        .iter()
        .map(|change| {
            let (topic, partition) = check(image, leader, change)?;
            let isr: Vec<NodeId> = change.isr.iter().map(|(id, _)| *id).collect();
            let succession = Succession {
                image,
                rules,
                topic,
            };
            let keeps_eligible = succession.keeps_eligible(&isr, change.min_in_sync);
            if is_same_set(&partition.isr, &isr) && (keeps_eligible || !partition.has_eligible()) {
                return Ok(());
            }
            if !changed.insert((change.topic_id, change.partition)) {
                let message = "duplicate partition in the request";
                return Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message));
            }
            let mut now = PartitionImage::clone(partition);
            set_isr(&mut now, isr, keeps_eligible);
            finish(image, &mut now);
            let place = PartitionPlace(change.topic_id, change.partition);
            records.push(record(image, place, partition, &now));
            Ok(())
        })
        .collect();
    (records, outcomes)
}

fn is_same_set(a: &[NodeId], b: &[NodeId]) -> bool {
    a.len() == b.len() && a.iter().all(|id| b.contains(id))
}

/// The partition and its topic, if the change was decided on what it is now and names replicas that
/// may be in sync.
fn check<'a>(
    image: &'a Image,
    leader: NodeId,
    change: &IsrChange,
) -> Result<(&'a TopicImage, &'a PartitionImage), ApiError> {
    let Some(topic) = image.topic_by_id(&change.topic_id) else {
        let message = format!("topic id {} does not exist", change.topic_id);
        return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_ID, message));
    };
    let name = format!("{}-{}", topic.name, change.partition);
    let refuse = |code, what: String| Err(ApiError::new(code, format!("{name}: {what}")));
    let Some(partition) = topic.partition(change.partition) else {
        let what = "no such partition".to_owned();
        return refuse(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, what);
    };
    if partition.leader_epoch != change.leader_epoch {
        let what = format!(
            "the current leader epoch is {}, but the request has {}",
            partition.leader_epoch, change.leader_epoch
        );
        let code = match change.leader_epoch < partition.leader_epoch {
            true => ErrorCode::FENCED_LEADER_EPOCH,
            false => ErrorCode::UNKNOWN_LEADER_EPOCH,
        };
        return refuse(code, what);
    }
    if partition.leader != leader {
        let what = format!("the leader is broker {}, not {leader}", partition.leader);
        return refuse(ErrorCode::NOT_LEADER_OR_FOLLOWER, what);
    }
    if partition.partition_epoch != change.partition_epoch {
        let what = format!(
            "the current partition epoch is {}, but the request has {}",
            partition.partition_epoch, change.partition_epoch
        );
        return refuse(ErrorCode::INVALID_UPDATE_VERSION, what);
    }
    let ids: BTreeSet<NodeId> = change.isr.iter().map(|(id, _)| *id).collect();
    let is_sound = ids.len() == change.isr.len()
        && ids.contains(&leader)
        && ids.iter().all(|id| partition.replicas.contains(id));
    if !is_sound {
        let what = format!(
            "invalid ISR {ids:?}: it must contain leader {leader} and only distinct replicas of \
             the partition"
        );
        return refuse(ErrorCode::INVALID_REQUEST, what);
    }
    // Who is in sync already leaves by its fencing, not by this.
    let mut joining = change.isr.iter();
    match joining.find(|(id, epoch)| !partition.isr.contains(id) && !may_join(image, *id, *epoch)) {
        None => Ok((topic, partition)),
        Some((id, epoch)) => {
            let what = format!(
                "broker {id} with epoch {epoch} is fenced, is shutting down, or has a stale broker \
                 epoch"
            );
            refuse(ErrorCode::INELIGIBLE_REPLICA, what)
        }
    }
}

fn may_join(image: &Image, id: NodeId, epoch: i64) -> bool {
    image
        .broker(id)
        .is_some_and(|b| b.is_active() && (epoch == EPOCH_UNKNOWN || epoch == b.epoch))
}

#[cfg(test)]
mod tests {
    use tarn_metadata::Delta;
    use tarn_wire::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;

    const TOPIC: Uuid = Uuid([7; 16]);

    /// Brokers 1, 2, 3 with the epochs 10, 20, 30 (3 is fenced) and 4 in sync nowhere; two
    /// partitions, led by 1.
    fn image() -> Image {
        let mut records: Vec<Record> = Vec::new();
        for id in 1..=4 {
            let broker = RegisterBrokerRecord {
                broker_id: id,
                broker_epoch: i64::from(id) * 10,
                fenced: id == 3,
                cordoned_log_dirs: None,
                ..Default::default()
            };
            records.push(broker.into());
        }
        let topic = TopicRecord {
            name: "t".into(),
            topic_id: TOPIC,
            ..Default::default()
        };
        records.push(topic.into());
        for partition_id in 0..2 {
            let partition = PartitionRecord {
                topic_id: TOPIC,
                partition_id,
                replicas: vec![1, 2, 3, 4],
                isr: vec![1, 2],
                leader: 1,
                leader_epoch: 5,
                partition_epoch: 8,
                ..Default::default()
            };
            records.push(partition.into());
        }
        Image::default().apply(&records, 100, 1).unwrap().0
    }

    fn change(isr: &[(i32, i64)]) -> IsrChange {
        IsrChange {
            topic_id: TOPIC,
            partition: 0,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: 8,
            min_in_sync: 1,
            isr: isr
                .iter()
                .map(|(id, epoch)| (NodeId(*id), *epoch))
                .collect(),
        }
    }

    fn refusal(leader: i32, change: IsrChange) -> ErrorCode {
        let (records, outcomes) =
            plan_isr_changes(&image(), &Rules::default(), NodeId(leader), &[change]);
        assert!(records.is_empty());
        outcomes[0].clone().unwrap_err().code
    }

    #[test]
    fn only_the_leader_of_today_decides_and_only_on_what_is_there_today() {
        let fits = change(&[(1, -1)]);
        let stale = IsrChange {
            partition_epoch: 7,
            ..fits.clone()
        };
        assert_eq!(refusal(1, stale), ErrorCode::INVALID_UPDATE_VERSION);
        let old_leader = IsrChange {
            leader_epoch: LeaderEpoch(4),
            ..fits.clone()
        };
        assert_eq!(refusal(1, old_leader), ErrorCode::FENCED_LEADER_EPOCH);
        let from_the_future = IsrChange {
            leader_epoch: LeaderEpoch(6),
            ..fits.clone()
        };
        assert_eq!(refusal(1, from_the_future), ErrorCode::UNKNOWN_LEADER_EPOCH);
        assert_eq!(refusal(2, fits), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    #[test]
    fn a_replica_of_the_past_does_not_join() {
        let with = |id, epoch| change(&[(1, 10), (2, 20), (id, epoch)]);
        assert_eq!(refusal(1, with(3, 30)), ErrorCode::INELIGIBLE_REPLICA);
        assert_eq!(refusal(1, with(4, 39)), ErrorCode::INELIGIBLE_REPLICA);
        for epoch in [40, -1] {
            let (records, outcomes) =
                plan_isr_changes(&image(), &Rules::default(), NodeId(1), &[with(4, epoch)]);
            assert_eq!((records.len(), &outcomes[0]), (1, &Ok(())));
        }
    }

    #[test]
    fn in_sync_replicas_are_replicas_and_the_leader_is_one_of_them() {
        for isr in [&[][..], &[(2, 20)], &[(1, 10), (1, 10)], &[(1, 10), (9, 1)]] {
            assert_eq!(refusal(1, change(isr)), ErrorCode::INVALID_REQUEST);
        }
    }

    #[test]
    fn a_bad_entry_spoils_only_itself_and_what_changes_nothing_writes_nothing() {
        let other = |isr: &[(i32, i64)]| IsrChange {
            partition: 1,
            ..change(isr)
        };
        let unknown = IsrChange {
            topic_id: Uuid([9; 16]),
            ..change(&[(1, 10)])
        };
        let changes = [
            unknown,
            change(&[(2, 20), (1, 10)]),
            other(&[(1, 10)]),
            other(&[(1, 10), (2, 20), (4, 40)]),
        ];
        let (records, outcomes) =
            plan_isr_changes(&image(), &Rules::default(), NodeId(1), &changes);
        let codes: Vec<_> = outcomes
            .iter()
            .map(|o| o.as_ref().err().map(|error| error.code))
            .collect();
        let twice = Some(ErrorCode::INVALID_UPDATE_VERSION);
        assert_eq!(
            codes,
            [Some(ErrorCode::UNKNOWN_TOPIC_ID), None, None, twice]
        );
        let mut after = image();
        let mut delta = Delta::default();
        after.apply_in_place(&records, 101, 1, &mut delta).unwrap();
        let partition = after.partition("t", 1).unwrap();
        assert_eq!(partition.isr, [NodeId(1)]);
        assert_eq!(
            (partition.leader_epoch.0, partition.partition_epoch),
            (5, 9)
        );
        assert_eq!(after.partition("t", 0), image().partition("t", 0));
    }
}

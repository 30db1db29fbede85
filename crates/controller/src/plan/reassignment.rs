//! Moving replicas to other brokers (AlterPartitionReassignments, KIP-455).
//!
//! A reassignment is in the partition's record: the old and the new replicas together, and which of
//! them come and go. It is finished by the change of the ISR that brings the last new one in.

use tarn_metadata::{Image, PartitionImage, Record, TopicImage};
use tarn_types::NodeId;
use tarn_wire::messages::{PartitionChangeRecord, partition_change_record};
use tarn_wire::{ErrorCode, Uuid};

use super::directories::Placement;
use super::epochs::unchanged;
use super::topics::check_replicas;
use crate::ApiError;

/// The record that begins to move a partition to `target`, or with `None` takes back what is under
/// way. What is there already needs no record.
pub fn plan_reassignment(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    target: Option<&[NodeId]>,
) -> Result<Option<Record>, ApiError> {
    let Some(partition) = topic.partition(index) else {
        let message = format!("topic {} has no partition {index}", topic.name);
        return Err(ApiError::new(
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            message,
        ));
    };
    let mut moved = PartitionImage::clone(partition);
    match target {
        Some(target) => {
            check_replicas(image, index as usize, target)?;
            let is_in = |list: &[NodeId], id: &NodeId| list.contains(id);
            let old = partition.replicas.iter().copied();
            moved.removing = old.filter(|id| !is_in(target, id)).collect();
            let new = target.iter().copied();
            moved.adding = new.filter(|id| !is_in(&partition.replicas, id)).collect();
            // Those that an earlier reassignment adds are not there yet.
            let still = partition.adding.iter().copied();
            moved.adding.extend(still.filter(|id| is_in(target, id)));
            moved.replicas = [target, &moved.removing].concat();
            finish(image, &mut moved);
        }
        None if partition.adding.is_empty() && partition.removing.is_empty() => {
            let message = format!("{}-{index} is not being reassigned", topic.name);
            let code = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
            return Err(ApiError::new(code, message));
        }
        None => {
            moved.removing = std::mem::take(&mut moved.adding);
            complete(image, &mut moved);
        }
    }
    if moved == **partition {
        return Ok(None);
    }
    if moved.isr.is_empty() {
        let message = format!("{}-{index} would have no in-sync replica", topic.name);
        let code = ErrorCode::INVALID_REPLICA_ASSIGNMENT;
        return Err(ApiError::new(code, message));
    }
    let place = PartitionPlace(topic.id, index);
    Ok(Some(record(image, place, partition, &moved)))
}

/// Which partition a record is about.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionPlace(pub(super) Uuid, pub(super) i32);

/// Completes a reassignment once all new replicas are in sync, unless that would leave fewer
/// replicas in sync than the old assignment has. A lower replication factor needs the whole
/// target in sync.
pub(super) fn finish(image: &Image, partition: &mut PartitionImage) {
    let PartitionImage {
        replicas,
        isr,
        adding,
        removing,
        ..
    } = &*partition;
    let in_sync_without = |list: &[NodeId]| isr.iter().filter(|id| !list.contains(id)).count();
    let needed = match removing.len() > adding.len() {
        true => replicas.len() - removing.len(),
        false => in_sync_without(adding),
    };
    if adding.iter().all(|id| isr.contains(id)) && in_sync_without(removing) >= needed {
        complete(image, partition);
    }
}

/// Drops the replicas that are being removed, and their leadership, if another one is in sync.
fn complete(image: &Image, partition: &mut PartitionImage) {
    if partition
        .isr
        .iter()
        .all(|id| partition.removing.contains(id))
    {
        return;
    }
    let removing = std::mem::take(&mut partition.removing);
    partition.adding.clear();
    partition.replicas.retain(|id| !removing.contains(id));
    partition.isr.retain(|id| !removing.contains(id));
    let eligible = &mut partition.eligible_leader_replicas;
    eligible.retain(|id| !removing.contains(id));
    partition.last_known_elr.retain(|id| !removing.contains(id));
    if removing.contains(&partition.leader) {
        let alive = |id: &&NodeId| image.broker(**id).is_some_and(|broker| broker.is_active());
        let mut replicas = partition.replicas.iter();
        let next = replicas.find(|id| partition.isr.contains(id) && alive(id));
        partition.leader = next.copied().unwrap_or(NodeId::NONE);
    }
}

/// The record that makes `now` of `before`. Where replicas go, the leader epoch rises: they must
/// not fetch any more.
pub(super) fn record(
    image: &Image,
    PartitionPlace(topic_id, partition_id): PartitionPlace,
    before: &PartitionImage,
    now: &PartitionImage,
) -> Record {
    let numbers = |old: &[NodeId], new: &[NodeId]| (old != new).then(|| NodeId::numbers(new));
    let reported = now
        .log_ends
        .iter()
        .filter(|log| !before.log_ends.contains(log));
    let log_ends = reported.map(|log| partition_change_record::ReportedLogEnd {
        broker_id: log.broker.0,
        broker_epoch: log.broker_epoch,
        epoch: log.end.epoch.0,
        offset: log.end.offset,
        ..Default::default()
    });
    let mut record = PartitionChangeRecord {
        topic_id,
        partition_id,
        isr: numbers(&before.isr, &now.isr),
        replicas: numbers(&before.replicas, &now.replicas),
        adding_replicas: numbers(&before.adding, &now.adding),
        removing_replicas: numbers(&before.removing, &now.removing),
        eligible_leader_replicas: numbers(
            &before.eligible_leader_replicas,
            &now.eligible_leader_replicas,
        ),
        last_known_elr: numbers(&before.last_known_elr, &now.last_known_elr),
        log_ends: log_ends.collect(),
        ..unchanged()
    };
    if record.replicas.is_some() {
        let mut placement = Placement::new(image);
        let directory = |id: &NodeId| {
            let at = before.replicas.iter().position(|known| known == id);
            let known = at.and_then(|at| before.directories.get(at)).copied();
            known.unwrap_or_else(|| placement.next(*id))
        };
        record.directories = Some(now.replicas.iter().map(directory).collect());
    }
    let some_go = before.replicas.iter().any(|id| !now.replicas.contains(id));
    if some_go || before.leader != now.leader {
        record.leader = now.leader.0;
    }
    record.into()
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    use super::*;
    use crate::plan::{IsrChange, Rules, plan_isr_changes};

    const TOPIC: Uuid = Uuid([7; 16]);

    fn directory(broker: i32) -> Uuid {
        Uuid::from_halves(1, broker as u64)
    }

    /// Five live brokers, and one partition on 1, 2, 3.
    fn image() -> Image {
        let broker = |id: i32| {
            Record::from(RegisterBrokerRecord {
                broker_id: id,
                fenced: false,
                log_dirs: vec![directory(id)],
                cordoned_log_dirs: None,
                ..Default::default()
            })
        };
        let mut records: Vec<Record> = (1..=5).map(broker).collect();
        let topic = TopicRecord {
            name: "t".into(),
            topic_id: TOPIC,
            ..Default::default()
        };
        let partition = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            leader_epoch: 0,
            partition_epoch: 0,
            replicas: vec![1, 2, 3],
            directories: [1, 2, 3].map(directory).to_vec(),
            isr: vec![1, 2, 3],
            leader: 1,
            ..Default::default()
        };
        records.extend([topic.into(), partition.into()]);
        Image::default().apply(&records, 100, 1).unwrap().0
    }

    fn ids(ids: &[i32]) -> Vec<NodeId> {
        NodeId::from_numbers(ids)
    }

    fn of(image: &Image) -> &PartitionImage {
        image.partition("t", 0).unwrap()
    }

    fn reassigned(image: &Image, target: Option<&[i32]>) -> Image {
        let topic = image.topic("t").unwrap();
        let target = target.map(ids);
        let planned = plan_reassignment(image, topic, 0, target.as_deref()).unwrap();
        let records: Vec<Record> = planned.into_iter().collect();
        image.apply(&records, image.offset() + 1, 1).unwrap().0
    }

    fn in_sync(image: &Image, isr: &[i32]) -> Image {
        let partition = of(image);
        let change = IsrChange {
            topic_id: TOPIC,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            min_in_sync: 1,
            isr: isr.iter().map(|id| (NodeId(*id), -1)).collect(),
        };
        let (records, outcomes) =
            plan_isr_changes(image, &Rules::default(), partition.leader, &[change]);
        assert_eq!(outcomes, [Ok(())]);
        image.apply(&records, image.offset() + 1, 1).unwrap().0
    }

    #[test]
    fn a_partition_moves_when_all_new_replicas_are_in_sync() {
        let begun = reassigned(&image(), Some(&[4, 5, 3]));
        let partition = of(&begun);
        assert_eq!(partition.replicas, ids(&[4, 5, 3, 1, 2]));
        assert_eq!(
            (&partition.adding, &partition.removing),
            (&ids(&[4, 5]), &ids(&[1, 2]))
        );
        assert_eq!((partition.leader, partition.leader_epoch.0), (NodeId(1), 0));
        let half = in_sync(&begun, &[1, 2, 3, 4]);
        assert_eq!(of(&half).replicas.len(), 5);
        let done = in_sync(&half, &[1, 2, 3, 4, 5]);
        let partition = of(&done);
        assert_eq!(partition.replicas, ids(&[4, 5, 3]));
        assert_eq!(partition.directories, [4, 5, 3].map(directory));
        assert_eq!(partition.isr, ids(&[3, 4, 5]));
        assert!(partition.adding.is_empty() && partition.removing.is_empty());
        assert_eq!((partition.leader, partition.leader_epoch.0), (NodeId(4), 1));
    }

    #[test]
    fn what_needs_no_new_replica_is_done_at_once() {
        let image = image();
        let fewer = reassigned(&image, Some(&[2]));
        assert_eq!(
            (&of(&fewer).replicas, of(&fewer).leader),
            (&ids(&[2]), NodeId(2))
        );
        let same = reassigned(&image, Some(&[1, 2, 3]));
        assert_eq!(of(&same), of(&image));
    }

    #[test]
    fn a_reassignment_can_be_taken_back_or_changed_on_its_way() {
        let begun = reassigned(&image(), Some(&[4, 5]));
        let back = reassigned(&begun, None);
        let partition = of(&back);
        assert_eq!(NodeId::numbers(&partition.replicas), [1, 2, 3]);
        assert!(partition.adding.is_empty() && partition.removing.is_empty());
        let topic = back.topic("t").unwrap();
        let refused = plan_reassignment(&back, topic, 0, None).unwrap_err();
        assert_eq!(refused.code, ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
        let other = reassigned(&in_sync(&begun, &[1, 2, 3, 5]), Some(&[1, 4]));
        let partition = of(&other);
        assert_eq!(partition.adding, ids(&[4]));
        assert_eq!(partition.removing, ids(&[5, 2, 3]));
        assert_eq!(of(&in_sync(&other, &[1, 4, 5])).replicas, ids(&[1, 4]));
        let unknown = plan_reassignment(&back, topic, 0, Some(&ids(&[9]))).unwrap_err();
        assert_eq!(unknown.code, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
}

//! Who leads which partition when brokers come, go, or an operator asks.

use std::collections::BTreeMap;

use tarn_metadata::{Image, PartitionImage, Record, ResourceType, TopicImage};
use tarn_types::NodeId;
use tarn_wire::messages::ClearElrRecord;
use tarn_wire::{ErrorCode, Str, Uuid};

use super::Rules;
use super::reassignment::{PartitionPlace, record};
use super::recovery::{self, Logs};
use super::succession::{Kept, Succession, first_in, has_disk, is_in, lead_alone, live_replicas};
use crate::ApiError;

/// Leaderships that one rebalance moves at most; the next one goes on.
const REBALANCED_MAX: usize = 10_000;

/// What an ElectLeaders request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica shall lead.
    Preferred,
    /// Any live replica shall lead a partition that has no leader, even if records are lost.
    Unclean,
}

/// Records for a broker that stopped serving: it leaves the ISR where others remain, and the
/// partitions that it led get another leader where one may be elected.
pub fn fence_broker(image: &Image, rules: &Rules, broker: NodeId) -> Vec<Record> {
    each_replica(image, rules, broker, |succession, partition| {
        succession.leave(partition, broker, Kept::All);
    })
}

/// As [`fence_broker`], for a broker that restarted and has `kept` in these log directories.
pub(super) fn replace_broker(
    image: &Image,
    rules: &Rules,
    broker: NodeId,
    log_dirs: &[Uuid],
    kept: Kept,
) -> Vec<Record> {
    each_replica(image, rules, broker, |succession, partition| {
        let is_lost = is_in(partition, broker, |dir| !log_dirs.contains(dir));
        let kept = if is_lost { Kept::Unreadable } else { kept };
        succession.leave(partition, broker, kept);
    })
}

/// Records for a fenced broker whose log directories `stale` are older copies: the replicas in them
/// are no longer candidates for leadership.
pub fn plan_stale_directories(
    image: &Image,
    rules: &Rules,
    broker: NodeId,
    stale: &[Uuid],
) -> Vec<Record> {
    let is_stale = |partition: &PartitionImage| {
        partition.replicas.len() > 1 && is_in(partition, broker, |dir| stale.contains(dir))
    };
    let mut records = each_replica(image, rules, broker, |succession, partition| {
        if is_stale(partition) {
            succession.leave(partition, broker, Kept::Incomplete);
        }
    });
    // The copy may predate a mirror truncation, which leader epochs cannot reveal.
    records.extend(each_partition(image, |topic, index, partition| {
        let was_mirror =
            partition.mirror.failover.is_some() || image.membership(&topic.name).is_some();
        (was_mirror && is_stale(partition)).then(|| {
            let mut mirror = partition.mirror.clone();
            mirror.add_stale(&[broker], 0);
            mirror.to_record(topic.id, index).into()
        })
    }));
    records
}

/// Records for what `edit` makes of each partition that has a replica on `broker`.
fn each_replica(
    image: &Image,
    rules: &Rules,
    broker: NodeId,
    edit: impl Fn(Succession<'_>, &mut PartitionImage),
) -> Vec<Record> {
    each_partition(image, |topic, index, partition| {
        let mut now = partition
            .replicas
            .contains(&broker)
            .then(|| partition.clone())?;
        edit(
            Succession {
                image,
                rules,
                topic,
            },
            &mut now,
        );
        change(image, topic, index, partition, &now)
    })
}

/// Clears the ELR of the topics that these records concern: another number of
/// replicas must be in sync from then on, or a mirror may cut the log of those that are.
pub(crate) fn end_eligibility(image: &Image, records: &mut Vec<Record>) {
    if recovery::is_enabled(image) {
        // Leaders end eligibility themselves before they commit.
        return;
    }
    let is_noted = |topic: &TopicImage| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|p| !p.eligible_leader_replicas.is_empty() || !p.last_known_elr.is_empty())
    };
    let concerned = |record: &Record| match record {
        Record::Config(config) if *config.name == *"min.insync.replicas" => {
            match ResourceType(config.resource_type) {
                ResourceType::TOPIC => Some(config.resource_name.clone()),
                ResourceType::BROKER => Some(Str::EMPTY),
                _ => None,
            }
        }
        Record::MirrorMembership(membership) => Some(membership.topic_name.clone()),
        _ => None,
    };
    let mut topics: Vec<Str> = records.iter().filter_map(concerned).collect();
    topics.retain(|name| match name.is_empty() {
        true => image.topics().iter().any(|topic| is_noted(topic)),
        false => image.topic(name).is_some_and(|topic| is_noted(topic)),
    });
    records.extend(topics.into_iter().map(|topic_name| {
        Record::from(ClearElrRecord {
            topic_name,
            ..ClearElrRecord::default()
        })
    }));
}

/// Records for a broker that serves again: its partitions without a leader may now get one.
pub fn unfence_broker(image: &Image, rules: &Rules, broker: NodeId) -> Vec<Record> {
    each_replica(image, rules, broker, |succession, partition| {
        if !partition.leader.is_known() && has_disk(image, partition, broker) {
            let others = live_replicas(image, partition);
            let mut live = partition.replicas.clone();
            live.retain(|id| *id == broker || others.contains(id));
            succession.elect(partition, &live, None);
        }
    })
}

/// Records for a broker that is about to stop serving these partitions: what another in-sync
/// replica can lead goes to it, and the broker leaves the ISR there. What nobody else can lead
/// stays as it is.
pub fn hand_over(
    image: &Image,
    rules: &Rules,
    broker: NodeId,
    concerns: impl Fn(&PartitionImage) -> bool,
) -> Vec<Record> {
    each_replica(image, rules, broker, |succession, partition| {
        if concerns(partition) {
            succession.step_down(partition, broker, Kept::All);
        }
    })
}

/// Whether a broker leads a partition that has another live replica, which may not be in sync yet.
pub fn leads_for_others(image: &Image, broker: NodeId) -> bool {
    let mut partitions = image.topics().iter().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| {
        let mut replicas = partition.replicas.iter();
        partition.leader == broker && replicas.any(|id| *id != broker && is_active(image, *id))
    })
}

/// Records that give partitions back to their preferred leaders, the first of their replicas:
/// those of each broker that does not lead more than `percentage` of what it is preferred for.
pub fn plan_rebalance(image: &Image, percentage: i64) -> Vec<Record> {
    let mut preferred: BTreeMap<NodeId, (i64, i64)> = BTreeMap::new();
    let away = |partition: &PartitionImage, first: NodeId| {
        partition.leader != first && partition.leader != NodeId::NONE
    };
    for partition in image.topics().iter().flat_map(|topic| &topic.partitions) {
        if let Some(first) = partition.replicas.first() {
            let (all, led_elsewhere) = preferred.entry(*first).or_default();
            *all += 1;
            *led_elsewhere += i64::from(away(partition, *first));
        }
    }
    preferred.retain(|id, (all, elsewhere)| {
        *elsewhere * 100 > *all * percentage && is_active(image, *id)
    });
    if preferred.is_empty() {
        return Vec::new();
    }
    let mut records = each_partition(image, |topic, index, partition| {
        let first = *partition.replicas.first()?;
        let moves = preferred.contains_key(&first)
            && away(partition, first)
            && partition.isr.contains(&first);
        moves.then(|| with_leader(image, topic, index, partition, first))?
    });
    records.truncate(REBALANCED_MAX);
    records
}

/// Whether a live replica of a partition without a leader has yet to report its log end.
pub(crate) fn awaits_log_ends(image: &Image) -> bool {
    let partitions = image.topics().iter().flat_map(|topic| &topic.partitions);
    let mut leaderless = partitions.filter(|partition| !partition.leader.is_known());
    recovery::is_enabled(image)
        && leaderless.any(|p| !Logs::new(image, p, &live_replicas(image, p)).all_reported())
}

/// The record for an election an operator asked for. Refusals: 84 not needed, 80 the preferred
/// leader is not available, 83 nobody is.
pub fn plan_election(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    kind: ElectionType,
) -> Result<Record, ApiError> {
    let name = format!("{}-{index}", topic.name);
    let nobody = || {
        ApiError::new(
            ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            format!("no replica of {name} is alive"),
        )
    };
    let Some(partition) = topic.partition(index) else {
        let message = format!("topic {} has no partition {index}", topic.name);
        return Err(ApiError::new(
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            message,
        ));
    };
    match kind {
        ElectionType::Preferred => {
            let preferred = partition.replicas.first().copied().unwrap_or(NodeId::NONE);
            if partition.leader == preferred {
                return Err(ApiError::new(
                    ErrorCode::ELECTION_NOT_NEEDED,
                    format!("the preferred replica is already the leader of {name}"),
                ));
            }
            if !partition.isr.contains(&preferred) || !is_active(image, preferred) {
                let message = format!(
                    "the preferred leader {preferred} of {name} is offline or not in the ISR"
                );
                return Err(ApiError::new(
                    ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                    message,
                ));
            }
            with_leader(image, topic, index, partition, preferred).ok_or_else(nobody)
        }
        ElectionType::Unclean => {
            if partition.leader != NodeId::NONE {
                return Err(ApiError::new(
                    ErrorCode::ELECTION_NOT_NEEDED,
                    format!("{name} already has a leader"),
                ));
            }
            let live = live_replicas(image, partition);
            let leader = first_in(&live, &partition.isr)
                .or_else(|| first_in(&live, &partition.eligible_leader_replicas))
                .or_else(|| Logs::new(image, partition, &live).best_available())
                .ok_or_else(nobody)?;
            let mut now = PartitionImage::clone(partition);
            lead_alone(image, &mut now, leader);
            change(image, topic, index, partition, &now).ok_or_else(nobody)
        }
    }
}

fn is_active(image: &Image, broker: NodeId) -> bool {
    image
        .broker(broker)
        .is_some_and(|broker| broker.is_active())
}

/// The record that makes `now` of a partition, if that is another.
pub(super) fn change(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    before: &PartitionImage,
    now: &PartitionImage,
) -> Option<Record> {
    (before != now).then(|| record(image, PartitionPlace(topic.id, index), before, now))
}

fn with_leader(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    partition: &PartitionImage,
    leader: NodeId,
) -> Option<Record> {
    let now = PartitionImage {
        leader,
        ..partition.clone()
    };
    change(image, topic, index, partition, &now)
}

fn each_partition(
    image: &Image,
    mut decide: impl FnMut(&TopicImage, i32, &PartitionImage) -> Option<Record>,
) -> Vec<Record> {
    let mut records = Vec::new();
    for topic in image.topics().iter() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            records.extend(decide(topic, index as i32, partition));
        }
    }
    records
}

#[cfg(test)]
mod tests;

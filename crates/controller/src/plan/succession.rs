//! How one partition changes when a replica leaves or its leader is missing (KIP-966).
//!
//! A replica that the controller removes from the ISR stays a candidate for leadership: it moves
//! to the ELR, or to the last known ELR after an unclean shutdown. Only the leader clears those
//! lists, and it commits nothing before it has done so. So when all replicas fail together, each
//! of them can lead again, in whichever order they were fenced.
//!
//! This costs one more metadata commit for each failure than in Kafka.

use tarn_metadata::{ConfigResource, Image, PartitionImage, ResourceType, TopicImage};
use tarn_types::NodeId;
use tarn_wire::Uuid;

use super::recovery::{self, Logs, Policy, Reporter};
use super::{Rules, is_directory};

/// What a replica that leaves still has of the committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// All of them.
    All,
    /// Probably all, but its broker did not shut down cleanly.
    Unsure,
    /// Its log is not readable. It may become so again, for example when a disk is mounted.
    Unreadable,
    /// Its log is an older copy, or corrupt.
    Incomplete,
}

/// Whether the replica of `broker` is in a log directory that `matches`.
pub(super) fn is_in(
    partition: &PartitionImage,
    broker: NodeId,
    matches: impl Fn(&Uuid) -> bool,
) -> bool {
    let at = partition.replicas.iter().position(|id| *id == broker);
    let directory = at.and_then(|at| partition.directories.get(at));
    directory.is_some_and(|dir| is_directory(dir) && matches(dir))
}

/// Whether the broker of a replica is registered with the directory that holds it.
pub(super) fn has_disk(image: &Image, partition: &PartitionImage, id: NodeId) -> bool {
    image.broker(id).is_some_and(|broker| {
        // An only replica leads regardless, so that clients get its storage error.
        partition.replicas.len() == 1
            || broker.log_dirs.is_empty()
            || !is_in(partition, id, |dir| !broker.log_dirs.contains(dir))
    })
}

/// The replicas that could serve as leader now, in preference order.
pub(super) fn live_replicas(image: &Image, partition: &PartitionImage) -> Vec<NodeId> {
    let is_live = |id: &NodeId| {
        image.broker(*id).is_some_and(|broker| broker.is_active())
            && has_disk(image, partition, *id)
    };
    partition.replicas.iter().copied().filter(is_live).collect()
}

/// The first of `live` that is in `list`.
pub(super) fn first_in(live: &[NodeId], list: &[NodeId]) -> Option<NodeId> {
    live.iter().copied().find(|id| list.contains(id))
}

/// Replaces the ISR. With `keeps_eligible` its former members move to the ELR; without, only its
/// new members remain candidates.
pub(super) fn set_isr(partition: &mut PartitionImage, isr: Vec<NodeId>, keeps_eligible: bool) {
    let stays = |id: &NodeId| keeps_eligible && !isr.contains(id);
    let is_complete =
        |id: &NodeId| partition.isr.contains(id) || partition.eligible_leader_replicas.contains(id);
    let replicas = partition.replicas.iter().copied();
    partition.eligible_leader_replicas = replicas.filter(is_complete).filter(stays).collect();
    partition.last_known_elr.retain(stays);
    partition.isr = isr;
}

/// Makes `leader` the leader and the only member of the ISR. Other candidates remain only if it
/// was one itself, and if their logs are not known to be shorter.
pub(super) fn lead_alone(image: &Image, partition: &mut PartitionImage, leader: NodeId) {
    let shorter = Logs::new(image, partition, &partition.replicas).shorter_than(leader);
    partition.last_known_elr.retain(|id| !shorter.contains(id));
    let keeps_eligible = recovery::is_enabled(image) && partition.is_candidate(leader);
    set_isr(partition, vec![leader], keeps_eligible);
    partition.leader = leader;
}

/// Plans the partitions of one topic.
#[derive(Clone, Copy)]
pub(super) struct Succession<'a> {
    pub(super) image: &'a Image,
    pub(super) rules: &'a Rules,
    pub(super) topic: &'a TopicImage,
}

impl Succession<'_> {
    /// Takes a replica that stopped serving out of the ISR, and replaces it if it was the leader.
    pub(super) fn leave(self, partition: &mut PartitionImage, broker: NodeId, kept: Kept) {
        if !partition.is_candidate(broker) {
            return;
        }
        let is_other = |id: &NodeId| *id != broker;
        let is_only_candidate = partition.candidates().all(|id| id == broker);
        let was_last_in_sync = partition.isr == [broker];
        let can_recover = recovery::is_enabled(self.image);
        let kept = match kept {
            _ if partition.replicas.len() == 1 => Kept::All,
            Kept::Unsure if can_recover => Kept::Unsure,
            Kept::Unsure if is_only_candidate || was_last_in_sync || self.is_durable() => Kept::All,
            Kept::Unsure => Kept::Incomplete,
            kept => kept,
        };
        if partition.isr.contains(&broker) {
            let isr = partition.isr.iter().copied().filter(is_other).collect();
            self.shrink_isr(partition, isr);
        }
        if kept != Kept::All {
            partition.eligible_leader_replicas.retain(is_other);
            partition.last_known_elr.retain(is_other);
        }
        if kept == Kept::Unsure || kept == Kept::Unreadable && is_only_candidate {
            partition.last_known_elr.push(broker);
        }
        if [broker, NodeId::NONE].contains(&partition.leader) {
            partition.leader = NodeId::NONE;
            let mut live = live_replicas(self.image, partition);
            live.retain(is_other);
            self.elect(partition, &live, None);
        }
        if was_last_in_sync && partition.isr.is_empty() && kept == Kept::All {
            // Tools show the replica that the partition waits for.
            partition.isr = vec![broker];
            partition.eligible_leader_replicas.retain(is_other);
        }
    }

    /// As [`Succession::leave`], but only if another live replica is in sync.
    pub(super) fn step_down(self, partition: &mut PartitionImage, broker: NodeId, kept: Kept) {
        let mut live = live_replicas(self.image, partition);
        live.retain(|id| *id != broker);
        if first_in(&live, &partition.isr).is_some() {
            self.leave(partition, broker, kept);
        }
    }

    /// Elects `successor`, which cannot connect to a leader that has lost all its followers.
    ///
    /// Guards C-9. The former leader moves to the end of the replicas, so that no preferred
    /// election brings it back. It also moves to the last known ELR, so that it remains a candidate
    /// but cannot take over in turn.
    pub(super) fn take_over(self, partition: &mut PartitionImage, successor: NodeId) {
        let is_live = live_replicas(self.image, partition).contains(&successor);
        let is_allowed =
            recovery::is_enabled(self.image) && self.image.allows_takeover(&self.topic.name);
        if !is_allowed || !is_live || !partition.may_take_over(successor) {
            return;
        }
        let former = partition.leader;
        let is_other = |id: &NodeId| *id != former;
        self.shrink_isr(partition, vec![successor]);
        partition.leader = successor;
        partition.eligible_leader_replicas.retain(is_other);
        partition.last_known_elr.push(former);
        partition.replicas.retain(is_other);
        partition.replicas.push(former);
    }

    /// Elects one of `live` for a partition without a leader, if one of them may lead.
    pub(super) fn elect(
        self,
        partition: &mut PartitionImage,
        live: &[NodeId],
        reporter: Option<Reporter>,
    ) {
        if let Some(leader) = first_in(live, &partition.isr) {
            partition.leader = leader;
            return;
        }
        if let Some(leader) = first_in(live, &partition.eligible_leader_replicas) {
            self.shrink_isr(partition, vec![leader]);
            partition.leader = leader;
            return;
        }
        let unclean = self.config("unclean.leader.election.enable");
        let allows_unclean = unclean.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        let leader = if recovery::is_enabled(self.image) {
            let policy = Policy {
                allows_unclean,
                is_durable: self.is_durable(),
                reporter,
            };
            Logs::new(self.image, partition, live).choose(policy)
        } else {
            let any = live.first().copied().filter(|_| allows_unclean);
            first_in(live, &partition.last_known_elr).or(any)
        };
        if let Some(leader) = leader {
            lead_alone(self.image, partition, leader);
        }
    }

    /// Replaces the ISR on the controller's initiative.
    fn shrink_isr(self, partition: &mut PartitionImage, isr: Vec<NodeId>) {
        // A leader of an earlier release stops committing only below `min.insync.replicas`.
        let keeps_eligible = recovery::is_enabled(self.image) || {
            let wanted = self.config("min.insync.replicas");
            let wanted: usize = wanted
                .and_then(|value| value.trim().parse().ok())
                .unwrap_or(1);
            self.keeps_eligible(&isr, wanted.min(partition.replicas.len()))
        };
        set_isr(partition, isr, keeps_eligible);
    }

    /// Whether replicas outside this ISR remain candidates. Earlier releases truncate
    /// mirror partitions without regard to them.
    pub(super) fn keeps_eligible(self, isr: &[NodeId], min_in_sync: usize) -> bool {
        let membership = self.image.membership(&self.topic.name);
        let is_mirror = membership.is_some_and(|membership| membership.is_read_only());
        isr.len() < min_in_sync && (recovery::is_enabled(self.image) || !is_mirror)
    }

    fn is_durable(self) -> bool {
        let durability = self.rules.broker_values.get("log.ack.durability");
        durability.is_none_or(|value| value.trim() != "page-cache")
    }

    /// The topic's value of a config that topics and brokers share, if it is set.
    fn config(self, key: &str) -> Option<String> {
        let cluster = ConfigResource::new(ResourceType::BROKER, "");
        let own = self.image.topic_configs(&self.topic.name);
        own.and_then(|values| values.get(key))
            .or_else(|| self.image.config(&cluster, key))
            .map(|value| value.to_string())
            .or_else(|| self.rules.broker_values.get(key).cloned())
    }
}

//! Chooses the replicas to move for a drain, a rebalance or a new replica count. Pure.
//!
//! A placement is better if a partition spans more racks; then if each topic is spread more evenly
//! over the brokers; then if all topics together are. Reassignments in progress count as complete,
//! so planning again after an interrupt continues them.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tarn_types::topics::is_internal;

use super::layout::{Layout, PartitionId, without};
use crate::brokers::Result;
use crate::error::AdminError;

/// Internal topics gain replicas as brokers join. A drain takes those above this number away.
const INTERNAL_REPLICAS_MIN: usize = 3;
/// What one rack, and one replica of the same topic, count in replicas of any topic.
const RACK_WEIGHT: i64 = 1 << 44;
const TOPIC_WEIGHT: i64 = 1 << 22;

/// A new replica list for a partition. The first replica is the preferred leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[expect(missing_docs)]
pub struct Move {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

impl Move {
    pub(super) fn id(&self) -> PartitionId {
        (self.topic.clone(), self.partition)
    }

    pub(super) fn added(&self) -> Vec<i32> {
        without(&self.to, &self.from)
    }
}

type Targets<'a> = BTreeMap<&'a PartitionId, Vec<i32>>;

/// Replaces one broker of a replica list.
#[derive(Clone, Copy)]
struct Swap {
    from: i32,
    to: i32,
}

/// How many replicas, or leaders, each broker has.
#[derive(Default)]
struct Load<'a> {
    total: BTreeMap<i32, i64>,
    of_topic: BTreeMap<(&'a str, i32), i64>,
}

impl<'a> Load<'a> {
    /// Counts the first `counted` replicas of each partition.
    fn of(targets: &Targets<'a>, counted: usize) -> Load<'a> {
        let mut load = Load::default();
        for (&(topic, _), replicas) in targets {
            for broker in replicas.iter().take(counted) {
                load.add(topic, *broker, 1);
            }
        }
        load
    }

    fn add(&mut self, topic: &'a str, broker: i32, count: i64) {
        *self.total.entry(broker).or_default() += count;
        *self.of_topic.entry((topic, broker)).or_default() += count;
    }

    /// Positive if the swap makes the load more even.
    fn gain(&self, topic: &'a str, swap: Swap) -> i64 {
        self.weight(topic, swap.from) - self.weight(topic, swap.to) - (TOPIC_WEIGHT + 1)
    }

    fn weight(&self, topic: &'a str, broker: i32) -> i64 {
        let of_topic = self.of_topic.get(&(topic, broker)).unwrap_or(&0);
        of_topic * TOPIC_WEIGHT + self.total.get(&broker).unwrap_or(&0)
    }

    /// If both brokers are replicas, they change places.
    fn apply(&mut self, topic: &'a str, replicas: &mut [i32], swap: Swap) {
        self.add(topic, swap.from, -1);
        self.add(topic, swap.to, 1);
        for replica in replicas {
            if *replica == swap.from {
                *replica = swap.to;
            } else if *replica == swap.to {
                *replica = swap.from;
            }
        }
    }
}

fn rack_count(layout: &Layout, brokers: impl IntoIterator<Item = i32>) -> i64 {
    let rack = |id| layout.brokers.get(&id).and_then(|it| it.rack.as_ref());
    BTreeSet::from_iter(brokers.into_iter().map(rack)).len() as i64
}

/// Each way to put the replica on `from` on one of the `brokers`, with what it gains in racks.
fn relocations(layout: &Layout, replicas: &[i32], from: i32, brokers: &[i32]) -> Vec<(i64, Swap)> {
    let before = rack_count(layout, replicas.iter().copied());
    let relocation = |to| {
        let after = replicas.iter().map(|id| if *id == from { to } else { *id });
        let gain = (rack_count(layout, after) - before) * RACK_WEIGHT;
        (gain, Swap { from, to })
    };
    Vec::from_iter(without(brokers, replicas).into_iter().map(relocation))
}

fn best<'a>(load: &Load<'a>, topic: &'a str, swaps: Vec<(i64, Swap)>) -> Option<(i64, Swap)> {
    let rate = |(racks, swap)| (racks + load.gain(topic, swap), swap);
    swaps.into_iter().map(rate).max_by_key(|(gain, _)| *gain)
}

/// Applies swaps until none gains anything. The largest gains go first, which keeps the moves few.
fn improve(targets: &mut Targets<'_>, counted: usize, swaps: impl Fn(&[i32]) -> Vec<(i64, Swap)>) {
    let mut load = Load::of(targets, counted);
    let mut threshold = i64::MAX;
    while threshold > 0 {
        let mut highest = 0;
        for (&(topic, _), replicas) in targets.iter_mut() {
            if let Some((gain, swap)) = best(&load, topic, swaps(replicas)) {
                highest = highest.max(gain);
                if gain >= threshold {
                    load.apply(topic, replicas, swap);
                }
            }
        }
        threshold = highest - highest / 8;
    }
}

fn targets(layout: &Layout) -> Targets<'_> {
    let partitions = layout.partitions.iter();
    partitions.map(|(id, it)| (id, it.target())).collect()
}

/// The moves that lead to `targets`, including those in progress.
fn moves(layout: &Layout, targets: Targets<'_>) -> Vec<Move> {
    let changed = targets.into_iter().filter_map(|(id, to)| {
        let now = &layout.partitions[id];
        (now.is_moving() || now.replicas != to).then(|| Move {
            topic: id.0.clone(),
            partition: id.1,
            from: without(&now.replicas, &now.adding),
            to,
        })
    });
    changed.collect()
}

/// Whether a partition spans fewer racks after its move.
pub(super) fn loses_rack(layout: &Layout, planned: &Move) -> bool {
    rack_count(layout, planned.to.clone()) < rack_count(layout, planned.from.clone())
}

/// Moves every replica off the `drained` brokers, and no other replica.
pub(super) fn drain(layout: &Layout, drained: &[i32]) -> Result<Vec<Move>> {
    let remaining = without(&layout.running(), drained);
    let mut targets = targets(layout);
    let mut load = Load::of(&targets, usize::MAX);
    let is_affected = |replicas: &[i32]| replicas.iter().any(|id| drained.contains(id));
    targets.retain(|id, _| is_affected(&layout.partitions[*id].replicas));
    for (&(topic, index), replicas) in &mut targets {
        let (count, left) = (replicas.len(), remaining.len());
        while let Some(from) = replicas.iter().copied().find(|id| drained.contains(id)) {
            let swaps = relocations(layout, replicas, from, &remaining);
            match best(&load, topic, swaps) {
                Some((_, swap)) => load.apply(topic, replicas, swap),
                None if is_internal(topic) && left >= INTERNAL_REPLICAS_MIN => {
                    replicas.retain(|id| *id != from);
                }
                None => {
                    return Err(AdminError::Precondition(format!(
                        "Too few brokers would remain: {topic}-{index} has a replication factor of \
                         {count}, and the running brokers would be {remaining:?}. Add or start a \
                         broker first"
                    )));
                }
            }
        }
    }
    Ok(moves(layout, targets))
}

/// Gives each partition of `topics` `count` replicas. The leader always stays, and the replicas
/// that are out of sync go first.
pub(super) fn resize(
    layout: &Layout,
    topics: &BTreeSet<String>,
    count: usize,
) -> Result<Vec<Move>> {
    let running = layout.running();
    let mut targets = targets(layout);
    let mut load = Load::of(&targets, usize::MAX);
    targets.retain(|id, _| topics.contains(&id.0));
    for (&id, replicas) in &mut targets {
        let topic = &id.0;
        let now = &layout.partitions[id];
        while replicas.len() < count {
            let best = without(&running, replicas)
                .into_iter()
                .max_by_key(|broker| {
                    let racks = rack_count(layout, replicas.iter().copied().chain([*broker]));
                    (racks, -load.weight(topic, *broker))
                });
            let added = best.ok_or_else(|| {
                AdminError::Precondition(format!(
                    "Too few brokers for {count} replicas: only {running:?} are running"
                ))
            })?;
            load.add(topic, added, 1);
            replicas.push(added);
        }
        while replicas.len() > count {
            let followers = replicas
                .iter()
                .copied()
                .filter(|broker| now.leader != Some(*broker));
            let worst = followers.max_by_key(|broker| {
                let racks = rack_count(layout, without(replicas, &[*broker]));
                (
                    !now.isr.contains(broker),
                    racks,
                    load.weight(topic, *broker),
                )
            });
            let removed = worst.filter(|_| !is_internal(topic)).ok_or_else(|| {
                AdminError::Precondition(format!("{topic} is internal, and must keep its replicas"))
            })?;
            load.add(topic, removed, -1);
            replicas.retain(|broker| *broker != removed);
        }
    }
    Ok(moves(layout, targets))
}

/// The moves in progress that take a replica off one of `brokers`, or without any all of them.
pub(super) fn in_progress(layout: &Layout, brokers: &[i32]) -> Vec<Move> {
    let mut moves = moves(layout, targets(layout));
    moves.retain(|moving| {
        let removed = without(&moving.from, &moving.to);
        brokers.is_empty() || removed.iter().any(|id| brokers.contains(id))
    });
    moves
}

/// Spreads the replicas, and then the preferred leaders, over the running brokers.
pub(super) fn rebalance(layout: &Layout) -> Result<Vec<Move>> {
    let running = layout.running();
    let mut replicas = layout.partitions.values().flat_map(|it| &it.replicas);
    if let Some(stopped) = replicas.find(|id| !running.contains(id)) {
        return Err(AdminError::Precondition(format!(
            "Broker {stopped} has replicas but is not running. Start it or drain it first"
        )));
    }
    let mut targets = targets(layout);
    improve(&mut targets, usize::MAX, |replicas| {
        let swaps = |from: &i32| relocations(layout, replicas, *from, &running);
        replicas.iter().flat_map(swaps).collect()
    });
    improve(&mut targets, 1, |replicas| {
        let swap = |to: &i32| {
            (
                0,
                Swap {
                    from: replicas[0],
                    to: *to,
                },
            )
        };
        replicas.iter().skip(1).map(swap).collect()
    });
    Ok(moves(layout, targets))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::administration::layout::{Broker, Partition};

    /// Brokers from 1 on in these racks, and one topic with these replica lists.
    fn cluster(racks: &str, topic: &str, partitions: Vec<Vec<i32>>) -> Layout {
        let mut layout = Layout::default();
        for (id, rack) in (1..).zip(racks.chars()) {
            let broker = Broker {
                address: None,
                rack: Some(rack.to_string()),
                is_running: true,
            };
            layout.brokers.insert(id, broker);
        }
        for (index, replicas) in (0..).zip(partitions) {
            let partition = Partition {
                replicas,
                ..Partition::default()
            };
            layout
                .partitions
                .insert((topic.to_owned(), index), partition);
        }
        layout
    }

    fn drained(layout: &Layout, brokers: &[i32]) -> Vec<Vec<i32>> {
        let moves = drain(layout, brokers).unwrap();
        moves.into_iter().map(|it| it.to).collect()
    }

    #[test]
    fn a_drain_keeps_the_racks_although_another_broker_is_emptier() {
        let layout = cluster("abab", "t", vec![vec![1, 2], vec![3, 2], vec![3, 2]]);
        assert_eq!(drained(&layout, &[1]), [[3, 2]]);
    }

    #[test]
    fn only_an_internal_topic_loses_replicas_and_it_keeps_three() {
        let everywhere = |topic| cluster("aaaaa", topic, vec![vec![1, 2, 3, 4, 5]]);
        assert!(drain(&everywhere("t"), &[5]).is_err());
        let internal = everywhere("__mirror_state");
        assert_eq!(drained(&internal, &[4, 5]), [[1, 2, 3]]);
        assert!(drain(&internal, &[3, 4, 5]).is_err());
    }

    #[test]
    fn a_new_count_keeps_the_leader_then_the_replicas_in_sync_then_the_racks() {
        for (topic, replicas, isr, count, expected) in [
            ("t", vec![1], vec![1], 2, Some(vec![1, 2])),
            ("t", vec![1], vec![1], 4, None),
            ("t", vec![1, 3, 2], vec![1, 2, 3], 2, Some(vec![1, 2])),
            ("t", vec![1, 2, 3], vec![1, 3], 2, Some(vec![1, 3])),
            ("t", vec![1, 2, 3], vec![3, 1, 2], 1, Some(vec![3])),
            ("__consumer_offsets", vec![1], vec![1], 2, Some(vec![1, 2])),
            ("__consumer_offsets", vec![1, 2], vec![1, 2], 1, None),
        ] {
            let mut layout = cluster("aba", topic, vec![replicas]);
            for partition in layout.partitions.values_mut() {
                partition.leader = Some(isr[0]);
                partition.isr = isr.clone();
            }
            let moves = resize(&layout, &[topic.to_owned()].into(), count);
            assert_eq!(
                moves.ok().map(|moves| moves[0].to.clone()),
                expected,
                "{layout:?}"
            );
        }
    }

    #[test]
    fn a_drain_continues_a_reassignment_in_progress() {
        let mut layout = cluster("aaaa", "t", vec![vec![3, 2, 1]]);
        for partition in layout.partitions.values_mut() {
            partition.adding = vec![3];
            partition.removing = vec![1];
        }
        assert_eq!(drained(&layout, &[1]), [[3, 2]]);
    }

    #[test]
    fn a_rebalance_copies_only_what_the_new_broker_needs_and_then_nothing() {
        let mut layout = cluster("aaaa", "t", vec![vec![1, 2, 3]; 12]);
        let moves = rebalance(&layout).unwrap();
        assert_eq!(Vec::from_iter(moves.iter().flat_map(Move::added)), [4; 9]);
        for planned in moves {
            let partition = layout.partitions.get_mut(&planned.id()).unwrap();
            partition.replicas = planned.to;
        }
        for broker in 1..=4 {
            assert_eq!(layout.hosted_by(broker).count(), 9);
            let led = layout
                .hosted_by(broker)
                .filter(|it| it.replicas[0] == broker);
            assert_eq!(led.count(), 3);
        }
        assert!(rebalance(&layout).unwrap().is_empty());
    }

    #[test]
    fn a_rebalance_spans_the_racks_even_if_that_is_uneven() {
        let layout = cluster("aaab", "t", vec![vec![1, 2]; 6]);
        let moves = rebalance(&layout).unwrap();
        assert_eq!(moves.iter().filter(|it| it.to.contains(&4)).count(), 6);
    }
}

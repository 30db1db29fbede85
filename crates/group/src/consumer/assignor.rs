//! The server-side assignors, `uniform` and `range`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tarn_wire::Uuid;

use super::member::{Partition, Partitions};

/// Passes over topics with different subscribers. Two or three are usually enough.
const BALANCE_PASSES_MAX: usize = 16;

/// A subscribed topic.
#[derive(Clone, Debug)]
pub(super) struct Topic {
    pub(super) id: Uuid,
    pub(super) partitions: i32,
    /// Indexes of members, ascending and not empty.
    pub(super) subscribers: Vec<usize>,
}

/// Splits each topic into consecutive ranges, so that topics with the same partition count and
/// subscribers are co-partitioned.
pub(super) fn range(topics: &[Topic], members: usize) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members];
    for topic in topics {
        let (total, count) = (topic.partitions as usize, topic.subscribers.len());
        let mut indexes = 0..topic.partitions;
        for (rank, &member) in topic.subscribers.iter().enumerate() {
            let share = total / count + usize::from(rank < total % count);
            targets[member].extend(indexes.by_ref().take(share).map(|index| (topic.id, index)));
        }
    }
    targets
}

/// The partitions of all topics that have the same subscribers.
#[derive(Default)]
struct Pool {
    unassigned: Vec<Partition>,
    assigned: BTreeMap<usize, Vec<Partition>>,
}

/// Balances the partition counts and moves as few partitions as it can. It stops when no member
/// could take a partition from one that has at least two more.
pub(super) fn uniform(topics: &[Topic], previous: &[&Partitions]) -> Vec<Partitions> {
    let owners: HashMap<Partition, usize> = (previous.iter().enumerate())
        .flat_map(|(member, target)| target.iter().map(move |partition| (*partition, member)))
        .collect();
    let mut loads = vec![0; previous.len()];
    let mut pools: BTreeMap<&[usize], Pool> = BTreeMap::new();
    for topic in topics {
        let pool = pools.entry(&topic.subscribers).or_default();
        for partition in (0..topic.partitions).map(|index| (topic.id, index)) {
            match owners.get(&partition) {
                Some(&member) if topic.subscribers.binary_search(&member).is_ok() => {
                    loads[member] += 1;
                    pool.assigned.entry(member).or_default().push(partition);
                }
                _ => pool.unassigned.push(partition),
            }
        }
    }
    // The pools with the least choice go first.
    let mut pools: Vec<(&[usize], Pool)> = pools.into_iter().collect();
    pools.sort_by_key(|(subscribers, _)| subscribers.len());
    for (_, pool) in &mut pools {
        // A member gives away from the end, which then takes from all of its topics.
        for partitions in pool.assigned.values_mut() {
            partitions.sort_unstable_by_key(|&(topic, index)| (index, topic));
        }
    }
    for pass in 0..BALANCE_PASSES_MAX {
        let mut changed = false;
        for (subscribers, pool) in &mut pools {
            changed |= pool.balance(subscribers, &mut loads, pass > 0);
        }
        if pass > 0 && !changed {
            break;
        }
    }
    let mut targets = vec![Partitions::new(); previous.len()];
    for (member, partitions) in pools.into_iter().flat_map(|(_, pool)| pool.assigned) {
        targets[member].extend(partitions);
    }
    targets
}

impl Pool {
    /// Gives partitions to the least loaded subscriber: the unassigned ones, and if `moves` those
    /// of the most loaded owner. Returns whether it changed anything.
    fn balance(&mut self, subscribers: &[usize], loads: &mut [usize], moves: bool) -> bool {
        let mut takers: BTreeSet<(usize, usize)> =
            subscribers.iter().map(|&it| (loads[it], it)).collect();
        let mut givers: BTreeSet<(usize, usize)> =
            self.assigned.keys().map(|&it| (loads[it], it)).collect();
        let mut changed = false;
        while let Some(&(least, taker)) = takers.first() {
            let mut set_load = |member: usize, load: usize| {
                takers.remove(&(loads[member], member));
                takers.insert((load, member));
                loads[member] = load;
            };
            let partition = match (self.unassigned.pop(), givers.last()) {
                (Some(partition), _) => partition,
                (None, Some(&(most, giver))) if moves && most > least + 1 => {
                    let left = self.assigned.entry(giver).or_default();
                    let Some(partition) = left.pop() else { break };
                    givers.pop_last();
                    set_load(giver, most - 1);
                    if left.is_empty() {
                        self.assigned.remove(&giver);
                    } else {
                        givers.insert((most - 1, giver));
                    }
                    partition
                }
                (None, _) => break,
            };
            self.assigned.entry(taker).or_default().push(partition);
            givers.remove(&(least, taker));
            givers.insert((least + 1, taker));
            set_load(taker, least + 1);
            changed = true;
        }
        changed
    }
}

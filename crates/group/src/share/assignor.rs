//! The `simple` assignor of share groups. Pure.
//!
//! Topics with the same subscribers form a pool. In each pool every partition has a member and
//! every member a partition, and a partition is shared only if there are more members than
//! partitions. Loads within a pool differ by at most one, and pairs are kept where that allows it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use tarn_wire::{Str, Uuid};

/// Partitions, each a topic id and an index.
pub(crate) type Assignment = BTreeSet<(Uuid, i32)>;

pub(super) struct Subscriber<'a> {
    pub(super) topics: &'a BTreeSet<Str>,
    pub(super) previous: &'a Assignment,
}

/// The assignment of each member, given the partitions of each topic.
pub(super) fn assign(
    members: &[Subscriber<'_>],
    topics: &BTreeMap<Str, Assignment>,
) -> Vec<Assignment> {
    let mut pools: BTreeMap<Vec<usize>, Assignment> = BTreeMap::new();
    for (name, partitions) in topics.iter().filter(|(_, it)| !it.is_empty()) {
        let subscribers = (0..members.len()).filter(|it| members[*it].topics.contains(name));
        let pool = pools.entry(subscribers.collect()).or_default();
        pool.extend(partitions);
    }
    let mut result = vec![Assignment::new(); members.len()];
    for (pool, partitions) in pools.into_iter().filter(|(pool, _)| !pool.is_empty()) {
        let partitions = Vec::from_iter(partitions);
        let mut previous = Vec::new();
        for (slot, member) in pool.iter().enumerate() {
            let owned = members[*member].previous.iter();
            let owned = owned.filter_map(|it| partitions.binary_search(it).ok());
            previous.extend(owned.map(|partition| (partition, slot)));
        }
        if partitions.len() >= pool.len() {
            let elsewhere = Vec::from_iter(pool.iter().map(|member| result[*member].len()));
            let slots = spread(partitions.len(), &elsewhere, previous);
            for (partition, slot) in partitions.iter().zip(slots) {
                result[pool[slot]].insert(*partition);
            }
        } else {
            let previous = previous.into_iter().map(|(a, b)| (b, a)).collect();
            let chosen = spread(pool.len(), &vec![0; partitions.len()], previous);
            for (member, partition) in pool.iter().zip(chosen) {
                result[*member].insert(partitions[partition]);
            }
        }
    }
    result
}

/// Returns the bin of each item. `previous` has pairs of an item and a bin to keep if possible.
/// Among bins with equal loads, the one with the lowest `ranks` entry is filled first.
fn spread(items: usize, ranks: &[usize], previous: Vec<(usize, usize)>) -> Vec<usize> {
    let (quota, mut spare) = (items / ranks.len(), items % ranks.len());
    let (mut chosen, mut loads) = (vec![None; items], vec![0; ranks.len()]);
    for (item, bin) in previous {
        if chosen[item].is_none() && (loads[bin] < quota || loads[bin] == quota && spare > 0) {
            spare -= usize::from(loads[bin] == quota);
            loads[bin] += 1;
            chosen[item] = Some(bin);
        }
    }
    let bins = (0..ranks.len()).map(|bin| Reverse((loads[bin], ranks[bin], bin)));
    let mut bins = BinaryHeap::from_iter(bins);
    let mut emptiest = || {
        let mut top = bins.peek_mut()?;
        top.0.0 += 1;
        Some(top.0.2)
    };
    let chosen = chosen.into_iter();
    chosen
        .filter_map(|bin| bin.or_else(&mut emptiest))
        .collect()
}

/// Groups adjacent partitions of the same topic.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a (Uuid, i32)>,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> {
    let mut topics: Vec<(Uuid, Vec<i32>)> = Vec::new();
    for (id, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if last == id => indexes.push(*index),
            _ => topics.push((*id, vec![*index])),
        }
    }
    topics.into_iter()
}

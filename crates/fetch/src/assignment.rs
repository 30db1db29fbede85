//! The partitions of one fetcher and how the fetcher manager hands them over. Does not fetch.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tarn_wire::{Str, Uuid};
use tokio::sync::Notify;

use crate::FetchedPartition;

/// Where the partitions of one topic are in an assignment, by partition number.
#[derive(Default)]
pub(crate) struct TopicIndices(Vec<Option<usize>>);

impl TopicIndices {
    fn insert(&mut self, partition: i32, index: usize) {
        let Ok(at) = usize::try_from(partition) else {
            return;
        };
        if self.0.len() <= at {
            self.0.resize(at + 1, None);
        }
        self.0[at] = Some(index);
    }

    /// The index of a partition that a response names.
    pub(crate) fn find(&self, partition: i32) -> Option<usize> {
        *self.0.get(usize::try_from(partition).ok()?)?
    }
}

/// The partitions of one fetcher; replaced as a whole.
pub(crate) struct Assignment<P> {
    pub(crate) partitions: Vec<Arc<P>>,
    by_id: HashMap<Uuid, TopicIndices>,
    by_name: HashMap<Str, TopicIndices>,
    /// Every partition's topic id at the source is known.
    pub(crate) all_have_ids: bool,
}

// By hand: a derived one would want `P: Default`.
impl<P> Default for Assignment<P> {
    fn default() -> Self {
        Assignment {
            partitions: Vec::new(),
            by_id: HashMap::new(),
            by_name: HashMap::new(),
            all_have_ids: false,
        }
    }
}

impl<P: FetchedPartition> Assignment<P> {
    pub(crate) fn new(partitions: Vec<Arc<P>>) -> Arc<Assignment<P>> {
        let mut assignment = Assignment {
            all_have_ids: true,
            ..Assignment::default()
        };
        for (index, partition) in partitions.iter().enumerate() {
            let number = partition.partition();
            let named = assignment.by_name.entry(partition.topic().clone());
            named.or_default().insert(number, index);
            match partition.topic_id() {
                Some(id) => assignment
                    .by_id
                    .entry(id)
                    .or_default()
                    .insert(number, index),
                None => assignment.all_have_ids = false,
            }
        }
        assignment.partitions = partitions;
        Arc::new(assignment)
    }

    /// The partitions of a topic that a response names, by its id or else by its name.
    pub(crate) fn topic(&self, name: &Str, id: Uuid) -> Option<&TopicIndices> {
        if id.is_zero() {
            self.by_name.get(name)
        } else {
            self.by_id.get(&id)
        }
    }

    /// Whether it holds a partition that `other` has not.
    pub(crate) fn adds_to(&self, other: &Assignment<P>) -> bool {
        let known: HashSet<*const P> = other.partitions.iter().map(Arc::as_ptr).collect();
        self.partitions
            .iter()
            .any(|partition| !known.contains(&Arc::as_ptr(partition)))
    }

    /// Whether it holds exactly these partitions.
    pub(crate) fn is(&self, partitions: &[Arc<P>]) -> bool {
        self.partitions.len() == partitions.len()
            && self
                .partitions
                .iter()
                .zip(partitions)
                .all(|(a, b)| Arc::ptr_eq(a, b))
    }
}

/// What the fetcher manager and the task of a fetcher share.
pub(crate) struct SharedAssignment<P> {
    assignment: Mutex<Arc<Assignment<P>>>,
    changed: Notify,
    /// Grows whenever something may have changed that the fetcher cannot see.
    nudges: AtomicU64,
}

impl<P> Default for SharedAssignment<P> {
    fn default() -> Self {
        SharedAssignment {
            assignment: Mutex::default(),
            changed: Notify::new(),
            nudges: AtomicU64::new(0),
        }
    }
}

impl<P> SharedAssignment<P> {
    pub(crate) fn assignment(&self) -> Arc<Assignment<P>> {
        self.assignment.lock().clone()
    }

    pub(crate) fn replace(&self, assignment: Arc<Assignment<P>>) {
        *self.assignment.lock() = assignment;
        self.nudge();
    }

    /// Has the fetcher scan all its partitions.
    pub(crate) fn nudge(&self) {
        self.nudges.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_one();
    }

    pub(crate) fn nudges(&self) -> u64 {
        self.nudges.load(Ordering::Acquire)
    }

    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_assigned_partition_numbers_are_found() {
        let mut topic = TopicIndices::default();
        topic.insert(5, 0);
        topic.insert(2, 1);
        let found = [5, 2, 3, 6, -1, i32::MAX].map(|partition| topic.find(partition));
        assert_eq!(found, [Some(0), Some(1), None, None, None, None]);
    }
}

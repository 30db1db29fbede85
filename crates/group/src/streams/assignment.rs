//! The tasks that one member holds, and the steps that take it to its target assignment.
//!
//! Guards G-2: no active task has two owners, and no process has two copies of a task.

use std::collections::{BTreeMap, BTreeSet};

use super::tasks::{Task, Tasks};

/// How far a member is on the way to its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It has all tasks of its epoch.
    #[default]
    Stable,
    /// It must confirm that it has given up tasks.
    Revoking,
    /// It waits for tasks that other members still hold.
    Waiting,
}

/// Tasks that were given to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// With the member epoch at which each was assigned.
    pub(crate) active: BTreeMap<Task, i32>,
    pub(crate) standby: BTreeSet<Task>,
}

impl Held {
    fn overlaps(&self, owned: &Tasks) -> bool {
        self.active.keys().any(|task| owned.active.contains(task))
            || !self.standby.is_disjoint(&owned.standby)
    }

    pub(crate) fn includes(&self, owned: &Tasks) -> bool {
        owned
            .active
            .iter()
            .all(|task| self.active.contains_key(task))
            && owned.standby.is_subset(&self.standby)
    }

    pub(crate) fn equals(&self, owned: &Tasks) -> bool {
        self.active.keys().eq(&owned.active) && self.standby == owned.standby
    }
}

/// The current assignment of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) progress: Progress,
    pub(crate) assigned: Held,
    pub(crate) revoking: Held,
}

/// The assignment of another member.
pub(crate) struct Peer<'a> {
    pub(crate) assignment: &'a Assignment,
    pub(crate) same_process: bool,
}

impl Assignment {
    /// The epoch at which the member got a task that it may still be running as active.
    pub(crate) fn active_since(&self, task: &Task) -> Option<i32> {
        let epoch = self.assigned.active.get(task);
        epoch.or_else(|| self.revoking.active.get(task)).copied()
    }

    pub(crate) fn holds(&self, task: &Task) -> bool {
        self.active_since(task).is_some()
            || self.assigned.standby.contains(task)
            || self.revoking.standby.contains(task)
    }

    pub(crate) fn has_reached(&self, epoch: i32) -> bool {
        self.progress == Progress::Stable && self.epoch == epoch
    }

    /// The next step toward the target, if there is one. `owned` is what the member reports.
    ///
    /// A member first gives up tasks, and only then moves to the target's epoch. It gets an active
    /// task when no other member has it as active, and any task only when no other member of its
    /// process has a copy, because a process has one state directory for each task.
    pub(crate) fn step<'a>(
        &self,
        (epoch, target): (i32, &Tasks),
        owned: Option<&Tasks>,
        peers: impl Iterator<Item = Peer<'a>> + Clone,
    ) -> Option<Assignment> {
        let in_use = |held: &Held| {
            *held != Held::default() && owned.is_none_or(|owned| held.overlaps(owned))
        };
        if self.has_reached(epoch) || in_use(&self.revoking) {
            return None;
        }
        let mut next = Assignment {
            revoking: Held::default(),
            ..self.clone()
        };
        let Held { active, standby } = std::mem::take(&mut next.assigned);
        let (mut kept, mut lost) = (Held::default(), Held::default());
        (kept.active, lost.active) = active
            .into_iter()
            .partition(|it| target.active.contains(&it.0));
        (kept.standby, lost.standby) = standby
            .into_iter()
            .partition(|it| target.standby.contains(it));
        if in_use(&lost) {
            (next.progress, next.revoking) = (Progress::Revoking, lost);
        } else {
            let is_free = |task: &Task, active: bool| {
                !peers.clone().any(|peer| match peer.same_process {
                    true => peer.assignment.holds(task),
                    false => active && peer.assignment.active_since(task).is_some(),
                })
            };
            for task in &target.active {
                if !kept.active.contains_key(task) && is_free(task, true) {
                    kept.active.insert(task.clone(), epoch);
                }
            }
            for task in &target.standby {
                if !kept.standby.contains(task) && is_free(task, false) {
                    kept.standby.insert(task.clone());
                }
            }
            next.epoch = epoch;
            next.progress = if kept.equals(target) {
                Progress::Stable
            } else {
                Progress::Waiting
            };
        }
        next.assigned = kept;
        if next.epoch != self.epoch {
            next.previous_epoch = self.epoch;
        }
        (next != *self).then_some(next)
    }
}

//! The sticky task assignor.
//!
//! The numbers of active tasks of any two members differ by one at most. Within that limit a task
//! stays with its member, or else goes where a copy of its state is. No process gets two copies of
//! one task.

use std::collections::HashMap;

use tarn_wire::Str;

use super::tasks::{Task, Tasks};

/// Limits the passes that balance standby tasks. They normally end after two or three.
const PASSES_MAX: usize = 16;

/// A member as the assignor sees it.
pub(crate) struct Candidate<'a> {
    pub(crate) process: &'a Str,
    /// Its previous target assignment.
    pub(crate) previous: &'a Tasks,
}

/// A subtopology as the assignor sees it.
pub(crate) struct Work<'a> {
    pub(crate) subtopology: &'a Str,
    pub(crate) tasks: i32,
    pub(crate) stateful: bool,
}

/// Where one task is placed. Members are indexes.
struct Placement {
    task: Task,
    stateful: bool,
    /// The members that had the task, the active one first.
    previous: Vec<usize>,
    was_active: bool,
    /// The members that get it, the active one first.
    owners: Vec<usize>,
}

/// The number of tasks placed so far.
struct Loads {
    members: Vec<usize>,
    process_of: Vec<usize>,
    /// Tasks and members of each process.
    processes: Vec<(usize, usize)>,
}

impl Loads {
    fn new(members: &[Candidate<'_>]) -> Self {
        let (mut indexes, mut processes) = (HashMap::new(), Vec::new());
        let process_of = members.iter().map(|member| {
            let index = *indexes.entry(member.process).or_insert(processes.len());
            processes.resize(indexes.len(), (0, 0));
            processes[index].1 += 1;
            index
        });
        Loads {
            members: vec![0; members.len()],
            process_of: process_of.collect(),
            processes,
        }
    }

    fn add(&mut self, member: usize) -> usize {
        self.members[member] += 1;
        self.processes[self.process_of[member]].0 += 1;
        member
    }

    fn remove(&mut self, member: usize) {
        self.members[member] -= 1;
        self.processes[self.process_of[member]].0 -= 1;
    }

    fn shares_process(&self, member: usize, others: &[usize]) -> bool {
        others
            .iter()
            .any(|&other| self.process_of[other] == self.process_of[member])
    }

    /// The member with the fewest tasks; among equals, the one whose process is least busy.
    fn lightest(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        let process = |member: usize| self.processes[self.process_of[member]];
        members.min_by(|&a, &b| {
            let ((tasks_a, size_a), (tasks_b, size_b)) = (process(a), process(b));
            (self.members[a], tasks_a * size_b).cmp(&(self.members[b], tasks_b * size_a))
        })
    }

    /// The lightest member in a process that none of `owners` belongs to.
    fn lightest_apart(&self, owners: &[usize]) -> Option<usize> {
        self.lightest((0..self.members.len()).filter(|&it| !self.shares_process(it, owners)))
    }
}

/// The new target assignment of each member, in the order of `members`.
pub(crate) fn assign(members: &[Candidate<'_>], work: &[Work<'_>], standbys: usize) -> Vec<Tasks> {
    let mut result = vec![Tasks::default(); members.len()];
    if members.is_empty() {
        return result;
    }
    let (mut placements, mut loads) = (placements(members, work), Loads::new(members));
    place_active(&mut placements, &mut loads);
    place_standby(&mut placements, &mut loads, standbys);
    for Placement { task, owners, .. } in placements {
        for (rank, member) in owners.into_iter().enumerate() {
            let Tasks { active, standby } = &mut result[member];
            if rank == 0 { active } else { standby }.insert(task.clone());
        }
    }
    result
}

/// All tasks, ordered by partition, so that a member with too many gives up some of each
/// subtopology.
fn placements(members: &[Candidate<'_>], work: &[Work<'_>]) -> Vec<Placement> {
    let mut previous: HashMap<&Task, (Vec<usize>, bool)> = HashMap::new();
    for (index, member) in members.iter().enumerate() {
        for task in &member.previous.active {
            previous.insert(task, (vec![index], true));
        }
    }
    for (index, member) in members.iter().enumerate() {
        for task in &member.previous.standby {
            previous.entry(task).or_default().0.push(index);
        }
    }
    let mut placements = Vec::new();
    for it in work {
        for partition in 0..it.tasks {
            let task = Task {
                subtopology: it.subtopology.clone(),
                partition,
            };
            let (previous, was_active) = previous.get(&task).cloned().unwrap_or_default();
            placements.push(Placement {
                task,
                stateful: it.stateful,
                previous,
                was_active,
                owners: Vec::new(),
            });
        }
    }
    placements.sort_by_key(|it| it.task.partition);
    placements
}

fn place_active(placements: &mut [Placement], loads: &mut Loads) {
    let members = loads.members.len();
    // Every member gets `share` tasks, and `spare` members get one more.
    let (share, mut spare) = (placements.len() / members, placements.len() % members);
    let mut offer = |placement: &mut Placement, member: Option<usize>, loads: &mut Loads| {
        let Some(member) = member else { return };
        let load = loads.members[member];
        if load < share || (load == share && spare > 0) {
            spare -= usize::from(load == share);
            placement.owners.push(loads.add(member));
        }
    };
    for it in placements.iter_mut().filter(|it| it.was_active) {
        offer(it, it.previous.first().copied(), loads);
    }
    for it in placements.iter_mut().filter(|it| it.owners.is_empty()) {
        offer(it, loads.lightest(it.previous.iter().copied()), loads);
    }
    // The threads of a process share its state directory.
    for it in placements
        .iter_mut()
        .filter(|it| it.owners.is_empty() && it.stateful)
    {
        let near = (0..members).filter(|&member| loads.shares_process(member, &it.previous));
        offer(it, loads.lightest(near), loads);
    }
    let mut rest: Vec<_> = placements
        .iter_mut()
        .filter(|it| it.owners.is_empty())
        .collect();
    rest.sort_by(|a, b| (!a.stateful, &a.task).cmp(&(!b.stateful, &b.task)));
    for it in rest {
        offer(it, loads.lightest(0..members), loads);
    }
}

fn place_standby(placements: &mut [Placement], loads: &mut Loads, standbys: usize) {
    let copies = loads.processes.len().min(standbys.saturating_add(1));
    let mut stateful: Vec<_> = placements.iter_mut().filter(|it| it.stateful).collect();
    for it in &mut stateful {
        for &member in &it.previous {
            if it.owners.len() < copies && !loads.shares_process(member, &it.owners) {
                it.owners.push(loads.add(member));
            }
        }
    }
    for it in &mut stateful {
        while it.owners.len() < copies
            && let Some(member) = loads.lightest_apart(&it.owners)
        {
            it.owners.push(loads.add(member));
        }
    }
    for _ in 0..PASSES_MAX {
        let mut moved = false;
        for it in &mut stateful {
            for rank in 1..it.owners.len() {
                let from = it.owners.remove(rank);
                loads.remove(from);
                let lighter = |to: &usize| loads.members[*to] < loads.members[from];
                let to = loads.lightest_apart(&it.owners).filter(lighter);
                moved |= to.is_some();
                it.owners.insert(rank, loads.add(to.unwrap_or(from)));
            }
        }
        if !moved {
            break;
        }
    }
}

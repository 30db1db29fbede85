//! The model of the two clusters: roles, running nodes, and what must be available or rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut, RangeInclusive};

use crate::ledger::Ledger;
use crate::requests::{Command, Outage, Record};
use crate::scenario::{Scenario, Topology};
use crate::transfers::Transfers;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Side {
    /// The topic is created here.
    A,
    /// It mirrors the topic first.
    B,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::A, Self::B];

    pub(crate) fn other(self) -> Self {
        Self::BOTH[1 - self as usize]
    }
}

/// What the topic is on one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Absent,
    Writable,
    Mirroring,
    Paused,
}

/// The outcome that the model requires of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    Accepted,
    Rejected,
    /// It may be accepted or rejected, but changes nothing.
    NoEffect,
    /// It may take effect or be rejected.
    Either,
}

#[derive(Clone, Debug)]
pub(crate) struct SideState {
    pub(crate) topology: Topology,
    pub(crate) role: Role,
    /// One per partition. For a mirror: what it held when it was last verified.
    pub(crate) ledgers: Vec<Ledger>,
    /// The records of committed transactions that it must have, with their partitions.
    pub(crate) committed: Vec<(usize, Record)>,
    /// It was seen to equal its source since the last add, so its own tail is truncated.
    pub(crate) prepared: bool,
    /// It was seen to equal its source, and the source has not changed since.
    pub(crate) caught_up: bool,
    /// It took the topic over at least once.
    pub(crate) failed_over: bool,
    /// Its leaders have not changed or restarted since it was seen to equal its source, so they
    /// know the source's leader epoch, which orders the failovers of both sides.
    pub(crate) knows_source_epoch: bool,
    pub(crate) down: BTreeMap<i32, Outage>,
    pub(crate) backups: BTreeSet<i32>,
    /// The node whose disk was damaged since all replicas were last seen in sync.
    pub(crate) damaged: Option<i32>,
    /// A disk was replaced, and with it the truncated records that were saved there.
    pub(crate) lost_disk: bool,
    /// The topic was reassigned to all brokers but one.
    pub(crate) narrowed: bool,
}

impl SideState {
    pub(crate) fn is_mirror(&self) -> bool {
        matches!(self.role, Role::Mirroring | Role::Paused)
    }

    pub(crate) fn leaders_may_change(&mut self) {
        self.knows_source_epoch &= !self.is_mirror();
    }

    /// Whether enough nodes run that the cluster must serve reads, writes and a failover.
    pub(crate) fn is_available(&self) -> bool {
        let intact = |ids: RangeInclusive<i32>| {
            ids.filter(|id| !self.down.contains_key(id) && self.damaged != Some(*id))
                .count()
        };
        let topology = &self.topology;
        let brokers = topology.min_isr() + usize::from(self.narrowed);
        self.down.is_empty()
            || (intact(topology.controller_ids()) > topology.controllers as usize / 2
                && intact(topology.broker_ids()) >= brokers)
    }
}

#[derive(Debug)]
pub(crate) struct State {
    sides: [SideState; 2],
    /// The writable side that the applications use: the one that took the topic over last.
    pub(crate) active: Side,
    /// The active side has acknowledged new records since it became active.
    pub(crate) written: bool,
    /// The transfers that are being mirrored.
    pub(crate) transfers: Option<Transfers>,
    /// How many generations of transfers have begun.
    pub(crate) generations: usize,
}

impl State {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let mut sides = scenario.topologies.map(|topology| SideState {
            topology,
            role: Role::Absent,
            ledgers: Vec::new(),
            committed: Vec::new(),
            prepared: false,
            caught_up: false,
            failed_over: false,
            knows_source_epoch: false,
            down: BTreeMap::new(),
            backups: BTreeSet::new(),
            damaged: None,
            lost_disk: false,
            narrowed: false,
        });
        sides[0].role = Role::Writable;
        sides[0].ledgers = vec![Ledger::default(); scenario.partitions];
        Self {
            sides,
            active: Side::A,
            written: false,
            transfers: None,
            generations: 0,
        }
    }

    pub(crate) fn expected(&self, side: Side, command: Command, consent: bool) -> Expected {
        match (command, self[side].role) {
            (Command::Add, Role::Writable) => self.expected_of_failback(side, consent),
            (Command::Add | Command::Promote, Role::Paused) => Expected::Rejected,
            (Command::Add, _)
            | (Command::Pause | Command::Remove | Command::Promote, Role::Mirroring)
            | (Command::Resume | Command::Remove, Role::Paused) => Expected::Accepted,
            (Command::RemoveConsistent, Role::Mirroring | Role::Paused) => Expected::Either,
            _ => Expected::NoEffect,
        }
    }

    fn expected_of_failback(&self, side: Side, consent: bool) -> Expected {
        let source = &self[side.other()];
        // Discarding a whole log always needs consent.
        let mut pairs = self[side].ledgers.iter().zip(&source.ledgers);
        let shares_prefix = pairs.all(|(own, theirs)| own.without(theirs) != *own);
        let is_ordered = source.knows_source_epoch || !self[side].failed_over;
        if source.role != Role::Writable {
            Expected::Rejected
        } else if consent || (self.active != side && source.prepared && shares_prefix && is_ordered)
        {
            Expected::Accepted
        } else if self.active == side && self.written {
            Expected::Rejected
        } else {
            Expected::Either
        }
    }
}

impl Index<Side> for State {
    type Output = SideState;

    fn index(&self, side: Side) -> &SideState {
        &self.sides[side as usize]
    }
}

impl IndexMut<Side> for State {
    fn index_mut(&mut self, side: Side) -> &mut SideState {
        &mut self.sides[side as usize]
    }
}

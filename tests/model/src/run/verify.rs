//! Compares the clusters with the model.

use std::collections::{BTreeMap, BTreeSet};

use super::Run;
use super::transactions::check_committed;
use crate::cluster::Cluster;
use crate::ledger::Ledger;
use crate::requests::{Admin, Log, MIRROR, Result, Settings, TOPIC};
use crate::state::{Role, Side};

/// Each disk of a tiered partition has an end of the same log. Consumers check the rest.
fn check_local_parts(replicas: &BTreeMap<i32, Log>) -> Result {
    let all = replicas.values().map(|it| &it.batches);
    let longest = all.clone().max_by_key(|it| it.len());
    let longest = longest.ok_or("no replica is in sync")?;
    match all.clone().all(|it| longest.ends_with(it)) {
        true => Ok(()),
        false => Err(format!("the replicas differ: {:?}", Vec::from_iter(all))),
    }
}

impl Run<'_> {
    /// Checks every side that must be available.
    pub(super) fn verify(&mut self) -> Result {
        for side in [self.state.active, self.state.active.other()] {
            let own = &self.state[side];
            if !own.is_available() {
                continue;
            }
            if own.down.is_empty() {
                self.await_in_sync(side)?;
            }
            match own.role {
                Role::Writable => self.verify_writable(side)?,
                Role::Mirroring if self.state[side.other()].is_available() => {
                    self.verify_mirror(side)?;
                }
                Role::Paused => {
                    self.await_state(side, "PAUSED")?;
                    continue;
                }
                Role::Mirroring | Role::Absent => continue,
            }
            let equal = |_: &Cluster<'_>| self.check_replicas(side);
            self.eventually(side, "keep its in-sync replicas equal", equal)?;
            if self.state[side].down.is_empty() && self.state[side].damaged.take().is_some() {
                self.await_in_sync(side)?;
            }
        }
        Ok(())
    }

    pub(super) fn verify_writable(&self, side: Side) -> Result {
        let served = |_: &Cluster<'_>| self.check_served(side, side);
        self.eventually(side, "serve its acknowledged records", served)?;
        let writable = |cluster: &Cluster<'_>| {
            let states = cluster.states(MIRROR, TOPIC)?;
            let is_writable = states.iter().all(|(state, _)| state == "STOPPED");
            is_writable.then_some(()).ok_or(format!("{states:?}"))
        };
        self.eventually(side, "stay writable", writable)
    }

    fn verify_mirror(&mut self, side: Side) -> Result {
        let source = self.state[side.other()].ledgers.clone();
        let caught_up = |cluster: &Cluster<'_>| {
            self.check_state(side, "MIRRORING")?;
            self.check_served(side, side.other())?;
            let config = cluster.settings()?.config;
            match self.cluster(side.other()).settings()?.config {
                Some(value) if config != Some(value) => {
                    Err(format!("config {config:?}, not {value}"))
                }
                _ => Ok(()),
            }
        };
        self.eventually(side, "catch up with its source", caught_up)?;
        self.verify_saved(side, &source)?;
        self.state[side].committed = self.state[side.other()].committed.clone();
        let own = &mut self.state[side];
        (own.ledgers, own.prepared, own.caught_up) = (source, true, true);
        own.knows_source_epoch = true;
        Ok(())
    }

    /// Acknowledged records that a failback truncated can be exported.
    fn verify_saved(&self, side: Side, source: &[Ledger]) -> Result {
        let own = &self.state[side];
        let pairs = own.ledgers.iter().zip(source);
        let truncated = pairs.flat_map(|(own, source)| own.without(source).0.into_values());
        let truncated = BTreeSet::from_iter(truncated.map(|record| record.id));
        // Saved records are not replicated, and the cleaner may have removed some before.
        if truncated.is_empty() || self.scenario.compacted || own.lost_disk || !own.down.is_empty()
        {
            return Ok(());
        }
        let saved = |cluster: &Cluster<'_>| {
            let missing = &truncated - &cluster.saved_records()?;
            missing
                .is_empty()
                .then_some(())
                .ok_or(format!("missing ids: {missing:?}"))
        };
        self.eventually(side, "save the records it truncated", saved)
    }

    /// Checks that `side` serves what `origin` has acknowledged.
    fn check_served(&self, side: Side, origin: Side) -> Result {
        let ledgers = &self.state[origin].ledgers;
        let logs = self.cluster(side).consume(TOPIC)?;
        if logs.len() != ledgers.len() {
            return Err(format!(
                "{} partitions, expected {}",
                logs.len(),
                ledgers.len()
            ));
        }
        for (index, (log, ledger)) in logs.iter().zip(ledgers).enumerate() {
            let checked = ledger.check(log, self.scenario.compacted);
            checked.map_err(|error| format!("partition {index}: {error}"))?;
        }
        check_committed(&logs, &self.state[origin].committed)
    }

    /// In-sync replicas hold the same batches or, as each runs its own cleaner, the same table.
    fn check_replicas(&self, side: Side) -> Result {
        let compacted = self.scenario.compacted;
        for (index, ledger) in self.state[side].ledgers.iter().enumerate() {
            let replicas = self.cluster(side).replicas(index)?;
            if self.scenario.tiered && !compacted {
                check_local_parts(&replicas).map_err(|it| format!("partition {index}: {it}"))?;
                continue;
            }
            let (first, reference) = replicas.first_key_value().ok_or("no replica is in sync")?;
            for (node, log) in &replicas {
                let place = format!("partition {index} on node {node}");
                ledger
                    .check(log, compacted)
                    .map_err(|error| format!("{place}: {error}"))?;
                if !compacted && log.batches != reference.batches {
                    let (own, other) = (&log.batches, &reference.batches);
                    return Err(format!(
                        "{place} differs from node {first}:\n{own:?}\n{other:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_state(&self, side: Side, wanted: &str) -> Result {
        self.cluster(side).check_state(MIRROR, TOPIC, wanted)
    }

    pub(super) fn await_state(&self, side: Side, wanted: &str) -> Result {
        let reached = |_: &Cluster<'_>| self.check_state(side, wanted);
        self.eventually(side, &format!("reach {wanted}"), reached)
    }

    pub(super) fn await_in_sync(&self, side: Side) -> Result {
        self.eventually(side, "get all nodes in sync", |it| it.check_in_sync())
    }

    pub(super) fn settings(&self, side: Side) -> Result<Settings> {
        self.eventually(side, "describe its settings", |it| it.settings())
    }

    pub(super) fn await_settings(&self, side: Side, wanted: &Settings) -> Result {
        let equal = |cluster: &Cluster<'_>| {
            let found = cluster.settings()?;
            (found == *wanted).then_some(()).ok_or(format!("{found:?}"))
        };
        self.eventually(side, &format!("have {wanted:?}"), equal)
    }

    /// Waits until the setting that `request` changed can be read back.
    pub(super) fn await_visible(&self, side: Side, request: &Admin) -> Result {
        let visible = |cluster: &Cluster<'_>| {
            let found = cluster.settings()?;
            let is_visible = match *request {
                Admin::SetConfig(value) => found.config == Some(value),
                Admin::SetAcl(user, granted) => found.readers.contains(&user) == granted,
                Admin::CommitOffset(offset) | Admin::CommitAsMember(offset) => {
                    found.offset == Some(offset)
                }
                _ => true,
            };
            is_visible.then_some(()).ok_or(format!("{found:?}"))
        };
        self.eventually(side, &format!("show {request:?}"), visible)
    }
}

//! The counts of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::checker::Fault;
use super::plan::{Death, Loss};

#[derive(Default)]
pub(super) struct Tally {
    pub(super) rounds: usize,
    pub(super) failed_rounds: Vec<usize>,
    pub(super) inconsistent: usize,
    /// Rounds without a consistent point after the source died.
    pub(super) unknown: usize,
    /// Rounds in which the source deleted records before they were copied.
    pub(super) with_skips: usize,
    /// Dry runs between the first consistent point and the death of the source.
    pub(super) dry_runs: usize,
    pub(super) unknown_dry_runs: usize,
    pub(super) goes_back_ms: Vec<i64>,
    pub(super) saved_records: usize,
    /// Rounds in which the applications were restarted on Tarn.
    pub(super) resumed: usize,
    pub(super) deaths: BTreeMap<Death, usize>,
    pub(super) leader_changes: usize,
    pub(super) killed_brokers: usize,
    pub(super) losses: BTreeMap<Loss, usize>,
    /// Commands that were still running when a node was killed, and those that then failed.
    pub(super) interrupted: usize,
    pub(super) repeated: usize,
    /// How long the command last took on three healthy nodes. Kills are spread over this time.
    pub(super) command_time: Duration,
    pub(super) plain: usize,
    pub(super) plain_caught: usize,
    pub(super) plain_named: usize,
    pub(super) plain_faults: BTreeMap<Fault, usize>,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut back = self.goes_back_ms.clone();
        back.sort_unstable();
        let [median, max] = [back.get(back.len() / 2), back.last()].map(|it| *it.unwrap_or(&0));
        writeln!(
            f,
            "{} rounds: {} inconsistent, {} unknown, back {median} ms at the median and {max} ms \
             at most; {} of {} plain failovers caught",
            self.rounds, self.inconsistent, self.unknown, self.plain_caught, self.plain
        )?;
        writeln!(
            f,
            "  source: {:?}, {} leader changes, {} single brokers killed, uncopied records \
             deleted in {} rounds",
            self.deaths, self.leader_changes, self.killed_brokers, self.with_skips
        )?;
        writeln!(
            f,
            "  Tarn nodes killed: {:?}; {} commands interrupted, {} of them repeated",
            self.losses, self.interrupted, self.repeated
        )?;
        writeln!(
            f,
            "  {} of {} dry runs unknown, {} truncated records saved, {} application restarts",
            self.unknown_dry_runs, self.dry_runs, self.saved_records, self.resumed
        )?;
        write!(
            f,
            "  plain failovers: {:?}; {} named torn transactions",
            self.plain_faults, self.plain_named
        )
    }
}

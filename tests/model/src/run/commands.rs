//! Mirror commands and what must hold after each.

use std::time::Duration;

use super::Run;
use super::transactions::whole_transactions;
use crate::cluster::Cluster;
use crate::generator::{KEYS, Then};
use crate::ledger::Ledger;
use crate::requests::{Admin, Command, DRILL_TOPIC, Fault, Log, MIRROR, Outage, Result, TOPIC};
use crate::state::{Expected, Role, Side};

/// Time for a command that should have no effect to show one.
const GRACE: Duration = Duration::from_millis(200);

impl Run<'_> {
    pub(super) fn command(
        &mut self,
        side: Side,
        command: Command,
        consent: bool,
        then: Then,
    ) -> Result {
        if command == Command::Add && self.state[side].role == Role::Writable {
            self.prepare_failback(side, consent)?;
        }
        if command == Command::Promote && self.state[side].role == Role::Mirroring {
            self.prepare_switchover(side)?;
        }
        let expected = self.state.expected(side, command, consent);
        if expected == Expected::Accepted {
            self.insist(side, command)?;
        } else if command == Command::RemoveConsistent && expected == Expected::Either {
            if !self.try_consistent(side, MIRROR, TOPIC)? {
                return Ok(());
            }
        } else if !self.attempt(side, command, expected)? {
            return Ok(());
        }
        match then {
            Then::Verify => {}
            Then::ContinueAfterMs(ms) => self.host.sleep(Duration::from_millis(ms)),
            Then::Crash(node) => {
                self.inject(side, node, Fault::Down(Outage::Kill))?;
                self.inject(side, node, Fault::Up)?;
            }
        }
        let own = &mut self.state[side];
        match command {
            Command::Add if !own.is_mirror() => {
                (own.role, own.prepared, own.caught_up) = (Role::Mirroring, false, false);
                own.committed.clear();
                self.state.active = side.other();
            }
            Command::Add | Command::Resume => own.role = Role::Mirroring,
            Command::Pause => own.role = Role::Paused,
            Command::Remove => self.fail_over(side)?,
            Command::RemoveConsistent => self.fail_over_consistently(side)?,
            Command::Promote => self.switch_over(side)?,
        }
        match then {
            Then::Verify => self.verify(),
            _ => Ok(()),
        }
    }

    /// The runbook's steps before a writable topic is added to a mirror.
    fn prepare_failback(&mut self, side: Side, consent: bool) -> Result {
        let (source, count) = (&self.state[side.other()], self.state[side].ledgers.len());
        if source.role == Role::Writable && source.ledgers.len() < count {
            self.change(side.other(), &Admin::Grow(count))?;
        }
        self.admin(side, &Admin::AllowTruncation(consent))
    }

    /// A promote stops on a config that only the destination sets, and asks for this step.
    fn prepare_switchover(&mut self, side: Side) -> Result {
        let configs = (
            self.settings(side)?.config,
            self.settings(side.other())?.config,
        );
        match configs {
            (Some(value), None) => self.change(side.other(), &Admin::SetConfig(value)),
            _ => Ok(()),
        }
    }

    /// Runs a command that must be accepted, again if a recent fault makes it fail.
    fn insist(&self, side: Side, command: Command) -> Result {
        let reached = match command {
            Command::Add | Command::Promote => None,
            Command::Pause => Some("PAUSED"),
            Command::Resume => Some("MIRRORING"),
            Command::Remove | Command::RemoveConsistent => Some("STOPPED"),
        };
        let attempt = |cluster: &Cluster<'_>| match (cluster.command(command), reached) {
            // An attempt whose response was lost may have taken effect.
            (Err(error), Some(state)) => self.check_state(side, state).or(Err(error)),
            (result, _) => result,
        };
        self.eventually(side, &format!("accept {command:?}"), attempt)
    }

    /// Runs a command once and returns whether it took effect. If not, nothing may have changed.
    fn attempt(&mut self, side: Side, command: Command, expected: Expected) -> Result<bool> {
        self.verify()?;
        let settings = self.settings(side)?;
        let result = self.cluster(side).command(command);
        self.note(side, &format!("  expected {expected:?}, got {result:?}"));
        if result.is_ok() && expected == Expected::Either {
            return Ok(true);
        }
        self.host.sleep(GRACE);
        let changed = |error| format!("{command:?} must change nothing, but {error}");
        self.verify().map_err(changed)?;
        if result.is_ok() && expected == Expected::Rejected {
            return Err(format!(
                "{side:?} accepted {command:?}, which it must reject"
            ));
        }
        if !self.state[side].is_mirror() {
            self.await_settings(side, &settings).map_err(changed)?;
        }
        Ok(false)
    }

    /// Runs a consistent failover, and returns whether there was a point. If not, nothing stops.
    pub(super) fn try_consistent(
        &mut self,
        side: Side,
        mirror: &str,
        topics: &str,
    ) -> Result<bool> {
        let command = format!("--remove --consistent --topic {topics}");
        let attempt = |cluster: &Cluster<'_>| match cluster.tool_for(mirror, &command) {
            Err(error) if error.contains("failover is not possible") => Ok(Some(error)),
            result => result.map(|_| None),
        };
        let Some(unknown) = self.eventually(side, "decide on a consistent point", attempt)? else {
            return Ok(true);
        };
        self.note(side, &format!("  {unknown}"));
        self.host.sleep(GRACE);
        let states = self.eventually(side, "describe a mirror", |it| it.states(mirror, topics))?;
        match states.iter().any(|it| it.0.starts_with("STOP")) {
            true => Err(format!("{side:?} is {states:?} after: {unknown}")),
            false => Ok(false),
        }
    }

    /// As after `--remove`, and no transaction is torn.
    fn fail_over_consistently(&mut self, side: Side) -> Result {
        if self.await_failover(side)? && self.state[side].prepared {
            // The repair waits because the point may still be before the compacted records. The
            // failover then truncates and reports records that were seen in the copy.
            let loss = self.eventually(side, "report its loss", |it| it.reported_loss())?;
            let own = &mut self.state[side];
            for (ledger, lost_from) in own.ledgers.iter_mut().zip(loss) {
                let kept = ledger.below(lost_from.unwrap_or(i64::MAX));
                own.caught_up &= kept == *ledger;
                *ledger = kept;
            }
        }
        let committed = self.state[side.other()].committed.clone();
        let whole = |it: &Cluster<'_>| whole_transactions(&it.consume(TOPIC)?, &committed);
        self.state[side].committed = self.eventually(side, "keep transactions whole", whole)?;
        self.fail_over(side)
    }

    /// The failback to Apache Kafka rejects a Tarn cluster, and changes neither side.
    pub(super) fn fail_back_to_tarn(&mut self, side: Side) -> Result {
        let command = format!("failback {MIRROR} {TOPIC} --quiet-period 0s --yes");
        let attempt = |cluster: &Cluster<'_>| match cluster.subcommand(&command) {
            Err(error) if !error.contains("reverse mirror") => Err(error),
            result => Ok(result.ok()),
        };
        match self.eventually(side, "reject a failback to Tarn", attempt)? {
            Some(output) => Err(format!("{side:?} failed back to Tarn: {output}")),
            None => self.verify(),
        }
    }

    /// Returns whether the side warns that a repair was still pending. Only then may it show
    /// aborted records, whose marker the source had compacted away.
    fn await_failover(&mut self, side: Side) -> Result<bool> {
        self.await_state(side, "STOPPED")?;
        let is_unconfirmed = self.scenario.compacted
            && self.eventually(side, "report its repairs", |it| it.doubts_its_table())?;
        if is_unconfirmed {
            let visible = self.eventually(side, "serve its copy", |it| it.visible_aborted())?;
            for cluster in &mut self.clusters {
                cluster.unrepaired.extend(&visible);
            }
        }
        Ok(is_unconfirmed)
    }

    /// After `--remove` the side has every record of its source below the reported loss.
    fn fail_over(&mut self, side: Side) -> Result {
        let is_unconfirmed = self.await_failover(side)?;
        let read = |cluster: &Cluster<'_>| {
            let (logs, loss) = (cluster.consume(TOPIC)?, cluster.reported_loss()?);
            if logs.len() > loss.len() || logs.len() < self.state[side].ledgers.len() {
                return Err(format!("{} partitions, reported are {loss:?}", logs.len()));
            }
            let ledgers = logs.iter().enumerate().map(|(index, log)| {
                let copy = self.check_copy(side, index, log, loss[index], is_unconfirmed);
                copy.map_err(|error| format!("partition {index}: {error}; loss from {loss:?}"))
            });
            ledgers.collect()
        };
        let ledgers = self.eventually(side, "keep its copy in a failover", read)?;
        self.take_over(side, ledgers);
        if is_unconfirmed {
            self.state[side].committed.clear();
            // A failover does not wait for a repair. Warned, the applications restore their keys.
            self.write(side, 0, &Vec::from_iter(0..=KEYS), false)?;
        }
        Ok(())
    }

    /// After a promote the side has all records and settings of its source.
    fn switch_over(&mut self, side: Side) -> Result {
        self.take_over(side, self.state[side.other()].ledgers.clone());
        self.state[side].committed = self.state[side.other()].committed.clone();
        self.state[side].prepared = true;
        let mut settings = self.settings(side.other())?;
        // The sync never deletes an offset.
        settings.offset = settings.offset.or(self.settings(side)?.offset);
        self.await_settings(side, &settings)
    }

    fn take_over(&mut self, side: Side, ledgers: Vec<Ledger>) {
        (self.state[side].role, self.state[side].ledgers) = (Role::Writable, ledgers);
        self.state[side].failed_over = true;
        (self.state.active, self.state.written) = (side, false);
    }

    /// Checks a log that stopped following its source at some point, and returns its ledger.
    fn check_copy(
        &self,
        side: Side,
        index: usize,
        log: &Log,
        lost_from: Option<i64>,
        is_unconfirmed: bool,
    ) -> Result<Ledger> {
        let (own, compacted) = (&self.state[side], self.scenario.compacted);
        let ledger = |side: Side| {
            self.state[side]
                .ledgers
                .get(index)
                .cloned()
                .unwrap_or_default()
        };
        let (before, source, found) = (ledger(side), ledger(side.other()), Ledger::of(log));
        let shared = before.without(&before.without(&source));
        let end = lost_from.unwrap_or(found.end());
        if own.prepared && lost_from.is_some_and(|offset| offset < shared.end()) {
            return Err(format!("it had copied the log up to {}", shared.end()));
        }
        // A truncation may remove more than differs, to copy it again.
        let copy = source.below(if own.prepared {
            end.max(shared.end())
        } else {
            end
        });
        let Err(error) = copy.check(log, compacted) else {
            return Ok(copy);
        };
        if !own.prepared && before.check(log, compacted).is_ok() {
            // The failover came before the truncation.
            return Ok(before);
        }
        // A partial copy of a compacted log lacks records whose successors it has not reached.
        let is_partial = compacted && !own.caught_up;
        match is_partial && found.without(&source).without(&before).0.is_empty() {
            // A repair from another replica may bring them back.
            true if is_unconfirmed => Ok(Ledger(
                source.below(log.end).0.into_iter().chain(found.0).collect(),
            )),
            true => Ok(found),
            false => Err(error),
        }
    }

    /// A drill shows what a failover would leave, and does not disturb the mirror.
    pub(super) fn drill(&mut self, side: Side) -> Result {
        self.admin(side, &Admin::CreateDrill)?;
        let check = |cluster: &Cluster<'_>| {
            for (index, log) in cluster.consume(DRILL_TOPIC)?.iter().enumerate() {
                self.check_copy(side, index, log, None, false)?;
            }
            Ok(())
        };
        self.eventually(side, "show its copy in a drill", check)?;
        self.admin(side, &Admin::DeleteDrill)
    }
}

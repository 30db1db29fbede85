//! The steps that run `tarn mirror`, other than restores and undos.

use std::fs;
use std::time::Duration;

use super::claims::{Branch, Claim, require};
use super::history::{Stage, State, is_same_content};
use super::plan::Return;
use super::world::{World, now_ms, query, time_argument};
use crate::cluster::text;
use crate::ledger::Ledger;
use crate::requests::{Admin, DRILL_TOPIC, MIRROR, Result, TOPIC};

/// The exit code for clusters that differ.
const DIFFERENT: i32 = 3;

impl World<'_> {
    /// A longer window applies to all points, and a shorter one only to new ones.
    pub(super) fn set_window(&mut self, window_ms: i64) -> Result {
        self.complete(&format!(
            "config {MIRROR} --set mirror.archive.retention.ms={window_ms}"
        ))?;
        // Otherwise a jump of the clock could overtake the change.
        self.host.sleep(Duration::from_secs(2));
        self.window_ms = window_ms;
        for mark in &mut self.marks {
            if !mark.has_expired(now_ms()) {
                mark.expiry_ms = mark.expiry_ms.max(mark.time_ms + window_ms);
            }
        }
        Ok(())
    }

    /// Purges everything, or what precedes a mark.
    pub(super) fn purge(&mut self, before: Option<usize>) -> Result {
        let mut line = format!("purge {MIRROR} {TOPIC} --yes");
        if let Some(index) = before {
            let mark = self.marks.get(index).ok_or("no such mark")?;
            line += &format!(" --before {}", time_argument(mark.time_ms));
        }
        let has_deleted = self.state().partitions[0].start > 0;
        self.reach_if(has_deleted && self.has_remote_records(), Branch::PurgedTier);
        if let Err(error) = query(&self.destination, &format!("{line} --timeout 4s")) {
            self.note(&format!("  {error}"));
            self.note(&Branch::PurgeDelayed.line());
            self.repair()?;
            self.end_drill()?;
            if error.contains("truncated delete") {
                self.complete(&format!("truncated delete {MIRROR} {TOPIC} --yes"))?;
            }
            query(&self.destination, &line).map_err(|error| Claim::Erasure.violated(error))?;
        }
        let purged = before.unwrap_or(self.marks.len());
        for mark in &mut self.marks[..purged] {
            mark.stage = Stage::Purged;
        }
        match before {
            None => self.check_erased(),
            Some(_) => Ok(()),
        }
    }

    pub(super) fn begin_drill(&mut self) -> Result {
        self.end_drill()?;
        self.await_table()?;
        self.catch_up()?;
        self.available("create a drill", || {
            self.destination.admin(&Admin::CreateDrill)
        })?;
        self.drill = Some(self.state().clone());
        Ok(())
    }

    pub(super) fn end_drill(&mut self) -> Result {
        let Some(state) = self.drill.take() else {
            return Ok(());
        };
        let logs = self.consume(&self.destination, DRILL_TOPIC)?;
        state
            .check(&logs)
            .map_err(|error| Claim::Records.violated(format!("drill: {error}")))?;
        let has_outlived = state.partitions[0].start < self.state().partitions[0].start;
        self.reach_if(has_outlived, Branch::DrillOutlivedRecords);
        self.complete(&format!("drill delete {MIRROR} --yes"))
    }

    pub(super) fn verify(&mut self) -> Result {
        self.repair()?;
        self.await_table()?;
        let copied = self.catch_up()?;
        let at_source = self.available("list offsets", || self.source.offsets(TOPIC))?;
        let mut pairs = at_source.iter().zip(&copied);
        let starts_later = pairs.any(|(source, copy)| source.start < copy.start);
        let output = self.available("verify", || {
            let output = self
                .destination
                .mirror(&format!("verify {MIRROR} {TOPIC}"))?;
            // After a quorum recovery, a deletion on the destination looks like a lost tier.
            let is_doubted = starts_later && output.stdout.contains("the recovery of the quorum");
            require(
                matches!(output.code, 0 | DIFFERENT) || is_doubted,
                format_args!("{output:?}"),
            )?;
            Ok(output)
        })?;
        require(
            output.code != DIFFERENT,
            Claim::Records.violated(output.stdout),
        )
    }

    pub(super) fn make_writable(&mut self, command: &str) -> Result {
        self.await_table()?;
        self.catch_up()?;
        self.complete(&format!("{command} {MIRROR} {TOPIC} --yes"))?;
        self.abandoned = Some(self.state().clone());
        Ok(())
    }

    pub(super) fn mirror_again(&mut self, how: Return) -> Result {
        // A truncation reads and saves remote records, and waits for all replicas.
        self.repair()?;
        // A failback unsets this config.
        let consent = Admin::AllowTruncation(true);
        self.available("allow truncation", || self.destination.admin(&consent))?;
        if how == Return::Recreate {
            // What a deleted topic has not uploaded stays only on disk.
            self.upload()?;
        }
        let mut state = self
            .abandoned
            .take()
            .ok_or("the topic has not failed over")?;
        state.since_ms = now_ms();
        let end = state.partitions[0].written.end();
        let is_remote = self.has_remote_records() && self.destination.local_start(1) > end;
        self.reach_if(is_remote && how != Return::Recreate, Branch::TierTruncated);
        match how {
            Return::FailBack => self.fail_back(&mut state)?,
            Return::Truncate => self.complete(&format!("add {MIRROR} {TOPIC} --yes"))?,
            Return::TruncateAndCrash => self.truncate_and_crash()?,
            Return::Recreate => {
                self.available("delete the topic", || self.destination.delete_topic(TOPIC))?;
                self.add_topic()?;
            }
        }
        self.available("mirror again", || {
            self.destination.check_state(MIRROR, TOPIC, "MIRRORING")
        })?;
        // The mirror need not copy again what the destination has deleted itself.
        let before = self.state().clone();
        self.eventually(Claim::Records, "equal the source again", || {
            let logs = self.destination.consume_retained(TOPIC)?;
            for (index, offsets) in self.source.offsets(TOPIC)?.into_iter().enumerate() {
                let highest = offsets.start.max(before.partitions[index].start);
                state.partitions[index].start = logs[index].start.clamp(offsets.start, highest);
            }
            state.check(&logs)
        })?;
        self.was_truncated = how != Return::Recreate;
        self.enter(state)
    }

    /// Adds the records that the failback copies to `source`.
    fn fail_back(&mut self, source: &mut State) -> Result {
        // A point can fall between the truncation and the next fetch.
        let failed_over = self.state().clone();
        self.states.insert(self.states.len() - 1, source.clone());
        let options = "--quiet-period 200ms --copy-configs=false --accept-removal --yes";
        self.complete(&format!("failback {MIRROR} {TOPIC} {options}"))?;
        for (index, log) in self.consume(&self.source, TOPIC)?.iter().enumerate() {
            let written = &mut source.partitions[index].written;
            let expected = failed_over.partitions[index].live().without(written);
            let copied = Ledger::of(log).without(written);
            let is_equal = is_same_content(&copied, &expected, source.is_compacted);
            let detail = format!("the failback copied {copied:?} instead of {expected:?}");
            require(is_equal, Claim::Records.violated(detail))?;
            written.0.extend(copied.0);
        }
        Ok(())
    }

    pub(super) fn expect(&self, line: &str, code: i32, text: &str) -> Result {
        self.eventually(Claim::Report, line, || {
            let output = self.destination.mirror(line)?;
            let has_text = output.stdout.contains(text) || output.stderr.contains(text);
            require(output.code == code && has_text, format_args!("{output:?}"))
        })
    }

    pub(super) fn set_broker_config(&self, config: &str) -> Result {
        let line = format!("config --set {config}");
        self.available(&line, || self.destination.administer(&line))
    }

    pub(super) fn expect_log(&self, wanted: &str) -> Result {
        self.eventually(Claim::Report, "log a warning", || {
            let log = fs::read_to_string(self.dir.join("tarn.log")).map_err(text)?;
            let mut lines = log.lines().filter(|line| line.contains(wanted));
            require(
                lines.any(|line| line.contains(" WARN ") || line.contains(" ERROR ")),
                wanted,
            )
        })
    }
}

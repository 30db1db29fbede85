//! Checks the commands that move the applications to the other cluster.

use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::commands::rows;
use super::plan::Command;
use super::world::{Phase, World};
use crate::cluster::{Cluster, text};
use crate::ledger::Ledger;
use crate::operator::Milestone;
use crate::requests::{Log, MIRROR, Record, Result, TOPIC};
use crate::run::whole_transactions;
use crate::state::Side;

fn records_with(log: &Log, ids: impl std::ops::RangeBounds<u32>) -> Vec<Record> {
    let records = log.records.iter().map(|(_, record)| *record);
    records.filter(|record| ids.contains(&record.id)).collect()
}

impl World<'_> {
    fn position(&self, side: Side) -> Result<Option<i64>> {
        Ok(self
            .available(side, "serve an offset", Cluster::settings)?
            .offset)
    }

    /// Moves the applications to the destination, which must accept writes in its current state.
    fn take_over(&mut self) -> Result {
        self.phase = Phase::FailedOver;
        self.takeover_id = self.last_id;
        self.write()?;
        self.check_standby_opens()?;
        self.repair()
    }

    pub(super) fn fail_over(&mut self, command: Command) -> Result {
        // The report counts unreplicated records, which an election at the source can then remove.
        let longest = |partition| self[Side::A].cluster.longest_replica(partition);
        let written = Vec::from_iter((0..self.plan.partitions).map(longest));
        let report = self.complete(command)?;
        let is_consistent = command == Command::ConsistentFailover;
        let mut seen = Vec::new();
        if is_consistent && !self.transactions.is_empty() {
            // It may truncate records that follow a transaction which is not whole.
            self.has_truncated = true;
            seen.extend(self[Side::B].known.iter_mut().map(std::mem::take));
        }
        self.take_over()?;
        let source = self.final_logs(Side::A)?;
        let copy = self.final_logs(Side::B)?;
        let ends: Vec<i64> =
            self.eventually(Claim::Loss, Side::B, "report its loss", |cluster| {
                let ends: Option<_> = cluster.reported_loss()?.into_iter().collect();
                ends.ok_or("an end offset is unknown".into())
            })?;
        for (partition, log) in copy.iter().enumerate() {
            // The result of a repeated command may lack the report.
            let row = &report["loss"]["partitions"][partition];
            let end = row["localEnd"].as_i64().unwrap_or(ends[partition]);
            let expected = Ledger::of(&source[partition]).below(end);
            let mut kept = Ledger::of(log);
            kept.0.retain(|_, record| record.id <= self.takeover_id);
            let detail = format_args!("{row} keeps {kept:?}, not {expected:?}");
            Claim::Loss.require(kept == expected, detail)?;
            let copied = seen.get(partition).map_or(end, Ledger::end);
            let source_end = source[partition].end.max(written[partition]);
            let possible = copied - end..=(source_end - end).max(0);
            let is_possible = row["lost"]
                .as_i64()
                .is_none_or(|lost| possible.contains(&lost));
            Claim::Loss.require(is_possible, format_args!("{row} is not in {possible:?}"))?;
        }
        if is_consistent {
            let whole = whole_transactions(&copy, &self.transactions);
            whole.map_err(|error| Claim::Transactions.violated(error))?;
        }
        let position = self.position(Side::B)?;
        let limit = self[Side::A].position.min(Some(ends[0]));
        Claim::Positions.require(
            position <= limit,
            format_args!("{position:?} is above {limit:?}"),
        )
    }

    pub(super) fn fail_over_blind(&mut self) -> Result {
        let preview = self.query(&self.command_line(Command::PreviewFailover))?;
        let notes = preview["loss"]["notes"].to_string();
        Claim::Loss.require(notes.contains("Most source brokers"), &preview)?;
        // The command finds these records only when it asks the source after the failover.
        self.write_to_leader();
        let report = self.complete(Command::Failover)?;
        let row = &report["loss"]["partitions"][0];
        let is_lower_bound = row["lost"].as_i64() > Some(0) && row["exact"] == false;
        Claim::Loss.require(is_lower_bound, &report)?;
        self.host.sleep(Duration::from_secs(30));
        let final_report = format!("history {MIRROR} --kind loss");
        let early = self.query(&final_report)?;
        Claim::Loss.require(rows(&early["events"]).is_empty(), &early)?;
        self.take_over()?;
        self.await_report(&final_report, |history| {
            let mut events = rows(&history["events"]).iter();
            events.any(|event| event["loss"]["lostAtLeast"].as_i64() > Some(0))
        })
    }

    pub(super) fn promote(&mut self) -> Result {
        self.complete(Command::Promote)?;
        self.take_over()?;
        let source = self.final_logs(Side::A)?;
        let copy = self.final_logs(Side::B)?;
        for (partition, log) in copy.iter().enumerate() {
            let expected = &source[partition].records;
            let kept = &log.records[..records_with(log, ..=self.takeover_id).len()];
            let detail = format_args!("partition {partition} has {kept:?} of {expected:?}");
            Claim::Switchover.require(kept == expected, detail)?;
        }
        let position = self.position(Side::B)?;
        let expected = self[Side::A].position;
        Claim::Positions.require(
            position == expected,
            format_args!("{position:?}, not {expected:?}"),
        )
    }

    pub(super) fn stop_before_truncation(&mut self) -> Result {
        self.repair()?;
        self.kill_failback(Milestone::Move, &self.command_line(Command::Failback))?;
        let kafka = self.check_copy()?;
        for (log, copy) in self.final_logs(Side::B)?.iter().zip(&kafka) {
            let [written, copied] = [log, copy].map(|it| records_with(it, self.takeover_id + 1..));
            Claim::Failback
                .require(copied == written, format_args!("{copied:?} of {written:?}"))?;
        }
        self.phase = Phase::FailedBack;
        self.check_read_only(TOPIC)
    }

    pub(super) fn fail_back(&mut self, command: Command) -> Result {
        let mut tarn = Vec::new();
        if command == Command::FailbackKeepingOffsets {
            tarn = self.final_logs(Side::B)?;
        }
        let report = self.complete(command)?;
        self.has_truncated = true;
        self.repair()?;
        let kafka = self.check_copy()?;
        if self.phase == Phase::FailedOver {
            self.check_truncated_records(&kafka)?;
            // A run that only finishes the truncation reports no partitions.
            for (partition, row) in rows(&report["partitions"]).iter().enumerate() {
                let copied = records_with(&kafka[partition], self.takeover_id + 1..);
                let is_counted = row["copiedRecords"] == copied.len();
                Claim::Failback.require(is_counted, format_args!("{row}: {copied:?}"))?;
                if let Some(log) = tarn.get(partition) {
                    self.check_reported_offsets(&row["offsets"], log, &kafka[partition])?;
                }
            }
        }
        let offsets =
            |logs: &[Log]| Vec::from_iter(logs.iter().map(|log| (self.new_offsets(log), log.end)));
        let on_tarn = (offsets(&tarn), self[Side::B].position);
        let on_kafka = (offsets(&kafka), self.position(Side::A)?);
        let has_moved = on_tarn != on_kafka;
        self.offset_difference = has_moved.then(|| format!("{on_tarn:?} and {on_kafka:?}"));
        self.phase = Phase::Mirroring;
        self[Side::B].known.fill(Ledger::default());
        self.acknowledged.clear();
        self.write()?;
        self.catch_up()?;
        self.heal()
    }

    /// Kafka has each known record of the destination once and in order. Returns its logs.
    fn check_copy(&mut self) -> Result<Vec<Log>> {
        let kafka = self.final_logs(Side::A)?;
        if self.phase == Phase::FailedOver {
            self.check_failback_position(&kafka[0])?;
        }
        for (partition, log) in kafka.iter().enumerate() {
            let copied = records_with(log, self.takeover_id + 1..);
            let mut known = Vec::from_iter(self[Side::B].known[partition].0.values());
            known.retain(|record| record.id > self.takeover_id);
            let is_ordered = copied.is_sorted_by(|first, next| first.id < next.id);
            let is_complete = known.iter().all(|record| copied.contains(record));
            let detail = format_args!("partition {partition} has {copied:?} of {known:?}");
            Claim::Failback.require(is_ordered && is_complete, detail)?;
        }
        Ok(kafka)
    }

    /// Kafka also has the committed records that no client of the destination has seen.
    fn check_truncated_records(&self, kafka: &[Log]) -> Result {
        let export = format!("truncated export {MIRROR}");
        let saved = self.available(Side::B, "export", |cluster| cluster.subcommand(&export))?;
        for line in saved.lines() {
            let record: Value = serde_json::from_str(line).map_err(text)?;
            let is_committed = record["status"] == "plain" || record["status"] == "committed";
            let id = record["value"]
                .as_str()
                .and_then(|id| id.trim().parse::<u32>().ok());
            if let Some(id) = id.filter(|id| is_committed && *id > self.takeover_id) {
                let mut logs = kafka.iter();
                let is_copied = logs.any(|log| !records_with(log, id..=id).is_empty());
                Claim::Failback.require(is_copied, format_args!("Kafka lacks {line}"))?;
            }
        }
        Ok(())
    }

    /// The offsets of the records that were written since the takeover.
    fn new_offsets(&self, log: &Log) -> Vec<i64> {
        let new = log
            .records
            .iter()
            .filter(|(_, record)| record.id > self.takeover_id);
        new.map(|(offset, _)| *offset).collect()
    }

    /// No offset is lower on Kafka, and the report counts those that are higher.
    fn check_reported_offsets(&self, reported: &Value, tarn: &Log, kafka: &Log) -> Result {
        let pairs = Vec::from_iter(
            self.new_offsets(tarn)
                .into_iter()
                .zip(self.new_offsets(kafka)),
        );
        let higher = pairs.iter().filter(|(tarn, kafka)| kafka > tarn).count();
        let is_true = pairs.iter().all(|(tarn, kafka)| kafka >= tarn)
            && kafka.end >= tarn.end
            && reported["higherRecords"] == higher
            && reported["equal"] == (higher == 0);
        Claim::Failback.require(is_true, format_args!("{reported} for {pairs:?}"))
    }

    pub(super) fn expect_equal_offsets(&self) -> Result {
        let difference = self.offset_difference.as_ref();
        difference.map_or(Ok(()), |found| Err(Claim::Failback.violated(found)))
    }

    /// The group has an offset on Kafka, and it is not after the copy of any unread record.
    fn check_failback_position(&self, kafka: &Log) -> Result {
        let Some(committed) = self[Side::B].position else {
            return Ok(());
        };
        let position = self.position(Side::A)?;
        let position = position.ok_or(Claim::Positions.violated("Kafka has no offset"))?;
        for (_, unread) in self[Side::B].known[0].0.range(committed..) {
            let mut passed = kafka
                .records
                .iter()
                .filter(|(offset, _)| *offset < position);
            let is_skipped = passed.any(|(_, record)| record == unread);
            Claim::Positions.require(!is_skipped, format_args!("{position} skips {unread:?}"))?;
        }
        Ok(())
    }
}

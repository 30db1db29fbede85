//! Resumes mirroring after a failback, and checks where each record of the destination ends up.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::commands::rows;
use super::faults::{Interruption, KILLED};
use super::plan::Resumption;
use super::records::{ACKS_ALL, append};
use super::world::World;
use crate::cluster::Cluster;
use crate::requests::{
    Command, Damage, End, Fault, MIRROR, Outage, Producer, Protocol, Result, TOPIC, Transaction,
};
use crate::state::Side::{self, A, B};

/// The records that are written to the destination during the failover.
const COPIED_RECORDS: usize = 400;
/// One record fits, but the copied ones do not.
const SMALL_LIMIT: u64 = 3_000;
const LARGE_LIMIT: u64 = 1_000_000;
const UNFINISHED: i32 = 2;
const DIFFERENT: i32 = 3;
const ADD_TOPICS_TO_MIRROR: i16 = 95;
/// The plan of an add sends the first request of that API, as a dry run.
const COMMITTING_ADD: usize = 1;
const PREVIEW_MIRROR_CUTS: i16 = 10015;
/// The plan and the run each measure the partition with this API, before the consent is stored.
const PREVIEW_AFTER_CONSENT: usize = 2;
const TRANSACTION: Transaction = Transaction {
    id: 1,
    protocol: Protocol::V2,
    end: End::Commit,
    crash: None,
};

type Ids = BTreeSet<u32>;

fn failback() -> String {
    format!("failback {MIRROR} --all --quiet-period 500ms --yes")
}

fn resume() -> String {
    failback() + " --resume-mirroring"
}

impl World<'_> {
    pub(super) fn resume_after_failback(&mut self, resumption: Resumption) -> Result {
        self.write_ids(B, COPIED_RECORDS)?;
        // The step of the failover has written records too.
        let copied = &self.ids_of(B)? - &self.ids_of(A)?;
        match resumption {
            Resumption::AfterLossOfCopy => return self.resume_after_loss(&copied),
            Resumption::AddAfterLossOfCopy => return self.add_after_loss(&copied),
            _ => {}
        }
        let plan = self.expect_exit(&format!("{} --dry-run", failback()), 0)?;
        let cost = &plan["resumption"];
        let is_stated = cost["records"] == copied.len()
            && cost["bytes"].as_u64() > Some(SMALL_LIMIT)
            && cost["unsavedPartitions"] == 0;
        Claim::Outcome.require(is_stated, cost)?;
        self.expect_exit(&failback(), 0)?;
        self.write_ids(A, 1)?;
        match resumption {
            Resumption::QuietSource => self.resume_with_quiet_source(&copied),
            Resumption::NoLimitNeeded => self.resume_without_saving(&copied),
            Resumption::WithdrawalDuringAdd => self.withdraw_during_add(&copied),
            _ => self.resume_with_busy_source(resumption, &copied),
        }
    }

    fn resume_with_quiet_source(&mut self, copied: &Ids) -> Result {
        let late = self.write_ids(B, 1)?;
        self.expect_exit(&resume(), 0)?;
        self.expect_notice(0)?;
        let all = copied | &late;
        self.expect_resumed(&all, &all)
    }

    fn resume_without_saving(&mut self, copied: &Ids) -> Result {
        self.set_limit(0)?;
        let report = self.expect_exit(&resume(), 0)?;
        Claim::Outcome.require(report["resumption"]["unsavedPartitions"] == 1, &report)?;
        self.expect_resumed(copied, &Ids::new())?;

        // The consent was for that failover only.
        let failover = format!("failover {MIRROR} --all --consistent=false --yes");
        self.expect_exit(&failover, 0)?;
        self.write_ids(B, 1)?;
        self.expect_rejected_add()
    }

    /// The topic stays writable until the add is the first to commit, and is mirrored from then on.
    fn withdraw_during_add(&mut self, copied: &Ids) -> Result {
        let distance = Duration::from_millis(50);
        self.host.stop_stalls();
        self.set_distance(distance);
        self.host.count_only(ADD_TOPICS_TO_MIRROR);
        for steps in 0..20 {
            self.host
                .interrupt(Some((Interruption::Kill, COMMITTING_ADD)));
            self.expect_exit(&resume(), KILLED.into())?;
            self.host.interrupt(None);
            self.host.sleep(distance * 5 * steps);
            self.execute(&format!("failback {MIRROR} --all --release --yes"), "60s")?;
            // The add ends, and the leader acts on it.
            self.host.sleep(Duration::from_secs(10));
            let cluster = self[B].client();
            if cluster.check_state(MIRROR, TOPIC, "STOPPED").is_err() {
                self.note(&format!("  the add was first after {steps} steps"));
                let state = cluster.check_state(MIRROR, TOPIC, "MIRRORING");
                Claim::Mirroring.require(steps > 0 && state.is_ok(), format_args!("{state:?}"))?;
                return self.expect_resumed(copied, copied);
            }
        }
        Err(Claim::Mirroring.violated("the add never commits"))
    }

    fn resume_with_busy_source(&mut self, resumption: Resumption, copied: &Ids) -> Result {
        let producer = self.open_transaction()?;
        let late = self.write_ids(B, 1)?;
        let mut saved = late.clone();
        match resumption {
            Resumption::BusySource => saved.extend(copied),
            Resumption::LateWithoutRoom => {
                self.set_limit(0)?;
                self.expect_lack_of_room(&late)?;
                self.set_limit(SMALL_LIMIT)?;
            }
            _ => self.set_limit(SMALL_LIMIT)?,
        }
        match resumption {
            Resumption::KilledAt(request) => self.resume_after_kill(request)?,
            Resumption::LeaderChange => self.resume_at_new_leader()?,
            _ => {
                let report = self.expect_late_records()?;
                Claim::Outcome.require(report["resumption"]["lateRecords"] == 1, &report)?;
                let truncated = &report["resumption"]["records"];
                Claim::Outcome.require(*truncated == copied.len() + 1, &report)?;
            }
        }
        self.commit_transaction(producer)?;
        // The status has only the notices of leaders, and the first leader may lead again.
        if resumption != Resumption::LeaderChange {
            self.expect_notice(late.len())?;
        }
        self.expect_resumed(copied, &saved)?;
        self.expect_notice(0)?;
        let is_left = self.ids_of(A)?.is_disjoint(&late);
        Claim::Failback.require(is_left, "a late record was copied beside another producer")
    }

    fn resume_after_kill(&self, request: usize) -> Result {
        self.host.interrupt(Some((Interruption::Kill, request)));
        let code = self.execute(&resume(), "60s")?.code;
        let requests = self.host.interrupt(None);
        self.note(&format!("  resuming has sent {requests} requests"));
        let is_expected = code == i32::from(KILLED) || code == DIFFERENT;
        Claim::Outcome.require(is_expected, format_args!("it exits with {code}"))?;
        // The last request of the killed run arrives.
        self.host.sleep(Duration::from_secs(2));
        let configs = self.expect_exit(&format!("config {MIRROR}"), 0)?;
        let is_set =
            |row: &Value| row["key"] == "mirror.allow.full.truncation" && row["value"] == "true";
        let is_allowed = rows(&configs["configs"]).iter().any(is_set);
        Claim::Truncation.require(!is_allowed, "the whole mirror may be truncated")?;

        let rerun = self.execute(&resume(), "60s")?;
        // The checkpoints are deleted only after the late record is reported.
        let has_nothing_left = rerun.code == 0 && rerun.json["unchanged"][0] == TOPIC;
        Claim::Outcome.require(rerun.code == DIFFERENT || has_nothing_left, &rerun.json)
    }

    fn kill_after_consent(&self) -> Result {
        self.host.count_only(PREVIEW_MIRROR_CUTS);
        let kill = (Interruption::Kill, PREVIEW_AFTER_CONSENT);
        self.host.interrupt(Some(kill));
        self.expect_exit(&resume(), KILLED.into())?;
        self.host.interrupt(None);
        Ok(())
    }

    /// The add of the tool would wait for the truncation, so another command sends it.
    fn resume_at_new_leader(&mut self) -> Result {
        self.kill_after_consent()?;
        let leader = self.available(B, "elect a leader", |cluster| cluster.leader(TOPIC))?;
        // The leader needs several round trips to the source before it truncates.
        self.set_distance(Duration::from_millis(150));
        self.available(B, "add the topic", |cluster| cluster.command(Command::Add))?;
        self[B].cluster.inject(leader, Fault::Down(Outage::Kill))?;
        self.eventually(Claim::Mirroring, B, "truncate at a new leader", |cluster| {
            cluster.check_state(MIRROR, TOPIC, "MIRRORING")
        })?;
        self[B].cluster.inject(leader, Fault::Up)?;
        self.repair()?;
        self.expect_late_records().map(drop)
    }

    /// The source returns to a backup from before the failback, and its applications start.
    fn resume_after_loss(&mut self, copied: &Ids) -> Result {
        self.restart_source(Fault::Backup)?;
        self.expect_exit(&failback(), 0)?;
        self.restart_source(Fault::Damage(Damage::Stale))?;
        self.write_ids(A, 1)?;
        let producer = self.open_transaction()?;
        self.set_limit(SMALL_LIMIT)?;
        self.expect_lack_of_room(copied)?;
        self.set_limit(LARGE_LIMIT)?;
        self.expect_late_records()?;
        self.commit_transaction(producer)?;
        self.expect_notice(copied.len())?;
        self.expect_resumed(&Ids::new(), copied)
    }

    /// The killed run has allowed the leader to drop the copied records without saving them.
    fn add_after_loss(&mut self, copied: &Ids) -> Result {
        self.restart_source(Fault::Backup)?;
        self.expect_exit(&failback(), 0)?;
        self.set_limit(SMALL_LIMIT)?;
        self.kill_after_consent()?;
        self.restart_source(Fault::Damage(Damage::Stale))?;
        self.host.skip(Duration::from_hours(1));
        self.set_limit(LARGE_LIMIT)?;
        self.available(B, "add the topic", |cluster| cluster.command(Command::Add))?;
        self.expect_notice(copied.len())?;
        self.expect_resumed(&Ids::new(), copied)
    }

    fn restart_source(&mut self, while_down: Fault) -> Result {
        for fault in [Fault::Down(Outage::Kill), while_down, Fault::Up] {
            self[A].cluster.inject(1, fault)?;
        }
        self.repair()?;
        self.ids_of(A).map(drop)
    }

    /// Writes one batch to partition 0.
    fn write_ids(&mut self, side: Side, records: usize) -> Result<Ids> {
        let mut batch = self.next_batch(0, None);
        while batch.records.len() < records {
            batch.records.extend(self.next_batch(0, None).records);
        }
        if records == 1 {
            batch.producer = ACKS_ALL;
        }
        self.available(side, "accept a write", |cluster| append(cluster, &batch))?;
        let ids = Ids::from_iter(batch.records.iter().map(|record| record.id));
        self.eventually(Claim::Records, side, "replicate a write", |cluster| {
            let end = cluster.offsets(TOPIC)?[0].end;
            let is_replicated = end == cluster.longest_replica(0);
            is_replicated.then_some(()).ok_or(end.to_string())
        })?;
        Ok(ids)
    }

    /// A command cannot tell an open transaction from a producer that keeps writing.
    fn open_transaction(&mut self) -> Result<Producer> {
        let init = |cluster: &Cluster<'_>| cluster.init_transactions(&TRANSACTION);
        let producer = self.available(A, "begin a transaction", init)?;
        let mut batch = self.next_batch(0, Some(producer));
        batch.transaction = Some(TRANSACTION);
        self.available(A, "accept a write", |cluster| append(cluster, &batch))?;
        Ok(producer)
    }

    fn commit_transaction(&self, producer: Producer) -> Result {
        self.available(A, "end a transaction", |cluster| {
            cluster.end_transaction(&TRANSACTION, producer, true)
        })
    }

    fn set_limit(&self, bytes: u64) -> Result {
        let line = format!("config {MIRROR} --set mirror.cut.max.bytes={bytes} --yes");
        self.expect_exit(&line, 0)?;
        // Every broker replays the change.
        self.host.sleep(Duration::from_secs(2));
        Ok(())
    }

    fn ids_of(&self, side: Side) -> Result<Ids> {
        let read = |cluster: &Cluster<'_>| cluster.consume_retained(TOPIC);
        let logs = self.available(side, "serve its whole log", read)?;
        Ok(logs[0].records.iter().map(|(_, it)| it.id).collect())
    }

    fn expect_late_records(&self) -> Result<Value> {
        let report = self.expect_exit(&resume(), DIFFERENT)?;
        let message = report["error"]["message"].as_str().unwrap_or_default();
        let is_reported = report["resumed"] == true && message.contains("truncated export");
        Claim::Outcome.require(is_reported, &report)?;
        Ok(report)
    }

    /// The status reports so many saved records that await their export.
    fn expect_notice(&self, records: usize) -> Result {
        let words = format!("{records} truncated record");
        self.await_report(&format!("status {MIRROR}"), |status| {
            let notices = rows(&status["mirrors"][0]["notices"]).iter();
            let mut late = notices.filter(|notice| notice["cause"] == "late-records");
            match late.next() {
                Some(notice) => notice["text"]
                    .as_str()
                    .unwrap_or_default()
                    .starts_with(&words),
                None => records == 0,
            }
        })
    }

    /// The remedy deletes nothing, and the destination still has the records that it cannot save.
    fn expect_lack_of_room(&self, kept: &Ids) -> Result {
        let report = self.expect_exit(&resume(), UNFINISHED)?;
        let message = report["error"]["message"].as_str().unwrap_or_default();
        let has_remedy = message.contains("Raise mirror.cut.max.bytes");
        Claim::Advice.require(has_remedy && !message.contains("delete"), message)?;
        let is_kept = self.ids_of(B)?.is_superset(kept);
        Claim::Records.require(is_kept, "records were truncated without being saved")?;
        self.expect_rejected_add()
    }

    fn expect_rejected_add(&self) -> Result {
        let add = self.execute(&format!("add {MIRROR} {TOPIC} --yes"), "60s")?;
        let lacks_consent = add
            .json
            .to_string()
            .contains("mirror.allow.full.truncation");
        Claim::Truncation.require(add.code != 0 && lacks_consent, &add.json)
    }

    /// The destination mirrors the source again, which has `on_source`. Exactly `saved` is saved.
    fn expect_resumed(&self, on_source: &Ids, saved: &Ids) -> Result {
        let found = self.eventually(Claim::Mirroring, B, "copy the source", |_| {
            let found = self.ids_of(B)?;
            match found == self.ids_of(A)? {
                true => Ok(found),
                false => Err(format!("{found:?}")),
            }
        })?;
        let missing = on_source - &found;
        Claim::Records.require(missing.is_empty(), format_args!("{missing:?} are lost"))?;
        if saved.is_empty() {
            let list = self.expect_exit(&format!("truncated list {MIRROR}"), 0)?;
            let files = list["truncations"].as_array();
            return Claim::Records.require(files.is_some_and(Vec::is_empty), &list);
        }
        let files = self.available(B, "export saved records", Cluster::saved_records)?;
        Claim::Records.require(files == *saved, format_args!("{files:?}, not {saved:?}"))
    }
}

//! Kills a failback, finishes it, and checks where each record of the destination ends up.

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
use crate::operator::Milestone;
use crate::requests::{
    Command, Damage, End, Fault, MIRROR, Outage, Producer, Protocol, Result, TOPIC, Transaction,
};
use crate::state::Side::{self, A, B};

/// The records that are written to the destination during the failover.
const COPIED_RECORDS: usize = 400;
/// One record fits, but the copied ones do not.
const SMALL_LIMIT: u64 = 3_000;
const LARGE_LIMIT: u64 = 1_000_000;
const REJECTED: i32 = 1;
const ADD_TOPICS_TO_MIRROR: i16 = 95;
/// The plan of an add sends the first request of that API, as a dry run. It follows the consent.
const PLANNING_ADD: usize = 0;
const COMMITTING_ADD: usize = 1;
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

impl World<'_> {
    pub(super) fn resume_after_failback(&mut self, resumption: Resumption) -> Result {
        self.write_ids(B, COPIED_RECORDS)?;
        // The step of the failover has written records too.
        let copied = &self.ids_of(B)? - &self.ids_of(A)?;
        match resumption {
            Resumption::AfterLossOfCopy => return self.resume_after_loss(&copied),
            Resumption::AddAfterLossOfCopy => return self.add_after_loss(&copied),
            Resumption::FirstRunKilledAt(request) => return self.kill_first_run(request, copied),
            _ => {}
        }
        let plan = self.expect_exit(&format!("{} --dry-run", failback()), 0)?;
        let cost = &plan["resumption"];
        let is_stated = cost["records"] == copied.len()
            && cost["bytes"].as_u64() > Some(SMALL_LIMIT)
            && cost["unsavedPartitions"] == 0;
        Claim::Outcome.require(is_stated, cost)?;
        self.kill_failback(Milestone::Move, &failback())?;
        self.write_ids(A, 1)?;
        match resumption {
            Resumption::NoLimitNeeded => self.resume_without_saving(&copied),
            Resumption::WithdrawalDuringAdd => self.withdraw_during_add(&copied),
            _ => self.resume_with_busy_source(resumption, &copied),
        }
    }

    /// The history says whether the cutover has happened, and a write shows whether it is enforced.
    fn kill_first_run(&mut self, request: usize, mut written: Ids) -> Result {
        self.run_until_killed(request)?;
        let history = self.expect_exit(&format!("history {MIRROR} --kind failback"), 0)?;
        let is_cut_over = history["events"].to_string().contains("cutover");
        self.note(&format!("  it has made the cutover: {is_cut_over}"));
        let is_accepted = self.offer_write(TOPIC)?;
        Claim::Failback.require(is_accepted != is_cut_over, &history)?;
        written.extend(is_accepted.then_some(self.last_id));
        self.expect_exit(&failback(), 0)?;
        let copies = self.available(A, "serve its log", |cluster| cluster.consume(TOPIC))?;
        let is_once = copies[0].records.len() == self.ids_of(A)?.len();
        Claim::Failback.require(is_once, format_args!("{copies:?}"))?;
        self.expect_resumed(&written, &written)
    }

    fn resume_without_saving(&mut self, copied: &Ids) -> Result {
        self.set_limit(0)?;
        let report = self.expect_exit(&failback(), 0)?;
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
            self.expect_exit(&failback(), KILLED.into())?;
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
        let mut saved = Ids::new();
        match resumption {
            Resumption::BusySource => saved.extend(copied),
            _ => self.set_limit(SMALL_LIMIT)?,
        }
        match resumption {
            Resumption::KilledAt(request) => self.resume_after_kill(request)?,
            Resumption::LeaderChange => self.resume_at_new_leader()?,
            _ => {
                let report = self.expect_exit(&failback(), 0)?;
                let truncated = &report["resumption"]["records"];
                Claim::Outcome.require(*truncated == copied.len(), &report)?;
            }
        }
        self.commit_transaction(producer)?;
        self.expect_notice(0)?;
        self.expect_resumed(copied, &saved)
    }

    /// A run with fewer requests succeeds.
    fn run_until_killed(&self, request: usize) -> Result {
        self.host.interrupt(Some((Interruption::Kill, request)));
        let code = self.execute(&failback(), "60s")?.code;
        let requests = self.host.interrupt(None);
        self.note(&format!("  the run has sent {requests} requests"));
        let is_expected = code == i32::from(KILLED) || code == 0;
        Claim::Outcome.require(is_expected, format_args!("it exits with {code}"))?;
        // The last request of the killed run arrives.
        self.host.sleep(Duration::from_secs(2));
        Ok(())
    }

    fn resume_after_kill(&self, request: usize) -> Result {
        self.run_until_killed(request)?;
        let configs = self.expect_exit(&format!("config {MIRROR}"), 0)?;
        let is_set =
            |row: &Value| row["key"] == "mirror.allow.full.truncation" && row["value"] == "true";
        let is_allowed = rows(&configs["configs"]).iter().any(is_set);
        Claim::Truncation.require(!is_allowed, "the whole mirror may be truncated")?;
        self.expect_exit(&failback(), 0).map(drop)
    }

    fn kill_after_consent(&self) -> Result {
        self.host.count_only(ADD_TOPICS_TO_MIRROR);
        let kill = (Interruption::Kill, PLANNING_ADD);
        self.host.interrupt(Some(kill));
        self.expect_exit(&failback(), KILLED.into())?;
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
        self.expect_exit(&failback(), 0).map(drop)
    }

    /// The source returns to a backup from before the failback, and its applications start.
    fn resume_after_loss(&mut self, copied: &Ids) -> Result {
        self.restart_source(Fault::Backup)?;
        self.kill_failback(Milestone::Move, &failback())?;
        self.restart_source(Fault::Damage(Damage::Stale))?;
        self.write_ids(A, 1)?;
        let producer = self.open_transaction()?;
        self.set_limit(SMALL_LIMIT)?;
        self.expect_exit(&failback(), REJECTED)?;
        let is_kept = self.ids_of(B)?.is_superset(copied);
        Claim::Records.require(is_kept, "records were truncated without being saved")?;
        self.expect_rejected_add()?;
        self.commit_transaction(producer)?;
        self.expect_exit(&failback(), 0)?;
        self.expect_resumed(copied, &Ids::new())
    }

    /// The killed run has allowed the leader to drop the copied records without saving them.
    fn add_after_loss(&mut self, copied: &Ids) -> Result {
        self.restart_source(Fault::Backup)?;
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

//! A failover in the middle of random writes, and salvages that must return exactly the records
//! that consumers find at the source and not on the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::faults::Interruption;
use super::plan::{Command, Direction, Nodes};
use super::records::{ACKS_ALL, append};
use super::world::{Phase, World};
use crate::cluster::{Cluster, text};
use crate::operator::Milestone;
use crate::random::Random;
use crate::requests::{
    Batch, End, Fault, MIRROR, Outage, Producer, Protocol, Result, TOPIC, Transaction,
};
use crate::state::Side::{self, A, B};

/// The batches that an idempotent producer may have in flight.
const IN_FLIGHT: usize = 5;
/// The exit code of a salvage that must be repeated.
const UNFINISHED: i32 = 2;

/// The partition, the source's offset and the id of a record.
type Located = (usize, i64, u32);

struct Writer {
    producer: Producer,
    transaction: Option<Transaction>,
    /// By partition.
    sent: BTreeMap<usize, Vec<Batch>>,
}

struct Incident<'a, 'b> {
    world: &'a mut World<'b>,
    random: Random,
    idempotent: Vec<Writer>,
    /// Open transactions, by the number of their id.
    open: BTreeMap<usize, Writer>,
    /// The ids of the records that reached the destination only through their producer.
    resent: BTreeSet<u32>,
}

impl<'b> World<'b> {
    fn lose_records(&mut self) -> Result<Incident<'_, 'b>> {
        self.has_truncated = true;
        let mut incident = Incident {
            random: Random(self.plan.seed),
            world: self,
            idempotent: Vec::new(),
            open: BTreeMap::new(),
            resent: BTreeSet::new(),
        };
        incident.fail_over()?;
        incident.move_producer()?;
        Ok(incident)
    }

    pub(super) fn salvage(&mut self) -> Result {
        self.lose_records()?.salvage_repeatedly()
    }
}

impl Incident<'_, '_> {
    fn send(&mut self, writer: &mut Writer) -> Result {
        let partition = self.random.below(self.world.plan.partitions);
        let sent = writer.sent.entry(partition).or_default();
        let producer = Producer {
            sequence: sent.iter().map(|batch| batch.records.len() as i32).sum(),
            ..writer.producer
        };
        let mut batch = self.world.next_batch(partition, Some(producer));
        batch.transaction = writer.transaction;
        for _ in 0..self.random.below(3) {
            let more = self.world.next_batch(partition, None);
            batch.records.extend(more.records);
        }
        self.append(A, &batch)?;
        sent.push(batch);
        Ok(())
    }

    fn append(&self, side: Side, batch: &Batch) -> Result {
        let write = |cluster: &Cluster<'_>| append(cluster, batch).map(drop);
        self.world.available(side, "accept a write", write)
    }

    fn begin(&mut self, id: usize) -> Result<Writer> {
        let transaction = Transaction {
            id,
            protocol: [Protocol::V1, Protocol::V2][id % 2],
            end: End::Commit,
            crash: None,
        };
        let init = |cluster: &Cluster<'_>| cluster.init_transactions(&transaction);
        Ok(Writer {
            producer: self.world.available(A, "begin a transaction", init)?,
            transaction: Some(transaction),
            sent: BTreeMap::new(),
        })
    }

    fn end(&mut self, writer: &Writer) -> Result {
        let commits = self.random.percent(65);
        let transaction = writer.transaction.ok_or("it is not transactional")?;
        self.world.available(A, "end a transaction", |cluster| {
            cluster.end_transaction(&transaction, writer.producer, commits)
        })
    }

    /// Writes to the source.
    fn write(&mut self, batches: usize) -> Result {
        for _ in 0..batches {
            match self.random.below(6) {
                0 => {
                    let partition = self.random.below(self.world.plan.partitions);
                    let batch = self.world.next_batch(partition, ACKS_ALL);
                    self.append(A, &batch)?;
                }
                1 | 2 => {
                    let mut writer = self.idempotent.remove(0);
                    self.send(&mut writer)?;
                    self.idempotent.push(writer);
                }
                id => {
                    let mut writer = self.open.remove(&id).map_or_else(|| self.begin(id), Ok)?;
                    self.send(&mut writer)?;
                    match self.random.percent(30) {
                        true => self.end(&writer)?,
                        false => _ = self.open.insert(id, writer),
                    }
                }
            }
        }
        Ok(())
    }

    fn expect(&self, line: &str, code: i32) -> Result<Value> {
        let outcome = self.world.execute(line, "30s")?;
        let json = outcome.json;
        self.world.note(&format!("  {line}: {json}"));
        Claim::Salvage.require(outcome.code == code, format_args!("{line}: {json}"))?;
        Ok(json)
    }

    fn salvage(&self, code: i32) -> Result<Value> {
        self.expect(&format!("salvage {MIRROR} --all"), code)
    }

    /// The partitions lose their source at different times.
    fn fail_over(&mut self) -> Result {
        for _ in 0..2 {
            let world = &self.world;
            let id = world.available(A, "issue a producer id", Cluster::producer_id)?;
            self.idempotent.push(Writer {
                producer: Producer {
                    id,
                    epoch: 0,
                    sequence: 0,
                },
                transaction: None,
                sent: BTreeMap::new(),
            });
        }
        for nodes in [Nodes::Affected, Nodes::All] {
            self.write(20)?;
            self.world.host.sleep(Duration::from_millis(1_500));
            self.world.disconnect(nodes, Nodes::All, Direction::Both);
        }
        self.write(20)?;
        let point = self.random.pick([" --consistent=false", ""]);
        let gap = self.random.pick(["", " --offset-gap 1000"]);
        self.expect(&format!("failover {MIRROR} --all --yes{point}{gap}"), 0)?;
        self.world.phase = Phase::FailedOver;
        self.world.write()
    }

    /// One producer sends its last batches again, as if their responses were lost.
    fn move_producer(&mut self) -> Result {
        let mirrored = self.ids_on_destination()?;
        for sent in self.idempotent.remove(0).sent.values() {
            let first = sent.len().saturating_sub(self.random.below(IN_FLIGHT + 1));
            for batch in &sent[first..] {
                if !mirrored.contains(&batch.records[0].id) {
                    self.append(B, batch)?;
                    let ids = batch.records.iter().map(|record| record.id);
                    self.resent.extend(ids);
                }
            }
        }
        Ok(())
    }

    fn ids_on_destination(&self) -> Result<BTreeSet<u32>> {
        Ok(self.records(B)?.iter().map(|record| record.2).collect())
    }

    fn records(&self, side: Side) -> Result<Vec<Located>> {
        let read = |cluster: &Cluster<'_>| cluster.consume_retained(TOPIC);
        let logs = self.world.available(side, "serve its whole log", read)?;
        let mut records = Vec::new();
        for (partition, log) in logs.iter().enumerate() {
            for (offset, record) in &log.records {
                records.push((partition, *offset, record.id));
            }
        }
        Ok(records)
    }

    /// Ends the source's transactions, and returns the records that a salvage must save.
    fn final_loss(&mut self) -> Result<Vec<Located>> {
        for writer in std::mem::take(&mut self.open).values() {
            self.end(writer)?;
        }
        let mut lost = self.records(A)?;
        let kept = self.ids_on_destination()?;
        lost.retain(|(.., id)| !kept.contains(id) || self.resent.contains(id));
        Ok(lost)
    }

    fn salvage_repeatedly(&mut self) -> Result {
        self.world.repair()?;
        let mut writer = self.open.remove(&3).map_or_else(|| self.begin(3), Ok)?;
        self.send(&mut writer)?;
        self.open.insert(3, writer);
        self.salvage(UNFINISHED)?;
        self.write(10)?;
        let lost = self.final_loss()?;

        let how = self
            .random
            .pick([Interruption::Kill, Interruption::LoseResponse]);
        self.world
            .host
            .interrupt(Some((how, self.random.below(24))));
        self.world
            .execute(&format!("salvage {MIRROR} --all"), "30s")?;
        self.world.host.interrupt(None);
        let side = self.random.pick(Side::BOTH);
        if self.world[side].topology.brokers > 1 {
            let nodes = self.random.shuffled(self.world[side].topology.broker_ids());
            let cluster = &mut self.world[side].cluster;
            cluster.inject(nodes[0], Fault::Down(Outage::Kill))?;
            let report = self.salvage(0)?;
            Claim::Salvage.require(report["records"] == lost.len(), &report)?;
            self.world[side].cluster.inject(nodes[0], Fault::Up)?;
            self.world.repair()?;
        }
        self.check(&lost)?;

        let offsets = self.random.pick(["=false", ""]);
        let failback = self.world.command_line(Command::Failback);
        let failback = format!("{failback} --keep-offsets{offsets}");
        self.world.kill_failback(Milestone::Move, &failback)?;
        self.world.phase = Phase::FailedBack;
        self.world.write()?;
        self.expect(
            &format!("truncated delete {MIRROR} --all --salvaged --yes"),
            0,
        )?;
        self.check(&lost)
    }

    /// An export of all truncations has each lost record once, in order, and marks the resent ones.
    fn check(&self, lost: &[Located]) -> Result {
        self.salvage(0)?;
        let again = self.salvage(0)?;
        let counts = ["records", "resentRecords", "newRecords"].map(|name| again[name].clone());
        Claim::Salvage.require(counts == [lost.len(), self.resent.len(), 0], &again)?;
        let path = self.world.dir.join("export.jsonl");
        let line = format!("truncated export {MIRROR} --output {}", path.display());
        self.expect(&line, 0)?;
        let lines = std::fs::read_to_string(&path).map_err(text)?;
        std::fs::remove_file(path).map_err(text)?;
        let mut exported = Vec::new();
        for line in lines.lines() {
            let record: Value = serde_json::from_str(line).map_err(text)?;
            if let Some(status @ ("plain" | "committed" | "resent")) = record["status"].as_str() {
                let value = record["value"].as_str().ok_or(line)?;
                let id: u32 = value.trim().parse().map_err(text)?;
                Claim::Salvage.require((status == "resent") == self.resent.contains(&id), line)?;
                let number = |name: &str| record[name].as_i64().ok_or(line);
                exported.push((number("partition")? as usize, number("offset")?, id));
            }
        }
        Claim::Salvage.require(exported == lost, format_args!("{exported:?}, not {lost:?}"))
    }
}

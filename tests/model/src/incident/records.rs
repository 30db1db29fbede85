//! The producers and consumers of an incident, and the checks of what they have seen.

use std::fs;
use std::iter::repeat_n;
use std::ops::Range;
use std::time::Duration;

use super::claims::Claim;
use super::plan::Partial;
use super::world::{Acknowledged, PROBE_TOPIC, Phase, World};
use crate::cluster::{Cluster, text};
use crate::ledger::Ledger;
use crate::requests::{
    Admin, Batch, End, Log, MIRROR, Produced, Producer, Protocol, Record, Result, TOPIC,
    Transaction,
};
use crate::state::Side;

/// Partition 0 is busier, so that its log outgrows the uncommitted tail of a former leader.
const EXTRA_BATCHES: usize = 3;
/// These batches of a burst have larger records, so ranges leave holes before them and overlap
/// after them. Some exceed a range.
const LARGE_BATCHES: Range<usize> = 40..80;
const LARGE_VALUE_BYTES: usize = 160;

/// A producer with `acks=all` that is not idempotent. Each attempt sends a new record.
pub(super) const ACKS_ALL: Option<Producer> = Some(Producer {
    id: -1,
    epoch: -1,
    sequence: -1,
});

fn batch(topic: &str, partition: usize, id: u32, producer: Option<Producer>) -> Batch {
    let record = Record {
        id,
        key: 0,
        tombstone: false,
    };
    Batch {
        topic: topic.into(),
        partition,
        producer,
        transaction: None,
        records: vec![record],
    }
}

pub(super) fn append(cluster: &Cluster<'_>, batch: &Batch) -> Result<i64> {
    match cluster.produce(batch)? {
        Produced::At(offset) => Ok(offset),
        rejected => Err(format!("{rejected:?}")),
    }
}

/// Fails unless each log has the records of its ledger.
pub(super) fn check_contains(logs: &[Log], ledgers: &[Ledger]) -> Result {
    for (partition, ledger) in ledgers.iter().enumerate() {
        let log = logs.get(partition).ok_or("a partition is missing")?;
        let missing = ledger.without(&Ledger::of(log)).0;
        if !missing.is_empty() {
            return Err(format!(
                "partition {partition} ends at {}, without {missing:?}",
                log.end
            ));
        }
    }
    Ok(())
}

impl World<'_> {
    pub(super) fn next_batch(&mut self, partition: usize, producer: Option<Producer>) -> Batch {
        self.last_id += 1;
        batch(TOPIC, partition, self.last_id, producer)
    }

    fn remember(&mut self, side: Side, partition: usize, offset: i64, record: Record) -> Result {
        match self[side].known[partition].0.insert(offset, record) {
            Some(former) if former != record => Err(Claim::Records.violated(format!(
                "{side:?} has {record:?} at {offset} of partition {partition}, but had {former:?}"
            ))),
            _ => Ok(()),
        }
    }

    fn acknowledge(&mut self, batch: &Batch, offset: i64) -> Result {
        if self.active() == Side::A {
            self.acknowledged.push(Acknowledged {
                time: self.host.now(),
                partition: batch.partition,
                offset,
            });
        }
        self.remember(self.active(), batch.partition, offset, batch.records[0])
    }

    pub(super) fn write(&mut self) -> Result {
        let side = self.active();
        if !self[side].is_available() {
            return self.try_write();
        }
        for partition in repeat_n(0, EXTRA_BATCHES).chain(0..self.plan.partitions) {
            let mut batch = batch(TOPIC, partition, self.last_id, ACKS_ALL);
            let offset = self.available(side, "accept a write", |cluster| {
                batch.records[0].id += 1;
                append(cluster, &batch)
            })?;
            self.last_id = batch.records[0].id;
            self.acknowledge(&batch, offset)?;
        }
        Ok(())
    }

    pub(super) fn fill(&mut self, records: usize) -> Result {
        let side = self.active();
        for partition in 0..self.plan.partitions {
            let mut batch = self.next_batch(partition, None);
            while batch.records.len() < records {
                let more = self.next_batch(partition, None);
                batch.records.extend(more.records);
            }
            append(self[side].client(), &batch)?;
        }
        self.write()?;
        self.check_records(side).map(drop)
    }

    /// With `acks=1`, which outpaces a distant mirror. The records count once they are consumed.
    pub(super) fn burst(&mut self, batches: usize) -> Result {
        let side = self.active();
        for index in 0..batches {
            let partition = (index % 8).saturating_sub(5) % self.plan.partitions;
            let mut batch = self.next_batch(partition, None);
            for _ in 0..index * index % 7 {
                batch
                    .records
                    .extend(self.next_batch(partition, None).records);
            }
            let client = self[side].client();
            let produced = match LARGE_BATCHES.contains(&index) {
                true => client.produce_padded(&batch, LARGE_VALUE_BYTES >> (index % 3)),
                false => client.produce(&batch),
            };
            if !matches!(produced, Ok(Produced::At(_))) {
                break;
            }
        }
        self.write()?;
        if self[side].is_available() {
            self.check_records(side)?;
        }
        Ok(())
    }

    /// Stops at the first partition that fails. That record may be committed later.
    pub(super) fn try_write(&mut self) -> Result {
        for partition in 0..self.plan.partitions {
            let batch = self.next_batch(partition, ACKS_ALL);
            match append(self[self.active()].client(), &batch) {
                Ok(offset) => self.acknowledge(&batch, offset)?,
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// These records may be lost, so they count only once a consumer has seen them.
    pub(super) fn write_to_leader(&mut self) {
        for partition in 0..self.plan.partitions {
            let batch = self.next_batch(partition, None);
            let site = &self[self.active()];
            append(site.cluster.via(site.affected), &batch).ok();
        }
    }

    pub(super) fn write_with_one_ack(&mut self, seconds: u64) -> Result {
        for _ in 0..seconds {
            for partition in 0..self.plan.partitions {
                let batch = self.next_batch(partition, None);
                let write = |cluster: &Cluster<'_>| append(cluster, &batch);
                let offset = self.available(self.active(), "accept a write", write)?;
                self.acknowledge(&batch, offset)?;
            }
            self.host.sleep(Duration::from_secs(1));
        }
        Ok(())
    }

    /// It has a short timeout, because a failure leaves it open.
    pub(super) fn next_transaction(&self) -> Transaction {
        Transaction {
            id: self.last_id as usize,
            protocol: Protocol::V2,
            end: End::Abandon,
            crash: None,
        }
    }

    pub(super) fn transact(&mut self) {
        let transaction = self.next_transaction();
        let mut batches = Vec::new();
        for partition in 0..self.plan.partitions {
            let mut batch = self.next_batch(partition, None);
            batch.records[0].key = Record::FIRST_COMMITTED;
            batch.transaction = Some(transaction);
            self.transactions.push((partition, batch.records[0]));
            batches.push(batch);
        }
        let site = &self[self.active()];
        let result = site
            .client()
            .init_transactions(&transaction)
            .and_then(|producer| {
                for batch in &mut batches {
                    batch.producer = Some(producer);
                    append(site.client(), batch)?;
                }
                site.client().end_transaction(&transaction, producer, true)
            });
        self.note(&format!("  committed: {}", result.is_ok()));
    }

    pub(super) fn commit(&mut self) -> Result {
        let side = self.active();
        if self[side].is_available() {
            let offset = self[side].known[0].end();
            let request = Admin::CommitOffset(offset);
            self.available(side, "commit an offset", |cluster| cluster.admin(&request))?;
            self[side].position = Some(offset);
        }
        Ok(())
    }

    /// Waits until an ordinary topic of the destination accepts writes. As on Kafka, it does not
    /// while its leader is half connected.
    pub(super) fn await_writable(&self) -> Result {
        if matches!(self[Side::B].state, Some(Partial::HalfConnected(_))) {
            return Ok(());
        }
        for partition in 0..self[Side::B].topology.brokers as usize {
            let batch = batch(PROBE_TOPIC, partition, 0, ACKS_ALL);
            self.available(Side::B, "accept a write", |cluster| append(cluster, &batch))?;
        }
        Ok(())
    }

    pub(super) fn drop_replica(&self) -> Result {
        let site = &self[Side::B];
        let brokers = site.topology.broker_ids().cycle();
        let linked = brokers.skip_while(|id| *id != site.affected).take(2);
        let request = Admin::Reassign(linked.collect());
        self.available(Side::B, "reassign", |cluster| cluster.admin(&request))
    }

    pub(super) fn recreate_probe_topic(&self) -> Result {
        if !self[Side::B].is_available() {
            return Ok(());
        }
        self.await_writable()?;
        let request = Admin::DeleteTopic(PROBE_TOPIC);
        self.available(Side::B, "delete a topic", |cluster| cluster.admin(&request))?;
        self.eventually(Claim::Records, Side::B, "recreate a topic", |_| {
            // A broker that has not seen the deletion yet reports that the topic exists.
            self.create_probe_topic()?;
            let logs = self[Side::B].client().consume(PROBE_TOPIC)?;
            let is_empty = logs.iter().all(|log| log.end == 0);
            is_empty.then_some(()).ok_or(format!("{logs:?}"))
        })
    }

    fn remember_logs(&mut self, side: Side, logs: &[Log]) -> Result {
        for (partition, log) in logs.iter().enumerate() {
            for (offset, record) in Ledger::of(log).0 {
                self.remember(side, partition, offset, record)?;
                if self.is_mirror() {
                    // A mirror serves only what its source has committed.
                    self.remember(Side::A, partition, offset, record)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn wait(&mut self, time: Duration) -> Result {
        self.host.sleep(time);
        match self[Side::B].client().consume(TOPIC) {
            Ok(logs) => self.remember_logs(Side::B, &logs),
            Err(_) => Ok(()),
        }
    }

    /// Waits until `side` serves the known records of `origin`, and returns its logs.
    pub(super) fn await_records(
        &mut self,
        claim: Claim,
        side: Side,
        origin: Side,
    ) -> Result<Vec<Log>> {
        let goal = format!("serve the records of {origin:?}");
        let logs = self.eventually(claim, side, &goal, |cluster| {
            let logs = cluster.consume(TOPIC)?;
            check_contains(&logs, &self[origin].known)?;
            Ok(logs)
        })?;
        self.remember_logs(side, &logs)?;
        Ok(logs)
    }

    pub(super) fn check_records(&mut self, side: Side) -> Result<Vec<Log>> {
        self.await_records(Claim::Records, side, side)
    }

    /// The logs of a repaired cluster, once everything on its disks is committed and stable.
    pub(super) fn final_logs(&mut self, side: Side) -> Result<Vec<Log>> {
        self.available(side, "commit all of its log", |cluster| {
            for (partition, log) in cluster.consume(TOPIC)?.iter().enumerate() {
                for (node, replica) in cluster.replicas(partition)? {
                    if replica.batches != log.batches {
                        return Err(format!("node {node} has {replica:?}, a consumer {log:?}"));
                    }
                }
            }
            Ok(())
        })?;
        self.check_records(side)
    }

    /// Each follower of a repaired cluster learns the offsets of its leader without a new record.
    pub(super) fn check_follower_offsets(&self) -> Result {
        for side in Side::BOTH {
            let has_topic = side == Side::A || self.phase != Phase::NotMirrored;
            if has_topic {
                let goal = "give all in-sync replicas the same offsets";
                self.available(side, goal, Cluster::check_follower_offsets)?;
            }
        }
        Ok(())
    }

    pub(super) fn catch_up(&mut self) -> Result {
        let are_available = self[Side::A].is_available() && self[Side::B].is_available();
        if self.phase == Phase::Mirroring && are_available && !self.is_disconnected {
            self.await_records(Claim::Mirroring, Side::B, Side::A)?;
        }
        Ok(())
    }

    /// On a repaired destination, the mirror is as the last change left it.
    pub(super) fn check_mirror_state(&mut self) -> Result {
        let state = match self.phase {
            Phase::Mirroring => "MIRRORING",
            Phase::Paused => "PAUSED",
            _ => return Ok(()),
        };
        let reached = |cluster: &Cluster<'_>| cluster.check_state(MIRROR, TOPIC, state);
        self.eventually(Claim::Outcome, Side::B, &format!("be {state}"), reached)?;
        let batch = self.next_batch(0, None);
        let is_rejected = append(self[Side::B].client(), &batch).is_err();
        Claim::Mirroring.require(is_rejected, "the mirror accepted a write")
    }

    /// Writes a record to the destination. Returns false if the topic is read-only.
    pub(super) fn offer_write(&mut self, topic: &str) -> Result<bool> {
        let mut batch = self.next_batch(0, ACKS_ALL);
        batch.topic = topic.into();
        let produced = self.available(Side::B, "answer a write", |it| it.produce(&batch))?;
        Ok(!matches!(produced, Produced::ReadOnly))
    }

    pub(super) fn check_read_only(&mut self, topic: &str) -> Result {
        let is_accepted = self.offer_write(topic)?;
        Claim::Failback.require(!is_accepted, format_args!("{topic} accepts a write"))
    }

    /// A consumer could miss a truncation, because the mirror copies the records again.
    pub(super) fn check_nothing_is_truncated(&self) -> Result {
        let site = &self[Side::B];
        if self.has_truncated {
            return Ok(());
        }
        for node in site.topology.broker_ids() {
            for entry in fs::read_dir(site.cluster.data_dir(node)).map_err(text)? {
                let path = entry.map_err(text)?.path();
                if path.extension() == Some("cut".as_ref()) {
                    return Err(Claim::Truncation.violated(format!("B saved records in {path:?}")));
                }
            }
        }
        Ok(())
    }
}

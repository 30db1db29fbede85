//! Idempotent producers that keep their ids and sequence numbers when they move to the other side.

use std::collections::{BTreeMap, BTreeSet};

use super::Run;
use crate::requests::{Batch, Produced, Producer, Record, Result, TOPIC};
use crate::scenario::PRODUCERS;
use crate::state::Side;

#[derive(Default)]
pub(super) struct Producers {
    clients: [Client; PRODUCERS],
    records: u32,
}

#[derive(Default)]
struct Client {
    id: Option<i64>,
    /// The last batch sent to each partition.
    last: BTreeMap<usize, (Producer, Vec<Record>)>,
    /// Partitions whose last batch was sent in two producer epochs. No broker can deduplicate that.
    resequenced: BTreeSet<usize>,
}

impl Producers {
    pub(super) fn restart(&mut self, client: usize) {
        self.clients[client] = Client::default();
    }

    pub(super) fn record(&mut self, key: u32, tombstone: bool) -> Record {
        self.records += 1;
        Record {
            id: self.records,
            key,
            tombstone,
        }
    }
}

impl Run<'_> {
    /// Writes one batch to every partition.
    pub(super) fn write(
        &mut self,
        side: Side,
        client: usize,
        keys: &[u32],
        tombstones: bool,
    ) -> Result {
        let id = match self.producers.clients[client].id {
            Some(id) => id,
            None => self.eventually(side, "issue a producer id", |it| it.producer_id())?,
        };
        self.producers.clients[client].id = Some(id);
        for partition in 0..self.state[side].ledgers.len() {
            let producer = match self.producers.clients[client].last.get(&partition) {
                None => Producer {
                    id,
                    epoch: 0,
                    sequence: 0,
                },
                Some((last, records)) => Producer {
                    sequence: last.sequence + records.len() as i32,
                    ..*last
                },
            };
            let records = keys
                .iter()
                .map(|key| self.producers.record(*key, tombstones))
                .collect();
            self.send(side, client, partition, producer, records)?;
            self.producers.clients[client]
                .resequenced
                .remove(&partition);
        }
        self.state.written |= side == self.state.active;
        Ok(())
    }

    pub(super) fn resend(&mut self, side: Side, client: usize) -> Result {
        for (partition, (producer, records)) in self.producers.clients[client].last.clone() {
            let is_resequenced = self.producers.clients[client]
                .resequenced
                .contains(&partition);
            if partition < self.state[side].ledgers.len() && !is_resequenced {
                self.send(side, client, partition, producer, records)?;
            }
        }
        Ok(())
    }

    fn send(
        &mut self,
        side: Side,
        client: usize,
        partition: usize,
        mut producer: Producer,
        records: Vec<Record>,
    ) -> Result {
        let mut batch = Batch {
            topic: TOPIC.into(),
            partition,
            producer: Some(producer),
            transaction: None,
            records,
        };
        let mut produced = self.produce(side, &batch)?;
        if produced == Produced::OutOfSequence {
            // Its previous batch went to the other side. Clients recover like this (KIP-360).
            (producer.epoch, producer.sequence) = (producer.epoch + 1, 0);
            batch.producer = Some(producer);
            self.producers.clients[client].resequenced.insert(partition);
            produced = self.produce(side, &batch)?;
        }
        let Produced::At(offset) = produced else {
            return Err(format!(
                "{side:?} rejected a write as {produced:?}: {batch:?}"
            ));
        };
        self.state[side.other()].caught_up = false;
        let acknowledged = self.state[side].ledgers[partition].acknowledge(offset, &batch.records);
        self.producers.clients[client]
            .last
            .insert(partition, (producer, batch.records));
        acknowledged.map_err(|error| format!("{side:?} partition {partition}: {error}"))
    }

    pub(super) fn produce(&self, side: Side, batch: &Batch) -> Result<Produced> {
        self.eventually(side, "take a write", |it| it.produce(batch))
    }

    /// Leaves records that only the leader may have. A mirror must reject them.
    pub(super) fn write_unacknowledged(&mut self, side: Side) -> Result {
        // Until an add is verified, a leader may not have heard of it.
        if self.state[side].is_mirror() && !self.state[side].prepared {
            return Ok(());
        }
        for partition in 0..self.state[side].ledgers.len() {
            let records = vec![self.producers.record(Record::UNACKNOWLEDGED, false)];
            let batch = Batch {
                topic: TOPIC.into(),
                partition,
                producer: None,
                transaction: None,
                records,
            };
            let produced = self.cluster(side).produce(&batch);
            if self.state[side].is_mirror() && matches!(produced, Ok(Produced::At(_))) {
                return Err(format!("{side:?} is a mirror and took a write"));
            }
        }
        Ok(())
    }
}

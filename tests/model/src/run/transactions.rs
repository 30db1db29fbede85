//! Transactions over all partitions and a group offset.
//!
//! Their records are kept out of the ledgers, because a failover may abort a committed one whose
//! marker it has not copied.

use super::Run;
use crate::cluster::Cluster;
use crate::requests::{
    Batch, End, Fault, Log, Offset, Outage, Produced, Record, Result, TOPIC, Transaction,
};
use crate::state::Side;

/// Its offsets are committed only in transactions.
const GROUP: &str = "transactional";

impl Run<'_> {
    pub(super) fn transact(&mut self, side: Side, transaction: Transaction) -> Result {
        let commit = transaction.end == End::Commit;
        let records = Vec::from_iter((0..self.state[side].ledgers.len()).map(|partition| {
            let mut record = self.producers.record(Record::ABORTED, false);
            if commit {
                record.key = Record::FIRST_COMMITTED + record.id;
            }
            (TOPIC.to_owned(), partition, record)
        }));
        let offset = Offset {
            group: GROUP.into(),
            topic: TOPIC.into(),
            offset: 0,
            metadata: records[0].2.id.to_string(),
        };
        self.run_transaction(side, transaction, &records, &offset)?;
        if commit {
            let records = records.iter().map(|it| (it.1, it.2));
            self.state[side].committed.extend(records);
        }
        match transaction.end {
            End::Abandon => Ok(()),
            End::Commit | End::Abort => self.verify_writable(side),
        }
    }

    /// Writes each record to its topic and partition, adds the offset, and ends as planned.
    pub(super) fn run_transaction(
        &mut self,
        side: Side,
        transaction: Transaction,
        records: &[(String, usize, Record)],
        offset: &Offset,
    ) -> Result {
        let init = |it: &Cluster<'_>| it.init_transactions(&transaction);
        let producer = self.eventually(side, "initialize a transactional id", init)?;
        let commit = transaction.end == End::Commit;
        let batches = Vec::from_iter(records.iter().map(|(topic, partition, record)| Batch {
            topic: topic.clone(),
            partition: *partition,
            producer: Some(producer),
            transaction: Some(transaction),
            records: vec![*record],
        }));
        let write = |cluster: &Cluster<'_>| {
            for batch in &batches {
                match cluster.produce(batch)? {
                    Produced::At(_) => {}
                    other => return Err(format!("{other:?} for {batch:?}")),
                }
            }
            cluster.commit_in_transaction(&transaction, producer, offset)
        };
        if transaction.end == End::Abandon {
            // It may time out before it has written everything.
            let written = write(self.cluster(side));
            self.note(side, &format!("  {written:?}"));
            return Ok(());
        }
        self.eventually(side, "write in a transaction", write)?;
        if let Some(node) = transaction.crash {
            self.inject(side, node, Fault::Down(Outage::Kill))?;
            self.inject(side, node, Fault::Up)?;
        }
        let end = |it: &Cluster<'_>| it.end_transaction(&transaction, producer, commit);
        self.eventually(side, "end a transaction", end)?;
        let stable = |it: &Cluster<'_>| it.stable_offset(&offset.group, &offset.topic);
        let found = self.eventually(side, "resolve a pending offset", stable)?;
        if (found.metadata == offset.metadata) != commit {
            return Err(format!("{side:?} has {found:?} after {offset:?}"));
        }
        Ok(())
    }
}

/// The records of the `committed` transactions that are visible. None may be visible in part.
pub(crate) fn whole_transactions(
    logs: &[Log],
    committed: &[(usize, Record)],
) -> Result<Vec<(usize, Record)>> {
    let is_visible = |(partition, record): &(usize, Record)| {
        let log = logs.get(*partition);
        log.is_some_and(|log| log.records.iter().any(|(_, it)| it == record))
    };
    let mut whole = Vec::new();
    // Each transaction begins with partition 0.
    for records in committed.chunk_by(|_, next| next.0 > 0) {
        if records.iter().all(is_visible) {
            whole.extend(records);
        } else if records.iter().any(is_visible) {
            return Err(format!("the transaction {records:?} is torn"));
        }
    }
    Ok(whole)
}

/// Each of the records of committed transactions is visible exactly once.
pub(super) fn check_committed(logs: &[Log], committed: &[(usize, Record)]) -> Result {
    for (partition, record) in committed {
        let records = logs[*partition].records.iter();
        let count = records.filter(|(_, it)| it == record).count();
        if count != 1 {
            return Err(format!(
                "partition {partition} shows the committed {record:?} {count} times"
            ));
        }
    }
    Ok(())
}

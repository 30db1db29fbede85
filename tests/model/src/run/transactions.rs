//! Transactions over all partitions and a group offset.
//!
//! Their records are kept out of the ledgers, because a failover may abort a committed one whose
//! marker it has not copied.

use super::Run;
use crate::cluster::Cluster;
use crate::requests::{Batch, End, Fault, Log, Outage, Produced, Record, Result, Transaction};
use crate::state::Side;

impl Run<'_> {
    pub(super) fn transact(&mut self, side: Side, transaction: Transaction) -> Result {
        let init = |it: &Cluster<'_>| it.init_transactions(&transaction);
        let producer = self.eventually(side, "initialize a transactional id", init)?;
        let commit = transaction.end == End::Commit;
        let batches = Vec::from_iter((0..self.state[side].ledgers.len()).map(|partition| {
            let mut record = self.producers.record(Record::ABORTED, false);
            if commit {
                record.key = Record::FIRST_COMMITTED + record.id;
            }
            Batch {
                partition,
                producer: Some(producer),
                transaction: Some(transaction),
                records: vec![record],
            }
        }));
        let tag = batches[0].records[0].id.to_string();
        let write = |cluster: &Cluster<'_>| {
            for batch in &batches {
                match cluster.produce(batch)? {
                    Produced::At(_) => {}
                    other => return Err(format!("{other:?} for {batch:?}")),
                }
            }
            cluster.commit_in_transaction(&transaction, producer, &tag)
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
        let found = self.eventually(side, "resolve a pending offset", |it| it.stable_metadata())?;
        if (found == tag) != commit {
            return Err(format!("{side:?} has offset {found:?} after offset {tag}"));
        }
        if commit {
            let records = batches.iter().map(|it| (it.partition, it.records[0]));
            self.state[side].committed.extend(records);
        }
        self.verify_writable(side)
    }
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

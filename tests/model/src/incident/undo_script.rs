//! The lines of a script that stop an undo, and that check what it has left on a cluster.
//!
//! These requests follow the name of a cluster. They concern the first partition of the topic `t`.
//!
//! | Words | Effect |
//! |---|---|
//! | `delete-progress` | Deletes the group that has the checkpoints and the receipts |
//! | `remember-checkpoint` | Reads the checkpoint |
//! | `commit-checkpoint` | Commits that checkpoint again, as a delayed request of its undo would |
//! | `write-as-undo` | Appends a new record with the undo's producer ID and next sequence number |
//! | `begin-long-transaction` | Writes a record in a transaction that stays open for minutes |
//! | `abort-long-transaction` | Restarts its producer |
//! | `limit-segment-age MS` | Sets `segment.ms` |
//! | `limit-tombstone-age MS` | Sets `delete.retention.ms` |
//! | `purge TOPIC OFFSET` | Deletes the records of any topic below that offset |
//! | `limit-plans MOST COMMAND` | Fails if the command sends more MirrorArchive requests |
//! | `follow-restore COMMAND` | Runs the restore that the error of the command names |
//! | `expect-ending COUNT` | Fails unless the log ends with the script's first records, in order |
//! | `expect-values KEY=ID...` | Waits until the table has exactly these records. IDs begin at 1 |

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::Value;

use super::claims::Claim;
use super::records::append;
use super::script::number;
use super::world::World;
use crate::cluster::text;
use crate::requests::{End, Offset, Producer, Result, TOPIC, Transaction};
use crate::state::Side;

/// The number of digits in the lag with which an undo pauses compaction.
const PAUSED_LAG_DIGITS: usize = 19;
const MIRROR_ARCHIVE: i16 = 10_025;
const PROGRESS_GROUP: &str = "tarn-undo-m";
const STAGING_TOPIC: &str = "tarn-undo.t";
const CHECKPOINT_FILE: &str = "checkpoint.json";

impl World<'_> {
    pub(super) fn send_for_undo(&mut self, side: Side, words: &[&str]) -> Result {
        let file = self.dir.join(CHECKPOINT_FILE);
        match *words {
            ["delete-progress"] => self[side].cluster.delete_group(PROGRESS_GROUP),
            ["remember-checkpoint"] => fs::write(file, self.checkpoint(side)?).map_err(text),
            ["commit-checkpoint"] => self[side].cluster.commit(&Offset {
                group: PROGRESS_GROUP.into(),
                topic: STAGING_TOPIC.into(),
                offset: 0,
                metadata: fs::read_to_string(file).map_err(text)?,
            }),
            ["write-as-undo"] => self.write_as_undo(side),
            ["begin-long-transaction"] => self.begin_long_transaction(side),
            ["abort-long-transaction"] => self.start_long_producer(side).map(drop),
            ["limit-segment-age", ms] => self.set_config(side, TOPIC, "segment.ms", ms),
            ["limit-tombstone-age", ms] => self.set_config(side, TOPIC, "delete.retention.ms", ms),
            ["purge", topic, offset] => self[side].cluster.purge(topic, number(offset)?),
            ["limit-plans", most, ref command @ ..] => {
                self.limit_plans(number(most)?, &command.join(" "))
            }
            ["follow-restore", ref command @ ..] => self.follow_restore(&command.join(" ")),
            ["expect-ending", count] => self.expect_ending(side, number(count)?),
            ["expect-values", ref pairs @ ..] => {
                let mut expected: BTreeMap<u32, u32> = BTreeMap::new();
                for pair in pairs {
                    let (key, id) = pair.split_once('=').ok_or("a key has no ID")?;
                    expected.insert(number(key)?, number(id)?);
                }
                self.expect_retained_values(side, &expected)
            }
            _ => Err("the request is unknown".into()),
        }
    }

    fn follow_restore(&self, command: &str) -> Result {
        let error = self.run_mirror(command)?.stderr;
        let mut lines = error.lines();
        let named = lines.find_map(|line| line.split_once("tarn mirror restore "));
        let (_, arguments) = named.ok_or(format!("no restore is named in {error}"))?;
        let output = self.run_mirror(&format!("restore {arguments}"))?;
        Claim::Outcome.require(output.code == 0, format_args!("{output:?}"))
    }

    fn limit_plans(&self, most: usize, command: &str) -> Result {
        self.host.count_only(MIRROR_ARCHIVE);
        self.host.interrupt(None);
        let output = self.run_mirror(command)?;
        let requests = self.host.interrupt(None);
        let is_expected = output.code == 0 && (1..=most).contains(&requests);
        Claim::Outcome.require(
            is_expected,
            format_args!("{requests} requests, and {output:?}"),
        )
    }

    fn start_long_producer(&self, side: Side) -> Result<(Transaction, Producer)> {
        let transaction = Transaction {
            id: 0,
            end: End::Commit,
            ..self.next_transaction()
        };
        let producer = self.available(side, "start a producer", |cluster| {
            cluster.init_transactions(&transaction)
        })?;
        Ok((transaction, producer))
    }

    fn begin_long_transaction(&mut self, side: Side) -> Result {
        let (transaction, producer) = self.start_long_producer(side)?;
        let mut batch = self.next_batch(0, Some(producer));
        batch.transaction = Some(transaction);
        append(self[side].client(), &batch).map(drop)
    }

    fn expect_retained_values(&self, side: Side, expected: &BTreeMap<u32, u32>) -> Result {
        self.eventually(Claim::Advice, side, "have the expected values", |_| {
            let logs = self.available(side, "serve a table", |it| it.consume_retained(TOPIC))?;
            let mut found = BTreeMap::new();
            for (offset, record) in &logs[0].records {
                // The first batch can begin below the log start.
                if *offset < logs[0].start {
                    continue;
                }
                match record.tombstone {
                    true => found.remove(&record.key),
                    false => found.insert(record.key, record.id),
                };
            }
            let is_equal = found == *expected;
            is_equal
                .then_some(())
                .ok_or(format!("{found:?}, not {expected:?}"))
        })
    }

    fn checkpoint(&self, side: Side) -> Result<String> {
        let stored = self.available(side, "serve the checkpoint", |cluster| {
            cluster.stable_offset(PROGRESS_GROUP, STAGING_TOPIC)
        })?;
        Ok(stored.metadata)
    }

    /// Only the undo may have written to the topic, so that its offsets equal its sequence numbers.
    fn write_as_undo(&mut self, side: Side) -> Result {
        let checkpoint: Value = serde_json::from_str(&self.checkpoint(Side::B)?).map_err(text)?;
        let id = checkpoint["state"]["producerId"].as_i64();
        let offsets = self[side].cluster.offsets(TOPIC)?;
        let producer = Producer {
            id: id.ok_or("the checkpoint has no producer ID")?,
            epoch: 0,
            sequence: offsets[0].end as i32,
        };
        let batch = self.next_batch(0, Some(producer));
        append(&self[side].cluster, &batch).map(drop)
    }

    fn expect_ending(&self, side: Side, count: u32) -> Result {
        let logs = self.available(side, "serve the topic", |it| it.consume_retained(TOPIC))?;
        let ids = Vec::from_iter(logs[0].records.iter().map(|(_, record)| record.id));
        let expected = Vec::from_iter(1..=count);
        Claim::Records.require(ids.ends_with(&expected), format_args!("it has {ids:?}"))
    }

    /// Fails unless the first partition has this many records, and none of them twice.
    pub(super) fn expect_distinct(&self, side: Side, topic: &str, count: usize) -> Result {
        let logs = self.available(side, "serve the topic", |it| it.consume_retained(topic))?;
        let mut ids = Vec::new();
        for (offset, record) in &logs[0].records {
            if *offset >= logs[0].start {
                ids.push(record.id);
            }
        }
        let distinct = BTreeSet::from_iter(&ids).len();
        let is_expected = ids.len() == count && distinct == count;
        Claim::Records.require(is_expected, format_args!("{topic} has {ids:?}"))
    }

    /// `state` is `paused` or `resumed`. The topic `t` has no lag of its own.
    pub(super) fn expect_compaction(&self, side: Side, state: &str) -> Result {
        let lag = self.available(side, "describe the topic", |cluster| {
            cluster.topic_config("min.compaction.lag.ms")
        })?;
        let digits = lag.as_ref().map(String::len);
        let expected = (state == "paused").then_some(PAUSED_LAG_DIGITS);
        Claim::Outcome.require(digits == expected, format_args!("the lag is {lag:?}"))
    }
}

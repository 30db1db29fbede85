//! Runs a script that leads a mirror through diagnoses, and keeps what commands print in each.
//!
//! A script names every command, so its states do not depend on what a release advises.
//! `crates/cli/tests/diagnoses/scripts.txt` describes the lines.

use std::fs;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::claims::Claim;
use super::faults::{Interruption, KILLED, Link};
use super::records::{ACKS_ALL, append};
use super::world::World;
use crate::cluster::text;
use crate::host::Output;
use crate::operator::Milestone;
use crate::requests::{
    Admin, Damage, Fault, MIRROR, Outage, Produced, Producer, Record, Result, Transaction,
};
use crate::state::Side;

/// The file that has the script of a [`Step::Script`](super::Step::Script).
pub const SCRIPT_FILE: &str = "script.txt";
/// The file that receives a list of [`Printed`].
pub const PRINTED_FILE: &str = "printed.json";
/// Refreshes, syncs and request timeouts all take less simulated time than this.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(15);
const SIZE_LIMIT: &str = "retention.bytes";
const AGE_LIMIT: &str = "retention.ms";
pub(super) const BATCH_LIMIT: &str = "max.message.bytes";
const TIMESTAMP_LIMIT: &str = "message.timestamp.before.max.ms";
const PRODUCE: i16 = 0;
const DELETE_TOPICS: i16 = 20;
const POLICY: &str = "cleanup.policy";
const CODEC: &str = "compression.type";
const MIN_ISR: &str = "min.insync.replicas";

/// The output of one command.
#[derive(Debug, Serialize, Deserialize)]
pub struct Printed {
    /// The diagnosis, which may be followed by a hyphen and a variant.
    pub scene: String,
    /// The arguments of `tarn mirror`.
    pub command: String,
    /// The exit code, the standard output and the standard error.
    pub text: String,
    /// The exit code and the standard output with `--json`.
    pub json: String,
}

impl Printed {
    fn of(scene: &str, command: &str, plain: &Output, json: &Output) -> Result<Printed> {
        let report: serde_json::Value = serde_json::from_str(&json.stdout)
            .map_err(|error| format!("{command}: {error} in {json:?}"))?;
        Ok(Printed {
            scene: scene.into(),
            command: command.into(),
            text: format!(
                "exit code {}\n{}standard error:\n{}",
                plain.code, plain.stdout, plain.stderr
            ),
            json: serde_json::json!({"code": json.code, "stdout": report}).to_string(),
        })
    }
}

#[derive(Default)]
struct Progress {
    /// The commands that run in every scene.
    queries: Vec<String>,
    scene: String,
    /// The time of the last `mark`, which replaces `$MARK` in later lines.
    mark: String,
    printed: Vec<Printed>,
}

fn side(name: &str) -> Side {
    match name.starts_with('A') {
        true => Side::A,
        false => Side::B,
    }
}

pub(super) fn number<T: std::str::FromStr>(word: &str) -> Result<T> {
    word.parse().map_err(|_| format!("{word} is not a number"))
}

impl World<'_> {
    pub(super) fn run_script(&mut self) -> Result {
        // A stall could exceed the time for which a verdict waits for its facts.
        self.host.stop_stalls();
        let script = fs::read_to_string(self.dir.join(SCRIPT_FILE)).map_err(text)?;
        let mut progress = Progress::default();
        for line in script.lines() {
            let line = line.replace("$MARK", &progress.mark);
            self.note(&line);
            let words = Vec::from_iter(line.split_whitespace());
            self.run_line(&words, &mut progress)
                .map_err(|error| format!("{line}: {error}"))?;
        }
        let printed = serde_json::to_vec(&progress.printed).map_err(text)?;
        fs::write(self.dir.join(PRINTED_FILE), printed).map_err(text)
    }

    fn run_line(&mut self, words: &[&str], progress: &mut Progress) -> Result {
        match *words {
            [] | ["#", ..] => {}
            ["query", ref command @ ..] => progress.queries.push(command.join(" ")),
            ["scene", scene, ref corrected @ ..] => {
                self.settle_in(corrected.first().copied().unwrap_or(scene))?;
                progress.scene = scene.into();
                for command in &progress.queries {
                    progress.printed.push(self.print(scene, command)?);
                }
            }
            ["print", ref command @ ..] => {
                let printed = self.print(&progress.scene, &command.join(" "))?;
                progress.printed.push(printed);
            }
            // For a change, which `print` would run twice. Its text has the standard error too.
            ["print-json", ref command @ ..] => {
                let command = command.join(" ");
                let json = self.run_mirror(&format!("{command} --json"))?;
                let printed = Printed::of(&progress.scene, &command, &json, &json)?;
                progress.printed.push(printed);
            }
            ["await", diagnosis] => self.settle_in(diagnosis)?,
            ["run", ref command @ ..] => self.expect_code(&command.join(" "), 0)?,
            ["exit", code, ref command @ ..] => {
                self.expect_code(&command.join(" "), number(code)?)?;
            }
            ["kill-at-produce", index, ref command @ ..] => {
                self.kill_at_produce(number(index)?, &command.join(" "))?;
            }
            ["kill-at-deletion", ref command @ ..] => {
                self.kill_at(DELETE_TOPICS, 0, &command.join(" "))?;
            }
            ["kill-at-cutover", ref command @ ..] => {
                self.kill_failback(Milestone::Cutover, &command.join(" "))?;
            }
            ["kill-at-move", ref command @ ..] => {
                self.kill_failback(Milestone::Move, &command.join(" "))?;
            }
            ["expect-read-only", topic] => self.check_read_only(topic)?,
            ["mark"] => progress.mark = format!("{:.3}", jiff::Timestamp::now()),
            ["settle"] => self.host.sleep(SETTLE_TIME),
            ["skip-hours", hours] => self.host.skip(Duration::from_hours(number(hours)?)),
            ["file", name, ref content @ ..] => {
                let lines = content.join(" ").replace("\\n", "\n");
                fs::write(self.dir.join(name), lines).map_err(text)?;
            }
            ["reset-fetched", node] => _ = self.host.take_fetched_bytes(node),
            ["expect-fetched", node, least, most] => self.expect_fetched(node, [least, most])?,
            ["kill", node] => self.inject_into(node, Fault::Down(Outage::Kill))?,
            ["start", node] => self.inject_into(node, Fault::Up)?,
            ["back-up", node] => self.inject_into(node, Fault::Backup)?,
            ["restore", node] => self.inject_into(node, Fault::Damage(Damage::Stale))?,
            ["block", first, second] => {
                self.host.set_link(first, second, Link::Blocked);
                self.host.set_link(second, first, Link::Blocked);
            }
            ["backlog", ref request @ ..] => self.run_backlog_line(request)?,
            [cluster @ ("A" | "B"), ref request @ ..] => self.send(side(cluster), request)?,
            _ => return Err("the line is unknown".into()),
        }
        Ok(())
    }

    fn send(&mut self, side: Side, words: &[&str]) -> Result {
        let request = match *words {
            ["write", topic, key] => {
                let mut batch = self.next_batch(0, ACKS_ALL);
                batch.topic = topic.into();
                batch.records[0].key = number(key)?;
                let write = self.available(side, "accept a write", |it| append(it, &batch));
                return write.map(drop);
            }
            ["write-dated", topic, date] => return self.write_dated(side, topic, date),
            ["write-padded", topic, bytes] => {
                return self.write_padded(side, topic, number(bytes)?);
            }
            ["write-to-partition", partition] => {
                let batch = self.next_batch(number(partition)?, ACKS_ALL);
                let write = self.available(side, "accept a write", |it| append(it, &batch));
                return write.map(drop);
            }
            ["write-to-leader", node] => {
                let batch = self.next_batch(0, None);
                return append(self[side].cluster.via(number(node)?), &batch).map(drop);
            }
            ["consumer", ref request @ ..] => return self.send_for_consumer(side, request),
            ["transact", ref topics @ ..] => return self.commit_to(side, topics),
            ["leave-open", topic] => return self.write_uncommitted(side, &[topic]).map(drop),
            ["write-held", topic, records] => {
                return self.write_held(side, topic, number(records)?);
            }
            ["limit-size", topic, bytes] => return self.set_config(side, topic, SIZE_LIMIT, bytes),
            ["limit-age", topic, ms] => return self.set_config(side, topic, AGE_LIMIT, ms),
            ["limit-batch", topic, bytes] => {
                return self.set_config(side, topic, BATCH_LIMIT, bytes);
            }
            ["limit-timestamp-age", topic, ms] => {
                return self.set_config(side, topic, TIMESTAMP_LIMIT, ms);
            }
            ["expect-distinct", topic, count] => {
                return self.expect_distinct(side, topic, number(count)?);
            }
            ["expect-ids", topic, ref ids @ ..] => return self.expect_ids(side, topic, ids),
            ["expect-saved", id] => return self.expect_saved(number(id)?),
            ["expect-compaction", state] => return self.expect_compaction(side, state),
            ["set-policy", topic, policy] => return self.set_config(side, topic, POLICY, policy),
            ["set-codec", topic, codec] => return self.set_config(side, topic, CODEC, codec),
            ["set-min-isr", count] => {
                return self.available(side, "change a config", |cluster| {
                    cluster.set_topic_config(MIN_ISR, count)
                });
            }
            ["expect-durability", replicas, min_isr] => {
                return self.expect_durability(side, number(replicas)?, min_isr);
            }
            ["delete", topic] => return self[side].cluster.delete_topic(topic),
            ["delete-records", offset] => {
                return self[side].cluster.delete_records(0, number(offset)?);
            }
            ["create", topic] => Admin::CreateTopic(topic.into(), 1, &[]),
            ["create-table", topic] => {
                Admin::CreateTopic(topic.into(), 1, &[("cleanup.policy", "compact")])
            }
            ["commit", offset] => Admin::CommitOffset(number(offset)?),
            ["grow", count] => Admin::Grow(number(count)?),
            ["grant"] => Admin::SetAcl(0, true),
            ["reassign", ref nodes @ ..] => {
                let nodes = nodes.iter().map(|node| number(node));
                Admin::Reassign(nodes.collect::<Result<_>>()?)
            }
            _ => return self.send_for_undo(side, words),
        };
        self.available(side, "serve a request", |cluster| cluster.admin(&request))
    }

    /// Waits until the first partition has exactly these records. A script's IDs begin at 1.
    fn expect_ids(&self, side: Side, topic: &str, ids: &[&str]) -> Result {
        self.eventually(Claim::Records, side, "have the records", |cluster| {
            let log = cluster.consume(topic)?.remove(0);
            let found = Vec::from_iter(log.records.iter().map(|(_, it)| it.id.to_string()));
            (found == ids).then_some(()).ok_or(found.join(" "))
        })
    }

    fn expect_saved(&self, id: u32) -> Result {
        let saved = self.available(Side::B, "export", |cluster| cluster.saved_records())?;
        Claim::Records.require(saved.contains(&id), format_args!("{saved:?} are saved"))
    }

    /// Writes a record whose timestamp is not the time of the write.
    fn write_dated(&mut self, side: Side, topic: &str, date: &str) -> Result {
        let now_ms = jiff::Timestamp::now().as_millisecond();
        let timestamp_ms = match date {
            "old" => now_ms - 3_600_000,
            "now" => now_ms,
            "absent" => -1,
            "future" => now_ms + 1_800_000,
            _ => return Err("the date is unknown".into()),
        };
        self.write_at(side, topic, timestamp_ms, 16)
    }

    /// Writes a record whose value has this size, and compresses well.
    fn write_padded(&mut self, side: Side, topic: &str, bytes: usize) -> Result {
        self.write_at(side, topic, jiff::Timestamp::now().as_millisecond(), bytes)
    }

    fn write_at(&mut self, side: Side, topic: &str, timestamp_ms: i64, bytes: usize) -> Result {
        let mut batch = self.next_batch(0, ACKS_ALL);
        batch.topic = topic.into();
        self.available(side, "accept a write", |cluster| {
            match cluster.produce_at(&batch, timestamp_ms, bytes)? {
                Produced::At(_) => Ok(()),
                rejected => Err(format!("{rejected:?}")),
            }
        })
    }

    /// Fails unless the topic `t` has this many replicas, and sets this `min.insync.replicas`.
    fn expect_durability(&self, side: Side, replicas: usize, min_isr: &str) -> Result {
        let found = self.available(side, "describe the topic", |cluster| {
            Ok((
                cluster.replication_factor()?,
                cluster.topic_config(MIN_ISR)?,
            ))
        })?;
        let is_expected = found == (replicas, Some(min_isr.to_owned()));
        Claim::Outcome.require(is_expected, format_args!("{found:?}"))
    }

    pub(super) fn set_config(
        &self,
        side: Side,
        topic: &str,
        key: &'static str,
        value: &str,
    ) -> Result {
        self.available(side, "change a config", |cluster| {
            cluster.configure_topic(topic, key, value)
        })
    }

    /// Commits one transaction with a record in each topic.
    fn commit_to(&mut self, side: Side, topics: &[&str]) -> Result {
        let (transaction, producer) = self.write_uncommitted(side, topics)?;
        let cluster = self[side].client();
        cluster.end_transaction(&transaction, producer, true)
    }

    fn write_uncommitted(
        &mut self,
        side: Side,
        topics: &[&str],
    ) -> Result<(Transaction, Producer)> {
        let transaction = self.next_transaction();
        let producer = self.available(side, "begin a transaction", |cluster| {
            cluster.init_transactions(&transaction)
        })?;
        for topic in topics {
            let mut batch = self.next_batch(0, Some(producer));
            batch.topic = (*topic).into();
            batch.records[0].key = Record::FIRST_COMMITTED;
            batch.transaction = Some(transaction);
            append(self[side].client(), &batch)?;
        }
        Ok((transaction, producer))
    }

    /// Writes records behind an abandoned transaction. They become readable when it times out,
    /// which is during the next command if that waits for a few seconds.
    fn write_held(&mut self, side: Side, topic: &str, records: usize) -> Result {
        self.write_uncommitted(side, &[topic])?;
        let mut held = self.next_batch(0, ACKS_ALL);
        held.topic = topic.into();
        while held.records.len() < records {
            let more = self.next_batch(0, ACKS_ALL);
            held.records.extend(more.records);
        }
        append(self[side].client(), &held).map(drop)
    }

    fn inject_into(&mut self, node: &str, fault: Fault) -> Result {
        self[side(node)].cluster.inject(number(&node[1..])?, fault)
    }

    /// Waits for the diagnosis of a scene, and then for whatever follows from its cause.
    fn settle_in(&self, scene: &str) -> Result {
        let diagnosis = scene.split('-').next().unwrap_or(scene);
        let check = || {
            let status = self.query(&format!("status {MIRROR}"))?;
            let is_reached = status["mirrors"][0]["verdict"]["diagnosis"] == diagnosis;
            is_reached.then_some(()).ok_or(status.to_string())
        };
        self.eventually(Claim::Advice, Side::B, "reach the scene", |_| check())?;
        self.host.sleep(SETTLE_TIME);
        check()
    }

    pub(super) fn run_mirror(&self, command: &str) -> Result<Output> {
        let site = &self[Side::B];
        let command = command
            .replace("$A", &self[Side::A].bootstrap())
            .replace("$B", &site.bootstrap());
        let line = format!("mirror {command} -b {}", site.bootstrap());
        site.cluster.tarn(&Vec::from_iter(line.split(' ')))
    }

    /// Kills the command when it sends the Produce request with this index, to either cluster.
    pub(super) fn kill_at_produce(&self, index: usize, command: &str) -> Result {
        self.kill_at(PRODUCE, index, command)
    }

    fn kill_at(&self, api_key: i16, index: usize, command: &str) -> Result {
        self.host.count_only(api_key);
        self.host.interrupt(Some((Interruption::Kill, index)));
        let outcome = self.expect_code(command, KILLED.into());
        self.host.interrupt(None);
        outcome
    }

    fn expect_fetched(&self, node: &str, [least, most]: [&str; 2]) -> Result {
        let expected = number::<u64>(least)?..=number::<u64>(most)?;
        let bytes = self.host.take_fetched_bytes(node);
        self.note(&format!("{node} has sent {bytes} bytes"));
        Claim::Outcome.require(expected.contains(&bytes), format_args!("{bytes} bytes"))
    }

    fn expect_code(&self, command: &str, code: i32) -> Result {
        let output = self.run_mirror(command)?;
        Claim::Outcome.require(output.code == code, format_args!("{output:?}"))
    }

    fn print(&self, scene: &str, command: &str) -> Result<Printed> {
        let plain = self.run_mirror(command)?;
        let json = self.run_mirror(&format!("{command} --json"))?;
        Printed::of(scene, command, &plain, &json)
    }
}

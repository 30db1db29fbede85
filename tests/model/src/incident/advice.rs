//! Brings a mirror into each state, does what its verdict advises, and judges the records.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use super::claims::Claim;
use super::commands::rows;
use super::plan::{Command, Direction, Nodes, Partial, Story};
use super::records::{ACKS_ALL, append};
use super::script::{BATCH_LIMIT, SETTLE_TIME};
use super::world::{PROBE_TOPIC, Phase, World};
use crate::cluster::text;
use crate::requests::{Admin, MIRROR, Result, TOPIC};
use crate::state::Side::{self, A, B};

const TIMEOUT: &str = "60s";
const TABLE: &str = "table";
/// The check requires a mirror of this topic.
const SCHEMAS: &str = "_schemas";
const ORDERS: &str = "orders";
const DRY_RUN: &str = " --dry-run";
const NOT_READY: i32 = 4;
const WRONG_CREDENTIALS: &str = r#"security.protocol=SASL_PLAINTEXT
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
  username="a" password="b";
"#;

impl World<'_> {
    pub(super) fn follow_advice(&mut self, story: Story) -> Result {
        match story {
            Story::Mistakes => self.mistakes(),
            Story::Unready => self.unready(),
            Story::BrokenStandby => self.broken_standby(),
            Story::HalfDeadSource => self.half_dead_source(),
            Story::DeadSource => self.dead_source(),
            Story::Tables => self.tables(),
            Story::FalseAlarm => self.false_alarm(),
            Story::NewTopics => self.new_topics(),
            Story::TarnSource => self.tarn_source(),
            Story::KilledUndo => self.killed_undo(),
        }
    }

    fn await_verdict(&self, diagnosis: &str) -> Result<Value> {
        self.await_words(diagnosis, "")
    }

    /// Waits for a verdict whose JSON has these words.
    fn await_words(&self, diagnosis: &str, words: &str) -> Result<Value> {
        let goal = format!("be {diagnosis} {words}");
        let verdict = self.eventually(Claim::Advice, B, &goal, |_| {
            let mut status = self.execute(&format!("status {MIRROR}"), TIMEOUT)?.json;
            let verdict = &status["mirrors"][0]["verdict"];
            match verdict["diagnosis"] == diagnosis && verdict.to_string().contains(words) {
                true => Ok(status["mirrors"][0]["verdict"].take()),
                false => Err(status.to_string()),
            }
        })?;
        self.note(&format!("  it is \"{diagnosis}\": {verdict}"));
        Ok(verdict)
    }

    fn await_no_action(&self, diagnosis: &str) -> Result {
        let verdict = self.await_verdict(diagnosis)?;
        Claim::Advice.require(verdict["action"].is_null(), verdict)
    }

    /// The advised command, confirmed and with its placeholder replaced.
    fn advised(&self, diagnosis: &str) -> Result<String> {
        self.advised_with(diagnosis, "")
    }

    fn advised_with(&self, diagnosis: &str, words: &str) -> Result<String> {
        let action = &self.await_words(diagnosis, words)?["action"];
        let command = action["command"].as_str().unwrap_or_default();
        let line = command.strip_prefix("tarn mirror ");
        let line = line.ok_or(Claim::Advice.violated(format!("{diagnosis} has no command")))?;
        let line = line.replace("FILE", &self.dir.join("FILE").display().to_string());
        Ok(match action["kind"].as_str() {
            Some("failover" | "failback" | "undo" | "add") => line + " --yes",
            _ => line,
        })
    }

    pub(super) fn expect_exit(&self, line: &str, code: i32) -> Result<Value> {
        let outcome = self.execute(line, TIMEOUT)?;
        let detail = format_args!("{line} exits with {}: {}", outcome.code, outcome.json);
        Claim::Advice.require(outcome.code == code, detail)?;
        Ok(outcome.json)
    }

    fn follow(&self, diagnosis: &str) -> Result<Value> {
        self.expect_exit(&self.advised(diagnosis)?, 0)
    }

    /// The failback must be rejected with exactly these open choices.
    fn expect_choices(&self, line: &str, kinds: &[&str]) -> Result {
        let report = self.expect_exit(line, 1)?;
        let open = Vec::from_iter(rows(&report["choices"]).iter().map(|it| &it["kind"]));
        Claim::Advice.require(json!(open) == json!(kinds), &report)
    }

    /// Runs the advised preview of a failback, and returns the command that starts the failback.
    fn previewed(&self, diagnosis: &str) -> Result<String> {
        let preview = self.advised_with(diagnosis, DRY_RUN)?;
        self.expect_exit(&preview, 0)?;
        Ok(preview.replace(DRY_RUN, ""))
    }

    /// The advised command must keep the claims of `command`.
    fn follow_as(&mut self, diagnosis: &str, command: Command) -> Result {
        self.run_as(self.advised(diagnosis)?, command)
    }

    fn run_as(&mut self, line: String, command: Command) -> Result {
        self.advised_line = Some(line);
        self.run(command)?;
        self.advised_line = None;
        Ok(())
    }

    fn configure(&self, change: &str) -> Result<Value> {
        self.expect_exit(&format!("config {MIRROR} {change} --yes"), 0)
    }

    fn expect_protected(&mut self) -> Result {
        self.write()?;
        self.catch_up()?;
        self.await_no_action("healthy")
    }

    /// Writes a record that the ledgers do not know.
    pub(super) fn put(&mut self, side: Side, topic: &str, key: u32) -> Result {
        let mut batch = self.next_batch(0, ACKS_ALL);
        batch.topic = topic.into();
        batch.records[0].key = key;
        self.available(side, "accept a write", |cluster| append(cluster, &batch))?;
        Ok(())
    }

    pub(super) fn values(&self, side: Side, topic: &str) -> Result<BTreeMap<u32, u32>> {
        let logs = self.available(side, "serve a table", |cluster| cluster.consume(topic))?;
        let mut values = BTreeMap::new();
        for (_, record) in &logs[0].records {
            match record.tombstone {
                true => values.remove(&record.key),
                false => values.insert(record.key, record.id),
            };
        }
        Ok(values)
    }

    pub(super) fn expect_values(
        &self,
        side: Side,
        topic: &str,
        expected: &BTreeMap<u32, u32>,
    ) -> Result {
        self.eventually(Claim::Advice, side, "have the expected values", |_| {
            let found = self.values(side, topic)?;
            let is_equal = found == *expected;
            is_equal
                .then_some(())
                .ok_or(format!("{found:?}, not {expected:?}"))
        })
    }

    fn expect_mirrored(&mut self, topic: &str) -> Result {
        self.put(A, topic, 0)?;
        self.expect_values(B, topic, &self.values(A, topic)?)?;
        self.await_no_action("healthy")
    }

    fn mistakes(&mut self) -> Result {
        self.run(Command::Pause)?;
        self.follow_as("paused", Command::Resume)?;
        self.expect_protected()?;

        let closed_port = self[B].cluster.standby_address(self[B].affected);
        self.configure(&format!("--set bootstrap.servers={closed_port}"))?;
        self.host.sleep(Duration::from_secs(10));
        self.follow("wrongAddress")?;
        self.expect_protected()?;

        let other_cluster = self[B].bootstrap();
        self.configure(&format!("--set bootstrap.servers={other_cluster}"))?;
        self.follow("wrongAddress")?;
        self.follow("failed")?;
        self.expect_protected()?;

        let file = self.dir.join("FILE");
        fs::write(&file, WRONG_CREDENTIALS).map_err(text)?;
        self.configure(&format!("--config-file {}", file.display()))?;
        fs::write(&file, "security.protocol=PLAINTEXT").map_err(text)?;
        self.follow("badCredentials")?;
        self.expect_protected()?;

        self.configure("--set mirror.throttled.rate=500")?;
        for _ in 0..3 {
            self.fill(50)?;
        }
        self.await_no_action("lagging")?;
        self.expect_protected()
    }

    fn unready(&mut self) -> Result {
        let check = format!("check {MIRROR}");
        self.create_topic(A, SCHEMAS, 1)?;
        self.expect_exit(&check, NOT_READY)?;
        let report = self.expect_exit(&self.advised("notReady")?, NOT_READY)?;
        let verdict = &report["verdict"];
        let promote = format!("promote {MIRROR} --all --dry-run");
        self.expect_exit(&promote, NOT_READY)?;
        let preview = self.expect_exit(&format!("{promote} --force"), 0)?;
        let is_explained = verdict["failingItems"] == json!(["related-topics"])
            && verdict["state"].to_string().contains(SCHEMAS)
            && !verdict.to_string().contains("promote")
            && preview["verdict"] == *verdict;
        Claim::Advice.require(is_explained, format_args!("{verdict} and {preview}"))?;
        let advice = verdict["advice"].as_str().unwrap_or_default();
        self.expect_exit(advice.rsplit("tarn mirror ").next().unwrap_or(advice), 0)?;
        self.await_report(&check, |_| true)?;
        self.expect_mirrored(SCHEMAS)?;

        let before = self.values(A, SCHEMAS)?;
        self.has_truncated = true;
        self[A].cluster.delete_topic(SCHEMAS)?;
        let preview = self.advised("deletion")?;
        Claim::Advice.require(preview.contains(" --dry-run"), &preview)?;
        self.expect_exit(&preview, 0)?;
        self.await_verdict("deletion")?;
        self.expect_exit(&preview.replace(" --dry-run", ""), 0)?;
        self.expect_values(A, SCHEMAS, &before)?;
        self.expect_mirrored(SCHEMAS)?;

        // A local topic is in the way of an included one.
        self.await_writable()?;
        self.create_topic(A, PROBE_TOPIC, 1)?;
        self.configure(&format!("--set mirror.topics.include={PROBE_TOPIC}"))?;
        self.await_no_action("problems")?;
        self[B].cluster.delete_topic(PROBE_TOPIC)?;
        self.expect_mirrored(PROBE_TOPIC)
    }

    fn broken_standby(&mut self) -> Result {
        self.disconnect(Nodes::All, Nodes::Affected, Direction::Both);
        self.await_no_action("partlyUnreachable")?;
        self.repair()?;
        self.expect_protected()?;

        self.enter(B, Partial::NoQuorum)?;
        self.await_no_action("noQuorum")?;
        let preview = self.execute(&self.command_line(Command::PreviewFailover), TIMEOUT)?;
        let diagnosis = &preview.json["verdict"]["diagnosis"];
        Claim::Advice.require(diagnosis == "noQuorum", &preview.json)?;
        self.repair()?;
        self.expect_protected()
    }

    /// Commits transactions of which the mirror gets only some partitions.
    fn tear_transactions(&mut self) -> Result {
        self.commit()?;
        self.expect_protected()?;
        self.disconnect(Nodes::Others, Nodes::All, Direction::Both);
        for _ in 0..3 {
            self.transact();
        }
        self.host.sleep(Duration::from_secs(1));
        Ok(())
    }

    /// The status and the preview have one figure, transactions stay whole, and the rest is saved.
    fn follow_failover(&mut self, diagnosis: &str) -> Result {
        let lost = self.await_verdict(diagnosis)?["lostOffsets"].take();
        let line = self.advised(diagnosis)?.replace("--yes", "--dry-run");
        let preview = self.expect_exit(&line, 0)?;
        let is_one_figure = preview["consistency"]["truncatedOffsets"].as_i64() > Some(0)
            && preview["verdict"]["lostOffsets"] == lost
            && preview["loss"]["lostAtLeast"] == lost;
        Claim::Advice.require(is_one_figure, format_args!("{lost} and {preview}"))?;
        let mut line = self.advised(diagnosis)?;
        if preview["warnings"].to_string().contains("add --fence") {
            line += " --fence";
        }
        self.run_as(line, Command::ConsistentFailover)?;

        let source = self.final_logs(A)?;
        let copy = self.final_logs(B)?;
        let only_at_source = source.iter().zip(&copy).map(|(source, copy)| {
            let records = source.records.iter();
            records
                .filter(|record| !copy.records.contains(record))
                .count()
        });
        self.follow_salvage("unsalvaged", only_at_source.sum())
    }

    fn follow_salvage(&self, diagnosis: &str, records: usize) -> Result {
        let report = self.follow(diagnosis)?;
        Claim::Salvage.require(report["newRecords"] == records, report)
    }

    fn half_dead_source(&mut self) -> Result {
        // Only a topic with an ACL can be fenced.
        let grant = Admin::SetAcl(0, true);
        for side in Side::BOTH {
            self.available(side, "create an ACL", |cluster| cluster.admin(&grant))?;
        }
        self.tear_transactions()?;
        self.enter(A, Partial::NoQuorum)?;
        self.follow_failover("sourceDegraded")?;
        self.follow("fenced")?;
        self.commit()?;
        let line = self.advised("failedOver")?;
        self.expect_choices(&line, &["lostRecords"])?;
        self.run_as(format!("{line} --skip-lost {TOPIC}"), Command::Failback)?;
        self.await_no_action("healthy")
    }

    fn dead_source(&mut self) -> Result {
        self.tear_transactions()?;
        self.disconnect(Nodes::All, Nodes::All, Direction::Both);
        let check = self.execute(&self.advised("stalled")?, TIMEOUT)?.json;
        let source = &check["items"][0];
        Claim::Advice.require(
            source["id"] == "source" && source["status"] == "warn",
            &check,
        )?;
        self.await_verdict("sourceDown")?;

        let began = self.host.now();
        let promote = self[B]
            .cluster
            .mirror(&format!("promote {MIRROR} --all --yes"))?;
        let is_early = promote.code == 2 && self.host.now() - began < Duration::from_secs(60);
        Claim::Advice.require(is_early, format_args!("{promote:?}"))?;

        self.follow_failover("sourceDown")?;
        // The source's first response after the failover is the baseline of a split brain.
        self.await_report(&format!("history {MIRROR} --kind loss"), |history| {
            !rows(&history["events"]).is_empty()
        })?;
        self.put(A, TOPIC, 0)?;
        self.follow_salvage("splitBrain", 1)?;
        self.await_verdict("failedOver")?;

        // After seven days, only a verdict makes the brokers poll an unreachable source.
        self.disconnect(Nodes::All, Nodes::All, Direction::Both);
        self.await_no_action("awaitingSource")?;
        self.host.skip(Duration::from_hours(24 * 8));
        self.host.sleep(Duration::from_secs(30));
        self.repair()?;
        self.await_verdict("failedOver").map(drop)
    }

    fn expect_salvage_hint(&self, is_expected: bool) -> Result {
        let preview = format!("failback {MIRROR} --all --reconcile-tables --dry-run");
        let plan = self[B].cluster.mirror(&preview)?;
        let has_hint = plan.stdout.contains("tarn mirror salvage");
        Claim::Advice.require(
            plan.code == 0 && has_hint == is_expected,
            format_args!("{plan:?}"),
        )
    }

    /// Fails over with a key that only the source has, and returns the application's table.
    fn diverge(&mut self) -> Result<BTreeMap<u32, u32>> {
        self.expect_mirrored(TABLE)?;
        self.expect_exit(&format!("pause {MIRROR} --all"), 0)?;
        self.put(A, TABLE, 0)?;
        self.expect_exit(&format!("failover {MIRROR} --all --yes"), 0)?;
        self.put(B, TABLE, 1)?;
        self.expect_salvage_hint(true)?;
        self.follow_salvage("unsalvaged", 1)?;
        self.expect_salvage_hint(false)?;
        self.values(B, TABLE)
    }

    /// A failback that replaces values is not advised, but the verdict names its command.
    fn continue_by_choice(&self) -> Result {
        let verdict = self.await_words("failingBack", "Keep the applications running")?;
        Claim::Advice.require(verdict["action"].is_null(), &verdict)?;
        let advice = verdict["advice"].as_str().unwrap_or_default();
        let (_, line) = advice.split_once("tarn mirror ").unwrap_or_default();
        self.expect_exit(&format!("{line} --yes"), 0).map(drop)
    }

    /// The advised preview is rejected. Returns the failback that keeps Tarn's values.
    fn choose_tarns_values(&self) -> Result<String> {
        let preview = self.advised_with("failedOver", DRY_RUN)?;
        self.expect_choices(&preview, &["tables"])?;
        Ok(preview.replace("--dry-run", "--reconcile-tables"))
    }

    fn tables(&mut self) -> Result {
        self.has_truncated = true;
        let create = Admin::CreateTopic(TABLE.into(), 1, &[("cleanup.policy", "compact")]);
        self.available(A, "create a topic", |cluster| cluster.admin(&create))?;
        self.follow("empty")?;

        let table = self.diverge()?;
        self.expect_exit(&(self.choose_tarns_values()? + " --deadline 1s"), 2)?;
        let repeated = self.expect_exit(&format!("failover {MIRROR} --all --yes"), 0)?;
        let steps = repeated["nextSteps"].to_string();
        let is_safe = steps.contains("has begun") && !steps.contains("old source");
        Claim::Advice.require(is_safe, steps)?;
        self.continue_by_choice()?;
        self.expect_values(A, TABLE, &table)?;

        let table = self.diverge()?;
        let slow = self.choose_tarns_values()? + " --quiet-period 32s";
        let output = self[B].cluster.mirror(&slow)?;
        let has_progress = output.code == 0 && output.stderr.contains("\nProgress: ");
        Claim::Advice.require(has_progress, format_args!("{output:?}"))?;
        self.expect_values(A, TABLE, &table)?;

        let table = self.diverge()?;
        self[A].cluster.delete_topic(TABLE)?;
        self.await_words("failedOver", "no longer has")?;
        self.expect_exit(&self.previewed("failedOver")?, 0)?;
        self.await_no_action("rebuilt")?;
        self.expect_values(A, TABLE, &table)?;
        self[B].cluster.delete_topic(TABLE)?;
        self.expect_exit(&format!("add {MIRROR} {TABLE}"), 0)?;
        self.phase = Phase::Mirroring;
        self.expect_mirrored(TABLE)
    }

    /// Fails unless the verdict advises waiting for as long as a source needs to be noticed.
    fn expect_waiting(&self) -> Result {
        for _ in 0..4 {
            let verdict = self.query(&format!("status {MIRROR}"))?["mirrors"][0]["verdict"].take();
            let waits = verdict["diagnosis"] == "awaitingSource" && verdict["action"].is_null();
            Claim::Advice.require(waits, verdict)?;
            self.host.sleep(Duration::from_secs(10));
        }
        Ok(())
    }

    fn false_alarm(&mut self) -> Result {
        // The add removes the markers of the failover.
        self.has_truncated = true;
        // A periodic check would fail, because the user of the ACL has no credentials on Tarn.
        self.configure("--set mirror.check.interval.ms=0")?;
        let grant = Admin::SetAcl(0, true);
        for side in Side::BOTH {
            self.available(side, "create an ACL", |cluster| cluster.admin(&grant))?;
        }
        self.expect_protected()?;
        self.disconnect(Nodes::All, Nodes::All, Direction::Both);
        self.await_verdict("sourceDown")?;
        self.expect_exit(&format!("failover {MIRROR} --all --fence --yes"), 0)?;
        // The source's first response will include these records.
        self.write()?;
        self.await_no_action("awaitingSource")?;
        self.expect_waiting()?;
        self.set_distance(Duration::from_secs(10));
        self.expect_waiting()?;

        self.repair()?;
        self.expect_exit(&self.advised_with("mirrorAgain", "mirror unfence")?, 0)?;
        // The producers have been idle since the link came back, so the source has not grown.
        let verdict = self.await_words("mirrorAgain", "mirror add")?;
        Claim::Advice.require(verdict["usage"][0]["side"] == "unknown", verdict)?;
        self.write()?;
        let verdict = self.await_words("mirrorAgain", r#""side":"kafka""#)?;
        Claim::Advice.require(verdict["usage"][0]["writtenOnTarn"] == 0, verdict)?;
        self.expect_exit(&self.advised_with("mirrorAgain", "mirror add")?, 0)?;
        self.expect_protected()
    }

    /// Mirrors a topic that the ledgers do not know.
    fn mirror_orders(&mut self) -> Result {
        self.has_truncated = true;
        self.create_topic(A, ORDERS, 1)?;
        let add = format!("add {MIRROR} {ORDERS}");
        self.await_report(&add, |_| true)?;
        self.expect_mirrored(ORDERS)
    }

    fn killed_undo(&mut self) -> Result {
        self.mirror_orders()?;
        // The undo then needs several Produce requests.
        self.set_config(A, ORDERS, BATCH_LIMIT, "200")?;
        for key in 1..20 {
            self.put(A, ORDERS, key)?;
        }
        let orders = self.values(A, ORDERS)?;
        self.expect_values(B, ORDERS, &orders)?;
        self.host.sleep(SETTLE_TIME);
        self[A].cluster.delete_topic(ORDERS)?;
        self.kill_at_produce(2, &self.previewed("deletion")?)?;
        self.expect_exit(&self.previewed("unfinishedUndo")?, 0)?;
        self.expect_values(A, ORDERS, &orders)?;
        self.expect_mirrored(ORDERS)
    }

    fn create_with_record(&mut self, side: Side, topic: &str) -> Result {
        self.create_topic(side, topic, 1)?;
        self.put(side, topic, 0)
    }

    /// Does what the verdict advises for a topic that a failback has created on the source.
    fn mirror_anew(&mut self, topic: &str) -> Result {
        let add = format!("add {MIRROR} {topic}");
        let steps = format!("tarn topic delete {topic}; tarn mirror {add}");
        self.await_words("rebuilt", &steps)?;
        self.check_read_only(topic)?;
        self.expect_values(A, topic, &self.values(B, topic)?)?;
        self[B].cluster.delete_topic(topic)?;
        self.expect_exit(&add, 0)?;
        self.expect_mirrored(topic)
    }

    /// The topic `probe` was on Tarn before, and has records too.
    fn new_topics(&mut self) -> Result {
        self.mirror_orders()?;
        self.await_writable()?;
        self.expect_exit(&format!("failover {MIRROR} --all --offset-gap 50 --yes"), 0)?;
        self.put(B, ORDERS, 1)?;
        self.create_with_record(B, "dlq")?;
        let line = self.advised("failedOver")?;
        Claim::Advice.require(line == format!("failback {MIRROR} --all --yes"), &line)?;
        self.expect_choices(&line, &["offsets", "newTopics"])?;
        let named = line.replace("--all", &format!("{ORDERS} dlq"));
        self.expect_exit(&format!("{named} --keep-offsets --copy-new-topics"), 0)?;
        self.mirror_anew("dlq")?;

        // The operator names only the mirrored topics, and then gives up one of the new ones.
        self.expect_exit(&format!("failover {MIRROR} --all --yes"), 0)?;
        for topic in ["audit", "unwanted"] {
            self.create_with_record(B, topic)?;
        }
        self.expect_exit(&format!("failback {MIRROR} {ORDERS} dlq --yes"), 0)?;
        self.create_with_record(B, "later")?;
        self.await_words("newTopics", " audit unwanted --copy-new-topics")?;
        self.expect_exit(&format!("failback {MIRROR} unwanted --release --yes"), 0)?;
        let alone = self.advised_with("newTopics", " audit --copy-new-topics")?;
        self.expect_exit(&alone, 0)?;
        self.mirror_anew("audit")?;
        self.expect_mirrored(ORDERS)
    }

    /// The commands in the advice, once it has these words.
    fn commands_in_advice(&self, words: &str) -> Result<Vec<String>> {
        let verdict = self.await_words("reverseMirror", words)?;
        Claim::Advice.require(verdict["action"].is_null(), &verdict)?;
        let advice = verdict["advice"].as_str().unwrap_or_default();
        let lines = advice.split("tarn mirror ").skip(1);
        let lines = lines.map(|line| line.trim_end_matches("; ").to_owned());
        Ok(lines.collect())
    }

    fn run_on_source(&self, line: &str) -> Result {
        let output = self[A].cluster.mirror(line)?;
        Claim::Advice.require(output.code == 0, format_args!("{line}: {output:?}"))
    }

    fn tarn_source(&mut self) -> Result {
        self.mirror_orders()?;
        self.expect_exit(&format!("failover {MIRROR} --all --yes"), 0)?;
        self.put(B, ORDERS, 1)?;
        let orders = self.values(B, ORDERS)?;
        let commands = self.commands_in_advice("create back")?;
        self.run_on_source(&commands[0])?;
        self.run_on_source(&format!("{} --yes", commands[1]))?;
        self.expect_values(A, ORDERS, &orders)?;

        self.commands_in_advice("promote")?;
        self.run_on_source(&format!("promote back {ORDERS} --quiet-period 1s --yes"))?;
        self.expect_exit(&self.advised_with("reverseMirror", "their standby")?, 0)?;
        self.expect_mirrored(ORDERS)
    }
}

//! Runs `tarn mirror`, and checks the commands that leave the applications where they are.

use std::time::Duration;

use serde_json::Value;

use super::claims::Claim;
use super::faults::{Interruption, KILLED};
use super::plan::Command;
use super::records::check_contains;
use super::world::{MIRROR_CONFIG, MIRROR_YAML, Phase, World, request_timeout};
use crate::ledger::Ledger;
use crate::operator::Milestone;
use crate::requests::{MIRROR, Result, TOPIC};
use crate::state::Side;

/// The `--timeout` of a run that may fail, and of one that must succeed.
const SHORT: &str = "8s";
const LONG: &str = "60s";
/// A leader change that an earlier fault caused may still fail one run.
const REQUIRED_RUNS: usize = 2;
/// The exit code for logs that differ.
const DIFFERENT: i32 = 3;
/// The lag that the status accepts, and the `--max-rpo` of the check.
const MAX_LAG: Duration = Duration::from_secs(5);
const CONFIG: &str = "mirror.throttled.rate";
/// A failback needs two requests to fill it.
const OFFSET_GAP: &str = "mirror.failover.offset.gap=2100";

/// The exit code and the JSON of a command.
pub(super) struct Outcome {
    pub(super) code: i32,
    pub(super) json: Value,
}

pub(super) fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

impl World<'_> {
    /// The option of a failover, unless the default must give the same result. By default, a
    /// failover keeps transactions whole, and keeps all records if there are no transactions.
    fn choice_of(&self, failover: Command) -> &'static str {
        let has_transactions = !self.transactions.is_empty();
        match failover {
            Command::Failover if has_transactions => "--consistent=false ",
            Command::ConsistentFailover if !has_transactions => "--consistent ",
            _ => "",
        }
    }

    pub(super) fn command_line(&self, command: Command) -> String {
        let dir = self.dir.display();
        let target = format!("{MIRROR} {TOPIC}");
        let quiet = "--quiet-period 500ms --yes";
        match command {
            Command::Create => format!("create {MIRROR} --config-file {dir}/{MIRROR_CONFIG}"),
            Command::Add => format!("add {target}"),
            Command::Apply => format!("apply {dir}/{MIRROR_YAML}"),
            Command::Config => format!("config {MIRROR} --set {CONFIG}=50000000"),
            Command::SetOffsetGap => format!("config {MIRROR} --set {OFFSET_GAP}"),
            Command::List => "list".into(),
            Command::Status => format!("status {MIRROR}"),
            Command::Groups => format!("status {MIRROR} --groups"),
            Command::Check => format!("check {MIRROR} --max-rpo {MAX_LAG:?}"),
            Command::Verify => format!("verify {MIRROR}"),
            Command::History => format!("history {MIRROR}"),
            Command::Truncated => format!("truncated list {MIRROR}"),
            Command::Drill => format!("drill create {target}"),
            Command::Restore => format!("restore {target} --to 1ms"),
            Command::Purge => format!("purge {target} --yes"),
            Command::Pause => format!("pause {target}"),
            Command::Resume => format!("resume {target}"),
            Command::PreviewFailover => format!("failover {target} --dry-run"),
            Command::Failover | Command::ConsistentFailover => {
                format!("failover {target} {}--yes", self.choice_of(command))
            }
            Command::Promote => format!("promote {target} {quiet} --lease 5s"),
            Command::Unfence => format!("unfence {MIRROR} --all"),
            Command::Failback => {
                format!("failback {target} {quiet} --deadline 20s --skip-lost {TOPIC}")
            }
            Command::FailbackKeepingOffsets => {
                self.command_line(Command::Failback) + " --keep-offsets"
            }
            Command::Delete => format!("delete {MIRROR} --yes"),
        }
    }

    pub(super) fn execute(&self, line: &str, timeout: &str) -> Result<Outcome> {
        let site = &self[Side::B];
        let line = format!(
            "mirror {line} --json --timeout {timeout} -b {}",
            site.bootstrap()
        );
        let output = site.cluster.tarn(&Vec::from_iter(line.split(' ')))?;
        let code = output.code;
        let json: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let error = &json["error"];
        let is_valid =
            json.is_object() && error.is_null() == (code == 0) && error["kind"] != "usage";
        let is_killed = code == i32::from(KILLED);
        Claim::Outcome.require(is_valid || is_killed, format_args!("{line}: {output:?}"))?;
        Ok(Outcome { code, json })
    }

    /// Kills a failback when it has sent the request of the milestone, and lets that one arrive.
    pub(super) fn kill_failback(&self, milestone: Milestone, line: &str) -> Result {
        self.host.count_from(Some(milestone));
        self.host.interrupt(Some((Interruption::Kill, 0)));
        self.expect_exit(line, KILLED.into())?;
        self.host.interrupt(None);
        self.host.sleep(Duration::from_secs(2));
        Ok(())
    }

    /// The JSON of a command that the model runs for its own checks.
    pub(super) fn query(&self, line: &str) -> Result<Value> {
        let outcome = self.execute(line, SHORT)?;
        match outcome.code {
            0 => Ok(outcome.json),
            _ => Err(outcome.json["error"].to_string()),
        }
    }

    fn attempt(&mut self, command: Command, timeout: &str) -> Result<Outcome> {
        self.host.interrupt(self.interruption.take());
        let line = self.advised_line.clone();
        let line = line.unwrap_or_else(|| self.command_line(command));
        let outcome = self.execute(&line, timeout)?;
        let requests = self.host.interrupt(None);
        let code = outcome.code;
        self.note(&format!(
            "  {command:?} exits with {code} after {requests} requests"
        ));
        if let Some(lost @ 1..) = outcome.json["loss"]["lostAtLeast"].as_i64() {
            self.note(&format!("  it reports a loss of {lost}"));
        }
        if let Some(situation) = outcome.json["verdict"]["situation"].as_str() {
            self.note(&format!("  its verdict is {situation}"));
        }
        let error = &outcome.json["error"]["message"];
        if !error.is_null() {
            self.note(&format!("  {error}"));
        }
        Claim::Difference.require(code != DIFFERENT, format_args!("{command:?}: {error}"))?;
        Ok(outcome)
    }

    /// Runs a change until it succeeds, and returns its JSON. Only a failover must do so before
    /// the clusters are repaired.
    pub(super) fn complete(&mut self, command: Command) -> Result<Value> {
        let mut outcome = self.attempt(command, SHORT)?;
        let is_failover = matches!(command, Command::Failover | Command::ConsistentFailover);
        for _ in 0..REQUIRED_RUNS {
            if outcome.code == 0 {
                break;
            }
            if is_failover && self[Side::B].is_available() {
                self.await_writable()?;
            } else {
                self.repair()?;
            }
            // These two are rejected if the failed run took effect.
            if matches!(command, Command::Create | Command::Delete) {
                let list = self.available(Side::B, "list mirrors", |_| self.query("list"))?;
                if rows(&list["mirrors"]).is_empty() == (command == Command::Delete) {
                    return Ok(outcome.json);
                }
            }
            if outcome.code != i32::from(KILLED) || command == Command::Promote {
                // Backoffs end, and so does the lease of a killed switchover.
                self.host.sleep(Duration::from_secs(5));
            }
            outcome = self.attempt(command, LONG)?;
        }
        let error = &outcome.json["error"]["message"];
        Claim::Completion.require(outcome.code == 0, format_args!("{command:?}: {error}"))?;
        Ok(outcome.json)
    }

    pub(super) fn expect_unreplicated_tail(&mut self) -> Result {
        let reason = "only its leader has its last records";
        self.query(&format!(
            "config {MIRROR} --set mirror.allow.full.truncation=true"
        ))?;
        let outcome = self.execute(&format!("add {MIRROR} {TOPIC} --yes"), LONG)?;
        let is_rejected = outcome.code != 0 && outcome.json.to_string().contains(reason);
        Claim::Outcome.require(is_rejected, format_args!("{}", outcome.json))
    }

    pub(super) fn run(&mut self, command: Command) -> Result {
        match command {
            Command::Failover | Command::ConsistentFailover => self.fail_over(command),
            Command::Promote => self.promote(),
            Command::Failback | Command::FailbackKeepingOffsets => self.fail_back(command),
            Command::Create | Command::Unfence => self.complete(command).map(drop),
            Command::Add => self.add(),
            Command::Pause => self.complete(command).map(|_| self.phase = Phase::Paused),
            Command::Resume => self
                .complete(command)
                .map(|_| self.phase = Phase::Mirroring),
            Command::Delete => {
                self.complete(command)?;
                self.repair()?;
                self.await_report("list", |list| rows(&list["mirrors"]).is_empty())?;
                self.write()
            }
            _ => {
                let began = self.host.now();
                let outcome = self.attempt(command, SHORT)?;
                match outcome.code {
                    0 => self.check_report(command, &outcome.json, began),
                    _ => Ok(()),
                }
            }
        }
    }

    pub(super) fn await_report(&self, line: &str, is_expected: impl Fn(&Value) -> bool) -> Result {
        self.eventually(Claim::Outcome, Side::B, line, |_| {
            let json = self.query(line)?;
            is_expected(&json).then_some(()).ok_or(json.to_string())
        })
    }

    /// Once there is a consistent point, a later consistent failover must succeed.
    fn add(&mut self) -> Result {
        self.complete(Command::Add)?;
        self.phase = Phase::Mirroring;
        self.heal()?;
        let preview = format!("failover {MIRROR} {TOPIC} --consistent --dry-run");
        self.await_report(&preview, |json| json["consistency"]["available"] == true)
    }

    /// Checks a command that may fail in a partial state, but has succeeded.
    fn check_report(&mut self, command: Command, json: &Value, began: Duration) -> Result {
        let mirror = &json["mirrors"][0];
        let is_plausible = match command {
            Command::Status if mirror["healthy"] == true && mirror["lagRecords"] == 0 => {
                return self.check_fresh(command, began);
            }
            Command::Check => return self.check_fresh(command, began),
            Command::Drill | Command::Restore => return self.check_snapshot(command),
            Command::Status | Command::Groups | Command::List => mirror["mirror"] == MIRROR,
            Command::Apply => mirror["create"] != true && rows(&mirror["topics"]).is_empty(),
            Command::Config => json["set"][0] == CONFIG,
            Command::Verify => json["result"] == "NO_DIFFERENCE",
            Command::History => rows(&json["events"])
                .iter()
                .all(|event| event["kind"] != "failover"),
            Command::Truncated => self.has_truncated || rows(&json["truncations"]).is_empty(),
            Command::PreviewFailover => {
                rows(&json["loss"]["partitions"]).len() == self.plan.partitions
            }
            // Later steps find any record that a purge has removed from the topic.
            _ => true,
        };
        Claim::Outcome.require(is_plausible, format_args!("{command:?}: {json}"))
    }

    /// A broker needs a request timeout to notice that the source is silent.
    fn check_fresh(&self, command: Command, began: Duration) -> Result {
        let tolerance = 2 * MAX_LAG + request_timeout(self.plan);
        for write in &self.acknowledged {
            let age = began - write.time;
            let end = self[Side::B].cluster.longest_replica(write.partition);
            let detail = format_args!(
                "{command:?} passes, but offset {} of partition {} is not copied after {age:?}",
                write.offset, write.partition
            );
            Claim::Freshness.require(write.offset < end || age < tolerance, detail)?;
        }
        Ok(())
    }

    /// A drill has everything that the mirror served before. A restore has a prefix of the log.
    fn check_snapshot(&mut self, command: Command) -> Result {
        if !self[Side::B].is_available() {
            self.repair()?;
        }
        let prefix = if command == Command::Drill {
            "drill"
        } else {
            "restore"
        };
        let topic = format!("{prefix}.{TOPIC}");
        self.eventually(
            Claim::Outcome,
            Side::B,
            &format!("serve {topic}"),
            |cluster| {
                let logs = cluster.consume(&topic)?;
                if command == Command::Drill {
                    check_contains(&logs, &self[Side::B].known)?;
                }
                let pairs = self[Side::A].known.iter().zip(&logs);
                let prefixes = pairs.map(|(known, log)| known.below(Ledger::of(log).end()));
                check_contains(&logs, &Vec::from_iter(prefixes))
            },
        )?;
        if command == Command::Drill {
            self.execute(&format!("drill delete {MIRROR} --yes"), SHORT)?;
        }
        Ok(())
    }
}

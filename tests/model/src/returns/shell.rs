//! Runs an operator's commands, and writes them and each new status to the step log.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::applications::{Applications, TENANT_TOPIC};
use super::world::{KAFKA, TARN, World};
use crate::cluster::text;
use crate::host::Output;
use crate::in_use::Topic;
use crate::requests::{MIRROR, Result};

pub(super) const DRY_RUN: &str = "--dry-run";
pub(super) const REJECTED: i32 = 1;
const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// The timeouts of an incident, which keep the simulated outages short. `setup` chooses the rest.
/// The user in Kafka's ACL never connects.
const MIRROR_CONFIGS: &str = "\
request.timeout.ms=4000
mirror.socket.timeout.ms=4000
socket.connection.setup.timeout.ms=4000
mirror.check.ignore.names=User:reader-0
";

pub(super) struct Outcome {
    pub(super) code: i32,
    /// It is null if the command was killed.
    pub(super) json: Value,
    stderr: String,
}

impl From<Output> for Outcome {
    fn from(output: Output) -> Self {
        Self {
            code: output.code,
            json: serde_json::from_str(&output.stdout).unwrap_or_default(),
            stderr: output.stderr,
        }
    }
}

pub(super) fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn with_option(line: &str, option: &str) -> String {
    match line.split(' ').any(|word| word == option) {
        true => line.to_owned(),
        false => format!("{line} {option}"),
    }
}

pub(super) struct Shell<'a> {
    world: &'a World<'a>,
    /// The last status in the step log.
    pub(super) shown: String,
}

impl<'a> Shell<'a> {
    pub(super) fn new(world: &'a World<'a>) -> Self {
        Self {
            world,
            shown: String::new(),
        }
    }

    /// The line with the options that every command gets.
    fn complete(&self, line: &str) -> String {
        let line = with_option(line, "--json");
        let is_address = |word| matches!(word, "-b" | "--bootstrap-server");
        match line.split(' ').any(is_address) {
            true => line,
            false => format!("{line} -b {}", self.world.bootstrap(TARN)),
        }
    }

    /// Runs a line that begins with `tarn`, without showing it in the step log.
    fn query(&self, line: &str) -> Result<Outcome> {
        let line = self.complete(line);
        let words = Vec::from_iter(line.split(' ').skip(1));
        self.world.tarn(&words).map(Outcome::from)
    }

    fn show(&self, outcome: Outcome) -> Outcome {
        let Outcome { code, json, stderr } = &outcome;
        self.world
            .note(format!("  exit code {code}: {json}\n{stderr}").trim_end());
        outcome
    }

    pub(super) fn run(&self, line: &str) -> Result<Outcome> {
        self.world.note(&format!("$ {line}"));
        Ok(self.show(self.query(line)?))
    }

    /// Runs a line that begins with `tarn mirror` while the applications work.
    pub(super) fn run_beside(
        &mut self,
        line: &str,
        applications: &mut Applications<'_>,
    ) -> Result<Outcome> {
        self.run_watched(line, applications, |_, _| Ok(()))
    }

    /// The same, and `watch` follows each of their rounds.
    pub(super) fn run_watched(
        &mut self,
        line: &str,
        applications: &mut Applications<'_>,
        watch: impl Fn(&mut Self, &mut Applications<'_>) -> Result,
    ) -> Result<Outcome> {
        let host = self.world.host;
        self.world.note(&format!("$ {line}"));
        let completed = self.complete(line);
        let words = Vec::from_iter(completed.split(' ').skip(2));
        let deadline = host.now() + COMMAND_LIMIT;
        let mut command = host.start_mirror_command(&words);
        while host.now() < deadline {
            if let Some(output) = command.wait(applications.time_to_next_round()) {
                return Ok(self.show(output.into()));
            }
            applications.run_round_now()?;
            watch(self, applications)?;
        }
        Err(format!("`{line}` does not end. {}", self.shown))
    }

    /// The status of the mirror. It is null if the command has failed.
    pub(super) fn read_status(&mut self) -> Result<Value> {
        let outcome = self.query(&format!("tarn mirror status {MIRROR}"))?;
        let status = outcome.json["mirrors"][0].clone();
        let verdict = &status["verdict"];
        let summary = format!(
            "The status is {}: {} {} {} Problems: {}. Error: {}",
            verdict["diagnosis"],
            text_of(&verdict["state"]),
            text_of(&verdict["advice"]),
            text_of(&verdict["action"]["command"]),
            status["problemDetails"],
            outcome.json["error"]["message"],
        );
        if summary != self.shown {
            self.world.note(&summary);
            self.shown = summary;
        }
        Ok(status)
    }

    /// Applies the file of `setup`, and waits until the mirror has a consistent point. `setup` also
    /// gets the lines of `properties`.
    pub(super) fn set_up_mirror(&mut self, properties: &str) -> Result {
        let world = self.world;
        let configs = world.dir.join("mirror.properties");
        let file = world.dir.join("mirror.yaml");
        let logs = Topic::Logs.name();
        let exclusion = format!("mirror.topics.exclude=__.*,{TENANT_TOPIC},{logs}\n");
        fs::write(&configs, exclusion + MIRROR_CONFIGS + properties).map_err(text)?;
        self.run(&format!(
            "tarn mirror setup {MIRROR} --source {} --config-file {} --output {}",
            world.bootstrap(KAFKA),
            configs.display(),
            file.display()
        ))?;
        let yaml = fs::read_to_string(&file).map_err(|error| format!("setup failed: {error}"))?;
        let sets = |entry: &str| yaml.lines().any(|line| line.trim() == entry);
        let fences = sets("mirror.failover.fence: true");
        if !sets("mirror.failover.consistent: true") || fences != world.site.has_acls {
            return Err(format!("setup has chosen other configs:\n{yaml}"));
        }
        let applied = self.run(&format!("tarn mirror apply {}", file.display()))?;
        if applied.code != 0 {
            return Err(format!("apply failed: {}", applied.json["error"]));
        }
        let preview = format!("tarn mirror failover {MIRROR} --all {DRY_RUN}");
        world.retry(TARN, "protect Kafka", |_| {
            let status = self.read_status()?;
            let is_protected = status["verdict"]["diagnosis"] == "healthy"
                && self.query(&preview)?.json["consistency"]["available"] == true;
            is_protected.then_some(()).ok_or(self.shown.clone())
        })
    }
}

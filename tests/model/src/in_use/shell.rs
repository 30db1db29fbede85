//! What both operators need from either side, and how they read the status.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ledger::{Definition, Message};
use super::topics::Topic;
use crate::operator::CtrlC;
use crate::requests::Result;

/// The option of a preview.
pub const DRY_RUN: &str = "--dry-run";
/// The exit code of a command whose precondition does not hold.
pub(super) const REJECTED: i32 = 1;
/// The exit code of a command that has stopped before its goal.
pub(super) const NOT_REACHED: i32 = 2;

/// The config of a size limit.
pub const SIZE_LIMIT: &str = "retention.bytes";

/// Kafka and Tarn, as their administrator reaches them.
pub trait Clusters {
    /// The name of the mirror.
    fn mirror(&self) -> &'static str;
    /// Adds a line to the transcript.
    fn note(&self, text: &str);
    /// Runs a line that begins with `tarn`, with `--json` and outside the transcript.
    fn query(&self, line: &str) -> Result<Outcome>;
    /// Sets a config of a topic on Kafka, and waits until every broker has it.
    fn configure(&self, topic: &str, config: &str, value: &str) -> Result;
    /// The same with a printed `tarn topic config`, which gives the topic this size limit.
    fn raise_limit(&self, command: &str, topic: &str, bytes: &str) -> Result;
    /// It is `None` if Kafka has no such topic.
    fn definition(&self, topic: Topic) -> Result<Option<Definition>>;
    /// The committed records on Kafka. A topic that does not exist has none.
    fn messages(&self, topic: Topic) -> Result<Vec<Message>>;
}

/// The applications on those clusters.
pub trait Work {
    /// How often an operator reads the status in vain before the incident fails.
    const LOOKS_MAX: usize;
    /// Where they run.
    fn clusters(&self) -> &dyn Clusters;
    /// Lets the time between two looks at the status pass.
    fn pause(&mut self) -> Result;
}

/// How a command is interrupted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Stop {
    /// It is killed at the request with this index. Only the simulator can do that.
    Kill(usize),
    /// It gets SIGINT.
    CtrlC(CtrlC),
}

impl Stop {
    /// The same moment in a command that first sends these requests for its plan.
    pub(super) fn after(self, planning: usize) -> Self {
        match self {
            Self::Kill(request) => Self::Kill(planning + request),
            Self::CtrlC(ctrl_c) => Self::CtrlC(ctrl_c.after(planning)),
        }
    }
}

/// How a command has ended.
#[derive(Debug)]
pub struct Outcome {
    /// Its exit code.
    pub code: i32,
    /// It is null if the command has printed no JSON.
    pub report: Value,
    /// Its standard error.
    pub stderr: String,
    /// The number of its requests, unless it was only queried.
    pub requests: usize,
    /// It has not succeeded, because it was interrupted.
    pub is_interrupted: bool,
}

impl Outcome {
    /// Of a command whose requests nobody has counted.
    pub fn new(code: i32, stdout: &str, stderr: String) -> Self {
        Self {
            code,
            report: serde_json::from_str(stdout).unwrap_or_default(),
            stderr,
            requests: 0,
            is_interrupted: false,
        }
    }

    /// Why it has failed.
    pub fn error(&self) -> &str {
        let message = self.report["error"]["message"].as_str();
        message.unwrap_or(&self.stderr)
    }
}

pub(super) fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn rows_of(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn has_word(line: &str, wanted: &str) -> bool {
    line.split(' ').any(|word| word == wanted)
}

/// Adds an option to a command line that lacks it.
pub fn with_option(line: &str, option: &str) -> String {
    match has_word(line, option) {
        true => line.to_owned(),
        false => format!("{line} {option}"),
    }
}

/// The command of a verdict's action, with its topics. It is empty if there is no action.
pub(super) fn advised_line(verdict: &Value) -> String {
    let action = &verdict["action"];
    let topics = Vec::from_iter(rows_of(&action["topics"]).map(text_of));
    text_of(&action["command"]).replace("TOPIC...", &topics.join(" "))
}

/// Runs the command with which an error raises the size limit of a topic, and returns the new
/// limit. The error must also have the command that sets the limit back.
pub(super) fn raise_as_printed<'a>(
    clusters: &dyn Clusters,
    topic: Topic,
    error: &'a str,
) -> Result<&'a str> {
    let printed = |purpose: &str| {
        let mut lines = error.lines().filter(|line| has_word(line, topic.name()));
        let (_, command) = lines.find(|it| it.contains(purpose))?.split_once("run: ")?;
        let (_, rest) = command.split_once("--set retention.bytes=")?;
        Some((command, rest.split(' ').next()?))
    };
    let commands = printed("To raise the limit").zip(printed("To set it back"));
    let ((raise, raised), (_, former)) = commands.ok_or(format!("no commands in: {error}"))?;
    let definition = clusters.definition(topic)?.unwrap_or_default();
    if definition
        .get(SIZE_LIMIT)
        .is_none_or(|limit| limit != former)
    {
        return Err(format!("the topic has another limit than in: {error}"));
    }
    clusters.raise_limit(raise, topic.name(), raised)?;
    Ok(raised)
}

/// Reads `tarn mirror status`, and writes each new status to the transcript.
#[derive(Default)]
pub struct Status {
    /// The summary of the last status.
    pub(crate) shown: String,
}

impl Status {
    /// The verdict of the mirror. It is null if the command has failed.
    pub(crate) fn read(&mut self, clusters: &dyn Clusters) -> Result<Value> {
        let outcome = clusters.query(&format!("tarn mirror status {}", clusters.mirror()))?;
        let status = &outcome.report["mirrors"][0];
        let verdict = &status["verdict"];
        let summary = format!(
            "The status is {}: {} {} {} Problems: {}. Error: {}",
            verdict["diagnosis"],
            text_of(&verdict["state"]),
            text_of(&verdict["advice"]),
            text_of(&verdict["action"]["command"]),
            status["problemDetails"],
            outcome.error(),
        );
        if summary != self.shown {
            clusters.note(&summary);
            self.shown = summary;
        }
        Ok(verdict.clone())
    }

    /// Waits for a verdict in which `find` finds the `goal`.
    pub(super) fn until<W: Work, T>(
        &mut self,
        work: &mut W,
        goal: &str,
        find: impl Fn(&Value) -> Option<T>,
    ) -> Result<T> {
        for _ in 0..W::LOOKS_MAX {
            if let Some(found) = find(&self.read(work.clusters())?) {
                return Ok(found);
            }
            work.pause()?;
        }
        Err(format!("the status does not show {goal}. {}", self.shown))
    }
}

//! `--drill`: a failover test on snapshots, while mirroring goes on (docs/recovery.md §7). Creates,
//! lists and deletes drills, and runs a command in between.
//!
//! Not here: how the topics are made (`drill/snapshots.rs`), and their groups (`drill/groups.rs`).

mod groups;
mod snapshots;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tarn_mirror::drill::{DELETE, DISCARD, INSPECT, LIST};
use tarn_wire::messages::DrillMirrorTopicsRequest;
use tarn_wire::messages::drill_mirror_topics_request::DrillPartition;
use tarn_wire::messages::drill_mirror_topics_response::{DrillGroup, DrillTopic};
use tarn_wire::{Str, Uuid};

use super::destination::Destination;
use super::options::Options;
use super::phases::{Interrupts, Phases, chosen, is_removed, patiently};
use super::progress::Progress;
use super::promote::{Setback, call};
use super::{failure, report, table};
use crate::CliError;

const PREFIX_DEFAULT: &str = "drill.";
/// How long a step is tried that may meet a new leader or a coordinator that loads.
const STEP_LIMIT: Duration = Duration::from_secs(60);

/// One run of the command.
struct Drill<'a> {
    destination: &'a Destination,
    mirror: &'a str,
    prefix: &'a str,
    /// Zero: whichever drill has the prefix.
    id: Uuid,
    time_ms: i64,
    phases: Phases,
}

pub(super) async fn run(
    options: &Options,
    destination: &Destination,
    mirror: &str,
) -> Result<(), CliError> {
    let (word, prefix) = (options.own.value("drill"), options.own.value("prefix"));
    if word != Some("create") && (options.own.has("run") || !options.topics.is_empty()) {
        return Err(CliError::failed(
            "--run and --topic are only valid with --drill create",
        ));
    }
    if word != Some("create") && options.own.has("force") {
        return Err(CliError::failed(
            "--force is only valid with --drill create",
        ));
    }
    if prefix == Some("") {
        return Err(CliError::failed("--prefix must not be empty"));
    }
    let mut drill = Drill {
        destination,
        mirror,
        prefix: prefix.unwrap_or(if word == Some("list") {
            ""
        } else {
            PREFIX_DEFAULT
        }),
        id: Uuid::ZERO,
        time_ms: tarn_types::now_ms(),
        phases: Phases::new(options),
    };
    match word {
        Some("list") => print!("{}", listing(&drill.topics(LIST).await?, options.json)),
        Some("delete") => drill.delete().await?,
        _ if !drill.topics(LIST).await?.is_empty() => {
            return Err(CliError::Failed(format!(
                "A drill with the prefix {} exists: end it with --drill delete, or choose another \
                 --prefix",
                drill.prefix
            )));
        }
        _ => {
            drill.id = Uuid::random();
            drill.create_and_run(options).await?;
        }
    }
    Ok(())
}

fn by_name(topics: &BTreeSet<Str>) -> Vec<DrillPartition> {
    let named = topics.iter().map(|topic| DrillPartition {
        topic_name: topic.clone(),
        ..Default::default()
    });
    named.collect()
}

fn listing(topics: &[DrillTopic], as_json: bool) -> String {
    if as_json {
        let rows = topics.iter().map(|it| {
            json!({"prefix": it.prefix.as_str(), "topic": it.topic_name.as_str(),
                "partitions": it.partitions, "createdMs": it.time_ms})
        });
        return format!("{:#}\n", rows.collect::<Value>());
    }
    let rows = topics.iter().map(|it| {
        [
            it.prefix.to_string(),
            it.topic_name.to_string(),
            it.partitions.to_string(),
            report::utc(it.time_ms),
        ]
    });
    table::table(["PREFIX", "TOPIC", "PARTITIONS", "CREATED"], rows)
}

impl Drill<'_> {
    fn request(&self, action: i8, partitions: Vec<DrillPartition>) -> DrillMirrorTopicsRequest {
        DrillMirrorTopicsRequest {
            mirror_name: self.mirror.into(),
            action,
            drill_id: self.id,
            prefix: self.prefix.into(),
            time_ms: self.time_ms,
            partitions,
            ..Default::default()
        }
    }

    async fn topics(&self, action: i8) -> Result<Vec<DrillTopic>, CliError> {
        let request = self.request(action, Vec::new());
        Ok(self.destination.call_own(&request).await?.topics)
    }

    async fn create_and_run(&self, options: &Options) -> Result<(), CliError> {
        let rows = chosen(options, self.destination, self.mirror).await?;
        let mirrored = rows.iter().filter(|row| !is_removed(row));
        let topics: BTreeSet<Str> = mirrored.map(|row| Str::from(&row.topic)).collect();
        if topics.is_empty() {
            return Err(CliError::failed("These topics have failed over already"));
        }
        let is_named = |topic: &&String| {
            rows.iter()
                .any(|row| row.topic == **topic && is_removed(row))
        };
        if let Some(topic) = options.topics.iter().find(is_named) {
            return Err(CliError::Failed(format!(
                "Topic {topic} has failed over already"
            )));
        }
        let mut interrupts = Interrupts::new()?;
        if let Err(error) = interrupts
            .or(self.create(&topics, options.own.has("force")))
            .await
        {
            if let Err(why) = interrupts.or(self.undo(&topics)).await {
                eprintln!("A part of the drill may be left, see --drill list: {why}");
            }
            return Err(error);
        }
        let Some(command) = options.own.value("run") else {
            return Ok(());
        };
        let ran = interrupts.or(self.run_command(options, command)).await;
        interrupts.or(self.delete()).await.and(ran)
    }

    /// The groups to copy, and warnings.
    async fn inspect(
        &self,
        topics: &BTreeSet<Str>,
    ) -> Result<(Vec<DrillGroup>, Vec<Str>), CliError> {
        let request = self.request(INSPECT, by_name(topics));
        let ask = async || match call(&self.destination.cluster, &request).await {
            Err(Setback::Passing(reason)) => Err(CliError::Failed(reason)),
            result => Ok(result),
        };
        match patiently(STEP_LIMIT, ask).await? {
            Ok(response) => Ok((response.groups, response.warnings)),
            Err(Setback::Final(text)) if failure::is_unknown_action(&text) => {
                let read = async || groups::visible(self.destination, topics).await;
                let warning = "A broker runs an earlier release: drill topics get no ACLs, and \
                               only groups that you may describe are copied";
                Ok((patiently(STEP_LIMIT, read).await?, vec![warning.into()]))
            }
            Err(error) => Err(CliError::failed(error)),
        }
    }

    async fn create(&self, topics: &BTreeSet<Str>, force: bool) -> Result<(), CliError> {
        let (destination, prefix) = (self.destination, self.prefix);
        // Before the snapshots, so that no offset lies behind their ends.
        let (found, warnings) = self.inspect(topics).await?;
        warnings.iter().for_each(|it| eprintln!("Warning: {it}"));
        self.make_topics(topics).await?;
        let names: Vec<String> = topics.iter().map(|it| format!("{prefix}{it}")).collect();
        let text = format!("{} topic(s) take writes as {prefix}TOPIC", names.len());
        self.phases.done("topics", &text, json!({"topics": names}));
        let (progress, mut copied) = (Progress::new("groups"), 0);
        for (done, group) in (0..).zip(&found) {
            progress.of(found.len() as u64).set(done);
            let copy = async || groups::copy(destination, prefix, group).await;
            match patiently(STEP_LIMIT, copy).await? {
                None => copied += 1,
                Some(rejected) if force => eprintln!("Warning: {rejected}"),
                Some(rejected) => {
                    let text =
                        format!("No drill was created. {rejected}. --force leaves the group out");
                    return Err(CliError::Failed(text));
                }
            }
        }
        drop(progress);
        let text = format!("{copied} group(s) have their offsets as {prefix}GROUP");
        self.phases.done(
            "groups",
            &text,
            json!({"groups": copied, "refused": found.len() - copied}),
        );
        Ok(())
    }

    async fn run_command(&self, options: &Options, command: &str) -> Result<(), CliError> {
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", command]).kill_on_drop(true);
        shell.env("TARN_DRILL_PREFIX", self.prefix);
        shell.env("TARN_DRILL_BOOTSTRAP_SERVER", &options.bootstrap);
        if options.json {
            shell.stdout(std::io::stderr());
        }
        let status = shell.status().await.map_err(CliError::failed)?;
        self.phases.done(
            "run",
            &status.to_string(),
            json!({"exitCode": status.code()}),
        );
        match status.success() {
            true => Ok(()),
            false => Err(CliError::Failed(format!(
                "The command of the drill failed, {status}"
            ))),
        }
    }

    async fn delete(&self) -> Result<(), CliError> {
        let listed = self.topics(LIST).await?.into_iter();
        let topics = listed.map(|it| it.topic_name).collect();
        // Before the topics: their offsets tell which groups are the drill's.
        let groups = groups::delete(self.destination, self.prefix, &topics).await;
        let groups = groups.unwrap_or_else(|why| {
            eprintln!("The groups of the drill stay, without offsets, until they expire: {why}");
            0
        });
        let topics = self.delete_topics(topics.len()).await?;
        let text = format!(
            "{topics} topic(s) and {groups} group(s) under {}",
            self.prefix
        );
        self.phases
            .done("delete", &text, json!({"topics": topics, "groups": groups}));
        Ok(())
    }

    /// Deletes the topics in portions, `count` at most; gives how many.
    async fn delete_topics(&self, count: usize) -> Result<usize, CliError> {
        let (progress, mut deleted) = (Progress::new("topics deleted"), 0);
        while deleted < count {
            progress.of(count as u64).set(deleted as u64);
            match self.topics(DELETE).await?.len() {
                0 => break,
                more => deleted += more,
            }
        }
        Ok(deleted)
    }

    /// Takes back what this run has made. Its groups lose their offsets with the topics.
    async fn undo(&self, topics: &BTreeSet<Str>) -> Result<(), CliError> {
        self.delete_topics(topics.len()).await?;
        let request = self.request(DISCARD, by_name(topics));
        for broker in self.destination.brokers().await? {
            // A broker that does not answer removes its snapshots by their age.
            let _ = self.destination.call_own_at(broker, &request).await;
        }
        Ok(())
    }
}

//! `tarn topic`.

use serde_json::json;
use tarn_admin::administration::{ClusterAdmin, Partition};
use tarn_admin::{AdminError, Topics, utc};
use tarn_client::{Bound, PartitionKey};
use tarn_mirror_model::words::count;
use tarn_types::topics::is_internal;

use super::session::{Change, DELETE, Session, usage};
use super::table::table;
use crate::console::Console;
use crate::error::CliError;
use crate::options::{Confirm, TopicList};
use crate::render::Layout;

/// How much of a key or value is printed, without and with `--full`.
const SHOWN_BYTES: usize = 1 << 10;
const SHOWN_BYTES_FULL: usize = 16 << 10;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List all topics, or the named ones.
    List(TopicList),
    /// Show the configs, replicas and offsets of a topic.
    Describe { topic: String },
    /// Print the last records of a topic, with control characters escaped.
    Tail(Tail),
    /// Delete topics and their records.
    #[command(mut_arg("topics", |it| it.required(true)))]
    Delete {
        #[command(flatten)]
        topics: TopicList,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Tail {
    topic: String,
    /// The number of records, up to 1000.
    #[arg(short = 'n', long, default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    records: u16,
    /// Read only this partition.
    #[arg(short, long)]
    partition: Option<i32>,
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    let (admin, console) = (session.connect().await?, &session.console);
    match command {
        Command::List(topics) => {
            let mut rows = Vec::new();
            for (topic, it) in admin.topics(&topics.resolve()?).await? {
                let replicas = it[0].replicas.len();
                rows.push(json!({"topic": topic, "partitions": it.len(), "replicas": replicas}));
            }
            let text = table(Layout::Full, ["topic", "partitions", "replicas"], &rows);
            console.report(json!({"topics": rows}), &text);
            Ok(())
        }
        Command::Describe { topic } => describe(&admin, console, topic).await,
        Command::Tail(options) => tail(&admin, console, options).await,
        Command::Delete { topics, confirm } => {
            let names = Vec::from_iter(admin.topics(&topics.resolve()?).await?.into_keys());
            if let Some(name) = names.iter().find(|name| is_internal(name)) {
                return Err(usage(format!("{name} is internal. Nothing was deleted")));
            }
            let subject = format!("{}: {}\n", count(names.len(), "topic"), names.join(", "));
            let change = Change::new(DELETE, &subject, json!({"topics": names}));
            session
                .run(confirm, change, admin.delete_topics(&names))
                .await
        }
    }
}

async fn partitions(
    admin: &ClusterAdmin,
    topic: &str,
) -> Result<(Vec<PartitionKey>, Vec<Partition>), CliError> {
    let found = admin.topics(&Topics::Names(vec![topic.into()])).await?;
    let keys = (0..).map(|index| (topic.into(), index));
    Ok(keys.zip(found.into_values().flatten()).unzip())
}

async fn describe(admin: &ClusterAdmin, console: &Console, topic: &str) -> Result<(), CliError> {
    let (keys, partitions) = partitions(admin, topic).await?;
    let starts = admin.offsets(&keys, Bound::LogStart).await?;
    let ends = admin.offsets(&keys, Bound::HighWatermark).await?;
    let rows = Vec::from_iter(partitions.iter().enumerate().map(|(index, it)| {
        json!({
            "partition": index,
            "leader": it.leader,
            "replicas": it.replicas,
            "isr": it.isr,
            "start": starts[index],
            "end": ends[index],
        })
    }));
    let columns = ["partition", "leader", "replicas", "isr", "start", "end"];
    let text = table(Layout::Full, columns, &rows);
    console.report(json!({"topic": topic, "partitions": rows}), &text);
    let configs = admin.topic_configs(topic).await?;
    let line = |(key, value): (_, &Option<String>)| {
        format!("{key}={}", value.as_deref().unwrap_or("(hidden)"))
    };
    let text = Layout::Full.lines("Config: ", configs.iter().map(line));
    console.report(json!({"configs": configs}), &text);
    Ok(())
}

async fn tail(admin: &ClusterAdmin, console: &Console, options: &Tail) -> Result<(), CliError> {
    let (mut keys, _) = partitions(admin, &options.topic).await?;
    keys.retain(|(_, index)| options.partition.is_none_or(|it| it == *index));
    if keys.is_empty() {
        return Err(AdminError::NotFound("Partition".into()).into());
    }
    let bytes_max = match console.layout {
        Layout::Full => SHOWN_BYTES_FULL,
        _ => SHOWN_BYTES,
    };
    let mut rows = Vec::new();
    for it in admin.tail(&keys, options.records, bytes_max).await? {
        rows.push(json!({
            "partition": it.partition,
            "offset": it.offset,
            "time": utc(it.timestamp),
            "timestamp": it.timestamp,
            "key": it.key.as_deref().map(escape),
            "value": it.value.as_deref().map(escape),
            "truncated": it.is_truncated,
        }));
    }
    let columns = ["partition", "offset", "time", "truncated", "key", "value"];
    console.report(
        json!({"records": rows}),
        &table(Layout::Full, columns, &rows),
    );
    Ok(())
}

/// Escapes what is not printable, so that a record stays on its line and cannot control a terminal.
fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\'' => text.push(c),
                _ => text.extend(c.escape_debug()),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

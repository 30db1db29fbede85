//! `tarn topic`.

use std::io::{self, IsTerminal};

use serde_json::json;
use tarn_admin::Topics;
use tarn_admin::administration::{ClusterAdmin, ConfigOwner, Goal, NewTopics};
use tarn_client::Bound;
use tarn_mirror_model::words::count;
use tarn_types::topics::is_internal;

use super::configs::{self, Edits};
use super::moves::{self, Moves};
use super::session::{Change, DELETE, Session, unasked, usage};
use super::table::table;
use super::tail::{self, Tail};
use super::transactions::{self, Transactions};
use crate::console::Console;
use crate::error::CliError;
use crate::options::{Confirm, TopicList};
use crate::render::Layout;
use crate::values::key_value;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List all topics, or the named ones.
    List(TopicList),
    /// Show the configs, replicas and offsets of a topic.
    Describe { topic: String },
    /// Print the last records of a topic, with control characters escaped.
    Tail(Tail),
    /// List the open transactions of topics, or complete the hanging ones.
    #[command(mut_arg("topics", |it| it.required(true)))]
    Transactions(Transactions),
    /// Create topics. Does not ask.
    Create(Create),
    /// Show or alter the configs of topics. Asks if records may be removed.
    #[command(mut_arg("topics", |it| it.required(true)))]
    Config {
        #[command(flatten)]
        topics: TopicList,
        #[command(flatten)]
        edits: Edits,
    },
    /// Add partitions to topics.
    #[command(mut_arg("topics", |it| it.required(true)))]
    Partitions {
        #[command(flatten)]
        topics: TopicList,
        /// The new number of partitions.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        count: i32,
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Add or remove replicas of topics. Run it again to continue after an interrupt.
    #[command(mut_arg("topics", |it| it.required(true)))]
    Replicas {
        #[command(flatten)]
        topics: TopicList,
        /// The new number of replicas of each partition.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
        count: u16,
        #[command(flatten)]
        options: Moves,
    },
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
pub(crate) struct Create {
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// The number of partitions [default: the broker's num.partitions]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of replicas [default: the broker's default.replication.factor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a config, such as retention.ms=7d. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    let admin = &session.connect().await?;
    let console = &session.console;
    match command {
        Command::List(topics) => list(admin, console, &topics.resolve()?).await,
        Command::Describe { topic } => describe(admin, console, topic).await,
        Command::Tail(options) => tail::run(admin, console, options).await,
        Command::Transactions(options) => transactions::run(admin, session, options).await,
        Command::Create(arguments) => create(admin, session, arguments).await,
        Command::Config { topics, edits } => {
            let names = admin.topics(&topics.resolve()?).await?.into_keys();
            configs::run(admin, session, &ConfigOwner::Topics(names.collect()), edits).await
        }
        Command::Partitions {
            topics,
            count,
            confirm,
        } => {
            let mut topics = admin.topics(&topics.resolve()?).await?;
            topics.retain(|_, partitions| partitions.len() != *count as usize);
            let names = Vec::from_iter(topics.into_keys());
            reject_internal(&names, "changed")?;
            admin.add_partitions(&names, *count, true).await?;
            let subject = format!(
                "the partition count to {count} for {}Keys then map to other partitions.\n",
                subject(&names)
            );
            let fields = json!({"topics": names, "partitions": count});
            let change = Change::new(["raise", "Raised"], &subject, fields);
            session
                .run(
                    admin,
                    confirm,
                    change,
                    admin.add_partitions(&names, *count, false),
                )
                .await
        }
        Command::Replicas {
            topics,
            count,
            options,
        } => {
            let names = admin.topics(&topics.resolve()?).await?.into_keys();
            let goal = Goal::Replicas(names.collect(), usize::from(*count));
            moves::reassign(admin, session, &goal, options).await
        }
        Command::Delete { topics, confirm } => {
            let topics = admin.topics(&topics.resolve()?).await?;
            let names = Vec::from_iter(topics.keys().cloned());
            reject_internal(&names, "deleted")?;
            console.add_effects(admin.topic_deletion_effects(&topics).await);
            let change = Change::new(DELETE, &subject(&names), json!({"topics": names}));
            session
                .run(admin, confirm, change, admin.delete_topics(&names))
                .await
        }
    }
}

fn subject(names: &[String]) -> String {
    format!("{}: {}\n", count(names.len(), "topic"), names.join(", "))
}

fn reject_internal(names: &[String], verb: &str) -> Result<(), CliError> {
    match names.iter().find(|name| is_internal(name)) {
        Some(name) => Err(usage(format!("{name} is internal. Nothing was {verb}"))),
        None => Ok(()),
    }
}

async fn create(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    arguments: &Create,
) -> Result<(), CliError> {
    let names = &arguments.topics;
    reject_internal(names, "created")?;
    let topics = NewTopics {
        names: names.clone(),
        partitions: arguments.partitions,
        replication_factor: arguments.replication_factor,
        configs: arguments.set.clone(),
    };
    admin.create_topics(&topics, true).await?;
    session
        .console
        .add_effects(admin.mirrors().await.creating_topics(names));
    let change = Change::new(
        ["create", "Created"],
        &subject(names),
        json!({"topics": names}),
    );
    let confirm = unasked(arguments.confirm.dry_run);
    session
        .run(admin, &confirm, change, admin.create_topics(&topics, false))
        .await
}

/// A pipe gets the text that scripts already parse.
fn shows_mirrors(console: &Console) -> bool {
    console.layout == Layout::Full || io::stdout().is_terminal()
}

async fn list(admin: &ClusterAdmin, console: &Console, selected: &Topics) -> Result<(), CliError> {
    let topics = admin.topics(selected).await?;
    let mirrors = admin.mirrors().await;
    console.add_effects(mirrors.doubt());
    let moving = admin.replica_counts_after_moves().await;
    let rows = Vec::from_iter(topics.iter().map(|(topic, partitions)| {
        let (mirror, state) = mirrors.of_topic(topic).unzip();
        json!({
            "topic": topic,
            "partitions": partitions.len(),
            "replicas": moving.get(topic).copied().unwrap_or(partitions[0].replicas.len()),
            "mirror": mirror,
            "copy": state.map(|state| state.name()),
        })
    }));
    let text = match shows_mirrors(console) {
        true => table(
            Layout::Full,
            ["topic", "partitions", "replicas", "mirror", "copy"],
            &rows,
        ),
        false => table(Layout::Full, ["topic", "partitions", "replicas"], &rows),
    };
    console.report(json!({"topics": rows}), &text);
    Ok(())
}

async fn describe(admin: &ClusterAdmin, console: &Console, topic: &str) -> Result<(), CliError> {
    let partitions = &admin.topics(&Topics::Names(vec![topic.into()])).await?[topic];
    let keys = Vec::from_iter((0..partitions.len() as i32).map(|index| (topic.into(), index)));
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
    let owner = ConfigOwner::Topics(vec![topic.into()]);
    let configs = admin
        .own_configs(&owner)
        .await?
        .remove(topic)
        .unwrap_or_default();
    let line = |(key, value): (_, &Option<String>)| {
        format!("{key}={}", value.as_deref().unwrap_or("(hidden)"))
    };
    let text = Layout::Full.lines("Config: ", configs.iter().map(line));
    console.report(json!({"configs": configs}), &text);
    let mirrors = admin.mirrors().await;
    console.add_effects(mirrors.doubt());
    let copy = mirrors
        .of_topic(topic)
        .map(|(mirror, state)| (mirror, state.name()));
    let text = copy.map(|(mirror, state)| format!("Mirror: {mirror} ({state})\n"));
    let (mirror, state) = copy.unzip();
    let text = text.filter(|_| shows_mirrors(console)).unwrap_or_default();
    console.report(json!({"mirror": mirror, "copy": state}), &text);
    Ok(())
}

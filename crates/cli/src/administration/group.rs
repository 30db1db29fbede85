//! `tarn group`.

use serde_json::json;
use tarn_admin::ErrorKind;
use tarn_admin::administration::{ClusterAdmin, ResetTarget};
use tarn_admin::effects::EffectKind;
use tarn_mirror_model::words::count;

use super::session::{Change, DELETE, Session};
use super::table::table;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;
use crate::values::{OFFSET, TIME};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the consumer, share and streams groups.
    List,
    /// Show the members, offsets and lag of a group.
    Describe { group: String },
    /// Move the offsets of a group that has no members.
    Reset(Reset),
    /// Delete groups that have no members, and their offsets.
    Delete {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Reset {
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: String,
    /// earliest, latest, an offset, an age such as 2h, or a time such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "POSITION", value_parser = reset_target)]
    to: ResetTarget,
    /// A topic or one of its partitions. Can be repeated [default: where the group has offsets]
    #[arg(long, value_name = "TOPIC[:PARTITION]", value_parser = topic_or_partition)]
    topic: Vec<(String, Option<i32>)>,
    #[command(flatten)]
    confirm: Confirm,
}

fn reset_target(text: &str) -> Result<ResetTarget, String> {
    let target = match text {
        "earliest" => Some(ResetTarget::Earliest),
        "latest" => Some(ResetTarget::Latest),
        _ => (OFFSET.parse)(text).map(ResetTarget::Offset),
    };
    target
        .or_else(|| (TIME.parse)(text).map(ResetTarget::Time))
        .ok_or_else(|| format!("expected earliest, latest, an offset, {}", TIME.expected))
}

fn topic_or_partition(text: &str) -> Result<(String, Option<i32>), &'static str> {
    let Some((topic, partition)) = text.split_once(':') else {
        return Ok((text.into(), None));
    };
    let partition = partition
        .parse()
        .map_err(|_| "expected TOPIC or TOPIC:PARTITION")?;
    Ok((topic.into(), Some(partition)))
}

pub(super) async fn run(command: &Command, session: &Session<'_>) -> Result<(), CliError> {
    let (admin, console) = (session.connect().await?, &session.console);
    let summary = |groups: &[_]| table(Layout::Full, ["group", "type", "state"], groups);
    match command {
        Command::List => {
            let groups = admin.groups(&[]).await?;
            console.report(json!({"groups": groups}), &summary(&groups));
        }
        Command::Describe { group } => {
            let groups = admin.groups(std::slice::from_ref(group)).await?;
            let described = admin.describe_group(&groups[0]).await?;
            let members = table(
                console.layout,
                ["member", "client", "host"],
                &described.members,
            );
            let columns = ["topic", "partition", "offset", "end", "lag"];
            let offsets = table(Layout::Full, columns, &described.offsets);
            let text = format!("{}\n{members}\n{offsets}", summary(&groups));
            console.record(&groups[0]);
            console.report(&described, &text);
        }
        Command::Reset(arguments) => reset(&admin, session, arguments).await?,
        Command::Delete { groups, confirm } => {
            let groups = admin.groups(groups).await?;
            if let Some(it) = groups.iter().find(|it| it.has_members) {
                let message = format!("Group {:?} has members. Nothing was deleted", it.group);
                return Err(CliError::new(ErrorKind::Rejected, message));
            }
            let names = Vec::from_iter(groups.iter().map(|it| &it.group));
            let subject = format!("{}:\n{}", count(names.len(), "group"), summary(&groups));
            console.add_effects(admin.group_deletion_effects(&groups).await);
            let work = admin.delete_groups(&groups);
            let change = Change::new(DELETE, &subject, json!({"groups": names}));
            session.run(&admin, confirm, change, work).await?;
        }
    }
    Ok(())
}

async fn reset(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    arguments: &Reset,
) -> Result<(), CliError> {
    let console = &session.console;
    let group = &arguments.group;
    let reset = admin
        .plan_reset(group, &arguments.topic, arguments.to)
        .await?;
    let topics = reset
        .offsets
        .iter()
        .map(|moved| moved.topic.as_str())
        .collect();
    console.add_effects(admin.mirrors().await.altering_offsets(group, &topics));
    let distances = reset
        .offsets
        .iter()
        .filter_map(|moved| Some(moved.to - moved.from?));
    let skipped: i64 = distances.filter(|distance| *distance > 0).sum();
    if skipped > 0 {
        let text = format!(
            "Group {group} skips {} that it has not read",
            count(skipped, "offset")
        );
        console.add_effects([EffectKind::Protection.with(text)]);
    }
    // The old offsets are needed to go back, so none is left out.
    let rows = table(
        Layout::Full,
        ["topic", "partition", "from", "to"],
        &reset.offsets,
    );
    let change = Change::new(
        ["reset", "Reset"],
        &format!("group {group:?}:\n{rows}"),
        json!(reset),
    );
    session
        .run(admin, &arguments.confirm, change, admin.reset_group(&reset))
        .await
}

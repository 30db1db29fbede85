//! `tarn group`.

use serde_json::json;
use tarn_admin::ErrorKind;
use tarn_mirror_model::words::count;

use super::session::{Change, DELETE, Session};
use super::table::table;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the consumer, share and streams groups.
    List,
    /// Show the members, offsets and lag of a group.
    Describe { group: String },
    /// Delete groups that have no members, and their offsets.
    Delete {
        #[arg(required = true, value_name = "GROUP")]
        groups: Vec<String>,
        #[command(flatten)]
        confirm: Confirm,
    },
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
        Command::Delete { groups, confirm } => {
            let groups = admin.groups(groups).await?;
            if let Some(it) = groups.iter().find(|it| it.has_members) {
                let message = format!("Group {:?} has members. Nothing was deleted", it.group);
                return Err(CliError::new(ErrorKind::Rejected, message));
            }
            let names = Vec::from_iter(groups.iter().map(|it| &it.group));
            let subject = format!("{}:\n{}", count(names.len(), "group"), summary(&groups));
            let work = admin.delete_groups(&groups);
            let change = Change::new(DELETE, &subject, json!({"groups": names}));
            session.run(confirm, change, work).await?;
        }
    }
    Ok(())
}

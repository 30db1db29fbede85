//! `tarn mirror accept`. The doc comments of the arguments are the help text.

use std::collections::BTreeSet;

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use serde_json::json;
use tarn_admin::accept::{AcceptPlan, DeletionKind, PlannedAcceptance};
use tarn_admin::{span, utc_ms};
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;

use super::session::Session;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render::Layout;

/// Accept that a topic or its records were deleted on purpose.
///
/// The mirror no longer offers to undo the deletion. The copy of a deleted topic is deleted too,
/// and a recreated topic is mirrored as a new one. The archive keeps the data for its retention,
/// unless you purge it. Nothing is changed on the source.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror accept prod old-orders --dry-run
  tarn mirror accept prod old-orders old-payments")]
pub(super) struct Accept {
    /// The name of the mirror.
    #[arg(value_parser = NonEmpty::new())]
    mirror: String,
    /// The names of the topics.
    #[arg(value_name = "TOPIC", required = true, value_parser = NonEmpty::new())]
    topics: Vec<String>,
    #[command(flatten)]
    confirm: Confirm,
}

fn step(entry: &PlannedAcceptance) -> String {
    let topic = &entry.topic;
    let copy = match entry.deleted_records {
        Some(records) => format!("Tarn's copy, which has up to {}", count(records, "record")),
        None => "Tarn's copy".to_owned(),
    };
    match entry.kind {
        DeletionKind::DeletedTopic => format!("{topic}: the source has deleted it. Delete {copy}."),
        DeletionKind::RecreatedTopic => {
            format!(
                "{topic}: the source has recreated it. Delete {copy}, and mirror the new topic."
            )
        }
        DeletionKind::DeletedRecords => {
            format!("{topic}: no longer offer any record that has been deleted so far.")
        }
    }
}

/// How long the archive keeps the data, and the command that erases it.
fn retention(plan: &AcceptPlan) -> String {
    let Some(retention_ms) = plan.retention_ms else {
        return String::new();
    };
    let topics = plan.topics.iter().map(|entry| &entry.topic);
    let purge = Command::mirror(Subcommand::Purge, &plan.mirror).on_topics(topics);
    format!(
        "The archive keeps deleted data for up to {}. To erase it earlier: {purge}\n",
        span(retention_ms)
    )
}

fn preview(plan: &AcceptPlan, layout: Layout) -> String {
    let mirror = &plan.mirror;
    let steps = layout.lines("  ", plan.topics.iter().map(step));
    let retention = retention(plan);
    format!("Accept in mirror {mirror}:\n{steps}{retention}Nothing is changed on the source.\n")
}

impl Session<'_> {
    pub(super) async fn accept(&self, arguments: &Accept) -> Result<(), CliError> {
        let console = self.console;
        let mirror = &arguments.mirror;
        self.begin_change(mirror, arguments.confirm.dry_run);
        let names = BTreeSet::from_iter(arguments.topics.iter().cloned());
        let plan = self.step(self.admin.plan_accept(mirror, &names)).await?;
        self.admin.warn_of_staging_topics(&names).await;
        let unchanged = console.layout.lines("Nothing to accept: ", &plan.unchanged);
        if plan.topics.is_empty() {
            match arguments.confirm.dry_run {
                true => console.dry_run(&plan, &unchanged),
                false => console.report(&plan, &unchanged),
            }
            return Ok(());
        }
        console.add_effects(plan.effect());
        let text = preview(&plan, console.layout) + &unchanged;
        if !console.approve(&arguments.confirm, &plan, &text)? {
            return Ok(());
        }
        console.record(&plan);
        let point_ms = self.step(self.admin.accept(&plan)).await?;
        let topics = plan.topics.iter().map(|entry| &entry.topic);
        let place = format!("of mirror {mirror}");
        let mut text = console.topics("Accepted the deletions in", &place, topics);
        if let Some(time_ms) = point_ms {
            let restore = Command::mirror(Subcommand::Restore, mirror)
                .on_topics(plan.lost_topics())
                .option("--to", &utc_ms(time_ms));
            text += &format!("To restore the deleted copy on Tarn: {restore}\n");
        }
        text += &retention(&plan);
        text += &unchanged;
        console.report(json!({"pointMs": point_ms}), &text);
        Ok(self.admin.await_accepted(&plan, self.step_limit()).await?)
    }
}

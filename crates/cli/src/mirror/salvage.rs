//! `tarn mirror salvage`.

use tarn_admin::salvage::{PartitionSalvage, SalvageOptions, SalvageReport};
use tarn_mirror_model::lists;
use tarn_mirror_model::remedy::Command;
use tarn_mirror_model::words::count;

use super::arguments::Target;
use super::session::Session;
use crate::console::Console;
use crate::error::CliError;
use crate::render::{Layout, number};

/// Save the records that a failover has lost, once the source is back.
///
/// The brokers read the committed records that only the source has, and save them for tarn mirror
/// truncated. Nothing is replayed, and a repeated run saves only what is new. Exits with 2 if a
/// later run can find more, and with 3 if records were removed. --timeout is how long a failing
/// partition is retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror salvage prod --all --dry-run
  tarn mirror salvage prod orders payments
  tarn mirror truncated export prod --salvaged > lost.jsonl")]
#[command(override_usage = "tarn mirror salvage [OPTIONS] <MIRROR> <TOPIC...|--all>")]
pub(super) struct Salvage {
    #[command(flatten)]
    target: Target,
    /// Count the records and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Session<'_> {
    pub(super) async fn salvage(&self, arguments: &Salvage) -> Result<(), CliError> {
        let mirror = &arguments.target.mirror;
        self.begin_change(mirror, arguments.dry_run);
        let options = SalvageOptions {
            dry_run: arguments.dry_run,
            retry_limit: self.step_limit(),
        };
        let topics = arguments.target.topics()?;
        let report = self.admin.salvage(mirror, &topics, options).await?;
        let mut text = summary(&report, arguments.dry_run, self.console);
        if arguments.dry_run {
            self.console.dry_run(&report, &text);
        } else {
            if report.records > 0 {
                text += &format!(
                    "Nothing was replayed. The saved records are not replicated; export them:\n  \
                     {}\n",
                    Command::export_salvaged(mirror)
                );
            }
            self.console.report(&report, &text);
        }
        Ok(report.outcome(self.console.layout)?)
    }
}

fn summary(report: &SalvageReport, is_dry_run: bool, console: &Console) -> String {
    if report.records == 0 {
        return match report.problems.is_empty() {
            true => "The source has no committed records that the failover lost.\n".into(),
            false => String::new(),
        };
    }
    let verb = if is_dry_run { "would save" } else { "saved" };
    let mut text = format!(
        "Found {} that the failover lost. This run {verb} {} ({}).\n",
        count(report.records, "committed record"),
        count(report.new_records, "new record"),
        count(report.new_bytes, "byte")
    );
    if report.resent_records > 0 {
        text += &format!(
            "Producers have resent {} to this cluster, which --to-topic skips.\n",
            count(report.resent_records, "record")
        );
    }
    let rows = report.partitions.iter();
    let topics = lists::by_topic(rows.map(|row| (row.topic.as_str(), row.records)));
    text += &format!("Lost records: {topics}.");
    if console.layout == Layout::Summary {
        return text + " --full shows their offsets.\n";
    }
    let heads = ["TOPIC", "PARTITION", "FROM", "TO", "RECORDS", "RESENT"];
    let rows = report.partitions.iter().filter(|row| row.records > 0);
    let cells = |row: &&PartitionSalvage| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            number(row.first_offset),
            number(row.end_offset.map(|end| end - 1)),
            row.records.to_string(),
            row.resent_records.to_string(),
        ]
    };
    let table = console.layout.table(heads, rows, |row| row.records, cells);
    format!("{text}\n\n{table}\n")
}

//! `tarn mirror verify`, `drill`, `history` and `truncated`.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use serde_json::json;
use tarn_admin::{ErrorKind, HistoryQuery, Truncations, VerifyOptions};
use tarn_copy_back::export::{
    ExportReport, ExportTarget, check_export_target, export_truncated, plan_replay,
};
use tarn_mirror_model::words::count;

use super::arguments::{
    Drill, DrillCreate, DrillDelete, Export, History, Saved, Truncated, TruncatedDelete, Verify,
};
use super::session::{Session, within};
use crate::console::can_ask;
use crate::drill::{self, DrillTest};
use crate::error::CliError;
use crate::options::Confirm;
use crate::properties;
use crate::render::{self, Layout};
use crate::terminal::Interrupts;

/// How many events a summary shows without `--limit`.
const SUMMARY_EVENTS: usize = 20;
/// The same with `--full` or `--json`.
const FULL_EVENTS: usize = 1_000;

/// The records are application data, and an earlier export may be their only copy.
fn create_private(path: &Path) -> Result<File, CliError> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    file.map_err(|e| CliError::failed(format!("Cannot create {}: {e}", path.display())))
}

fn export_text(it: &Export, report: &ExportReport) -> String {
    let (records, left_out) = (count(report.exported, "record"), report.left_out);
    let mut text = match (&it.to_topic, &it.output) {
        (Some(topic), _) => format!(
            "Produced {records} to {topic}; skipped {left_out} of aborted or open \
                 transactions\n"
        ),
        (_, Some(path)) => format!("Wrote {records} to {}\n", path.display()),
        _ => String::new(),
    };
    if report.resent > 0 {
        let resent = count(report.resent, "record");
        text += &format!("Skipped {resent} that producers have resent to this cluster\n");
    }
    if report.already_produced > 0 {
        let records = count(report.already_produced, "record");
        text += &format!("Skipped {records} that an earlier export has produced\n");
    }
    text
}

impl Session<'_> {
    pub(super) async fn verify(&self, it: &Verify) -> Result<(), CliError> {
        let options = VerifyOptions {
            from: it.from,
            sample_ppm: it.sample,
            bytes_per_second: it.rate,
            timeout: self.timeout,
            compacted: it.compacted,
        };
        let topics = it.topics.resolve()?;
        self.admin.await_first_records(&it.mirror, &topics).await?;
        let report = self.admin.verify(&it.mirror, &topics, &options).await?;
        if report.totals().lacks_copy() && report.outcome().is_ok() {
            let text =
                "No record was compared, because the mirror has not copied any in this range";
            self.admin.events().warn(text);
        }
        self.console
            .report(&report, &render::verify(&report, self.console.layout));
        Ok(report.outcome()?)
    }

    pub(super) async fn drill(&self, command: &Drill) -> Result<(), CliError> {
        match command {
            Drill::Create(it) => self.create_drill(it).await,
            Drill::Delete(it) => self.delete_drill(it).await,
            Drill::List { mirror } => {
                let topics = self.step(self.admin.drill(mirror, "").list()).await?;
                let text = match topics.is_empty() {
                    true => "No drills found\n".into(),
                    false => render::drills(&topics, self.console.layout),
                };
                self.console.report(json!({"drills": topics}), &text);
                Ok(())
            }
        }
    }

    async fn create_drill(&self, it: &DrillCreate) -> Result<(), CliError> {
        let (console, prefix) = (self.console, &it.prefix);
        self.begin_change(&it.mirror, it.dry_run);
        let mut drill = self.admin.drill(&it.mirror, prefix);
        let topics = self.step(drill.plan(&it.topics.resolve()?)).await?;
        let names = Vec::from_iter(topics.iter().map(|topic| format!("{prefix}{topic}")));
        let fields = json!({"prefix": prefix, "topics": names});
        if it.dry_run {
            console.dry_run(fields, &console.topics("Create", "for the drill", &names));
            return Ok(());
        }
        console.record(fields);
        let test = it.run.as_deref().map(|command| DrillTest {
            command,
            bootstrap: &self.bootstrap,
            json: console.json,
        });
        let cancellation = &Interrupts::listen()?.cancellation;
        let create = drill::create(&mut drill, &topics, it.force, test, cancellation);
        self.cancelled_in_time("drill", cancellation, create)
            .await?;
        let verb = if it.run.is_some() {
            "Tested and deleted"
        } else {
            "Created"
        };
        console.report((), &console.topics(verb, "for the drill", &names));
        Ok(())
    }

    async fn delete_drill(&self, it: &DrillDelete) -> Result<(), CliError> {
        let (console, prefix) = (self.console, &it.prefix);
        self.begin_change(&it.mirror, it.confirm.dry_run);
        let drill = self.admin.drill(&it.mirror, prefix);
        let topics = self.step(drill.list()).await?;
        let names = Vec::from_iter(topics.iter().map(|it| it.topic.clone()));
        let fields = json!({"prefix": prefix, "topics": names});
        if topics.is_empty() {
            console.report(
                fields,
                &format!("No drill with the prefix {prefix} found\n"),
            );
            return Ok(());
        }
        let place = "of the drill, with their records and groups";
        if !console.approve(
            &it.confirm,
            &fields,
            &console.topics("Delete", place, &names),
        )? {
            return Ok(());
        }
        if self.step(drill.list()).await? != topics {
            let message = "The drill changed while you confirmed. Nothing was deleted.";
            return Err(CliError::new(ErrorKind::NotConfirmed, message));
        }
        within(self.timeout, self.admin.drill(&it.mirror, prefix).delete()).await?;
        console.report(fields, &console.topics("Deleted", "of the drill", &names));
        Ok(())
    }

    pub(super) async fn history(&self, it: &History) -> Result<(), CliError> {
        let console = self.console;
        let is_summary = console.layout == Layout::Summary && !console.json;
        let query = HistoryQuery {
            topics: it.topics.resolve()?,
            kinds: it.kind.clone(),
            since_ms: it.since,
            until_ms: it.until,
            limit: it.limit.unwrap_or(if is_summary {
                SUMMARY_EVENTS
            } else {
                FULL_EVENTS
            }),
        };
        let history = self.step(self.admin.history(&it.mirror, &query)).await?;
        console.report(&history, &render::history(&history, console.layout));
        eprint!("{}", render::history_notes(&history));
        Ok(())
    }

    pub(super) async fn truncated(&self, command: &Truncated) -> Result<(), CliError> {
        match command {
            Truncated::Export(it) => self.export(it).await,
            Truncated::Delete(it) => self.delete_truncated(it).await,
            Truncated::List(it) => {
                let list = self.saved(it).await?;
                self.console.report(&list, &self.saved_text("Found", &list));
                Ok(list.outcome()?)
            }
        }
    }

    async fn saved(&self, it: &Saved) -> Result<Truncations, CliError> {
        let topics = it.topics.resolve()?;
        let mirror = it.mirror.as_deref();
        let list = self.admin.truncations(mirror, &topics, &it.id);
        let mut list = self.step(list).await?;
        if it.salvaged {
            list.truncations.retain(|file| file.salvaged);
        }
        Ok(list)
    }

    fn saved_text(&self, verb: &str, list: &Truncations) -> String {
        let list = &list.truncations;
        if list.is_empty() {
            return "No truncated records found\n".into();
        }
        let records: i64 = list.iter().map(|it| it.records).sum();
        let table = render::truncations(list, self.console.layout);
        format!(
            "{verb} {} of {}\n\n{table}",
            count(records, "saved record"),
            count(list.len(), "truncation")
        )
    }

    async fn export(&self, it: &Export) -> Result<(), CliError> {
        let console = self.console;
        if console.json && it.output.is_none() && it.to_topic.is_none() {
            let message = "--json needs --output or --to-topic. Without --json, the records are \
                           printed as JSON lines";
            return Err(CliError::new(ErrorKind::Usage, message));
        }
        let mut list = self.saved(&it.saved).await?;
        if it.saved.salvaged && list.truncations.is_empty() {
            let text = "No salvaged records are stored. tarn mirror salvage looks for lost ones.";
            self.admin.events().warn(text);
        }
        console.record(json!({"dryRun": it.dry_run}));
        let address = it.to_bootstrap_server.as_ref().unwrap_or(&self.bootstrap);
        let config = it.to_command_config.as_deref();
        let client = |bootstrap| properties::target_client(bootstrap, config);
        let cluster = it.to_bootstrap_server.as_deref().map(client).transpose()?;
        let mut replay = None;
        if let Some(topic) = &it.to_topic {
            if it.saved.id.is_empty() {
                self.leave_out_earlier_failovers(&mut list).await?;
            }
            let selection = it.saved.topics.resolve()?;
            self.step(check_export_target(&self.admin, &list, &selection, topic))
                .await?;
            let planning = plan_replay(&self.admin, &mut list, topic, cluster, address);
            replay = Some(within(self.timeout, planning).await?);
        }
        let plan = console.record_plan(replay.as_mut().and_then(|it| it.plan.take()));
        if it.dry_run {
            console.dry_run(&list, &(self.saved_text("Export", &list) + &plan));
            return Ok(list.outcome()?);
        }
        // Released scripts export without --yes, so only a person is asked.
        let confirm = Confirm {
            dry_run: false,
            yes: plan.is_empty() || !can_ask(),
        };
        eprint!("{plan}");
        console.approve(&confirm, &list, "")?;
        let mut out: BufWriter<Box<dyn Write + Send>> = BufWriter::new(match &it.output {
            Some(path) => Box::new(create_private(path)?),
            None => Box::new(io::stdout()),
        });
        let target = match replay {
            Some(replay) => ExportTarget::Topic(replay),
            None => ExportTarget::JsonLines(&mut out),
        };
        let export = export_truncated(&self.admin, &mut list, target);
        let report = within(self.timeout, export).await?;
        console.record(&list);
        let text = export_text(it, &report);
        console.report(report, &text);
        Ok(list.outcome()?)
    }

    async fn leave_out_earlier_failovers(&self, list: &mut Truncations) -> Result<(), CliError> {
        if let files @ 1.. = self.step(self.admin.drop_earlier_failovers(list)).await? {
            self.admin.events().warn(format!(
                "The export leaves out {} of earlier failovers. To produce such a file, name it \
                 with --id",
                count(files, "salvaged file")
            ));
        }
        Ok(())
    }

    async fn delete_truncated(&self, it: &TruncatedDelete) -> Result<(), CliError> {
        let console = self.console;
        console.record(json!({"dryRun": it.confirm.dry_run}));
        let mut list = self.saved(&it.saved).await?;
        let missing = it
            .saved
            .id
            .iter()
            .find(|id| list.truncations.iter().all(|it| it.id != **id));
        if let Some(id) = missing {
            let message = format!("Truncation '{id}' not found. Nothing was deleted.");
            return Err(CliError::new(ErrorKind::NotFound, message));
        }
        let plan = self.saved_text("Permanently delete", &list);
        if list.truncations.is_empty() || console.approve(&it.confirm, &list, &plan)? {
            let delete = async { Ok(self.admin.delete_truncated(&mut list).await) };
            let deleted = self.step(delete).await?;
            console.record(&list);
            let text = format!(
                "Deleted the saved records of {}\n",
                count(deleted.len(), "truncation")
            );
            console.report(json!({"deleted": deleted}), &text);
        }
        Ok(list.outcome()?)
    }
}

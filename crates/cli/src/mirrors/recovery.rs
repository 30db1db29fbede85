//! `--promote`, `--drill`, `--history` and `--cut`: reads their options and prints their results.

use std::io::{self, BufWriter};
use std::path::Path;

use serde_json::json;
use tarn_admin::cluster_plan::ClusterPlan;
use tarn_admin::{
    Admin, AdminError, DEFAULT_DRILL_PREFIX, EVENT_KINDS, HistoryQuery, PromoteOptions,
    Truncations, comma_list,
};
use tarn_copy_back::export::{ExportTarget, check_export_target, export_plan, export_truncated};

use super::options::Options;
use super::query_selected;
use crate::drill::{self, DrillTest};
use crate::render::{self, Layout};
use crate::terminal::Interrupts;
use crate::{CliError, properties, values};

/// How many events are shown without `--limit`.
const HISTORY_LIMIT_DEFAULT: usize = 1_000;
const NO_CUTS: &str = "No cuts found";

/// A plan goes to standard error, because scripts read the lines of standard output.
pub(super) fn announce(plan: Option<ClusterPlan>) {
    if let Some(plan) = plan {
        eprint!("{}", Layout::Script.plan(&plan));
    }
}

pub(super) async fn promote(
    options: &Options,
    admin: &Admin,
    mirror: &str,
) -> Result<(), CliError> {
    let (own, topics, default) = (&options.own, options.selected(), PromoteOptions::default());
    if own.has("lift-fence") {
        // The unfence decides which selections are an error, and reports an unreachable cluster.
        if let Ok(fenced) = admin.fenced_topics(mirror, &topics).await {
            announce(ClusterPlan::unfence(&fenced));
        }
        admin.unfence(mirror, &topics).await?;
        return Ok(());
    }
    let options = PromoteOptions {
        deadline: own.duration("deadline")?.unwrap_or(default.deadline),
        awaits_source: own.has("deadline"),
        quiet_period: own
            .duration("quiet-period")?
            .unwrap_or(default.quiet_period),
        lease: own.duration("lease")?.unwrap_or(default.lease),
        fence: !own.has("no-fence"),
        abort_transactions: false,
        force: own.has("force"),
    };
    let plan = admin.plan_promote(mirror, &topics, options).await?;
    if plan.check().is_ok() {
        announce(plan.source_plan());
    }
    Ok(admin
        .promote(&plan, &Interrupts::listen()?.cancellation)
        .await?)
}

pub(super) async fn drill(options: &Options, admin: &Admin, mirror: &str) -> Result<(), CliError> {
    let own = &options.own;
    let (word, prefix) = (own.value("drill"), own.value("prefix"));
    if word != Some("create") && (own.has("run") || !options.topics.is_empty()) {
        return Err(CliError::failed(
            "--run and --topic are only valid with --drill create",
        ));
    }
    if word != Some("create") && own.has("force") {
        return Err(CliError::failed(
            "--force is only valid with --drill create",
        ));
    }
    if prefix == Some("") {
        return Err(CliError::failed("--prefix must not be empty"));
    }
    let mut drill = admin.drill(mirror, prefix.unwrap_or(DEFAULT_DRILL_PREFIX));
    match word {
        Some("list") => match admin.drill(mirror, prefix.unwrap_or("")).list().await? {
            topics if options.json => println!("{:#}", json!(topics)),
            topics => print!("{}", render::drills(&topics, Layout::Script)),
        },
        Some("delete") => drill.delete().await?,
        _ => {
            let topics = drill.plan(&options.selected()).await?;
            let test = own.value("run").map(|command| DrillTest {
                command,
                bootstrap: &options.bootstrap,
                json: options.json,
            });
            let cancellation = &Interrupts::listen()?.cancellation;
            drill::create(&mut drill, &topics, own.has("force"), test, cancellation).await?;
        }
    }
    Ok(())
}

pub(super) async fn history(
    options: &Options,
    admin: &Admin,
    mirror: &str,
) -> Result<(), CliError> {
    let own = &options.own;
    let kinds = own.parsed(
        "kind",
        &format!("some of {}", EVENT_KINDS.join(",")),
        |text| {
            let kinds = comma_list(text);
            kinds
                .iter()
                .all(|it| EVENT_KINDS.contains(&it.as_str()))
                .then_some(kinds)
        },
    )?;
    let query = HistoryQuery {
        topics: options.selected(),
        kinds: kinds.unwrap_or_default(),
        since_ms: own.value_as("since", &values::TIME)?,
        until_ms: own.value_as("until", &values::TIME)?,
        limit: own.number("limit")?.unwrap_or(HISTORY_LIMIT_DEFAULT),
    };
    let history = admin.history(mirror, &query).await?;
    match options.json {
        true => println!("{:#}", json!(history.events)),
        false => print!("{}", render::history(&history, Layout::Script)),
    }
    eprint!("{}", render::history_notes(&history));
    Ok(())
}

pub(super) async fn truncated(options: &Options, admin: &Admin) -> Result<(), CliError> {
    let action = options.own.value("cut").unwrap_or_default();
    check_cut(options, action)?;
    let ids = options.own.value("id").map(comma_list).unwrap_or_default();
    let (mirror, ids) = (options.mirror.as_deref(), &ids);
    let query = |topics| async move { admin.truncations(mirror, &topics, ids).await };
    let listed = match action {
        "list" => query_selected(options, query).await,
        _ => query(options.selected()).await,
    };
    let mut list = match listed {
        // Earlier releases listed nothing for a mirror that has been deleted.
        Err(error @ AdminError::UnknownMirror(_)) if action == "list" => {
            eprintln!("Warning: {error}");
            println!("{}", if options.json { "[]" } else { NO_CUTS });
            return Ok(());
        }
        listed => listed?,
    };
    match action {
        "export" => export(options, admin, &mut list).await.inspect_err(|_| {
            list.outcome()
                .unwrap_or_else(|problems| eprintln!("{problems}"));
        })?,
        "delete" => match admin.delete_truncated(&mut list).await {
            deleted if options.json => println!("{:#}", json!({"deleted": deleted})),
            deleted => println!("Deleted {} cut(s)", deleted.len()),
        },
        _ if options.json => println!("{:#}", json!(list.truncations)),
        _ if list.truncations.is_empty() => println!("{NO_CUTS}"),
        _ => print!("{}", render::truncations(&list.truncations, Layout::Script)),
    }
    Ok(list.outcome()?)
}

fn check_cut(options: &Options, action: &str) -> Result<(), CliError> {
    let has = |name| options.own.has(name);
    let is_chosen = has("id") || options.all_topics || !options.topics.is_empty();
    Err(CliError::failed(if action == "delete" && !is_chosen {
        "--cut delete needs --id, --topic or --all-topics"
    } else if action != "export" && has("to-topic") {
        "--to-topic is only valid with --cut export"
    } else if has("to-bootstrap-server") && !has("to-topic") {
        "--to-bootstrap-server is only valid with --to-topic"
    } else if has("to-command-config") && !has("to-bootstrap-server") {
        "--to-command-config is only valid with --to-bootstrap-server"
    } else {
        return Ok(());
    }))
}

async fn export(options: &Options, admin: &Admin, list: &mut Truncations) -> Result<(), CliError> {
    let Some(topic) = options.own.value("to-topic") else {
        let mut out = BufWriter::new(io::stdout());
        export_truncated(admin, list, ExportTarget::JsonLines(&mut out)).await?;
        return Ok(());
    };
    check_export_target(admin, list, &options.selected(), topic).await?;
    let config = options.own.value("to-command-config").map(Path::new);
    let address = options.own.value("to-bootstrap-server");
    let cluster = address.map(|it| properties::target_client(it, config));
    let cluster = cluster.transpose()?;
    let address = address.unwrap_or(options.bootstrap.as_str());
    announce(export_plan(admin, list, topic, cluster.clone(), address).await?);
    let target = ExportTarget::Topic { topic, cluster };
    let report = export_truncated(admin, list, target).await?;
    let (produced, left_out) = (report.exported, report.left_out);
    match options.json {
        true => println!("{:#}", json!({"produced": produced, "leftOut": left_out})),
        false => println!(
            "Produced {produced} record(s) to {topic}; left out {left_out} of aborted or open \
             transactions"
        ),
    }
    Ok(())
}

//! `tarn mirror apply`.

use std::path::PathBuf;

use serde_json::json;
use tarn_admin::apply::MirrorsFile;
use tarn_admin::effects::Effect;
use tarn_mirror_model::words::count;

use super::session::{Session, within};
use crate::console::Console;
use crate::error::CliError;
use crate::options::Confirm;
use crate::render;

/// Create and alter mirrors, and add topics, as a YAML file describes them.
///
/// Prints the differences and applies them. Configs that the file does not have are unset, except
/// secrets. It asks before it ends the copy of an excluded topic. It never truncates or deletes,
/// and adds only topics that the destination does not have.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tarn mirror apply mirrors.yaml --dry-run
  tarn mirror apply mirrors.yaml

File:
  mirrors:
    prod:
      source: kafka:9092
      config-file: prod-secrets.properties
      configs:
        mirror.topics.include: orders-.*
      topics: [invoices, payments]
      replication-factor: 3")]
pub(super) struct Apply {
    /// The YAML file.
    file: PathBuf,
    /// Return without waiting for the new topics to be mirrored.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn run(
    it: &Apply,
    connect: impl Future<Output = Result<Session<'_>, CliError>>,
    console: &Console,
) -> Result<(), CliError> {
    console.record(json!({"dryRun": it.confirm.dry_run}));
    let file = MirrorsFile::read(&it.file, &console.events())?;
    let session = connect.await?;
    let (admin, limit) = (&session.admin, session.step_limit());
    let mut plan = session
        .step(admin.plan_apply(&file))
        .await
        .map_err(|error| CliError::new(error.kind(), format!("Nothing was changed.\n{error}")))?;
    let changed = plan.mirrors.iter().filter(|it| it.has_changes()).count();
    console.record(json!({"hasChanges": changed > 0}));
    for diff in plan.mirrors.iter().filter(|diff| !diff.create) {
        console.add_effects(diff.configs.iter().filter_map(|config| {
            Effect::of_mirror_config(
                &diff.mirror,
                &config.key,
                config.from.as_deref(),
                config.to.as_deref(),
            )
        }));
    }
    let text = render::apply::diff(&plan, console.layout);
    if it.confirm.dry_run {
        session.step(admin.validate_new_mirrors(&plan)).await?;
        console.dry_run(&plan, &text);
        return Ok(());
    }
    let ends_copies = plan.mirrors.iter().any(|it| !it.ended_topics.is_empty());
    if ends_copies && !console.approve(&it.confirm, &plan, &text)? {
        return Ok(());
    }
    let is_shown = ends_copies && !it.confirm.yes;
    console.report(&plan, if is_shown { "" } else { &text });
    for index in 0..plan.mirrors.len() {
        let apply = admin.apply_mirror(&mut plan.mirrors[index], (!it.no_wait).then_some(limit));
        // The wait has its own limit and a better message, so this one must not end it.
        within(Some(limit.saturating_mul(3)), apply).await?;
        console.record(&plan);
    }
    match changed {
        0 => console.report((), "No changes.\n"),
        _ => console.report((), &format!("Changed {}.\n", count(changed, "mirror"))),
    }
    Ok(())
}

//! Starts, follows and cancels the moves of a drain, a rebalance or a new replica count.

use std::time::Duration;

use serde_json::json;
use tarn_admin::administration::{ClusterAdmin, Goal};
use tarn_admin::effects::EffectKind;
use tarn_admin::{AdminError, ErrorKind};
use tarn_mirror_model::words::count;
use tarn_types::topics::is_internal;

use super::session::Session;
use super::table::table;
use crate::error::CliError;
use crate::options::Confirm;
use crate::terminal::Interrupts;
use crate::values::RATE;

const COLUMNS: [&str; 4] = ["topic", "partition", "from", "to"];

#[derive(Debug, clap::Args)]
pub(crate) struct Moves {
    /// Bytes per second that each broker sends and receives for the moves, or unlimited.
    #[arg(long, value_name = "BYTES", default_value = "100MB", value_parser = RATE.parser())]
    throttle: i64,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn reassign(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    goal: &Goal,
    options: &Moves,
) -> Result<(), CliError> {
    let console = &session.console;
    let rate = (options.throttle > 0).then_some(options.throttle);
    console.record(json!({"dryRun": options.confirm.dry_run, "throttle": rate}));
    let plan = admin.plan(goal).await;
    // An interrupted drain may have completed, and Kafka 3 then no longer shows a stopped broker.
    if matches!(plan, Err(AdminError::NotFound(_))) && !options.confirm.dry_run {
        admin.remove_idle_throttles().await;
    }
    let plan = plan?;
    console.add_effects(plan.effects.clone());
    // A short table shows the first rows.
    let mut rows = Vec::from_iter(&plan.moves);
    rows.sort_by_key(|it| is_internal(&it.topic));
    let rows = table(console.layout, COLUMNS, &rows);
    let moves = count(plan.moves.len(), "partition");
    let megabytes = plan.bytes.unsigned_abs().div_ceil(1_000_000);
    let pace = match rate {
        Some(rate) => format!("at {rate} bytes per second and broker"),
        None => "without a throttle".to_owned(),
    };
    let text = format!("Will reassign {moves} and copy up to {megabytes} MB, {pace}:\n{rows}");
    if !session.ask(admin, &options.confirm, &plan, &text)? {
        return Ok(());
    }
    let Interrupts { cancellation, .. } = &Interrupts::listen()?;
    let work = cancellation.unless_aborted(admin.reassign(goal, rate));
    let limit = session.common.timeout.unwrap_or(Duration::MAX);
    let moves = match tokio::time::timeout(limit, work).await {
        Ok(Err(AdminError::Interrupted)) | Err(_) => {
            let message = "Stopped waiting. The moves continue, and their throttle stays until you \
                           run the command again or cancel them with tarn cluster rebalance \
                           --cancel";
            return Err(CliError::new(ErrorKind::NotReached, message));
        }
        Ok(outcome) => outcome?,
    };
    let text = format!("Reassigned {}.\n", count(moves.len(), "partition"));
    console.report(json!({"moves": moves}), &text);
    Ok(())
}

/// Cancels the moves off `brokers`, or without any all moves.
pub(super) async fn cancel(
    admin: &ClusterAdmin,
    session: &Session<'_>,
    brokers: &[i32],
    options: &Moves,
) -> Result<(), CliError> {
    let console = &session.console;
    let moves = admin.moves_in_progress(brokers).await?;
    if moves
        .iter()
        .any(|moving| moving.to.len() > moving.from.len())
    {
        let text = "Partitions that were gaining replicas keep their earlier number";
        console.add_effects([EffectKind::Protection.with(text)]);
    }
    let rows = table(console.layout, COLUMNS, &moves);
    let plan = format!(
        "Will cancel {}. Completed moves stay:\n{rows}",
        count(moves.len(), "move")
    );
    if session.ask(admin, &options.confirm, json!({"cancelled": moves}), &plan)? {
        let cancelled = admin.cancel_moves(moves).await?;
        let text = format!("Cancelled {}.\n", count(cancelled.len(), "move"));
        console.report(json!({"cancelled": cancelled}), &text);
    }
    Ok(())
}

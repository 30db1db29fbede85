//! Creates a drill and, for `--run`, runs a shell command against it and then deletes it.

use std::collections::BTreeSet;

use tarn_admin::{AdminError, Cancellation, Drill};

/// The value of `--run`, and what it needs.
pub(crate) struct DrillTest<'a> {
    pub(crate) command: &'a str,
    pub(crate) bootstrap: &'a str,
    /// Standard output is reserved for JSON, so the command's goes to standard error.
    pub(crate) json: bool,
}

pub(crate) async fn create(
    drill: &mut Drill<'_>,
    topics: &BTreeSet<String>,
    force: bool,
    test: Option<DrillTest<'_>>,
    cancellation: &Cancellation,
) -> Result<(), AdminError> {
    drill.create(topics, force, cancellation).await?;
    let Some(test) = test else {
        return Ok(());
    };
    let tested = cancellation.unless_aborted(run(drill, test)).await;
    cancellation
        .unless_abandoned(drill.delete())
        .await
        .and(tested)
}

async fn run(drill: &Drill<'_>, test: DrillTest<'_>) -> Result<(), AdminError> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", test.command]).kill_on_drop(true);
    shell.env("TARN_DRILL_PREFIX", drill.prefix());
    shell.env("TARN_DRILL_BOOTSTRAP_SERVER", test.bootstrap);
    if test.json {
        shell.stdout(std::io::stderr());
    }
    let status = shell.status().await;
    let status = status.map_err(|e| AdminError::Failed(format!("Cannot run sh: {e}")))?;
    drill.report_test(status).await
}

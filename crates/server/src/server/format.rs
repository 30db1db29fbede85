//! The migration at the start of a broker. It converts no data, and only raises the format level.

use std::time::Duration;

use tarn_controller::Controller;
use tokio::time::Instant;

const RETRY_EVERY: Duration = Duration::from_millis(200);
/// How often the same reason for the wait is logged.
const TOLD_EVERY: Duration = Duration::from_secs(30);

/// Waits until the cluster has a format level at which this broker runs. Call it before the broker
/// registers or opens a partition, so that an earlier release can return during the wait.
pub(super) async fn migrate(controller: &Controller) {
    let mut told = None;
    while let Err(error) = controller.migrate_format().await {
        let reason = error.to_string();
        let is_due = |(last, at): &(String, Instant)| *last != reason || at.elapsed() >= TOLD_EVERY;
        if told.as_ref().is_none_or(is_due) {
            tracing::warn!("waiting to raise the format level: {reason}");
            told = Some((reason, Instant::now()));
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

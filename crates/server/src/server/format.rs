//! The format level at startup: finalizes a new cluster, recognizes data of format 1, and logs an
//! unfinalized upgrade.

use tarn_controller::{ApiError, Controller};
use tarn_metadata::{FORMAT_FIRST, FORMAT_LATEST, FORMAT_VERSION, feature_records};

use super::directories::SEEN;
use crate::config::Config;
use crate::error::StartError;

/// Must run before the broker registers and records its log directories.
pub(super) async fn check(config: &Config, controller: &Controller) -> Result<(), StartError> {
    let failed = |error: ApiError| StartError::Component {
        component: "the controller",
        reason: error.to_string(),
    };
    controller.finalize_if_new().await.map_err(failed)?;
    let image = controller.image();
    if image.allows_format(FORMAT_LATEST) {
        return Ok(());
    }
    tracing::info!(
        "the upgrade is not finalized, so a rollback is possible; run `tarn features upgrade` once \
         every node runs this release"
    );
    // Format 1 was single-node only, and every later broker writes the file when it starts.
    let is_first = image.feature(FORMAT_VERSION) == 0
        && image.broker(config.node_id).is_some()
        && controller.is_only_voter()
        && controller.kraft_version() == 0
        && image.scram_users().names().next().is_none()
        && matches!(config.metadata_log_dir.join(SEEN).try_exists(), Ok(false));
    if !is_first {
        return Ok(());
    }
    let recorded = controller.submit("record the format", |_, _| {
        Ok::<_, ApiError>((feature_records(FORMAT_VERSION, FORMAT_FIRST), ()))
    });
    recorded.await.map_err(failed)
}

//! Opens a stopped node for `tarn storage recover-quorum`. The recovery itself is in
//! `tarn_controller::recovery`.

use std::collections::BTreeSet;
use std::fs::File;

use tarn_controller::Rules;
pub use tarn_controller::recovery::{Outcome, Recovery};
use tarn_log::LogError;
use tarn_types::NodeId;

use crate::config::Config;
use crate::error::StartError;
use crate::server::settings;
use crate::storage;

/// Plans a recovery. The node cannot start while the returned lock file is open.
pub fn plan(config: &Config, lost: &BTreeSet<NodeId>) -> Result<(Recovery, File), StartError> {
    let path = &config.metadata_log_dir;
    let failed = |reason: String| StartError::Component {
        component: "quorum recovery",
        reason,
    };
    if storage::directory_id(path).is_none() {
        return Err(failed(format!("{} is not formatted", path.display())));
    }
    let lock = tarn_log::take_lock(path).map_err(|error| match error {
        LogError::Locked { .. } => failed("this node is running; stop it first".to_owned()),
        error => failed(error.to_string()),
    })?;
    let identity = storage::identity(config)?;
    let (cluster, directory) = (&identity.cluster_id, identity.metadata_directory_id);
    let settings = settings::controller(config, cluster, directory, &[], Rules::default());
    let recovery = Recovery::plan(&settings, lost).map_err(|error| failed(error.to_string()))?;
    Ok((recovery, lock))
}

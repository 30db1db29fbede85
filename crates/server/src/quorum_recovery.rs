//! Opens a stopped node, and the metadata of the other survivors, for
//! `tarn storage recover-quorum`. The recovery itself is in `tarn_controller::recovery`.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use tarn_controller::Rules;
use tarn_controller::recovery::Survey;
pub use tarn_controller::recovery::{Outcome, Recovery};
use tarn_log::{LogError, MetaProperties};
use tarn_types::{NodeId, topics};

use crate::config::Config;
use crate::error::StartError;
use crate::server::settings;
use crate::storage;

fn failed(reason: impl ToString) -> StartError {
    StartError::Component {
        component: "quorum recovery",
        reason: reason.to_string(),
    }
}

/// Plans a recovery from this node and the metadata directories of the `survivors`. The nodes
/// cannot start from these directories while the returned lock files are open.
pub fn plan(
    config: &Config,
    lost: BTreeSet<NodeId>,
    survivors: &[PathBuf],
    discarded: BTreeSet<NodeId>,
) -> Result<(Recovery, Vec<File>), StartError> {
    let path = &config.metadata_log_dir;
    if storage::directory_id(path).is_none() {
        return Err(failed(format!("{} is not formatted", path.display())));
    }
    let mut locks = vec![lock(path, "this node")?];
    let identity = storage::identity(config)?;
    let (cluster, directory) = (&identity.cluster_id, identity.metadata_directory_id);
    let mut survey = Survey {
        lost,
        discarded,
        ..Survey::default()
    };
    for path in survivors {
        let node = node_of(path, cluster)?;
        if node == config.node_id || survey.copies.insert(node, path.clone()).is_some() {
            return Err(failed(format!(
                "--survivor {} is a second directory of node {node}; leave it out",
                path.display()
            )));
        }
        locks.push(lock(path, &format!("node {node}"))?);
    }
    let settings = settings::controller(config, cluster, directory, &[], Rules::default());
    Ok((Recovery::plan(&settings, &survey).map_err(failed)?, locks))
}

fn lock(path: &Path, node: &str) -> Result<File, StartError> {
    tarn_log::take_lock(path).map_err(|error| match error {
        LogError::Locked { .. } => failed(format!("{node} is running; stop it first")),
        error => failed(error),
    })
}

/// The node whose metadata a directory has. A missing log must not count as an earlier one.
fn node_of(path: &Path, cluster_id: &str) -> Result<NodeId, StartError> {
    let meta = MetaProperties::read(path).map_err(failed)?;
    match meta.filter(|_| path.join(topics::CLUSTER_METADATA_DIR).is_dir()) {
        Some(meta) if meta.cluster_id != cluster_id => Err(failed(format!(
            "--survivor {} belongs to cluster {}, not to {cluster_id}",
            path.display(),
            meta.cluster_id
        ))),
        Some(MetaProperties {
            node_id: Some(id), ..
        }) => Ok(NodeId(id)),
        _ => Err(failed(format!(
            "--survivor {} must contain meta.properties and {} from the metadata directory of a \
             node",
            path.display(),
            topics::CLUSTER_METADATA_DIR
        ))),
    }
}

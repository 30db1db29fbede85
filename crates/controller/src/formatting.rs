//! The first voter set of a quorum whose log names its voters, and the first SCRAM users of a
//! cluster: both are written when a directory is formatted.

use std::collections::BTreeMap;
use std::path::Path;

use tarn_metadata::Record;
use tarn_raft::{DirectoryId, Endpoint as VoterEndpoint, LogEnd, Voter, Voters};
use tarn_types::{NodeId, now_ms, topics};
use tarn_wire::Uuid;

use crate::quorum::voter_records::KRAFT_VERSIONS;
use crate::{ControllerError, Endpoint, atomic_file, snapshot};

/// Kafka's file for the records with which a cluster begins. It has the form of a snapshot.
const BOOTSTRAP_FILE: &str = "bootstrap.checkpoint";

/// One of the first voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialVoter {
    /// Its node id.
    pub id: NodeId,
    /// Id of its metadata directory.
    pub directory_id: Uuid,
    /// Where the other controllers reach it.
    pub endpoint: Endpoint,
}

/// Lets the metadata log in this directory begin with these voters; without any, takes back those
/// of a format that was interrupted. The directory must not be in use.
pub fn write_initial_voters(
    metadata_dir: &Path,
    voters: &[InitialVoter],
) -> Result<(), ControllerError> {
    let dir = metadata_dir.join(topics::CLUSTER_METADATA_DIR);
    if voters.is_empty() {
        return snapshot::delete_first(&dir);
    }
    let voter = |initial: &InitialVoter| {
        let endpoint = VoterEndpoint {
            listener: initial.endpoint.name.to_string(),
            host: initial.endpoint.host.to_string(),
            port: initial.endpoint.port,
        };
        let voter = Voter {
            directory: DirectoryId(initial.directory_id.0),
            endpoints: vec![endpoint],
            kraft_versions: KRAFT_VERSIONS,
        };
        (initial.id, voter)
    };
    let voters: BTreeMap<NodeId, Voter> = voters.iter().map(voter).collect();
    tarn_log::private::create_dir_all(&dir)
        .map_err(|error| ControllerError::file("create", &dir, error))?;
    snapshot::write_first(&dir, &Voters::Dynamic(voters), now_ms())
}

/// Keeps these SCRAM credentials for the first leader of the quorum, which appends them to the log;
/// without any, takes back those of a format that was interrupted.
pub fn write_initial_users(metadata_dir: &Path, users: &[Record]) -> Result<(), ControllerError> {
    let path = metadata_dir.join(BOOTSTRAP_FILE);
    if users.is_empty() {
        return snapshot::delete(&path);
    }
    tarn_log::private::create_dir_all(metadata_dir)
        .map_err(|error| ControllerError::file("create", metadata_dir, error))?;
    let content = snapshot::encode(LogEnd::default(), users, &Voters::default(), now_ms())?;
    atomic_file::replace(&path, &content)
}

/// What [`write_initial_users`] has kept.
pub(crate) fn initial_users(metadata_dir: &Path) -> Result<Vec<Record>, ControllerError> {
    let path = metadata_dir.join(BOOTSTRAP_FILE);
    match path.try_exists() {
        Ok(true) => {}
        Ok(false) => return Ok(Vec::new()),
        Err(error) => return Err(ControllerError::file("read", &path, error)),
    }
    let image = snapshot::load(LogEnd::default(), &path)?.image;
    Ok(image.scram_users().to_records().collect())
}

//! The `quorum-state` file: what this node must remember of elections. JSON in the forms Kafka
//! uses: data version 0 for static quorums, 1 where the log names the voters.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tarn_raft::{DirectoryId, Election, Voters};
use tarn_types::NodeId;
use tarn_wire::Uuid;

use crate::{ControllerError, atomic_file};

/// Largest file that is read; a real one has a few hundred bytes.
const SIZE_MAX: u64 = 1 << 20;

/// The file in a metadata log's directory.
#[derive(Clone, Debug)]
pub(crate) struct QuorumStateFile {
    path: PathBuf,
}

impl QuorumStateFile {
    /// The file of the log in `log_dir`.
    pub(crate) fn new(log_dir: &Path) -> Self {
        Self {
            path: log_dir.join("quorum-state"),
        }
    }

    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// What the file says; `None` if there is none.
    fn value(&self) -> Result<Option<Value>, ControllerError> {
        match fs::metadata(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(ControllerError::file("read", &self.path, error)),
            Ok(metadata) if metadata.len() > SIZE_MAX => {
                return Err(self.bad("the file is too large"));
            }
            Ok(_) => {}
        }
        let text = fs::read(&self.path)
            .map_err(|error| ControllerError::file("read", &self.path, error))?;
        let value = serde_json::from_slice(&text);
        value
            .map(Some)
            .map_err(|error| self.bad(&error.to_string()))
    }

    /// The voters of the configuration as it was when this was stored; none where the log named
    /// them.
    pub(crate) fn configured_voters(&self) -> Result<BTreeSet<NodeId>, ControllerError> {
        let value = self.value()?.unwrap_or_default();
        let voters = value.get("currentVoters").and_then(Value::as_array);
        let id = |voter: &Value| i32::try_from(voter.get("voterId")?.as_i64()?).ok();
        let ids = voters.into_iter().flatten().filter_map(id);
        Ok(ids.map(NodeId).collect())
    }

    /// What is stored; `None` if there is no file. A file that does not parse is an error: it may
    /// hold a vote.
    pub(crate) fn read(&self) -> Result<Option<Election>, ControllerError> {
        let Some(value) = self.value()? else {
            return Ok(None);
        };
        let number = |name: &str| {
            value
                .get(name)
                .and_then(Value::as_i64)
                .and_then(|n| i32::try_from(n).ok())
        };
        let required = |name: &str| {
            number(name).ok_or_else(|| self.bad(&format!("{name} is missing or invalid")))
        };
        let version = required("data_version")?;
        if !(0..=1).contains(&version) {
            return Err(self.bad(&format!("unknown data version {version}")));
        }
        let node = |id: i32| NodeId(id).known();
        let epoch = required("leaderEpoch")?;
        if epoch < 0 {
            return Err(self.bad("the epoch is negative"));
        }
        let directory = match value.get("votedDirectoryId").and_then(Value::as_str) {
            Some(text) => {
                let id: Uuid = text
                    .parse()
                    .map_err(|_| self.bad("votedDirectoryId is not a valid id"))?;
                (!id.is_zero()).then_some(DirectoryId(id.0))
            }
            None if version == 0 => None,
            None => return Err(self.bad("votedDirectoryId is missing or invalid")),
        };
        Ok(Some(Election {
            epoch,
            leader: node(required("leaderId")?),
            voted: node(required("votedId")?),
            voted_directory: directory,
        }))
    }

    /// Stores this state; on return it is on disk.
    pub(crate) fn write(
        &self,
        election: &Election,
        voters: &Voters,
    ) -> Result<(), ControllerError> {
        let id = |node: Option<NodeId>| node.unwrap_or(NodeId::NONE).0;
        let directory = election.voted_directory.map_or(Uuid::ZERO, |id| Uuid(id.0));
        let voters = match voters {
            Voters::Static(ids) => ids.iter().map(|id| json!({ "voterId": id.0 })),
            Voters::Dynamic(_) => {
                let value = json!({
                    "leaderId": id(election.leader),
                    "leaderEpoch": election.epoch,
                    "votedId": id(election.voted),
                    "votedDirectoryId": directory.to_string(),
                    "data_version": 1,
                });
                return atomic_file::replace(&self.path, value.to_string().as_bytes());
            }
        };
        let voters: Vec<Value> = voters.collect();
        let value = json!({
            "clusterId": "",
            "leaderId": id(election.leader),
            "leaderEpoch": election.epoch,
            "votedId": id(election.voted),
            "appliedOffset": 0,
            "currentVoters": voters,
            "data_version": 0,
        });
        atomic_file::replace(&self.path, value.to_string().as_bytes())
    }

    /// What an operator of a quorum of one can do without a copy: its only content is this node's
    /// own vote, and a new epoch is above it.
    pub(crate) fn remedy(epoch: i32, me: NodeId) -> String {
        format!(
            "restore the file from a backup or, if this node is the only voter, write \
             {{\"leaderId\":-1,\"leaderEpoch\":{epoch},\"votedId\":-1,\
             \"currentVoters\":[{{\"voterId\":{me}}}],\"data_version\":0}} into it"
        )
    }

    fn bad(&self, what: &str) -> ControllerError {
        ControllerError::BadFile {
            path: self.path.clone(),
            reason: format!("invalid election state: {what}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = QuorumStateFile::new(dir.path());
        assert_eq!(file.read().unwrap(), None);
        let mut election = Election {
            epoch: 7,
            voted: Some(NodeId(3)),
            ..Election::default()
        };
        let three = Voters::Static([1, 2, 3].map(NodeId).into());
        file.write(&election, &three).unwrap();
        assert_eq!(file.read().unwrap(), Some(election));
        assert_eq!(file.configured_voters().unwrap(), three.ids());
        election.voted_directory = Some(DirectoryId([9; 16]));
        file.write(&election, &Voters::default()).unwrap();
        assert_eq!(file.read().unwrap(), Some(election));
    }

    #[test]
    fn a_half_written_file_is_an_error_not_a_fresh_start() {
        let dir = tempfile::tempdir().unwrap();
        let file = QuorumStateFile::new(dir.path());
        let path = dir.path().join("quorum-state");
        for voters in [Voters::Static([NodeId(1)].into()), Voters::default()] {
            file.write(&Election::default(), &voters).unwrap();
            let whole = fs::read(&path).unwrap();
            for cut in 0..whole.len() {
                fs::write(&path, &whole[..cut]).unwrap();
                assert!(file.read().is_err(), "cut at {cut}");
            }
        }
    }
}

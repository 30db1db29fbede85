//! Why a repair has not finished. The messages appear in notices.

use tarn_log::LogError;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_source::seam::SourceError;
use tarn_types::NodeId;

#[derive(Debug, thiserror::Error)]
pub(super) enum RepairError {
    #[error("waiting until the partition is mirroring and has caught up")]
    NotCaughtUp,
    #[error("waiting until the consistent point has passed the compacted records")]
    Held,
    #[error("waiting for the replica on broker {0}")]
    Replica(NodeId),
    #[error("waiting until every replica has the remote records on disk")]
    Tiered,
    #[error("a replica cannot be read while mirror.enable is false")]
    MirroringDisabled,
    #[error("the log or its leader changed; retrying")]
    Changed,
    #[error("the log was compacted while it was read, which took over half of delete.retention.ms")]
    TooSlow,
    #[error("no records were returned at offset {0}")]
    NoRecords(i64),
    #[error("cannot read the replica on broker {0}: {1}")]
    Peer(NodeId, MirrorError),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Log(LogError),
}

impl From<LogError> for RepairError {
    fn from(error: LogError) -> RepairError {
        match error {
            LogError::Superseded => RepairError::Changed,
            other => RepairError::Log(other),
        }
    }
}

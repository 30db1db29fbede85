//! The errors of this crate.

use tarn_archive::ArchiveError;
use tarn_controller::ControllerError;
use tarn_log::LogError;

/// Why the bucket could not be brought up to date.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    /// A request to the bucket has failed.
    #[error(transparent)]
    Bucket(#[from] ArchiveError),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The metadata cannot be changed.
    #[error(transparent)]
    Metadata(#[from] ControllerError),
    /// The bucket has no usable manifest of a partition.
    #[error("{0}. Put the objects back, or give them up for good with tarn mirror replace-bucket")]
    ManifestLost(ArchiveError),
    /// The bucket has a token that this cluster has not committed.
    #[error(
        "another cluster writes to this archive, so this cluster uploads and deletes nothing. One \
         of them was started from a copy of the other's disks. Stop the copy, or give it another \
         archive.url. If the other cluster is gone for good, take over with tarn mirror \
         replace-bucket"
    )]
    SecondWriter,
    /// A new manifest lacks records that are no longer on disk.
    #[error("the manifest has no object with the remote offset {0}")]
    Incomplete(i64),
    /// The state on which some work was based is no longer that of the metadata.
    #[error("the partition's state in the archive has changed in the meantime")]
    Superseded,
}

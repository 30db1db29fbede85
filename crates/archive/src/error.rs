//! The errors of this crate.

use std::sync::Arc;

use tarn_log::LogError;

/// Why the archive cannot be read or written.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The bucket has no object of this name.
    #[error("{0} is missing")]
    Missing(Arc<str>),
    /// An object or a file differs from what was written.
    #[error("{name} is corrupt: {reason}")]
    Corrupt {
        /// Its name.
        name: Arc<str>,
        /// What is wrong.
        reason: Arc<str>,
    },
    /// A request has failed. A retry may succeed.
    #[error("{0}")]
    Request(Arc<str>),
    /// The bucket has rejected the credentials, or they lack a permission.
    #[error("{0}")]
    Denied(Arc<str>),
    /// The local log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl ArchiveError {
    pub(crate) fn corrupt(name: &str, reason: impl ToString) -> ArchiveError {
        ArchiveError::Corrupt {
            name: name.into(),
            reason: reason.to_string().into(),
        }
    }
}

impl From<tokio::task::JoinError> for ArchiveError {
    fn from(error: tokio::task::JoinError) -> ArchiveError {
        ArchiveError::Request(error.to_string().into())
    }
}

impl From<ArchiveError> for LogError {
    fn from(error: ArchiveError) -> LogError {
        LogError::Remote {
            reason: error.to_string().into(),
            is_corrupt: matches!(error, ArchiveError::Corrupt { .. }),
        }
    }
}

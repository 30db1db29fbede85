//! Why a command fails, and its exit code. Messages are complete lines for standard error.

use tarn_admin::{AdminError, ErrorKind};

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CliError {
    /// The command line of a script is wrong; the message ends with its usage.
    #[error("{0}")]
    Usage(String),
    /// Any other failure with exit code 1.
    #[error("{0}")]
    Failed(String),
    /// Parts of the command failed, and each has been reported on standard error already.
    #[error("")]
    Partly,
    /// A mirror workflow failed.
    #[error("{message}")]
    Admin {
        kind: ErrorKind,
        message: String,
        /// The class name that the scripts print in front of the message, as Kafka's do.
        exception: Option<String>,
    },
}

impl CliError {
    /// [`CliError::Failed`] with a message, or with that of another error.
    pub(crate) fn failed(text: impl std::fmt::Display) -> Self {
        CliError::Failed(text.to_string())
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        CliError::Admin {
            kind,
            message: message.into(),
            exception: None,
        }
    }

    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            CliError::Usage(_) => ErrorKind::Usage,
            CliError::Failed(_) => ErrorKind::Failed,
            CliError::Partly => ErrorKind::Incomplete,
            CliError::Admin { kind, .. } => *kind,
        }
    }

    /// The exit code of the process.
    pub(crate) fn exit_code(&self) -> u8 {
        match self.kind() {
            ErrorKind::NotReached => 2,
            ErrorKind::Different => 3,
            ErrorKind::NotReady => 4,
            ErrorKind::Undetermined => 5,
            _ => 1,
        }
    }
}

impl From<AdminError> for CliError {
    fn from(error: AdminError) -> CliError {
        CliError::Admin {
            kind: error.kind(),
            message: error.to_string(),
            exception: match error {
                AdminError::Rejected { exception, .. } => exception,
                _ => None,
            },
        }
    }
}

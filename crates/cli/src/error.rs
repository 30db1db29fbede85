//! Why a command fails, with its exit code. Texts are complete lines for standard error.
//!
//! Not here: printing them, and the texts for a cluster's error codes (`mirrors::failure`).

/// A failed command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CliError {
    /// The command line is wrong; the text is followed by the usage of the tool.
    #[error("{0}")]
    Usage(String),
    /// Anything else that ends with exit code 1.
    #[error("{0}")]
    Failed(String),
    /// Some topics of the command failed; each has been named on standard error already.
    #[error("")]
    Partly,
    /// The change was accepted, but not everything reached the target state in time.
    #[error("{0}")]
    TimedOut(String),
    /// The command did its work, and found that two logs differ.
    #[error("{0}")]
    Differs(String),
}

impl CliError {
    /// [`CliError::Failed`] with a text, or with what another error says.
    pub(crate) fn failed(text: impl std::fmt::Display) -> Self {
        CliError::Failed(text.to_string())
    }

    /// The exit code of the process.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            CliError::TimedOut(_) => 2,
            CliError::Differs(_) => 3,
            _ => 1,
        }
    }
}

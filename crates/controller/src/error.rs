//! Errors of this crate: what callers get ([`ApiError`], a Kafka code with a text) and what stops
//! the controller ([`ControllerError`]).
//!
//! Owns the one mapping of the latter to the former.

use std::path::PathBuf;
use std::sync::Arc;

use tarn_log::LogError;
use tarn_metadata::{InvalidConfig, MetadataError};
use tarn_raft::RaftError;
use tarn_types::NodeId;
use tarn_wire::{ErrorCode, Str};

/// A refusal with the code and the text that the client gets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// Kafka's error code.
    pub code: ErrorCode,
    /// One sentence that says what to do.
    pub message: String,
}

impl ApiError {
    /// A refusal.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// The text for a nullable message field.
    pub fn text(&self) -> Option<Str> {
        Some(Str::from(self.message.as_str()))
    }
}

/// The error code and error message fields of a response.
pub(crate) fn code_and_text(outcome: Result<(), ApiError>) -> (i16, Option<Str>) {
    outcome.map_or_else(
        |error| (error.code.0, error.text()),
        |()| (ErrorCode::NONE.0, None),
    )
}

impl From<InvalidConfig> for ApiError {
    fn from(error: InvalidConfig) -> Self {
        Self::new(ErrorCode::INVALID_CONFIG, error.to_string())
    }
}

impl From<MetadataError> for ApiError {
    fn from(error: MetadataError) -> Self {
        Self::new(ErrorCode::UNKNOWN_SERVER_ERROR, error.to_string())
    }
}

impl From<ControllerError> for ApiError {
    fn from(error: ControllerError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

/// What keeps the controller from starting or going on. Cheap to clone: one failed write is told to
/// every waiter.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControllerError {
    /// It stopped after a failed write, or what it read contradicts what it knows; only a restart
    /// helps.
    #[error("controller halted: {0}")]
    Halted(Arc<str>),
    /// It was shut down.
    #[error("controller is shut down")]
    ShutDown,
    /// Another node leads the quorum, or none does yet.
    #[error("this node is not the active controller (epoch {epoch}, leader {leader})")]
    NotLeader {
        /// Present epoch.
        epoch: i32,
        /// Its leader, [`NodeId::NONE`] if unknown.
        leader: NodeId,
    },
    /// This node is cut off, or the quorum is down. The decision was not made.
    #[error(
        "node {node} has had no contact with an active controller for {seconds} s; use another \
         broker, or check that a majority of the controllers is running and reachable"
    )]
    NoContact {
        /// This node.
        node: NodeId,
        /// The time since the last contact.
        seconds: u64,
    },
    /// The queue of decisions that wait for a majority of the voters is full.
    #[error(
        "{waiting} metadata changes are waiting for a majority of the controllers; check that the \
         other controllers are running and reachable"
    )]
    NoMajority {
        /// How many wait.
        waiting: usize,
    },
    /// The metadata quorum had no leader, or none that got anywhere, for too long.
    #[error(
        "the metadata quorum did not commit the change within {waited_ms} ms; it may or may not \
         have been applied"
    )]
    Undecided {
        /// How long the caller waited.
        waited_ms: i64,
    },
    /// The active controller cannot write what this node decided.
    #[error("the active controller rejected the change: {reason}")]
    Refused {
        /// Kafka's code.
        code: ErrorCode,
        /// Its text.
        reason: Arc<str>,
    },
    /// One decision produced more records than a transaction may hold.
    #[error(
        "{name} would write {records} metadata records, at most {max} are allowed: split the \
         request"
    )]
    TooManyRecords {
        /// The decision.
        name: &'static str,
        /// What it wanted.
        records: usize,
        /// The limit.
        max: usize,
    },
    /// The metadata log failed.
    #[error("metadata log: {0}")]
    Log(#[from] LogError),
    /// A record does not make sense.
    #[error("metadata log: {0}")]
    Metadata(#[from] MetadataError),
    /// A batch does not make sense.
    #[error("metadata log: {0}")]
    Batch(#[from] tarn_records::RecordsError),
    /// The quorum cannot be joined.
    #[error("metadata quorum: {0}")]
    Raft(#[from] RaftError),
    /// A file cannot be read or written.
    #[error("cannot {what} {}: {source}", path.display())]
    File {
        /// What was tried.
        what: &'static str,
        /// On which file.
        path: PathBuf,
        /// The system's answer.
        source: Arc<std::io::Error>,
    },
    /// A file does not hold what it must hold.
    #[error("{}: {reason}", path.display())]
    BadFile {
        /// The file.
        path: PathBuf,
        /// What is wrong and what to do.
        reason: String,
    },
}

impl ControllerError {
    /// Whether only disk space is missing.
    pub(crate) fn is_no_space(&self) -> bool {
        use std::io::ErrorKind::{QuotaExceeded, StorageFull};
        match self {
            Self::Log(LogError::NoSpace { .. }) => true,
            Self::File { source, .. } => matches!(source.kind(), StorageFull | QuotaExceeded),
            _ => false,
        }
    }

    /// Whether what is missing (space, descriptors) may be there later.
    pub(crate) fn is_shortage(&self) -> bool {
        match self {
            Self::Log(error) => error.is_shortage(),
            Self::File { source, .. } => self.is_no_space() || tarn_log::is_shortage(source),
            _ => false,
        }
    }

    /// Kafka's code for a caller.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader { .. } | Self::NoContact { .. } | Self::ShutDown => {
                ErrorCode::NOT_CONTROLLER
            }
            Self::Refused { code, .. } => *code,
            Self::NoMajority { .. } | Self::Undecided { .. } => ErrorCode::REQUEST_TIMED_OUT,
            Self::TooManyRecords { .. } => ErrorCode::POLICY_VIOLATION,
            Self::Halted(_) | Self::Log(_) => ErrorCode::KAFKA_STORAGE_ERROR,
            _ => ErrorCode::UNKNOWN_SERVER_ERROR,
        }
    }

    pub(crate) fn file(what: &'static str, path: &std::path::Path, source: std::io::Error) -> Self {
        Self::File {
            what,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }
}

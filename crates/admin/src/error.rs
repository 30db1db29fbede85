//! Why a workflow fails. Every message is complete and can be shown to an operator as it is.

use serde::Serialize;
use tarn_client::{ClientError, ConnectFault};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;

use crate::failback_choices::{self, OpenChoice};

// The numbers of the protocol revision of April 2026.
const UNKNOWN_MIRROR: ErrorCode = ErrorCode(136);
const MIRROR_AUTHORIZATION_FAILED: ErrorCode = ErrorCode(143);

/// A failed workflow, or a failed step of one.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AdminError {
    /// The bootstrap servers cannot be reached, or they reject the login.
    #[error(
        "Cannot {} the cluster at {bootstrap}: {source}",
        reach_or_log_in(source)
    )]
    Unreachable {
        /// The addresses, as given.
        bootstrap: String,
        /// The connection error.
        source: Box<ClientError>,
    },
    /// One broker cannot be reached.
    #[error("Broker {0} did not respond: {1}")]
    BrokerUnreachable(NodeId, Box<ClientError>),
    /// A request got no usable response.
    #[error("{0}")]
    Client(Box<ClientError>),
    /// A broker responded with an error code.
    #[error("{message}")]
    Rejected {
        /// An unknown mirror and a denial have their numbers of April 2026 in every revision.
        code: ErrorCode,
        /// The broker's message, or the meaning of the code.
        message: String,
        /// The exception that Kafka's tools print in front of the message, if any.
        exception: Option<String>,
    },
    /// The mirror does not exist.
    #[error("Mirror '{0}' not found")]
    UnknownMirror(String),
    /// The caller may not describe the mirror, which may or may not exist.
    #[error("Cannot describe mirror '{0}': you lack the DESCRIBE permission on it")]
    HiddenMirror(String),
    /// This broker, user, group or ACL does not exist.
    #[error("{0} not found")]
    NotFound(String),
    /// These topic names do not exist.
    #[error("{} not found: {}", topic_or_topics(.0), .0.join(", "))]
    UnknownTopics(Vec<String>),
    /// The source does not list these topics.
    #[error(
        "{} not found at the source: {}. Check the spelling, and the mirror's DESCRIBE permission \
         there",
        topic_or_topics(.0),
        .0.join(", ")
    )]
    NotAtSource(Vec<String>),
    /// These patterns match no topic.
    #[error("No topics matching pattern '{}' found", .0.join(","))]
    NoMatch(Vec<String>),
    /// An argument is invalid.
    #[error("{0}")]
    InvalidArgument(String),
    /// The state of the cluster does not allow the workflow.
    #[error("{0}")]
    Precondition(String),
    /// A failback would end wrong until the operator has made these choices.
    #[error("{}.\n{}", failback_choices::heading(.0), failback_choices::text(.0).trim_end())]
    OpenChoices(Vec<OpenChoice>),
    /// A condition that is not met yet. The step may succeed when it is retried.
    #[error("{0}")]
    Retriable(String),
    /// A timeout, a failed partition or an abort kept the topics from reaching the new state.
    #[error("{0}")]
    NotReached(String),
    /// The readiness check, which the mirror requires, does not pass.
    #[error("{0}")]
    NotReady(String),
    /// The source and the destination differ.
    #[error("{0}")]
    Differs(String),
    /// Part of the work was done. One line for each part that was not.
    #[error("{}", .0.join("\n"))]
    Incomplete(Vec<String>),
    /// The caller cancelled the workflow.
    #[error("interrupted")]
    Interrupted,
    /// Any other failure, such as a malformed response.
    #[error("{0}")]
    Failed(String),
}

fn topic_or_topics(names: &[String]) -> &'static str {
    if names.len() == 1 { "Topic" } else { "Topics" }
}

fn reach_or_log_in(error: &ClientError) -> &'static str {
    if error.fault() == ConnectFault::Rejected {
        "log in to"
    } else {
        "reach"
    }
}

/// Whether the credentials or the request are at fault, and not the availability of the cluster.
fn is_rejection(error: &ClientError) -> bool {
    error.fault() != ConnectFault::NoResponse || error.code().is_some_and(|it| !it.is_retriable())
}

/// The class of an [`AdminError`], from which a front end derives an exit code or a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ErrorKind {
    /// An argument is invalid.
    Usage,
    /// The operator did not confirm the change. Only a front end reports this.
    NotConfirmed,
    /// The mirror, a topic or another named resource does not exist.
    NotFound,
    /// A retry may succeed.
    Unavailable,
    /// The cluster or its state does not allow it.
    Rejected,
    /// Only a part was done.
    Incomplete,
    /// The new state was not reached.
    NotReached,
    /// The source and the destination differ.
    Different,
    /// An item of a readiness check failed.
    NotReady,
    /// No item of a readiness check failed, but some are unknown.
    Undetermined,
    /// Anything else.
    Failed,
}

impl AdminError {
    /// The class of the error.
    pub fn kind(&self) -> ErrorKind {
        use AdminError::*;
        match self {
            Unreachable { source, .. } | BrokerUnreachable(_, source) | Client(source)
                if is_rejection(source) =>
            {
                ErrorKind::Rejected
            }
            Unreachable { .. } | BrokerUnreachable(..) | Client(_) | Retriable(_) => {
                ErrorKind::Unavailable
            }
            Rejected { code, .. } if code.is_retriable() => ErrorKind::Unavailable,
            Rejected { code, .. } if *code == UNKNOWN_MIRROR => ErrorKind::NotFound,
            Rejected { .. } | HiddenMirror(_) | Precondition(_) | OpenChoices(_) => {
                ErrorKind::Rejected
            }
            UnknownMirror(_) | UnknownTopics(_) | NotAtSource(_) | NoMatch(_) | NotFound(_) => {
                ErrorKind::NotFound
            }
            InvalidArgument(_) => ErrorKind::Usage,
            NotReached(_) => ErrorKind::NotReached,
            NotReady(_) => ErrorKind::NotReady,
            Differs(_) => ErrorKind::Different,
            Incomplete(_) => ErrorKind::Incomplete,
            Interrupted | Failed(_) => ErrorKind::Failed,
        }
    }

    /// Whether a broker, in the protocol revision of April 2026, denied a permission.
    pub fn is_denial(&self) -> bool {
        let denials = [
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            MIRROR_AUTHORIZATION_FAILED,
        ];
        matches!(self, AdminError::Rejected { code, .. } if denials.contains(code))
    }

    /// `Ok` if there are no `problems`.
    pub(crate) fn unless_empty(problems: Vec<String>) -> Result<(), AdminError> {
        match problems.is_empty() {
            true => Ok(()),
            false => Err(AdminError::Incomplete(problems)),
        }
    }

    /// Whether a workflow tries the step again. A login that has succeeded before may fail only
    /// briefly, for example while an identity provider restarts.
    pub fn is_retriable(&self) -> bool {
        matches!(
            self,
            AdminError::Client(_) | AdminError::BrokerUnreachable(..)
        ) || self.kind() == ErrorKind::Unavailable
    }

    /// For steps that are retried whatever their error is.
    pub fn into_retriable(self) -> AdminError {
        AdminError::Retriable(self.to_string())
    }

    /// An [`AdminError::Failed`] with the text of `cause`.
    pub fn failed(cause: impl std::fmt::Display) -> AdminError {
        AdminError::Failed(cause.to_string())
    }
}

impl From<ClientError> for AdminError {
    fn from(error: ClientError) -> AdminError {
        AdminError::Client(Box::new(error))
    }
}

//! Why mirror requests are refused, and the number of each reason in each revision of the protocol
//! (docs/development/mirror-protocol.md §6).

use std::borrow::Cow;

use tarn_controller::{ApiError, ControllerError};
use tarn_coordinator::CoordinatorError;
use tarn_mirror_model::config::InvalidConfig;
use tarn_types::LeaderEpoch;
use tarn_wire::{ErrorCode, ProtocolRevision};

/// Why a mirror request, or one topic of it, is refused. Symbolic: numbers exist only at the
/// connection's edge ([`MirrorError::code`]).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// The name breaks the rules.
    #[error("{0}")]
    InvalidName(String),
    /// No such mirror.
    #[error("Mirror '{0}' not found")]
    UnknownMirror(String),
    /// Create of one that exists.
    #[error("Mirror '{0}' already exists")]
    AlreadyExists(String),
    /// A bad configuration key or value.
    #[error("{0}")]
    InvalidConfig(String),
    /// The request itself makes no sense.
    #[error("{0}")]
    InvalidRequest(String),
    /// The topic is a member of another mirror, or of this one already.
    #[error("{0}")]
    TopicAlreadyInMirror(String),
    /// The topic is in no mirror, or in another one.
    #[error("{0}")]
    TopicNotInMirror(String),
    /// The topic exists and is in no mirror.
    #[error("Topic '{0}' is not in any mirror")]
    TopicInNoMirror(String),
    /// Resume of a topic that is not paused.
    #[error("Topic '{0}' is not paused")]
    TopicNotPaused(String),
    /// Pause or resume of a topic that is being removed or has been.
    #[error("Topic '{0}' has been removed from mirroring; add it again to mirror it")]
    TopicBeingRemoved(String),
    /// Delete while topics are active or paused.
    #[error("Mirror '{mirror}' still has active or paused topic '{topic}'")]
    NotEmpty {
        /// The mirror.
        mirror: String,
        /// One topic that holds it.
        topic: String,
    },
    /// The state does not fit (July only).
    #[error("{0}")]
    InvalidStates(String),
    /// The topic is paused, not stopped (July only).
    #[error("Topic '{0}' is paused in this mirror; resume it instead")]
    TopicNotStopped(String),
    /// The request's topic id is not that of the topic.
    #[error("{0}")]
    InconsistentTopicId(String),
    /// The id or the name belongs to another topic.
    #[error("{0}")]
    TopicExists(String),
    /// No such topic.
    #[error("Topic '{0}' does not exist")]
    UnknownTopic(String),
    /// The source does not have the topic.
    #[error("Topic '{0}' does not exist at the source")]
    NotAtSource(String),
    /// The source cannot say now whether it has the topic.
    #[error("cannot determine whether the source has topic '{topic}'; retry: {reason}")]
    SourceUndecided {
        /// The topic.
        topic: String,
        /// What the source said.
        reason: String,
    },
    /// The id of no topic.
    #[error("no topic has id {0}")]
    UnknownTopicId(String),
    /// A name no topic may have, or one that clashes.
    #[error("{0}")]
    InvalidTopic(String),
    /// Cannot place the replicas.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// The source has to be asked and cannot be.
    #[error("Cannot reach the source of mirror '{mirror}': {reason}")]
    SourceUnreachable {
        /// The mirror.
        mirror: String,
        /// Why.
        reason: String,
    },
    /// A loop of mirrors would close.
    #[error("{0}")]
    Loop(String),
    /// The feature is off.
    #[error("Cluster mirroring requires mirror.version >= 1.")]
    FeatureOff,
    /// The coordinator is replaying its log.
    #[error("the mirror coordinator is loading; retry")]
    CoordinatorLoading,
    /// Another broker coordinates this key.
    #[error("this broker is not the coordinator for that mirror partition")]
    NotCoordinator,
    /// Only brokers may ask this, and the caller is not known to be one.
    #[error(
        "{0} is accepted only from brokers of this cluster: it requires CLUSTER_ACTION or, \
         without an authorizer, a connection from this host or on the inter.broker.listener.name \
         listener"
    )]
    BrokersOnly(&'static str),
    /// The caller lacks a right on the mirror.
    #[error("{0}")]
    NotAllowed(String),
    /// A write that leaves a fence out.
    #[error(
        "a mirror state write requires a leader epoch, a state epoch and a change offset; the \
         {fence} is missing"
    )]
    Unfenced {
        /// What is missing.
        fence: &'static str,
    },
    /// The writer claims an epoch or a change offset that this coordinator has not heard of.
    #[error("{what} {given} is unknown to this coordinator; the latest is {known}")]
    UnknownFence {
        /// Which number.
        what: &'static str,
        /// Of the writer.
        given: i64,
        /// In this node's metadata.
        known: i64,
    },
    /// The writer is not the newest leader.
    #[error("leader epoch {given} is older than {known}")]
    FencedLeaderEpoch {
        /// Of the writer.
        given: LeaderEpoch,
        /// On record.
        known: LeaderEpoch,
    },
    /// The writer acts under a desired state that is not the newest.
    #[error("the change offset {given} is older than {known}")]
    FencedChangeOffset {
        /// Of the writer.
        given: i64,
        /// On record.
        known: i64,
    },
    /// Compare-and-set lost.
    #[error("the write expected state epoch {given}, but the stored epoch is {known}")]
    FencedStateEpoch {
        /// Expected by the writer.
        given: i32,
        /// On record.
        known: i32,
    },
    /// An error of another crate, with its Kafka code.
    #[error("{text}")]
    Other {
        /// Kafka's code.
        code: ErrorCode,
        /// For the caller.
        text: String,
    },
}

/// Numbers of mirror errors in the April 2026 revision (July renumbered most of them).
mod april {
    pub(super) const INVALID_MIRROR_NAME: i16 = 135;
    pub(super) const UNKNOWN_MIRROR: i16 = 136;
    pub(super) const TOPIC_ALREADY_IN_MIRROR: i16 = 137;
    pub(super) const TOPIC_NOT_IN_MIRROR: i16 = 138;
    pub(super) const MIRROR_TOPIC_NOT_PAUSED: i16 = 140;
    pub(super) const MIRROR_TOPIC_BEING_REMOVED: i16 = 141;
    pub(super) const MIRROR_NOT_EMPTY: i16 = 142;
    pub(super) const MIRROR_AUTHORIZATION_FAILED: i16 = 143;
}

/// Numbers of mirror errors in the July 2026 revision.
mod july {
    pub(super) const CLUSTER_MIRROR_ALREADY_EXISTS: i16 = 136;
    pub(super) const UNKNOWN_CLUSTER_MIRROR: i16 = 137;
    pub(super) const TOPIC_ALREADY_IN_CLUSTER_MIRROR: i16 = 138;
    pub(super) const TOPIC_NOT_IN_CLUSTER_MIRROR: i16 = 139;
    pub(super) const MIRROR_TOPIC_NOT_PAUSED: i16 = 141;
    pub(super) const MIRROR_TOPIC_BEING_STOPPED: i16 = 142;
    pub(super) const CLUSTER_MIRROR_NOT_EMPTY: i16 = 143;
    pub(super) const CLUSTER_MIRROR_AUTHORIZATION_FAILED: i16 = 144;
    pub(super) const INVALID_CLUSTER_MIRROR_STATES: i16 = 145;
    pub(super) const MIRROR_TOPIC_NOT_STOPPED: i16 = 146;
}

impl MirrorError {
    /// The number for a caller of this revision (docs/development/mirror-protocol.md §6, with those
    /// of July alone mapped for April callers).
    pub fn code(&self, revision: ProtocolRevision) -> i16 {
        use MirrorError as E;
        let invalid = ErrorCode::INVALID_REQUEST.0;
        let (april_code, july_code) = match self {
            E::InvalidName(_) => (april::INVALID_MIRROR_NAME, invalid),
            E::UnknownMirror(_) | E::TopicInNoMirror(_) => {
                (april::UNKNOWN_MIRROR, july::UNKNOWN_CLUSTER_MIRROR)
            }
            E::AlreadyExists(_) => (invalid, july::CLUSTER_MIRROR_ALREADY_EXISTS),
            E::TopicAlreadyInMirror(_) => (
                april::TOPIC_ALREADY_IN_MIRROR,
                july::TOPIC_ALREADY_IN_CLUSTER_MIRROR,
            ),
            E::TopicNotInMirror(_) => (
                april::TOPIC_NOT_IN_MIRROR,
                july::TOPIC_NOT_IN_CLUSTER_MIRROR,
            ),
            E::TopicNotPaused(_) => (
                april::MIRROR_TOPIC_NOT_PAUSED,
                july::MIRROR_TOPIC_NOT_PAUSED,
            ),
            E::TopicBeingRemoved(_) => (
                april::MIRROR_TOPIC_BEING_REMOVED,
                july::MIRROR_TOPIC_BEING_STOPPED,
            ),
            E::NotEmpty { .. } => (april::MIRROR_NOT_EMPTY, july::CLUSTER_MIRROR_NOT_EMPTY),
            E::InvalidStates(_) | E::Loop(_) => (invalid, july::INVALID_CLUSTER_MIRROR_STATES),
            E::TopicNotStopped(_) => (invalid, july::MIRROR_TOPIC_NOT_STOPPED),
            E::NotAllowed(_) => (
                april::MIRROR_AUTHORIZATION_FAILED,
                july::CLUSTER_MIRROR_AUTHORIZATION_FAILED,
            ),
            other => return other.stock_code(),
        };
        if revision == ProtocolRevision::April2026 {
            april_code
        } else {
            july_code
        }
    }

    /// Errors that have Kafka's own numbers in every revision.
    fn stock_code(&self) -> i16 {
        use MirrorError as E;
        match self {
            E::InvalidConfig(_) => ErrorCode::INVALID_CONFIG.0,
            E::InconsistentTopicId(_) => ErrorCode::INCONSISTENT_TOPIC_ID.0,
            E::TopicExists(_) => ErrorCode::TOPIC_ALREADY_EXISTS.0,
            E::UnknownTopic(_) | E::NotAtSource(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
            E::InvalidTopic(_) => ErrorCode::INVALID_TOPIC_EXCEPTION.0,
            E::InvalidReplicationFactor(_) => ErrorCode::INVALID_REPLICATION_FACTOR.0,
            E::FeatureOff => ErrorCode::UNSUPPORTED_VERSION.0,
            E::CoordinatorLoading => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0,
            E::NotCoordinator => ErrorCode::NOT_COORDINATOR.0,
            E::BrokersOnly(_) => ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0,
            E::FencedLeaderEpoch { .. } | E::FencedChangeOffset { .. } | E::Unfenced { .. } => {
                ErrorCode::FENCED_LEADER_EPOCH.0
            }
            E::UnknownFence { .. } => ErrorCode::UNKNOWN_LEADER_EPOCH.0,
            E::UnknownTopicId(_) => ErrorCode::UNKNOWN_TOPIC_ID.0,
            E::FencedStateEpoch { .. } => ErrorCode::FENCED_STATE_EPOCH.0,
            E::Other { code, .. } => code.0,
            // The text carries the reason; a number of its own would be unknown to every client.
            _ => ErrorCode::INVALID_REQUEST.0,
        }
    }

    /// Whether a write came too late: somebody else has written since the writer read. Also as
    /// another broker answers it.
    pub(crate) fn is_fence(&self) -> bool {
        let code = ErrorCode(self.stock_code());
        code == ErrorCode::FENCED_STATE_EPOCH || code == ErrorCode::FENCED_LEADER_EPOCH
    }

    /// Text for the caller.
    pub fn message(&self) -> Cow<'_, str> {
        Cow::Owned(self.to_string())
    }
}

impl From<ControllerError> for MirrorError {
    fn from(error: ControllerError) -> MirrorError {
        MirrorError::Other {
            code: error.code(),
            text: error.to_string(),
        }
    }
}

impl From<CoordinatorError> for MirrorError {
    fn from(error: CoordinatorError) -> MirrorError {
        match error {
            CoordinatorError::Loading { .. } => MirrorError::CoordinatorLoading,
            CoordinatorError::NotCoordinator { .. } => MirrorError::NotCoordinator,
            other => MirrorError::Other {
                code: other.code(),
                text: other.to_string(),
            },
        }
    }
}

impl From<InvalidConfig> for MirrorError {
    fn from(error: InvalidConfig) -> MirrorError {
        MirrorError::InvalidConfig(error.0)
    }
}

/// For stock APIs, whose clients know no mirror error: the July numbers would be foreign, so
/// unknown ones become an invalid request.
pub fn api_error(error: MirrorError) -> ApiError {
    let code = match &error {
        MirrorError::UnknownMirror(_) => tarn_wire::ErrorCode::INVALID_REQUEST,
        MirrorError::NotAllowed(_) => tarn_wire::ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        other => tarn_wire::ErrorCode(other.code(ProtocolRevision::April2026)),
    };
    ApiError::new(code, error.to_string())
}

/// A retriable error: a coordinator or another broker cannot serve the request now.
pub fn unavailable(reason: impl ToString) -> MirrorError {
    MirrorError::Other {
        code: ErrorCode::COORDINATOR_NOT_AVAILABLE,
        text: reason.to_string(),
    }
}

/// Text of a mirror whose source answers with another cluster id than the stored one.
pub fn wrong_cluster_text(stored: &str, found: &str) -> String {
    format!(
        "the source is a different cluster: its id is {found}, but this mirror was created for \
         {stored}; correct bootstrap.servers and add the topics again"
    )
}

/// The error for an action of a later release. Tools recognize it by its text.
pub fn unknown_action(number: i8) -> MirrorError {
    MirrorError::InvalidRequest(format!("unknown action {number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table of docs/development/mirror-protocol.md §6.
    #[test]
    fn numbers_are_the_documented_ones() {
        let page = include_str!("../../../docs/development/mirror-protocol.md");
        let x = || "x".to_owned();
        let not_empty = MirrorError::NotEmpty {
            mirror: x(),
            topic: x(),
        };
        for (meaning, error) in [
            ("a name breaks the rules", MirrorError::InvalidName(x())),
            (
                "unknown mirror; a topic in no mirror",
                MirrorError::UnknownMirror(x()),
            ),
            ("the mirror exists already", MirrorError::AlreadyExists(x())),
            (
                "the topic is in a mirror already",
                MirrorError::TopicAlreadyInMirror(x()),
            ),
            (
                "the topic is not in this mirror",
                MirrorError::TopicNotInMirror(x()),
            ),
            ("the topic is not paused", MirrorError::TopicNotPaused(x())),
            (
                "the topic is being removed, or has been",
                MirrorError::TopicBeingRemoved(x()),
            ),
            ("the mirror is not empty", not_empty),
            ("no right on the mirror", MirrorError::NotAllowed(x())),
            (
                "the state does not fit; a loop of mirrors",
                MirrorError::InvalidStates(x()),
            ),
            (
                "the topic is paused, not stopped",
                MirrorError::TopicNotStopped(x()),
            ),
        ] {
            let april = error.code(ProtocolRevision::April2026);
            let july = error.code(ProtocolRevision::July2026);
            let row = format!("| {meaning} | {april} | {july} |");
            assert!(page.contains(&row), "{row}");
        }
    }
}

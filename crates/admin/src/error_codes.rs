//! Turns the error codes of a cluster into an [`AdminError`], with the exception names that Kafka's
//! tools print and the meaning of codes that come without a message.

use tarn_wire::{ErrorCode, Outcome, ProtocolRevision, Str};

use crate::error::AdminError;

/// The first error code whose meaning depends on the revision.
const FIRST_MIRROR_CODE: i16 = 134;

/// The error for a code and the message that the broker sent with it.
pub(crate) fn rejection(revision: ProtocolRevision, code: i16, text: Option<&Str>) -> AdminError {
    let message = topic_text(revision, code, text);
    AdminError::Rejected {
        code: in_april(revision, code),
        message,
        exception: Some(exception(revision, code)),
    }
}

/// [`AdminError::kind`] and [`AdminError::is_denial`] read the numbers of April. July has moved
/// those of an unknown mirror and of a denial, and has given their numbers to other errors.
fn in_april(revision: ProtocolRevision, code: i16) -> ErrorCode {
    match (revision == ProtocolRevision::April2026, code) {
        (false, 137 | 144) => ErrorCode(code - 1),
        (false, 136 | 143) => ErrorCode::INVALID_REQUEST,
        _ => ErrorCode(code),
    }
}

/// The response of an API that only Tarn has, or its top-level error.
pub(crate) fn accepted<T: Outcome>(response: T) -> Result<T, AdminError> {
    match response.error() {
        (0, _) => Ok(response),
        (code, text) => Err(AdminError::Rejected {
            code: ErrorCode(code),
            message: topic_text(ProtocolRevision::April2026, code, text),
            exception: None,
        }),
    }
}

/// The text of one topic's error: the broker's, or the meaning of the code.
pub(crate) fn topic_text(revision: ProtocolRevision, code: i16, text: Option<&Str>) -> String {
    text.map(|t| t.as_str())
        .filter(|t| !t.is_empty())
        .unwrap_or_else(|| meaning(revision, code))
        .to_owned()
}

/// Whether a code says that the mirror does not exist.
pub(crate) fn is_unknown_mirror_code(revision: ProtocolRevision, code: i16) -> bool {
    code == if revision == ProtocolRevision::July2026 {
        137
    } else {
        136
    }
}

/// Exception and meaning of the codes from [`FIRST_MIRROR_CODE`] on, April 2026.
const APRIL_2026: [(&str, &str); 10] = [
    ("ReadOnlyTopicException", "The topic is read-only."),
    (
        "InvalidMirrorNameException",
        "The mirror name does not meet the naming rules.",
    ),
    ("UnknownMirrorException", "The mirror does not exist."),
    (
        "TopicAlreadyInMirrorException",
        "The topic is already assigned to a mirror.",
    ),
    (
        "TopicNotInMirrorException",
        "The topic does not belong to the specified mirror.",
    ),
    (
        "MirrorTopicAlreadyPausedException",
        "The mirror topic is already paused.",
    ),
    (
        "MirrorTopicNotPausedException",
        "The mirror topic is not paused.",
    ),
    (
        "MirrorTopicBeingRemovedException",
        "The mirror topic is being removed.",
    ),
    (
        "MirrorNotEmptyException",
        "The mirror still has active or non-removed topics.",
    ),
    (
        "MirrorAuthorizationException",
        "Mirror authorization failed.",
    ),
];
/// Exception and meaning of the codes from [`FIRST_MIRROR_CODE`] on, July 2026.
const JULY_2026: [(&str, &str); 13] = [
    ("ReadOnlyTopicException", "The topic is read-only."),
    (
        "UnknownServerException",
        "The server reported an unknown error.",
    ),
    (
        "ClusterMirrorAlreadyExistsException",
        "The cluster mirror already exists.",
    ),
    (
        "UnknownClusterMirrorException",
        "The cluster mirror does not exist.",
    ),
    (
        "TopicAlreadyInClusterMirrorException",
        "The topic is already assigned to a cluster mirror.",
    ),
    (
        "TopicNotInClusterMirrorException",
        "The topic does not belong to the specified cluster mirror.",
    ),
    (
        "MirrorTopicAlreadyPausedException",
        "The mirror topic is already paused.",
    ),
    (
        "MirrorTopicNotPausedException",
        "The mirror topic is not paused.",
    ),
    (
        "MirrorTopicBeingStoppedException",
        "The mirror topic is being stopped.",
    ),
    (
        "ClusterMirrorNotEmptyException",
        "The cluster mirror still has active or non-stopped topics.",
    ),
    (
        "ClusterMirrorAuthorizationException",
        "Cluster mirror authorization failed.",
    ),
    (
        "InvalidMirrorStateException",
        "Cluster mirror partition states are not in the expected states.",
    ),
    (
        "MirrorTopicNotStoppedException",
        "The mirror topic is not stopped.",
    ),
];

/// Exception and meaning of a code that depends on the revision.
fn mirror_error(revision: ProtocolRevision, code: i16) -> Option<(&'static str, &'static str)> {
    let at = usize::try_from(code.checked_sub(FIRST_MIRROR_CODE)?).ok()?;
    match revision {
        ProtocolRevision::April2026 => APRIL_2026.get(at).copied(),
        ProtocolRevision::July2026 => JULY_2026.get(at).copied(),
    }
}

fn meaning(revision: ProtocolRevision, code: i16) -> &'static str {
    mirror_error(revision, code).map_or_else(|| ErrorCode(code).message(), |(_, meaning)| meaning)
}

/// The simple class name of Kafka's exception for a code.
fn exception(revision: ProtocolRevision, code: i16) -> String {
    if let Some((name, _)) = mirror_error(revision, code) {
        return name.into();
    }
    let name = ErrorCode(code).name();
    // The classes of Kafka that are not the camel-case form of the code's name.
    let irregular = match name {
        "UNKNOWN_SERVER_ERROR" | "UNKNOWN" => "UnknownServer",
        "INVALID_TOPIC_EXCEPTION" => "InvalidTopic",
        "REQUEST_TIMED_OUT" => "Timeout",
        "TOPIC_ALREADY_EXISTS" => "TopicExists",
        "INVALID_CONFIG" => "InvalidConfiguration",
        "TOPIC_AUTHORIZATION_FAILED" => "TopicAuthorization",
        "CLUSTER_AUTHORIZATION_FAILED" => "ClusterAuthorization",
        "GROUP_AUTHORIZATION_FAILED" => "GroupAuthorization",
        _ => "",
    };
    if !irregular.is_empty() {
        return format!("{irregular}Exception");
    }
    let camel: String = name
        .split('_')
        .map(|word| {
            word.chars()
                .enumerate()
                .map(|(i, c)| if i == 0 { c } else { c.to_ascii_lowercase() })
                .collect::<String>()
        })
        .collect();
    format!("{camel}Exception")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    fn line(revision: ProtocolRevision, code: i16, text: Option<&Str>) -> String {
        match rejection(revision, code, text) {
            AdminError::Rejected {
                exception: Some(name),
                message,
                ..
            } => {
                format!("org.apache.kafka.common.errors.{name}: {message}")
            }
            other => other.to_string(),
        }
    }

    #[test]
    fn server_errors_carry_the_exception_name() {
        let text = Str::from("Mirror 'x' already exists");
        assert_eq!(
            line(ProtocolRevision::April2026, 42, Some(&text)),
            "org.apache.kafka.common.errors.InvalidRequestException: Mirror 'x' already exists"
        );
        assert_eq!(
            line(ProtocolRevision::July2026, 136, Some(&text)),
            "org.apache.kafka.common.errors.ClusterMirrorAlreadyExistsException: Mirror 'x' \
             already exists"
        );
        assert_eq!(
            line(ProtocolRevision::April2026, 142, None),
            "org.apache.kafka.common.errors.MirrorNotEmptyException: The mirror still has active \
             or non-removed topics."
        );
        assert!(
            line(ProtocolRevision::April2026, 40, None)
                .starts_with("org.apache.kafka.common.errors.InvalidConfigurationException: ")
        );
    }

    #[test]
    fn a_cause_has_the_same_kind_in_each_revision() {
        use ProtocolRevision::{April2026, July2026};
        for (revision, code, kind, is_denial) in [
            (April2026, 136, ErrorKind::NotFound, false),
            (July2026, 137, ErrorKind::NotFound, false),
            (July2026, 136, ErrorKind::Rejected, false),
            (April2026, 143, ErrorKind::Rejected, true),
            (July2026, 144, ErrorKind::Rejected, true),
            (July2026, 143, ErrorKind::Rejected, false),
        ] {
            let error = rejection(revision, code, None);
            assert_eq!(
                (error.kind(), error.is_denial()),
                (kind, is_denial),
                "{code}"
            );
        }
    }

    #[test]
    fn each_revision_has_its_own_codes() {
        assert_eq!(
            exception(ProtocolRevision::April2026, 136),
            "UnknownMirrorException"
        );
        assert_eq!(
            exception(ProtocolRevision::July2026, 137),
            "UnknownClusterMirrorException"
        );
    }
}

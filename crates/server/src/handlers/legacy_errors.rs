//! Error codes for clients that predate Kafka 0.11.

use tarn_wire::ErrorCode;

/// Replaces a temporary error that these clients do not know, and would treat as fatal, with one
/// after which they refresh their metadata and retry.
pub(super) fn for_legacy_client(code: ErrorCode) -> ErrorCode {
    if code.is_retriable() && code >= ErrorCode::KAFKA_STORAGE_ERROR {
        return ErrorCode::NOT_LEADER_OR_FOLLOWER;
    }
    code
}

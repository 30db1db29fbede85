//! Kafka's error codes, as of Kafka 4.3, with their names and our own sentences.
//!
//! The numbers of the mirror revisions (134 and up) are not here: they mean different things to
//! different callers and are mapped at the edge of a connection by the mirror crate.

use std::fmt;

/// An error code on the wire. Any number is allowed; the constants are the ones Kafka 4.3 knows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorCode(pub i16);

macro_rules! error_codes {
    ($($code:literal $name:ident $retriable:ident $message:literal;)*) => {
        impl ErrorCode {
            $(#[doc = concat!("`", stringify!($code), "`: ", $message, ".")]
            pub const $name: ErrorCode = ErrorCode($code);)*

            /// All codes Kafka 4.3 knows, ascending.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode($code)),*];

            fn row(self) -> Option<(&'static str, bool, &'static str)> {
                match self.0 {
                    $($code => Some((stringify!($name), $retriable, $message)),)*
                    _ => None,
                }
            }
        }
    };
}

impl ErrorCode {
    /// Kafka's name, `UNKNOWN` for a number that has none.
    pub fn name(self) -> &'static str {
        self.row().map_or("UNKNOWN", |(name, _, _)| name)
    }

    /// What is wrong, in a few words.
    pub fn message(self) -> &'static str {
        self.row()
            .map_or("unknown error code", |(_, _, message)| message)
    }

    /// Whether Kafka's clients try again by themselves after this error.
    pub fn is_retriable(self) -> bool {
        self.row().is_some_and(|(_, retriable, _)| retriable)
    }

    /// True for [`ErrorCode::NONE`].
    pub fn is_none(self) -> bool {
        self == ErrorCode::NONE
    }
}

impl Default for ErrorCode {
    fn default() -> ErrorCode {
        ErrorCode::NONE
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.0)
    }
}

impl fmt::Debug for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<ErrorCode> for i16 {
    fn from(code: ErrorCode) -> i16 {
        code.0
    }
}

error_codes! {
    -1 UNKNOWN_SERVER_ERROR false "unexpected server error";
    0 NONE false "no error";
    1 OFFSET_OUT_OF_RANGE false "the offset is out of range";
    2 CORRUPT_MESSAGE true "the batch is corrupt: wrong checksum, wrong size, or a null key for a \
        compacted topic";
    3 UNKNOWN_TOPIC_OR_PARTITION true "this broker does not host the topic or partition";
    4 INVALID_FETCH_SIZE false "the fetch size is invalid";
    5 LEADER_NOT_AVAILABLE true "the partition currently has no leader; retry";
    6 NOT_LEADER_OR_FOLLOWER true "this broker is not the partition's leader or, for a read, one \
        of its replicas";
    7 REQUEST_TIMED_OUT true "the request timed out";
    8 BROKER_NOT_AVAILABLE false "the broker is not available";
    9 REPLICA_NOT_AVAILABLE true "the replica is not available";
    10 MESSAGE_TOO_LARGE false "the batch is larger than the topic allows";
    11 STALE_CONTROLLER_EPOCH false "the controller has been replaced by a newer one";
    12 OFFSET_METADATA_TOO_LARGE false "the metadata of the committed offset is too large";
    13 NETWORK_EXCEPTION true "the connection closed before a response was received";
    14 COORDINATOR_LOAD_IN_PROGRESS true "the coordinator is still loading; retry";
    15 COORDINATOR_NOT_AVAILABLE true "the coordinator is not available; retry";
    16 NOT_COORDINATOR true "this broker is not the coordinator; look up the coordinator again";
    17 INVALID_TOPIC_EXCEPTION false "the topic name is invalid, or the operation is not allowed \
        on this topic";
    18 RECORD_LIST_TOO_LARGE false "the batches are larger than the log segment size";
    19 NOT_ENOUGH_REPLICAS true "there are fewer in-sync replicas than min.insync.replicas \
        requires";
    20 NOT_ENOUGH_REPLICAS_AFTER_APPEND true "the records were written, but to fewer in-sync \
        replicas than required";
    21 INVALID_REQUIRED_ACKS false "acks must be 0, 1 or -1";
    22 ILLEGAL_GENERATION false "the group generation has changed; rejoin the group";
    23 INCONSISTENT_GROUP_PROTOCOL false "the member shares no protocol with the group";
    24 INVALID_GROUP_ID false "the group id is invalid";
    25 UNKNOWN_MEMBER_ID false "the coordinator does not know this member";
    26 INVALID_SESSION_TIMEOUT false "the session timeout is outside the range that the broker \
        allows";
    27 REBALANCE_IN_PROGRESS false "the group is rebalancing; rejoin the group";
    28 INVALID_COMMIT_OFFSET_SIZE false "the offset to commit is too large";
    29 TOPIC_AUTHORIZATION_FAILED false "not authorized for this topic";
    30 GROUP_AUTHORIZATION_FAILED false "not authorized for this group";
    31 CLUSTER_AUTHORIZATION_FAILED false "not authorized for this cluster";
    32 INVALID_TIMESTAMP false "the record timestamp is outside the range that the topic allows";
    33 UNSUPPORTED_SASL_MECHANISM false "the SASL mechanism is not enabled on the server";
    34 ILLEGAL_SASL_STATE false "the request is not valid in the current SASL state";
    35 UNSUPPORTED_VERSION false "this version of the API is not supported";
    36 TOPIC_ALREADY_EXISTS false "the topic already exists";
    37 INVALID_PARTITIONS false "the number of partitions is invalid";
    38 INVALID_REPLICATION_FACTOR false "the replication factor is below 1 or above the number of \
        brokers";
    39 INVALID_REPLICA_ASSIGNMENT false "the replica assignment is invalid";
    40 INVALID_CONFIG false "the configuration is invalid";
    41 NOT_CONTROLLER true "this node is not the active controller";
    42 INVALID_REQUEST false "the request is malformed or incomplete; see the server log";
    43 UNSUPPORTED_FOR_MESSAGE_FORMAT false "the topic's message format does not support this \
        request";
    44 POLICY_VIOLATION false "the request violates a cluster policy";
    45 OUT_OF_ORDER_SEQUENCE_NUMBER false "the sequence number does not follow the last one of the \
        producer";
    46 DUPLICATE_SEQUENCE_NUMBER false "the broker has already received this sequence number";
    47 INVALID_PRODUCER_EPOCH false "the producer epoch is older than the current one";
    48 INVALID_TXN_STATE false "the operation is not valid in the transaction's current state";
    49 INVALID_PRODUCER_ID_MAPPING false "the transactional id belongs to another producer id";
    50 INVALID_TRANSACTION_TIMEOUT false "the transaction timeout is above \
        transaction.max.timeout.ms";
    51 CONCURRENT_TRANSACTIONS true "another operation on this transaction is in progress; retry";
    52 TRANSACTION_COORDINATOR_FENCED false "a newer transaction coordinator has taken over";
    53 TRANSACTIONAL_ID_AUTHORIZATION_FAILED false "not authorized for this transactional id";
    54 SECURITY_DISABLED false "security features are disabled";
    55 OPERATION_NOT_ATTEMPTED false "not attempted, because an earlier operation in the same \
        request failed";
    56 KAFKA_STORAGE_ERROR true "disk error while accessing the log";
    57 LOG_DIR_NOT_FOUND false "the broker has no such log directory";
    58 SASL_AUTHENTICATION_FAILED false "SASL authentication failed";
    59 UNKNOWN_PRODUCER_ID false "the broker no longer has state for this producer";
    60 REASSIGNMENT_IN_PROGRESS false "a partition reassignment is in progress";
    61 DELEGATION_TOKEN_AUTH_DISABLED false "delegation tokens are disabled";
    62 DELEGATION_TOKEN_NOT_FOUND false "no such delegation token";
    63 DELEGATION_TOKEN_OWNER_MISMATCH false "the principal is not an owner or renewer of the \
        delegation token";
    64 DELEGATION_TOKEN_REQUEST_NOT_ALLOWED false "delegation tokens cannot be managed over this \
        connection";
    65 DELEGATION_TOKEN_AUTHORIZATION_FAILED false "not authorized for this delegation token";
    66 DELEGATION_TOKEN_EXPIRED false "the delegation token has expired";
    67 INVALID_PRINCIPAL_TYPE false "this type of principal is not supported";
    68 NON_EMPTY_GROUP false "the group still has members";
    69 GROUP_ID_NOT_FOUND false "no such group";
    70 FETCH_SESSION_ID_NOT_FOUND true "the broker has no such fetch session";
    71 INVALID_FETCH_SESSION_EPOCH true "the fetch session epoch is invalid";
    72 LISTENER_NOT_FOUND true "the leader has no listener with the name that this request used";
    73 TOPIC_DELETION_DISABLED false "topic deletion is disabled";
    74 FENCED_LEADER_EPOCH true "the request's leader epoch is older than the broker's";
    75 UNKNOWN_LEADER_EPOCH true "the request's leader epoch is newer than the broker's";
    76 UNSUPPORTED_COMPRESSION_TYPE false "the client cannot read the compression of this \
        partition";
    77 STALE_BROKER_EPOCH false "the broker epoch is stale";
    78 OFFSET_NOT_AVAILABLE true "the new leader's high watermark has not caught up yet; retry";
    79 MEMBER_ID_REQUIRED false "rejoin the group with the member id from this response";
    80 PREFERRED_LEADER_NOT_AVAILABLE true "the preferred leader is not available";
    81 GROUP_MAX_SIZE_REACHED false "the group is full";
    82 FENCED_INSTANCE_ID false "another member has taken over this group.instance.id";
    83 ELIGIBLE_LEADERS_NOT_AVAILABLE true "no eligible leader is available";
    84 ELECTION_NOT_NEEDED true "no leader election is needed";
    85 NO_REASSIGNMENT_IN_PROGRESS false "no partition reassignment is in progress";
    86 GROUP_SUBSCRIBED_TO_TOPIC false "offsets cannot be deleted while the group is subscribed \
        to the topic";
    87 INVALID_RECORD false "a record failed validation";
    88 UNSTABLE_OFFSET_COMMIT true "an open transaction has pending offset commits";
    89 THROTTLING_QUOTA_EXCEEDED true "the quota is exceeded";
    90 PRODUCER_FENCED false "a newer producer uses the same transactional id";
    91 RESOURCE_NOT_FOUND false "no such resource";
    92 DUPLICATE_RESOURCE false "the request contains the same resource twice";
    93 UNACCEPTABLE_CREDENTIAL false "the credential does not meet the requirements";
    94 INCONSISTENT_VOTER_SET false "sender or receiver is not a voter of the quorum";
    95 INVALID_UPDATE_VERSION false "the requested version is invalid";
    96 FEATURE_UPDATE_FAILED false "the feature levels could not be changed";
    97 PRINCIPAL_DESERIALIZATION_FAILURE false "the forwarded principal cannot be deserialized";
    98 SNAPSHOT_NOT_FOUND false "no such snapshot";
    99 POSITION_OUT_OF_RANGE false "the position is outside the snapshot";
    100 UNKNOWN_TOPIC_ID true "this server does not know the topic id";
    101 DUPLICATE_BROKER_REGISTRATION false "an active broker is already registered with this id";
    102 BROKER_ID_NOT_REGISTERED false "no broker with this id is registered";
    103 INCONSISTENT_TOPIC_ID true "the topic id does not match the topic name";
    104 INCONSISTENT_CLUSTER_ID false "the request's cluster id does not match this cluster";
    105 TRANSACTIONAL_ID_NOT_FOUND false "no such transactional id";
    106 FETCH_SESSION_TOPIC_ID_ERROR true "the fetch session mixes topic names and topic ids";
    107 INELIGIBLE_REPLICA false "the new ISR contains an ineligible replica";
    108 NEW_LEADER_ELECTED false "the change was applied, but the partition now has a different \
        leader";
    109 OFFSET_MOVED_TO_TIERED_STORAGE false "the offset has moved to tiered storage";
    110 FENCED_MEMBER_EPOCH false "the member epoch is fenced; release all partitions and rejoin \
        the group";
    111 UNRELEASED_INSTANCE_ID false "another member still holds this instance id";
    112 UNSUPPORTED_ASSIGNOR false "the group cannot use this assignor";
    113 STALE_MEMBER_EPOCH false "the member epoch is stale; retry with the epoch from the next \
        heartbeat";
    114 MISMATCHED_ENDPOINT_TYPE false "the request was sent to the wrong endpoint type";
    115 UNSUPPORTED_ENDPOINT_TYPE false "this endpoint type is not supported";
    116 UNKNOWN_CONTROLLER_ID false "no such controller";
    117 UNKNOWN_SUBSCRIPTION_ID false "the telemetry subscription is unknown or outdated";
    118 TELEMETRY_TOO_LARGE false "the telemetry data is too large";
    119 INVALID_REGISTRATION false "the controller rejected the registration";
    120 TRANSACTION_ABORTABLE false "the transaction must be aborted before the producer can \
        continue";
    121 INVALID_RECORD_STATE false "the record cannot be acknowledged in its current state";
    122 SHARE_SESSION_NOT_FOUND true "the broker has no such share session";
    123 INVALID_SHARE_SESSION_EPOCH true "the share session epoch is invalid";
    124 FENCED_STATE_EPOCH false "the state has changed since it was read";
    125 INVALID_VOTER_KEY false "the voter key does not match this replica";
    126 DUPLICATE_VOTER false "the voter is already part of the set";
    127 VOTER_NOT_FOUND false "no such voter";
    128 INVALID_REGULAR_EXPRESSION false "the regular expression is invalid";
    129 REBOOTSTRAP_REQUIRED false "the client's metadata is stale; reconnect through the \
        bootstrap servers";
    130 STREAMS_INVALID_TOPOLOGY false "the topology is invalid";
    131 STREAMS_INVALID_TOPOLOGY_EPOCH false "the topology epoch is invalid";
    132 STREAMS_TOPOLOGY_FENCED false "the topology was replaced by a newer one";
    133 SHARE_SESSION_LIMIT_REACHED true "the share session limit has been reached";
}

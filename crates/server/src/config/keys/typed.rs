//! Typed handles of the broker keys that are read from a finished `Config`, one constant each. A
//! handle finds its row while the crate is compiled: a name that is not in the tables, a key
//! without effect, or a type that does not fit is an error of the compiler. Not here: values
//! (`Config` has those of the file, `Live` those that are in force).

use std::marker::PhantomData;

use tarn_metadata::config::ConfigType::{self, Boolean, Double, Int, List, Long, Short, String};

use super::{BrokerKey, effective, own, sasl};

/// A broker key whose value is read as a `T`: `i64` and `bool` for keys with a default,
/// `Option<i64>` for an integer that may have no value, `&str` for text (lists and doubles too).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key<T>(&'static BrokerKey, PhantomData<T>);

impl<T: Copy> Key<T> {
    /// Name of the key.
    pub(crate) const fn name(self) -> &'static str {
        self.0.def.name
    }

    /// Whether a change at run time is in force at once.
    pub(crate) const fn is_live(self) -> bool {
        self.0.def.dynamic
    }
}

impl Key<i64> {
    /// Reads a value of this key; `None` for one that is not allowed.
    pub(crate) fn parse(self, text: &str) -> Option<i64> {
        self.0.def.parse(text).ok()?.as_i64()
    }
}

type Text = &'static str;

/// The row of a key with effect.
const fn row(name: &str) -> &'static BrokerKey {
    let tables: [&'static [BrokerKey]; 3] = [effective::KEYS, own::KEYS, sasl::KEYS];
    let mut table = 0;
    while table < tables.len() {
        let mut at = 0;
        while at < tables[table].len() {
            let key = &tables[table][at];
            if !key.def.ignored && is_same(key.def.name, name) {
                return key;
            }
            at += 1;
        }
        table += 1;
    }
    panic!("no key with effect has this name")
}

const fn is_same(a: &str, b: &str) -> bool {
    let (a, b) = (a.as_bytes(), b.as_bytes());
    if a.len() != b.len() {
        return false;
    }
    let mut at = 0;
    while at < a.len() {
        if a[at] != b[at] {
            return false;
        }
        at += 1;
    }
    true
}

const fn is_integer(kind: ConfigType) -> bool {
    matches!(kind, Int | Short | Long)
}

const fn int(name: &str) -> Key<i64> {
    let key = row(name);
    assert!(is_integer(key.def.kind), "the key is no integer");
    assert!(key.def.default.is_some(), "the key has no default");
    Key(key, PhantomData)
}

/// As [`int`], for a key that is followed while the broker runs.
const fn live_int(name: &str) -> Key<i64> {
    let key = int(name);
    assert!(key.0.def.dynamic, "the key does not change at run time");
    key
}

const fn optional_int(name: &str) -> Key<Option<i64>> {
    let key = row(name);
    assert!(is_integer(key.def.kind), "the key is no integer");
    Key(key, PhantomData)
}

const fn flag(name: &str) -> Key<bool> {
    let key = row(name);
    assert!(matches!(key.def.kind, Boolean), "the key is no boolean");
    assert!(key.def.default.is_some(), "the key has no default");
    Key(key, PhantomData)
}

const fn text(name: &str) -> Key<Text> {
    let key = row(name);
    assert!(
        matches!(key.def.kind, String | List | Double | ConfigType::Password),
        "the key has a type of its own"
    );
    Key(key, PhantomData)
}

/// As [`text`], for a key that is followed while the broker runs.
const fn live_text(name: &str) -> Key<Text> {
    let key = text(name);
    assert!(key.0.def.dynamic, "the key does not change at run time");
    key
}

pub(crate) const ALLOW_EVERYONE_IF_NO_ACL_FOUND: Key<bool> = flag("allow.everyone.if.no.acl.found");
pub(crate) const AUTHORIZER_CLASS_NAME: Key<Text> = text("authorizer.class.name");
pub(crate) const SUPER_USERS: Key<Text> = text("super.users");
pub(crate) const AUTO_CREATE_TOPICS_ENABLE: Key<bool> = flag("auto.create.topics.enable");
pub(crate) const AUTO_CREATE_TOPICS_REQUEST_MAX: Key<i64> = int("auto.create.topics.request.max");
pub(crate) const AUTO_LEADER_REBALANCE_ENABLE: Key<bool> = flag("auto.leader.rebalance.enable");
pub(crate) const BROKER_HEARTBEAT_INTERVAL_MS: Key<i64> = int("broker.heartbeat.interval.ms");
pub(crate) const BROKER_RACK: Key<Text> = text("broker.rack");
pub(crate) const BROKER_SESSION_TIMEOUT_MS: Key<i64> = int("broker.session.timeout.ms");
pub(crate) const CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: Key<i64> =
    int("connection.failed.authentication.delay.ms");
pub(crate) const CONNECTIONS_MAX_REAUTH_MS: Key<i64> = int("connections.max.reauth.ms");
pub(crate) const CONSOLE_ALLOWED_HOSTS: Key<Text> = text("console.allowed.hosts");
pub(crate) const CONSOLE_BROKER_LISTENER_NAME: Key<Text> = text("console.broker.listener.name");
pub(crate) const CONSOLE_LISTENER: Key<Text> = text("console.listener");
pub(crate) const CONSOLE_SESSION_TIMEOUT_MS: Key<i64> = int("console.session.timeout.ms");
pub(crate) const CONTROLLER_QUORUM_AUTO_JOIN_ENABLE: Key<bool> =
    flag("controller.quorum.auto.join.enable");
pub(crate) const CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: Key<i64> =
    int("controller.quorum.election.timeout.ms");
pub(crate) const CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: Key<i64> =
    int("controller.quorum.fetch.timeout.ms");
pub(crate) const CONTROLLER_QUOTA_WINDOW_NUM: Key<i64> = int("controller.quota.window.num");
pub(crate) const CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS: Key<i64> =
    int("controller.quota.window.size.seconds");
pub(crate) const CONNECTIONS_MAX_IDLE_MS: Key<i64> = int("connections.max.idle.ms");
pub(crate) const DECOMPRESSION_MEMORY_BYTES: Key<i64> = int("decompression.memory.bytes");
pub(crate) const DECOMPRESSION_THREADS: Key<i64> = int("decompression.threads");
pub(crate) const DEFAULT_REPLICATION_FACTOR: Key<i64> = int("default.replication.factor");
pub(crate) const DELETE_TOPIC_ENABLE: Key<bool> = flag("delete.topic.enable");
pub(crate) const FETCH_MAX_BYTES: Key<i64> = live_int("fetch.max.bytes");
pub(crate) const FETCH_SESSION_MAX_PARTITIONS: Key<i64> = int("fetch.session.max.partitions");
pub(crate) const FETCH_SESSIONS_MAX_PARTITIONS: Key<i64> = int("fetch.sessions.max.partitions");
pub(crate) const FETCH_WAIT_MAX_MS: Key<i64> = live_int("fetch.wait.max.ms");
pub(crate) const GROUP_INITIAL_REBALANCE_DELAY_MS: Key<i64> =
    int("group.initial.rebalance.delay.ms");
pub(crate) const GROUP_MAX_BYTES: Key<i64> = int("group.max.bytes");
pub(crate) const GROUP_MAX_ID_BYTES: Key<i64> = int("group.max.id.bytes");
pub(crate) const GROUP_MAX_PROTOCOLS: Key<i64> = int("group.max.protocols");
pub(crate) const GROUP_MAX_REBALANCE_TIMEOUT_MS: Key<i64> = int("group.max.rebalance.timeout.ms");
pub(crate) const GROUP_MAX_SESSION_TIMEOUT_MS: Key<i64> = int("group.max.session.timeout.ms");
pub(crate) const GROUP_MAX_SIZE: Key<i64> = int("group.max.size");
pub(crate) const GROUP_MIN_SESSION_TIMEOUT_MS: Key<i64> = int("group.min.session.timeout.ms");
pub(crate) const INTER_BROKER_LISTENER_NAME: Key<Text> = text("inter.broker.listener.name");
pub(crate) const SECURITY_INTER_BROKER_PROTOCOL: Key<Text> = text("security.inter.broker.protocol");
pub(crate) const SASL_MECHANISM_INTER_BROKER_PROTOCOL: Key<Text> =
    text("sasl.mechanism.inter.broker.protocol");
pub(crate) const SASL_MECHANISM_CONTROLLER_PROTOCOL: Key<Text> =
    text("sasl.mechanism.controller.protocol");
pub(crate) const MIRROR_SOURCE_ALLOWED_ADDRESSES: Key<Text> =
    text("mirror.source.allowed.addresses");
pub(crate) const LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: Key<i64> =
    int("leader.imbalance.check.interval.seconds");
pub(crate) const LOG_ACK_DURABILITY: Key<Text> = text("log.ack.durability");
pub(crate) const LOG_CLEANER_BACKOFF_MS: Key<i64> = int("log.cleaner.backoff.ms");
pub(crate) const LOG_CLEANER_DEDUPE_BUFFER_SIZE: Key<i64> = int("log.cleaner.dedupe.buffer.size");
pub(crate) const LOG_CLEANER_ENABLE: Key<bool> = flag("log.cleaner.enable");
pub(crate) const LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: Key<Text> =
    text("log.cleaner.io.max.bytes.per.second");
pub(crate) const LOG_DIR_STALL_TIMEOUT_MS: Key<i64> = int("log.dir.stall.timeout.ms");
pub(crate) const LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS: Key<i64> =
    int("log.flush.offset.checkpoint.interval.ms");
pub(crate) const LOG_OPEN_FILES_MAX: Key<i64> = int("log.open.files.max");
pub(crate) const LOG_RETENTION_CHECK_INTERVAL_MS: Key<i64> = int("log.retention.check.interval.ms");
pub(crate) const MAX_CONNECTION_CREATION_RATE: Key<i64> = live_int("max.connection.creation.rate");
pub(crate) const MAX_CONNECTIONS: Key<i64> = live_int("max.connections");
pub(crate) const MAX_CONNECTIONS_PER_IP: Key<i64> = live_int("max.connections.per.ip");
pub(crate) const MAX_CONNECTIONS_PER_IP_OVERRIDES: Key<Text> =
    live_text("max.connections.per.ip.overrides");
pub(crate) const MAX_INCREMENTAL_FETCH_SESSION_CACHE_SLOTS: Key<i64> =
    int("max.incremental.fetch.session.cache.slots");
pub(crate) const MAX_REQUEST_PARTITION_SIZE_LIMIT: Key<i64> =
    int("max.request.partition.size.limit");
pub(crate) const METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS: Key<i64> =
    int("metadata.log.max.record.bytes.between.snapshots");
pub(crate) const METADATA_LOG_MAX_SNAPSHOT_INTERVAL_MS: Key<i64> =
    int("metadata.log.max.snapshot.interval.ms");
pub(crate) const METRICS_BASIC_AUTH_PASSWORD: Key<Text> = text("metrics.basic.auth.password");
pub(crate) const METRICS_BASIC_AUTH_USERNAME: Key<Text> = text("metrics.basic.auth.username");
pub(crate) const METRICS_LISTENER: Key<Text> = text("metrics.listener");
pub(crate) const METRICS_MAX_CONNECTIONS: Key<i64> = int("metrics.max.connections");
pub(crate) const METRICS_MAX_TOPICS: Key<i64> = int("metrics.max.topics");
pub(crate) const METRICS_REQUEST_TIMEOUT_MS: Key<i64> = int("metrics.request.timeout.ms");
pub(crate) const MIRROR_DESCRIBE_CONFIGS_SENSITIVE_VALUES: Key<bool> =
    flag("mirror.describe.configs.sensitive.values");
pub(crate) const MIRROR_ENABLE: Key<bool> = flag("mirror.enable");
pub(crate) const MIRROR_FAILED_RETRY_INITIAL_BACKOFF_MS: Key<i64> =
    int("mirror.failed.retry.initial.backoff.ms");
pub(crate) const MIRROR_FAILED_RETRY_MAX_ATTEMPTS: Key<i64> =
    int("mirror.failed.retry.max.attempts");
pub(crate) const MIRROR_FAILED_RETRY_MAX_BACKOFF_MS: Key<i64> =
    int("mirror.failed.retry.max.backoff.ms");
pub(crate) const MIRROR_METADATA_REFRESH_INTERVAL_MS: Key<i64> =
    int("mirror.metadata.refresh.interval.ms");
pub(crate) const MIRROR_NUM_REPLICA_FETCHERS: Key<i64> = int("mirror.num.replica.fetchers");
pub(crate) const MIRROR_QUOTAS_ENFORCE: Key<bool> = flag("mirror.quotas.enforce");
pub(crate) const MIRROR_READ_ONLY_ERROR_CODE: Key<i64> = int("mirror.read.only.error.code");
pub(crate) const MIRROR_STATE_TOPIC_NUM_PARTITIONS: Key<Option<i64>> =
    optional_int("mirror.state.topic.num.partitions");
pub(crate) const MIRROR_STATE_TOPIC_REPLICATION_FACTOR: Key<Option<i64>> =
    optional_int("mirror.state.topic.replication.factor");
pub(crate) const MIRROR_TOPIC_NUM_PARTITIONS: Key<Option<i64>> =
    optional_int("mirror.topic.num.partitions");
pub(crate) const MIRROR_TOPIC_REPLICATION_FACTOR: Key<Option<i64>> =
    optional_int("mirror.topic.replication.factor");
pub(crate) const MIRROR_TRUNCATION_BACKOFF_MS: Key<i64> = int("mirror.truncation.backoff.ms");
pub(crate) const MIRROR_WIRE_DIALECT: Key<Text> = text("mirror.wire.dialect");
pub(crate) const MIRROR_WIRE_DIALECT_CALLERS_MAX: Key<i64> = int("mirror.wire.dialect.callers.max");
pub(crate) const NUM_PARTITIONS: Key<i64> = int("num.partitions");
pub(crate) const NUM_RECOVERY_THREADS_PER_DATA_DIR: Key<i64> =
    int("num.recovery.threads.per.data.dir");
pub(crate) const NUM_REPLICA_FETCHERS: Key<i64> = int("num.replica.fetchers");
pub(crate) const OFFSET_METADATA_MAX_BYTES: Key<i64> = int("offset.metadata.max.bytes");
pub(crate) const OFFSETS_COMMIT_TIMEOUT_MS: Key<i64> = int("offsets.commit.timeout.ms");
pub(crate) const OFFSETS_RETENTION_CHECK_INTERVAL_MS: Key<i64> =
    int("offsets.retention.check.interval.ms");
pub(crate) const OFFSETS_RETENTION_MINUTES: Key<i64> = int("offsets.retention.minutes");
pub(crate) const OFFSETS_TOPIC_NUM_PARTITIONS: Key<i64> = int("offsets.topic.num.partitions");
pub(crate) const OFFSETS_TOPIC_REPLICATION_FACTOR: Key<i64> =
    int("offsets.topic.replication.factor");
pub(crate) const OFFSETS_TOPIC_SEGMENT_BYTES: Key<i64> = int("offsets.topic.segment.bytes");
pub(crate) const ARCHIVE_CACHE_BYTES: Key<i64> = int("archive.cache.bytes");
pub(crate) const ARCHIVE_S3_ACCESS_KEY_ID: Key<Text> = text("archive.s3.access.key.id");
pub(crate) const ARCHIVE_S3_CA_FILE: Key<Text> = text("archive.s3.ca.file");
pub(crate) const ARCHIVE_S3_CHECKSUM: Key<Text> = text("archive.s3.checksum");
pub(crate) const ARCHIVE_S3_CREDENTIALS: Key<Text> = text("archive.s3.credentials");
pub(crate) const ARCHIVE_S3_ENCRYPTION: Key<Text> = text("archive.s3.encryption");
pub(crate) const ARCHIVE_S3_ENDPOINT: Key<Text> = text("archive.s3.endpoint");
pub(crate) const ARCHIVE_S3_KMS_KEY_ID: Key<Text> = text("archive.s3.kms.key.id");
pub(crate) const ARCHIVE_S3_REGION: Key<Text> = text("archive.s3.region");
pub(crate) const ARCHIVE_S3_SECRET_ACCESS_KEY: Key<Text> = text("archive.s3.secret.access.key");
pub(crate) const ARCHIVE_URL: Key<Text> = text("archive.url");
pub(crate) const ADD_PARTITIONS_BACKOFF_MAX_MS: Key<i64> =
    int("add.partitions.to.txn.retry.backoff.max.ms");
pub(crate) const ADD_PARTITIONS_BACKOFF_MS: Key<i64> =
    int("add.partitions.to.txn.retry.backoff.ms");
pub(crate) const TRANSACTION_TIMEOUT_CHECK_MS: Key<i64> =
    int("transaction.abort.timed.out.transaction.cleanup.interval.ms");
pub(crate) const TRANSACTION_MAX_TIMEOUT_MS: Key<i64> = int("transaction.max.timeout.ms");
pub(crate) const TRANSACTION_EXPIRATION_CHECK_MS: Key<i64> =
    int("transaction.remove.expired.transaction.cleanup.interval.ms");
pub(crate) const TRANSACTION_LOG_LOAD_BUFFER_SIZE: Key<i64> =
    int("transaction.state.log.load.buffer.size");
pub(crate) const TRANSACTION_LOG_MIN_ISR: Key<i64> = int("transaction.state.log.min.isr");
pub(crate) const TRANSACTION_LOG_NUM_PARTITIONS: Key<i64> =
    int("transaction.state.log.num.partitions");
pub(crate) const TRANSACTION_LOG_REPLICATION_FACTOR: Key<i64> =
    int("transaction.state.log.replication.factor");
pub(crate) const TRANSACTION_LOG_SEGMENT_BYTES: Key<i64> =
    int("transaction.state.log.segment.bytes");
pub(crate) const TRANSACTIONAL_ID_EXPIRATION_MS: Key<i64> = int("transactional.id.expiration.ms");
pub(crate) const PRODUCE_WAIT_MAX_MS: Key<i64> = live_int("produce.wait.max.ms");
pub(crate) const PROCESS_ROLES: Key<Text> = text("process.roles");
pub(crate) const QUEUED_MAX_PERCENT_PER_CONNECTION: Key<i64> =
    int("queued.max.percent.per.connection");
pub(crate) const QUEUED_MAX_PERCENT_PER_IP: Key<i64> = int("queued.max.percent.per.ip");
pub(crate) const QUEUED_MAX_REQUEST_BYTES: Key<i64> = int("queued.max.request.bytes");
pub(crate) const QUEUED_MAX_RESPONSE_BYTES: Key<i64> = int("queued.max.response.bytes");
pub(crate) const QUOTA_WINDOW_NUM: Key<i64> = int("quota.window.num");
pub(crate) const QUOTA_WINDOW_SIZE_SECONDS: Key<i64> = int("quota.window.size.seconds");
pub(crate) const REPLICA_FETCH_BACKOFF_MS: Key<i64> = int("replica.fetch.backoff.ms");
pub(crate) const REPLICA_FETCH_MAX_BYTES: Key<i64> = int("replica.fetch.max.bytes");
pub(crate) const REPLICA_FETCH_MIN_BYTES: Key<i64> = int("replica.fetch.min.bytes");
pub(crate) const REPLICA_FETCH_RESPONSE_MAX_BYTES: Key<i64> =
    int("replica.fetch.response.max.bytes");
pub(crate) const REPLICA_FETCH_WAIT_MAX_MS: Key<i64> = int("replica.fetch.wait.max.ms");
pub(crate) const REPLICA_LAG_TIME_MAX_MS: Key<i64> = int("replica.lag.time.max.ms");
pub(crate) const REPLICA_SELECTOR_CLASS: Key<Text> = text("replica.selector.class");
pub(crate) const REQUEST_MAX_ELEMENTS: Key<i64> = int("request.max.elements");
pub(crate) const REQUEST_PARTITIONS_MAX: Key<i64> = int("request.partitions.max");
pub(crate) const REQUEST_TIMEOUT_MS: Key<i64> = int("request.timeout.ms");
pub(crate) const RESPONSE_MAX_BYTES: Key<i64> = int("response.max.bytes");
pub(crate) const SASL_SERVER_LOGIN_TIMEOUT_MS: Key<i64> = int("sasl.server.login.timeout.ms");
pub(crate) const SASL_SERVER_MAX_RECEIVE_SIZE: Key<i64> = int("sasl.server.max.receive.size");
pub(crate) const SOCKET_FRAME_TIMEOUT_MS: Key<i64> = int("socket.frame.timeout.ms");
pub(crate) const SOCKET_LISTEN_BACKLOG_SIZE: Key<i64> = int("socket.listen.backlog.size");
pub(crate) const SOCKET_RECEIVE_BUFFER_BYTES: Key<i64> = int("socket.receive.buffer.bytes");
pub(crate) const SOCKET_REQUEST_MAX_BYTES: Key<i64> = int("socket.request.max.bytes");
pub(crate) const SOCKET_SEND_BUFFER_BYTES: Key<i64> = int("socket.send.buffer.bytes");
pub(crate) const SSL_HANDSHAKE_TIMEOUT_MS: Key<i64> = int("ssl.handshake.timeout.ms");
pub(crate) const SOCKET_UNREAD_RESPONSE_MAX_BYTES: Key<i64> =
    int("socket.unread.response.max.bytes");
pub(crate) const UNSTABLE_API_VERSIONS_ENABLE: Key<bool> = flag("unstable.api.versions.enable");

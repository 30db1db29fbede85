//! Broker configs that Kafka 4.3 does not have: durability, limits, metrics and mirroring.

use super::{BrokerKey, dynamic, read_only};
use tarn_metadata::config::ConfigType::{Boolean, Int, List, Long, Password, String};
use tarn_metadata::config::ConfigValue;
use tarn_metadata::config::Validator::{Any, AtLeast, Between, OneOf, Rule};
use tarn_mirror::revision::RevisionSetting;
use tarn_mirror::standby::StandbyMode;
use tarn_types::defaults::text;

const PROTOTYPE: &str = "Tunes internals of the KIP-1279 prototype.";

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    // Kafka defines these two in its authorizer, not among its broker configs.
    read_only("allow.everyone.if.no.acl.found", Boolean, Some("false"), Any,
        "Whether a resource without ACLs is open to all principals instead of only super users."),
    read_only("super.users", String, Some(""), Any,
        "Principals that bypass ACLs, separated by semicolons: User:alice;User:bob."),
    read_only("standby.mirror", String, None, Any,
        "With the prefix listener.name.NAME., makes that listener refuse connections until all \
         topics of this mirror have failed over, and again after their failback."),
    dynamic("standby.mode", String, Some("auto"), OneOf(&StandbyMode::NAMES),
        "Whether a standby listener follows its mirror, or stays open or closed."),
    read_only("log.ack.durability", String, Some("disk"), OneOf(&["disk", "page-cache"]),
        "When a write with acks=all is acknowledged: once the in-sync replicas have synced it to \
         disk, or once they have it in the page cache, as in Kafka."),
    read_only("log.dir.stall.timeout.ms", Long, Some(text::LOG_DIR_STALL_TIMEOUT_MS), AtLeast(1000),
        "How long a file system call may hang before its log directory goes offline. Until then, \
         only requests that need the directory fail."),
    read_only("log.open.files.max", Int, Some("-1"), AtLeast(-1),
        "Maximum number of open log files; idle ones are synced and closed to stay within it. -1 \
         means half of the process's open-file limit, at most 65536."),
    dynamic("log.scrub.bytes.per.second", Long, Some(text::LOG_SCRUB_BYTES_PER_SECOND), AtLeast(0),
        "Rate at which the background scrub reads each log directory to detect corruption; 0 \
         disables it."),
    dynamic("log.scrub.interval.ms", Long, Some(text::LOG_SCRUB_INTERVAL_MS), AtLeast(1000),
        "Interval between scrubs of a log directory. The first starts ten minutes after startup, \
         or after this interval if it is shorter."),
    dynamic("log.roll.min.interval.ms", Long, Some(text::LOG_ROLL_MIN_INTERVAL_MS), AtLeast(0),
        "Minimum interval between rolls of segments that are not full, after a burst of ten; 0 \
         disables the limit. A roll by age is postponed; a batch that needs a new segment fails \
         with a retriable error."),
    dynamic("log.write.buffer.min.rate", Int, Some(text::LOG_WRITE_BUFFER_MIN_RATE), AtLeast(0),
        "Appends per second to a log directory from which small batches are collected in memory, \
         and written to their segments later. This applies only to batches that are synced to \
         the journal or to a follower before they are acknowledged or visible."),
    read_only("archive.url", String, Some(""), Any,
        "Bucket for the archives of mirrors and for tiered topics: s3://BUCKET/PREFIX, or \
         file:///DIRECTORY for a directory that all brokers share. Empty keeps everything on the \
         brokers' disks."),
    read_only("archive.s3.endpoint", String, None, Any,
        "Address of an S3-compatible store: https://HOST:PORT. If not set, AWS is used."),
    read_only("archive.s3.region", String, Some("us-east-1"), Any, "Region of the bucket."),
    read_only("archive.s3.ca.file", String, None, Any,
        "PEM file with the CA certificates of the endpoint. If not set, those of the host apply."),
    read_only("archive.s3.credentials", String, Some("keys"),
        OneOf(&["keys", "environment", "profile", "web-identity", "container", "instance"]),
        "Where the credentials for the bucket come from: archive.s3.access.key.id and \
         archive.s3.secret.access.key, or one AWS provider. No other provider is tried."),
    read_only("archive.s3.access.key.id", String, None, Any, "Access key for the bucket."),
    read_only("archive.s3.secret.access.key", Password, None, Any, "Secret key for the bucket."),
    read_only("archive.s3.checksum", String, Some("crc64nvme"),
        OneOf(&["crc64nvme", "sha256", "none"]),
        "Checksum with which the store verifies each upload. If the store does not support it, \
         each object is read back instead. With none, uploads are not verified."),
    read_only("archive.s3.encryption", String, Some("none"),
        OneOf(&["none", "AES256", "aws:kms", "aws:kms:dsse"]),
        "The x-amz-server-side-encryption header of each upload, for bucket policies that require \
         it. With none, the default encryption of the bucket applies."),
    read_only("archive.s3.kms.key.id", String, None, Any,
        "ID or ARN of the KMS key for archive.s3.encryption."),
    read_only("archive.cache.bytes", Long, Some("1073741824"), AtLeast(33554432),
        "Disk space in the first log directory for remote records that consumers are reading."),
    dynamic("archive.upload.interval.ms", Long, Some(text::ARCHIVE_UPLOAD_INTERVAL_MS),
        Between(100, 86400000),
        "Maximum time that a change of a partition waits for its upload. A partition with 64 MiB \
         of new records, or whose local retention is due, is uploaded sooner."),
    dynamic("archive.local.max.bytes", Long, Some("-1"), AtLeast(-1),
        "Maximum disk space of all archives on a broker; above it, the oldest restore points are \
         discarded. -1 disables the limit. A lower value applies after the archive's grace \
         period."),
    dynamic("archive.local.min.free.percent", Int, Some(text::ARCHIVE_FREE_PERCENT),
        Between(0, 100),
        "Free space of a log directory below which its oldest archived segments are discarded. \
         An increase above the default applies after the archive's grace period."),
    read_only("decompression.threads", Int, Some("2"), AtLeast(1),
        "Number of compressed batches that are decompressed concurrently to validate or recompress \
         them, or to look up offsets by timestamp."),
    read_only("decompression.memory.bytes", Long, Some("134217728"), AtLeast(1048576),
        "Memory shared by all decompression. A batch that needs more is decompressed alone. If \
         not set, it is at most an eighth of the host or cgroup memory."),
    read_only("socket.frame.timeout.ms", Int, Some("60000"), AtLeast(1000),
        "Maximum time from the first to the last byte of a request, including any wait for memory; \
         then the connection is closed."),
    read_only("ssl.handshake.timeout.ms", Int, Some("10000"), AtLeast(100),
        "Maximum time from accepting a connection to the end of its TLS handshake; then it is \
         closed."),
    read_only("metrics.listener", String, Some(""), Any,
        "Address that serves /metrics, /healthz and /readyz: http://HOST:PORT or \
         https://HOST:PORT. Empty disables it."),
    read_only("metrics.basic.auth.username", String, None, Any,
        "User name for HTTP basic authentication on /metrics. If not set, /metrics needs no \
         authentication."),
    read_only("metrics.basic.auth.password", Password, None, Any,
        "Password for HTTP basic authentication on /metrics."),
    read_only("metrics.max.connections", Int, Some("32"), AtLeast(2),
        "Maximum number of connections to metrics.listener, at most half of them from one address; \
         more are closed."),
    read_only("metrics.request.timeout.ms", Int, Some("10000"), AtLeast(100),
        "Maximum lifetime of a connection to metrics.listener."),
    read_only("metrics.max.topics", Int, Some("1000"), AtLeast(1),
        "Maximum number of topics with their own series: a broker's largest topics, and each \
         mirror's most lagging. Totals include all topics."),
    read_only("console.listener", String, Some(""), Any,
        "Address of the web console: http://HOST:PORT or https://HOST:PORT. Empty disables it."),
    read_only("console.broker.listener.name", String, None, Any,
        "The listener through which the console acts for its users. If not set, the first client \
         listener with SASL, or else the first client listener."),
    read_only("console.allowed.hosts", List, Some(""), Any,
        "Host names under which the console may be opened, besides IP addresses, localhost and the \
         hosts in console.listener and advertised.listeners."),
    read_only("console.session.timeout.ms", Long, Some("28800000"), AtLeast(1000),
        "Time after which a console user must log in again."),
    read_only("request.max.elements", Int, Some("100000"), AtLeast(1000),
        "Maximum number of array elements in a request, including nested ones; a request with more \
         closes its connection."),
    read_only("request.partitions.max", Int, Some(text::REQUEST_PARTITIONS_MAX), Between(1, 100000),
        "Maximum number of partitions that one CreateTopics or CreatePartitions request may add; \
         more are rejected with POLICY_VIOLATION. Does not apply to mirrored topics."),
    read_only("sasl.server.login.timeout.ms", Int, Some("20000"), AtLeast(1),
        "Maximum duration of SASL authentication or re-authentication, not counting the TLS \
         handshake; then the connection is closed."),
    read_only("sasl.oauthbearer.allowed.urls", List, Some(""), Any,
        "Complete URLs from which listeners may fetch signing keys and mirrors may fetch tokens. \
         Empty allows none."),
    read_only("sasl.aws.environment.credentials.enable", Boolean, Some("false"), Any,
        "Whether mirrors may use the broker's own AWS credentials for AWS_MSK_IAM: environment \
         variables, profiles, and the role of its pod, container or instance."),
    read_only("response.max.bytes", Int, Some("67108864"), AtLeast(65536),
        "Maximum size of a response that its request does not bound, such as descriptions and \
         committed offsets. Entries that do not fit fail with POLICY_VIOLATION."),
    read_only("queued.max.response.bytes", Long, Some("-1"), Any,
        "Memory for large responses across all connections; -1 means an eighth of the host or \
         cgroup memory. Entries that do not fit fail with THROTTLING_QUOTA_EXCEEDED, and Metadata \
         requests wait."),
    read_only("queued.max.percent.per.connection", Int, Some("25"), Between(1, 100),
        "Percentage of the request and response memory that one connection may use. A connection \
         at its limit is not read."),
    read_only("queued.max.percent.per.ip", Int, Some("50"), Between(1, 100),
        "Percentage of the request and response memory that all connections from one address may \
         use."),
    read_only("socket.unread.response.max.bytes", Int, Some("1048576"), Between(1024, 536870911),
        "Bytes of unread responses at which the broker stops reading requests from a connection."),
    dynamic("fetch.wait.max.ms", Int, Some("60000"), AtLeast(0),
        "Maximum time that a Fetch waits for its minimum bytes, whatever the client requests."),
    dynamic("produce.wait.max.ms", Int, Some("300000"), AtLeast(0),
        "Maximum time that a Produce waits for its acknowledgement, whatever the client requests; \
         then it fails with REQUEST_TIMED_OUT."),
    read_only("fetch.session.max.partitions", Int, Some("20000"), AtLeast(1),
        "Maximum number of partitions in an incremental fetch session. A client with more fetches \
         without a session."),
    read_only("fetch.sessions.max.partitions", Int, Some("200000"), AtLeast(1),
        "Maximum number of partitions in all incremental fetch sessions. Idle sessions are \
         evicted; otherwise a new client fetches without a session."),
    read_only("auto.create.topics.request.max", Int, Some("1000"), AtLeast(1),
        "Maximum number of topics that one Metadata request creates. The rest are reported as \
         unknown until the client retries."),
    dynamic("producer.ids.per.partition.max", Int, Some(text::PRODUCER_IDS_PER_PARTITION_MAX),
        AtLeast(100),
        "Maximum number of producer ids that a partition tracks. The longest idle one is evicted, \
         and its next batch is treated as a new producer's."),
    read_only("group.max.id.bytes", Int, Some(text::GROUP_MAX_ID_BYTES), Between(249, 32000),
        "Maximum length of a group id, instance id, client id or protocol name; longer ones are \
         rejected with INVALID_REQUEST or INVALID_GROUP_ID."),
    read_only("group.max.protocols", Int, Some(text::GROUP_MAX_PROTOCOLS), AtLeast(1),
        "Maximum number of protocols that a member may list; more are rejected with \
         INVALID_REQUEST."),
    read_only("group.max.bytes", Int, Some(text::GROUP_MAX_BYTES), Between(65536, 67108864),
        "Maximum total size of a group's ids, metadata and assignments. A member that does not fit \
         is rejected with GROUP_MAX_SIZE_REACHED."),
    read_only("group.max.rebalance.timeout.ms", Int, Some(text::GROUP_MAX_REBALANCE_TIMEOUT_MS),
        AtLeast(1000), "Maximum rebalance timeout; a member's longer timeout is lowered to it."),
    read_only("mirror.enable", Boolean, Some("true"), Any,
        "Whether this broker mirrors topics and advertises the mirror APIs."),
    dynamic("mirror.quotas.enforce", Boolean, Some("false"), Any,
        "Whether client quotas that mirrors have copied are enforced. Quotas that were set on this \
         cluster always are."),
    read_only("mirror.read.only.error.code", Int, Some("44"),
        Rule(read_only_code, "must be 44 or 134"),
        "Error code for writes to a mirror topic: 44 (POLICY_VIOLATION), which all clients know, \
         or 134, which the KIP-1279 prototype returns."),
    read_only("mirror.wire.dialect", String, Some("auto"), OneOf(RevisionSetting::VALUES),
        "Revision of the mirror APIs to accept: early (April 2026) or late (July 2026). auto \
         accepts both, and assumes for an ambiguous request the one last detected from that \
         client, or else from any client."),
    read_only("mirror.wire.dialect.callers.max", Int, Some(text::MIRROR_WIRE_DIALECT_CALLERS_MAX),
        Between(1, 1_000_000),
        "Maximum number of clients (address and client id) whose mirror API revision is \
         remembered; the oldest is evicted."),
    read_only("mirror.state.topic.num.partitions", Int,
        Some(text::MIRROR_STATE_TOPIC_NUM_PARTITIONS), AtLeast(1),
        "Partition count with which __mirror_state is created."),
    read_only("mirror.topic.num.partitions", Int, None, AtLeast(1),
        "Alias of mirror.state.topic.num.partitions."),
    read_only("mirror.state.topic.replication.factor", Int, None, Between(1, 32767),
        "Replication factor of __mirror_state. If not set, 5 or that of the most replicated mirror \
         topic, capped by the number of brokers."),
    read_only("mirror.topic.replication.factor", Int, None, Between(1, 32767),
        "Alias of mirror.state.topic.replication.factor."),
    read_only("mirror.num.replica.fetchers", Int, Some(text::MIRROR_NUM_REPLICA_FETCHERS),
        AtLeast(1),
        "Number of fetchers, each with one connection, per mirror and source broker. If not set, a \
         mirror that has caught up with a nearby source uses 1 on a broker that leads at most \
         2,000 of its partitions. Setting it changes the default of \
         mirror.max.extra.connections to 0."),
    dynamic("mirror.metadata.refresh.interval.ms", Long,
        Some(text::MIRROR_METADATA_REFRESH_INTERVAL_MS), AtLeast(0),
        "Interval at which mirrors refresh topics, partitions and configs from their sources, \
         unless a mirror sets its own."),
    read_only("config.providers.allowed.paths", List, Some(""), Any,
        "Directories under which references in server.properties may name files."),
    read_only("config.providers.remote.allowed.paths", List, Some(""), Any,
        "Directories under which mirror configs and dynamic configs may name keystores, \
         truststores and referenced files."),
    read_only("config.providers.remote.allowed.variables", List, Some(""), Any,
        "Environment variables that mirror configs and dynamic configs may reference."),
    read_only("mirror.source.allowed.addresses", List, Some(""), Any,
        "HOST:PORT addresses to which mirrors may connect; the host may be *.DOMAIN and the port \
         *. Empty allows all."),
    read_only("mirror.truncation.backoff.ms", Long, Some(text::MIRROR_TRUNCATION_BACKOFF_MS),
        AtLeast(0), "Backoff before a failed truncation or failover step is retried."),
    read_only("mirror.failed.retry.initial.backoff.ms", Long,
        Some(text::MIRROR_FAILED_RETRY_INITIAL_BACKOFF_MS), AtLeast(1),
        "Initial backoff before a FAILED partition is retried."),
    read_only("mirror.failed.retry.max.backoff.ms", Long,
        Some(text::MIRROR_FAILED_RETRY_MAX_BACKOFF_MS), AtLeast(1),
        "Maximum backoff before a FAILED partition is retried."),
    read_only("mirror.failed.retry.max.attempts", Int, Some(text::MIRROR_FAILED_RETRY_MAX_ATTEMPTS),
        Between(0, 32767),
        "Maximum number of retries of a FAILED partition; 0 disables retries. Connectivity \
         failures do not count toward it."),
    dynamic("mirror.socket.receive.buffer.bytes", Int, Some("-1"), AtLeast(-1),
        "Default for the mirror config of this name; -1 lets the operating system tune the \
         buffer."),
    dynamic("mirror.replication.throttled.rate", Long, Some("9223372036854775807"), AtLeast(0),
        "Maximum bytes per second that this broker fetches from sources for all replicas listed in \
         mirror.replication.throttled.replicas."),
    read_only("mirror.admin.listener.name", String, None, Any, PROTOTYPE).ignored(),
    read_only("sasl.mechanism.mirror.admin.protocol", String, None, Any, PROTOTYPE).ignored(),
    read_only("mirror.coordinator.threads", Int, Some("1"), AtLeast(1), PROTOTYPE).ignored(),
    read_only("mirror.coordinator.write.timeout.ms", Int, Some("5000"), AtLeast(1),
        PROTOTYPE).ignored(),
    read_only("mirror.coordinator.append.linger.ms", Int, Some("10"), AtLeast(-1),
        PROTOTYPE).ignored(),
    read_only("mirror.coordinator.load.buffer.size", Int, Some("5242880"), AtLeast(1),
        PROTOTYPE).ignored(),
    read_only("mirror.acl.sync.enable", Boolean, Some("false"), Any,
        "ACL sync is enabled for each mirror in its own config.").ignored(),
    read_only("mirror.describe.configs.sensitive.values", Boolean, Some("false"), Any,
        "Whether DescribeConfigs returns the passwords of a mirror. The KIP-1279 prototype's tool \
         needs them."),
];

fn read_only_code(value: &ConfigValue) -> Result<(), std::string::String> {
    match value.as_i64() {
        Some(44 | 134) => Ok(()),
        _ => Err("must be 44 or 134".to_owned()),
    }
}

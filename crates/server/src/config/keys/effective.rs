//! Broker keys of Kafka 4.3 that have an effect here. One row a key: name, type, default, range,
//! update mode, meaning.

use super::{BrokerKey, dynamic, read_only};
use tarn_metadata::config::ConfigType::{Boolean, Double, Int, List, Long, Short, String};
use tarn_metadata::config::Validator::{
    Any, AtLeast, Between, ExactOrBetween, Fraction, ListOf, OneOf,
};

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    read_only("advertised.listeners", List, None, Any, "Addresses that clients are told to use, \
        one for each listener name; default: the listeners themselves."),
    read_only("authorizer.class.name", String, Some(""), Any,
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer switches ACLs on."),
    read_only("auto.create.topics.enable", Boolean, Some("true"), Any,
        "Whether Metadata for an unknown topic may create it."),
    read_only("auto.leader.rebalance.enable", Boolean, Some("true"), Any,
        "Whether the controller gives leaderships back to the preferred leaders."),
    read_only("broker.heartbeat.interval.ms", Int, Some("2000"), AtLeast(1),
        "How often a broker tells the active controller that it is alive."),
    read_only("broker.id", Int, Some("-1"), Any, "Old spelling of node.id; -1 means not set."),
    read_only("broker.rack", String, None, Any, "Rack of this broker, reported to clients."),
    read_only("broker.session.timeout.ms", Int, Some("9000"), AtLeast(1),
        "How long the active controller hears nothing of a broker before it gives the partitions \
         led there to others. A broker whose process has ended is noticed at once."),
    dynamic("compression.gzip.level", Int, Some("-1"), ExactOrBetween(-1, 1, 9),
        "Default of the topic key compression.gzip.level."),
    dynamic("compression.type", String, Some("producer"), OneOf(&[
        "uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
            "Default of the topic key compression.type: codec in which batches are stored; \
             `producer` keeps what the producer chose."),
    dynamic("compression.zstd.level", Int, Some("3"), Between(-131072, 22),
        "Default of the topic key compression.zstd.level."),
    read_only("config.providers", List, Some(""), Any,
        "Further names for the providers file, directory and env, each with its \
         config.providers.NAME.class."),
    read_only("connections.max.idle.ms", Long, Some("600000"), Any,
        "A connection without a request for this long is closed."),
    read_only("controller.listener.names", List, None, Any, "Names of the listeners that the \
        metadata quorum uses."),
    read_only("controller.quorum.auto.join.enable", Boolean, Some("false"), Any,
        "A controller that is no voter becomes one by itself once it has the metadata. Where a \
         voter with its node.id and another disk is left, that one is removed first."),
    read_only("controller.quorum.bootstrap.servers", List, Some(""), Any,
        "Addresses of controllers, as HOST:PORT, where a node asks for the metadata quorum; the \
         metadata log names the voters then."),
    read_only("controller.quorum.election.timeout.ms", Int, Some(
        "1000"), AtLeast(0), "How long a candidate waits for votes."),
    read_only("controller.quorum.fetch.timeout.ms", Int, Some(
        "2000"), AtLeast(0), "How long a voter waits for the leader before it asks for an \
            election."),
    read_only("controller.quorum.voters", List, Some(""), Any,
        "The voters of the metadata quorum as ID@HOST:PORT, until the metadata log names them \
         (kraft.version=1)."),
    read_only("default.replication.factor", Int, Some("1"), Any,
        "Replication factor of topics that are created without one."),
    read_only("delete.topic.enable", Boolean, Some("true"), Any,
        "Whether DeleteTopics is allowed."),
    dynamic("fetch.max.bytes", Int, Some("57671680"), AtLeast(1024),
        "Upper limit of the record bytes in one Fetch answer, whatever the client asks for."),
    dynamic("follower.replication.throttled.rate", Long, Some(
        "9223372036854775807"), AtLeast(1), "Bytes per second at which this broker fetches \
            for all its replicas together that follower.replication.throttled.replicas names, \
            while they are behind (KIP-73).").shown_when_set(),
    read_only("group.initial.rebalance.delay.ms", Int, Some("3000"), Any,
        "How long an empty group waits for more members before its first rebalance."),
    read_only("group.max.session.timeout.ms", Int, Some("1800000"), Any,
        "Longest session timeout that a group member may ask for; a longer one is refused with \
         INVALID_SESSION_TIMEOUT."),
    read_only("group.max.size", Int, Some("2147483647"), AtLeast(1),
        "Most members that one group may have; more are refused with GROUP_MAX_SIZE_REACHED."),
    read_only("group.min.session.timeout.ms", Int, Some("6000"), Any,
        "Shortest session timeout that a group member may ask for."),
    read_only("inter.broker.listener.name", String, None, Any,
        "Listener that brokers use among themselves."),
    read_only("leader.imbalance.check.interval.seconds", Long, Some("300"), AtLeast(1),
        "How often the controller looks for brokers that do not lead what they should."),
    dynamic("leader.replication.throttled.rate", Long, Some(
        "9223372036854775807"), AtLeast(1), "Bytes per second that this broker sends to \
            followers that are behind for all partitions together that \
            leader.replication.throttled.replicas names (KIP-73).").shown_when_set(),
    read_only("listener.security.protocol.map", String, Some(
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), Any,
            "Security protocol of each listener name."),
    read_only("listeners", List, Some("PLAINTEXT://:9092"), Any,
        "Addresses to listen on, as NAME://HOST:PORT."),
    read_only("log.cleaner.backoff.ms", Long, Some("15000"), AtLeast(0),
        "Pause between two scans for compacted logs to clean."),
    read_only("log.cleaner.dedupe.buffer.size", Long, Some("134217728"), Any,
        "Memory for the keys of the log that is being cleaned; what does not fit is left for the \
         next run. Only what the log needs is taken. A value below 1 MiB counts as 1 MiB."),
    dynamic("log.cleaner.delete.retention.ms", Long, Some("86400000"), AtLeast(0),
        "Default of the topic key delete.retention.ms."),
    read_only("log.cleaner.enable", Boolean, Some("true"), Any,
        "Whether compacted logs are cleaned, those of the broker's own topics too."),
    read_only("log.cleaner.io.max.bytes.per.second", Double, Some(
        "1.7976931348623157E308"), Any, "How much the cleaner reads and writes a second."),
    dynamic("log.cleaner.max.compaction.lag.ms", Long, Some("9223372036854775807"), AtLeast(1),
        "Default of the topic key max.compaction.lag.ms."),
    dynamic("log.cleaner.min.cleanable.ratio", Double, Some("0.5"), Fraction(0.0, 1.0),
        "Default of the topic key min.cleanable.dirty.ratio."),
    dynamic("log.cleaner.min.compaction.lag.ms", Long, Some("0"), AtLeast(0),
        "Default of the topic key min.compaction.lag.ms."),
    dynamic("log.cleanup.policy", List, Some("delete"), ListOf(&[
        "compact", "delete"], false), "Default of the topic key cleanup.policy."),
    read_only("log.dir", List, Some("/tmp/kafka-logs"), Any,
        "Log directory when log.dirs is not set."),
    read_only("log.dirs", List, None, Any, "Directories that hold the partition logs."),
    read_only("log.flush.offset.checkpoint.interval.ms", Int, Some(
        "60000"), AtLeast(0), "How often recovery points and the other checkpoints are written, at \
            most once a second; a start after a crash checks what was written since."),
    dynamic("log.index.interval.bytes", Int, Some("4096"), AtLeast(0),
        "Default of the topic key index.interval.bytes."),
    dynamic("log.index.size.max.bytes", Int, Some("10485760"), AtLeast(4),
        "Default of the topic key segment.index.bytes."),
    dynamic("log.message.timestamp.after.max.ms", Long, Some(
        "3600000"), AtLeast(0), "Default of the topic key message.timestamp.after.max.ms."),
    dynamic("log.message.timestamp.before.max.ms", Long, Some(
        "9223372036854775807"), AtLeast(0), "Default of the topic key \
            message.timestamp.before.max.ms."),
    dynamic("log.message.timestamp.type", String, Some("CreateTime"), OneOf(&[
        "CreateTime", "LogAppendTime"]), "Default of the topic key message.timestamp.type."),
    dynamic("log.retention.bytes", Long, Some("-1"), Any, "Default of the topic key \
        retention.bytes; -1 keeps everything."),
    read_only("log.retention.check.interval.ms", Long, Some("300000"), AtLeast(1),
        "How often retention looks for segments to remove."),
    read_only("log.retention.hours", Int, Some("168"), Any, "Default of retention.ms in hours, \
        when neither log.retention.ms nor log.retention.minutes is set."),
    read_only("log.retention.minutes", Int, None, Any, "Default of retention.ms in minutes, when \
        log.retention.ms is not set."),
    dynamic("log.retention.ms", Long, None, Any, "Default of the topic key retention.ms; -1 keeps \
        everything."),
    read_only("log.roll.hours", Int, Some("168"), AtLeast(1),
        "Default of segment.ms in hours, when log.roll.ms is not set."),
    dynamic("log.roll.ms", Long, None, Any, "Default of the topic key segment.ms."),
    dynamic("log.segment.bytes", Int, Some("1073741824"), AtLeast(1048576),
        "Default of the topic key segment.bytes."),
    dynamic("max.connection.creation.rate", Int, Some("2147483647"), AtLeast(0),
        "Most new connections a second, those of listeners only for nodes left out; more wait to \
         be accepted. Behind listener.name.NAME. it bounds that listener."),
    dynamic("max.connections", Int, Some("2147483647"), AtLeast(0),
        "Most connections that this broker keeps open, lowered to what the descriptors leave room \
         for; more are closed at once. Behind listener.name.NAME. it bounds that listener."),
    dynamic("max.connections.per.ip", Int, Some("4096"), AtLeast(0),
        "Most connections from one address (an IPv6 network of /64 counts as one); more are closed \
         at once. Kafka has no such limit by default."),
    dynamic("max.connections.per.ip.overrides", String, Some(
        ""), Any, "Exceptions of max.connections.per.ip as HOST:NUMBER."),
    read_only("max.incremental.fetch.session.cache.slots", Int, Some(
        "1000"), AtLeast(0), "Most incremental fetch sessions kept at a time; one idle for two \
            minutes gives way, else a client is served without a session."),
    read_only("max.request.partition.size.limit", Int, Some("2000"), AtLeast(1),
        "Most partitions that one DescribeTopicPartitions answer names; a cursor says where to go \
         on."),
    dynamic("message.max.bytes", Int, Some("1048588"), AtLeast(0),
        "Default of the topic key max.message.bytes: the largest batch that a producer may send."),
    read_only("metadata.log.dir", String, None, Any, "Directory of the metadata log; default: the \
        first of log.dirs."),
    read_only("metadata.log.max.record.bytes.between.snapshots", Long, Some(
        "20971520"), AtLeast(1), "Bytes of metadata records after which a snapshot is made."),
    read_only("metadata.log.max.snapshot.interval.ms", Long, Some(
        "3600000"), AtLeast(0), "Maximum time until a new metadata record is in a snapshot; 0 \
            disables the limit."),
    dynamic("min.insync.replicas", Int, Some("1"), AtLeast(1),
        "Default of the topic key min.insync.replicas."),
    read_only("node.id", Int, None, AtLeast(0), "Id of this node, unique in the cluster."),
    read_only("num.partitions", Int, Some("1"), AtLeast(1), "Partition count of topics that are \
        created without one."),
    read_only("num.recovery.threads.per.data.dir", Int, Some(
        "2"), AtLeast(1), "Threads that open and recover logs, for each log directory; not set: \
            8 in total."),
    read_only("num.replica.fetchers", Int, Some("1"), AtLeast(1),
        "Connections on which a follower fetches from one leader."),
    read_only("offset.metadata.max.bytes", Int, Some("4096"), Any,
        "Longest metadata text of a committed offset, 32767 at most; a longer one is refused with \
         OFFSET_METADATA_TOO_LARGE."),
    read_only("offsets.commit.timeout.ms", Int, Some("5000"), AtLeast(1),
        "How long an offset commit waits for its replicas."),
    read_only("offsets.retention.check.interval.ms", Long, Some(
        "600000"), AtLeast(1), "How often expired group offsets are looked for."),
    read_only("offsets.retention.minutes", Int, Some("10080"), AtLeast(1),
        "How long offsets of an empty group are kept."),
    read_only("offsets.topic.num.partitions", Int, Some("50"), AtLeast(1),
        "Partition count of __consumer_offsets, used when it is created."),
    read_only("offsets.topic.replication.factor", Short, Some(
        "3"), AtLeast(1), "Replication factor of __consumer_offsets; not set: the smaller of 3 and \
            the live brokers."),
    read_only("offsets.topic.segment.bytes", Int, Some("104857600"), AtLeast(1),
        "Segment size of __consumer_offsets."),
    read_only("process.roles", List, None, ListOf(&["broker",
        "controller"], false), "Roles of this process: broker, controller, or both."),
    dynamic("producer.id.expiration.ms", Int, Some("86400000"), AtLeast(1),
        "How long the last sequence of an idle producer is remembered."),
    read_only("queued.max.request.bytes", Long, Some("-1"), Any,
        "Budget for request bytes in memory over all connections, counted as they arrive; what \
         does not fit is not read, and its connection is closed after socket.frame.timeout.ms; -1: \
         a quarter of the host or cgroup memory."),
    read_only("replica.fetch.backoff.ms", Int, Some("1000"), AtLeast(0),
        "Pause of a follower before it connects to its leader again, or asks again for a \
         partition that gave an error."),
    read_only("replica.fetch.max.bytes", Int, Some("1048576"), AtLeast(0),
        "Record bytes that a follower asks for in one partition; a larger batch comes whole."),
    read_only("replica.fetch.min.bytes", Int, Some("1"), AtLeast(0),
        "Record bytes that a Fetch of a follower waits for."),
    read_only("replica.fetch.response.max.bytes", Int, Some("10485760"), AtLeast(0),
        "Record bytes that a follower asks for in one answer."),
    read_only("replica.fetch.wait.max.ms", Int, Some("500"), AtLeast(0),
        "Longest wait of a Fetch of a follower for new records."),
    read_only("replica.lag.time.max.ms", Long, Some("30000"), AtLeast(1),
        "How long a follower may be behind its leader before it leaves the in-sync replicas."),
    read_only("replica.selector.class", String, None, Any,
        "Kafka's RackAwareReplicaSelector sends consumers to an in-sync replica in their rack \
         (KIP-392); any other value leaves them with the leader."),
    read_only("request.timeout.ms", Int, Some("30000"), Any,
        "Maximum wait for a response from another broker, at least 100 ms. Requests for mirror \
         state wait at most 5 s."),
    read_only("sasl.mechanism.controller.protocol", String, Some("GSSAPI"), Any,
        "SASL mechanism with which this node logs in to controllers."),
    read_only("sasl.mechanism.inter.broker.protocol", String, Some("GSSAPI"), Any,
        "SASL mechanism with which this broker logs in to other brokers."),
    read_only("security.inter.broker.protocol", String, Some(
        "PLAINTEXT"), OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT",
            "SASL_SSL"]), "Security protocol between brokers when inter.broker.listener.name is \
                not set."),
    read_only("socket.listen.backlog.size", Int, Some("50"), AtLeast(1),
        "Connections that may wait to be accepted."),
    read_only("socket.receive.buffer.bytes", Int, Some("102400"), Any,
        "Receive buffer of a connection; -1 leaves it to the system."),
    read_only("socket.request.max.bytes", Int, Some("104857600"), AtLeast(1),
        "Longest request that is read; a longer one closes its connection."),
    read_only("socket.send.buffer.bytes", Int, Some("102400"), Any,
        "Send buffer of a connection; -1 leaves it to the system."),
    dynamic("unclean.leader.election.enable", Boolean, Some("false"), Any,
        "Default of the topic key unclean.leader.election.enable."),
    read_only("unstable.api.versions.enable", Boolean, Some("false"), Any,
        "Whether API versions that are not final are offered."),
];

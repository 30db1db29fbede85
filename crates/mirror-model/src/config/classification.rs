//! What mirroring does about each broker, topic and group config of Kafka. A test lists the configs
//! of a real Kafka, and fails on one that has no class.

use tarn_metadata::config::topic::TOPIC_CONFIGS;
use tarn_metadata::group_config::GROUP_CONFIGS;

use super::CARRIED;
use super::comparison::{COMPARED_TOPIC_CONFIGS, compared_broker_configs};

/// How a config of the source reaches the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigClass {
    /// The mirror sets the source's value on the topic or group.
    Carried,
    /// A difference is reported.
    Compared,
    /// It decides neither which records are kept nor which requests are accepted, or another item
    /// of the readiness check covers its effect.
    Irrelevant,
}

/// Topic configs that only tune storage or replication. Most are copied if the topic sets them.
const IRRELEVANT_TOPIC_CONFIGS: &str = "
    compression.gzip.level compression.lz4.level compression.zstd.level file.delete.delay.ms
    flush.messages flush.ms follower.replication.throttled.replicas index.interval.bytes
    internal.segment.bytes leader.replication.throttled.replicas local.retention.bytes
    local.retention.ms min.cleanable.dirty.ratio preallocate remote.log.copy.disable
    remote.log.delete.on.disable remote.storage.enable segment.index.bytes segment.jitter.ms
    segment.ms";

/// Broker configs by the reason that they are irrelevant. `*` ends the prefix of a family that
/// configures one internal component.
const IRRELEVANT_BROKER_CONFIGS: [&str; 8] = [
    // The identity, addresses and directories of a node.
    "advertised.listeners broker.id broker.rack config.providers cordoned.log.dirs
     early.start.listeners inter.broker.listener.name listener.security.protocol.map listeners
     log.dir log.dirs node.id process.roles",
    // Each cluster has its own security. The check compares users and permissions.
    "authorizer.class.name connection.failed.authentication.delay.ms connections.max.reauth.ms
     delegation.token.* principal.builder.class sasl.* security.inter.broker.protocol
     security.providers ssl.*",
    // The controller, and the life cycle of a broker.
    "auto.leader.rebalance.enable broker.heartbeat.interval.ms broker.session.timeout.ms
     controlled.shutdown.enable controller.* initial.broker.registration.timeout.ms
     internal.metadata.* leader.imbalance.check.interval.seconds metadata.*
     server.max.startup.time.ms unclean.leader.election.interval.ms unstable.api.versions.enable
     unstable.feature.versions.enable",
    // Replication, tiered storage, and the pace of background work on logs.
    "alter.log.dirs.replication.quota.* follower.fetch.last.tiered.offset.enable
     log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size log.cleaner.io.* log.cleaner.threads
     log.dir.failure.timeout.ms log.flush.* log.initial.task.delay.ms
     log.retention.check.interval.ms num.recovery.threads.per.data.dir num.replica.*
     remote.* replica.fetch.* replica.high.watermark.checkpoint.interval.ms replica.lag.time.max.ms
     replica.socket.* replication.quota.*",
    // Threads, buffers, timeouts and page sizes, to which clients adapt.
    "background.threads client.quota.callback.class connections.max.idle.ms
     delete.records.purgatory.purge.interval.requests fetch.max.bytes
     fetch.purgatory.purge.interval.requests max.connections.per.ip.overrides
     max.incremental.fetch.session.cache.slots max.request.partition.size.limit num.io.threads
     num.network.threads producer.purgatory.purge.interval.requests queued.max.request.bytes
     queued.max.requests quota.window.* request.timeout.ms
     share.fetch.purgatory.purge.interval.requests socket.connection.setup.*
     socket.listen.backlog.size socket.receive.buffer.bytes socket.send.buffer.bytes",
    // Monitoring.
    "kafka.metrics.* metric.reporters metrics.* telemetry.max.bytes",
    // The internals of the coordinators. The check reports a disabled protocol that is in use.
    "add.partitions.to.txn.* group.consumer.assignment.interval.ms
     group.consumer.regex.refresh.interval.ms group.coordinator.* group.initial.rebalance.delay.ms
     group.share.assignment.interval.ms group.share.assignors
     group.share.initialize.retry.interval.ms group.share.persister.class.name
     group.streams.assignment.interval.ms group.streams.initial.rebalance.delay.ms
     offsets.commit.timeout.ms offsets.load.buffer.size offsets.retention.check.interval.ms
     offsets.topic.* producer.id.expiration.check.interval.ms share.coordinator.*
     transaction.abort.timed.out.transaction.cleanup.interval.ms
     transaction.partition.verification.enable
     transaction.remove.expired.transaction.cleanup.interval.ms transaction.state.log.*",
    // The bounds of group configs. The sync reports a value that is outside of them.
    "group.consumer.max.assignment.interval.ms group.consumer.max.heartbeat.interval.ms
     group.consumer.max.session.timeout.ms group.consumer.min.*
     group.share.max.assignment.interval.ms group.share.max.delivery.count.limit
     group.share.max.heartbeat.interval.ms group.share.max.partition.max.record.locks
     group.share.max.record.lock.duration.ms group.share.max.session.timeout.ms group.share.min.*
     group.streams.max.assignment.interval.ms group.streams.max.heartbeat.interval.ms
     group.streams.max.session.timeout.ms group.streams.max.standby.replicas group.streams.min.*",
];

fn lists(list: &str, name: &str) -> bool {
    list.split_whitespace()
        .any(|entry| match entry.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == entry,
        })
}

impl ConfigClass {
    /// The class of a topic config.
    pub fn of_topic_config(name: &str) -> Option<ConfigClass> {
        if CARRIED.contains(&name) {
            Some(ConfigClass::Carried)
        } else if COMPARED_TOPIC_CONFIGS.contains(&name) {
            Some(ConfigClass::Compared)
        } else {
            lists(IRRELEVANT_TOPIC_CONFIGS, name).then_some(ConfigClass::Irrelevant)
        }
    }

    /// The class of a broker config. The default of a topic config has the class of that config.
    pub fn of_broker_config(name: &str) -> Option<ConfigClass> {
        let topic_config = TOPIC_CONFIGS
            .iter()
            .find(|def| def.synonyms.iter().any(|synonym| synonym.name == name));
        if let Some(def) = topic_config {
            ConfigClass::of_topic_config(def.name)
        } else if compared_broker_configs().any(|compared| compared == name) {
            Some(ConfigClass::Compared)
        } else {
            let mut irrelevant = IRRELEVANT_BROKER_CONFIGS.iter();
            irrelevant
                .any(|list| lists(list, name))
                .then_some(ConfigClass::Irrelevant)
        }
    }

    /// The class of a group config. The sync copies all that Tarn has.
    pub fn of_group_config(name: &str) -> Option<ConfigClass> {
        let is_known = GROUP_CONFIGS.iter().any(|def| def.name == name);
        is_known.then_some(ConfigClass::Carried)
    }
}

//! Broker keys of Kafka 4.3 that are known, checked and described, but have no effect here; the
//! meaning names the feature they belong to.

use super::{BrokerKey, inert, inert_dynamic, inert_internal};
use tarn_metadata::config::ConfigType::{
    Boolean, Class, Double, Int, List, Long, Password, Short, String,
};
use tarn_metadata::config::Validator::{Any, AtLeast, Between, Fraction, ListOf, NonEmpty};

#[rustfmt::skip]
pub(super) const KEYS: &[BrokerKey] = &[
    inert("add.partitions.to.txn.retry.backoff.max.ms", Int, Some(
        "100"), AtLeast(0), "transactions"),
    inert("add.partitions.to.txn.retry.backoff.ms", Int, Some("20"), AtLeast(1), "transactions"),
    inert("alter.config.policy.class.name", Class, None, Any, "policy classes"),
    inert("alter.log.dirs.replication.quota.window.num", Int, Some(
        "11"), AtLeast(1), "log directory moves"),
    inert("alter.log.dirs.replication.quota.window.size.seconds", Int, Some(
        "1"), AtLeast(1), "log directory moves"),
    inert_dynamic("background.threads", Int, Some("10"), AtLeast(1),
        "thread counts, which the runtime chooses"),
    inert("client.quota.callback.class", Class, None, Any, "quotas"),
    inert_dynamic("compression.lz4.level", Int, Some("9"), Between(1, 17),
        "levels of lz4: there is one here"),
    inert("controlled.shutdown.enable", Boolean, Some("true"), Any,
        "registration with a remote controller"),
    inert_internal("controller.performance.always.log.threshold.ms", Long, Some(
        "2000"), AtLeast(0), "tuning of the controller"),
    inert_internal("controller.performance.sample.period.ms", Long, Some(
        "60000"), AtLeast(100), "tuning of the controller"),
    inert("controller.quorum.append.linger.ms", Int, Some("25"), AtLeast(0),
        "tuning of the metadata quorum"),
    inert("controller.quorum.election.backoff.max.ms", Int, Some(
        "1000"), AtLeast(0), "tuning of the metadata quorum"),
    inert("controller.quorum.fetch.max.bytes", Int, Some("1048576"), AtLeast(1),
        "tuning of the metadata quorum"),
    inert("controller.quorum.fetch.snapshot.max.bytes", Int, Some(
        "1048576"), AtLeast(1), "tuning of the metadata quorum"),
    inert("controller.quorum.request.timeout.ms", Int, Some("2000"), AtLeast(0),
        "tuning of the metadata quorum"),
    inert("controller.quorum.retry.backoff.ms", Int, Some("20"), AtLeast(0),
        "tuning of the metadata quorum"),
    inert("controller.quota.window.num", Int, Some("11"), AtLeast(1),
        "tuning of the metadata quorum"),
    inert("controller.quota.window.size.seconds", Int, Some("1"), AtLeast(1),
        "tuning of the metadata quorum"),
    inert("controller.socket.timeout.ms", Int, Some("30000"), Any, "tuning of the controller"),
    inert_dynamic("cordoned.log.dirs", List, Some(""), Any, "cordoned log directories"),
    inert("create.topic.policy.class.name", Class, None, Any, "policy classes"),
    inert("delegation.token.expiry.check.interval.ms", Long, Some(
        "3600000"), AtLeast(1), "delegation tokens"),
    inert("delegation.token.expiry.time.ms", Long, Some("86400000"), AtLeast(1),
        "delegation tokens"),
    inert("delegation.token.max.lifetime.ms", Long, Some("604800000"), AtLeast(1),
        "delegation tokens"),
    inert("delegation.token.secret.key", Password, None, Any, "delegation tokens"),
    inert("delete.records.purgatory.purge.interval.requests", Int, Some(
        "1"), Any, "request purgatories"),
    inert("early.start.listeners", List, None, Any, "early listeners"),
    inert("fetch.purgatory.purge.interval.requests", Int, Some("1000"), Any, "request purgatories"),
    inert_dynamic("follower.fetch.last.tiered.offset.enable", Boolean, Some(
        "false"), Any, "tiered storage"),
    inert_dynamic("group.consumer.assignment.interval.ms", Int, Some(
        "1000"), AtLeast(0), "the consumer group protocol of KIP-848"),
    inert("group.consumer.assignors", List, Some("uniform,range"), Any,
        "the consumer group protocol of KIP-848"),
    inert("group.consumer.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1),
        "the consumer group protocol of KIP-848"),
    inert("group.consumer.max.assignment.interval.ms", Int, Some(
        "15000"), AtLeast(0), "the consumer group protocol of KIP-848"),
    inert("group.consumer.max.heartbeat.interval.ms", Int, Some(
        "15000"), AtLeast(1), "the consumer group protocol of KIP-848"),
    inert("group.consumer.max.session.timeout.ms", Int, Some(
        "60000"), AtLeast(1), "the consumer group protocol of KIP-848"),
    inert("group.consumer.max.size", Int, Some("2147483647"), AtLeast(1),
        "the consumer group protocol of KIP-848"),
    inert("group.consumer.migration.policy", String, Some("bidirectional"), Any,
        "the consumer group protocol of KIP-848"),
    inert("group.consumer.min.assignment.interval.ms", Int, Some(
        "0"), AtLeast(0), "the consumer group protocol of KIP-848"),
    inert("group.consumer.min.heartbeat.interval.ms", Int, Some(
        "5000"), AtLeast(1), "the consumer group protocol of KIP-848"),
    inert("group.consumer.min.session.timeout.ms", Int, Some(
        "45000"), AtLeast(1), "the consumer group protocol of KIP-848"),
    inert_internal("group.consumer.regex.refresh.interval.ms", Int, Some(
        "600000"), AtLeast(10000), "the consumer group protocol of KIP-848"),
    inert("group.consumer.session.timeout.ms", Int, Some("45000"), AtLeast(1),
        "the consumer group protocol of KIP-848"),
    inert("group.coordinator.append.linger.ms", Int, Some("-1"), AtLeast(-1),
        "tuning of another coordinator implementation"),
    inert("group.coordinator.background.threads", Int, Some("2"), AtLeast(1),
        "tuning of another coordinator implementation"),
    inert_dynamic("group.coordinator.cached.buffer.max.bytes", Int, Some(
        "1048588"), AtLeast(524288), "tuning of another coordinator implementation"),
    inert("group.coordinator.rebalance.protocols", List, Some(
        "classic,consumer,streams"), ListOf(&["consumer", "classic",
            "share", "streams"], false), "tuning of another coordinator implementation"),
    inert("group.coordinator.threads", Int, Some("4"), AtLeast(1),
        "tuning of another coordinator implementation"),
    inert_dynamic("group.share.assignment.interval.ms", Int, Some(
        "1000"), AtLeast(0), "share groups"),
    inert("group.share.assignors", List, Some("simple"), Any, "share groups"),
    inert("group.share.delivery.count.limit", Int, Some("5"), Between(2, 10), "share groups"),
    inert("group.share.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), "share groups"),
    inert_internal("group.share.initialize.retry.interval.ms", Int, Some(
        "30000"), AtLeast(1), "share groups"),
    inert("group.share.max.assignment.interval.ms", Int, Some("15000"), AtLeast(0), "share groups"),
    inert("group.share.max.delivery.count.limit", Int, Some("10"), Between(5, 25), "share groups"),
    inert("group.share.max.heartbeat.interval.ms", Int, Some("15000"), AtLeast(1), "share groups"),
    inert("group.share.max.partition.max.record.locks", Int, Some(
        "4000"), Between(2000, 10000), "share groups"),
    inert("group.share.max.record.lock.duration.ms", Int, Some(
        "60000"), Between(30000, 3600000), "share groups"),
    inert("group.share.max.session.timeout.ms", Int, Some("60000"), AtLeast(1), "share groups"),
    inert("group.share.max.share.sessions", Int, Some("2000"), AtLeast(1), "share groups"),
    inert("group.share.max.size", Int, Some("200"), Between(1, 1000), "share groups"),
    inert("group.share.min.assignment.interval.ms", Int, Some("0"), AtLeast(0), "share groups"),
    inert("group.share.min.delivery.count.limit", Int, Some("2"), Between(2, 5), "share groups"),
    inert("group.share.min.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), "share groups"),
    inert("group.share.min.partition.max.record.locks", Int, Some(
        "100"), Between(100, 2000), "share groups"),
    inert("group.share.min.record.lock.duration.ms", Int, Some(
        "15000"), Between(1000, 30000), "share groups"),
    inert("group.share.min.session.timeout.ms", Int, Some("45000"), AtLeast(1), "share groups"),
    inert("group.share.partition.max.record.locks", Int, Some(
        "2000"), Between(100, 10000), "share groups"),
    inert_internal("group.share.persister.class.name", String, Some(
        "org.apache.kafka.server.share.persister.DefaultStatePersister"), Any, "share groups"),
    inert("group.share.record.lock.duration.ms", Int, Some("30000"), Between(1000, 3600000),
        "share groups"),
    inert("group.share.session.timeout.ms", Int, Some("45000"), AtLeast(1), "share groups"),
    inert_dynamic("group.streams.assignment.interval.ms", Int, Some(
        "1000"), AtLeast(0), "streams groups"),
    inert("group.streams.heartbeat.interval.ms", Int, Some("5000"), AtLeast(1), "streams groups"),
    inert("group.streams.initial.rebalance.delay.ms", Int, Some(
        "3000"), AtLeast(0), "streams groups"),
    inert("group.streams.max.assignment.interval.ms", Int, Some(
        "15000"), AtLeast(0), "streams groups"),
    inert("group.streams.max.heartbeat.interval.ms", Int, Some(
        "15000"), AtLeast(1), "streams groups"),
    inert("group.streams.max.session.timeout.ms", Int, Some("60000"), AtLeast(1), "streams groups"),
    inert("group.streams.max.size", Int, Some("2147483647"), AtLeast(1), "streams groups"),
    inert("group.streams.max.standby.replicas", Int, Some("2"), AtLeast(0), "streams groups"),
    inert("group.streams.min.assignment.interval.ms", Int, Some("0"), AtLeast(0), "streams groups"),
    inert("group.streams.min.heartbeat.interval.ms", Int, Some(
        "5000"), AtLeast(1), "streams groups"),
    inert("group.streams.min.session.timeout.ms", Int, Some("45000"), AtLeast(1), "streams groups"),
    inert("group.streams.num.standby.replicas", Int, Some("0"), AtLeast(0), "streams groups"),
    inert("group.streams.session.timeout.ms", Int, Some("45000"), AtLeast(1), "streams groups"),
    inert("initial.broker.registration.timeout.ms", Int, Some(
        "60000"), Any, "registration with a remote controller"),
    inert_internal("internal.metadata.delete.delay.millis", Long, Some(
        "60000"), Any, "tuning of the metadata log"),
    inert_internal("internal.metadata.log.segment.bytes", Int, None, Any,
        "tuning of the metadata log"),
    inert_internal("internal.metadata.max.batch.size.in.bytes", Int, Some(
        "8388608"), Any, "tuning of the metadata log"),
    inert("kafka.metrics.polling.interval.secs", Int, Some("10"), AtLeast(1), "JVM metrics"),
    inert("kafka.metrics.reporters", List, Some(""), Any, "JVM metrics"),
    inert_dynamic("log.cleaner.io.buffer.load.factor", Double, Some("0.9"), Any, "log compaction"),
    inert_dynamic("log.cleaner.io.buffer.size", Int, Some("524288"), AtLeast(0), "log compaction"),
    inert_dynamic("log.cleaner.threads", Int, Some("1"), AtLeast(0), "one thread cleans"),
    inert("log.dir.failure.timeout.ms", Long, Some("30000"), AtLeast(1),
        "registration with a remote controller"),
    inert_dynamic("log.flush.interval.messages", Long, Some("9223372036854775807"), AtLeast(1),
        "forced syncs; see log.ack.durability"),
    inert_dynamic("log.flush.interval.ms", Long, None, Any,
        "forced syncs; see log.ack.durability"),
    inert("log.flush.scheduler.interval.ms", Long, Some("9223372036854775807"), Any,
        "flush timing, which log.ack.durability decides"),
    inert("log.flush.start.offset.checkpoint.interval.ms", Int, Some(
        "60000"), AtLeast(0), "flush timing, which log.ack.durability decides"),
    inert_internal("log.initial.task.delay.ms", Long, Some("30000"), AtLeast(0),
        "timing of background tasks"),
    inert_dynamic("log.local.retention.bytes", Long, Some("-2"), AtLeast(-2), "tiered storage"),
    inert_dynamic("log.local.retention.ms", Long, Some("-2"), AtLeast(-2), "tiered storage"),
    inert_dynamic("log.preallocate", Boolean, Some("false"), Any,
        "preallocated segments"),
    inert("log.roll.jitter.hours", Int, Some("0"), AtLeast(0),
        "jitter of segment rolls"),
    inert_dynamic("log.roll.jitter.ms", Long, None, Any,
        "jitter of segment rolls"),
    inert_dynamic("log.segment.delete.delay.ms", Long, Some("60000"), AtLeast(0),
        "delayed deletion of segments"),
    inert("metadata.log.segment.bytes", Int, Some("1073741824"), AtLeast(8388608),
        "tuning of the metadata log"),
    inert("metadata.log.segment.ms", Long, Some("604800000"), Any, "tuning of the metadata log"),
    inert("metadata.max.idle.interval.ms", Int, Some("500"), AtLeast(0),
        "tuning of the metadata log"),
    inert("metadata.max.retention.bytes", Long, Some("104857600"), Any,
        "tuning of the metadata log"),
    inert("metadata.max.retention.ms", Long, Some("604800000"), Any, "tuning of the metadata log"),
    inert_dynamic("metric.reporters", List, Some("org.apache.kafka.common.metrics.JmxReporter"),
        Any,
        "JVM metrics"),
    inert("metrics.num.samples", Int, Some("2"), AtLeast(1), "JVM metrics"),
    inert("metrics.recording.level", String, Some("INFO"), Any, "JVM metrics"),
    inert("metrics.sample.window.ms", Long, Some("30000"), AtLeast(1), "JVM metrics"),
    inert_dynamic("num.io.threads", Int, Some("8"), AtLeast(1),
        "thread counts, which the runtime chooses"),
    inert_dynamic("num.network.threads", Int, Some("3"), AtLeast(1),
        "thread counts, which the runtime chooses"),
    inert("num.replica.alter.log.dirs.threads", Int, None, Any,
        "thread counts, which the runtime chooses"),
    inert("offsets.load.buffer.size", Int, Some("5242880"), AtLeast(1),
        "tuning of the offsets topic"),
    inert("offsets.topic.compression.codec", Int, Some("0"), Any, "tuning of the offsets topic"),
    inert_dynamic("principal.builder.class", Class,
        Some("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"), Any,
        "authentication"),
    inert_internal("producer.id.expiration.check.interval.ms", Int, Some(
        "600000"), AtLeast(1), "timing of background tasks"),
    inert("producer.purgatory.purge.interval.requests", Int, Some(
        "1000"), Any, "timing of background tasks"),
    inert("queued.max.requests", Int, Some("500"), AtLeast(1),
        "request queues, which do not exist here"),
    inert("quota.window.num", Int, Some("11"), AtLeast(1), "quotas"),
    inert("quota.window.size.seconds", Int, Some("1"), AtLeast(1), "quotas"),
    inert_dynamic("remote.fetch.max.wait.ms", Int, Some("500"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.list.offsets.request.timeout.ms", Long, Some(
        "30000"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.index.file.cache.total.size.bytes", Long, Some(
        "1073741824"), AtLeast(1), "tiered storage"),
    inert_internal("remote.log.index.file.cache.ttl.ms", Long, Some(
        "900000"), AtLeast(-1), "tiered storage"),
    inert_dynamic("remote.log.manager.copier.thread.pool.size", Int, Some(
        "10"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.manager.copy.max.bytes.per.second", Long, Some(
        "9223372036854775807"), AtLeast(1), "tiered storage"),
    inert("remote.log.manager.copy.quota.window.num", Int, Some(
        "11"), AtLeast(1), "tiered storage"),
    inert("remote.log.manager.copy.quota.window.size.seconds", Int, Some(
        "1"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.manager.expiration.thread.pool.size", Int, Some(
        "10"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.manager.fetch.max.bytes.per.second", Long, Some(
        "9223372036854775807"), AtLeast(1), "tiered storage"),
    inert("remote.log.manager.fetch.quota.window.num", Int, Some(
        "11"), AtLeast(1), "tiered storage"),
    inert("remote.log.manager.fetch.quota.window.size.seconds", Int, Some(
        "1"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.manager.follower.thread.pool.size", Int, Some(
        "2"), AtLeast(1), "tiered storage"),
    inert("remote.log.manager.task.interval.ms", Long, Some("30000"), AtLeast(1), "tiered storage"),
    inert_internal("remote.log.manager.task.retry.backoff.max.ms", Long, Some(
        "30000"), AtLeast(1), "tiered storage"),
    inert_internal("remote.log.manager.task.retry.backoff.ms", Long, Some(
        "500"), AtLeast(1), "tiered storage"),
    inert_internal("remote.log.manager.task.retry.jitter", Double, Some(
        "0.2"), Fraction(0.0, 0.5), "tiered storage"),
    inert("remote.log.manager.thread.pool.size", Int, Some("2"), AtLeast(1), "tiered storage"),
    inert("remote.log.metadata.custom.metadata.max.bytes", Int, Some(
        "128"), AtLeast(0), "tiered storage"),
    inert("remote.log.metadata.manager.class.name", String, Some(
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
            NonEmpty,
            "tiered storage"),
    inert("remote.log.metadata.manager.class.path", String, None, Any, "tiered storage"),
    inert("remote.log.metadata.manager.impl.prefix", String, Some(
        "rlmm.config."), NonEmpty, "tiered storage"),
    inert("remote.log.metadata.manager.listener.name", String, None, NonEmpty, "tiered storage"),
    inert("remote.log.reader.max.pending.tasks", Int, Some("100"), AtLeast(1), "tiered storage"),
    inert_dynamic("remote.log.reader.threads", Int, Some("10"), AtLeast(1), "tiered storage"),
    inert("remote.log.storage.manager.class.name", String, None, NonEmpty, "tiered storage"),
    inert("remote.log.storage.manager.class.path", String, None, Any, "tiered storage"),
    inert("remote.log.storage.manager.impl.prefix", String, Some(
        "rsm.config."), NonEmpty, "tiered storage"),
    inert("remote.log.storage.system.enable", Boolean, Some("false"), Any, "tiered storage"),
    inert_internal("replica.alter.log.dirs.io.max.bytes.per.second", Long, Some(
        "9223372036854775807"), AtLeast(0), "moving replicas between log directories"),
    inert("replica.high.watermark.checkpoint.interval.ms", Long, Some(
        "5000"), Any, "replication between brokers"),
    inert("replica.socket.receive.buffer.bytes", Int, Some("65536"), Any,
        "replication between brokers"),
    inert("replica.socket.timeout.ms", Int, Some("30000"), Any, "replication between brokers"),
    inert("replication.quota.window.num", Int, Some("11"), AtLeast(1),
        "replication between brokers"),
    inert("replication.quota.window.size.seconds", Int, Some(
        "1"), AtLeast(1), "replication between brokers"),
    inert_dynamic("sasl.kerberos.kinit.cmd", String, Some("/usr/bin/kinit"), Any, "GSSAPI"),
    inert_dynamic("sasl.kerberos.min.time.before.relogin", Long, Some("60000"), Any, "GSSAPI"),
    inert_dynamic("sasl.kerberos.principal.to.local.rules", List, Some("DEFAULT"), Any, "GSSAPI"),
    inert_dynamic("sasl.kerberos.service.name", String, None, Any, "GSSAPI"),
    inert_dynamic("sasl.kerberos.ticket.renew.jitter", Double, Some("0.05"), Any, "GSSAPI"),
    inert_dynamic("sasl.kerberos.ticket.renew.window.factor", Double, Some("0.8"), Any, "GSSAPI"),
    inert_dynamic("sasl.login.refresh.buffer.seconds", Short, Some("300"), Any, "token tuning"),
    inert_dynamic("sasl.login.refresh.min.period.seconds", Short, Some("60"), Any, "token tuning"),
    inert_dynamic("sasl.login.refresh.window.jitter", Double, Some("0.05"), Any, "token tuning"),
    inert("sasl.oauthbearer.assertion.algorithm", String, Some("RS256"), Any, "SASL"),
    inert("sasl.oauthbearer.assertion.claim.aud", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.claim.exp.seconds", Int, Some(
        "300"), Between(0, 86400), "SASL"),
    inert("sasl.oauthbearer.assertion.claim.iss", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.claim.jti.include", Boolean, Some("false"), Any, "SASL"),
    inert("sasl.oauthbearer.assertion.claim.nbf.seconds", Int, Some(
        "60"), Between(0, 3600), "SASL"),
    inert("sasl.oauthbearer.assertion.claim.sub", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.file", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.private.key.file", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.private.key.passphrase", Password, None, Any, "SASL"),
    inert("sasl.oauthbearer.assertion.template.file", String, None, Any, "SASL"),
    inert("sasl.oauthbearer.scope.claim.name", String, Some("scope"), Any, "token tuning"),
    inert("security.providers", String, None, Any, "TLS"),
    inert_internal("server.max.startup.time.ms", Long, Some("9223372036854775807"), AtLeast(0),
        "start-up limits"),
    inert("share.coordinator.append.linger.ms", Int, Some("-1"), AtLeast(-1), "share groups"),
    inert_dynamic("share.coordinator.cached.buffer.max.bytes", Int, Some(
        "1048588"), AtLeast(524288), "share groups"),
    inert_internal("share.coordinator.cold.partition.snapshot.interval.ms", Int, Some(
        "300000"), AtLeast(1), "share groups"),
    inert("share.coordinator.load.buffer.size", Int, Some("5242880"), AtLeast(1), "share groups"),
    inert("share.coordinator.snapshot.update.records.per.snapshot", Int, Some(
        "500"), Between(0, 500), "share groups"),
    inert("share.coordinator.state.topic.compression.codec", Int, Some("0"), Any, "share groups"),
    inert("share.coordinator.state.topic.min.isr", Short, Some("2"), AtLeast(1), "share groups"),
    inert("share.coordinator.state.topic.num.partitions", Int, Some(
        "50"), AtLeast(1), "share groups"),
    inert_internal("share.coordinator.state.topic.prune.interval.ms", Int, Some(
        "300000"), AtLeast(1), "share groups"),
    inert("share.coordinator.state.topic.replication.factor", Short, Some(
        "3"), AtLeast(1), "share groups"),
    inert("share.coordinator.state.topic.segment.bytes", Int, Some(
        "104857600"), AtLeast(1), "share groups"),
    inert("share.coordinator.threads", Int, Some("1"), AtLeast(1), "share groups"),
    inert("share.coordinator.write.timeout.ms", Int, Some("5000"), AtLeast(1), "share groups"),
    inert("share.fetch.purgatory.purge.interval.requests", Int, Some("1000"), Any, "share groups"),
    inert("socket.connection.setup.timeout.max.ms", Long, Some(
        "30000"), Any, "connections to remote controllers"),
    inert("socket.connection.setup.timeout.ms", Long, Some("10000"), Any,
        "connections to remote controllers"),
    inert("telemetry.max.bytes", Int, Some("1048576"), AtLeast(1), "client telemetry"),
    inert("transaction.abort.timed.out.transaction.cleanup.interval.ms", Int, Some(
        "10000"), AtLeast(1), "transactions"),
    inert("transaction.max.timeout.ms", Int, Some("900000"), AtLeast(1), "transactions"),
    inert_dynamic("transaction.partition.verification.enable", Boolean, Some(
        "true"), Any, "transactions"),
    inert("transaction.remove.expired.transaction.cleanup.interval.ms", Int, Some(
        "3600000"), AtLeast(1), "transactions"),
    inert("transaction.state.log.load.buffer.size", Int, Some(
        "5242880"), AtLeast(1), "transactions"),
    inert("transaction.state.log.min.isr", Int, Some("2"), AtLeast(1), "transactions"),
    inert("transaction.state.log.num.partitions", Int, Some("50"), AtLeast(1), "transactions"),
    inert("transaction.state.log.replication.factor", Short, Some("3"), AtLeast(1), "transactions"),
    inert("transaction.state.log.segment.bytes", Int, Some("104857600"), AtLeast(1),
        "transactions"),
    inert("transaction.two.phase.commit.enable", Boolean, Some("false"), Any, "transactions"),
    inert("transactional.id.expiration.ms", Int, Some("604800000"), AtLeast(1), "transactions"),
    inert_internal("unclean.leader.election.interval.ms", Long, Some(
        "300000"), AtLeast(1), "timing of background tasks"),
    inert_internal("unstable.feature.versions.enable", Boolean, Some(
        "false"), Any, "unstable features"),
];

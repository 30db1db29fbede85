//! The table of mirror-level keys and the aliases of their names. Data only; the types are in
//! [`tarn_metadata::config`].

use tarn_metadata::config::ConfigType::{
    Boolean, Class, Double, Int, List, Long, Password, String as Text,
};
use tarn_metadata::config::Validator::{
    Any, AtLeast, Between, ExactOrBetween, Fraction, OneOf, Rule,
};
use tarn_metadata::config::{ConfigDef, ConfigType, ConfigValue, Validator, topic};
use tarn_security::SecurityProtocol;
use tarn_types::defaults::text;

use super::acl_rules::AclRules;
use super::applications::OFFSET_GAP_MAX;
use super::check::ITEM_IDS;
use super::output_rules::OutputRules;
use super::patterns::Patterns;
use super::start;

/// Longest `bootstrap.servers`, in entries.
const BOOTSTRAP_ENTRIES_MAX: usize = 256;

fn addresses(value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(list) = value else {
        return Err("must be a list of host:port".into());
    };
    if list.is_empty() || list.len() > BOOTSTRAP_ENTRIES_MAX {
        return Err(format!(
            "must list between 1 and {BOOTSTRAP_ENTRIES_MAX} host:port addresses"
        ));
    }
    for address in list {
        if address.parse::<tarn_client::HostPort>().is_err() {
            return Err(format!("'{address}' is not host:port"));
        }
    }
    Ok(())
}

fn regexes(value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(list) => Patterns::shared(list)
            .map(|_| ())
            .map_err(|e| e.to_string()),
        _ => Err("must be a list of regular expressions".into()),
    }
}

fn group_regexes(value: &ConfigValue) -> Result<(), String> {
    let ConfigValue::List(list) = value else {
        return regexes(value);
    };
    let checked = Patterns::shared(list).and_then(|patterns| patterns.check_for_any_name());
    checked.map_err(|e| e.to_string())
}

fn output_rules(value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(list) => OutputRules::new(list).map(drop),
        _ => Err("must be a list of rules".into()),
    }
}

fn acl_rules(value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::List(list) => AclRules::check(list),
        _ => Err("must be a list of rules".into()),
    }
}

fn topic_configs(value: &ConfigValue) -> Result<(), String> {
    let names = value.clone().into_list().unwrap_or_default();
    match names.iter().find(|name| topic::find(name).is_none()) {
        Some(name) => Err(format!("'{name}' is not a topic config")),
        None => Ok(()),
    }
}

fn check_items(value: &ConfigValue) -> Result<(), String> {
    let ids = value.clone().into_list().unwrap_or_default();
    match ids.iter().find(|id| !ITEM_IDS.contains(&id.as_str())) {
        Some(id) => Err(format!("'{id}' is not one of {}", ITEM_IDS.join(", "))),
        None => Ok(()),
    }
}

/// In any case, as Kafka's clients accept it.
fn protocol(value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Text(name) if SecurityProtocol::parse(name).is_some() => Ok(()),
        _ => Err(PROTOCOLS.into()),
    }
}

const PROTOCOLS: &str = "must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL";

fn short_name(value: &ConfigValue) -> Result<(), String> {
    match value {
        ConfigValue::Text(text) if text.len() > 1024 => Err("must be at most 1024 bytes".into()),
        _ => Ok(()),
    }
}

const SHORT_NAME: Validator = Rule(short_name, "must be at most 1024 bytes");
const ACL_RULES: Validator = Rule(acl_rules, "must be a list of rules");
const TOPIC_CONFIG_NAMES: Validator = Rule(topic_configs, "must be a list of topic config names");
const CHECK_ITEMS: Validator = Rule(check_items, "must be a list of items of the check");
const ADDRESSES: Validator = Rule(addresses, "must be a list of host:port");
const REGEXES: Validator = Rule(regexes, "must be a list of names or regular expressions");
const OUTPUT_RULES: Validator = Rule(output_rules, "must be a list of group;topic rules");
const GROUP_REGEXES: Validator = Rule(
    group_regexes,
    "must be a list of names or regular expressions",
);

/// Topic configs that stay local by default: those that describe brokers of one cluster, and those
/// that would change the bytes or the safety of the copy. Both spellings of the timestamp limits,
/// because the prototype's default names keys that do not exist.
pub(super) const EXCLUDED_PROPERTIES: &str = "follower.replication.throttled.replicas,\
    leader.replication.throttled.replicas,\
    message.timestamp.difference.max.ms,\
    log.message.timestamp.before.max.ms,\
    log.message.timestamp.after.max.ms,\
    message.timestamp.before.max.ms,\
    message.timestamp.after.max.ms,\
    unclean.leader.election.enable,\
    mirror.local.retention,\
    min.insync.replicas,\
    mirror.replication.throttled.replicas,\
    mirror.topic.throttled.rate,\
    mirror.support.unclean.leader.election";

/// Topic configs whose *effective* values at the source hold here too, whoever decides them there
/// (topic, broker or Kafka's default): how long records live and in which form they are kept. What
/// a copy is worth after failover must not depend on this broker's defaults.
pub const CARRIED: &[&str] = &[
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

const JAVA: &str = "Only Java's standard values are accepted; they do not change how TLS works.";
const STOCK_CLASS: &str = "Only the names of built-in classes are accepted; Tarn loads no classes.";
const STORE_TYPE: &str = "JKS, PKCS12 or PEM. The format of a file is detected from its content.";
const TOKEN_RENEWAL: &str = "Token renewal uses only sasl.login.refresh.window.factor.";

const fn key(
    name: &'static str,
    kind: ConfigType,
    default: Option<&'static str>,
    valid: Validator,
    doc: &'static str,
) -> ConfigDef {
    ConfigDef::new(name, kind, default, doc).valid(valid)
}

/// Every mirror config, connection configs first.
#[rustfmt::skip]
pub static KEYS: &[ConfigDef] = &[
    key("bootstrap.servers", List, None, ADDRESSES,
        "HOST:PORT addresses of brokers of the source cluster. Required."),
    key("mirror.source.cluster.id", Text, None, Any,
        "Id of the source cluster. Recorded at the first connection, and cannot be changed \
         afterwards.").read_only(),
    key("client.id", Text, None, SHORT_NAME,
        "Client id of all connections to the source. If not set, each kind of connection has its \
         own."),
    key("client.rack", Text, None, SHORT_NAME,
        "Rack sent to the source, which can then direct fetches to a nearby follower."),
    key("request.timeout.ms", Int, Some("30000"), AtLeast(1),
        "Maximum wait for a response from the source."),
    key("socket.connection.setup.timeout.ms", Long, Some("10000"), AtLeast(1),
        "Maximum wait for a connection to the source."),
    key("socket.connection.setup.timeout.max.ms", Long, Some("30000"), AtLeast(1),
        "The connection timeout does not grow after failures.").ignored(),
    key("connections.max.idle.ms", Long, Some("600000"), AtLeast(-1),
        "Time after which an idle connection to the source is closed."),
    key("mirror.fetch.wait.max.ms", Int, Some("1000"), AtLeast(0),
        "Maximum time that a fetch waits at the source for new records; longer while the \
         partitions are idle."),
    key("mirror.fetch.linger.ms", Int, Some("25"), Between(0, 1000),
        "Minimum interval between fetches that bring all that the source has. It adds up to this \
         much lag, and saves CPU on both clusters. A catch-up does not pause. If not set, it \
         grows with the partitions of a fetch, from 5 ms to the default."),
    key("mirror.fetch.backoff.ms", Long, Some("1000"), AtLeast(0),
        "Initial backoff of a fetcher after an error; it grows with repeated errors."),
    key("mirror.fetch.min.bytes", Int, Some("1"), AtLeast(0),
        "Minimum record bytes that a fetch waits for."),
    key("mirror.fetch.response.max.bytes", Int, Some(text::FETCH_RESPONSE_MAX_BYTES), AtLeast(1),
        "Maximum record bytes in a fetch response. If not set, responses start at the default and \
         grow up to 55 MiB when round trips limit throughput."),
    key("mirror.fetch.max.bytes", Int, Some("1048576"), AtLeast(1),
        "Maximum record bytes per partition in a fetch response. When only a few partitions lag, \
         they share the whole response. The limit grows when responses do."),
    key("mirror.fetch.isolation.level", Text, Some("read_uncommitted"),
        OneOf(&["read_uncommitted", "read_committed"]),
        "With read_committed, the mirror stops at the source's last stable offset and copies no \
         open transaction."),
    key("mirror.max.extra.connections", Int, Some("64"), Between(0, 256),
        "Maximum connections that a broker opens to each source broker in addition to its \
         fetchers, while the mirror is behind a source that is 10 ms or more away. If not set, \
         there are none on a broker that sets mirror.num.replica.fetchers."),
    key("mirror.socket.timeout.ms", Int, Some("30000"), AtLeast(1),
        "Time that a fetch may take in addition to its wait at the source."),
    key("mirror.socket.receive.buffer.bytes", Int, Some("65536"), AtLeast(-1),
        "Socket receive buffer size of connections to the source. If not set or -1, the operating \
         system tunes it."),
    key("mirror.topic.properties.exclude", List, Some(EXCLUDED_PROPERTIES), REGEXES,
        "Regular expressions for topic configs that are not synced from the source, in addition to \
         the default list."),
    key("mirror.topic.properties.include", List, Some(""), TOPIC_CONFIG_NAMES,
        "Topic configs that are synced even if they are excluded."),
    key("mirror.min.isr.sync.enable", Boolean, Some("true"), Any,
        "Whether min.insync.replicas is synced. A topic that does not set it gets the default of \
         the source's brokers, if that is higher than the default here. If not set, the synced \
         value stays below the replication factor, so that writes succeed with a broker down."),
    key("mirror.topics.include", List, Some(""), REGEXES,
        "Source topics that are added to the mirror automatically."),
    key("mirror.topics.exclude", List, Some("__.*"), REGEXES,
        "Source topics that are never added automatically. Takes precedence over \
         mirror.topics.include. Altering it to match a mirrored topic fails that topic over."),
    key("mirror.groups.include", List, Some(".*"), GROUP_REGEXES,
        "Groups whose offsets and configs are synced."),
    key("mirror.groups.exclude", List, Some(""), GROUP_REGEXES,
        "Groups whose offsets and configs are not synced. Takes precedence over \
         mirror.groups.include."),
    key("mirror.groups.sync.interval.ms", Int, None, AtLeast(250),
        "Interval between syncs of group offsets. If not set, the metadata refresh interval."),
    key("mirror.groups.final.sync.timeout.ms", Int, Some("1000"), Between(0, 60_000),
        "How long a failover waits for a last sync of group offsets, unless the source is known to \
         be down; 0 skips the sync."),
    key("mirror.groups.follow.enable", Boolean, Some("true"), Any,
        "Whether offsets are synced as they are committed, if the source's __consumer_offsets is \
         readable."),
    key("mirror.groups.outputs", List, Some(""), OUTPUT_RULES,
        "The topics that groups write to, as rules of the form group;topic. A group's offsets wait \
         until those topics are copied. Without a rule they wait for all topics."),
    key("mirror.transactions.tracking.enable", Boolean, Some("true"), Any,
        "Whether the source's transactions are tracked for a consistent failover, if its internal \
         topics are readable."),
    key("mirror.transactions.max.wait.ms", Int, Some("21600000"), AtLeast(1_000),
        "How long the consistent point waits for a transaction to be copied. After that, it is \
         unknown until the copy has caught up. A transaction that is open for longer no longer \
         holds back deletion or group offsets."),
    key("mirror.transactions.two.phase.ids", List, Some(""), GROUP_REGEXES,
        "Transactional ids of applications that commit after a checkpoint, such as Flink's \
         exactly-once sinks. A consistent failover leaves their prepared transactions open. Their \
         commits wait until all topics are copied."),
    key("mirror.connect.offsets.topics", List, Some(".*connect.*offset.*"), REGEXES,
        "Compacted topics in which Kafka Connect stores source offsets. A consistent failover \
         truncates them to what the copied output covers. If this config is not set, a topic \
         X-offsets also counts if the compacted topics X-configs and X-status exist."),
    key("mirror.failover.consistent", Boolean, Some("true"), Any,
        "Whether a failover keeps each transaction whole. --consistent overrides it. If it is set \
         to true, a failover also accepts a point that a paused or FAILED topic holds back."),
    key("mirror.failover.fence", Boolean, Some("false"), Any,
        "Whether Tarn's tools fence the source in a failover, as with --fence. --fence=false \
         overrides it."),
    key("mirror.promote.require.check", Boolean, Some("true"), Any,
        "Whether a promote needs a passing readiness check, apart from the items that it \
         establishes itself. --force overrides it. If false, failing items are warnings."),
    key("mirror.failover.offset.gap", Int, Some("0"), Between(0, OFFSET_GAP_MAX as i64),
        "Offsets that each partition skips at a failover, so that new records do not get offsets \
         that applications have stored. A switchover skips none. The readiness check warns until \
         this config is set, even if only to 0."),
    key("mirror.failover.offset.gap.immediate.topics", List, Some(""), REGEXES,
        "Topics whose end offsets include the offset gap from the failover on, even if they are \
         idle. List the inputs of Spark queries, which fail if they have stored a higher offset."),
    key("mirror.acl.include", List, Some("*"), ACL_RULES,
        "ACLs to sync, as rules of the form resourceType;name;operation;permissionType;principal."),
    key("mirror.acl.sync.enable", Boolean, None, Any,
        "Whether ACLs are synced, if both clusters have an authorizer. A new mirror gets true if \
         this cluster has one and the mirror's creator has ALTER on the cluster. If not set, ACLs \
         are synced only if mirror.acl.include is set."),
    key("mirror.quotas.sync.enable", Boolean, Some("false"), Any,
        "Whether client quotas are synced from the source. Brokers enforce the copies only with \
         mirror.quotas.enforce=true."),
    key("mirror.source.topic.deletion.policy", Text, Some("fail"), OneOf(&["fail", "stop"]),
        "Action when a topic is deleted on the source: fail keeps the copy read-only in state \
         FAILED, and stop fails it over."),
    key("mirror.source.topic.deletion.after.ms", Long, Some("30000"), AtLeast(0),
        "How long a topic must be missing on the source, in at least two refreshes, to count as \
         deleted."),
    key("mirror.source.topic.deletion.accept.after.ms", Long, Some("0"), AtLeast(0),
        "After this time, the deletion or recreation of a source topic is accepted as with tarn \
         mirror accept; 0 disables this. It needs an archive, and never accepts a mass deletion."),
    key("mirror.allow.adopting.topics", Boolean, Some("false"), Any,
        "Whether a topic from a source without topic ids can be added although the destination has \
         a topic of that name with other data."),
    key("mirror.allow.full.truncation", Boolean, Some("false"), Any,
        "Whether adding a topic may truncate records that were written on the destination, up to \
         the whole log. It also lets the mirror truncate copied records that a restored source \
         lacks."),
    key("mirror.cut.max.bytes", Long, Some("10737418240"), AtLeast(0),
        "Maximum total size of the truncated records that a broker saves. A truncation that would \
         exceed it is not performed; 0 truncates without saving. A failback truncates without \
         saving only the records that it has verified on Kafka."),
    key("mirror.failback.tombstone.retention.ms", Long,
        Some(text::MIRROR_FAILBACK_TOMBSTONE_RETENTION_MS), AtLeast(0),
        "How much longer than delete.retention.ms a topic that has failed over keeps the \
         tombstones written since, so that a failback can copy them."),
    key("mirror.local.compaction", Boolean, None, Any,
        "Whether compacted topics are compacted on the destination; false keeps every mirrored \
         record. If not set, true for mirrors created with tarn.format.version 3 or later."),
    key("mirror.local.retention", Boolean, Some("false"), Any,
        "Whether retention.ms and retention.bytes apply to the mirror's topics. If false, their \
         log start offset only follows the source's."),
    key("mirror.archive.retention.ms", Long, Some(text::MIRROR_ARCHIVE_RETENTION_MS), AtLeast(0),
        "How far back a restore or an undo can go. Records that deletion, retention, compaction or \
         truncation removes are kept for this time, unless disk space runs short or they are \
         purged; 0 disables the archive."),
    key("mirror.archive.point.interval.ms", Long, Some("60000"), Between(100, 60_000),
        "Interval between restore points."),
    key("mirror.archive.expected.deletions", List, Some(".*-repartition"), REGEXES,
        "Topics whose applications delete records before retention would. Such a deletion in any \
         other topic raises a notice while the archive is enabled."),
    key("mirror.remote.storage.enable", Boolean, Some("false"), Any,
        "Default of remote.storage.enable for the mirror's topics, also after a failover."),
    key("mirror.throttled.rate", Long, Some("9223372036854775807"), AtLeast(1),
        "Maximum bytes per second that each broker fetches for this mirror."),
    key("mirror.start.position", Text, Some("earliest"), Rule(start::check, start::RULE),
        "Where the copy of a new partition begins: earliest, a time such as 2026-05-01T12:00:00Z, \
         or latest, which is the time at which it is set. Compacted topics are copied whole."),
    key("mirror.catch.up.order", Text, Some("small_lag_first"),
        OneOf(&["small_lag_first", "large_lag_first", "round_robin"]),
        "Order in which lagging partitions catch up."),
    key("mirror.visible.after", Text, Some("append"), OneOf(&["append", "durable"]),
        "When consumers on the destination see a mirrored batch: once it is appended, or once it \
         is synced to disk."),
    key("mirror.verify.continuous", Boolean, Some("false"), Any,
        "Whether each broker periodically compares the partitions that it leads with the source."),
    key("mirror.verify.interval.ms", Long, Some("86400000"), AtLeast(100),
        "Pause between rounds of continuous verification."),
    key("mirror.verify.rate", Long, Some("10000000"), ExactOrBetween(-1, 1, i64::MAX),
        "Maximum bytes per second that each broker reads for continuous verification; -1 disables \
         the limit."),
    key("mirror.verify.sample.ratio", Double, Some("1.0"), Fraction(0.000_001, 1.0),
        "Fraction of the offsets that a round of continuous verification compares."),
    key("mirror.verify.budget.percent", Int, Some("-1"), ExactOrBetween(-1, 1, 100),
        "Bytes that a round of continuous verification reads, in percent of those mirrored since \
         the last round; -1 disables the budget."),
    key("mirror.check.interval.ms", Long, Some("300000"), ExactOrBetween(0, 1_000, 86_400_000),
        "Interval between the readiness checks that update the metrics; 0 disables them."),
    key("mirror.check.max.rpo.ms", Long, Some("60000"), AtLeast(0),
        "The readiness check fails if a failover could lose records older than this."),
    key("mirror.check.max.verify.age.ms", Long, Some("604800000"), AtLeast(0),
        "The readiness check warns if the last verification is older than this."),
    key("mirror.check.min.disk.free.percent", Int, Some("10"), Between(0, 100),
        "The readiness check warns if a log directory has less free space than this."),
    key("mirror.check.min.certificate.validity.ms", Long, Some("1209600000"), AtLeast(0),
        "The readiness check warns if a certificate expires within this time."),
    key("mirror.check.ignore.items", List, Some(""), CHECK_ITEMS,
        "Items of the readiness check that pass whatever they find."),
    key("mirror.check.ignore.names", List, Some(""), GROUP_REGEXES,
        "Source topics, groups and principals that the readiness check does not expect on the \
         destination, and configs that may differ. A consistent failover accepts these topics in \
         another mirror."),
    key("mirror.lme.lookup.timeout.ms", Long, Some("60000"), AtLeast(0),
        "How long a failback waits for a source that tracks the last mirrored epoch but cannot \
         report it yet."),
    key("mirror.disconnect.fail.after.ms", Long, Some("-1"), AtLeast(-1),
        "How long the source may be unreachable before partitions become FAILED; -1 means never."),
    key("mirror.metadata.refresh.interval.ms", Long, None, AtLeast(100),
        "Interval at which topics, partitions and configs are refreshed from the source. If not \
         set, the broker config of this name applies."),
    key("security.protocol", Text, Some("PLAINTEXT"), Rule(protocol, PROTOCOLS),
        "Security protocol of connections to the source."),
    key("security.providers", Text, None, Any, "Tarn loads no Java classes.").ignored(),
    key("sasl.mechanism", Text, Some("PLAIN"), Any,
        "SASL mechanism for the source: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, \
         AWS_MSK_IAM or GSSAPI. If sasl.jaas.config has a Krb5LoginModule, the default is GSSAPI."),
    key("sasl.jaas.config", Password, None, Any,
        "SASL credentials for the source, in JAAS syntax."),
    key("sasl.client.callback.handler.class", Class, None, Any, STOCK_CLASS),
    key("sasl.login.callback.handler.class", Class, None, Any, STOCK_CLASS),
    key("sasl.login.class", Class, None, Any, STOCK_CLASS),
    key("sasl.kerberos.service.name", Text, None, Any,
        "First component of the Kerberos principals of the source's brokers, usually kafka."),
    key("sasl.login.connect.timeout.ms", Int, None, Any,
        "Timeout for connecting to the token endpoint. If not set, 4000."),
    key("sasl.login.read.timeout.ms", Int, None, Any,
        "Timeout for the response of the token endpoint or the KDC. If not set, 4000."),
    key("sasl.login.refresh.window.factor", Double, Some(text::SASL_LOGIN_REFRESH_WINDOW_FACTOR),
        Any, "Fraction of a token's lifetime after which it is renewed."),
    key("sasl.login.refresh.window.jitter", Double, None, Any, TOKEN_RENEWAL).ignored(),
    key("sasl.login.refresh.min.period.seconds", Int, None, Any, TOKEN_RENEWAL).ignored(),
    key("sasl.login.refresh.buffer.seconds", Int, None, Any, TOKEN_RENEWAL).ignored(),
    key("sasl.login.retry.backoff.ms", Long, None, Any,
        "Initial backoff between token requests; it doubles with each retry. If not set, 100."),
    key("sasl.login.retry.backoff.max.ms", Long, None, Any,
        "Total time for which a failed token request is retried. If not set, 2000."),
    key("sasl.oauthbearer.token.endpoint.url", Text, None, Any,
        "URL from which tokens are requested; must be in the broker's \
         sasl.oauthbearer.allowed.urls."),
    key("sasl.oauthbearer.client.credentials.client.id", Text, None, Any,
        "OAuth client id with which tokens are requested."),
    key("sasl.oauthbearer.client.credentials.client.secret", Password, None, Any,
        "OAuth client secret with which tokens are requested."),
    key("sasl.oauthbearer.scope", Text, None, Any, "Scope to request for tokens."),
    key("sasl.oauthbearer.header.urlencode", Boolean, Some("false"), Any,
        "Whether the client id and secret are URL-encoded in token requests."),
    key("sasl.oauthbearer.jwt.retriever.class", Class, None, Any, STOCK_CLASS),
    key("ssl.protocol", Text, Some("TLSv1.3"), Any,
        "Highest TLS version, unless ssl.enabled.protocols is set."),
    key("ssl.provider", Text, None, Any, JAVA),
    key("ssl.cipher.suites", List, None, Any,
        "Cipher suites in order of preference. If not set, all supported ones."),
    key("ssl.enabled.protocols", List, Some("TLSv1.2,TLSv1.3"), Any,
        "Enabled TLS versions. Versions before 1.2 are never used."),
    key("ssl.keystore.type", Text, Some("JKS"), Any, STORE_TYPE),
    key("ssl.keystore.location", Text, None, Any,
        "File with the private key and certificate chain for mTLS."),
    key("ssl.keystore.password", Password, None, Any, "Password of the keystore."),
    key("ssl.keystore.key", Password, None, Any,
        "Private key for mTLS in PEM format, instead of a keystore file."),
    key("ssl.keystore.certificate.chain", Password, None, Any,
        "Certificate chain for ssl.keystore.key, in PEM format."),
    key("ssl.key.password", Password, None, Any, "Password of the private key."),
    key("ssl.truststore.type", Text, Some("JKS"), Any, STORE_TYPE),
    key("ssl.truststore.location", Text, None, Any,
        "File with the certificates to trust. Without a truststore, the system's CAs are trusted."),
    key("ssl.truststore.password", Password, None, Any, "Password of the truststore."),
    key("ssl.truststore.certificates", Password, None, Any,
        "Trusted certificates in PEM format, instead of a truststore file."),
    key("ssl.keymanager.algorithm", Text, Some("SunX509"), Any, JAVA),
    key("ssl.trustmanager.algorithm", Text, Some("PKIX"), Any, JAVA),
    key("ssl.endpoint.identification.algorithm", Text, Some("https"), Any,
        "https verifies the host name in the source's certificate; empty disables the check."),
    key("ssl.secure.random.implementation", Text, None, Any, JAVA),
    key("ssl.engine.factory.class", Class, None, Any, STOCK_CLASS),
];

/// Other spellings: (alias, canonical). The July `acls` form, and the names without prefix that
/// Kafka's trunk has.
pub const ALIASES: &[(&str, &str)] = &[
    ("mirror.acls.include", "mirror.acl.include"),
    ("acls.include", "mirror.acl.include"),
    ("source.cluster.id", "mirror.source.cluster.id"),
    ("fetch.wait.max.ms", "mirror.fetch.wait.max.ms"),
    ("fetch.backoff.ms", "mirror.fetch.backoff.ms"),
    ("fetch.min.bytes", "mirror.fetch.min.bytes"),
    (
        "fetch.response.max.bytes",
        "mirror.fetch.response.max.bytes",
    ),
    ("fetch.max.bytes", "mirror.fetch.max.bytes"),
    ("socket.timeout.ms", "mirror.socket.timeout.ms"),
    (
        "socket.receive.buffer.bytes",
        "mirror.socket.receive.buffer.bytes",
    ),
    (
        "topic.properties.exclude",
        "mirror.topic.properties.exclude",
    ),
    ("topics.include", "mirror.topics.include"),
    ("topics.exclude", "mirror.topics.exclude"),
    ("groups.include", "mirror.groups.include"),
    ("groups.exclude", "mirror.groups.exclude"),
];

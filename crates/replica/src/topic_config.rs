//! From configuration values to the settings of a log: topic value, then broker values by synonym,
//! then Kafka's default.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_log::{LocalRetention, LogConfig, TimestampType};
use tarn_metadata::config::{ConfigValue, topic};
use tarn_metadata::{ConfigResource, Image, Membership, ResourceType};
use tarn_records::{Compression, Compressor};
use tarn_types::{NodeId, defaults, topics};
use tarn_wire::Str;
use tracing::warn;

use crate::throttle::ThrottledReplicas;

/// What this crate needs of a topic's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicConfig {
    /// Settings of the logs.
    pub log: LogConfig,
    /// `min.insync.replicas`.
    pub min_in_sync_replicas: i32,
    /// `leader.replication.throttled.replicas` of this broker.
    pub leader_throttled: ThrottledReplicas,
    /// `follower.replication.throttled.replicas` of this broker.
    pub follower_throttled: ThrottledReplicas,
}

/// The broker's own values, by broker key (`log.retention.hours`), as far as they are set in its
/// file.
pub type BrokerValues = BTreeMap<Str, Str>;

/// Finds the values in force for one topic.
struct Lookup<'a> {
    image: &'a Image,
    topic: &'a str,
    node: ConfigResource,
    cluster: ConfigResource,
    broker: &'a BrokerValues,
}

impl TopicConfig {
    /// The settings of `topic` under `image`, on the broker `node_id` with these own values. A
    /// stored value that cannot be read is skipped with a warning, so that one bad value spoils
    /// neither its topic nor the others.
    pub fn resolve(image: &Image, topic: &str, node_id: NodeId, broker: &BrokerValues) -> Self {
        let lookup = Lookup::new(image, topic, node_id, broker);
        let defaults = LogConfig::default();
        let policies = lookup.list("cleanup.policy");
        let log_append_time = lookup
            .text("message.timestamp.type")
            .is_some_and(|text| text == "LogAppendTime");
        let throttled = |key| ThrottledReplicas::parse(&lookup.list(key), node_id);
        let mut config = TopicConfig {
            min_in_sync_replicas: lookup.number("min.insync.replicas") as i32,
            leader_throttled: throttled("leader.replication.throttled.replicas"),
            follower_throttled: throttled("follower.replication.throttled.replicas"),
            log: LogConfig {
                segment_bytes: lookup.number("segment.bytes") as u32,
                segment_ms: lookup.number("segment.ms"),
                roll_interval_ms: lookup
                    .broker_value("log.roll.min.interval.ms")
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(defaults.roll_interval_ms),
                write_buffer_min_rate: lookup
                    .broker_value("log.write.buffer.min.rate")
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(defaults.write_buffer_min_rate),
                segment_index_bytes: lookup.number("segment.index.bytes") as u32,
                index_interval_bytes: lookup.number("index.interval.bytes") as u32,
                retention_ms: lookup.number("retention.ms"),
                retention_bytes: lookup.number("retention.bytes"),
                delete: policies.iter().any(|policy| policy == "delete"),
                compact: policies.iter().any(|policy| policy == "compact"),
                compression: compressor(&lookup),
                delete_retention_ms: lookup.number("delete.retention.ms"),
                min_compaction_lag_ms: lookup.number("min.compaction.lag.ms"),
                max_compaction_lag_ms: lookup.number("max.compaction.lag.ms"),
                min_cleanable_dirty_ppm: match lookup.value("min.cleanable.dirty.ratio") {
                    Some(ConfigValue::Double(ratio)) => (ratio * 1e6) as u32,
                    _ => defaults.min_cleanable_dirty_ppm,
                },
                max_message_bytes: lookup.number("max.message.bytes") as u32,
                timestamp_type: if log_append_time {
                    TimestampType::LogAppendTime
                } else {
                    TimestampType::CreateTime
                },
                timestamp_before_max_ms: lookup.timestamp_limit("message.timestamp.before.max.ms"),
                timestamp_after_max_ms: lookup.timestamp_limit("message.timestamp.after.max.ms"),
                producer_id_expiration_ms: lookup
                    .broker_value("producer.id.expiration.ms")
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(defaults.producer_id_expiration_ms),
                producer_ids_max: lookup
                    .broker_value("producer.ids.per.partition.max")
                    .and_then(|text| text.parse().ok())
                    .unwrap_or(defaults.producer_ids_max),
                archive: None,
                local_retention: None,
            },
        };
        // Without mirroring, no task would delete what the logs keep.
        let mirror = image
            .removals_mirror(topic)
            .filter(|_| has_mirroring(broker));
        config.log.archive = mirror.map(|mirror| Arc::from(mirror.as_str()));
        apply_tiering(&lookup, &mut config.log);
        config
    }
}

fn has_mirroring(broker: &BrokerValues) -> bool {
    let value = broker.get("mirror.enable");
    value.is_none_or(|value| !value.trim().eq_ignore_ascii_case("false"))
}

/// The default of `remote.storage.enable` for the topics of a mirror.
pub(crate) const MIRROR_TIERING: &str = "mirror.remote.storage.enable";

/// Local retention deletes whole segments, so a tiered log has at least this many within it.
const LOCAL_SEGMENTS_MIN: i64 = 4;
/// They are not made smaller or younger than this for it.
const TIERED_SEGMENT_BYTES_MIN: u32 = 16 << 20;
const TIERED_SEGMENT_MS_MIN: i64 = 60_000;

fn apply_tiering(lookup: &Lookup<'_>, log: &mut LogConfig) {
    let (image, topic) = (lookup.image, lookup.topic);
    let own = |key: &str| image.topic_configs(topic)?.get(key);
    let of_mirror = || {
        image
            .mirror(&image.membership(topic)?.mirror)?
            .get(MIRROR_TIERING)
    };
    let is_true =
        |value: Option<&Str>| value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    let is_tiered = lookup
        .broker
        .get("archive.url")
        .is_some_and(|it| !it.trim().is_empty())
        && is_true(own("remote.storage.enable").or_else(of_mirror))
        && !is_true(own("remote.log.copy.disable"))
        && !log.compact
        && !topics::is_internal(topic);
    if !is_tiered {
        return;
    }
    let limit = |key, total| match lookup.number(key) {
        -2 => total,
        limit => limit,
    };
    let local = LocalRetention {
        ms: limit("local.retention.ms", log.retention_ms),
        bytes: limit("local.retention.bytes", log.retention_bytes),
    };
    if local.ms >= 0 {
        let ms = (local.ms / LOCAL_SEGMENTS_MIN).max(TIERED_SEGMENT_MS_MIN);
        log.segment_ms = log.segment_ms.min(ms);
    }
    if local.bytes >= 0 {
        let bytes = u32::try_from(local.bytes / LOCAL_SEGMENTS_MIN).unwrap_or(u32::MAX);
        let bytes = bytes
            .max(TIERED_SEGMENT_BYTES_MIN)
            .max(log.max_message_bytes);
        log.segment_bytes = log.segment_bytes.min(bytes);
    }
    log.local_retention = Some(local);
}

/// What `compression.type` asks for.
fn compressor(lookup: &Lookup<'_>) -> Option<Compressor> {
    let (codec, level) = match lookup.text("compression.type")?.as_str() {
        "uncompressed" => (Compression::None, None),
        "gzip" => (Compression::Gzip, Some("compression.gzip.level")),
        "snappy" => (Compression::Snappy, None),
        "lz4" => (Compression::Lz4, None),
        "zstd" => (Compression::Zstd, Some("compression.zstd.level")),
        _ => return None,
    };
    let level = level.and_then(|key| lookup.value(key)?.as_i64());
    // gzip's −1 is its default.
    let level = level.filter(|level| codec != Compression::Gzip || *level >= 0);
    Some(Compressor {
        codec,
        level: level.map(|level| level as i32),
    })
}

/// Key, of a topic or of its mirror, that lets local retention delete from a mirror.
const LOCAL_RETENTION: &str = "mirror.local.retention";

/// Whether local retention deletes from a mirror topic: its own `mirror.local.retention`, else its
/// mirror's, else the broker's, else not.
pub(crate) fn has_local_retention(
    image: &Image,
    membership: &Membership,
    node_id: NodeId,
    broker: &BrokerValues,
) -> bool {
    let lookup = Lookup::new(image, &membership.topic, node_id, broker);
    let of_topic = image
        .topic_configs(&membership.topic)
        .and_then(|configs| configs.get(LOCAL_RETENTION).cloned());
    of_topic
        .or_else(|| lookup.mirror_value(&membership.mirror, LOCAL_RETENTION))
        .is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Hidden key of a mirror that was created with format 3 or later, and is compacted by default.
pub const COMPACTS_BY_DEFAULT: &str = ".compacts";

/// `mirror.local.compaction` of a mirror, else of the broker, else the mirror's default. `None`
/// while an upgrade has left the choice open.
pub(crate) fn local_compaction(
    image: &Image,
    mirror: &str,
    node_id: NodeId,
    broker: &BrokerValues,
) -> Option<bool> {
    let keys = image.mirror(mirror)?;
    Lookup::new(image, "", node_id, broker)
        .mirror_value(mirror, "mirror.local.compaction")
        .map(|value| value.trim().eq_ignore_ascii_case("true"))
        .or(keys.contains_key(COMPACTS_BY_DEFAULT).then_some(true))
}

/// `mirror.failback.tombstone.retention.ms` of a mirror, else of the broker, else the default.
pub(crate) fn tombstone_hold_ms(
    image: &Image,
    mirror: &str,
    node_id: NodeId,
    broker: &BrokerValues,
) -> i64 {
    Lookup::new(image, "", node_id, broker)
        .mirror_value(mirror, "mirror.failback.tombstone.retention.ms")
        .and_then(|value| value.trim().parse().ok())
        .unwrap_or(defaults::MIRROR_FAILBACK_TOMBSTONE_RETENTION_MS)
}

/// `mirror.visible.after`: when readers see what a mirror copied.
const VISIBLE_AFTER: &str = "mirror.visible.after";

/// Whether readers of a mirror topic see only what is on disk: by its mirror's
/// `mirror.visible.after`, else the broker's, else not.
pub(crate) fn is_visible_after_durable(
    image: &Image,
    membership: &Membership,
    node_id: NodeId,
    broker: &BrokerValues,
) -> bool {
    let lookup = Lookup::new(image, &membership.topic, node_id, broker);
    lookup
        .mirror_value(&membership.mirror, VISIBLE_AFTER)
        .is_some_and(|value| value == "durable")
}

/// A number among the broker's own values; `default` when it is not set or cannot be read.
pub(crate) fn broker_number(
    image: &Image,
    node_id: NodeId,
    broker: &BrokerValues,
    key: &str,
    default: i64,
) -> i64 {
    Lookup::new(image, "", node_id, broker)
        .broker_value(key)
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(default)
}

/// The value a topic without a value of its own has under `image` on the broker `node_id`: broker
/// values by synonym, then the default. `None` = no such topic key.
pub(crate) fn inherited(
    image: &Image,
    node_id: NodeId,
    broker: &BrokerValues,
    key: &str,
) -> Option<ConfigValue> {
    // No topic has an empty name, so nothing is set on it.
    Lookup::new(image, "", node_id, broker).value(key)
}

impl<'a> Lookup<'a> {
    fn new(image: &'a Image, topic: &'a str, node_id: NodeId, broker: &'a BrokerValues) -> Self {
        Lookup {
            image,
            topic,
            node: ConfigResource::new(ResourceType::BROKER, node_id.to_string()),
            cluster: ConfigResource::new(ResourceType::BROKER, ""),
            broker,
        }
    }

    /// The value of a broker key: set at run time for this broker, else for all brokers, else in
    /// the file.
    fn broker_value(&self, key: &str) -> Option<Str> {
        let dynamic = self
            .image
            .config(&self.node, key)
            .or_else(|| self.image.config(&self.cluster, key));
        dynamic.or_else(|| self.broker.get(key)).cloned()
    }

    /// The value of a key that mirrors and brokers have: the mirror's own, else the broker's.
    fn mirror_value(&self, mirror: &str, key: &str) -> Option<Str> {
        let own = self.image.mirror(mirror).and_then(|keys| keys.get(key));
        own.cloned().or_else(|| self.broker_value(key))
    }

    /// The value of a topic key: the topic's own, else the broker's, else the default. One that
    /// cannot be read is skipped.
    fn value(&self, key: &str) -> Option<ConfigValue> {
        let def = topic::find(key)?;
        let own = self.image.topic_configs(self.topic);
        let set = own
            .and_then(|configs| configs.get(key))
            .map(|text| text.to_string());
        let synonyms = def.synonyms.iter().filter_map(|synonym| {
            self.broker_value(synonym.name)
                .map(|text| synonym.to_topic_value(&text))
        });
        let candidates = set
            .into_iter()
            .chain(synonyms)
            .chain(topic::default_for(def, own).map(str::to_owned));
        for text in candidates {
            match def.parse(&text) {
                Ok(value) => return Some(value),
                Err(error) => {
                    warn!(topic = self.topic, %error, "ignoring an invalid stored config value")
                }
            }
        }
        None
    }

    /// An integer topic config; the table has a default for each.
    fn number(&self, key: &str) -> i64 {
        let number = self.value(key).and_then(|value| value.as_i64());
        debug_assert!(number.is_some(), "{key} is not an integer topic config");
        number.unwrap_or_default()
    }

    /// The limit of timestamps in one direction.
    fn timestamp_limit(&self, key: &str) -> i64 {
        match self.number(key) {
            i64::MAX => self.number(topic::TIMESTAMP_DIFFERENCE),
            limit => limit,
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        self.value(key)?.into_text()
    }

    fn list(&self, key: &str) -> Vec<String> {
        self.value(key)
            .and_then(ConfigValue::into_list)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tarn_metadata::{DesiredState, FORMAT_LATEST, FORMAT_VERSION, Record, feature_records};
    use tarn_wire::messages::{ConfigRecord, MirrorMembershipRecord};

    const NODE: NodeId = NodeId(1);

    fn config(kind: ResourceType, name: &str, key: &str, value: &str) -> Record {
        Record::Config(ConfigRecord {
            resource_type: kind.0,
            resource_name: Str::from(name),
            name: Str::from(key),
            value: Some(Str::from(value)),
            ..ConfigRecord::default()
        })
    }

    fn image(records: &[Record]) -> Image {
        Image::default()
            .apply(records, 1, 1)
            .expect("records fit")
            .0
    }

    #[test]
    fn a_topic_for_which_nothing_is_set_has_the_defaults_of_a_log() {
        let resolved = TopicConfig::resolve(&image(&[]), "t", NODE, &BrokerValues::new());
        assert_eq!(resolved.log, LogConfig::default());
    }

    #[test]
    fn the_topics_own_value_wins_over_broker_values_and_they_over_defaults() {
        let broker = BrokerValues::from([(Str::from("log.retention.hours"), Str::from("2"))]);
        let resolve = |records: &[Record]| {
            TopicConfig::resolve(&image(records), "t", NODE, &broker)
                .log
                .retention_ms
        };
        assert_eq!(
            TopicConfig::resolve(&image(&[]), "t", NODE, &BrokerValues::new())
                .log
                .retention_ms,
            604_800_000
        );
        assert_eq!(resolve(&[]), 7_200_000);
        let cluster = config(ResourceType::BROKER, "", "log.retention.ms", "77");
        assert_eq!(resolve(std::slice::from_ref(&cluster)), 77);
        assert_eq!(
            resolve(&[
                cluster,
                config(ResourceType::TOPIC, "t", "retention.ms", "5")
            ]),
            5
        );
    }

    #[test]
    fn local_retention_of_a_mirror_is_off_unless_topic_mirror_or_broker_ask_for_it() {
        let member = Membership {
            topic: Str::from("t"),
            topic_id: tarn_wire::Uuid::ZERO,
            mirror: Str::from("m"),
            desired: tarn_metadata::DesiredState::Mirroring,
            source_topic_id: tarn_wire::Uuid::ZERO,
            stopped: false,
            change_offset: 1,
            offset_gap: 0,
        };
        let on_broker = BrokerValues::from([(Str::from(LOCAL_RETENTION), Str::from("true"))]);
        let local = |records: &[Record], broker: &BrokerValues| {
            has_local_retention(&image(records), &member, NODE, broker)
        };
        let of_mirror = config(ResourceType::MIRROR, "m", LOCAL_RETENTION, "true");
        let of_topic = config(ResourceType::TOPIC, "t", LOCAL_RETENTION, "false");
        assert!(!local(&[], &BrokerValues::new()));
        assert!(local(&[], &on_broker));
        assert!(local(
            std::slice::from_ref(&of_mirror),
            &BrokerValues::new()
        ));
        assert!(
            !local(&[of_mirror, of_topic], &on_broker),
            "the topic's own value wins"
        );
    }

    #[test]
    fn the_logs_of_a_mirror_keep_what_they_remove_unless_the_broker_has_no_mirroring() {
        let mut records = feature_records(FORMAT_VERSION, FORMAT_LATEST);
        records.push(config(
            ResourceType::MIRROR,
            "m",
            "bootstrap.servers",
            "a:1",
        ));
        records.push(Record::from(MirrorMembershipRecord {
            topic_name: "t".into(),
            mirror_name: Some("m".into()),
            desired_state: DesiredState::Stopped.code(),
            ..Default::default()
        }));
        for (value, expected) in [
            (None, Some("m")),
            (Some("true"), Some("m")),
            (Some("false"), None),
        ] {
            let broker =
                BrokerValues::from_iter(value.map(|it| ("mirror.enable".into(), it.into())));
            let config = TopicConfig::resolve(&image(&records), "t", NODE, &broker);
            assert_eq!(config.log.archive.as_deref(), expected, "{value:?}");
        }
    }

    #[test]
    fn what_a_topic_inherits_is_the_brokers_value_and_never_another_topics() {
        let broker = BrokerValues::from([(Str::from("log.retention.hours"), Str::from("2"))]);
        let image = image(&[config(ResourceType::TOPIC, "t", "retention.ms", "5")]);
        let value = |key| inherited(&image, NODE, &broker, key).and_then(|v| v.as_i64());
        assert_eq!(value("retention.ms"), Some(7_200_000));
        assert_eq!(value("retention.bytes"), Some(-1));
        assert_eq!(value("no.such.key"), None);
    }

    #[test]
    fn a_stored_value_that_cannot_be_read_is_skipped() {
        let image = image(&[
            config(ResourceType::TOPIC, "t", "retention.ms", "soon"),
            config(ResourceType::TOPIC, "t", "cleanup.policy", "compact"),
        ]);
        let resolved = TopicConfig::resolve(&image, "t", NODE, &BrokerValues::new());
        assert_eq!(resolved.log.retention_ms, 604_800_000);
        assert!(resolved.log.compact && !resolved.log.delete);
    }
}

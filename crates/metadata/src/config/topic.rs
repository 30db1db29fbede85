//! Every topic key of Kafka 4.3, and ours of cluster mirroring, as one table.
//!
//! Owns names, types, defaults, ranges and broker synonyms; the effect of a key is the log's and
//! the replica crate's. `mirror.name` is not here: it is virtual, shown read-only to who asks for
//! it and refused everywhere else ([`MIRROR_NAME`]).

use std::sync::Arc;

use tarn_types::defaults::text;

use super::ConfigType::{self, Boolean, Double, Int, List, Long, String};
use super::Validator::{
    self, Any, AtLeast, Between, ExactOrBetween, Fraction, ListOf, OneOf, ThrottledReplicas,
};
use super::{BrokerSynonym, ConfigDef};
use crate::Configs;

/// The virtual key that shows a topic's mirror.
pub const MIRROR_NAME: &str = "mirror.name";

/// Why [`MIRROR_NAME`] cannot be set.
pub const MIRROR_NAME_REFUSAL: &str = "The 'mirror.name' configuration can only be modified \
    through dedicated mirror management APIs.";

const MAX_TEXT: &str = "9223372036854775807";

// Why configs are ignored.
const FLUSHING: &str = "log.ack.durability decides when logs are synced.";
const LZ4_LEVELS: &str = "Tarn compresses lz4 at one level.";
const SEGMENT_FILES: &str = "Segment preallocation, roll jitter and delete delay are not tunable.";
/// Why the configs of Kafka's implementation of tiered storage are ignored.
pub const TIERED_STORAGE: &str = "Tiered storage is built in, and the archive.* configs tune it.";

const fn key(
    name: &'static str,
    kind: ConfigType,
    default: &'static str,
    validator: Validator,
    synonyms: &'static [BrokerSynonym],
    doc: &'static str,
) -> ConfigDef {
    ConfigDef::new(name, kind, Some(default), doc)
        .valid(validator)
        .synonyms(synonyms)
}

const fn same(name: &'static str) -> BrokerSynonym {
    BrokerSynonym::same(name)
}

/// The table, in alphabetical order of the names.
#[rustfmt::skip]
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    key("cleanup.policy", List, "delete", ListOf(&["compact", "delete"], true),
        &[same("log.cleanup.policy")],
        "How old records are removed: delete applies retention, compact keeps the latest record of \
         each key. An empty list keeps everything."),
    key("compression.gzip.level", Int, "-1", ExactOrBetween(-1, 1, 9),
        &[same("compression.gzip.level")],
        "Level that the broker uses when compression.type is gzip; -1 selects the codec's \
         default."),
    key("compression.lz4.level", Int, "9", Between(1, 17), &[same("compression.lz4.level")],
        LZ4_LEVELS).ignored(),
    key("compression.type", String, "producer",
        OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        &[same("compression.type")],
        "Codec in which produced batches are stored; producer keeps the producer's codec. Mirrored \
         batches are never recompressed."),
    key("compression.zstd.level", Int, "3", Between(-131_072, 22),
        &[same("compression.zstd.level")],
        "Level that the broker uses when compression.type is zstd."),
    key("delete.retention.ms", Long, text::DELETE_RETENTION_MS, AtLeast(0),
        &[same("log.cleaner.delete.retention.ms")],
        "How long a compacted topic keeps a tombstone after the cleaner first sees it."),
    key("file.delete.delay.ms", Long, "60000", AtLeast(0), &[same("log.segment.delete.delay.ms")],
        SEGMENT_FILES).ignored(),
    key("flush.messages", Long, MAX_TEXT, AtLeast(1), &[same("log.flush.interval.messages")],
        FLUSHING).ignored(),
    key("flush.ms", Long, MAX_TEXT, AtLeast(0),
        &[same("log.flush.interval.ms"), same("log.flush.scheduler.interval.ms")],
        FLUSHING).ignored(),
    key("follower.replication.throttled.replicas", List, "", ThrottledReplicas, &[],
        "Replicas to which follower.replication.throttled.rate applies."),
    key("index.interval.bytes", Int, text::INDEX_INTERVAL_BYTES, AtLeast(0),
        &[same("log.index.interval.bytes")],
        "Number of log bytes between two entries of the offset index."),
    key("leader.replication.throttled.replicas", List, "", ThrottledReplicas, &[],
        "Replicas to which leader.replication.throttled.rate applies."),
    key("local.retention.bytes", Long, "-2", AtLeast(-2), &[same("log.local.retention.bytes")],
        "Size above which a tiered partition deletes uploaded segments from disk; -1 disables the \
         limit, and -2 means retention.bytes."),
    key("local.retention.ms", Long, "-2", AtLeast(-2), &[same("log.local.retention.ms")],
        "Age after which a tiered partition deletes uploaded segments from disk; -1 disables the \
         limit, and -2 means retention.ms."),
    key("max.compaction.lag.ms", Long, text::MAX_COMPACTION_LAG_MS, AtLeast(1),
        &[same("log.cleaner.max.compaction.lag.ms")],
        "Age at which an uncompacted record makes the log due for compaction, whatever its dirty \
         ratio."),
    key("max.message.bytes", Int, text::MAX_MESSAGE_BYTES, AtLeast(0), &[same("message.max.bytes")],
        "Maximum size of a produced record batch. Does not apply to mirrored batches."),
    key("message.timestamp.after.max.ms", Long, text::MESSAGE_TIMESTAMP_AFTER_MAX_MS, AtLeast(0),
        &[same("log.message.timestamp.after.max.ms")],
        "Maximum time by which a produced timestamp may be ahead of the broker's clock."),
    key("message.timestamp.before.max.ms", Long, text::MESSAGE_TIMESTAMP_BEFORE_MAX_MS, AtLeast(0),
        &[same("log.message.timestamp.before.max.ms")],
        "Maximum time by which a produced timestamp may be behind the broker's clock."),
    key("message.timestamp.type", String, "CreateTime", OneOf(&["CreateTime", "LogAppendTime"]),
        &[same("log.message.timestamp.type")],
        "Whether produced records keep the producer's timestamp or get the broker's append time."),
    key("min.cleanable.dirty.ratio", Double, text::MIN_CLEANABLE_DIRTY_RATIO, Fraction(0.0, 1.0),
        &[same("log.cleaner.min.cleanable.ratio")],
        "Fraction of a log that must be uncompacted before the cleaner selects it."),
    key("min.compaction.lag.ms", Long, text::MIN_COMPACTION_LAG_MS, AtLeast(0),
        &[same("log.cleaner.min.compaction.lag.ms")],
        "Minimum age of a record before compaction may remove it."),
    key("min.insync.replicas", Int, "1", AtLeast(1), &[same("min.insync.replicas")],
        "Minimum number of in-sync replicas for a write with acks=all."),
    key("mirror.local.retention", Boolean, "false", Any, &[],
        "Whether retention.ms and retention.bytes apply while the topic is mirrored. If not set, \
         the mirror config of this name applies."),
    key("mirror.replication.throttled.replicas", List, "", ThrottledReplicas, &[],
        "Replicas to which the broker config mirror.replication.throttled.rate applies."),
    key("mirror.support.unclean.leader.election", Boolean, "false", Any, &[],
        "Whether mirroring starts only after all replicas, not just the ISR, have truncated their \
         logs. Keeps an unclean election on the destination from bringing truncated records \
         back."),
    key("mirror.topic.throttled.rate", Long, MAX_TEXT, AtLeast(1), &[],
        "Maximum bytes per second that each broker fetches from the source for this topic."),
    key("preallocate", Boolean, "false", Any, &[same("log.preallocate")], SEGMENT_FILES).ignored(),
    key("remote.log.copy.disable", Boolean, "false", Any, &[],
        "Whether new records of a tiered topic stay on disk. Remote records remain readable."),
    key("remote.log.delete.on.disable", Boolean, "false", Any, &[],
        "Only retention and DeleteRecords delete remote records.").ignored(),
    key("remote.storage.enable", Boolean, "false", Any, &[],
        "Whether old segments move to the bucket of archive.url, unless the topic is compacted. \
         If not set on a mirror topic, mirror.remote.storage.enable applies."),
    key("retention.bytes", Long, text::RETENTION_BYTES, Any, &[same("log.retention.bytes")],
        "Partition size above which the oldest segments are deleted; -1 disables the limit."),
    key("retention.ms", Long, text::RETENTION_MS, AtLeast(-1), &[same("log.retention.ms"),
        BrokerSynonym::minutes("log.retention.minutes"),
        BrokerSynonym::hours("log.retention.hours")],
        "Age after which segments are deleted; -1 disables the limit."),
    key("segment.bytes", Int, text::SEGMENT_BYTES, AtLeast(1_048_576), &[same("log.segment.bytes")],
        "Size at which the log rolls to a new segment."),
    key("segment.index.bytes", Int, text::SEGMENT_INDEX_BYTES, AtLeast(4),
        &[same("log.index.size.max.bytes")],
        "Maximum size of a segment's index; a full index rolls the segment."),
    key("segment.jitter.ms", Long, "0", AtLeast(0),
        &[same("log.roll.jitter.ms"), BrokerSynonym::hours("log.roll.jitter.hours")],
        SEGMENT_FILES).ignored(),
    key("segment.ms", Long, text::SEGMENT_MS, AtLeast(1),
        &[same("log.roll.ms"), BrokerSynonym::hours("log.roll.hours")],
        "Age at which the log rolls to a new segment even if the active one is not full."),
    key("unclean.leader.election.enable", Boolean, "false", Any,
        &[same("unclean.leader.election.enable")],
        "Whether a replica that may lack committed records can become leader when no other is \
         available."),
];

/// Whether a topic's records are converted for consumers that use Fetch v0 to v3.
pub const DOWN_CONVERSION: &str = "message.downconversion.enable";

/// Limits timestamps in each direction that has no limit of its own.
pub const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// Limits timestamps that are ahead of the broker's clock.
pub const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";

/// Configs that Kafka 4.0 removed, and that tools written for Kafka 3 still set. DescribeConfigs
/// returns one only if it is set or requested by name.
#[rustfmt::skip]
pub const LEGACY_TOPIC_CONFIGS: &[ConfigDef] = &[
    key(DOWN_CONVERSION, Boolean, "true", Any, &[],
        "Whether records are converted for consumers that use Fetch v0 to v3. If false, they get \
         UNSUPPORTED_VERSION."),
    key("message.format.version", String, "3.0-IV1", Any, &[],
        "Records are always stored in message format v2.").ignored(),
    key(TIMESTAMP_DIFFERENCE, Long, MAX_TEXT, AtLeast(0), &[],
        "If set, replaces message.timestamp.before.max.ms and message.timestamp.after.max.ms where \
         they are not set or unlimited, as in Kafka 3.9."),
];

/// The default of a config for a topic with these `own` configs. A topic that sets
/// [`TIMESTAMP_DIFFERENCE`] has Kafka 3's default of [`TIMESTAMP_AFTER`], which is no limit.
pub fn default_for(def: &ConfigDef, own: Option<&Arc<Configs>>) -> Option<&'static str> {
    let has_difference = || own.is_some_and(|own| own.contains_key(TIMESTAMP_DIFFERENCE));
    match def.name == TIMESTAMP_AFTER && has_difference() {
        true => Some(MAX_TEXT),
        false => def.default,
    }
}

/// Finds a topic key.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    TOPIC_CONFIGS
        .binary_search_by(|def| def.name.cmp(name))
        .ok()
        .map(|index| &TOPIC_CONFIGS[index])
        .or_else(|| LEGACY_TOPIC_CONFIGS.iter().find(|def| def.name == name))
}

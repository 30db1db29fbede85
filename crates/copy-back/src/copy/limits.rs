//! The configs of a topic that limit what can be appended to it, and what they would reject. Pure.

use std::fmt;

use tarn_admin::span;
use tarn_mirror_model::compaction_pause::{SIZE_LIMIT, real_size_limit};
use tarn_records::Compression;

use super::addition::Addition;
use super::batches::TopicRules;
use super::configs::{ConfigDifference, TopicConfigs};
use super::size_meter::SizeLimit;

/// Limits both directions before Kafka 4.0, unless the config of a direction is set.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// A suggested limit leaves this much time for the copy, because the records get older.
const COPY_TIME_MS: i64 = 86_400_000;

/// About the default `max.message.bytes`.
const DEFAULT_BATCH_BYTES: i64 = 1 << 20;
/// The default `message.timestamp.after.max.ms` from Kafka 4.0 on.
const DEFAULT_LEAD_MS: i64 = 3_600_000;

const CODECS: [Compression; 4] = [
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// A config and its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limit {
    pub(crate) name: &'static str,
    pub(crate) value: i64,
}

/// The limits of a topic on one cluster. `None` means that the topic has no such limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    message_bytes: Option<Limit>,
    segment_bytes: Option<Limit>,
    before_ms: Option<Limit>,
    after_ms: Option<Limit>,
    pub(crate) size: Option<SizeLimit>,
    /// The size to which retention can reduce the part of the log that is on the disk.
    local_bytes: Option<i64>,
    pub(crate) compacts: bool,
    /// The topic stores all records uncompressed.
    pub(crate) decompresses: bool,
    /// The codec in which the topic stores all batches, which can make a batch smaller. `None` if
    /// it keeps that of the producer.
    pub(crate) stored_codec: Option<Compression>,
}

/// The limits of a topic on both clusters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicLimits {
    pub(crate) on_tarn: Limits,
    pub(crate) on_kafka: Limits,
    /// Kafka's, once Tarn's configs are set there.
    pub(crate) with_copied_configs: Limits,
}

impl TopicLimits {
    pub(crate) fn of(
        tarn: &TopicConfigs,
        kafka: &TopicConfigs,
        differences: &[ConfigDifference],
    ) -> TopicLimits {
        TopicLimits {
            on_tarn: Limits::of(tarn),
            on_kafka: Limits::of(kafka),
            with_copied_configs: Limits::of(&kafka.with_settable(differences)),
        }
    }
}

/// Why the target would reject a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// With the size of its batch.
    TooLarge(i64),
    /// With its age in milliseconds.
    TooOld(i64),
    /// With the milliseconds by which its timestamp is ahead.
    InTheFuture(i64),
}

/// The rest of a sentence about a record.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Fault::TooLarge(bytes) => write!(f, "needs a batch of {bytes} bytes"),
            Fault::TooOld(ms) => write!(f, "has a timestamp {} in the past", span(ms)),
            Fault::InTheFuture(ms) => write!(f, "has a timestamp {} in the future", span(ms)),
        }
    }
}

impl Fault {
    /// A value of the limit that accepts the record.
    pub(crate) fn sufficient_value(self) -> i64 {
        match self {
            Fault::TooLarge(bytes) => bytes,
            Fault::TooOld(age_ms) => age_ms.saturating_add(COPY_TIME_MS),
            Fault::InTheFuture(lead_ms) => lead_ms,
        }
    }
}

impl Limits {
    pub(crate) fn of(configs: &TopicConfigs) -> Limits {
        let limit = |name: &'static str| {
            let value: i64 = configs.get(name)?.trim().parse().ok()?;
            (0..i64::MAX)
                .contains(&value)
                .then_some(Limit { name, value })
        };
        let checks_timestamps = configs.get("message.timestamp.type") != Some("LogAppendTime");
        let timestamp_limit = |name: &'static str| {
            let effective = limit(name).or(limit(TIMESTAMP_DIFFERENCE));
            effective.filter(|_| checks_timestamps)
        };
        let deletes = configs.get("cleanup.policy").is_none() || configs.has_policy("delete");
        let retention = limit(SIZE_LIMIT).filter(|_| deletes);
        let is_tiered = configs.get("remote.storage.enable") == Some("true");
        let local_limit = |name: &'static str| limit(name).filter(|_| is_tiered);
        let local_retention = local_limit("local.retention.bytes").or(retention);
        let local_bytes = match local_limit("local.retention.ms") {
            Some(_) => Some(0),
            None => local_retention.map(|limit| limit.value),
        };
        // On Tarn, a topic can inherit the tiering of its mirror, which its configs do not show.
        let is_on_tarn = configs.get("mirror.local.retention").is_some();
        let size = retention.map(|limit| SizeLimit {
            bytes: real_size_limit(limit.value),
            is_set: configs.is_set(SIZE_LIMIT),
            may_be_tiered: is_tiered || is_on_tarn,
            compacts: configs.has_policy("compact"),
        });
        let compression = configs.get("compression.type");
        let decompresses = compression == Some("uncompressed");
        let codec = CODECS.into_iter().find(|it| compression == Some(it.name()));
        Limits {
            message_bytes: limit("max.message.bytes"),
            segment_bytes: limit("segment.bytes"),
            before_ms: timestamp_limit("message.timestamp.before.max.ms"),
            after_ms: timestamp_limit("message.timestamp.after.max.ms"),
            size,
            local_bytes,
            compacts: configs.has_policy("compact"),
            decompresses,
            stored_codec: codec.or(decompresses.then_some(Compression::None)),
        }
    }

    /// A batch must also fit into one segment.
    pub(crate) fn batch_bytes_max(&self) -> i64 {
        value_of(self.message_bytes).min(value_of(self.segment_bytes))
    }

    /// The rules of a copy once the topic has these limits.
    pub(crate) fn applied_to(&self, rules: TopicRules) -> TopicRules {
        TopicRules {
            max_batch_bytes: usize::try_from(self.batch_bytes_max()).unwrap_or(usize::MAX),
            stored_codec: self.stored_codec,
            ..rules
        }
    }

    /// Whether these limits can reject a record that a topic with the limits `source` has accepted.
    /// Even an equal limit on the age can, because the record has got older since.
    pub(crate) fn can_reject(&self, source: &Limits) -> bool {
        self.before_ms.is_some()
            || value_of(self.after_ms) < value_of(source.after_ms)
            || self.batch_bytes_max() < source.batch_bytes_max()
            || (self.decompresses && !source.decompresses)
    }

    /// Whether these limits can reject a record that a topic with Kafka's defaults accepts.
    pub(crate) fn is_strict(&self) -> bool {
        self.before_ms.is_some()
            || value_of(self.after_ms) < DEFAULT_LEAD_MS
            || self.batch_bytes_max() < DEFAULT_BATCH_BYTES
            || self.decompresses
    }

    /// The limits that reject a record of the addition.
    pub(crate) fn rejections(&self, addition: &Addition, now_ms: i64) -> Vec<(Limit, Fault)> {
        let bytes = addition.largest_batch_bytes;
        let (oldest_ms, newest_ms) = addition.timestamps_ms.unwrap_or((now_ms, now_ms));
        let age_ms = now_ms - oldest_ms;
        let lead_ms = newest_ms - now_ms;
        let mut rejections = Vec::new();
        for (limit, value, fault) in [
            (self.message_bytes, bytes, Fault::TooLarge(bytes)),
            (self.segment_bytes, bytes, Fault::TooLarge(bytes)),
            (self.before_ms, age_ms, Fault::TooOld(age_ms)),
            (self.after_ms, lead_ms, Fault::InTheFuture(lead_ms)),
        ] {
            if let Some(limit) = limit
                && value > limit.value
            {
                rejections.push((limit, fault));
            }
        }
        rejections
    }

    /// How much of an addition is known to stay on the disk after the next retention check, if the
    /// replica has `size` bytes now.
    pub(crate) fn lasting_bytes(&self, addition: &Addition, size: i64) -> i64 {
        let segment_bytes = value_of(self.segment_bytes);
        let room = match self.local_bytes {
            Some(limit) => limit.saturating_add(segment_bytes).saturating_sub(size),
            None => i64::MAX,
        };
        addition.bytes().min(room).max(0)
    }
}

fn value_of(limit: Option<Limit>) -> i64 {
    limit.map_or(i64::MAX, |limit| limit.value)
}

#[cfg(test)]
mod tests {
    use super::Fault::{InTheFuture, TooLarge, TooOld};
    use super::*;

    const BEFORE: &str = "message.timestamp.before.max.ms";
    const AFTER: &str = "message.timestamp.after.max.ms";

    fn configs(changes: &str) -> TopicConfigs {
        let defaults = "cleanup.policy=delete retention.bytes=-1 max.message.bytes=1000 \
            segment.bytes=5000 message.timestamp.before.max.ms=9223372036854775807";
        let mut configs = TopicConfigs::default();
        for entry in format!("{defaults} {changes}").split_whitespace() {
            let (name, value) = entry.split_once('=').unwrap();
            configs.insert(&name.into(), &value.into(), true);
        }
        configs
    }

    fn limits(changes: &str) -> Limits {
        Limits::of(&configs(changes))
    }

    #[test]
    fn a_limit_that_would_reject_a_record_is_named() {
        let addition = Addition {
            largest_batch_bytes: 1_000,
            timestamps_ms: Some((400, 1_050)),
            ..Addition::default()
        };
        let difference = TIMESTAMP_DIFFERENCE;
        for (changes, expected) in [
            (format!("{BEFORE}=600 {AFTER}=50"), vec![]),
            (format!("{BEFORE}=599"), vec![(BEFORE, TooOld(600))]),
            (format!("{AFTER}=49"), vec![(AFTER, InTheFuture(50))]),
            (format!("{difference}=50"), vec![(difference, TooOld(600))]),
            (
                format!("{difference}=1 {BEFORE}=600"),
                vec![(difference, InTheFuture(50))],
            ),
            (
                format!("{difference}=1 message.timestamp.type=LogAppendTime"),
                vec![],
            ),
            (
                "max.message.bytes=999".to_owned(),
                vec![("max.message.bytes", TooLarge(1_000))],
            ),
            (
                "segment.bytes=999".to_owned(),
                vec![("segment.bytes", TooLarge(1_000))],
            ),
        ] {
            let rejections = limits(&changes).rejections(&addition, 1_000).into_iter();
            let found = Vec::from_iter(rejections.map(|(limit, fault)| (limit.name, fault)));
            assert_eq!(found, expected, "{changes}");
        }
        let strict = limits(&format!("{difference}=0"));
        assert!(strict.rejections(&Addition::default(), 1_000).is_empty());
    }

    #[test]
    fn only_a_lower_limit_or_one_on_the_age_can_reject_what_the_source_accepted() {
        for (source, target, expected) in [
            ("", "", false),
            ("", "max.message.bytes=2000 retention.bytes=1", false),
            ("", "max.message.bytes=999", true),
            ("", "compression.type=uncompressed", true),
            ("", "message.timestamp.after.max.ms=9", true),
            ("message.timestamp.after.max.ms=9", "", false),
        ] {
            let found = limits(target).can_reject(&limits(source));
            assert_eq!(found, expected, "{source} and {target}");
        }
        let on_age = limits(&format!("{BEFORE}=9"));
        assert!(on_age.can_reject(&on_age));
    }

    #[test]
    fn kafkas_default_limits_are_not_strict() {
        let defaults =
            format!("max.message.bytes=1048588 segment.bytes=1073741824 {AFTER}=3600000");
        for (change, expected) in [
            (String::new(), false),
            ("max.message.bytes=1000000".to_owned(), true),
            (format!("{BEFORE}=86400000"), true),
            (format!("{AFTER}=3599999"), true),
        ] {
            let found = limits(&format!("{defaults} {change}")).is_strict();
            assert_eq!(found, expected, "{change}");
        }
    }

    #[test]
    fn a_log_with_a_size_limit_keeps_at_most_one_segment_more() {
        let addition = Addition {
            record_bytes: 40_000,
            ..Addition::default()
        };
        for (changes, size, expected) in [
            ("", 10_000, 40_000),
            ("retention.bytes=10000", 0, 15_000),
            ("retention.bytes=10000", 12_000, 3_000),
            ("retention.bytes=10000", 20_000, 0),
            ("retention.bytes=90000", 10_000, 40_000),
            ("retention.bytes=10000 cleanup.policy=compact", 0, 40_000),
            ("remote.storage.enable=true", 10_000, 40_000),
            ("remote.storage.enable=true local.retention.ms=9", 0, 5_000),
            (
                "remote.storage.enable=true local.retention.bytes=9",
                0,
                5_009,
            ),
            ("local.retention.ms=9 local.retention.bytes=9", 0, 40_000),
        ] {
            let found = limits(changes).lasting_bytes(&addition, size);
            assert_eq!(found, expected, "{changes}");
        }
    }

    #[test]
    fn copied_configs_replace_kafkas_limits() {
        let difference = ConfigDifference {
            lowers_retention: false,
            name: "retention.bytes".into(),
            settable: Some("7".into()),
            sentence: String::new(),
        };
        let tarn = configs("retention.bytes=7");
        let found = TopicLimits::of(&tarn, &configs(""), &[difference]);
        assert_eq!(found.on_kafka.size.map(|limit| limit.bytes), None);
        assert_eq!(
            found.with_copied_configs.size.map(|limit| limit.bytes),
            Some(7)
        );
    }
}

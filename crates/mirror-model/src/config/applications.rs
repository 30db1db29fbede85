//! The configs for applications that store their position outside a consumer group.

use tarn_metadata::Image;

use super::MirrorConfig;
use super::patterns::Patterns;

/// The offsets that a failover skips. The strict check passes only once it is set, even to 0.
pub const OFFSET_GAP: &str = "mirror.failover.offset.gap";
/// The largest offset gap. One batch covers it.
pub const OFFSET_GAP_MAX: i32 = 1_000_000_000;
const CONNECT_OFFSETS_TOPICS: &str = "mirror.connect.offsets.topics";

/// The topics in which schema registries store schemas by default: Confluent's and Karapace's, and
/// Apicurio's.
pub const SCHEMA_TOPICS: [&str; 2] = ["_schemas", "kafkasql-journal"];

/// The default prefix of the groups of Spark's queries.
pub const SPARK_GROUPS: &str = "spark-kafka-source";

/// Splits a transactional id of Flink's form, `PREFIX-SUBTASK-NUMBER`, before its number.
pub fn flink_subtask(id: &str) -> Option<(&str, u64)> {
    let (subtask, number) = id.rsplit_once('-')?;
    let (_, index) = subtask.rsplit_once('-')?;
    index.parse::<u16>().ok()?;
    Some((subtask, number.parse().ok()?))
}

/// The prefix of a Flink job's ids.
pub fn flink_job(id: &str) -> Option<&str> {
    let (subtask, _) = flink_subtask(id)?;
    Some(subtask.rsplit_once('-')?.0)
}

/// Whether `topic` is named like the offsets among Connect's three internal topics, and the other
/// two exist. Its name alone would also match other tables, which a failover must not truncate.
pub fn has_connect_siblings(topic: &str, exists: impl Fn(&str) -> bool) -> bool {
    let prefix = topic.strip_suffix("offsets");
    let prefix = prefix.or_else(|| topic.strip_suffix("offset"));
    let has_sibling =
        |prefix: &str, names: [&str; 2]| names.iter().any(|it| exists(&format!("{prefix}{it}")));
    prefix.is_some_and(|prefix| {
        prefix.ends_with(['-', '_', '.'])
            && has_sibling(prefix, ["configs", "config"])
            && has_sibling(prefix, ["status", "statuses"])
    })
}

/// Whether a topic has Connect's source offsets. `patterns` are the mirror's
/// [`MirrorConfig::connect_offsets_topics`].
pub fn is_connect_offsets(
    image: &Image,
    config: &MirrorConfig,
    patterns: &Patterns,
    topic: &str,
) -> bool {
    let is_compacted = |topic: &str| {
        let configs = image.topic_configs(topic);
        let policy = configs.and_then(|configs| configs.get("cleanup.policy"));
        policy.is_some_and(|policy| policy.contains("compact"))
    };
    let is_named = patterns.matches(topic)
        || has_connect_siblings(topic, is_compacted) && !config.is_set(CONNECT_OFFSETS_TOPICS);
    is_named && is_compacted(topic)
}

impl MirrorConfig {
    /// `mirror.transactions.two.phase.ids`, as written.
    pub fn two_phase_ids(&self) -> Vec<String> {
        self.list("mirror.transactions.two.phase.ids")
    }

    /// `mirror.connect.offsets.topics`, as written.
    pub fn connect_offsets_topics(&self) -> Vec<String> {
        self.list(CONNECT_OFFSETS_TOPICS)
    }

    /// Whether a topic matches `mirror.failover.offset.gap.immediate.topics`.
    pub fn is_gap_immediate(&self, topic: &str) -> bool {
        let topics = self.list("mirror.failover.offset.gap.immediate.topics");
        !topics.is_empty() && Patterns::shared(&topics).unwrap_or_default().matches(topic)
    }

    /// `mirror.failover.offset.gap`.
    pub fn offset_gap(&self) -> i32 {
        self.number(OFFSET_GAP).clamp(0, OFFSET_GAP_MAX.into()) as i32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_with_both_siblings_has_the_offsets_of_connect() {
        for (topic, others, expected) in [
            ("cdc-offsets", "cdc-configs cdc-status", true),
            ("cdc_offset", "cdc_config cdc_statuses", true),
            ("a.b.offsets", "a.b.config a.b.status", true),
            ("cdc-offsets", "cdc-configs", false),
            ("cdc-offsets", "cdc-status", false),
            ("cdc-offsets", "app-configs app-status", false),
            ("tzoffsets", "tzconfigs tzstatus", false),
            ("cdc-configs", "cdc-offsets cdc-status", false),
        ] {
            let exists = |name: &str| others.split(' ').any(|it| it == name);
            assert_eq!(has_connect_siblings(topic, exists), expected, "{topic}");
        }
    }

    #[test]
    fn an_id_of_flink_ends_with_a_subtask_and_a_number() {
        assert_eq!(flink_subtask("my-job-3-17"), Some(("my-job-3", 17)));
        for id in ["job-17", "app-0_1", "app-550e8400-446655440000-1", "a-1-"] {
            assert_eq!(flink_subtask(id), None, "{id}");
        }
    }
}

//! The configs for applications that store their position outside a consumer group.

use tarn_metadata::{APPLICATION_FORMAT, Image};

use super::MirrorConfig;
use super::patterns::Patterns;

/// The offsets that a failover skips. The strict check passes only once it is set, even to 0.
pub const OFFSET_GAP: &str = "mirror.failover.offset.gap";
/// The largest offset gap. One batch covers it.
pub const OFFSET_GAP_MAX: i32 = 1_000_000_000;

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

/// Whether a topic is compacted and matches `mirror.connect.offsets.topics`.
pub fn is_connect_offsets(image: &Image, patterns: &Patterns, topic: &str) -> bool {
    let policy = || image.topic_configs(topic)?.get("cleanup.policy");
    patterns.matches(topic) && policy().is_some_and(|policy| policy.contains("compact"))
}

impl MirrorConfig {
    /// `mirror.transactions.two.phase.ids`, as written.
    pub fn two_phase_ids(&self) -> Vec<String> {
        self.list("mirror.transactions.two.phase.ids")
    }

    /// `mirror.connect.offsets.topics`, as written.
    pub fn connect_offsets_topics(&self) -> Vec<String> {
        self.list("mirror.connect.offsets.topics")
    }

    /// Whether a topic matches `mirror.failover.offset.gap.immediate.topics`.
    pub fn is_gap_immediate(&self, topic: &str) -> bool {
        let topics = self.list("mirror.failover.offset.gap.immediate.topics");
        !topics.is_empty() && Patterns::shared(&topics).unwrap_or_default().matches(topic)
    }

    /// `mirror.failover.offset.gap`; `None` until the upgrade is finalized.
    pub fn offset_gap(&self, image: &Image) -> Option<i32> {
        let gap = self.number(OFFSET_GAP);
        let gap = gap.clamp(0, OFFSET_GAP_MAX.into()) as i32;
        image.allows_format(APPLICATION_FORMAT).then_some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_of_flink_ends_with_a_subtask_and_a_number() {
        assert_eq!(flink_subtask("my-job-3-17"), Some(("my-job-3", 17)));
        for id in ["job-17", "app-0_1", "app-550e8400-446655440000-1", "a-1-"] {
            assert_eq!(flink_subtask(id), None, "{id}");
        }
    }
}

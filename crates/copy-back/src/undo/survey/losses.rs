//! What Tarn has of the lost records, as the facts from which an undo selects. Changes nothing.

use std::ops::Range;

use tarn_admin::brokers::{Brokers, Key, Result};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, RestoreOptions};
use tarn_client::Bound;
use tarn_mirror_model::topic_definition::TopicDefinition;
use tarn_mirror_model::undo::{Cause, KEEPING_CONFIGS, Keeping, Loss};
use tarn_types::TimeMs;
use tarn_wire::messages::mirror_archive_response::{ArchiveTopic, RestoredPartition};

use crate::copy::configs::TopicConfigs;
use crate::copy::records;
use crate::undo::checkpoint::{Receipt, without};
use crate::undo::context::STAGING_CONFIGS;

/// Restores are planned under another prefix than they get, because a staging topic may be left.
const PLANNING_PREFIX: &str = "tarn-undo.plan.";
/// The longest name that leaves room for [`PLANNING_PREFIX`] in the name of a topic.
const TOPIC_NAME_LEN_MAX: usize = 234;
/// The size of the fetch from which that of a mirror partition is estimated.
const SAMPLE_BYTES: i32 = 64 << 10;
/// Kafka's default of `retention.ms`. The defaults of the other configs limit nothing.
const DEFAULT_RETENTION_MS: &str = "604800000";
const RETENTION: &str = "retention.ms";

/// Rejects a topic of which no staging topic can be planned.
pub(crate) fn check_name_length(topic: &str) -> Result<()> {
    if topic.len() <= TOPIC_NAME_LEN_MAX {
        return Ok(());
    }
    Err(AdminError::Precondition(format!(
        "An undo needs a topic name of at most {TOPIC_NAME_LEN_MAX} characters, but {topic} has \
         {}. Select only the other topics",
        topic.len()
    )))
}

pub(crate) fn restore_options(time_ms: i64, since_ms: Option<i64>) -> RestoreOptions {
    let configs = STAGING_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    RestoreOptions {
        time_ms,
        since_ms,
        prefix: PLANNING_PREFIX.into(),
        configs: configs.into(),
        from: None,
        force: false,
    }
}

/// The size of a number of offsets, from which that of another number is estimated.
#[derive(Clone, Copy)]
pub(crate) struct Density {
    pub(crate) bytes: i64,
    pub(crate) offsets: i64,
}

impl Density {
    pub(crate) fn bytes_of(self, offsets: i64) -> i64 {
        let exact = i128::from(self.bytes) * i128::from(offsets) / i128::from(self.offsets.max(1));
        i64::try_from(exact).unwrap_or(i64::MAX)
    }
}

fn known(timestamp_ms: i64) -> Option<i64> {
    (timestamp_ms >= 0).then_some(timestamp_ms)
}

/// What a topic had kept before its losses.
#[derive(Clone, Copy)]
pub(crate) struct Former {
    pub(crate) keeping: Keeping,
    /// Otherwise these are the last known configs, which may be the mistake.
    pub(crate) is_certain: bool,
}

impl Former {
    /// Without a restore point.
    pub(crate) fn last_known(definition: Option<&TopicDefinition>, copy: &TopicConfigs) -> Former {
        let defined = definition.map(|it| Keeping::of(|name| it.former_value(name)));
        Former {
            keeping: defined.unwrap_or(copy.keeping()),
            is_certain: false,
        }
    }

    /// A point has the configs that were set on the mirror topic, whose configs are now `copy`.
    pub(crate) fn of_point(
        point: &ArchiveTopic,
        definition: Option<&TopicDefinition>,
        copy: &TopicConfigs,
    ) -> Former {
        let mut then = TopicConfigs::default();
        then.insert(&RETENTION.into(), &DEFAULT_RETENTION_MS.into(), false);
        for name in KEEPING_CONFIGS {
            if let Some(inherited) = copy.get(name).filter(|_| !copy.is_set(name)) {
                then.insert(&name.into(), &inherited.into(), false);
            }
        }
        for config in &point.configs {
            then.insert(&config.name, &config.value, true);
        }
        let mut is_certain = true;
        for name in KEEPING_CONFIGS {
            // The mirror topic has a value of its own, so the point says nothing about the source.
            if let Some(definition) = definition
                && let Some(at_source) = definition.former_value(name)
                && copy.get(name) != definition.get(name)
                && copy.get(name) == then.get(name)
            {
                then.insert(&name.into(), &at_source.into(), true);
                is_certain = false;
            }
        }
        Former {
            keeping: then.keeping(),
            is_certain,
        }
    }
}

/// What Tarn has of a partition.
pub(crate) struct Available {
    pub(crate) offsets: Range<i64>,
    /// If the topic is lost, the offsets below this one had been deleted before.
    pub(crate) deleted_below: i64,
    /// The timestamp of the first batch.
    pub(crate) first_ms: Option<i64>,
    /// The largest one of the deleted batches, or of a lost topic.
    pub(crate) last_ms: Option<i64>,
    pub(crate) bytes: i64,
    /// The offsets that were deleted before the mirror could copy them, or are unavailable.
    gaps: Vec<Range<i64>>,
    /// A later undo may find the gaps.
    has_doubtful_gaps: bool,
}

impl Available {
    pub(crate) fn in_archive(log: &RestoredPartition) -> Available {
        let gaps = log.gaps.iter().map(|gap| gap.start_offset..gap.end_offset);
        Available {
            offsets: log.start_offset..log.end_offset,
            deleted_below: log.start_offset,
            first_ms: known(log.oldest_timestamp_ms),
            last_ms: known(log.deleted_timestamp_ms),
            bytes: log.bytes,
            gaps: gaps.collect(),
            has_doubtful_gaps: log.obstacle.is_some(),
        }
    }

    pub(crate) async fn on_mirror_topic(tarn: &Brokers, keys: &[Key]) -> Result<Vec<Available>> {
        let starts = tarn.offsets(keys, Bound::LogStart).await?;
        let ends = tarn.replicated_ends(keys).await?;
        let mut jobs = Vec::new();
        for ((key, start), end) in keys.iter().zip(starts).zip(ends) {
            jobs.push(Available::sampled(tarn, key, start..end));
        }
        overlap(jobs).await
    }

    async fn sampled(tarn: &Brokers, key: &Key, offsets: Range<i64>) -> Result<Available> {
        let Range { start, end } = offsets;
        let sample = records::read(tarn, key, start, SAMPLE_BYTES).await?.batches;
        let sampled_bytes: usize = sample.iter().map(|batch| batch.bytes.len()).sum();
        let sampled_end = sample.last().map_or(end, |last| last.header.next_offset());
        let first = sample.first();
        let sampled = Density {
            bytes: sampled_bytes as i64,
            offsets: sampled_end - start,
        };
        Ok(Available {
            offsets,
            deleted_below: start,
            first_ms: first.and_then(|first| known(first.header.max_timestamp)),
            last_ms: None,
            bytes: sampled.bytes_of(end - start),
            gaps: Vec::new(),
            has_doubtful_gaps: false,
        })
    }

    /// Reads the largest timestamp below `end`, if the mirror topic still has those records. It
    /// matters only if the first batch is old enough for `former` to delete it.
    pub(crate) async fn read_last(
        &mut self,
        tarn: &Brokers,
        key: Key,
        end: i64,
        former: Keeping,
    ) -> Result<()> {
        let age_ms = self.first_ms.map(|it| tarn_types::now_ms() - it);
        let end = end.min(self.offsets.end);
        if age_ms.is_some() && former.explains(age_ms, 0) && end > self.offsets.start {
            let batch = records::batch_at(tarn, &key, end - 1, 1).await?;
            if let Some(time_ms) = batch.and_then(|header| known(header.max_timestamp)) {
                let search = records::largest_timestamp(tarn, &key, end, TimeMs(time_ms));
                self.last_ms = Some(search.await?);
            }
        }
        Ok(())
    }

    /// The size of a log with as many offsets as `other`.
    pub(crate) fn bytes_of(&self, other: &Range<i64>) -> i64 {
        let density = Density {
            bytes: self.bytes,
            offsets: self.offsets.end - self.offsets.start,
        };
        density.bytes_of(other.end - other.start)
    }

    fn loss(&self, cause: Cause, candidates: Vec<Range<i64>>) -> Loss {
        let mut offsets = Vec::new();
        for range in candidates {
            let present = without(range.clone(), &self.gaps);
            if self.has_doubtful_gaps {
                offsets.extend(present);
            } else if !present.is_empty() {
                offsets.push(range);
            }
        }
        Loss {
            cause,
            bytes: offsets.iter().map(|range| self.bytes_of(range)).sum(),
            offsets,
            first_ms: self.first_ms,
            last_ms: self.last_ms,
        }
    }

    /// What was deleted below `log_start`, and has not been returned.
    pub(crate) fn deleted(&self, cause: Cause, log_start: i64, receipt: &Receipt) -> Loss {
        let deleted = self.offsets.start..self.offsets.end.min(log_start);
        self.loss(cause, receipt.outstanding(deleted))
    }

    /// What a lost topic had when it was deleted, or what a table had at a point.
    pub(crate) fn rest(&self) -> Loss {
        let rest = self.deleted_below..self.offsets.end;
        self.loss(Cause::LostTopic, without(rest, &[]))
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::mirror_archive_response::ArchivedConfig;

    use super::*;

    #[test]
    fn an_undo_accepts_exactly_the_names_that_have_room_for_its_prefix() {
        for length in [TOPIC_NAME_LEN_MAX, TOPIC_NAME_LEN_MAX + 1] {
            let topic = "t".repeat(length);
            let planned = tarn_metadata::check_topic_name(&format!("{PLANNING_PREFIX}{topic}"));
            assert_eq!(check_name_length(&topic).is_ok(), planned.is_ok());
        }
        let error = check_name_length(&"t".repeat(249)).unwrap_err().to_string();
        assert!(error.contains("at most 234 characters"), "{error}");
    }

    #[test]
    fn a_policy_that_the_mirror_does_not_copy_has_not_changed() {
        let policy = "cleanup.policy";
        let mut copy = TopicConfigs::default();
        copy.insert(&policy.into(), &"delete".into(), false);
        let mut definition = TopicDefinition::default();
        let at_source = "compact,delete";
        definition.set.insert(policy.into(), at_source.into());
        let former = Former::of_point(&ArchiveTopic::default(), Some(&definition), &copy);
        assert_eq!(former.keeping.policy(), at_source);
    }

    #[test]
    fn the_former_retention_is_that_of_the_point_unless_the_mirror_has_its_own() {
        for (in_point, on_tarn, at_source, expected) in [
            (Some("9"), ("1", true), Some("1"), (9, true)),
            (Some("9"), ("1", true), None, (9, true)),
            (None, ("1", true), Some("1"), (604_800_000, true)),
            (None, ("5", false), Some("5"), (5, true)),
            (Some("9"), ("9", true), Some("3"), (3, false)),
        ] {
            let mut point = ArchiveTopic::default();
            point
                .configs
                .extend(in_point.map(|value: &str| ArchivedConfig {
                    name: RETENTION.into(),
                    value: value.into(),
                    ..Default::default()
                }));
            let mut copy = TopicConfigs::default();
            copy.insert(&RETENTION.into(), &on_tarn.0.into(), on_tarn.1);
            let definition = at_source.map(|value: &str| {
                let mut definition = TopicDefinition::default();
                definition.set.insert(RETENTION.into(), value.into());
                definition
            });
            let former = Former::of_point(&point, definition.as_ref(), &copy);
            assert_eq!(former.keeping.retention_ms, Some(expected.0));
            assert_eq!(former.is_certain, expected.1);
        }
    }
}

//! Limits `mirror.start.position` to the records that the source had when the position was set.
//!
//! Timestamps cannot show that, because producers write old ones or none. So hidden keys of the
//! mirror keep the end offsets that the source had then. A partition without one is copied whole.

use std::collections::BTreeMap;

use tarn_metadata::{Image, Record};
use tarn_mirror_model::config::start::start_time_ms;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_source::seam::StartLimit;
use tarn_wire::{Str, Uuid};

use super::definition::{config_record, hidden_keys};

/// Followed by a topic's name. The value has its id at the source and then its end offsets,
/// separated by spaces.
const TOPIC_PREFIX: &str = ".start.end.";
/// The time of the start position to which the stored ends belong, in epoch ms.
const STORED_FOR: &str = ".start.ends.ms";
/// With more partitions of one topic, a value could exceed the longest string of a record.
const PARTITIONS_MAX: usize = 1_500;
/// The size of the keys and values of one mirror.
const ENDS_BYTES_MAX: usize = 4 << 20;

/// The last stable offsets of a topic at the source.
#[derive(Clone, Debug)]
pub(crate) struct TopicEnds {
    pub(crate) name: Str,
    /// Zero if the source has no topic ids.
    pub(crate) id: Uuid,
    /// In the order of the partitions. An unknown end is 0.
    pub(crate) offsets: Vec<i64>,
}

fn stored_for(image: &Image, mirror: &str) -> Option<i64> {
    image.mirror(mirror)?.get(STORED_FOR)?.parse().ok()
}

/// Whether the stored ends do not belong to the mirror's current start position.
pub fn is_outdated(image: &Image, mirror: &str) -> bool {
    stored_for(image, mirror) != start_time_ms(image, mirror)
}

/// Replaces the stored ends with `topics`, which were read for the position `time_ms`. Changes
/// nothing if the position has changed since, or if other ends were stored for it first.
pub(crate) fn store(
    image: &Image,
    mirror: &str,
    time_ms: Option<i64>,
    topics: &[TopicEnds],
) -> Vec<Record> {
    if !is_outdated(image, mirror) || start_time_ms(image, mirror) != time_ms {
        return Vec::new();
    }
    let mut changes: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (topic, _) in hidden_keys(image, mirror, TOPIC_PREFIX) {
        changes.insert(format!("{TOPIC_PREFIX}{topic}"), None);
    }
    let mut bytes = 0;
    let has_records = |topic: &&TopicEnds| topic.offsets.iter().any(|offset| *offset > 0);
    for topic in topics.iter().filter(has_records) {
        let key = format!("{TOPIC_PREFIX}{}", topic.name);
        let mut words = vec![topic.id.to_string()];
        let offsets = topic.offsets.iter().take(PARTITIONS_MAX);
        words.extend(offsets.map(i64::to_string));
        let value = words.join(" ");
        bytes += key.len() + value.len();
        if bytes > ENDS_BYTES_MAX {
            break;
        }
        changes.insert(key, Some(value));
    }
    changes.insert(STORED_FOR.to_owned(), time_ms.map(|ms| ms.to_string()));
    changes
        .iter()
        .map(|(key, value)| config_record(mirror, key, value.as_deref()))
        .collect()
}

/// How far the start position may move the start of a partition's log.
pub(crate) fn limit(image: &Image, partition: &MirrorPartition) -> StartLimit {
    if is_outdated(image, &partition.mirror) {
        return StartLimit::Pending;
    }
    let key = format!("{TOPIC_PREFIX}{}", partition.topic);
    let keys = image.mirror(&partition.mirror);
    let value = keys.and_then(|keys| keys.get(key.as_str()));
    let member = image.membership(&partition.topic);
    let source_id = member.map_or(Uuid::ZERO, |member| member.source_topic_id);
    let end = value.and_then(|value| end_in(value, source_id, partition.partition));
    StartLimit::Offset(end.unwrap_or(0))
}

/// `None` if the partition was added later, or if the topic was recreated.
fn end_in(value: &str, source_id: Uuid, partition: i32) -> Option<i64> {
    let mut words = value.split(' ');
    let stored_id: Uuid = words.next()?.parse().ok()?;
    if !stored_id.is_zero() && stored_id != source_id {
        return None;
    }
    words.nth(usize::try_from(partition).ok()?)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use tarn_mirror_model::config::start::{LATEST_SET_AT, START_POSITION};

    use super::*;

    fn apply(image: &Image, records: &[Record]) -> Image {
        image.apply(records, image.offset() + 10, 1).unwrap().0
    }

    fn with_latest(image: &Image, time_ms: &str) -> Image {
        let position = config_record("m", START_POSITION, Some("latest"));
        let time = config_record("m", LATEST_SET_AT, Some(time_ms));
        apply(image, &[position, time])
    }

    fn ends(name: &str, offsets: &[i64]) -> [TopicEnds; 1] {
        [TopicEnds {
            name: Str::from(name),
            id: Uuid::ZERO,
            offsets: offsets.to_vec(),
        }]
    }

    fn limit_of(image: &Image, topic: &str, partition: i32) -> StartLimit {
        let partition = MirrorPartition {
            mirror: Str::from("m"),
            topic: Str::from(topic),
            topic_id: Uuid::ZERO,
            partition,
        };
        limit(image, &partition)
    }

    #[test]
    fn only_the_first_ends_of_the_current_position_limit_a_start() {
        let image = with_latest(&Image::default(), "1");
        assert_eq!(limit_of(&image, "t", 0), StartLimit::Pending);
        let image = apply(&image, &store(&image, "m", Some(1), &ends("t", &[5, 7])));
        assert!(store(&image, "m", Some(1), &ends("t", &[9, 9])).is_empty());
        for (topic, partition, end) in [("t", 0, 5), ("t", 1, 7), ("t", 2, 0), ("later", 0, 0)] {
            assert_eq!(limit_of(&image, topic, partition), StartLimit::Offset(end));
        }

        let image = with_latest(&image, "2");
        assert_eq!(limit_of(&image, "t", 0), StartLimit::Pending);
        assert!(store(&image, "m", Some(1), &ends("t", &[9])).is_empty());
        let image = apply(&image, &store(&image, "m", Some(2), &ends("later", &[3])));
        assert_eq!(limit_of(&image, "t", 0), StartLimit::Offset(0));
        assert_eq!(limit_of(&image, "later", 0), StartLimit::Offset(3));

        let image = apply(&image, &[config_record("m", START_POSITION, None)]);
        let image = apply(&image, &store(&image, "m", None, &[]));
        assert!(!is_outdated(&image, "m"));
        assert_eq!(hidden_keys(&image, "m", TOPIC_PREFIX).count(), 0);
    }

    #[test]
    fn a_partition_or_a_topic_past_the_limits_is_copied_from_its_beginning() {
        let offsets = vec![i64::MAX; PARTITIONS_MAX + 1];
        let topics = (0..150).flat_map(|number| ends(&format!("t{number}"), &offsets));
        let image = with_latest(&Image::default(), "1");
        let records = store(&image, "m", Some(1), &Vec::from_iter(topics));
        assert!(records.iter().all(|record| record.encode().is_ok()));
        let image = apply(&image, &records);
        for (topic, partition, end) in [("t0", 1_499, i64::MAX), ("t0", 1_500, 0), ("t149", 0, 0)] {
            assert_eq!(limit_of(&image, topic, partition), StartLimit::Offset(end));
        }
    }

    #[test]
    fn the_ends_of_a_deleted_topic_do_not_apply_to_its_successor() {
        let id = Uuid([1; 16]);
        let value = format!("{id} 5");
        assert_eq!(end_in(&value, id, 0), Some(5));
        assert_eq!(end_in(&value, Uuid([2; 16]), 0), None);
    }
}

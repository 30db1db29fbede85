//! A restore point: where each partition of a mirror began and ended at one time, with the configs
//! of the topics and the offsets of the groups. Its time is its name, so an idle mirror has equal
//! points.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::error::ArchiveError;

const KIND: [u8; 4] = *b"TRNP";
const EXTENSION: &str = ".point";
/// The largest encoded point.
pub const POINT_BYTES_MAX: u64 = 32 << 20;

/// The name of the point with this time, in a directory or in the bucket.
pub fn file_name(time_ms: i64) -> String {
    format!("{time_ms}{EXTENSION}")
}

/// The time of the point with this name.
pub fn parse_file_name(name: &str) -> Option<i64> {
    let time_ms = name.strip_suffix(EXTENSION)?.parse().ok()?;
    (file_name(time_ms) == name).then_some(time_ms)
}

/// The state of a mirror at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The source's cluster id.
    pub source_cluster_id: String,
    /// Sorted by name.
    pub topics: Vec<PointTopic>,
    /// The mirrored topics that it lacks, because a partition had no leader or was not uploaded.
    pub omitted_topics: Vec<String>,
    /// The groups with offsets on them.
    pub groups: Vec<PointGroup>,
    /// Why the groups could not be read.
    pub groups_missing_because: Option<String>,
    /// The mirror's `mirror.remote.storage.enable`. From format level 6, it is stored after the
    /// details of the topics, where earlier releases ignore it.
    #[serde(skip)]
    pub tiers_by_default: bool,
}

/// A topic in a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointTopic {
    /// Its name.
    pub name: String,
    /// Its id on the destination.
    pub id: [u8; 16],
    /// The number of replicas.
    pub replication_factor: u16,
    /// The configs that were set on it.
    pub configs: Vec<(String, String)>,
    /// Why its transactions may be torn. It then ends at its high watermarks.
    pub inconsistent_because: Option<String>,
    /// Topics with the same number have transactions in common.
    pub tie: Option<u32>,
    /// All of its partitions, in order.
    pub partitions: Vec<PointPartition>,
    /// From format level 5. They are stored after the point, where earlier releases ignore them.
    #[serde(skip)]
    pub details: Option<TopicDetails>,
}

/// What else was known about a topic in a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDetails {
    /// How it related to the source.
    pub standing: Standing,
    /// The highest leader epoch of its partitions.
    pub leader_epoch: i32,
}

/// How a topic related to the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It was at most a few seconds behind.
    Current,
    /// It had what the source had at this time, in epoch ms.
    CompleteUntil(i64),
    /// It had not caught up since its leaders began to fetch.
    LagUnknown,
    /// It had failed over.
    Writable,
}

impl PointTopic {
    /// `None` in a point of an earlier release.
    pub fn standing(&self) -> Option<Standing> {
        self.details.map(|details| details.standing)
    }

    /// Whether a compacted partition was waiting for a repair. It may have keys that the source
    /// had deleted.
    pub fn awaited_repair(&self) -> bool {
        let mut partitions = self.partitions.iter();
        partitions.any(|partition| partition.compacted_to == i64::MAX)
    }

    /// No restored batch of `partition` has a higher leader epoch. A log that was empty has no
    /// last epoch, but can be restored with the records that it had deleted.
    pub fn epoch_bound(&self, partition: &PointPartition) -> i32 {
        let has_records = partition.start_offset < partition.end_offset;
        match self.details {
            Some(details) if has_records && partition.last_epoch < 0 => details.leader_epoch,
            _ => partition.last_epoch,
        }
    }
}

/// A partition in a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointPartition {
    /// The log start offset.
    pub start_offset: i64,
    /// The restored records end here.
    pub end_offset: i64,
    /// The high watermark. With `last_epoch`, it tells the log from one that was truncated.
    pub high_watermark: i64,
    /// The leader epoch of the record before the high watermark, or -1.
    pub last_epoch: i32,
    /// The highest [`tarn_log::LogView::compacted_to`] that keeps the point's values. It is below
    /// the end if a restore aborts a transaction, whose records must not have replaced any.
    pub compacted_to: i64,
    /// The producers whose transactions are open at the end, and must be committed.
    pub commits: Vec<i64>,
}

impl PointPartition {
    /// Whether a log that was compacted to this offset still has the point's value of each key.
    pub fn allows_compaction_to(&self, offset: i64) -> bool {
        match self.compacted_to {
            // The log awaited a repair. It is either in that state, or no later record has counted.
            i64::MAX => offset == i64::MAX || offset <= self.high_watermark,
            bound => offset <= bound,
        }
    }
}

/// A group in a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointGroup {
    /// The group id.
    pub id: String,
    /// It is a share group, and the offsets are its start offsets.
    pub is_share: bool,
    /// Sorted by topic id and partition.
    pub offsets: Vec<PointOffset>,
}

/// A committed offset in a point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointOffset {
    /// [`PointTopic::id`].
    pub topic_id: [u8; 16],
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// Its leader epoch, or -1.
    pub leader_epoch: i32,
    /// What the client committed with it.
    pub metadata: String,
}

impl Point {
    /// The bytes of its file.
    pub fn encode(&self) -> Result<Bytes, ArchiveError> {
        let details = Vec::from_iter(self.topics.iter().map(|topic| topic.details));
        let bytes = match details.iter().any(Option::is_some) {
            _ if self.tiers_by_default => codec::encode(KIND, &(self, details, true))?,
            true => codec::encode(KIND, &(self, details))?,
            false => codec::encode(KIND, self)?,
        };
        if bytes.len() as u64 > POINT_BYTES_MAX {
            let text = format!(
                "a restore point may have at most {POINT_BYTES_MAX} bytes, but this one has {}",
                bytes.len()
            );
            return Err(ArchiveError::Request(text.into()));
        }
        Ok(bytes)
    }

    /// `name` is for the error.
    pub fn decode(name: &str, bytes: &[u8]) -> Result<Point, ArchiveError> {
        let plain = codec::unpack(KIND, name, bytes)?;
        let (mut point, rest) = postcard::take_from_bytes::<Point>(&plain)
            .map_err(|error| ArchiveError::corrupt(name, error))?;
        let (details, rest) =
            postcard::take_from_bytes::<Vec<Option<TopicDetails>>>(rest).unwrap_or_default();
        point.tiers_by_default = postcard::from_bytes::<bool>(rest).unwrap_or(false);
        for (topic, details) in point.topics.iter_mut().zip(details) {
            topic.details = details;
        }
        let is_valid = |it: &PointPartition| {
            [0, it.start_offset, it.end_offset, it.high_watermark].is_sorted()
        };
        if !point
            .topics
            .iter()
            .all(|it| it.partitions.iter().all(is_valid))
            || !point.topics.iter().is_sorted_by(|a, b| a.name < b.name)
        {
            return Err(ArchiveError::corrupt(
                name,
                "its offsets or topics are out of order",
            ));
        }
        Ok(point)
    }

    /// The topic with this name.
    pub fn topic(&self, name: &str) -> Option<&PointTopic> {
        let at = self.topics.binary_search_by_key(&name, |it| &it.name);
        self.topics.get(at.ok()?)
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn a_point_that_awaited_a_repair_rejects_a_log_that_later_records_have_compacted() {
        let point = PointPartition {
            high_watermark: 10,
            compacted_to: i64::MAX,
            ..PointPartition::default()
        };
        let allowed = [10, 11, i64::MAX].map(|offset| point.allows_compaction_to(offset));
        assert_eq!(allowed, [true, false, true]);
    }

    #[test]
    fn a_reader_that_does_not_know_the_details_gets_the_rest_of_a_point() {
        let plain = Point {
            topics: vec![PointTopic::default()],
            ..Point::default()
        };
        let mut detailed = plain.clone();
        detailed.topics[0].details = Some(TopicDetails {
            standing: Standing::CompleteUntil(7),
            leader_epoch: 3,
        });
        let mut tiered = detailed.clone();
        tiered.tiers_by_default = true;
        for point in [&plain, &detailed, &tiered] {
            let bytes = point.encode().unwrap();
            assert_eq!(Point::decode("p", &bytes).unwrap(), *point);
            assert_eq!(codec::decode::<Point>(KIND, "p", &bytes).unwrap(), plain);
        }
    }

    #[test]
    fn a_point_beyond_the_limit_is_rejected_with_the_limit() {
        // The text is noise, and repeats only at a distance that zstd does not look back.
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let noise = (0..1_u32 << 18).flat_map(|it| hasher.hash_one(it).to_le_bytes());
        let text = String::from_iter(noise.map(|byte| char::from(byte & 0x7f)));
        let point = Point {
            omitted_topics: vec![text; 20],
            ..Point::default()
        };
        let error = point.encode().map(drop).unwrap_err().to_string();
        assert!(error.contains("at most 33554432 bytes"), "{error}");
    }
}

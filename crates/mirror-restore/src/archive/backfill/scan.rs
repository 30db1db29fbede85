//! Reads the restore points of the unverified times of some partitions.
//!
//! These times can be long for an idle partition. So the points between two in which all of the
//! partitions have the same offsets and leader epochs are not read.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use tarn_archive::ArchiveError;
use tarn_archive::point::{Point, PointPartition};
use tarn_metadata::Image;
use tarn_metadata::archive::PartitionArchive;
use tarn_types::TopicIdPartition;
use tarn_wire::Str;

use super::needs::Run;
use crate::archive::Archive;
use crate::archive::catalog::Catalog;
use crate::archive::coverage::times_of;

/// The runs of each partition.
pub(super) type Runs = BTreeMap<TopicIdPartition, Vec<Run>>;

/// One partition in one point.
#[derive(Debug, PartialEq, Eq)]
enum Entry {
    TooEarly,
    /// The point with this time lacks it.
    Omitted(i64),
    /// With the highest leader epoch of its topic.
    Log(PointPartition, Option<i32>),
    TooLate,
}

/// The point with this index in the catalog.
struct Sample {
    index: usize,
    entries: Vec<Entry>,
}

/// The points of one mirror.
pub(super) struct Scan<'a> {
    archive: &'a Arc<Archive>,
    mirror: &'a Str,
    times: Vec<i64>,
    /// The first and the last point to read for each partition.
    wanted: Vec<(TopicIdPartition, RangeInclusive<i64>)>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        archive: &'a Arc<Archive>,
        image: &Image,
        mirror: &'a Str,
        catalog: &Catalog,
        partitions: &[Arc<PartitionArchive>],
    ) -> Scan<'a> {
        let times = Vec::from_iter(catalog.times.iter().copied());
        let mut wanted = Vec::new();
        for partition in partitions {
            let Some(mut topic) = catalog.topics.get(&partition.key.topic_id).cloned() else {
                continue;
            };
            topic.purged_ms = image.purged_ms(topic.topic_id);
            let own = times_of(&topic, &times);
            let first = own.partition_point(|time_ms| *time_ms < partition.unverified.start);
            let end = own.partition_point(|time_ms| *time_ms < partition.unverified.end);
            // The point before them shows what was written and deleted since.
            let first = first.saturating_sub(1);
            if first < end {
                wanted.push((partition.key, own[first]..=own[end - 1]));
            }
        }
        Scan {
            archive,
            mirror,
            times,
            wanted,
        }
    }

    async fn sample(&self, index: usize) -> Result<Sample, ArchiveError> {
        let time_ms = self.times[index];
        let mut point = Point::default();
        if self
            .wanted
            .iter()
            .any(|(_, times)| times.contains(&time_ms))
        {
            match self.archive.point_of_brokers(self.mirror, time_ms).await {
                Err(ArchiveError::Corrupt { .. }) => {}
                read => point = read?,
            }
        }
        let topics = BTreeMap::from_iter(point.topics.iter().map(|topic| (topic.id, topic)));
        let find = |key: &TopicIdPartition| {
            let topic = topics.get(&key.topic_id.0)?;
            let log = topic.partitions.get(usize::try_from(key.partition).ok()?)?;
            Some(Entry::Log(
                log.clone(),
                topic.details.map(|details| details.leader_epoch),
            ))
        };
        let mut entries = Vec::new();
        for (key, times) in &self.wanted {
            entries.push(if time_ms < *times.start() {
                Entry::TooEarly
            } else if time_ms > *times.end() {
                Entry::TooLate
            } else {
                find(key).unwrap_or(Entry::Omitted(time_ms))
            });
        }
        Ok(Sample { index, entries })
    }

    fn add(&self, sample: &Sample, runs: &mut Runs) {
        let time_ms = self.times[sample.index];
        for ((key, _), entry) in self.wanted.iter().zip(&sample.entries) {
            let Entry::Log(log, _) = entry else {
                continue;
            };
            let runs = runs.entry(*key).or_default();
            match runs.last_mut() {
                Some(last) if last.log == *log && last.last_ms <= time_ms => last.last_ms = time_ms,
                _ => runs.push(Run {
                    first_ms: time_ms,
                    last_ms: time_ms,
                    log: log.clone(),
                }),
            }
        }
    }

    /// Appends to `runs`.
    pub(super) async fn read(&self, runs: &mut Runs) -> Result<(), ArchiveError> {
        if self.wanted.is_empty() {
            return Ok(());
        }
        let mut current = self.sample(0).await?;
        self.add(&current, runs);
        let mut later = vec![self.sample(self.times.len() - 1).await?];
        while let Some(next) = later.pop() {
            if next.index <= current.index + 1 || next.entries == current.entries {
                self.add(&next, runs);
                current = next;
            } else {
                let middle = self.sample(current.index.midpoint(next.index)).await?;
                later.extend([next, middle]);
            }
        }
        Ok(())
    }
}

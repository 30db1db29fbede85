//! Finds the points that can still be restored. A point is lost with the last broker or bucket that
//! had its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_archive::Restorable;
use tarn_archive::point::{Point, PointPartition};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_tiering::{is_loss, manifest_id};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::MirrorArchiveRequest as Request;
use tarn_wire::messages::mirror_archive_request::RestorePartition;
use tarn_wire::messages::mirror_archive_response::ArchiveTopic;
use tarn_wire::{Str, Uuid};
use tokio::time::{Instant, timeout_at};

use super::{Archive, sources};

/// One listing probes at most so many points. The remaining topics are listed unchecked.
const PROBES_MAX: usize = 64;
/// The same for the time in which it reads the bucket.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(10);

/// Who has the records of one partition in a point.
#[derive(Debug, Default)]
pub(super) struct Holders {
    /// The partition in the point.
    pub log: PointPartition,
    /// The offset from which each broker has the records.
    pub brokers: BTreeMap<NodeId, i64>,
}

/// What is known of one topic in a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Coverage {
    /// The topic had no records, which says nothing about the later points. The number is the sum
    /// of its end offsets, so two points differ if the topic had records between them.
    Empty(i64),
    Complete,
    /// It is complete, but a broker that is down may be the only one that has later points.
    Moved,
    Lost,
}

/// The search for the points that are lost.
struct Search<'a> {
    archive: &'a Arc<Archive>,
    mirror: &'a Str,
    /// One of the brokers that are down.
    stopped: Option<NodeId>,
    probed: BTreeMap<i64, BTreeMap<Uuid, Coverage>>,
    deadline: Instant,
}

impl Search<'_> {
    /// Whether the bucket has what the disks lack of a partition; `None` if that is unknown.
    async fn is_complete(
        &self,
        key: TopicIdPartition,
        holders: &Holders,
        time_ms: i64,
    ) -> Option<bool> {
        let log = &holders.log;
        let local_start = holders
            .brokers
            .values()
            .copied()
            .fold(log.end_offset, i64::min);
        if local_start <= log.start_offset {
            return Some(true);
        }
        let image = self.archive.broker.image();
        let uploaded = image
            .archive(key)
            .filter(|uploaded| manifest_id(uploaded).is_some());
        let Some((remote, uploaded)) = self.archive.remote.as_ref().zip(uploaded) else {
            return Some(false);
        };
        let is_intact = uploaded.lost_objects == 0
            && uploaded.contents.sequence >= image.bucket_replaced_ms()
            && !uploaded.unverified.contains(&time_ms);
        if is_intact {
            return Some(true);
        }
        let folder = remote.partition(&image, uploaded);
        let load = Restorable::load(&folder, manifest_id(uploaded), Duration::ZERO);
        match timeout_at(self.deadline, load).await.ok()? {
            Ok(source) => Some(sources::objects(&source, time_ms, log, local_start).is_ok()),
            Err(error) => is_loss(&error).then_some(false),
        }
    }

    async fn probe(&self, time_ms: i64) -> Option<BTreeMap<Uuid, Coverage>> {
        let ask = |drained| self.archive.holders(self.mirror, time_ms, None, drained);
        let mut topics = BTreeMap::new();
        for (key, holders) in ask(None).await.ok()? {
            let log = &holders.log;
            let coverage = topics.entry(key.topic_id).or_insert(Coverage::Empty(0));
            *coverage = match *coverage {
                Coverage::Lost => continue,
                Coverage::Empty(ends) if log.start_offset == log.end_offset => {
                    Coverage::Empty(ends.saturating_add(log.end_offset))
                }
                _ if self.is_complete(key, &holders, time_ms).await? => Coverage::Complete,
                _ => Coverage::Lost,
            };
        }
        if self.stopped.is_some() {
            for (key, holders) in ask(self.stopped).await.ok()? {
                if topics.get(&key.topic_id) == Some(&Coverage::Complete)
                    && !self.is_complete(key, &holders, time_ms).await?
                {
                    topics.insert(key.topic_id, Coverage::Moved);
                }
            }
        }
        Some(topics)
    }

    async fn coverage(&mut self, topic_id: Uuid, time_ms: i64) -> Option<Coverage> {
        if !self.probed.contains_key(&time_ms) && self.probed.len() < PROBES_MAX {
            let topics = self.probe(time_ms).await?;
            self.probed.insert(time_ms, topics);
        }
        let found = self.probed.get(&time_ms)?.get(&topic_id);
        Some(found.copied().unwrap_or(Coverage::Empty(-1)))
    }

    /// The last of the ascending `times` whose point has lost a topic's records. It passes over
    /// each run of points with the same coverage.
    async fn last_lost_ms(&mut self, topic_id: Uuid, mut times: &[i64]) -> Option<i64> {
        let mut lost_ms = None;
        // The first point usually settles it.
        while let Some(first_ms) = times.first()
            && let Some(leading) = self.coverage(topic_id, *first_ms).await
            && leading != Coverage::Complete
            && let Some(count) = self.count(topic_id, times, leading).await
        {
            if leading == Coverage::Lost {
                lost_ms = Some(times[count - 1]);
            }
            times = &times[count..];
        }
        lost_ms
    }

    /// How many of the first `times` have the coverage `leading`, by bisection.
    async fn count(&mut self, topic_id: Uuid, times: &[i64], leading: Coverage) -> Option<usize> {
        let mut unknown = 0..times.len();
        let mut next = 0;
        while !unknown.is_empty() {
            if self.coverage(topic_id, times[next]).await? == leading {
                unknown.start = next + 1;
            } else {
                unknown.end = next;
            }
            next = unknown.start.midpoint(unknown.end);
        }
        Some(unknown.start)
    }
}

/// Those of the ascending `times` whose points have a topic.
pub(super) fn times_of<'a>(topic: &ArchiveTopic, times: &'a [i64]) -> &'a [i64] {
    let first_ms = topic.first_ms.max(topic.purged_ms + 1);
    let later = &times[times.partition_point(|time_ms| *time_ms < first_ms)..];
    &later[..later.partition_point(|time_ms| topic.gone_ms < 0 || *time_ms < topic.gone_ms)]
}

impl Archive {
    /// Who has the records of the partitions of a point, or `only` of some of them. With a broker
    /// that is `drained`, the others count only if they also have every later point.
    pub(super) async fn holders(
        self: &Arc<Self>,
        mirror: &Str,
        time_ms: i64,
        only: Option<&BTreeSet<TopicIdPartition>>,
        drained: Option<NodeId>,
    ) -> Result<BTreeMap<TopicIdPartition, Holders>, MirrorError> {
        let point: Point = self
            .point_of_brokers(mirror, time_ms)
            .await
            .map_err(unavailable)?;
        let mut request = Request {
            mirror_name: mirror.clone(),
            action: ArchiveAction::Probe as i8,
            drained_brokers: Vec::from_iter(drained.map(|id| id.0)),
            time_ms,
            ..Default::default()
        };
        let mut all = BTreeMap::<_, Holders>::new();
        for topic in &point.topics {
            for (partition_index, partition) in (0..).zip(&topic.partitions) {
                let key = TopicIdPartition::new(Uuid(topic.id), partition_index);
                if only.is_some_and(|only| !only.contains(&key)) {
                    continue;
                }
                all.entry(key).or_default().log = partition.clone();
                if partition.start_offset < partition.end_offset {
                    request.partitions.push(RestorePartition {
                        topic_name: topic.name.as_str().into(),
                        partition_index,
                        ..Default::default()
                    });
                }
            }
        }
        for (id, response) in self.ask_brokers(&request).await {
            for found in response?.partitions {
                if let Some(topic) = point.topic(&found.topic_name)
                    && found.obstacle.is_none()
                {
                    let key = TopicIdPartition::new(Uuid(topic.id), found.partition_index);
                    all.entry(key)
                        .or_default()
                        .brokers
                        .insert(id, found.start_offset);
                }
            }
        }
        Ok(all)
    }

    /// Leaves the first `times` out of a listing if none of its `topics` can be restored to them.
    pub(super) async fn keep_usable(
        self: &Arc<Self>,
        mirror: &Str,
        topics: &mut [ArchiveTopic],
        times: &mut Vec<i64>,
    ) -> Option<Str> {
        let image = self.broker.image();
        let may_be_lost = self.remote.is_none()
            || times
                .first()
                .is_some_and(|time_ms| *time_ms < image.bucket_replaced_ms())
            || image.archives().any(|uploaded| uploaded.lost_objects > 0);
        let warning = match may_be_lost {
            true => self.skip_lost_points(mirror, topics, times).await,
            false => None,
        };
        // The bucket can have points from before the brokers' first.
        let first_of = |topic: &ArchiveTopic| match warning {
            Some(_) => topic.first_ms.max(topic.purged_ms + 1),
            None => topic.purged_ms + 1,
        };
        let first_ms = topics.iter().map(first_of).min().unwrap_or(0);
        times.retain(|time_ms| *time_ms >= first_ms);
        warning
    }

    /// Moves the first point of each topic past those whose records neither a running broker nor
    /// the bucket has, and returns a warning if there are any.
    async fn skip_lost_points(
        self: &Arc<Self>,
        mirror: &Str,
        topics: &mut [ArchiveTopic],
        times: &[i64],
    ) -> Option<Str> {
        let image = self.broker.image();
        let mut search = Search {
            archive: self,
            mirror,
            stopped: image
                .brokers()
                .values()
                .find(|it| it.fenced)
                .map(|it| it.id),
            probed: BTreeMap::new(),
            deadline: Instant::now() + BUCKET_WAIT_MAX,
        };
        let mut affected = None;
        for topic in topics {
            let times = times_of(topic, times);
            if let Some(last_ms) = search.last_lost_ms(topic.topic_id, times).await {
                topic.first_ms = last_ms + 1;
                affected = Some(&topic.topic_name);
            }
        }
        let holders = match self.remote {
            Some(_) => "neither the bucket nor a running broker",
            None => "no running broker",
        };
        let text = format!("Points whose records {holders} has are not listed, for example of");
        Some(format!("{text} {}", affected?).into())
    }
}

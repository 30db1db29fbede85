//! The work on the bucket that belongs to no leader. The active broker with the lowest id uploads
//! the restore points, and deletes the objects of partitions that are no longer archived. Two
//! brokers that do it at the same time do no harm.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_archive::point::{Point, PointTopic};
use tarn_archive::{ArchiveFolder, ObjectId};
use tarn_client::Backoff;
use tarn_metadata::{Image, tier_offsets};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::task::{Task, blocking};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::ArchiveRecord;
use tarn_wire::{Str, Uuid};

use super::Archive;
use super::remote::{self, Remote, borrowed_topics, key_of};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A point waits for its topics for two upload intervals and this margin. It is then uploaded
/// without those that the bucket lacks, so that one partition cannot hold back all others.
const PATIENCE_MARGIN: Duration = Duration::from_secs(60);
const CLEARED_AT_ONCE_MAX: usize = 100;

/// The points of one mirror in the bucket.
#[derive(Debug)]
struct UploadedPoints {
    times: BTreeSet<i64>,
    /// The newest point that has been dealt with, and the bytes that were last uploaded.
    done_ms: i64,
    bytes: Bytes,
    /// The later points that any broker has.
    pending: BTreeSet<i64>,
    /// The next point, while it waits.
    waiting: Option<(i64, Point)>,
}

struct Custodian {
    archive: Arc<Archive>,
    remote: Arc<Remote>,
    /// `None` until this broker has seen the marker, and after an error.
    folder: Option<ArchiveFolder>,
    mirrors: BTreeMap<Str, UploadedPoints>,
    /// When it began, or last had an error, in epoch ms.
    healthy_since_ms: i64,
}

pub(super) async fn run(archive: Arc<Archive>, remote: Arc<Remote>, task: Task) {
    let mut custodian = Custodian {
        healthy_since_ms: archive.broker.now_ms(),
        archive,
        remote,
        folder: None,
        mirrors: BTreeMap::new(),
    };
    let mut backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
    loop {
        let result = custodian.pass().await;
        if result.is_ok() {
            backoff = Backoff::new(CHECK_EVERY, BACKOFF_MAX);
        } else {
            custodian.folder = None;
            custodian.healthy_since_ms = custodian.archive.broker.now_ms();
        }
        task.report(result.err());
        task.idle(tokio::time::sleep(backoff.next_wait())).await;
    }
}

/// Whether the bucket has every partition of a topic as it was at `time_ms`.
fn is_uploaded(image: &Image, topic: &PointTopic, time_ms: i64) -> bool {
    (0..).zip(&topic.partitions).all(|(index, it)| {
        let record = image.archive(TopicIdPartition::new(Uuid(topic.id), index));
        it.start_offset == it.high_watermark
            || record.is_some_and(|record| {
                record.captured_ms >= time_ms || record.end_offset >= it.high_watermark
            })
    })
}

/// Whether nothing needs the objects of a partition any more.
fn is_obsolete(image: &Image, record: &ArchiveRecord, now_ms: i64) -> bool {
    record.closed_ms > 0
        && tier_offsets(record).is_none()
        && (now_ms - record.closed_ms >= record.window_ms
            || image.purged_ms(record.topic_id) > record.purged_ms
            || record.manifest_id.is_zero())
}

/// Changes the records that have not changed since they were read.
async fn replace(
    archive: &Archive,
    records: Vec<ArchiveRecord>,
    change: impl Fn(&mut ArchiveRecord) + Send + 'static,
) -> Result<Vec<ArchiveRecord>, MirrorError> {
    if records.is_empty() {
        return Ok(records);
    }
    let decide = move |image: &Image| {
        let borrowed = borrowed_topics(image);
        let mut unchanged = records.clone();
        unchanged.retain(|it| {
            image.archive(key_of(it)).is_some_and(|now| **now == *it)
                && !borrowed.contains(&it.topic_id)
        });
        for record in &mut unchanged {
            record.version += 1;
            change(record);
        }
        unchanged
    };
    remote::commit(&archive.broker, decide).await
}

impl Custodian {
    async fn pass(&mut self) -> Result<(), MirrorError> {
        let (broker, image) = (&self.archive.broker, self.archive.broker.image());
        if image.active_brokers().next() != Some(broker.id()) {
            (self.folder, self.healthy_since_ms) = (None, broker.now_ms());
            self.mirrors.clear();
            return Ok(());
        }
        for mirror in self.archive.store.mirrors() {
            let has_points = self.archive.store.with(&mirror, |it| !it.points.is_empty());
            if has_points || image.archive_id().is_some() {
                self.upload_points(&mirror).await?;
            }
        }
        self.clear_partitions(&image).await
    }

    async fn folder(&mut self) -> Result<ArchiveFolder, MirrorError> {
        match &self.folder {
            Some(folder) => Ok(folder.clone()),
            None => Ok(self
                .folder
                .insert(self.remote.open(&self.archive.broker).await?)
                .clone()),
        }
    }

    async fn upload_points(&mut self, mirror: &Str) -> Result<(), MirrorError> {
        let (folder, archive) = (self.folder().await?, self.archive.clone());
        let mut points = match self.mirrors.remove(mirror) {
            Some(points) => points,
            None => {
                let times = folder.points(mirror).await.map_err(unavailable)?;
                UploadedPoints {
                    done_ms: times.last().copied().unwrap_or(0),
                    times,
                    bytes: Bytes::new(),
                    pending: BTreeSet::new(),
                    waiting: None,
                }
            }
        };
        self.find_pending(mirror, &mut points).await;
        while let Some((time_ms, bytes)) = self.next_point(mirror, &mut points).await? {
            if bytes != points.bytes {
                let stored = folder.put_point(mirror, time_ms, bytes.clone()).await;
                stored.map_err(unavailable)?;
                points.times.insert(time_ms);
            }
            (points.done_ms, points.bytes) = (time_ms, bytes);
        }
        let is_active = archive.takes_points(&archive.broker.image(), mirror);
        let needed_ms = archive.store.with(mirror, |it| {
            (it.summary).oldest_needed(
                points.times.iter().copied(),
                is_active,
                archive.broker.now_ms(),
            )
        });
        let expired = Vec::from_iter(points.times.extract_if(..needed_ms, |_| true));
        folder
            .delete_points(mirror, &expired)
            .await
            .map_err(unavailable)?;
        self.mirrors.insert(mirror.clone(), points);
        Ok(())
    }

    /// Asks all brokers, because this one lacks the points from while it was down.
    async fn find_pending(&self, mirror: &Str, points: &mut UploadedPoints) {
        let (store, done_ms) = (&self.archive.store, points.done_ms);
        points.pending.retain(|it| *it > done_ms);
        let newest = store.with(mirror, |it| it.points.keys().last().copied());
        // A point that is newer than the newest one here may still be on its way to the brokers.
        if let Some(newest_ms) = newest.filter(|it| *it > done_ms && points.pending.is_empty()) {
            let times = self.archive.local_catalog(mirror).await.times;
            points.pending.extend(times.range(done_ms + 1..=newest_ms));
        }
    }

    /// The oldest pending point, once the bucket has its records.
    async fn next_point(
        &self,
        mirror: &Str,
        points: &mut UploadedPoints,
    ) -> Result<Option<(i64, Bytes)>, MirrorError> {
        let (archive, broker) = (&self.archive, &self.archive.broker);
        loop {
            let Some(&time_ms) = points.pending.range(points.done_ms + 1..).next() else {
                return Ok(None);
            };
            let mut point = match points.waiting.take().filter(|it| it.0 == time_ms) {
                Some((_, point)) => point,
                // One that has expired or is corrupt is left out.
                None => (archive.point_of_brokers(mirror, time_ms).await).unwrap_or_default(),
            };
            let (image, patience) = (
                broker.image(),
                2 * remote::upload_interval(broker) + PATIENCE_MARGIN,
            );
            let waited_ms = broker.now_ms() - time_ms.max(self.healthy_since_ms);
            let is_awaited = |it: &PointTopic| {
                !is_uploaded(&image, it, time_ms) && image.topic_by_id(&Uuid(it.id)).is_some()
            };
            if waited_ms < patience.as_millis() as i64 && point.topics.iter().any(is_awaited) {
                points.waiting = Some((time_ms, point));
                return Ok(None);
            }
            let lacking = point
                .topics
                .extract_if(.., |it| !is_uploaded(&image, it, time_ms));
            point.omitted_topics.extend(lacking.map(|it| it.name));
            if !point.topics.is_empty() {
                let bytes = blocking(move || point.encode())
                    .await
                    .map_err(unavailable)?;
                return Ok(Some((time_ms, bytes)));
            }
            points.done_ms = time_ms;
        }
    }

    async fn clear_partitions(&mut self, image: &Image) -> Result<(), MirrorError> {
        let (archive, now_ms) = (self.archive.clone(), self.archive.broker.now_ms());
        let borrowed = borrowed_topics(image);
        let select = |is_wanted: &dyn Fn(&ArchiveRecord) -> bool| {
            let own = image.archives().filter(|it| it.origin_topic_id.is_zero());
            let found = own.filter(|it| is_wanted(it) && !borrowed.contains(&it.topic_id));
            Vec::from_iter(
                found
                    .take(CLEARED_AT_ONCE_MAX)
                    .map(|it| ArchiveRecord::clone(it)),
            )
        };
        let deleted = select(&|it| it.closed_ms == 0 && image.topic_by_id(&it.topic_id).is_none());
        let obsolete = select(&|it| is_obsolete(image, it, now_ms));
        replace(&archive, deleted, move |it| it.closed_ms = now_ms).await?;
        if obsolete.is_empty() {
            return Ok(());
        }
        let folder = self.folder().await?;
        // First the commit, so that no upload builds on what is being deleted.
        let cleared = replace(&archive, obsolete, |it| {
            (it.manifest_id, it.end_offset, it.captured_ms) = (Uuid::ZERO, 0, 0);
        });
        let cleared = cleared.await?;
        for record in &cleared {
            let none = ObjectId::new(record.manifest_sequence);
            let swept = folder
                .partition(key_of(record))
                .sweep(none, &BTreeSet::new())
                .await;
            swept.map_err(unavailable)?;
        }
        replace(&archive, cleared, |it| it.is_removed = true)
            .await
            .map(drop)
    }
}

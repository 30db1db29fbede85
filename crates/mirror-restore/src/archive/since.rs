//! The point of a restore that undoes deletions: its logs begin as in an earlier point, which also
//! gives the configs, and end as in a later one, which also gives the groups.

use std::sync::Arc;

use tarn_archive::point::{Point, PointTopic};
use tarn_archive::{ArchiveFolder, Object};
use tarn_log::LogView;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::words::point_time;
use tarn_records::BatchHeader;
use tarn_security::acl::Rights;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::MirrorArchiveRequest as Request;
use tarn_wire::{Str, Uuid};

use super::catalog::{Catalog, LoadedPoint, Since, rejected};
use super::{Archive, deleted_topics};

/// The newest batch of `view` below `log_start`, or an earlier one.
pub(super) fn last_deleted_batch(view: &LogView, log_start: i64) -> Option<BatchHeader> {
    // The log has jumped over what was deleted before it could be mirrored.
    let offset = log_start - 1 - view.skipped_offsets();
    let header = view.batch_from(offset).ok()??;
    (header.base_offset < log_start).then_some(header)
}

fn later_start(loaded: &LoadedPoint, key: TopicIdPartition) -> Option<i64> {
    loaded.since.as_ref()?.later_starts.get(&key).copied()
}

/// The timestamp of the newest batch that an extended point returns from `view`, or -1.
pub(super) fn deleted_ms_in_view(
    loaded: &LoadedPoint,
    key: TopicIdPartition,
    view: &LogView,
) -> i64 {
    let batch = later_start(loaded, key).and_then(|start| last_deleted_batch(view, start));
    batch.map_or(-1, |batch| batch.max_timestamp)
}

/// The same for the objects that were deleted as a whole.
pub(super) fn deleted_ms_in_objects(
    loaded: &LoadedPoint,
    key: TopicIdPartition,
    objects: &[Object],
) -> i64 {
    let start = later_start(loaded, key).unwrap_or(0);
    let deleted = objects.iter().filter(|object| object.offsets.end <= start);
    let timestamps = deleted.map(|object| object.max_timestamp);
    timestamps.max().unwrap_or(-1)
}

/// Extends the topics of `later` back to `earlier`. A topic that has joined the mirror in between
/// begins at offset 0, as a new partition does. A topic that `earlier` had to omit is dropped.
fn extend(later: &mut Point, earlier: &Point, since: &mut Since) {
    later.topics.retain_mut(|topic| {
        let is_same = |before: &&PointTopic| before.id == topic.id;
        let before = earlier.topic(&topic.name).filter(is_same);
        match before {
            Some(before) => topic.configs.clone_from(&before.configs),
            None if earlier.omitted_topics.contains(&topic.name) => return false,
            None => {}
        }
        if since.ends_at_high_watermark {
            topic.inconsistent_because = None;
            topic.tie = None;
        }
        for (index, partition) in topic.partitions.iter_mut().enumerate() {
            let key = TopicIdPartition::new(Uuid(topic.id), index as i32);
            since.later_starts.insert(key, partition.start_offset);
            let log = before.and_then(|before| before.partitions.get(index));
            let log = log.cloned().unwrap_or_default();
            since
                .earlier_logs
                .insert(key, log.start_offset..log.high_watermark);
            partition.start_offset = partition.start_offset.min(log.start_offset);
            if since.ends_at_high_watermark {
                partition.end_offset = partition.high_watermark;
                partition.commits.clear();
            }
        }
        true
    });
}

/// Whether young topics should begin in a point from `before` they joined the mirror, and so at
/// offset 0. That helps only if records are missing from their `first` point. It would lose the
/// configs of that point, which show a later mistake.
fn begins_before_joining(names: &[Str], before: &Point, first: &Point, later: &Point) -> bool {
    let mut lacks_records = false;
    for topic in names.iter().filter_map(|name| later.topic(name)) {
        if before.omitted_topics.contains(&topic.name) {
            return false;
        }
        if let Some(then) = first.topic(&topic.name).filter(|it| it.id == topic.id) {
            if then.configs != topic.configs {
                return false;
            }
            lacks_records |= then.partitions.iter().any(|log| log.start_offset > 0);
        }
    }
    lacks_records
}

impl Archive {
    /// The point that a plan has chosen. The request has its exact times.
    pub(super) async fn planned_point(
        self: &Arc<Self>,
        request: &Request,
        foreign: Option<ArchiveFolder>,
    ) -> Result<Arc<LoadedPoint>, MirrorError> {
        let mirror = &request.mirror_name;
        if request.since_ms == 0 {
            return self.load_point(mirror, request.time_ms, foreign).await;
        }
        let has_same_start = |since: &Since| {
            since.time_ms == request.since_ms
                && since.ends_at_high_watermark == request.ends_at_high_watermark
                && since.ends_at_deletion == request.ends_at_deletion
                && since.final_ends == request.final_ends
        };
        let cached = self.last_extended_point.lock().clone();
        if let Some(cached) = cached
            && cached.mirror == *mirror
            && cached.time_ms == request.time_ms
            && cached.foreign.as_ref().map(ArchiveFolder::name)
                == foreign.as_ref().map(ArchiveFolder::name)
            && cached.since.as_ref().is_some_and(has_same_start)
        {
            return Ok(cached);
        }
        let earlier = self
            .load_point(mirror, request.since_ms, foreign.clone())
            .await?;
        let later = self
            .load_point(mirror, request.time_ms, foreign.clone())
            .await?;
        let mut point = later.point.clone();
        if point.topics.iter().any(|topic| topic.details.is_none()) {
            let text =
                "--since needs a later restore point; this one was taken below format level 5";
            return Err(rejected(text.to_owned()));
        }
        let mut since = Since {
            time_ms: request.since_ms,
            ends_at_high_watermark: request.ends_at_high_watermark,
            ends_at_deletion: request.ends_at_deletion,
            final_ends: request.final_ends.clone(),
            ..Since::default()
        };
        deleted_topics::set_ends(&mut point, &since.final_ends)?;
        extend(&mut point, &earlier.point, &mut since);
        let extended = Arc::new(LoadedPoint {
            mirror: mirror.detach(),
            time_ms: request.time_ms,
            foreign,
            point,
            since: Some(since),
        });
        *self.last_extended_point.lock() = Some(extended.clone());
        Ok(extended)
    }

    /// Has the coordinator take a point, and returns its time. `None` if the mirror takes none.
    pub(super) async fn fresh_point(
        self: &Arc<Self>,
        request: &Request,
    ) -> Result<Option<i64>, MirrorError> {
        let mirror = &request.mirror_name;
        if !request.archive_id.is_empty() || !self.takes_points(&self.broker.image(), mirror) {
            return Ok(None);
        }
        let request = Request {
            mirror_name: mirror.clone(),
            action: ArchiveAction::TakePoint as i8,
            ..Default::default()
        };
        let mut reason = "the mirror's coordinator is moving".to_owned();
        for response in self.ask_brokers(&request).await.into_values() {
            match response.map(|response| response.point_times.first().copied()) {
                Ok(Some(time_ms)) => return Ok(Some(time_ms)),
                Ok(None) => {}
                Err(error) => reason = error.to_string(),
            }
        }
        let text = format!("cannot take a restore point: {reason}");
        Err(tarn_mirror_control::error::unavailable(text))
    }

    async fn point_at(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
        time_ms: i64,
    ) -> Result<Arc<LoadedPoint>, MirrorError> {
        let at_time = Request {
            time_ms,
            ..request.clone()
        };
        let catalog = self.catalog(rights, &at_time).await?;
        let (point, _) = self.choose_point(&catalog, &at_time).await?;
        Ok(point)
    }

    /// Only a log that still exists can begin before its first record.
    fn has_topics(&self, names: &[Str], later: &LoadedPoint) -> bool {
        let image = self.broker.image();
        let mut topics = names.iter().filter_map(|name| later.point.topic(name));
        later.foreign.is_none() && topics.all(|it| image.topic_by_id(&Uuid(it.id)).is_some())
    }

    /// Chooses the earlier point for `later`. The text is a warning.
    pub(super) async fn choose_start(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
        catalog: &Catalog,
        later: &LoadedPoint,
    ) -> Result<(Arc<LoadedPoint>, Option<String>), MirrorError> {
        if request.since_ms > later.time_ms {
            let end = point_time(later.time_ms);
            return Err(rejected(format!(
                "--since must not be after the last point, which is that of {end}"
            )));
        }
        // An earlier topic of the same name has other records.
        let topics = request
            .topics
            .iter()
            .filter_map(|name| later.point.topic(name));
        let known = topics.filter_map(|topic| catalog.topics.get(&Uuid(topic.id)));
        let joined_ms = known.map(|topic| topic.first_ms).min();
        let first_ms = catalog.complete_times().next();
        let wanted_ms = request.since_ms.max(first_ms.unwrap_or(0));
        let time_ms = wanted_ms.max(joined_ms.unwrap_or(0)).min(later.time_ms);
        let mut earlier = self.point_at(rights, request, time_ms).await?;
        let names = &request.topics;
        if wanted_ms < time_ms
            && self.has_topics(names, later)
            && let Ok(before) = self.point_at(rights, request, wanted_ms).await
            && begins_before_joining(names, &before.point, &earlier.point, &later.point)
        {
            earlier = before;
        }
        let warning = (earlier.time_ms > request.since_ms).then(|| {
            format!(
                "The first point is that of {}. Earlier deletions are not undone",
                point_time(earlier.time_ms)
            )
        });
        let exact = Request {
            time_ms: later.time_ms,
            since_ms: earlier.time_ms,
            final_ends: self.final_ends(request, later).await?,
            ..request.clone()
        };
        Ok((
            self.planned_point(&exact, later.foreign.clone()).await?,
            warning,
        ))
    }
}

#[cfg(test)]
mod tests {
    use tarn_archive::point::PointPartition;

    use super::*;

    /// Each topic has a name, an ID and a log start offset.
    fn point(topics: &[(&str, u8, i64)]) -> Point {
        let mut point = Point::default();
        for &(name, id, start_offset) in topics {
            let log = PointPartition {
                start_offset,
                end_offset: 90,
                high_watermark: 90,
                ..PointPartition::default()
            };
            point.topics.push(PointTopic {
                name: name.into(),
                id: [id; 16],
                partitions: vec![log],
                ..PointTopic::default()
            });
        }
        point
    }

    #[test]
    fn a_topic_that_is_younger_than_the_earlier_point_begins_at_its_first_offset() {
        let mut earlier = point(&[("old", 1, 10), ("recreated", 2, 10)]);
        earlier.omitted_topics.push("omitted".into());
        let mut later = point(&[
            ("new", 3, 50),
            ("old", 1, 50),
            ("omitted", 4, 50),
            ("recreated", 5, 50),
        ]);
        extend(&mut later, &earlier, &mut Since::default());
        let expected = point(&[("new", 3, 0), ("old", 1, 10), ("recreated", 5, 0)]);
        assert_eq!(later, expected);
    }

    #[test]
    fn a_young_topic_begins_before_its_first_point_only_if_that_lacks_records() {
        let names = [Str::from("t")];
        let later = point(&[("t", 1, 50)]);
        let mut reconfigured = later.clone();
        let retention = ("retention.ms".to_owned(), "1".to_owned());
        reconfigured.topics[0].configs.push(retention);
        let empty = point(&[]);
        let mut omitting = point(&[]);
        omitting.omitted_topics.push("t".into());
        for (before, start_offset, later, expected) in [
            (&empty, 10, &later, true),
            (&empty, 0, &later, false),
            (&empty, 10, &reconfigured, false),
            (&omitting, 10, &later, false),
        ] {
            let first = point(&[("t", 1, start_offset)]);
            let found = begins_before_joining(&names, before, &first, later);
            assert_eq!(found, expected, "{before:?} {start_offset} {later:?}");
        }
    }
}

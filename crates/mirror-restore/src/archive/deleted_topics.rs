//! Finds where the logs of a topic ended when it was deleted on this cluster. Its last point lacks
//! the records that followed, and no later point has the topic.
//!
//! A broker also has the deleted log of a replica that was moved away. That log has missed every
//! later truncation, so it does not count if another replica reports one.

use std::collections::BTreeMap;
use std::sync::Arc;

use tarn_archive::point::{Point, PointPartition, PointTopic, Standing};
use tarn_log::{LogDirState, LogError, LogKey, LogView, Removal, RemovalKind};
use tarn_metadata::DesiredState;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::task::blocking;
use tarn_types::{TimeMs, TopicIdPartition};
use tarn_wire::Uuid;
use tarn_wire::messages::mirror_archive_request::FinalEnd;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};

use super::Archive;
use super::catalog::{LoadedPoint, rejected};

/// The most partitions that a topic can have gained after its last point.
const ADDED_PARTITIONS_MAX: usize = 10_000;

/// The last time at which `dir` had a log that it has deleted.
pub(super) fn last_time(dir: &LogDirState, key: &LogKey) -> Option<TimeMs> {
    dir.removals().with(key, |removals| {
        let last = removals.last()?;
        let is_whole = last.kind == RemovalKind::Truncated && last.offsets.start == 0;
        is_whole.then_some(TimeMs(last.time_ms - 1))
    })
}

/// When `dir` last truncated committed records of a log, other than all of them.
fn truncated_ms(dir: &LogDirState, key: &LogKey) -> Option<i64> {
    dir.removals().with(key, |removals| {
        let is_partial = |it: &&Removal| it.kind == RemovalKind::Truncated && it.offsets.start > 0;
        removals.iter().rfind(is_partial).map(|it| it.time_ms)
    })
}

/// The end of each partition on its most recent replica. Pure.
fn latest_ends(mut logs: Vec<RestoredPartition>) -> Vec<FinalEnd> {
    let key = |log: &RestoredPartition| (log.topic_name.detach(), log.partition_index);
    let mut truncations = BTreeMap::new();
    for log in &logs {
        let latest_ms = truncations.entry(key(log)).or_insert(-1);
        *latest_ms = log.truncated_ms.max(*latest_ms);
    }
    logs.retain(|log| log.removed_ms < 0 || log.removed_ms >= truncations[&key(log)]);
    logs.sort_by_key(|log| (log.last_epoch, log.end_offset));
    let mut ends = BTreeMap::new();
    for log in logs {
        let end = FinalEnd {
            topic_name: log.topic_name.detach(),
            partition_index: log.partition_index,
            end_offset: log.end_offset,
            last_epoch: log.last_epoch,
            ..Default::default()
        };
        ends.insert(key(&log), end);
    }
    ends.into_values().collect()
}

/// Moves the ends of the logs of `point`, and adds the partitions that were created after it.
pub(super) fn set_ends(point: &mut Point, ends: &[FinalEnd]) -> Result<(), MirrorError> {
    for topic in &mut point.topics {
        let partitions_max = topic.partitions.len() + ADDED_PARTITIONS_MAX;
        for end in ends.iter().filter(|end| *end.topic_name == *topic.name) {
            let index = usize::try_from(end.partition_index).unwrap_or(usize::MAX);
            if index >= partitions_max {
                return Err(rejected(format!(
                    "{} has no partition {}",
                    topic.name, end.partition_index
                )));
            }
            let count = topic.partitions.len().max(index + 1);
            topic.partitions.resize(count, PointPartition::default());
            let log = &mut topic.partitions[index];
            if end.end_offset != log.high_watermark {
                log.high_watermark = end.end_offset;
                log.compacted_to = end.end_offset;
                log.last_epoch = end.last_epoch;
            }
        }
    }
    Ok(())
}

/// The ends of the deleted logs in `dir` of a topic of the point at `point_ms`. A log that is
/// shorter than the point counts only if it was truncated since. Blocks on disk.
fn ends_in(
    dir: &LogDirState,
    topic: &PointTopic,
    point_ms: i64,
) -> Result<Vec<RestoredPartition>, LogError> {
    let topic_id = Uuid(topic.id).to_string();
    let mut keys = Vec::new();
    // The keys of a drained broker's logs have a suffix.
    dir.removals()
        .for_each(|key, _| keys.extend(key.0.starts_with(&topic_id).then(|| key.clone())));
    let mut ends = Vec::new();
    for key in keys {
        let Some(time) = last_time(dir, &key) else {
            continue;
        };
        let view = LogView::of_deleted(dir, &key, time, 0)?;
        let last = view.batch_from(view.end_offset() - 1)?;
        let in_point = topic.partitions.get(key.1 as usize);
        let truncated_ms = truncated_ms(dir, &key).unwrap_or(-1);
        if truncated_ms > point_ms
            || in_point.is_none_or(|log| view.end_offset() >= log.high_watermark)
        {
            ends.push(RestoredPartition {
                topic_name: topic.name.as_str().into(),
                partition_index: key.1,
                end_offset: view.end_offset(),
                last_epoch: last.map_or(-1, |batch| batch.leader_epoch),
                truncated_ms,
                removed_ms: time.0 + 1,
                ..Default::default()
            });
        }
    }
    Ok(ends)
}

impl Archive {
    /// Serves [`ArchiveAction::FindEnds`].
    pub(super) async fn find_ends(
        self: Arc<Self>,
        request: Request,
    ) -> Result<Response, MirrorError> {
        let loaded = self
            .load_point(&request.mirror_name, request.time_ms, None)
            .await?;
        blocking(move || {
            let mut response = Response::default();
            for topic in request
                .topics
                .iter()
                .filter_map(|name| loaded.point.topic(name))
            {
                let log =
                    |index| self.live_log(TopicIdPartition::new(Uuid(topic.id), index as i32));
                if (0..topic.partitions.len()).any(|index| log(index).is_some()) {
                    return Err(unavailable(format!(
                        "{} is still being deleted",
                        topic.name
                    )));
                }
                for dir in self.online_dirs() {
                    response
                        .partitions
                        .extend(ends_in(dir, topic, loaded.time_ms).map_err(unavailable)?);
                }
            }
            Ok(response)
        })
        .await
    }

    /// Fails unless `topic` was deleted. If its records go to this cluster, it must also have
    /// failed over.
    fn check_deleted(&self, request: &Request, topic: &PointTopic) -> Result<(), MirrorError> {
        let mirror = request.mirror_name.as_str();
        let image = self.broker.image();
        let name = &topic.name;
        if image.topic_by_id(&Uuid(topic.id)).is_some() {
            return Err(rejected(format!(
                "topic {name} is no longer in mirror {mirror}"
            )));
        }
        // The failover can be later than the last point.
        let mut members = image.members_of(mirror);
        let is_mirroring = members.any(|(_, member)| member.desired != DesiredState::Stopped);
        if is_mirroring && !request.is_for_source && topic.standing() != Some(Standing::Writable) {
            return Err(rejected(format!(
                "topic {name} had not failed over when it was deleted on Tarn; add it to the \
                 mirror again, or use tarn mirror restore. If the source has lost it too, an undo \
                 needs --since"
            )));
        }
        Ok(())
    }

    /// The end of each partition on its most recent replica, if `request` is for deleted topics.
    pub(super) async fn final_ends(
        self: &Arc<Self>,
        request: &Request,
        last: &LoadedPoint,
    ) -> Result<Vec<FinalEnd>, MirrorError> {
        if !request.ends_at_deletion {
            return Ok(Vec::new());
        }
        for topic in request
            .topics
            .iter()
            .filter_map(|name| last.point.topic(name))
        {
            self.check_deleted(request, topic)?;
        }
        let request = Request {
            action: ArchiveAction::FindEnds as i8,
            time_ms: last.time_ms,
            ..request.clone()
        };
        let mut logs = Vec::new();
        for response in self.ask_brokers(&request).await.into_values() {
            logs.extend(response?.partitions);
        }
        Ok(latest_ends(logs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_left_before_a_truncation_does_not_give_the_end() {
        // Of each replica: its last epoch, its end, and when it was truncated and removed.
        type Replica = (i32, i64, i64, i64);
        let table: [(&[Replica], i64); 7] = [
            (&[(1, 5, -1, 30), (1, 9, -1, 31)], 9),
            (&[(2, 5, -1, 30), (1, 9, -1, 31)], 5),
            (&[(1, 9, -1, 10), (1, 5, 20, 30)], 5),
            (&[(7, 9, -1, 10), (2, 6, 20, 30)], 6),
            (&[(1, 9, -1, 10), (1, 5, 20, 25), (2, 7, -1, 30)], 7),
            (&[(1, 5, 20, 25), (1, 9, -1, 30)], 9),
            (&[(1, 9, -1, -1), (1, 5, 20, 30)], 9),
        ];
        for (replicas, expected) in table {
            let log =
                |&(last_epoch, end_offset, truncated_ms, removed_ms): &Replica| RestoredPartition {
                    last_epoch,
                    end_offset,
                    truncated_ms,
                    removed_ms,
                    ..Default::default()
                };
            let ends = latest_ends(replicas.iter().map(log).collect());
            let offsets = Vec::from_iter(ends.iter().map(|end| end.end_offset));
            assert_eq!(offsets, [expected], "{replicas:?}");
        }
    }
}

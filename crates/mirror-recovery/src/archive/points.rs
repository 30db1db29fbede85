//! Takes the restore points of a mirror while this broker is its coordinator, and sends them to
//! every broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::{Point, PointGroup, PointOffset};
use tarn_metadata::DesiredState;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::{ArchiveAction, ArchiveConfig};
use tarn_mirror_model::task::{Task, blocking};
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::messages::read_group_offsets_response::StoredGroup;
use tarn_wire::{Str, Uuid};
use tokio::time::{Instant, sleep_until};

use super::Archive;
use crate::consistent::CurrentPoint;
use crate::offsets::plan::own_metadata;

/// How soon a point that failed is tried again, and how soon a new coordinator begins.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// After so many failures in a row, a point is taken even without the groups.
const GROUP_ATTEMPTS_MAX: u32 = 10;

pub(super) async fn run(archive: Arc<Archive>, mirror: Str, config: ArchiveConfig, task: Task) {
    let (interval, mut failures) = (config.point_interval, 0);
    loop {
        let (began, image) = (Instant::now(), archive.broker.image());
        let members = image.members_of(&mirror).map(|it| it.1);
        let active = members.filter(|it| it.desired != DesiredState::Stopped && !it.is_wanted());
        let ids = Vec::from_iter(active.map(|it| it.topic_id));
        let mut pause = interval.min(RETRY_AFTER);
        if ids.is_empty() || !archive.groups.store.is_name_coordinator(&mirror) {
            task.report(None::<&str>);
        } else {
            let taken = archive
                .take_point(&mirror, &ids, failures < GROUP_ATTEMPTS_MAX)
                .await;
            match taken {
                Ok(has_groups) => {
                    (pause, failures) = (interval, if has_groups { 0 } else { failures })
                }
                Err(_) => failures += 1,
            }
            task.report(taken.err());
        }
        task.idle(sleep_until(began + pause)).await;
    }
}

/// The offsets of each group: the stored ones, except where a kept transaction has committed one.
fn groups_of(stored: Vec<StoredGroup>, current: &CurrentPoint) -> Vec<PointGroup> {
    type Offsets = BTreeMap<([u8; 16], i32), PointOffset>;
    let mut groups = BTreeMap::<String, (bool, Offsets)>::new();
    for group in stored {
        let offsets = group.offsets.into_iter().map(|it| PointOffset {
            topic_id: it.topic_id.0,
            partition: it.partition,
            offset: it.offset,
            leader_epoch: it.leader_epoch,
            metadata: own_metadata(&it).into(),
        });
        let offsets = offsets
            .map(|it| ((it.topic_id, it.partition), it))
            .collect();
        groups.insert(group.group_id.into(), (group.is_share, offsets));
    }
    for kept in &current.offsets {
        let offsets = &mut groups.entry(kept.group.clone()).or_default().1;
        let key = (kept.offset.topic_id, kept.offset.partition);
        let is_lower = offsets
            .get(&key)
            .is_some_and(|it| it.offset > kept.offset.offset);
        if !(kept.is_lower_bound && is_lower) {
            offsets.insert(key, kept.offset.clone());
        }
    }
    Vec::from_iter(
        groups
            .into_iter()
            .map(|(id, (is_share, offsets))| PointGroup {
                id,
                is_share,
                offsets: offsets.into_values().collect(),
            }),
    )
}

impl Archive {
    /// Returns whether the point has the groups.
    async fn take_point(
        self: &Arc<Self>,
        mirror: &Str,
        topic_ids: &[Uuid],
        needs_groups: bool,
    ) -> Result<bool, MirrorError> {
        // Before the ends of the logs, so that the output of each offset is in the point.
        let (stored, groups_missing_because) = match self.groups.stored(topic_ids).await {
            Ok(stored) => (stored, None),
            Err(why) if needs_groups => return Err(unavailable(why)),
            Err(why) => (Vec::new(), Some(why)),
        };
        let (current, has_groups) = (
            self.consistent.current(mirror).await?,
            groups_missing_because.is_none(),
        );
        if current.topics.is_empty() {
            return Err(unavailable(
                "no topic has a leader and a copy for each partition yet",
            ));
        }
        let time_ms = current.time_ms;
        let source_cluster_id = self.broker.config(mirror).source_cluster_id();
        let encode = move || {
            let point = Point {
                source_cluster_id: source_cluster_id.unwrap_or_default().into(),
                groups: groups_of(stored, &current),
                topics: current.topics,
                omitted_topics: current.omitted_topics,
                groups_missing_because,
            };
            point.encode()
        };
        let request = MirrorArchiveRequest {
            mirror_name: mirror.clone(),
            action: ArchiveAction::StorePoint as i8,
            time_ms,
            point: blocking(encode).await.map_err(unavailable)?,
            ..Default::default()
        };
        let results = self.ask_brokers(&request).await.into_values();
        let stored = results.reduce(Result::or);
        stored.unwrap_or_else(|| Err(unavailable("no broker is active")))?;
        Ok(has_groups)
    }
}

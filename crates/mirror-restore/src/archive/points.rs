//! Takes the restore points of a mirror while this broker is its coordinator, and sends them to
//! every broker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::{Point, PointGroup, PointOffset};
use tarn_metadata::DesiredState;
use tarn_mirror_consistency::consistent::CurrentPoint;
use tarn_mirror_consistency::offsets::bounds::{Bounds, Extras, with_extras};
use tarn_mirror_consistency::offsets::plan::{key, own_metadata};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::{ArchiveAction, ArchiveConfig};
use tarn_mirror_model::failback::is_checkpoint_group;
use tarn_mirror_model::task::{Task, blocking};
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::messages::read_group_offsets_response::StoredGroup;
use tarn_wire::{Str, Uuid};
use tokio::time::{Instant, sleep_until};

use super::{Archive, space, standing};

/// How soon a point that failed is tried again, and how soon a new coordinator begins.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// After so many failures in a row, a point is taken even without the groups.
const GROUP_ATTEMPTS_MAX: u32 = 10;

/// A point that at least one broker has stored.
struct Taken {
    time_ms: i64,
    has_groups: bool,
}

pub(super) async fn run(archive: Arc<Archive>, mirror: Str, config: ArchiveConfig, task: Task) {
    let mut failures = 0;
    loop {
        let began = Instant::now();
        let mut pause = config.point_interval.min(RETRY_AFTER);
        let result = archive
            .take_point(&mirror, failures < GROUP_ATTEMPTS_MAX)
            .await;
        match &result {
            Ok(Some(taken)) => {
                pause = config.point_interval;
                if taken.has_groups {
                    failures = 0;
                }
                if let Err(error) = archive.accept_by_policy(&mirror, taken.time_ms).await {
                    tracing::warn!(%mirror, %error, "cannot accept deletions; retrying");
                }
            }
            Ok(None) => {}
            Err(_) => failures += 1,
        }
        task.report(result.err());
        task.idle(sleep_until(began + pause)).await;
    }
}

/// The sync raises an offset to the log start offset. A restore of deleted records needs the
/// source's offset instead.
fn lower_to_source(stored: &mut [StoredGroup], bounds: &Bounds) {
    for synced in stored.iter_mut().flat_map(|group| &mut group.offsets) {
        let log = bounds.get(&key(synced));
        let is_at_start = log.is_some_and(|log| synced.offset <= log.log_start_offset);
        let was_raised = synced.source_offset >= 0 && synced.source_offset < synced.offset;
        if synced.mirrored && is_at_start && was_raised {
            synced.offset = synced.source_offset;
            synced.leader_epoch = synced.source_leader_epoch;
        }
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
    /// Serves [`ArchiveAction::TakePoint`], and returns the time of the point.
    pub(super) async fn take_requested_point(
        self: &Arc<Self>,
        mirror: &Str,
    ) -> Result<Option<i64>, MirrorError> {
        let taken = self.take_point(mirror, false).await?;
        Ok(taken.map(|taken| taken.time_ms))
    }

    /// The topics as they are now. It also corrects the `stored` offsets.
    async fn current_topics(
        &self,
        mirror: &Str,
        topic_ids: &[Uuid],
        stored: &mut [StoredGroup],
    ) -> Result<CurrentPoint, MirrorError> {
        let image = self.broker.image();
        let extras = Extras {
            is_for_archive: true,
            ..Extras::default()
        };
        // The point records the partitions whose leaders do not respond.
        let problems = &mut BTreeSet::new();
        let (bounds, _) = with_extras(&self.groups, mirror, topic_ids, extras, problems).await;
        let bounds = Arc::new(bounds);
        let is_mirroring = image
            .members_of(mirror)
            .any(|(_, member)| member.desired != DesiredState::Stopped);
        let mut current = match is_mirroring {
            true => self.consistent.current(mirror, bounds.clone()).await?,
            false => CurrentPoint {
                time_ms: self.broker.now_ms(),
                ..CurrentPoint::default()
            },
        };
        let image = self.broker.image();
        let is_compacted = |topic: &str| self.broker.replicas.is_compacted(&image, topic);
        standing::complete(&mut current, &image, mirror, &bounds, is_compacted);
        lower_to_source(stored, &bounds);
        Ok(current)
    }

    /// `None` if the mirror has no topics, or another coordinator.
    async fn take_point(
        self: &Arc<Self>,
        mirror: &Str,
        needs_groups: bool,
    ) -> Result<Option<Taken>, MirrorError> {
        let image = self.broker.image();
        let members = image.members_of(mirror).map(|(_, member)| member);
        let archived = members.filter(|member| image.archives_topic(member) && !member.is_wanted());
        let topic_ids = Vec::from_iter(archived.map(|member| member.topic_id));
        if topic_ids.is_empty() || !self.groups.store.is_name_coordinator(mirror) {
            return Ok(None);
        }
        // Before the ends of the logs, so that the output of each offset is in the point.
        let (mut stored, groups_missing_because) = match self.groups.stored(&topic_ids).await {
            Ok(stored) => (stored, None),
            Err(why) if needs_groups => return Err(unavailable(why)),
            Err(why) => (Vec::new(), Some(why)),
        };
        stored.retain(|group| !is_checkpoint_group(&group.group_id));
        let has_groups = groups_missing_because.is_none();
        let current = self.current_topics(mirror, &topic_ids, &mut stored).await?;
        if current.topics.is_empty() {
            return Err(unavailable(
                "no topic has a leader and a copy for each partition yet",
            ));
        }
        let time_ms = current.time_ms;
        let source_cluster_id = self.broker.config(mirror).source_cluster_id();
        let tiers_by_default = space::tiers_by_default(&image, mirror);
        let encode = move || {
            let point = Point {
                source_cluster_id: source_cluster_id.unwrap_or_default().into(),
                groups: groups_of(stored, &current),
                topics: current.topics,
                omitted_topics: current.omitted_topics,
                groups_missing_because,
                tiers_by_default,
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
        Ok(Some(Taken {
            time_ms,
            has_groups,
        }))
    }
}

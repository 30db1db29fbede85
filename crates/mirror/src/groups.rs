//! The sync of group offsets (docs/recovery.md §1): its tasks, one for each mirror.
//!
//! A round reads the offsets here, then those of the source, then the bounds of the logs, and
//! writes what [`plan`] makes of them, each offset only if it still is what was read. So any broker
//! may run a round at any time. And a round never overwrites a commit made after a failover: it
//! read the offsets before a leader told it that the partition is still mirrored.
//!
//! What a round remembers of the source is in the offset's own record; nothing in memory decides.
//! Not here: groups and their records, which belong to the group coordinator ([`LocalGroups`]).
//!
//! Guards M-11: no sync overwrites a group with members here, or a commit after the failover.

mod bounds;
mod coordinators;
mod failovers;
mod plan;
pub(crate) mod promotion;
mod requests;
mod round;
mod schedule;
mod truncations;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tarn_metadata::Image;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_group_offsets_response::StoredGroup;
use tarn_wire::{Str, Uuid};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::coordinators::Coordinators;
pub use self::coordinators::LocalGroups;
use self::failovers::Failovers;
use self::round::Round;
pub use self::schedule::GroupSyncStats;
use self::truncations::Truncations;
use crate::config::MirrorConfig;
use crate::lifecycle::Tools;
use crate::refresh::Refresher;
use crate::service::MirrorService;
use crate::supervise::supervise;

/// Rounds at a time that callers have asked for; each holds all offsets of a mirror.
const REQUESTED_ROUNDS_MAX: usize = 2;

/// The sync of group offsets on this broker.
pub(crate) struct GroupSync {
    /// `None`: this process has no group coordinator, and nothing is synced.
    local: Option<Arc<dyn LocalGroups>>,
    mirrors: Mutex<BTreeMap<Str, Arc<MirrorGroups>>>,
    requested: Semaphore,
    tasks: TaskTracker,
}

/// What the task of one mirror shares with its callers.
#[derive(Default)]
struct MirrorGroups {
    /// The configuration, and the newest change offset of the topics.
    applied: Mutex<(MirrorConfig, Option<i64>)>,
    changed: Notify,
    stats: Mutex<Option<GroupSyncStats>>,
    failovers: Failovers,
    truncations: Truncations,
    /// Has the source.
    refresher: Weak<Refresher>,
    cancel: CancellationToken,
}

/// What groups had committed at the source when they were last synced.
#[derive(Debug, Default)]
pub(crate) struct LastKnown {
    /// Group, partition, and the offset at the source.
    pub offsets: Vec<(Str, TopicIdPartition, i64)>,
    /// Why groups may be missing.
    pub problems: Vec<String>,
}

impl GroupSync {
    pub(crate) fn new(local: Option<Arc<dyn LocalGroups>>) -> Arc<GroupSync> {
        Arc::new(GroupSync {
            local,
            mirrors: Mutex::default(),
            requested: Semaphore::new(REQUESTED_ROUNDS_MAX),
            tasks: TaskTracker::new(),
        })
    }

    /// Brings the tasks in line with the mirrors of the image. Contacts nobody.
    pub(crate) fn apply(&self, service: &Arc<MirrorService>, image: &Image) {
        let Some(local) = &self.local else { return };
        let mut mirrors = self.mirrors.lock();
        mirrors.retain(|name, groups| {
            if image.mirror(name).is_none() {
                groups.cancel.cancel();
            }
            !groups.cancel.is_cancelled()
        });
        for (name, _) in image.mirrors() {
            let start = || self.start(service.clone(), local.clone(), name.clone());
            let groups = mirrors.entry(name.clone()).or_insert_with(start);
            let config = MirrorConfig::of(image, name, &service.tools.settings);
            let changes = image.members_of(name).map(|(_, m)| m.change_offset);
            let (now, mut applied) = ((config, changes.max()), groups.applied.lock());
            if *applied != now {
                *applied = now;
                groups.changed.notify_one();
            }
        }
    }

    fn start(
        &self,
        service: Arc<MirrorService>,
        local: Arc<dyn LocalGroups>,
        mirror: Str,
    ) -> Arc<MirrorGroups> {
        let groups = Arc::new(MirrorGroups {
            refresher: Arc::downgrade(&service.refresher),
            ..Default::default()
        });
        let shared = (service, local, mirror, groups.clone());
        let begin = move || {
            let (service, local, mirror, groups) = shared.clone();
            async move {
                let round = Round::new(&service, &local, &mirror);
                tokio::select! {
                    () = groups.cancel.cancelled() => {}
                    () = schedule::run(&round, &groups) => {}
                    () = groups.failovers.serve(&round) => {}
                    () = groups.truncations.serve(&round) => {}
                }
            }
        };
        let task = supervise("the sync of group offsets", groups.cancel.clone(), begin);
        self.tasks.spawn(task);
        groups
    }

    /// Ends every task. No image is applied any more.
    pub(crate) async fn shutdown(&self) {
        for groups in std::mem::take(&mut *self.mirrors.lock()).values() {
            groups.cancel.cancel();
        }
        self.tasks.close();
        self.tasks.wait().await;
    }

    fn of(&self, mirror: &str) -> Option<Arc<MirrorGroups>> {
        self.mirrors.lock().get(mirror).cloned()
    }

    /// Of the regular rounds; `None` unless this broker runs them.
    pub(crate) fn stats(&self, mirror: &str) -> Option<GroupSyncStats> {
        *self.of(mirror)?.stats.lock()
    }

    /// The groups of this cluster with offsets on these topics, or why some cannot be read.
    pub(crate) async fn stored(
        &self,
        tools: &Tools,
        topic_ids: &[Uuid],
    ) -> Result<Vec<StoredGroup>, String> {
        let Some(local) = &self.local else {
            return Ok(Vec::new());
        };
        let mut here = Coordinators { tools, local }.read(topic_ids).await;
        let groups = here
            .groups
            .into_values()
            .filter(|it| !it.offsets.is_empty());
        here.problems
            .pop_first()
            .map_or_else(|| Ok(groups.collect()), Err)
    }

    /// Asks the group coordinators of this cluster, never the source.
    pub(crate) async fn last_known(&self, tools: &Tools, topic_ids: &[Uuid]) -> LastKnown {
        let Some(local) = &self.local else {
            return LastKnown::default();
        };
        let here = Coordinators { tools, local }.read(topic_ids).await;
        let mut offsets = Vec::new();
        for (id, group) in &here.groups {
            let synced = group.offsets.iter().filter(|it| it.source_offset >= 0);
            offsets.extend(synced.map(|it| (id.clone(), plan::key(it), it.source_offset)));
        }
        let problems = here.problems.into_iter().collect();
        LastKnown { offsets, problems }
    }
}

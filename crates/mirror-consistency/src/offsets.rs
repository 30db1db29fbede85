//! The sync of group offsets (docs/mirroring.md).
//!
//! A round reads the offsets here, then those of the source, then the bounds of the logs, and
//! writes what [`plan`] makes of them, each offset only if it still is what was read. So any broker
//! may run a round at any time. And a round never overwrites a commit made after a failover: it
//! read the offsets before a leader told it that the partition is still mirrored.
//!
//! An offset waits until its output is copied ([`barrier`]). The regular rounds hand their offsets
//! to the loop of the mirror's coordinator, which is in `consistent`.
//!
//! What a round remembers of the source is in the offset's own record.
//! Not here: groups and their records, which belong to the group coordinator ([`LocalGroups`]).
//!
//! Guards M-11: no sync overwrites a group with members here, or a commit after the failover.

pub mod ahead;
pub(crate) mod barrier;
pub mod bounds;
pub(crate) mod coordinators;
mod final_sync;
mod gate;
mod late_commits;
mod outputs;
pub mod plan;
pub mod promotion;
pub mod protocols;
mod renewals;
mod requests;
mod rewinds;
pub(crate) mod round;
mod scans;
pub(crate) mod schedule;
mod truncations;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tarn_metadata::{GroupType, Image};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::history::History;
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_control::refresh::Refresher;
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::notice::{Cause, Notice, Subject};
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::DataPlane;
use tarn_types::TopicIdPartition;
use tarn_wire::messages::read_group_offsets_response::StoredGroup;
use tarn_wire::{Str, Uuid};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};

pub use self::bounds::assumed_source_start;
use self::coordinators::Coordinators;
pub use self::coordinators::LocalGroups;
use self::final_sync::Failovers;
use self::late_commits::LateCommits;
use self::round::Round;
pub use self::schedule::GroupSyncStats;
use self::truncations::Truncations;

/// Rounds at a time that callers have asked for; each holds all offsets of a mirror.
const REQUESTED_ROUNDS_MAX: usize = 2;

/// Describes a source that may be hiding all of its groups.
const HIDDEN: &str = "the mirror sees no group and lacks DESCRIBE on the source cluster or on its \
    groups, so groups may have no offsets after a failover. Grant it DESCRIBE on both, or set \
    mirror.groups.include to an empty list";

/// The sync of group offsets on this broker.
pub struct GroupSync {
    /// This broker.
    pub broker: Arc<Broker>,
    /// The stored states of the mirror partitions.
    pub store: StateStore,
    /// Where events are recorded.
    pub history: History,
    life: Arc<LifeCycle>,
    /// The refresh of each mirror from its source.
    pub refresher: Arc<Refresher>,
    /// The connections to the sources.
    pub data: Arc<dyn DataPlane>,
    /// `None`: this process has no group coordinator, and nothing is synced.
    pub(crate) local: Option<Arc<dyn LocalGroups>>,
    mirrors: Mutex<BTreeMap<Str, Arc<MirrorGroups>>>,
    requested: Semaphore,
}

/// What the task of one mirror shares with its callers.
#[derive(Default)]
pub(crate) struct MirrorGroups {
    /// The configuration, and the newest change offset of the topics.
    applied: Mutex<(MirrorConfig, Option<i64>)>,
    pub(crate) changed: watch::Sender<()>,
    stats: Mutex<Option<GroupSyncStats>>,
    /// How many groups of each type had offsets at the source.
    types: Mutex<BTreeMap<GroupType, usize>>,
    /// Whether the source may have hidden all groups when it last responded.
    are_hidden: AtomicBool,
    late_commits: LateCommits,
    failovers: Failovers,
    truncations: Truncations,
    /// Offsets that were written between rounds, and are not counted yet.
    pub(crate) written_between_rounds: AtomicU64,
    /// Offsets could not be written between rounds. Only the next round offers them again.
    pub(crate) write_failed: Notify,
    final_sync: OnceLock<Task>,
}

/// What groups had committed at the source when they were last synced.
#[derive(Debug, Default)]
pub struct LastKnown {
    /// Group, partition, and the offset at the source.
    pub offsets: Vec<(Str, TopicIdPartition, i64)>,
    /// Why groups may be missing.
    pub problems: Vec<String>,
}

impl GroupSync {
    /// Without a `local` group coordinator nothing is synced.
    pub fn new(
        describer: &Describer,
        history: History,
        local: Option<Arc<dyn LocalGroups>>,
    ) -> Arc<GroupSync> {
        Arc::new(GroupSync {
            broker: describer.broker.clone(),
            store: describer.store.clone(),
            history,
            life: describer.life.clone(),
            refresher: describer.refresher.clone(),
            data: describer.data.clone(),
            local,
            mirrors: Mutex::default(),
            requested: Semaphore::new(REQUESTED_ROUNDS_MAX),
        })
    }

    /// Brings the tasks in line with the mirrors of the image. Contacts nobody.
    pub fn apply(self: &Arc<Self>, image: &Image) {
        let Some(local) = &self.local else { return };
        let mut mirrors = self.mirrors.lock();
        mirrors.retain(|name, groups| {
            let exists = image.mirror(name).is_some();
            if !exists && let Some(task) = groups.final_sync.get() {
                task.stop();
            }
            exists
        });
        for (name, _) in image.mirrors() {
            let start = || self.start(local.clone(), name.clone());
            let groups = mirrors.entry(name.clone()).or_insert_with(start);
            let config = MirrorConfig::of(image, name, &self.broker.settings);
            let changes = image.members_of(name).map(|(_, m)| m.change_offset);
            let (now, mut applied) = ((config, changes.max()), groups.applied.lock());
            if *applied != now {
                *applied = now;
                groups.changed.send_replace(());
            }
        }
    }

    fn start(self: &Arc<Self>, local: Arc<dyn LocalGroups>, mirror: Str) -> Arc<MirrorGroups> {
        let groups = Arc::new(MirrorGroups::default());
        let shared = (self.clone(), local, mirror.clone(), groups.clone());
        let adjust = move |task: Task| {
            let (sync, local, mirror, groups) = shared.clone();
            async move {
                let round = Round::new(&sync, &local, &mirror);
                let (failovers, truncations) = (&groups.failovers, &groups.truncations);
                task.idle(async {
                    let renewals = renewals::serve(Round::new(&sync, &local, &mirror));
                    tokio::join!(failovers.serve(&round), truncations.serve(&round), renewals)
                })
                .await;
            }
        };
        let tasks = &self.broker.tasks;
        let task = tasks.start("group-final-sync", Some(mirror), &Handle::current(), adjust);
        groups.final_sync.get_or_init(|| task);
        groups
    }

    pub(crate) fn of(&self, mirror: &str) -> Option<Arc<MirrorGroups>> {
        self.mirrors.lock().get(mirror).cloned()
    }

    /// Of the regular rounds; `None` unless this broker runs them.
    pub fn stats(&self, mirror: &str) -> Option<GroupSyncStats> {
        *self.of(mirror)?.stats.lock()
    }

    /// Reports disabled protocols, hidden groups and late commits, if this broker runs the rounds.
    pub fn notices(&self, mirror: &str) -> Vec<Notice> {
        let Some(groups) = self.of(mirror) else {
            return Vec::new();
        };
        let types = groups.types.lock().clone();
        let notice = |(kind, count)| protocols::notice(&self.broker, kind, count);
        let mut notices = Vec::from_iter(types.into_iter().filter_map(notice));
        if groups.are_hidden.load(Ordering::Relaxed) {
            let subject = Subject::Mirror(Str::from_static("hidden groups"));
            notices.push(Notice::new(Cause::HiddenGroups, subject, HIDDEN));
        }
        notices.extend(groups.late_commits.notices(self.broker.now_ms()));
        notices
    }

    /// The groups of this cluster with offsets on these topics, or why some cannot be read.
    pub async fn stored(&self, topic_ids: &[Uuid]) -> Result<Vec<StoredGroup>, String> {
        let Some(local) = &self.local else {
            return Ok(Vec::new());
        };
        let mut here = Coordinators {
            broker: &self.broker,
            local,
        }
        .read(topic_ids)
        .await;
        let groups = here
            .groups
            .into_values()
            .filter(|it| !it.offsets.is_empty());
        here.problems
            .pop_first()
            .map_or_else(|| Ok(groups.collect()), Err)
    }

    /// Asks the group coordinators of this cluster, never the source.
    pub async fn last_known(&self, topic_ids: &[Uuid]) -> LastKnown {
        let Some(local) = &self.local else {
            return LastKnown::default();
        };
        let here = Coordinators {
            broker: &self.broker,
            local,
        }
        .read(topic_ids)
        .await;
        let mut offsets = Vec::new();
        for (id, group) in &here.groups {
            let synced = group.offsets.iter().filter(|it| it.source_offset >= 0);
            offsets.extend(synced.map(|it| (id.clone(), plan::key(it), it.source_offset)));
        }
        let problems = here.problems.into_iter().collect();
        LastKnown { offsets, problems }
    }
}

//! The archive of a mirror, and restores from it (docs/restore.md).
//!
//! The logs keep what they remove by themselves. Here a mirror's coordinator takes the restore
//! points ([`points`]), every broker stores them ([`store`]) and bounds its archive ([`local`]),
//! and one broker uploads them ([`point_uploads`]). `tarn-tiering` uploads the logs, and every
//! broker adds what their leaders have lacked ([`backfill`]). A failover needs none of this.

mod accept;
mod backfill;
mod build;
mod catalog;
mod choice;
mod compacted;
mod coverage;
mod deleted_topics;
mod deletions;
mod gaps;
mod grace;
mod handover;
mod limits;
mod local;
mod plan;
mod point_uploads;
mod points;
mod purge;
mod recorded;
mod report;
mod requests;
mod room;
mod since;
mod sources;
mod space;
mod standing;
mod store;
mod transfer;
mod undo_marks;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_metadata::Image;
use tarn_mirror_consistency::consistent::ConsistentPoints;
use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::history::History;
use tarn_mirror_model::archive::ArchiveConfig;
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::task::Task;
use tarn_tiering::Remote;
use tarn_wire::Str;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::backfill::Findings;
use self::build::Restores;
use self::catalog::LoadedPoint;
use self::deletions::Deletion;
use self::grace::DelayedBounds;
use self::handover::Handover;
use self::recorded::Recorded;
pub use self::report::ArchiveMetrics;
use self::store::PointStore;

/// The archive on this broker.
pub struct Archive {
    broker: Arc<Broker>,
    history: History,
    groups: Arc<GroupSync>,
    consistent: Arc<ConsistentPoints>,
    /// `None` without `archive.url`.
    remote: Option<Arc<Remote>>,
    store: PointStore,
    restores: Restores,
    /// The mirrors whose archive is enabled.
    enabled: watch::Sender<BTreeMap<Str, ArchiveConfig>>,
    point_tasks: Mutex<BTreeMap<Str, Task>>,
    /// The unusual deletions that this broker has noticed lately, by mirror and topic.
    deletions: Mutex<BTreeMap<(Str, Str), Deletion>>,
    /// What the history has left open, if this broker leads it.
    recorded: Mutex<Vec<Recorded>>,
    /// `None` while this broker has no archive.
    bounds: Mutex<Option<DelayedBounds>>,
    handover: Handover,
    findings: Findings,
    /// Every request of a restore needs the same point.
    last_point: Mutex<Option<Arc<LoadedPoint>>>,
    /// The same for a restore that undoes deletions.
    last_extended_point: Mutex<Option<Arc<LoadedPoint>>>,
}

impl Archive {
    /// Starts the tasks of the archive. Without `remote`, nothing is uploaded.
    pub fn start(
        groups: Arc<GroupSync>,
        consistent: Arc<ConsistentPoints>,
        remote: Option<Arc<Remote>>,
    ) -> Arc<Archive> {
        let broker = groups.broker.clone();
        let archive = Arc::new(Archive {
            history: groups.history.clone(),
            store: PointStore::new(broker.replicas.clone()),
            restores: Restores::default(),
            enabled: watch::Sender::default(),
            point_tasks: Mutex::default(),
            deletions: Mutex::default(),
            recorded: Mutex::default(),
            bounds: Mutex::default(),
            handover: Handover::default(),
            findings: Findings::default(),
            last_point: Mutex::default(),
            last_extended_point: Mutex::default(),
            broker,
            groups,
            consistent,
            remote,
        });
        archive.apply(&archive.broker.image());
        archive.start_task("archive-local", None, local::run);
        if let Some(remote) = &archive.remote {
            let own = remote.clone();
            let upload = move |archive, task| point_uploads::run(archive, own.clone(), task);
            archive.start_task("archive-bucket", None, upload);
            let own = remote.clone();
            let backfill = move |archive, task| backfill::run(archive, own.clone(), task);
            archive.start_task("archive-backfill", None, backfill);
        }
        archive
    }

    fn start_task<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        mirror: Option<Str>,
        body: impl Fn(Arc<Archive>, Task) -> F + Send + 'static,
    ) -> Task {
        let own = self.clone();
        let run = move |task| body(own.clone(), task);
        (self.broker.tasks).start(name, mirror, &Handle::current(), run)
    }

    /// Starts and stops the tasks that take points.
    pub fn apply(self: &Arc<Self>, image: &Image) {
        let enabled = BTreeMap::from_iter(image.mirrors().filter_map(|(name, _)| {
            let config = MirrorConfig::of(image, name, &self.broker.settings);
            Some((name.clone(), config.archive(image, name)?))
        }));
        if *self.enabled.borrow() == enabled {
            return;
        }
        let before = self.enabled.send_replace(enabled.clone());
        let mut tasks = self.point_tasks.lock();
        let changed = tasks.extract_if(.., |name, _| before.get(name) != enabled.get(name));
        changed.for_each(|(_, task)| task.stop());
        for (name, config) in enabled {
            let mirror = name.clone();
            let take = move |archive, task| points::run(archive, mirror.clone(), config, task);
            let start = || self.start_task("archive-points", Some(name.clone()), take);
            tasks.entry(name.clone()).or_insert_with(start);
        }
    }

    /// `None` unless the mirror's archive is enabled.
    fn config(&self, mirror: &str) -> Option<ArchiveConfig> {
        self.enabled.borrow().get(mirror).copied()
    }
}

//! The refresh of each mirror from its source (docs/mirroring.md): cluster id, growth,
//! deletion, re-creation, wanted topics, patterns, topic configs, ACLs, epochs.
//!
//! Every mirror has its own task, so a dead source stalls no other mirror; the task ends with its
//! mirror. Topics whose desired state is PAUSED or STOPPED are never touched. What is decided is
//! pure ([`plan`]); nothing destructive follows from an absence.

mod acls;
pub mod ask;
mod configs;
mod counting;
mod definitions;
mod discovery;
mod fates;
mod fences;
mod group_configs;
mod loops;
mod members;
pub(crate) mod plan;
pub mod problems;
mod quotas;
mod run;
mod start;
mod triggers;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tarn_metadata::Image;
use tarn_mirror_model::config::{MirrorConfig, SourceSettings};
use tarn_mirror_model::counters::RefreshCounters;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::task::Task;
use tarn_mirror_source::seam::{DataPlane, Reachability, Source};
use tarn_wire::Str;
use tokio::runtime::Handle;

use self::problems::Problems;
use self::triggers::Triggers;
use crate::broker::Broker;
use crate::commands;
use crate::cuts::Truncations;
use crate::epochs::EpochBumper;
use crate::error::wrong_cluster_text;
use crate::history::History;
use crate::lifecycle::LifeCycle;
use crate::store::StateStore;

/// What the refresh of one mirror knows, for describe. Nothing in it decides anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MirrorStatus {
    /// Topics with fewer replicas than at the source, with the notice.
    pub less_durable: Vec<(Str, String)>,
    /// Why the source cannot be asked.
    pub error: Option<RefreshFailure>,
    /// Wanted topics: partitions at the source if known, and why they are not there yet.
    pub wanted: BTreeMap<Str, WantedStatus>,
    /// What single steps or topics met.
    pub problems: Problems,
    /// The topics that the source has deleted or recreated, with their ids on the destination.
    pub lost_topics: BTreeMap<Str, tarn_wire::Uuid>,
    /// Settings of the source that by intent have no effect here, each with the reason.
    pub unused: BTreeMap<Str, String>,
    /// Fences at the source.
    pub fences: fences::SeenFences,
    /// Why the requested fences are not set yet.
    pub fence_delay: Option<String>,
    /// Where the source last responded, until it does at the current `bootstrap.servers`.
    pub former_bootstrap: Option<String>,
}

/// Why a source cannot be asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefreshFailure {
    /// The class of the reason.
    pub cause: Cause,
    /// The reason.
    pub text: String,
    /// Since when, epoch ms.
    pub since_ms: i64,
    logged_ms: i64,
}

/// A wanted topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedStatus {
    /// Partitions at the source.
    pub partitions: Option<i32>,
    /// Why it has not been created; `None` = it will be at the next refresh.
    pub error: Option<String>,
}

/// One mirror's task and what it works with.
#[derive(Clone)]
struct Running {
    settings: SourceSettings,
    source: Arc<dyn Source>,
    triggers: Arc<Triggers>,
    /// As last applied: whatever an operator changes in it shows at once.
    config: MirrorConfig,
    task: Option<Task>,
    status: Arc<Mutex<MirrorStatus>>,
    counters: Arc<RefreshCounters>,
    /// Newest change offset among its members: a newer one means "refresh at once".
    newest_change: i64,
}

impl Running {
    /// Call it before `next` applies. Only the coordinator is certain to try the new address.
    fn note_address(&self, next: &SourceSettings, is_coordinator: bool) {
        let current = self.settings.connection.bootstrap_servers.join(",");
        let next = next.connection.bootstrap_servers.join(",");
        let responds = self.source.reachability() == Reachability::Reachable;
        let former = &mut self.status.lock().former_bootstrap;
        if responds {
            former.get_or_insert(current);
        }
        former.take_if(|former| *former == next || !is_coordinator);
    }
}

/// Runs the refresh tasks.
pub struct Refresher {
    broker: Arc<Broker>,
    store: StateStore,
    data: Arc<dyn DataPlane>,
    truncations: Arc<Truncations>,
    bumper: Arc<EpochBumper>,
    history: History,
    life: Arc<LifeCycle>,
    mirrors: Mutex<BTreeMap<Str, Running>>,
    /// The image that was last applied. Read it before the current image, which then has the
    /// exclusions of all topics that were deleted up to this one.
    applied: Mutex<Image>,
}

impl Refresher {
    /// A refresher without mirrors. It works with the same parts as the life cycle.
    pub fn new(life: Arc<LifeCycle>) -> Arc<Refresher> {
        let refresher = Arc::new(Refresher {
            broker: life.broker.clone(),
            store: life.store.clone(),
            data: life.data.clone(),
            truncations: life.truncations.clone(),
            bumper: life.bumper.clone(),
            history: life.history.clone(),
            life: life.clone(),
            mirrors: Mutex::default(),
            applied: Mutex::default(),
        });
        let weak = Arc::downgrade(&refresher);
        life.set_refresh_hook(Arc::new(move |mirror: &Str, topic: &Str| {
            if let Some(refresher) = weak.upgrade()
                && let Some(running) = refresher.mirrors.lock().get(mirror)
            {
                running.triggers.topic(topic);
            }
        }));
        refresher
    }

    /// Brings the tasks in line with the mirrors of the image. Contacts nobody.
    pub fn apply(self: &Arc<Self>, image: &Image) {
        *self.applied.lock() = image.clone();
        let mut gone = Vec::new();
        let mut mirrors = self.mirrors.lock();
        mirrors.retain(|name, running| {
            let stays = image.mirror(name).is_some_and(|c| !c.is_empty());
            if !stays {
                running.task.iter().for_each(Task::stop);
                gone.push(name.clone());
            }
            stays
        });
        for (name, _) in image.mirrors() {
            let config = MirrorConfig::of(image, name, &self.broker.settings);
            let settings = config.source_settings(name, &self.broker.settings);
            let newest_change = image
                .members_of(name)
                .map(|(_, m)| m.change_offset)
                .max()
                .unwrap_or(-1);
            warn_of_weaknesses(name, mirrors.get(name).map(|r| &r.config), &config);
            match mirrors.get_mut(name) {
                Some(running) => {
                    if running.config != config {
                        running.config = config;
                        running.triggers.everything();
                    }
                    if running.settings != settings {
                        running.note_address(&settings, self.store.coordinates(image, name));
                        running.source = self.data.configure(settings.clone());
                        running.settings = settings;
                    }
                    let has_new_start = commands::start::is_outdated(image, name);
                    if has_new_start || newest_change > running.newest_change {
                        running.newest_change = running.newest_change.max(newest_change);
                        running.triggers.everything();
                    }
                }
                None => {
                    let mut running = Running {
                        source: self.data.configure(settings.clone()),
                        settings,
                        triggers: Arc::default(),
                        config,
                        task: None,
                        status: Arc::default(),
                        counters: Arc::default(),
                        newest_change,
                    };
                    let (refresher, mirror, shared) = (self.clone(), name.clone(), running.clone());
                    let run =
                        move |task| refresher.clone().run(task, mirror.clone(), shared.clone());
                    running.task = Some(self.broker.tasks.start(
                        "refresh",
                        Some(name.clone()),
                        &Handle::current(),
                        run,
                    ));
                    mirrors.insert(name.clone(), running);
                }
            }
        }
        drop(mirrors);
        for name in gone {
            // Called here, not in the task: a mirror of this name that follows at once must find it
            // gone.
            let ended = self.data.forget_mirror(name);
            self.broker.tasks.spawn(ended);
        }
    }

    /// Refreshes a mirror soon instead of at the next interval.
    pub fn refresh_soon(&self, mirror: &str) {
        if let Some(running) = self.mirrors.lock().get(mirror) {
            running.triggers.everything();
        }
    }

    /// Resolves when a full refresh that began after this call has ended.
    pub async fn refresh_now(&self, mirror: &str) {
        let triggers = self.mirrors.lock().get(mirror).map(|r| r.triggers.clone());
        if let Some(triggers) = triggers {
            triggers.everything_and_wait().await;
        }
    }

    /// The source of a mirror; `None` until the image with it was applied.
    pub fn source(&self, mirror: &str) -> Option<Arc<dyn Source>> {
        self.mirrors.lock().get(mirror).map(|r| r.source.clone())
    }

    /// See [`MirrorStatus::former_bootstrap`]. Only the mirror's coordinator reports it.
    pub fn former_bootstrap(&self, image: &Image, mirror: &str) -> Option<String> {
        let status = self.mirrors.lock().get(mirror)?.status.clone();
        let former = status.lock().former_bootstrap.clone();
        former.filter(|_| self.store.coordinates(image, mirror))
    }

    /// What the refresh of a mirror knows.
    pub fn status(&self, mirror: &str) -> MirrorStatus {
        let status = self.mirrors.lock().get(mirror).map(|r| r.status.clone());
        status.map(|s| s.lock().clone()).unwrap_or_default()
    }
}

/// One warning for each weakness when it is configured, and one at each start.
fn warn_of_weaknesses(mirror: &Str, before: Option<&MirrorConfig>, config: &MirrorConfig) {
    for text in config.weaknesses() {
        if !before.is_some_and(|before| before.weaknesses().contains(&text)) {
            tracing::warn!(%mirror, "{text}");
        }
    }
}

//! [`ReplicaManager`]: brings the partitions of this broker in line with the metadata image.
//!
//! An image is put in force in memory. The logs that it adds and removes are left to `disk_work`,
//! so that no disk delays the next image. Nothing is deleted because it is *missing* from an image:
//! only the deletion of its topic deletes a partition, and a reassignment that gives it to others.
//! What lies on disk without being in the image at start is set aside under another name.

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tarn_log::{LogDir, OFFLINE_AFTER, PartitionLog, SyncPolicy, Syncer};
use tarn_metadata::failback::FailbackState;
use tarn_metadata::{Change, Delta, Image, Membership, PartitionImage, ResourceType, TopicImage};
use tarn_types::{NodeId, defaults, pace};
use tarn_wire::{Str, Uuid};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::error;

use crate::cleaning::CleanerConfig;
use crate::directories::Directories;
use crate::disk_work::{BLOCKING_JOBS_MAX, Backlog, OpenJob};
use crate::durability::Durability;
use crate::error::ReplicaError;
use crate::health;
use crate::hosted::{Hosted, HostedPartitions};
use crate::isr::IsrWriter;
use crate::partition::{Assignment, Partition};
use crate::shared::Shared;
use crate::tiering::{self, RemoteStorage};
use crate::topic_config::{self, BrokerValues, TopicConfig};

/// Syncs under way at the same time. They wait for the disk, not for a core, and syncs of several
/// files share one commit of the file system's journal.
const SYNC_THREADS: usize = 8;

/// Settings of the manager.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// This broker.
    pub node_id: NodeId,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// Log directories that should be there and are not.
    pub missing_dirs: Vec<Uuid>,
    /// `log.ack.durability`.
    pub durability: Durability,
    /// Threads that open and recover logs; at least 1.
    pub recovery_threads: usize,
    /// Threads that sync; at least 1.
    pub sync_threads: usize,
    /// Bounds within which appends nobody waits for reach the disk.
    pub sync_policy: SyncPolicy,
    /// The broker's own values, as set in its file; they are the defaults of topic keys by synonym.
    pub broker_values: BrokerValues,
    /// `log.retention.check.interval.ms`.
    pub retention_check_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub checkpoint_ms: u64,
    /// `log.dir.stall.timeout.ms`: a call to the file system that takes longer takes its directory
    /// offline.
    pub stall_offline_after: Duration,
    /// `log.cleaner.*`.
    pub cleaner: CleanerConfig,
    /// `replica.lag.time.max.ms`: a follower that had not everything for so long leaves the ISR.
    pub replica_lag_max: Duration,
    /// `broker.session.timeout.ms`: how long an election waits for other logs to compare with.
    pub recovery_wait: Duration,
    /// `replica.selector.class` is Kafka's `RackAwareReplicaSelector`: consumers are sent to an
    /// in-sync replica in their rack (KIP-392).
    pub selects_by_rack: bool,
    /// The bucket of `archive.url`.
    pub remote_storage: Option<Arc<dyn RemoteStorage>>,
}

impl ReplicaConfig {
    /// Kafka's intervals, durability `disk`.
    pub fn new(node_id: NodeId, log_dirs: Vec<PathBuf>) -> Self {
        ReplicaConfig {
            node_id,
            log_dirs,
            missing_dirs: Vec::new(),
            durability: Durability::Disk,
            recovery_threads: BLOCKING_JOBS_MAX,
            sync_threads: SYNC_THREADS,
            sync_policy: SyncPolicy::default(),
            broker_values: BrokerValues::new(),
            retention_check_ms: defaults::LOG_RETENTION_CHECK_INTERVAL_MS,
            checkpoint_ms: defaults::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS,
            stall_offline_after: OFFLINE_AFTER,
            cleaner: CleanerConfig::default(),
            replica_lag_max: Duration::from_millis(defaults::REPLICA_LAG_TIME_MAX_MS),
            recovery_wait: Duration::from_millis(defaults::BROKER_SESSION_TIMEOUT_MS),
            selects_by_rack: false,
            remote_storage: None,
        }
    }
}

/// The partitions of this broker.
pub struct ReplicaManager {
    pub(crate) config: ReplicaConfig,
    pub(crate) dirs: Directories,
    /// Ids of the directories that work.
    pub(crate) online_dirs: watch::Sender<Vec<Uuid>>,
    pub(crate) hosted: HostedPartitions,
    pub(crate) shared: Arc<Shared>,
    /// One for each of `dirs`.
    syncers: Vec<Arc<Syncer>>,
    /// Logs that could not be opened, and may be later.
    pub(crate) unopened: parking_lot::Mutex<Vec<OpenJob>>,
    /// The epoch under which this broker is registered, −1 = none yet.
    pub(crate) broker_epoch: Arc<AtomicI64>,
    /// Takes changes to the controller, once replication has begun.
    pub(crate) isr_writer: OnceLock<Arc<dyn IsrWriter>>,
    /// An image was applied: who leads what may be another one.
    pub(crate) roles_changed: Notify,
    /// How far the partitions have followed the metadata.
    pub(crate) progress: watch::Sender<Progress>,
    /// Held while `hosted` or the image changes, and never during disk work.
    pub(crate) applying: tokio::sync::Mutex<Backlog>,
    /// Held while logs are opened or deleted. Taken before `applying`.
    pub(crate) disk_work: tokio::sync::Mutex<()>,
    /// Offset of the image by which the logs were opened at the start.
    opened_at: i64,
    pub(crate) tasks: TaskTracker,
    pub(crate) cancel: CancellationToken,
    pub(crate) halted: CancellationToken,
}

/// How far the partitions have followed the metadata, as offsets of the metadata log; −1 = not at
/// all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Leadership, guards and configurations of this image are in force.
    pub in_force: i64,
    /// The logs that this image adds and removes are opened and deleted, too.
    pub complete: i64,
}

/// Changes after a partition has been opened, and after each image for which
/// [`Image::has_changed_since`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision {
    metadata_changes: u64,
    insertions: u64,
}

impl ReplicaManager {
    /// Opens the log directories and every partition `image` assigns to this broker, and starts the
    /// background work. A directory that cannot be opened is left out unless it is the only one.
    pub async fn start(
        config: ReplicaConfig,
        image: Arc<Image>,
    ) -> Result<Arc<Self>, ReplicaError> {
        let dirs = open_dirs(config.log_dirs.clone()).await?;
        Self::start_with_dirs(config, dirs, image).await
    }

    /// As [`ReplicaManager::start`], with directories that are open (and locked) already;
    /// `log_dirs` of the settings is not read. Without directories there are no partitions: that is
    /// a controller alone.
    pub async fn start_with_dirs(
        config: ReplicaConfig,
        dirs: Vec<Arc<LogDir>>,
        image: Arc<Image>,
    ) -> Result<Arc<Self>, ReplicaError> {
        let shared = Shared::new(&config);
        for dir in &dirs {
            dir.state().set_offline_after(config.stall_offline_after);
            let shared = shared.clone();
            dir.state().on_offline(move || shared.note_offline());
        }
        for dir in &dirs {
            dir.begin_recovery_points()?;
        }
        let dirs = Directories::new(dirs, config.missing_dirs.clone());
        let manager = Arc::new(ReplicaManager {
            shared,
            // Each directory has its own, so that one disk that does not answer holds up nobody
            // else's syncs.
            syncers: dirs
                .iter()
                .map(|_| Syncer::start(config.sync_threads, config.sync_policy))
                .collect(),
            unopened: parking_lot::Mutex::default(),
            config,
            online_dirs: watch::Sender::new(dirs.online_ids()),
            dirs,
            hosted: HostedPartitions::default(),
            broker_epoch: Arc::new(AtomicI64::new(-1)),
            isr_writer: OnceLock::new(),
            roles_changed: Notify::new(),
            progress: watch::Sender::new(Progress {
                in_force: -1,
                complete: -1,
            }),
            applying: tokio::sync::Mutex::default(),
            disk_work: tokio::sync::Mutex::default(),
            opened_at: image.offset(),
            tasks: TaskTracker::new(),
            cancel: CancellationToken::new(),
            halted: CancellationToken::new(),
        });
        manager.clone().set_strays_aside(image.clone()).await;
        manager
            .apply(image.clone(), &Delta::everything(&image))
            .await;
        manager.start_background();
        Ok(manager)
    }

    /// The image last applied.
    pub fn image(&self) -> Arc<Image> {
        self.shared.image.load_full()
    }

    /// How far the partitions have followed the metadata.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Read it before [`Self::partitions`]. The list is current until the revision changes.
    pub fn revision(&self) -> Revision {
        Revision {
            metadata_changes: self.shared.metadata_changes.load(Ordering::Acquire),
            insertions: self.hosted.insertions(),
        }
    }

    /// The value a topic without a value of its own has here: broker values by synonym, then the
    /// default. `None` = no such topic key.
    pub fn inherited_topic_config(&self, key: &str) -> Option<tarn_metadata::config::ConfigValue> {
        let broker = &self.config.broker_values;
        topic_config::inherited(&self.image(), self.config.node_id, broker, key)
    }

    /// A number among this broker's keys under `image`: as set at run time, else as in its file.
    pub fn broker_number(&self, image: &Image, key: &str, default: i64) -> i64 {
        let (node, broker) = (self.config.node_id, &self.config.broker_values);
        topic_config::broker_number(image, node, broker, key, default)
    }

    /// This broker's node id.
    pub fn node_id(&self) -> NodeId {
        self.config.node_id
    }

    /// A partition by topic name.
    pub fn partition(&self, topic: &str, partition: i32) -> Result<Arc<Partition>, ReplicaError> {
        match self.hosted.by_name(topic, partition) {
            Some(Hosted::Online(found)) => Ok(found),
            Some(Hosted::Offline(reason)) => Err(offline(&Str::from(topic), partition, &reason)),
            None if self
                .shared
                .image
                .load()
                .partition(topic, partition)
                .is_some() =>
            {
                Err(ReplicaError::NotLeader {
                    topic: Str::from(topic),
                    partition,
                })
            }
            None => Err(ReplicaError::UnknownPartition {
                topic: topic.to_owned(),
                partition,
            }),
        }
    }

    /// A partition by topic id.
    pub fn partition_by_id(
        &self,
        id: &Uuid,
        partition: i32,
    ) -> Result<Arc<Partition>, ReplicaError> {
        match self.hosted.by_id(id, partition) {
            Some(Hosted::Online(found)) => Ok(found),
            hosted => {
                let image = self.shared.image.load();
                let topic = image
                    .topic_by_id(id)
                    .ok_or(ReplicaError::UnknownTopicId(*id))?;
                match hosted {
                    Some(Hosted::Offline(reason)) => Err(offline(&topic.name, partition, &reason)),
                    _ if topic.partition(partition).is_some() => Err(ReplicaError::NotLeader {
                        topic: topic.name.clone(),
                        partition,
                    }),
                    _ => Err(ReplicaError::UnknownPartition {
                        topic: topic.name.to_string(),
                        partition,
                    }),
                }
            }
        }
    }

    /// Every open partition, in no order.
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        self.hosted.online()
    }

    /// The number of partitions on this broker, open or not.
    pub fn partition_count(&self) -> usize {
        self.hosted.count()
    }

    /// Waits for the `news` that calls for the next pass over all partitions.
    pub(crate) async fn next_pass(&self, news: &Notify) {
        let pause = pace::after_pass(self.partition_count());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        news.notified().await;
    }

    /// Partitions assigned to this broker whose log could not be opened, with the reason.
    pub fn offline_partitions(&self) -> Vec<(Str, i32, Arc<str>)> {
        self.hosted.offline()
    }

    /// The log directories that were opened at the start, also those that are offline now.
    pub fn log_dirs(&self) -> &[Arc<LogDir>] {
        &self.dirs
    }

    /// Ids of the log directories that work; changes when one goes offline.
    pub fn online_dirs(&self) -> watch::Receiver<Vec<Uuid>> {
        self.online_dirs.subscribe()
    }

    /// Ids of the log directories that stopped working since the start: what heartbeats report, so
    /// that others lead their partitions.
    pub fn offline_dirs(&self) -> Vec<Uuid> {
        self.dirs.offline_ids()
    }

    /// Cancelled when every log directory is offline: a broker without a disk has to stop.
    pub fn halted(&self) -> CancellationToken {
        self.halted.clone()
    }

    /// Whether this broker rejects writes to the topic because of the cutover of a failback.
    pub fn is_cut_over(&self, topic: &str) -> bool {
        self.shared.cut_over.load().contains_key(topic)
    }

    /// [`Self::enforce`] followed by [`Self::update_logs`].
    pub async fn apply(&self, image: Arc<Image>, delta: &Delta) {
        self.enforce(image, delta).await;
        self.update_logs().await;
    }

    /// Puts the leaders, guards and configs of `image` in force; `delta` says what changed. Call it
    /// for each image in order. It does not wait for logs to be opened or deleted.
    pub async fn enforce(&self, image: Arc<Image>, delta: &Delta) {
        let mut backlog = self.applying.lock().await;
        let before = self.shared.image.swap(image.clone());
        // This precedes the changes of leaders, so that a new leader rejects the writes too.
        if !(delta.configs.is_empty() && delta.memberships.is_empty() && delta.topics.is_empty()) {
            let topics = FailbackState::cut_over_topics(&image);
            self.shared.cut_over.store(Arc::new(topics));
        }
        self.dirs.iter().for_each(|dir| dir.enable_journal());
        health::log_elections(&before, delta, &image, self.config.node_id);
        // The first delta of a subscription names what exists, not what was deleted while the logs
        // were opened. Such a log would be served for the next topic of its name.
        if before.offset() == self.opened_at && image.offset() > self.opened_at {
            let ids = before.topics().iter().map(|topic| topic.id);
            for id in ids.filter(|id| image.topic_by_id(id).is_none()) {
                backlog.delete(id, self.hosted.remove_topic(&id), true);
            }
        }
        self.apply_archives(&image, delta);
        for (id, change) in &delta.topics {
            if change.change == Change::Deleted {
                backlog.delete(*id, self.hosted.remove_topic(id), true);
                continue;
            }
            if !self.update_topic(&image, id) {
                backlog.open(*id);
            }
            backlog.delete(*id, self.take_reassigned(&image, id), false);
        }
        for topic in &delta.memberships {
            if let Some(topic) = image.topic(topic) {
                self.update_topic(&image, &topic.id);
            }
        }
        self.apply_throttles(&image);
        self.apply_configs(&image, delta);
        self.apply_mirror_configs(&image, delta);
        for name in tiering::reconfigured_by_mirror(&before, &image, delta) {
            if let Some(topic) = image.topic(&name) {
                self.update_config(&image, &name, &topic.id);
            }
        }
        if !delta.brokers.is_empty() {
            let led = self.hosted.online().into_iter();
            led.filter(|partition| partition.has_followers())
                .for_each(|partition| partition.check_joining());
        }
        // The first delta of a subscription names all topics, also if the image is the same.
        if !delta.topics.is_empty() || image.has_changed_since(&before) {
            self.shared.metadata_changes.fetch_add(1, Ordering::Release);
        }
        self.progress
            .send_modify(|progress| progress.in_force = image.offset());
        // Each of these notifications causes a pass over all partitions.
        let affects_replicas =
            !delta.topics.is_empty() || !delta.brokers.is_empty() || delta.features;
        if affects_replicas || !delta.configs.is_empty() {
            self.roles_changed.notify_one();
        }
        if affects_replicas {
            self.shared.health_changed.notify_one();
        }
    }

    /// Takes out what a reassignment gave to other brokers. The metadata has to say so: a partition
    /// that it does not name at all stays.
    fn take_reassigned(&self, image: &Image, id: &Uuid) -> Vec<(Str, i32, Hosted)> {
        let Some(topic) = image.topic_by_id(id) else {
            return Vec::new();
        };
        let is_elsewhere = |index: i32| {
            topic
                .partition(index)
                .is_some_and(|partition| is_elsewhere(partition, self.config.node_id))
        };
        self.hosted.take_partitions(id, is_elsewhere)
    }

    /// Updates the open partitions of a topic. Returns false if some have yet to be opened.
    fn update_topic(&self, image: &Image, id: &Uuid) -> bool {
        let Some(topic) = image.topic_by_id(id) else {
            return true;
        };
        let membership = self.membership_of(image, topic);
        let mut is_complete = true;
        for (index, partition) in (0..).zip(&topic.partitions) {
            if !partition.replicas.contains(&self.config.node_id) {
                continue;
            }
            match self.hosted.by_id(id, index) {
                Some(Hosted::Online(open)) => {
                    open.update(assignment(partition), membership.clone());
                }
                Some(Hosted::Offline(_)) => {}
                None => is_complete = false,
            }
        }
        is_complete
    }

    /// Membership of a topic in a mirror, and whether readers see only what is on disk while it
    /// lasts.
    pub(crate) fn membership_of(
        &self,
        image: &Image,
        topic: &TopicImage,
    ) -> (Option<Arc<Membership>>, bool) {
        let membership = image
            .membership(&topic.name)
            .filter(|m| m.is_wanted() || m.topic_id == topic.id);
        let is_durable = membership.is_some_and(|m| self.is_visible_after_durable(image, m));
        (membership.cloned(), is_durable)
    }

    pub(crate) fn config_of(&self, image: &Image, topic: &str) -> TopicConfig {
        let (node, broker) = (self.config.node_id, &self.config.broker_values);
        TopicConfig::resolve(image, topic, node, broker)
    }

    fn is_visible_after_durable(&self, image: &Image, membership: &Membership) -> bool {
        let (node, broker) = (self.config.node_id, &self.config.broker_values);
        topic_config::is_visible_after_durable(image, membership, node, broker)
    }

    /// Has the partitions of mirrors check their visibility again whose keys changed.
    fn apply_mirror_configs(&self, image: &Image, delta: &Delta) {
        let changed = |kind| delta.configs.iter().any(|resource| resource.kind == kind);
        if !changed(ResourceType::MIRROR) && !changed(ResourceType::BROKER) {
            return;
        }
        for topic in image.topics().iter() {
            if image.membership(&topic.name).is_some() {
                self.update_topic(image, &topic.id);
            }
        }
    }

    /// The rates that throttled replicas share.
    fn apply_throttles(&self, image: &Image) {
        let rates = [
            (
                "leader.replication.throttled.rate",
                &self.shared.sent_throttle,
            ),
            (
                "follower.replication.throttled.rate",
                &self.shared.received_throttle,
            ),
        ];
        for (key, throttle) in rates {
            throttle.set_rate(self.broker_number(image, key, i64::MAX));
        }
    }

    fn apply_configs(&self, image: &Image, delta: &Delta) {
        let broker_changed = delta
            .configs
            .iter()
            .any(|resource| resource.kind == ResourceType::BROKER);
        if broker_changed || delta.features {
            for topic in image.topics().iter() {
                self.update_config(image, &topic.name, &topic.id);
            }
            return;
        }
        for resource in delta
            .configs
            .iter()
            .filter(|resource| resource.kind == ResourceType::TOPIC)
        {
            if let Some(topic) = image.topic(&resource.name) {
                self.update_config(image, &topic.name, &topic.id);
            }
        }
    }

    fn update_config(&self, image: &Image, topic: &str, id: &Uuid) {
        let open = self.hosted.topic(id);
        if open.is_empty() {
            return;
        }
        let config = self.config_of(image, topic);
        for (_, hosted) in open {
            if let Hosted::Online(partition) = hosted {
                partition.configure(&config);
                if partition.log().config().archive.is_none() {
                    partition.set_archive_baseline(&config.log);
                }
                if *partition.log().config() != config.log {
                    partition.log().update_config(config.log.clone());
                }
            }
        }
    }

    pub(crate) fn syncer_of(&self, log: &PartitionLog) -> Arc<Syncer> {
        let of_dir = |dir: &Arc<LogDir>| Arc::ptr_eq(dir.state(), log.dir_state());
        let at = self.dirs.iter().position(of_dir).unwrap_or(0);
        self.syncers[at].clone()
    }
}

async fn open_dirs(paths: Vec<PathBuf>) -> Result<Vec<Arc<LogDir>>, ReplicaError> {
    let opened = tokio::task::spawn_blocking(move || {
        let (mut dirs, mut last_error) = (Vec::new(), None);
        for path in &paths {
            match LogDir::open(path) {
                Ok(dir) => dirs.push(dir),
                Err(error) => {
                    error!(dir = %path.display(), %error, "the log directory cannot be used");
                    last_error = Some(error);
                }
            }
        }
        match (dirs.is_empty(), last_error) {
            (true, Some(error)) => Err(ReplicaError::Log(error)),
            (true, None) => Err(ReplicaError::Policy("log.dirs is empty".to_owned())),
            (false, _) => Ok(dirs),
        }
    });
    match opened.await {
        Ok(result) => result,
        Err(error) => Err(ReplicaError::Policy(format!(
            "failed to open the log directories: {error}"
        ))),
    }
}

pub(crate) fn assignment(partition: &PartitionImage) -> Assignment {
    Assignment {
        leader: partition.leader,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        has_eligible: partition.has_eligible(),
    }
}

fn offline(topic: &Str, partition: i32, reason: &str) -> ReplicaError {
    ReplicaError::Offline {
        topic: topic.clone(),
        partition,
        reason: reason.to_owned(),
    }
}

/// The log directory in which the metadata has the replica of a broker; zero = in none.
pub(crate) fn directory_of(partition: &PartitionImage, node: NodeId) -> Uuid {
    let at = partition.replicas.iter().position(|id| *id == node);
    let directory = at.and_then(|at| partition.directories.get(at));
    directory.copied().unwrap_or(Uuid::ZERO)
}

/// Whether the metadata gives the partition to other brokers only.
pub(crate) fn is_elsewhere(partition: &PartitionImage, node: NodeId) -> bool {
    !partition.replicas.is_empty() && !partition.replicas.contains(&node)
}

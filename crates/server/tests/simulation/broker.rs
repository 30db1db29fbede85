//! One simulated broker: its process, with real replicas in it, and its disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tarn_controller::{Controller, Driver, Settings};
use tarn_fetch::PartitionRequest;
use tarn_log::{LogError, MetaProperties};
use tarn_metadata::Delta;
use tarn_mirror::config::BrokerSettings;
use tarn_mirror::service::{MirrorService, Seams};
use tarn_replica::{
    CleanerConfig, Durability, FollowerPolicy, Partition, ReplicaConfig, ReplicaError,
    ReplicaManager, ReplicationConfig,
};
use tarn_server::{isr_writer, topic_creator};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::broker_registration_request::Listener;
use tarn_wire::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::history::{Batch, content};
use crate::metadata::TIME;
use crate::posts::{Links, Post, Posts};
use crate::random::Random;
use crate::script::Broken;
use crate::source::{Plane, SourceCluster};

const CLUSTER: &str = "simulated";
/// Pause between heartbeats, and before something refused is tried again.
const BEAT_EVERY: Duration = Duration::from_millis(400);
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// A process that has not ended by then has its disk work on.
const SYNC_AFTER: Duration = Duration::from_millis(500);
/// How long the tasks of a process may go on after its end.
const END_MAX: Duration = Duration::from_secs(10);
/// `replica.lag.time.max.ms`.
const LAG_MAX: Duration = Duration::from_millis(2_000);
/// Longer than a run: what is done this often does not happen by itself.
const NEVER_MS: u64 = 86_400_000;

/// The connection to one leader, and what was asked for on it.
#[derive(Default)]
pub(crate) struct Fetcher {
    pub(crate) connection: u64,
    pub(crate) asked: Vec<(Arc<Partition>, PartitionRequest)>,
    /// The last answer is being written to the disk.
    pub(crate) is_settling: bool,
}

/// A broker that is registered.
pub(crate) struct Running {
    pub(crate) epoch: i64,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) policy: Arc<FollowerPolicy>,
    pub(crate) mirrors: Arc<MirrorService>,
    pub(crate) plane: Arc<Plane>,
    pub(crate) fetchers: BTreeMap<NodeId, Fetcher>,
    /// Up to which high watermark its partitions were compared.
    pub(crate) compared: BTreeMap<TopicIdPartition, i64>,
}

impl Running {
    /// Ends all tasks of the process.
    pub(crate) async fn end(self) -> Arc<ReplicaManager> {
        let Running {
            replicas,
            mirrors,
            plane,
            ..
        } = self;
        let tasks = async {
            plane.end().await;
            mirrors.shutdown().await;
            replicas.halt().await;
        };
        // Few wait for a disk on their way out.
        let syncs = async {
            tokio::time::sleep(SYNC_AFTER).await;
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
                replicas.sync_next();
            }
        };
        let ended = async {
            tokio::select! {
                biased;
                () = tasks => {}
                () = syncs => {}
            }
        };
        let within = tokio::time::timeout(END_MAX, ended).await;
        within.expect("the tasks of a process end");
        replicas
    }
}

pub(crate) struct Broker {
    id: NodeId,
    dir: tempfile::TempDir,
    pub(crate) is_up: bool,
    /// Its disk has a sync to do.
    pub(crate) is_syncing: bool,
    /// Counts the processes.
    pub(crate) process: u64,
    /// Everything that ends with the process.
    pub(crate) tasks: JoinSet<()>,
    pub(crate) controller: Option<(Controller, Driver)>,
    /// Up to where the controller of this node has published the metadata.
    pub(crate) published: i64,
    pub(crate) has_begun: bool,
    /// `None` until it is registered.
    pub(crate) running: Option<Running>,
    /// What stays of each log whatever happens to the power, as the last process left it.
    synced: BTreeMap<TopicIdPartition, Vec<(i64, Batch)>>,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// kill -9.
    Killed,
    /// What was not synced is gone, or torn.
    PowerCut,
}

/// In memory where there is a file system for that: syncs are simulated anyway.
fn new_dir() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let dir = match memory.is_dir() {
        true => tempfile::tempdir_in(memory),
        false => tempfile::tempdir(),
    };
    dir.expect("a temporary directory")
}

impl Broker {
    pub(crate) fn new(id: NodeId) -> Broker {
        Broker {
            id,
            dir: new_dir(),
            is_up: false,
            is_syncing: false,
            process: 0,
            tasks: JoinSet::new(),
            controller: None,
            published: 0,
            has_begun: false,
            running: None,
            synced: BTreeMap::new(),
        }
    }

    /// The id of the log directory; formats it first if it is new.
    fn directory(&self) -> Uuid {
        let known = MetaProperties::read(self.dir.path()).expect("readable");
        let known = known.unwrap_or_else(|| {
            let new = MetaProperties {
                cluster_id: CLUSTER.to_owned(),
                node_id: Some(self.id.0),
                directory_id: Some(Uuid::random().to_string()),
            };
            new.write(self.dir.path()).expect("formats");
            new
        });
        known.directory_id.expect("has one").parse().expect("an id")
    }

    /// Starts a process, which first waits for the metadata.
    pub(crate) fn start(&mut self) {
        self.process += 1;
        self.is_up = true;
        let settings = Settings {
            is_controller: false,
            ..Settings::single(self.id.0, CLUSTER, self.dir.path())
        };
        self.controller = Some(Controller::driven(settings));
        self.published = 0;
    }

    /// The metadata is there: the broker registers, opens its partitions, and serves.
    pub(crate) fn begin(
        &mut self,
        posts: &Arc<Posts>,
        source: &Arc<SourceCluster>,
        broken: Option<Broken>,
    ) {
        self.has_begun = true;
        let Some((controller, _)) = &self.controller else {
            return;
        };
        let request = BrokerRegistrationRequest {
            broker_id: self.id.0,
            cluster_id: Str::from_static(CLUSTER),
            incarnation_id: Uuid::random(),
            features: tarn_controller::plan::broker_features(),
            listeners: vec![Listener {
                name: Str::from_static("PLAINTEXT"),
                host: Str::from_static("simulated"),
                port: 9092,
                ..Listener::default()
            }],
            log_dirs: vec![self.directory()],
            previous_broker_epoch: -1,
            ..BrokerRegistrationRequest::default()
        };
        let durability = match broken {
            Some(Broken::Durability) => Durability::PageCache,
            _ => Durability::Disk,
        };
        let config = ReplicaConfig {
            durability,
            sync_threads: 0,
            replica_lag_max: LAG_MAX,
            retention_check_ms: NEVER_MS,
            checkpoint_ms: NEVER_MS,
            cleaner: CleanerConfig {
                enabled: false,
                ..CleanerConfig::default()
            },
            ..ReplicaConfig::new(self.id, vec![self.dir.path().to_owned()])
        };
        let (controller, posts, source) = (controller.clone(), posts.clone(), source.clone());
        let (id, process) = (self.id, self.process);
        self.tasks.spawn(async move {
            let epoch = loop {
                match controller.register(request.clone()).await {
                    Ok(epoch) => break epoch,
                    Err(_) => tokio::time::sleep(RETRY_EVERY).await,
                }
            };
            let replicas = open(config, &controller).await;
            replicas.set_broker_epoch(epoch);
            replicas.keep_isr(isr_writer(&controller, id));
            let plane = Plane::new(replicas.clone(), source);
            let running = Running {
                epoch,
                policy: replicas.follower_policy(ReplicationConfig::default()),
                mirrors: mirrors(&controller, &replicas, &plane, &posts, id),
                replicas,
                plane,
                fetchers: BTreeMap::new(),
                compared: BTreeMap::new(),
            };
            posts.send(Post::Running(id, process, Box::new(running)));
        });
    }

    /// The broker says again and again that it lives.
    pub(crate) async fn serve(&mut self, posts: &Arc<Posts>, running: Running) {
        let Some((controller, _)) = &self.controller else {
            return;
        };
        let (id, process, epoch) = (self.id, self.process, running.epoch);
        // What became known since the partitions were opened.
        let image = controller.image();
        let everything = Delta::everything(&image);
        running.replicas.apply(image, &everything).await;
        let (controller, posts) = (controller.clone(), posts.clone());
        self.tasks.spawn(async move {
            loop {
                let beat = controller.broker_heartbeat(BrokerHeartbeatRequest {
                    broker_id: id.0,
                    broker_epoch: epoch,
                    current_metadata_offset: controller.image().offset(),
                    ..BrokerHeartbeatRequest::default()
                });
                let answer = beat.await;
                let pause = match ErrorCode(answer.error_code) {
                    ErrorCode::NONE if !answer.is_fenced => BEAT_EVERY,
                    ErrorCode::STALE_BROKER_EPOCH => return posts.send(Post::Ended(id, process)),
                    _ => RETRY_EVERY,
                };
                tokio::time::sleep(pause).await;
            }
        });
        self.running = Some(running);
    }

    /// What is on the disk of a partition for sure, while the broker does not run.
    pub(crate) fn synced_end(&self, key: TopicIdPartition) -> Option<i64> {
        let last = self.synced.get(&key)?.last();
        Some(last.map_or(0, |(_, batch)| batch.next_offset))
    }

    /// Does the next sync. False: there is none.
    pub(crate) fn sync_next(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.replicas.sync_next())
    }

    /// Ends the process. Nothing is written any more.
    pub(crate) async fn end(&mut self, how: End, random: &mut Random) {
        self.process += 1;
        self.is_up = false;
        self.is_syncing = false;
        self.has_begun = false;
        // Whoever waits for a decision hears that there will be none.
        self.controller = None;
        let within = tokio::time::timeout(END_MAX, self.tasks.shutdown());
        within.await.expect("the tasks of a process end");
        let Some(running) = self.running.take() else {
            return;
        };
        let key = |partition: &Arc<Partition>| {
            TopicIdPartition::new(partition.topic_id(), partition.index())
        };
        // What its tasks do on their way out happens a moment before the end.
        let replicas = running.end().await;
        let mut logs = Vec::new();
        for partition in replicas.partitions() {
            let log = partition.log();
            let all = content(&partition, 0, log.log_end_offset());
            // A log does not know what an earlier process has synced.
            let before = self.synced.get(&key(&partition)).into_iter().flatten();
            let kept = before
                .zip(&all)
                .take_while(|(before, now)| before == now)
                .count();
            let is_synced = |(_, batch): &&(i64, Batch)| batch.next_offset <= log.durable_end();
            let kept = kept.max(all.iter().take_while(is_synced).count());
            let end = all[..kept].last().map_or(0, |(_, batch)| batch.next_offset);
            let journaled = log.unflushed_bytes() - log.unsynced_bytes();
            logs.push((key(&partition), log.dir().to_owned(), end, journaled));
            self.synced.insert(key(&partition), all[..kept].to_vec());
        }
        logs.sort_by_key(|(key, ..)| *key);
        let ended = Instant::now();
        while Arc::strong_count(&replicas) > 1 {
            assert!(ended.elapsed() < END_MAX, "broker {} does not end", self.id);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(replicas);
        if how == End::PowerCut {
            logs.iter()
                .for_each(|(_, dir, end, journaled)| cut_power(dir, *end, *journaled, random));
        }
    }
}

/// Takes away what was not synced: all of it, or all but a torn part. That includes the last
/// `journaled` bytes before the durable end, which only the journal has on disk.
fn cut_power(dir: &Path, durable_end: i64, journaled: u64, random: &mut Random) {
    // A log that never held anything has no folder.
    let Ok(files) = std::fs::read_dir(dir) else {
        return;
    };
    let mut segments: Vec<PathBuf> = files.map(|file| file.expect("lists").path()).collect();
    segments.retain(|path| path.extension().is_some_and(|kind| kind == "log"));
    segments.sort();
    let read = |path: &PathBuf| std::fs::read(path).expect("can be read");
    let durable = |bytes: &[u8]| -> usize {
        tarn_records::batches(bytes)
            .map_while(Result::ok)
            .take_while(|batch| batch.header.next_offset() <= durable_end)
            .map(|batch| batch.bytes.len())
            .sum()
    };
    let all_durable: usize = segments.iter().map(|path| durable(&read(path))).sum();
    let mut flushed = all_durable - journaled as usize;
    let mut is_torn = false;
    for path in segments {
        if is_torn {
            std::fs::remove_file(&path).expect("can be removed");
            continue;
        }
        let bytes = read(&path);
        let synced = durable(&bytes).min(flushed);
        flushed -= synced;
        if synced < bytes.len() {
            is_torn = true;
            let left = match random.one_in(2) {
                true => 0,
                false => random.roll((bytes.len() - synced) as u64) as usize,
            };
            let file = std::fs::File::options().write(true).open(&path);
            let cut = file.and_then(|file| file.set_len((synced + left) as u64));
            cut.expect("can be cut");
        }
    }
}

/// Opens the partitions, as soon as the process before has let go of their directory.
async fn open(config: ReplicaConfig, controller: &Controller) -> Arc<ReplicaManager> {
    loop {
        match ReplicaManager::start(config.clone(), controller.image()).await {
            Ok(replicas) => return replicas,
            Err(ReplicaError::Log(LogError::Locked { .. })) => {
                tokio::time::sleep(RETRY_EVERY).await;
            }
            Err(error) => panic!("broker {} does not start: {error}", config.node_id),
        }
    }
}

fn mirrors(
    controller: &Controller,
    replicas: &Arc<ReplicaManager>,
    plane: &Arc<Plane>,
    posts: &Arc<Posts>,
    id: NodeId,
) -> Arc<MirrorService> {
    let settings = BrokerSettings {
        state_topic_partitions: 3,
        refresh_interval_ms: 1_000,
        ..BrokerSettings::new(id, Str::from_static(CLUSTER))
    };
    let begun = Instant::now();
    let seams = Seams {
        peers: Some(Arc::new(Links(posts.clone(), id))),
        clock: Some(Arc::new(move || TIME + begun.elapsed().as_millis() as i64)),
        ..Seams::default()
    };
    MirrorService::start(
        controller.clone(),
        replicas.clone(),
        topic_creator(controller, replicas),
        settings,
        plane.clone(),
        seams,
        |events| plane.bind(events),
    )
}

//! The mirror APIs (keys 94–96, 98–105): requests in every revision to decisions and back, and the
//! handle by which the server holds everything of mirroring.

mod answers;
mod control;
pub mod metrics;
pub mod own;
mod read_replica;
mod reply;
mod requests;
mod rights;
mod states;
mod wanted;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_controller::{AlterHook, ApiError, ConfigChange, ConfigOp, Controller, Subscription};
use tarn_coordinator::{ReplicaStore, Runtime, RuntimeConfig, TopicCreator};
use tarn_metadata::{Change, Image};
use tarn_replica::ReplicaManager;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::{Clock, system_clock};
use tarn_wire::{ApiKey, ProtocolRevision, Str};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

pub use self::reply::{Body, MirrorReply};
use self::requests::{MirrorRequest, Parsed, Proof};
use crate::commands::{self, AlterOp, Decision, Planner};
use crate::config::patterns::Patterns;
use crate::config::{BrokerSettings, DescribedKey, MirrorConfig, ThrottleSettings};
use crate::cuts::KeptCuts;
use crate::durable::{self, DurableWrites, NamedDecisions};
use crate::epochs::EpochBumper;
use crate::error::MirrorError;
use crate::groups::{GroupSync, LocalGroups};
use crate::history::commands::Command;
use crate::history::{self, History};
use crate::lifecycle::{LifeCycle, Tools};
use crate::loss::{self, Losses};
use crate::metadata::Metadata;
use crate::peers::{NetworkPeers, Peers};
use crate::refresh::Refresher;
use crate::repair::Repairs;
use crate::revision::{Caller, CallerRevisions, ConnectionRevision, RevisionSetting};
use crate::seam::{DataPlane, FetchEvents};
use crate::store::shard::MirrorShard;
use crate::store::{StateStore, state_topic};
use crate::verify::Verifier;
use wanted::WantedTopics;

/// How long a stored state may take to be durable. Less than another broker waits for the answer,
/// so that one slow partition of the store does not cost it the answers of the others.
const STATE_WRITE_MS_MAX: u64 = 3_000;

/// How long the partitions may be behind the controller before an image is taken over anyway.
const REPLICAS_BEHIND_MS_MAX: u64 = 10_000;

/// Everything of mirroring in a broker.
pub struct MirrorService {
    pub(crate) tools: Tools,
    pub(crate) life: Arc<LifeCycle>,
    pub(crate) refresher: Arc<Refresher>,
    pub(crate) verifier: Verifier,
    repairs: Arc<Repairs>,
    callers: CallerRevisions,
    /// What mirrors want by pattern.
    wanted: Mutex<WantedTopics>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

/// What a broker and the tests provide each in their own way.
#[derive(Default)]
pub struct Seams {
    /// The way to the other brokers; `None` = the network.
    pub peers: Option<Arc<dyn Peers>>,
    /// Who watches the durable writes.
    pub writes: DurableWrites,
    /// The time; `None` = that of the system.
    pub clock: Option<Clock>,
    /// The group coordinator of this broker; `None` = group offsets are not synced.
    pub groups: Option<Arc<dyn LocalGroups>>,
}

impl MirrorService {
    /// Builds and starts it. Waits for nobody: coordinators load and sources are contacted in
    /// tasks. `creator` makes internal topics. `bind` hands the data plane whom it reports to,
    /// before the first call to it.
    pub fn start(
        controller: Controller,
        replicas: Arc<ReplicaManager>,
        creator: TopicCreator,
        settings: BrokerSettings,
        data: Arc<dyn DataPlane>,
        seams: Seams,
        bind: impl FnOnce(Arc<dyn FetchEvents>),
    ) -> Arc<MirrorService> {
        let clock = seams.clock.unwrap_or_else(system_clock);
        let topic = state_topic(
            settings.state_topic_partitions,
            settings.state_topic_replication_factor.unwrap_or(-1),
        );
        let runtime = Runtime::new(
            RuntimeConfig {
                write_timeout_ms: STATE_WRITE_MS_MAX,
                ..RuntimeConfig::new(topic.clone())
            },
            ReplicaStore::new(replicas.clone(), topic.name),
            creator.clone(),
            clock.clone(),
            |_| MirrorShard::default(),
        );
        let metadata: Arc<dyn Metadata> = Arc::new(NamedDecisions {
            metadata: Arc::new(controller.clone()),
            writes: seams.writes.clone(),
        });
        let node = settings.broker_id;
        let network =
            || -> Arc<dyn Peers> { Arc::new(NetworkPeers::new(metadata.clone(), &settings)) };
        let peers = seams.peers.unwrap_or_else(network);
        let around = (peers.clone(), seams.writes);
        let tools = Tools {
            losses: Losses::new(&settings, &replicas, &creator, &clock),
            creator,
            settings: Arc::new(settings),
            metadata: metadata.clone(),
            replicas: replicas.clone(),
            cuts: KeptCuts::open(&replicas),
            store: StateStore::new(runtime, metadata.clone(), node, around),
            data,
            groups: GroupSync::new(seams.groups),
            bumper: EpochBumper::new(metadata, replicas),
            peers,
            history: History::new(clock.clone()),
            clock,
        };
        let life = LifeCycle::new(tools.clone());
        let refresher = Refresher::new(tools.clone(), life.clone());
        bind(life.clone());
        life.start();
        let callers = CallerRevisions::new(tools.settings.callers_max);
        let service = Arc::new(MirrorService {
            verifier: Verifier::new(tools.clone(), life.clone()),
            repairs: Repairs::new(tools.clone()),
            tools,
            callers,
            life,
            refresher,
            wanted: Mutex::default(),
            tasks: TaskTracker::new(),
            cancel: CancellationToken::new(),
        });
        service.start_tasks(controller.subscribe());
        service
    }

    fn start_tasks(self: &Arc<Self>, images: Subscription) {
        self.start_recording();
        self.repairs.start(&self.tasks, &self.cancel);
        self.clean_up_after_tools();
        self.tasks.spawn(self.clone().follow(images));
    }

    /// Starts the tasks that write events and source ends.
    fn start_recording(&self) {
        let (tools, cancel) = (self.tools.clone(), self.cancel.clone());
        let refresher = self.refresher.clone();
        let recording =
            crate::supervise::supervise("the history of mirrors", cancel.clone(), move || {
                let (tools, refresher, cancel) = (tools.clone(), refresher.clone(), cancel.clone());
                async move {
                    tokio::select! {
                        biased;
                        () = cancel.cancelled() => {}
                        () = history::writer::run(tools.clone()) => {}
                        () = loss::rounds::run(tools, refresher) => {}
                    }
                }
            });
        self.tasks.spawn_on(recording, &self.tools.data.threads());
    }

    /// Starts the task that ends the promotions and drills of tools that died.
    fn clean_up_after_tools(self: &Arc<Self>) {
        let service = self.clone();
        let begin = move || {
            let service = service.clone();
            async move {
                tokio::select! {
                    biased;
                    () = service.cancel.cancelled() => {}
                    () = crate::promotion::leases::run(&service) => {}
                    () = crate::drill::discard_abandoned(&service.tools) => {}
                }
            }
        };
        let (what, cancel) = ("the watch over promotions", self.cancel.clone());
        self.tasks
            .spawn(crate::supervise::supervise(what, cancel, begin));
    }

    /// Whom the data plane reports to.
    pub fn events(&self) -> Arc<dyn FetchEvents> {
        self.life.clone()
    }

    /// Ends every task. States stay as they are stored and are taken up again at the
    /// next start.
    pub async fn shutdown(&self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.verifier.shutdown().await;
        self.tools.groups.shutdown().await;
        self.refresher.shutdown().await;
        self.life.shutdown().await;
        loss::rounds::finish(&self.tools, &self.refresher).await;
        self.tools.store.runtime().shutdown().await;
    }

    /// Follows the image: coordinators, life cycles and refresh tasks are brought in line with each
    /// one.
    async fn follow(self: Arc<Self>, mut images: Subscription) {
        let mut before = Arc::new(Image::default());
        loop {
            let next = tokio::select! {
                biased;
                () = self.cancel.cancelled() => return,
                next = images.next() => next,
            };
            let Some((image, delta)) = next else { return };
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return,
                () = self.replicas_caught_up(image.offset()) => {}
            }
            self.tools
                .store
                .runtime()
                .apply(&image, self.tools.settings.broker_id);
            self.tools.groups.apply(&self, &image);
            // Before any partition of this image is fetched.
            let throttles =
                ThrottleSettings::of(&image, &self.tools.settings, &self.tools.replicas);
            self.tools.data.throttle(throttles);
            self.life.apply(&image);
            let source_ends = &self.tools.losses.runtime;
            source_ends.apply(&image, self.tools.settings.broker_id);
            if delta.mirrors().next().is_some() || before.mirrors().next().is_none() {
                let compiled = self.prepare_patterns(&image).await;
                self.wanted.lock().keep(compiled);
                self.verifier.apply(&image);
            }
            self.refresher.apply(&image);
            for change in delta
                .topics
                .values()
                .filter(|c| c.change == Change::Deleted)
            {
                self.forget_deleted(&before, &image, &change.name).await;
            }
            let mirrors_gone = delta.mirrors().any(|m| image.mirror(m).is_none());
            if mirrors_gone || delta.topics.values().any(|c| c.change == Change::Deleted) {
                self.life.sweep_soon();
            }
            before = image;
        }
    }

    /// Compiles the lists of all mirrors, so that neither a refresh nor a client's unknown name has
    /// to.
    async fn prepare_patterns(&self, image: &Image) -> Vec<Arc<Patterns>> {
        let mut held = Vec::new();
        for (name, _) in image.mirrors() {
            let config = MirrorConfig::of(image, name, &self.tools.settings);
            held.extend(config.prepare_patterns().await);
        }
        held
    }

    /// Waits until the partitions of this broker obey the image of `offset`: who leads, who may
    /// append.
    async fn replicas_caught_up(&self, offset: i64) {
        let mut progress = self.tools.replicas.progress();
        let in_force = progress.wait_for(|progress| progress.in_force >= offset);
        let limit = Duration::from_millis(REPLICAS_BEHIND_MS_MAX);
        if tokio::time::timeout(limit, in_force).await.is_err() {
            warn!(
                offset,
                "the partitions do not follow the metadata; mirroring goes on without them"
            );
        }
    }

    /// A mirror topic was deleted here: an operator wanted that, so patterns must not bring it
    /// back.
    async fn forget_deleted(&self, before: &Image, image: &Image, topic: &Str) {
        let Some(member) = before.membership(topic).filter(|m| !m.is_wanted()) else {
            return;
        };
        let config = MirrorConfig::of(image, &member.mirror, &self.tools.settings);
        let matches = config
            .topic_patterns()
            .is_ok_and(|(include, exclude)| include.matches(topic) && !exclude.matches(topic));
        if !matches || image.topic(topic).is_some() {
            return;
        }
        let (mirror, topic) = (member.mirror.clone(), topic.clone());
        let decide = move |image: &Image, _: &mut dyn Planner| {
            let records = commands::exclude_topic(image, &mirror, &topic);
            Ok(Decision::without_topics(records))
        };
        if let Err(error) = self
            .tools
            .metadata
            .decide(durable::EXCLUDE_DELETED, Box::new(decide))
            .await
        {
            warn!(%error, "a deleted mirror topic could not be put on the exclude list");
        }
    }

    /// Serves one request. Never fails: whatever goes wrong is in the answer, in the caller's
    /// revision.
    pub async fn handle(
        &self,
        key: ApiKey,
        body: Bytes,
        caller: &Caller,
        memory: &mut ConnectionRevision,
    ) -> MirrorReply {
        memory.note_mirror_key();
        let is_broker = || {
            caller
                .rights
                .check(Operation::ClusterAction, Resource::CLUSTER)
                && caller.is_broker
        };
        if requests::is_for_brokers(key) && !is_broker() {
            let error = MirrorError::BrokersOnly(key.name());
            return reply::refusal(key, self.assumed(memory, caller, &[]), &error);
        }
        let Parsed { request, proof } = match requests::parse(key, &body, memory.configured()) {
            Ok(parsed) => parsed,
            Err(error) => return reply::refusal(key, self.assumed(memory, caller, &[]), &error),
        };
        let revision = if request.is_from_broker_of_ours() {
            // Only this form has room for everything that our brokers tell each other.
            ProtocolRevision::April2026
        } else {
            self.revision(memory, caller, &request, proof)
        };
        if !self.tools.settings.enabled {
            return reply::refusal(key, revision, &MirrorError::FeatureOff);
        }
        // A broker that asks what this one leads has checked the rights of its own caller.
        let rights = match caller.is_broker && request.is_from_broker_of_ours() {
            true => &Rights::ALL,
            false => &caller.rights,
        };
        if let Err(error) = rights::check(rights, &request) {
            return reply::refusal(key, revision, &error);
        }
        let command = Command::begin(&self.tools.history, caller);
        self.serve(key, revision, rights, request, command).await
    }

    /// The revision of an answer; what the request proves is remembered.
    fn revision(
        &self,
        memory: &mut ConnectionRevision,
        caller: &Caller,
        request: &MirrorRequest,
        proof: Proof,
    ) -> ProtocolRevision {
        match proof {
            Proof::Form(revision) => {
                memory.prove(revision);
                self.callers.remember(caller, revision);
                revision
            }
            Proof::Content(revision) if memory.configured() == RevisionSetting::Auto => {
                memory.prove(revision);
                let proven = memory.proven().unwrap_or(revision);
                self.callers.remember(caller, proven);
                proven
            }
            _ => {
                let named = match request {
                    MirrorRequest::Describe { mirrors, .. } => mirrors.as_slice(),
                    _ => &[],
                };
                self.assumed(memory, caller, named)
            }
        }
    }

    /// The revision of a caller whose request does not tell: the setting, the connection, the
    /// caller, the mirrors, April.
    fn assumed(
        &self,
        memory: &ConnectionRevision,
        caller: &Caller,
        mirrors: &[Str],
    ) -> ProtocolRevision {
        if let RevisionSetting::Only(revision) = memory.configured() {
            return revision;
        }
        let of_mirrors = || {
            let image = self.tools.metadata.image();
            (!caller.is_own_product)
                .then(|| commands::creators_revision(&image, mirrors))
                .flatten()
        };
        memory
            .proven()
            .or_else(|| self.callers.recall(caller))
            .or_else(of_mirrors)
            .unwrap_or(ProtocolRevision::April2026)
    }

    /// Whether a name belongs to mirroring although the topic does not exist: it must not be
    /// created automatically.
    pub fn wants_topic(&self, image: &Image, topic: &str) -> bool {
        if image.membership(topic).is_some() {
            return true;
        }
        let lists = self.wanted.lock().of(image, &self.tools.settings);
        lists
            .iter()
            .any(|lists| lists.0.matches(topic) && !lists.1.matches(topic))
    }

    /// DescribeConfigs of a mirror; `None` = there is no such mirror. `with_defaults`: also keys
    /// that are not set, and secrets without their values. Without it, as the prototypes' tools
    /// read it: what is set and may be shown, so that no value is null.
    pub fn describe_configs(
        &self,
        image: &Image,
        mirror: &str,
        asked: Option<&[Str]>,
        with_defaults: bool,
    ) -> Option<Vec<DescribedKey>> {
        image.mirror(mirror).filter(|c| !c.is_empty())?;
        let config = MirrorConfig::of(image, mirror, &self.tools.settings);
        let mut keys = crate::config::describe(&config, asked, self.tools.settings.show_sensitive);
        if !with_defaults {
            keys.retain(|key| key.is_set && key.value.is_some());
        }
        Some(keys)
    }
}

/// The controller's hook for changes of mirror definitions: validates, brings keys to their stored
/// spelling. Needs no running service.
pub fn alter_hook() -> AlterHook {
    Arc::new(|image, resource, ops| {
        let op = |op: &ConfigOp| {
            let change = match &op.change {
                ConfigChange::Set(value) => AlterOp::Set(value.clone()),
                ConfigChange::Delete => AlterOp::Delete,
                ConfigChange::Append(value) => AlterOp::Append(value.clone()),
                ConfigChange::Subtract(value) => AlterOp::Subtract(value.clone()),
            };
            (op.key.clone(), change)
        };
        let ops: Vec<_> = ops.iter().map(op).collect();
        let changes = commands::alter_mirror(image, &resource.name, &ops).map_err(api_error)?;
        let change = |(key, value): (Str, Option<Str>)| ConfigOp {
            key,
            change: value.map_or(ConfigChange::Delete, ConfigChange::Set),
        };
        Ok(changes.into_iter().map(change).collect())
    })
}

/// For stock APIs, whose clients know no mirror error: the July numbers would be foreign, so
/// unknown ones become an invalid request.
pub(crate) fn api_error(error: MirrorError) -> ApiError {
    let code = match &error {
        MirrorError::UnknownMirror(_) => tarn_wire::ErrorCode::INVALID_REQUEST,
        MirrorError::NotAllowed(_) => tarn_wire::ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        other => tarn_wire::ErrorCode(other.code(ProtocolRevision::April2026)),
    };
    ApiError::new(code, error.to_string())
}

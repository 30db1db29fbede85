//! The mirror APIs (keys 94–96, 98–105): requests in every revision to decisions and back, and the
//! handle by which the server holds everything of mirroring.

mod answers;
mod consistent;
mod control;
mod deletions;
pub mod metrics;
pub mod own;

mod reply;
mod requests;
mod rights;
mod states;
mod wanted;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_client::ConnectionOptions;
use tarn_controller::{AlterHook, ConfigChange, ConfigOp, Controller};
use tarn_coordinator::{NetworkPeers, PeerClient, PeerTransport, TopicCreator};
use tarn_metadata::{Change, Image};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::{self, AlterOp};
use tarn_mirror_control::cuts::Truncations;
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::durable::DurableWrites;
use tarn_mirror_control::epochs::EpochBumper;
use tarn_mirror_control::error::{MirrorError, api_error};
use tarn_mirror_control::history::History;
use tarn_mirror_control::history::commands::Command;
use tarn_mirror_control::lifecycle::LifeCycle;
use tarn_mirror_control::refresh::Refresher;
use tarn_mirror_control::revision::{Caller, CallerRevisions, ConnectionRevision, RevisionSetting};
use tarn_mirror_control::store::StateStore;
use tarn_mirror_model::config::patterns::Patterns;
use tarn_mirror_model::config::{BrokerSettings, DescribedKey, MirrorConfig};
use tarn_mirror_model::task::{Task, Tasks};
use tarn_mirror_recovery::Recovery;
use tarn_mirror_recovery::check::LocalNode;
use tarn_mirror_recovery::verify::Verification;
use tarn_mirror_recovery::{
    LocalGroups, LocalServices, LocalTransactions, Remote, SourceTransactions,
};
use tarn_mirror_source::seam::{DataPlane, FetchEvents};
use tarn_mirror_source::throttles::ThrottleSettings;
use tarn_replica::ReplicaManager;
use tarn_security::acl::{Operation, Resource, Rights};
use tarn_types::{Clock, system_clock};
use tarn_wire::{ApiKey, ProtocolRevision, Str};
use tokio::runtime::Handle;
use tracing::warn;

pub use tarn_mirror_recovery::check;

pub use self::reply::{Body, MirrorReply};
use self::requests::{MirrorRequest, Parsed, Proof};
use wanted::WantedTopics;

/// How long the partitions may be behind the controller before an image is taken over anyway.
const REPLICAS_BEHIND_MS_MAX: u64 = 10_000;

/// How long a request for an unknown mirror waits for the latest metadata.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// Everything of mirroring in a broker.
pub struct MirrorService {
    broker: Arc<Broker>,
    data: Arc<dyn DataPlane>,
    store: StateStore,
    history: History,
    truncations: Arc<Truncations>,
    bumper: Arc<EpochBumper>,
    life: Arc<LifeCycle>,
    refresher: Arc<Refresher>,
    describer: Arc<Describer>,
    recovery: Recovery,
    callers: CallerRevisions,
    /// What mirrors want by pattern.
    wanted: Mutex<WantedTopics>,
}

/// What a broker and the tests provide each in their own way.
#[derive(Default)]
pub struct Seams {
    /// The way to the other brokers; `None` = the network.
    pub peers: Option<Arc<dyn PeerTransport>>,
    /// Who watches the durable writes.
    pub writes: DurableWrites,
    /// The time; `None` = that of the system.
    pub clock: Option<Clock>,
    /// The group coordinator of this broker; `None` = group offsets are not synced.
    pub groups: Option<Arc<dyn LocalGroups>>,
    /// The transaction coordinator of this broker; `None` = no transaction is adopted.
    pub transactions: Option<Arc<dyn LocalTransactions>>,
    /// The disks, listeners and authorizer of this broker; `None` = checks find none.
    pub node: Option<Arc<dyn LocalNode>>,
    /// The bucket; `None` = nothing is uploaded.
    pub remote: Option<Arc<Remote>>,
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
        let transport = seams
            .peers
            .unwrap_or_else(|| network(&settings, controller.clone()));
        let broker = Arc::new(Broker {
            settings,
            controller,
            replicas,
            peers: PeerClient::new(transport),
            tasks: Tasks::default(),
            writes: seams.writes,
            clock: seams.clock.unwrap_or_else(system_clock),
        });
        let store = StateStore::new(broker.clone(), creator.clone());
        let history = History::new(broker.clock.clone());
        let truncations =
            Truncations::open(broker.clone(), store.clone(), data.clone(), history.clone());
        let bumper = EpochBumper::start(broker.clone());
        let life = LifeCycle::new(
            broker.clone(),
            store.clone(),
            data.clone(),
            truncations.clone(),
            bumper.clone(),
            history.clone(),
        );
        let refresher = Refresher::new(life.clone());
        let describer = Arc::new(Describer {
            broker: broker.clone(),
            store: store.clone(),
            data: data.clone(),
            life: life.clone(),
            refresher: refresher.clone(),
        });
        bind(life.clone());
        let local = LocalServices {
            groups: seams.groups,
            transactions: seams.transactions,
            remote: seams.remote,
        };
        let recovery = Recovery::start(&describer, &history, creator, local);
        if let Some(node) = seams.node {
            recovery.checks.set_node(node);
        }
        let service = Arc::new(MirrorService {
            callers: CallerRevisions::new(broker.settings.callers_max),
            wanted: Mutex::default(),
            broker,
            data,
            store,
            history,
            truncations,
            bumper,
            life,
            refresher,
            describer,
            recovery,
        });
        service.start_following();
        service
    }

    fn start_following(self: &Arc<Self>) {
        let own = self.clone();
        let follow = move |task| own.clone().follow(task);
        let tasks = &self.broker.tasks;
        tasks.start("metadata", None, &Handle::current(), follow);
    }

    /// Records that these configs of a mirror were altered.
    pub fn record_alteration(&self, caller: &Caller, mirror: &str, names: &[Str]) {
        Command::begin(&self.history, caller).of_configs(mirror, names);
    }

    /// Reports in the status of every mirror that a request failed because of its version.
    pub fn record_rejected_request(&self, key: ApiKey, version: i16, client_id: &str) {
        let rejected = &self.recovery.readiness.rejected;
        rejected.record(key, version, client_id, self.broker.now_ms());
    }

    /// The mirrors that this broker verifies continuously. Never waits.
    pub fn verifications(&self) -> Vec<(Str, Verification)> {
        self.recovery.verifier.verifications()
    }

    /// The transaction logs of the sources.
    pub fn source_transactions(&self) -> &SourceTransactions {
        &self.recovery.points.source_transactions
    }

    /// Whom the data plane reports to.
    pub fn events(&self) -> Arc<dyn FetchEvents> {
        self.life.clone()
    }

    /// Ends every task. The stored states are resumed at the next start.
    pub async fn shutdown(&self) {
        self.broker.tasks.shutdown().await;
        self.recovery.shutdown().await;
        self.store.runtime().shutdown().await;
    }

    /// Follows the image: coordinators, life cycles and refresh tasks are brought in line with each
    /// one.
    async fn follow(self: Arc<Self>, task: Task) {
        let (mut images, mut before) = (
            self.broker.controller.subscribe(),
            Arc::new(Image::default()),
        );
        while let Some((image, delta)) = task.idle(images.next()).await {
            self.replicas_caught_up(image.offset()).await;
            self.store.runtime().apply(&image, self.broker.id());
            self.recovery.apply_groups(&image);
            // Before any partition of this image is fetched.
            let throttles =
                ThrottleSettings::of(&image, &self.broker.settings, &self.broker.replicas);
            self.data.throttle(throttles);
            if image.has_changed_since(&before) {
                self.life.apply(&image);
            }
            self.recovery.losses.apply(&image);
            self.recovery.timeline.apply(&image);
            if delta.mirrors().next().is_some() || before.mirrors().next().is_none() {
                let compiled = self.prepare_patterns(&image).await;
                self.wanted.lock().keep(compiled);
                self.recovery.verifier.apply(&image);
                self.recovery.checks.mirrors_changed();
            }
            // Before a refresh can discover them again, or forget that the source has lost them.
            self.exclude_deleted(&before, &image, &delta).await;
            self.refresher.apply(&image);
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
            let config = MirrorConfig::of(image, name, &self.broker.settings);
            held.extend(config.prepare_patterns().await);
        }
        held
    }

    /// Waits until the partitions of this broker obey the image of `offset`: who leads, who may
    /// append.
    async fn replicas_caught_up(&self, offset: i64) {
        let mut progress = self.broker.replicas.progress();
        let in_force = progress.wait_for(|progress| progress.in_force >= offset);
        let limit = Duration::from_millis(REPLICAS_BEHIND_MS_MAX);
        if tokio::time::timeout(limit, in_force).await.is_err() {
            warn!(
                offset,
                "timed out waiting for the replicas to apply the metadata; mirroring continues \
                 without waiting"
            );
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
        if !self.broker.settings.enabled {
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
        let command = Command::begin(&self.history, caller);
        let is_unknown = |mirror: &Str| self.broker.image().mirror(mirror).is_none();
        if request.named_mirrors().iter().any(is_unknown) {
            // It may just have been created through another broker.
            let _ = tokio::time::timeout(CATCH_UP_MAX, self.broker.latest_image()).await;
        }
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
            let image = self.broker.image();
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

    /// The mirror that reserves the name of a topic which does not exist. Such a topic must not be
    /// created automatically.
    pub fn reserving_mirror(&self, image: &Image, topic: &str) -> Option<Str> {
        if let Some(member) = image.membership(topic) {
            return Some(member.mirror.clone());
        }
        let lists = self.wanted.lock().of(image, &self.broker.settings);
        let (mirror, _) = lists
            .iter()
            .find(|(mirror, lists)| lists.reserves(image, mirror, topic))?;
        Some(mirror.clone())
    }

    /// Counts an automatic creation that was withheld, because a mirror reserves the topic's name.
    pub fn count_withheld_creation(&self) {
        self.wanted.lock().withheld_creations += 1;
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
        let config = MirrorConfig::of(image, mirror, &self.broker.settings);
        let mut keys = tarn_mirror_model::config::describe(
            &config,
            asked,
            self.broker.settings.show_sensitive,
        );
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
        let changes = commands::alter_mirror(image, &resource.name, &ops, tarn_types::now_ms())
            .map_err(api_error)?;
        let change = |(key, value): (Str, Option<Str>)| ConfigOp {
            key,
            change: value.map_or(ConfigChange::Delete, ConfigChange::Set),
        };
        Ok(changes.into_iter().map(change).collect())
    })
}

fn network(settings: &BrokerSettings, controller: Controller) -> Arc<dyn PeerTransport> {
    let connection = ConnectionOptions {
        security: settings.inter_broker_security.clone(),
        request_timeout: settings.request_timeout,
        ..ConnectionOptions::default()
    };
    let (cluster_id, listener) = (
        settings.cluster_id.clone(),
        settings.inter_broker_listener.clone(),
    );
    Arc::new(NetworkPeers::new(
        settings.broker_id,
        cluster_id,
        listener,
        connection,
        controller,
    ))
}

//! A broker with mirroring in a temporary directory, and requests to it from this product's
//! own tool, in the April form.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tarn_controller::plan::{NewTopic, plan_topic};
use tarn_controller::{ApiError, Controller, Ctx, Settings};
use tarn_coordinator::{InternalTopic, TopicCreator};
use tarn_metadata::{Image, ResourceType};
use tarn_mirror::config::BrokerSettings;
use tarn_mirror::revision::{Caller, ConnectionRevision, RevisionSetting};
use tarn_mirror::seam::{DataPlane, FetchEvents};
use tarn_mirror::service::Body;
use tarn_mirror::service::{MirrorReply, MirrorService, Seams, alter_hook};
use tarn_replica::{Partition, ReplicaConfig, ReplicaManager};
use tarn_types::NodeId;
use tarn_wire::messages as m;
use tarn_wire::messages::describe_mirrors_response::DescribedMirrorPartition;
use tarn_wire::{ApiKey, Message, Str, Uuid, encode_body};
use tokio::task::JoinHandle;

pub(crate) const CLUSTER: &str = "our-cluster";
pub(crate) const MIRROR: &str = "m";
/// The log directory of a broker: partitions lie where the metadata says.
fn directory(node: NodeId) -> Uuid {
    Uuid([0x76 + node.0 as u8; 16])
}

/// A controller, the logs, and the task that brings the metadata from one to the other: a broker
/// without mirroring.
pub(crate) struct Node {
    pub(crate) controller: Controller,
    pub(crate) replicas: Arc<ReplicaManager>,
    applier: JoinHandle<()>,
}

/// The only voter of a cluster.
pub(crate) async fn controller(dir: &Path) -> Controller {
    let mut settings = Settings::single(1, CLUSTER, dir);
    settings
        .rules
        .alter_hooks
        .push((ResourceType::MIRROR, alter_hook()));
    Controller::start(settings)
        .await
        .expect("controller starts")
}

impl Node {
    pub(crate) async fn open(dir: &Path) -> Node {
        Node::join(controller(dir).await, NodeId(1), dir.join("logs")).await
    }

    /// A broker of this cluster, with its logs in this directory.
    pub(crate) async fn join(controller: Controller, node: NodeId, logs: PathBuf) -> Node {
        controller
            .register_and_unfence(registration(&controller.image(), node))
            .await
            .expect("registers");
        let meta = tarn_log::MetaProperties {
            cluster_id: CLUSTER.to_owned(),
            node_id: Some(node.0),
            directory_id: Some(directory(node).to_string()),
        };
        meta.write(&logs).expect("is formatted");
        let config = ReplicaConfig {
            sync_threads: 1,
            ..ReplicaConfig::new(node, vec![logs])
        };
        let replicas = ReplicaManager::start(config, controller.image())
            .await
            .expect("replicas start");
        let applier = tokio::spawn(follow(controller.clone(), replicas.clone()));
        Node {
            controller,
            replicas,
            applier,
        }
    }

    /// Starts mirroring, perhaps with something of the test's own around it.
    pub(crate) fn with_seams(
        self,
        settings: BrokerSettings,
        plane: Arc<dyn DataPlane>,
        seams: Seams,
        bind: impl FnOnce(Arc<dyn FetchEvents>),
    ) -> Broker {
        let service = MirrorService::start(
            self.controller.clone(),
            self.replicas.clone(),
            topic_creator(&self.controller),
            settings,
            plane,
            seams,
            bind,
        );
        Broker {
            controller: self.controller,
            replicas: self.replicas,
            service,
            applier: self.applier,
        }
    }
}

pub(crate) struct Broker {
    pub(crate) controller: Controller,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) service: Arc<MirrorService>,
    applier: JoinHandle<()>,
}

impl Broker {
    /// Ends everything but mirroring, which its owner ends before.
    pub(crate) async fn close(self) {
        let controller = self.controller.clone();
        self.leave().await;
        controller.shutdown().await.expect("controller stops");
    }

    /// Ends the logs, and leaves the controller to the others.
    pub(crate) async fn leave(self) {
        self.applier.abort();
        let _ = self.applier.await;
        self.replicas.shutdown(1).await.expect("logs close");
    }

    pub(crate) async fn send<M: Message>(&self, key: ApiKey, request: &M) -> MirrorReply {
        let body = encode_body(request, 0)
            .expect("encodes")
            .to_bytes()
            .unwrap_or_default();
        let mut connection = ConnectionRevision::new(RevisionSetting::Auto);
        self.service
            .handle(key, body, &own_tool(), &mut connection)
            .await
    }

    pub(crate) async fn create(
        &self,
        name: &str,
        configs: &[(&str, &str)],
    ) -> m::CreateMirrorResponse {
        let config = |(k, v): &(&str, &str)| m::create_mirror_request::MirrorConfig {
            name: Str::from(*k),
            value: Some(Str::from(*v)),
            ..Default::default()
        };
        let request = m::CreateMirrorRequest {
            mirror_name: Str::from(name),
            config: configs.iter().map(config).collect(),
            ..Default::default()
        };
        match self.send(ApiKey::CREATE_MIRROR, &request).await.body() {
            Body::CreateMirrorResponse(response) => response.clone(),
            other => panic!("{other:?}"),
        }
    }

    /// Adds by patterns, as our own tool does. Gives (topic, code, text).
    pub(crate) async fn add(&self, patterns: &[&str]) -> Vec<(String, i16, Option<String>)> {
        self.add_with(patterns, -1).await
    }

    /// As [`Broker::add`], with so many replicas of each topic.
    pub(crate) async fn add_with(
        &self,
        patterns: &[&str],
        replication_factor: i16,
    ) -> Vec<(String, i16, Option<String>)> {
        let request = m::AddTopicsToMirrorRequest {
            mirror_name: Str::from(MIRROR),
            patterns: strs(patterns),
            replication_factor,
            ..Default::default()
        };
        let reply = self.send(ApiKey::ADD_TOPICS_TO_MIRROR, &request).await;
        let Body::AddTopicsToMirrorResponse(r) = reply.body() else {
            panic!("{:?}", reply.body())
        };
        let told = r.error_code == 0 || !r.topics.is_empty();
        assert!(told, "{:?}", r.error_message);
        let result = |t: &m::add_topics_to_mirror_response::MirrorTopicResult| {
            let text = t.error_message.as_ref().map(|e| e.to_string());
            (t.name.to_string(), t.error_code, text)
        };
        r.topics.iter().map(result).collect()
    }

    /// Changes member topics. Gives the code of the whole answer.
    async fn change<M: Message>(&self, key: ApiKey, request: &M) -> i16 {
        match self.send(key, request).await.body() {
            Body::RemoveTopicsFromMirrorResponse(r) => r.error_code,
            Body::PauseMirrorTopicsResponse(r) => r.error_code,
            Body::ResumeMirrorTopicsResponse(r) => r.error_code,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn remove(&self, patterns: &[&str]) -> i16 {
        let request = m::RemoveTopicsFromMirrorRequest {
            mirror_name: Str::from(MIRROR),
            patterns: strs(patterns),
            is_plain: true,
            ..Default::default()
        };
        let key = ApiKey::REMOVE_TOPICS_FROM_MIRROR;
        self.change(key, &request).await
    }

    pub(crate) async fn pause(&self, topic: &str) -> i16 {
        let request = m::PauseMirrorTopicsRequest {
            mirror_name: Str::from(MIRROR),
            patterns: strs(&[topic]),
            ..Default::default()
        };
        self.change(ApiKey::PAUSE_MIRROR_TOPICS, &request).await
    }

    pub(crate) async fn resume(&self, topic: &str) -> i16 {
        let request = m::ResumeMirrorTopicsRequest {
            mirror_name: Str::from(MIRROR),
            patterns: strs(&[topic]),
            ..Default::default()
        };
        self.change(ApiKey::RESUME_MIRROR_TOPICS, &request).await
    }

    pub(crate) async fn describe(&self) -> m::DescribeMirrorsResponse {
        let request = m::DescribeMirrorsRequest::default();
        match self.send(ApiKey::DESCRIBE_MIRRORS, &request).await.body() {
            Body::DescribeMirrorsResponse(r) => r.clone(),
            other => panic!("{other:?}"),
        }
    }

    /// A partition as describe shows it.
    pub(crate) async fn partition_of(
        &self,
        topic: &str,
        partition: i32,
    ) -> Option<DescribedMirrorPartition> {
        let described = self.describe().await;
        let topics = described.mirrors.into_iter().flat_map(|m| m.topics);
        let found = topics.into_iter().find(|t| t.topic_name == *topic)?;
        found
            .partitions
            .into_iter()
            .find(|p| p.partition_index == partition)
    }

    pub(crate) fn partition(&self, topic: &str, partition: i32) -> Arc<Partition> {
        self.replicas
            .partition(topic, partition)
            .expect("the partition is open")
    }
}

/// Settings for a small machine and short tests: the source is asked this often, and this is
/// the first pause before a FAILED partition is retried.
pub(crate) fn settings(refresh_interval_ms: i64, retry_ms: i64) -> BrokerSettings {
    let mut settings = BrokerSettings::new(NodeId(1), Str::from(CLUSTER));
    settings.state_topic_partitions = 3;
    settings.refresh_interval_ms = refresh_interval_ms;
    settings.retry.initial_backoff_ms = retry_ms;
    settings.retry.backoff_ms_max = settings.retry.backoff_ms_max.max(retry_ms);
    settings
}

/// A client of this product on this host: nothing is remembered of it beyond its connection.
pub(crate) fn own_tool() -> Caller {
    Caller {
        principal: "User:test".into(),
        address: [127, 0, 0, 1].into(),
        client_id: Str::from("tarn-mirrors"),
        rights: tarn_security::acl::Rights::ALL,
        is_broker: true,
        is_own_product: true,
    }
}

fn strs(list: &[&str]) -> Vec<Str> {
    list.iter().map(|text| Str::from(*text)).collect()
}

/// Creates an internal topic on every broker.
fn topic_creator(controller: &Controller) -> TopicCreator {
    let controller = controller.clone();
    Arc::new(move |topic: InternalTopic| {
        let controller = controller.clone();
        Box::pin(async move {
            let brokers = controller.image().active_brokers().count();
            let wanted = NewTopic {
                name: topic.name,
                id: None,
                partitions: topic.partitions,
                replication_factor: brokers as i16,
                assignments: Vec::new(),
                configs: topic.configs,
            };
            let decide = move |image: &Image, ctx: &mut Ctx| match image.topic(&wanted.name) {
                Some(_) => Ok((Vec::new(), ())),
                None => plan_topic(image, ctx, &wanted).map(|records| (records, ())),
            };
            let created = controller.submit("create internal topic", decide).await;
            created.map_err(|error: ApiError| error.to_string())
        })
    })
}

async fn follow(controller: Controller, replicas: Arc<ReplicaManager>) {
    let mut images = controller.subscribe();
    while let Some((image, delta)) = images.next().await {
        replicas.apply(image, &delta).await;
    }
}

/// These brokers run no replication, which reports the log ends for an election after a crash.
/// Their logs are always complete, so they register as after a clean shutdown.
fn registration(image: &Image, node: NodeId) -> m::BrokerRegistrationRequest {
    m::BrokerRegistrationRequest {
        previous_broker_epoch: image.broker(node).map_or(-1, |it| it.epoch),
        broker_id: node.0,
        cluster_id: Str::from(CLUSTER),
        incarnation_id: Uuid::random(),
        features: tarn_controller::plan::broker_features(),
        listeners: vec![m::broker_registration_request::Listener {
            name: "PLAINTEXT".into(),
            host: "localhost".into(),
            port: 9092,
            ..Default::default()
        }],
        rack: None,
        log_dirs: vec![directory(node)],
        ..Default::default()
    }
}

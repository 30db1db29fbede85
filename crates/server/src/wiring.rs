//! Wiring of the components: the hooks and creators they need of each other, the registration of
//! this node, and the loop that carries the metadata to all of them in order. Not here: their
//! settings (`server/settings.rs`) and the order of a start (`server/startup.rs`).

use std::sync::Arc;
use std::time::Duration;

use tarn_controller::plan::{NewTopic, broker_features, plan_topic};
use tarn_controller::{ApiError, Controller, ControllerError};
use tarn_coordinator::{InternalTopic, TopicCreator};
use tarn_group::{GroupConfig, GroupCoordinator};
use tarn_log::LogDir;
use tarn_metadata::{Image, TopicChange};
use tarn_replica::ReplicaManager;
use tarn_share_state::ShareCoordinator;
use tarn_types::{system_clock, topics};
use tarn_wire::messages::BrokerRegistrationRequest;
use tarn_wire::messages::broker_registration_request::Listener as WireListener;
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, Listener, keys};
use crate::error::StartError;
use crate::node::Node;
use crate::server::settings;
use crate::storage::Identity;

mod adoption;
mod group_offsets;
mod internal_topics;
mod local_node;
mod mirror;
mod replication;
mod share_state;
mod shares;
mod transactions;

pub(crate) use mirror::{Mirroring, mirror, remote, rules};
pub(crate) use replication::start_replication;
pub(crate) use share_state::share_state;
pub(crate) use shares::shares;
pub(crate) use transactions::{peers, transactions};

/// What a controller that does not start means for the operator.
pub(crate) fn controller_failed(config: &Config, error: ControllerError) -> StartError {
    match error {
        ControllerError::BadFile { path, reason } => StartError::Corrupt {
            what: path.display().to_string(),
            reason,
        },
        ControllerError::Log(
            error @ (tarn_log::LogError::Damaged { .. } | tarn_log::LogError::Missing { .. }),
        ) => {
            let what = config
                .metadata_log_dir
                .join(topics::CLUSTER_METADATA_DIR)
                .display()
                .to_string();
            StartError::Corrupt {
                what,
                reason: error.to_string(),
            }
        }
        error => StartError::Component {
            component: "the controller",
            reason: error.to_string(),
        },
    }
}

/// What this process registers as a broker with.
pub(crate) fn registration(
    config: &Config,
    identity: &Identity,
    advertised: &[Listener],
    dirs: &[Arc<LogDir>],
) -> BrokerRegistrationRequest {
    let listener = |l: &Listener| WireListener {
        name: Str::from(l.name.as_str()),
        host: Str::from(l.host.as_str()),
        port: l.port,
        security_protocol: l.protocol as i16,
        ..WireListener::default()
    };
    BrokerRegistrationRequest {
        broker_id: config.node_id.0,
        cluster_id: Str::from(identity.cluster_id.as_str()),
        incarnation_id: Uuid::random(),
        listeners: advertised.iter().map(listener).collect(),
        features: broker_features(),
        rack: config.text(keys::BROKER_RACK).map(Str::from),
        log_dirs: dirs
            .iter()
            .filter_map(|dir| tarn_replica::directory_id(dir))
            .collect(),
        previous_broker_epoch: clean_shutdown_epoch(dirs).unwrap_or(-1),
        ..BrokerRegistrationRequest::default()
    }
}

/// The broker epoch of the last run, if it closed all these directories cleanly (KIP-966).
fn clean_shutdown_epoch(dirs: &[Arc<LogDir>]) -> Option<i64> {
    let mut epochs = dirs.iter().map(|dir| dir.clean_shutdown_broker_epoch());
    let first = epochs.next()?;
    first.filter(|_| epochs.all(|epoch| epoch == first))
}

/// The one creator of internal topics, with the broker's own identity. A replication factor below 1
/// asks for at least 3, or for as many as there are brokers.
fn topic_creator(controller: &Controller, replicas: &Arc<ReplicaManager>) -> TopicCreator {
    let (controller, replicas) = (controller.clone(), replicas.clone());
    Arc::new(move |topic: InternalTopic| {
        let (controller, replicas) = (controller.clone(), replicas.clone());
        Box::pin(async move {
            let name = topic.name.clone();
            let created = controller
                .submit("create internal topic", move |image, ctx| {
                    let wanted = new_topic(image, topic.clone());
                    Ok::<_, ApiError>((plan_topic(image, ctx, &wanted)?, ()))
                })
                .await;
            match created {
                Err(error) if error.code != ErrorCode::TOPIC_ALREADY_EXISTS => {
                    Err(error.to_string())
                }
                _ => {
                    wait_until_known(&replicas, &name).await;
                    Ok(())
                }
            }
        })
    })
}

/// What is asked of the controller for an internal topic.
fn new_topic(image: &Image, topic: InternalTopic) -> NewTopic {
    let replication_factor = match topic.replication_factor {
        asked if asked > 0 => asked,
        _ => image
            .brokers()
            .len()
            .clamp(1, internal_topics::wanted_replicas(image, &topic.name)) as i16,
    };
    NewTopic {
        name: topic.name,
        id: None,
        partitions: topic.partitions,
        replication_factor,
        assignments: Vec::new(),
        configs: topic.configs,
    }
}

/// Waits, not for long, until the partitions of a topic are there, so that its coordinator can be
/// asked at once.
async fn wait_until_known(replicas: &ReplicaManager, topic: &str) {
    const WAIT_MAX: Duration = Duration::from_secs(2);
    let mut progress = replicas.progress();
    let there = progress.wait_for(|_| replicas.partition(topic, 0).is_ok());
    // When it takes longer, the caller gets an error after which it asks again:
    // COORDINATOR_NOT_AVAILABLE for a group, COORDINATOR_LOAD_IN_PROGRESS for a mirror.
    let _ = tokio::time::timeout(WAIT_MAX, there).await;
}

/// The group coordinator.
pub(crate) fn groups(
    config: GroupConfig,
    replicas: &Arc<ReplicaManager>,
    share_state: &Arc<ShareCoordinator>,
    controller: &Controller,
) -> Arc<GroupCoordinator> {
    GroupCoordinator::new(
        config,
        replicas.clone(),
        share_state.client(),
        topic_creator(controller, replicas),
        system_clock(),
    )
}

/// Carries every image to partitions first, then to the coordinators, until `stop`. (Mirrors
/// follow by themselves, behind the partitions.) Logs are opened and deleted alongside, so that a
/// leader change never waits for them.
pub(crate) async fn follow_metadata(node: Arc<Node>, stop: CancellationToken) {
    let (followed, mut pending) = watch::channel(-1);
    let update_logs = async {
        while pending.changed().await.is_ok() {
            let offset = *pending.borrow_and_update();
            node.replicas.update_logs().await;
            node.applied.reached(offset);
        }
    };
    tokio::join!(follow_images(&node, stop, followed), update_logs);
}

/// Does what each image requires in memory, and then sends its offset to `followed`.
async fn follow_images(node: &Arc<Node>, stop: CancellationToken, followed: watch::Sender<i64>) {
    let mut images = node.controller.subscribe();
    let mut before: Option<Arc<Image>> = None;
    let mut reassignments = tokio::task::JoinSet::new();
    loop {
        let next = tokio::select! {
            () = stop.cancelled() => return,
            next = images.next() => next,
        };
        let Some((image, delta)) = next else { return };
        node.replicas.enforce(image.clone(), &delta).await;
        node.share_state.apply(&image, &delta);
        node.groups.apply(&image, &delta);
        node.transactions.apply(&image, &delta);
        // After the move of a topic, too: brokers may have come meanwhile.
        let matters = |topic: &TopicChange| {
            topics::is_internal(&topic.name) || image.membership(&topic.name).is_some()
        };
        if !delta.brokers.is_empty()
            || !delta.memberships.is_empty()
            || delta.topics.values().any(matters)
        {
            internal_topics::grow(node, &image, &mut reassignments);
        }
        node.live.follow(&node.config, &image);
        node.connections
            .set_caps(settings::caps(&node.config, &image));
        let enforces_copies = settings::enforces_copied_quotas(&node.config, &image);
        // The first delta does not report that the last quota was deleted during startup.
        let changed = delta.quotas || before.is_none();
        node.quotas.follow(&image, changed, enforces_copies);
        for gate in &node.standby {
            gate.follow(node.id(), &image);
        }
        if !delta.configs.is_empty() {
            node.config.warn_of_unapplied(before.as_deref(), &image);
        }
        followed.send_replace(image.offset());
        before = Some(image);
    }
}

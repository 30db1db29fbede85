//! Replication as the server wires it: where followers fetch, and how changes of in-sync replicas
//! become decisions of the controller. Not here: who is in sync (`tarn_replica`), and what the
//! controller accepts (`tarn_controller::plan`).

use std::sync::Arc;
use std::time::Duration;

use tarn_client::ConnectionOptions;
use tarn_controller::plan::{
    InDirectory, IsrChange, plan_directories, plan_isr_changes, plan_reports,
};
use tarn_controller::{ApiError, Controller};
use tarn_metadata::ReplicaReport;
use tarn_replica::{IsrError, IsrProposal, IsrWriter, Located, ReplicationConfig};
use tarn_types::{BoxFuture, NodeId};
use tarn_wire::{ErrorCode, Str};

use crate::config::{Config, keys};
use crate::node::Node;

/// Starts to follow the leaders of other brokers, and to keep the in-sync replicas of what is led
/// here.
pub(crate) fn start_replication(node: &Node) {
    let writer = isr_writer(&node.controller, node.id());
    let mut settings = settings(&node.config.with_stored(&node.image()));
    settings.connection.security = node.between_nodes.brokers.clone();
    let epoch = node.registration.epoch();
    node.replicas.start_replication(settings, epoch, writer);
}

fn settings(config: &Config) -> ReplicationConfig {
    let int = |key| i32::try_from(config.number(key)).unwrap_or(i32::MAX);
    ReplicationConfig {
        listener: Str::from(config.listener_between_brokers()),
        connection: ConnectionOptions {
            request_timeout: crate::server::settings::request_timeout(config),
            ..ConnectionOptions::default()
        },
        fetchers: int(keys::NUM_REPLICA_FETCHERS),
        partition_bytes_max: int(keys::REPLICA_FETCH_MAX_BYTES),
        response_bytes_max: config
            .explicit(keys::REPLICA_FETCH_RESPONSE_MAX_BYTES)
            .map(|bytes| bytes as i32),
        wait_ms_max: int(keys::REPLICA_FETCH_WAIT_MAX_MS),
        min_bytes: int(keys::REPLICA_FETCH_MIN_BYTES),
        backoff: Duration::from_millis(config.number(keys::REPLICA_FETCH_BACKOFF_MS).max(0) as u64),
    }
}

/// Has changes decided that this broker proposes for the partitions it leads.
fn isr_writer(controller: &Controller, leader: NodeId) -> Arc<dyn IsrWriter> {
    Arc::new(ControllerIsr {
        controller: controller.clone(),
        leader,
    })
}

struct ControllerIsr {
    controller: Controller,
    leader: NodeId,
}

impl IsrWriter for ControllerIsr {
    fn propose(
        &self,
        proposals: Vec<IsrProposal>,
    ) -> BoxFuture<'static, Vec<Result<(), IsrError>>> {
        let (controller, leader, count) = (self.controller.clone(), self.leader, proposals.len());
        let changes: Vec<IsrChange> = proposals.into_iter().map(change).collect();
        Box::pin(async move {
            let decided = controller.submit("change in-sync replicas", move |image, ctx| {
                Ok::<_, ApiError>(plan_isr_changes(image, &ctx.rules, leader, &changes))
            });
            match decided.await {
                Ok(outcomes) => outcomes
                    .into_iter()
                    .map(|outcome| outcome.map_err(|error| IsrError::Refused(error.message)))
                    .collect(),
                Err(error) => vec![Err(undecided(&error)); count],
            }
        })
    }

    fn report(
        &self,
        broker_epoch: i64,
        reports: Vec<ReplicaReport>,
    ) -> BoxFuture<'static, Result<(), IsrError>> {
        let (controller, broker) = (self.controller.clone(), self.leader);
        Box::pin(async move {
            let decided = controller.submit("report replicas", move |image, ctx| {
                let records = plan_reports(image, &ctx.rules, broker, broker_epoch, &reports)?;
                Ok::<_, ApiError>((records, ()))
            });
            decided.await.map_err(|error| undecided(&error))
        })
    }

    fn place(&self, replicas: Vec<Located>) -> BoxFuture<'static, Result<(), IsrError>> {
        let (controller, broker) = (self.controller.clone(), self.leader);
        let found: Vec<InDirectory> = replicas.iter().map(in_directory).collect();
        Box::pin(async move {
            let noted = controller.submit("note log directories", move |image, _| {
                Ok::<_, ApiError>((plan_directories(image, broker, &found), ()))
            });
            noted.await.map_err(|error| undecided(&error))
        })
    }
}

/// What the controller is told of a replica's place.
fn in_directory(replica: &Located) -> InDirectory {
    InDirectory {
        topic_id: replica.topic_id,
        partition: replica.partition,
        directory: replica.directory,
    }
}

fn undecided(error: &ApiError) -> IsrError {
    match error.code {
        ErrorCode::POLICY_VIOLATION => IsrError::Refused(error.message.clone()),
        _ => IsrError::Unknown(error.message.clone()),
    }
}

fn change(proposal: IsrProposal) -> IsrChange {
    IsrChange {
        topic_id: proposal.topic_id,
        partition: proposal.partition,
        leader_epoch: proposal.leader_epoch,
        partition_epoch: proposal.partition_epoch,
        isr: proposal.isr,
        min_in_sync: proposal.min_in_sync,
    }
}

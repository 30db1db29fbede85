//! BrokerRegistration, BrokerHeartbeat, UnregisterBroker, AllocateProducerIds. (What is about the
//! quorum is in `voters.rs`.)

use tarn_types::NodeId;
use tarn_wire::ErrorCode;
use tarn_wire::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use tokio::sync::oneshot;

use crate::event_loop::Command;
use crate::plan::{
    PRODUCER_ID_BLOCK, check_duplicate, check_features, plan_heartbeat, plan_producer_ids,
    plan_registration, plan_unregistration,
};
use crate::{ApiError, Controller};

impl Controller {
    /// Registers a broker, fenced; the answer holds its epoch. A heartbeat that shows it caught up
    /// unfences it.
    pub async fn register_broker(
        &self,
        request: BrokerRegistrationRequest,
    ) -> BrokerRegistrationResponse {
        match self.register(request).await {
            Ok(broker_epoch) => BrokerRegistrationResponse {
                broker_epoch,
                ..BrokerRegistrationResponse::default()
            },
            Err(error) => {
                tracing::warn!(%error, "broker registration rejected");
                BrokerRegistrationResponse {
                    error_code: error.code.0,
                    ..BrokerRegistrationResponse::default()
                }
            }
        }
    }

    /// Registers a broker, fenced; gives its epoch. A second process with the id of a live broker
    /// is refused (101).
    pub async fn register(&self, request: BrokerRegistrationRequest) -> Result<i64, ApiError> {
        let cluster_id = self.settings.cluster_id.clone();
        // Alone, this node knows that its former process is gone, and nobody fences it.
        let is_own = self.is_only_voter() && request.broker_id == self.settings.node_id;
        let registered = self.submit("register broker", move |image, ctx| {
            if !is_own {
                check_duplicate(image, &request)?;
            }
            let planned = plan_registration(image, ctx, &cluster_id, &request)?;
            check_features(image, &request)?;
            Ok::<_, ApiError>((planned.records, planned.broker_epoch))
        });
        registered.await
    }

    /// BrokerHeartbeat (63), for this node as the active controller: fences, unfences, or lets the
    /// broker go.
    pub async fn broker_heartbeat(
        &self,
        request: BrokerHeartbeatRequest,
    ) -> BrokerHeartbeatResponse {
        let known = self
            .image()
            .broker(NodeId(request.broker_id))
            .map(|b| b.epoch);
        if known == Some(request.broker_epoch) {
            // Whether this node is the active controller is found out below.
            drop(self.send(Command::Beat(NodeId(request.broker_id))));
        }
        let beat = self.submit_here("broker heartbeat", move |image, ctx| {
            let mut planned = plan_heartbeat(image, &ctx.rules, &request)?;
            let records = std::mem::take(&mut planned.records);
            Ok::<_, ApiError>((records, planned))
        });
        match beat.await {
            Ok(planned) => BrokerHeartbeatResponse {
                is_caught_up: planned.caught_up,
                is_fenced: planned.fenced,
                should_shut_down: planned.should_shut_down,
                ..BrokerHeartbeatResponse::default()
            },
            Err(error) => BrokerHeartbeatResponse {
                error_code: error.code.0,
                ..BrokerHeartbeatResponse::default()
            },
        }
    }

    /// A heartbeat to the active controller, from any node; the answer is the controller's.
    pub async fn heartbeat(&self, request: BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
        let (reply, answer) = oneshot::channel();
        let sent = self.send(Command::Heartbeat(request.clone(), reply));
        match answer.await {
            Ok(None) => self.broker_heartbeat(request).await,
            Ok(Some(response)) => response,
            Err(_) => {
                let error = sent
                    .err()
                    .map_or(ErrorCode::NOT_CONTROLLER, |error| error.code());
                BrokerHeartbeatResponse {
                    error_code: error.0,
                    ..BrokerHeartbeatResponse::default()
                }
            }
        }
    }

    /// Registers this process's own broker and unfences it, in two decisions; gives its epoch.
    /// Partitions it led before get new leader epochs.
    pub async fn register_and_unfence(
        &self,
        request: BrokerRegistrationRequest,
    ) -> Result<i64, ApiError> {
        let broker_id = request.broker_id;
        let broker_epoch = self.register(request).await?;
        let beat = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch,
            current_metadata_offset: broker_epoch,
            ..BrokerHeartbeatRequest::default()
        };
        self.submit("unfence broker", move |image, ctx| {
            let planned = plan_heartbeat(image, &ctx.rules, &beat)?;
            Ok::<_, ApiError>((planned.records, ()))
        })
        .await?;
        Ok(broker_epoch)
    }

    /// Takes a broker out of the cluster.
    pub async fn unregister_broker(
        &self,
        request: UnregisterBrokerRequest,
    ) -> UnregisterBrokerResponse {
        let broker = NodeId(request.broker_id);
        let gone = self
            .submit("unregister broker", move |image, ctx| {
                Ok((plan_unregistration(image, &ctx.rules, broker)?, ()))
            })
            .await;
        match gone {
            Ok(()) => UnregisterBrokerResponse {
                error_message: None,
                ..UnregisterBrokerResponse::default()
            },
            Err::<_, ApiError>(error) => UnregisterBrokerResponse {
                error_code: error.code.0,
                error_message: error.text(),
                ..UnregisterBrokerResponse::default()
            },
        }
    }

    /// The next block of producer ids for a broker: first id and length.
    pub async fn next_producer_ids(
        &self,
        broker: NodeId,
        broker_epoch: i64,
    ) -> Result<(i64, i32), ApiError> {
        let allocated = self.submit("allocate producer ids", move |image, ctx| {
            let (record, first) = plan_producer_ids(image, ctx, broker, broker_epoch)?;
            Ok::<_, ApiError>((vec![record], first))
        });
        Ok((allocated.await?, PRODUCER_ID_BLOCK))
    }
}

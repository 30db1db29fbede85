//! The broker that mirroring runs in. It contains no part of mirroring: each part receives the
//! other parts that it uses.

use std::sync::Arc;

use tarn_controller::{Controller, Ctx};
use tarn_coordinator::PeerClient;
use tarn_metadata::{Image, Record};
use tarn_mirror_model::config::{BrokerSettings, MirrorConfig};
use tarn_mirror_model::task::Tasks;
use tarn_replica::ReplicaManager;
use tarn_types::{Clock, NodeId};
use tarn_wire::{Outcome, Request};

use crate::commands::{Decision, Planner, TopicResult};
use crate::durable::{DURABLE_WRITES, DurableWrites, Moment};
use crate::error::{MirrorError, unavailable};

/// The version of every mirror request between brokers.
pub(crate) const PEER_VERSION: i16 = 0;

/// The services of this broker.
pub struct Broker {
    /// Its static configuration.
    pub settings: BrokerSettings,
    /// Its metadata. Changes go through [`Broker::decide`].
    pub controller: Controller,
    /// Its partitions.
    pub replicas: Arc<ReplicaManager>,
    /// The other brokers.
    pub peers: PeerClient,
    /// The background work of mirroring.
    pub tasks: Tasks,
    /// Lets tests crash the broker at a durable write.
    pub writes: DurableWrites,
    /// The wall clock.
    pub clock: Clock,
}

impl Broker {
    /// This broker's id.
    pub fn id(&self) -> NodeId {
        self.settings.broker_id
    }

    /// The time in epoch milliseconds.
    pub fn now_ms(&self) -> i64 {
        (self.clock)()
    }

    /// The latest committed metadata.
    pub fn image(&self) -> Arc<Image> {
        self.controller.image()
    }

    /// The current config of a mirror; empty if the mirror does not exist.
    pub fn config(&self, mirror: &str) -> MirrorConfig {
        MirrorConfig::of(&self.image(), mirror, &self.settings)
    }

    /// Runs a pure decision on the controller's event loop, possibly more than once. Resolves when
    /// its records are committed and applied to the image.
    pub async fn decide(
        &self,
        name: &'static str,
        mut decide: impl FnMut(&Image, &mut dyn Planner) -> Result<Decision, MirrorError>
        + Send
        + 'static,
    ) -> Result<Vec<TopicResult>, MirrorError> {
        debug_assert!(DURABLE_WRITES.contains(&name), "{name} is in no table");
        self.writes.passes(name, Moment::Before)?;
        let decide = move |image: &Image, ctx: &mut Ctx| {
            decide(image, ctx).map(|decision| (decision.records, decision.topics))
        };
        let topics = self.controller.submit(name, decide).await?;
        self.writes.passes(name, Moment::After)?;
        Ok(topics)
    }

    /// [`Broker::decide`] without a planner and without results for topics.
    pub async fn decide_records(
        &self,
        name: &'static str,
        records: impl Fn(&Image) -> Result<Vec<Record>, MirrorError> + Send + 'static,
    ) -> Result<(), MirrorError> {
        let decide =
            move |image: &Image, _: &mut dyn Planner| records(image).map(Decision::without_topics);
        self.decide(name, decide).await.map(drop)
    }

    /// An image that has everything that was committed before the call. Needs the quorum.
    pub async fn latest_image(&self) -> Result<Arc<Image>, MirrorError> {
        // A decision without records resolves when this broker has the image it was made on.
        let nothing = |_: &Image, _: &mut Ctx| Ok::<_, MirrorError>((Vec::new(), ()));
        self.controller.submit("catch up", nothing).await?;
        Ok(self.image())
    }

    /// Sends a request to another broker. Every failure is retriable.
    pub async fn call<R: Request<Response: Outcome>>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, MirrorError> {
        let response = self.peers.call(node, request, PEER_VERSION).await;
        response.map_err(unavailable)
    }
}

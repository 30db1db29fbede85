//! [`StateClient`]: sends state requests to their coordinators, on this broker or on others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tarn_types::NodeId;
use tarn_types::topics::SHARE_GROUP_STATE;
use tarn_wire::{ErrorCode, Str, Uuid, messages as m};
use tokio::time::Instant;

use crate::api::{Answer, Item, StateRequest};
use crate::coordinator::{ShareCoordinator, key_of, locate};

/// No new attempt starts after this time.
const RETRY_FOR: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
const UNAVAILABLE: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;

/// Each method returns one result for each partition, in the order of the request. A coordinator
/// that stays unavailable yields COORDINATOR_NOT_AVAILABLE, and may still apply the request.
#[derive(Clone)]
pub struct StateClient(pub(crate) Arc<ShareCoordinator>);

impl ShareCoordinator {
    /// The client of this broker.
    pub fn client(self: &Arc<Self>) -> StateClient {
        StateClient(self.clone())
    }
}

impl StateClient {
    /// Whether `share.version` enables share groups.
    pub fn is_enabled(&self) -> bool {
        self.0.is_enabled()
    }

    /// Creates or replaces the state. A state epoch of -1 keeps the stored one.
    pub async fn initialize(
        &self,
        request: m::InitializeShareGroupStateRequest,
    ) -> m::InitializeShareGroupStateResponse {
        self.call(request).await
    }

    /// Reads the state, and fences leaders with a lower epoch.
    pub async fn read(
        &self,
        request: m::ReadShareGroupStateRequest,
    ) -> m::ReadShareGroupStateResponse {
        self.call(request).await
    }

    /// Merges state batches into the state and advances the start offset.
    pub async fn write(
        &self,
        request: m::WriteShareGroupStateRequest,
    ) -> m::WriteShareGroupStateResponse {
        self.call(request).await
    }

    /// Deletes the state, if there is any.
    pub async fn delete(
        &self,
        request: m::DeleteShareGroupStateRequest,
    ) -> m::DeleteShareGroupStateResponse {
        self.call(request).await
    }

    /// Reads the epochs and the start offset, and changes nothing.
    pub async fn summary(
        &self,
        request: m::ReadShareGroupStateSummaryRequest,
    ) -> m::ReadShareGroupStateSummaryResponse {
        self.call(request).await
    }

    async fn call<R: StateRequest>(&self, request: R) -> R::Response {
        let (group, items) = (request.group(), request.items());
        let mut answers: BTreeMap<(Uuid, i32), Answer> = BTreeMap::new();
        let (deadline, mut backoff) = (Instant::now() + RETRY_FOR, BACKOFF_MIN);
        let is_open = |answers: &BTreeMap<_, _>, it: &Item| {
            !answers.contains_key(&(it.topic_id, it.partition))
        };
        while !items.is_empty() {
            if self.0.replicas.image().topic(SHARE_GROUP_STATE).is_none() {
                if !self.is_enabled() {
                    return request.rejected(ErrorCode::UNSUPPORTED_VERSION);
                }
                if let Err(error) = self.0.ensure_topic().await {
                    tracing::warn!(%error, "cannot store the state of share groups");
                    break;
                }
            }
            let open = items.iter().filter(|it| is_open(&answers, it));
            answers.extend(self.attempt::<R>(group, open.cloned().collect()).await);
            if !items.iter().any(|it| is_open(&answers, it)) || Instant::now() >= deadline {
                break;
            }
            self.0.stats().retries.add(1);
            tokio::time::sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
        let result = |it: &Item| {
            let answer = answers.get(&(it.topic_id, it.partition)).cloned();
            (
                it.topic_id,
                it.partition,
                answer.unwrap_or(Err(UNAVAILABLE)),
            )
        };
        R::response(items.iter().map(result).collect())
    }

    /// Sends one request to each coordinator. Returns the results that are final.
    async fn attempt<R: StateRequest>(
        &self,
        group: &Str,
        items: Vec<Item>,
    ) -> Vec<((Uuid, i32), Answer)> {
        let image = self.0.replicas.image();
        let mut nodes: BTreeMap<NodeId, Vec<Item>> = BTreeMap::new();
        for item in items {
            if let Some((_, node)) = locate(&image, &key_of(group, &item)) {
                nodes.entry(node).or_default().push(item);
            }
        }
        let sends = nodes.into_iter();
        let sends = sends.map(|(node, items)| self.clone().send::<R>(node, group.clone(), items));
        let answers = join_all(sends).await.into_iter().flatten();
        let is_final = |(id, index, answer): &(Uuid, i32, Answer)| match answer {
            Err(
                ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | UNAVAILABLE,
            ) => false,
            // The coordinator's metadata may be older than this broker's.
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                image.partition_by_id(id, *index).is_none()
            }
            _ => true,
        };
        let answers = answers.filter(is_final);
        answers.map(|(id, index, it)| ((id, index), it)).collect()
    }

    async fn send<R: StateRequest>(
        self,
        node: NodeId,
        group: Str,
        items: Vec<Item>,
    ) -> Vec<(Uuid, i32, Answer)> {
        if node == self.0.replicas.node_id() {
            return self.0.run(R::OPERATION, &group, items).await;
        }
        let peers = &self.0.peers;
        let send = |group, items: Vec<Item>| async move {
            let request = R::from_items(group, &items);
            let response = peers.exchange(node, &request, R::PEER_VERSION).await;
            response.map(R::answers).unwrap_or_else(|error| {
                tracing::debug!(%node, %error, "cannot reach a share coordinator");
                Vec::new()
            })
        };
        let lane = Arc::clone(self.0.lanes.lock().entry((node, R::KEY)).or_default());
        lane.call(group, items, send).await
    }
}

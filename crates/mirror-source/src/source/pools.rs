//! The connections that carry records: those of fetchers, and the extra ones to distant brokers.

use std::sync::Arc;
use std::time::Duration;

use tarn_client::Connection;
use tarn_fetch::ConnectionPool;
use tarn_mirror_model::config::SourceSettings;
use tarn_types::NodeId;
use tarn_wire::messages::MetadataRequest;
use tarn_wire::{Message, VersionRange};
use tokio::time::Instant;

use super::{AskError, SourceClient};

/// A lower `mirror.socket.timeout.ms` counts as this.
const SOCKET_TIMEOUT_MS_MIN: u64 = 1_000;

/// Why a connection for records could not be opened or used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetcherError {
    #[error(transparent)]
    Client(#[from] tarn_client::ClientError),
    #[error(transparent)]
    Ask(#[from] AskError),
}

impl SourceClient {
    /// Connects as the fetcher with this index, and checks the cluster ID.
    pub(crate) async fn connect_fetcher(
        self: &Arc<Self>,
        node: NodeId,
        index: i32,
        settings: &SourceSettings,
    ) -> Result<Connection, FetcherError> {
        let client_id = settings.client_id(&format!("fetcherId-{index}-"));
        let timeout_ms = u64::try_from(settings.connection.socket_timeout_ms).unwrap_or(0);
        let timeout = Duration::from_millis(timeout_ms.max(SOCKET_TIMEOUT_MS_MIN));
        let cluster = self.cluster().map_err(AskError::from)?;
        let began = Instant::now();
        let mut connection = cluster.open_dedicated(node, client_id, timeout).await?;
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let wanted = VersionRange::new(4..=MetadataRequest::VERSIONS.max);
        let version = connection
            .versions()
            .require::<MetadataRequest>(connection.peer(), wanted)?;
        let sent = Instant::now();
        let response = connection.call_at(&request, version).await?;
        self.check_cluster_id(response.cluster_id.as_deref())?;
        let pool = self.pool_or_new(node, settings);
        pool.observe_round_trip(sent.elapsed());
        pool.observe_opening(began.elapsed());
        Ok(connection)
    }

    /// The extra connections to a broker, bounded by the current `settings`.
    pub(crate) fn pool(
        self: &Arc<Self>,
        node: NodeId,
        settings: &SourceSettings,
    ) -> ConnectionPool {
        let pool = self.pool_or_new(node, settings);
        pool.set_max(settings.fetch.extra_connections_max);
        pool
    }

    pub(crate) fn existing_pool(&self, node: NodeId) -> Option<ConnectionPool> {
        self.pools.lock().get(&node).cloned()
    }

    pub(crate) fn close_pools(&self) {
        self.pools.lock().values().for_each(ConnectionPool::close);
    }

    fn pool_or_new(self: &Arc<Self>, node: NodeId, settings: &SourceSettings) -> ConnectionPool {
        let new = || {
            let handshake = self.cluster().ok().and_then(|it| it.round_trip_min());
            let source = Arc::downgrade(self);
            let settings = Arc::new(settings.clone());
            let max = settings.fetch.extra_connections_max;
            let mut pool = ConnectionPool::new(max, handshake, move || {
                let source = source.upgrade();
                let settings = settings.clone();
                // With the client ID of the first fetcher, they share its quota.
                Box::pin(async move { source?.connect_fetcher(node, 0, &settings).await.ok() })
            });
            pool.shared_rate = self.link.on_same_link();
            pool
        };
        self.pools.lock().entry(node).or_insert_with(new).clone()
    }
}

//! How applications reach this cluster: through a mirror's standby listeners, or else through
//! its client listeners.

use std::time::Duration;

use tarn_mirror_model::standby::{StandbyMode, StandbyPhase};
use tarn_wire::messages::describe_cluster_response::{
    DescribedClientListener, DescribedStandbyListener,
};
use tarn_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use tokio::time::{Instant, sleep, timeout};

use crate::client::Admin;
use crate::error::AdminError;

/// Brokers whose addresses are given to clients.
const ADDRESSES_MAX: usize = 3;
/// The state of a listener is only advice, so a silent broker must not delay a command.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Longer than the brokers wait for the adoption of transactions.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(20);
/// The broker that responds may not have the end of the failback yet.
const CLOSING_WAIT_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(50);

/// Where the applications of a mirror connect after its failover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientAccess {
    /// Their `bootstrap.servers`. Of several listeners, each has its name.
    pub address: String,
    /// The state of the standby listeners in sentences, if there are any.
    pub standby: Option<String>,
    /// Whether one of those is not open.
    pub is_closed: bool,
}

impl ClientAccess {
    /// What to do with the applications after a switchover.
    pub fn after_promote(&self) -> String {
        let start = || {
            format!(
                "Start the applications with bootstrap.servers={}",
                self.address
            )
        };
        self.standby.clone().unwrap_or_else(start)
    }
}

fn sentence(listener: &DescribedStandbyListener) -> String {
    let DescribedStandbyListener {
        name,
        text,
        addresses,
        ..
    } = listener;
    match listener.phase == StandbyPhase::Open as i8 {
        true => {
            format!("Listener {name} is open. Make sure that {addresses} leads to this cluster")
        }
        false => format!("Listener {name} is {text}"),
    }
}

impl Admin {
    /// The advertised addresses of some brokers, on the listener that this client uses.
    pub fn client_address(&self) -> String {
        let brokers = self.cluster.view().brokers.into_values();
        let addresses = brokers.map(|broker| broker.address.to_string());
        Vec::from_iter(addresses.take(ADDRESSES_MAX)).join(",")
    }

    fn address_of(&self, listeners: &[DescribedClientListener]) -> String {
        let named = |listener: &DescribedClientListener| {
            format!("{} (listener {})", listener.addresses, listener.name)
        };
        match listeners {
            [] => self.client_address(),
            [only] => only.addresses.to_string(),
            _ => Vec::from_iter(listeners.iter().map(named)).join(" or "),
        }
    }

    /// Keeps the standby listeners of `mirror`. If it has none, those whose mirror is unknown.
    async fn describe_listeners(
        &self,
        mirror: &str,
    ) -> Result<DescribeClusterResponse, AdminError> {
        let mut response = self.call(&DescribeClusterRequest::default()).await?;
        let listeners = &mut response.standby_listeners;
        let has_own = listeners
            .iter()
            .any(|listener| listener.mirror_name == *mirror);
        let wanted = if has_own { mirror } else { "" };
        listeners.retain(|listener| listener.mirror_name == *wanted);
        Ok(response)
    }

    /// The listeners once none is in `phase`, or their last known state after `limit`.
    async fn listeners_after(
        &self,
        mirror: &str,
        phase: StandbyPhase,
        limit: Duration,
    ) -> DescribeClusterResponse {
        let deadline = Instant::now() + limit;
        let mut listeners = DescribeClusterResponse::default();
        loop {
            if let Ok(Ok(latest)) =
                timeout(RESPONSE_WAIT_MAX, self.describe_listeners(mirror)).await
            {
                listeners = latest;
            }
            let is_pending = listeners
                .standby_listeners
                .iter()
                .any(|listener| listener.phase == phase as i8);
            if !is_pending || Instant::now() >= deadline {
                return listeners;
            }
            sleep(POLL).await;
        }
    }

    /// Where the applications of `mirror` connect. With `waits`, a listener that is about to open
    /// gets the time for it.
    pub async fn client_access(&self, mirror: &str, waits: bool) -> ClientAccess {
        let limit = if waits {
            OPENING_WAIT_MAX
        } else {
            Duration::ZERO
        };
        let response = self
            .listeners_after(mirror, StandbyPhase::Opening, limit)
            .await;
        let listeners = response.standby_listeners;
        let Some(first) = listeners.first() else {
            return ClientAccess {
                address: self.address_of(&response.client_listeners),
                ..ClientAccess::default()
            };
        };
        ClientAccess {
            address: first.addresses.to_string(),
            standby: Some(Vec::from_iter(listeners.iter().map(sentence)).join(". ")),
            is_closed: listeners
                .iter()
                .any(|listener| listener.phase != StandbyPhase::Open as i8),
        }
    }

    /// Fails if the end of a failback would close the listener that this client uses.
    pub async fn check_listeners_for_failback(&self, mirror: &str) -> Result<(), AdminError> {
        for listener in self.describe_listeners(mirror).await?.standby_listeners {
            if listener.is_in_use && listener.mode != StandbyMode::Open.name() {
                return Err(AdminError::Precondition(format!(
                    "This command is connected through listener {}, which the failback closes. \
                     Pass the address of another listener with --bootstrap-server",
                    listener.name
                )));
            }
        }
        Ok(())
    }

    /// Warns of each listener that a failback has left open.
    pub async fn warn_of_open_listeners(&self, mirror: &str) {
        let listeners = self.listeners_after(mirror, StandbyPhase::Open, CLOSING_WAIT_MAX);
        for DescribedStandbyListener {
            name, text, phase, ..
        } in listeners.await.standby_listeners
        {
            if phase == StandbyPhase::Open as i8 {
                self.events.warn(format!("Listener {name} stays {text}"));
            }
        }
    }
}

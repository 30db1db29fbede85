//! What an exceeded quota does to a connection: a new one is closed, an open one is muted.

use std::time::Duration;

use tarn_transport::WriteHalf;
use tokio::time::{Instant, sleep, sleep_until};

use super::HANGUP_GRACE;
use crate::dispatch::ConnectionContext;
use crate::node::Node;

/// Whether a new connection is within `connection_creation_rate`. If not, this returns after the
/// throttle time, so that the client does not reconnect at once.
pub(super) async fn admit(node: &Node, context: &ConnectionContext) -> bool {
    let (listener, peer) = (&context.listener, context.peer);
    if listener.controller || listener.inter_broker {
        return true;
    }
    let Some(wait) = node.quotas.reject_connection(peer.ip(), Instant::now()) else {
        return true;
    };
    tracing::debug!(%peer, "connection rejected: connection_creation_rate is exceeded");
    node.stop.run_until_cancelled(sleep(wait)).await;
    false
}

/// Keeps a throttled connection from being read.
pub(super) struct Mute {
    /// `connections.max.idle.ms`.
    time_max: Duration,
    /// When muting ends for good, because the peer has closed its side.
    grace_end: Option<Instant>,
}

impl Mute {
    pub(super) fn new(time_max: Duration) -> Mute {
        Mute {
            time_max,
            grace_end: None,
        }
    }

    /// Waits until `until`. A peer that has hung up must not hold its connection for long, and what
    /// it sent with acks=0 must not be lost, so the rest of its requests is read after a grace.
    pub(super) async fn wait(&mut self, until: Instant, transport: &WriteHalf<'_>) {
        let until = Instant::now()
            .checked_add(self.time_max)
            .map_or(until, |latest| until.min(latest));
        let grace = async {
            transport.hung_up().await;
            sleep_until(*self.grace_end.get_or_insert(Instant::now() + HANGUP_GRACE)).await;
        };
        tokio::select! {
            () = sleep_until(until) => {}
            () = grace => {}
        }
    }
}

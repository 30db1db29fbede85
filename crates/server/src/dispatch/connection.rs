//! What dispatch and handlers know of a connection and of its listener: who calls, from where, and
//! what the connection has shown so far. Made when a connection begins and dropped with it; `net`
//! hands it through without looking inside. Not here: sockets, frames and their limits (`net`).

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tarn_mirror::revision::{ConnectionRevision, RevisionSetting};
use tarn_security::{Principal, SecurityProtocol};

use super::RefusedBatches;
use super::overtaking::Overtaking;
use super::produce_pace::ProducePace;
use crate::follower_session::FollowerSession;
use crate::metrics::requests::RequestCounters;
use crate::net::budget::ByteBudget;
use crate::net::meter::AnswerMeter;

/// What all connections of a listener share.
#[derive(Debug)]
pub(crate) struct ListenerContext {
    /// Listener name.
    pub(crate) name: Arc<str>,
    /// How its connections are secured.
    pub(crate) protocol: SecurityProtocol,
    /// Whether it is a controller listener.
    pub(crate) controller: bool,
    /// Whether only brokers of this cluster use it.
    pub(crate) inter_broker: bool,
    /// `mirror.wire.dialect`.
    pub(crate) revision: RevisionSetting,
    /// Bytes of large answers in memory.
    pub(crate) answers: ByteBudget,
    /// `response.max.bytes`.
    pub(crate) answer_bytes_max: usize,
    /// Shared with the other listeners.
    pub(crate) counters: Arc<RequestCounters>,
}

/// What is known of a connection.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    pub(crate) peer: SocketAddr,
    pub(crate) listener: Arc<ListenerContext>,
    /// Who has proven to be the caller, by a certificate or a login. It never changes (KIP-368).
    pub(crate) authenticated: OnceLock<Principal>,
    /// What the mirror APIs know of the caller: its software, and the revision it has proven.
    pub(crate) mirror: Mutex<ConnectionRevision>,
    /// Bounds the answer that is made now.
    pub(crate) meter: AnswerMeter,
    /// What its producers have to send again.
    pub(crate) refused: Mutex<RefusedBatches>,
    /// Set for a Java client.
    pub(crate) overtaking: OnceLock<Mutex<Overtaking>>,
    /// How often it produces.
    pub(crate) produce_pace: Mutex<ProducePace>,
    /// Whether its last Fetch was throttled.
    pub(crate) fetch_has_waited: AtomicBool,
    /// Left by its last Fetch, if that was a follower's.
    pub(crate) follower: Mutex<Option<FollowerSession>>,
    /// Closes its share sessions when the connection ends.
    pub(crate) shares: tarn_share::Connection,
}

impl ConnectionContext {
    /// Of a connection from `peer` that has sent nothing yet.
    pub(crate) fn new(listener: &Arc<ListenerContext>, peer: SocketAddr) -> ConnectionContext {
        ConnectionContext {
            peer,
            listener: listener.clone(),
            authenticated: OnceLock::new(),
            mirror: Mutex::new(ConnectionRevision::new(listener.revision)),
            meter: AnswerMeter::new(listener.answers.share(peer.ip()), listener.answer_bytes_max),
            refused: Mutex::default(),
            overtaking: OnceLock::new(),
            produce_pace: Mutex::default(),
            fetch_has_waited: AtomicBool::new(false),
            follower: Mutex::default(),
            shares: Default::default(),
        }
    }

    /// Whose rights the requests have.
    pub(crate) fn principal(&self) -> &Principal {
        self.authenticated.get().unwrap_or(Principal::anonymous())
    }

    /// Whether a request may be one of a broker of this cluster. Without an authoriser: by the
    /// listener that only brokers use, or from this host.
    pub(crate) fn is_from_broker(&self) -> bool {
        self.listener.inter_broker || self.peer.ip().to_canonical().is_loopback()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::budget::Shares;

    /// Who may send what only brokers send.
    #[test]
    fn a_broker_is_known_by_its_listener_or_by_loopback() {
        let from = |peer: &str, inter_broker: bool| {
            let listener = ListenerContext {
                name: Arc::from("L"),
                protocol: SecurityProtocol::Plaintext,
                controller: false,
                inter_broker,
                revision: RevisionSetting::Auto,
                answers: ByteBudget::new(1 << 20, Shares::WHOLE),
                answer_bytes_max: 1 << 20,
                counters: Arc::default(),
            };
            ConnectionContext::new(&Arc::new(listener), peer.parse().unwrap()).is_from_broker()
        };
        for near in ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert!(from(near, false), "{near}");
        }
        for far in ["10.0.0.1:1", "[fd00::1]:1", "[::ffff:10.0.0.1]:1"] {
            assert!(!from(far, false), "{far}");
            assert!(from(far, true), "{far}");
        }
    }
}

//! Everything that can go wrong between this process and a Kafka broker, in words that say what to
//! do.

use std::time::Duration;

use tarn_types::NodeId;
use tarn_wire::fetch_stream::FetchStreamError;
use tarn_wire::{ErrorCode, Str, WireError};

use crate::Peer;

/// Why a call to a broker has no answer.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// A configured address is not `host:port`.
    #[error("`{0}` is not an address of the form host:port")]
    BadAddress(String),
    /// The keys that secure the connection cannot be used.
    #[error(transparent)]
    Credentials(#[from] tarn_security::InvalidKey),
    /// The name of the host is not known.
    #[error("{peer} does not resolve{}", hint(detail))]
    Unresolvable {
        /// Whom we wanted to reach.
        peer: Peer,
        /// What the resolver said.
        detail: String,
    },
    /// Nothing listens there, or the host says no.
    #[error("cannot connect to {peer}: {detail}")]
    Connect {
        /// Whom we wanted to reach.
        peer: Peer,
        /// What the system said.
        detail: String,
    },
    /// The peer did not take the connection in time, or took it and never answered.
    #[error("{peer} did not {what} within {} ms", limit.as_millis())]
    TimedOut {
        /// Whom we waited for.
        peer: Peer,
        /// What it should have done.
        what: &'static str,
        /// How long we waited.
        limit: Duration,
    },
    /// The peer closed the connection during the handshake or answered something else.
    #[error(
        "{peer} does not speak the Kafka protocol in plaintext ({detail}): check the port and \
         whether the listener requires TLS or SASL"
    )]
    NotKafka {
        /// Who answered.
        peer: Peer,
        /// What was seen.
        detail: String,
    },
    /// One side refused the other in the TLS handshake, or only one side speaks TLS.
    #[error("TLS with {peer} failed: {detail}")]
    Tls {
        /// Whom we wanted to reach.
        peer: Peer,
        /// The cause, and what to do.
        detail: String,
        /// Whether the peer sent anything. A load balancer without a backend only closes.
        has_responded: bool,
    },
    /// The connection ended while an answer was due.
    #[error("{peer} closed the connection: {detail}")]
    Closed {
        /// Who closed.
        peer: Peer,
        /// What was seen.
        detail: String,
        /// Whether it ended with an error of TLS, such as an alert about the client's certificate.
        is_tls_error: bool,
    },
    /// The broker refused the login, or there is nothing to log in with.
    #[error("authentication with {peer} failed: {detail}")]
    Login {
        /// Whom we wanted to reach.
        peer: Peer,
        /// What the broker or the identity provider said.
        detail: String,
    },
    /// The broker lacks a request or offers only versions we do not speak.
    #[error("{peer} does not support {api} {wanted} (it supports {offered})")]
    Unsupported {
        /// Who was asked.
        peer: Peer,
        /// Name of the request.
        api: &'static str,
        /// Versions we need.
        wanted: String,
        /// Versions it offers.
        offered: String,
    },
    /// An answer is longer than the limit.
    #[error("{peer} sent a response size of {len} bytes; the limit is {max}")]
    TooLarge {
        /// Who answered.
        peer: Peer,
        /// Announced length.
        len: i64,
        /// The limit.
        max: usize,
    },
    /// An answer cannot be decoded.
    #[error("{peer} sent a malformed response to {api}: {detail}")]
    Garbage {
        /// Who answered.
        peer: Peer,
        /// Name of the request.
        api: &'static str,
        /// What is wrong.
        detail: String,
    },
    /// A request of ours cannot be encoded in the negotiated version.
    #[error("cannot encode {api}: {detail}")]
    Encode {
        /// Name of the request.
        api: &'static str,
        /// What is wrong.
        detail: String,
    },
    /// The broker answered with an error code.
    #[error("{peer} rejected {api}: {} {}", code.name(), detail)]
    Refused {
        /// Who answered.
        peer: Peer,
        /// Name of the request.
        api: &'static str,
        /// The code.
        code: ErrorCode,
        /// Text of the broker, or the meaning of the code.
        detail: String,
    },
    /// The broker responds, but its metadata may be out of date.
    #[error("{0} has no contact with an active controller")]
    NoController(Peer),
    /// The cluster has no such broker (any more).
    #[error("node {0} is not in the cluster metadata")]
    UnknownNode(NodeId),
    /// Another cluster answers there.
    #[error("{peer} belongs to cluster {found}, expected {expected}")]
    WrongCluster {
        /// Who answered.
        peer: Peer,
        /// Its cluster id.
        found: Str,
        /// The id that was to answer.
        expected: Str,
    },
    /// The brokers that respond have older metadata than the cluster is known to have.
    #[error(
        "only brokers with outdated metadata respond: they are cut off from their cluster, or it \
         was restored (no response from brokers {silent:?})"
    )]
    Outdated {
        /// The IDs of the other brokers.
        silent: Vec<i32>,
    },
    /// Every address was tried in vain.
    #[error("no broker in the cluster is reachable: {}", reasons(.0))]
    NoBroker(Vec<ClientError>),
    /// Connecting to this address failed a moment ago and is not tried again yet.
    #[error("{0}")]
    BackingOff(Box<ClientError>),
}

/// Why there is no connection, in the order of how much it says. The numbers are used on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum ConnectFault {
    /// The peer is down, or cannot be reached.
    NoResponse = 1,
    /// The client's own credentials cannot be loaded, so it did not try.
    Credentials = 2,
    /// The peer is up, but authentication or the TLS handshake fails.
    Rejected = 3,
}

impl ConnectFault {
    /// `None` for 0, and for the numbers of later releases.
    pub fn from_wire(number: i8) -> Option<ConnectFault> {
        let all = [Self::NoResponse, Self::Credentials, Self::Rejected];
        all.into_iter().find(|fault| *fault as i8 == number)
    }
}

fn reasons(errors: &[ClientError]) -> String {
    let mut reasons = Vec::from_iter(errors.iter().map(ClientError::to_string));
    reasons.dedup();
    reasons.join("; ")
}

/// Longest text of a peer that is kept, in bytes: enough to read, too little to hurt whoever
/// stores, logs or sends it on.
pub const FOREIGN_TEXT_BYTES_MAX: usize = 1024;

/// A text that a peer wrote, cut where it is too long.
pub fn text_cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(FOREIGN_TEXT_BYTES_MAX)]
}

fn hint(detail: &str) -> String {
    if detail.is_empty() {
        String::new()
    } else {
        format!(" ({detail})")
    }
}

impl ClientError {
    /// True when the request certainly never reached a broker, so that it may be sent to another
    /// one.
    pub fn is_before_sending(&self) -> bool {
        matches!(
            self,
            ClientError::BadAddress(_)
                | ClientError::Credentials(_)
                | ClientError::Unresolvable { .. }
                | ClientError::Connect { .. }
                | ClientError::Tls { .. }
                | ClientError::NotKafka { .. }
                | ClientError::NoBroker(_)
                | ClientError::Outdated { .. }
                | ClientError::UnknownNode(_)
                | ClientError::NoController(_)
                | ClientError::BackingOff(_)
                | ClientError::Login { .. }
        )
    }

    /// True when the broker could not be talked to, as opposed to a broker that said no.
    pub fn is_connectivity(&self) -> bool {
        self.is_before_sending()
            || matches!(
                self,
                ClientError::Closed { .. } | ClientError::TimedOut { .. }
            )
    }

    /// Classifies an error for which [`ClientError::is_connectivity`] is true.
    pub fn fault(&self) -> ConnectFault {
        match self {
            ClientError::Login { .. }
            | ClientError::Tls {
                has_responded: true,
                ..
            } => ConnectFault::Rejected,
            ClientError::Credentials(_) => ConnectFault::Credentials,
            ClientError::BackingOff(error) => error.fault(),
            ClientError::NoBroker(errors) => {
                let faults = errors.iter().map(ClientError::fault);
                faults.max().unwrap_or(ConnectFault::NoResponse)
            }
            _ => ConnectFault::NoResponse,
        }
    }

    /// The error code of the broker, when it answered with one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub(crate) fn tls(peer: &Peer, detail: impl ToString, has_responded: bool) -> Self {
        ClientError::Tls {
            peer: peer.clone(),
            detail: detail.to_string(),
            has_responded,
        }
    }

    pub(crate) fn closed(peer: &Peer, detail: impl ToString) -> Self {
        ClientError::Closed {
            peer: peer.clone(),
            detail: detail.to_string(),
            is_tls_error: false,
        }
    }

    pub(crate) fn timed_out(peer: &Peer, what: &'static str, limit: Duration) -> Self {
        ClientError::TimedOut {
            peer: peer.clone(),
            what,
            limit,
        }
    }

    pub(crate) fn undecodable(peer: &Peer, api: &'static str, e: &WireError) -> Self {
        ClientError::Garbage {
            peer: peer.clone(),
            api,
            detail: e.to_string(),
        }
    }

    pub(crate) fn bad_fetch(peer: &Peer, e: &FetchStreamError) -> Self {
        ClientError::Garbage {
            peer: peer.clone(),
            api: "Fetch",
            detail: e.to_string(),
        }
    }

    /// A refusal with the broker's text, or with the meaning of the code when it gave none.
    pub fn refused(peer: &Peer, api: &'static str, code: i16, message: Option<&str>) -> Self {
        let code = ErrorCode(code);
        let detail = message
            .filter(|m| !m.is_empty())
            .map_or_else(|| code.message().to_string(), |m| text_cut(m).to_string());
        ClientError::Refused {
            peer: peer.clone(),
            api,
            code,
            detail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_rejection_among_the_addresses_shows_that_the_cluster_is_up() {
        let peer = Peer::bootstrap("127.0.0.1:1".parse().unwrap());
        let closed = || ClientError::tls(&peer, "closed", false);
        let rejected = ClientError::BackingOff(Box::new(ClientError::tls(&peer, "alert", true)));
        let fault = |errors| ClientError::NoBroker(errors).fault();
        assert_eq!(fault(vec![closed()]), ConnectFault::NoResponse);
        assert_eq!(fault(vec![closed(), rejected]), ConnectFault::Rejected);
    }
}

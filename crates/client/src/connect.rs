//! Connecting to a peer: its socket addresses are tried in order until one takes the connection.
//! Not here: the transport itself (`tarn-transport`).

use std::io::ErrorKind;
use std::time::Duration;

use tarn_security::ClientSecurity;
use tarn_security::tls::cause_at_client;
use tarn_transport::{SocketOptions, Transport};

use crate::address::plain;
use crate::{ClientError, HostPort, Peer, Result};

/// Whether nobody listens at this address: every attempt to connect is refused at once, as it is
/// when a process has ended. An address that is silent, or not known, proves nothing.
pub async fn refuses(address: &HostPort, limit: Duration) -> bool {
    let peer = Peer::bootstrap(address.clone());
    let options = SocketOptions {
        send_buffer: None,
        receive_buffer: None,
    };
    let work = async {
        let Ok(addresses) = peer.resolve(limit).await else {
            return false;
        };
        for address in addresses {
            match Transport::connect(address, None, &options).await {
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                _ => return false,
            }
        }
        true
    };
    tokio::time::timeout(limit, work).await.unwrap_or(false)
}

/// Connects to the first socket address of `peer` that takes the connection; gives how long that
/// one took, which is a round trip to whoever listens there. `limit` covers all of it.
pub(crate) async fn connect(
    peer: &Peer,
    security: &ClientSecurity,
    receive_buffer: Option<u32>,
    limit: Duration,
) -> Result<(Transport, Duration)> {
    let options = SocketOptions {
        send_buffer: None,
        receive_buffer: receive_buffer.map(|bytes| bytes as usize),
    };
    let work = async {
        let target = match &security.tls {
            Some(tls) => Some(tls.target(&peer.address.host).await.ok_or_else(|| {
                ClientError::tls(peer, "its host is neither a DNS name nor an IP address")
            })?),
            None => None,
        };
        let (mut last, mut refusal) = (None, None);
        for address in peer.resolve(limit).await? {
            match Transport::connect(address, target.as_ref(), &options).await {
                Ok(connected) => return Ok(connected),
                Err(e) => (refusal, last) = (cause_at_client(&e).or(refusal), Some(e)),
            }
        }
        // It says more than that nobody listens at another address of the host.
        if let Some(cause) = refusal {
            return Err(ClientError::tls(peer, cause));
        }
        let detail = last.as_ref().map_or_else(String::new, plain);
        Err(ClientError::Connect {
            peer: peer.clone(),
            detail,
        })
    };
    let what = match security.tls {
        Some(_) => "take the connection and finish the TLS handshake",
        None => "take the connection",
    };
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(ClientError::timed_out(peer, what, limit)))
}

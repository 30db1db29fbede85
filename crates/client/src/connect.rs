//! Connecting to one socket address of a peer.
//! Not here: the transport itself (`tarn-transport`).

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use tarn_security::ClientSecurity;
use tarn_security::tls::cause_at_client;
use tarn_transport::{SocketOptions, TlsError, Transport};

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

/// Connects to one socket address of `peer` within `limit`. Also returns the round-trip time.
pub(crate) async fn connect(
    peer: &Peer,
    address: SocketAddr,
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
                let detail = "its host is neither a DNS name nor an IP address";
                ClientError::tls(peer, detail, false)
            })?),
            None => None,
        };
        let connected = Transport::connect(address, target.as_ref(), &options).await;
        connected.map_err(|e| match cause_at_client(&e) {
            Some(cause) => {
                let is_closed = matches!(TlsError::within(&e), Some(TlsError::ClosedInHandshake));
                ClientError::tls(peer, cause, !is_closed)
            }
            None => ClientError::Connect {
                peer: peer.clone(),
                detail: plain(&e),
            },
        })
    };
    let what = match security.tls {
        Some(_) => "accept the connection and complete the TLS handshake",
        None => "accept the connection",
    };
    tokio::time::timeout(limit, work)
        .await
        .unwrap_or_else(|_| Err(ClientError::timed_out(peer, what, limit)))
}

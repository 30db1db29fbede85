//! An HTTP listener: connection limits, TLS and deadlines. A connection carries one request, so
//! that one deadline bounds the handshake, the request and the response.

use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tarn_security::SecurityProtocol;
use tarn_transport::{Listener, SocketOptions, Transport};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::handshake::Handshake;
use super::listener::{ConnectionCaps, ConnectionCounter, accept_loop};

/// Longest head of a request; a longer one is answered with 431.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// New connections a second; further ones wait in the backlog. This also slows who guesses.
const CONNECTIONS_PER_SECOND_MAX: u32 = 100;

/// A bound socket with its limits.
pub struct HttpListener {
    pub(crate) name: &'static str,
    pub(crate) socket: Listener,
    pub(crate) handshake: Option<Handshake>,
    pub(crate) connections_max: usize,
    /// The lifetime of a connection.
    pub(crate) time_max: Duration,
}

impl HttpListener {
    /// Passes each request and its peer to `respond`, until `stop`.
    pub fn serve<F, R, B>(self, tasks: &TaskTracker, stop: &CancellationToken, respond: F)
    where
        F: Fn(Request<Incoming>, SocketAddr) -> R + Clone + Send + Sync + 'static,
        R: Future<Output = Response<B>> + Send,
        B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let (name, handshake, time_max) = (self.name, self.handshake, self.time_max);
        let counter = ConnectionCounter::new(ConnectionCaps {
            total: self.connections_max,
            descriptors: self.connections_max,
            reserved_descriptors: 0,
            // One address cannot shut out the others, such as probes that decide about a restart.
            per_ip: self.connections_max / 2,
            overrides: Default::default(),
            per_second: CONNECTIONS_PER_SECOND_MAX,
            listeners: Default::default(),
        });
        let (connections, cut) = (tasks.clone(), stop.clone());
        let accepted = move |incoming, peer, permit| {
            let (handshake, respond) = (handshake.clone(), respond.clone());
            let work = async move {
                let _permit = permit;
                let transport = open(name, handshake, incoming, peer).await?;
                let service = service_fn(|request| {
                    let response = respond(request, peer);
                    async { Ok::<_, Infallible>(response.await) }
                });
                let served = http1::Builder::new()
                    .keep_alive(false)
                    .half_close(true)
                    .header_read_timeout(None)
                    .max_buf_size(HEAD_BYTES_MAX)
                    .serve_connection(TokioIo::new(transport), service);
                let log = |error| tracing::debug!(%peer, %error, "HTTP connection closed");
                served.await.map_err(log).ok()
            };
            let work = tokio::time::timeout(time_max, work);
            connections.spawn(cut.clone().run_until_cancelled_owned(work));
        };
        let name = Arc::from(name);
        tasks.spawn(accept_loop(
            self.socket,
            name,
            counter,
            stop.clone(),
            accepted,
        ));
    }
}

async fn open(
    name: &str,
    handshake: Option<Handshake>,
    incoming: tarn_transport::Incoming,
    peer: SocketAddr,
) -> Option<Transport> {
    let options = SocketOptions::default();
    let Some(handshake) = handshake else {
        return Some(incoming.plain(&options));
    };
    let opened = handshake.run(incoming, peer, (name, SecurityProtocol::Ssl), options);
    Some(opened.await?.0)
}

//! The TLS handshake of an accepted connection: its deadline, the threads that compute it, and who
//! the client is by its certificate. Not here: keys and certificates (`crate::tls`).
//!
//! Anybody can ask for a signature of half a millisecond. On the workers that answer requests, a
//! thousand clients that connect at once would stand in line before each request; so handshakes
//! have threads of their own, which give way when the processor is short.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tarn_security::tls::cause_at_listener;
use tarn_security::{Principal, SecurityProtocol, ServerTls};
use tarn_transport::{Incoming, SocketOptions, Transport};
use tarn_types::Counter;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::log_limit::LogLimit;

/// Niceness of the threads: a quarter of a core that requests want too, all of a free one.
const NICENESS: i32 = 5;

/// The threads, one for every two cores. Sockets and timers stay with the runtime that accepted.
#[derive(Debug)]
pub(crate) struct HandshakeThreads {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl HandshakeThreads {
    pub(crate) fn start() -> io::Result<HandshakeThreads> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads(cores.div_ceil(2))
            .thread_name("tls-handshake")
            .on_thread_start(|| {
                if let Err(error) = tarn_os::system().lower_thread_priority(NICENESS) {
                    tracing::debug!(%error, "cannot lower the priority of a TLS handshake thread");
                }
            })
            .build()?;
        Ok(HandshakeThreads {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for HandshakeThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// How the connections of one TLS listener begin.
#[derive(Debug, Clone)]
pub(crate) struct Handshake {
    pub(crate) tls: ServerTls,
    pub(crate) threads: Arc<HandshakeThreads>,
    /// `ssl.handshake.timeout.ms`.
    pub(crate) time_max: Duration,
    pub(crate) failures: Arc<Counter>,
}

impl Handshake {
    /// The connection, and its principal where a certificate decides that. `None`: it is closed.
    pub(crate) async fn run(
        &self,
        incoming: Incoming,
        peer: SocketAddr,
        (listener, protocol): (&str, SecurityProtocol),
        options: SocketOptions,
    ) -> Option<(Transport, Option<Principal>)> {
        static FAILURES: LogLimit = LogLimit::new();
        let due = Instant::now() + self.time_max;
        if timeout_at(due, incoming.speaks()).await != Ok(true) {
            tracing::debug!(%peer, %listener, "the client did not start a TLS handshake");
            return None;
        }
        let (tls, has_login) = (self.tls.clone(), protocol.has_sasl());
        let task = AbortOnDropHandle::new(self.threads.handle.spawn(async move {
            let transport = incoming.encrypted(options, tls.config()).await;
            let transport = transport.map_err(|error| cause_at_listener(&error))?;
            let certificate = transport.peer_certificate().filter(|_| !has_login);
            let principal = certificate.map(|der| tls.principal(&der)).transpose()?;
            Ok((transport, principal))
        }));
        let cause = match timeout_at(due, task).await {
            Ok(Ok(Ok((transport, principal)))) => {
                if let Some(principal) = principal.as_ref().map(Principal::as_str) {
                    tracing::debug!(%peer, principal, "client certificate accepted");
                }
                return Some((transport, principal));
            }
            Ok(Ok(Err(cause))) => cause,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "timed out (ssl.handshake.timeout.ms)".to_owned(),
        };
        self.failures.add(1);
        if let Some(suppressed) = FAILURES.pass() {
            tracing::info!(%peer, %listener, cause, suppressed, "TLS handshake failed");
        }
        None
    }
}

//! Opens and closes the ports of standby listeners.
//!
//! A closed port is bound but does not listen, so the kernel refuses connections. Every client
//! retries after that, and a TCP health check sees it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tarn_metadata::Image;
use tarn_mirror::standby::{ListenerState, StandbyListener, StandbyPhase};
use tarn_transport::Listener;
use tarn_types::NodeId;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const LISTEN_BACKOFF: Duration = Duration::from_secs(1);

/// Whether one standby listener should be open, and whether it is.
pub(crate) struct Gate {
    pub(crate) listener: StandbyListener,
    should_listen: watch::Sender<bool>,
    is_listening: AtomicBool,
}

impl Gate {
    /// A closed gate.
    pub(crate) fn new(listener: &StandbyListener) -> Arc<Gate> {
        Arc::new(Gate {
            listener: listener.clone(),
            should_listen: watch::Sender::new(false),
            is_listening: AtomicBool::new(false),
        })
    }

    /// Call it once the partitions and coordinators follow `image`.
    pub(crate) fn follow(&self, node: NodeId, image: &Image) {
        let state = ListenerState::of(&self.listener, node, image);
        let is_open = state.phase() == StandbyPhase::Open;
        if is_open != *self.should_listen.borrow() {
            tracing::info!(listener = %self.listener.name, %state, "a standby listener changed");
            self.should_listen.send_replace(is_open);
        }
    }

    /// Whether the port accepts connections.
    pub(crate) fn is_open(&self) -> bool {
        self.is_listening.load(Ordering::Relaxed)
    }

    async fn until(&self, is_open: bool) {
        let mut changes = self.should_listen.subscribe();
        // `self` keeps the channel open.
        let _ = changes.wait_for(|wanted| *wanted == is_open).await;
    }
}

/// The port of a standby listener.
pub(crate) struct StandbyPort {
    address: SocketAddr,
    backlog: u32,
    /// Keeps other processes from taking the closed port.
    reservation: Option<TcpSocket>,
}

impl StandbyPort {
    /// Closes `listener`, which is bound to `address`.
    pub(crate) fn new(listener: Listener, address: SocketAddr, backlog: u32) -> StandbyPort {
        drop(listener);
        let mut port = StandbyPort {
            address,
            backlog,
            reservation: None,
        };
        port.reserve();
        port
    }

    /// Runs `accept` whenever the gate is open, until it returns. It gets a child of `stop` for its
    /// connections, which is cancelled when the gate closes.
    pub(crate) async fn serve<F: Future<Output = ()>>(
        mut self,
        gate: Arc<Gate>,
        stop: CancellationToken,
        accept: impl Fn(Listener, CancellationToken) -> F,
    ) {
        loop {
            gate.until(true).await;
            self.reservation = None;
            match Listener::bind(self.address, self.backlog) {
                Ok(listener) => {
                    let connections = stop.child_token();
                    gate.is_listening.store(true, Ordering::Relaxed);
                    tokio::select! {
                        // The server shuts down, and lets running requests finish.
                        () = accept(listener, connections.clone()) => return,
                        () = gate.until(false) => connections.cancel(),
                    }
                    gate.is_listening.store(false, Ordering::Relaxed);
                    self.reserve();
                }
                Err(error) => {
                    let listener = &gate.listener.name;
                    tracing::error!(%listener, %error, "cannot open a standby listener; retrying");
                    tokio::time::sleep(LISTEN_BACKOFF).await;
                }
            }
        }
    }

    fn reserve(&mut self) {
        let address = self.address;
        match bind_exclusively(address) {
            Ok(socket) => self.reservation = Some(socket),
            Err(error) => tracing::warn!(%address, %error, "cannot reserve a closed port"),
        }
    }
}

fn bind_exclusively(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Earlier connections may still use the port.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

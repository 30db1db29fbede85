//! Listening and accepting. Not here: which addresses, how many connections, and what is done with
//! them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::{ServerConfig, ServerConnection};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::{SocketOptions, TlsError, Transport};

/// A bound address on which connections arrive.
#[derive(Debug)]
pub struct Listener {
    tcp: TcpListener,
}

impl Listener {
    /// Binds `address`. `backlog`: connections that the kernel completes before they are accepted.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn bind(address: SocketAddr, backlog: u32) -> io::Result<Listener> {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let tcp = socket.listen(backlog)?;
        Ok(Listener { tcp })
    }

    /// The address that was bound, with the port that the system chose for port 0.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// The next connection, and who opened it. May be cancelled: none is lost.
    ///
    /// # Errors
    /// Those of the socket; most concern one connection only, and the next call goes on.
    pub async fn accept(&self) -> io::Result<(Incoming, SocketAddr)> {
        let (tcp, peer) = self.tcp.accept().await?;
        Ok((Incoming { tcp }, peer))
    }
}

/// A connection that was accepted and whose handshake has not begun. Dropping it closes it.
#[derive(Debug)]
pub struct Incoming {
    tcp: TcpStream,
}

impl Incoming {
    /// Makes it usable as it is.
    pub fn plain(self, options: &SocketOptions) -> Transport {
        // A socket that refuses an option still works; the options only tune it.
        let _ = self.tcp.set_nodelay(true);
        let _ = options.apply(&self.tcp);
        Transport::plain(self.tcp)
    }

    /// Waits for the first byte; false when the peer closes instead, as a health check does. Until
    /// then a connection needs no TLS session.
    pub async fn speaks(&self) -> bool {
        self.tcp.peek(&mut [0]).await.is_ok_and(|len| len > 0)
    }

    /// Shakes hands. Belongs under a time limit, and not into the task that accepts.
    ///
    /// # Errors
    /// A [`TlsError`].
    pub async fn encrypted(
        self,
        options: SocketOptions,
        config: Arc<ServerConfig>,
    ) -> io::Result<Transport> {
        let tls = ServerConnection::new(config).map_err(TlsError::Protocol)?;
        let handshake = self.plain(&options).encrypted(tls.into());
        handshake.await
    }
}

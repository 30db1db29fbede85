//! [`Transport`]: an open connection, used as a whole (`AsyncRead` and `AsyncWrite`) or in two
//! halves, and how one is opened to an address.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

use crate::session::{Session, when_writable};
use crate::{ReadHalf, TlsError, WriteHalf};

/// Sizes of the kernel's buffers of a connection, bytes. One that is set switches off the tuning
/// that the kernel does by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketOptions {
    /// Of the sending side; `None` = the kernel's choice.
    pub send_buffer: Option<usize>,
    /// Of the receiving side; `None` = the kernel's choice.
    pub receive_buffer: Option<usize>,
}

impl SocketOptions {
    pub(crate) fn apply(&self, socket: &impl AsFd) -> io::Result<()> {
        let socket = socket2::SockRef::from(socket);
        let send = self
            .send_buffer
            .map_or(Ok(()), |bytes| socket.set_send_buffer_size(bytes));
        let receive = self
            .receive_buffer
            .map_or(Ok(()), |bytes| socket.set_recv_buffer_size(bytes));
        send.and(receive)
    }
}

/// Whom a client expects at the other end, and how it tells.
#[derive(Clone, Debug)]
pub struct TlsTarget {
    /// Keys, certificates and who is believed.
    pub config: Arc<ClientConfig>,
    /// The host; a name is told to the server (SNI).
    pub name: ServerName<'static>,
}

/// An open connection.
#[derive(Debug)]
pub struct Transport {
    tcp: TcpStream,
    /// `None` = plain.
    session: Option<Box<Mutex<Session>>>,
}

impl Transport {
    pub(crate) fn plain(tcp: TcpStream) -> Transport {
        Transport { tcp, session: None }
    }

    /// No `async fn`: its future would keep room for copies of `tls`, kilobytes for each stranger.
    pub(crate) fn encrypted(mut self, tls: Connection) -> impl Future<Output = io::Result<Self>> {
        let mut session = Box::new(Mutex::new(Session::new(tls)));
        async move {
            session.get_mut().open(&self.tcp).await?;
            self.session = Some(session);
            Ok(self)
        }
    }

    /// Connects to `address`; gives how long the network took for it too, which is a round trip to
    /// whoever listens there (a handshake behind it does not count). The caller limits the time.
    ///
    /// # Errors
    /// Those of the socket and of the handshake.
    pub async fn connect(
        address: SocketAddr,
        tls: Option<&TlsTarget>,
        options: &SocketOptions,
    ) -> io::Result<(Transport, Duration)> {
        let begun = Instant::now();
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // Before connecting: the window that the peer is told depends on it.
        options.apply(&socket)?;
        let tcp = socket.connect(address).await?;
        tcp.set_nodelay(true)?;
        let round_trip = begun.elapsed();
        let transport = Transport::plain(tcp);
        let Some(TlsTarget { config, name }) = tls.cloned() else {
            return Ok((transport, round_trip));
        };
        let tls = ClientConnection::new(config, name).map_err(TlsError::Protocol)?;
        let handshake = transport.encrypted(tls.into());
        Ok((handshake.await?, round_trip))
    }

    /// The certificate that the peer has proven to own, DER.
    pub fn peer_certificate(&self) -> Option<Vec<u8>> {
        self.session.as_ref()?.lock().peer_certificate()
    }

    /// Two halves, of which one reads and one writes, for two parts of one task.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        let (read, write) = self.tcp.split();
        let session = self.session.as_deref();
        (ReadHalf::new(read, session), WriteHalf::new(write, session))
    }

    /// Closes the connection with a TCP reset. Bytes that were not sent yet are discarded.
    pub fn reset(mut self) {
        // The peer would read the closing alert of TLS as an orderly end.
        self.session = None;
        // If this fails, the connection is still closed.
        let _ = socket2::SockRef::from(&self.tcp).set_linger(Some(Duration::ZERO));
    }

    fn parts(&mut self) -> (&mut TcpStream, Option<&mut Session>) {
        (
            &mut self.tcp,
            self.session.as_deref_mut().map(Mutex::get_mut),
        )
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        if let (tcp, Some(session)) = self.parts() {
            // OpenSSL reports an error for an end that was not announced.
            let _ = session.try_close(tcp);
        }
    }
}

impl AsyncRead for Transport {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut().parts() {
            (tcp, None) => Pin::new(tcp).poll_read(cx, buf),
            (tcp, Some(session)) => session.poll_read(tcp, cx, buf),
        }
    }
}

impl AsyncWrite for Transport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut().parts() {
            (tcp, None) => Pin::new(tcp).poll_write(cx, buf),
            (tcp, Some(session)) => {
                when_writable(tcp, cx, || session.try_write(tcp, &[IoSlice::new(buf)]))
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut().parts() {
            (tcp, None) => Pin::new(tcp).poll_flush(cx),
            (tcp, Some(session)) => when_writable(tcp, cx, || session.try_flush(tcp)),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (tcp, session) = self.get_mut().parts();
        if let Some(session) = session {
            ready!(when_writable(tcp, cx, || session.try_close(tcp)))?;
        }
        Pin::new(tcp).poll_shutdown(cx)
    }
}

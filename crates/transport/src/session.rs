//! One TLS session over a socket: the handshake, and records both ways. Not here: keys,
//! certificates and who is believed, which come in as a configuration of rustls.
//!
//! A system call costs about as much as encrypting a record, so that one call moves many records.
//! Reads go through a buffer of the thread, and an idle connection holds nothing of that size.

use std::cell::RefCell;
use std::io::{self, BufRead, ErrorKind, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::Connection;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;

use crate::TlsError;

/// Most plain bytes in one record.
pub const RECORD_BYTES_MAX: usize = 16 * 1024;
/// Most that header, nonce and tag add to a record.
const RECORD_OVERHEAD_BYTES: usize = 29;
/// Most bytes asked of the socket at once: 16 records.
const READ_BYTES_MAX: usize = 16 * (RECORD_BYTES_MAX + RECORD_OVERHEAD_BYTES);
/// Most bytes that wait in a session for the socket: 256 KiB, and a header and an end around them.
const UNSENT_BYTES_MAX: usize = 17 * RECORD_BYTES_MAX;
/// Most bytes of a client's side of the handshake; a chain of ten certificates has half of it.
const CLIENT_HANDSHAKE_BYTES_MAX: usize = 32 * 1024;
/// Most bytes of a server's side, which may list every authority that it trusts.
const SERVER_HANDSHAKE_BYTES_MAX: usize = 128 * 1024;

thread_local! {
    static RECORDS: RefCell<Box<[MaybeUninit<u8>]>> =
        RefCell::new(Box::new_uninit_slice(READ_BYTES_MAX));
}

/// The state of both directions.
#[derive(Debug)]
pub(crate) struct Session {
    tls: Connection,
    /// Encrypted bytes that were read beyond what the reader had room for; about a record at most.
    unread: Vec<u8>,
    /// Plain bytes that were taken since the socket last had everything.
    unsent_bytes: usize,
}

impl Session {
    /// Before the handshake.
    pub(crate) fn new(mut tls: Connection) -> Session {
        tls.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        Session {
            tls,
            unread: Vec::new(),
            unsent_bytes: 0,
        }
    }

    /// Shakes hands. The caller limits the time.
    pub(crate) async fn open(&mut self, tcp: &TcpStream) -> io::Result<()> {
        match self.shake_hands(tcp).await {
            Ok(()) => Ok(()),
            Err(error) if TlsError::within(&error).is_some() => {
                // The alert tells the peer why.
                let _ = self.try_flush(tcp);
                Err(error)
            }
            Err(_) => Err(TlsError::ClosedInHandshake.into()),
        }
    }

    async fn shake_hands(&mut self, tcp: &TcpStream) -> io::Result<()> {
        let bytes_max = match self.tls {
            Connection::Server(_) => CLIENT_HANDSHAKE_BYTES_MAX,
            Connection::Client(_) => SERVER_HANDSHAKE_BYTES_MAX,
        };
        let mut received = 0;
        loop {
            std::future::poll_fn(|cx| when_writable(tcp, cx, || self.try_flush(tcp))).await?;
            if !self.tls.is_handshaking() {
                return Ok(());
            }
            if received >= bytes_max {
                return Err(TlsError::LongHandshake { bytes_max }.into());
            }
            tcp.readable().await?;
            match self.tls.read_tls(&mut Socket(tcp)) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(len) => received += len,
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                Err(error) => return Err(error),
            }
            self.tls.process_new_packets().map_err(TlsError::Protocol)?;
        }
    }

    /// The certificate that the peer has proven to own, DER.
    pub(crate) fn peer_certificate(&self) -> Option<Vec<u8>> {
        Some(self.tls.peer_certificates()?.first()?.to_vec())
    }

    /// As [`AsyncRead::poll_read`]. A stream that ends without `close_notify` just ends: frames
    /// have lengths, so that their reader sees a cut.
    pub(crate) fn poll_read(
        &mut self,
        tcp: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = into.remaining();
        let unread = std::mem::take(&mut self.unread);
        let mut is_open = self.decrypt(&unread, cx, into)?;
        while is_open && room > 0 && into.remaining() == room {
            let records = room.div_ceil(RECORD_BYTES_MAX);
            let len = (records * (RECORD_BYTES_MAX + RECORD_OVERHEAD_BYTES)).min(READ_BYTES_MAX);
            is_open = ready!(RECORDS.with_borrow_mut(|buffer| {
                let mut read = ReadBuf::uninit(&mut buffer[..len]);
                ready!(Pin::new(&mut *tcp).poll_read(cx, &mut read))?;
                Poll::Ready(match read.filled() {
                    [] => Ok(false),
                    records => self.decrypt(records, cx, into),
                })
            }))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Decrypts until `into` is full or `records` are used up; false when the peer has said that
    /// nothing more comes.
    fn decrypt(
        &mut self,
        mut records: &[u8],
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> io::Result<bool> {
        while into.remaining() > 0 {
            let mut reader = self.tls.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(plain) => {
                    let len = plain.len().min(into.remaining());
                    into.put_slice(&plain[..len]);
                    reader.consume(len);
                    // The runtime ends the turn of a task by counting its reads. Each record
                    // counts as one, or a flood of tiny ones would hold the worker.
                    if let Poll::Ready(turn) = coop::poll_proceed(cx) {
                        turn.made_progress();
                    }
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if records.is_empty() => break,
                Err(_) => {
                    self.tls.read_tls(&mut records)?;
                    self.tls.process_new_packets().map_err(TlsError::Protocol)?;
                }
            }
        }
        self.unread = records.to_vec();
        Ok(true)
    }

    /// Encrypts as much of `pieces` as there is room for. The socket is written only to make room,
    /// so that the pieces of one frame leave together.
    pub(crate) fn try_write(
        &mut self,
        tcp: &TcpStream,
        pieces: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        let len: usize = pieces.iter().map(|piece| piece.len()).sum();
        if self.unsent_bytes + len > UNSENT_BYTES_MAX {
            self.try_flush(tcp)?;
        }
        let mut taken = self.tls.writer().write_vectored(pieces)?;
        if taken == 0 {
            // rustls counts the overhead of records too.
            self.try_flush(tcp)?;
            taken = self.tls.writer().write_vectored(pieces)?;
        }
        self.unsent_bytes += taken;
        Ok(taken)
    }

    /// Hands all records to the socket; `WouldBlock` when some are left.
    pub(crate) fn try_flush(&mut self, tcp: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            if self.tls.write_tls(&mut Socket(tcp))? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        self.unsent_bytes = 0;
        Ok(())
    }

    /// Says that nothing more comes, or, after an error, what it was.
    pub(crate) fn try_close(&mut self, tcp: &TcpStream) -> io::Result<()> {
        self.tls.send_close_notify();
        self.try_flush(tcp)
    }
}

/// Repeats `write` until it does not say `WouldBlock`.
pub(crate) fn when_writable<T>(
    tcp: &TcpStream,
    cx: &mut Context<'_>,
    mut write: impl FnMut() -> io::Result<T>,
) -> Poll<io::Result<T>> {
    loop {
        match write() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                ready!(tcp.poll_write_ready(cx))?;
            }
            done => return Poll::Ready(done),
        }
    }
}

/// A socket as rustls takes it; it never waits.
struct Socket<'a>(&'a TcpStream);

impl Read for Socket<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

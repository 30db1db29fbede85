//! The two halves of a [`Transport`](crate::Transport): reading, and writing without waiting.
//! Those of a plain one neither lock, copy nor allocate. Not here: TLS itself (`session`).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::tcp;

use crate::FileSender;
use crate::session::Session;

/// The half that reads.
#[derive(Debug)]
pub struct ReadHalf<'a> {
    tcp: tcp::ReadHalf<'a>,
    session: Option<&'a Mutex<Session>>,
}

impl<'a> ReadHalf<'a> {
    pub(crate) fn new(tcp: tcp::ReadHalf<'a>, session: Option<&'a Mutex<Session>>) -> Self {
        ReadHalf { tcp, session }
    }
}

impl AsyncRead for ReadHalf<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let ReadHalf { tcp, session } = self.get_mut();
        match session {
            Some(session) => session.lock().poll_read(tcp, cx, buf),
            None => Pin::new(tcp).poll_read(cx, buf),
        }
    }
}

/// The half that writes and that watches whether the peer is still there. It is used through a
/// shared reference: several parts of one task may write, by turns.
#[derive(Debug)]
pub struct WriteHalf<'a> {
    tcp: tcp::WriteHalf<'a>,
    session: Option<&'a Mutex<Session>>,
    /// False with TLS, and in tests of what that makes its users do.
    sends_files: bool,
}

impl<'a> WriteHalf<'a> {
    pub(crate) fn new(tcp: tcp::WriteHalf<'a>, session: Option<&'a Mutex<Session>>) -> Self {
        WriteHalf {
            tcp,
            session,
            sends_files: session.is_none() && tarn_os::system().can_send_files(),
        }
    }

    /// Takes as many of `bytes` as can be taken without waiting; gives their number.
    ///
    /// # Errors
    /// `WouldBlock` when none can; see [`WriteHalf::writable`]. Others are of the connection.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self.session {
            Some(_) => self.try_write_vectored(&[IoSlice::new(bytes)]),
            None => self.tcp.try_write(bytes),
        }
    }

    /// As [`WriteHalf::try_write`], of several pieces in their order.
    ///
    /// # Errors
    /// As [`WriteHalf::try_write`].
    pub fn try_write_vectored(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match self.session {
            Some(session) => session.lock().try_write(self.tcp.as_ref(), pieces),
            None => self.tcp.try_write_vectored(pieces),
        }
    }

    /// Hands on what was taken by earlier writes and still stands in the transport. Nothing does
    /// in a plain one.
    ///
    /// # Errors
    /// `WouldBlock` when something is left; see [`WriteHalf::writable`].
    pub fn try_flush(&self) -> io::Result<()> {
        match self.session {
            Some(session) => session.lock().try_flush(self.tcp.as_ref()),
            None => Ok(()),
        }
    }

    /// Returns when a write may succeed again.
    ///
    /// # Errors
    /// Those of the runtime.
    pub async fn writable(&self) -> io::Result<()> {
        self.tcp.writable().await
    }

    /// Returns when the peer has closed its side, also behind bytes that were not read yet; reads
    /// nothing. Where the system cannot tell, it never returns.
    pub async fn hung_up(&self) {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        {
            let ready = self.tcp.ready(tokio::io::Interest::PRIORITY).await;
            if ready.is_err() || ready.is_ok_and(|ready| ready.is_read_closed()) {
                return;
            }
        }
        // Urgent data, which nobody sends, would be reported again and again.
        std::future::pending().await
    }

    /// How ranges of files are sent without copying them; `None` when they must be read and
    /// written, because the bytes are changed on their way.
    pub fn file_sender(&self) -> Option<FileSender<'_>> {
        self.sends_files.then(|| FileSender::new(self.tcp.as_ref()))
    }

    /// For tests: as if this transport could not have the kernel send files.
    #[doc(hidden)]
    #[must_use]
    pub fn without_file_sender(self) -> Self {
        WriteHalf {
            sends_files: false,
            ..self
        }
    }
}

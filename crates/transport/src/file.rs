//! Files sent by the kernel: a capability that a transport has or has not.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::TcpStream;

/// Sends ranges of files without bringing them into this process.
#[derive(Clone, Copy, Debug)]
pub struct FileSender<'a> {
    tcp: &'a TcpStream,
}

impl<'a> FileSender<'a> {
    pub(crate) fn new(tcp: &'a TcpStream) -> FileSender<'a> {
        FileSender { tcp }
    }

    /// As [`WriteHalf::try_write`](crate::WriteHalf::try_write), for a piece that a file follows at
    /// once: the kernel may keep a small one back and send it together with the first bytes of the
    /// file.
    ///
    /// # Errors
    /// As there.
    pub fn try_write_ahead(&self, bytes: &[u8]) -> io::Result<usize> {
        self.tcp.try_io(Interest::WRITABLE, || {
            tarn_os::system().send_more(self.tcp.as_fd(), bytes)
        })
    }

    /// Sends at most `len` bytes of `file` from `offset` on, as many as can be sent without waiting
    /// for the peer, and moves `offset` behind them; gives their number, 0 at the end of the file.
    /// Waits for the disk where the file is not in memory.
    ///
    /// # Errors
    /// `WouldBlock` when the peer takes none now. Others are of the connection or of the file.
    pub fn try_send(&self, file: &File, offset: &mut u64, len: usize) -> io::Result<usize> {
        self.tcp.try_io(Interest::WRITABLE, || {
            tarn_os::system().send_file(self.tcp.as_fd(), file, offset, len)
        })
    }
}

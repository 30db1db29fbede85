//! Why a TLS session failed, as a value. Not here: what an operator should do about it, which
//! names keys (`tarn_security::tls`).

use std::io;

/// It travels inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// One side refused the other, or the peer broke the protocol.
    #[error(transparent)]
    Protocol(rustls::Error),
    /// The peer went away without saying why.
    #[error("it closed the connection during the handshake")]
    ClosedInHandshake,
    /// The peer sends and sends.
    #[error("its handshake is longer than {bytes_max} bytes")]
    LongHandshake {
        /// The limit.
        bytes_max: usize,
    },
}

impl TlsError {
    /// The one inside `error`; `None` for an error of the socket.
    pub fn within(error: &io::Error) -> Option<&TlsError> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

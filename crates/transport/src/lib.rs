//! The `transport` crate: byte streams between two machines, below the Kafka protocol.
//!
//! It owns sockets: listening, accepting, connecting, reading, writing, readiness, hang-up, socket
//! options, and sending ranges of files by the kernel where the transport can do that. It knows no
//! frames, no requests, no limits on time, and nothing of who is at the other end.
//!
//! Listener and client of Tarn speak through [`Transport`] alone, plain or with TLS. What its users
//! have to know:
//!
//! * **Two halves of one connection run in one task**, reading and writing by turns. A plain socket
//!   needs no lock for that. A TLS session is one state for both directions: its halves hold the
//!   same session behind a short lock, which is never held over an await.
//! * **Bytes that a write accepted may still stand in the session.** [`WriteHalf::try_flush`] is
//!   called behind the last write of each answer and again when the socket is writable, until it
//!   succeeds; for a plain socket it does nothing.
//! * **[`WriteHalf::file_sender`] is `None` for a transport that changes the bytes on their way**
//!   (encryption); its user then reads the range and writes it.

mod error;
mod file;
mod halves;
mod listener;
mod reserved_ports;
mod session;
mod transport;

pub use error::TlsError;
pub use file::FileSender;
pub use halves::{ReadHalf, WriteHalf};
pub use listener::{Incoming, Listener};
pub use reserved_ports::ReservedPorts;
pub use session::RECORD_BYTES_MAX;
pub use transport::{SocketOptions, TlsTarget, Transport};

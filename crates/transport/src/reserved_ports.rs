//! Free loopback ports for servers that must know each other's addresses before they listen.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Distinct loopback ports on which nothing listens yet.
///
/// Until this is dropped, Linux assigns them to no other socket, and a [`crate::Listener`] can bind
/// each any number of times. On other systems they are only known to have been free.
#[derive(Debug)]
pub struct ReservedPorts {
    addresses: Vec<SocketAddr>,
    _sockets: Vec<TcpSocket>,
}

impl ReservedPorts {
    /// Reserves `count` ports.
    ///
    /// # Errors
    /// Those of the sockets.
    pub fn new(count: usize) -> io::Result<ReservedPorts> {
        let mut addresses = Vec::new();
        let mut sockets = Vec::new();
        for _ in 0..count {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.set_reuseaddr(true)?;
            addresses.push(socket.local_addr()?);
            sockets.push(socket);
        }
        // Only Linux lets a listener share its address with a socket that is merely bound.
        if !cfg!(target_os = "linux") {
            sockets.clear();
        }
        Ok(ReservedPorts {
            addresses,
            _sockets: sockets,
        })
    }

    /// The address of each port.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpStream;

    use super::*;
    use crate::Listener;

    /// Among so many ports that were each released at once, some are equal.
    const MANY: usize = 200;

    #[test]
    fn the_ports_are_distinct() {
        for _ in 0..10 {
            let ports = ReservedPorts::new(MANY).unwrap();
            let distinct: BTreeSet<_> = ports.addresses().iter().collect();
            assert_eq!(distinct.len(), MANY);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn other_listeners_get_other_ports() {
        let ports = ReservedPorts::new(MANY).unwrap();
        for _ in 0..1000 {
            let other = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), 1).unwrap();
            assert!(!ports.addresses().contains(&other.local_addr().unwrap()));
        }
    }

    #[tokio::test]
    async fn a_port_is_closed_between_its_listeners() {
        let ports = ReservedPorts::new(1).unwrap();
        let address = ports.addresses()[0];
        for _ in 0..2 {
            let error = TcpStream::connect(address).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            let listener = Listener::bind(address, 1).unwrap();
            let client = TcpStream::connect(address).unwrap();
            let (_, peer) = listener.accept().await.unwrap();
            assert_eq!(peer, client.local_addr().unwrap());
        }
    }
}

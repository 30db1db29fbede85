//! Owns the choice of loopback ports for servers under test. Ports are taken from below the range
//! that the kernel gives to outgoing connections, so that a port stays ours between two starts of
//! the same server. Also where the nodes of one cluster are.

use std::collections::HashSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;

use socket2::{Domain, Socket, Type};

const FIRST: u16 = 15_000;
const COUNT: u16 = 15_000;

static TAKEN: Mutex<Option<(u16, HashSet<u16>)>> = Mutex::new(None);

/// A loopback port that nobody listens on and that this process has not handed out before.
///
/// # Panics
/// When all ports of the range are in use.
#[must_use]
pub fn free_port() -> u16 {
    let mut guard = TAKEN
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner);
    // Two test processes that run at once start at different places.
    let (next, taken) = guard.get_or_insert_with(|| {
        (
            (std::process::id().wrapping_mul(7919) % u32::from(COUNT)) as u16,
            HashSet::new(),
        )
    });
    for _ in 0..COUNT {
        let port = FIRST + *next;
        *next = (*next + 1) % COUNT;
        if !taken.contains(&port) && probe(port).is_ok() {
            taken.insert(port);
            return port;
        }
    }
    panic!(
        "no free loopback port between {FIRST} and {}",
        FIRST + COUNT
    );
}

/// Binds without listening. A process that another thread is starting holds a copy of the socket
/// until its `exec`, and the copy of a listener would block the port's real server.
fn probe(port: u16) -> io::Result<()> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&on_loopback(port).into())
}

/// The address of a loopback port.
#[must_use]
pub fn on_loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Which node of which quorum one is.
#[derive(Clone, Debug)]
pub struct Placement {
    /// `node.id`.
    pub id: i32,
    /// Loopback, or its address in a network of the test.
    pub host: Ipv4Addr,
    /// Where clients reach it.
    pub port: u16,
    /// Where the other controllers reach it.
    pub controller_port: u16,
    /// `controller.quorum.voters`.
    pub voters: String,
}

/// Places on loopback for so many nodes that vote in one quorum.
#[must_use]
pub fn placements(nodes: usize) -> Vec<Placement> {
    placements_at(&vec![Ipv4Addr::LOCALHOST; nodes])
}

/// Places for nodes at these addresses that vote in one quorum.
#[must_use]
pub fn placements_at(hosts: &[Ipv4Addr]) -> Vec<Placement> {
    let place = |(id, host): (i32, &Ipv4Addr)| Placement {
        id,
        host: *host,
        port: free_port(),
        controller_port: free_port(),
        voters: String::new(),
    };
    let mut all: Vec<Placement> = (1..).zip(hosts).map(place).collect();
    let voter = |p: &Placement| format!("{}@{}:{}", p.id, p.host, p.controller_port);
    let voters = all.iter().map(voter).collect::<Vec<_>>().join(",");
    for placement in &mut all {
        placement.voters.clone_from(&voters);
    }
    all
}

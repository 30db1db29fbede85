//! Binding and accepting: caps on connections in total, per address, per listener and per second;
//! back-off when the process runs out of descriptors. Clients, brokers and controllers are counted
//! separately, so that clients cannot lock the other nodes out.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tarn_client::RateLimiter;
use tarn_transport::{Incoming, Listener};
use tarn_types::Counter;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::log_limit::LogLimit;

/// Pause after an accept that failed for want of descriptors or memory; the client waits in the
/// backlog.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Shortages in a row that give one line of the log.
const SHORT_ACCEPTS_TOLD: u64 = 100;
/// After an idle time, the connections allowed in this long are accepted at once.
const CONNECTION_BURST: Duration = Duration::from_secs(1);

/// Caps on connections.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionCaps {
    /// `max.connections`, lowered to what the descriptor limit leaves besides the files of the
    /// logs. It applies to each kind of [`Peers`].
    pub(crate) total: usize,
    /// The descriptors that connections of all kinds share.
    pub(crate) descriptors: usize,
    /// Further descriptors for nodes. Half of them are for controllers only.
    pub(crate) reserved_descriptors: usize,
    /// `max.connections.per.ip`. It applies to each kind of [`Peers`].
    pub(crate) per_ip: usize,
    /// `max.connections.per.ip.overrides`.
    pub(crate) overrides: HashMap<IpAddr, usize>,
    /// `max.connection.creation.rate`.
    pub(crate) per_second: u32,
    /// By the name of the listener.
    pub(crate) listeners: HashMap<String, ListenerCaps>,
}

/// Caps of one listener, beside those of all.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ListenerCaps {
    /// `listener.name.NAME.max.connections`.
    pub(crate) open: Option<usize>,
    /// `listener.name.NAME.max.connection.creation.rate`.
    pub(crate) per_second: Option<u32>,
    pub(crate) peers: Peers,
}

/// Who uses a listener.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Peers {
    /// Clients, and brokers that have no listener of their own.
    #[default]
    Clients,
    /// Only brokers.
    Brokers,
    /// Nodes that talk to this node's controller.
    Controllers,
}

impl ConnectionCaps {
    /// The number of open connections, of all kinds, at which `peers` get no more.
    fn descriptors_for(&self, peers: Peers) -> usize {
        self.descriptors.saturating_add(match peers {
            Peers::Clients => 0,
            Peers::Brokers => self.reserved_descriptors / 2,
            Peers::Controllers => self.reserved_descriptors,
        })
    }
}

/// Open connections.
#[derive(Debug, Default)]
struct Open {
    by_peers: HashMap<Peers, usize>,
    by_ip: HashMap<(Peers, IpAddr), usize>,
    by_listener: HashMap<Arc<str>, usize>,
}

/// Counts open connections; shared by all listeners.
#[derive(Debug)]
pub(crate) struct ConnectionCounter {
    caps: RwLock<ConnectionCaps>,
    open: Mutex<Open>,
    rate: Mutex<RateLimiter>,
    /// Connections that met a cap.
    pub(crate) refused: Counter,
}

impl ConnectionCounter {
    pub(crate) fn new(caps: ConnectionCaps) -> Arc<ConnectionCounter> {
        Arc::new(ConnectionCounter {
            caps: RwLock::new(caps),
            open: Mutex::default(),
            rate: Mutex::new(creation_rate_limiter()),
            refused: Counter::default(),
        })
    }

    /// The cap on the connections of clients.
    pub(crate) fn total_max(&self) -> usize {
        self.caps.read().total
    }

    /// Open connections of each listener that has had one.
    pub(crate) fn open_by_listener(&self) -> HashMap<Arc<str>, usize> {
        self.open.lock().by_listener.clone()
    }

    /// Other caps hold from now on, for connections that come.
    pub(crate) fn set_caps(&self, caps: ConnectionCaps) {
        *self.caps.write() = caps;
    }

    /// Counts a new connection of `listener`, whose own count is `rate`; gives how long it waits.
    fn delay(&self, listener: &str, rate: &mut RateLimiter) -> Duration {
        let (caps, now) = (self.caps.read(), Instant::now());
        let own = caps.listeners.get(listener).copied().unwrap_or_default();
        let record = |limiter: &mut RateLimiter, cap: u32| {
            // As in Kafka, a limit of 0 still admits one connection a second.
            limiter.set_rate(cap.max(1).into());
            limiter.record(1, now)
        };
        // Nodes do not wait behind a flood of clients.
        let is_client = own.peers == Peers::Clients;
        let of_all = is_client.then(|| record(&mut self.rate.lock(), caps.per_second));
        let of_listener = own.per_second.map(|cap| record(rate, cap));
        of_all.max(of_listener).unwrap_or_default()
    }

    /// A permit for a connection from `peer`, or `None` when a cap is reached.
    pub(crate) fn admit(
        self: &Arc<Self>,
        listener: &Arc<str>,
        peer: IpAddr,
    ) -> Option<ConnectionPermit> {
        let ip = counted_as(peer);
        let mut open = self.open.lock();
        let caps = self.caps.read();
        let per_ip = caps
            .overrides
            .get(&peer.to_canonical())
            .copied()
            .unwrap_or(caps.per_ip);
        let own = caps.listeners.get(&**listener).copied().unwrap_or_default();
        let peers = own.peers;
        if open.by_peers.values().sum::<usize>() >= caps.descriptors_for(peers)
            || open.by_peers.get(&peers).copied().unwrap_or(0) >= caps.total
            || open.by_ip.get(&(peers, ip)).copied().unwrap_or(0) >= per_ip
        {
            return None;
        }
        let of_listener = open.by_listener.entry(listener.clone()).or_default();
        if own.open.is_some_and(|cap| *of_listener >= cap) {
            return None;
        }
        *of_listener += 1;
        *open.by_peers.entry(peers).or_default() += 1;
        *open.by_ip.entry((peers, ip)).or_default() += 1;
        Some(ConnectionPermit {
            counter: self.clone(),
            peers,
            ip,
            listener: listener.clone(),
        })
    }
}

/// The limit is dynamic, so [`ConnectionCounter::delay`] sets the rate before each use.
fn creation_rate_limiter() -> RateLimiter {
    RateLimiter::full(1.0, CONNECTION_BURST, Instant::now())
}

/// IPv6 addresses are counted per /64: one host owns a whole one.
fn counted_as(peer: IpAddr) -> IpAddr {
    match peer.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => {
            IpAddr::V6((u128::from(v6) & !u128::from(u64::MAX)).into())
        }
        ip => ip,
    }
}

/// The permit of one open connection; it counts until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    counter: Arc<ConnectionCounter>,
    peers: Peers,
    ip: IpAddr,
    listener: Arc<str>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.counter.open.lock();
        if let Some(count) = open.by_peers.get_mut(&self.peers) {
            *count -= 1;
        }
        if let Some(count) = open.by_listener.get_mut(&self.listener) {
            *count -= 1;
        }
        if let Some(count) = open.by_ip.get_mut(&(self.peers, self.ip)) {
            *count -= 1;
            if *count == 0 {
                open.by_ip.remove(&(self.peers, self.ip));
            }
        }
    }
}

/// Binds `host:port`; an empty host binds all interfaces, IPv4 and IPv6 where the machine has both.
pub(crate) async fn bind(host: &str, port: u16, backlog: u32) -> io::Result<Listener> {
    if host.is_empty() {
        return match Listener::bind(SocketAddr::from(([0u16; 8], port)), backlog) {
            Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
                Listener::bind(SocketAddr::from(([0u8; 4], port)), backlog)
            }
            bound => bound,
        };
    }
    let mut last = io::Error::new(
        io::ErrorKind::NotFound,
        format!("`{host}` does not resolve"),
    );
    for address in tokio::net::lookup_host((host, port)).await? {
        match Listener::bind(address, backlog) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = error,
        }
    }
    Err(last)
}

static REFUSED: LogLimit = LogLimit::new();

/// Accepts until `stop`; `serve` gets every admitted connection and must not block.
pub(crate) async fn accept_loop(
    listener: Listener,
    name: Arc<str>,
    counter: Arc<ConnectionCounter>,
    stop: CancellationToken,
    serve: impl Fn(Incoming, SocketAddr, ConnectionPermit),
) {
    let mut short = 0_u64;
    let mut rate = creation_rate_limiter();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((incoming, peer)) => match counter.admit(&name, peer.ip()) {
                Some(permit) => {
                    // Those behind it wait in the backlog, where they cost this process nothing.
                    let delay = counter.delay(&name, &mut rate);
                    if !delay.is_zero() {
                        stop.run_until_cancelled(tokio::time::sleep(delay)).await;
                    }
                    serve(incoming, peer, permit);
                }
                // Dropping it closes it: the client sees a refused connection and tries
                // again later.
                None => {
                    counter.refused.add(1);
                    if let Some(suppressed) = REFUSED.pass() {
                        tracing::warn!(
                            %peer, listener = %name, suppressed,
                            "connection refused: too many connections (max.connections, \
                             max.connections.per.ip; for HTTP metrics.max.connections)"
                        );
                    }
                }
            },
            Err(error) if tarn_log::is_shortage(&error) => {
                if short.is_multiple_of(SHORT_ACCEPTS_TOLD) {
                    tracing::warn!(%error, "cannot accept connections; retrying");
                }
                short += 1;
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
            // Of one connection that is gone again: the next one is not to blame.
            Err(error) => tracing::debug!(%error, "accept failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caps(total: usize, per_ip: usize) -> ConnectionCaps {
        let listener = |name: &str, peers| {
            let caps = ListenerCaps {
                peers,
                ..ListenerCaps::default()
            };
            (name.to_owned(), caps)
        };
        ConnectionCaps {
            total,
            descriptors: usize::MAX,
            reserved_descriptors: 0,
            per_ip,
            overrides: HashMap::new(),
            per_second: u32::MAX,
            listeners: HashMap::from([
                listener("BROKERS", Peers::Brokers),
                listener("CONTROLLERS", Peers::Controllers),
            ]),
        }
    }

    fn counter(total: usize, per_ip: usize) -> Arc<ConnectionCounter> {
        ConnectionCounter::new(caps(total, per_ip))
    }

    /// How many connections from one address each listener admits, in turn.
    fn admitted(counter: &Arc<ConnectionCounter>) -> [usize; 3] {
        let fill = |name: &str| {
            let admit = || counter.admit(&Arc::from(name), [10, 0, 0, 1].into());
            std::iter::from_fn(admit).take(100).collect::<Vec<_>>()
        };
        let permits = ["CLIENTS", "BROKERS", "CONTROLLERS"].map(fill);
        permits.each_ref().map(Vec::len)
    }

    #[test]
    fn clients_at_any_limit_leave_room_for_brokers_and_controllers() {
        assert_eq!(admitted(&counter(5, 50)), [5, 5, 5]);
        assert_eq!(admitted(&counter(50, 3)), [3, 3, 3]);
        let few_descriptors = ConnectionCounter::new(ConnectionCaps {
            descriptors: 10,
            reserved_descriptors: 4,
            ..caps(10, 50)
        });
        assert_eq!(admitted(&few_descriptors), [10, 2, 2]);
        assert_eq!(admitted(&few_descriptors), [10, 2, 2], "after all closed");
    }

    #[test]
    fn caps_hold_and_permits_come_back() {
        let (counter, name) = (counter(3, 2), Arc::from("L"));
        let a: IpAddr = "10.0.0.1".parse().unwrap();
        let b: IpAddr = "10.0.0.2".parse().unwrap();
        let first = counter.admit(&name, a).unwrap();
        let _second = counter.admit(&name, a).unwrap();
        assert!(counter.admit(&name, a).is_none(), "per address");
        let _third = counter.admit(&name, b).unwrap();
        assert!(counter.admit(&name, b).is_none(), "in total");
        drop(first);
        assert!(counter.admit(&name, a).is_some());
    }

    #[test]
    fn ipv6_is_counted_per_network() {
        let (counter, name) = (counter(10, 1), Arc::from("L"));
        let _one = counter
            .admit(&name, "2001:db8::1".parse().unwrap())
            .unwrap();
        assert!(
            counter
                .admit(&name, "2001:db8::2".parse().unwrap())
                .is_none()
        );
        assert!(
            counter
                .admit(&name, "2001:db8:0:1::1".parse().unwrap())
                .is_some()
        );
    }
}

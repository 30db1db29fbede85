//! A relay between the simulated processes, which delays or holds their bytes in each direction.
//!
//! As with TCP, a blocked link loses nothing: its bytes arrive when it opens again, and a new
//! connection needs both directions. The model's own clients bypass the relay.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use parking_lot::Mutex;
use tarn_model::incident::{Arrival, Interruption, Link, TOOL};
use tarn_model::operator::{CtrlC, Milestone};

use crate::system::{self, Epoll, now_ms};

const CLIENT: usize = 0;
const SERVER: usize = 1;
const FETCH: i16 = 1;
/// Long enough for an election.
const ISOLATION_MS: u64 = 6_000;
/// The time between a delayed request and its retry.
const RACE_MS: u64 = 15;

/// `None` in a run whose processes connect directly.
pub(crate) static NETWORK: Mutex<Option<Network>> = Mutex::new(None);

enum Packet {
    Data(Vec<u8>),
    End,
}

/// One end of a connection, and what it has sent.
#[derive(Default)]
struct End {
    process: String,
    /// The server has none until the connection is established.
    socket: Option<UnixStream>,
    /// Undelivered packets, with the time at which each was sent.
    sent: VecDeque<(u64, Packet)>,
    /// `None` while its link to the other end is blocked.
    delay_ms: Option<u64>,
    /// It sends at most so many bytes in a round trip.
    window_bytes: Option<usize>,
    /// When its window allows the next packet.
    next_send_ms: u64,
    has_ended: bool,
}

impl End {
    fn send(&mut self, packet: Packet) {
        let (Packet::Data(bytes), Some(window)) = (&packet, self.window_bytes) else {
            return self.sent.push_back((now_ms(), packet));
        };
        let round_trip_ms = 2 * self.delay_ms.unwrap_or(0);
        for piece in bytes.chunks(window) {
            let sent_ms = self.next_send_ms.max(now_ms());
            self.next_send_ms = sent_ms + round_trip_ms * piece.len() as u64 / window as u64;
            self.sent.push_back((sent_ms, Packet::Data(piece.to_vec())));
        }
    }
}

struct Connection {
    ends: [End; 2],
    port: u16,
    began_ms: u64,
    loses_response: bool,
    has_sent_fetch: bool,
}

impl Connection {
    fn socket(&self, end: usize) -> &UnixStream {
        self.ends[end].socket.as_ref().expect("it is established")
    }

    fn round_trip_ms(&self) -> Option<u64> {
        Some(self.ends[CLIENT].delay_ms? + self.ends[SERVER].delay_ms?)
    }

    fn establish(&mut self, id: usize, epoll: &Epoll) -> io::Result<()> {
        let filler = io::copy(&mut self.socket(CLIENT), &mut io::sink());
        if filler.is_ok() {
            // The client has closed its socket.
            return Err(ErrorKind::TimedOut.into());
        }
        self.ends[SERVER].socket = Some(system::connect_directly(self.port)?);
        for end in [CLIENT, SERVER] {
            epoll.add(self.socket(end), 2 * id + end);
        }
        Ok(())
    }

    /// Delivers the packets of one end that are due, and returns when the next one is.
    fn deliver(&mut self, from: usize) -> Option<u64> {
        let [sender, receiver] = self.ends.get_disjoint_mut([from, 1 - from]).ok()?;
        let mut socket = receiver.socket.as_ref()?;
        loop {
            let (sent_ms, packet) = sender.sent.front_mut()?;
            let due_ms = *sent_ms + sender.delay_ms?;
            if due_ms > now_ms() {
                return Some(due_ms);
            }
            match packet {
                Packet::Data(bytes) => match socket.write(bytes) {
                    Ok(count) if count < bytes.len() => {
                        bytes.drain(..count);
                        continue;
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        return Some(now_ms() + 1);
                    }
                    // A receiver that has closed its socket discards the bytes.
                    Ok(_) | Err(_) => {}
                },
                Packet::End => {
                    socket.shutdown(Shutdown::Write).ok();
                    sender.has_ended = true;
                }
            }
            sender.sent.pop_front();
        }
    }
}

#[derive(Default)]
struct Links {
    faulty: BTreeMap<(String, String), Link>,
    /// The delay and the window of links that are never restored.
    distant: BTreeMap<(String, String), (u64, usize)>,
    /// These machines neither close nor refuse a connection.
    without_power: BTreeSet<String>,
}

impl Links {
    fn apply_to(&self, connection: &mut Connection) {
        let fetch_port = connection.has_sent_fetch.then_some(connection.port);
        for end in [CLIENT, SERVER] {
            let from = connection.ends[end].process.clone();
            let to = connection.ends[1 - end].process.clone();
            let is_off = self.without_power.contains(&from) || self.without_power.contains(&to);
            let pair = (from, to);
            let (distance_ms, window_bytes) = self.distant.get(&pair).copied().unzip();
            connection.ends[end].window_bytes = window_bytes;
            connection.ends[end].delay_ms = match self.faulty.get(&pair) {
                _ if is_off => None,
                Some(Link::Blocked) => None,
                Some(Link::BlockedPort(port)) if *port == connection.port => None,
                Some(Link::BlockedFetches(port)) if fetch_port == Some(*port) => None,
                Some(Link::Slow(delay)) => Some(delay.as_millis() as u64),
                _ => Some(distance_ms.unwrap_or(0)),
            };
        }
    }
}

/// The requests of the running command. Pipelined ones that leave together count once.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) count: usize,
    pub(crate) interruption: Option<(Interruption, usize)>,
    pub(crate) is_killed: bool,
    pub(crate) ctrl_c: Option<CtrlC>,
    /// When the command gets SIGINT.
    pub(crate) signal_ms: Option<u64>,
    pub(crate) apis: BTreeSet<i16>,
}

/// A request that the relay holds back after the command has lost its connection.
struct LateRequest {
    id: usize,
    api_key: i16,
    arrival: Arrival,
}

#[derive(Default)]
pub(crate) struct Network {
    epoll: Epoll,
    /// The process that last bound each port.
    pub(crate) listeners: BTreeMap<u16, String>,
    links: Links,
    /// Indexed by id. A closed connection leaves `None`.
    connections: Vec<Option<Connection>>,
    /// The connections that may have something to deliver.
    busy: Vec<usize>,
    buffer: Vec<u8>,
    pub(crate) restore_ms: Option<u64>,
    pub(crate) tool: Requests,
    /// If set, only the requests of this API are counted and interrupted.
    pub(crate) counted_api: Option<i16>,
    /// No request is counted or interrupted before this one.
    pub(crate) awaited: Option<Milestone>,
    late: Option<LateRequest>,
    /// What each server has sent on the connections that fetch from it.
    pub(crate) fetched_bytes: BTreeMap<String, u64>,
    /// The number of those connections.
    pub(crate) fetching_connections: BTreeMap<String, usize>,
}

impl Network {
    /// Returns the client's socket, which is writable once the connection is established.
    pub(crate) fn connect(&mut self, process: String, port: u16) -> io::Result<UnixStream> {
        let (mut socket, relay) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        relay.set_nonblocking(true)?;
        let client = End {
            process,
            socket: Some(relay),
            ..End::default()
        };
        let server = End {
            process: self.listeners.get(&port).cloned().unwrap_or_default(),
            ..End::default()
        };
        let mut connection = Connection {
            ends: [client, server],
            port,
            began_ms: now_ms(),
            loses_response: false,
            has_sent_fetch: false,
        };
        self.links.apply_to(&mut connection);
        let id = self.connections.len();
        if connection.round_trip_ms() == Some(0) {
            connection.establish(id, &self.epoll)?;
        } else {
            // A socket with a full buffer looks like one that is still connecting.
            while socket.write(&[0; 1 << 16]).is_ok() {}
            self.busy.push(id);
        }
        self.connections.push(Some(connection));
        Ok(socket)
    }

    pub(crate) fn set_link(&mut self, from: &str, to: &str, link: Link) {
        let pair = (from.into(), to.into());
        if let Link::Distant(delay, window_bytes) = link {
            let delay_ms = delay.as_millis() as u64;
            self.links.distant.insert(pair, (delay_ms, window_bytes));
        } else {
            self.links.faulty.insert(pair, link);
        }
        self.apply_links();
    }

    /// Discards what the process has sent, and keeps its peers from noticing its end.
    pub(crate) fn power_off(&mut self, process: &str) {
        self.receive();
        for connection in self.connections.iter_mut().flatten() {
            for end in &mut connection.ends {
                if end.process == process {
                    end.sent.retain(|(_, packet)| matches!(packet, Packet::End));
                }
            }
        }
        self.links.without_power.insert(process.into());
        self.apply_links();
    }

    pub(crate) fn power_on(&mut self, process: &str) {
        if self.links.without_power.remove(process) {
            self.apply_links();
        }
    }

    fn apply_links(&mut self) {
        self.busy.clear();
        for (id, slot) in self.connections.iter_mut().enumerate() {
            if let Some(connection) = slot {
                self.links.apply_to(connection);
                self.busy.push(id);
            }
        }
    }

    /// Moves everything that is due, and returns when there is more to do.
    pub(crate) fn step(&mut self) -> u64 {
        if self.restore_ms.take_if(|time| *time <= now_ms()).is_some() {
            self.links.faulty.clear();
            self.apply_links();
        }
        self.receive();
        let signal_ms = &mut self.tool.signal_ms;
        if signal_ms.take_if(|time| *time <= now_ms()).is_some() {
            system::raise_interrupt();
        }
        let mut next_ms = self.restore_ms.unwrap_or(u64::MAX);
        next_ms = next_ms.min(signal_ms.unwrap_or(u64::MAX));
        for id in std::mem::take(&mut self.busy) {
            if let Some(due_ms) = self.advance(id) {
                next_ms = next_ms.min(due_ms);
                self.busy.push(id);
            }
        }
        next_ms
    }

    fn advance(&mut self, id: usize) -> Option<u64> {
        if self.late.as_ref().is_some_and(|late| late.id == id) {
            return None;
        }
        let connection = self.connections[id].as_mut()?;
        if connection.ends[SERVER].socket.is_none() {
            let due_ms = connection.began_ms + connection.round_trip_ms()?;
            if due_ms > now_ms() {
                return Some(due_ms);
            }
            if connection.establish(id, &self.epoll).is_err() {
                self.connections[id] = None;
            }
            return None;
        }
        let request_ms = connection.deliver(CLIENT);
        let response_ms = connection.deliver(SERVER);
        if connection.ends[CLIENT].has_ended && connection.ends[SERVER].has_ended {
            self.connections[id] = None;
        }
        match (request_ms, response_ms) {
            (Some(request_ms), Some(response_ms)) => Some(request_ms.min(response_ms)),
            _ => request_ms.or(response_ms),
        }
    }

    fn receive(&mut self) {
        self.buffer.resize(1 << 20, 0);
        for token in self.epoll.readable() {
            let id = token / 2;
            let end = token % 2;
            let Some(connection) = &mut self.connections[id] else {
                continue;
            };
            if end == SERVER && connection.loses_response {
                self.connections[id] = None;
                continue;
            }
            let packet = match connection.socket(end).read(&mut self.buffer) {
                Ok(count @ 1..) => Packet::Data(self.buffer[..count].to_vec()),
                Ok(0) | Err(_) => {
                    self.epoll.remove(connection.socket(end));
                    Packet::End
                }
            };
            let api_key = match packet {
                Packet::Data(_) if end == CLIENT => {
                    Some(i16::from_be_bytes([self.buffer[4], self.buffer[5]]))
                }
                _ => None,
            };
            if api_key == Some(FETCH) && !connection.has_sent_fetch {
                connection.has_sent_fetch = true;
                let server = connection.ends[SERVER].process.clone();
                *self.fetching_connections.entry(server).or_default() += 1;
                self.links.apply_to(connection);
            }
            if let Packet::Data(bytes) = &packet
                && end == SERVER
                && connection.has_sent_fetch
            {
                let server = connection.ends[SERVER].process.clone();
                *self.fetched_bytes.entry(server).or_default() += bytes.len() as u64;
            }
            let is_tool = connection.ends[end].process == TOOL;
            connection.ends[end].send(packet);
            if !self.busy.contains(&id) {
                self.busy.push(id);
            }
            if let Some(api_key) = api_key.filter(|_| is_tool) {
                self.release_late_request(id, api_key);
                let frame = &self.buffer[4..];
                self.awaited.take_if(|it| it.is_reached_by(frame));
                self.count_request(id, api_key);
            }
        }
    }

    fn count_request(&mut self, id: usize, api_key: i16) {
        if self.awaited.is_some() || self.counted_api.is_some_and(|counted| counted != api_key) {
            return;
        }
        let tool = &mut self.tool;
        let is_new_api = tool.apis.insert(api_key);
        if let Some(ctrl_c) = tool.ctrl_c.take_if(|it| it.is_due(is_new_api)) {
            tool.signal_ms = Some(now_ms() + ctrl_c.delay_ms);
        }
        let due = tool.interruption.take_if(|(_, at)| *at == tool.count);
        tool.count += 1;
        let (Some((interruption, _)), Some(connection)) = (due, &mut self.connections[id]) else {
            return;
        };
        match interruption {
            Interruption::Kill => tool.is_killed = true,
            Interruption::LoseResponse => connection.loses_response = true,
            Interruption::Delay(arrival) | Interruption::KillAndDelay(arrival) => {
                tool.is_killed = matches!(interruption, Interruption::KillAndDelay(_));
                connection.socket(CLIENT).shutdown(Shutdown::Both).ok();
                self.late = Some(LateRequest {
                    id,
                    api_key,
                    arrival,
                });
            }
            Interruption::IsolateBroker => {
                let broker = connection.ends[SERVER].process.clone();
                for node in BTreeSet::from_iter(self.listeners.values().cloned()) {
                    if node != broker {
                        self.set_link(&broker, &node, Link::Blocked);
                        self.set_link(&node, &broker, Link::Blocked);
                    }
                }
                self.restore_ms = Some(now_ms() + ISOLATION_MS);
            }
        }
    }

    /// Lets the delayed request race with the one that connection `id` has just sent.
    fn release_late_request(&mut self, id: usize, api_key: i16) {
        let Some(late) = self
            .late
            .take_if(|late| late.api_key == api_key && late.id != id)
        else {
            return;
        };
        let order = match late.arrival {
            Arrival::BeforeRetry => [late.id, id],
            Arrival::AfterRetry => [id, late.id],
        };
        for (id, due_ms) in order.into_iter().zip([now_ms(), now_ms() + RACE_MS]) {
            if let Some(connection) = &mut self.connections[id] {
                for (sent_ms, packet) in &mut connection.ends[CLIENT].sent {
                    *sent_ms = match packet {
                        Packet::Data(_) => due_ms,
                        Packet::End => due_ms + RACE_MS,
                    };
                }
            }
        }
        self.busy.push(late.id);
    }
}

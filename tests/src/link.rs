//! A TCP relay in front of a broker. It can delay responses, fail as a dead broker does, move to
//! another broker, and record or change the frames that it relays.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::ports::on_loopback;

/// The longest request that is recorded. Bulk data is only relayed.
const RECORDED_BYTES_MAX: usize = 4096;

/// What a link does with its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Relays them, and holds each read from the broker back for this long.
    Up(Duration),
    /// Closes them, as the host of a killed broker does.
    Closed,
    /// Keeps them open and delivers nothing, as a host without power does.
    Silent,
}

/// Which frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client.
    Requests,
    /// From the broker.
    Responses,
}

/// Gets each frame of one direction without its length, before it is relayed.
type Tap = (Direction, Box<dyn Fn(&mut Vec<u8>) + Send + Sync>);

#[derive(Debug)]
struct State {
    condition: Condition,
    broker: SocketAddr,
    /// Both ends of each connection, by its number.
    open: BTreeMap<u64, [TcpStream; 2]>,
    connections: u64,
    dropped: bool,
}

impl State {
    fn close(&mut self) {
        for end in std::mem::take(&mut self.open).values().flatten() {
            end.shutdown(Shutdown::Both).ok();
        }
    }
}

type Shared = Arc<Mutex<State>>;

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A relay between two ports. It stops when it is dropped.
#[derive(Debug)]
pub struct Link {
    front: SocketAddr,
    state: Shared,
}

impl Link {
    /// Relays connections from `port` to `to`, without a delay. Panics if the port is taken.
    #[must_use]
    pub fn start(port: u16, to: u16) -> Self {
        Self::between(on_loopback(port), on_loopback(to))
    }

    /// As [`Link::start`], with addresses in a network of the test.
    #[must_use]
    pub fn between(front: SocketAddr, to: SocketAddr) -> Self {
        Self::listen(front, to, None)
    }

    /// As [`Link::start`], and passes each frame of one direction through `tap`.
    #[must_use]
    pub fn tapping(
        port: u16,
        to: u16,
        direction: Direction,
        tap: impl Fn(&mut Vec<u8>) + Send + Sync + 'static,
    ) -> Self {
        Self::listen(
            on_loopback(port),
            on_loopback(to),
            Some((direction, Box::new(tap))),
        )
    }

    fn listen(front: SocketAddr, to: SocketAddr, tap: Option<Tap>) -> Self {
        let listener = TcpListener::bind(front).expect("port of the link");
        let state = Arc::new(Mutex::new(State {
            condition: Condition::Up(Duration::ZERO),
            broker: to,
            open: BTreeMap::new(),
            connections: 0,
            dropped: false,
        }));
        let (shared, tap) = (state.clone(), tap.map(Arc::new));
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !lock(&shared).dropped) {
                connect(client, &shared, tap.as_ref()).ok();
            }
        });
        Self { front, state }
    }

    /// The address that clients connect to.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.front.to_string()
    }

    /// The number of connections that were relayed.
    #[must_use]
    pub fn connections(&self) -> u64 {
        lock(&self.state).connections
    }

    /// Changes the condition. Connections that were silent are closed, because they lost bytes.
    pub fn set(&self, condition: Condition) {
        let mut state = lock(&self.state);
        if condition == Condition::Closed || state.condition == Condition::Silent {
            state.close();
        }
        state.condition = condition;
    }

    /// Closes the connections, and relays new ones to another port.
    pub fn to(&self, port: u16) {
        let mut state = lock(&self.state);
        state.broker = on_loopback(port);
        state.close();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.set(Condition::Closed);
        lock(&self.state).dropped = true;
        // Wakes the listener.
        TcpStream::connect(self.front).ok();
    }
}

/// A link that records the requests of its clients.
#[derive(Debug)]
pub struct Recorder {
    _link: Link,
    frames: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Recorder {
    /// Holds each request back for `delay`, as if the broker were far away.
    #[must_use]
    pub fn start(port: u16, to: u16, delay: Duration) -> Self {
        let frames = Arc::new(Mutex::new(Vec::new()));
        let recorded = frames.clone();
        let link = Link::tapping(port, to, Direction::Requests, move |frame| {
            thread::sleep(delay);
            if frame.len() <= RECORDED_BYTES_MAX {
                lock(&recorded).push(frame.clone());
            }
        });
        Self {
            _link: link,
            frames,
        }
    }

    /// The requests since the last call, without their lengths.
    #[must_use]
    pub fn take(&self) -> Vec<Vec<u8>> {
        std::mem::take(&mut lock(&self.frames))
    }
}

fn connect(client: TcpStream, shared: &Shared, tap: Option<&Arc<Tap>>) -> io::Result<()> {
    let mut state = lock(shared);
    if state.condition == Condition::Closed {
        return Ok(());
    }
    let broker = TcpStream::connect(state.broker)?;
    state.connections += 1;
    let number = state.connections;
    for (from, to, direction) in [
        (&client, &broker, Direction::Requests),
        (&broker, &client, Direction::Responses),
    ] {
        to.set_nodelay(true)?;
        let (from, to, shared) = (from.try_clone()?, to.try_clone()?, shared.clone());
        let tap = tap.filter(|tap| tap.0 == direction).cloned();
        thread::spawn(move || {
            relay(&from, &to, direction, tap.as_deref(), &shared).ok();
            let mut state = lock(&shared);
            if state.condition != Condition::Silent {
                to.shutdown(Shutdown::Both).ok();
                state.open.remove(&number);
            }
        });
    }
    state.open.insert(number, [client, broker]);
    Ok(())
}

fn relay(
    mut from: &TcpStream,
    mut to: &TcpStream,
    direction: Direction,
    tap: Option<&Tap>,
    shared: &Shared,
) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    let condition = || lock(shared).condition;
    loop {
        let bytes = match tap {
            Some((_, tap)) => &read_tapped(from, tap)?[..],
            None => match from.read(&mut buffer)? {
                0 => return Ok(()),
                length => &buffer[..length],
            },
        };
        if let (Direction::Responses, Condition::Up(delay)) = (direction, condition()) {
            thread::sleep(delay);
        }
        if condition() != Condition::Silent {
            to.write_all(bytes)?;
        }
    }
}

/// The next frame with its length, as `tap` leaves it.
fn read_tapped(mut from: &TcpStream, tap: &dyn Fn(&mut Vec<u8>)) -> io::Result<Vec<u8>> {
    let mut frame = read_frame(&mut from)?;
    tap(&mut frame);
    Ok(framed(&frame))
}

/// Reads one frame, without its length.
///
/// # Errors
/// The connection fails or ends before the end of the frame.
pub fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame)?;
    Ok(frame)
}

/// The frame with its length in front.
#[must_use]
pub fn framed(frame: &[u8]) -> Vec<u8> {
    [&(frame.len() as u32).to_be_bytes()[..], frame].concat()
}

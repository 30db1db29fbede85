//! A TCP relay in front of a broker that can delay responses, and fail as a dead broker does.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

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

#[derive(Debug)]
struct State {
    condition: Condition,
    open: Vec<TcpStream>,
    dropped: bool,
}

type Shared = Arc<Mutex<State>>;

fn lock(state: &Shared) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A relay between two loopback ports. It stops when it is dropped.
#[derive(Debug)]
pub struct Link {
    port: u16,
    state: Shared,
}

impl Link {
    /// Relays connections from `port` to `to`, without a delay.
    ///
    /// # Panics
    /// When the port is taken.
    #[must_use]
    pub fn start(port: u16, to: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("port of the link");
        let state = Arc::new(Mutex::new(State {
            condition: Condition::Up(Duration::ZERO),
            open: Vec::new(),
            dropped: false,
        }));
        let shared = state.clone();
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !lock(&shared).dropped) {
                connect(client, to, &shared).ok();
            }
        });
        Self { port, state }
    }

    /// The address that clients connect to.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Changes the condition. Connections that were silent are closed, because they lost bytes.
    pub fn set(&self, condition: Condition) {
        let mut state = lock(&self.state);
        if condition == Condition::Closed || state.condition == Condition::Silent {
            for end in state.open.drain(..) {
                end.shutdown(Shutdown::Both).ok();
            }
        }
        state.condition = condition;
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.set(Condition::Closed);
        lock(&self.state).dropped = true;
        // Wakes the listener.
        TcpStream::connect(("127.0.0.1", self.port)).ok();
    }
}

fn connect(client: TcpStream, to: u16, shared: &Shared) -> std::io::Result<()> {
    let mut state = lock(shared);
    if state.condition == Condition::Closed {
        return Ok(());
    }
    let broker = TcpStream::connect(("127.0.0.1", to))?;
    for (from, to, delayed) in [(&client, &broker, false), (&broker, &client, true)] {
        to.set_nodelay(true)?;
        state.open.push(to.try_clone()?);
        let (from, to, shared) = (from.try_clone()?, to.try_clone()?, shared.clone());
        thread::spawn(move || relay(from, to, delayed, &shared));
    }
    Ok(())
}

fn relay(mut from: TcpStream, mut to: TcpStream, delayed: bool, shared: &Shared) {
    let mut buffer = vec![0; 256 << 10];
    let condition = || lock(shared).condition;
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if let (true, Condition::Up(delay)) = (delayed, condition()) {
            thread::sleep(delay);
        }
        if condition() != Condition::Silent && to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    if condition() != Condition::Silent {
        to.shutdown(Shutdown::Both).ok();
    }
}

//! A relay in front of an S3 store on loopback, which counts the requests and delays each once.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

const METHODS: [&[u8]; 4] = [b"GET /", b"PUT /", b"POST /", b"DELETE /"];

#[derive(Default)]
struct State {
    delay_ms: AtomicU64,
    requests: AtomicU64,
    is_dropped: AtomicBool,
}

pub(super) struct Relay {
    port: u16,
    state: Arc<State>,
}

/// A client sends a request only after the previous response, so each begins a read.
fn forward_requests(
    mut client: &TcpStream,
    mut store: &TcpStream,
    state: &State,
) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = client.read(&mut buffer)?;
        if read == 0 {
            return store.shutdown(Shutdown::Both);
        }
        if METHODS.iter().any(|it| buffer[..read].starts_with(it)) {
            state.requests.fetch_add(1, Relaxed);
            thread::sleep(Duration::from_millis(state.delay_ms.load(Relaxed)));
        }
        store.write_all(&buffer[..read])?;
    }
}

fn connect(client: TcpStream, to: u16, state: Arc<State>) -> io::Result<()> {
    let store = TcpStream::connect(("127.0.0.1", to))?;
    client.set_nodelay(true)?;
    store.set_nodelay(true)?;
    let (mut from, mut back) = (store.try_clone()?, client.try_clone()?);
    thread::spawn(move || forward_requests(&client, &store, &state));
    thread::spawn(move || {
        io::copy(&mut from, &mut back).and_then(|_| back.shutdown(Shutdown::Both))
    });
    Ok(())
}

impl Relay {
    pub(super) fn start(to: u16) -> io::Result<Relay> {
        let (listener, state) = (TcpListener::bind("127.0.0.1:0")?, Arc::<State>::default());
        let relay = Relay {
            port: listener.local_addr()?.port(),
            state: state.clone(),
        };
        thread::spawn(move || {
            let clients = listener.incoming().flatten();
            for client in clients.take_while(|_| !state.is_dropped.load(Relaxed)) {
                connect(client, to, state.clone()).ok();
            }
        });
        Ok(relay)
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn set_delay(&self, delay: Duration) {
        self.state.delay_ms.store(delay.as_millis() as u64, Relaxed);
    }

    pub(super) fn requests(&self) -> u64 {
        self.state.requests.load(Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.is_dropped.store(true, Relaxed);
        // Wakes the listener.
        TcpStream::connect(("127.0.0.1", self.port)).ok();
    }
}

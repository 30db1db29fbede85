//! Relays between HAProxy and Kafka that hold each application at the request of its cut.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use tarn_tests::link::{Direction, Link};
use tarn_tests::ports::free_port;

use super::plan::Cut;

/// Positions in a request header.
const CORRELATION_ID_AT: usize = 4;
const CLIENT_ID_AT: usize = 10;
/// A response does not name its client. So the request of an [`Cut::After`] gets a correlation id
/// of these bytes, followed by the index of its trap.
const MARK: [u8; 3] = *b"cut";

#[derive(Debug)]
struct Trap {
    client_prefix: String,
    cut: Cut,
    is_reached: bool,
}

#[derive(Default)]
struct Traps {
    armed: Mutex<Vec<Trap>>,
    cleared: Condvar,
}

impl Traps {
    fn inspect_request(&self, request: &mut [u8]) {
        let mut traps = self.armed.lock().unwrap();
        let client_id = &request[CLIENT_ID_AT..];
        let is_its_trap = |trap: &Trap| client_id.starts_with(trap.client_prefix.as_bytes());
        let Some(index) = traps.iter().position(is_its_trap) else {
            return;
        };
        let key = i16::from_be_bytes([request[0], request[1]]);
        match traps[index].cut {
            Cut::Before(api) if api as i16 == key => traps[index].is_reached = true,
            Cut::After(api) if api as i16 == key => {
                let correlation_id = &mut request[CORRELATION_ID_AT..];
                correlation_id[..MARK.len()].copy_from_slice(&MARK);
                correlation_id[MARK.len()] = index as u8;
            }
            _ => {}
        }
        if traps[index].is_reached {
            self.hold(traps);
        }
    }

    fn inspect_response(&self, response: &[u8]) {
        let Some([index, ..]) = response.strip_prefix(&MARK) else {
            return;
        };
        let mut traps = self.armed.lock().unwrap();
        if let Some(trap) = traps.get_mut(usize::from(*index)) {
            trap.is_reached = true;
        }
        self.hold(traps);
    }

    fn hold(&self, traps: MutexGuard<'_, Vec<Trap>>) {
        drop(self.cleared.wait_while(traps, |traps| !traps.is_empty()));
    }
}

/// What it holds is never delivered.
pub(super) struct Cutter {
    pub(super) ports: [u16; 3],
    links: Vec<Link>,
    traps: Arc<Traps>,
}

impl Cutter {
    pub(super) fn start(brokers: [u16; 3]) -> Cutter {
        let traps = Arc::new(Traps::default());
        let ports = brokers.map(|_| free_port());
        let mut links = Vec::new();
        for (front, broker) in ports.into_iter().zip(brokers) {
            let middle = free_port();
            let shared = traps.clone();
            let tap = move |frame: &mut Vec<u8>| shared.inspect_request(frame);
            links.push(Link::tapping(front, middle, Direction::Requests, tap));
            let shared = traps.clone();
            let tap = move |frame: &mut Vec<u8>| shared.inspect_response(frame);
            links.push(Link::tapping(middle, broker, Direction::Responses, tap));
        }
        Cutter {
            ports,
            links,
            traps,
        }
    }

    /// From the cut on, no request of a client with this prefix reaches Kafka.
    pub(super) fn arm(&self, client_prefix: &str, cut: Cut) {
        self.traps.armed.lock().unwrap().push(Trap {
            client_prefix: client_prefix.into(),
            cut,
            is_reached: false,
        });
    }

    pub(super) fn check_reached(&self) -> Result<(), String> {
        let traps = self.traps.armed.lock().unwrap();
        match traps.iter().find(|trap| !trap.is_reached) {
            Some(trap) => Err(format!("{trap:?}")),
            None => Ok(()),
        }
    }
}

impl Drop for Cutter {
    fn drop(&mut self) {
        self.links.clear();
        self.traps.armed.lock().unwrap().clear();
        self.traps.cleared.notify_all();
    }
}

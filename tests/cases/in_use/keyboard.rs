//! A relay in front of Tarn that counts the requests of a command, and presses Ctrl-C at one.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tarn_model::operator::{CtrlC, Milestone};
use tarn_tests::link::{Direction, Link};

/// The requests of one command to Tarn.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) count: usize,
    pub(super) is_interrupted: bool,
    ctrl_c: Option<CtrlC>,
    /// No request counts toward the Ctrl-C before this one.
    awaited: Option<Milestone>,
    apis: BTreeSet<i16>,
    /// The command, once its signal is under way.
    pid: Option<Pid>,
}

/// Does nothing if the command ends within the `delay`.
fn signal(shared: &Mutex<Requests>, delay: Duration) {
    thread::sleep(delay);
    let mut requests = shared.lock().expect("not poisoned");
    if let Some(pid) = requests.pid.take() {
        requests.is_interrupted = kill_process(pid, Signal::INT).is_ok();
    }
}

pub(super) struct Keyboard {
    link: Link,
    requests: Arc<Mutex<Requests>>,
}

impl Keyboard {
    /// Relays connections from `front` to a listener of Tarn that advertises `front`. Each command
    /// must write its process id to the `pid_file` before it connects.
    pub(super) fn start(front: u16, port: u16, pid_file: PathBuf) -> Keyboard {
        let requests = Arc::new(Mutex::new(Requests::default()));
        let shared = requests.clone();
        let link = Link::tapping(front, port, Direction::Requests, move |frame| {
            let api_key = i16::from_be_bytes([frame[0], frame[1]]);
            let mut requests = shared.lock().expect("not poisoned");
            requests.count += 1;
            requests.awaited.take_if(|it| it.is_reached_by(frame));
            if requests.awaited.is_some() {
                return;
            }
            let is_new_api = requests.apis.insert(api_key);
            if let Some(ctrl_c) = requests.ctrl_c.take_if(|it| it.is_due(is_new_api)) {
                let text = fs::read_to_string(&pid_file).expect("the id of the command");
                requests.pid = text.trim().parse().ok().and_then(Pid::from_raw);
                let shared = shared.clone();
                thread::spawn(move || signal(&shared, Duration::from_millis(ctrl_c.delay_ms)));
            }
        });
        Keyboard { link, requests }
    }

    pub(super) fn bootstrap(&self) -> String {
        self.link.bootstrap()
    }

    /// Applies to the next command with a Ctrl-C.
    pub(super) fn count_from(&self, milestone: Option<Milestone>) {
        self.requests.lock().expect("not poisoned").awaited = milestone;
    }

    /// Prepares for the next command, and returns the requests since the last call.
    pub(super) fn reset(&self, ctrl_c: Option<CtrlC>) -> Requests {
        let mut requests = self.requests.lock().expect("not poisoned");
        let next = Requests {
            ctrl_c,
            awaited: ctrl_c.and(requests.awaited),
            ..Requests::default()
        };
        std::mem::replace(&mut requests, next)
    }
}

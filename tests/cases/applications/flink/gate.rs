//! Keeps one commit of a completed checkpoint from reaching the broker.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use kafka_protocol::messages::{ApiKey, EndTxnRequest, RequestHeader};
use kafka_protocol::protocol::{Decodable, HeaderVersion};

/// How long a commit waits for that of the other subtask, which may have nothing to commit.
const PAIRING: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, PartialEq)]
enum State {
    #[default]
    Open,
    Armed,
    /// The commit of this transactional id waits for that of the other subtask.
    Waiting(String),
    Holding(String),
}

/// Once armed, it waits for a checkpoint in which both subtasks commit, and passes only one commit.
/// The output is then exact only if a restore of that checkpoint commits the other transaction.
#[derive(Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

/// The transactional id, if the request is a commit.
fn committed_id(mut frame: &[u8]) -> Option<String> {
    let field = |at: usize| i16::from_be_bytes([frame[at], frame[at + 1]]);
    let (key, version) = (field(0), field(2));
    if key != ApiKey::EndTxn as i16 {
        return None;
    }
    RequestHeader::decode(&mut frame, EndTxnRequest::header_version(version)).unwrap();
    let request = EndTxnRequest::decode(&mut frame, version).unwrap();
    let id = request.transactional_id.to_string();
    request.committed.then_some(id)
}

impl Gate {
    /// Returns when the request may go on.
    pub(super) fn pass(&self, frame: &[u8]) {
        let Some(id) = committed_id(frame) else {
            return;
        };
        let (waiting, holding) = (State::Waiting(id.clone()), State::Holding(id));
        let mut state = self.state.lock().unwrap();
        match &*state {
            State::Armed => {
                *state = waiting.clone();
                let paired = (self.changed).wait_timeout_while(state, PAIRING, |it| *it == waiting);
                state = paired.unwrap().0;
                if *state == waiting {
                    *state = State::Armed;
                }
            }
            State::Waiting(first) => {
                *state = State::Holding(first.clone());
                self.changed.notify_all();
            }
            State::Open | State::Holding(_) => {}
        }
        drop(self.changed.wait_while(state, |it| *it == holding));
    }

    pub(super) fn arm(&self) {
        *self.state.lock().unwrap() = State::Armed;
    }

    /// The transactional id whose commit is held.
    pub(super) fn held(&self) -> Result<String, String> {
        match &*self.state.lock().unwrap() {
            State::Holding(id) => Ok(id.clone()),
            other => Err(format!("{other:?}")),
        }
    }

    pub(super) fn open(&self) {
        *self.state.lock().unwrap() = State::Open;
        self.changed.notify_all();
    }
}

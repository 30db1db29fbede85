//! Whether this node follows an active controller, and what a client gets while it does not.

use std::time::{Duration, Instant};

use tarn_client::{ControllerContact, HostPort};
use tarn_types::NodeId;

use crate::{Controller, ControllerError};

/// Finding a new leader can take a fetch timeout and this many election timeouts.
const ELECTION_TIMEOUTS: i64 = 3;

tokio::task_local! {
    static FOR_CLIENT: ();
}

/// The active controller, as far as this node hears from it and has replayed its epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Active {
    Local,
    Remote(NodeId, HostPort),
    Missing { since: Instant },
}

/// Runs the handler of a client's request. Once the controller has been missing for as long as a
/// decision would wait, the handler's decisions fail at once, so that the client can try another
/// broker. The node's own decisions have no such alternative, and keep waiting.
pub fn for_client<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    FOR_CLIENT.scope((), handler)
}

impl Controller {
    /// Whether this node's metadata is current.
    pub fn contact(&self) -> ControllerContact {
        let settings = &self.settings;
        let ballots_ms = settings
            .election_timeout_ms
            .saturating_mul(ELECTION_TIMEOUTS);
        let election_ms = settings.fetch_timeout_ms.saturating_add(ballots_ms);
        let election = Duration::from_millis(election_ms.unsigned_abs());
        match self.missing_for() {
            None => ControllerContact::Current,
            Some(missing) if missing < election => ControllerContact::Electing,
            Some(_) => ControllerContact::Lost,
        }
    }

    fn missing_for(&self) -> Option<Duration> {
        match *self.shared.active.borrow() {
            Active::Missing { since } => Some(since.elapsed()),
            Active::Local | Active::Remote(..) => None,
        }
    }

    /// Applies the rule of [`for_client`] before a decision is queued.
    pub(crate) fn check_contact(&self) -> Result<(), ControllerError> {
        let is_for_client = FOR_CLIENT.try_with(|()| ()).is_ok();
        match self.missing_for() {
            Some(missing) if is_for_client && missing >= self.settings.decision_timeout() => {
                Err(ControllerError::NoContact {
                    node: self.settings.me(),
                    seconds: missing.as_secs(),
                })
            }
            _ => Ok(()),
        }
    }
}

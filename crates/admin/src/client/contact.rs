//! What a command does when no reachable broker has a controller: a report carries a warning, and
//! a change is neither planned nor reported as complete.

use std::sync::Once;

use tarn_client::{ClientError, ContactCheck, Peer};

use super::Admin;
use crate::error::AdminError;
use crate::events::Events;

const NO_CONTROLLER: &str = "No reachable broker has contact with an active controller";
const REMEDY: &str = "Check that a majority of the controllers is running and reachable";

fn stale_warning(broker: &Peer) -> String {
    format!("{NO_CONTROLLER}, so the metadata of {broker} may be out of date. {REMEDY}")
}

/// A check that warns once.
pub(crate) fn contact_check(events: Events) -> ContactCheck {
    let warned = Once::new();
    ContactCheck::new(move |broker| warned.call_once(|| events.warn(stale_warning(broker))))
}

impl Admin {
    /// The warning for a report that may come from stale metadata.
    pub fn stale_warning(&self) -> Option<String> {
        self.cluster.stale_broker().as_ref().map(stale_warning)
    }

    /// Fails unless a broker has a controller, or gets one soon.
    pub(crate) async fn require_controller(&self) -> Result<(), AdminError> {
        match self.cluster.await_controller().await {
            Err(ClientError::NoController(_)) => {
                Err(AdminError::Retriable(format!("{NO_CONTROLLER}. {REMEDY}")))
            }
            outcome => Ok(outcome?),
        }
    }
}

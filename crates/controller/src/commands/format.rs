//! Checks that every controller supports a format before it is finalized. Brokers are checked by
//! their registrations (`plan/features.rs`); controllers do not register, so each one is asked.

use std::time::Duration;

use tarn_metadata::FORMAT_VERSION;
use tarn_wire::ErrorCode;

use crate::quorum::active;
use crate::{ApiError, Controller};

/// Maximum wait for one controller.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

impl Controller {
    /// Fails (95) unless every voter is reachable and supports this format.
    pub(super) async fn check_voters_support(&self, level: i16) -> Result<(), ApiError> {
        let reject = |reason: String| {
            let message = format!("cannot raise {FORMAT_VERSION} to {level}: {reason}");
            Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message))
        };
        let voters = self.voters().ids();
        if voters.is_empty() {
            return reject("the active controller is unreachable".to_owned());
        }
        let addresses = self.voter_addresses();
        for id in voters.into_iter().filter(|id| *id != self.settings.me()) {
            let Some((_, address)) = addresses.iter().find(|(voter, _)| *voter == id) else {
                return reject(format!("controller {id} has no known address"));
            };
            let asked =
                active::supported_levels(&self.settings, id, address.clone(), FORMAT_VERSION);
            let problem = match tokio::time::timeout(RESPONSE_MAX, asked).await {
                Ok(Ok((min, max))) if (min..=max).contains(&level) => continue,
                Ok(Ok(_)) => "does not support it; upgrade it first".to_owned(),
                Ok(Err(error)) => format!("is unreachable ({error})"),
                Err(_) => "does not respond".to_owned(),
            };
            return reject(format!("controller {id} {problem}"));
        }
        Ok(())
    }
}

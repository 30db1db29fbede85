//! Raises the format level only if the nodes support it. Brokers are checked by their
//! registrations. Controllers do not register, so each one is asked.

use std::time::Duration;

use tarn_metadata::{FORMAT_LATEST, FORMAT_OLDEST, FORMAT_VERSION, Image};
use tarn_types::NodeId;
use tarn_wire::ErrorCode;

use crate::plan::{MigrationError, plan_migration};
use crate::quorum::active;
use crate::{ApiError, Controller, Ctx};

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
        for id in voters {
            let problem = match self.newest_format(id).await {
                Ok(newest) if newest >= level => continue,
                Ok(_) => "does not support it; upgrade it first".to_owned(),
                Err(unreachable) => unreachable,
            };
            return reject(format!("controller {id} {problem}"));
        }
        Ok(())
    }

    /// Raises the format level to the oldest one at which this node's broker runs, and returns once
    /// the local image has it. A voter that does not respond is no obstacle, unless it is the
    /// active controller. If it has an earlier release, it halts when it reads the level.
    ///
    /// # Errors
    /// While an earlier release runs, or when the decision cannot be committed.
    pub async fn migrate_format(&self) -> Result<(), MigrationError> {
        if self.image().allows_format(FORMAT_OLDEST) {
            return Ok(());
        }
        let active = self.quorum_status().await?.leader;
        for id in self.voters().ids() {
            match self.newest_format(id).await {
                Ok(newest) if newest < FORMAT_OLDEST => return Err(MigrationError::OlderNode(id)),
                Err(reason) if active == Some(id) => {
                    return Err(MigrationError::UnknownRelease { id, reason });
                }
                Ok(_) | Err(_) => {}
            }
        }
        let own = self.settings.me();
        let decide = move |image: &Image, _: &mut Ctx| Ok((plan_migration(image, own)?, ()));
        self.submit("migrate the format", decide).await
    }

    /// The newest format level of a voter, or why it is unknown.
    async fn newest_format(&self, id: NodeId) -> Result<i16, String> {
        if id == self.settings.me() {
            return Ok(FORMAT_LATEST);
        }
        let mut addresses = self.voter_addresses().into_iter();
        let address = addresses.find(|(voter, _)| *voter == id);
        let (_, address) = address.ok_or("has no known address")?;
        let asked = active::supported_levels(&self.settings, id, address, FORMAT_VERSION);
        match tokio::time::timeout(RESPONSE_MAX, asked).await {
            Ok(Ok((_, newest))) => Ok(newest),
            Ok(Err(error)) => Err(format!("is unreachable ({error})")),
            Err(_) => Err("does not respond".to_owned()),
        }
    }
}

//! Checks that every controller supports a format before it is finalized. Brokers are checked by
//! their registrations (`plan/features.rs`); controllers do not register, so each one is asked.

use std::time::Duration;

use tarn_metadata::{
    FORMAT_CHECKED, FORMAT_LATEST, FORMAT_VERSION, Image, NEW_CLUSTER_FEATURES, feature_records,
};
use tarn_types::NodeId;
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
        for id in voters {
            let problem = match self.supports(id, level).await {
                Ok(true) => continue,
                Ok(false) => "does not support it; upgrade it first".to_owned(),
                Err(unreachable) => unreachable,
            };
            return reject(format!("controller {id} {problem}"));
        }
        Ok(())
    }

    /// Gives a cluster without brokers and topics the newest feature levels that its running
    /// controllers support. It gets none if one of them runs 0.1.0 or Apache Kafka.
    ///
    /// # Errors
    /// When the decision cannot be committed.
    pub async fn finalize_if_new(&self) -> Result<(), ApiError> {
        let is_new = |image: &Image| {
            let is_empty = image.brokers().is_empty() && image.topics().iter().next().is_none();
            is_empty && image.feature(FORMAT_VERSION) == 0
        };
        if !is_new(&self.image()) {
            return Ok(());
        }
        let mut format = FORMAT_LATEST;
        for id in self.voters().ids() {
            while self.supports(id, format).await == Ok(false) {
                if format == FORMAT_CHECKED {
                    return Ok(());
                }
                format -= 1;
            }
        }
        let finalized = self.submit("finalize a new cluster", move |image, _| {
            let mut records = Vec::new();
            if is_new(image) {
                for (name, level) in NEW_CLUSTER_FEATURES {
                    let level = if name == FORMAT_VERSION {
                        format
                    } else {
                        level
                    };
                    records.extend(feature_records(name, level));
                }
            }
            Ok((records, ()))
        });
        finalized.await
    }

    /// Whether a voter supports a format, or why that is unknown.
    async fn supports(&self, id: NodeId, level: i16) -> Result<bool, String> {
        if id == self.settings.me() {
            return Ok(true);
        }
        let mut addresses = self.voter_addresses().into_iter();
        let address = addresses.find(|(voter, _)| *voter == id);
        let (_, address) = address.ok_or("has no known address")?;
        let asked = active::supported_levels(&self.settings, id, address, FORMAT_VERSION);
        match tokio::time::timeout(RESPONSE_MAX, asked).await {
            Ok(Ok((min, max))) => Ok((min..=max).contains(&level)),
            Ok(Err(error)) => Err(format!("is unreachable ({error})")),
            Err(_) => Err("does not respond".to_owned()),
        }
    }
}

//! The health of a partition, which the status, the verdict and the console share.

use serde::Serialize;
use tarn_mirror_model::state::MirrorState;

use crate::describe::PartitionRow;

/// How much attention a partition needs, most first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Health {
    /// It is FAILED.
    Failed,
    /// It should be copied, but is not.
    Stalled,
    /// An operator has paused it.
    Paused,
    /// It is between two states.
    Changing,
    /// It is being copied.
    Ok,
    /// It accepts writes.
    FailedOver,
}

impl PartitionRow {
    /// The health, and the reason if records are not being copied.
    pub fn health(&self) -> (Health, Option<&str>) {
        match (self.state, self.error_message.as_deref()) {
            (MirrorState::Failed, error) => (Health::Failed, error),
            (MirrorState::Stopped, _) => (Health::FailedOver, None),
            (MirrorState::Paused, _) => {
                (Health::Paused, Some("paused: new records are not copied"))
            }
            (_, Some(error)) => (Health::Stalled, Some(error)),
            (MirrorState::Unknown, None) => {
                (Health::Stalled, Some("no leader has reported its state"))
            }
            (MirrorState::Mirroring, None) if self.tarn.lag_unknown_since_ms.is_some() => {
                let reason = "the lag is unknown because the source has not responded";
                (Health::Stalled, Some(reason))
            }
            (MirrorState::Mirroring, None) => (Health::Ok, None),
            _ => (Health::Changing, None),
        }
    }
}

//! The verdict on a mirror, with which the status, the check, the previews and the console lead:
//! what is the case, what would be lost, and the next command.

mod sentences;
mod situation;

use std::fmt;

use serde::Serialize;

use self::sentences::Facts;
pub use self::sentences::UndoOffer;
pub use self::situation::Situation;
use crate::client::Admin;
use crate::describe::{Description, NoticeRow, PartitionRow};
use crate::error::AdminError;

/// Brokers whose addresses are given to clients.
const ADDRESSES_MAX: usize = 3;

/// The verdict on one mirror. Only `situation` and `command` are meant for programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MirrorVerdict {
    /// The class of the state.
    pub situation: Situation,
    /// What is the case.
    pub state: String,
    /// What a failover of all topics would lose, or has lost.
    pub loss: Option<String>,
    /// What to do. It ends with a colon if a command follows.
    pub advice: String,
    /// The next command.
    pub command: Option<String>,
    /// What to undo, if that is the next command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoOffer>,
}

impl fmt::Display for MirrorVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.state)?;
        if let Some(loss) = &self.loss {
            writeln!(f, "{loss}")?;
        }
        match &self.command {
            Some(command) => writeln!(f, "{} {command}", self.advice),
            None => writeln!(f, "{}", self.advice),
        }
    }
}

impl MirrorVerdict {
    /// The verdict on a mirror with these sorted `rows`. `address` is this cluster's, for clients.
    pub fn new(
        mirror: &str,
        rows: &[PartitionRow],
        notices: &[NoticeRow],
        address: &str,
    ) -> MirrorVerdict {
        let situation = Situation::of(rows, notices);
        let facts = Facts {
            situation,
            mirror,
            rows,
            notices,
        };
        let (advice, command) = facts.advice(address);
        MirrorVerdict {
            situation,
            state: facts.state(),
            loss: facts.loss(),
            advice,
            command,
            undo: facts.undo(),
        }
    }

    /// Names the safer step, unless a failover is what the situation calls for.
    pub fn failover_warning(&self) -> Option<String> {
        use Situation::*;
        let is = match self.situation {
            Healthy | NeedsAttention | Lagging | Rejected | PartlyUnreachable => "is",
            Paused | Stalled | CredentialsUnusable => "may be",
            Empty | SourceDown | FailedOver | SplitBrain | FailingBack | FailedBack => return None,
        };
        Some(format!(
            "The source {is} up. Its producers can keep writing after a failover, and those \
             records stay at the source (a split brain). tarn mirror promote waits for them, and \
             loses nothing."
        ))
    }
}

/// What remains to be done after a failover. `address` is this cluster's, for clients.
pub fn steps_after_failover(mirror: &str, address: &str) -> Vec<String> {
    vec![
        "Keep clients away from the old source. A failover does not fence it.".into(),
        "If anything was lost, delete the state directories of Kafka Streams applications, and \
         rewind offsets that are stored outside Kafka to the end of the copy, unless an offset \
         gap covers the loss."
            .into(),
        format!(
            "Restart the applications with bootstrap.servers={address}, or point their DNS name \
             at this cluster. Consumers resume at their synced offsets."
        ),
        format!("Keep the mirror. When Kafka is back: tarn mirror failback {mirror} --all"),
    ]
}

impl Admin {
    /// The advertised addresses of some brokers, on the listener that this client uses.
    pub fn client_address(&self) -> String {
        let brokers = self.cluster.view().brokers.into_values();
        let addresses = brokers.map(|broker| broker.address.to_string());
        Vec::from_iter(addresses.take(ADDRESSES_MAX)).join(",")
    }

    /// The current verdict on a mirror.
    pub async fn verdict(&self, mirror: &str) -> Result<MirrorVerdict, AdminError> {
        let description = self.describe(Some(mirror)).await?;
        Ok(self.verdict_of(mirror, &description).await)
    }

    /// The verdict for a `description` of all topics of this mirror.
    pub(crate) async fn verdict_of(
        &self,
        mirror: &str,
        description: &Description,
    ) -> MirrorVerdict {
        let Description { rows, notices, .. } = description;
        let mut verdict = MirrorVerdict::new(mirror, rows, notices, &self.client_address());
        if verdict.situation.is_after_failover() && verdict.loss.is_none() && self.is_tarn() {
            verdict.loss = self.recorded_loss(mirror).await.headline();
        }
        verdict
    }
}

#[cfg(test)]
mod tests;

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
use crate::client_access::ClientAccess;
use crate::describe::{Description, NoticeRow, PartitionRow};
use crate::error::AdminError;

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
    /// Where the applications connect. It is known only after a failover.
    #[serde(skip)]
    pub clients: ClientAccess,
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
            clients: ClientAccess::default(),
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

/// What remains to be done after a failover.
pub fn steps_after_failover(mirror: &str, clients: &ClientAccess) -> Vec<String> {
    vec![
        "Keep clients away from the old source. A failover does not fence it.".into(),
        "If anything was lost, delete the state directories of Kafka Streams applications, and \
         rewind offsets that are stored outside Kafka to the end of the copy, unless an offset \
         gap covers the loss."
            .into(),
        clients.standby.clone().unwrap_or_else(|| {
            format!(
                "Restart the applications with bootstrap.servers={}, or point their DNS name at \
                 this cluster. Consumers resume at their synced offsets.",
                clients.address
            )
        }),
        format!("To save lost records once Kafka is back: tarn mirror salvage {mirror} --all"),
        format!("Keep the mirror. When Kafka is back: tarn mirror failback {mirror} --all"),
    ]
}

impl Admin {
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
        let clients = match Situation::of(rows, notices) {
            Situation::FailedOver | Situation::SplitBrain => {
                self.client_access(mirror, false).await
            }
            _ => ClientAccess::default(),
        };
        let mut verdict = MirrorVerdict::new(mirror, rows, notices, &clients.address);
        if clients.is_closed {
            verdict.state += " A standby listener is closed, so applications cannot connect.";
        }
        verdict.clients = clients;
        if verdict.situation.is_after_failover() && verdict.loss.is_none() && self.is_tarn() {
            let loss = self.recorded_loss(mirror).await;
            verdict.loss = loss.headline();
            if loss.lost() > Some(0) {
                verdict.advice = format!(
                    "While the source has the lost records, tarn mirror salvage {mirror} --all \
                     saves them. {}",
                    verdict.advice
                );
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests;

//! The JSON field `situation`, which scripts and the console read. It is derived from the facts
//! and the diagnosis, and decides neither the diagnosis nor the advice. Pure.

use serde::Serialize;
use tarn_mirror_model::notice::Cause;

use super::diagnosis::Diagnosis;
use super::facts::{Facts, SourceFault};
use crate::health::Health;

/// What is the case with a mirror. While it has topics that have not failed over, they decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Situation {
    /// It has no topics.
    Empty,
    /// It is up to date.
    Healthy,
    /// It is up to date, but has a notice that is a problem.
    NeedsAttention,
    /// It is copying, and has not caught up.
    Lagging,
    /// Some topics are paused.
    Paused,
    /// Some partitions are not copied, for a reason other than the connection.
    Stalled,
    /// The source is up, but authentication or the TLS handshake fails.
    Rejected,
    /// The mirror cannot load its credentials.
    CredentialsUnusable,
    /// Some brokers reach the source, and others do not.
    PartlyUnreachable,
    /// No broker reaches the source.
    SourceDown,
    /// All topics have failed over.
    FailedOver,
    /// They have, and the source still accepts writes.
    SplitBrain,
    /// A failback has begun, and the topics are not mirrored yet.
    FailingBack,
}

impl Situation {
    pub(super) fn of(facts: &Facts<'_>, diagnosis: Diagnosis) -> Situation {
        let is_unready = match diagnosis {
            Diagnosis::NoQuorum => true,
            // The situation does not depend on `--strict`.
            Diagnosis::NotReady => facts.failing_item().is_none_or(|item| !item.is_warning),
            // The way back precedes this failing check, but does not make the mirror ready.
            _ => facts.leads_with_way_back() && !facts.failing_ids().is_empty(),
        };
        match facts.source_fault() {
            Some(SourceFault::Rejected) => Situation::Rejected,
            Some(SourceFault::CredentialsUnusable) => Situation::CredentialsUnusable,
            Some(SourceFault::PartlyUnreachable) => Situation::PartlyUnreachable,
            Some(SourceFault::Down) => Situation::SourceDown,
            None if facts.rows.is_empty() => Situation::Empty,
            None if facts.is_after_failover() => match facts.notice_since_failover() {
                Some(Cause::SplitBrain) => Situation::SplitBrain,
                Some(_) => Situation::FailingBack,
                None => Situation::FailedOver,
            },
            None if facts.is_stalled() => Situation::Stalled,
            None if facts.has_health(Health::Paused) => Situation::Paused,
            None if facts.is_lagging() => Situation::Lagging,
            None if facts.has_problem() || is_unready => Situation::NeedsAttention,
            None => Situation::Healthy,
        }
    }

    /// Whether no broker can use the source, which a promote and a complete check need.
    pub fn lacks_source(self) -> bool {
        use Situation::{CredentialsUnusable, Rejected, SourceDown};
        matches!(self, Rejected | CredentialsUnusable | SourceDown)
    }

    /// Whether every topic has failed over.
    pub fn is_after_failover(self) -> bool {
        use Situation::{FailedOver, FailingBack, SplitBrain};
        matches!(self, FailedOver | SplitBrain | FailingBack)
    }
}

//! Classifies a mirror by the states of its partitions and its notices. Pure.

use serde::Serialize;
use tarn_client::ConnectFault;
use tarn_mirror_model::notice::Cause;
use tarn_mirror_model::state::MirrorState;

use crate::describe::{NoticeRow, PartitionRow};
use crate::health::Health;

/// A mirror whose oldest uncopied record is younger than this is up to date.
const CURRENT_LAG_MS_MAX: i64 = 5_000;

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
    /// A failback has begun and not finished.
    FailingBack,
    /// Topics are back on Kafka, and not mirrored yet.
    FailedBack,
}

/// Whether the partition has not failed over, and is not doing so.
pub(super) fn is_active(row: &PartitionRow) -> bool {
    row.state != MirrorState::Stopped && !row.is_removed()
}

impl Situation {
    /// The situation of the mirror that has these `rows`, sorted by topic, and `notices`.
    pub fn of(rows: &[PartitionRow], notices: &[NoticeRow]) -> Situation {
        let active = Vec::from_iter(rows.iter().filter(|row| is_active(row)));
        if rows.is_empty() {
            return Situation::Empty;
        } else if active.is_empty() {
            return Situation::after_failover(notices);
        }
        let has = |health| active.iter().any(|row| row.health().0 == health);
        let has_fault = |fault| {
            active
                .iter()
                .any(|row| row.tarn.source_fault == Some(fault))
        };
        let is_current = |row: &&PartitionRow| {
            row.lag == 0 || (row.lag > 0 && (0..CURRENT_LAG_MS_MAX).contains(&row.lag_ms))
        };
        // A broker without credentials knows nothing about the source, so the others decide.
        let faults = [
            ConnectFault::Rejected,
            ConnectFault::NoResponse,
            ConnectFault::Credentials,
        ];
        match faults.into_iter().find(|fault| has_fault(*fault)) {
            Some(ConnectFault::Rejected) => Situation::Rejected,
            Some(ConnectFault::Credentials) => Situation::CredentialsUnusable,
            Some(ConnectFault::NoResponse) if has(Health::Ok) => Situation::PartlyUnreachable,
            Some(ConnectFault::NoResponse) => Situation::SourceDown,
            None if has(Health::Failed) || has(Health::Stalled) => Situation::Stalled,
            None if has(Health::Paused) => Situation::Paused,
            None if !active.iter().all(is_current) => Situation::Lagging,
            None if notices.iter().any(NoticeRow::is_problem) => Situation::NeedsAttention,
            None => Situation::Healthy,
        }
    }

    fn after_failover(notices: &[NoticeRow]) -> Situation {
        let has = |cause| notices.iter().any(|row| row.notice.cause == cause);
        if has(Cause::SplitBrain) {
            Situation::SplitBrain
        } else if has(Cause::FailbackUnfinished) {
            Situation::FailingBack
        } else if has(Cause::FailbackVerified) {
            Situation::FailedBack
        } else {
            Situation::FailedOver
        }
    }

    /// Whether no broker can use the source, which a promote and a complete check need.
    pub fn lacks_source(self) -> bool {
        use Situation::{CredentialsUnusable, Rejected, SourceDown};
        matches!(self, Rejected | CredentialsUnusable | SourceDown)
    }

    /// Whether every topic has failed over.
    pub fn is_after_failover(self) -> bool {
        use Situation::{FailedBack, FailedOver, FailingBack, SplitBrain};
        matches!(self, FailedOver | SplitBrain | FailingBack | FailedBack)
    }
}

//! Decides which fact about a mirror matters most. Pure.

use serde::Serialize;
use tarn_mirror_model::notice::Cause;

use super::facts::{Facts, SourceFault};
use crate::health::Health;

/// What decides the advice. Each has a simulation that follows that advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Diagnosis {
    /// This cluster has no active controller, so no command can change anything.
    NoQuorum,
    /// The mirror has no topics.
    Empty,
    /// The source has not responded since `bootstrap.servers` was changed, or it advertises an
    /// address of another cluster.
    WrongAddress,
    /// The mirror cannot load its credentials, or the source rejects them.
    BadCredentials,
    /// No broker of the source responds.
    SourceDown,
    /// The source responds, but cannot serve or replicate some partitions.
    SourceDegraded,
    /// Only some brokers of this cluster reach the source.
    PartlyUnreachable,
    /// An undo is running, or has stopped before its end.
    UnfinishedUndo,
    /// Records or topics were deleted, and Tarn can return them.
    Deletion,
    /// A partition is FAILED.
    Failed,
    /// A partition is not copied for another reason.
    Stalled,
    /// A topic is paused.
    Paused,
    /// An item of the readiness check fails.
    NotReady,
    /// The mirror has not caught up.
    Lagging,
    /// A notice is a problem.
    Problems,
    /// Nothing needs to be done.
    Healthy,
    /// Topics that were created on Tarn during an outage are neither copied nor released.
    NewTopics,
    /// The source has not responded since the failover, or the final loss is unknown.
    AwaitingSource,
    /// No failed-over topic was used on Tarn, and the source has more of their records.
    MirrorAgain,
    /// The source can mirror, so a mirror there returns the topics.
    ReverseMirror,
    /// The source has accepted writes since the failover, and is not fenced.
    SplitBrain,
    /// A failback has begun, and has not mirrored its topics again.
    FailingBack,
    /// A failback has created the topics on Kafka, so they must be mirrored from the start.
    Rebuilt,

    /// The failover has left records at the source, and no salvage has saved them.
    Unsalvaged,
    /// The fence at the source prevents a failback.
    Fenced,
    /// Topics have failed over, and can fail back.
    FailedOver,
}

impl Diagnosis {
    /// The first condition that holds decides.
    pub(super) fn of(facts: &Facts<'_>) -> Diagnosis {
        let fault = facts.source_fault();
        let is_down = fault == Some(SourceFault::Down);
        let has_moved = facts.memory.former_bootstrap.is_some();
        if !facts.has_quorum {
            Diagnosis::NoQuorum
        } else if facts.wrong_advertised_address().is_some() {
            Diagnosis::WrongAddress
        } else if facts.rows.is_empty() && !facts.has_notice(Cause::UndoUnfinished) {
            Diagnosis::Empty
        } else if has_moved && (is_down || facts.is_stalled()) {
            Diagnosis::WrongAddress
        } else if let Some(SourceFault::Rejected | SourceFault::CredentialsUnusable) = fault {
            Diagnosis::BadCredentials
        } else if is_down {
            Diagnosis::SourceDown
        } else if facts.leads_with_unfinished_undo() {
            Diagnosis::UnfinishedUndo
        } else if facts.undo().is_some() {
            Diagnosis::Deletion
        } else if facts.is_after_failover() {
            Diagnosis::after_failover(facts)
        } else if facts.outage().is_some() || facts.has_notice(Cause::SourceUnreplicated) {
            Diagnosis::SourceDegraded
        } else if fault == Some(SourceFault::PartlyUnreachable) {
            Diagnosis::PartlyUnreachable
        } else if facts.has_health(Health::Failed) {
            Diagnosis::Failed
        } else if facts.has_health(Health::Stalled) {
            Diagnosis::Stalled
        } else if facts.has_health(Health::Paused) {
            Diagnosis::Paused
        } else if facts.leads_with_way_back() {
            Diagnosis::after_failover(facts)
        } else if !facts.returning_new_topics().is_empty() {
            Diagnosis::NewTopics
        } else if !facts.unjoined_copies().is_empty() && facts.failed_over_topics().is_empty() {
            Diagnosis::Rebuilt
        } else if !facts.failing_ids().is_empty() {
            Diagnosis::NotReady
        } else if facts.is_lagging() {
            Diagnosis::Lagging
        } else if facts.has_problem() {
            Diagnosis::Problems
        } else if facts.has_notice(Cause::NewTopic) {
            Diagnosis::NewTopics
        } else {
            Diagnosis::Healthy
        }
    }

    /// The next step of the topics that have failed over.
    pub(super) fn after_failover(facts: &Facts<'_>) -> Diagnosis {
        let rebuilt = facts.rebuilt_topics();
        let is_awaited = !facts.awaited_topics().is_empty();
        if !facts.topics_to_mirror_again().is_empty() {
            Diagnosis::MirrorAgain
        } else if facts.has_open_split() && !is_awaited {
            Diagnosis::SplitBrain
        } else if !facts.returning_topics().0.is_empty() {
            Diagnosis::FailingBack
        } else if rebuilt == facts.failed_over_topics() && facts.has_notice(Cause::NewTopic) {
            Diagnosis::NewTopics
        } else if !rebuilt.is_empty() {
            Diagnosis::Rebuilt
        } else if is_awaited {
            Diagnosis::AwaitingSource
        } else if facts.needs_reverse_mirror() {
            Diagnosis::ReverseMirror
        } else if facts.needs_salvage() {
            Diagnosis::Unsalvaged
        } else if !facts.fenced_topics().is_empty() {
            Diagnosis::Fenced
        } else {
            Diagnosis::FailedOver
        }
    }

    /// Whether the advised command is a failover.
    pub fn advises_failover(self) -> bool {
        matches!(self, Diagnosis::SourceDown | Diagnosis::SourceDegraded)
    }
}

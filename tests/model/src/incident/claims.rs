//! The kinds of failure that an incident reports.

use crate::requests::Result;

/// A promise of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// A record that was acknowledged with `acks=all`, or consumed, stays at its offset.
    Records,
    /// A mirror truncates nothing while its source loses nothing.
    Truncation,
    /// A connected majority serves reads and writes, and a repaired cluster gets back in sync.
    Availability,
    /// A mirror catches up with a source that accepts writes, and accepts none itself.
    Mirroring,
    /// A failover needs no more than a write does. Any command succeeds on repaired clusters.
    Completion,
    /// A command that exits with 0 has had its effect, and any other has an error in its JSON.
    Outcome,
    /// A mirror that is reported as healthy or ready has all but the latest records.
    Freshness,
    /// No command reports that equal logs differ.
    Difference,
    /// A failover keeps exactly the records below the offset that it reports.
    Loss,
    /// A consistent failover keeps each transaction whole.
    Transactions,
    /// A switchover leaves no record behind.
    Switchover,
    /// A failback copies each record once and in order.
    Failback,
    /// A group that moves to the other cluster skips no record.
    Positions,
    /// A standby listener is open from a failover until its failback, and at no other time.
    Standby,
    /// A salvage returns exactly the committed records that the destination lacks.
    Salvage,
    /// A report has every miss, and counts no time as met that was not measured.
    Report,
    /// The verdict names the trouble, and its advice resolves it.
    Advice,
}

impl Claim {
    pub(super) fn violated(self, detail: impl std::fmt::Display) -> String {
        format!("{self:?}: {detail}")
    }

    pub(super) fn require(self, holds: bool, detail: impl std::fmt::Display) -> Result {
        match holds {
            true => Ok(()),
            false => Err(self.violated(detail)),
        }
    }
}

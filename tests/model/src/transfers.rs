//! The model of a second workload, in a mirror of its own: transactions across topics.
//!
//! Transfer `n` writes a debit and a credit and commits input offset `n`, in one transaction. A
//! second group commits the same offset afterwards, like an at-least-once application.

use crate::requests::{Log, Record, Result, Transaction};
use crate::state::Side;

/// The name of their mirror.
pub(crate) const TRANSFERS: &str = "transfers";
/// Records in the input topic, and so the most transfers in a generation.
pub(crate) const INPUTS: i64 = 40;
/// The stems of the topic names.
pub(crate) const INPUT: &str = "input";
pub(crate) const OUTPUTS: [&str; 2] = ["debit", "credit"];
/// The group that commits in the transaction, and the one that commits after it.
pub(crate) const GROUPS: [&str; 2] = ["exactly-once", "at-least-once"];

/// A step of this workload. Its side is the destination of the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransferStep {
    /// Creates new topics, mirrors them, and waits until transactions are tracked.
    Begin,
    Transfer(Transaction),
    /// Pauses one output, so that it lags behind the other.
    Pause(&'static str),
    Resume,
    Verify,
    FailOver {
        consistent: bool,
        /// The source's nodes are killed for the time of the failover.
        kills_source: bool,
        /// A node of the destination that is killed and restarted right after the command.
        crash: Option<i32>,
    },
}

/// One generation of topics, from its creation to its failover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfers {
    pub(crate) generation: usize,
    pub(crate) destination: Side,
    /// The number of transfers that the source has committed.
    pub(crate) committed: i64,
    /// The number that were seen on the destination with their offset. They must survive.
    pub(crate) synced: i64,
    /// The paused output, and `committed` when it was paused.
    pub(crate) paused: Option<(&'static str, i64)>,
}

impl Transfers {
    /// The name of a topic or group of this generation.
    pub(crate) fn name(&self, stem: &str) -> String {
        format!("{stem}-{}", self.generation)
    }

    /// A pattern for all its topics.
    pub(crate) fn topics(&self) -> String {
        self.name(".*")
    }
}

/// What the applications would find on a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    /// The offset of each of [`GROUPS`], or 0.
    pub(crate) offsets: [i64; 2],
    /// The number of visible records in each of [`OUTPUTS`].
    pub(crate) outputs: [i64; 2],
}

impl Found {
    pub(crate) fn all(count: i64) -> Self {
        Self {
            offsets: [count; 2],
            outputs: [count; 2],
        }
    }

    /// What holds at all times, and after any failover.
    pub(crate) fn check_nothing_skipped(&self) -> Result {
        let is_covered = self.offsets.iter().max() <= self.outputs.iter().min();
        let error = || format!("an offset is ahead of its output: {self:?}");
        is_covered.then_some(()).ok_or_else(error)
    }

    /// What holds after a consistent failover.
    pub(crate) fn check_whole(&self) -> Result {
        self.check_nothing_skipped()?;
        let is_whole = self.outputs == [self.offsets[0]; 2];
        let error = || format!("a transfer is torn: {self:?}");
        is_whole.then_some(()).ok_or_else(error)
    }
}

/// The number of transfers in an output, which must be the first ones, each once and in order.
pub(crate) fn count_transfers(log: &Log) -> Result<i64> {
    let keys = log.records.iter().map(|(_, it)| it.key);
    let is_prefix = keys.eq((Record::FIRST_COMMITTED..).take(log.records.len()));
    let count = is_prefix.then_some(log.records.len() as i64);
    count.ok_or_else(|| format!("transfers are missing or repeated: {:?}", log.records))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_transfers_and_skipped_input_are_rejected() {
        let verdicts = |offsets, outputs| {
            let found = Found { offsets, outputs };
            [found.check_nothing_skipped(), found.check_whole()].map(|it| it.is_ok())
        };
        assert_eq!(verdicts([2, 1], [2, 2]), [true, true]);
        assert_eq!(verdicts([2, 2], [3, 2]), [true, false]);
        assert_eq!(verdicts([1, 1], [2, 2]), [true, false]);
        assert_eq!(verdicts([3, 2], [3, 2]), [false, false]);
        assert_eq!(verdicts([2, 3], [2, 2]), [false, false]);
    }
}

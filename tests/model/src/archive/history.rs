//! The states that the topic has had, and the restore points that must still have them. Pure.

use std::collections::BTreeSet;

use super::claims::require;
use crate::ledger::Ledger;
use crate::requests::{Log, Result};

/// The model of a partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Partition {
    /// The log start offset.
    pub(super) start: i64,
    /// The committed records, including those that were deleted or compacted away.
    pub(super) written: Ledger,
}

impl Partition {
    pub(super) fn of(log: &Log) -> Self {
        Self {
            start: log.start,
            written: Ledger::of(log),
        }
    }

    pub(super) fn live(&self) -> Ledger {
        self.written.starting_at(self.start)
    }
}

/// Whether both have the same records in the same order, or the same table, at whatever offsets.
pub(super) fn is_same_content(found: &Ledger, expected: &Ledger, is_compacted: bool) -> bool {
    match is_compacted {
        true => found.table() == expected.table(),
        false => found.0.values().eq(expected.0.values()),
    }
}

/// The topic at one time.
#[derive(Clone, Debug)]
pub(super) struct State {
    /// When the change that led to it began, in epoch ms.
    pub(super) since_ms: i64,
    pub(super) is_compacted: bool,
    pub(super) partitions: Vec<Partition>,
}

impl State {
    pub(super) fn check(&self, logs: &[Log]) -> Result {
        require(
            logs.len() == self.partitions.len(),
            "partitions are missing",
        )?;
        for (index, (partition, log)) in self.partitions.iter().zip(logs).enumerate() {
            let named = |error| format!("partition {index}: {error}");
            if log.start != partition.start {
                return Err(named(format!(
                    "starts at {}, not {}",
                    log.start, partition.start
                )));
            }
            partition
                .live()
                .check(log, self.is_compacted)
                .map_err(named)?;
        }
        Ok(())
    }
}

/// Checks that each log is as in one of the states up to `time_ms`. A point can fall into a change,
/// so partitions may differ in their state, and a deletion may be incomplete.
pub(super) fn check_any(states: &[State], time_ms: i64, logs: &[Log]) -> Result {
    let earlier = || states.iter().filter(|state| state.since_ms <= time_ms);
    for (index, log) in logs.iter().enumerate() {
        let has_start = |state: &State| log.start <= state.partitions[index].start;
        let has_log = |state: &State| {
            let partition = &state.partitions[index];
            let expected = partition.written.starting_at(log.start);
            expected.check(log, state.is_compacted).is_ok()
        };
        let detail = format_args!("partition {index} never had {log:?}");
        require(earlier().any(has_start) && earlier().any(has_log), detail)?;
    }
    Ok(())
}

/// How far a restore point is known to have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    OnDisk,
    Uploaded,
    /// It is in the copy of the bucket too.
    Replicated,
    /// A fault may have destroyed its last copy.
    Lost,
    Purged,
}

/// A restore point whose state is known.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    pub(super) time_ms: i64,
    pub(super) expiry_ms: i64,
    pub(super) state: State,
    pub(super) stage: Stage,
    /// The nodes that were running then, and still have their disks. A drain leaves it empty,
    /// because any node may get the only copy.
    pub(super) holders: BTreeSet<i32>,
    pub(super) is_drained: bool,
}

impl Mark {
    /// A point that is about to expire may do so during the restore.
    pub(super) fn has_expired(&self, now_ms: i64) -> bool {
        const MARGIN_MS: i64 = 300_000;
        now_ms + MARGIN_MS > self.expiry_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::Record;

    fn log(offsets: std::ops::Range<i64>) -> Log {
        let record = |offset| Record {
            id: offset as u32,
            key: 0,
            tombstone: false,
        };
        Log {
            start: offsets.start,
            records: offsets.map(|offset| (offset, record(offset))).collect(),
            ..Log::default()
        }
    }

    #[test]
    fn a_restore_must_equal_a_state_that_is_not_later_than_its_point() {
        let state = |since_ms, offsets| State {
            since_ms,
            is_compacted: false,
            partitions: vec![Partition::of(&log(offsets))],
        };
        let states = [state(10, 0..2), state(20, 0..4), state(30, 3..4)];
        for (time_ms, offsets, is_valid) in [
            (15, 0..2, true),
            (15, 0..4, false),
            (25, 0..3, false),
            (25, 3..4, false),
            (35, 3..4, true),
            (35, 4..4, false),
        ] {
            let result = check_any(&states, time_ms, &[log(offsets)]);
            assert_eq!(result.is_ok(), is_valid, "{time_ms}: {result:?}");
        }
    }
}

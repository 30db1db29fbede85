//! Finds the outcome of a hanging transaction in its coordinator's log. Pure.
//!
//! The coordinator's current state proves nothing: it is that of the producer's last transaction,
//! and many transactions can share a producer epoch.

use tarn_wire::messages::TransactionLogValue;

use crate::brokers::Key;

const ONGOING: i8 = 1;
const PREPARE_COMMIT: i8 = 2;
const PREPARE_ABORT: i8 = 3;

/// The records of a producer in one partition that no marker follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OpenRecords {
    pub(super) key: Key,
    pub(super) producer_id: i64,
    pub(super) first_epoch: i16,
    pub(super) last_epoch: i32,
    pub(super) first_timestamp: i64,
    pub(super) last_timestamp: i64,
}

/// The marker that the coordinator should have written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decision {
    pub(super) is_commit: bool,
    pub(super) producer_epoch: i16,
}

/// Accepts only the producer's last transaction in the partition, and only if it can have written
/// all of the open records, and no earlier one can have written any.
pub(super) struct Search {
    open: OpenRecords,
    /// The earliest time of a record that no earlier transaction in the partition can have written.
    not_before_ms: Option<i64>,
    /// The epoch of the current transaction, once it includes the partition.
    ongoing_epoch: Option<i16>,
    pub(super) decision: Option<Decision>,
}

impl Search {
    pub(super) fn new(open: OpenRecords) -> Search {
        Search {
            open,
            not_before_ms: None,
            ongoing_epoch: None,
            decision: None,
        }
    }

    /// Compaction has removed records here, which may have been the producer's.
    pub(super) fn skip_gap(&mut self) {
        *self = Search::new(self.open.clone());
    }

    /// Takes the next record of the log.
    pub(super) fn add(&mut self, value: &TransactionLogValue) {
        if value.producer_id != self.open.producer_id {
            return;
        }
        let time_ms = value.transaction_last_update_timestamp_ms;
        let not_before_ms = *self.not_before_ms.get_or_insert(time_ms);
        let (name, index) = &self.open.key;
        let mut topics = value.transaction_partitions.iter().flatten();
        if !topics.any(|topic| topic.topic == *name && topic.partition_ids.contains(index)) {
            return;
        }
        match value.transaction_status {
            ONGOING => {
                self.ongoing_epoch = Some(value.producer_epoch);
                self.decision = None;
            }
            PREPARE_COMMIT | PREPARE_ABORT => {
                let open = &self.open;
                let is_commit = value.transaction_status == PREPARE_COMMIT;
                let has_epoch = self.ongoing_epoch.take() == Some(open.first_epoch)
                    && open.last_epoch == i32::from(open.first_epoch);
                // Only a producer with an epoch for each transaction gets a new one by a commit.
                let owns_epoch = is_commit && value.producer_epoch > open.first_epoch;
                let period = not_before_ms..=time_ms;
                let is_in_period =
                    period.contains(&open.first_timestamp) && period.contains(&open.last_timestamp);
                self.decision = (has_epoch && (owns_epoch || is_in_period)).then_some(Decision {
                    is_commit,
                    producer_epoch: value.producer_epoch,
                });
                self.not_before_ms = Some(time_ms.saturating_add(1));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::transaction_log_value::PartitionsSchema;

    use super::*;

    /// A transaction: its topic, its decision, its epoch before and after, its start and its end.
    type Transaction = (&'static str, i8, [i16; 2], [i64; 2]);

    fn search(log: &[Transaction]) -> Search {
        let mut search = Search::new(OpenRecords {
            key: ("t".into(), 0),
            producer_id: 0,
            first_epoch: 3,
            last_epoch: 3,
            first_timestamp: 12,
            last_timestamp: 18,
        });
        for (topic, decision, epochs, times) in log {
            for (step, status) in [ONGOING, *decision].into_iter().enumerate() {
                search.add(&TransactionLogValue {
                    producer_epoch: epochs[step],
                    transaction_status: status,
                    transaction_last_update_timestamp_ms: times[step],
                    transaction_partitions: Some(vec![PartitionsSchema {
                        topic: (*topic).into(),
                        partition_ids: vec![0],
                        ..Default::default()
                    }]),
                    ..Default::default()
                });
            }
        }
        search
    }

    #[test]
    fn only_the_transaction_that_wrote_the_records_decides() {
        let commit = |topic, times| (topic, PREPARE_COMMIT, [3, 3], times);
        let abort = |topic, times| (topic, PREPARE_ABORT, [3, 3], times);
        let own = commit("t", [10, 20]);
        let cases = [
            (vec![], None),
            (vec![abort("t", [1, 5]), own], Some(true)),
            (vec![own, abort("other", [30, 40])], Some(true)),
            (vec![own, abort("t", [30, 40])], None),
            (vec![own, ("t", ONGOING, [3, 3], [30, 40])], None),
            (vec![commit("t", [1, 5])], None),
            (vec![commit("other", [10, 20])], None),
            (vec![abort("t", [10, 14]), commit("t", [15, 20])], None),
            (vec![("t", PREPARE_COMMIT, [4, 4], [10, 20])], None),
            (vec![("t", PREPARE_COMMIT, [3, 4], [30, 40])], Some(true)),
            (vec![("t", PREPARE_ABORT, [3, 4], [30, 40])], None),
            (vec![("t", PREPARE_ABORT, [3, 4], [10, 20])], Some(false)),
        ];
        for (log, expected) in cases {
            let mut search = search(&log);
            let is_commit = search.decision.map(|decision| decision.is_commit);
            assert_eq!(is_commit, expected, "{log:?}");
            search.skip_gap();
            assert_eq!(search.decision, None);
        }
    }
}

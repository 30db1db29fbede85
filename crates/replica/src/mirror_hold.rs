//! What the replica of a mirror partition keeps, so that a failover can still go back to a
//! consistent point.

use std::time::Duration;

use tarn_log::PartitionLog;
use tokio::time::Instant;

use crate::partition::Partition;

/// The time that the mirror's coordinator has to send the hold of a log that was opened.
const OPENED_WAIT: Duration = Duration::from_secs(20);
/// The time that it has to send the hold for a partition's first transaction.
const TRANSACTION_WAIT: Duration = Duration::from_secs(10);

/// What the mirror's coordinator tells a replica to keep.
#[derive(Clone, Copy, Debug)]
pub struct MirrorHold {
    /// Only records below this offset are compacted. `None` if the coordinator has seen no
    /// transaction in the partition.
    pub compact_below: Option<i64>,
    /// The log start offset does not pass this offset.
    pub delete_below: i64,
    /// The hold ends by itself unless it is renewed.
    pub until: Instant,
}

impl MirrorHold {
    /// Holds are not stored. A log that is opened keeps everything until it can have been told.
    pub(crate) fn provisional(log: &PartitionLog) -> Option<MirrorHold> {
        (log.log_end_offset() > 0).then(|| MirrorHold {
            compact_below: Some(0),
            delete_below: 0,
            until: Instant::now() + OPENED_WAIT,
        })
    }
}

/// Transactional records that the coordinator may not have scanned yet.
#[derive(Clone, Copy, Debug)]
struct Unscanned {
    first_offset: i64,
    until: Instant,
}

/// The transactions of the last [`TRANSACTION_WAIT`], and of at most one more.
///
/// Only appends count, not offsets, because a truncated log gets other records at the same offsets.
#[derive(Debug, Default)]
pub(crate) struct RecentTransactions {
    oldest: Option<Unscanned>,
    /// All that were found while `oldest` waited.
    later: Option<Unscanned>,
}

impl RecentTransactions {
    /// Adds those that were `found` at an offset, and returns the first offset that still waits.
    fn advance(&mut self, found: Option<i64>, now: Instant) -> Option<i64> {
        while self.oldest.is_some_and(|oldest| oldest.until <= now) {
            self.oldest = self.later.take();
        }
        if let Some(offset) = found {
            let slot = match self.oldest {
                None => &mut self.oldest,
                Some(_) => &mut self.later,
            };
            *slot = Some(Unscanned {
                first_offset: slot.map_or(offset, |known| known.first_offset.min(offset)),
                until: now + TRANSACTION_WAIT,
            });
        }
        let waiting = self.oldest.iter().chain(&self.later);
        waiting.map(|records| records.first_offset).min()
    }
}

impl Partition {
    /// Replaces the hold of this replica.
    pub fn set_mirror_hold(&self, hold: Option<MirrorHold>) {
        *self.mirror_hold.lock() = hold;
    }

    /// Whether a hold keeps the log start offset below `offset`.
    pub fn holds_records_below(&self, offset: i64) -> bool {
        (self.mirror_hold()).is_some_and(|it| it.delete_below < offset)
    }

    /// Returns the offset from which neither the cleaner nor a repair may compact the log now.
    ///
    /// A partition gets a hold only after the coordinator has scanned a transaction in it. Without
    /// one, the call that finds new transactions starts their wait for it.
    pub fn poll_compaction_limit(&self) -> i64 {
        // Read first, so that a transaction which is appended now is beyond the limit.
        let log_end = self.log().log_end_offset();
        let unscanned = {
            let mut recent = self.recent_transactions.lock();
            recent.advance(self.log().take_new_transactions(), Instant::now())
        };
        if !self.is_mirrored() {
            return i64::MAX;
        }
        let held = self.mirror_hold().and_then(|hold| hold.compact_below);
        held.or(unscanned).unwrap_or(log_end)
    }

    pub(crate) fn mirror_hold(&self) -> Option<MirrorHold> {
        let hold = (*self.mirror_hold.lock())?;
        (self.is_mirrored() && Instant::now() < hold.until).then_some(hold)
    }

    fn is_mirrored(&self) -> bool {
        self.membership().is_some_and(|member| !member.stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_transaction_waits_and_a_steady_flow_does_not_stop_the_cleaner() {
        let (mut recent, start) = (RecentTransactions::default(), Instant::now());
        let mut at = |seconds, found| recent.advance(found, start + Duration::from_secs(seconds));
        assert_eq!(at(0, None), None);
        assert_eq!(at(1, Some(100)), Some(100));
        assert_eq!(at(5, Some(120)), Some(100));
        assert_eq!(at(9, Some(130)), Some(100));
        assert_eq!(at(11, Some(140)), Some(120));
        assert_eq!(at(19, None), Some(140));
        // After a truncation.
        assert_eq!(at(20, Some(50)), Some(50));
        assert_eq!(at(29, None), Some(50));
        assert_eq!(at(30, None), None);
    }
}

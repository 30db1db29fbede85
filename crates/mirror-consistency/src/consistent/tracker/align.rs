//! Matches the COMMIT markers of a partition to the transactions that list it.
//!
//! A marker carries only a producer id and epoch. Without KIP-890 many transactions share those, so
//! markers are counted: one that ends records belongs to the next transaction. An empty marker may
//! be a repeat instead, and one below the floor may belong to a transaction that was never seen.
//! After those the count is a range, which the source's high watermarks narrow again.

use std::collections::BTreeMap;

use super::log::{Log, Owner};
use super::point::Wait;
use super::{LogId, Match, Producer, Tracker};

/// The markers cannot belong to the transactions.
#[derive(Debug, PartialEq, Eq)]
struct Contradiction;

#[derive(Clone, Copy, Debug)]
struct LaneMarker {
    /// Its index in [`Log::commits`].
    index: usize,
    offset: i64,
    /// It may belong to the same transaction as the previous marker, or to an untracked one.
    is_optional: bool,
}

#[derive(Clone, Copy, Debug)]
struct LaneListing {
    sequence: u64,
    index: usize,
    after: i64,
    before: i64,
    /// The coordinator may still abort it. A later commit then has markers just like its own.
    may_abort: bool,
}

/// The unmatched markers and transactions of one producer epoch in one partition, in order.
#[derive(Debug, Default)]
struct Lane {
    markers: Vec<LaneMarker>,
    listings: Vec<LaneListing>,
}

impl Lane {
    /// Each result says that so many markers belong to exactly so many transactions.
    fn align(&self, log: &Log) -> Result<Vec<(usize, usize)>, Contradiction> {
        let written_below = |end: i64| self.listings.partition_point(|it| it.before <= end);
        let offset_of = |at: usize| self.markers.get(at).map_or(log.scanned, |it| it.offset);
        if written_below(offset_of(0)) > 0 {
            return Err(Contradiction);
        }
        let decided = self.listings.partition_point(|it| !it.may_abort);
        let (mut fewest, mut most, mut exact) = (0, 0, Vec::new());
        for (at, marker) in self.markers.iter().enumerate() {
            fewest += usize::from(!marker.is_optional);
            fewest = fewest.max(written_below(offset_of(at + 1)));
            most += 1;
            let begun = self
                .listings
                .partition_point(|it| it.after <= marker.offset);
            if marker.offset < log.horizon || begun < self.listings.len() {
                most = most.min(begun);
            }
            if fewest > most {
                return Err(Contradiction);
            }
            // An abort before a marker below the horizon would have been read.
            let known = match marker.offset < log.horizon {
                true => self.listings.len(),
                false => decided,
            };
            if fewest == most && most <= known {
                exact.push((at + 1, most));
            }
        }
        Ok(exact)
    }
}

impl Tracker {
    fn lanes(&self) -> BTreeMap<(LogId, Producer), Lane> {
        let mut lanes = BTreeMap::<_, Lane>::new();
        for (&sequence, transaction) in &self.transactions {
            let listings = transaction.listings.iter().enumerate();
            for (index, it) in listings.filter(|it| it.1.state == Match::Waiting) {
                let lane = lanes.entry((it.log, transaction.producer)).or_default();
                lane.listings.push(LaneListing {
                    sequence,
                    index,
                    after: it.after,
                    before: it.before,
                    may_abort: !transaction.is_complete && !transaction.has_own_epoch,
                });
            }
        }
        for (id, log) in self.logs.iter() {
            let commits = log.commits.iter().enumerate();
            for (index, it) in commits.filter(|it| it.1.owner == Owner::Unmatched) {
                let lane = lanes.entry((*id, it.producer)).or_default();
                let first = lane.listings.first().filter(|_| lane.markers.is_empty());
                let is_named =
                    first.is_some_and(|it| self.transactions[&it.sequence].has_own_epoch);
                lane.markers.push(LaneMarker {
                    index,
                    offset: it.marker,
                    is_optional: !is_named && (it.records.is_none() || it.marker < log.floor),
                });
            }
        }
        lanes
    }

    /// Fails with the producer and partition of a contradiction.
    pub(super) fn match_markers(&mut self) -> Result<(), Wait> {
        for ((id, producer), lane) in self.lanes() {
            let Some(log) = self.logs.get_mut(&id) else {
                continue;
            };
            let Ok(aligned) = lane.align(log) else {
                return Err(self.wait(producer.id, id));
            };
            let mut done = (0, 0);
            for exact in aligned {
                let markers = &lane.markers[done.0..exact.0];
                let listings = &lane.listings[done.1..exact.1];
                done = exact;
                // Transactions whose markers cannot be told apart are kept together.
                let last = listings.last().map(|it| it.sequence);
                let mut records_end = -1;
                for marker in markers {
                    let commit = &mut log.commits[marker.index];
                    commit.owner = last.map_or(Owner::Kept, Owner::Transaction);
                    records_end = commit.records.as_ref().map_or(records_end, |it| it.end);
                }
                for (it, with) in listings.iter().zip(last.into_iter().cycle()) {
                    if let Some(transaction) = self.transactions.get_mut(&it.sequence) {
                        transaction.listings[it.index].state = Match::Found { records_end, with };
                    }
                }
            }
        }
        Ok(())
    }
}

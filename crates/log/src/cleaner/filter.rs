//! Decides what a run of the cleaner keeps of each batch. It must see the batches in log order from
//! the log start. No I/O.

use std::collections::HashMap;

use tarn_records::{
    BatchHeader, BatchView, ControlType, KeyedRecord, OpenedBatch, RecordsError,
    parse_control_record,
};

use super::OffsetMap;
use super::plan::{Fate, stays};
use crate::error::LogError;
use crate::producers::Producers;
use crate::types::AbortedTxn;

/// A batch that is larger than this, or whose records are, stays as it is: a run works in bounded
/// memory.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 20;

/// Aborted transactions by producer: first offset and offset of the marker.
#[derive(Default)]
pub(crate) struct AbortedRanges(HashMap<i64, Vec<(i64, i64)>>);

impl AbortedRanges {
    /// Takes transactions in the order of their markers.
    pub(crate) fn new(transactions: &[AbortedTxn]) -> AbortedRanges {
        let mut ranges = AbortedRanges::default();
        for t in transactions {
            let of_producer = ranges.0.entry(t.producer_id).or_default();
            of_producer.push((t.first_offset, t.last_offset));
        }
        ranges
    }

    pub(crate) fn covers(&self, h: &BatchHeader) -> bool {
        h.is_transactional()
            && self.0.get(&h.producer_id).is_some_and(|ranges| {
                // By marker, and they do not overlap: the first that ends behind the batch is the
                // only one that can hold it.
                let at = ranges.partition_point(|(_, marker)| *marker < h.base_offset);
                ranges
                    .get(at)
                    .is_some_and(|(first, _)| *first <= h.base_offset)
            })
    }
}

/// What becomes of a batch.
pub(crate) enum Verdict {
    Stays,
    Replaced(Vec<u8>),
    Goes,
}

/// Keeps some tombstones beyond their delete horizon, which is not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TombstoneHold {
    /// Applies to the tombstones at or above this offset.
    pub from_offset: i64,
    /// How much longer they are kept.
    pub extra_ms: i64,
}

/// When tombstones and transaction markers are removed (KIP-534).
pub(crate) struct Expiry {
    pub(crate) now_ms: i64,
    pub(crate) delete_retention_ms: i64,
    /// Nothing expires at or above this offset.
    pub(crate) below: i64,
    /// A delete horizon at or above this offset was set by another log's cleaner. It is set again,
    /// because readers of this log could see the deleted values until now.
    pub(crate) foreign_from: i64,
    /// The latest delete horizon of what this run has left to expire, held tombstones aside.
    pub(crate) pending: Option<i64>,
    pub(crate) hold: Option<TombstoneHold>,
    /// The latest delete horizon of the held tombstones.
    pub(crate) pending_held: Option<i64>,
}

impl Expiry {
    fn horizon(&self, h: &BatchHeader) -> Option<i64> {
        (h.has_delete_horizon() && h.base_offset < self.foreign_from).then_some(h.base_timestamp)
    }

    /// How long the tombstones of a batch are kept beyond its horizon.
    fn held_ms(&self, h: &BatchHeader) -> Option<i64> {
        let hold = self.hold?;
        (!h.is_control() && h.last_offset() >= hold.from_offset).then_some(hold.extra_ms)
    }

    fn has_passed(&self, h: &BatchHeader) -> bool {
        let due_ms = self.now_ms.saturating_sub(self.held_ms(h).unwrap_or(0));
        h.last_offset() < self.below && self.horizon(h).is_some_and(|at| at <= due_ms)
    }

    /// Notes that a batch is left to expire. Returns a new horizon if it has none.
    fn schedule(&mut self, h: &BatchHeader, horizon: Option<i64>) -> Option<i64> {
        let new = self.now_ms.saturating_add(self.delete_retention_ms);
        let pending = match self.held_ms(h) {
            Some(_) => &mut self.pending_held,
            None => &mut self.pending,
        };
        *pending = (*pending).max(horizon.or(Some(new)));
        horizon.is_none().then_some(new)
    }
}

/// The state of one run.
pub(crate) struct Filter {
    pub(crate) map: OffsetMap,
    /// Keys were noted up to this offset.
    pub(crate) seen_to: i64,
    /// The last batch of a log is never changed: a mirror compares it with its source.
    pub(crate) log_end: i64,
    pub(crate) aborted: AbortedRanges,
    pub(crate) producers: Producers,
    pub(crate) expiry: Expiry,
    /// Producers with transactional batches since their last marker, and whether any is kept.
    pub(crate) transactions: HashMap<i64, bool>,
    /// A batch was too large to filter, and may hold a value that a later tombstone deletes.
    pub(crate) keeps_tombstones: bool,
    /// Offsets of the markers removed from the current group of segments, ascending.
    pub(crate) expired_markers: Vec<i64>,
}

impl Filter {
    /// `batch` is `None` if it is too large to read. With `must_stay`, its header is kept.
    pub(crate) fn verdict(
        &mut self,
        h: &BatchHeader,
        batch: Option<&BatchView<'_>>,
        must_stay: bool,
    ) -> Result<Verdict, LogError> {
        if h.base_offset >= self.seen_to || h.next_offset() >= self.log_end {
            return Ok(Verdict::Stays);
        }
        let must_stay = must_stay || self.producers.depends_on(h);
        let verdict = match batch {
            Some(view) if h.is_control() => self.control(view, must_stay)?,
            Some(view) => self.data(view, must_stay)?,
            None => self.unreadable(),
        };
        if h.is_transactional() && !h.is_control() {
            let is_kept = !matches!(verdict, Verdict::Goes);
            *self.transactions.entry(h.producer_id).or_default() |= is_kept;
        }
        Ok(verdict)
    }

    fn unreadable(&mut self) -> Verdict {
        self.keeps_tombstones = true;
        Verdict::Stays
    }

    /// A marker expires `delete.retention.ms` after the last batch of its transaction was removed.
    /// Other control records are kept.
    fn control(&mut self, view: &BatchView<'_>, must_stay: bool) -> Result<Verdict, LogError> {
        let h = &view.header;
        if h.record_count == 0 && !must_stay {
            return Ok(Verdict::Goes);
        }
        if !is_marker(view) {
            return Ok(Verdict::Stays);
        }
        let horizon = match self.transactions.remove(&h.producer_id) {
            _ if must_stay => return Ok(Verdict::Stays),
            Some(true) => return Ok(Verdict::Stays),
            Some(false) => None,
            None if self.expiry.has_passed(h) => {
                self.expired_markers.push(h.last_offset());
                return Ok(Verdict::Goes);
            }
            None => self.expiry.horizon(h),
        };
        let marked = match self.expiry.schedule(h, horizon) {
            Some(new) => view
                .opened(BATCH_BYTES_MAX)?
                .filtered(Some(new), |_| true)?,
            None => None,
        };
        Ok(marked.map_or(Verdict::Stays, Verdict::Replaced))
    }

    fn data(&mut self, view: &BatchView<'_>, must_stay: bool) -> Result<Verdict, LogError> {
        let h = &view.header;
        let nothing_left = || match (must_stay, h.record_count) {
            (true, 0) => Ok(Verdict::Stays),
            (true, _) => Ok(Verdict::Replaced(view.emptied()?)),
            (false, _) => Ok(Verdict::Goes),
        };
        if h.record_count == 0 || self.aborted.covers(h) {
            return nothing_left();
        }
        let Some(opened) = opened(Some(view))? else {
            return Ok(self.unreadable());
        };
        let horizon_passed = !self.keeps_tombstones && self.expiry.has_passed(h);
        let keep = |r: KeyedRecord<'_>| {
            let fate = Fate {
                newest: r.key.and_then(|key| self.map.get(key)),
                unseen: r.offset >= self.seen_to,
                horizon_passed,
            };
            stays(r.offset, r.key.is_some(), r.has_value, fate)
        };
        let (mut kept, mut has_tombstone) = (0, false);
        opened.for_each(|r| {
            if keep(r) {
                kept += 1;
                has_tombstone |= !r.has_value;
            }
        })?;
        let horizon = match has_tombstone && !self.keeps_tombstones {
            true => self.expiry.schedule(h, self.expiry.horizon(h)),
            false => None,
        };
        if kept == h.record_count && horizon.is_none() {
            return Ok(Verdict::Stays);
        }
        match opened.filtered(horizon, keep)? {
            Some(bytes) => Ok(Verdict::Replaced(bytes)),
            None => nothing_left(),
        }
    }
}

fn is_marker(view: &BatchView<'_>) -> bool {
    let record = view.records(BATCH_BYTES_MAX).ok();
    let control = record.and_then(|mut it| parse_control_record(&it.next()?.ok()?).ok());
    control.is_some_and(|it| matches!(it.kind, ControlType::Commit | ControlType::Abort))
}

/// The records of a batch; `None` when they are too many to be held.
pub(crate) fn opened<'a>(
    view: Option<&BatchView<'a>>,
) -> Result<Option<OpenedBatch<'a>>, LogError> {
    match view.map(|it| it.opened(BATCH_BYTES_MAX)).transpose() {
        Err(RecordsError::TooLarge { .. }) => Ok(None),
        opened => Ok(opened?),
    }
}

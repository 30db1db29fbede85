//! Acquisition: which records of a series of log batches a member gets.

use std::ops::Range;

use tarn_wire::Str;
use tarn_wire::messages::share_fetch_response::AcquiredRecords;

use super::{Lock, Progress, RecordState, Rules, ShareState, Span};

/// How many offsets beyond its limits a request may acquire in order to finish a log batch.
const OVERSHOOT_MAX: i64 = 16_384;

/// What a log batch holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchKind {
    Records,
    /// A transaction marker or another control record.
    Control,
    /// Aborted records, or none at all.
    Hidden,
}

/// What acquisition needs from a batch header.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    pub(crate) offsets: Range<i64>,
    /// Its position in the segment file.
    pub(crate) bytes: Range<u64>,
    pub(crate) kind: BatchKind,
}

/// What one request still wants, over all of its partitions.
#[derive(Clone, Debug)]
pub(crate) struct Demand {
    pub(crate) member: Str,
    pub(crate) records: i64,
    /// `record_limit` mode: never more than `records`, even within a log batch.
    pub(crate) is_strict: bool,
    /// New records are reported in ranges of about this size.
    pub(crate) batch_size: i64,
}

/// What one request has acquired from one partition.
#[derive(Debug, Default)]
pub(crate) struct Acquisition {
    /// The first offset that has not been considered.
    pub(crate) cursor: i64,
    pub(crate) ranges: Vec<AcquiredRecords>,
    /// The parts of the segment file that hold the records.
    pub(crate) bytes: Vec<Range<u64>>,
    /// Nothing more may be added.
    pub(crate) is_closed: bool,
}

impl Acquisition {
    fn add(&mut self, offsets: &Range<i64>, deliveries: i16, batch: &Batch, demand: &Demand) {
        let may_split = !demand.is_strict && deliveries == 1;
        let continues = |last: &&mut AcquiredRecords| {
            let is_full = may_split && offsets.start - last.first_offset >= demand.batch_size;
            last.last_offset + 1 == offsets.start && last.delivery_count == deliveries && !is_full
        };
        match self.ranges.last_mut().filter(continues) {
            Some(last) => last.last_offset = offsets.end - 1,
            None => self.ranges.push(AcquiredRecords {
                first_offset: offsets.start,
                last_offset: offsets.end - 1,
                delivery_count: deliveries,
                ..AcquiredRecords::default()
            }),
        }
        if !self.extend_bytes(batch) {
            self.bytes.push(batch.bytes.clone());
        }
    }

    /// Adds the batch to the last byte range if they touch.
    fn extend_bytes(&mut self, batch: &Batch) -> bool {
        let last = self.bytes.last_mut();
        let touching = last.filter(|last| last.end >= batch.bytes.start);
        touching.map(|last| last.end = batch.bytes.end).is_some()
    }
}

/// Records that have failed often are delivered in smaller numbers, and alone at their last
/// attempt, so that one bad record does not use up the attempts of its neighbors.
fn retry_allowance(deliveries: i16, rules: &Rules, wanted: i64) -> Option<i64> {
    let limit = rules.delivery_limit;
    let halvings = deliveries - ((limit + 1) / 2).max(2) + 1;
    (halvings > 0).then(|| match deliveries >= limit - 1 {
        true => 1,
        false => (wanted >> halvings.min(62)).max(1),
    })
}

impl ShareState {
    /// The first offset from `from` on that can be acquired, if the log has it.
    pub(crate) fn next_available(&self, from: i64, record_locks: usize) -> Option<i64> {
        let mut spans = self.spans[self.index_of(from)..].iter();
        match spans.find(|span| span.is_free()) {
            Some(span) => Some(span.offsets.start.max(from)),
            None => (from <= self.end() && self.room(record_locks) > 0).then(|| self.end()),
        }
    }

    /// How many new records may be acquired.
    fn room(&self, record_locks: usize) -> i64 {
        record_locks as i64 - (self.end() - self.start - self.skipped)
    }

    /// Acquires from `batches`, which are all that the log has from `got.cursor` up to their end.
    /// Offsets without a deliverable record are archived, so no consumer has to report them.
    pub(crate) fn acquire(
        &mut self,
        batches: &[Batch],
        demand: &mut Demand,
        rules: &Rules,
        got: &mut Acquisition,
    ) {
        for batch in batches {
            let hidden_until = match batch.kind {
                BatchKind::Records => batch.offsets.start,
                BatchKind::Control | BatchKind::Hidden => batch.offsets.end,
            };
            self.skip(got.cursor..hidden_until);
            got.cursor = got.cursor.max(hidden_until);
            match batch.kind {
                BatchKind::Records if demand.records <= 0 => got.is_closed = true,
                BatchKind::Records => self.acquire_batch(batch, demand, rules, got),
                // Consumers ignore it, and sending it is cheaper than starting another range.
                BatchKind::Control => _ = got.extend_bytes(batch),
                BatchKind::Hidden => {}
            }
            if got.is_closed {
                break;
            }
            got.cursor = batch.offsets.end;
        }
        self.settle();
        let next = self.next_available(got.cursor, rules.record_locks);
        got.is_closed |= demand.records <= 0 || next.is_none();
    }

    fn acquire_batch(
        &mut self,
        batch: &Batch,
        demand: &mut Demand,
        rules: &Rules,
        got: &mut Acquisition,
    ) {
        while !got.is_closed && got.cursor < batch.offsets.end {
            let Some(first) = self.next_available(got.cursor, rules.record_locks) else {
                got.is_closed = true;
                return;
            };
            if first >= batch.offsets.end {
                return;
            }
            let known = self.spans.get(self.index_of(first));
            let deliveries = known.map_or(0, |span| span.deliveries);
            let end = known.map_or(i64::MAX, |span| span.offsets.end);
            let room = known.map_or(self.room(rules.record_locks), |_| rules.record_locks as i64);
            let mut allowed = demand.records.min(room);
            if let Some(few) = retry_allowance(deliveries, rules, allowed) {
                got.is_closed = true;
                if !got.ranges.is_empty() {
                    return;
                }
                allowed = few;
            } else if !demand.is_strict {
                allowed += OVERSHOOT_MAX;
            }
            let available = end.min(batch.offsets.end) - first;
            got.is_closed |= allowed < available;
            if allowed > 0 {
                let offsets = first..first + available.min(allowed);
                got.add(&offsets, deliveries + 1, batch, demand);
                demand.records -= offsets.end - first;
                got.cursor = offsets.end;
                self.lock(offsets, deliveries + 1, demand, rules);
            }
        }
    }

    /// Locks offsets that are either new or within one span.
    fn lock(&mut self, offsets: Range<i64>, deliveries: i16, demand: &Demand, rules: &Rules) {
        let lock = Some(Lock {
            member: demand.member.clone(),
            until: rules.lock_until,
            progress: Progress::Held,
        });
        if offsets.start == self.end() {
            let span = Span::new(offsets, RecordState::Available, deliveries);
            return self.push(Span { lock, ..span });
        }
        let at = self.isolate(offsets).start;
        (self.spans[at].lock, self.spans[at].deliveries) = (lock, deliveries);
    }

    /// Archives the offsets, except those that a member holds.
    fn skip(&mut self, offsets: Range<i64>) {
        let end = self.end();
        if offsets.is_empty() || offsets.start > end {
            return;
        }
        let known = self.isolate(offsets.clone());
        for span in self.spans[known].iter_mut().filter(|it| it.is_free()) {
            (span.state, span.is_dirty, self.needs_write) = (RecordState::Archived, true, true);
        }
        if offsets.end > end {
            let span = Span::new(end..offsets.end, RecordState::Archived, 0);
            self.skipped += span.len();
            self.needs_write = true;
            self.push(Span {
                is_dirty: true,
                ..span
            });
        }
    }
}

//! The pure state machine of a share partition: the delivery state of every offset between the
//! start offset and the end offset, kept as runs of equal offsets.
//!
//! An acknowledgement leaves its records locked until it has been written, so a failed write has
//! nothing to undo. Changes that no consumer waits for (expired locks, gaps) apply at once and are
//! written later; losing one only repeats a delivery (invariant Q-1).

mod acquire;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Instant;

use tarn_wire::{ErrorCode, Str};

pub(crate) use acquire::{Acquisition, Batch, BatchKind, Demand};

use crate::acknowledgement::{AcknowledgeType, Acknowledgement, Rejection};
use crate::stats::ShareStats;

/// The states that are stored, with their wire values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordState {
    Available = 0,
    Acknowledged = 2,
    Archived = 4,
}

/// Consecutive offsets as the share coordinator stores them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateBatch {
    pub(crate) offsets: Range<i64>,
    pub(crate) state: RecordState,
    pub(crate) deliveries: i16,
}

/// The content of one write to the share coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StateWrite {
    pub(crate) start: i64,
    /// Offsets from `start` on that are acknowledged or archived.
    pub(crate) complete: i64,
    pub(crate) batches: Vec<StateBatch>,
}

/// The group's settings for one request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    pub(crate) delivery_limit: i16,
    pub(crate) record_locks: usize,
    pub(crate) may_renew: bool,
    /// When a lock that is taken or renewed now expires.
    pub(crate) lock_until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The member is processing the records.
    Held,
    /// It has acknowledged them, and they go into the next write.
    Queued(RecordState),
    Writing(RecordState),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Lock {
    member: Str,
    until: Instant,
    progress: Progress,
}

#[derive(Clone, Debug)]
struct Span {
    offsets: Range<i64>,
    /// `Available` while there is a lock.
    state: RecordState,
    deliveries: i16,
    lock: Option<Lock>,
    /// The share coordinator does not have this state yet.
    is_dirty: bool,
}

impl Span {
    fn new(offsets: Range<i64>, state: RecordState, deliveries: i16) -> Span {
        Span {
            offsets,
            state,
            deliveries,
            lock: None,
            is_dirty: false,
        }
    }

    fn len(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }

    fn is_free(&self) -> bool {
        self.state == RecordState::Available && self.lock.is_none()
    }

    /// The lock, unless the records have been acknowledged.
    fn held(&self) -> Option<&Lock> {
        self.lock
            .as_ref()
            .filter(|it| it.progress == Progress::Held)
    }

    /// Extends this span by the next one if they are in the same state.
    fn absorb(&mut self, next: &Span) -> bool {
        let is_same = (self.state, self.deliveries, self.is_dirty, &self.lock)
            == (next.state, next.deliveries, next.is_dirty, &next.lock);
        if is_same {
            self.offsets.end = next.offsets.end;
        }
        is_same
    }

    /// The state of these records when they are given back.
    fn released(&self, delivery_limit: i16, stats: &ShareStats) -> RecordState {
        if self.deliveries < delivery_limit {
            return RecordState::Available;
        }
        stats.exhausted.add(self.len() as u64);
        RecordState::Archived
    }
}

/// One group's progress in one partition.
#[derive(Clone, Debug)]
pub(crate) struct ShareState {
    start: i64,
    /// Contiguous from `start`. Offsets after the last span have never been delivered.
    spans: Vec<Span>,
    /// Offsets in `spans` that were archived without a delivery. They take no record locks.
    skipped: i64,
    needs_write: bool,
}

impl ShareState {
    /// The state that the share coordinator returned, with its batches in ascending order.
    pub(crate) fn load(start: i64, batches: Vec<StateBatch>) -> ShareState {
        let mut state = ShareState {
            start,
            spans: Vec::new(),
            skipped: 0,
            needs_write: false,
        };
        for batch in batches {
            let end = state.end();
            state.push(Span::new(
                end..batch.offsets.start,
                RecordState::Available,
                0,
            ));
            let offsets = batch.offsets.start.max(end)..batch.offsets.end;
            state.push(Span::new(offsets, batch.state, batch.deliveries));
        }
        state.settle();
        state
    }

    /// The first offset that is not finished.
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// The offset after the last one that was delivered or skipped.
    pub(crate) fn end(&self) -> i64 {
        self.spans.last().map_or(self.start, |it| it.offsets.end)
    }

    pub(crate) fn locked_records(&self) -> i64 {
        let locked = self.spans.iter().filter(|it| it.lock.is_some());
        locked.map(Span::len).sum()
    }

    pub(crate) fn needs_write(&self) -> bool {
        self.needs_write
    }

    /// Forgets the offsets that the log no longer has.
    pub(crate) fn follow_log_start(&mut self, log_start: i64) {
        if log_start > self.start {
            let below = self.split(log_start);
            self.spans.drain(..below);
            (self.start, self.needs_write) = (log_start, true);
            self.settle();
        }
    }

    /// Applies all acknowledgements or none. Returns whether the caller has to wait for a write.
    pub(crate) fn acknowledge(
        &mut self,
        member: &Str,
        acknowledgements: &[Acknowledgement],
        rules: &Rules,
        stats: &ShareStats,
    ) -> Result<bool, Rejection> {
        let start = self.start;
        let relevant = || (acknowledgements.iter()).filter(|it| *it.offsets.end() >= start);
        let mut checked = start;
        for acknowledgement in relevant() {
            checked = self.check(member, acknowledgement, checked, rules)?;
        }
        let mut is_queued = false;
        for Acknowledgement { offsets, kind } in relevant() {
            let indexes = self.isolate(*offsets.start()..offsets.end() + 1);
            for span in &mut self.spans[indexes] {
                let outcome = match kind {
                    AcknowledgeType::Accept => Some(RecordState::Acknowledged),
                    AcknowledgeType::Gap | AcknowledgeType::Reject => Some(RecordState::Archived),
                    AcknowledgeType::Release => Some(span.released(rules.delivery_limit, stats)),
                    AcknowledgeType::Renew => None,
                };
                let Some(lock) = &mut span.lock else { continue };
                match outcome {
                    Some(state) => (lock.progress, is_queued) = (Progress::Queued(state), true),
                    None => lock.until = rules.lock_until,
                }
            }
        }
        self.needs_write |= is_queued;
        Ok(is_queued)
    }

    /// Checks that `member` holds the offsets, none of which may be below `checked` unless it is
    /// below the start offset. Returns the offset after them.
    fn check(
        &self,
        member: &Str,
        Acknowledgement { offsets, kind }: &Acknowledgement,
        checked: i64,
        rules: &Rules,
    ) -> Result<i64, Rejection> {
        let (first, last) = (self.start.max(*offsets.start()), *offsets.end());
        if last >= self.end() && !self.spans.is_empty() {
            let message = "The acknowledgement is beyond the acquired records.";
            return Err((ErrorCode::INVALID_REQUEST, message));
        }
        let spans = self.spans[self.index_of(first)..].iter();
        let mut spans = spans.take_while(|span| span.offsets.start <= last);
        let is_owner = spans.all(|span| span.held().is_some_and(|lock| lock.member == *member));
        if self.spans.is_empty() || first < checked || !is_owner {
            let message = "The records are not acquired by this member.";
            return Err((ErrorCode::INVALID_RECORD_STATE, message));
        }
        if *kind == AcknowledgeType::Renew && !rules.may_renew {
            let message = "The group does not allow renewing locks.";
            return Err((ErrorCode::INVALID_RECORD_STATE, message));
        }
        Ok(last + 1)
    }

    /// Releases the records of a member whose session has ended.
    pub(crate) fn release_member(&mut self, member: &Str, delivery_limit: i16, stats: &ShareStats) {
        self.release(|lock| lock.member == *member, delivery_limit, stats);
    }

    /// Releases the records whose locks have expired.
    pub(crate) fn expire(&mut self, now: Instant, delivery_limit: i16, stats: &ShareStats) {
        let expired = self.release(|lock| lock.until <= now, delivery_limit, stats);
        stats.expired.add(expired as u64);
    }

    fn release(&mut self, is_over: impl Fn(&Lock) -> bool, limit: i16, stats: &ShareStats) -> i64 {
        let mut released = 0;
        for span in &mut self.spans {
            if span.held().is_some_and(&is_over) {
                (span.state, span.lock, span.is_dirty) = (span.released(limit, stats), None, true);
                released += span.len();
            }
        }
        if released > 0 {
            self.needs_write = true;
            self.settle();
        }
        released
    }

    /// Collects all unwritten changes. [`ShareState::end_write`] must follow before the next call.
    pub(crate) fn begin_write(&mut self) -> StateWrite {
        self.needs_write = false;
        let mut write = StateWrite {
            start: self.start,
            ..StateWrite::default()
        };
        for span in &mut self.spans {
            let mut is_changed = std::mem::take(&mut span.is_dirty);
            let (mut state, mut deliveries) = (span.state, span.deliveries);
            if let Some(lock) = &mut span.lock {
                if let Progress::Queued(outcome) = lock.progress {
                    (lock.progress, state, is_changed) =
                        (Progress::Writing(outcome), outcome, true);
                } else {
                    // The delivery in progress counts once it has ended.
                    deliveries -= 1;
                }
            }
            if state != RecordState::Available {
                if span.offsets.start == write.start {
                    write.start = span.offsets.end;
                    continue;
                }
                write.complete += span.len();
            }
            if is_changed {
                write.batches.push(StateBatch {
                    offsets: span.offsets.clone(),
                    state,
                    deliveries,
                });
            }
        }
        write
    }

    /// Completes the acknowledgements of the write, or returns their records to their members.
    pub(crate) fn end_write(&mut self, is_durable: bool) {
        self.needs_write |= !is_durable;
        for span in &mut self.spans {
            span.is_dirty |= !is_durable;
            let Some(lock) = &mut span.lock else { continue };
            match lock.progress {
                Progress::Writing(state) if is_durable => (span.state, span.lock) = (state, None),
                Progress::Writing(_) => lock.progress = Progress::Held,
                Progress::Held | Progress::Queued(_) => {}
            }
        }
        self.settle();
    }

    /// Moves the start offset past finished records, and merges equal neighbors.
    fn settle(&mut self) {
        let is_finished = |span: &&Span| span.state != RecordState::Available;
        let finished = self.spans.iter().take_while(is_finished).count();
        if let Some(last) = self.spans.drain(..finished).next_back() {
            self.start = last.offsets.end;
        }
        self.spans.dedup_by(|next, span| span.absorb(next));
        let skipped = self.spans.iter().filter(is_finished);
        self.skipped = skipped.filter(|it| it.deliveries == 0).map(Span::len).sum();
    }

    fn push(&mut self, span: Span) {
        if !span.offsets.is_empty() && !self.spans.last_mut().is_some_and(|it| it.absorb(&span)) {
            self.spans.push(span);
        }
    }

    /// The index of the first span that ends after `offset`.
    fn index_of(&self, offset: i64) -> usize {
        self.spans.partition_point(|it| it.offsets.end <= offset)
    }

    /// Makes `offset` a boundary between spans. Returns the number of spans below it.
    fn split(&mut self, offset: i64) -> usize {
        let at = self.index_of(offset);
        match self.spans.get_mut(at) {
            Some(span) if span.offsets.start < offset => {
                let mut upper = span.clone();
                (span.offsets.end, upper.offsets.start) = (offset, offset);
                self.spans.insert(at + 1, upper);
                at + 1
            }
            _ => at,
        }
    }

    /// The indexes of the spans that cover exactly the known part of `offsets`.
    fn isolate(&mut self, offsets: Range<i64>) -> Range<usize> {
        self.split(offsets.start)..self.split(offsets.end)
    }
}

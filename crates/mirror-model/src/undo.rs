//! Decides an undo: which lost records return, and what the target keeps afterwards. Pure.
//!
//! A broker reports a deletion if an undo of all topics would return it, and the advice follows
//! that notice. The tool selects and checks its records with the same function, [`decide`].
//!
//! Guards A-8.

mod keeping;
mod reconfiguration;
#[cfg(test)]
mod tests;

use std::ops::Range;

use self::keeping::is_lowered;
pub use self::keeping::{KEEPING_CONFIGS, Keeping, reaches};
pub use self::reconfiguration::{HeldLog, RETENTION_LIMITS, Reconfiguration, Reconfigured};

/// Under a lowered retention, a record that expires within this time counts as deleted again.
const RETENTION_MARGIN_MS: i64 = 600_000;
/// Retention deletes whole segments, so a log is usually beyond its limits. With the default
/// `segment.ms`, its oldest record can be this many times as old as the default `retention.ms`.
const USUAL_EXCESS: i64 = 2;

/// How a topic was selected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Selected {
    /// By `--all` or a pattern, or by a broker that watches it. Only unusual losses return.
    #[default]
    WithOthers,
    /// By its name. Every loss returns that was not accepted.
    ByName,
    /// By its name, with `--since` and `--force`. Every loss returns, even an accepted one.
    ByForce,
}

/// What has removed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// DeleteRecords or retention.
    Deletion {
        /// The size of the log that remains.
        bytes_left: i64,
    },
    /// A deletion that has been found unusual already.
    UnusualDeletion,
    /// The topic was deleted.
    LostTopic,
}

/// The records that one event has removed from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The event.
    pub cause: Cause,
    /// In ascending order, without those that an earlier undo has returned.
    pub offsets: Vec<Range<i64>>,
    /// The timestamp of the first batch, if it is known and has one.
    pub first_ms: Option<i64>,
    /// The largest timestamp. With event times, it can be that of any batch.
    pub last_ms: Option<i64>,
    /// Their size, as the target will store them if there is one.
    pub bytes: i64,
}

/// One partition of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// In the order of their offsets.
    pub losses: Vec<Loss>,
    /// An operator has accepted the loss of the offsets below this one.
    pub accepted_below: i64,
    /// Whether the target's `compression.type` makes the returned records larger than they were.
    pub grows: bool,
}

impl Partition {
    /// The number of lost offsets whose loss is accepted.
    pub fn accepted_offsets(&self) -> i64 {
        let ranges = self.losses.iter().flat_map(|loss| &loss.offsets);
        let accepted = ranges.map(|range| range.end.min(self.accepted_below) - range.start);
        accepted.filter(|count| *count > 0).sum()
    }
}

/// Everything that decides the undo of one topic.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The topic's configs at the source before the first loss.
    pub former: Keeping,
    /// Otherwise they are only the last known ones, and may be the mistake.
    pub is_former_certain: bool,
    /// The configs that the target will have. `None` if the caller only asks what was lost.
    pub target: Option<Keeping>,
    /// The target's `segment.ms`, if the earlier retention is known, and otherwise 0. A log in its
    /// normal state exceeds its retention by up to one segment.
    pub segment_ms: i64,
    /// The same for `segment.bytes`.
    pub segment_bytes: i64,
    /// How the topic was selected.
    pub selected: Selected,
    /// Whether `mirror.archive.expected.deletions` matches the topic.
    pub expects_deletions: bool,
    /// The current time, in epoch ms.
    pub now_ms: i64,
    /// All partitions, or the one that is judged.
    pub partitions: Vec<Partition>,
}

/// Why the target would not keep the returned records as the topic had kept them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// `cleanup.policy` has changed.
    Policy,
    /// `message.timestamp.type` is no longer `LogAppendTime`, and records have expired by the
    /// timestamps of their producers.
    TimestampType,
    /// `retention.ms` is too low.
    Age {
        /// The limit.
        retention_ms: i64,
        /// The age of the oldest returned record.
        age_ms: i64,
    },
    /// `retention.bytes` is too low.
    Size {
        /// The limit.
        retention_bytes: i64,
        /// The most that a partition gets.
        bytes: i64,
    },
}

/// The result of [`decide`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// The offsets that return, for each partition.
    pub returned: Vec<Vec<Range<i64>>>,
    /// The first records are left out while their timestamps are below this time. Neither the
    /// former retention nor that of the target covers them.
    pub expired_before_ms: Option<i64>,
    /// An undo with a removal needs the operator's consent.
    pub removal: Option<Removal>,
    /// The records are far beyond a limit that may be the mistake. Only the target's next retention
    /// check shows whether they stay.
    pub is_in_doubt: bool,
}

impl Decision {
    /// Whether any record returns.
    pub fn returns_records(&self) -> bool {
        self.returned.iter().any(|offsets| !offsets.is_empty())
    }
}

/// What returns to all partitions together.
#[derive(Default)]
struct Returned {
    oldest_ms: Option<i64>,
    /// The largest timestamp.
    newest_ms: Option<i64>,
    has_unknown_end: bool,
    /// By partition.
    bytes: Vec<i64>,
}

impl Returned {
    fn add_timestamps(&mut self, loss: &Loss) {
        let known = [self.oldest_ms, loss.first_ms, loss.last_ms];
        self.oldest_ms = known.into_iter().flatten().min();
        self.newest_ms = self.newest_ms.max(loss.first_ms).max(loss.last_ms);
        self.has_unknown_end |= loss.last_ms.is_none();
    }

    fn largest_bytes(&self) -> i64 {
        self.bytes.iter().copied().max().unwrap_or(0)
    }
}

/// Decides the undo of one topic.
pub fn decide(facts: &Facts) -> Decision {
    let mut decision = Decision::default();
    let mut returned = Returned::default();
    for partition in &facts.partitions {
        let mut offsets = Vec::new();
        let mut bytes: i64 = 0;
        for loss in &partition.losses {
            let wanted = facts.wanted_offsets(loss, partition.accepted_below);
            if !wanted.is_empty() {
                returned.add_timestamps(loss);
                bytes = bytes.saturating_add(loss.bytes);
            }
            for range in wanted {
                append(&mut offsets, range);
            }
        }
        decision.returned.push(offsets);
        returned.bytes.push(bytes);
    }
    if let Some(target) = facts.target
        && decision.returns_records()
    {
        decision.removal = facts.removal(target, &returned);
        decision.expired_before_ms = facts.expired_before_ms(target, &returned);
        decision.is_in_doubt = facts.is_in_doubt(target, &returned);
    }
    decision
}

fn append(offsets: &mut Vec<Range<i64>>, range: Range<i64>) {
    match offsets.last_mut() {
        Some(last) if last.end == range.start => last.end = range.end,
        _ => offsets.push(range),
    }
}

impl Facts {
    fn is_unusual(&self, loss: &Loss) -> bool {
        let Cause::Deletion { bytes_left } = loss.cause else {
            return true;
        };
        let newest_ms = loss.last_ms.max(loss.first_ms);
        let age_ms = newest_ms.map(|time_ms| self.now_ms - time_ms);
        !self.expects_deletions && !self.former.explains(age_ms, bytes_left)
    }

    fn wanted_offsets(&self, loss: &Loss, accepted_below: i64) -> Vec<Range<i64>> {
        let from = match self.selected {
            Selected::WithOthers if !self.is_unusual(loss) => return Vec::new(),
            Selected::WithOthers | Selected::ByName => accepted_below,
            Selected::ByForce => 0,
        };
        let ranges = loss.offsets.iter();
        let wanted = ranges.map(|range| range.start.max(from)..range.end);
        wanted.filter(|range| !range.is_empty()).collect()
    }

    /// The age that the target will see in a record with this timestamp.
    fn age_on(&self, target: Keeping, time_ms: Option<i64>) -> i64 {
        let kept_ms = time_ms.filter(|_| !target.uses_append_time);
        kept_ms.map_or(0, |time_ms| (self.now_ms - time_ms).max(0))
    }

    fn removal(&self, target: Keeping, returned: &Returned) -> Option<Removal> {
        let former = self.former;
        if target.compacts != former.compacts || (target.deletes && !former.deletes) {
            return Some(Removal::Policy);
        }
        if let Some(retention_ms) = target.retention_ms {
            let age_ms = self.age_on(target, returned.oldest_ms);
            if former.uses_append_time && age_ms > retention_ms {
                return Some(Removal::TimestampType);
            }
            let is_too_low = is_lowered(target.retention_ms, former.retention_ms)
                && retention_ms < age_ms.saturating_add(RETENTION_MARGIN_MS);
            // The source would have deleted such a log at its next retention check.
            let keeps_nothing = !self.is_former_certain
                && !returned.has_unknown_end
                && self.age_on(target, returned.newest_ms) > retention_ms;
            if is_too_low || keeps_nothing {
                return Some(Removal::Age {
                    retention_ms,
                    age_ms,
                });
            }
        }
        let retention_bytes = target.retention_bytes?;
        // A log is usually beyond an unchanged limit, and Kafka has kept it at that size.
        let is_lower = is_lowered(target.retention_bytes, former.retention_bytes);
        let sizes = self.partitions.iter().zip(&returned.bytes);
        let changed = sizes.filter(|(partition, _)| is_lower || partition.grows);
        let bytes = changed.map(|(_, bytes)| *bytes).max()?;
        (bytes > retention_bytes).then_some(Removal::Size {
            retention_bytes,
            bytes,
        })
    }

    fn expired_before_ms(&self, target: Keeping, returned: &Returned) -> Option<i64> {
        let retention_ms = self.former.retention_ms?.max(target.retention_ms?);
        let has_expired = self.age_on(target, returned.oldest_ms) > retention_ms;
        let is_regular = self.is_former_certain && !self.former.uses_append_time;
        (has_expired && is_regular).then(|| self.now_ms - retention_ms)
    }

    fn is_in_doubt(&self, target: Keeping, returned: &Returned) -> bool {
        let exceeds = |value: i64, limit: Option<i64>, segment: i64| {
            let usual = |it: i64| {
                it.saturating_mul(USUAL_EXCESS)
                    .max(it.saturating_add(segment))
            };
            limit.is_some_and(|limit| value > usual(limit))
        };
        let age_ms = self.age_on(target, returned.oldest_ms);
        let is_old = exceeds(age_ms, target.retention_ms, self.segment_ms);
        let bytes = returned.largest_bytes();
        let is_large = exceeds(bytes, target.retention_bytes, self.segment_bytes);
        !self.is_former_certain && (is_old || is_large)
    }
}

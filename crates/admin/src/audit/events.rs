//! The sections of a report that come from the history, each with what it may lack. Pure.

use serde::Serialize;
use tarn_mirror_model::timeline::DAY_MS;
use tarn_mirror_model::verify::{Share, VerifiedCounts};

use crate::history::{History, HistoryEvent};

/// A broker's queue was full, so events of any kind may be missing.
const DROPPED: &str = "dropped";
pub(super) const DRILL_KINDS: &[&str] = &["drill", DROPPED];
/// These tell who failed over, and when mirroring resumed. The report does not list them.
pub(super) const COMMAND_KINDS: &[&str] = &["command", "refresh"];
pub(super) const VERIFY_KINDS: &[&str] = &["verify", DROPPED];
pub(super) const FAILOVER_KINDS: &[&str] = &[
    "failover",
    "loss",
    "promote",
    "failback",
    "split-brain",
    "skip",
    "cut",
    "deletion",
    "compaction",
    "archive",
    DROPPED,
];

/// Events of some kinds, oldest first.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventList {
    pub(super) events: Vec<HistoryEvent>,
    /// The history no longer has earlier events, or they exceed the report's limit.
    pub(super) unknown_before_ms: Option<i64>,
    /// When brokers reported that they could not store events.
    pub(super) dropped_at_ms: Vec<i64>,
    pub(super) unreadable: usize,
}

impl EventList {
    pub(super) fn new(history: History, since_ms: i64) -> EventList {
        let oldest_read = history.events.first().filter(|_| history.has_older);
        let complete_ms = oldest_read
            .map(|event| event.time_ms)
            .max(history.retained_since_ms);
        let mut list = EventList {
            unknown_before_ms: complete_ms.filter(|ms| *ms > since_ms),
            unreadable: history.unreadable,
            ..EventList::default()
        };
        for event in history.events {
            if event.kind == DROPPED {
                list.dropped_at_ms.push(event.time_ms);
            } else {
                list.events.push(event);
            }
        }
        list
    }
}

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum VerifyResult {
    Equal,
    PartlyEqual,
    Incomplete,
    Different,
}

/// The verifications of consecutive days with the same worst result. A partition counts once for
/// each recorded pass.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VerifiedDays {
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    pub(super) result: VerifyResult,
    pub(super) equal: i64,
    pub(super) partly_equal: i64,
    pub(super) different: i64,
    pub(super) uncompared: i64,
    /// Both leave out the passes that compared everything, and those below format level 6.
    compared_offsets: i64,
    unsampled_offsets: i64,
}

impl VerifiedDays {
    fn of_pass(time_ms: i64, counts: VerifiedCounts) -> VerifiedDays {
        let result = if counts.different > 0 {
            VerifyResult::Different
        } else if counts.uncompared > 0 {
            VerifyResult::Incomplete
        } else if counts.partly_equal > 0 {
            VerifyResult::PartlyEqual
        } else {
            VerifyResult::Equal
        };
        let is_sample = counts.share.unsampled > 0;
        VerifiedDays {
            first_ms: time_ms,
            last_ms: time_ms,
            result,
            equal: counts.equal.into(),
            partly_equal: counts.partly_equal.into(),
            different: counts.different.into(),
            uncompared: counts.uncompared.into(),
            compared_offsets: if is_sample { counts.share.compared } else { 0 },
            unsampled_offsets: counts.share.unsampled,
        }
    }

    pub(super) fn share(&self) -> Share {
        Share {
            compared: self.compared_offsets,
            unsampled: self.unsampled_offsets,
        }
    }

    fn days_until(&self, later: &VerifiedDays) -> i64 {
        later.first_ms / DAY_MS - self.last_ms / DAY_MS
    }
}

fn join_neighbours(
    rows: Vec<VerifiedDays>,
    belong_together: impl Fn(&VerifiedDays, &VerifiedDays) -> bool,
) -> Vec<VerifiedDays> {
    let mut joined: Vec<VerifiedDays> = Vec::new();
    for row in rows {
        match joined.last_mut() {
            Some(last) if belong_together(last, &row) => {
                last.last_ms = row.last_ms;
                last.result = last.result.max(row.result);
                last.equal += row.equal;
                last.partly_equal += row.partly_equal;
                last.different += row.different;
                last.uncompared += row.uncompared;
                let share = last.share() + row.share();
                last.compared_offsets = share.compared;
                last.unsampled_offsets = share.unsampled;
            }
            _ => joined.push(row),
        }
    }
    joined
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Verifications {
    pub(super) days: Vec<VerifiedDays>,
    /// Single differences, and passes that were recorded without counts, below format level 5.
    #[serde(flatten)]
    pub(super) others: EventList,
}

impl Verifications {
    pub(super) fn new(mut list: EventList) -> Verifications {
        let mut passes = Vec::new();
        for event in std::mem::take(&mut list.events) {
            match event.verified {
                Some(counts) => passes.push(VerifiedDays::of_pass(event.time_ms, counts)),
                None => list.events.push(event),
            }
        }
        let days = join_neighbours(passes, |earlier, later| earlier.days_until(later) == 0);
        let days = join_neighbours(days, |earlier, later| {
            earlier.days_until(later) == 1 && earlier.result == later.result
        });
        Verifications { days, others: list }
    }
}

//! Derives totals, chart steps, outages and gaps from the stored periods of a mirror. Pure.

use std::ops::Range;

use serde::Serialize;
use tarn_mirror_model::timeline::{
    Cause, DAY_MS, HOUR_MS, MINUTE_MS, Period, RANGE_MS_MAX, StoredPeriod, TIME_MS_MAX, step_start,
};
use tarn_types::TimeMs;
use tarn_wire::messages::ReadMirrorTimelineResponse;

use crate::error::AdminError;
use crate::format::known;

const CHART_STEPS_MAX: i64 = 400;
const CHART_STEP_MINUTES: [i64; 9] = [1, 2, 5, 15, 60, 120, 360, 720, 1440];

/// Each cause with its name in JSON and its text.
pub(super) const CAUSES: [(Cause, &str, &str); 7] = [
    (
        Cause::SourceUnreachable,
        "sourceUnreachable",
        "source unreachable",
    ),
    (
        Cause::SourceUnreplicated,
        "sourceUnreplicated",
        "source not replicating",
    ),
    (
        Cause::LeaderUnavailable,
        "leaderUnavailable",
        "destination broker unavailable",
    ),
    (Cause::Failed, "failed", "partition failed"),
    (Cause::Paused, "paused", "topic paused"),
    (Cause::FetchesFailing, "fetchesFailing", "fetches failing"),
    (Cause::Behind, "behind", "copy lagging"),
];

/// The worst that is true of any part of a span of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Status {
    Missed,
    Unknown,
    Met,
    Inactive,
}

/// What is known about a span of time. The four durations add up to its length.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    pub(super) time_ms: i64,
    pub(super) end_ms: i64,
    pub(super) status: Status,
    pub(super) met_ms: i64,
    pub(super) missed_ms: i64,
    pub(super) unknown_ms: i64,
    pub(super) inactive_ms: i64,
    /// The worst that was measured.
    pub(super) rpo_ms: Option<i64>,
    /// The highest that was in force.
    pub(super) target_ms: Option<i64>,
    pub(super) bytes_per_second: Option<f64>,
    pub(super) records_per_second: Option<f64>,
}

/// The RPO and throughput of a mirror, with a sample for every step.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Series {
    pub(super) since_ms: i64,
    pub(super) until_ms: i64,
    pub(super) step_ms: i64,
    /// The current target; `None` for a deleted mirror.
    pub(super) target_ms: Option<i64>,
    pub(super) samples: Vec<Summary>,
}

/// An outage, or several within one stored period.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outage {
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    pub(super) missed_ms: i64,
    /// `None` unless the target was missed.
    pub(super) rpo_ms: Option<i64>,
    pub(super) causes: Vec<&'static str>,
}

/// Consecutive stored periods that all have unknown time.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Gap {
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    pub(super) unknown_ms: i64,
}

/// A validated response.
pub(super) struct Timeline {
    pub(super) time: Range<i64>,
    pub(super) step_ms: i64,
    pub(super) now_ms: i64,
    pub(super) created_ms: Option<i64>,
    target_ms: Option<i64>,
    /// Strictly ascending.
    periods: Vec<Period>,
}

impl Timeline {
    pub(super) fn decode(response: ReadMirrorTimelineResponse) -> Result<Timeline, AdminError> {
        let malformed = || AdminError::failed("The broker sent a malformed timeline");
        let time = response.since_ms..response.until_ms;
        let length_ms_max = match response.step_ms {
            MINUTE_MS => 2 * DAY_MS,
            HOUR_MS => RANGE_MS_MAX + DAY_MS,
            _ => return Err(malformed()),
        };
        if !(0..TIME_MS_MAX).contains(&time.start)
            || !(time.start..time.start + length_ms_max).contains(&time.end)
        {
            return Err(malformed());
        }
        let mut periods: Vec<Period> = Vec::new();
        for stored in response.periods {
            let stored = StoredPeriod::decode(stored.value, response.step_ms);
            let period = stored.ok_or_else(malformed)?.period;
            let is_ascending = periods
                .last()
                .is_none_or(|last| last.start_ms < period.start_ms);
            let is_within = period.sampled_until_ms - period.known_ms() >= time.start
                && period.sampled_until_ms <= time.end;
            if !is_ascending || !is_within {
                return Err(malformed());
            }
            periods.push(period);
        }
        Ok(Timeline {
            time,
            step_ms: response.step_ms,
            now_ms: response.now_ms,
            created_ms: known(response.created_ms),
            target_ms: known(response.target_ms),
            periods,
        })
    }

    /// `time` consists of whole stored periods, except at the ends of the timeline.
    pub(super) fn summary(&self, time: Range<i64>) -> Summary {
        let first_ms = step_start(TimeMs(time.start), self.step_ms);
        let first = self
            .periods
            .partition_point(|period| period.start_ms < first_ms);
        let end = self
            .periods
            .partition_point(|period| period.start_ms < time.end);
        let mut sum = Period::new(first_ms);
        self.periods[first..end]
            .iter()
            .for_each(|period| sum.merge(period));
        let unknown_ms = time.end - time.start - sum.known_ms();
        let status = if sum.missed_ms > 0 {
            Status::Missed
        } else if unknown_ms > 0 || time.is_empty() {
            Status::Unknown
        } else if sum.met_ms > 0 {
            Status::Met
        } else {
            Status::Inactive
        };
        let per_second =
            |amount: i64| (sum.metered_ms > 0).then(|| amount as f64 * 1e3 / sum.metered_ms as f64);
        Summary {
            time_ms: time.start,
            end_ms: time.end,
            status,
            met_ms: sum.met_ms,
            missed_ms: sum.missed_ms,
            unknown_ms,
            inactive_ms: sum.inactive_ms,
            rpo_ms: sum.worst_rpo_ms,
            target_ms: sum.target_ms,
            bytes_per_second: per_second(sum.copied.bytes),
            records_per_second: per_second(sum.copied.offsets),
        }
    }

    fn steps(&self, step_ms: i64) -> Vec<Summary> {
        let mut steps = Vec::new();
        let mut start_ms = self.time.start;
        while start_ms < self.time.end {
            let end_ms = self
                .time
                .end
                .min(step_start(TimeMs(start_ms), step_ms) + step_ms);
            steps.push(self.summary(start_ms..end_ms));
            start_ms = end_ms;
        }
        steps
    }

    pub(super) fn series(&self) -> Series {
        // The first and the last step may be partial.
        let shortest_ms = (self.time.end - self.time.start) / (CHART_STEPS_MAX - 2);
        let mut choices = CHART_STEP_MINUTES.iter().map(|minutes| minutes * MINUTE_MS);
        let step_ms = choices.find(|ms| *ms >= shortest_ms.max(self.step_ms));
        let step_ms = step_ms.unwrap_or(2 * DAY_MS);
        Series {
            since_ms: self.time.start,
            until_ms: self.time.end,
            step_ms,
            target_ms: self.target_ms,
            samples: self.steps(step_ms),
        }
    }

    pub(super) fn outages(&self) -> Vec<Outage> {
        let continues = |before: &Period, after: &Period| match (&before.outage, &after.outage) {
            (Some(before), Some(after)) => after.start - before.end <= MINUTE_MS,
            _ => false,
        };
        let mut outages = Vec::new();
        for periods in self.periods.chunk_by(continues) {
            let mut sum = Period::default();
            periods.iter().for_each(|period| sum.merge(period));
            let Some(time) = &sum.outage else { continue };
            let causes = CAUSES
                .iter()
                .filter(|(cause, ..)| sum.causes.contains(*cause));
            outages.push(Outage {
                start_ms: time.start,
                end_ms: time.end,
                missed_ms: sum.missed_ms,
                rpo_ms: sum.worst_rpo_ms.filter(|_| sum.missed_ms > 0),
                causes: causes.map(|(_, name, _)| *name).collect(),
            });
        }
        outages
    }

    pub(super) fn gaps(&self) -> Vec<Gap> {
        let mut gaps: Vec<Gap> = Vec::new();
        for step in self.steps(self.step_ms) {
            match gaps.last_mut() {
                _ if step.unknown_ms == 0 => {}
                Some(gap) if gap.end_ms == step.time_ms => {
                    gap.end_ms = step.end_ms;
                    gap.unknown_ms += step.unknown_ms;
                }
                _ => gaps.push(Gap {
                    start_ms: step.time_ms,
                    end_ms: step.end_ms,
                    unknown_ms: step.unknown_ms,
                }),
            }
        }
        gaps
    }
}

//! The RPO and throughput of a mirror over time: how samples add up to periods. Pure.

#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
use tarn_types::TimeMs;
use tarn_wire::decode_exact;
use tarn_wire::messages::MirrorPeriodValue;

/// The time that one sample stands for.
pub const SAMPLE_MS: i64 = 10_000;
/// The step of the last day.
pub const MINUTE_MS: i64 = 60_000;
/// The step of earlier days.
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
/// A day.
pub const DAY_MS: i64 = 24 * HOUR_MS;
/// How long a timeline is kept.
pub const RETENTION_MS: i64 = 90 * DAY_MS;
/// The longest time that one read covers.
pub const RANGE_MS_MAX: i64 = 400 * DAY_MS;
/// No valid time is later, so sums of times cannot overflow.
pub const TIME_MS_MAX: i64 = 1 << 47;

/// The start of the step that contains a time.
pub fn step_start(TimeMs(time_ms): TimeMs, step_ms: i64) -> i64 {
    time_ms - time_ms.rem_euclid(step_ms)
}

/// Why a mirror does not protect its topics. The number is the bit in stored data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The copy lags by more than the target.
    Behind = 0,
    /// A broker cannot connect or log in to the source.
    SourceUnreachable = 1,
    /// The fetches of a partition fail or get no response.
    FetchesFailing = 2,
    /// The source has records that it cannot replicate, and so does not serve.
    SourceUnreplicated = 3,
    /// A topic is paused.
    Paused = 4,
    /// A partition is FAILED.
    Failed = 5,
    /// A partition has no leader at the destination, or that leader does not respond.
    LeaderUnavailable = 6,
}

/// A set of [`Cause`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Causes(pub i32);

impl Causes {
    /// Adds a cause.
    pub fn insert(&mut self, cause: Cause) {
        self.0 |= 1 << cause as i32;
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: Causes) {
        self.0 |= other.0;
    }

    /// Whether the set has this cause.
    pub fn contains(self, cause: Cause) -> bool {
        self.0 & (1 << cause as i32) != 0
    }

    /// Whether the set has no cause.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// For which of a mirror's partitions a sample has the RPO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The mirror has no topic that is mirrored or paused.
    NoTopics,
    /// Some or none.
    Partial,
    /// All.
    Complete,
}

/// An amount of copied data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// The size of the batches.
    pub bytes: i64,
    /// Their offsets.
    pub offsets: i64,
}

impl Copied {
    /// Adds `other`.
    pub fn merge(&mut self, other: Copied) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.offsets = self.offsets.saturating_add(other.offsets);
    }
}

/// One measurement of a whole mirror. It stands for the [`SAMPLE_MS`] before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// A multiple of [`SAMPLE_MS`].
    pub time_ms: i64,
    /// Which partitions were measured.
    pub coverage: Coverage,
    /// The worst RPO among them.
    pub rpo_ms: Option<i64>,
    /// The RPO target at that time.
    pub target_ms: i64,
    /// What was wrong.
    pub causes: Causes,
    /// What was copied since the previous sample, if every leader reported it.
    pub copied: Option<Copied>,
}

/// The sum of the samples in a span of time. Time that is not counted here is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Period {
    /// The start of the span.
    pub start_ms: i64,
    /// The time of the latest sample.
    pub sampled_until_ms: i64,
    /// The time in which every partition was within the target.
    pub met_ms: i64,
    /// The time in which a partition was above it.
    pub missed_ms: i64,
    /// The time in which no topic was mirrored.
    pub inactive_ms: i64,
    /// The highest RPO of any sample.
    pub worst_rpo_ms: Option<i64>,
    /// The highest target of any sample, so that a briefly relaxed target stays visible.
    pub target_ms: Option<i64>,
    /// The time in which `copied` was measured.
    pub metered_ms: i64,
    /// What was copied.
    pub copied: Copied,
    /// From the first to the last sample of an outage.
    pub outage: Option<Range<i64>>,
    /// The causes of those samples.
    pub causes: Causes,
}

impl Period {
    /// A period without samples.
    pub fn new(start_ms: i64) -> Period {
        Period {
            start_ms,
            sampled_until_ms: start_ms,
            ..Period::default()
        }
    }

    fn of(sample: &Sample) -> Period {
        let mut period = Period {
            sampled_until_ms: sample.time_ms,
            worst_rpo_ms: sample.rpo_ms,
            target_ms: Some(sample.target_ms),
            metered_ms: sample.copied.map_or(0, |_| SAMPLE_MS),
            copied: sample.copied.unwrap_or_default(),
            ..Period::new(sample.time_ms - SAMPLE_MS)
        };
        let mut causes = sample.causes;
        match sample.coverage {
            Coverage::NoTopics => period.inactive_ms = SAMPLE_MS,
            // One partition proves a miss, whatever the others would have reported.
            _ if sample.rpo_ms > Some(sample.target_ms) => period.missed_ms = SAMPLE_MS,
            Coverage::Complete => period.met_ms = SAMPLE_MS,
            Coverage::Partial => {}
        }
        if period.missed_ms > 0 && causes.is_empty() {
            causes.insert(Cause::Behind);
        }
        // A failed fetch or a short pause within the target is no outage.
        let is_harmless = period.met_ms > 0 && !causes.contains(Cause::SourceUnreachable);
        if !causes.is_empty() && !is_harmless {
            period.outage = Some(period.start_ms..sample.time_ms);
            period.causes = causes;
        }
        period
    }

    /// The time that is not unknown.
    pub fn known_ms(&self) -> i64 {
        self.met_ms + self.missed_ms + self.inactive_ms
    }

    /// Adds a sample that lies in this period. If a clock was set back, the repeated time does not
    /// count twice, and can only make the period worse.
    pub fn add(&mut self, sample: &Sample) {
        let mut new = Period::of(sample);
        if sample.time_ms <= self.sampled_until_ms {
            new.met_ms = 0;
            new.inactive_ms = 0;
            new.metered_ms = 0;
            new.copied = Copied::default();
            if self.met_ms >= new.missed_ms {
                self.met_ms -= new.missed_ms;
            } else if self.inactive_ms >= new.missed_ms {
                self.inactive_ms -= new.missed_ms;
            }
            let unknown_ms = self.sampled_until_ms - self.start_ms - self.known_ms();
            new.missed_ms = new.missed_ms.min(unknown_ms);
        }
        self.merge(&new);
    }

    /// Adds a period that does not begin earlier.
    pub fn merge(&mut self, other: &Period) {
        self.sampled_until_ms = self.sampled_until_ms.max(other.sampled_until_ms);
        self.met_ms += other.met_ms;
        self.missed_ms += other.missed_ms;
        self.inactive_ms += other.inactive_ms;
        self.worst_rpo_ms = self.worst_rpo_ms.max(other.worst_rpo_ms);
        self.target_ms = self.target_ms.max(other.target_ms);
        self.metered_ms += other.metered_ms;
        self.copied.merge(other.copied);
        self.causes.merge(other.causes);
        if let Some(added) = &other.outage {
            let outage = self.outage.get_or_insert(added.clone());
            outage.start = outage.start.min(added.start);
            outage.end = outage.end.max(added.end);
        }
    }
}

/// A period as it is stored and sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPeriod {
    /// When its mirror was created; `None` if that was below format level 5.
    pub created_ms: Option<i64>,
    /// A minute or an hour.
    pub period: Period,
}

impl StoredPeriod {
    /// The value of its record.
    pub fn to_wire(&self) -> MirrorPeriodValue {
        let period = &self.period;
        MirrorPeriodValue {
            created_ms: self.created_ms.unwrap_or(-1),
            start_ms: period.start_ms,
            sampled_until_ms: period.sampled_until_ms,
            met_ms: period.met_ms,
            missed_ms: period.missed_ms,
            inactive_ms: period.inactive_ms,
            worst_rpo_ms: period.worst_rpo_ms.unwrap_or(-1),
            target_ms: period.target_ms.unwrap_or(-1),
            metered_ms: period.metered_ms,
            bytes: period.copied.bytes,
            offsets: period.copied.offsets,
            outage_start_ms: period.outage.as_ref().map_or(-1, |outage| outage.start),
            outage_end_ms: period.outage.as_ref().map_or(-1, |outage| outage.end),
            causes: period.causes.0,
            ..Default::default()
        }
    }

    /// `None` unless the bytes are a possible period of this length.
    pub fn decode(bytes: Bytes, step_ms: i64) -> Option<StoredPeriod> {
        let value: MirrorPeriodValue = decode_exact(bytes, 0).ok()?;
        let known = |number: i64| (number >= 0).then_some(number);
        let period = Period {
            start_ms: value.start_ms,
            sampled_until_ms: value.sampled_until_ms,
            met_ms: value.met_ms,
            missed_ms: value.missed_ms,
            inactive_ms: value.inactive_ms,
            worst_rpo_ms: known(value.worst_rpo_ms),
            target_ms: known(value.target_ms),
            metered_ms: value.metered_ms,
            copied: Copied {
                bytes: known(value.bytes)?,
                offsets: known(value.offsets)?,
            },
            outage: known(value.outage_start_ms).map(|start_ms| start_ms..value.outage_end_ms),
            causes: Causes(value.causes),
        };
        is_possible(&period, step_ms).then_some(StoredPeriod {
            created_ms: known(value.created_ms),
            period,
        })
    }
}

fn is_possible(period: &Period, step_ms: i64) -> bool {
    let sampled_ms = period.sampled_until_ms.saturating_sub(period.start_ms);
    let durations = [
        period.met_ms,
        period.missed_ms,
        period.inactive_ms,
        period.metered_ms,
    ];
    let is_within = |outage: &Range<i64>| {
        !outage.is_empty()
            && outage.start >= period.start_ms
            && outage.end <= period.sampled_until_ms
    };
    matches!(step_ms, MINUTE_MS | HOUR_MS)
        && (0..TIME_MS_MAX).contains(&period.start_ms)
        && period.start_ms % step_ms == 0
        && (0..=step_ms).contains(&sampled_ms)
        && durations.iter().all(|ms| (0..=sampled_ms).contains(ms))
        && period.known_ms() <= sampled_ms
        && period.outage.as_ref().is_none_or(is_within)
}

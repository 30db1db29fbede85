//! `mirror.verify.budget.percent`: divides the bytes of a round among windows of the logs. Pure.
//!
//! New records earn the budget. It goes first to the places where something happened. At least half
//! of it stays with the partition that earned it, and the rest samples the old records of all
//! partitions, including idle ones. What a round reads beyond its budget is a debt, which the
//! next rounds repay.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tarn_mirror_model::verify::ALL_PPM;

use super::sample::{Sample, Window};

const WINDOW_BYTES: i64 = 128 << 10;
/// A larger sample of one range has larger windows.
const WINDOWS_MAX: i64 = 1_024;
/// What is compared on each side of a place.
const PLACE_BYTES: i64 = 16 << 10;
/// The places of one partition that a pass compares.
const PLACES_MAX: usize = 8;
/// A log of at most this size is always compared completely.
const SMALL_LOG_BYTES: u64 = 32 << 10;
/// A debt is at most the budget of this many rounds, so a slow log is still compared.
const DEBT_ROUNDS_MAX: u64 = 6;
/// Multiples of the golden ratio fall between all earlier ones, so rounds read different windows.
const PHASE_STEP: f64 = 0.618_033_988_749_895;

#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) percent: u32,
    /// `mirror.verify.sample.ratio`, which still limits the sample of each log.
    pub(super) sample_ppm: i32,
}

/// What is known about a log when a pass is planned. Sizes are estimates.
#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    pub(super) offsets: Range<i64>,
    pub(super) bytes: u64,
    /// The first offset that has not earned budget yet.
    pub(super) new_from: i64,
    /// The bytes that earn budget in this pass, including those that are deleted already.
    pub(super) new_bytes: u64,
    /// The first offset after each restart and leader change, the most important one first.
    pub(super) places: Vec<i64>,
    /// The offset of a known difference.
    pub(super) difference: Option<i64>,
    /// How often the log was sampled.
    pub(super) rounds: u32,
    /// The bytes that earlier rounds have read beyond their budget.
    pub(super) debt: u64,
    /// The pass makes up for a round that left the partition unverified.
    pub(super) is_between_rounds: bool,
}

/// What to compare in one partition.
pub(super) struct Plan {
    /// For the pass that comes first.
    pub(super) places: Option<Sample>,
    pub(super) sample: Sample,
    pub(super) account: Account,
}

/// Compares what the sample of one partition has read with its budget.
pub(super) struct Account {
    earned: u64,
    earlier_debt: u64,
    is_between_rounds: bool,
    sent: Arc<AtomicU64>,
}

impl Account {
    /// The debt after the pass. A round without a budget leaves it unchanged.
    pub(super) fn debt(&self) -> u64 {
        let sent = self.sent.load(Ordering::Relaxed);
        if self.earned == 0 {
            let charged = if self.is_between_rounds { sent } else { 0 };
            return self.earlier_debt.saturating_add(charged);
        }
        let debt_max = self.earned.saturating_mul(DEBT_ROUNDS_MAX);
        let owed = self.earlier_debt.min(debt_max).saturating_add(sent);
        owed.saturating_sub(self.earned).min(debt_max)
    }
}

/// The bytes that one partition may read.
#[derive(Clone, Copy)]
struct Allowance {
    old: f64,
    new: f64,
}

/// One plan for each extent.
pub(super) fn plan(extents: &[Extent], budget: Budget) -> Vec<Plan> {
    let share = f64::from(budget.percent) / 100.0;
    let new_bytes: f64 = extents.iter().map(|it| it.new_bytes as f64).sum();
    let old_bytes: f64 = extents.iter().map(Extent::old_bytes).sum();
    // Old records are never sampled more densely than new ones.
    let for_old = share * new_bytes.min(old_bytes) / 2.0;
    let for_new = share * new_bytes - for_old;
    let ratio = f64::from(budget.sample_ppm) / f64::from(ALL_PPM);
    let mut plans = Vec::new();
    for extent in extents {
        let old = for_old * extent.old_bytes() / old_bytes.max(1.0);
        let new = for_new * extent.new_bytes as f64 / new_bytes.max(1.0);
        let scale = match budget.sample_ppm {
            ALL_PPM => 1.0,
            _ => (ratio * extent.bytes as f64 / (old + new).max(1.0)).min(1.0),
        };
        plans.push(extent.plan(Allowance {
            old: old * scale,
            new: new * scale,
        }));
    }
    plans
}

impl Extent {
    fn old_bytes(&self) -> f64 {
        match self.new_from > self.offsets.start {
            true => self.bytes.saturating_sub(self.new_bytes) as f64,
            false => 0.0,
        }
    }

    fn plan(&self, allowance: Allowance) -> Plan {
        let earned = (allowance.old + allowance.new) as u64;
        let (places, sample) = self.samples(allowance, earned);
        let account = Account {
            earned,
            earlier_debt: self.debt,
            is_between_rounds: self.is_between_rounds,
            sent: sample.sent(),
        };
        Plan {
            places,
            sample,
            account,
        }
    }

    /// The sample of the places, and the main one.
    fn samples(&self, allowance: Allowance, earned: u64) -> (Option<Sample>, Sample) {
        let Range { start, end } = self.offsets;
        let whole_bytes_max = SMALL_LOG_BYTES.max(earned);
        if self.bytes <= whole_bytes_max || start >= end {
            // The log may grow before the pass begins.
            let whole = Window {
                offset: start,
                bytes: (self.bytes.min(whole_bytes_max) + SMALL_LOG_BYTES) as i64,
                is_required: true,
            };
            return (None, self.sample(vec![whole, batch_at(end - 1)]));
        }
        let places = self.place_windows();
        let place_bytes: i64 = places.iter().map(|window| window.bytes).sum();
        let places = (!places.is_empty()).then(|| self.sample(places));
        if earned > 0 && self.debt >= earned {
            return (places, self.sample(Vec::new()));
        }
        let unowed = earned.saturating_sub(self.debt) as f64 / earned.max(1) as f64;
        let old = unowed * allowance.old;
        let new = unowed * (allowance.new - place_bytes as f64).max(allowance.new / 2.0);
        let new_from = self.new_from.clamp(start, end);
        let mut windows = self.spread(start..new_from, old as i64);
        if let Some(first) = windows.first_mut() {
            // An idle mirror has no budget, and still makes progress.
            first.is_required = !self.is_between_rounds;
        }
        windows.extend(self.spread(new_from..end, new as i64));
        windows.push(batch_at(end - 1));
        (places, self.sample(windows))
    }

    /// Only the whole rest of the log can disprove a difference, because a record that compaction
    /// has dropped is judged by the later ones. Other differences end the comparison at once.
    fn sample(&self, mut windows: Vec<Window>) -> Sample {
        windows.extend(self.difference.map(|offset| Window {
            offset,
            bytes: i64::MAX,
            is_required: true,
        }));
        Sample::new(windows)
    }

    fn place_windows(&self) -> Vec<Window> {
        let offsets = (self.offsets.end - self.offsets.start) as f64;
        let before = (PLACE_BYTES as f64 * offsets / self.bytes as f64) as i64;
        let window = |offset| Window {
            bytes: PLACE_BYTES,
            ..batch_at(offset)
        };
        let mut windows = Vec::new();
        for &place in self.places.iter().take(PLACES_MAX) {
            windows.push(window(place - before.max(1)));
            windows.push(batch_at(place - 1));
            windows.push(window(place));
        }
        windows
    }

    /// Evenly spaced windows that have `bytes` in total.
    fn spread(&self, offsets: Range<i64>, bytes: i64) -> Vec<Window> {
        let length = offsets.end - offsets.start;
        let count = (bytes / WINDOW_BYTES).clamp(1, WINDOWS_MAX).min(length);
        let phase = (f64::from(self.rounds) * PHASE_STEP).fract();
        let window = |index: i64| {
            let position = (index as f64 + phase) / count as f64;
            Window {
                offset: offsets.start + (position * length as f64) as i64,
                bytes: bytes / count,
                is_required: false,
            }
        };
        (0..count).map(window).collect()
    }
}

fn batch_at(offset: i64) -> Window {
    Window {
        offset,
        bytes: 0,
        is_required: true,
    }
}

//! One measurement of the stored results, looked up by its address and formatted for the page.

use anyhow::{Result, bail};

use crate::goals::{self, Better, measure};
use crate::scenario::Side;
use crate::stats::{Spread, figure};
use crate::store::{Record, Round};
use crate::table::spread_text;

/// Shown in place of a figure that the results do not have.
pub(super) const MISSING: &str = "(no result)";

/// The per-round values of one measurement.
#[derive(Debug)]
pub(super) struct Figure {
    pub(super) better: Better,
    /// The sides that have values, Tarn first.
    pub(super) sides: Vec<(Side, Vec<f64>)>,
    case: String,
    /// The partition count that really ran, if the source could not hold the nominal one.
    partitions: Option<f64>,
}

impl Figure {
    /// Looks up `SCENARIO:KEY:CASE:MEASURE`. A scenario that has not run gives an empty figure.
    pub(super) fn find(records: &[Record], address: &str) -> Result<Self> {
        let [scenario, key, case, measure] = address.split(':').collect::<Vec<_>>()[..] else {
            bail!("expected SCENARIO:KEY:CASE:MEASURE");
        };
        let found = records.iter().find(|record| record.scenario == scenario);
        let mut record = found.cloned().unwrap_or_default();
        let held = |round: &Round| round.value(key, case, measure::PARTITIONS_HELD);
        let partitions = record.counted().filter_map(held).last();
        // Rounds of different sizes do not belong in one median.
        record.rounds.retain(|round| held(round) == partitions);
        let sides = record.sides().into_iter();
        let sides = sides.map(|side| (side, record.values(side, key, case, measure)));
        Ok(Self {
            better: Better::of(measure),
            sides: sides.filter(|(_, values)| !values.is_empty()).collect(),
            case: case.to_owned(),
            partitions,
        })
    }

    /// The median and range of the first side.
    pub(super) fn value(&self) -> String {
        cell(self.spread(|_| true))
    }

    /// Three table cells: Tarn, the other system, and the ratio of their medians.
    pub(super) fn comparison(&self) -> String {
        let tarn = self.spread(|side| side == Side::Tarn);
        let other = self.spread(|side| side != Side::Tarn);
        let ratio = tarn.zip(other).map(|(tarn, other)| self.ratio(tarn, other));
        let ratio = ratio.as_deref().unwrap_or(MISSING);
        format!("{} | {} | {ratio}", cell(tarn), cell(other))
    }

    /// The size that really ran, for a case that is named after a partition count.
    pub(super) fn partitions(&self) -> String {
        match self.partitions {
            Some(count) => format!("{} partitions", figure(count)),
            None => self.case.clone(),
        }
    }

    fn spread(&self, wanted: impl Fn(Side) -> bool) -> Option<Spread> {
        let (_, values) = self.sides.iter().find(|(side, _)| wanted(*side))?;
        Spread::of(values)
    }

    fn ratio(&self, tarn: Spread, other: Spread) -> String {
        let times = |ratio: f64| format!("{ratio:.*}×", usize::from(ratio < 9.95));
        let overlap = tarn.min <= other.max && other.min <= tarn.max;
        let mark = if overlap { "†" } else { "" };
        match goals::ratio(self.better, tarn.median, other.median) {
            ratio if ratio >= 1.0 => format!("{} better{mark}", times(ratio)),
            ratio => format!("**{} worse**{mark}", times(ratio.recip())),
        }
    }
}

fn cell(spread: Option<Spread>) -> String {
    spread.map_or_else(|| MISSING.to_owned(), |_| spread_text(spread))
}

//! The limits and results of verification, shared by brokers and tools.

mod totals;

use std::time::Duration;

use tarn_wire::messages::verify_mirror_response::{BatchDifference, VerifiedPartition};

pub use self::totals::{Share, Totals, VerifiedCounts};

/// The config that limits the traffic of continuous verification.
pub const BUDGET_PERCENT: &str = "mirror.verify.budget.percent";
/// A sample of everything, in millionths.
pub const ALL_PPM: i32 = 1_000_000;
/// Partitions in one pass of a caller.
pub const PASS_PARTITIONS_MAX: usize = 50_000;
/// The names of the two sides of a mirror, for [`difference_text`].
pub const SIDES: [&str; 2] = ["source", "destination"];

/// The `mirror.verify.*` configs of a mirror that is verified continuously.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The time between two rounds.
    pub interval: Duration,
    /// The maximum read rate.
    pub bytes_per_second: i64,
    /// The share of offsets that a round compares, in millionths.
    pub sample_ppm: i32,
    /// The bytes that a round may read, in percent of the new ones. `None` is no limit.
    pub budget_percent: Option<u32>,
}

/// A difference in one line, without the headers.
pub fn difference_text(difference: &BatchDifference, sides: [&str; 2]) -> String {
    let side = usize::try_from(difference.side)
        .ok()
        .and_then(|side| sides.get(side));
    let side = side.map_or(String::new(), |side| format!(" ({side})"));
    format!(
        "differs at offset {}: {}{side}",
        difference.offset, difference.text
    )
}

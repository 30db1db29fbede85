//! The lag of a set of partitions. A sum over an unknown lag is unknown, never a plain number.

use serde::Serialize;
use tarn_mirror_model::state::MirrorState;

use crate::describe::{PartitionRow, Throttle};
use crate::format::known;

/// Sums of records and bytes, and the longest time.
#[derive(Debug, Clone, Serialize)]
pub struct Lag {
    /// Offsets that are not mirrored yet.
    #[serde(rename = "lagRecords")]
    pub records: Option<i64>,
    /// An estimate of their size.
    #[serde(rename = "lagBytesEstimate")]
    pub bytes: Option<i64>,
    /// The age of the oldest of them.
    #[serde(rename = "lagMs")]
    pub ms: Option<i64>,
    /// Since when the lag is unknown, in epoch ms.
    #[serde(rename = "lagUnknownSinceMs")]
    pub unknown_since_ms: Option<i64>,
    /// The last known value of `records`.
    #[serde(rename = "lagRecordsAtLeast")]
    pub records_at_least: i64,
    /// The rate, if it is the same for all partitions.
    pub throttle: Option<Throttle>,
    /// The number of partitions that a throttle delays.
    #[serde(rename = "throttledPartitions")]
    pub throttled_partitions: usize,
}

impl Lag {
    /// The lag of those `rows` that have not failed over.
    pub fn of(rows: &[PartitionRow]) -> Lag {
        let rows = Vec::from_iter(rows.iter().filter(|row| row.state != MirrorState::Stopped));
        let fields = || rows.iter().map(|row| &row.tarn);
        let unknown_since_ms = fields().filter_map(|it| it.lag_unknown_since_ms).min();
        let is_known = !rows.is_empty() && rows.iter().all(|row| row.current_lag().is_some());
        let records = rows
            .iter()
            .map(|row| row.lag.max(0))
            .fold(0, i64::saturating_add);
        let bytes = fields().try_fold(0, |sum: i64, it| Some(sum.saturating_add(it.lag_bytes?)));
        let ms = rows.iter().filter_map(|row| known(row.lag_ms)).max();
        let ms = ms.filter(|&ms| ms > 0 || rows.iter().all(|row| row.lag_ms == 0));
        let throttles = || fields().filter_map(|it| it.throttle.as_ref());
        let is_common = |one: &&Throttle| {
            let rate = (&one.scope, one.bytes_per_second);
            throttles()
                .filter(|it| (&it.scope, it.bytes_per_second) == rate)
                .count()
                == rows.len()
        };
        Lag {
            records: is_known.then_some(records),
            bytes: bytes.filter(|_| is_known),
            ms: ms.filter(|_| is_known),
            unknown_since_ms,
            records_at_least: records,
            throttle: throttles()
                .max_by_key(|it| it.holds_back)
                .filter(is_common)
                .cloned(),
            throttled_partitions: throttles().filter(|it| it.holds_back).count(),
        }
    }
}

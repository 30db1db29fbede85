//! What describe shows of a lag: records, bytes, since when it is not known, the rate and its
//! limit. Pure. The fetchers measure it.

use tarn_mirror_model::limit::CopyLimit;
use tarn_mirror_model::rate::RecentCopy;
use tarn_mirror_source::seam::FetchProgress;
use tarn_wire::Str;
use tarn_wire::messages::describe_mirrors_response::DescribedMirrorPartition;

use super::DescribedPartition;

/// Of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LagDetail {
    /// Estimated.
    pub bytes: Option<i64>,
    /// Epoch ms.
    pub unknown_since_ms: Option<i64>,
    /// Whose rate applies, and its bytes per second.
    pub throttle: Option<(Str, i64)>,
    /// The partition waits for that rate.
    pub is_throttled: bool,
    /// What was copied recently.
    pub recent: Option<RecentCopy>,
    /// What limits the copy, apart from a throttle.
    pub limit: Option<CopyLimit>,
}

impl LagDetail {
    pub(super) fn of(progress: &FetchProgress) -> LagDetail {
        let throttle = progress.throttle;
        LagDetail {
            bytes: progress.lag_bytes,
            unknown_since_ms: progress.lag_unknown_since_ms,
            throttle: throttle.map(|it| (Str::from_static(it.scope.name()), it.bytes_per_second)),
            is_throttled: throttle.is_some_and(|it| it.holds_back),
            recent: progress.recent,
            limit: progress.limit,
        }
    }

    /// As another broker told it.
    pub(super) fn from_wire(p: &DescribedMirrorPartition) -> LagDetail {
        let known = |value: i64| (value >= 0).then_some(value);
        LagDetail {
            bytes: known(p.lag_bytes),
            unknown_since_ms: known(p.lag_unknown_since_ms),
            throttle: known(p.throttle_rate).map(|rate| (p.throttle_scope.detach(), rate)),
            is_throttled: p.throttled,
            recent: RecentCopy::from_wire(p),
            limit: CopyLimit::from_name(&p.copy_limit),
        }
    }

    /// A partition with these fields, and defaults in the others.
    pub fn into_wire(self) -> DescribedMirrorPartition {
        let (throttle_scope, throttle_rate) = self.throttle.unwrap_or((Str::EMPTY, -1));
        let recent = self.recent.unwrap_or_default();
        DescribedMirrorPartition {
            lag_bytes: self.bytes.unwrap_or(-1),
            lag_unknown_since_ms: self.unknown_since_ms.unwrap_or(-1),
            throttle_scope,
            throttle_rate,
            throttled: self.is_throttled,
            recent_ms: recent.ms,
            recent_bytes: recent.bytes,
            recent_offsets: recent.offsets,
            recent_source_offsets: recent.source_offsets,
            copy_limit: Str::from_static(self.limit.map_or("", CopyLimit::name)),
            ..Default::default()
        }
    }
}

/// Sets the lag in records, or else marks the lag as unknown. Scripts wait for a low lag before
/// they fail over, so the last known value must not pass for the current one.
pub(super) fn measure(shown: &mut DescribedPartition) {
    let has_offsets = shown.source_offset >= 0 && shown.destination_offset >= 0;
    if has_offsets && shown.lag_detail.unknown_since_ms.is_none() {
        shown.lag = (shown.source_offset - shown.destination_offset).max(0);
    } else {
        (shown.lag, shown.lag_detail.bytes) = (-1, None);
    }
}

/// Partitions of one topic that have had no records yet take the size of records from the others.
pub(super) fn estimate_bytes(partitions: &mut [DescribedPartition]) {
    let (mut bytes, mut records) = (0.0, 0.0);
    for partition in partitions.iter() {
        if let Some(known @ 1..) = partition.lag_detail.bytes {
            bytes += known as f64;
            records += partition.lag as f64;
        }
    }
    for partition in partitions.iter_mut().filter(|p| p.lag > 0 && records > 0.0) {
        let estimate = (partition.lag as f64 * bytes / records).ceil() as i64;
        partition.lag_detail.bytes.get_or_insert(estimate);
    }
}

#[cfg(test)]
mod tests {
    use tarn_metadata::DesiredState;
    use tarn_types::NodeId;

    use super::*;
    use crate::describe::blank;

    #[test]
    fn a_lag_is_shown_only_while_the_end_of_the_source_is_known() {
        for (source_offset, destination_offset, unknown_since_ms, expected) in [
            (100, 100, None, (0, Some(8))),
            (150, 100, None, (50, Some(8))),
            (90, 100, None, (0, Some(8))),
            (100, 100, Some(5), (-1, None)),
            (150, 100, Some(5), (-1, None)),
            (-1, 100, None, (-1, None)),
            (100, -1, None, (-1, None)),
        ] {
            let mut shown = DescribedPartition {
                source_offset,
                destination_offset,
                lag_detail: LagDetail {
                    bytes: Some(8),
                    unknown_since_ms,
                    ..LagDetail::default()
                },
                ..blank(0, DesiredState::Mirroring, NodeId(1))
            };
            measure(&mut shown);
            assert_eq!((shown.lag, shown.lag_detail.bytes), expected, "{shown:?}");
        }
    }
}

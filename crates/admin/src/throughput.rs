//! How fast a mirror copies, whether that reduces its lag, and what limits it. Pure.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use tarn_mirror_model::limit::CopyLimit;
use tarn_mirror_model::rate::RecentCopy;
use tarn_mirror_model::state::MirrorState;

use crate::describe::PartitionRow;
use crate::format::span;
use crate::lag::Lag;

/// The lag is steady while the two rates differ by at most this share of the source's.
const STEADY_SHARE: f64 = 0.03;

/// How the lag in offsets changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum LagTrend {
    /// The source receives more than is copied.
    Growing,
    /// Both rates are about equal, or there is no lag.
    Steady,
    /// The mirror is catching up.
    Shrinking,
}

/// The recent rates of a set of partitions. `None` is unknown.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Throughput {
    /// The bytes that are copied.
    pub bytes_per_second: Option<u64>,
    /// The offsets that are copied.
    pub records_per_second: Option<u64>,
    /// The offsets that the source receives.
    pub source_records_per_second: Option<u64>,
    /// Known only if the lag is, and every partition that is behind is measured.
    pub lag_trend: Option<LagTrend>,
    /// The time until the lag is 0 at these rates; `None` if that never happens.
    pub catch_up_ms: Option<i64>,
    /// The limit of the partitions that have most of the lag.
    #[serde(serialize_with = "serialize_limit")]
    pub limited_by: Option<CopyLimit>,
}

fn serialize_limit<S: Serializer>(limit: &Option<CopyLimit>, to: S) -> Result<S::Ok, S::Error> {
    limit.map(CopyLimit::name).serialize(to)
}

impl Throughput {
    /// The throughput of those `rows` that have not failed over.
    pub fn of(rows: &[PartitionRow]) -> Throughput {
        let active = rows.iter().filter(|row| row.state != MirrorState::Stopped);
        let behind = Vec::from_iter(active.clone().filter(|row| row.lag > 0));
        let per_second = |amount: fn(RecentCopy) -> i64| {
            let measured = active.clone().filter_map(|row| row.tarn.recent);
            let rates = measured.map(|it| amount(it) as f64 * 1e3 / f64::from(it.ms));
            rates.reduce(|sum, rate| sum + rate)
        };
        let copied = per_second(|it| it.offsets);
        let produced = per_second(|it| it.source_offsets);
        let is_measured = behind.iter().all(|row| row.tarn.recent.is_some());
        let forecast = match (Lag::of(rows).records, copied.zip(produced)) {
            (Some(0), _) => Some((LagTrend::Steady, Some(0))),
            (Some(lag), Some(rates)) if is_measured => Some(forecast(lag, rates)),
            _ => None,
        };
        let rounded = |rate: f64| rate.round() as u64;
        Throughput {
            bytes_per_second: per_second(|it| it.bytes).map(rounded),
            records_per_second: copied.map(rounded),
            source_records_per_second: produced.map(rounded),
            lag_trend: forecast.map(|(trend, _)| trend),
            catch_up_ms: forecast.and_then(|(_, ms)| ms),
            limited_by: main_limit(&behind),
        }
    }

    /// The trend and the time to catch up as a phrase, unless there is no lag.
    pub fn trend_text(&self) -> Option<String> {
        Some(match (self.lag_trend?, self.catch_up_ms) {
            (_, Some(0)) => return None,
            (_, Some(ms)) => format!("the lag is shrinking, about {} to catch up", span(ms)),
            (LagTrend::Growing, None) => "the lag is growing".into(),
            (_, None) => "the lag is steady".into(),
        })
    }

    /// The limit and its remedy as a phrase.
    pub fn limit_text(&self) -> Option<&'static str> {
        Some(match self.limited_by? {
            CopyLimit::Throttle => "a mirror throttle on this cluster",
            CopyLimit::SourceQuota => "a client quota at the source",
            CopyLimit::Connections => {
                "mirror.max.extra.connections; raise it, or socket.send.buffer.bytes at the source"
            }
            CopyLimit::SourceConnections => {
                "the source's connection limit; raise it, or socket.send.buffer.bytes there"
            }
            CopyLimit::Network => "the network or the source; more connections do not help",
            CopyLimit::Destination => "the disks or CPUs of this cluster",
        })
    }
}

/// The trend of a lag, and the milliseconds until it is 0.
fn forecast(lag: i64, (copied, produced): (f64, f64)) -> (LagTrend, Option<i64>) {
    let gain = copied - produced;
    if gain.abs() <= STEADY_SHARE * produced {
        (LagTrend::Steady, None)
    } else if gain < 0.0 {
        (LagTrend::Growing, None)
    } else {
        let ms = lag as f64 * 1e3 / gain;
        (LagTrend::Shrinking, Some(ms.ceil() as i64))
    }
}

fn main_limit(behind: &[&PartitionRow]) -> Option<CopyLimit> {
    let mut lags = BTreeMap::<Option<CopyLimit>, i64>::new();
    for row in behind {
        let limit = match &row.tarn.throttle {
            Some(throttle) if throttle.holds_back => Some(CopyLimit::Throttle),
            _ => row.tarn.limit,
        };
        let lag = lags.entry(limit).or_default();
        *lag = lag.saturating_add(row.lag);
    }
    lags.into_iter().max_by_key(|(_, lag)| *lag)?.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::describe::Throttle;

    /// The rates are in offsets per second.
    fn row(lag: i64, copied: i64, produced: i64) -> PartitionRow {
        let mut row = PartitionRow::unknown("m", "t", 0);
        row.state = MirrorState::Mirroring;
        row.lag = lag;
        row.tarn.recent = Some(RecentCopy {
            ms: 10_000,
            bytes: 1_000 * copied,
            offsets: 10 * copied,
            source_offsets: 10 * produced,
        });
        row
    }

    #[test]
    fn the_time_to_catch_up_allows_for_new_records_and_is_never_guessed() {
        use LagTrend::*;
        let mut unmeasured = row(5, 0, 0);
        unmeasured.tarn.recent = None;
        let mut silent = row(0, 0, 0);
        silent.tarn.lag_unknown_since_ms = Some(1);
        let gaining = || row(600, 100, 40);
        for (rows, trend, ms) in [
            (vec![gaining()], Some(Shrinking), Some(10_000)),
            (
                vec![gaining(), row(300, 0, 30)],
                Some(Shrinking),
                Some(30_000),
            ),
            (vec![row(600, 25, 40)], Some(Growing), None),
            (vec![row(600, 101, 100)], Some(Steady), None),
            (vec![row(600, 0, 0)], Some(Steady), None),
            (vec![row(0, 100, 0)], Some(Steady), Some(0)),
            (vec![gaining(), unmeasured], None, None),
            (vec![gaining(), silent], None, None),
            (vec![], None, None),
        ] {
            let found = Throughput::of(&rows);
            assert_eq!(
                (found.lag_trend, found.catch_up_ms),
                (trend, ms),
                "{rows:?}"
            );
        }
    }

    #[test]
    fn the_limit_is_that_of_most_of_the_lag() {
        let mut rows = [row(10, 1, 0), row(900, 1, 0)];
        rows[0].tarn.limit = Some(CopyLimit::Network);
        assert_eq!(Throughput::of(&rows).limited_by, None);
        rows[1].tarn.limit = Some(CopyLimit::Connections);
        assert_eq!(Throughput::of(&rows).limited_by, rows[1].tarn.limit);
        rows[1].tarn.throttle = Some(Throttle {
            scope: "topic".into(),
            bytes_per_second: 100,
            holds_back: true,
        });
        assert_eq!(Throughput::of(&rows).limited_by, Some(CopyLimit::Throttle));
    }
}

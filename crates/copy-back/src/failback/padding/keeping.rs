//! Plans a failback that keeps offsets, and checks its result.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Key, Result, label};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, some_of};
use tarn_types::now_ms;

use crate::copy::batches::Batch;
use crate::copy::duration::round_trip;
use crate::failback::checkpoint::Checkpoint;
use crate::failback::padding::forecast::Forecast;
use crate::failback::padding::slots::MARKER_BYTES;
use crate::failback::report::rows::PaddingPlan;
use crate::failback::run::lanes::Lanes;
use crate::failback::run::partition::Partition;

/// The partitions of a lane that are scanned at a time. Each holds a fetch response.
const SCANNED_MAX: usize = 32;
/// A hole and the batch after it take this many round trips to each cluster.
const ROUND_TRIPS_PER_HOLE: u32 = 4;
/// What the brokers add to those, with three replicas.
const WORK_PER_HOLE: Duration = Duration::from_millis(10);
const MARKERS_PER_SECOND: i64 = 10_000;
/// The lag for which an offset gap is suggested.
const SUGGESTED_LAG_MS: i64 = 600_000;

/// Reads what remains to be copied.
pub(crate) async fn plan(
    lanes: &Lanes,
    absent: &mut [Partition],
    (tarn, kafka): (&Brokers, &Brokers),
) -> Result<PaddingPlan> {
    let forecasts = lanes.each(|mut lane| async move {
        let lane = &mut *lane;
        forecast_all(&mut lane.partitions, &lane.tarn).await
    });
    forecasts.await?;
    forecast_all(absent, tarn).await?;
    let round_trips = round_trip(tarn).await? + round_trip(kafka).await?;
    let hole_time = round_trips * ROUND_TRIPS_PER_HOLE + WORK_PER_HOLE;
    let mut totals = Totals {
        hole_ms: hole_time.as_millis() as i64,
        ..Totals::default()
    };
    lanes.map(|partition| totals.add(partition)).await;
    absent.iter().for_each(|partition| totals.add(partition));
    Ok(totals.finish())
}

async fn forecast_all(partitions: &mut [Partition], tarn: &Brokers) -> Result<()> {
    for chunk in partitions.chunks_mut(SCANNED_MAX) {
        let mut jobs = Vec::new();
        for partition in chunk {
            jobs.push(forecast(partition, tarn));
        }
        overlap(jobs).await?;
    }
    Ok(())
}

async fn forecast(partition: &mut Partition, tarn: &Brokers) -> Result<()> {
    let state = &partition.state;
    let Some(kept) = state.kept else {
        return Ok(());
    };
    if kept.alignment.lower > 0 {
        return Err(partition.too_late_to_keep_offsets());
    }
    let next = state.next.offset;
    let mut forecast = Forecast::new(next, state.kafka_next, kept.alignment);
    let add = |batch: &Batch| match partition.spanning.copies(&batch.header) {
        true => forecast.add(batch),
        false => Ok(()),
    };
    partition.scan(tarn, next..partition.end, add).await?;
    forecast.finish(partition.end.max(next));
    // The next record follows the gap, even if that is not written yet.
    let next_record = partition.end.max(partition.gap.end);
    forecast.ends_higher &= state.returned_at.is_none() && forecast.kafka_end.get() > next_record;
    partition.padding.forecast = forecast;
    Ok(())
}

#[derive(Default)]
struct Totals {
    hole_ms: i64,
    plan: PaddingPlan,
    padded: BTreeSet<String>,
    transactional: BTreeSet<String>,
    /// The largest offset gap that has to be filled.
    gap: i64,
    /// The offsets that the busiest partition uses in [`SUGGESTED_LAG_MS`].
    sufficient_gap: i64,
}

impl Totals {
    fn add(&mut self, partition: &Partition) {
        let state = &partition.state;
        if state.kept.is_none() {
            return;
        }
        let forecast = &partition.padding.forecast;
        let plan = &mut self.plan;
        plan.markers = plan.markers.saturating_add(forecast.markers);
        let seconds = forecast.holes * self.hole_ms / 1_000 + forecast.markers / MARKERS_PER_SECOND;
        plan.seconds = plan.seconds.max(seconds);
        if forecast.transactions_per_second() * self.hole_ms > 1_000 {
            plan.cannot_catch_up.push(label(&partition.key));
        }
        if forecast.markers > 0 {
            self.padded.insert(partition.key.0.to_string());
        }
        if forecast.has_transactions {
            self.transactional.insert(partition.key.0.to_string());
        }
        let gap = &partition.gap;
        if state.kafka_next.get() < gap.end && gap.end <= partition.end {
            self.gap = self.gap.max(gap.end - gap.start);
        }
        let used = partition.used_offsets(gap.start..partition.end);
        let elapsed_ms = (now_ms() - state.failed_over_at_ms).max(1);
        let sufficient = used.saturating_mul(SUGGESTED_LAG_MS) / elapsed_ms;
        self.sufficient_gap = self.sufficient_gap.max(sufficient);
    }

    fn finish(self) -> PaddingPlan {
        let mut plan = self.plan;
        plan.bytes = plan.markers.saturating_mul(MARKER_BYTES);
        plan.transactions_per_second = 1_000 / self.hole_ms;
        plan.cannot_catch_up.sort();
        plan.first_markers = self
            .padded
            .difference(&self.transactional)
            .cloned()
            .collect();
        if self.sufficient_gap > 0 && self.sufficient_gap < self.gap {
            plan.suggested_gap = Some(self.sufficient_gap);
        }
        plan
    }
}

/// Keeps this run from repeating an attempt of an earlier one. `stored` must have been read after
/// the earlier run was fenced.
pub(crate) async fn adopt_attempts(lanes: &Lanes, stored: &BTreeMap<Key, Checkpoint>) {
    let adopt = lanes.map(|partition| {
        if let Some(checkpoint) = stored.get(&partition.key)
            && checkpoint.target == partition.state.target
            && let Some(earlier) = checkpoint.kept
            && let Some(kept) = &mut partition.state.kept
        {
            kept.slots.attempt = kept.slots.attempt.max(earlier.slots.attempt);
        }
    });
    adopt.await;
}

/// Fails unless Kafka's log has shown every record at its offset, or at a higher one in a
/// partition for which the plan has announced that.
pub(crate) async fn verify(lanes: &Lanes) -> Result<()> {
    let mut differing = Vec::new();
    let compare = lanes.map(|partition| {
        let Some(kept) = partition.state.kept else {
            return;
        };
        let forecast = &partition.padding.forecast;
        let is_announced = forecast.alignment.higher > 0 || forecast.ends_higher;
        let is_higher = kept.alignment.higher > 0 && !is_announced;
        if is_higher || kept.alignment.lower > 0 || partition.is_behind() {
            differing.push(label(&partition.key));
        }
    });
    compare.await;
    if differing.is_empty() {
        return Ok(());
    }
    differing.sort();
    Err(AdminError::Differs(format!(
        "The records are copied, but contrary to the plan some have other offsets on Kafka in: \
         {}. Run the command again; its plan shows the effect",
        some_of(&differing)
    )))
}

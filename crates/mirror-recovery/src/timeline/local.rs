//! Samples the partitions that this broker leads, from memory alone.

use tarn_metadata::DesiredState;
use tarn_mirror_control::lifecycle::PartitionStatus;
use tarn_mirror_model::state::MirrorState;
use tarn_mirror_model::timeline::{Cause, Causes};
use tarn_mirror_source::seam::Reachability;
use tarn_wire::Str;
use tarn_wire::messages::SampleMirrorsResponse;
use tarn_wire::messages::sample_mirrors_response::SampledMirror;

use super::combine::fingerprint;
use crate::readiness::Readiness;

/// The RPO of one partition, and what holds it up.
#[derive(Default)]
struct Measurement {
    rpo_ms: Option<i64>,
    cause: Option<Cause>,
}

/// Visits every partition, so call it on a thread that may block.
pub(super) fn sample(readiness: &Readiness) -> SampleMirrorsResponse {
    let image = readiness.broker.image();
    let mirrors = image
        .mirrors()
        .map(|(name, _)| sample_mirror(readiness, name));
    SampleMirrorsResponse {
        mirrors: mirrors.collect(),
        ..Default::default()
    }
}

fn sample_mirror(readiness: &Readiness, name: &Str) -> SampledMirror {
    let counters = readiness.describer.data.counters(name).unwrap_or_default();
    let source = readiness.refresher.source(name);
    let reachability = source.map(|source| source.reachability());
    let is_unreachable = matches!(reachability, Some(Reachability::Unreachable { .. }));
    let mut sampled = SampledMirror {
        mirror_name: name.clone(),
        bytes: counters.bytes.get() as i64,
        offsets: counters.offsets.get() as i64,
        ..Default::default()
    };
    let mut causes = Causes::default();
    let mut statuses = readiness.life.statuses(name);
    statuses.retain(|status| status.desired != DesiredState::Stopped);
    // This counts only in the first sample after a failover.
    if statuses.is_empty() && is_unreachable {
        causes.insert(Cause::SourceUnreachable);
    }
    for status in statuses {
        let Measurement { rpo_ms, cause } = measure(readiness, &status, is_unreachable);
        if let Some(cause) = cause {
            causes.insert(cause);
        }
        sampled.worst_rpo_ms = sampled.worst_rpo_ms.max(rpo_ms.unwrap_or(-1));
        // The age of records that the source does not serve is unknown.
        if rpo_ms.is_some() && cause != Some(Cause::SourceUnreplicated) {
            let partition = fingerprint(status.partition.topic_id, status.partition.partition);
            sampled.coverage = sampled.coverage.wrapping_add(partition);
        }
    }
    sampled.causes = causes.0;
    sampled
}

fn measure(readiness: &Readiness, status: &PartitionStatus, is_unreachable: bool) -> Measurement {
    let Some(record) = &status.record else {
        return Measurement::default();
    };
    let partition = &status.partition;
    let progress = readiness
        .describer
        .data
        .position(partition)
        .unwrap_or_default();
    if progress.lag_unknown_since_ms.is_none()
        && let Some(source_end) = progress.source_high_watermark
    {
        let stalled = readiness
            .losses
            .source_health
            .stalled_end(partition, source_end);
        return Measurement {
            rpo_ms: progress.lag_ms,
            cause: stalled.map(|_| Cause::SourceUnreplicated),
        };
    }
    let cause = match record.state {
        MirrorState::Failed => Some(Cause::Failed),
        _ if status.desired == DesiredState::Paused => Some(Cause::Paused),
        _ if is_unreachable => Some(Cause::SourceUnreachable),
        _ => progress.lag_unknown_since_ms.map(|_| Cause::FetchesFailing),
    };
    // Everything since the copy was last known to be complete may be missing.
    let rpo_ms = match (record.state, cause) {
        // This log may be truncated, so its end does not show what has been copied.
        (MirrorState::Preparing | MirrorState::UleRecovery, _) | (_, None) => None,
        // The stored time can be a minute old, which must not turn one failed fetch into a miss.
        (_, Some(Cause::FetchesFailing)) => progress.lag_ms,
        _ => progress
            .lag_ms
            .or_else(|| readiness.losses.stored_rpo_ms(partition)),
    };
    Measurement { rpo_ms, cause }
}

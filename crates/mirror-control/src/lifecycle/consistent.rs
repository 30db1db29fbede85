//! The first step of a consistent failover on a partition's leader: the truncation to the point.

use std::sync::Arc;

use tarn_log::{LogError, PartitionLog};
use tarn_metadata::{ConsistentPoint, DesiredState};
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{CutError, PlannedCut};
use tarn_replica::Partition;

use super::{LifeCycle, stale_replicas};
use crate::commands::consistent;
use crate::replicas;

/// Markers that are read at a time.
const MARKERS_MAX: usize = 16;

/// Where the log must be truncated, if anywhere. Blocks on disk.
fn truncation(log: &PartitionLog, point: &ConsistentPoint) -> Result<Option<i64>, LogError> {
    let (mut from, end) = (point.offset, log.log_end_offset());
    if point.is_exact {
        return Ok((from < end).then_some(from));
    }
    while from < end {
        let scan = log.scan_transactions(from..end, MARKERS_MAX)?;
        let first = scan.transactions.iter().find_map(|it| {
            let is_prepared = point.prepared.contains(&it.producer_id);
            it.marker.filter(|marker| marker.committed || is_prepared)
        });
        if let Some(marker) = first {
            return Ok(Some(marker.offset));
        }
        from = scan.next_offset;
    }
    Ok(None)
}

impl LifeCycle {
    /// Truncates all in-sync replicas, if the failover is a consistent one. Fetching has ended and
    /// STOPPING is not stored yet, so the next leader repeats this.
    pub(super) async fn truncate_to_point(
        &self,
        name: &MirrorPartition,
        partition: &Arc<Partition>,
    ) -> Result<(), String> {
        let (image, log) = (self.broker.image(), partition.log().clone());
        let applies =
            |it: &&ConsistentPoint| it.is_exact || log.transactional_end() >= it.offset.max(1);
        let Some(point) = consistent::point(&image, name.key())
            .filter(applies)
            .cloned()
        else {
            return Ok(());
        };
        let reason = match point.is_exact {
            true => "a consistent failover ends before offsets whose output is not copied",
            false => "a consistent failover ends before this transaction",
        };
        let first = blocking(move || truncation(&log, &point)).await;
        let first = first.map_err(|e| e.to_string())?;
        if let Some(offset) = first {
            let planned = PlannedCut {
                offset,
                reason: reason.into(),
                refusal: None,
                shortfall: None,
                verified: None,
            };
            let truncations = self.truncations.clone();
            let cut = truncations.cut(name.clone(), (planned, DesiredState::Stopped), None);
            cut.await
                .map_err(|(CutError::NotNow(why) | CutError::Failed(why))| why)?;
        }
        if partition.assignment().replicas.len() > 1 {
            replicas::cut(partition, &image).await?;
            stale_replicas::record(&self.broker, partition).await?;
        }
        if first.is_some() {
            self.truncations.shorten_archive(name.key()).await;
        }
        Ok(())
    }
}

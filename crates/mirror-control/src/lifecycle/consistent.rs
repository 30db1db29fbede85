//! The first step of a consistent failover on a partition's leader: the truncation to the point.

use std::sync::Arc;

use tarn_log::{LogError, PartitionLog};
use tarn_metadata::DesiredState;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{CutError, PlannedCut};
use tarn_replica::Partition;

use super::{LifeCycle, stale_replicas};
use crate::commands::consistent;
use crate::replicas;

/// Markers that are read at a time.
const MARKERS_MAX: usize = 16;

/// The offset of the first COMMIT marker at or after `from`. Blocks on disk.
fn first_commit(log: &PartitionLog, mut from: i64) -> Result<Option<i64>, LogError> {
    let end = log.log_end_offset();
    while from < end {
        let scan = log.scan_transactions(from..end, MARKERS_MAX)?;
        let mut markers = scan.transactions.iter().filter_map(|it| it.marker);
        if let Some(commit) = markers.find(|it| it.committed) {
            return Ok(Some(commit.offset));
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
        let from = consistent::point(&image, name.key()).map(|it| it.offset);
        let Some(from) = from.filter(|from| log.transactional_end() >= (*from).max(1)) else {
            return Ok(());
        };
        let first = blocking(move || first_commit(&log, from)).await;
        if let Some(offset) = first.map_err(|e| e.to_string())? {
            let planned = PlannedCut {
                offset,
                reason: "a consistent failover ends before this transaction".into(),
                refusal: None,
            };
            let truncations = self.truncations.clone();
            let cut = truncations.cut(name.clone(), (planned, DesiredState::Stopped), None);
            cut.await
                .map_err(|(CutError::NotNow(why) | CutError::Failed(why))| why)?;
        }
        if partition.assignment().replicas.len() > 1 {
            replicas::cut(partition, &image, false).await?;
            stale_replicas::record(&self.broker, partition).await?;
        }
        Ok(())
    }
}

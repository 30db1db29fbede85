//! The steps that group offsets and loss reports add to the life cycle of a partition.

use std::sync::Arc;

use tarn_mirror_consistency::offsets::GroupSync;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::lifecycle::LifeCycleHooks;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::transition::PartitionRecord;
use tarn_mirror_source::seam::Shortfall;
use tarn_types::BoxFuture;

use crate::loss::Losses;

/// Connects the life cycle to the recovery features.
pub(crate) struct RecoveryHooks {
    /// Lowers offsets after a truncation, and runs the final sync of a failover.
    groups: Arc<GroupSync>,
    /// Records what a failover loses.
    losses: Arc<Losses>,
}

impl RecoveryHooks {
    pub(crate) fn new(groups: &Arc<GroupSync>, losses: &Arc<Losses>) -> Arc<RecoveryHooks> {
        Arc::new(RecoveryHooks {
            groups: groups.clone(),
            losses: losses.clone(),
        })
    }
}

impl LifeCycleHooks for RecoveryHooks {
    fn truncating<'a>(
        &'a self,
        partition: &'a MirrorPartition,
        shortfall: &'a Shortfall,
    ) -> BoxFuture<'a, Result<(), MirrorError>> {
        Box::pin(self.losses.note_truncation(partition, shortfall))
    }

    fn prepared<'a>(
        &'a self,
        partition: &'a MirrorPartition,
        was_truncated: bool,
        delayed: &'a (dyn Fn(String) + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(self.groups.prepared(partition, was_truncated, delayed))
    }

    fn stopping(
        &self,
        partition: &MirrorPartition,
        change_offset: i64,
        record: &PartitionRecord,
    ) -> BoxFuture<'static, ()> {
        self.losses
            .note_failover(partition, change_offset, record.last_mirror_offset);
        let final_sync = self.groups.start_final(partition, record);
        Box::pin(async move {
            if let Some(final_sync) = final_sync {
                final_sync.finish().await;
            }
        })
    }
}

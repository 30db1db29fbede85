//! Has drained brokers copy what only their local archives have to the other brokers.

use tarn_mirror_model::archive::ArchiveAction;
use tarn_types::NodeId;
use tarn_wire::messages::MirrorArchiveRequest;
use tarn_wire::{ErrorCode, VersionRange};

use super::connection::{ClusterAdmin, check};
use crate::archive::request;
use crate::brokers::Result;
use crate::effects::{Effect, EffectKind};

impl ClusterAdmin {
    /// The effects of retiring a stopped broker, whose archive cannot be moved.
    pub async fn archive_effects(&self, stopped: i32) -> Vec<Effect> {
        let read = self.briefly(async {
            let mut effects = Vec::new();
            let Some(admin) = self.mirror_client().await? else {
                return Ok(effects);
            };
            for mirror in admin.list(None).await?.into_iter().map(|row| row.mirror) {
                let archive = admin.archive(&mirror, None, i64::MAX).await?;
                effects.extend(archive.warnings.iter().map(|warning| {
                    EffectKind::LastCopy.with(format!(
                        "Broker {stopped} may have the last copy of restore points of mirror \
                         {mirror}. To keep them, start it and drain it. {warning}"
                    ))
                }));
            }
            Ok(effects)
        });
        read.await.unwrap_or_else(|error| {
            let text = format!("Cannot check for restore points on broker {stopped}: {error}");
            vec![EffectKind::Unknown.with(text)]
        })
    }

    /// A stopped broker is left out: a drain is also how a lost one is replaced.
    pub(super) async fn move_archives(&self, drained: &[i32]) -> Result<()> {
        let mut request = request("", ArchiveAction::Move);
        request.drained_brokers = drained.to_vec();
        self.brokers.refresh().await;
        for id in self
            .running()
            .into_iter()
            .filter(|id| drained.contains(&id.0))
        {
            while !self
                .retry(async || self.move_archive(id, &request).await)
                .await?
            {}
        }
        Ok(())
    }

    /// Returns whether the broker is done. It holds the request for a moment if it is not.
    async fn move_archive(&self, id: NodeId, request: &MirrorArchiveRequest) -> Result<bool> {
        let broker = self.brokers.cluster.broker(id).await?;
        let versions = VersionRange::new(0..=0);
        if broker
            .versions()
            .common::<MirrorArchiveRequest>(versions)
            .is_none()
        {
            return Ok(true);
        }
        let response = broker.call(request).await?;
        if response.error_code == ErrorCode::INVALID_REQUEST.0 {
            self.events.warn(format!(
                "if broker {id} has the only archive of a topic, it stays there, because the \
                 upgrade is not finalized"
            ));
            return Ok(true);
        }
        let what = format!("move the archive of broker {id}");
        check(response.error_code, &response.error_message, &what)?;
        Ok(response.pending.is_empty())
    }
}

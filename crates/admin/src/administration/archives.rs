//! What only the disks of a retiring broker have. A drain copies its local archive to the other
//! brokers, and names its saved records.

use std::collections::BTreeMap;

use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::remedy::{Command, Subcommand};
use tarn_mirror_model::words::count;
use tarn_types::NodeId;
use tarn_wire::VersionRange;
use tarn_wire::messages::MirrorArchiveRequest;

use super::connection::{ClusterAdmin, check};
use crate::archive::request;
use crate::brokers::Result;
use crate::describe::PartitionRow;
use crate::effects::{Effect, EffectKind};
use crate::topics::Topics;
use crate::truncated::Truncation;

/// One effect for each mirror with saved records of which only `drained` brokers have a copy.
fn last_copies(saved: &[Truncation], drained: &[i32]) -> Vec<Effect> {
    let mut records = BTreeMap::<(&str, bool), i64>::new();
    for truncation in saved {
        if truncation.brokers.iter().all(|id| drained.contains(id)) {
            let key = (truncation.mirror.as_str(), truncation.salvaged);
            *records.entry(key).or_default() += truncation.records;
        }
    }
    records.retain(|_, records| *records > 0);
    let effects = records.into_iter().map(|((mirror, is_salvaged), records)| {
        let export = Command::mirror(Subcommand::ExportTruncated, mirror);
        let (noun, export) = match is_salvaged {
            true => ("salvaged record", export.with("--salvaged")),
            false => ("truncated record", export),
        };
        EffectKind::LastCopy.with(format!(
            "Only the drained brokers have {} of mirror {mirror}, which a drain does not move. \
             Before you stop them, save those with {export}",
            count(records, noun)
        ))
    });
    effects.collect()
}

impl ClusterAdmin {
    /// The effects of retiring the `drained` brokers on the records that they have saved.
    pub async fn saved_record_effects(&self, drained: &[i32]) -> Vec<Effect> {
        let read = self.briefly(async {
            let Some(admin) = self.mirror_client().await? else {
                return Ok(Vec::new());
            };
            let saved = admin.truncations(None, &Topics::All, &[]).await?;
            let mut effects = last_copies(&saved.truncations, drained);
            if saved.problems.is_empty() {
                return Ok(effects);
            }
            let running = admin.brokers().await?;
            let mut stopped = drained.to_vec();
            stopped.retain(|id| !running.contains(&NodeId(*id)));
            // A failover saves what it truncates, and a salvage follows it.
            let has_failed_over = |rows: Vec<PartitionRow>| rows.iter().any(|it| it.is_removed());
            if !stopped.is_empty() && has_failed_over(admin.describe(None).await?.rows) {
                effects.extend(stopped.iter().map(|id| {
                    EffectKind::LastCopy.with(format!(
                        "Broker {id} is stopped, and may have the last copy of salvaged or \
                         truncated records. Unless you have exported those, start it and see tarn \
                         mirror truncated list"
                    ))
                }));
            }
            Ok(effects)
        });
        read.await.unwrap_or_else(|error| {
            let text = format!("Cannot check for saved records on the drained brokers: {error}");
            vec![EffectKind::Unknown.with(text)]
        })
    }

    /// The effects of retiring a stopped broker, whose archive cannot be moved.
    pub async fn archive_effects(&self, stopped: i32) -> Vec<Effect> {
        let read = self.briefly(async {
            let mut effects = Vec::new();
            let Some(admin) = self.mirror_client().await? else {
                return Ok(effects);
            };
            for mirror in admin.list(None).await?.into_iter().map(|row| row.mirror) {
                let archive = admin.archive(&mirror, None, i64::MAX).await?;
                if archive.topics.is_empty() && archive.retention_ms == 0 {
                    continue;
                }
                effects.extend(archive.warnings.iter().map(|warning| {
                    EffectKind::LastCopy.with(format!(
                        "Broker {stopped} may have the last copy of restore points of mirror \
                         {mirror}, unless it was drained while it was running. To keep them, start \
                         it and drain it. {warning}"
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
        let what = format!("move the archive of broker {id}");
        check(response.error_code, &response.error_message, &what)?;
        Ok(response.pending.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use tarn_wire::messages::list_mirror_cuts_response::ListedCut;

    use super::*;

    fn saved(records: i64, brokers: &[i32], is_salvaged: bool) -> Truncation {
        let mut truncation = Truncation::from(ListedCut {
            mirror_name: "m".into(),
            record_count: records,
            ..Default::default()
        });
        truncation.brokers = brokers.to_vec();
        truncation.salvaged = is_salvaged;
        truncation
    }

    #[test]
    fn a_drain_names_the_saved_records_that_no_other_broker_has() {
        let all = [
            saved(2, &[1], false),
            saved(3, &[1, 2], false),
            saved(0, &[3], false),
            saved(7, &[4], true),
        ];
        let table: [(&[i32], Option<&str>); 5] = [
            (&[1], Some("2 truncated records")),
            (&[1, 2], Some("5 truncated records")),
            (&[2], None),
            (&[3], None),
            (&[4], Some("export m --salvaged")),
        ];
        for (drained, expected) in table {
            let effects = last_copies(&all, drained);
            assert_eq!(
                effects.len(),
                usize::from(expected.is_some()),
                "{drained:?}"
            );
            assert!(expected.is_none_or(|text| effects[0].text.contains(text)));
        }
    }
}

//! Makes the requests of one action on one partition.

use tarn_archive::ObjectId;
use tarn_metadata::Image;
use tarn_types::{TimeMs, now_ms};

use super::tracked::Unfinished;
use crate::audit::{self, Audit, is_loss};
use crate::draft::Job;
use crate::error::TieringError;
use crate::remote::{self, committed_id};
use crate::schedule::{AuditReason, Periods};
use crate::service::Service;

/// Further orphans are left to the audit after the next commit.
const ORPHANS_MAX: usize = 1_000;

/// Stores the objects and the manifest of a draft, and continues where the last attempt failed.
pub(super) async fn upload(
    service: &Service,
    job: &Job,
    bytes_max: u64,
    unfinished: &mut Unfinished,
) -> Result<(), TieringError> {
    let folder = service.folder(&job.base).await?;
    let orphans = &mut unfinished.orphans;
    // A bucket that rejects deletions must still get uploads. The next audit reports the error.
    match folder.release(&[], orphans).await {
        Ok(()) => orphans.clear(),
        Err(_) => orphans.truncate(ORPHANS_MAX),
    }
    let draft = match &mut unfinished.draft {
        Some(draft) => draft,
        none => {
            let draft = job.upload(service, &folder, bytes_max, orphans).await?;
            orphans.clear();
            none.insert(Box::new(draft))
        }
    };
    if let Some(manifest) = &draft.manifest {
        folder
            .put_manifest(committed_id(&draft.next), manifest)
            .await?;
        draft.manifest = None;
    }
    Ok(())
}

/// Returns `None` if the committed manifest is lost.
pub(super) async fn audit(
    service: &Service,
    job: &Job,
    reason: AuditReason,
    borrowed: &[ObjectId],
) -> Result<Option<Audit>, TieringError> {
    let folder = service.folder(&job.base).await?;
    let id = committed_id(&job.base);
    let manifest = match folder.manifest(id).await {
        Err(error) if is_loss(&error) => return Ok(None),
        manifest => manifest?,
    };
    let delayed_ms = now_ms() - Periods::of(&service.replicas).deletion_delay_ms;
    let time_ms = match reason {
        AuditReason::Purge(_) => i64::MAX,
        AuditReason::Garbage(sequence) => delayed_ms.max(sequence),
        AuditReason::Interval => delayed_ms,
    };
    let last_purge = TimeMs(job.policy.purge.through_ms());
    let audit = audit::run(&folder, id, &manifest, borrowed, time_ms, last_purge).await?;
    if let AuditReason::Purge(purged_ms) = reason
        && matches!(audit.is_clean, Ok(true))
    {
        let key = job.base.key;
        let complete = move |image: &Image| {
            let archive = image.archive(key);
            Vec::from_iter(archive.and_then(|archive| archive.complete_purge(purged_ms)))
        };
        remote::commit(&service.controller, complete).await?;
    }
    Ok(Some(audit))
}

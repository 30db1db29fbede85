//! Compares the objects of a partition with its manifest, and deletes its garbage.

use std::collections::BTreeSet;
use std::ops::Range;

use tarn_archive::{ArchiveError, Manifest, ObjectId, PartitionFolder};
use tarn_types::TimeMs;

use crate::garbage;

/// What an audit has found.
#[derive(Debug)]
pub(crate) struct Audit {
    /// The objects of the manifest that the bucket lacks.
    pub lost: usize,
    /// Whether nothing is left to delete later, or why the garbage could not be deleted.
    pub is_clean: Result<bool, ArchiveError>,
}

/// Whether the error says that an object is gone, and not only that a request has failed.
pub fn is_loss(error: &ArchiveError) -> bool {
    matches!(
        error,
        ArchiveError::Missing(_) | ArchiveError::Corrupt { .. }
    )
}

/// Audits the `committed` manifest, and deletes what was garbage at `time_ms` already. `borrowed`
/// are the manifests that other topics read, and `purged_ms` is the time of the last purge.
pub(crate) async fn run(
    folder: &PartitionFolder,
    committed: ObjectId,
    manifest: &Manifest,
    borrowed: &[ObjectId],
    time_ms: i64,
    TimeMs(purged_ms): TimeMs,
) -> Result<Audit, ArchiveError> {
    let sizes = folder.object_sizes().await?;
    let collect = async {
        let manifests = folder.manifest_ids().await?;
        let Some(anchor) = garbage::anchor(&manifests, committed, time_ms) else {
            return Ok(false);
        };
        let mut needed = manifest.ids();
        needed.insert(committed);
        let others = BTreeSet::from_iter(borrowed.iter().copied().chain([anchor]));
        for id in others.into_iter().filter(|id| *id != committed) {
            match folder.manifest(id).await {
                Ok(other) => needed.extend(other.ids()),
                Err(error) if is_loss(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
            needed.insert(id);
        }
        let objects = Vec::from_iter(sizes.keys().copied());
        let spared = garbage::spared(manifest.given_up_ms(), purged_ms);
        let listed = objects.iter().chain(&manifests).copied();
        needed.extend(listed.filter(|id| spared.contains(&id.sequence)));
        let objects = garbage::select(&objects, anchor, &needed);
        let manifests = garbage::select(&manifests, anchor, &needed);
        folder.release(&manifests, &objects).await?;
        Ok(anchor == committed && borrowed.is_empty())
    };
    Ok(Audit {
        lost: manifest.lost(&sizes).len(),
        is_clean: collect.await,
    })
}

/// The newest manifest with one of these `sequences` that can be read, for a partition whose
/// metadata has gone back in time.
pub(crate) async fn newest_manifest(
    folder: &PartitionFolder,
    sequences: Range<i64>,
) -> Result<Option<(ObjectId, Manifest)>, ArchiveError> {
    if sequences.is_empty() {
        return Ok(None);
    }
    let mut ids = BTreeSet::from_iter(folder.manifest_ids().await?);
    ids.retain(|id| sequences.contains(&id.sequence));
    for id in ids.into_iter().rev() {
        match folder.manifest(id).await {
            Err(error) if is_loss(&error) => {}
            manifest => return Ok(Some((id, manifest?))),
        }
    }
    Ok(None)
}

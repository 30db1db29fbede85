//! What a restore can get of one partition. A replicated bucket receives its objects in any order,
//! so a manifest can name a merged object that has not arrived. Earlier manifests name its parts.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::ArchiveError;
use crate::folder::PartitionFolder;
use crate::manifest::{Manifest, Object, ObjectId};
use crate::retry::retrying;

/// How many other manifests are tried.
const FALLBACKS_MAX: usize = 32;

type Sizes = BTreeMap<ObjectId, u64>;

/// The objects of a partition.
#[derive(Debug)]
pub struct Restorable {
    /// Where they are.
    pub folder: PartitionFolder,
    /// It may combine several stored manifests, and is only for reading.
    pub manifest: Manifest,
    sizes: Sizes,
}

fn is_present(object: &Object, sizes: &Sizes) -> bool {
    object.bytes == 0 || sizes.get(&object.id) == Some(&object.bytes)
}

/// Replaces the beginning of each missing object by those of `other` that have the same batches,
/// because they held its offsets while it was a part of the log.
fn substitute(objects: &mut Vec<Object>, other: &Manifest, sizes: &Sizes) {
    for mut object in std::mem::take(objects) {
        while !is_present(&object, sizes) && !object.offsets.is_empty() {
            let is_part = |part: &&Object| {
                part.offsets.start == object.offsets.start
                    && part.offsets.end <= object.offsets.end
                    && part.compacted_to == object.compacted_to
                    && object.times.contains(&part.times.start)
                    && part.times.end >= object.times.end
                    && is_present(part, sizes)
            };
            let Some(part) = other.current.iter().chain(&other.removed).find(is_part) else {
                break;
            };
            objects.push(Object {
                times: object.times.clone(),
                ..part.clone()
            });
            object.offsets.start = part.offsets.end;
        }
        if !object.offsets.is_empty() {
            objects.push(object);
        }
    }
}

fn is_lost(result: &Result<Manifest, ArchiveError>) -> bool {
    matches!(
        result,
        Err(ArchiveError::Missing(_) | ArchiveError::Corrupt { .. })
    )
}

impl Restorable {
    /// Starts from the `committed` manifest, or else from the newest intact one. Each request is
    /// retried for `limit`.
    pub async fn load(
        folder: &PartitionFolder,
        committed: Option<ObjectId>,
        limit: Duration,
    ) -> Result<Restorable, ArchiveError> {
        let read = |id| retrying(limit, move || folder.manifest(id));
        let mut ids = retrying(limit, || folder.manifest_ids()).await?;
        ids.retain(|id| Some(*id) != committed);
        ids.sort_unstable();
        ids.drain(..ids.len().saturating_sub(FALLBACKS_MAX));
        ids.extend(committed);
        let mut manifest = read(ids.pop().ok_or_else(|| folder.no_manifest())?).await;
        while is_lost(&manifest)
            && let Some(id) = ids.pop()
        {
            manifest = read(id).await;
        }
        let mut manifest = manifest?;
        let sizes = retrying(limit, || folder.object_sizes()).await?;
        while !manifest.lost(&sizes).is_empty()
            && let Some(id) = ids.pop()
        {
            let other = read(id).await;
            if !is_lost(&other) {
                let other = other?;
                substitute(&mut manifest.current, &other, &sizes);
                substitute(&mut manifest.removed, &other, &sizes);
            }
        }
        Ok(Restorable {
            folder: folder.clone(),
            manifest,
            sizes,
        })
    }

    /// Fails unless the bucket has listed each of `objects` with its size.
    pub fn check_present(&self, objects: &[Object]) -> Result<(), ArchiveError> {
        match objects
            .iter()
            .find(|object| !is_present(object, &self.sizes))
        {
            Some(object) if self.sizes.contains_key(&object.id) => Err(self.folder.differs(object)),
            Some(object) => Err(self.folder.missing(object)),
            None => Ok(()),
        }
    }
}

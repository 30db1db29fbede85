//! Serves the remote part of tiered logs. Objects are downloaded whole and ahead of their reader,
//! checked, and kept in files without names, from which a fetch sends them as from a segment.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{AbortedTxn, LogError, RemoteReader, RemoteSlice, Slice};
use tarn_records::{
    BatchHeader, BatchView, ControlType, HEADER_BYTES, batches, parse_control_record,
};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::cache::{Cache, Download, Wake};
use crate::error::ArchiveError;
use crate::folder::PartitionFolder;
use crate::manifest::{EarlyAbort, Manifest, Object, ObjectId};

/// Each cached object has a file descriptor.
const OBJECTS_MAX: usize = 256;
const MANIFESTS_MAX: usize = 1_024;
const MANIFEST_MEMORY_BYTES: u64 = 64 << 20;
/// What a manifest takes in memory for each object.
const MANIFEST_BYTES_PER_OBJECT: u64 = 200;
/// The memory of all downloads in progress.
const DOWNLOAD_BYTES_MAX: u32 = 96 << 20;
/// How far a reader is ahead, in objects.
const READ_AHEAD_OBJECTS: usize = 4;
const INDEX_INTERVAL_BYTES: usize = 4 << 10;
const CONTROL_BATCH_BYTES_MAX: usize = 64 << 10;

/// A downloaded object.
struct CachedObject {
    file: Arc<File>,
    bytes: u64,
    /// The base offset and the position of some batches, including the first.
    index: Vec<(i64, u32)>,
    /// The aborted transactions that have records and their marker in it.
    aborts: Vec<EarlyAbort>,
}

fn is_abort(marker: &BatchView<'_>) -> Option<bool> {
    let record = marker.records(CONTROL_BATCH_BYTES_MAX).ok()?.next()?.ok()?;
    match parse_control_record(&record).ok()?.kind {
        ControlType::Abort => Some(true),
        ControlType::Commit => Some(false),
        _ => None,
    }
}

impl CachedObject {
    /// Blocks on disk.
    fn store(directory: &Path, bytes: &[u8]) -> Result<CachedObject, ArchiveError> {
        let (mut index, mut aborts, mut open) =
            (Vec::<(i64, u32)>::new(), Vec::new(), HashMap::new());
        for batch in batches(bytes) {
            let batch = batch.map_err(LogError::from)?;
            let header = batch.header;
            if index
                .last()
                .is_none_or(|it| batch.position >= it.1 as usize + INDEX_INTERVAL_BYTES)
            {
                index.push((header.base_offset, batch.position as u32));
            }
            if !header.is_control() {
                if header.is_transactional() {
                    open.entry(header.producer_id).or_insert(header.base_offset);
                }
            } else if let Some(is_abort) = is_abort(&batch)
                && let Some(first_offset) = open.remove(&header.producer_id)
                && is_abort
            {
                aborts.push(EarlyAbort {
                    producer_id: header.producer_id,
                    first_offset,
                    marker_offset: header.base_offset,
                });
            }
        }
        let file =
            tempfile::tempfile_in(directory).and_then(|mut it| it.write_all(bytes).map(|()| it));
        let file = file.map_err(|error| {
            let text = format!("cannot cache an object in {}: {error}", directory.display());
            ArchiveError::Request(text.into())
        })?;
        Ok(CachedObject {
            file: Arc::new(file),
            bytes: bytes.len() as u64,
            index,
            aborts,
        })
    }

    /// The first batch from the last index entry for which `is_before` holds on, that `is_wanted`.
    fn find(
        &self,
        is_before: impl Fn(&(i64, u32)) -> bool,
        is_wanted: impl Fn(u64, &BatchHeader) -> bool,
    ) -> Result<Option<(u64, BatchHeader)>, LogError> {
        let entry = self.index.partition_point(is_before).checked_sub(1);
        let mut position = entry.map_or(0, |at| u64::from(self.index[at].1));
        while position < self.bytes {
            let mut bytes = [0; HEADER_BYTES];
            self.file
                .read_exact_at(&mut bytes, position)
                .map_err(|error| {
                    ArchiveError::Request(format!("cannot read a cached object: {error}").into())
                })?;
            let header = BatchHeader::parse(&bytes)?;
            if is_wanted(position, &header) {
                return Ok(Some((position, header)));
            }
            position += header.size() as u64;
        }
        Ok(None)
    }

    /// The batch that contains `offset`, or the next one.
    fn locate(&self, offset: i64) -> Result<Option<(u64, BatchHeader)>, LogError> {
        self.find(
            |it| it.0 <= offset,
            |_, header| header.last_offset() >= offset,
        )
    }

    /// Whole batches that end in `offsets`, and the offset after them.
    fn read(&self, offsets: Range<i64>, bytes_max: u64) -> Result<Option<(Slice, i64)>, LogError> {
        let first = self.locate(offsets.start)?;
        let Some((position, first)) = first.filter(|it| it.1.last_offset() < offsets.end) else {
            return Ok(None);
        };
        let limit = position.saturating_add(bytes_max.max(first.size() as u64));
        let next = self.find(
            |it| it.0 < offsets.end && u64::from(it.1) <= limit,
            |at, header| header.last_offset() >= offsets.end || at + header.size() as u64 > limit,
        )?;
        let slice = Slice {
            file: Arc::clone(&self.file),
            copy: None,
            position,
            len: next.map_or(self.bytes, |it| it.0) - position,
            first_batch_base_offset: first.base_offset,
            first_batch_size: first.size() as u64,
            replaced: 0,
            remote: None,
        };
        let end = next.map_or(offsets.end, |it| it.1.base_offset.min(offsets.end));
        Ok(Some((slice, end)))
    }
}

/// The downloads of a broker, and their caches.
pub struct Downloads {
    directory: PathBuf,
    memory: Semaphore,
    manifests: Arc<Cache<Manifest>>,
    objects: Arc<Cache<CachedObject>>,
}

impl std::fmt::Debug for Downloads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Downloads({})", self.directory.display())
    }
}

fn logged(error: ArchiveError) -> ArchiveError {
    tracing::warn!(%error, "cannot read remote records");
    error
}

impl Downloads {
    /// Caches at most `cache_bytes` on the disk of `directory`.
    pub fn new(runtime: &Handle, directory: PathBuf, cache_bytes: u64) -> Arc<Downloads> {
        Arc::new(Downloads {
            directory,
            memory: Semaphore::new(DOWNLOAD_BYTES_MAX as usize),
            manifests: Cache::new(runtime.clone(), MANIFEST_MEMORY_BYTES, MANIFESTS_MAX),
            objects: Cache::new(runtime.clone(), cache_bytes, OBJECTS_MAX),
        })
    }

    /// A reader of the current objects of a manifest. `wake` is called when a download that it
    /// waits for has ended.
    pub fn reader(
        self: &Arc<Self>,
        folder: PartitionFolder,
        manifest: ObjectId,
        wake: Arc<dyn Fn() + Send + Sync>,
    ) -> Arc<dyn RemoteReader> {
        Arc::new(Reader {
            downloads: Arc::clone(self),
            folder,
            manifest,
            wake,
        })
    }

    /// Forgets the cached objects.
    pub fn clear(&self) {
        self.objects.clear();
    }

    /// Why manifests or objects could not be downloaded within `age`.
    pub fn failures(&self, age: Duration) -> Vec<ArchiveError> {
        [self.manifests.failures(age), self.objects.failures(age)].concat()
    }
}

struct Reader {
    downloads: Arc<Downloads>,
    folder: PartitionFolder,
    manifest: ObjectId,
    wake: Wake,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Reader({:?})", self.manifest)
    }
}

impl Reader {
    fn manifest(&self) -> Result<Arc<Manifest>, LogError> {
        let (folder, id) = (self.folder.clone(), self.manifest);
        let download = move || -> Download<Manifest> {
            Box::pin(async move {
                let mut manifest = folder.manifest(id).await.map_err(logged)?;
                manifest.removed = Vec::new();
                let bytes = manifest.current.len() as u64 * MANIFEST_BYTES_PER_OBJECT;
                Ok((manifest, bytes))
            })
        };
        let cache = &self.downloads.manifests;
        let manifest = cache.get(id, 0, Some(&self.wake), download)?;
        cache.spend(id);
        Ok(manifest)
    }

    fn object(&self, object: &Object, wake: Option<&Wake>) -> Result<Arc<CachedObject>, LogError> {
        let download = || -> Download<CachedObject> {
            let (downloads, folder) = (Arc::clone(&self.downloads), self.folder.clone());
            let object = object.clone();
            Box::pin(async move {
                let size = object.bytes.min(DOWNLOAD_BYTES_MAX.into()) as u32;
                let _memory = downloads.memory.acquire_many(size).await;
                let bytes = folder.object(&object).await.map_err(logged)?;
                let directory = downloads.directory.clone();
                let store = move || CachedObject::store(&directory, &bytes);
                let cached = tokio::task::spawn_blocking(store).await?.map_err(logged)?;
                Ok((cached, object.bytes))
            })
        };
        self.downloads
            .objects
            .get(object.id, object.bytes, wake, download)
    }
}

/// The objects from the first of `offsets` on. It is an error if they end before the last.
fn covering(manifest: &Manifest, offsets: Range<i64>) -> Result<&[Object], LogError> {
    let objects = manifest.contiguous_from(offsets.start);
    match objects.last().map_or(offsets.start, |it| it.offsets.end) {
        end if end >= offsets.end => Ok(objects),
        end => Err(ArchiveError::Missing(format!("the object with offset {end}").into()).into()),
    }
}

/// The aborted transactions that overlap `offsets` of the first of `objects`.
fn aborted(objects: &[Object], cached: &CachedObject, offsets: Range<i64>) -> Vec<AbortedTxn> {
    let own = cached
        .aborts
        .iter()
        .filter(|it| it.marker_offset < objects[0].offsets.end);
    let all = own.chain(objects.iter().flat_map(|it| &it.early_aborts));
    let overlaps =
        |it: &&EarlyAbort| it.first_offset < offsets.end && it.marker_offset >= offsets.start;
    let mut found = Vec::from_iter(all.filter(overlaps).copied());
    found.sort_by_key(|it| (it.marker_offset, it.first_offset));
    found.dedup_by_key(|it| it.marker_offset);
    found.into_iter().map(AbortedTxn::from).collect()
}

impl RemoteReader for Reader {
    fn read(&self, offsets: Range<i64>, bytes_max: u64) -> Result<Option<Slice>, LogError> {
        let manifest = self.manifest()?;
        let objects = covering(&manifest, offsets.clone())?;
        let mut wanted = (objects.iter().enumerate())
            .take_while(|it| it.1.offsets.start < offsets.end)
            .filter(|it| it.1.bytes > 0);
        while let Some((at, object)) = wanted.next() {
            let cached = self.object(object, Some(&self.wake));
            for (_, later) in wanted.clone().take(READ_AHEAD_OBJECTS) {
                // Its reader gets the result.
                let _ = self.object(later, None);
            }
            let (cached, end) = (cached?, offsets.end.min(object.offsets.end));
            let start = offsets.start.max(object.offsets.start);
            let found = cached.read(start..end, bytes_max)?;
            // A fetch reads twice, first to learn that there is enough. So the entry stays until
            // its room is needed, and the oldest go first.
            if found.as_ref().is_none_or(|it| it.1 >= end) {
                self.downloads.objects.spend(object.id);
            }
            if let Some((mut slice, end_offset)) = found {
                let aborted = aborted(&objects[at..], &cached, start..end_offset);
                slice.remote = Some(Box::new(RemoteSlice {
                    end_offset,
                    aborted,
                }));
                return Ok(Some(slice));
            }
        }
        Ok(None)
    }

    fn timestamps(&self, offsets: Range<i64>) -> Result<Vec<(Range<i64>, i64)>, LogError> {
        let manifest = self.manifest()?;
        let objects = covering(&manifest, offsets.clone())?.iter();
        let wanted = objects.take_while(|it| it.offsets.start < offsets.end);
        Ok(Vec::from_iter(wanted.map(|it| {
            let Range { start, end } = it.offsets;
            (
                start.max(offsets.start)..end.min(offsets.end),
                it.max_timestamp,
            )
        })))
    }
}

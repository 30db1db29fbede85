//! Serves the remote part of tiered logs. While the cache has room for it, objects are downloaded
//! whole and ahead of their reader. The more partitions are read, the smaller the downloads become,
//! so that none is evicted before a slow consumer has returned to it.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_log::{AbortedTxn, LogError, RemoteReader, RemoteSlice, Slice};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::cache::{Cache, Load, Wake};
use crate::error::ArchiveError;
use crate::folder::PartitionFolder;
use crate::manifest::{EarlyAbort, Manifest, Object, ObjectId};
use crate::outline::{Outline, Verdict};
use crate::part::Part;
use crate::positions::Positions;

/// Each cached part has a file descriptor.
const PARTS_MAX: usize = 256;
const MANIFESTS_MAX: usize = 1_024;
const MANIFEST_MEMORY_BYTES: u64 = 64 << 20;
/// What a manifest takes in memory for each object.
const MANIFEST_BYTES_PER_OBJECT: u64 = 200;
/// The memory of all downloads in progress.
const DOWNLOAD_BYTES_MAX: u32 = 96 << 20;
/// How far a reader is ahead, in objects.
const READ_AHEAD_OBJECTS: usize = 4;
/// The downloads that may grow beyond their reserved memory at a time, up to an object each.
const EXTENSIONS_MAX: usize = 4;

/// How much of an object a reader gets at a time.
#[derive(Clone, Copy)]
struct Sizes {
    /// The size of a request.
    requested: usize,
    /// What is kept if more has to be downloaded to find the end of a transaction.
    kept_max: usize,
}

impl Sizes {
    /// For a reader with this `share` of the cache, that asks for `bytes_max`.
    fn new(share: usize, bytes_max: u64) -> Sizes {
        let asked = bytes_max.clamp(1, u32::MAX.into()) as usize;
        Sizes {
            requested: asked.max(share / (1 + READ_AHEAD_OBJECTS)),
            kept_max: asked.max(share - share / 16),
        }
    }
}

/// The downloads of a broker, and their caches.
pub struct Downloads {
    directory: PathBuf,
    memory: Semaphore,
    manifests: Arc<Cache<Manifest>>,
    objects: Arc<Cache<Part>>,
    extensions: Semaphore,
    positions: Mutex<Positions>,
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
            objects: Cache::new(runtime.clone(), cache_bytes, PARTS_MAX),
            extensions: Semaphore::new(EXTENSIONS_MAX),
            positions: Mutex::new(Positions::new(cache_bytes)),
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

    /// Downloads and checks the part of `object` that begins at `outline`.
    async fn download(
        &self,
        folder: PartitionFolder,
        object: Object,
        outline: Arc<Outline>,
        sizes: Sizes,
    ) -> Result<Part, ArchiveError> {
        let mut range = outline.range(&object, sizes.requested);
        self.positions.lock().note_download(range.len());
        let reserved = range.len().min(DOWNLOAD_BYTES_MAX as usize);
        let _memory = self.memory.acquire_many(reserved as u32).await;
        let mut extension = None;
        let mut bytes = folder.object_range(&object, range.clone()).await?;
        let outline = loop {
            let check = {
                let outline = outline.clone();
                let object = object.clone();
                let bytes = bytes.clone();
                move || outline.check(&object, &bytes)
            };
            match spawn_blocking(check).await? {
                Verdict::Usable(checked) => break *checked,
                Verdict::Corrupt => return Err(folder.differs(&object)),
                Verdict::TooShort => {}
            }
            if extension.is_none() {
                extension = Some(self.extensions.acquire().await);
            }
            range = range.end..(range.end + bytes.len()).min(object.bytes as usize);
            let more = folder.object_range(&object, range.clone()).await?;
            bytes = spawn_blocking(move || [bytes, more].concat().into()).await?;
        };
        let directory = self.directory.clone();
        spawn_blocking(move || Part::store(&directory, outline, &bytes, sizes.kept_max)).await?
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
        let download = move || -> Load<Manifest> {
            Box::pin(async move {
                let mut manifest = folder.manifest(id).await.map_err(logged)?;
                manifest.removed = Vec::new();
                let bytes = manifest.current.len() as u64 * MANIFEST_BYTES_PER_OBJECT;
                Ok((manifest, bytes))
            })
        };
        let cache = &self.downloads.manifests;
        let manifest = cache.get((id, 0), 0, Some(&self.wake), download)?;
        cache.spend((id, 0));
        Ok(manifest)
    }

    /// The part of `object` that begins at `outline`. Without a `wake`, it is only read ahead.
    fn part(
        &self,
        object: &Object,
        outline: &Arc<Outline>,
        sizes: Sizes,
        wake: Option<&Wake>,
    ) -> Result<Arc<Part>, LogError> {
        let download = || -> Load<Part> {
            let downloads = Arc::clone(&self.downloads);
            let folder = self.folder.clone();
            let object = object.clone();
            let outline = outline.clone();
            Box::pin(async move {
                let part = downloads.download(folder, object, outline, sizes).await;
                let part = part.map_err(logged)?;
                let bytes = part.bytes;
                Ok((part, bytes))
            })
        };
        let key = (object.id, outline.start.position);
        let reserved = outline.range(object, sizes.kept_max).len() as u64;
        self.downloads.objects.get(key, reserved, wake, download)
    }

    /// Starts the downloads that follow `part` of the first of `objects`, up to `end_offset`. An
    /// error is kept for the read that needs the part.
    fn read_ahead(&self, objects: &[Object], part: &Part, end_offset: i64, sizes: Sizes) {
        if part.rest.start.position < objects[0].bytes as usize {
            if part.rest.start.offset < end_offset.min(objects[0].offsets.end) {
                let _ = self.part(&objects[0], &part.rest, sizes, None);
            }
            return;
        }
        let mut room = sizes.kept_max;
        let later = objects[1..].iter().filter(|object| object.bytes > 0);
        for object in later.take(READ_AHEAD_OBJECTS) {
            if object.offsets.start >= end_offset || room == 0 {
                break;
            }
            let _ = self.part(object, &Arc::new(Outline::at_start_of(object)), sizes, None);
            room = match object.bytes as usize {
                bytes if bytes > sizes.requested => 0,
                bytes => room.saturating_sub(bytes),
            };
        }
    }

    /// Reads from the first of `objects`. `None` if it has no batch that ends in `offsets`.
    fn read_object(
        &self,
        objects: &[Object],
        offsets: &Range<i64>,
        bytes_max: u64,
        sizes: Sizes,
    ) -> Result<Option<Slice>, LogError> {
        let object = &objects[0];
        let key = self.folder.key();
        let positions = &self.downloads.positions;
        let start = offsets.start.max(object.offsets.start);
        let end = offsets.end.min(object.offsets.end);
        let mut outline = positions.lock().start_for(key, object, start);
        loop {
            let part = self.part(object, &outline, sizes, Some(&self.wake))?;
            positions
                .lock()
                .note_part(key, object, [&outline, &part.rest]);
            let part_end = match part.rest.start.position < object.bytes as usize {
                true => end.min(part.rest.start.offset),
                false => end,
            };
            let found = part.read(start..part_end, bytes_max)?;
            let is_spent = found.as_ref().is_none_or(|(_, next)| *next >= part_end);
            if is_spent {
                self.downloads
                    .objects
                    .spend((object.id, outline.start.position));
            }
            if let Some((mut slice, end_offset)) = found {
                let left = (part.bytes - slice.position - slice.len) as usize;
                // A single read is no reason to download more.
                if is_spent || (slice.position > 0 && left < sizes.requested) {
                    self.read_ahead(objects, &part, offsets.end, sizes);
                }
                slice.remote = Some(Box::new(RemoteSlice {
                    end_offset,
                    aborted: aborted(objects, &part, start..end_offset),
                }));
                return Ok(Some(slice));
            }
            if part_end >= end {
                return Ok(None);
            }
            outline = part.rest.clone();
        }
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
fn aborted(objects: &[Object], cached: &Part, offsets: Range<i64>) -> Vec<AbortedTxn> {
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
        let share = self.downloads.positions.lock().share(self.folder.key());
        let sizes = Sizes::new(share, bytes_max);
        let manifest = self.manifest()?;
        let objects = covering(&manifest, offsets.clone())?;
        for (at, object) in objects.iter().enumerate() {
            if object.offsets.start >= offsets.end {
                break;
            }
            if object.bytes > 0
                && let Some(slice) = self.read_object(&objects[at..], &offsets, bytes_max, sizes)?
            {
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

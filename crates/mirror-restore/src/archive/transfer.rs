//! Moves the objects of one restored log: to the disk, or within the bucket to the new topic. Each
//! request is retried by itself, so a bucket that fails for a while costs no finished work.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tarn_archive::{ArchiveError, Object, PartitionFolder, TierCopy, retrying};
use tarn_controller::Controller;
use tarn_log::{LogError, RestoredLog};
use tarn_mirror_model::task::blocking;
use tarn_tiering::{Remote, TieringError, staging};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;
use tokio_util::sync::CancellationToken;

/// A restore fails when one request has been failing for this long.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(600);
const REQUESTS_PER_LOG: usize = 3;

pub(super) type Progress = Arc<Mutex<RestoredPartition>>;

/// Consecutive objects that a restore needs.
pub(super) struct Transfer {
    pub folder: PartitionFolder,
    pub objects: Vec<Object>,
    pub progress: Progress,
    pub cancel: CancellationToken,
}

impl Transfer {
    /// Retries a request until the restore is given up.
    async fn request<T, F: Future<Output = Result<T, ArchiveError>>>(
        &self,
        request: impl FnMut() -> F,
    ) -> Result<T, ArchiveError> {
        let result = self
            .cancel
            .run_until_cancelled(retrying(OUTAGE_MAX, request))
            .await;
        result.unwrap_or(Err(LogError::Superseded.into()))
    }

    fn downloads(&self) -> BoxStream<'_, Result<(Object, Bytes), ArchiveError>> {
        let download = move |object: Object| async move {
            let bytes = self.request(|| self.folder.object(&object)).await?;
            self.progress.lock().done_bytes += object.bytes.cast_signed();
            Ok((object, bytes))
        };
        stream::iter(self.objects.clone())
            .map(download)
            .buffered(REQUESTS_PER_LOG)
            .boxed()
    }

    /// Adds the objects to `log`.
    pub(super) async fn download(&self, mut log: RestoredLog) -> Result<RestoredLog, ArchiveError> {
        let mut downloads = self.downloads();
        while let Some((object, bytes)) = downloads.try_next().await? {
            log = blocking(move || log.add_batches(&bytes, object.offsets).map(|()| log)).await?;
        }
        Ok(log)
    }

    /// Makes the objects, which begin at `start_offset`, the tier of the new partition `key`.
    /// Returns its local start offset, and leaves only the batches from there on to be downloaded.
    pub(super) async fn copy_to_tier(
        &mut self,
        remote: &Remote,
        controller: &Controller,
        key: TopicIdPartition,
        start_offset: i64,
    ) -> Result<i64, TieringError> {
        let open = || async {
            match remote.open(controller).await {
                Err(TieringError::Bucket(error)) => Err(error),
                result => Ok(result),
            }
        };
        let target = self.request(open).await??.partition(key);
        let id = staging::begin(controller, key).await?;
        let copy = Arc::new(Mutex::new(TierCopy::new(id, start_offset)));
        self.copy_objects(&copy, &target).await?;
        let local_start = copy.lock().local_start_offset();
        let manifest = std::mem::take(&mut copy.lock().manifest);
        self.request(|| target.put_manifest(id, &manifest)).await?;
        let offsets = start_offset..manifest.end_from(start_offset);
        staging::complete(controller, key, id, &manifest, offsets).await?;
        self.folder = target;
        self.objects = manifest.contiguous_from(local_start).to_vec();
        if let Some(first) = self.objects.first_mut() {
            first.offsets.start = local_start;
        }
        Ok(local_start)
    }

    async fn copy_objects(
        &self,
        copy: &Arc<Mutex<TierCopy>>,
        target: &PartitionFolder,
    ) -> Result<(), ArchiveError> {
        let copies = self.downloads().try_filter_map(|(object, bytes)| {
            let copy = copy.clone();
            blocking(move || copy.lock().add(&object, &bytes))
        });
        let uploads = copies.try_for_each_concurrent(REQUESTS_PER_LOG, |(id, bytes)| {
            self.request(move || target.put_object(id, bytes.clone()))
        });
        uploads.boxed().await
    }
}

//! This cluster's archive in the bucket.

use std::sync::Arc;
use std::time::Duration;

use tarn_archive::{ArchiveFolder, Bucket, Downloads, ObjectId, PartitionFolder};
use tarn_controller::Ctx;
use tarn_log::RemoteReader;
use tarn_metadata::{Image, NO_PARTITION, Record};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_replica::{RemoteStorage, Wake};
use tarn_types::{TopicIdPartition, defaults};
use tarn_wire::messages::ArchiveRecord;
use tarn_wire::{Str, Uuid};

/// The bucket of `archive.url`, and the cache of this broker.
#[derive(Debug)]
pub struct Remote {
    /// The bucket.
    pub bucket: Arc<Bucket>,
    /// The cache.
    pub downloads: Arc<Downloads>,
    /// This cluster.
    pub cluster_id: Str,
    /// The ID of the archive if this broker creates it. Concurrent attempts share one marker.
    pub proposed_id: Uuid,
}

pub(super) fn key_of(record: &ArchiveRecord) -> TopicIdPartition {
    TopicIdPartition::new(record.topic_id, record.partition_id)
}

/// The committed manifest of a partition.
pub(super) fn manifest_id(record: &ArchiveRecord) -> Option<ObjectId> {
    (!record.manifest_id.is_zero()).then_some(ObjectId {
        sequence: record.manifest_sequence,
        random: record.manifest_id.0,
    })
}

/// The topics whose objects the topics of drills read. Nothing of them may be deleted.
pub(super) fn borrowed_topics(image: &Image) -> std::collections::BTreeSet<Uuid> {
    let origins = image.archives().map(|it| it.origin_topic_id);
    origins.filter(|id| !id.is_zero()).collect()
}

/// `archive.upload.interval.ms`.
pub(super) fn upload_interval(broker: &Broker) -> Duration {
    let (key, default) = (
        "archive.upload.interval.ms",
        defaults::ARCHIVE_UPLOAD_INTERVAL_MS,
    );
    let ms = broker.replicas.broker_number(&broker.image(), key, default);
    Duration::from_millis(ms.unsigned_abs())
}

/// Commits the records of a pure decision, and returns them.
pub(super) async fn commit(
    broker: &Broker,
    decide: impl Fn(&Image) -> Vec<ArchiveRecord> + Send + 'static,
) -> Result<Vec<ArchiveRecord>, MirrorError> {
    let decide = move |image: &Image, _: &mut Ctx| {
        let decided = decide(image);
        Ok((decided.iter().cloned().map(Record::from).collect(), decided))
    };
    broker.controller.submit("update the archive", decide).await
}

impl Remote {
    /// `None` until the first upload.
    pub(crate) fn folder(&self, image: &Image) -> Option<ArchiveFolder> {
        Some(self.folder_with(image.archive_id()?))
    }

    fn folder_with(&self, id: Uuid) -> ArchiveFolder {
        ArchiveFolder::of_cluster(&self.bucket, &self.cluster_id, id)
    }

    /// Creates the archive if there is none, and checks that this broker sees it.
    pub(super) async fn open(&self, broker: &Broker) -> Result<ArchiveFolder, MirrorError> {
        if broker.image().archive_id().is_none() {
            let record = ArchiveRecord {
                partition_id: NO_PARTITION,
                manifest_id: self.proposed_id,
                ..Default::default()
            };
            let created = self.folder_with(record.manifest_id).create().await;
            created.map_err(unavailable)?;
            let unless_taken = move |image: &Image| match image.archive_id() {
                Some(_) => Vec::new(),
                None => vec![record.clone()],
            };
            commit(broker, unless_taken).await?;
        }
        let folder = self.folder(&broker.image());
        let folder = folder.ok_or_else(|| unavailable("the archive is being created"))?;
        folder.check().await.map_err(unavailable)?;
        Ok(folder)
    }

    /// Where the manifest of `record` is.
    pub(super) fn partition(&self, image: &Image, record: &ArchiveRecord) -> PartitionFolder {
        let mut key = key_of(record);
        if !record.origin_topic_id.is_zero() {
            key.topic_id = record.origin_topic_id;
        }
        let id = image.archive_id().unwrap_or_default();
        self.folder_with(id).partition(key)
    }
}

impl RemoteStorage for Remote {
    fn reader(&self, image: &Image, record: &ArchiveRecord, wake: Wake) -> Arc<dyn RemoteReader> {
        let manifest = ObjectId {
            sequence: record.manifest_sequence,
            random: record.manifest_id.0,
        };
        (self.downloads).reader(self.partition(image, record), manifest, wake)
    }
}

//! Where everything is in the bucket:
//!
//! ```text
//! ARCHIVE/marker
//! ARCHIVE/mirrors/MIRROR/TIME.point
//! ARCHIVE/topics/TOPIC-ID/PARTITION/manifests/SEQUENCE.RANDOM.manifest
//! ARCHIVE/topics/TOPIC-ID/PARTITION/data/SEQUENCE.RANDOM.log
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tarn_records::crc32c;
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::manifest::{Manifest, Object, ObjectId};
use crate::point::{self, POINT_BYTES_MAX};

const MANIFEST_BYTES_MAX: u64 = 128 << 20;
const MARKER_BYTES_MAX: u64 = 1 << 10;

/// A directory of a partition, and the extension of its objects.
type Kind = (&'static str, &'static str);
const MANIFESTS: Kind = ("manifests", "manifest");
const DATA: Kind = ("data", "log");

/// The archive of one cluster.
#[derive(Clone, Debug)]
pub struct ArchiveFolder {
    bucket: Arc<Bucket>,
    name: Arc<str>,
}

impl ArchiveFolder {
    /// The archive with this name, which is one of [`Bucket::archives`].
    pub fn named(bucket: &Arc<Bucket>, name: &str) -> ArchiveFolder {
        ArchiveFolder {
            bucket: Arc::clone(bucket),
            name: name.into(),
        }
    }

    /// The archive with this id of a cluster.
    pub fn of_cluster(bucket: &Arc<Bucket>, cluster_id: &str, id: Uuid) -> ArchiveFolder {
        let is_plain = |it: &char| it.is_ascii_alphanumeric() || "-_".contains(*it);
        let cluster_id = String::from_iter(cluster_id.chars().filter(is_plain));
        ArchiveFolder::named(bucket, &format!("{cluster_id}.{id}"))
    }

    /// Its name in the bucket.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Writes the marker.
    pub async fn create(&self) -> Result<(), ArchiveError> {
        let name = format!("{}/marker", self.name);
        self.bucket.put(&name, Bytes::from_static(b"tarn\n")).await
    }

    /// Fails unless this broker sees the store in which the archive was created.
    pub async fn check(&self) -> Result<(), ArchiveError> {
        let name = format!("{}/marker", self.name);
        match self.bucket.get(&name, MARKER_BYTES_MAX).await {
            Err(ArchiveError::Missing(url)) => Err(ArchiveError::Request(
                format!(
                    "{url} is missing; archive.url must name the same bucket or shared directory \
                     on every broker"
                )
                .into(),
            )),
            found => found.map(drop),
        }
    }

    fn point_name(&self, mirror: &str, time_ms: i64) -> String {
        format!(
            "{}/mirrors/{mirror}/{}",
            self.name,
            point::file_name(time_ms)
        )
    }

    /// The times of a mirror's points.
    pub async fn points(&self, mirror: &str) -> Result<BTreeSet<i64>, ArchiveError> {
        let folder = format!("{}/mirrors/{mirror}", self.name);
        let names = self.bucket.list(&folder).await?;
        Ok(names
            .iter()
            .filter_map(|it| point::parse_file_name(it))
            .collect())
    }

    /// The URL and the bytes of a point.
    pub async fn point(&self, mirror: &str, time_ms: i64) -> Result<(String, Bytes), ArchiveError> {
        let name = self.point_name(mirror, time_ms);
        let bytes = self.bucket.get(&name, POINT_BYTES_MAX).await?;
        Ok((self.bucket.url_of(&name), bytes))
    }

    /// Stores an encoded point.
    pub async fn put_point(
        &self,
        mirror: &str,
        time_ms: i64,
        bytes: Bytes,
    ) -> Result<(), ArchiveError> {
        self.bucket
            .put(&self.point_name(mirror, time_ms), bytes)
            .await
    }

    /// Deletes points.
    pub async fn delete_points(&self, mirror: &str, times: &[i64]) -> Result<(), ArchiveError> {
        let names = Vec::from_iter(times.iter().map(|it| self.point_name(mirror, *it)));
        self.bucket.delete(&names).await
    }

    /// The objects of one partition.
    pub fn partition(&self, key: TopicIdPartition) -> PartitionFolder {
        let archive = self.clone();
        PartitionFolder { archive, key }
    }
}

/// The manifests and objects of one partition.
#[derive(Clone, Debug)]
pub struct PartitionFolder {
    archive: ArchiveFolder,
    key: TopicIdPartition,
}

impl PartitionFolder {
    fn bucket(&self) -> &Bucket {
        &self.archive.bucket
    }

    fn folder(&self, (folder, _): Kind) -> String {
        let (archive, key) = (&self.archive.name, self.key);
        format!(
            "{archive}/topics/{}/{}/{folder}",
            key.topic_id, key.partition
        )
    }

    fn name(&self, kind: Kind, id: ObjectId) -> String {
        format!("{}/{}", self.folder(kind), id.file_name(kind.1))
    }

    async fn list(&self, kind: Kind) -> Result<Vec<ObjectId>, ArchiveError> {
        let names = self.bucket().list(&self.folder(kind)).await?;
        Ok(Vec::from_iter(
            names.iter().filter_map(|it| ObjectId::parse(it, kind.1)),
        ))
    }

    async fn delete(&self, kind: Kind, ids: &[ObjectId]) -> Result<(), ArchiveError> {
        let names = Vec::from_iter(ids.iter().map(|id| self.name(kind, *id)));
        self.bucket().delete(&names).await
    }

    /// Reads a manifest.
    pub async fn manifest(&self, id: ObjectId) -> Result<Manifest, ArchiveError> {
        let name = self.name(MANIFESTS, id);
        let bytes = self.bucket().get(&name, MANIFEST_BYTES_MAX).await?;
        let url = self.bucket().url_of(&name);
        tokio::task::spawn_blocking(move || Manifest::decode(&url, &bytes)).await?
    }

    /// The newest manifest, for a reader without the cluster's metadata. It may not be committed,
    /// but its objects were uploaded before it.
    pub async fn newest_manifest(&self) -> Result<Manifest, ArchiveError> {
        let missing =
            || ArchiveError::Missing(self.bucket().url_of(&self.folder(MANIFESTS)).into());
        let newest = self.list(MANIFESTS).await?.into_iter().max();
        self.manifest(newest.ok_or_else(missing)?).await
    }

    /// Stores a manifest. It takes effect when the metadata names it.
    pub async fn put_manifest(
        &self,
        id: ObjectId,
        manifest: &Manifest,
    ) -> Result<(), ArchiveError> {
        let name = self.name(MANIFESTS, id);
        self.bucket().put(&name, manifest.encode()?).await
    }

    /// The batches of an object, exactly as they were uploaded.
    pub async fn object(&self, object: &Object) -> Result<Bytes, ArchiveError> {
        if object.bytes == 0 {
            return Ok(Bytes::new());
        }
        let name = self.name(DATA, object.id);
        let bytes = self.bucket().get(&name, object.bytes).await?;
        let checked = bytes.clone();
        let crc = tokio::task::spawn_blocking(move || crc32c(&checked)).await?;
        if (bytes.len() as u64, crc) != (object.bytes, object.crc) {
            let reason = "its size or checksum differs from that of the upload";
            return Err(ArchiveError::corrupt(&self.bucket().url_of(&name), reason));
        }
        Ok(bytes)
    }

    pub(crate) async fn put_object(&self, id: ObjectId, bytes: Bytes) -> Result<(), ArchiveError> {
        self.bucket().put(&self.name(DATA, id), bytes).await
    }

    /// Deletes what a commit has released. Manifests go first, so that none names a missing object.
    pub async fn release(
        &self,
        manifests: &[ObjectId],
        objects: &[ObjectId],
    ) -> Result<(), ArchiveError> {
        self.delete(MANIFESTS, manifests).await?;
        self.delete(DATA, objects).await
    }

    /// Deletes everything that the `committed` manifest does not need, including what failed
    /// uploads have left. `kept` are its objects.
    ///
    /// Guards A-3: a later manifest names only those objects and ones with a higher sequence.
    pub async fn sweep(
        &self,
        committed: ObjectId,
        kept: &BTreeSet<ObjectId>,
    ) -> Result<(), ArchiveError> {
        let (mut manifests, mut objects) = (self.list(MANIFESTS).await?, self.list(DATA).await?);
        manifests.retain(|id| id.sequence <= committed.sequence && *id != committed);
        objects.retain(|id| id.sequence <= committed.sequence && !kept.contains(id));
        self.release(&manifests, &objects).await
    }
}

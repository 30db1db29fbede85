//! Where everything is in the bucket:
//!
//! ```text
//! ARCHIVE/marker
//! ARCHIVE/writers/GENERATION.RANDOM.token
//! ARCHIVE/mirrors/MIRROR/TIME.point
//! ARCHIVE/topics/TOPIC-ID/PARTITION/manifests/SEQUENCE.RANDOM.manifest
//! ARCHIVE/topics/TOPIC-ID/PARTITION/data/SEQUENCE.RANDOM.log
//! ```
//!
//! The archive ID is random, so a cluster that is formatted again with its old ID gets a new
//! prefix. No name is used for two contents, so nothing needs conditional writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_records::crc32c;
use tarn_types::TopicIdPartition;
use tarn_wire::Uuid;

use crate::bucket::Bucket;
use crate::error::ArchiveError;
use crate::manifest::{Manifest, Object, ObjectId};
use crate::point::{self, POINT_BYTES_MAX};
use crate::point_list::PointList;

const MANIFEST_BYTES_MAX: u64 = 128 << 20;
const MARKER_BYTES_MAX: u64 = 1 << 10;
/// The content of the objects of which only the name matters.
const PLACEHOLDER: &[u8] = b"tarn\n";
const TOKEN: &str = "token";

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
        self.bucket
            .put(&name, Bytes::from_static(PLACEHOLDER))
            .await
    }

    /// Fails unless this broker sees the store in which the archive was created.
    pub async fn check(&self) -> Result<(), ArchiveError> {
        let name = format!("{}/marker", self.name);
        match self.bucket.get(&name, MARKER_BYTES_MAX).await {
            Err(ArchiveError::Missing(url)) => Err(ArchiveError::Request(
                format!(
                    "{url} is missing; archive.url must name the same bucket or shared directory \
                     on every broker. If the bucket is lost, run tarn mirror replace-bucket"
                )
                .into(),
            )),
            found => found.map(drop),
        }
    }

    fn token_name(&self, token: ObjectId) -> String {
        format!("{}/writers/{}", self.name, token.file_name(TOKEN))
    }

    /// The tokens with which clusters have claimed the archive, in ascending order.
    pub async fn tokens(&self) -> Result<Vec<ObjectId>, ArchiveError> {
        let names = self.bucket.list(&format!("{}/writers", self.name)).await?;
        let parsed = names.iter().filter_map(|name| ObjectId::parse(name, TOKEN));
        let mut tokens = Vec::from_iter(parsed);
        tokens.sort_unstable();
        Ok(tokens)
    }

    /// Stores a token.
    pub async fn put_token(&self, token: ObjectId) -> Result<(), ArchiveError> {
        let name = self.token_name(token);
        self.bucket
            .put(&name, Bytes::from_static(PLACEHOLDER))
            .await
    }

    /// Deletes tokens.
    pub async fn delete_tokens(&self, tokens: &[ObjectId]) -> Result<(), ArchiveError> {
        let names = Vec::from_iter(tokens.iter().map(|token| self.token_name(*token)));
        self.bucket.delete(&names).await
    }

    fn point_name(&self, mirror: &str, time_ms: i64) -> String {
        format!(
            "{}/mirrors/{mirror}/{}",
            self.name,
            point::file_name(time_ms)
        )
    }

    /// The mirrors that have points.
    pub async fn mirrors(&self) -> Result<Vec<String>, ArchiveError> {
        self.bucket.folders(&format!("{}/mirrors", self.name)).await
    }

    fn point_list(&self, mirror: &str) -> PointList<'_> {
        PointList {
            bucket: &self.bucket,
            folder: format!("{}/mirrors/{mirror}", self.name),
        }
    }

    /// The times of a mirror's points.
    pub async fn points(&self, mirror: &str) -> Result<BTreeSet<i64>, ArchiveError> {
        self.point_list(mirror).all().await
    }

    /// Some of these times, found with few requests: the first, the last one up to `time_ms`, and
    /// those within `span` before that. If all are later, the newest takes its place.
    pub async fn points_near(
        &self,
        mirror: &str,
        time_ms: i64,
        span: Duration,
    ) -> Result<BTreeSet<i64>, ArchiveError> {
        self.point_list(mirror).near(time_ms, span).await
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

    /// The topics that have objects, of all mirrors.
    pub(crate) async fn topic_ids(&self) -> Result<Vec<Uuid>, ArchiveError> {
        let names = self
            .bucket
            .folders(&format!("{}/topics", self.name))
            .await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// A time at which a topic existed, if it has a manifest.
    pub(crate) async fn captured_ms(&self, topic_id: Uuid) -> Result<Option<i64>, ArchiveError> {
        let topic = format!("{}/topics/{topic_id}", self.name);
        let names = self.bucket.folders(&topic).await?;
        let indexes = names.iter().filter_map(|name| name.parse::<i32>().ok());
        let Some(index) = indexes.min() else {
            return Ok(None);
        };
        let folder = self.partition(TopicIdPartition::new(topic_id, index));
        let Some(id) = folder.manifest_ids().await?.into_iter().max() else {
            return Ok(None);
        };
        Ok(Some(folder.manifest(id).await?.captured_ms))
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
    pub(crate) fn key(&self) -> TopicIdPartition {
        self.key
    }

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

    pub(crate) fn no_manifest(&self) -> ArchiveError {
        ArchiveError::Missing(self.bucket().url_of(&self.folder(MANIFESTS)).into())
    }

    pub(crate) fn missing(&self, object: &Object) -> ArchiveError {
        ArchiveError::Missing(self.bucket().url_of(&self.name(DATA, object.id)).into())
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

    /// The error for an object that is not what was uploaded.
    pub(crate) fn differs(&self, object: &Object) -> ArchiveError {
        let url = self.bucket().url_of(&self.name(DATA, object.id));
        ArchiveError::corrupt(&url, "its size or checksum differs from that of the upload")
    }

    /// Bytes of an object. The caller must check them.
    pub(crate) async fn object_range(
        &self,
        object: &Object,
        range: Range<usize>,
    ) -> Result<Bytes, ArchiveError> {
        let name = self.name(DATA, object.id);
        let part = Some(range.start as u64..range.end as u64);
        let part = part.filter(|part| *part != (0..object.bytes));
        let bytes = self.bucket().get_range(&name, part, object.bytes).await?;
        if bytes.len() != range.len() {
            return Err(self.differs(object));
        }
        Ok(bytes)
    }

    /// Reads one byte of an object of the manifest `id`, which shows that objects can be read.
    pub async fn read_sample(&self, id: ObjectId) -> Result<(), ArchiveError> {
        let manifest = self.manifest(id).await?;
        match manifest.coldest() {
            Some(object) => self.object_range(object, 0..1).await.map(drop),
            None => Ok(()),
        }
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
            return Err(self.differs(object));
        }
        Ok(bytes)
    }

    /// Stores the batches of an object.
    pub async fn put_object(&self, id: ObjectId, bytes: Bytes) -> Result<(), ArchiveError> {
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

    /// The names of the manifests, committed or not.
    pub async fn manifest_ids(&self) -> Result<Vec<ObjectId>, ArchiveError> {
        self.list(MANIFESTS).await
    }

    /// The size of each data object.
    pub async fn object_sizes(&self) -> Result<BTreeMap<ObjectId, u64>, ArchiveError> {
        let listed = self.bucket().list_sizes(&self.folder(DATA)).await?;
        let parse = |(name, size): (String, u64)| Some((ObjectId::parse(&name, DATA.1)?, size));
        Ok(listed.into_iter().filter_map(parse).collect())
    }
}

//! Finds the restore points of a mirror: on the brokers, in this cluster's archive in the bucket,
//! or in that of another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_archive::point::Point;
use tarn_archive::{ArchiveError, ArchiveFolder};
use tarn_mirror_control::access::need;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::task::blocking;
use tarn_security::acl::Operation::{Alter, Describe};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages::mirror_archive_response::{ArchiveBroker, ArchiveTopic};
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{ErrorCode, Str, Uuid};

use super::Archive;

/// A bucket that hangs must not keep a restore from the brokers' disks waiting for longer.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(5);
const ARCHIVES_MAX: usize = 100;

/// A restore cannot be done as it was asked for.
pub(super) fn rejected(text: String) -> MirrorError {
    let code = ErrorCode::INVALID_REQUEST;
    MirrorError::Other { code, text }
}

pub(super) async fn in_time<T>(
    request: impl Future<Output = Result<T, ArchiveError>>,
) -> Result<T, ArchiveError> {
    let late = |_| {
        ArchiveError::Request(
            format!("the bucket did not respond within {BUCKET_WAIT_MAX:?}").into(),
        )
    };
    tokio::time::timeout(BUCKET_WAIT_MAX, request)
        .await
        .map_err(late)?
}

/// A point, and where it comes from.
#[derive(Debug)]
pub(super) struct LoadedPoint {
    pub mirror: Str,
    pub time_ms: i64,
    /// The archive, if it is another cluster's.
    pub foreign: Option<ArchiveFolder>,
    pub point: Point,
}

/// The points of a mirror.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub foreign: Option<ArchiveFolder>,
    pub times: BTreeSet<i64>,
    pub newest_in_bucket: Option<i64>,
    pub brokers: Vec<ArchiveBroker>,
    pub topics: BTreeMap<Uuid, ArchiveTopic>,
    pub warnings: Vec<Str>,
}

impl Catalog {
    /// The points of which no broker has discarded anything.
    pub(super) fn complete_times(&self) -> impl DoubleEndedIterator<Item = i64> {
        let discarded = self.brokers.iter().map(|it| it.discarded_ms).max();
        // What a broker discards is usually in the bucket already.
        let from = discarded.filter(|_| self.newest_in_bucket.is_none());
        self.times.range(from.unwrap_or(0)..).copied()
    }
}

impl Archive {
    /// Serves [`ArchiveAction::DescribeBroker`]. Blocks on disk.
    pub(super) fn describe_broker(&self, mirror: &str) -> Response {
        self.store.load();
        let bytes = self.local_bytes(mirror).cast_signed();
        let problem = self.upload_problem(mirror, Duration::ZERO);
        let problem = problem.map(|it| format!("On broker {}, {it}", self.broker.id()));
        self.store.with(mirror, |stored| Response {
            warnings: Vec::from_iter(problem.map(Str::from)),
            point_times: stored.points.keys().copied().collect(),
            brokers: vec![ArchiveBroker {
                broker_id: self.broker.id().0,
                bytes,
                discarded_ms: stored.summary.discarded_ms,
                ..Default::default()
            }],
            topics: Vec::from_iter(stored.summary.topics.iter().map(|(id, it)| ArchiveTopic {
                topic_name: it.name.as_str().into(),
                topic_id: Uuid(*id),
                partitions: it.partitions,
                first_ms: it.first_ms,
                gone_ms: it.gone_ms.unwrap_or(-1),
                ..Default::default()
            })),
            ..Default::default()
        })
    }

    /// What the brokers have.
    pub(super) async fn local_catalog(self: &Arc<Self>, mirror: &Str) -> Catalog {
        let request = Request {
            mirror_name: mirror.clone(),
            action: ArchiveAction::DescribeBroker as i8,
            ..Default::default()
        };
        let (mut catalog, mut responses) = (Catalog::default(), Vec::new());
        for (id, result) in self.ask_brokers(&request).await {
            match result {
                Ok(response) => responses.push(response),
                Err(error) => catalog
                    .warnings
                    .push(format!("Broker {id} did not respond: {error}").into()),
            }
        }
        // The broker with the newest point knows best which topics are gone.
        responses.sort_by_key(|it| it.point_times.last().copied());
        for response in responses {
            catalog.times.extend(response.point_times);
            catalog.brokers.extend(response.brokers);
            catalog.warnings.extend(response.warnings);
            for mut topic in response.topics {
                let known = catalog.topics.get(&topic.topic_id);
                topic.first_ms = known.map_or(topic.first_ms, |it| it.first_ms.min(topic.first_ms));
                catalog.topics.insert(topic.topic_id, topic);
            }
        }
        catalog.brokers.sort_by_key(|it| it.broker_id);
        catalog
    }

    /// The points that a request asks about. A mirror that this cluster does not know is looked up
    /// in the archives of other clusters.
    pub(super) async fn catalog(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
    ) -> Result<Catalog, MirrorError> {
        let (mirror, image) = (&request.mirror_name, self.broker.image());
        let own = self.remote.as_ref().and_then(|it| it.folder(&image));
        if request.archive_id.is_empty() {
            let mut catalog = self.local_catalog(mirror).await;
            if let Some(folder) = &own {
                match in_time(folder.points(mirror)).await {
                    Ok(times) => {
                        catalog.newest_in_bucket = times.last().copied();
                        catalog.times.extend(times);
                    }
                    Err(error) => catalog
                        .warnings
                        .push(format!("The bucket cannot be read: {error}").into()),
                }
            }
            if image.mirror(mirror).is_some() || !catalog.times.is_empty() {
                return Ok(catalog);
            }
        }
        let Some(remote) = &self.remote else {
            return Err(match request.archive_id.is_empty() {
                true => MirrorError::UnknownMirror(mirror.to_string()),
                false => rejected("archive.url is not set on this cluster".to_owned()),
            });
        };
        need(rights, Alter, Resource::CLUSTER)?;
        let mut names = in_time(remote.bucket.archives())
            .await
            .map_err(unavailable)?;
        names.retain(|it| it.starts_with(request.archive_id.as_str()));
        names.retain(|it| own.as_ref().is_none_or(|own| own.name() != it));
        let mut found = Vec::new();
        for name in names.iter().take(ARCHIVES_MAX) {
            let folder = ArchiveFolder::named(&remote.bucket, name);
            let times = in_time(folder.points(mirror)).await.map_err(unavailable)?;
            found.extend((!times.is_empty()).then_some((folder, times)));
        }
        if found.len() > 1 {
            let names = Vec::from_iter(found.iter().map(|it| it.0.name())).join(", ");
            return Err(rejected(format!(
                "several archives have mirror {mirror}; choose one with --from: {names}"
            )));
        }
        let url = remote.bucket.url();
        let (folder, times) = found
            .pop()
            .ok_or_else(|| match request.archive_id.as_str() {
                "" => rejected(format!(
                    "neither this cluster nor an archive in {url} has mirror {mirror}"
                )),
                name => rejected(format!(
                    "{url} has no archive {name} of another cluster with mirror {mirror}"
                )),
            })?;
        Ok(Catalog {
            foreign: Some(folder),
            newest_in_bucket: times.last().copied(),
            times,
            ..Catalog::default()
        })
    }

    /// The archive that an earlier response has named.
    pub(super) fn foreign(
        &self,
        rights: &Rights,
        name: &str,
    ) -> Result<Option<ArchiveFolder>, MirrorError> {
        if name.is_empty() {
            return Ok(None);
        }
        need(rights, Alter, Resource::CLUSTER)?;
        let own = self
            .remote
            .as_ref()
            .and_then(|it| it.folder(&self.broker.image()));
        let is_valid = !name.contains('/') && own.is_none_or(|it| it.name() != name);
        let remote = self.remote.as_ref().filter(|_| is_valid);
        let remote = remote.ok_or_else(|| rejected("the archive does not exist".to_owned()))?;
        Ok(Some(ArchiveFolder::named(&remote.bucket, name)))
    }

    /// Reads a point from the first place that has an intact copy.
    pub(super) async fn load_point(
        self: &Arc<Self>,
        mirror: &Str,
        time_ms: i64,
        foreign: Option<ArchiveFolder>,
    ) -> Result<Arc<LoadedPoint>, MirrorError> {
        let name = |it: &Option<ArchiveFolder>| it.as_ref().map(|it| it.name().to_owned());
        let known = self.last_point.lock().clone();
        let is_same = |it: &Arc<LoadedPoint>| {
            (&it.mirror, it.time_ms, name(&it.foreign)) == (mirror, time_ms, name(&foreign))
        };
        if let Some(known) = known.filter(is_same) {
            return Ok(known);
        }
        let mut point = Err(ArchiveError::Missing("the point".into()));
        if foreign.is_none() {
            point = self.point_of_brokers(mirror, time_ms).await;
        }
        let own = || self.remote.as_ref()?.folder(&self.broker.image());
        if point.is_err()
            && let Some(folder) = foreign.clone().or_else(own)
        {
            let (url, bytes) = in_time(folder.point(mirror, time_ms))
                .await
                .map_err(|e| rejected(e.to_string()))?;
            point = blocking(move || Point::decode(&url, &bytes)).await;
        }
        let loaded = Arc::new(LoadedPoint {
            mirror: mirror.detach(),
            time_ms,
            foreign,
            point: point.map_err(|error| rejected(error.to_string()))?,
        });
        *self.last_point.lock() = Some(loaded.clone());
        Ok(loaded)
    }

    pub(super) async fn point_of_brokers(
        self: &Arc<Self>,
        mirror: &Str,
        time_ms: i64,
    ) -> Result<Point, ArchiveError> {
        let (own, name) = (self.clone(), mirror.clone());
        let local = blocking(move || own.store.read(&name, time_ms))
            .await
            .map(|it| it.1);
        if local.is_ok() {
            return local;
        }
        let request = Request {
            mirror_name: mirror.clone(),
            action: ArchiveAction::ReadPoint as i8,
            time_ms,
            ..Default::default()
        };
        match self
            .ask_brokers(&request)
            .await
            .into_values()
            .find_map(Result::ok)
        {
            Some(response) => blocking(move || Point::decode("the point", &response.point)).await,
            None => local,
        }
    }

    /// Serves [`ArchiveAction::Describe`].
    pub(super) async fn describe(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let (mirror, image) = (&request.mirror_name, self.broker.image());
        let catalog = self.catalog(rights, request).await?;
        let mut topics = Vec::from_iter(catalog.topics.values().cloned());
        // Without a summary, only the points themselves name their topics.
        let time_ms = catalog
            .times
            .range(..=request.time_ms)
            .last()
            .or(catalog.times.last());
        if let Some(&time_ms) = time_ms.filter(|_| topics.is_empty()) {
            let loaded = self
                .load_point(mirror, time_ms, catalog.foreign.clone())
                .await?;
            topics.extend(loaded.point.topics.iter().map(|it| ArchiveTopic {
                topic_name: it.name.as_str().into(),
                topic_id: Uuid(it.id),
                partitions: it.partitions.len() as i32,
                ..Default::default()
            }));
        }
        topics.retain(|it| rights.may(Describe, Resource::topic(&it.topic_name)));
        topics.sort_by(|a, b| (&a.topic_name, a.first_ms).cmp(&(&b.topic_name, b.first_ms)));
        let is_own = catalog.foreign.is_none();
        for topic in topics.iter_mut().filter(|_| is_own) {
            topic.purged_ms = image.purged_ms(topic.topic_id);
        }
        let point_times = Vec::from_iter(catalog.complete_times());
        let records = image
            .archives()
            .filter(|it| is_own && it.mirror_name == *mirror);
        Ok(Response {
            archive_id: catalog.foreign.as_ref().map_or("", |it| it.name()).into(),
            point_times,
            retention_ms: self
                .config(mirror)
                .filter(|_| is_own)
                .map_or(0, |it| it.retention_ms),
            bucket_url: self.remote.as_ref().map_or("", |it| it.bucket.url()).into(),
            bucket_bytes: records.map(|it| it.bytes).sum(),
            bucket_point_ms: catalog.newest_in_bucket.unwrap_or(-1),
            brokers: catalog.brokers,
            topics,
            warnings: catalog.warnings,
            ..Default::default()
        })
    }
}

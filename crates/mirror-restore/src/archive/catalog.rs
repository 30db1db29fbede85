//! Finds the restore points of a mirror: on the brokers, in this cluster's archive in the bucket,
//! or in that of another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tarn_archive::point::Point;
use tarn_archive::{ArchiveError, ArchiveFolder, TopicSearch, retrying};
use tarn_mirror_control::access::need;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::task::blocking;
use tarn_mirror_model::words::point_time;
use tarn_security::acl::Operation::{Alter, Describe};
use tarn_security::acl::{Resource, Rights};
use tarn_wire::messages::mirror_archive_response::{ArchiveBroker, ArchiveTopic};
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{ErrorCode, Str, Uuid};

use super::Archive;

/// A bucket that hangs must not keep a restore from the brokers' disks waiting for longer.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a request that a tool waits for is retried.
pub(super) const RETRY_LIMIT: Duration = Duration::from_secs(12);
/// How long a listing searches the points of another cluster for their topics.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);
const ARCHIVES_MAX: usize = 100;
/// A restore may use a point that is this much older than the last one before its time.
pub(super) const FALLBACK_MS_MAX: i64 = 300_000;

/// A restore cannot be done as it was asked for.
pub(super) fn rejected(text: String) -> MirrorError {
    let code = ErrorCode::INVALID_REQUEST;
    MirrorError::Other { code, text }
}

/// Whether a request needs all points, and not only those near its time.
fn lists_all(request: &Request) -> bool {
    request.action == ArchiveAction::Describe as i8 && !request.is_brief
}

/// The points in one archive that a request needs.
async fn points(folder: &ArchiveFolder, request: &Request) -> Result<BTreeSet<i64>, ArchiveError> {
    let mirror = &request.mirror_name;
    let span = Duration::from_millis(FALLBACK_MS_MAX.unsigned_abs());
    match lists_all(request) {
        true => folder.points(mirror).await,
        false => folder.points_near(mirror, request.time_ms, span).await,
    }
}

/// How to reach the points of `mirror` in another cluster's archive. If it has none, and with
/// `names_others`, how to reach those of its other mirrors.
async fn hint(
    folder: &ArchiveFolder,
    mirror: &str,
    names_others: bool,
) -> Result<Option<Str>, ArchiveError> {
    let times = folder.points_near(mirror, i64::MAX, Duration::ZERO).await?;
    let contents = match times.first().zip(times.last()) {
        Some((first, last)) => {
            format!(
                "mirror {mirror} from {} to {}",
                point_time(*first),
                point_time(*last)
            )
        }
        None if !names_others => return Ok(None),
        None => match folder.mirrors().await?.join(", ") {
            names if names.is_empty() => return Ok(None),
            names => format!("the mirrors {}", tarn_client::text_cut(&names)),
        },
    };
    let name = folder.name();
    let text = format!("The archive of another cluster has {contents}; use --from {name}");
    Ok(Some(text.into()))
}

/// A point, and where it comes from.
#[derive(Debug)]
pub(super) struct LoadedPoint {
    pub mirror: Str,
    pub time_ms: i64,
    /// The archive, if it is another cluster's.
    pub foreign: Option<ArchiveFolder>,
    pub point: Point,
    /// Set if its logs begin as in an earlier point.
    pub since: Option<Since>,
}

/// How a point was extended to undo deletions.
#[derive(Debug, Default)]
pub(super) struct Since {
    /// The time of the earlier point.
    pub time_ms: i64,
    pub ends_at_high_watermark: bool,
    /// The log start offsets in the later point.
    pub later_starts: BTreeMap<tarn_types::TopicIdPartition, i64>,
    /// The offsets of the logs in the earlier point.
    pub earlier_logs: BTreeMap<tarn_types::TopicIdPartition, std::ops::Range<i64>>,
    /// The topics were deleted after the later point, and the logs end at `final_ends`.
    pub ends_at_deletion: bool,
    pub final_ends: Vec<tarn_wire::messages::mirror_archive_request::FinalEnd>,
}

/// The points of a mirror.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    pub foreign: Option<ArchiveFolder>,
    /// Of those in the bucket, a restore gets only the first and the ones near its time.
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

/// Adds the topics that only the earlier points of another cluster have, and the first and last
/// point of each topic. Returns a warning if some may be missing.
async fn add_earlier_topics(
    mut search: TopicSearch,
    topics: &mut Vec<ArchiveTopic>,
) -> Option<Str> {
    let result = tokio::time::timeout(SEARCH_TIME_MAX, search.run()).await;
    let found = search.topics();
    topics.retain(|topic| !found.contains_key(&topic.topic_id));
    for (topic_id, known) in found {
        topics.push(ArchiveTopic {
            topic_name: known.name.into(),
            topic_id,
            partitions: known.partitions,
            first_ms: known.first_ms,
            gone_ms: known.gone_ms.unwrap_or(-1),
            ..Default::default()
        });
    }
    let reason = match result {
        Ok(Ok(())) => return None,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the search took more than {SEARCH_TIME_MAX:?}"),
    };
    Some(format!("The list may lack deleted topics, and some points of a topic: {reason}").into())
}

impl Archive {
    /// Serves [`ArchiveAction::DescribeBroker`]. Blocks on disk.
    pub(super) fn describe_broker(&self, mirror: &str) -> Response {
        self.store.load();
        let bytes = self.local_bytes(mirror).cast_signed();
        let problem = self.bucket_failures(mirror, Duration::ZERO).into_iter();
        let problem = problem.map(|it| format!("On broker {}, {it}", self.broker.id()));
        let free = self
            .online_dirs()
            .map(|dir| dir.free_bytes().map(u64::cast_signed));
        let free_bytes = free.collect::<Option<Vec<_>>>().unwrap_or_default();
        self.store.with(mirror, |stored| Response {
            warnings: Vec::from_iter(problem.map(Str::from)),
            point_times: stored.points.keys().copied().collect(),
            brokers: vec![ArchiveBroker {
                broker_id: self.broker.id().0,
                bytes,
                free_bytes,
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

    /// Gives `work` up if the bucket hangs.
    pub(super) async fn unless_silent<T>(
        &self,
        work: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, ArchiveError> {
        match &self.remote {
            Some(remote) => remote.bucket.unless_silent(SILENCE_MAX, work).await,
            None => work.await,
        }
    }

    /// The archives of other clusters whose names begin with `prefix`.
    async fn other_archives(&self, prefix: &str) -> Result<Vec<ArchiveFolder>, ArchiveError> {
        let Some(remote) = &self.remote else {
            return Ok(Vec::new());
        };
        let mut names = remote.bucket.archives().await?;
        let own = remote.folder(&self.broker.image());
        names.retain(|name| name.starts_with(prefix));
        names.retain(|name| own.as_ref().is_none_or(|own| own.name() != name));
        names.truncate(ARCHIVES_MAX);
        Ok(Vec::from_iter(
            names
                .iter()
                .map(|name| ArchiveFolder::named(&remote.bucket, name)),
        ))
    }

    /// The [`hint`] of each other archive.
    async fn hints(&self, mirror: &str, names_others: bool) -> Result<Vec<Str>, ArchiveError> {
        let folders = self.other_archives("").await?;
        let hints = folders
            .iter()
            .map(|folder| hint(folder, mirror, names_others));
        let hints = try_join_all(Vec::from_iter(hints)).await?;
        Ok(hints.into_iter().flatten().collect())
    }

    /// Adds this cluster's points in the bucket. A cluster that was rebuilt has the mirror but not
    /// its past, so a list and a time without a point also name the other archives.
    async fn add_bucket(
        &self,
        catalog: &mut Catalog,
        rights: &Rights,
        request: &Request,
    ) -> Result<(), ArchiveError> {
        let mirror = &request.mirror_name;
        let image = self.broker.image();
        if let Some(folder) = self
            .remote
            .as_ref()
            .and_then(|remote| remote.folder(&image))
        {
            let times = points(&folder, request).await?;
            catalog.newest_in_bucket = times.last().copied();
            catalog.times.extend(times);
        }
        let is_known = image.mirror(mirror).is_some() || !catalog.times.is_empty();
        let lacks_point = catalog.times.range(..=request.time_ms).next().is_none();
        if is_known && (lacks_point || lists_all(request)) && rights.may(Alter, Resource::CLUSTER) {
            catalog
                .warnings
                .extend(self.hints(mirror, lacks_point).await?);
        }
        Ok(())
    }

    /// The points that a request asks about. A mirror that this cluster does not know is looked up
    /// in the archives of other clusters.
    pub(super) async fn catalog(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
    ) -> Result<Catalog, MirrorError> {
        let mirror = &request.mirror_name;
        if request.archive_id.is_empty() {
            let mut catalog = self.local_catalog(mirror).await;
            let added = self.add_bucket(&mut catalog, rights, request);
            if let Err(error) = self.unless_silent(added).await {
                let text = format!("The bucket cannot be read: {error}");
                catalog.warnings.push(text.into());
            }
            if self.broker.image().mirror(mirror).is_some() || !catalog.times.is_empty() {
                return Ok(catalog);
            }
        }
        self.foreign_catalog(rights, request).await
    }

    async fn foreign_catalog(
        &self,
        rights: &Rights,
        request: &Request,
    ) -> Result<Catalog, MirrorError> {
        let mirror = &request.mirror_name;
        let Some(remote) = &self.remote else {
            return Err(match request.archive_id.is_empty() {
                true => MirrorError::UnknownMirror(mirror.to_string()),
                false => rejected("archive.url is not set on this cluster".to_owned()),
            });
        };
        need(rights, Alter, Resource::CLUSTER)?;
        let folders = self.unless_silent(self.other_archives(&request.archive_id));
        let mut found = Vec::new();
        for folder in folders.await.map_err(unavailable)? {
            let times = retrying(RETRY_LIMIT, || points(&folder, request));
            let times = self.unless_silent(times).await.map_err(unavailable)?;
            found.extend((!times.is_empty()).then_some((folder, times)));
        }
        if found.len() > 1 {
            let names = Vec::from_iter(found.iter().map(|it| it.0.name())).join(", ");
            return Err(rejected(format!(
                "several archives have mirror {mirror}; choose one with --from: {names}"
            )));
        }
        let Some((folder, times)) = found.pop() else {
            let url = remote.bucket.url();
            let mut text = match request.archive_id.as_str() {
                "" => format!("neither this cluster nor an archive in {url} has mirror {mirror}"),
                name => {
                    format!("{url} has no archive {name} of another cluster with mirror {mirror}")
                }
            };
            let hints = self.unless_silent(self.hints(mirror, true)).await;
            text.extend(hints.iter().flatten().map(|hint| format!(". {hint}")));
            return Err(rejected(text));
        };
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
            let read = retrying(RETRY_LIMIT, || folder.point(mirror, time_ms));
            let (url, bytes) = self
                .unless_silent(read)
                .await
                .map_err(|e| rejected(e.to_string()))?;
            point = blocking(move || Point::decode(&url, &bytes)).await;
        }
        let loaded = Arc::new(LoadedPoint {
            since: None,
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
        let mut catalog = self.catalog(rights, request).await?;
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
        if let Some(folder) = catalog.foreign.clone().filter(|_| lists_all(request)) {
            let times = Vec::from_iter(catalog.times.iter().copied());
            let search = TopicSearch::new(folder, mirror, times);
            let warning = add_earlier_topics(search, &mut topics).await;
            catalog.warnings.extend(warning);
        }
        topics.retain(|it| rights.may(Describe, Resource::topic(&it.topic_name)));
        topics.sort_by(|a, b| (&a.topic_name, a.first_ms).cmp(&(&b.topic_name, b.first_ms)));
        let is_own = catalog.foreign.is_none();
        for topic in topics.iter_mut().filter(|_| is_own) {
            topic.purged_ms = image.purged_ms(topic.topic_id);
        }
        let mut point_times = Vec::from_iter(catalog.complete_times());
        if is_own && !request.is_brief {
            let warning = self
                .keep_usable(mirror, &mut topics, &mut point_times)
                .await;
            catalog.warnings.extend(warning);
        }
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
            bucket_bytes: records.map(|it| it.contents.bytes).sum(),
            bucket_point_ms: catalog.newest_in_bucket.unwrap_or(-1),
            brokers: catalog.brokers,
            topics,
            warnings: catalog.warnings,
            ..Default::default()
        })
    }
}

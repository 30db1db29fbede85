//! Plans a restore: finds who can build each log, and says what is not exact.
//! It changes nothing.
//!
//! The brokers that have the most of a partition become its replicas, and the bucket supplies the
//! rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tarn_archive::Object;
use tarn_archive::point::{Point, PointPartition, PointTopic, Standing};
use tarn_controller::Ctx;
use tarn_metadata::Image;
use tarn_mirror_control::commands::restore::{self, RestoredTopic};
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_model::archive::{ArchiveAction, UNDO_TOPIC_PREFIX};
use tarn_mirror_model::words;
use tarn_mirror_model::words::point_time;
use tarn_security::acl::Operation::{Describe, Read};
use tarn_security::acl::{Resource, Rights};
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::messages::mirror_archive_request::RestorePartition;
use tarn_wire::messages::mirror_archive_response::{
    ArchiveTopic, ArchivedConfig, RestoredGroup, RestoredOffset, RestoredPartition,
};
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{Str, Uuid};

use super::catalog::{LoadedPoint, RETRY_LIMIT, rejected};
use super::choice::{Choice, available};
use super::gaps::{self, Probes};
use super::sources::{self, Unavailable};
use super::{Archive, since};

const MANIFESTS_AT_ONCE: usize = 32;
/// A restore is rejected if retention would keep less than this share of it.
const RETAINED_SHARE_MIN: f64 = 0.25;

/// What the brokers have of a point.
#[derive(Default)]
struct Probed {
    partitions: BTreeMap<(Str, i32), Probes>,
    /// The registered brokers that have not responded.
    silent: Vec<NodeId>,
}

/// The topic of a point, if it can be restored.
pub(super) fn topic_of<'a>(
    image: &Image,
    loaded: &'a LoadedPoint,
    name: &str,
) -> Result<&'a PointTopic, MirrorError> {
    let (time, name) = (point_time(loaded.time_ms), tarn_client::text_cut(name));
    let first_ms = loaded
        .since
        .as_ref()
        .map_or(loaded.time_ms, |since| since.time_ms);
    let topic = loaded.point.topic(name).ok_or_else(|| {
        if loaded.since.is_some() {
            return rejected(format!(
                "topic {name} is not in the points of both {} and {time} with the same ID; tarn \
                 mirror restore --list shows its points, and --to restores one",
                point_time(first_ms)
            ));
        }
        rejected(format!(
            "topic {name} is not in the point of {time}, because it was not mirrored or had a \
             partition without a leader; --list shows the topics and their points"
        ))
    })?;
    match image.purged_ms(Uuid(topic.id)) {
        purged_ms if loaded.foreign.is_none() && purged_ms >= first_ms => Err(rejected(format!(
            "topic {name} was purged at {}; only later points can be restored",
            point_time(purged_ms)
        ))),
        _ => Ok(topic),
    }
}

/// The topic that `request` makes of one in its point. A copy keeps every record. Without a prefix,
/// it is the topic itself, and has its retention.
pub(super) fn restored(request: &Request, topic: &PointTopic) -> RestoredTopic {
    let stored = topic
        .configs
        .iter()
        .map(|it| (Str::from(&it.0), Str::from(&it.1)));
    let unlimited = ["retention.ms", "retention.bytes"]
        .into_iter()
        .filter(|_| !request.prefix.is_empty())
        .map(|name| (Str::from(name), Str::from("-1")));
    let given = request
        .configs
        .iter()
        .map(|it| (it.name.detach(), it.value.detach()));
    RestoredTopic {
        restore_id: request.restore_id,
        prefix: request.prefix.detach(),
        original: topic.name.as_str().into(),
        original_id: Uuid(topic.id),
        configs: stored.chain(unlimited).chain(given).collect(),
        replication_factor: topic.replication_factor.into(),
        last_epochs: topic
            .partitions
            .iter()
            .map(|log| topic.epoch_bound(log))
            .collect(),
    }
}

/// The groups with offsets on `topics`, and a warning if the caller may not see all.
fn groups(
    rights: &Rights,
    prefix: &str,
    point: &Point,
    topics: &[&PointTopic],
) -> (Vec<RestoredGroup>, Option<String>) {
    let by_id = BTreeMap::from_iter(topics.iter().map(|it| (it.id, *it)));
    let (mut groups, mut hidden) = (Vec::new(), 0);
    for group in &point.groups {
        let offsets = Vec::from_iter(group.offsets.iter().filter_map(|it| {
            let topic = by_id.get(&it.topic_id)?;
            let partition = topic.partitions.get(usize::try_from(it.partition).ok()?)?;
            let offset = it
                .offset
                .clamp(partition.start_offset, partition.end_offset);
            let is_kept = offset == it.offset;
            let metadata = if is_kept { it.metadata.as_str() } else { "" };
            // A consumer would wait for an epoch that the restored partition does not have.
            let has_epoch = is_kept && it.leader_epoch <= partition.last_epoch;
            Some(RestoredOffset {
                topic_name: topic.name.as_str().into(),
                partition_index: it.partition,
                offset,
                leader_epoch: if has_epoch { it.leader_epoch } else { -1 },
                metadata: metadata.into(),
                ..Default::default()
            })
        }));
        if offsets.is_empty() {
            continue;
        }
        let copy = format!("{prefix}{}", group.id);
        if !rights.may(Read, Resource::group(&copy))
            && !rights.may(Describe, Resource::group(&group.id))
        {
            hidden += 1;
            continue;
        }
        groups.push(RestoredGroup {
            group_id: group.id.as_str().into(),
            is_share: group.is_share,
            offsets,
            ..Default::default()
        });
    }
    let warning = (hidden > 0).then(|| {
        let hidden = words::subject(hidden, "group", ["is", "are"]);
        format!("{hidden} omitted: you lack READ on their restored groups")
    });
    (groups, warning)
}

/// What is not exact about the selected topics of a point.
fn warnings(rights: &Rights, point: &Point, topics: &[&PointTopic]) -> Vec<String> {
    let mut reasons = BTreeMap::<&str, Vec<&str>>::new();
    for topic in topics {
        if let Some(why) = &topic.inconsistent_because {
            reasons.entry(why).or_default().push(&topic.name);
        }
    }
    let mut warnings = Vec::from_iter(reasons.into_iter().map(|(why, names)| {
        format!(
            "Transactions in {} may be incomplete, because the point is not consistent: {why}",
            listed(&names)
        )
    }));
    warnings.extend(copy_warnings(topics));
    let selected = BTreeSet::from_iter(topics.iter().map(|it| it.id));
    let ties = BTreeSet::from_iter(topics.iter().filter_map(|it| it.tie));
    let partners = point
        .topics
        .iter()
        .filter(|it| !selected.contains(&it.id) && it.tie.is_some_and(|tie| ties.contains(&tie)));
    let shown = |name| {
        if rights.may(Describe, Resource::topic(name)) {
            name
        } else {
            "(hidden)"
        }
    };
    let partners = Vec::from_iter(partners.map(|it| shown(it.name.as_str())));
    if !partners.is_empty() {
        warnings.push(format!(
            "Transactions in the restored topics also wrote or read {}; restore those to the \
             same time",
            listed(&partners)
        ));
    }
    let omitted = Vec::from_iter(point.omitted_topics.iter().map(|it| shown(it)));
    if !omitted.is_empty() {
        let why = "a partition had no leader or was not uploaded";
        warnings.push(format!(
            "The point lacks {}, because {why}",
            listed(&omitted)
        ));
    }
    let missing = point.groups_missing_because.iter();
    warnings.extend(missing.map(|why| format!("The point lacks the offsets of groups: {why}")));
    warnings
}

/// What the mirror knew to be missing or wrong in its copy of `topics`.
fn copy_warnings(topics: &[&PointTopic]) -> Vec<String> {
    let mut unrepaired = Vec::new();
    let mut behind = Vec::new();
    let mut complete_ms = Some(i64::MAX);
    for topic in topics {
        if topic.awaited_repair() {
            unrepaired.push(topic.name.as_str());
        }
        complete_ms = match topic.standing() {
            Some(Standing::CompleteUntil(time_ms)) => complete_ms.min(Some(time_ms)),
            Some(Standing::LagUnknown) => None,
            Some(Standing::Current | Standing::Writable) | None => continue,
        };
        behind.push(topic.name.as_str());
    }
    let mut warnings = Vec::new();
    if !unrepaired.is_empty() {
        warnings.push(format!(
            "The mirror had yet to repair {}, so the point may have keys that the source had \
             deleted, or lack values",
            listed(&unrepaired)
        ));
    }
    if !behind.is_empty() {
        let lack = match complete_ms {
            Some(time_ms) => format!("what the source accepted after {}", point_time(time_ms)),
            None => "records of any age".to_owned(),
        };
        warnings.push(format!(
            "The mirror was behind in {}, so the point may lack {lack}",
            listed(&behind)
        ));
    }
    warnings
}

/// Why a restore of the topic needs `--force`.
fn inexactness(topic: &PointTopic) -> Option<Str> {
    let why = match &topic.inconsistent_because {
        _ if topic.awaited_repair() => "it awaited a repair, and can also have deleted keys".into(),
        Some(why) => format!("the point can have parts of transactions ({why})"),
        None => return None,
    };
    Some(format!("{why}. The point of another time may be exact").into())
}

/// Gives each topic that is not exact an obstacle. An undo plans restores only to read from them,
/// and has its own rules.
fn mark_inexact(request: &Request, topics: &[&PointTopic], logs: &mut [RestoredPartition]) {
    if request.prefix.starts_with(UNDO_TOPIC_PREFIX) {
        return;
    }
    let by_topic = logs.chunk_by_mut(|a, b| a.topic_name == b.topic_name);
    for (topic, logs) in topics.iter().zip(by_topic) {
        logs[0].obstacle = logs[0].obstacle.take().or_else(|| inexactness(topic));
    }
}

fn described(topic: &PointTopic) -> ArchiveTopic {
    let configs = topic.configs.iter().map(|(name, value)| ArchivedConfig {
        name: name.into(),
        value: value.into(),
        ..Default::default()
    });
    ArchiveTopic {
        topic_name: topic.name.as_str().into(),
        topic_id: Uuid(topic.id),
        partitions: topic.partitions.len() as i32,
        configs: configs.collect(),
        is_mirrored: topic.standing() != Some(Standing::Writable),
        ..Default::default()
    }
}

fn listed(names: &[&str]) -> String {
    const NAMED_MAX: usize = 10;
    match names.split_at_checked(NAMED_MAX) {
        Some((named, rest @ [_, ..])) => format!("{} and {} more", named.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Who builds a log, and from what. `placed` are the replicas that a new topic would get.
fn choose(
    point: &PointPartition,
    placed: &[NodeId],
    probes: &Probes,
    remote: impl Fn(i64) -> Result<Vec<Object>, Unavailable>,
) -> Result<RestoredPartition, String> {
    let mut found = Vec::from_iter(probes.iter().filter(|it| it.1.obstacle.is_none()));
    found.sort_by_key(|(id, _)| !placed.contains(id));
    let best =
        gaps::combine(point, found.iter().map(|(_, probe)| *probe), &remote).map_err(|why| {
            let obstacles = probes
                .iter()
                .filter_map(|(id, it)| Some(format!("; broker {id}: {}", it.obstacle.as_ref()?)));
            format!("{why}{}", String::from_iter(obstacles.take(placed.len())))
        })?;
    let local = best.local;
    let objects = &best.objects;
    // A broker that begins later would need more of the bucket, which has not been checked.
    let is_whole = local.is_none()
        || (!objects.is_empty()
            && remote(point.end_offset).is_ok_and(|all| !all.iter().any(Object::is_gap)));
    // A replica that was behind has jumped over more offsets, and would build another log.
    let has_jumped = found.iter().any(|(_, probe)| !probe.gaps.is_empty());
    let is_whole = is_whole && !has_jumped;
    found.retain(|(_, probe)| best.is_built_by(probe));
    let mut builders = Vec::from_iter(found.iter().map(|it| *it.0).take(placed.len()));
    builders.sort_by_key(|id| placed.iter().position(|it| it == id).unwrap_or(usize::MAX));
    let mut replicas = builders.clone();
    replicas.extend(
        placed
            .iter()
            .filter(|it| !builders.contains(it))
            .take(placed.len() - builders.len()),
    );
    let remote_bytes = objects.iter().map(|it| it.bytes.cast_signed()).sum::<i64>();
    let oldest_remote = objects
        .iter()
        .map(|it| it.max_timestamp)
        .find(|it| *it >= 0);
    Ok(RestoredPartition {
        start_offset: point.start_offset,
        end_offset: point.end_offset,
        builders: NodeId::numbers(if is_whole { &replicas } else { &builders }),
        replicas: NodeId::numbers(&replicas),
        bytes: remote_bytes + local.map_or(0, |it| it.bytes),
        remote_bytes,
        local_start_offset: if has_jumped { best.local_start } else { 0 },
        last_epoch: point.last_epoch,
        deleted_timestamp_ms: local.map_or(-1, |it| it.deleted_timestamp_ms),
        gaps: best.gaps,
        obstacle: best.bucket_error.map(Str::from),
        oldest_timestamp_ms: oldest_remote
            .or(local.map(|it| it.oldest_timestamp_ms))
            .unwrap_or(-1),
        ..Default::default()
    })
}

impl Archive {
    /// Serves [`ArchiveAction::Probe`]. Blocks on disk.
    pub(super) fn probe(&self, loaded: &LoadedPoint, request: &Request) -> Response {
        let drained = &request.drained_brokers;
        let is_successor = !drained.is_empty() && !drained.contains(&self.broker.id().0);
        let probe = |asked: &RestorePartition| -> Option<RestoredPartition> {
            let topic = loaded.point.topic(&asked.topic_name)?;
            let point = topic
                .partitions
                .get(usize::try_from(asked.partition_index).ok()?)?;
            let key = TopicIdPartition::new(Uuid(topic.id), asked.partition_index);
            if is_successor && !self.has_followed(key, loaded.time_ms) {
                return None;
            }
            let found = self.local_source(key, loaded, point).and_then(|it| {
                let first = it.view.batch_from(it.start_offset)?;
                Ok(RestoredPartition {
                    start_offset: it.start_offset,
                    bytes: it
                        .view
                        .size_bytes(it.start_offset..point.end_offset)?
                        .cast_signed(),
                    gaps: it.view.gaps().map(gaps::missing).collect(),
                    oldest_timestamp_ms: first.map_or(-1, |it| it.max_timestamp),
                    deleted_timestamp_ms: since::deleted_ms_in_view(loaded, key, &it.view),
                    ..Default::default()
                })
            });
            let found = match found {
                Ok(found) => found,
                Err(Unavailable::Missing(_)) => return None,
                Err(why) => RestoredPartition {
                    obstacle: Some(why.to_string().into()),
                    ..Default::default()
                },
            };
            Some(RestoredPartition {
                topic_name: asked.topic_name.clone(),
                partition_index: asked.partition_index,
                ..found
            })
        };
        Response {
            partitions: request.partitions.iter().filter_map(probe).collect(),
            ..Default::default()
        }
    }

    async fn probe_brokers(
        self: &Arc<Self>,
        loaded: &LoadedPoint,
        topics: &[&PointTopic],
    ) -> Probed {
        let partitions = topics.iter().flat_map(|topic| {
            (0..topic.partitions.len() as i32).map(|partition_index| RestorePartition {
                topic_name: topic.name.as_str().into(),
                partition_index,
                ..Default::default()
            })
        });
        let since = loaded.since.as_ref();
        let request = Request {
            mirror_name: loaded.mirror.clone(),
            since_ms: since.map_or(0, |since| since.time_ms),
            ends_at_high_watermark: since.is_some_and(|since| since.ends_at_high_watermark),
            ends_at_deletion: since.is_some_and(|since| since.ends_at_deletion),
            final_ends: since.map_or(Vec::new(), |since| since.final_ends.clone()),
            action: ArchiveAction::Probe as i8,
            time_ms: loaded.time_ms,
            partitions: partitions.collect(),
            ..Default::default()
        };
        let mut probed = Probed::default();
        if loaded.foreign.is_none() {
            probed.silent.extend(
                self.broker
                    .image()
                    .brokers()
                    .values()
                    .map(|broker| broker.id),
            );
            for (id, response) in self.ask_brokers(&request).await {
                let Ok(response) = response else {
                    continue;
                };
                probed.silent.retain(|other| *other != id);
                for probe in response.partitions {
                    let key = (probe.topic_name.clone(), probe.partition_index);
                    probed.partitions.entry(key).or_default().insert(id, probe);
                }
            }
        }
        probed
    }

    /// Why the planned `log` of an extended point may lack records that this cluster has had.
    fn doubt(
        &self,
        loaded: &LoadedPoint,
        key: TopicIdPartition,
        log: &RestoredPartition,
        probes: &Probes,
        silent: &[NodeId],
    ) -> Option<String> {
        let since = loaded.since.as_ref()?;
        if since.ends_at_deletion {
            if let Some(id) = silent.first() {
                return Some(format!("broker {id} may have the last ones, and is down"));
            }
            if probes.is_empty() && log.start_offset < log.end_offset {
                return Some("no broker has those from after its last point".to_owned());
            }
        }
        let image = self.broker.image();
        let topic = image
            .topic_by_id(&key.topic_id)
            .filter(|_| loaded.foreign.is_none());
        let mut unknown = silent.to_vec();
        if let Some(partition) = topic.and_then(|topic| topic.partition(key.partition)) {
            let is_unknown =
                |id: &&NodeId| probes.get(id).is_none_or(|probe| probe.obstacle.is_some());
            unknown.extend(partition.replicas.iter().filter(is_unknown));
        }
        gaps::doubt(
            &log.gaps,
            since.earlier_logs.get(&key)?.end,
            probes,
            &unknown,
        )
    }

    async fn plan_partition(
        &self,
        loaded: &LoadedPoint,
        (topic, index): (&PointTopic, usize),
        placed: &[NodeId],
        probed: &Probed,
    ) -> Result<RestoredPartition, String> {
        let probes = probed
            .partitions
            .get(&(topic.name.as_str().into(), index as i32));
        let probes = probes.cloned().unwrap_or_default();
        let (point, key) = (
            &topic.partitions[index],
            TopicIdPartition::new(Uuid(topic.id), index as i32),
        );
        let is_local = point.start_offset == point.end_offset
            || (probes.values()).any(|it| {
                it.obstacle.is_none() && it.start_offset == point.start_offset && it.gaps.is_empty()
            });
        let manifest = match is_local {
            true => Ok(None),
            false => {
                self.unless_silent(self.remote_source(loaded, key, RETRY_LIMIT))
                    .await
            }
        };
        let remote = |end_offset: i64| match &manifest {
            Ok(Some(source)) => sources::objects(source, loaded.time_ms, point, end_offset),
            Ok(None) => Err(Unavailable::Missing(point.start_offset)),
            Err(error) => Err(error.clone().into()),
        };
        let objects = remote(point.end_offset).unwrap_or_default();
        let mut chosen = choose(point, placed, &probes, remote);
        if let Ok(log) = &mut chosen {
            let in_bucket_ms = since::deleted_ms_in_objects(loaded, key, &objects);
            log.deleted_timestamp_ms = log.deleted_timestamp_ms.max(in_bucket_ms);
            if let Some(doubt) = self.doubt(loaded, key, log, &probes, &probed.silent) {
                log.obstacle = Some(doubt.into());
            }
        }
        Ok(RestoredPartition {
            topic_name: topic.name.as_str().into(),
            partition_index: index as i32,
            ..chosen.map_err(|why| {
                format!(
                    "{}-{index} cannot be restored to {}: {why}",
                    topic.name,
                    point_time(loaded.time_ms)
                )
            })?
        })
    }

    /// Rejects a topic whose retention would delete most of it again, and warns if it would delete
    /// some. A config that the caller has set only causes the warning.
    fn check_retention(
        &self,
        request: &Request,
        topic: &RestoredTopic,
        partitions: &[RestoredPartition],
        time_ms: i64,
    ) -> Result<Option<String>, MirrorError> {
        let value = |key: &str| {
            let inherited = || self.broker.replicas.inherited_topic_config(key);
            let set = topic
                .configs
                .get(key)
                .and_then(|it| tarn_metadata::config::topic::find(key)?.parse(it).ok());
            set.or_else(inherited)
        };
        let limit = |key: &'static str| Some((key, value(key)?.as_i64().filter(|it| *it >= 0)?));
        let is_given = |key: &str| request.configs.iter().any(|it| it.name == *key);
        let policies = value("cleanup.policy")
            .and_then(|it| it.into_list())
            .unwrap_or_default();
        let oldest_ms = partitions
            .iter()
            .map(|it| it.oldest_timestamp_ms)
            .filter(|it| *it >= 0)
            .min();
        let by_time = limit("retention.ms")
            .zip(oldest_ms)
            .map(|((key, ms), oldest_ms)| {
                let retained = time_ms - self.broker.now_ms().saturating_sub(ms);
                (
                    retained as f64 / (time_ms - oldest_ms).max(1) as f64,
                    key,
                    ms,
                )
            });
        let largest = partitions
            .iter()
            .map(|it| it.bytes)
            .max()
            .filter(|it| *it > 0);
        let by_size = limit("retention.bytes")
            .zip(largest)
            .map(|((key, bytes), size)| (bytes as f64 / size as f64, key, bytes));
        let limits = by_time.into_iter().chain(by_size);
        let deletes = policies.iter().any(|it| it == "delete");
        let (name, mut warning) = (format!("{}{}", topic.prefix, topic.original), None);
        for (share, key, value) in limits.filter(|it| deletes && it.0 < 1.0) {
            if share < RETAINED_SHARE_MIN && !is_given(key) {
                return Err(rejected(format!(
                    "with the point's {key}={value}, retention would delete most of {name} within \
                     minutes; add --config {key}=-1 or another value, or choose an earlier time"
                )));
            }
            warning = Some(format!(
                "With {key}={value}, retention will soon delete records of {name}; \
                 --config {key}=-1 keeps them"
            ));
        }
        Ok(warning)
    }

    /// The replicas that each partition of the new topics would get.
    async fn place(
        &self,
        topics: Vec<RestoredTopic>,
    ) -> Result<Vec<Vec<Vec<NodeId>>>, MirrorError> {
        let place = move |image: &Image, ctx: &mut Ctx| {
            let placed = topics.iter().map(|it| restore::place(image, ctx, it));
            Ok((Vec::new(), placed.collect::<Result<Vec<_>, _>>()?))
        };
        self.broker.controller.submit("plan a restore", place).await
    }

    /// Serves [`ArchiveAction::Plan`].
    pub(super) async fn plan(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let choice = self.choose(rights, request).await?;
        let newest_ms = choice
            .catalog
            .times
            .range(..=request.time_ms)
            .next_back()
            .copied();
        let skipped_ms =
            newest_ms.filter(|ms| request.since_ms == 0 && *ms > choice.loaded.time_ms);
        let omitted_topics = self.omitted_topics(rights, &choice, skipped_ms).await?;
        let planned = self.plan_choice(rights, request, choice).await;
        let planned = match skipped_ms {
            // An inexact point with its warnings is better than an earlier one that is lost.
            Some(time_ms) if planned.is_err() => {
                let exact = Request {
                    time_ms,
                    ..request.clone()
                };
                let choice = self.choose(rights, &exact).await?;
                self.plan_choice(rights, &exact, choice).await.or(planned)
            }
            _ => planned,
        };
        Ok(Response {
            omitted_topics,
            ..planned?
        })
    }

    async fn plan_choice(
        self: &Arc<Self>,
        rights: &Rights,
        request: &Request,
        choice: Choice,
    ) -> Result<Response, MirrorError> {
        let Choice {
            catalog, loaded, ..
        } = choice;
        let time_ms = loaded.time_ms;
        let (image, names) = (self.broker.image(), BTreeSet::from_iter(&request.topics));
        let topics = names
            .into_iter()
            .map(|name| topic_of(&image, &loaded, name));
        let topics = topics.collect::<Result<Vec<_>, _>>()?;
        let new = Vec::from_iter(topics.iter().map(|it| restored(request, it)));
        let placed = self.place(new.clone()).await?;
        let probed = self.probe_brokers(&loaded, &topics).await;
        let mut jobs = Vec::new();
        for (topic, placed) in topics.iter().zip(&placed) {
            for (index, placed) in placed.iter().enumerate() {
                jobs.push(self.plan_partition(&loaded, (topic, index), placed, &probed));
            }
        }
        let (mut results, mut partitions) =
            (stream::iter(jobs).buffered(MANIFESTS_AT_ONCE), Vec::new());
        let is_listed = catalog.complete_times().any(|it| it == time_ms);
        let failed = |why| match is_listed {
            true => rejected(why),
            false => rejected(format!(
                "{why}; {}",
                available(&catalog, &request.mirror_name)
            )),
        };
        while let Some(result) = results.next().await {
            partitions.push(result.map_err(failed)?);
        }
        let mut warnings = warnings(rights, &loaded.point, &topics);
        for (topic, partitions) in new
            .iter()
            .zip(partitions.chunk_by(|a, b| a.topic_name == b.topic_name))
        {
            warnings.extend(self.check_retention(request, topic, partitions, time_ms)?);
        }
        warnings.extend(self.plan_space(&loaded, &new, &mut partitions).await?);
        mark_inexact(request, &topics, &mut partitions);
        warnings.extend(choice.warnings);
        warnings.extend(gaps::warning(&partitions));
        let (groups, hidden) = groups(rights, &request.prefix, &loaded.point, &topics);
        warnings.extend(hidden);
        Ok(Response {
            archive_id: catalog.foreign.as_ref().map_or("", |it| it.name()).into(),
            point_times: vec![time_ms],
            topics: topics.iter().copied().map(described).collect(),
            since_ms: loaded.since.as_ref().map_or(0, |since| since.time_ms),
            partitions,
            groups,
            warnings: warnings
                .into_iter()
                .map(Str::from)
                .chain(catalog.warnings.clone())
                .collect(),
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use tarn_archive::point::TopicDetails;

    use super::*;

    #[test]
    fn a_plan_warns_of_what_the_mirror_knew() {
        for (standing, compacted_to, expected) in [
            (Standing::Current, 5, None),
            (Standing::Writable, 5, None),
            (Standing::Current, i64::MAX, Some("had yet to repair t")),
            (
                Standing::CompleteUntil(9_000),
                5,
                Some("after 1970-01-01T00:00:09Z"),
            ),
            (Standing::LagUnknown, 5, Some("records of any age")),
        ] {
            let topic = PointTopic {
                name: "t".into(),
                partitions: vec![PointPartition {
                    compacted_to,
                    ..Default::default()
                }],
                details: Some(TopicDetails {
                    standing,
                    leader_epoch: 0,
                }),
                ..Default::default()
            };
            assert_eq!(inexactness(&topic).is_some(), compacted_to == i64::MAX);
            let warnings = copy_warnings(&[&topic]);
            assert_eq!(warnings.len(), usize::from(expected.is_some()));
            assert!(expected.is_none_or(|words| warnings[0].contains(words)));
        }
    }
}

//! One attempt at the partitions that this broker leads. What all of them need from the source and
//! the coordinators is requested once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tarn_client::{PartitionEnds, PartitionKey};
use tarn_controller::plan::low_producer_ids_end;
use tarn_metadata::failback::{FailbackPhase, FailbackState};
use tarn_metadata::{Image, Membership};
use tarn_mirror_control::describe::Describer;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::refresh::ask::within;
use tarn_mirror_control::store::table::StateKey;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_mirror_model::task::blocking;
use tarn_mirror_source::seam::{Source, SourceError, TopicAnswer};
use tarn_mirror_source::source::SourceClient;
use tarn_wire::messages::salvage_mirror_topics_request::{SalvageLimit, SavedSalvage};
use tarn_wire::messages::salvage_mirror_topics_response::SalvagedPartition;
use tarn_wire::messages::{SalvageMirrorTopicsRequest, SalvageMirrorTopicsResponse};
use tarn_wire::{Str, Uuid};

use super::failback::CurrentFailback;
use super::local::Local;
use super::output::Target;
use super::partition::{Findings, Salvage, Saved};
use super::problem::Problem;
use super::reader::Reader;
use crate::loss::{Losses, RecordedFailover};

/// The partitions that are read at a time. Each holds one fetch response, beside its ranges.
const PARTITIONS_MAX: usize = 32;
const ENDS_WAIT: Duration = Duration::from_secs(10);

/// What the source has of the topics.
struct Survey {
    topics: BTreeMap<Str, TopicAnswer>,
    ends: PartitionEnds,
    mirrored_back: BTreeSet<Str>,
}

struct Job {
    member: Arc<Membership>,
    partition_count: i32,
    failback_phase: FailbackPhase,
    local: Local,
    target: Target,
}

struct Run<'a> {
    describer: &'a Describer,
    request: &'a SalvageMirrorTopicsRequest,
    source: SourceClient,
    survey: Survey,
    saved: BTreeMap<(Uuid, i32), Vec<&'a SavedSalvage>>,
    checkpoints: BTreeMap<PartitionKey, &'a SalvageLimit>,
    /// What a dry run would have saved so far.
    planned_bytes: AtomicU64,
    news: &'a Mutex<SalvageMirrorTopicsResponse>,
}

/// Adds the result of each partition to `news`, and returns its topic and its new records.
pub(super) async fn run(
    describer: &Describer,
    losses: &Losses,
    request: &SalvageMirrorTopicsRequest,
    news: &Mutex<SalvageMirrorTopicsResponse>,
) -> Result<Vec<(Str, i64)>, MirrorError> {
    let broker = &describer.broker;
    let mirror = &request.mirror_name;
    let image = broker.latest_image().await?;
    let topics = BTreeSet::from_iter(request.topics.iter().cloned());
    let failovers = losses.failovers(&image, mirror, &topics).await?;
    if failovers.is_empty() {
        return Ok(Vec::new());
    }
    let config = broker.config(mirror);
    let settings = config.source_settings(mirror, &broker.settings);
    let source = SourceClient::new(&settings, describer.data.leaders(mirror));
    let wait_ms = u32::try_from(request.source_wait_ms)
        .unwrap_or(u32::MAX)
        .into();
    let survey = survey(&source, &failovers, &broker.settings.cluster_id, wait_ms).await;
    let mut run = Run {
        describer,
        request,
        source,
        survey: survey.map_err(|error| unavailable(format!("cannot read the source: {error}")))?,
        saved: BTreeMap::new(),
        checkpoints: BTreeMap::new(),
        planned_bytes: AtomicU64::new(0),
        news,
    };
    for file in &request.saved {
        let key = (file.topic_id, file.partition_index);
        run.saved.entry(key).or_default().push(file);
    }
    for limit in &request.limits {
        let key = (limit.topic_name.clone(), limit.partition_index);
        run.checkpoints.insert(key, limit);
    }
    let mut records = Vec::new();
    let mut running = FuturesUnordered::new();
    for job in run.jobs(&image, failovers).await? {
        if running.len() == PARTITIONS_MAX {
            records.extend(running.next().await);
        }
        running.push(run.complete(job));
    }
    while let Some(saved) = running.next().await {
        records.push(saved);
    }
    Ok(records)
}

async fn survey(
    source: &SourceClient,
    failovers: &[RecordedFailover],
    own_cluster_id: &Str,
    wait_ms: u64,
) -> Result<Survey, SourceError> {
    let mut ids = BTreeMap::new();
    let mut mirrored_back = BTreeSet::new();
    for failover in failovers {
        let member = &failover.member;
        let id = Some(member.source_topic_id).filter(|id| !id.is_zero());
        ids.insert(member.topic.clone(), id);
        if failover.is_mirrored_back {
            mirrored_back.insert(member.topic.clone());
        }
    }
    let names = Vec::from_iter(ids.keys().cloned());
    let answers = within(wait_ms, source.topics(names.clone())).await?;
    if source.is_minority() {
        let text = "most of its brokers do not respond, and they may have more records";
        return Err(SourceError::Other(text.into()));
    }
    let ends = source
        .partition_ends(
            Vec::from_iter(ids),
            ENDS_WAIT.min(Duration::from_millis(wait_ms)),
        )
        .await?;
    let reverse = match source.mirrors_from(own_cluster_id.clone()).await {
        Err(SourceError::Denied(_) | SourceError::Unsupported(_)) => Vec::new(),
        mirrors => mirrors?,
    };
    mirrored_back.extend(reverse.into_iter().flat_map(|mirror| mirror.active_topics));
    Ok(Survey {
        topics: names.into_iter().zip(answers).collect(),
        ends,
        mirrored_back,
    })
}

impl Survey {
    /// The source's partition count, if it still has the topic that was mirrored.
    fn partition_count(&self, member: &Membership) -> Result<i32, Problem> {
        if self.mirrored_back.contains(&member.topic) {
            return Err(Problem::failed(
                "the source has mirrored the topic back, which saves and truncates the lost \
                 records there; run tarn mirror truncated list on that cluster",
            ));
        }
        let id = member.source_topic_id;
        match self.topics.get(&member.topic) {
            Some(TopicAnswer::Present(topic)) if id.is_zero() || topic.id == Some(id) => {
                Ok(topic.partitions.len() as i32)
            }
            Some(TopicAnswer::Present(_)) => Err(Problem::removed(
                "the source has deleted the topic and created it again",
            )),
            Some(TopicAnswer::Absent) => Err(Problem::removed("the source has deleted the topic")),
            Some(TopicAnswer::Unknown(reason)) => Err(Problem::retriable(reason)),
            None => Err(Problem::retriable("the source's response omits the topic")),
        }
    }
}

impl Run<'_> {
    async fn jobs(
        &self,
        image: &Image,
        failovers: Vec<RecordedFailover>,
    ) -> Result<Vec<Job>, MirrorError> {
        let broker = &self.describer.broker;
        let keys = Vec::from_iter(failovers.iter().map(|failover| StateKey {
            mirror: failover.partition.mirror.clone(),
            topic_id: failover.partition.topic_id,
            partition: failover.partition.partition,
        }));
        let states = self.describer.store.read(keys).await;
        let mut jobs = Vec::new();
        for (failover, state) in failovers.into_iter().zip(states) {
            let record = state.map_err(unavailable)?.unwrap_or_default().record;
            let name = &failover.partition;
            let member = &failover.member;
            let replica = broker
                .replicas
                .partition_by_id(&name.topic_id, name.partition);
            let replica = replica.map_err(unavailable)?;
            replica.check_leader().map_err(unavailable)?;
            let topic = image.topic_by_id(&name.topic_id);
            let local_count = topic.map_or(0, |topic| topic.partition_count());
            let source_count = self.survey.partition_count(member).unwrap_or(0);
            let failback_phase = FailbackState::of(image, &name.mirror, &name.topic).run_phase();
            let job = |partition, local| Job {
                member: member.clone(),
                partition_count: local_count.max(source_count),
                failback_phase,
                local,
                target: Target {
                    truncations: self.describer.life.truncations.clone(),
                    dir: replica.log().dir_state().path().to_owned(),
                    name: MirrorPartition {
                        partition,
                        ..name.clone()
                    },
                    change_offset: member.change_offset,
                    clock: broker.clock.clone(),
                    is_dry_run: self.request.dry_run,
                },
            };
            // Neither is known for a partition that was created after the failover.
            let failover_offset = replica.last_failover().map(|failover| failover.offset);
            let mirrored_end = record.last_mirror_offset.or(failover_offset).unwrap_or(0);
            let gap = |offset: i64| offset..offset.saturating_add(member.offset_gap.into());
            let local = Local {
                log: Some(replica.log().clone()),
                mirrored_end,
                mirrored_epoch: record.last_mirror_epoch,
                gap: failover_offset.map_or(mirrored_end..mirrored_end, gap),
                recorded: failover.recorded,
                ambiguous_ids_end: low_producer_ids_end(image),
            };
            jobs.push(job(name.partition, local));
            if name.partition == 0 {
                jobs.extend((local_count..source_count).map(|index| job(index, Local::default())));
            }
        }
        Ok(jobs)
    }

    /// Reports the result of a partition, and returns its topic and its new records.
    async fn complete(&self, job: Job) -> (Str, i64) {
        let mut findings = Findings::default();
        let result = self.salvage(&job, &mut findings).await;
        findings.problems.extend(result.err());
        let offsets = findings.offsets.unwrap_or(-1..-1);
        self.news.lock().partitions.push(SalvagedPartition {
            topic_name: job.target.name.topic.clone(),
            partition_index: job.target.name.partition,
            partition_count: job.partition_count,
            first_offset: offsets.start,
            end_offset: offsets.end,
            record_count: findings.all.records,
            resent_count: findings.all.resent,
            new_record_count: findings.new.records,
            new_bytes: findings.new.bytes as i64,
            problems: findings.problems.into_iter().map(Into::into).collect(),
            ..Default::default()
        });
        (job.target.name.topic, findings.new.records)
    }

    async fn salvage(&self, job: &Job, findings: &mut Findings) -> Result<(), Problem> {
        let name = &job.target.name;
        if name.partition >= self.survey.partition_count(&job.member)? {
            return Ok(());
        }
        let key = (name.topic.clone(), name.partition);
        let source_end = match self.survey.ends.partitions.get(&key) {
            Some(Ok(end)) => end,
            Some(Err(error)) => return Err(Problem::retriable(format!("at the source, {error}"))),
            None => return Err(Problem::retriable("the source does not list the partition")),
        };
        let mut saved = Vec::new();
        if let Some(files) = self.saved.get(&(name.topic_id, name.partition)) {
            for file in files {
                saved.extend(Saved::of(file, job.member.change_offset));
            }
        }
        let checkpoint = self.checkpoints.get(&key).copied();
        let may_have_written = job.failback_phase >= FailbackPhase::Copying;
        let failback = CurrentFailback::of(checkpoint, &job.local.recorded, may_have_written);
        let mut reader = Reader::open(self.source.cluster()?, key, source_end.leader).await?;
        // Ranges could fill the link that a throttle protects.
        if !self.describer.data.is_throttled(&name.mirror) {
            reader.pool = self.describer.data.pool(&name.mirror, source_end.leader);
        }
        let mut salvage = Salvage {
            local: &job.local,
            target: &job.target,
            source_start: reader.log_start().await?,
            reader,
            source_end,
            copies_from: failback.written_from,
            limit: failback.returned_at,
            news: self.news,
            findings,
        };
        salvage.run(saved).await?;
        let image = self.describer.broker.image();
        let current = image.membership(&name.topic);
        if current.is_none_or(|member| member.change_offset != job.member.change_offset) {
            return Err(Problem::failed("the topic is no longer failed over"));
        }
        self.check_room(&job.target, findings.new.bytes).await
    }

    /// Fails a dry run if the real one would run out of room.
    async fn check_room(&self, target: &Target, bytes: u64) -> Result<(), Problem> {
        if !target.is_dry_run || bytes == 0 {
            return Ok(());
        }
        let total = self.planned_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let truncations = target.truncations.clone();
        let dir = target.dir.clone();
        let mirror = target.name.mirror.clone();
        let room = blocking(move || truncations.check_salvage_room(&dir, &mirror, total));
        room.await.map_err(Problem::failed)
    }
}

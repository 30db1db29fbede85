//! Builds the logs of a restore on this broker. As in a drill, they wait as snapshots, and the
//! topics are created only when all are whole.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tarn_archive::ArchiveError;
use tarn_archive::point::{PointPartition, PointTopic};
use tarn_log::{LogDirState, LogError, RestoredLog};
use tarn_mirror_control::commands::drill::marker_epoch;
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::task::blocking;
use tarn_tiering::{TieringError, staging};
use tarn_types::TopicIdPartition;
use tarn_wire::messages::mirror_archive_request::RestorePartition;
use tarn_wire::messages::mirror_archive_response::RestoredPartition;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tarn_wire::{Str, Uuid};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Archive;
use super::catalog::{LoadedPoint, rejected};
use super::gaps;
use super::plan::{restored, topic_of};
use super::sources::{self, Unavailable};
use super::transfer::{OUTAGE_MAX, Progress, Transfer};
use crate::drill::{self, Ending};

const RESTORES_MAX: usize = 8;
const LOGS_AT_ONCE: usize = 2;
/// A restore that the tool has not asked about for this long is given up.
const ABANDONED_AFTER: Duration = Duration::from_secs(600);
/// Retention, the cleaner or an upload can spoil an attempt.
const ATTEMPTS_MAX: u32 = 4;
const RETRY_AFTER: Duration = Duration::from_millis(250);

struct Restore {
    asked: Instant,
    /// The ids of the new topics.
    topic_ids: BTreeSet<String>,
    /// Those of them whose objects are copied within the bucket.
    tiered: BTreeSet<Uuid>,
    logs: BTreeMap<(Str, i32), Progress>,
    cancel: CancellationToken,
}

/// The restores in progress.
pub(super) struct Restores {
    all: Mutex<BTreeMap<Uuid, Restore>>,
    turns: Semaphore,
}

impl Default for Restores {
    fn default() -> Restores {
        Restores {
            all: Mutex::default(),
            turns: Semaphore::new(LOGS_AT_ONCE),
        }
    }
}

/// Fails, with an error that the tool retries, if no further restore may begin.
fn check_room<'a>(restores: impl Iterator<Item = &'a Restore>) -> Result<(), MirrorError> {
    let is_busy = |it: &&Restore| it.logs.values().any(|it| !it.lock().is_built);
    if restores.filter(is_busy).count() >= RESTORES_MAX {
        return Err(unavailable(format!(
            "the broker is already running {RESTORES_MAX} restores"
        )));
    }
    Ok(())
}

/// One log to build.
#[derive(Clone)]
struct Job {
    loaded: Arc<LoadedPoint>,
    key: TopicIdPartition,
    point: PointPartition,
    name: Str,
    id: Uuid,
    is_tiered: bool,
    /// Earlier offsets come from the bucket.
    local_start_offset: i64,
    ending: Ending,
    progress: Progress,
    cancel: CancellationToken,
}

/// Whether another attempt would only repeat the transfer, and fail in the same way.
fn is_final(why: &Unavailable) -> bool {
    match why {
        Unavailable::Archive(error) | Unavailable::Tiering(TieringError::Bucket(error)) => {
            matches!(error, ArchiveError::Request(_) | ArchiveError::Denied(_))
        }
        _ => false,
    }
}

impl Archive {
    /// Whether a restore is building the logs of the topic with this id.
    pub fn is_restoring(&self, topic_id: &str) -> bool {
        let all = self.restores.all.lock();
        all.values().any(|it| it.topic_ids.contains(topic_id))
    }

    /// Serves [`tarn_mirror_model::archive::ArchiveAction::Build`].
    pub(super) fn build(
        self: &Arc<Self>,
        loaded: &Arc<LoadedPoint>,
        request: &Request,
    ) -> Result<Response, MirrorError> {
        let (image, mut all) = (self.broker.image(), self.restores.all.lock());
        if !all.contains_key(&request.restore_id) {
            check_room(all.values())?;
            let (own, id) = (self.clone(), request.restore_id);
            self.broker
                .tasks
                .spawn(async move { own.give_up_later(id).await });
        }
        let restore = all.entry(request.restore_id).or_insert_with(|| Restore {
            asked: Instant::now(),
            topic_ids: BTreeSet::new(),
            tiered: BTreeSet::new(),
            logs: BTreeMap::new(),
            cancel: self.broker.tasks.child_token(),
        });
        restore.asked = Instant::now();
        let mut response = Response::default();
        for asked in &request.partitions {
            let key = (asked.topic_name.detach(), asked.partition_index);
            if !restore.logs.contains_key(&key) {
                let topic = topic_of(&image, loaded, &asked.topic_name)?;
                let job = self.job_of(loaded, request, topic, asked, restore)?;
                restore.tiered.extend(job.is_tiered.then_some(job.id));
                restore.topic_ids.insert(job.id.to_string());
                restore.logs.insert(key.clone(), job.progress.clone());
                let own = self.clone();
                self.broker.tasks.spawn(async move { own.run(job).await });
            }
            response
                .partitions
                .extend(restore.logs.get(&key).map(|it| it.lock().clone()));
        }
        Ok(response)
    }

    fn job_of(
        &self,
        loaded: &Arc<LoadedPoint>,
        request: &Request,
        topic: &PointTopic,
        asked: &RestorePartition,
        restore: &Restore,
    ) -> Result<Job, MirrorError> {
        let index = asked.partition_index;
        let point = usize::try_from(index)
            .ok()
            .and_then(|at| topic.partitions.get(at));
        let point = point.ok_or_else(|| {
            rejected(format!("the point has no partition {}-{index}", topic.name))
        })?;
        let (name, id) = restored(request, topic).target(&self.broker.image())?;
        Ok(Job {
            key: TopicIdPartition::new(Uuid(topic.id), index),
            point: point.clone(),
            name,
            id,
            is_tiered: asked.is_tiered,
            local_start_offset: asked.local_start_offset,
            ending: Ending {
                epoch: marker_epoch(topic.epoch_bound(point))?,
                offset_gap: 0,
                commits: point.commits.clone(),
                source_cluster_id: loaded.point.source_cluster_id.as_str().into(),
                now_ms: request.restore_time_ms,
            },
            progress: Arc::new(Mutex::new(RestoredPartition {
                topic_name: topic.name.as_str().into(),
                partition_index: index,
                ..Default::default()
            })),
            loaded: loaded.clone(),
            cancel: restore.cancel.clone(),
        })
    }

    async fn give_up_later(self: Arc<Self>, restore_id: Uuid) {
        loop {
            let asked = self.restores.all.lock().get(&restore_id).map(|it| it.asked);
            match asked {
                Some(asked) if asked.elapsed() < ABANDONED_AFTER => {
                    tokio::time::sleep_until(asked + ABANDONED_AFTER).await;
                    self.renew_tiers(restore_id).await;
                }
                _ => return self.give_up(restore_id).await,
            }
        }
    }

    async fn renew_tiers(&self, restore_id: Uuid) {
        let tiered = self
            .restores
            .all
            .lock()
            .get(&restore_id)
            .map(|restore| restore.tiered.clone());
        for topic_id in tiered.unwrap_or_default() {
            if let Err(error) = staging::renew(&self.broker.controller, topic_id).await {
                tracing::warn!(%error, "cannot record that a restore is still running");
            }
        }
    }

    /// Stops a restore, and removes those of its logs whose topics do not exist.
    pub(super) async fn give_up(&self, restore_id: Uuid) {
        let restore = self.restores.all.lock().remove(&restore_id);
        if let Some(restore) = restore {
            restore.cancel.cancel();
            self.discard_unused(restore.topic_ids).await;
        }
    }

    async fn discard_unused(&self, topic_ids: BTreeSet<String>) {
        let image = self.broker.image();
        let is_unused = move |id: &str, _| {
            topic_ids.contains(id) && id.parse().is_ok_and(|id| image.topic_by_id(&id).is_none())
        };
        drill::discard(&self.broker, is_unused).await;
    }

    async fn run(self: Arc<Self>, job: Job) {
        let _turn = self.restores.turns.acquire().await;
        let mut attempts = 0;
        while !job.cancel.is_cancelled() {
            attempts += 1;
            match self.build_log(&job).await {
                Ok(()) => break,
                Err(why) if attempts >= ATTEMPTS_MAX || is_final(&why) => {
                    job.progress.lock().obstacle = Some(why.to_string().into());
                    break;
                }
                Err(_) => tokio::time::sleep(RETRY_AFTER * attempts).await,
            }
        }
        if job.cancel.is_cancelled() && attempts > 0 {
            self.discard_unused([job.id.to_string()].into()).await;
        }
    }

    /// The log directory with the most free space. Blocks on disk.
    fn emptiest_dir(&self) -> Result<Arc<LogDirState>, Unavailable> {
        let dir = self.online_dirs().max_by_key(|it| it.free_bytes());
        Ok(dir.ok_or(LogError::Superseded)?.clone())
    }

    /// Creates the log in the directory that has its segments, if any does. Blocks on disk.
    fn begin_log(&self, job: &Job) -> Result<(Arc<LogDirState>, RestoredLog), Unavailable> {
        let is_own = job.loaded.foreign.is_none();
        let local = is_own.then(|| self.local_source(job.key, &job.loaded, &job.point).ok());
        let dir = match local.flatten() {
            Some(local) => local.dir,
            None => self.emptiest_dir()?,
        };
        let log = RestoredLog::begin(&dir, &job.name, &job.id.to_string(), job.key.partition)?;
        Ok((dir, log))
    }

    async fn build_log(self: &Arc<Self>, job: &Job) -> Result<(), Unavailable> {
        let (point, time_ms) = (&job.point, job.loaded.time_ms);
        let (own, begun) = (self.clone(), job.clone());
        let (dir, mut log) = blocking(move || own.begin_log(&begun)).await?;
        // The local part comes first, because tiering may delete it while the rest is downloaded.
        let (own, begun) = (self.clone(), job.clone());
        let (mut log, local_start) = blocking(move || {
            let start = own.add_local(&begun, &mut log)?;
            Ok::<_, Unavailable>((log, start))
        })
        .await?;
        job.progress.lock().done_bytes = 0;
        let mut offsets = point.start_offset..point.end_offset;
        if local_start > point.start_offset {
            let load = self.remote_source(&job.loaded, job.key, OUTAGE_MAX);
            let Some(source) = job.cancel.run_until_cancelled(load).await else {
                return Ok(());
            };
            let source = source?.ok_or(Unavailable::Missing(point.start_offset))?;
            let mut transfer = Transfer {
                objects: sources::objects(&source, time_ms, point, local_start)?,
                folder: source.folder,
                progress: job.progress.clone(),
                cancel: job.cancel.clone(),
            };
            let lacking = transfer.objects.iter().filter(|object| object.is_gap());
            let lacking = lacking.map(|gap| gaps::missing(gap.offsets.clone()));
            job.progress.lock().gaps.extend(lacking);
            if let Some(remote) = self.remote.as_ref().filter(|_| job.is_tiered) {
                let key = TopicIdPartition::new(job.id, job.key.partition);
                let copy =
                    transfer.copy_to_tier(remote, &self.broker.controller, key, offsets.start);
                offsets.start = copy.await?;
            }
            log = transfer.download(log).await?;
        }
        let ending = job.ending.clone();
        let image = self.broker.image();
        let finish = move || {
            let mut aborted = 0;
            let end = |log: &_| ending.append_to(log, &image).map(|count| aborted = count);
            log.finish(offsets, ending.now_ms, end)
                .map(|info| (info, aborted))
        };
        let (info, aborted_transactions) = blocking(finish).await?;
        let mut dirs = self.broker.replicas.log_dirs().iter();
        let dir = dirs.find(|it| Arc::ptr_eq(it.state(), &dir));
        let mut progress = job.progress.lock();
        *progress = RestoredPartition {
            is_built: true,
            end_offset: info.end_offset,
            bytes: (info.linked_bytes + info.copied_bytes).cast_signed(),
            linked_bytes: info.linked_bytes.cast_signed(),
            aborted_transactions,
            directory_id: dir
                .and_then(|it| tarn_replica::directory_id(it))
                .unwrap_or_default(),
            ..progress.clone()
        };
        Ok(())
    }

    /// Adds what this broker has of the log, and returns where that begins. Blocks on disk.
    fn add_local(&self, job: &Job, log: &mut RestoredLog) -> Result<i64, Unavailable> {
        let (live, end_offset) = (self.live_log(job.key), job.point.end_offset);
        let _no_cleaning = live.as_ref().map(|it| it.pause_cleaner());
        let is_own = job.loaded.foreign.is_none();
        let local = is_own.then(|| self.local_source(job.key, &job.loaded, &job.point));
        job.progress.lock().gaps.clear();
        match local {
            Some(Ok(local)) => {
                let start_offset = job.local_start_offset.clamp(local.start_offset, end_offset);
                log.add_view(&local.view, start_offset..end_offset)?;
                let lacking = local.view.gaps().filter(|gap| gap.end > start_offset);
                job.progress.lock().gaps.extend(lacking.map(gaps::missing));
                Ok(start_offset)
            }
            Some(Err(why)) if self.remote.is_none() && job.point.start_offset < end_offset => {
                Err(why)
            }
            _ => Ok(end_offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_beyond_the_limit_may_begin_when_another_has_built_its_logs() {
        let restore = |log: &Progress| Restore {
            asked: Instant::now(),
            topic_ids: BTreeSet::new(),
            tiered: BTreeSet::new(),
            logs: BTreeMap::from([((Str::from("t"), 0), log.clone())]),
            cancel: CancellationToken::new(),
        };
        let logs = Vec::from_iter((0..RESTORES_MAX).map(|_| Progress::default()));
        let restores = Vec::from_iter(logs.iter().map(restore));
        let error = check_room(restores.iter()).unwrap_err().to_string();
        assert!(error.contains("already running 8 restores"), "{error}");
        logs[0].lock().is_built = true;
        assert_eq!(check_room(restores.iter()), Ok(()));
    }
}

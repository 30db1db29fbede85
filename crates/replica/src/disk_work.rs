//! Opens and deletes the logs that the metadata calls for, on blocking threads.
//!
//! Newer images are put in force meanwhile, so a log is checked against the latest one before it is
//! served. A partition whose log cannot be opened is offline by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{LogError, PartitionLog, Responsiveness};
use tarn_metadata::{Image, Membership};
use tarn_types::now_ms;
use tarn_wire::{Str, Uuid};
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::directories::Directories;
use crate::hosted::Hosted;
use crate::manager::{ReplicaManager, assignment, directory_of, is_elsewhere};
use crate::partition::{Assignment, Partition};
use crate::topic_config::TopicConfig;
use crate::unused;

/// Logs opened, recovered or deleted at the same time.
pub(crate) const BLOCKING_JOBS_MAX: usize = 8;

/// How often a caller that waits for such work checks whether the disks still answer.
const JOB_CHECK_EVERY: Duration = Duration::from_millis(500);

/// Topic names by topic id and partition.
type Deletions = BTreeMap<(Uuid, i32), Str>;

/// The disk work that the images in force have left to do.
#[derive(Default)]
pub(crate) struct Backlog {
    /// Topics with partitions that have not been opened.
    topics: BTreeSet<Uuid>,
    deletions: Deletions,
}

impl Backlog {
    /// Schedules the opening of a topic's new partitions.
    pub(crate) fn open(&mut self, topic_id: Uuid) {
        self.topics.insert(topic_id);
    }

    /// Stops serving partitions, and schedules the deletion of their logs.
    pub(crate) fn delete(
        &mut self,
        topic_id: Uuid,
        partitions: Vec<(Str, i32, Hosted)>,
        topic_is_gone: bool,
    ) {
        for (topic, index, hosted) in partitions {
            // One that could not be opened is deleted all the same: it may be why the topic goes.
            if let Hosted::Online(partition) = hosted {
                partition.remove(topic_is_gone);
            }
            self.deletions.insert((topic_id, index), topic);
        }
    }
}

/// A log to open.
#[derive(Clone)]
pub(crate) struct OpenJob {
    pub(crate) topic: Str,
    pub(crate) topic_id: Uuid,
    pub(crate) index: i32,
    pub(crate) directory: Uuid,
    pub(crate) assignment: Assignment,
    /// The log on disk is corrupt. It is moved aside, and replicated again from the leader.
    pub(crate) is_damaged: bool,
    /// Membership in a mirror, and whether readers see only what is on disk while it lasts.
    pub(crate) membership: (Option<Arc<Membership>>, bool),
    pub(crate) config: TopicConfig,
}

/// A log to open, and what became of it.
type Opened = (OpenJob, Result<Arc<PartitionLog>, LogError>);

impl ReplicaManager {
    /// Deletes and opens the logs that the images in force so far call for.
    pub async fn update_logs(&self) {
        let _disk_work = self.disk_work.lock().await;
        let mut backlog = self.applying.lock().await;
        let Backlog { topics, deletions } = std::mem::take(&mut *backlog);
        let image = self.image();
        let jobs = topics.iter().flat_map(|id| self.new_logs(&image, id));
        let jobs: Vec<OpenJob> = jobs.collect();
        drop(backlog);
        // Deletions come first, because a new topic may have the name of a deleted one.
        self.delete(deletions).await;
        self.open(jobs, &image).await;
        self.progress
            .send_modify(|progress| progress.complete = image.offset());
    }

    /// The jobs for the partitions of a topic that are assigned to this broker but not hosted yet.
    fn new_logs(&self, image: &Image, id: &Uuid) -> Vec<OpenJob> {
        let Some(topic) = image.topic_by_id(id) else {
            return Vec::new();
        };
        let node = self.config.node_id;
        let membership = self.membership_of(image, topic);
        let config = self.config_of(image, &topic.name);
        (0..)
            .zip(&topic.partitions)
            .filter(|(_, partition)| partition.replicas.contains(&node))
            .filter(|(index, _)| self.hosted.by_id(id, *index).is_none())
            .map(|(index, partition)| OpenJob {
                topic: topic.name.clone(),
                topic_id: topic.id,
                index,
                directory: directory_of(partition, node),
                assignment: assignment(partition),
                is_damaged: false,
                membership: membership.clone(),
                config: config.clone(),
            })
            .collect()
    }

    /// Brings a job up to date. Returns false if `image` no longer assigns it to this broker.
    pub(crate) fn refresh(&self, job: &mut OpenJob, image: &Image) -> bool {
        let node = self.config.node_id;
        let Some(topic) = image.topic_by_id(&job.topic_id) else {
            return false;
        };
        let partition = topic.partition(job.index);
        let Some(partition) = partition.filter(|partition| !is_elsewhere(partition, node)) else {
            return false;
        };
        job.assignment = assignment(partition);
        job.membership = self.membership_of(image, topic);
        job.config = self.config_of(image, &topic.name);
        job.directory = directory_of(partition, node);
        true
    }

    async fn delete(&self, deletions: Deletions) {
        if deletions.is_empty() {
            return;
        }
        if deletions.len() > 1 {
            let names = deletions
                .iter()
                .map(|((_, index), topic)| (topic.clone(), *index));
            self.prepare_deletions(Arc::new(names.collect())).await;
        }
        let mut jobs = JoinSet::new();
        for ((id, index), topic) in deletions {
            let dirs = self.dirs.clone();
            if jobs.len() >= BLOCKING_JOBS_MAX {
                let _ = tokio::time::timeout(JOB_CHECK_EVERY, jobs.join_next()).await;
            }
            jobs.spawn_blocking(move || {
                for dir in dirs.holders(&topic, index, &id.to_string()) {
                    match dir.delete_log(&topic, index) {
                        Ok(()) => info!(%topic, partition = index, "deleted the log"),
                        Err(error) => {
                            error!(%topic, partition = index, %error, "deleting the log failed")
                        }
                    }
                }
            });
        }
        self.outwait(jobs).await;
        // Their checkpoint lines go with the next write, which need not wait for its time.
        self.dirs.iter().for_each(|dir| dir.state().note_activity());
        self.shared.log_start.notify_one();
    }

    /// Makes the deletion of many logs quicker.
    async fn prepare_deletions(&self, logs: Arc<BTreeSet<(Str, i32)>>) {
        let mut jobs = JoinSet::new();
        for dir in self.dirs.iter() {
            let has_one = logs
                .iter()
                .any(|(topic, index)| dir.get(topic, *index).is_some());
            if has_one && dir.state().responsiveness() != Responsiveness::Stalled {
                let (dir, logs) = (dir.clone(), logs.clone());
                let goes = move |topic: &str, index| logs.contains(&(topic.into(), index));
                // Each deletion does it again if it has failed, and tells the error.
                jobs.spawn_blocking(move || drop(dir.prepare_deletions(goes)));
            }
        }
        self.outwait(jobs).await;
    }

    /// Waits for jobs to end, except for those on a disk that does not answer: they end when it
    /// does, or with the process.
    async fn outwait(&self, mut jobs: JoinSet<()>) {
        loop {
            match tokio::time::timeout(JOB_CHECK_EVERY, jobs.join_next()).await {
                Ok(None) => return,
                Ok(Some(_)) => {}
                Err(_)
                    if self
                        .dirs
                        .iter()
                        .any(|d| d.state().responsiveness() == Responsiveness::Stalled) =>
                {
                    warn!(
                        jobs = jobs.len(),
                        "log deletion is delayed because a disk is not responding"
                    );
                    return jobs.detach_all();
                }
                Err(_) => {}
            }
        }
    }

    /// Opens logs whose jobs were made from `image`. The caller holds `disk_work`.
    pub(crate) async fn open(&self, to_open: Vec<OpenJob>, image: &Arc<Image>) {
        if to_open.is_empty() {
            return;
        }
        let threads = self.config.recovery_threads;
        let per_job = to_open.len().div_ceil(threads).clamp(1, 64);
        let mut jobs = JoinSet::new();
        let mut rest = to_open.into_iter();
        loop {
            let batch: Vec<OpenJob> = rest.by_ref().take(per_job).collect();
            if batch.is_empty() {
                break;
            }
            if jobs.len() >= threads
                && let Some(done) = jobs.join_next().await
            {
                self.host(done, image).await;
            }
            let (dirs, stop) = (self.dirs.clone(), self.cancel.clone());
            jobs.spawn_blocking(move || open_batch(&dirs, batch, &stop));
        }
        while let Some(done) = jobs.join_next().await {
            self.host(done, image).await;
        }
        self.shared.health_changed.notify_one();
        self.roles_changed.notify_one();
    }

    /// Starts to serve opened logs under the latest image.
    async fn host(&self, done: Result<Vec<Opened>, JoinError>, opened_for: &Arc<Image>) {
        let opened = match done {
            Ok(opened) => opened,
            Err(error) => return error!(%error, "the task that opens logs failed"),
        };
        let mut backlog = self.applying.lock().await;
        let image = self.image();
        let is_current = Arc::ptr_eq(&image, opened_for);
        for (mut job, log) in opened {
            let key = (job.topic_id, job.index);
            let is_assigned = is_current || self.refresh(&mut job, &image);
            // A partition that was taken away and given back is deleted, and then opened again.
            if !is_assigned || backlog.deletions.contains_key(&key) {
                backlog.deletions.insert(key, job.topic);
                continue;
            }
            let hosted = match log {
                Ok(log) => {
                    if !is_current && *log.config() != job.config.log {
                        log.update_config(job.config.log.clone());
                    }
                    let partition = Partition::new(
                        (job.topic.clone(), job.topic_id, job.index),
                        (log.clone(), self.syncer_of(&log)),
                        job.assignment,
                        job.membership,
                        &job.config,
                        self.shared.clone(),
                    );
                    self.set_remote(&image, &partition);
                    partition.set_archive_baseline(&job.config.log);
                    Hosted::Online(partition)
                }
                Err(error) => self.failed_to_open(&job, &error),
            };
            self.hosted
                .insert(&job.topic, job.topic_id, job.index, hosted);
        }
    }

    /// Reports the failure, and schedules another attempt if one can succeed.
    fn failed_to_open(&self, job: &OpenJob, error: &LogError) -> Hosted {
        let (topic, partition) = (&job.topic, job.index);
        let is_damaged = matches!(error, LogError::Damaged { .. } | LogError::Missing { .. });
        let is_lost = is_damaged && self.dirs.is_lost(&job.directory);
        if !is_lost {
            error!(%topic, partition, %error, "failed to open the log; the partition is offline");
        } else if job.assignment.replicas.len() > 1 {
            // The startup has already reported the directory.
            debug!(%topic, partition, %error, "the replica will be replicated again");
        } else {
            error!(
                %topic, partition, %error,
                "failed to open the log; the partition is offline. It has no other replica, so if \
                 the directory is permanently lost, delete the topic"
            );
        }
        if is_damaged || error.is_shortage() {
            self.unopened.lock().push(OpenJob {
                is_damaged,
                ..job.clone()
            });
        }
        Hosted::Offline(Arc::from(error.to_string()))
    }
}

fn open_batch(dirs: &Directories, batch: Vec<OpenJob>, stop: &CancellationToken) -> Vec<Opened> {
    if stop.is_cancelled() {
        return Vec::new();
    }
    unused::forget_missing(dirs, &batch);
    let open = |job: OpenJob| {
        let log = open_log(dirs, &job);
        (job, log)
    };
    let wanted = batch.into_iter().take_while(|_| !stop.is_cancelled());
    wanted.map(open).collect()
}

fn open_log(dirs: &Directories, job: &OpenJob) -> Result<Arc<PartitionLog>, LogError> {
    let id = job.topic_id.to_string();
    let dir = dirs.of(&job.topic, job.index, &id, job.directory)?;
    if job.is_damaged {
        unused::set_damaged_aside(dir, job)?;
    }
    dir.open_log(
        &job.topic,
        job.index,
        Some(&id),
        job.config.log.clone(),
        now_ms(),
    )
}

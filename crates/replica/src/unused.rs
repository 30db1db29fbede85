//! Folders of partitions that are of no use here: those that the metadata does not give to this
//! broker, and those that cannot be opened. They are set aside under another name, never deleted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{LogDir, LogError, PartitionDir};
use tarn_metadata::{Image, PartitionImage};
use tarn_types::{NodeId, topics};
use tracing::{error, warn};

use crate::directories::{Directories, Located};
use crate::disk_work::OpenJob;
use crate::hosted::Hosted;
use crate::isr::IsrError;
use crate::manager::{ReplicaManager, assignment, directory_of, is_elsewhere};
use crate::partition::Partition;

/// Longest wait for the controller to note new directories.
const PLACE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Logs that are opened again at a time. New partitions get their turn in between.
const REOPEN_LOGS_MAX: usize = 512;

impl ReplicaManager {
    /// Tries once more to open what could not be opened, if it is still wanted: for want of
    /// something, or because of damage. A damaged log, or one whose disk is gone, is copied anew
    /// from its leader once this broker is not in sync any more, so that nobody counts on what it
    /// had.
    pub(crate) async fn open_again(&self) {
        let jobs = std::mem::take(&mut *self.unopened.lock());
        if jobs.is_empty() {
            return;
        }
        self.leave_lost_directories(&jobs).await;
        for slice in jobs.chunks(REOPEN_LOGS_MAX) {
            let _disk_work = self.disk_work.lock().await;
            let image = self.image();
            self.open(self.ready_to_open(slice, &image), &image).await;
        }
    }

    /// The jobs that can run now. Those that must wait are queued again, and obsolete ones dropped.
    fn ready_to_open(&self, jobs: &[OpenJob], image: &Image) -> Vec<OpenJob> {
        let (mut ready, mut later) = (Vec::new(), Vec::new());
        for mut job in jobs.iter().cloned() {
            let hosted = self.hosted.by_id(&job.topic_id, job.index);
            if !matches!(hosted, Some(Hosted::Offline(_))) || !self.refresh(&mut job, image) {
                continue;
            }
            let can_be_copied = image
                .partition_by_id(&job.topic_id, job.index)
                .is_some_and(|partition| others_have_it(partition, self.config.node_id));
            let is_placed = !self.dirs.is_lost(&job.directory);
            if !job.is_damaged || (can_be_copied && is_placed) {
                ready.push(job);
            } else {
                later.push(job);
            }
        }
        self.unopened.lock().extend(later);
        ready
    }

    /// Takes a corrupt replica offline once others have its records. [`Self::open_again`] then sets
    /// its folder aside and starts a new copy.
    pub(crate) async fn rebuild(&self, corrupt: &Arc<Partition>) {
        let _one_at_a_time = self.applying.lock().await;
        let (image, node) = (self.image(), self.config.node_id);
        let (topic_id, index) = (corrupt.topic_id(), corrupt.index());
        let hosted = self.hosted.by_id(&topic_id, index);
        let is_hosted = matches!(&hosted, Some(Hosted::Online(open)) if Arc::ptr_eq(open, corrupt));
        let Some(topic) = image.topic_by_id(&topic_id).filter(|_| is_hosted) else {
            return;
        };
        let Some(partition) = topic.partition(index).filter(|p| others_have_it(p, node)) else {
            return;
        };
        corrupt.remove(false);
        let offline = Hosted::Offline("its log is corrupt and is being rebuilt".into());
        self.hosted.insert(&topic.name, topic_id, index, offline);
        self.unopened.lock().push(OpenJob {
            topic: topic.name.clone(),
            topic_id,
            index,
            directory: directory_of(partition, node),
            assignment: assignment(partition),
            is_damaged: true,
            membership: self.membership_of(&image, topic),
            config: self.config_of(&image, &topic.name),
        });
        self.roles_changed.notify_one();
    }

    /// Has replicas placed anew that the metadata has in a directory that is not there. Only while
    /// every directory of `log.dirs` is there: else it may be the one that is to be mounted.
    async fn leave_lost_directories(&self, jobs: &[OpenJob]) {
        let online = self.dirs.online_ids().len();
        let Some(writer) = self.isr_writer.get() else {
            return;
        };
        if online == 0 || online < self.config.log_dirs.len() {
            return;
        }
        let (image, node) = (self.image(), self.config.node_id);
        let is_lost = |image: &Image, job: &OpenJob| {
            let partition = image.partition_by_id(&job.topic_id, job.index);
            job.is_damaged
                && partition.is_some_and(|partition| {
                    others_have_it(partition, node)
                        && self.dirs.is_lost(&directory_of(partition, node))
                })
        };
        let lost: Vec<&OpenJob> = jobs.iter().filter(|job| is_lost(&image, job)).collect();
        let Some(&last) = lost.last() else {
            return;
        };
        let directories = self.dirs.least_loaded_in_turn(&image, node);
        let placed: Vec<Located> = lost
            .iter()
            .zip(directories)
            .map(|(job, directory)| Located {
                topic_id: job.topic_id,
                partition: job.index,
                directory,
            })
            .collect();
        warn!(
            partitions = placed.len(),
            "the log directory of these partitions is missing; replicating them again from their \
             leaders"
        );
        // They are opened once the metadata says so.
        let mut progress = self.progress();
        let noted = tokio::time::timeout(PLACE_WAIT_MAX, async {
            writer.place(placed).await?;
            // The sender lives as long as this manager.
            let _ = progress.wait_for(|_| !is_lost(&self.image(), last)).await;
            Ok::<_, IsrError>(())
        });
        if let Some(Ok(Err(error))) = self.cancel.run_until_cancelled(noted).await {
            warn!(%error, "cannot record the new log directories of these partitions in the \
                metadata yet");
        }
    }

    /// Renames directories of partitions the image does not know, or knows under another id, so
    /// that nothing is lost and nothing is in the way.
    pub(crate) async fn set_strays_aside(self: Arc<Self>, image: Arc<Image>) {
        let node = self.config.node_id;
        let work = move || {
            for dir in self.dirs.iter() {
                let found = match dir.scan() {
                    Ok(found) => found,
                    Err(error) => {
                        warn!(
                            dir = %dir.path().display(), %error,
                            "the log directory cannot be listed"
                        );
                        continue;
                    }
                };
                for stray in found.iter().filter(|found| is_stray(&image, node, found)) {
                    match dir.set_aside(stray) {
                        Ok(to) => {
                            warn!(
                                from = %stray.path.display(), to = %to.display(),
                                "set aside a stray partition that is not in the metadata"
                            )
                        }
                        Err(error) => {
                            warn!(
                                path = %stray.path.display(), %error,
                                "failed to set aside a stray partition that is not in the metadata"
                            )
                        }
                    }
                }
                if let Err(error) =
                    dir.forget_lines(|topic, partition| image.partition(topic, partition).is_some())
                {
                    warn!(
                        dir = %dir.path().display(), %error,
                        "failed to remove the checkpoint entries of stray partitions"
                    );
                }
            }
        };
        if let Err(error) = tokio::task::spawn_blocking(work).await {
            error!(%error, "the task that scans for stray partitions failed");
        }
    }
}

/// Whether another broker leads the partition, and this one cannot be elected.
fn others_have_it(partition: &PartitionImage, node: NodeId) -> bool {
    let leader = partition.leader;
    leader.is_known() && leader != node && !partition.is_candidate(node)
}

fn is_stray(image: &Image, node: NodeId, found: &tarn_log::PartitionDir) -> bool {
    // The metadata log lives beside the partitions when both share a directory.
    if found.topic == topics::CLUSTER_METADATA {
        return false;
    }
    let Some(topic) = image.topic(&found.topic) else {
        return true;
    };
    let same_id = found
        .topic_id
        .as_ref()
        .is_none_or(|id| *id == topic.id.to_string());
    let partition = topic.partition(found.partition);
    !same_id || partition.is_none_or(|partition| is_elsewhere(partition, node))
}

fn path_in(dir: &LogDir, job: &OpenJob) -> PathBuf {
    dir.path().join(format!("{}-{}", job.topic, job.index))
}

/// Removes the checkpoint entries of the damaged logs that have no directory, with one write for
/// all of them. An entry that remains keeps its log from opening until the next attempt.
pub(crate) fn forget_missing(dirs: &Directories, jobs: &[OpenJob]) {
    for dir in dirs.iter() {
        let is_missing = |job: &&OpenJob| {
            let home = dirs.of(
                &job.topic,
                job.index,
                &job.topic_id.to_string(),
                job.directory,
            );
            home.is_ok_and(|home| Arc::ptr_eq(home, dir))
                && matches!(path_in(dir, job).try_exists(), Ok(false))
        };
        let damaged = jobs.iter().filter(|job| job.is_damaged);
        let missing: BTreeSet<(&str, i32)> = damaged
            .filter(is_missing)
            .map(|job| (job.topic.as_str(), job.index))
            .collect();
        if !missing.is_empty()
            && let Err(error) = dir.forget_lines(|topic, index| !missing.contains(&(topic, index)))
        {
            warn!(
                dir = %dir.path().display(), %error,
                "failed to remove the checkpoint entries of missing partitions"
            );
        }
    }
}

/// Makes way for a new copy of a partition.
pub(crate) fn set_damaged_aside(dir: &LogDir, job: &OpenJob) -> Result<(), LogError> {
    let damaged = PartitionDir {
        topic: job.topic.to_string(),
        partition: job.index,
        topic_id: None,
        path: path_in(dir, job),
    };
    if matches!(damaged.path.try_exists(), Ok(false)) {
        return Ok(());
    }
    let to = dir.set_aside(&damaged)?;
    warn!(
        from = %damaged.path.display(), to = %to.display(),
        "set aside a corrupt partition; replicating it again from its leader"
    );
    Ok(())
}

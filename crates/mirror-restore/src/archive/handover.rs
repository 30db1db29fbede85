//! Copies the restore points and the removals that only a drained broker has to other brokers.
//!
//! A replica that is moved away leaves its whole log as a last removal, so its removals give every
//! earlier state by themselves. The receiver keeps them apart from those of its own replica, under
//! the name `TOPIC-ID@BROKER-TIME`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tarn_log::{LogDirState, LogKey, Removal, RemovalKind};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_model::archive::ArchiveAction;
use tarn_mirror_model::task::blocking;
use tarn_types::{NodeId, TopicIdPartition};
use tarn_wire::Str;
use tarn_wire::messages::mirror_archive_request::MovedSegment;
use tarn_wire::messages::{MirrorArchiveRequest as Request, MirrorArchiveResponse as Response};
use tokio::sync::{Mutex, oneshot};

use super::Archive;
use super::catalog::rejected;
use super::coverage::times_of;
use super::local::parse_key;

const PART_BYTES: u64 = 4 << 20;
/// How long a request waits for the copy to end.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The result of the copy that is in progress.
pub(super) type Handover = Mutex<Option<oneshot::Receiver<Result<(), MirrorError>>>>;

/// The removals of one log.
struct History {
    dir: Arc<LogDirState>,
    name: LogKey,
    removals: Vec<Removal>,
}

fn request(mirror: &str, action: ArchiveAction) -> Request {
    Request {
        mirror_name: mirror.into(),
        action: action as i8,
        ..Default::default()
    }
}

fn read_part(path: &Path, position: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(position))?;
    let mut bytes = Vec::new();
    file.take(PART_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl Archive {
    /// Serves [`ArchiveAction::Move`].
    pub(super) async fn hand_over(
        self: &Arc<Self>,
        drained: Vec<i32>,
    ) -> Result<Response, MirrorError> {
        let mut response = Response::default();
        let mut handover = self.handover.lock().await;
        let receiver = handover.get_or_insert_with(|| {
            let (sender, receiver) = oneshot::channel();
            let own = self.clone();
            let copy = async move { drop(sender.send(own.copy_away(&drained).await)) };
            self.broker.tasks.spawn(copy);
            receiver
        });
        match tokio::time::timeout(WAIT_MAX, receiver).await {
            Ok(result) => {
                *handover = None;
                result.map_err(unavailable)??;
            }
            Err(_) => response.pending.push("The archive is being copied".into()),
        }
        Ok(response)
    }

    async fn copy_away(self: &Arc<Self>, drained: &[i32]) -> Result<(), MirrorError> {
        let image = self.broker.latest_image().await?;
        let mut progress = self.broker.replicas.progress();
        let deleted = progress.wait_for(|progress| progress.complete >= image.offset());
        deleted.await.map(drop).map_err(unavailable)?;
        let own = self.clone();
        blocking(move || own.store.load()).await;
        let stays = |id: &NodeId| !drained.contains(&id.0) && *id != self.broker.id();
        let staying = Vec::from_iter(image.active_brokers().filter(stays));
        for mirror in self.store.mirrors() {
            self.copy_points(&mirror, &staying).await?;
            for history in self.unique_histories(&mirror, &staying).await? {
                let replicas = self.staying_replicas(parse_key(&history.name), &staying);
                let target = replicas.first().or(staying.first());
                let target = target.ok_or_else(|| unavailable("no other broker is running"))?;
                self.copy_history(&history, *target).await?;
            }
        }
        Ok(())
    }

    fn staying_replicas(&self, key: TopicIdPartition, staying: &[NodeId]) -> Vec<NodeId> {
        let image = self.broker.image();
        let partition = image.partition_by_id(&key.topic_id, key.partition);
        let replicas = partition.iter().flat_map(|partition| &partition.replicas);
        replicas
            .copied()
            .filter(|id| staying.contains(id))
            .collect()
    }

    async fn copy_points(
        self: &Arc<Self>,
        mirror: &Str,
        staying: &[NodeId],
    ) -> Result<(), MirrorError> {
        let mut times: BTreeSet<i64> = self
            .store
            .with(mirror, |stored| stored.points.keys().copied().collect());
        let describe = request(mirror, ArchiveAction::DescribeBroker);
        for id in staying {
            for time_ms in self.broker.call(*id, &describe).await?.point_times {
                times.remove(&time_ms);
            }
        }
        for time_ms in times.into_iter().rev() {
            let own = self.clone();
            let name = mirror.clone();
            let mut store = request(mirror, ArchiveAction::StorePoint);
            store.time_ms = time_ms;
            store.point = match blocking(move || own.store.read(&name, time_ms)).await {
                Ok((bytes, _)) => bytes,
                Err(error) if tarn_tiering::is_loss(&error) => continue,
                Err(error) => return Err(unavailable(error)),
            };
            for id in staying {
                self.broker.call(*id, &store).await?;
            }
        }
        Ok(())
    }

    /// Whether this broker has had every state of a log since `time_ms`. It has not if its replica
    /// was moved away, jumped over deleted offsets, or copied offsets after their compaction.
    pub(super) fn has_followed(&self, key: TopicIdPartition, time_ms: i64) -> bool {
        let Some(log) = self.live_log(key) else {
            return false;
        };
        let name = (key.topic_id.to_string(), key.partition);
        let is_restart = |removal: &Removal| {
            let is_whole = removal.kind == RemovalKind::Truncated && removal.offsets.start == 0;
            removal.time_ms > time_ms && (is_whole || removal.compacted_to == i64::MAX)
        };
        let is_interrupted = self.online_dirs().any(|dir| {
            let removals = dir.removals();
            removals.with(&name, |all| all.iter().any(is_restart))
                || !removals.moved_keys(&name).is_empty()
        });
        !is_interrupted && !log.is_suspect()
    }

    /// The histories on this broker, except where a staying replica has the oldest point that the
    /// bucket lacks, and has followed the log since.
    async fn unique_histories(
        self: &Arc<Self>,
        mirror: &Str,
        staying: &[NodeId],
    ) -> Result<Vec<History>, MirrorError> {
        let image = self.broker.image();
        let mut catalog = self.local_catalog(mirror).await;
        let times = Vec::from_iter(catalog.times.iter().copied());
        let mut by_point = BTreeMap::<i64, Vec<History>>::new();
        for dir in self.online_dirs() {
            dir.removals().for_each(|name, removals| {
                let key = parse_key(name);
                let Some(topic) = catalog.topics.get_mut(&key.topic_id) else {
                    return;
                };
                topic.purged_ms = image.purged_ms(key.topic_id);
                let intact = image.archive(key).filter(|archive| {
                    archive.lost_objects == 0
                        && archive.contents.sequence >= image.bucket_replaced_ms()
                });
                let captured_ms = match intact {
                    Some(archive) if archive.unverified.is_empty() => archive.contents.captured_ms,
                    Some(archive) => archive.unverified.start - 1,
                    None => 0,
                };
                let first = times_of(topic, &times)
                    .iter()
                    .find(|time_ms| **time_ms > captured_ms);
                if let Some(time_ms) = first {
                    by_point.entry(*time_ms).or_default().push(History {
                        dir: dir.clone(),
                        name: name.clone(),
                        removals: removals.to_vec(),
                    });
                }
            });
        }
        let mut unique = Vec::new();
        for (time_ms, mut histories) in by_point {
            let keys =
                BTreeSet::from_iter(histories.iter().map(|history| parse_key(&history.name)));
            let drained = Some(self.broker.id());
            let holders = self.holders(mirror, time_ms, Some(&keys), drained).await?;
            histories.retain(|history| {
                let key = parse_key(&history.name);
                let Some(holders) = holders.get(&key) else {
                    return true;
                };
                let own = holders
                    .brokers
                    .get(&self.broker.id())
                    .unwrap_or(&holders.log.start_offset);
                let has_as_much = |id| holders.brokers.get(&id).is_some_and(|offset| offset <= own);
                !self
                    .staying_replicas(key, staying)
                    .into_iter()
                    .any(has_as_much)
            });
            unique.extend(histories);
        }
        Ok(unique)
    }

    async fn copy_history(&self, history: &History, target: NodeId) -> Result<(), MirrorError> {
        let key = parse_key(&history.name);
        let last_ms = history.removals.last().map_or(0, |removal| removal.time_ms);
        for removal in history.removals.iter().rev() {
            let moved = MovedSegment {
                topic_id: key.topic_id,
                partition_index: key.partition,
                broker_id: self.broker.id().0,
                last_removal_ms: last_ms,
                removal: removal.name().into(),
                ..Default::default()
            };
            let copied = self.copy_removal(history, removal, moved, target).await;
            // A removal that has expired in the meantime has taken the older ones with it.
            if !history
                .dir
                .removals()
                .with(&history.name, |all| all.contains(removal))
            {
                break;
            }
            copied?;
        }
        Ok(())
    }

    async fn copy_removal(
        &self,
        history: &History,
        removal: &Removal,
        mut moved: MovedSegment,
        target: NodeId,
    ) -> Result<(), MirrorError> {
        let dir = history.dir.clone();
        let name = history.name.clone();
        let listed = removal.clone();
        let segments = blocking(move || dir.removals().segments(&name, &listed)).await;
        let mut store = request(&removal.mirror, ArchiveAction::StoreRemoval);
        for (base_offset, path) in segments.map_err(unavailable)? {
            for position in (0..).step_by(PART_BYTES as usize) {
                let path = path.clone();
                let bytes = blocking(move || read_part(&path, position)).await;
                moved.base_offset = base_offset;
                moved.position = position.cast_signed();
                moved.data = bytes.map_err(unavailable)?.into();
                store.segments = vec![moved.clone()];
                if self.broker.call(target, &store).await?.pending.is_empty() {
                    return Ok(());
                }
                if (moved.data.len() as u64) < PART_BYTES {
                    break;
                }
            }
        }
        moved.base_offset = -1;
        moved.data.clear();
        store.segments = vec![moved];
        self.broker.call(target, &store).await.map(drop)
    }

    /// Serves [`ArchiveAction::StoreRemoval`]. Nothing is pending once this broker has the removal.
    /// Blocks on disk.
    pub(super) fn store_removal(&self, request: &Request) -> Result<Response, MirrorError> {
        let invalid = || rejected("the removal is invalid".to_owned());
        let moved = request.segments.first().ok_or_else(invalid)?;
        let mirror = Arc::from(request.mirror_name.as_str());
        let removal = Removal::parse(&mirror, &moved.removal).ok_or_else(invalid)?;
        let position = u64::try_from(moved.position).map_err(|_| invalid())?;
        let name = format!(
            "{}@{}-{}",
            moved.topic_id, moved.broker_id, moved.last_removal_ms
        );
        let name = (name, moved.partition_index);
        let live = self.live_log(parse_key(&name));
        let dir = live
            .as_ref()
            .map(|log| log.dir_state())
            .or(self.online_dirs().next());
        let dir = dir.ok_or_else(|| unavailable("no log directory is online"))?;
        let removals = dir.removals();
        let mut response = Response::default();
        if removals.with(&name, |all| all.contains(&removal)) {
            return Ok(response);
        }
        if self.is_low_on_space(dir) {
            let id = self.broker.id();
            return Err(unavailable(format!(
                "broker {id} is below archive.local.min.free.percent"
            )));
        }
        let stored = if moved.base_offset < 0 {
            removals.accept(&name, removal)
        } else {
            response.pending.push(moved.removal.detach());
            removals.receive(&name, &removal, moved.base_offset, position, &moved.data)
        };
        stored.map(|()| response).map_err(unavailable)
    }
}

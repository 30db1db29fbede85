//! `__mirror_checkpoints`: the state of each mirror's tracker, which the next coordinator continues
//! from. The key is the mirror's name. The value is the metadata offset at which the writer became
//! the coordinator, which fences earlier ones, followed by the checkpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarn_coordinator::{
    CoordinatorRecord, LoadedRecord, ReplayError, ReplicaStore, Runtime, RuntimeConfig, Shard,
};
use tarn_metadata::Image;
use tarn_mirror_control::access::need_broker;
use tarn_mirror_control::error::MirrorError;
use tarn_mirror_control::revision::Caller;
use tarn_types::topics::MIRROR_CHECKPOINTS;
use tarn_wire::Str;
use tarn_wire::messages::{ExchangeMirrorCheckpointRequest, ExchangeMirrorCheckpointResponse};

use super::follower::Follower;
use crate::topics::{self, PARTITION, RecordTopics};

/// The first byte of a checkpoint. The rest is in postcard's format, which has no field names, so
/// any change to the serialized types needs a new version and a reader for this one.
const VERSION: u8 = 1;
/// Below the topic's `max.message.bytes`.
pub(super) const CHECKPOINT_BYTES_MAX: usize = 8_000_000;

/// The checkpoint of a follower of the source with this cluster id.
pub(super) fn encode(cluster_id: &str, follower: &Follower) -> Bytes {
    let applications = &follower.tracker.applications;
    encode_record(&(cluster_id, follower, applications, &applications.ids.owners))
}

/// As [`encode`], but the tracker forgets the transactional ids if the checkpoint is too large.
/// `None` if that is not enough.
pub(super) fn encode_within_limit(cluster_id: &str, follower: &mut Follower) -> Option<Bytes> {
    let mut encoded = encode(cluster_id, follower);
    if encoded.len() > CHECKPOINT_BYTES_MAX {
        // The point matters more than the commits that can be repeated.
        follower.tracker.forget_ids();
        encoded = encode(cluster_id, follower);
    }
    (encoded.len() <= CHECKPOINT_BYTES_MAX).then_some(encoded)
}

/// `None` if it is empty, of another source or of an unknown version. Earlier releases wrote only
/// the first part, or the first two.
pub(super) fn decode(cluster_id: &str, checkpoint: &[u8]) -> Option<Follower> {
    let body = checkpoint.strip_prefix(&[VERSION])?;
    let ((source, mut follower), mut rest): ((&str, Follower), _) =
        postcard::take_from_bytes(body).ok()?;
    if !rest.is_empty() {
        (follower.tracker.applications, rest) = postcard::take_from_bytes(rest).ok()?;
    }
    if !rest.is_empty() {
        follower.tracker.applications.ids.owners = postcard::from_bytes(rest).ok()?;
    }
    (source == cluster_id).then_some(follower)
}

/// The key of the record with the older part of a mirror's table of commits. No mirror has this
/// name.
pub(super) fn commits_key(mirror: &str) -> Str {
    format!("{mirror}/commits").into()
}

/// The same for what its consistent failovers adopt.
pub(super) fn handovers_key(mirror: &str) -> Str {
    format!("{mirror}/handovers").into()
}

/// The value of one of those records.
pub(super) fn encode_record(value: &impl Serialize) -> Bytes {
    let bytes = postcard::to_vec(&(VERSION, value));
    bytes.unwrap_or_default().into()
}

/// `None` if it is empty or of an unknown version.
pub(super) fn decode_record<T: DeserializeOwned>(record: &[u8]) -> Option<T> {
    postcard::from_bytes(record.strip_prefix(&[VERSION])?).ok()
}

#[derive(Default)]
struct Stored(BTreeMap<Bytes, Bytes>);

impl Shard for Stored {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        // A slice would keep the whole read alive.
        let key = Bytes::copy_from_slice(&record.key);
        match record.value {
            Some(value) => self.0.insert(key, Bytes::copy_from_slice(&value)),
            None => self.0.remove(&key),
        };
        Ok(())
    }
}

/// Reads and writes checkpoints, and serves the topic while this broker leads it.
pub struct Checkpoints {
    topics: RecordTopics,
    runtime: Arc<Runtime<Stored>>,
}

impl Checkpoints {
    pub(super) fn new(topics: RecordTopics) -> Checkpoints {
        let broker = &topics.broker;
        let runtime = Runtime::new(
            RuntimeConfig::new(topics::definition(&broker.settings, MIRROR_CHECKPOINTS)),
            ReplicaStore::new(broker.replicas.clone(), MIRROR_CHECKPOINTS.into()),
            topics.creator.clone(),
            broker.clock.clone(),
            |_| Stored::default(),
        );
        Checkpoints { topics, runtime }
    }

    /// Loads or unloads the topic when its leader changes.
    pub(super) fn apply(&self, image: &Image) {
        self.runtime.apply(image, self.topics.broker.id());
    }

    /// Deletes the checkpoint of a mirror that is gone, if this broker has it.
    pub(super) async fn delete(&self, mirror: &Str) {
        let keys = [mirror, &commits_key(mirror), &handovers_key(mirror)]
            .map(|it| Bytes::copy_from_slice(it.as_bytes()));
        let tombstone = move |stored: &mut Stored, _| {
            let keys = keys.into_iter().filter(|key| stored.0.contains_key(key));
            let records = Vec::from_iter(keys.map(|key| CoordinatorRecord { key, value: None }));
            Ok::<_, MirrorError>((records, ()))
        };
        // One that remains is replaced or rejected by the next mirror of this name.
        let _ = self.runtime.write(PARTITION, tombstone).await;
    }

    /// Stops serving the topic.
    pub async fn shutdown(&self) {
        self.runtime.shutdown().await;
    }

    /// Replaces the checkpoint, or returns it if `checkpoint` is `None`. Either fences the earlier
    /// coordinators; a later one causes [`MirrorError::InvalidStates`].
    pub(super) async fn exchange(
        &self,
        (mirror, coordinator_offset): (&Str, i64),
        checkpoint: Option<Bytes>,
    ) -> Result<Bytes, MirrorError> {
        self.topics.ensure(MIRROR_CHECKPOINTS).await?;
        let request = ExchangeMirrorCheckpointRequest {
            mirror_name: mirror.clone(),
            coordinator_offset,
            checkpoint,
            ..Default::default()
        };
        let (broker, leader) = (&self.topics.broker, self.topics.leader(MIRROR_CHECKPOINTS)?);
        let exchange = async {
            match leader == broker.id() {
                true => self.exchange_here(request).await,
                false => broker.call(leader, &request).await,
            }
        };
        let response = topics::in_time(MIRROR_CHECKPOINTS, exchange).await;
        let named = |error| topics::naming_leader(&broker.image(), MIRROR_CHECKPOINTS, error);
        Ok(response.map_err(named)?.checkpoint)
    }

    async fn exchange_here(
        &self,
        request: ExchangeMirrorCheckpointRequest,
    ) -> Result<ExchangeMirrorCheckpointResponse, MirrorError> {
        let decide = move |stored: &mut Stored, _| {
            let key = Bytes::copy_from_slice(request.mirror_name.as_bytes());
            let mut current = stored.0.get(&key).cloned().unwrap_or_default();
            if current.try_get_i64().unwrap_or(-1) > request.coordinator_offset {
                let text = "another broker has become the mirror's coordinator";
                return Err(MirrorError::InvalidStates(text.into()));
            }
            let (checkpoint, read) = match request.checkpoint {
                Some(new) => (new, Bytes::new()),
                None => (current.clone(), current),
            };
            let value = [&request.coordinator_offset.to_be_bytes()[..], &checkpoint].concat();
            let value = Some(value.into());
            Ok((vec![CoordinatorRecord { key, value }], read))
        };
        Ok(ExchangeMirrorCheckpointResponse {
            checkpoint: self.runtime.write(PARTITION, decide).await?,
            ..Default::default()
        })
    }

    /// Serves ExchangeMirrorCheckpoint.
    pub async fn serve(
        &self,
        caller: &Caller,
        request: ExchangeMirrorCheckpointRequest,
    ) -> Result<ExchangeMirrorCheckpointResponse, MirrorError> {
        need_broker::<ExchangeMirrorCheckpointRequest>(caller)?;
        self.exchange_here(request).await
    }
}

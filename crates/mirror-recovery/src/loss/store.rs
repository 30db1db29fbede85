//! `__mirror_source_ends`: the newest [`Known`] of each mirrored partition, on the coordinator
//! runtime. Not here: when it is read and written (`rounds`).

use std::collections::BTreeMap;

use bytes::Bytes;
use tarn_coordinator::{CoordinatorRecord, LoadedRecord, ReplayError, Shard};
use tarn_mirror_consistency::topics::{self, PARTITION, decode, encode};
use tarn_mirror_control::error::{MirrorError, unavailable};
use tarn_mirror_control::revision::Caller;
use tarn_mirror_model::partition::MirrorPartition;
use tarn_types::topics::MIRROR_SOURCE_ENDS;
use tarn_wire::messages::read_mirror_source_ends_request::AskedSourceEnd;
use tarn_wire::messages::read_mirror_source_ends_response::StoredSourceEnd;
use tarn_wire::messages::write_mirror_records_request::WrittenMirrorRecord;
use tarn_wire::messages::{
    MirrorSourceEndKey, ReadMirrorSourceEndsRequest, ReadMirrorSourceEndsResponse,
};

use super::Losses;
use super::known::{Known, merge};

/// Most partitions of one read or write.
pub(super) const PARTITIONS_PER_REQUEST_MAX: usize = 5_000;

/// Values by key, both encoded.
#[derive(Default)]
pub(crate) struct SourceEnds(BTreeMap<Bytes, Bytes>);

impl Shard for SourceEnds {
    fn replay(&mut self, record: LoadedRecord) -> Result<(), ReplayError> {
        let Some(value) = record.value else {
            self.0.remove(&record.key);
            return Ok(());
        };
        // Copies: a slice would keep the whole read alive.
        let value = Bytes::copy_from_slice(&value);
        match self.0.get_mut(&record.key) {
            Some(stored) => *stored = value,
            None => _ = self.0.insert(Bytes::copy_from_slice(&record.key), value),
        }
        Ok(())
    }
}

fn key(of: &MirrorPartition) -> Result<Bytes, MirrorError> {
    encode(&MirrorSourceEndKey {
        mirror_name: of.mirror.clone(),
        topic_id: of.topic_id,
        partition: of.partition,
        ..Default::default()
    })
}

/// What is stored of each partition; the default where nothing is.
pub(super) async fn read(
    losses: &Losses,
    partitions: &[MirrorPartition],
) -> Result<Vec<Known>, MirrorError> {
    if losses.broker.image().topic(MIRROR_SOURCE_ENDS).is_none() {
        return Ok(vec![Known::default(); partitions.len()]);
    }
    let mut request = ReadMirrorSourceEndsRequest::default();
    for partition in partitions {
        request.keys.push(AskedSourceEnd {
            key: key(partition)?,
            ..Default::default()
        });
    }
    let answer = match losses.topics.leader(MIRROR_SOURCE_ENDS)? {
        node if node == losses.broker.id() => read_here(losses, request).await?,
        node => topics::in_time(MIRROR_SOURCE_ENDS, losses.broker.call(node, &request)).await?,
    };
    if answer.values.len() != partitions.len() {
        return Err(unavailable("the response is missing partitions"));
    }
    Ok(answer
        .values
        .iter()
        .map(|it| decode(&it.value).unwrap_or_default())
        .collect())
}

async fn read_here(
    losses: &Losses,
    request: ReadMirrorSourceEndsRequest,
) -> Result<ReadMirrorSourceEndsResponse, MirrorError> {
    if request.keys.len() > PARTITIONS_PER_REQUEST_MAX {
        let text = format!("a request can contain at most {PARTITIONS_PER_REQUEST_MAX} partitions");
        return Err(MirrorError::InvalidRequest(text));
    }
    let look = move |ends: &SourceEnds, _| {
        let stored = |asked: &AskedSourceEnd| StoredSourceEnd {
            value: ends.0.get(&asked.key).cloned().unwrap_or_default(),
            ..Default::default()
        };
        request.keys.iter().map(stored).collect()
    };
    let values = losses.runtime.read(PARTITION, look).await?;
    Ok(ReadMirrorSourceEndsResponse {
        values,
        ..Default::default()
    })
}

pub(super) async fn write(
    losses: &Losses,
    partitions: &[(MirrorPartition, Known)],
) -> Result<(), MirrorError> {
    let leader = losses.topics.leader(MIRROR_SOURCE_ENDS);
    if leader.is_ok_and(|node| node == losses.broker.id()) {
        let mut news = Vec::with_capacity(partitions.len());
        for (partition, known) in partitions {
            news.push((key(partition)?, known.clone()));
        }
        return losses.merge_decoded(news).await;
    }
    let mut records = Vec::with_capacity(partitions.len());
    for (partition, known) in partitions {
        records.push((key(partition)?, encode(known)?));
    }
    losses
        .topics
        .write(MIRROR_SOURCE_ENDS, records, |it| {
            losses.merge_source_ends(it)
        })
        .await
}

impl Losses {
    /// Merges records into what this broker has stored.
    pub(crate) async fn merge_source_ends(
        &self,
        written: Vec<WrittenMirrorRecord>,
    ) -> Result<(), MirrorError> {
        let mut news = Vec::with_capacity(written.len());
        for WrittenMirrorRecord { key, value, .. } in written {
            let (Some(_), Some(new)) = (decode::<MirrorSourceEndKey>(&key), decode(&value)) else {
                return Err(MirrorError::InvalidRequest(
                    "cannot decode a source end offset".into(),
                ));
            };
            news.push((key, new));
        }
        self.merge_decoded(news).await
    }

    /// As [`Self::merge_source_ends`], for valid keys and their decoded values.
    async fn merge_decoded(&self, news: Vec<(Bytes, Known)>) -> Result<(), MirrorError> {
        let decide = move |ends: &mut SourceEnds, now_ms| {
            let mut records = Vec::with_capacity(news.len());
            for (key, new) in news {
                let mut known: Known = ends.0.get(&key).and_then(decode).unwrap_or_default();
                merge(&mut known, &new, now_ms);
                records.push(CoordinatorRecord {
                    key,
                    value: Some(encode(&known)?),
                });
            }
            Ok((records, ()))
        };
        self.runtime.write(PARTITION, decide).await
    }
}

/// Where this broker leads the topic: deletes the records of topics that have left their mirror.
pub(super) async fn sweep(losses: &Losses) -> Result<(), MirrorError> {
    if !losses.runtime.is_active(PARTITION) {
        return Ok(());
    }
    let broker = losses.broker.clone();
    let decide = move |ends: &mut SourceEnds, _| {
        let image = broker.image();
        let is_gone = |key: MirrorSourceEndKey| {
            let topic = image.topic_by_id(&key.topic_id);
            let member = topic.and_then(|topic| image.membership(&topic.name));
            member.is_none_or(|member| member.mirror != key.mirror_name)
        };
        let gone = ends.0.keys().filter(|key| decode(key).is_some_and(is_gone));
        let tombstones = gone
            .cloned()
            .map(|key| CoordinatorRecord { key, value: None });
        Ok((tombstones.take(PARTITIONS_PER_REQUEST_MAX).collect(), ()))
    };
    losses.runtime.write(PARTITION, decide).await
}

impl Losses {
    /// Serves ReadMirrorSourceEnds.
    pub async fn read_source_ends(
        &self,
        caller: &Caller,
        request: ReadMirrorSourceEndsRequest,
    ) -> Result<ReadMirrorSourceEndsResponse, MirrorError> {
        tarn_mirror_control::access::need_broker::<ReadMirrorSourceEndsRequest>(caller)?;
        read_here(self, request).await
    }
}

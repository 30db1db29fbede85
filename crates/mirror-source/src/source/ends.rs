//! Where the logs of whole topics end at the source now. The bounds that fetchers and preparations
//! need are in `offsets`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tarn_client::{
    EndError, FetchOptions, LocalStarts, MetadataTopics, PartitionEnd, PartitionEnds, PartitionKey,
    PerPartition, Read,
};
use tarn_types::NodeId;
use tarn_wire::messages::metadata_response::MetadataResponsePartition;
use tarn_wire::{ErrorCode, Str, Uuid};
use tokio::time::{Instant, timeout_at};

use super::topics::{NAMES_CHUNK, named};
use super::{MINORITY, SourceClient, SourceError, believed_bound, source_topic};
use crate::seam::TopicAnswer;

/// How long the leaders may take to respond to [`stable`].
const STABLE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The fetch sizes of [`with_only_markers`]. What does not fit counts as records.
const MARKER_BYTES_MAX: i32 = 4 << 10;
const MARKER_RESPONSE_BYTES_MAX: i32 = 4 << 20;

pub(super) type Ranges = BTreeMap<PartitionKey, Range<i64>>;

/// See [`crate::seam::Source::with_only_markers`].
pub(super) async fn with_only_markers(
    client: &SourceClient,
    leader: NodeId,
    mut ranges: Ranges,
) -> Result<Vec<PartitionKey>, SourceError> {
    let mut reads = Vec::from_iter(ranges.iter().map(|(key, range)| Read {
        key: key.clone(),
        offset: range.start,
        max_bytes: MARKER_BYTES_MAX,
    }));
    let broker = client.note_broker(client.cluster()?.broker(leader).await)?;
    let options = FetchOptions::new(MARKER_RESPONSE_BYTES_MAX);
    let keys = Vec::from_iter(ranges.keys().cloned());
    let local_starts = client.note_broker(LocalStarts::of_many(&broker, &keys).await)?;
    let mut partitions = PerPartition::new();
    while !reads.is_empty() {
        let mut has_room = local_starts.room();
        let next = Vec::from_iter(reads.extract_if(.., |it| has_room(&it.key, it.offset)));
        let response = client.note_broker(broker.fetch(&next, options).await)?;
        partitions.extend(response.partitions);
    }
    ranges.retain(|key, range| {
        let Some(Ok(fetched)) = partitions.get(key) else {
            return false;
        };
        let batches = tarn_records::batches(&fetched.records).map_while(Result::ok);
        let markers = batches.filter(|batch| batch.header.is_control());
        markers
            .map(|batch| batch.header.base_offset)
            .eq(range.clone())
    });
    Ok(ranges.into_keys().collect())
}

/// See [`crate::seam::Source::partition_ends`].
pub(super) async fn of_topics(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
    wait: Duration,
) -> Result<PartitionEnds, SourceError> {
    let until = Instant::now() + wait;
    let late = |_| SourceError::Unreachable(format!("no response within {} ms", wait.as_millis()));
    let partitions = timeout_at(until, partitions(client, topics)).await;
    let partitions = partitions.map_err(late)??;
    let mut ends = client.cluster()?.partition_ends(partitions, until).await;
    for result in ends.partitions.values_mut() {
        if let Ok(end) = result
            && believed_bound(end.end().max(end.last_stable)).is_err()
        {
            *result = Err(EndError::Rejected(
                ErrorCode::OFFSET_NOT_AVAILABLE,
                end.isr.clone(),
            ));
        }
    }
    Ok(ends)
}

/// See [`crate::seam::Source::stable_ends`].
pub(super) async fn stable(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
) -> Result<Vec<(PartitionKey, PartitionEnd)>, SourceError> {
    let names = topics.iter().map(|(name, _)| name.clone()).collect();
    // This also finds the current leaders. A deposed one looks drained.
    let answers = named(client, names).await?;
    if client.leaders().is_minority() {
        return Err(SourceError::Other(MINORITY.to_owned()));
    }
    let mut listed = of_topics(client, topics.clone(), STABLE_WAIT_MAX).await?;
    let mut ends = Vec::new();
    for ((name, id), answer) in topics.into_iter().zip(answers) {
        let reject = |why: &str| Err(SourceError::Other(format!("topic {name}: {why}")));
        let partitions = match answer {
            TopicAnswer::Present(topic) if id.is_none() || topic.id == id => topic.partitions,
            TopicAnswer::Present(_) | TopicAnswer::Absent => return reject("it was deleted"),
            TopicAnswer::Unknown(why) => return reject(&why),
        };
        for index in partitions.iter().map(|found| found.partition) {
            let key = (name.clone(), index);
            match listed
                .partitions
                .remove(&key)
                .unwrap_or(Err(EndError::NoLeader))
            {
                Ok(end) => ends.push((key, end)),
                Err(error) => {
                    return reject(&format!(
                        "no leader returned the end offset of partition {index}: {error}"
                    ));
                }
            }
        }
    }
    Ok(ends)
}

async fn partitions(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
) -> Result<BTreeMap<PartitionKey, MetadataResponsePartition>, SourceError> {
    let mut partitions = BTreeMap::new();
    for chunk in topics.chunks(NAMES_CHUNK) {
        let mut ids: BTreeMap<_, _> = chunk.iter().cloned().collect();
        let names = MetadataTopics::Names(ids.keys().cloned().collect());
        for described in client.metadata(&names).await?.topics {
            let Ok(topic) = source_topic(&described) else {
                continue;
            };
            // ListOffsets knows only names, and a topic may have been recreated.
            let expected = ids.remove(&topic.name);
            if expected.is_none_or(|id| id.is_some() && id != topic.id) {
                continue;
            }
            for partition in described.partitions {
                partitions.insert((topic.name.clone(), partition.partition_index), partition);
            }
        }
    }
    Ok(partitions)
}

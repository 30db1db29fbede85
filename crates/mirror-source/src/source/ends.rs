//! Where the logs of whole topics end at the source now: one ListOffsets for each leader, all at
//! once. Not here: the bounds that fetchers and preparations ask for (`offsets`).

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_client::{ClientError, Cluster, MetadataTopics};
use tarn_types::NodeId;
use tarn_wire::messages::ListOffsetsRequest;
use tarn_wire::{Message, Str, Uuid};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::offsets::bounds_request;
use super::topics::{NAMES_CHUNK, named};
use super::{SourceClient, SourceError, source_topic};
use crate::seam::{LogEndsByPartition, StableEnd, TopicAnswer};
use crate::source::believed_bound;

const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;
/// How long the leaders may take for each of the two questions of [`stable`].
const STABLE_WAIT_MAX: Duration = Duration::from_secs(6);

/// See [`crate::seam::Source::log_ends`].
pub(super) async fn of_topics(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
    wait: Duration,
) -> Result<LogEndsByPartition, SourceError> {
    with_isolation(client, topics, wait, READ_UNCOMMITTED).await
}

/// See [`crate::seam::Source::stable_ends`].
pub(super) async fn stable(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
) -> Result<Vec<StableEnd>, SourceError> {
    let names = topics.iter().map(|(name, _)| name.clone()).collect();
    let answers = named(client, names).await?;
    // In this order two equal offsets prove that no transaction was open at that end.
    let stable = with_isolation(client, topics.clone(), STABLE_WAIT_MAX, READ_COMMITTED).await?;
    let high = of_topics(client, topics.clone(), STABLE_WAIT_MAX).await?;
    let mut ends = Vec::new();
    for ((name, id), answer) in topics.into_iter().zip(answers) {
        let refuse = |why: &str| Err(SourceError::Other(format!("topic {name}: {why}")));
        let partitions = match answer {
            TopicAnswer::Present(topic) if id.is_none() || topic.id == id => topic.partitions,
            TopicAnswer::Present(_) | TopicAnswer::Absent => return refuse("it was deleted"),
            TopicAnswer::Unknown(why) => return refuse(&why),
        };
        for key in partitions.iter().map(|it| (name.clone(), it.partition)) {
            let Some((&last_stable_offset, &high_watermark)) = stable.get(&key).zip(high.get(&key))
            else {
                return refuse(&format!(
                    "no leader returned the end offset of partition {}",
                    key.1
                ));
            };
            let (topic, partition) = key;
            ends.push(StableEnd {
                topic,
                partition,
                high_watermark,
                last_stable_offset,
            });
        }
    }
    Ok(ends)
}

async fn with_isolation(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
    wait: Duration,
    isolation_level: i8,
) -> Result<LogEndsByPartition, SourceError> {
    let until = Instant::now() + wait;
    let late = |_| SourceError::Unreachable(format!("no response within {} ms", wait.as_millis()));
    let mut asked = JoinSet::new();
    for (leader, partitions) in timeout_at(until, leaders(client, topics))
        .await
        .map_err(late)??
    {
        asked.spawn(at_leader(
            client.cluster()?.clone(),
            leader,
            partitions,
            isolation_level,
        ));
    }
    let mut ends = BTreeMap::new();
    while let Ok(Some(answered)) = timeout_at(until, asked.join_next()).await {
        if let Ok(answer) = answered {
            ends.extend(client.note_broker(answer).unwrap_or_default());
        }
    }
    Ok(ends)
}

async fn leaders(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
) -> Result<BTreeMap<NodeId, Vec<(Str, i32)>>, SourceError> {
    let mut leaders: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for chunk in topics.chunks(NAMES_CHUNK) {
        let mut ids: BTreeMap<_, _> = chunk.iter().cloned().collect();
        let names = MetadataTopics::Names(ids.keys().cloned().collect());
        let answer = client.metadata(&names).await?;
        for topic in answer.topics.iter().filter_map(|it| source_topic(it).ok()) {
            // ListOffsets knows names only, and a topic may have been made anew under its name.
            if ids
                .remove(&topic.name)
                .is_none_or(|id| id.is_some() && id != topic.id)
            {
                continue;
            }
            for it in topic
                .partitions
                .iter()
                .filter(|it| it.leader.known().is_some())
            {
                leaders
                    .entry(it.leader)
                    .or_default()
                    .push((topic.name.clone(), it.partition));
            }
        }
    }
    Ok(leaders)
}

async fn at_leader(
    cluster: Cluster,
    leader: NodeId,
    mut partitions: Vec<(Str, i32)>,
    isolation_level: i8,
) -> Result<LogEndsByPartition, ClientError> {
    partitions.sort();
    let request = ListOffsetsRequest {
        isolation_level,
        ..bounds_request(&partitions, true)
    };
    let handle = cluster.broker(leader).await?;
    let answer = handle
        .call_within(&request, ListOffsetsRequest::VERSIONS)
        .await?;
    let mut ends = BTreeMap::new();
    for topic in &answer.topics {
        for it in topic
            .partitions
            .iter()
            .filter(|it| it.error_code == 0 && it.offset >= 0)
        {
            let asked = partitions.binary_search(&(topic.name.clone(), it.partition_index));
            if let (Ok(index), Ok(end)) = (asked, believed_bound(it.offset)) {
                ends.insert(partitions[index].clone(), end);
            }
        }
    }
    Ok(ends)
}

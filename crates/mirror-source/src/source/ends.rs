//! Where the logs of whole topics end at the source now: one ListOffsets for each leader, all at
//! once. Not here: the bounds that fetchers and preparations ask for (`offsets`).

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_client::{Bound, ClientError, Cluster, MetadataTopics};
use tarn_types::NodeId;
use tarn_wire::{Str, Uuid};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::topics::{NAMES_CHUNK, named};
use super::{SourceClient, SourceError, source_topic};
use crate::seam::{LogEndsByPartition, StableEnd, TopicAnswer};
use crate::source::believed_bound;

/// How long the leaders may take for each of the two questions of [`stable`].
const STABLE_WAIT_MAX: Duration = Duration::from_secs(6);

/// See [`crate::seam::Source::log_ends`].
pub(super) async fn of_topics(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
    wait: Duration,
) -> Result<LogEndsByPartition, SourceError> {
    list_bound(client, topics, wait, Bound::HighWatermark).await
}

/// See [`crate::seam::Source::stable_ends`].
pub(super) async fn stable(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
) -> Result<Vec<StableEnd>, SourceError> {
    let names = topics.iter().map(|(name, _)| name.clone()).collect();
    let answers = named(client, names).await?;
    // In this order two equal offsets prove that no transaction was open at that end.
    let stable = list_bound(client, topics.clone(), STABLE_WAIT_MAX, Bound::LastStable).await?;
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

async fn list_bound(
    client: &SourceClient,
    topics: Vec<(Str, Option<Uuid>)>,
    wait: Duration,
    bound: Bound,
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
            bound,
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
    partitions: Vec<(Str, i32)>,
    bound: Bound,
) -> Result<LogEndsByPartition, ClientError> {
    let handle = cluster.broker(leader).await?;
    let mut offsets = handle.list_offsets(&partitions, bound).await?;
    let mut ends = BTreeMap::new();
    for key in partitions {
        if let Some(Ok(offset)) = offsets.remove(&key)
            && let Ok(end) = believed_bound(offset)
        {
            ends.insert(key, end);
        }
    }
    Ok(ends)
}

//! Questions to the source about topics: which exist, with which partitions, ids and
//! configurations. Checks what it believes: names, numbers of partitions, lengths.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tarn_client::operations::{
    ConfigQuery, DescribedConfig, Repeating, ResourceError, ResourceResult, describe_configs,
};
use tarn_client::{ClientError, MetadataTopics, text_cut};
use tarn_metadata::config::topic as topic_keys;
use tarn_metadata::{ResourceType, check_topic_name};
use tarn_mirror_model::config::comparison::COMPARED_TOPIC_CONFIGS;
use tarn_mirror_model::config::message_format::{MESSAGE_FORMAT, is_old_format};
use tarn_mirror_model::task::join_all;
use tarn_types::{LeaderEpoch, NodeId};
use tarn_wire::messages::MetadataResponse;
use tarn_wire::messages::metadata_response::MetadataResponseTopic;
use tarn_wire::{ErrorCode, Str, VersionRange};
use tokio::time::Instant;

use super::{SourceClient, SourceError, is_denial};
use crate::seam::{
    SourceCluster, SourceEntries, SourcePartition, SourceTopic, SourceTopicConfigs, TopicAnswer,
};

/// Topics in one DescribeConfigs.
const CONFIGS_CHUNK: usize = 200;
/// Topics in one Metadata by name.
pub(super) const NAMES_CHUNK: usize = 1_000;
/// `DescribeConfigsResponse` source of an entry that was set on the topic itself.
const DYNAMIC_TOPIC_CONFIG: i8 = 1;
/// Longest cluster id that is believed; Kafka's own have 22 characters.
const CLUSTER_ID_BYTES_MAX: usize = 255;
/// Longest name of a topic config that is taken over.
const NAME_BYTES_MAX: usize = 255;
/// Longest value of a topic config that is taken over, in bytes; lists of replicas are the longest.
const VALUE_BYTES_MAX: usize = 16 * 1024;
/// How long one listing of all topics confirms an absence. Listings are expensive at a large
/// source, and a missing topic is requested by name several times in this period.
const LISTING_VALID: Duration = Duration::from_secs(25);
/// Oldest Fetch with record batches; an older source cannot be mirrored.
const FETCH_MIN: i16 = 4;
const NO_TOPICS: &str = "the source lists no topics: it is starting, or all of them were deleted";

/// Who the source is. Also tells a source that is too old to be fetched from.
pub(super) async fn cluster(client: &SourceClient) -> Result<SourceCluster, SourceError> {
    // The id is what is asked for here, so another cluster's is an answer too; nothing else of what
    // it says is.
    let cluster = client.cluster()?;
    let outcome = cluster.metadata(&MetadataTopics::None).await;
    if let Err(ClientError::WrongCluster { found, .. }) = outcome {
        return Ok(SourceCluster {
            cluster_id: Some(found),
        });
    }
    let response = client.note(outcome)?;
    let any = client.note(cluster.any().await)?;
    let fetch = VersionRange::new(FETCH_MIN..=18);
    client.note(
        any.versions()
            .require::<tarn_wire::messages::FetchRequest>(any.peer(), fetch)
            .map(|_| ()),
    )?;
    let cluster_id = response.cluster_id.as_ref().filter(|id| !id.is_empty());
    if cluster_id.is_some_and(|id| id.len() > CLUSTER_ID_BYTES_MAX) {
        return Err(SourceError::Other(format!(
            "the source's cluster id is longer than {CLUSTER_ID_BYTES_MAX} bytes"
        )));
    }
    Ok(SourceCluster {
        cluster_id: cluster_id.map(Str::detach),
    })
}

/// All topics that are neither internal nor ill-named nor broken.
pub(super) async fn all(client: &SourceClient) -> Result<Vec<SourceTopic>, SourceError> {
    let response = client.metadata(&MetadataTopics::All).await?;
    let usable = |t: &&MetadataResponseTopic| !t.is_internal;
    Ok(response
        .topics
        .iter()
        .filter(usable)
        .filter_map(|t| source_topic(t).ok())
        .collect())
}

/// One answer per name; only what two questions agree on is an absence.
pub(super) async fn named(
    client: &SourceClient,
    names: Vec<Str>,
) -> Result<Vec<TopicAnswer>, SourceError> {
    let mut answers: HashMap<Str, TopicAnswer> = HashMap::new();
    let mut missing = HashSet::new();
    for chunk in names.chunks(NAMES_CHUNK) {
        let response = client
            .confirmed_metadata(&MetadataTopics::Names(chunk.to_vec()))
            .await?;
        let mut unlisted = client.unlisted.lock();
        unlisted.retain(|_, at| at.elapsed() < LISTING_VALID);
        for topic in &response.topics {
            let Some(name) = topic.name.as_ref().map(Str::detach) else {
                continue;
            };
            let is_unknown = topic.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
            if is_unknown && unlisted.contains_key(&name) && knows_its_cluster(&response) {
                answers.insert(name, TopicAnswer::Absent);
                continue;
            }
            unlisted.remove(&name);
            if is_unknown {
                missing.insert(name.clone());
            } else {
                missing.remove(&name);
            }
            let answer = match source_topic(topic) {
                Ok(present) => TopicAnswer::Present(present),
                Err(why) => TopicAnswer::Unknown(why),
            };
            answers.insert(name, answer);
        }
    }
    if !missing.is_empty() {
        confirm_absences(client, &missing, &mut answers).await?;
    }
    let unanswered = || TopicAnswer::Unknown("the source's response omits this topic".to_string());
    Ok(names
        .iter()
        .map(|name| answers.remove(name).unwrap_or_else(unanswered))
        .collect())
}

async fn confirm_absences(
    client: &SourceClient,
    missing: &HashSet<Str>,
    answers: &mut HashMap<Str, TopicAnswer>,
) -> Result<(), SourceError> {
    let response = client.metadata(&MetadataTopics::All).await?;
    if !knows_its_cluster(&response) {
        return Ok(());
    }
    // A ZooKeeper-based controller announces the brokers first. In a large cluster that restarts,
    // the topics follow minutes later.
    let may_be_starting = response.topics.is_empty() && {
        let broker = client.note(client.cluster()?.any().await)?;
        broker.versions().uses_zookeeper()
    };
    let listed: HashSet<&str> = response
        .topics
        .iter()
        .filter_map(|t| t.name.as_deref())
        .collect();
    for (name, answer) in answers.iter_mut() {
        let is_missing = missing.contains(name) && !listed.contains(&**name);
        if is_missing && may_be_starting {
            *answer = TopicAnswer::Unknown(NO_TOPICS.to_owned());
        } else if is_missing {
            *answer = TopicAnswer::Absent;
            client.unlisted.lock().insert(name.clone(), Instant::now());
        }
    }
    Ok(())
}

/// A broker that has just started answers with nothing; that is not a cluster without topics.
fn knows_its_cluster(response: &MetadataResponse) -> bool {
    !response.brokers.is_empty()
        && response.controller_id >= 0
        && response.error_code == ErrorCode::NONE.0
}

/// A topic of a metadata answer, checked; the error says what is wrong with it.
pub(crate) fn source_topic(topic: &MetadataResponseTopic) -> Result<SourceTopic, String> {
    let name = topic
        .name
        .as_ref()
        .map(|name| Str::from(text_cut(name)))
        .ok_or("the source returned a topic without a name")?;
    let code = ErrorCode(topic.error_code);
    if ![ErrorCode::NONE, ErrorCode::LEADER_NOT_AVAILABLE].contains(&code) {
        let what = if is_denial(code) {
            "not authorized at the source, where the mirror needs READ: "
        } else if code == ErrorCode::REPLICA_NOT_AVAILABLE {
            "not every source broker confirms that the topic was deleted or recreated: "
        } else {
            ""
        };
        return Err(format!("{what}{} for topic {name}", code.name()));
    }
    check_topic_name(&name)
        .map_err(|e| format!("the source returned an invalid topic name: {e}"))?;
    if topic.partitions.is_empty() {
        return Err(format!("the source reports 0 partitions for topic {name}"));
    }
    let mut partitions: Vec<SourcePartition> = topic
        .partitions
        .iter()
        .map(|p| SourcePartition {
            partition: p.partition_index,
            leader: NodeId(p.leader_id),
            leader_epoch: LeaderEpoch(p.leader_epoch).known(),
        })
        .collect();
    partitions.sort_by_key(|p| p.partition);
    let contiguous = partitions
        .iter()
        .zip(0..)
        .all(|(p, index)| p.partition == index);
    if !contiguous {
        return Err(format!(
            "the source reports non-consecutive partition numbers for topic {name}"
        ));
    }
    let replicas = topic.partitions.iter().map(|p| p.replica_nodes.len());
    Ok(SourceTopic {
        replication_factor: replicas.min().unwrap_or(0),
        name,
        id: (!topic.topic_id.is_zero()).then_some(topic.topic_id),
        partitions,
    })
}

/// Entries that were set on the topics themselves, and what else decides how their records are
/// kept. A topic that fails spoils only itself.
pub(super) async fn configs(
    client: &SourceClient,
    names: Vec<Str>,
) -> Result<Vec<SourceTopicConfigs>, SourceError> {
    let mut found = Vec::new();
    for in_flight in names.chunks(NAMES_CHUNK) {
        let chunks = in_flight.chunks(CONFIGS_CHUNK);
        let requests = Vec::from_iter(chunks.map(|names| describe(client, names)));
        for described in join_all(requests).await {
            found.extend(described?);
        }
    }
    Ok(found)
}

async fn describe(
    client: &SourceClient,
    names: &[Str],
) -> Result<Vec<SourceTopicConfigs>, SourceError> {
    let query = ConfigQuery::all(ResourceType::TOPIC);
    let results = describe_configs(&Repeating(client.confirmed_cluster()?), &query, names).await;
    // Some services disconnect at this request, which does not make them unreachable.
    let results = client.note_answer(results)?.into_iter();
    let described = results.map(|(name, result)| SourceTopicConfigs {
        name,
        entries: entries_of(result),
    });
    Ok(described.collect())
}

fn entries_of(result: ResourceResult<Vec<DescribedConfig>>) -> Result<SourceEntries, String> {
    let configs = result.map_err(|error| match error {
        ResourceError::Rejected { code, message } => {
            let text = message.as_deref().filter(|text| !text.is_empty());
            let text = match is_denial(code) {
                true => "the mirror needs DESCRIBE_CONFIGS on the topic",
                false => text_cut(text.unwrap_or(code.message())),
            };
            format!("{}: {text}", code.name())
        }
        ResourceError::Omitted => "the source's response omits this topic".to_owned(),
    })?;
    let mut entries = SourceEntries::default();
    for entry in &configs {
        let Some(value) = &entry.value else { continue };
        if entry.name.len() > NAME_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            continue;
        }
        entries.has_old_format |= entry.name.as_str() == MESSAGE_FORMAT && is_old_format(value);
        let pair = (entry.name.detach(), value.detach());
        if entry.config_source == DYNAMIC_TOPIC_CONFIG {
            entries.own.push(pair);
        } else if COMPARED_TOPIC_CONFIGS.contains(&&*pair.0) {
            entries.inherited.push(pair);
        }
    }
    with_retention(entries)
}

/// Kafka reports every config, defaults included. A response without the retention is incomplete,
/// and must not be read as "nothing is set".
fn with_retention(mut entries: SourceEntries) -> Result<SourceEntries, String> {
    let has = |key: &str| {
        let is_valid =
            |value: &str| topic_keys::find(key).is_some_and(|it| it.parse(value).is_ok());
        let mut all = entries.own.iter().chain(&entries.inherited);
        all.any(|(name, value)| name.as_str() == key && is_valid(value))
    };
    if let Some(key) = ["retention.ms", "cleanup.policy"]
        .iter()
        .find(|key| !has(key))
    {
        return Err(format!("the response has no valid {key}"));
    }
    if !has("retention.bytes") {
        entries
            .inherited
            .push(("retention.bytes".into(), "-1".into()));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    //! What is believed of a metadata answer.

    use tarn_wire::Uuid;
    use tarn_wire::messages::metadata_response::MetadataResponsePartition;

    use super::*;

    fn topic(name: &str, partitions: &[i32]) -> MetadataResponseTopic {
        let partition = |&p: &i32| MetadataResponsePartition {
            partition_index: p,
            leader_id: 1,
            ..Default::default()
        };
        MetadataResponseTopic {
            name: Some(Str::from(name)),
            topic_id: Uuid([7; 16]),
            partitions: partitions.iter().map(partition).collect(),
            ..Default::default()
        }
    }

    /// The controller rejects it with its own limit. Left out here, it would count as missing.
    #[test]
    fn a_topic_with_more_partitions_than_tarn_allows_is_listed() {
        let wide = source_topic(&topic("t", &Vec::from_iter(0..=100_000))).unwrap();
        assert_eq!(wide.partitions.len(), 100_001);
    }

    #[test]
    fn a_hostile_name_or_a_gap_is_refused() {
        assert!(source_topic(&topic("../x", &[0])).is_err());
        assert!(source_topic(&topic(".", &[0])).is_err());
        assert!(source_topic(&topic(&"a".repeat(250), &[0])).is_err());
        assert!(source_topic(&topic("t", &[0, 2])).is_err());
        assert!(source_topic(&topic("t", &[])).is_err());
        let good = source_topic(&topic("t", &[1, 0])).unwrap();
        assert_eq!(
            good.partitions
                .iter()
                .map(|p| p.partition)
                .collect::<Vec<_>>(),
            [0, 1]
        );
    }

    #[test]
    fn an_error_is_not_an_absence() {
        let denied = MetadataResponseTopic {
            error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
            ..topic("t", &[])
        };
        assert!(
            source_topic(&denied)
                .unwrap_err()
                .starts_with("not authorized")
        );
        let starting = MetadataResponse {
            controller_id: -1,
            ..Default::default()
        };
        assert!(!knows_its_cluster(&starting));
    }
}

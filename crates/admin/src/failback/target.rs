//! The Kafka cluster of a failback: its identity, and its topics compared with Tarn's.

use std::collections::BTreeMap;
use std::time::Duration;

use tarn_client::{Cluster, ClusterOptions, MetadataTopics};
use tarn_security::ClientSecurity;
use tarn_wire::messages as m;
use tarn_wire::{ApiKey, ErrorCode, Str, Uuid};

use super::batches::TopicRules;
use super::brokers::{Brokers, Result, TopicInfo};
use crate::client::cluster_client;
use crate::describe::MirrorRow;
use crate::error::AdminError;

/// How long the mirror's source may take to show that it still exists.
const SOURCE_PROBE_LIMIT: Duration = Duration::from_secs(3);
const TOPIC_RESOURCE: i8 = 2;
/// The `config_source` of a config that is set on the topic.
const SET_ON_TOPIC: i8 = 1;
/// Topics in one DescribeConfigs request.
const DESCRIBED_AT_ONCE: usize = 200;
/// Prefixes of topic configs that only make sense on the cluster where they are set.
const LOCAL_CONFIGS: [&str; 5] = [
    "mirror.",
    "tarn.",
    "leader.replication.",
    "follower.replication.",
    "min.insync.replicas",
];

/// Connects to Kafka. Every later connection must lead to the same cluster.
pub(super) async fn connect(
    bootstrap: &str,
    security: &ClientSecurity,
    mirror: &MirrorRow,
) -> Result<Cluster> {
    let probe = cluster_client(bootstrap, security).map_err(|_| {
        let message = format!("Invalid --to-bootstrap-server: '{bootstrap}' is not HOST:PORT");
        AdminError::InvalidArgument(message)
    })?;
    let unreachable = |error| {
        AdminError::Retriable(format!(
            "Cannot reach Kafka at {bootstrap}: {error}\nThis connection uses the TLS and SASL \
             settings of --to-command-config, not those of the mirror"
        ))
    };
    let broker = probe.any().await.map_err(unreachable)?;
    if broker
        .versions()
        .has_tarn_api(ApiKey::DESCRIBE_MIRROR_GROUPS)
    {
        return Err(AdminError::Precondition(format!(
            "The cluster at {bootstrap} is Tarn, not Apache Kafka. To fail back to another Tarn \
             cluster, create a reverse mirror there, which keeps the offsets"
        )));
    }
    let found = cluster_id(&probe).await.map_err(unreachable)?;
    let expected = mirror.source_cluster_id.as_str();
    if found.as_deref() != Some(expected) && bootstrap != mirror.source_bootstrap {
        let source = cluster_client(&mirror.source_bootstrap, security)?;
        let id = tokio::time::timeout(SOURCE_PROBE_LIMIT, cluster_id(&source)).await;
        if matches!(id, Ok(Ok(Some(id))) if id.as_str() == expected) {
            return Err(AdminError::Precondition(format!(
                "The cluster at {bootstrap} is not the source of mirror {}, which is running at \
                 {} with cluster ID {expected}",
                mirror.mirror, mirror.source_bootstrap
            )));
        }
    }
    Ok(Cluster::new(ClusterOptions {
        cluster_id: found,
        ..probe.options().clone()
    }))
}

async fn cluster_id(cluster: &Cluster) -> tarn_client::Result<Option<Str>> {
    cluster.metadata(&MetadataTopics::None).await?;
    Ok(cluster.view().cluster_id)
}

pub(super) struct Topic {
    pub(super) partitions: i32,
    replicas: usize,
    /// The configs to create it with.
    configs: Vec<(Str, Str)>,
    /// 0 if Kafka does not have the topic.
    pub(super) kafka_partitions: i32,
    /// The ID on Kafka if the topic is new there, and otherwise on Tarn.
    pub(super) id: Uuid,
    /// Kafka does not have the topic that was mirrored, so the whole log is copied.
    pub(super) is_new: bool,
    pub(super) rules: TopicRules,
}

pub(super) type TargetTopics = BTreeMap<Str, Topic>;
/// Each value, and whether it is set on the topic.
type Configs = BTreeMap<Str, (Str, bool)>;

pub(super) async fn compare(
    tarn: &Brokers,
    kafka: &Brokers,
    is_same_cluster: bool,
) -> Result<TargetTopics> {
    let here = tarn.topics().await?;
    let there = kafka.retrying(|| existing(kafka, &here)).await?;
    let local = configs(tarn, here.keys().cloned().collect()).await?;
    let remote = configs(kafka, there.keys().cloned().collect()).await?;
    let mut topics = TargetTopics::new();
    for (name, info) in here {
        let omitted = || AdminError::Retriable(format!("The configs of {name} were not reported"));
        let (on_kafka, local) = (there.get(&name), local.get(&name).ok_or_else(omitted)?);
        let remote = match on_kafka {
            Some(_) => remote.get(&name).ok_or_else(omitted)?,
            None => local,
        };
        let is_portable = |key: &Str| !LOCAL_CONFIGS.iter().any(|it| key.starts_with(it));
        let set = local.iter().filter(|(key, it)| it.1 && is_portable(key));
        let is_same = on_kafka.is_some_and(|it| it.id == info.id || it.id.is_zero());
        let is_new = !(is_same && is_same_cluster);
        let topic = Topic {
            partitions: info.partitions,
            replicas: info.replicas,
            configs: set.map(|(key, it)| (key.clone(), it.0.clone())).collect(),
            kafka_partitions: on_kafka.map_or(0, |it| it.partitions),
            id: on_kafka.filter(|_| is_new).map_or(info.id, |it| it.id),
            is_new,
            rules: rules(local, remote),
        };
        topics.insert(name, topic);
    }
    Ok(topics)
}

/// Kafka's topics. A broker's metadata can lag, so the controller must confirm a missing one.
async fn existing(
    kafka: &Brokers,
    wanted: &BTreeMap<Str, TopicInfo>,
) -> Result<BTreeMap<Str, TopicInfo>> {
    let found = kafka.metadata().await?;
    let missing = wanted.keys().filter(|it| !found.contains_key(*it));
    let topics = missing.map(|name| m::create_topics_request::CreatableTopic {
        name: name.clone(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    });
    let request = m::CreateTopicsRequest {
        topics: topics.collect(),
        validate_only: true,
        ..Default::default()
    };
    if request.topics.is_empty() {
        return Ok(found);
    }
    for it in kafka.call_controller(&request).await?.topics {
        let code = ErrorCode(it.error_code);
        if code == ErrorCode::TOPIC_ALREADY_EXISTS || code.is_retriable() {
            let error = format!("Kafka does not list topic {} yet", it.name);
            return Err(AdminError::Retriable(error));
        }
    }
    Ok(found)
}

fn rules(tarn: &Configs, kafka: &Configs) -> TopicRules {
    fn value<'a>(configs: &'a Configs, key: &str) -> Option<&'a str> {
        configs.get(key).map(|it| it.0.as_str())
    }
    let limits = ["max.message.bytes", "segment.bytes"].into_iter();
    let limit = limits
        .filter_map(|key| value(kafka, key)?.parse().ok())
        .min();
    let compacts = |configs| value(configs, "cleanup.policy") != Some("delete");
    TopicRules {
        max_batch_bytes: limit.unwrap_or(1_000_000),
        keeps_timestamps: value(kafka, "message.timestamp.type") != Some("LogAppendTime"),
        keeps_compression: value(kafka, "compression.type") == Some("producer"),
        is_compacted: compacts(tarn) || compacts(kafka),
    }
}

async fn configs(brokers: &Brokers, topics: Vec<Str>) -> Result<BTreeMap<Str, Configs>> {
    let mut found = BTreeMap::new();
    for topics in topics.chunks(DESCRIBED_AT_ONCE) {
        found.extend(brokers.retrying(|| describe(brokers, topics)).await?);
    }
    Ok(found)
}

async fn describe(brokers: &Brokers, topics: &[Str]) -> Result<BTreeMap<Str, Configs>> {
    const USED: [&str; 5] = [
        "max.message.bytes",
        "segment.bytes",
        "cleanup.policy",
        "message.timestamp.type",
        "compression.type",
    ];
    let resource = |name: &Str| m::describe_configs_request::DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: name.clone(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = m::DescribeConfigsRequest {
        resources: topics.iter().map(resource).collect(),
        ..Default::default()
    };
    let mut found = BTreeMap::new();
    for it in brokers.cluster.call_any(&request).await?.results {
        let what = || format!("read the configs of {}", it.resource_name);
        brokers.check(it.error_code, it.error_message.as_ref(), what)?;
        let mut configs = Configs::new();
        for config in it.configs {
            let is_set = config.config_source == SET_ON_TOPIC;
            if let Some(value) = config.value
                && (is_set || USED.contains(&config.name.as_str()))
            {
                configs.insert(config.name.detach(), (value.detach(), is_set));
            }
        }
        found.insert(it.resource_name.detach(), configs);
    }
    Ok(found)
}

/// Creates the topics and the partitions that Kafka lacks.
pub(super) async fn create_missing(kafka: &Brokers, topics: &TargetTopics) -> Result<()> {
    for (name, topic) in topics {
        if topic.kafka_partitions == 0 {
            kafka.retrying(|| create(kafka, name, topic)).await?;
        } else if topic.kafka_partitions < topic.partitions {
            kafka.retrying(|| grow(kafka, name, topic)).await?;
        }
    }
    Ok(())
}

async fn create(kafka: &Brokers, name: &Str, topic: &Topic) -> Result<()> {
    use m::create_topics_request::{CreatableTopic, CreatableTopicConfig};
    let config = |(name, value): &(Str, Str)| CreatableTopicConfig {
        name: name.clone(),
        value: Some(value.clone()),
        ..Default::default()
    };
    let request = m::CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.clone(),
            num_partitions: topic.partitions,
            // A standby with one replica says nothing about what the primary should have.
            replication_factor: match topic.replicas {
                0 | 1 => -1,
                replicas => replicas.min(kafka.cluster.view().brokers.len()) as i16,
            },
            configs: topic.configs.iter().map(config).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    for it in kafka.call_controller(&request).await?.topics {
        if it.error_code != ErrorCode::TOPIC_ALREADY_EXISTS.0 {
            let what = || format!("create topic {name}");
            kafka.check(it.error_code, it.error_message.as_ref(), what)?;
        }
    }
    Ok(())
}

async fn grow(kafka: &Brokers, name: &Str, topic: &Topic) -> Result<()> {
    let request = m::CreatePartitionsRequest {
        topics: vec![m::create_partitions_request::CreatePartitionsTopic {
            name: name.clone(),
            count: topic.partitions,
            assignments: None,
            ..Default::default()
        }],
        timeout_ms: 30_000,
        ..Default::default()
    };
    for it in kafka.call_controller(&request).await?.results {
        // An earlier attempt has added them.
        if it.error_code != ErrorCode::INVALID_PARTITIONS.0 {
            let what = || format!("add partitions to {name}");
            kafka.check(it.error_code, it.error_message.as_ref(), what)?;
        }
    }
    Ok(())
}

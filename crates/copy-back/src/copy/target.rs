//! The cluster that gets the records: its identity, and its topics compared with Tarn's.
//!
//! The comparison and [`validate_creation`] change nothing, because their CreateTopics requests
//! only validate. A caller then takes these steps, each with one request for each topic:
//!
//! 1. [`create_missing`] creates a missing topic with its configs (`creation.rs`), or adds
//!    partitions. A kill leaves some topics complete and the others unchanged. A topic or a
//!    partition that exists already is no error, because an earlier attempt may have created it.
//! 2. [`set_configs`] sets Tarn's values on the topics that differ. A kill leaves some topics
//!    changed.
//! 3. The caller compares again until the cluster shows the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tarn_admin::brokers::{Brokers, Key, Result, TopicInfo};
use tarn_admin::overlap::overlap;
use tarn_admin::{AdminError, MirrorRow, cluster_client, some_of};
use tarn_client::operations::{
    CreateOptions, create_partitions, create_topics, has_code, new_topic,
};
use tarn_client::{Cluster, ClusterOptions, LeaderView, MetadataTopics};
use tarn_mirror_model::config::comparison::Difference;
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_mirror_model::topic_definition::TopicDefinition;
use tarn_security::ClientSecurity;
use tarn_types::LeaderEpoch;
use tarn_wire::{ApiKey, ErrorCode, Str, Uuid};

use super::batches::TopicRules;
use super::configs::{self, ConfigDifference, TopicConfigs};
use super::creation::{self, CREATE_IT_YOURSELF};
use super::defaults::{BrokerDefaults, replication_factor};
use super::definitions::Definitions;
use super::limits::{Limits, TopicLimits};

/// How long the mirror's source may take to show that it still exists.
const SOURCE_PROBE_LIMIT: Duration = Duration::from_secs(3);
/// With these errors, Kafka rejects the values of a new topic.
const INVALID_TOPIC: [ErrorCode; 3] = [
    ErrorCode::INVALID_CONFIG,
    ErrorCode::INVALID_REPLICATION_FACTOR,
    ErrorCode::POLICY_VIOLATION,
];

/// Connects to Kafka. Every later connection must lead to the same cluster.
pub(crate) async fn connect(
    bootstrap: &str,
    security: &ClientSecurity,
    allowed_addresses: &[String],
    mirror: &MirrorRow,
) -> Result<Cluster> {
    let client = |bootstrap| {
        Result::Ok(Cluster::new(ClusterOptions {
            allowed_addresses: allowed_addresses.to_vec(),
            ..cluster_client(bootstrap, security)?.options().clone()
        }))
    };
    let probe = client(bootstrap).map_err(|_| {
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
        let source = client(&mirror.source_bootstrap)?;
        let id = tokio::time::timeout(SOURCE_PROBE_LIMIT, cluster_id(&source)).await;
        if matches!(id, Ok(Ok(Some(id))) if id.as_str() == expected) {
            return Err(AdminError::Precondition(format!(
                "The cluster at {bootstrap} is not the source of mirror {}, which is running at \
                 {} with cluster ID {expected}",
                mirror.mirror, mirror.source_bootstrap
            )));
        }
    }
    let cluster = Cluster::new(ClusterOptions {
        cluster_id: found,
        leaders: Some(LeaderView::default()),
        ..probe.options().clone()
    });
    // A connection to a bootstrap address could not be reused for requests to that broker.
    for node in probe.view().brokers.into_values() {
        cluster.learn_node(node);
    }
    Ok(cluster)
}

async fn cluster_id(cluster: &Cluster) -> tarn_client::Result<Option<Str>> {
    cluster.metadata(&MetadataTopics::None).await?;
    Ok(cluster.view().cluster_id)
}

pub(crate) struct Topic {
    pub(crate) partitions: i32,
    replicas: usize,
    /// The brokers' `default.replication.factor`, if a topic is missing and they have shown it.
    default_replicas: Option<i16>,
    /// Its replication factor, if it is created from a definition.
    fitted_replicas: Option<i16>,
    /// Its effective configs on Kafka, or those that it is created with.
    pub(crate) configs: TopicConfigs,
    /// The source's own definition of the topic that was mirrored, if Tarn has it.
    pub(crate) definition: Option<TopicDefinition>,
    /// 0 if Kafka does not have the topic.
    pub(crate) kafka_partitions: i32,
    /// `None` if Kafka does not have the topic.
    kafka_replicas: Option<usize>,
    /// The ID on Kafka if the topic is new there, and otherwise on Tarn.
    pub(crate) id: Uuid,
    /// Kafka does not have the topic that was mirrored, so the whole log is copied.
    pub(crate) is_new: bool,
    pub(crate) rules: TopicRules,
    pub(crate) differences: Vec<ConfigDifference>,
    /// The differences with which Kafka removes records that Tarn would keep.
    pub(crate) removals: Vec<Difference>,
    pub(crate) kafka_retention_ms: Option<i64>,
    pub(crate) limits: TopicLimits,
}

impl Topic {
    pub(crate) fn lacks_partitions(&self) -> bool {
        self.kafka_partitions < self.partitions
    }

    /// Leaves the other configs as Kafka has them, also in the limits that Kafka will have.
    pub(crate) fn retain_differences(&mut self, is_set: impl FnMut(&ConfigDifference) -> bool) {
        self.differences.retain(is_set);
        let future = self.configs.with_settable(&self.differences);
        self.limits.with_copied_configs = Limits::of(&future);
    }

    /// For its creation on a cluster of this many brokers. -1 selects the controller's default.
    pub(crate) fn replication_factor(&self, brokers: usize) -> i16 {
        match self.fitted_replicas {
            Some(replicas) => replicas,
            None => replication_factor(self.replicas, self.default_replicas, brokers),
        }
    }

    /// For its creation. The original can have had partitions that Tarn lacks.
    pub(crate) fn created_partitions(&self) -> i32 {
        let defined = self.definition.as_ref().map_or(0, |it| it.partitions);
        self.partitions.max(defined)
    }

    /// The replication factor and the configs of its creation, and where they come from.
    pub(crate) fn created_values(&self, brokers: usize) -> String {
        let replicas = self.replication_factor(brokers);
        creation::values(replicas, &self.configs, self.definition.as_ref())
    }

    fn is_created_weaker(&self) -> bool {
        let created = self.definition.as_ref().zip(self.fitted_replicas);
        created.is_some_and(|(it, replicas)| creation::is_weaker(it, replicas, &self.configs))
    }

    /// Whether it is created from Tarn's topic.
    pub(crate) fn is_created_without_definition(&self) -> bool {
        self.kafka_partitions == 0 && self.definition.is_none()
    }

    /// The replicas and the local configs of the original that Kafka's topic does not have.
    pub(crate) fn shortcomings(&self) -> Vec<String> {
        match (&self.definition, self.kafka_replicas) {
            (Some(definition), Some(replicas)) => {
                creation::shortcomings(definition, replicas, &self.configs)
            }
            _ => Vec::new(),
        }
    }

    /// The replicas of a partition that Kafka does not have yet. An unknown default counts as 1.
    pub(crate) fn new_replicas(&self, brokers: usize) -> usize {
        let created = self.replication_factor(brokers).max(1) as usize;
        self.kafka_replicas.unwrap_or(created)
    }

    /// Whether it is created without knowing all defaults of the brokers.
    pub(crate) fn has_unknown_defaults(&self) -> bool {
        self.kafka_partitions == 0 && self.default_replicas.is_none()
    }

    pub(crate) fn has_settable_configs(&self) -> bool {
        let mut differences = self.differences.iter();
        differences.any(|difference| difference.settable.is_some())
    }
}

pub(crate) type TargetTopics = BTreeMap<Str, Topic>;

/// The warning for the topics that are created with fewer replicas, or without their tiering.
pub(crate) fn weaker_topics(topics: &TargetTopics) -> Option<String> {
    let weaker = topics.iter().filter(|(_, topic)| topic.is_created_weaker());
    let names = Vec::from_iter(weaker.map(|(name, _)| name.to_string()));
    (!names.is_empty()).then(|| creation::weaker_topics(&some_of(&names)))
}

/// The replicas and configs that a plan has stated for the topics that it creates from definitions.
#[derive(Default)]
pub(crate) struct Creations(BTreeMap<Str, (i16, TopicConfigs)>);

impl Creations {
    pub(crate) fn of(topics: &TargetTopics) -> Creations {
        let mut planned = BTreeMap::new();
        for (name, topic) in topics {
            if let Some(replicas) = topic.fitted_replicas {
                planned.insert(name.clone(), (replicas, topic.configs.clone()));
            }
        }
        Creations(planned)
    }

    /// Replaces the values of a later comparison, for which a broker may have stopped or started.
    pub(crate) fn impose(&self, topics: &mut TargetTopics) {
        for (name, (replicas, configs)) in &self.0 {
            if let Some(topic) = topics.get_mut(name).filter(|it| it.kafka_partitions == 0) {
                topic.fitted_replicas = Some(*replicas);
                topic.configs.clone_from(configs);
            }
        }
    }
}

/// What a comparison needs besides the two clusters.
pub(crate) struct Comparison {
    /// Whether Kafka is the cluster that was mirrored.
    pub(crate) is_same_cluster: bool,
    /// The topics that are in no mirror.
    pub(crate) new_topics: BTreeSet<Str>,
    pub(crate) exclusions: Exclusions,
    pub(crate) definitions: Definitions,
    pub(crate) merged_bytes_max: Option<usize>,
}

/// Compares Tarn's topics and their configs with those on the target.
pub(crate) async fn compare(
    here: BTreeMap<Str, TopicInfo>,
    mut local: BTreeMap<Str, TopicConfigs>,
    kafka: &Brokers,
    comparison: &Comparison,
) -> Result<TargetTopics> {
    let mut there = kafka.retrying(|| existing(kafka, &here)).await?;
    let mut remote = configs::read(kafka, there.topics.keys().cloned().collect()).await?;
    let has_every_topic = here.keys().all(|name| there.topics.contains_key(name));
    let defaults = match has_every_topic {
        true => BrokerDefaults::default(),
        false => BrokerDefaults::read(kafka, &remote).await,
    };
    let brokers = kafka.cluster.view().brokers.len();
    let mut topics = TargetTopics::new();
    let mut tiered = BTreeMap::new();
    for (name, info) in here {
        let omitted = || AdminError::Retriable(format!("The configs of {name} were not reported"));
        let on_kafka = there.topics.get(&name);
        let local = local.remove(&name).ok_or_else(omitted)?;
        let definition = comparison.definitions.get(&name);
        let mut remote = match on_kafka {
            Some(_) => remote.remove(&name).ok_or_else(omitted)?,
            None => {
                let reported = there.defaults.remove(&name);
                let inherited = reported.map(|configs| defaults.correct(configs));
                match definition {
                    Some(definition) => {
                        creation::configs_for(definition, &local, &comparison.exclusions, inherited)
                    }
                    None => configs::for_creation(&local, inherited),
                }
            }
        };
        let to_create = definition.filter(|_| on_kafka.is_none());
        let fitted_replicas = to_create.map(|it| creation::fit(it, &mut remote, brokers));
        let is_same = on_kafka.is_some_and(|it| it.id == info.id || it.id.is_zero());
        let was_mirrored = comparison.is_same_cluster && !comparison.new_topics.contains(&name);
        let is_new = !(is_same && was_mirrored);
        let differences = configs::differences(&local, &remote, &comparison.exclusions);
        let topic = Topic {
            partitions: info.partitions,
            replicas: info.replicas,
            default_replicas: defaults.replication_factor,
            fitted_replicas,
            definition: definition.cloned(),
            kafka_partitions: on_kafka.map_or(0, |it| it.partitions),
            kafka_replicas: on_kafka.map(|it| it.replicas),
            id: on_kafka.filter(|_| is_new).map_or(info.id, |it| it.id),
            is_new,
            rules: rules(&local, &remote, comparison.merged_bytes_max),
            limits: TopicLimits::of(&local, &remote, &differences),
            differences,
            removals: configs::removals(&local, &remote),
            kafka_retention_ms: remote.get("retention.ms").and_then(|ms| ms.parse().ok()),
            configs: remote,
        };
        if fitted_replicas.is_some() && topic.configs.sets_tiering() {
            tiered.insert(name.clone(), local);
        }
        topics.insert(name, topic);
    }
    remove_rejected_tiering(kafka, &mut topics, &tiered).await?;
    Ok(topics)
}

/// `tiered` has Tarn's configs of the topics that are to be created with tiering.
async fn remove_rejected_tiering(
    kafka: &Brokers,
    topics: &mut TargetTopics,
    tiered: &BTreeMap<Str, TopicConfigs>,
) -> Result<()> {
    let mut probes = Vec::new();
    for name in tiered.keys() {
        probes.push(name_if_invalid(kafka, name, &topics[name]));
    }
    let rejected = overlap(probes).await?;
    // If the tiering was not the reason, `validate_creation` fails without it as well.
    for name in rejected.into_iter().flatten() {
        if let Some(topic) = topics.get_mut(&name) {
            topic.configs.remove_tiering();
            topic.limits = TopicLimits::of(&tiered[&name], &topic.configs, &topic.differences);
        }
    }
    Ok(())
}

/// Only the controller knows whether tiered storage is enabled, and what its policy allows.
async fn name_if_invalid(kafka: &Brokers, name: &Str, topic: &Topic) -> Result<Option<Str>> {
    match kafka.retrying(|| create(kafka, name, topic, true)).await {
        Err(AdminError::Rejected { code, .. }) if INVALID_TOPIC.contains(&code) => {
            Ok(Some(name.clone()))
        }
        outcome => outcome.map(|()| None),
    }
}

/// Finds Kafka's leaders again, and rejects those below the `epochs` that were mirrored. With a
/// deposed leader, Kafka would seem to have lost records, and they would be copied twice.
pub(crate) async fn confirm_leaders(
    kafka: &Brokers,
    topics: &TargetTopics,
    epochs: Vec<(&Key, i32)>,
) -> Result<()> {
    for ((name, partition), epoch) in epochs {
        if let Some(leaders) = &kafka.cluster.options().leaders
            && let Some(topic) = topics.get(name).filter(|topic| !topic.is_new)
        {
            leaders.remember(name, topic.id, *partition, LeaderEpoch(epoch));
        }
    }
    kafka.topics().await.map(drop)
}

struct KafkaTopics {
    topics: BTreeMap<Str, TopicInfo>,
    /// The controller's defaults for each missing topic, if it reports them.
    defaults: BTreeMap<Str, TopicConfigs>,
}

/// Kafka's topics. A broker's metadata can lag, so the controller must confirm a missing one.
async fn existing(kafka: &Brokers, wanted: &BTreeMap<Str, TopicInfo>) -> Result<KafkaTopics> {
    let mut found = KafkaTopics {
        topics: kafka.metadata().await?,
        defaults: BTreeMap::new(),
    };
    let missing = wanted.keys().filter(|it| !found.topics.contains_key(*it));
    let topics = Vec::from_iter(missing.map(|name| new_topic(name.clone(), 1, -1, &[])));
    if topics.is_empty() {
        return Ok(found);
    }
    let options = CreateOptions {
        validate_only: true,
        ..CreateOptions::default()
    };
    let controller = kafka.cluster.controller().await?;
    for (name, result) in create_topics(&controller, topics, options).await? {
        let configs = match result.map_err(|error| error.code()) {
            Ok(configs) => configs,
            Err(Some(code @ ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {
                return Err(kafka.rejected_with(code, &format!("create topic {name}")));
            }
            // The real creation has other settings, which Kafka may accept.
            Err(Some(code)) if code != ErrorCode::TOPIC_ALREADY_EXISTS && !code.is_retriable() => {
                continue;
            }
            Err(_) => {
                let error = format!("Kafka does not list topic {name} yet");
                return Err(AdminError::Retriable(error));
            }
        };
        for config in configs {
            if let Some(value) = &config.value {
                let defaults = found.defaults.entry(name.detach()).or_default();
                defaults.insert(&config.name, value, false);
            }
        }
    }
    Ok(found)
}

pub(crate) fn rules(
    tarn: &TopicConfigs,
    kafka: &TopicConfigs,
    merged_bytes_max: Option<usize>,
) -> TopicRules {
    let limits = ["max.message.bytes", "segment.bytes"].into_iter();
    let limit = limits.filter_map(|key| kafka.get(key)?.parse().ok()).min();
    let compacts = |configs: &TopicConfigs| configs.get("cleanup.policy") != Some("delete");

    TopicRules {
        max_batch_bytes: limit.unwrap_or(1_000_000),
        merged_bytes_max,
        keeps_timestamps: kafka.get("message.timestamp.type") != Some("LogAppendTime"),
        stored_codec: Limits::of(kafka).stored_codec,
        is_compacted: compacts(tarn) || compacts(kafka),
        is_table: tarn.has_policy("compact"),
        keeps_offsets: false,
    }
}

/// Creates the topics and the partitions that Kafka lacks.
pub(crate) async fn create_missing(kafka: &Brokers, topics: &TargetTopics) -> Result<()> {
    let lacking = topics.iter().filter(|(_, topic)| topic.lacks_partitions());
    let created = overlap(lacking.map(|(name, topic)| async move {
        match topic.kafka_partitions {
            0 => kafka.retrying(|| create(kafka, name, topic, false)).await,
            _ => kafka.retrying(|| grow(kafka, name, topic)).await,
        }
    }));
    created.await.map(drop)
}

/// Fails if Kafka would not create a missing topic with its partitions, replicas and configs.
pub(crate) async fn validate_creation(kafka: &Brokers, topics: &TargetTopics) -> Result<()> {
    let missing = topics
        .iter()
        .filter(|(_, topic)| topic.kafka_partitions == 0);
    let validated = overlap(missing.map(|(name, topic)| validate(kafka, name, topic)));
    validated.await.map(drop)
}

async fn validate(kafka: &Brokers, name: &Str, topic: &Topic) -> Result<()> {
    let problem = match kafka.retrying(|| create(kafka, name, topic, true)).await {
        Err(AdminError::Rejected { code, message, .. })
            if topic.definition.is_some() && INVALID_TOPIC.contains(&code) =>
        {
            message
        }
        outcome => return outcome,
    };
    let brokers = kafka.cluster.view().brokers.len();
    Err(AdminError::Precondition(format!(
        "{}. The topic would be created with {}. {CREATE_IT_YOURSELF}",
        problem.trim_end_matches('.'),
        topic.created_values(brokers)
    )))
}

/// Sets Tarn's values on Kafka's topics, or only has Kafka validate that.
pub(crate) async fn set_configs(
    kafka: &Brokers,
    topics: &TargetTopics,
    validate_only: bool,
) -> Result<()> {
    let differing = topics.iter().filter(|(_, topic)| {
        // Kafka cannot validate a change to a topic that it does not have yet.
        topic.has_settable_configs() && (topic.kafka_partitions > 0 || !validate_only)
    });
    let set = overlap(differing.map(|(name, topic)| {
        let settable = topic.differences.iter().filter(|it| it.settable.is_some());
        let changes = settable.map(|it| (it.name.clone(), it.settable.clone()));
        configs::alter(kafka, name, changes.collect(), validate_only)
    }));
    set.await.map(drop)
}

async fn create(kafka: &Brokers, name: &Str, topic: &Topic, validate_only: bool) -> Result<()> {
    let brokers = kafka.cluster.view().brokers.len();
    let replicas = topic.replication_factor(brokers);
    let configs = topic.configs.overrides();
    let topic = new_topic(name.clone(), topic.created_partitions(), replicas, &configs);
    let options = CreateOptions {
        validate_only,
        ..CreateOptions::default()
    };
    let controller = kafka.cluster.controller().await?;
    for (_, result) in create_topics(&controller, vec![topic], options).await? {
        // A validation counts toward the quota, so repeating it would delay the creation.
        let is_throttled = validate_only && has_code(&result, ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        if !is_throttled && !has_code(&result, ErrorCode::TOPIC_ALREADY_EXISTS) {
            kafka.accepted(result, &format!("create topic {name}"))?;
        }
    }
    Ok(())
}

async fn grow(kafka: &Brokers, name: &Str, topic: &Topic) -> Result<()> {
    let controller = kafka.cluster.controller().await?;
    let names = std::slice::from_ref(name);
    for (_, result) in create_partitions(&controller, names, topic.partitions, false).await? {
        // An earlier attempt has added them.
        if !has_code(&result, ErrorCode::INVALID_PARTITIONS) {
            kafka.accepted(result, &format!("add partitions to {name}"))?;
        }
    }
    Ok(())
}

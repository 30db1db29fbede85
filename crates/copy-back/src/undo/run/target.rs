//! The topics on the target: what a lost one lacks, and what their configs mean for the copy.
//!
//! Only [`prepare`] changes the target:
//!
//! 1. Store the ID of each topic that the target has got since the plan.
//! 2. Create each lost topic with its configs, or add the partitions that a recreated topic lacks.
//!    After a kill, the next run accepts the topic that has the name by then.
//! 3. Set the lost topic's configs on a recreated topic, unless they are set there or are withheld
//!    because of its records. A kill leaves some topics changed. Steps 1 to 3 are repeated until
//!    the target shows no difference.
//! 4. Give a topic that was deleted on Tarn its local configs. After a kill, the next run sets
//!    them.

use std::collections::{BTreeMap, BTreeSet};

use tarn_admin::brokers::{Result, Retry, TopicInfo};
use tarn_admin::{AdminError, MirrorRow, cluster_client};
use tarn_client::{Cluster, ClusterOptions, LeaderView, MetadataTopics};
use tarn_mirror_model::config::MirrorConfig;
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_wire::{ApiKey, Str, Uuid};

use crate::copy::batch_limit::BatchLimit;
use crate::copy::batches::TopicRules;
use crate::copy::configs::{self, TopicConfigs};
use crate::copy::creation;
use crate::copy::definitions::{self, Definitions};
use crate::copy::target::{self, Comparison, Creations, TargetTopics};
use crate::undo::checks::reconfiguration::{self, Effects};
use crate::undo::context::{Context, Loads, Step, TopicUndo, UndoOptions};
use crate::undo::obstacle::Obstacle;
use crate::undo::report::rows::UndoReport;
use crate::undo::run::staging;
use crate::undo::survey::remains::has_mirror_topic;

/// The version of Metadata that came with Kafka 2.8.
const METADATA_WITH_TOPIC_IDS: i16 = 10;

/// Connects to the mirror's source, and to no other cluster.
pub(crate) async fn connect(
    bootstrap: &str,
    options: &UndoOptions,
    mirror: &MirrorRow,
) -> Result<Cluster> {
    let cluster = Cluster::new(ClusterOptions {
        allowed_addresses: options.allowed_addresses.clone(),
        cluster_id: Some(mirror.source_cluster_id.as_str().into()),
        leaders: Some(LeaderView::default()),
        ..cluster_client(bootstrap, &options.security)?
            .options()
            .clone()
    });
    if let Err(error) = cluster.metadata(&MetadataTopics::None).await {
        return Err(AdminError::Retriable(format!(
            "Cannot use the source at {bootstrap}: {error}\nThis connection uses the TLS and SASL \
             settings of --to-command-config, not those of the mirror"
        )));
    }
    let versions = cluster.any().await?.versions().range(ApiKey::METADATA);
    if versions.is_none_or(|versions| versions.max < METADATA_WITH_TOPIC_IDS) {
        return Err(AdminError::Precondition(format!(
            "An undo needs Kafka 2.8 or later, and the source at {bootstrap} is older. tarn mirror \
             restore creates a copy of the records on Tarn"
        )));
    }
    Ok(cluster)
}

/// The configs of the selected topics that the target has.
pub(crate) async fn read_configs(context: &Context<'_>) -> Result<BTreeMap<Str, TopicConfigs>> {
    let names = context.target.topics().await?.into_keys().collect();
    configs::read(&context.target, names).await
}

/// The configs that the unfinished lost topics had.
async fn original_configs(
    context: &Context<'_>,
    topics: &[TopicUndo],
) -> Result<BTreeMap<Str, TopicConfigs>> {
    let mut originals = BTreeMap::<Str, TopicConfigs>::new();
    let mut on_tarn = Vec::new();
    let existing = context.tarn.topics().await?;
    for topic in topics.iter().filter(|topic| topic.step != Step::Verified) {
        if topic.is_lost_at_source() && has_mirror_topic(topic, &existing) {
            on_tarn.push(topic.name.clone());
        } else if topic.is_lost() {
            let configs = originals.entry(topic.name.clone()).or_default();
            for (name, value) in &topic.task.mirror_topic.configs {
                configs.insert(&name.into(), &value.into(), true);
            }
        }
    }
    originals.extend(configs::read(&context.tarn, on_tarn).await?);
    Ok(originals)
}

/// The partitions and configs that the lost topics lack, by the source's own definition if Tarn has
/// it. A config that is set on a recreated topic stays.
pub(crate) async fn compare(
    context: &Context<'_>,
    config: &MirrorConfig,
    topics: &[TopicUndo],
) -> Result<TargetTopics> {
    let mut originals = original_configs(context, topics).await?;
    if originals.is_empty() {
        return Ok(TargetTopics::new());
    }
    let names = Vec::from_iter(originals.keys().cloned());
    let definitions = match topics.iter().any(TopicUndo::is_lost_at_source) {
        true => definitions::read(&context.tarn, &names).await?,
        false => Definitions::new(),
    };
    for (name, definition) in &definitions {
        originals.insert(name.clone(), creation::configs_of(definition));
    }
    let mut lost = BTreeMap::new();
    for topic in topics
        .iter()
        .filter(|topic| originals.contains_key(&topic.name))
    {
        let info = TopicInfo {
            id: Uuid(topic.task.mirror_topic.id),
            partitions: topic.partitions.len() as i32,
            replicas: topic.task.mirror_topic.replicas as usize,
        };
        lost.insert(topic.name.clone(), info);
    }
    let comparison = Comparison {
        is_same_cluster: true,
        new_topics: BTreeSet::new(),
        exclusions: Exclusions::of(config).map_err(AdminError::failed)?,
        definitions,
        merged_bytes_max: None,
    };
    let mut compared = target::compare(lost, originals, &context.target, &comparison).await?;
    let current = read_configs(context).await?;
    for (name, topic) in &mut compared {
        let is_unset = |key: &str| {
            current
                .get(name)
                .is_some_and(|configs| !configs.is_set(key))
        };
        topic.retain_differences(|it| it.settable.is_some() && is_unset(&it.name));
    }
    Ok(compared)
}

/// Records the topics that the target has got since the plan, and fails if it has replaced one.
pub(crate) async fn identify(context: &Context<'_>, topics: &mut [TopicUndo]) -> Result<()> {
    let existing = context.target.topics().await?;
    for topic in topics {
        let found = existing.get(&topic.name);
        if topic.task.target_id.is_none()
            && let Some(found) = found
        {
            topic.task.target_id = Some(found.id.0);
            topic.task.target_partitions = found.partitions;
            context.save(topic).await?;
        }
        if topic.task.target_id != found.map(|info| info.id.0) {
            return Err(Obstacle::DeletedTopic.error(&context.mirror, &topic.name));
        }
    }
    Ok(())
}

/// Gives the lost topics their partitions and configs. `report` gets what differs from `planned`.
/// Returns the effects that they have.
pub(crate) async fn prepare(
    context: &Context<'_>,
    config: &MirrorConfig,
    topics: &mut [TopicUndo],
    loads: &Loads,
    planned: &Effects,
    creations: &Creations,
    report: &mut UndoReport,
) -> Result<Effects> {
    let mut retry = Retry::new(context.target.retry_limit);
    loop {
        let mut pending = compare(context, config, topics).await?;
        identify(context, topics).await?;
        let effects = reconfiguration::withhold(context, topics, loads, &mut pending, planned);
        let effects = Box::pin(effects).await?;
        effects.check(planned, report)?;
        pending.retain(|_, topic| topic.lacks_partitions() || topic.has_settable_configs());
        let Some(name) = pending.keys().next().cloned() else {
            set_local_configs(context, topics).await?;
            return Ok(effects);
        };
        creations.impose(&mut pending);
        target::create_missing(&context.target, &pending).await?;
        target::set_configs(&context.target, &pending, false).await?;
        let text = format!("The source does not show the changes to topic {name}");
        retry.after(AdminError::Retriable(text)).await?;
    }
}

/// Gives a topic that was deleted on Tarn the configs that a comparison of two clusters ignores.
async fn set_local_configs(context: &Context<'_>, topics: &[TopicUndo]) -> Result<()> {
    for topic in topics
        .iter()
        .filter(|topic| topic.task.last_point_ms.is_some())
    {
        for current in configs::read(&context.target, vec![topic.name.clone()])
            .await?
            .values()
        {
            let mut lacking = topic.task.mirror_topic.configs.clone();
            lacking.retain(|(name, _)| configs::is_local(name) && !current.is_set(name));
            staging::set_configs(&context.target, &topic.name, &lacking).await?;
        }
    }
    Ok(())
}

/// What the configs of the target mean for the copy.
pub(crate) async fn rules(
    context: &Context<'_>,
    topics: &[TopicUndo],
) -> Result<BTreeMap<Str, TopicRules>> {
    let current = read_configs(context).await?;
    let batch_limit = BatchLimit::choose(&context.target, None).await;
    let mut rules = BTreeMap::new();
    for topic in topics.iter().filter(|topic| topic.step != Step::Verified) {
        if let Some(configs) = current.get(&topic.name) {
            let of_topic = target::rules(configs, configs, Some(batch_limit.bytes));
            rules.insert(topic.name.clone(), of_topic);
        }
    }
    Ok(rules)
}

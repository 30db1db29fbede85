//! Reads the source's own definitions of topics, which Tarn's brokers remember.

use std::collections::BTreeMap;

use tarn_admin::brokers::{Brokers, Result};
use tarn_client::operations::{ConfigQuery, describe_configs, has_code};
use tarn_metadata::{ResourceType, SOURCE_DEFINITION};
use tarn_mirror_model::topic_definition::TopicDefinition;
use tarn_wire::{ErrorCode, Str};

pub(crate) type Definitions = BTreeMap<Str, TopicDefinition>;

/// The definitions that Tarn has of `topics`. It has none of a topic whose
/// configs the mirror could never read, or of a topic that does not exist on Tarn.
pub(crate) async fn read(tarn: &Brokers, topics: &[Str]) -> Result<Definitions> {
    tarn.retrying(|| describe(tarn, topics)).await
}

async fn describe(tarn: &Brokers, topics: &[Str]) -> Result<Definitions> {
    let query = ConfigQuery::of_keys(ResourceType::TOPIC, &[SOURCE_DEFINITION]);
    let mut found = Definitions::new();
    for (topic, result) in describe_configs(&tarn.cluster, &query, topics).await? {
        if has_code(&result, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            continue;
        }
        let configs = tarn.accepted(result, &format!("read the configs of {topic}"))?;
        let stored = configs.iter().find(|it| it.name == *SOURCE_DEFINITION);
        let text = stored.and_then(|config| config.value.as_deref());
        if let Some(definition) = text.and_then(TopicDefinition::parse) {
            found.insert(topic.detach(), definition);
        }
    }
    Ok(found)
}

//! The effective topic and broker configs of this cluster.

use std::sync::Arc;

use tarn_metadata::config::{ConfigValue, topic};
use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_mirror_control::broker::Broker;
use tarn_mirror_control::commands::{carried_configs, synced_keys};
use tarn_mirror_model::config::comparison::{
    COMPARED_TOPIC_CONFIGS, EffectiveConfigs, compared_broker_configs,
};
use tarn_mirror_model::config::exclusions::Exclusions;
use tarn_mirror_model::config::{CARRIED, MirrorConfig};
use tarn_types::NodeId;
use tarn_wire::Str;

/// One mirror's view of the configs, at one version of the metadata.
pub(super) struct LocalConfigs {
    pub image: Arc<Image>,
    pub mirror: Str,
    pub config: MirrorConfig,
    node: NodeId,
    pub topic_defaults: EffectiveConfigs,
    exclusions: Option<Exclusions>,
}

fn text(value: ConfigValue) -> String {
    match value {
        ConfigValue::Boolean(flag) => flag.to_string(),
        ConfigValue::Integer(number) => number.to_string(),
        ConfigValue::Double(number) => number.to_string(),
        ConfigValue::Text(text) => text,
        ConfigValue::List(list) => list.join(","),
    }
}

impl LocalConfigs {
    /// May block.
    pub(super) fn new(broker: &Broker, mirror: &Str) -> LocalConfigs {
        let config = broker.config(mirror);
        let defaults = COMPARED_TOPIC_CONFIGS.iter().filter_map(|name| {
            let value = broker.replicas.inherited_topic_config(name)?;
            Some((name, text(value)))
        });
        LocalConfigs {
            image: broker.image(),
            mirror: mirror.clone(),
            node: broker.id(),
            topic_defaults: defaults.collect(),
            exclusions: Exclusions::of(&config).ok(),
            config,
        }
    }

    /// The defaults, and over them the configs of the topic.
    pub(super) fn of_topic(&self, topic: &str) -> EffectiveConfigs {
        let mut configs = self.topic_defaults.clone();
        let own = self.image.topic_configs(topic);
        if let Some(def) = topic::find(topic::TIMESTAMP_AFTER)
            && configs.get(def.name) == def.default
            && let Some(default) = topic::default_for(def, own)
        {
            configs.set(def.name, default);
        }
        for (name, value) in own.into_iter().flat_map(|own| own.iter()) {
            configs.set(name, value);
        }
        configs
    }

    /// The part of a topic's `effective` configs that the sync keeps equal to the source's. It is
    /// all that is known of a source that has not reported them since this broker started.
    pub(super) fn following_source(
        &self,
        topic: &str,
        effective: &EffectiveConfigs,
    ) -> EffectiveConfigs {
        let synced = synced_keys(&self.image, &self.mirror, topic);
        let carried = carried_configs(&self.image, &self.mirror, topic);
        let own = self.image.topic_configs(topic);
        let follows = |name: &str| {
            let is_from_source = own.and_then(|own| own.get(name)).is_none_or(|value| {
                carried.get(name) == Some(value) || synced.iter().any(|key| key == name)
            });
            let exclusions = self.exclusions.as_ref();
            is_from_source && exclusions.is_some_and(|list| list.reason(name, &synced).is_none())
        };
        let names = CARRIED.iter().filter(|name| follows(name));
        names
            .filter_map(|name| Some((name, effective.get(name)?)))
            .collect()
    }

    /// The static `configs`, and over them those that were set for all brokers or for this one.
    pub(super) fn of_broker(&self, mut configs: EffectiveConfigs) -> EffectiveConfigs {
        for resource in [String::new(), self.node.to_string()] {
            let resource = ConfigResource::new(ResourceType::BROKER, resource);
            for name in compared_broker_configs() {
                if let Some(value) = self.image.config(&resource, name) {
                    configs.set(name, value);
                }
            }
        }
        configs
    }
}

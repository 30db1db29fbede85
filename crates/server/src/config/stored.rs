//! Broker configs in the metadata that do not take effect at once: applies them at startup, and
//! warns about the rest.

use std::collections::BTreeMap;

use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_wire::Str;

use super::keys::{self, updates::Update};
use super::{Config, SetValue};

impl Config {
    /// The configs stored for all brokers, overridden by those for this one.
    fn stored(&self, image: &Image) -> BTreeMap<Str, Str> {
        let mut stored = BTreeMap::new();
        for name in [String::new(), self.node_id.to_string()] {
            if let Some(set) = image.configs(&ConfigResource::new(ResourceType::BROKER, name)) {
                stored.extend(set.iter().map(|(key, value)| (key.clone(), value.clone())));
            }
        }
        stored
    }

    /// This configuration with the stored values that apply at startup.
    pub(crate) fn with_stored(&self, image: &Image) -> Config {
        let mut config = self.clone();
        for (name, value) in self.stored(image) {
            if update(&name, &value) == Update::AtRestart {
                let (value, location) = (value.to_string(), "the cluster metadata".to_owned());
                config
                    .set
                    .insert(name.to_string(), SetValue { value, location });
            }
        }
        config
    }

    /// Logs each stored config that changed since `before` (`None`: at startup) and is not applied.
    pub(crate) fn warn_of_unapplied(&self, before: Option<&Image>, image: &Image) {
        let old = before.map(|image| self.stored(image)).unwrap_or_default();
        let new = self.stored(image);
        let deleted = old.iter().filter(|(name, _)| !new.contains_key(*name));
        let set = new
            .iter()
            .filter(|(name, value)| old.get(*name) != Some(*value));
        for (name, value) in set.chain(deleted) {
            match update(name, value) {
                Update::AtRestart if before.is_some() => {
                    tracing::warn!("the change of broker config {name} needs a restart");
                }
                Update::Ignored if new.contains_key(name) => {
                    tracing::warn!("broker config {name} is stored but has no effect");
                }
                Update::Rejected if new.contains_key(name) => tracing::error!(
                    "broker config {name} was stored by another release and is not applied: \
                     delete it, and set it in the configuration file"
                ),
                _ => {}
            }
        }
    }
}

fn update(name: &str, value: &str) -> Update {
    // TLS configs change only with a listener prefix; the first release stored them without one.
    let key = keys::find(name).filter(|_| !name.starts_with("ssl."));
    let valid = key.filter(|key| key.def.parse(value).is_ok());
    valid.map_or(Update::Rejected, |key| key.update())
}

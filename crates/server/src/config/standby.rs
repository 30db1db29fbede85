//! Reads and checks the configs of standby listeners.

use tarn_mirror::standby::{StandbyListener, StandbyMode};
use tarn_mirror::validate_mirror_name;

use super::rules::invalid;
use super::{Config, ConfigError, keys};

const MIRROR: &str = "standby.mirror";
const MODE: &str = "standby.mode";

impl Config {
    /// Whether the listener has `standby.mirror`.
    pub(crate) fn is_standby(&self, listener: &str) -> bool {
        self.standby_listeners
            .iter()
            .any(|standby| standby.name == *listener)
    }
}

pub(super) fn listeners(config: &Config) -> Result<Vec<StandbyListener>, ConfigError> {
    let value = |key: &str| config.set.get(key).map(|set| set.value.trim());
    let mut standbys = Vec::new();
    let mut used_keys = Vec::new();
    for listener in config.listeners.iter().chain(&config.controller_listeners) {
        let key = listener.key(MIRROR);
        let Some(mirror) = value(&key) else { continue };
        let reject = |message: &str| invalid(&config.set, &key, message);
        if config.controller_listeners.contains(listener)
            || listener.name == config.listener_between_brokers()
        {
            return Err(reject(
                "nodes use this listener, so it cannot be closed; give clients their own, and set \
                 inter.broker.listener.name",
            ));
        }
        if !config.flag(keys::MIRROR_ENABLE) {
            return Err(reject("requires mirror.enable=true"));
        }
        validate_mirror_name(mirror).map_err(|error| reject(&error.to_string()))?;
        let mode = value(&listener.key(MODE)).and_then(StandbyMode::parse);
        standbys.push(StandbyListener {
            name: listener.name.as_str().into(),
            mirror: mirror.into(),
            static_mode: mode.unwrap_or_default(),
        });
        used_keys.extend([key, listener.key(MODE)]);
    }
    // A mistyped prefix would leave the listener open. A controller may share the brokers' file.
    for name in config.set.keys().filter(|_| config.is_broker) {
        let is_standby = keys::find(name).is_some_and(|key| [MIRROR, MODE].contains(&key.def.name));
        if is_standby && !used_keys.contains(name) {
            let message = "applies to no listener; set listener.name.NAME.standby.mirror, with the \
                           name of a client listener in lower case";
            return Err(invalid(&config.set, name, message));
        }
    }
    Ok(standbys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_listener_can_stand_by() {
        let base = "process.roles=broker,controller|node.id=1|log.dirs=a|\
            listeners=NODES://:1,APPS://:2,C://:3|controller.listener.names=C|\
            listener.security.protocol.map=NODES:PLAINTEXT,APPS:PLAINTEXT,C:PLAINTEXT|\
            listener.name.apps.standby.mirror=prod";
        for (line, expected) in [
            ("", "APPS prod auto"),
            ("listener.name.apps.standby.mode=open", "APPS prod open"),
            ("listener.name.apps.standby.mode=ajar", "invalid value"),
            (
                "listener.name.apps.standby.mirror=a b",
                "apps.standby.mirror: ",
            ),
            ("inter.broker.listener.name=APPS", "nodes use"),
            ("listener.name.nodes.standby.mirror=prod", "nodes use"),
            ("listener.name.c.standby.mirror=prod", "nodes use"),
            ("listener.name.APPS.standby.mirror=prod", "no listener"),
            ("listener.name.nodes.standby.mode=closed", "no listener"),
            ("standby.mirror=prod", "no listener"),
            ("mirror.enable=false", "requires mirror.enable"),
        ] {
            let lines = base.split('|').chain([line]);
            let pairs = Vec::from_iter(lines.filter_map(|line| line.split_once('=')));
            let found = match Config::from_pairs(&pairs) {
                Ok(config) => {
                    let own = &config.standby_listeners[0];
                    format!("{} {} {}", own.name, own.mirror, own.static_mode.name())
                }
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{line}: {found}");
        }
    }
}

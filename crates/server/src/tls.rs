//! The TLS listeners of this node: which keys each has, from the file and from the metadata, and
//! when their stores are read again. Not here: what a key means (`tarn_security::tls`), and
//! handshakes (`net::handshake`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tarn_controller::Controller;
use tarn_metadata::{ConfigResource, Image, ResourceType};
use tarn_security::{ClientTls, InvalidKey, Properties, ServerTls};
use tarn_wire::Str;

use crate::config::{BetweenNodes, Config, ConfigError, Listener, keys};
use crate::error::StartError;
use crate::net::handshake::{Handshake, HandshakeThreads};

/// How often keys and store files are looked at.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
const CLIENT_AUTH: &str = "ssl.client.auth";

/// The `ssl.*` keys of listeners that `kafka-configs` has set for one broker.
pub(crate) type DynamicKeys = BTreeMap<Str, Str>;

/// All TLS listeners, of broker, controller, metrics and console; often none.
pub(crate) struct TlsListeners {
    config: Config,
    listeners: Vec<(Listener, Handshake)>,
    /// The same keys, for connections to other nodes.
    between_nodes: BetweenNodes,
    /// Refreshes take turns, so that an older image never follows a newer one.
    turn: parking_lot::Mutex<()>,
    /// Why the references of each listener could not be resolved the last time.
    unresolved: parking_lot::Mutex<BTreeMap<String, Option<InvalidKey>>>,
}

impl TlsListeners {
    /// Reads the stores that the file names.
    pub(crate) fn open(
        config: Config,
        between_nodes: BetweenNodes,
    ) -> Result<Arc<TlsListeners>, StartError> {
        refuse_unheeded(&config)?;
        let mut listeners: Vec<(Listener, Handshake)> = Vec::new();
        let time_max = Duration::from_millis(config.number(keys::SSL_HANDSHAKE_TIMEOUT_MS) as u64);
        let all = config.listeners.iter().chain(&config.controller_listeners);
        let all = all.chain(&config.metrics_listener);
        let all = all.chain(config.console.iter().map(|console| &console.listener));
        for listener in all.filter(|listener| listener.protocol.has_tls()) {
            let properties = properties(&config, listener, &DynamicKeys::new());
            let tls = properties.and_then(|keys| ServerTls::new(&listener.name, &keys));
            let tls = tls.map_err(|error| located(&config, listener, &error))?;
            warn_of_client_auth(&config, listener);
            // Nodes give up on a connection soon; they do not stand in line behind clients.
            let is_for_nodes = config.is_for_nodes_only(listener);
            let alike = listeners
                .iter()
                .find(|(own, _)| config.is_for_nodes_only(own) == is_for_nodes);
            let threads = match alike {
                Some((_, first)) => first.threads.clone(),
                None => Arc::new(HandshakeThreads::start().map_err(cannot_start)?),
            };
            let handshake = Handshake {
                tls,
                threads,
                time_max,
                failures: Arc::default(),
            };
            listeners.push((listener.clone(), handshake));
        }
        Ok(Arc::new(TlsListeners {
            between_nodes,
            config,
            listeners,
            turn: Default::default(),
            unresolved: Default::default(),
        }))
    }

    /// How connections of the listener with this name begin; `None` = in plain text.
    pub(crate) fn handshake(&self, name: &str) -> Option<Handshake> {
        let found = self.listeners.iter().find(|(own, _)| own.name == name);
        found.map(|(_, handshake)| handshake.clone())
    }

    /// Of every TLS listener, with its name.
    pub(crate) fn handshakes(&self) -> impl Iterator<Item = (&str, &Handshake)> {
        let listeners = self.listeners.iter();
        listeners.map(|(own, handshake)| (own.name.as_str(), handshake))
    }

    /// What `image` has for this node.
    pub(crate) fn dynamic_keys(&self, image: &Image) -> DynamicKeys {
        let own = ConfigResource::new(ResourceType::BROKER, self.config.node_id.to_string());
        let all = image.configs(&own).into_iter().flat_map(|keys| keys.iter());
        let tls = all.filter(|(key, _)| is_listener_key(key));
        tls.map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// Whether `wanted` may take the place of what `image` has. Reads files.
    pub(crate) fn check_change(&self, image: &Image, wanted: &DynamicKeys) -> Result<(), String> {
        let present = self.dynamic_keys(image);
        let is_of = |listener: &Listener, key: &str| key.starts_with(&listener.key(""));
        let is_changed = |key: &&Str| wanted.get(*key) != present.get(*key);
        for key in wanted.keys().filter(is_changed) {
            if !self.listeners.iter().any(|(own, _)| is_of(own, key)) {
                let key = tarn_client::text_cut(key);
                return Err(format!(
                    "{key} does not match a TLS listener of this broker (the listener name must be \
                     in lower case)"
                ));
            }
        }
        for (listener, handshake) in &self.listeners {
            // Also keys that stay: setting the same location again is Kafka's way to reload.
            let is_meant =
                |key: &Str| is_of(listener, key) && (is_changed(&key) || *wanted == present);
            if wanted.keys().chain(present.keys()).any(is_meant) {
                self.check_listener(listener, &handshake.tls, &present, wanted)
                    .map_err(|error| format!("listener {}: {error}", listener.name))?;
            }
        }
        Ok(())
    }

    fn check_listener(
        &self,
        listener: &Listener,
        tls: &ServerTls,
        present: &DynamicKeys,
        wanted: &DynamicKeys,
    ) -> Result<(), String> {
        let new = properties(&self.config, listener, wanted).map_err(|e| e.to_string())?;
        tls.check_change(&new).map_err(|e| e.to_string())?;
        if self.client_side(listener).is_some()
            && let Ok(old) = properties(&self.config, listener, present)
            && !tls.nodes_stay_connected(&old, &new)
        {
            let text = "nodes with the new certificates and nodes with the old ones would reject \
                each other; first add both CAs to the truststores of all nodes";
            return Err(text.to_owned());
        }
        Ok(())
    }

    /// With what this node connects to that listener of other nodes, if it does.
    fn client_side(&self, listener: &Listener) -> Option<&ClientTls> {
        if listener.name == self.config.listener_between_brokers() {
            return self.between_nodes.brokers.tls.as_ref();
        }
        let controllers = self.between_nodes.controllers.tls.as_ref();
        controllers.filter(|_| listener.name == self.config.listener_of_controllers())
    }

    /// Brings every listener in line with the newest image and with its files. One whose keys
    /// cannot be used keeps its former ones and says why in the log; the error names it.
    pub(crate) async fn refresh(
        self: &Arc<Self>,
        controller: &Controller,
    ) -> Result<(), StartError> {
        if self.listeners.is_empty() {
            return Ok(());
        }
        let (this, controller) = (self.clone(), controller.clone());
        let work = tokio::task::spawn_blocking(move || this.refresh_all(&controller));
        work.await.map_err(cannot_start)?
    }

    fn refresh_all(&self, controller: &Controller) -> Result<(), StartError> {
        let _turn = self.turn.lock();
        let (dynamic, mut outcome) = (self.dynamic_keys(&controller.image()), Ok(()));
        for (listener, handshake) in &self.listeners {
            let keys = self.resolved(listener, &dynamic);
            if let Some((client, keys)) = self.client_side(listener).zip(keys.as_ref()) {
                client.reconfigure(keys);
            }
            if !keys.is_some_and(|keys| handshake.tls.refresh(&keys)) {
                outcome = Err(cannot_start(format!(
                    "the SSL configs of listener {}, including those set with kafka-configs, are \
                     invalid (see above); restore the files that they refer to",
                    listener.name
                )));
            }
        }
        outcome
    }

    /// The keys of a listener. A reference that leads nowhere is told once, and changes nothing.
    fn resolved(&self, listener: &Listener, dynamic: &DynamicKeys) -> Option<Properties> {
        let resolved = properties(&self.config, listener, dynamic);
        let (name, error) = (&listener.name, resolved.as_ref().err().cloned());
        let told = self.unresolved.lock().insert(name.clone(), error.clone());
        if let Some(error) = error.filter(|error| told.flatten().as_ref() != Some(error)) {
            tracing::warn!(listener = name, %error, "cannot reload the SSL configs; the listener \
                keeps its previous keystore and truststore");
        }
        resolved.ok()
    }

    /// Refreshes again and again, until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>, controller: Controller) {
        while !self.listeners.is_empty() {
            tokio::time::sleep(REFRESH_EVERY).await;
            // The log has told why.
            let _ = self.refresh(&controller).await;
        }
    }
}

/// Whether it is `listener.name.NAME.ssl.*`.
pub(crate) fn is_listener_key(key: &str) -> bool {
    key.starts_with("listener.name.") && key.contains(".ssl.")
}

/// Refuses keys that promise a check of clients which no listener would make.
fn refuse_unheeded(config: &Config) -> Result<(), ConfigError> {
    let all = || config.listeners.iter().chain(&config.controller_listeners);
    let plain = || all().filter(|listener| !listener.protocol.has_tls());
    for (key, set) in &config.set {
        let meets_no_tls = plain().any(|listener| *key == listener.key(CLIENT_AUTH))
            || (key == CLIENT_AUTH && plain().count() == all().count());
        let reason = if is_listener_key(key) && *key != key.to_lowercase() {
            "would be ignored; write the name of the listener in lower case"
        } else if meets_no_tls && set.value.trim() == "required" {
            "requires client certificates on a listener without TLS; map the listener to SSL in \
             listener.security.protocol.map, or remove this config"
        } else {
            continue;
        };
        return Err(ConfigError::Invalid {
            location: set.location.clone(),
            message: format!("`{key}` {reason}"),
        });
    }
    Ok(())
}

/// The keys of one listener: its own from the metadata, its own from the file, those of all.
fn properties(
    config: &Config,
    listener: &Listener,
    dynamic: &DynamicKeys,
) -> Result<Properties, InvalidKey> {
    let file = config.listener_properties(&listener.name);
    // KIP-684: beside a login only the listener's own key asks for certificates.
    let file = file
        .iter()
        .filter(|(key, _)| *key != CLIENT_AUTH || !listener.protocol.has_sasl());
    let prefix = listener.key("");
    let file = file.collect::<Properties>().overridden_by(&prefix);
    let own = dynamic
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str())));
    let own = config.remote_rules.resolve(&own.collect())?;
    Ok(file.iter().chain(own.iter()).collect())
}

fn warn_of_client_auth(config: &Config, listener: &Listener) {
    let key = listener.key(CLIENT_AUTH);
    let is_asked = config
        .set
        .get(CLIENT_AUTH)
        .is_some_and(|set| set.value.trim() != "none");
    if listener.protocol.has_sasl() && is_asked && !config.is_set(&key) {
        tracing::warn!(
            key,
            "{CLIENT_AUTH} does not apply to a SASL_SSL listener; set it with the listener prefix"
        );
    }
}

fn cannot_start(reason: impl ToString) -> StartError {
    StartError::Component {
        component: "the TLS listeners",
        reason: reason.to_string(),
    }
}

fn located(config: &Config, listener: &Listener, error: &InvalidKey) -> ConfigError {
    let set = config
        .set
        .get(&listener.key(&error.key))
        .or(config.set.get(&error.key));
    ConfigError::Invalid {
        location: set.map_or("configuration", |set| &set.location).to_owned(),
        message: format!("listener {}: {error}", listener.name),
    }
}

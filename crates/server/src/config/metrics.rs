//! The keys of the HTTP listener and the rules between them. Not here: its `ssl.*` keys, which are
//! those of any listener (`tls.rs`).

use tarn_security::{Secret, SecurityProtocol};

use super::listeners::parse_address;
use super::rules::invalid;
use super::{Config, ConfigError, Listener, keys};

/// Its name in `listener.name.NAME.ssl.*`, in the log and in labels.
pub(crate) const METRICS_LISTENER_NAME: &str = "METRICS";

/// The listener that `metrics.listener` asks for.
pub(super) fn listener(config: &Config) -> Result<Option<Listener>, ConfigError> {
    let refused = |key: &str, message: &str| Err(invalid(&config.set, key, message));
    let key = keys::METRICS_LISTENER;
    let Some(url) = config.text(key).filter(|url| !url.is_empty()) else {
        return Ok(None);
    };
    let Some(listener) = parse(url) else {
        return refused(key.name(), "use http://HOST:PORT or https://HOST:PORT");
    };
    let mut others = config.listeners.iter().chain(&config.controller_listeners);
    if others.any(|other| other.name == listener.name) {
        return refused(
            "listeners",
            "the name METRICS is reserved for metrics.listener; rename the listener",
        );
    }
    let prefix = listener.key("ssl.");
    if !listener.protocol.has_tls() && config.set.keys().any(|key| key.starts_with(&prefix)) {
        return refused(
            key.name(),
            "has ssl configs but no TLS; use https:// or remove those configs",
        );
    }
    // Half a login, or a reference that resolves to nothing, must not leave the listener open.
    let login = [
        keys::METRICS_BASIC_AUTH_USERNAME,
        keys::METRICS_BASIC_AUTH_PASSWORD,
    ];
    let lacking = login
        .iter()
        .find(|key| config.text(**key).is_none_or(str::is_empty));
    match lacking {
        Some(key) if login.iter().any(|key| config.is_set(key.name())) => refused(
            key.name(),
            "is empty; set both user name and password, or neither",
        ),
        _ => Ok(Some(listener)),
    }
}

fn parse(url: &str) -> Option<Listener> {
    let (protocol, address) = match url.split_once("://")? {
        ("http", address) => (SecurityProtocol::Plaintext, address),
        ("https", address) => (SecurityProtocol::Ssl, address),
        _ => return None,
    };
    let (host, port) = parse_address(address)?;
    Some(Listener {
        name: METRICS_LISTENER_NAME.to_owned(),
        host,
        port,
        protocol,
    })
}

impl Config {
    /// `USER:PASSWORD` that `/metrics` asks for; `None` = it is open.
    pub(crate) fn metrics_login(&self) -> Option<Secret> {
        let user = self.text(keys::METRICS_BASIC_AUTH_USERNAME)?;
        let password = self.text(keys::METRICS_BASIC_AUTH_PASSWORD)?;
        Some(Secret::new(format!("{user}:{password}")))
    }
}

//! The address of an HTTP listener. Its `ssl.*` configs are those of any listener (`tls.rs`).

use tarn_security::SecurityProtocol;

use super::keys::Key;
use super::listeners::parse_address;
use super::rules::invalid;
use super::{Config, ConfigError, Listener};

/// The listener `name` at the URL in `key`, unless that is empty.
pub(super) fn listener(
    config: &Config,
    key: Key<&'static str>,
    name: &str,
) -> Result<Option<Listener>, ConfigError> {
    let reject = |key: &str, message: &str| Err(invalid(&config.set, key, message));
    let Some(url) = config.text(key).filter(|url| !url.is_empty()) else {
        return Ok(None);
    };
    let key = key.name();
    let Some(listener) = parse(url, name) else {
        return reject(key, "use http://HOST:PORT or https://HOST:PORT");
    };
    let mut others = config.listeners.iter().chain(&config.controller_listeners);
    if others.any(|other| other.name == name) {
        let message = format!("the name {name} is reserved for {key}; rename the listener");
        return reject("listeners", &message);
    }
    let prefix = listener.key("ssl.");
    if !listener.protocol.has_tls() && config.set.keys().any(|key| key.starts_with(&prefix)) {
        let message = "has ssl configs but no TLS; use https:// or remove those configs";
        return reject(key, message);
    }
    Ok(Some(listener))
}

fn parse(url: &str, name: &str) -> Option<Listener> {
    let (protocol, address) = match url.split_once("://")? {
        ("http", address) => (SecurityProtocol::Plaintext, address),
        ("https", address) => (SecurityProtocol::Ssl, address),
        _ => return None,
    };
    let (host, port) = parse_address(address)?;
    Some(Listener {
        name: name.to_owned(),
        host,
        port,
        protocol,
    })
}

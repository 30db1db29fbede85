//! The configs of the web console and the rules between them.

use std::net::IpAddr;

use tarn_security::sasl::{Authenticator, Mechanism};

use super::rules::invalid;
use super::{Config, ConfigError, Listener, http, keys, listeners};

/// Its name in `listener.name.NAME.ssl.*` and in the log.
pub(crate) const CONSOLE_LISTENER_NAME: &str = "CONSOLE";

/// A console that is enabled.
#[derive(Debug, Clone)]
pub(crate) struct ConsoleConfig {
    pub(crate) listener: Listener,
    /// The listener through which it acts.
    pub(crate) broker_listener: Listener,
    /// The password mechanisms of that listener; none if it does not authenticate.
    pub(crate) mechanisms: Vec<Mechanism>,
    pub(crate) allowed_hosts: Vec<String>,
}

impl ConsoleConfig {
    pub(super) fn of(config: &Config) -> Result<Option<ConsoleConfig>, ConfigError> {
        let key = keys::CONSOLE_LISTENER;
        let Some(listener) = http::listener(config, key, CONSOLE_LISTENER_NAME)? else {
            return Ok(None);
        };
        let reject = |message: String| invalid(&config.set, key.name(), message);
        let broker_listener = broker_listener(config).map_err(reject)?.clone();
        let mechanisms = mechanisms(config, &broker_listener).map_err(reject)?;
        let is_loopback = listener.host == "localhost"
            || listener
                .host
                .parse()
                .is_ok_and(|ip: IpAddr| ip.is_loopback());
        if mechanisms.is_empty() && !is_loopback {
            return Err(reject(format!(
                "must be a loopback address, because listener {} does not authenticate users; \
                 add a listener with SCRAM or PLAIN",
                broker_listener.name
            )));
        }
        let allowed = config.text(keys::CONSOLE_ALLOWED_HOSTS);
        let mut allowed_hosts = listeners::list(allowed.unwrap_or_default());
        if allowed_hosts.iter().any(|it| it.contains([':', '/', '*'])) {
            let message = "list host names without a scheme, port or wildcard";
            return Err(invalid(
                &config.set,
                keys::CONSOLE_ALLOWED_HOSTS.name(),
                message,
            ));
        }
        let own = config.advertised_listeners.iter().chain([&listener]);
        allowed_hosts.extend(own.map(|it| it.host.clone()).filter(|it| !it.is_empty()));
        Ok(Some(ConsoleConfig {
            listener,
            broker_listener,
            mechanisms,
            allowed_hosts,
        }))
    }
}

fn broker_listener(config: &Config) -> Result<&Listener, String> {
    if !config.is_broker {
        return Err("needs a node with the broker role".into());
    }
    let key = keys::CONSOLE_BROKER_LISTENER_NAME;
    // The console is needed while a standby listener is closed.
    let mut all = config
        .listeners
        .iter()
        .filter(|listener| !config.is_standby(&listener.name));
    let found = match config.text(key).filter(|name| !name.is_empty()) {
        Some(name) => all.find(|it| it.name.eq_ignore_ascii_case(name)),
        None => all
            .filter(|it| !config.is_for_brokers_only(&it.name))
            .min_by_key(|it| !it.protocol.has_sasl()),
    };
    found.ok_or_else(|| {
        format!(
            "{} must name a broker listener of this node without standby.mirror",
            key.name()
        )
    })
}

fn mechanisms(config: &Config, listener: &Listener) -> Result<Vec<Mechanism>, String> {
    let (name, properties) = (&listener.name, config.listener_properties(&listener.name));
    let unusable = |reason: &str| {
        let key = keys::CONSOLE_BROKER_LISTENER_NAME.name();
        Err(format!(
            "listener {name} {reason}; choose another with {key}"
        ))
    };
    // With SASL, only the listener's own config asks for certificates.
    let client_auth = match listener.protocol.has_sasl() {
        true => properties.get(&listener.key("ssl.client.auth")),
        false => properties.get("ssl.client.auth"),
    };
    if listener.protocol.has_tls() && client_auth == Some("required") {
        return unusable("requires client certificates, which console users do not have");
    }
    if !listener.protocol.has_sasl() {
        return Ok(Vec::new());
    }
    let enabled = Authenticator::enabled(&properties).map_err(|error| error.to_string())?;
    let mut mechanisms = Vec::from_iter(enabled.into_iter().map(|it| it.0));
    mechanisms.retain(|it| matches!(it, Mechanism::Plain | Mechanism::Scram(_)));
    match mechanisms.is_empty() {
        true => unusable("has neither SCRAM nor PLAIN, so nobody could log in"),
        false => Ok(mechanisms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the broker listener and the number of its mechanisms, or the error.
    fn load(lines: &str) -> String {
        let base = "process.roles=broker,controller|node.id=1|log.dirs=a|\
            listeners=PLAINTEXT://:1,SASL_SSL://:2,SSL://:4,CONTROLLER://:3|\
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL,\
            CONTROLLER:PLAINTEXT|controller.listener.names=CONTROLLER|\
            console.listener=http://0.0.0.0:5|\
            sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256,PLAIN";
        let lines = base.split('|').chain(lines.split('|'));
        let pairs = Vec::from_iter(lines.filter_map(|line| line.split_once('=')));
        match Config::from_pairs(&pairs).map(|config| config.console) {
            Ok(Some(it)) => format!("{} {}", it.broker_listener.name, it.mechanisms.len()),
            Ok(None) => "off".into(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn only_a_console_with_a_login_may_leave_loopback() {
        let plain = "console.broker.listener.name=plaintext";
        for (lines, expected) in [
            ("", "SASL_SSL 2"),
            ("console.listener=", "off"),
            (
                "listener.name.sasl_ssl.standby.mirror=m|console.listener=http://[::1]:5",
                "PLAINTEXT 0",
            ),
            (
                "listener.name.ssl.standby.mirror=m|console.broker.listener.name=SSL",
                "without standby.mirror",
            ),
            ("console.listener=localhost:5", "use http://HOST:PORT"),
            (plain, "must be a loopback address"),
            (
                &format!("{plain}|console.listener=https://:5"),
                "must be a loopback address",
            ),
            (
                &format!("{plain}|console.listener=http://[::1]:5"),
                "PLAINTEXT 0",
            ),
            (
                "inter.broker.listener.name=SASL_SSL",
                "must be a loopback address",
            ),
            (
                "console.broker.listener.name=CONTROLLER",
                "must name a broker listener",
            ),
            (
                "sasl.enabled.mechanisms=OAUTHBEARER",
                "neither SCRAM nor PLAIN",
            ),
            ("ssl.client.auth=required", "SASL_SSL 2"),
            (
                "listener.name.sasl_ssl.ssl.client.auth=required",
                "client certificates",
            ),
            (
                "console.broker.listener.name=SSL|ssl.client.auth=required",
                "client certificates",
            ),
            (
                "console.allowed.hosts=dr.example.com:443",
                "without a scheme",
            ),
        ] {
            assert!(load(lines).contains(expected), "{lines}: {}", load(lines));
        }
    }
}

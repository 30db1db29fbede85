//! On which listeners this node reaches the others, and how it proves who it is: with the keys of
//! its own listener of that name, as in Kafka. Not here: who opens the connections.

use tarn_security::sasl::Mechanism;
use tarn_security::{ClientSecurity, ClientTls, InvalidKey, Login, LoginRules, Properties};

use super::keys::{self, Key};
use super::rules::invalid;
use super::{Config, ConfigError};

/// How the connections of this node to others are secured.
#[derive(Clone, Debug, Default)]
pub(crate) struct BetweenNodes {
    /// Replication, and what brokers ask each other about mirrors.
    pub(crate) brokers: ClientSecurity,
    /// The metadata quorum, heartbeats and decisions.
    pub(crate) controllers: ClientSecurity,
}

impl BetweenNodes {
    /// Reads the stores, so it may block.
    pub(crate) fn load(config: &Config) -> Result<BetweenNodes, ConfigError> {
        let mut between = BetweenNodes::default();
        if config.is_broker {
            let mechanism = keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL;
            between.brokers = client(config, config.listener_between_brokers(), mechanism)?;
        }
        let mechanism = keys::SASL_MECHANISM_CONTROLLER_PROTOCOL;
        between.controllers = client(config, &config.listener_of_controllers(), mechanism)?;
        Ok(between)
    }
}

impl Config {
    /// Name of the listener on which brokers reach each other: `inter.broker.listener.name`, else
    /// the one that is called as `security.inter.broker.protocol`, else the first.
    pub(crate) fn listener_between_brokers(&self) -> &str {
        let named = self.listener_named_by(keys::INTER_BROKER_LISTENER_NAME);
        let named = named.or_else(|| self.listener_named_by(keys::SECURITY_INTER_BROKER_PROTOCOL));
        let first = self.listeners.first().map(|first| first.name.as_str());
        named.or(first).unwrap_or_default()
    }

    /// Name of the listener on which this node reaches controllers: the first that is named.
    pub(crate) fn listener_of_controllers(&self) -> String {
        let names = super::text_of(&self.set, "controller.listener.names");
        let first = super::listeners::list(names.unwrap_or_default())
            .into_iter()
            .next();
        first.unwrap_or_default().to_ascii_uppercase()
    }

    fn listener_named_by(&self, key: Key<&'static str>) -> Option<&str> {
        let name = self.text(key)?;
        let mut own = self.listeners.iter().map(|own| own.name.as_str());
        own.find(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Refuses a choice of listener that would not be obeyed: brokers might then talk in plain text.
pub(super) fn check(config: &Config) -> Result<(), ConfigError> {
    let choices = [
        keys::INTER_BROKER_LISTENER_NAME,
        keys::SECURITY_INTER_BROKER_PROTOCOL,
    ];
    let is_chosen = |key: &Key<_>| config.is_set(key.name()) && config.text(*key) != Some("");
    let mut chosen = choices.into_iter().filter(is_chosen);
    let (key, message) = match (chosen.next(), chosen.next()) {
        (Some(name), Some(protocol)) => (
            protocol,
            format!("set either this config or {}", name.name()),
        ),
        (Some(key), None) if config.is_broker && config.listener_named_by(key).is_none() => {
            let name = config.text(key).unwrap_or_default();
            (
                key,
                format!("this broker has no listener named {name}; add it to `listeners`"),
            )
        }
        (Some(key), None) if config.is_broker && key.name() == choices[1].name() => {
            let name = config.listener_between_brokers();
            match config.protocol_of(name).name() {
                mapped if mapped == name => return Ok(()),
                mapped => (key, format!("listener {name} is mapped to {mapped}")),
            }
        }
        _ => return Ok(()),
    };
    Err(invalid(&config.set, key.name(), message))
}

/// The client side of a listener.
fn client(
    config: &Config,
    listener: &str,
    mechanism: Key<&'static str>,
) -> Result<ClientSecurity, ConfigError> {
    let (protocol, own) = (
        config.protocol_of(listener),
        config.listener_properties(listener),
    );
    let refused = |error: InvalidKey| {
        let key = match error.key.as_str() {
            "sasl.mechanism" => mechanism.name(),
            key => key,
        };
        let reason = error.reason;
        let message = format!("{reason} (for connections to listener {listener} of other nodes)");
        invalid(&config.set, key, message)
    };
    // A lone node connects to nobody, and needs no login that nobody has asked for.
    let logs_in = protocol.has_sasl() && (config.has_peers() || config.is_set(mechanism.name()));
    let tls = protocol.has_tls().then(|| ClientTls::new(&own));
    let login = logs_in.then(|| {
        let name = config.text(mechanism).unwrap_or_default();
        let own = own.overridden_by(&format!("{}.", name.to_lowercase()));
        let keys: Properties = own.iter().chain([("sasl.mechanism", name)]).collect();
        // The allow-lists are for requests. To need an entry here would open it to every mirror.
        Login::new(&keys, &LoginRules::unrestricted())
    });
    let tls = tls.transpose().map_err(refused)?;
    let login = login.transpose().map_err(refused)?;
    if login.as_ref().map(Login::mechanism) == Some(Mechanism::Gssapi) {
        tracing::warn!(
            "{} is GSSAPI: if the KDC fails together with the source, nodes cannot connect to \
             each other and a failover may be impossible",
            mechanism.name()
        );
    }
    Ok(ClientSecurity {
        tls,
        login,
        ..ClientSecurity::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One of two voters with a plain and a SASL listener of each kind; `lines` on top.
    fn load(lines: &str) -> Result<(String, bool, bool), ConfigError> {
        let base = "process.roles=broker,controller|node.id=1|log.dirs=a|\
            listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2,C://:3,D://:4|\
            listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,\
            C:PLAINTEXT,D:SASL_PLAINTEXT|controller.listener.names=C,D|\
            controller.quorum.voters=1@a:3,2@b:3|sasl.enabled.mechanisms=SCRAM-SHA-256|\
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
            username=\"a\" password=\"b\";";
        let lines = base.split('|').chain(lines.split('|'));
        let pairs: Vec<_> = lines.filter_map(|line| line.split_once('=')).collect();
        let config = Config::from_pairs(&pairs)?;
        let between = BetweenNodes::load(&config)?;
        let listener = config.listener_between_brokers().to_owned();
        Ok((
            listener,
            between.brokers.login.is_some(),
            between.controllers.login.is_some(),
        ))
    }

    #[test]
    fn the_way_to_other_nodes_is_obeyed_or_ends_the_start() {
        assert_eq!(load("").unwrap(), ("PLAINTEXT".into(), false, false));
        let sasl = "security.inter.broker.protocol=SASL_PLAINTEXT";
        let chosen = load(&format!(
            "{sasl}|sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256"
        ));
        assert_eq!(chosen.unwrap(), ("SASL_PLAINTEXT".into(), true, false));
        for (lines, words) in [
            (sasl, "sasl.mechanism.inter.broker.protocol"),
            (
                "security.inter.broker.protocol=SSL",
                "no listener named SSL",
            ),
            (
                "security.inter.broker.protocol=SSL|listeners=SSL://:1,C://:3|\
                 listener.security.protocol.map=SSL:SASL_PLAINTEXT,C:PLAINTEXT,D:PLAINTEXT",
                "is mapped to",
            ),
            ("inter.broker.listener.name=C", "no listener named C"),
            (
                &format!("{sasl}|inter.broker.listener.name=PLAINTEXT"),
                "either",
            ),
            (
                "controller.listener.names=D,C",
                "sasl.mechanism.controller.protocol",
            ),
        ] {
            let error = load(lines).unwrap_err().to_string();
            assert!(error.contains(words), "{lines}: {error}");
        }
    }
}

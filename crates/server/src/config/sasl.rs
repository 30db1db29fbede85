//! The `sasl.*` keys of the file as one listener needs them. Not here: what a mechanism reads
//! (`tarn_security::sasl`), and the logins of this node at others.

use std::sync::Arc;
use std::time::Duration;

use tarn_security::sasl::{Authenticator, Mechanism};
use tarn_security::{InvalidKey, LoginRules, Properties};

use super::keys::{self, Key};
use super::{Config, ConfigError, Listener};

/// How the callers of a listener log in.
#[derive(Debug)]
pub(crate) struct ListenerSasl {
    pub(crate) mechanisms: Vec<EnabledMechanism>,
    /// `sasl.server.max.receive.size`.
    pub(crate) message_bytes_max: usize,
    /// `sasl.server.login.timeout.ms`.
    pub(crate) timeout: Duration,
    /// `connection.failed.authentication.delay.ms`.
    pub(crate) failure_delay: Duration,
}

impl ListenerSasl {
    /// Follows the keys of the identity provider, if there is one, until it is cancelled.
    pub(crate) async fn keep_keys_fresh(self: Arc<Self>) {
        for mechanism in &self.mechanisms {
            mechanism.authenticator.keep_keys_fresh().await;
        }
    }
}

/// One of `sasl.enabled.mechanisms`.
#[derive(Debug)]
pub(crate) struct EnabledMechanism {
    pub(crate) authenticator: Authenticator,
    /// `connections.max.reauth.ms`.
    pub(crate) lifetime_ms_max: Option<i64>,
}

impl Config {
    /// `None` for a listener whose protocol has no login.
    pub(crate) fn listener_sasl(
        &self,
        listener: &Listener,
    ) -> Result<Option<ListenerSasl>, ConfigError> {
        self.check_prefixes()?;
        let invalid = |invalid: InvalidKey| ConfigError::Invalid {
            location: format!("listener {}", listener.name),
            message: invalid.to_string(),
        };
        if !listener.protocol.has_sasl() {
            return self
                .check_no_login_expected(listener)
                .map(|()| None)
                .map_err(invalid);
        }
        let number = |properties: &Properties, key: Key<i64>| {
            let own = properties.get(key.name()).and_then(|text| key.parse(text));
            own.unwrap_or_else(|| self.number(key))
        };
        let properties = self.listener_properties(&listener.name);
        let rules = LoginRules::of(&properties);
        let mut mechanisms = Vec::new();
        for (mechanism, own) in Authenticator::enabled(&properties).map_err(invalid)? {
            let authenticator = Authenticator::new(mechanism, &own, &rules).map_err(invalid)?;
            if authenticator.is_unsecured() {
                let listener = &listener.name;
                tracing::warn!(
                    listener,
                    "unsigned tokens are accepted: any client can impersonate any principal"
                );
            }
            let lifetime_ms = number(&own, keys::CONNECTIONS_MAX_REAUTH_MS);
            mechanisms.push(EnabledMechanism {
                authenticator,
                lifetime_ms_max: (lifetime_ms > 0).then_some(lifetime_ms),
            });
        }
        self.check_login_of_voter(listener).map_err(invalid)?;
        let duration = |key| Duration::from_millis(number(&properties, key) as u64);
        Ok(Some(ListenerSasl {
            mechanisms,
            message_bytes_max: number(&properties, keys::SASL_SERVER_MAX_RECEIVE_SIZE) as usize,
            timeout: duration(keys::SASL_SERVER_LOGIN_TIMEOUT_MS),
            failure_delay: duration(keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS),
        }))
    }

    /// A key behind a prefix that nothing reads would leave, say, the issuer unchecked.
    fn check_prefixes(&self) -> Result<(), ConfigError> {
        for (key, set) in &self.set {
            let Some(name) = keys::find(key).map(|row| row.def.name) else {
                continue;
            };
            let is_of_login =
                name.starts_with("sasl.") || name == keys::CONNECTIONS_MAX_REAUTH_MS.name();
            let prefix = key.strip_suffix(name).unwrap_or_default();
            // `listener.name.NAME.MECHANISM.`
            let mechanism = prefix.split_terminator('.').nth(3).map(Mechanism::parse);
            let reason = match mechanism {
                _ if !is_of_login => continue,
                Some(Err(reason)) => reason,
                _ if prefix.contains(char::is_uppercase) => {
                    "the listener name and mechanism in the prefix must be lowercase".to_owned()
                }
                _ => continue,
            };
            return Err(ConfigError::Invalid {
                location: set.location.clone(),
                message: format!("{key}: {reason}"),
            });
        }
        Ok(())
    }

    /// An operator who enables mechanisms for one listener expects it to authenticate clients. The
    /// general config is common in shared templates, and only draws a warning.
    fn check_no_login_expected(&self, listener: &Listener) -> Result<(), InvalidKey> {
        const KEY: &str = "sasl.enabled.mechanisms";
        let mut all = self.listeners.iter().chain(&self.controller_listeners);
        // A controller's file often repeats the keys of the brokers.
        let is_for_others = !self.is_broker || all.any(|other| other.protocol.has_sasl());
        let properties = self.listener_properties(&listener.name);
        let is_own = self.is_set(&format!(
            "listener.name.{}.{KEY}",
            listener.name.to_lowercase()
        ));
        if is_for_others && !is_own || matches!(properties.get(KEY), None | Some("GSSAPI")) {
            return Ok(());
        }
        if !is_own {
            if self.listeners.first() == Some(listener) {
                tracing::warn!("{KEY} has no effect: no listener uses SASL_SSL or SASL_PLAINTEXT");
            }
            return Ok(());
        }
        let reason = "this listener does not use SASL; map it to SASL_SSL or SASL_PLAINTEXT in \
                      listener.security.protocol.map, or remove the config";
        Err(InvalidKey::new(KEY, reason))
    }

    /// Without this, such a quorum would wait for ever for its first election.
    fn check_login_of_voter(&self, listener: &Listener) -> Result<(), InvalidKey> {
        const KEY: &str = "sasl.mechanism.controller.protocol";
        let mechanism = self
            .set
            .get(KEY)
            .map(|set| Mechanism::parse(set.value.trim()));
        let is_for_voters = self.has_peers() && self.controller_listeners.contains(listener);
        if is_for_voters && matches!(mechanism, Some(Ok(Mechanism::Scram(_)))) {
            let reason = "SCRAM cannot be used between controllers, because its credentials are \
                          available only after an election; use PLAIN, OAUTHBEARER or mTLS";
            return Err(InvalidKey::new(KEY, reason));
        }
        Ok(())
    }
}

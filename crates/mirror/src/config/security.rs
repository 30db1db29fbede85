//! The keys by which a mirror secures the connections to its source. Not here: what they mean, and
//! which files they may name (`tarn_security`).

use tarn_security::{Credentials, SecurityProtocol};

use super::{BrokerSettings, MirrorConfig};
use crate::error::MirrorError;

const PROTOCOL: &str = "security.protocol";
const MECHANISM: &str = "sasl.mechanism";

/// Whether a key has a say in TLS or in the login.
fn is_security_key(key: &str) -> bool {
    let families = ["security.", "ssl.", "sasl."];
    families.iter().any(|family| key.starts_with(family))
}

impl MirrorConfig {
    /// Unlike other keys, one that does not parse is not read as its default, which is plain text.
    fn protocol(&self) -> Option<SecurityProtocol> {
        let written = self.get(PROTOCOL);
        written.map_or(Some(SecurityProtocol::Plaintext), SecurityProtocol::parse)
    }

    /// `None` for plain text. The mirror inherits no key of the broker, whose identity is its own.
    pub(crate) fn credentials(&self, broker: &BrokerSettings) -> Option<Credentials> {
        if self.protocol() == Some(SecurityProtocol::Plaintext) {
            return None;
        }
        let mechanism = self.text(MECHANISM).unwrap_or_default();
        let written = self.iter().filter(|(key, _)| is_security_key(key));
        let keys = written.chain([(MECHANISM, mechanism.as_str())]).collect();
        Some(Credentials::new(keys, broker.remote_rules.clone()))
    }

    /// Refuses keys with which this broker could not even try to connect. Asks nobody.
    pub(crate) async fn check_security(&self, broker: &BrokerSettings) -> Result<(), MirrorError> {
        let Some(credentials) = self.credentials(broker) else {
            return Ok(());
        };
        let loaded = credentials.current().await.map(drop);
        loaded.map_err(|error| MirrorError::InvalidConfig(error.to_string()))
    }

    /// Whether it takes a trusted certificate that was made out to another host.
    pub(crate) fn accepts_any_host(&self) -> bool {
        let algorithm = self.get("ssl.endpoint.identification.algorithm");
        self.protocol().is_some_and(SecurityProtocol::has_tls)
            && algorithm.is_some_and(|name| name.trim().is_empty())
    }
}

//! The keys by which a mirror secures the connections to its source. Not here: what they mean, and
//! which files they may name (`tarn_security`).

use tarn_security::sasl::user_name;
use tarn_security::{Credentials, LoginSecrets, SecurityProtocol};

use super::acl_rules::ACL_SYNC;
use super::{BOOTSTRAP_SERVERS, BrokerSettings, InvalidConfig, KEYS, MirrorConfig};

const PROTOCOL: &str = "security.protocol";
const JAAS: &str = "sasl.jaas.config";
const STORES: [&str; 4] = [
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

/// Whether a key has a say in TLS or in the login.
pub(super) fn is_security_key(key: &str) -> bool {
    let families = ["security.", "ssl.", "sasl."];
    families.iter().any(|family| key.starts_with(family))
}

/// How the security keys begin that decide neither who receives a login nor how it is protected:
/// the mirror's own credentials, the passwords of files, and times.
const KEEP_THE_RECEIVER: [&str; 10] = [
    JAAS,
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.oauthbearer.client.credentials.",
    "ssl.key.password",
    "ssl.keystore.",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

impl MirrorConfig {
    /// A config by which `after` logs in elsewhere, or in another way, than this definition.
    pub fn redirected_by(&self, after: &MirrorConfig) -> Option<&'static str> {
        let known = self.bootstrap_servers();
        if (after.bootstrap_servers().iter()).any(|address| !known.contains(address)) {
            return Some(BOOTSTRAP_SERVERS);
        }
        // The entry for OAuth also has the truststore for the token endpoint.
        let mechanism = after.get("sasl.mechanism").unwrap_or_default();
        let is_oauth = mechanism.trim().eq_ignore_ascii_case("OAUTHBEARER");
        let redirects = |key: &&str| {
            let keeps = KEEP_THE_RECEIVER.iter().any(|it| key.starts_with(it));
            is_security_key(key) && (!keeps || (*key == JAAS && is_oauth))
        };
        let mut keys = KEYS.iter().map(|def| def.name).filter(redirects);
        keys.find(|key| self.get(key) != after.get(key))
    }

    /// The configs behind the mirror's login.
    pub fn login_secrets(&self) -> LoginSecrets {
        let written = self.iter().filter(|(key, _)| is_security_key(key));
        let protocol = self.protocol().unwrap_or(SecurityProtocol::SaslSsl);
        LoginSecrets::of(protocol, &written.collect())
    }

    /// The SASL user that the mirror authenticates as, if its config names one. May read files.
    pub fn own_user(&self, broker: &BrokerSettings) -> Option<String> {
        let is_of_login = |it: &(&str, &str)| [JAAS, "sasl.mechanism"].contains(&it.0);
        let written = self.iter().filter(is_of_login).collect();
        user_name(&broker.remote_rules.resolve_login(&written).ok()?)
    }

    /// Whether the copies need an authorizer if the source has one. A mirror that does not log in
    /// copies only what everyone may read, and an operator who switches the ACL sync off decides
    /// about access.
    pub fn needs_authorizer(&self) -> bool {
        let has_sasl = self.protocol().is_none_or(SecurityProtocol::has_sasl);
        let logs_in = has_sasl || self.login_secrets() != LoginSecrets::default();
        logs_in && (self.get(ACL_SYNC).is_none() || self.flag(ACL_SYNC))
    }

    /// Unlike other keys, one that does not parse is not read as its default, which is plain text.
    fn protocol(&self) -> Option<SecurityProtocol> {
        let written = self.get(PROTOCOL);
        written.map_or(Some(SecurityProtocol::Plaintext), SecurityProtocol::parse)
    }

    /// `None` for plain text. The mirror inherits no key of the broker, whose identity is its own.
    pub fn credentials(&self, broker: &BrokerSettings) -> Option<Credentials> {
        if self.protocol() == Some(SecurityProtocol::Plaintext) {
            return None;
        }
        let keys = self
            .iter()
            .filter(|(key, _)| is_security_key(key))
            .collect();
        Some(Credentials::new(keys, broker.remote_rules.clone()))
    }

    /// Refuses keys with which this broker could not even try to connect. Asks nobody.
    pub async fn check_security(&self, broker: &BrokerSettings) -> Result<(), InvalidConfig> {
        let Some(credentials) = self.credentials(broker) else {
            return Ok(());
        };
        let loaded = credentials.current().await.map(drop);
        loaded.map_err(|error| InvalidConfig(error.to_string()))
    }

    /// What Kafka's clients accept as well, although it protects less than it seems to.
    pub fn weaknesses(&self) -> Vec<&'static str> {
        let Some(protocol) = self.protocol() else {
            return Vec::new();
        };
        let is_set = |key| self.get(key).is_some_and(|value| !value.trim().is_empty());
        let is_emptied = |key| self.get(key).is_some() && !is_set(key);
        let all = [
            (
                protocol.has_tls() && is_emptied("ssl.endpoint.identification.algorithm"),
                "host name verification is off (ssl.endpoint.identification.algorithm is empty): \
                 any certificate from a trusted CA can impersonate the source",
            ),
            (
                !protocol.has_tls() && STORES.into_iter().any(is_set),
                "its keystore and truststore are not used and nothing is encrypted: set \
                 security.protocol to SSL or SASL_SSL",
            ),
            (
                !protocol.has_sasl() && is_set(JAAS),
                "its sasl.jaas.config is not used: set security.protocol to SASL_SSL",
            ),
        ];
        all.into_iter()
            .filter_map(|(holds, text)| holds.then_some(text))
            .collect()
    }
}

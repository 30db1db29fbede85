//! How a client secures its connections. Not here: TLS and logins themselves.

use crate::{
    ClientTls, ConnectionProperties, InvalidKey, Login, LoginRules, Properties, SecurityProtocol,
};

/// The default is plain text.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    /// Encrypts, and checks who answers.
    pub tls: Option<ClientTls>,
    /// Proves who calls.
    pub login: Option<Login>,
    /// The other properties of the same client that the tools obey.
    pub connection: ConnectionProperties,
}

impl ClientSecurity {
    /// What the keys of a Kafka client ask for, by their `security.protocol`. Reads the stores, so
    /// it may block.
    pub fn new(keys: &Properties, rules: &LoginRules) -> Result<ClientSecurity, InvalidKey> {
        const KEY: &str = "security.protocol";
        let protocol = SecurityProtocol::parse(keys.raw(KEY).unwrap_or("PLAINTEXT"));
        let unknown = || InvalidKey::new(KEY, "must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
        let protocol = protocol.ok_or_else(unknown)?;
        let login = protocol.has_sasl().then(|| Login::new(keys, rules));
        let tls = protocol.has_tls().then(|| ClientTls::new(keys));
        Ok(ClientSecurity {
            login: login.transpose()?,
            tls: tls.transpose()?,
            connection: ConnectionProperties::of(keys),
        })
    }
}

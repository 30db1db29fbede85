//! The TLS of one listener, and who a client is by its certificate. Not here: accepting, and which
//! keys belong to which listener.

use std::sync::Arc;

use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConnection, Connection, NamedGroup, ServerConfig, ServerConnection, SignatureScheme,
};

use super::certificate::Certificate;
use super::client;
use super::mapping::MappingRules;
use super::reloading::{Loaded, Reloading};
use super::stores::{self, KEYSTORE_LOCATION, TRUSTSTORE_LOCATION};
use super::suites::Offer;
use super::trust::{ClientVerifier, Trust, check_host};
use crate::{InvalidKey, Principal, Properties};

const CLIENT_AUTH: &str = "ssl.client.auth";

/// What the `ssl.*` keys of a listener say. Clones share everything.
#[derive(Clone, Debug)]
pub struct ServerTls(Arc<Reloading<Server>>);

struct Server {
    config: Arc<ServerConfig>,
    identity: Arc<CertifiedKey>,
    rules: MappingRules,
}

impl ServerTls {
    /// Reads the stores of the listener with this name.
    pub fn new(listener: &str, properties: &Properties) -> Result<ServerTls, InvalidKey> {
        let stores = Reloading::new(format!("listener {listener}"), properties)?;
        Ok(ServerTls(Arc::new(stores)))
    }

    /// When the first certificate of its own chain expires, epoch seconds. Reads no file.
    pub fn expires_at_secs(&self) -> Option<u64> {
        self.0.expires_at_secs()
    }

    /// Whether its certificate covers a host name or address. Reads no file.
    pub fn covers(&self, host: &str) -> bool {
        let server = self.0.current();
        let leaf = server.identity.cert.first();
        let host = rustls::pki_types::ServerName::try_from(host).ok();
        leaf.zip(host).is_some_and(|(leaf, host)| {
            check_host(std::slice::from_ref(leaf), leaf, &[], &host).is_ok()
        })
    }

    /// For the next handshake.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.0.current().config.clone()
    }

    /// Later handshakes use these keys and the files as they are now; false when they cannot be
    /// used. The log says why, and when the certificate expires. Reads files.
    pub fn refresh(&self, properties: &Properties) -> bool {
        self.0.reconfigure(properties);
        self.0.refresh()
    }

    /// Whether an operator may change to these keys: they can be used, and whoever knew the
    /// listener by its subject or one of its names still does. Reads files.
    pub fn check_change(&self, properties: &Properties) -> Result<(), InvalidKey> {
        let (old, new) = (self.0.current(), Server::load(properties)?);
        let (old, new) = (old.certificate()?, new.certificate()?);
        let [had, has] = [&old, &new].map(|own| own.alternative_names().unwrap_or_default());
        let loses_name = had.iter().any(|name| !has.contains(name));
        for (key, differs, how) in [
            (
                "ssl.allow.dn.changes",
                old.subject() != new.subject(),
                "has a different subject from",
            ),
            (
                "ssl.allow.san.changes",
                loses_name,
                "lacks a subject alternative name of",
            ),
        ] {
            if differs
                && !properties
                    .get(key)
                    .is_some_and(|on| on.eq_ignore_ascii_case("true"))
            {
                let reason = format!("is not true, and the new certificate {how} the old one");
                return Err(InvalidKey::new(key, reason));
            }
        }
        Ok(())
    }

    /// For a listener that nodes use: whether a node with the `new` keys and one with the `old`
    /// ones still reach each other, if two with the old ones did. Reads files.
    pub fn nodes_stay_connected(&self, old: &Properties, new: &Properties) -> bool {
        let connects = |client, server| shake_hands(client, server).is_some();
        !connects(old, self.config())
            || (connects(new, self.config())
                && Server::load(new).is_ok_and(|server| connects(old, server.config)))
    }

    /// The owner of a certificate that a handshake has proven, or why there is none.
    pub fn principal(&self, certificate: &[u8]) -> Result<Principal, String> {
        let subject = Certificate::parse(certificate)
            .map_err(|error| error.to_string())?
            .subject();
        match self.0.current().rules.user(&subject) {
            Some(user) => Ok(Principal::user(&user)),
            None => Err(format!(
                "none of ssl.principal.mapping.rules matches {subject:?}"
            )),
        }
    }
}

/// A handshake in memory; `None` when it fails.
fn shake_hands(client: &Properties, server: Arc<ServerConfig>) -> Option<()> {
    /// Three round trips; no handshake needs more.
    const FLIGHTS: usize = 6;
    let (client, host) = (
        client::for_any_host(client).ok()?,
        std::net::Ipv4Addr::LOCALHOST,
    );
    let mut from = Connection::from(ClientConnection::new(client, host.into()).ok()?);
    let mut to = Connection::from(ServerConnection::new(server).ok()?);
    for _ in 0..FLIGHTS {
        let mut flight = Vec::new();
        from.write_tls(&mut flight).ok()?;
        let mut rest = &flight[..];
        while !rest.is_empty() && to.read_tls(&mut rest).ok()? > 0 {
            to.process_new_packets().ok()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    (!from.is_handshaking() && !to.is_handshaking()).then_some(())
}

impl Server {
    fn certificate(&self) -> Result<Certificate<'_>, InvalidKey> {
        let own = self
            .identity
            .cert
            .first()
            .and_then(|der| Certificate::parse(der).ok());
        own.ok_or_else(|| InvalidKey::new(KEYSTORE_LOCATION, "contains no certificate"))
    }
}

impl Loaded for Server {
    fn load(properties: &Properties) -> Result<Server, InvalidKey> {
        let Offer {
            mut provider,
            versions,
        } = Offer::new(properties)?;
        let identity = stores::identity(properties, &provider)?.ok_or_else(|| {
            let reason = "is not set; a TLS listener requires a private key and its certificate";
            InvalidKey::new(KEYSTORE_LOCATION, reason)
        })?;
        // rustls takes P-384 whenever a client knows it, for a second round trip and ten times the
        // work, which any stranger could ask for. Only a listener with such a key offers it.
        if identity
            .key
            .choose_scheme(&[SignatureScheme::ECDSA_NISTP384_SHA384])
            .is_none()
        {
            let groups = &mut Arc::make_mut(&mut provider).kx_groups;
            groups.retain(|group| group.name() != NamedGroup::secp384r1);
        }
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions)
            .map_err(Offer::refused)?;
        let client_auth = properties.get(CLIENT_AUTH).unwrap_or("none").to_lowercase();
        let builder = match (&*client_auth, stores::truststore(properties)?) {
            ("none", _) => builder.with_no_client_auth(),
            ("requested" | "required", Some(trusted)) => {
                let trust = Trust::of_truststore(trusted, &provider);
                let verifier = ClientVerifier::new(trust, provider, client_auth == "required");
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            // Kafka would let in the customers of every public authority.
            ("requested" | "required", None) => {
                let reason = "is not set; ssl.client.auth requires the CA that issued the client \
                    certificates";
                return Err(InvalidKey::new(TRUSTSTORE_LOCATION, reason));
            }
            _ => {
                return Err(InvalidKey::new(
                    CLIENT_AUTH,
                    "must be required, requested or none",
                ));
            }
        };
        let mut config =
            builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        config.ignore_client_order = true;
        // No resumption: Kafka's connections are few and long, and each shows its certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Server {
            config: Arc::new(config),
            identity,
            rules: MappingRules::new(properties)?,
        })
    }

    fn identity(&self) -> Option<&CertifiedKey> {
        Some(&self.identity)
    }
}

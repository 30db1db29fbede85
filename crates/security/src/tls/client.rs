//! The TLS of one client, for all its connections. Not here: connecting.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tarn_transport::TlsTarget;

use super::reloading::{Loaded, Reloading};
use super::stores;
use super::suites::Offer;
use super::trust::{ServerVerifier, Trust};
use crate::{InvalidKey, Properties};

const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";

/// What the `ssl.*` keys of a Kafka client say. Clones share everything.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<Reloading<Client>>);

struct Client {
    config: Arc<ClientConfig>,
    identity: Option<Arc<CertifiedKey>>,
}

impl ClientTls {
    /// Reads the stores; without a truststore, the authorities of this machine.
    pub fn new(properties: &Properties) -> Result<ClientTls, InvalidKey> {
        Ok(ClientTls(Arc::new(Reloading::new(
            "client".to_owned(),
            properties,
        )?)))
    }

    /// When the first certificate of its own chain expires, epoch seconds. Reads no file.
    pub fn expires_at_secs(&self) -> Option<u64> {
        self.0.expires_at_secs()
    }

    /// Later connections use these keys, if they can be used. Reads no file.
    pub fn reconfigure(&self, properties: &Properties) {
        self.0.reconfigure(properties);
    }

    /// What a connection to `host` needs, by the store files as they are now; `None` when `host` is
    /// neither a DNS name nor an address.
    pub async fn target(&self, host: &str) -> Option<TlsTarget> {
        let name = ServerName::try_from(host.to_owned()).ok()?;
        let stores = self.0.clone();
        // Without a look, what was read before still serves.
        let _ = tokio::task::spawn_blocking(move || stores.refresh()).await;
        let config = self.0.current().config.clone();
        Some(TlsTarget { config, name })
    }
}

/// A client with these keys that verifies no host name.
pub(super) fn for_any_host(properties: &Properties) -> Result<Arc<ClientConfig>, InvalidKey> {
    let properties = properties.iter().chain([(IDENTIFICATION, "")]).collect();
    client_config(&properties)
}

/// A client with these keys, by the stores as they are now.
pub(crate) fn client_config(properties: &Properties) -> Result<Arc<ClientConfig>, InvalidKey> {
    Ok(Client::load(properties)?.config)
}

impl Loaded for Client {
    fn load(properties: &Properties) -> Result<Client, InvalidKey> {
        let algorithm = properties.raw(IDENTIFICATION).unwrap_or("https").trim();
        let verifies_host_name = !algorithm.is_empty();
        if verifies_host_name && !algorithm.eq_ignore_ascii_case("https") {
            let reason = "must be https, or empty to disable host name verification";
            return Err(InvalidKey::new(IDENTIFICATION, reason));
        }
        let Offer { provider, versions } = Offer::new(properties)?;
        let identity = stores::identity(properties, &provider)?;
        let trust = match stores::truststore(properties)? {
            Some(trusted) => Trust::of_truststore(trusted, &provider),
            // A machine without authorities trusts nobody. A lone node starts on it all the same.
            None => Trust::of_system(stores::system_roots().unwrap_or_default(), &provider),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(Offer::refused)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier {
                trust,
                verifies_host_name,
            }));
        let mut config = match identity.clone() {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        // A resumed session shows no certificate, so that one that has expired would go unnoticed.
        config.resumption = Resumption::disabled();
        Ok(Client {
            config: Arc::new(config),
            identity,
        })
    }

    fn identity(&self) -> Option<&CertifiedKey> {
        self.identity.as_deref()
    }
}

//! The public keys of an identity provider (RFC 7517): when they are fetched, and which of them may
//! have signed a token. Not here: claims.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tarn_types::defaults;

use super::endpoint::Endpoint;
use super::jwk::PublicKey;
use super::jwt::Jwt;
use crate::sasl::cache::Cache;
use crate::sasl::keys;
use crate::{InvalidKey, Properties};

/// Signatures that one token may cost; more than one only if it does not name its key.
const KEYS_TRIED_MAX: usize = 4;
/// Between two requests in the background, whatever the keys say.
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub(super) struct KeySet {
    keys: Vec<PublicKey>,
}

impl KeySet {
    fn fetch(endpoint: &Endpoint) -> Result<KeySet, String> {
        let set: Value = serde_json::from_str(&endpoint.get()?).unwrap_or_default();
        let keys = set["keys"].as_array();
        let keys = keys.ok_or_else(|| endpoint.failed("did not return a JSON Web Key Set"))?;
        Ok(KeySet {
            keys: keys.iter().filter_map(PublicKey::parse).collect(),
        })
    }

    fn named(&self, id: Option<&str>) -> impl Iterator<Item = &PublicKey> {
        self.keys
            .iter()
            .filter(move |key| id.is_none() || key.id.as_deref() == id)
    }

    pub(super) fn has_signed(&self, token: &Jwt<'_>) -> bool {
        let Some(algorithm) = token.header["alg"].as_str() else {
            return false;
        };
        let keys = self.named(token.header["kid"].as_str());
        keys.filter(|key| key.supports(algorithm))
            .take(KEYS_TRIED_MAX)
            .any(|key| key.verifies(algorithm, token.signed.as_bytes(), token.signature))
    }
}

/// The keys behind `sasl.oauthbearer.jwks.endpoint.url`.
pub(super) struct Jwks {
    endpoint: Arc<Endpoint>,
    cache: Cache<KeySet>,
    refresh_after: Duration,
    /// Between two requests while there are no keys.
    first_pause: Duration,
    /// Between two requests later on: any stranger can name a key that is not known.
    pause: Duration,
}

impl Jwks {
    pub(super) fn new(endpoint: Endpoint, properties: &Properties) -> Result<Jwks, InvalidKey> {
        let duration = |name: &str, default_ms: u32| {
            let key = format!("sasl.oauthbearer.jwks.endpoint.{name}");
            let set = keys::number(properties, &key, 0..=u32::MAX)?;
            Ok(Duration::from_millis(set.unwrap_or(default_ms).into()))
        };
        Ok(Jwks {
            endpoint: Arc::new(endpoint),
            cache: Cache::new(),
            refresh_after: duration(
                "refresh.ms",
                defaults::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS,
            )?,
            first_pause: duration(
                "retry.backoff.ms",
                defaults::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS,
            )?,
            pause: duration(
                "retry.backoff.max.ms",
                defaults::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS,
            )?,
        })
    }

    /// Fetches the keys now and after each `refresh.ms`, for ever. The first login at a standby may
    /// come in the very outage that has taken the provider down.
    pub(super) async fn keep_fresh(&self) {
        let mut backoff = self.first_pause;
        loop {
            let wait = match self.renew(self.first_pause).await {
                Ok(_) => {
                    backoff = self.first_pause;
                    self.refresh_after
                }
                Err(error) => {
                    let has_keys = self.cache.get().is_some();
                    tracing::warn!(
                        %error,
                        has_keys,
                        "cannot refresh the identity provider's signing keys"
                    );
                    backoff = (backoff.max(PAUSE_MIN) * 2).min(self.pause);
                    backoff
                }
            };
            tokio::time::sleep(wait.max(PAUSE_MIN)).await;
        }
    }

    /// The keys for a token that names `id`. While the provider fails, the last keys stay in force.
    pub(super) async fn keys(&self, id: Option<&str>) -> Result<Arc<KeySet>, String> {
        match self.cache.get() {
            Some(known) if known.named(id).next().is_some() => Ok(known),
            Some(_) => self.renew(self.pause).await,
            None => self.renew(self.first_pause).await,
        }
    }

    async fn renew(&self, pause: Duration) -> Result<Arc<KeySet>, String> {
        let endpoint = self.endpoint.clone();
        self.cache
            .renew(pause, move || KeySet::fetch(&endpoint))
            .await
    }
}

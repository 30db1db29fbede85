//! Where a client's token comes from (client credentials, a file, or made up for a test cluster),
//! and when it gets a new one. Not here: whether a token is good; the broker says that.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tarn_types::{defaults, now_ms};

use super::endpoint::Endpoint;
use super::jwt::{self, Jwt};
use crate::sasl::aws::percent_encoded;
use crate::sasl::cache::Cache;
use crate::sasl::login::LOGIN_HANDLER;
use crate::sasl::{LoginError, LoginRules, jaas, keys};
use crate::{InvalidKey, Properties, Secret};

pub(in crate::sasl) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SIGNED: &str = "OAuthBearerLoginCallbackHandler";
const UNSECURED: &str = "OAuthBearerUnsecuredLoginCallbackHandler";
const RETRIEVERS: [&str; 3] = [
    "DefaultJwtRetriever",
    "ClientCredentialsJwtRetriever",
    "FileJwtRetriever",
];

/// Between two requests for a token.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a login waits for a new token while the old one would still do.
const RENEWAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// Assumed of a token that does not tell its lifetime.
const LIFETIME_SECONDS_DEFAULT: i64 = 60;

enum Source {
    ClientCredentials {
        endpoint: Endpoint,
        authorization: Secret,
        form: String,
        /// The forms in which a provider may quote the client secret.
        secrets: [Secret; 3],
    },
    File(Endpoint),
    Unsecured {
        claims: Value,
        lifetime_seconds: i64,
    },
}

struct Token {
    text: Secret,
    renew_at_ms: AtomicI64,
    expires_at_ms: i64,
}

pub(in crate::sasl) struct Retriever {
    source: Arc<Source>,
    /// The share of its lifetime after which a token is replaced.
    renew_factor: f64,
    /// `name=value\x01` for each (KIP-342).
    extensions: String,
    cache: Cache<Token>,
}

impl Retriever {
    pub(in crate::sasl) fn new(
        properties: &Properties,
        options: &Properties,
        rules: &LoginRules,
    ) -> Result<Retriever, InvalidKey> {
        keys::class(
            properties,
            "sasl.oauthbearer.jwt.retriever.class",
            &RETRIEVERS,
        )?;
        let handler = keys::class(properties, LOGIN_HANDLER, &[SIGNED, UNSECURED])?;
        let has_claims = options
            .iter()
            .any(|(name, _)| name.starts_with("unsecuredLogin"));
        let endpoint = Endpoint::new(TOKEN_URL, properties, options, rules)?;
        let source = match endpoint.filter(|_| handler != Some(UNSECURED)) {
            Some(endpoint) if endpoint.file().is_some() => Source::File(endpoint),
            Some(endpoint) => client_credentials(endpoint, properties, options)?,
            None if has_claims && handler != Some(SIGNED) => unsecured(options)?,
            None => {
                let reason = "is not set; set it to the identity provider's token endpoint, or to \
                    the file:/// URL of a token file";
                return Err(InvalidKey::new(TOKEN_URL, reason));
            }
        };
        let factor = keys::number(properties, "sasl.login.refresh.window.factor", 0.5..=1.0)?;
        Ok(Retriever {
            // Whoever writes the file decides when there is a new token.
            renew_factor: match source {
                Source::File(_) => 0.0,
                _ => factor.unwrap_or(defaults::SASL_LOGIN_REFRESH_WINDOW_FACTOR),
            },
            source: Arc::new(source),
            extensions: extensions(options)?,
            cache: Cache::new(),
        })
    }

    /// A token that has not expired. While the provider fails, the last one serves to its end.
    pub(in crate::sasl) async fn token(&self) -> Result<Secret, LoginError> {
        let (source, factor) = (self.source.clone(), self.renew_factor);
        let renewal = self.cache.renew(PAUSE, move || source.fetch(factor));
        let outlasts_wait = |token: &Token| {
            now_ms() + 2 * (RENEWAL_WAIT_MAX.as_millis() as i64) < token.expires_at_ms
        };
        let token = match self.cache.get().filter(|known| outlasts_wait(known)) {
            Some(known) if now_ms() < known.renew_at_ms.load(Ordering::Relaxed) => known,
            Some(known) => match tokio::time::timeout(RENEWAL_WAIT_MAX, renewal).await {
                Ok(Ok(new)) => new,
                _ => known,
            },
            None => renewal.await.map_err(LoginError::new)?,
        };
        if token.expires_at_ms <= now_ms() {
            return Err(LoginError::new(format!(
                "the token from {TOKEN_URL} has expired; renew it, or check the clocks"
            )));
        }
        Ok(token.text.clone())
    }

    /// The provider may have withdrawn the token or its key: the next login asks for another one.
    /// If it gets none, this one stays, since other brokers may still take it.
    pub(in crate::sasl) fn token_refused(&self) {
        if let Some(token) = self.cache.get() {
            token.renew_at_ms.store(i64::MIN, Ordering::Relaxed);
        }
    }

    pub(in crate::sasl) fn message(&self, token: &Secret) -> String {
        format!(
            "n,,\x01auth=Bearer {}\x01{}\x01",
            token.expose(),
            self.extensions
        )
    }
}

impl Source {
    /// Blocks.
    fn fetch(&self, renew_factor: f64) -> Result<Token, String> {
        let now_ms = now_ms();
        let (text, lifetime_seconds) = match self {
            Source::ClientCredentials {
                endpoint,
                authorization,
                form,
                secrets,
            } => {
                let answer = endpoint.post_form(authorization, form, secrets)?;
                let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
                let text = answer["access_token"]
                    .as_str()
                    .or(answer["id_token"].as_str());
                (
                    text.unwrap_or_default().to_owned(),
                    answer["expires_in"].as_i64(),
                )
            }
            Source::File(endpoint) => (endpoint.get()?.trim().to_owned(), None),
            Source::Unsecured {
                claims,
                lifetime_seconds,
            } => {
                let mut claims = claims.clone();
                claims["iat"] = json!(now_ms / 1000);
                claims["exp"] = json!(now_ms / 1000 + lifetime_seconds);
                (jwt::unsecured(&claims), None)
            }
        };
        let is_token_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        if text.is_empty() || !text.bytes().all(is_token_byte) {
            return Err(format!("{TOKEN_URL} did not return a bearer token"));
        }
        let lifetime_ms = match Jwt::parse(&text).and_then(|token| token.time_ms("exp")) {
            Some(expiry_ms) => expiry_ms.saturating_sub(now_ms),
            None => lifetime_seconds
                .unwrap_or(LIFETIME_SECONDS_DEFAULT)
                .saturating_mul(1000),
        };
        Ok(Token {
            text: Secret::new(text),
            renew_at_ms: now_ms
                .saturating_add((lifetime_ms as f64 * renew_factor) as i64)
                .into(),
            expires_at_ms: now_ms.saturating_add(lifetime_ms),
        })
    }
}

/// RFC 6749, section 4.4. The keys of Kafka 4.1 come before the JAAS options of earlier releases.
fn client_credentials(
    endpoint: Endpoint,
    properties: &Properties,
    options: &Properties,
) -> Result<Source, InvalidKey> {
    let value = |key, option| properties.get(key).or(options.get(option));
    let encodes = keys::flag(properties, "sasl.oauthbearer.header.urlencode");
    let required = |key, option| match value(key, option) {
        Some(text) if encodes => Ok(percent_encoded(text)),
        Some(text) => Ok(text.to_owned()),
        None => {
            let reason = format!("is not set; set it or the {option} option of sasl.jaas.config");
            Err(InvalidKey::new(key, reason))
        }
    };
    let pair = [
        required(CLIENT_ID, "clientId")?,
        required(CLIENT_SECRET, "clientSecret")?,
    ];
    let mut form = "grant_type=client_credentials".to_owned();
    if let Some(scope) = value("sasl.oauthbearer.scope", "scope") {
        form = format!("{form}&scope={}", percent_encoded(scope));
    }
    let basic = BASE64_STANDARD.encode(pair.join(":"));
    let secret = value(CLIENT_SECRET, "clientSecret").unwrap_or_default();
    Ok(Source::ClientCredentials {
        endpoint,
        authorization: Secret::new(format!("Basic {basic}")),
        secrets: [secret.to_owned(), percent_encoded(secret), basic].map(Secret::new),
        form,
    })
}

/// By the JAAS options of Kafka's unsecured login.
fn unsecured(options: &Properties) -> Result<Source, InvalidKey> {
    let mut claims = json!({});
    for (option, value) in options.iter() {
        match option.split_once('_') {
            Some(("unsecuredLoginStringClaim", name)) => claims[name] = json!(value),
            Some(("unsecuredLoginNumberClaim", name)) => {
                let number = value.parse::<f64>();
                claims[name] =
                    json!(number.map_err(|_| jaas::invalid("a numeric claim is not a number"))?);
            }
            Some(("unsecuredLoginListClaim", name)) => {
                let separator = value.chars().next().unwrap_or_default();
                claims[name] = value.split(separator).skip(1).collect();
            }
            _ => {}
        }
    }
    let lifetime = keys::number(options, "unsecuredLoginLifetimeSeconds", 1..=i32::MAX)?;
    Ok(Source::Unsecured {
        claims,
        lifetime_seconds: lifetime.unwrap_or(3600).into(),
    })
}

fn extensions(options: &Properties) -> Result<String, InvalidKey> {
    let mut pairs = String::new();
    for (option, value) in options.iter() {
        let Some(("extension" | "unsecuredLoginExtension", name)) = option.split_once('_') else {
            continue;
        };
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        if !is_name || name == "auth" || value.contains(char::is_control) {
            return Err(jaas::invalid(
                "an extension must have an alphabetic name other than `auth` and a printable value",
            ));
        }
        pairs.push_str(&format!("{name}={value}\x01"));
    }
    Ok(pairs)
}

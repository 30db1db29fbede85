//! A URL of an identity provider (`https:`, `http:`, `file:`), and reading from it, which blocks.
//! No error quotes what was read (CVE-2025-27817), except the description of an OAuth error
//! response. Not here: what the content means.

use std::fs::File;
use std::time::{Duration, Instant};

use http::request::Builder;
use http::{Request, Response, Uri};
use serde_json::Value;
use tarn_types::defaults;

use crate::sasl::http::{HttpClient, HttpError, proxy_for};
use crate::sasl::{LoginRules, keys};
use crate::{InvalidKey, Properties, Secret, input};

/// Maximum length of a provider's error description in a message.
const DESCRIPTION_CHARS_MAX: usize = 300;
/// The error codes of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "invalid_scope",
    "unauthorized_client",
    "unsupported_grant_type",
];
/// For connecting, and again for reading. A client gives a whole connection ten seconds.
const TIMEOUT_MS_DEFAULT: u64 = 4000;
const TIMEOUT_MS_MAX: u64 = 120_000;

pub(super) struct Endpoint {
    /// Errors name the key, since a URL may hold a password.
    key: &'static str,
    url: String,
    client: HttpClient,
    first_backoff: Duration,
    /// No retry of a token request begins later than this.
    retry_for: Duration,
}

impl Endpoint {
    /// The endpoint that `key` names, if it is set.
    pub(super) fn new(
        key: &'static str,
        properties: &Properties,
        options: &Properties,
        rules: &LoginRules,
    ) -> Result<Option<Endpoint>, InvalidKey> {
        let Some(url) = properties.get(key) else {
            return Ok(None);
        };
        rules.check_url(key, url)?;
        let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
        if !url.starts_with("file:/") && !url.parse().is_ok_and(is_http) {
            return Err(InvalidKey::new(
                key,
                "must be an https://, http:// or file:/// URL",
            ));
        }
        let backoff = |key, default: u64| {
            let set = properties.get(key).and_then(|text| text.parse().ok());
            Duration::from_millis(set.unwrap_or(default).clamp(1, TIMEOUT_MS_MAX))
        };
        let timeout = |key| {
            let set = keys::number(properties, key, 1..=TIMEOUT_MS_MAX)?;
            Ok(Duration::from_millis(set.unwrap_or(TIMEOUT_MS_DEFAULT)))
        };
        Ok(Some(Endpoint {
            key,
            url: url.to_owned(),
            first_backoff: backoff(
                "sasl.login.retry.backoff.ms",
                defaults::SASL_LOGIN_RETRY_BACKOFF_MS,
            ),
            retry_for: backoff(
                "sasl.login.retry.backoff.max.ms",
                defaults::SASL_LOGIN_RETRY_BACKOFF_MAX_MS,
            ),
            client: HttpClient {
                tls: options.clone(),
                connect_timeout: timeout("sasl.login.connect.timeout.ms")?,
                read_timeout: timeout("sasl.login.read.timeout.ms")?,
            },
        }))
    }

    /// The path, if the URL names a file.
    pub(super) fn file(&self) -> Option<&str> {
        self.url.strip_prefix("file:")
    }

    pub(super) fn get(&self) -> Result<String, String> {
        match self.file().map(File::open) {
            Some(Ok(file)) => input::read_value(file)
                .map_err(|error| self.failed(format!("cannot be read: {error}"))),
            Some(Err(error)) => Err(self.failed(format!("cannot be opened: {error}"))),
            None => self.body(self.send(Request::get(&self.url), ""), &[]),
        }
    }

    /// Retries transient failures. An error contains none of the `secrets`.
    pub(super) fn post_form(
        &self,
        authorization: &Secret,
        form: &str,
        secrets: &[Secret],
    ) -> Result<String, String> {
        let (began, mut backoff) = (Instant::now(), self.first_backoff);
        loop {
            let request = Request::post(&self.url)
                .header("Authorization", authorization.expose())
                .header("Accept", "application/json")
                .header("Content-Type", "application/x-www-form-urlencoded");
            let outcome = self.send(request, form);
            let is_retriable = match &outcome {
                Ok(response) => matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504),
                Err(error) => error.is_retriable(),
            };
            if !is_retriable || began.elapsed() + backoff > self.retry_for {
                return self.body(outcome, secrets);
            }
            std::thread::sleep(backoff);
            backoff *= 2;
        }
    }

    /// A sentence with the endpoint as its subject.
    pub(super) fn failed(&self, what: impl std::fmt::Display) -> String {
        format!("{} {what}", self.key)
    }

    fn send(&self, request: Builder, body: &str) -> Result<Response<Vec<u8>>, HttpError> {
        let request = request
            .body(Vec::from(body))
            .map_err(|_| HttpError::InvalidRequest)?;
        self.client.send(&request, proxy_for(request.uri()))
    }

    fn body(
        &self,
        outcome: Result<Response<Vec<u8>>, HttpError>,
        secrets: &[Secret],
    ) -> Result<String, String> {
        let response = outcome.map_err(|error| self.failed(error))?;
        match response.status().as_u16() {
            200 | 201 => Ok(input::decode(response.body())),
            status @ (400 | 401 | 403) => Err(self.failed(format!(
                "rejected the request with HTTP {status}{}; check the client id, secret and scope",
                description(response.body(), secrets)
            ))),
            status => Err(self.failed(format!("returned HTTP {status}"))),
        }
    }
}

/// The code and description of an OAuth error response, each after a colon.
fn description(body: &[u8], secrets: &[Secret]) -> String {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body["error"]
        .as_str()
        .filter(|code| ERROR_CODES.contains(code));
    let is_safe = |text: &&str| !secrets.iter().any(|secret| text.contains(secret.expose()));
    let text = body["error_description"].as_str().filter(is_safe);
    let parts = code.into_iter().chain(text);
    let text = String::from_iter(parts.flat_map(|part| [": ", part]));
    tarn_types::one_line(&text)
        .chars()
        .take(DESCRIPTION_CHARS_MAX)
        .collect()
}

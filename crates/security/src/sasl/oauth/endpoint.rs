//! A URL of an identity provider (`https:`, `http:`, `file:`), and reading from it, which blocks.
//! No redirect is followed, and no error quotes what was read (CVE-2025-27817). Not here: what the
//! content means.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use ureq::Agent;
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::sasl::{LoginRules, jaas, keys};
use crate::tls::{provider, trusted_certificates};
use crate::{InvalidKey, Properties, Secret};

/// Longest token response or key set.
const CONTENT_BYTES_MAX: u64 = 1 << 20;
/// For connecting, and again for reading. A client gives a whole connection ten seconds.
const TIMEOUT_MS_DEFAULT: u64 = 4000;
const TIMEOUT_MS_MAX: u64 = 120_000;

pub(super) struct Endpoint {
    /// Errors name the key, since a URL may hold a password.
    key: &'static str,
    url: String,
    /// Of JAAS: they may name a truststore.
    options: Properties,
    connect_timeout: Duration,
    read_timeout: Duration,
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
                "write an https://, http:// or file:/// URL",
            ));
        }
        let is_unread =
            |name: &str| name.starts_with("ssl.") && !name.starts_with("ssl.truststore.");
        if options.iter().any(|(name, _)| is_unread(name)) {
            return Err(jaas::invalid(
                "of the ssl.* options only ssl.truststore.* are read; take the others out",
            ));
        }
        let timeout = |key| {
            let set = keys::number(properties, key, 1..=TIMEOUT_MS_MAX)?;
            Ok(Duration::from_millis(set.unwrap_or(TIMEOUT_MS_DEFAULT)))
        };
        Ok(Some(Endpoint {
            key,
            url: url.to_owned(),
            options: options.clone(),
            connect_timeout: timeout("sasl.login.connect.timeout.ms")?,
            read_timeout: timeout("sasl.login.read.timeout.ms")?,
        }))
    }

    /// The path, if the URL names a file.
    pub(super) fn file(&self) -> Option<&str> {
        self.url.strip_prefix("file:")
    }

    pub(super) fn get(&self) -> Result<String, String> {
        match self.file().map(std::fs::File::open) {
            Some(Ok(file)) => self.content(file),
            Some(Err(error)) => Err(self.failed(format!("cannot be opened: {error}"))),
            None => self.body(self.agent()?.get(&self.url).call()),
        }
    }

    pub(super) fn post_form(&self, authorization: &Secret, form: &str) -> Result<String, String> {
        let request = self.agent()?.post(&self.url);
        let request = request
            .header("Authorization", authorization.expose())
            .header("Accept", "application/json")
            .content_type("application/x-www-form-urlencoded");
        self.body(request.send(form))
    }

    /// A sentence with the endpoint as its subject.
    pub(super) fn failed(&self, what: impl std::fmt::Display) -> String {
        format!("{} {what}", self.key)
    }

    /// Made for each request: they are minutes apart, and the trusted CAs may have changed.
    fn agent(&self) -> Result<Agent, String> {
        let roots = match self.url.starts_with("http:") {
            true => Vec::new(),
            false => trusted_certificates(&self.options).map_err(|invalid| {
                self.failed(format!(
                    "cannot be trusted: check the option {}",
                    invalid.key
                ))
            })?,
        };
        let roots = roots
            .iter()
            .map(|der| Certificate::from_der(der).to_owned());
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::Specific(Arc::new(roots.collect())))
            .unversioned_rustls_crypto_provider(Arc::new(provider()));
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_connect(Some(self.connect_timeout))
            .timeout_global(Some(self.connect_timeout + self.read_timeout));
        Ok(config.build().into())
    }

    fn body(&self, answer: Result<Response<ureq::Body>, ureq::Error>) -> Result<String, String> {
        let response = answer.map_err(|error| match error {
            ureq::Error::Io(error) => self.failed(format!("cannot be reached: {error}")),
            ureq::Error::Rustls(error) => self.failed(format!("cannot be reached: {error}")),
            ureq::Error::HostNotFound => self.failed("does not resolve"),
            ureq::Error::Timeout(_) => self.failed("did not answer in time"),
            _ => self.failed("gave no HTTP answer"),
        })?;
        match response.status().as_u16() {
            200 | 201 => self.content(response.into_body().into_reader()),
            status @ (400 | 401 | 403) => Err(self.failed(format!(
                "refused the request with HTTP {status}; check client id, secret and scope"
            ))),
            status => Err(self.failed(format!("answered with HTTP {status}"))),
        }
    }

    fn content(&self, reader: impl Read) -> Result<String, String> {
        let mut text = String::new();
        match reader.take(CONTENT_BYTES_MAX + 1).read_to_string(&mut text) {
            Ok(bytes) if bytes as u64 <= CONTENT_BYTES_MAX => Ok(text),
            Ok(_) => Err(self.failed(format!("gave more than {CONTENT_BYTES_MAX} bytes"))),
            Err(error) => Err(self.failed(format!("cannot be read: {}", error.kind()))),
        }
    }
}

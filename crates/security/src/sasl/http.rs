//! The blocking HTTP client for identity providers. It verifies certificates as connections to
//! brokers do, obeys the proxy variables, and follows no redirect.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;
use std::{io, iter, panic, thread};

use http::{Request, Response, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use reqwest::{Client, Proxy, redirect};
use rustls::ClientConfig;

use crate::{InvalidKey, Properties, tls};

/// Maximum size of a response body.
const BODY_BYTES_MAX: u64 = 1 << 20;

/// Why there is no response. The text continues a sentence about the endpoint, and quotes neither
/// a URL nor anything that was received.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("has invalid TLS settings: check the option {}", .0.key)]
    Options(#[from] InvalidKey),
    #[error("cannot be requested: its URL or a header is invalid")]
    InvalidRequest,
    #[error("does not resolve")]
    Unresolved,
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    #[error("cannot be reached: {0}")]
    Tls(rustls::Error),
    #[error("did not respond in time")]
    Timeout,
    #[error("returned more than {BODY_BYTES_MAX} bytes")]
    TooLarge,
    #[error("did not return a valid HTTP response")]
    InvalidResponse,
    #[error("{0} (through the proxy), and {1} (directly)")]
    Proxied(Box<HttpError>, Box<HttpError>),
}

impl HttpError {
    pub(super) fn is_retriable(&self) -> bool {
        !matches!(
            self,
            Self::Options(_) | Self::InvalidRequest | Self::Tls(_) | Self::TooLarge
        )
    }
}

impl From<reqwest::Error> for HttpError {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let causes = iter::successors(error.source(), |cause| next_cause(*cause));
        let cause = causes.last().unwrap_or(&error);
        if let Some(rejection) = cause.downcast_ref::<rustls::Error>() {
            Self::Tls(rejection.clone())
        } else if error.is_builder() {
            Self::InvalidRequest
        } else if error.is_timeout() {
            Self::Timeout
        } else if error.is_dns() {
            Self::Unresolved
        } else if error.is_connect() || cause.is::<io::Error>() {
            Self::Unreachable(cause.to_string())
        } else {
            Self::InvalidResponse
        }
    }
}

/// The `source` of an I/O error skips the error that it wraps.
fn next_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => error.source(),
    }
}

#[derive(Debug)]
pub(super) struct HttpClient {
    /// `ssl.*` configs. Their stores are read for each request, since requests are minutes apart.
    pub(super) tls: Properties,
    pub(super) connect_timeout: Duration,
    pub(super) read_timeout: Duration,
}

impl HttpClient {
    /// If the proxy fails, the request is sent directly: a proxy that is set for the whole host
    /// often cannot reach an internal provider.
    pub(super) fn send(
        &self,
        request: &Request<Vec<u8>>,
        proxy: Option<Proxy>,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let is_https = request.uri().scheme_str() == Some("https");
        let tls = if is_https || proxy.is_some() {
            tls::client_config(&self.tls)?
        } else {
            tls::client_config(&Properties::default())?
        };
        let attempt = |proxy| block_on(self.attempt(request.clone(), &tls, proxy));
        if proxy.is_none() {
            return attempt(None);
        }
        match attempt(proxy) {
            Ok(response) if is_https || response.status().is_success() => Ok(response),
            // Without a tunnel, an error status may be the proxy's own.
            Ok(response) => Ok(attempt(None).unwrap_or(response)),
            Err(proxied) => {
                attempt(None).map_err(|direct| HttpError::Proxied(proxied.into(), direct.into()))
            }
        }
    }

    async fn attempt(
        &self,
        request: Request<Vec<u8>>,
        tls: &ClientConfig,
        proxy: Option<Proxy>,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let builder = Client::builder()
            .tls_backend_preconfigured(tls.clone())
            .user_agent(concat!("tarn/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .connect_timeout(self.connect_timeout)
            .timeout(self.connect_timeout + self.read_timeout);
        let client = match proxy {
            Some(proxy) => builder.proxy(proxy).build()?,
            None => builder.no_proxy().build()?,
        };
        // Unlike a conversion of the request, the builder sends a user and password in the URL.
        let (head, content) = request.into_parts();
        let request = client.request(head.method, head.uri.to_string());
        let mut received = request.headers(head.headers).body(content).send().await?;
        let mut body = Vec::new();
        while let Some(chunk) = received.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() as u64 > BODY_BYTES_MAX {
                return Err(HttpError::TooLarge);
            }
        }
        Ok(Response::from(received).map(|_| body))
    }
}

/// Uses a new thread, because the calling one may already be inside a runtime.
fn block_on<T: Send>(
    request: impl Future<Output = Result<T, HttpError>> + Send,
) -> Result<T, HttpError> {
    let no_resources = |error: io::Error| HttpError::Unreachable(error.to_string());
    let run = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().map_err(no_resources)?;
        let outcome = runtime.block_on(request);
        // A name lookup cannot be cancelled, and must not extend the timeout.
        runtime.shutdown_background();
        outcome
    };
    thread::scope(|scope| {
        let spawned = thread::Builder::new().spawn_scoped(scope, run);
        let joined = spawned.map_err(no_resources)?.join();
        joined.unwrap_or_else(|cause| panic::resume_unwind(cause))
    })
}

/// The HTTP proxy that the environment names for `uri`, by the rules of the bucket's client.
pub(super) fn proxy_for(uri: &Uri) -> Option<Proxy> {
    proxy_by(&Matcher::from_env(), uri)
}

fn proxy_by(rules: &Matcher, uri: &Uri) -> Option<Proxy> {
    let host = uri.host()?;
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback =
        host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback());
    // A plaintext request to a sidecar must not leave the host.
    if is_loopback && uri.scheme_str() == Some("http") {
        return None;
    }
    let found = rules.intercept(uri)?;
    // The client cannot speak SOCKS, and would send an HTTP request to such a proxy.
    if !matches!(found.uri().scheme_str(), Some("http" | "https")) {
        return None;
    }
    let proxy = Proxy::all(found.uri().to_string()).ok()?;
    Some(match found.basic_auth() {
        Some(header) => proxy.custom_http_auth(header.clone()),
        None => proxy,
    })
}

#[cfg(test)]
mod tests;

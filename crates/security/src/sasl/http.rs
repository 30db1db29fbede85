//! The blocking HTTP client for identity providers. It verifies certificates as connections to
//! brokers do, obeys the proxy variables, and follows no redirect.

use std::io::{ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::http::{Request, Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Proxy};

use crate::{InvalidKey, Properties, tls};

/// Maximum size of a response body.
pub(super) const BODY_BYTES_MAX: u64 = 1 << 20;

/// Why there is no response. The text continues a sentence about the endpoint, and quotes neither
/// a URL nor anything that was received.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("has invalid TLS settings: check the option {}", .0.key)]
    Options(#[from] InvalidKey),
    #[error("{}", describe(.0))]
    Direct(#[from] ureq::Error),
    #[error("{} (through the proxy), and {} (directly)", describe(.0), describe(.1))]
    Proxied(Box<ureq::Error>, Box<ureq::Error>),
}

impl HttpError {
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            // A rejected certificate is invalid data.
            Self::Direct(ureq::Error::Io(error)) => error.kind() != ErrorKind::InvalidData,
            Self::Direct(ureq::Error::BodyExceedsLimit(_)) | Self::Options(_) => false,
            Self::Direct(_) | Self::Proxied(..) => true,
        }
    }
}

fn describe(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => format!("cannot be reached: {error}"),
        ureq::Error::ConnectProxyFailed(reason) => format!("cannot be reached: {reason}"),
        ureq::Error::HostNotFound => "does not resolve".to_owned(),
        ureq::Error::Timeout(_) => "did not respond in time".to_owned(),
        ureq::Error::BodyExceedsLimit(_) => format!("returned more than {BODY_BYTES_MAX} bytes"),
        _ => "did not return a valid HTTP response".to_owned(),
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
        let needs_tls = proxy.is_some() || request.uri().scheme_str() == Some("https");
        let tls = needs_tls
            .then(|| tls::client_config(&self.tls))
            .transpose()?;
        let attempt = |proxy| self.attempt(request.clone(), TlsConnector(tls.clone()), proxy);
        match proxy {
            None => Ok(attempt(None)?),
            Some(_) => attempt(proxy).or_else(|proxied| {
                attempt(None).map_err(|direct| HttpError::Proxied(proxied.into(), direct.into()))
            }),
        }
    }

    fn attempt(
        &self,
        request: Request<Vec<u8>>,
        tls: TlsConnector,
        proxy: Option<Proxy>,
    ) -> Result<Response<Vec<u8>>, ureq::Error> {
        let config = Agent::config_builder()
            .proxy(proxy)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_connect(Some(self.connect_timeout))
            .timeout_global(Some(self.connect_timeout + self.read_timeout));
        let connector = ().chain(ConnectProxyConnector::default());
        let connector = connector.chain(TcpConnector::default()).chain(tls);
        let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
        let response = match request.method() == "GET" {
            true => agent.run(request.map(drop)),
            false => agent.run(request),
        };
        let (head, body) = response?.into_parts();
        let body = body
            .into_with_config()
            .limit(BODY_BYTES_MAX)
            .read_to_vec()?;
        Ok(Response::from_parts(head, body))
    }
}

/// The HTTP proxy that the environment names for `uri`.
pub(super) fn proxy_for(uri: &Uri) -> Option<Proxy> {
    let host = uri.host()?.trim_matches(['[', ']']);
    let is_loopback = host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    // A plaintext request to a sidecar must not leave the host.
    if is_loopback && uri.scheme_str() == Some("http") {
        return None;
    }
    // ureq evaluates NO_PROXY, but takes the first proxy variable whatever the scheme.
    if Proxy::try_from_env()?.is_no_proxy(uri) {
        return None;
    }
    let names = [
        format!("{}_proxy", uri.scheme_str()?),
        "all_proxy".to_owned(),
    ];
    let names = names
        .into_iter()
        .flat_map(|name| [name.clone(), name.to_uppercase()]);
    let urls = names.filter_map(|name| std::env::var(name).ok());
    urls.filter(|url| !url.starts_with("socks"))
        .find_map(|url| Proxy::new(&url).ok())
}

/// ureq's own connector takes root certificates, but no verifier.
#[derive(Debug)]
struct TlsConnector(Option<Arc<ClientConfig>>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        if !details.needs_tls() {
            return Ok(chained.map(Either::A));
        }
        let (plain, config) = chained
            .zip(self.0.clone())
            .ok_or(ureq::Error::ConnectionFailed)?;
        let host = details
            .uri
            .host()
            .unwrap_or_default()
            .trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
        let session = ClientConnection::new(config, name).map_err(std::io::Error::other)?;
        let socket = TransportAdapter::new(plain.boxed(), details.current_time.clone());
        let sizes = details.config;
        Ok(Some(Either::B(TlsTransport {
            stream: StreamOwned::new(session, socket),
            buffers: LazyBuffers::new(sizes.input_buffer_size(), sizes.output_buffer_size()),
        })))
    }
}

/// The handshake is part of the first write.
struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, bytes: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..bytes])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(bytes);
        Ok(bytes > 0)
    }

    /// No connection is reused.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

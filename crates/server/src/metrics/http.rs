//! The HTTP listener: who may ask, for what, and for how long. A connection carries one request, so
//! that one deadline bounds handshake, head and response. Not here: what the answers say.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tarn_security::{Secret, SecurityProtocol};
use tarn_transport::{Incoming, Listener, SocketOptions};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Monitored;
use super::scrape::Format;
use crate::config::{METRICS_LISTENER_NAME, keys};
use crate::log_limit::LogLimit;
use crate::net::listener::{ConnectionCaps, ConnectionCounter, accept_loop};

/// Longest head of a request; a longer one is answered with 431. No body is read.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// New connections a second; further ones wait in the backlog. This also slows who guesses.
const CONNECTIONS_PER_SECOND_MAX: u32 = 100;

/// Accepts connections until `stop`.
pub(super) fn serve(
    socket: Listener,
    monitored: &Arc<Monitored>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) {
    let config = &monitored.config;
    let total = config.number(keys::METRICS_MAX_CONNECTIONS) as usize;
    let time_max = Duration::from_millis(config.number(keys::METRICS_REQUEST_TIMEOUT_MS) as u64);
    let counter = ConnectionCounter::new(ConnectionCaps {
        total,
        // One address cannot shut out the probes that decide about a restart.
        per_ip: total / 2,
        overrides: Default::default(),
        per_second: CONNECTIONS_PER_SECOND_MAX,
        listeners: Default::default(),
    });
    let (monitored, connections, cut) = (monitored.clone(), tasks.clone(), stop.clone());
    let accepted = move |incoming, peer, permit| {
        let work = connection(incoming, peer, monitored.clone());
        connections.spawn(cut.clone().run_until_cancelled_owned(async move {
            let _permit = permit;
            tokio::time::timeout(time_max, work).await
        }));
    };
    let name = Arc::from(METRICS_LISTENER_NAME);
    tasks.spawn(accept_loop(socket, name, counter, stop.clone(), accepted));
}

async fn connection(incoming: Incoming, peer: SocketAddr, monitored: Arc<Monitored>) {
    let options = SocketOptions::default();
    let listener = (METRICS_LISTENER_NAME, SecurityProtocol::Ssl);
    let transport = match monitored.tls.handshake(METRICS_LISTENER_NAME) {
        Some(handshake) => match handshake.run(incoming, peer, listener, options).await {
            Some((transport, _)) => transport,
            None => return,
        },
        None => incoming.plain(&options),
    };
    let service = service_fn(|request: Request<hyper::body::Incoming>| {
        let response = respond(request.into_parts().0, peer, monitored.clone());
        async { Ok::<_, Infallible>(response.await) }
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .header_read_timeout(None)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(transport), service);
    if let Err(error) = served.await {
        tracing::debug!(%peer, %error, "HTTP connection closed");
    }
}

async fn respond(request: Parts, peer: SocketAddr, monitored: Arc<Monitored>) -> Response<String> {
    if ![Method::GET, Method::HEAD].contains(&request.method) {
        let response = line(StatusCode::METHOD_NOT_ALLOWED, "use GET");
        return with_header(response, header::ALLOW, "GET, HEAD");
    }
    match request.uri.path() {
        // A node that cannot go on ends by itself; one that answers needs no restart.
        "/healthz" => line(StatusCode::OK, "ok"),
        "/readyz" => match monitored.readiness() {
            Ok(()) => line(StatusCode::OK, "ok"),
            Err(reason) => line(StatusCode::SERVICE_UNAVAILABLE, reason),
        },
        "/metrics" => metrics(&request.headers, peer, monitored).await,
        _ => line(StatusCode::NOT_FOUND, "try /metrics, /healthz or /readyz"),
    }
}

async fn metrics(
    headers: &HeaderMap,
    peer: SocketAddr,
    monitored: Arc<Monitored>,
) -> Response<String> {
    static FAILURES: LogLimit = LogLimit::new();
    let wanted = monitored.config.metrics_login();
    if wanted.is_some() && login_of(headers) != wanted {
        if let Some(suppressed) = FAILURES.pass() {
            let listener = METRICS_LISTENER_NAME;
            tracing::warn!(%peer, listener, suppressed, "authentication failed");
        }
        let response = line(StatusCode::UNAUTHORIZED, "user name and password required");
        return with_header(response, header::WWW_AUTHENTICATE, "Basic realm=\"tarn\"");
    }
    let format = match headers.get(header::ACCEPT).map(HeaderValue::to_str) {
        Some(Ok(types)) if types.contains("application/openmetrics-text") => Format::OpenMetrics,
        _ => Format::Prometheus,
    };
    match monitored.scrape(format).await {
        Some(text) => with_header(
            Response::new(text),
            header::CONTENT_TYPE,
            format.content_type(),
        ),
        None => line(
            StatusCode::INTERNAL_SERVER_ERROR,
            "the scrape failed; see the node's log",
        ),
    }
}

/// `USER:PASSWORD` of basic authentication (RFC 7617).
fn login_of(headers: &HeaderMap) -> Option<Secret> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = value.split_once(' ')?;
    let pair = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| Secret::new(pair))
}

fn line(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(format!("{text}\n"));
    *response.status_mut() = status;
    with_header(response, header::CONTENT_TYPE, "text/plain; charset=utf-8")
}

fn with_header(
    mut response: Response<String>,
    name: HeaderName,
    value: &'static str,
) -> Response<String> {
    let value = HeaderValue::from_static(value);
    response.headers_mut().insert(name, value);
    response
}

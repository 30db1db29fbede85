//! What the metrics listener serves, and to whom. Not here: what the answers say.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use tarn_security::Secret;
use tarn_transport::Listener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Monitored;
use super::scrape::Format;
use crate::config::{METRICS_LISTENER_NAME, keys};
use crate::log_limit::LogLimit;
use crate::net::http::HttpListener;

/// Accepts connections until `stop`. No request body is read.
pub(super) fn serve(
    socket: Listener,
    monitored: &Arc<Monitored>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) {
    let (config, monitored) = (&monitored.config, monitored.clone());
    let listener = HttpListener {
        name: METRICS_LISTENER_NAME,
        socket,
        handshake: monitored.tls.handshake(METRICS_LISTENER_NAME),
        connections_max: config.number(keys::METRICS_MAX_CONNECTIONS) as usize,
        time_max: Duration::from_millis(config.number(keys::METRICS_REQUEST_TIMEOUT_MS) as u64),
    };
    listener.serve(tasks, stop, move |request, peer| {
        respond(request.into_parts().0, peer, monitored.clone())
    });
}

async fn respond(request: Parts, peer: SocketAddr, monitored: Arc<Monitored>) -> Response<String> {
    if ![Method::GET, Method::HEAD].contains(&request.method) {
        let response = line(StatusCode::METHOD_NOT_ALLOWED, "use GET");
        return with_header(response, header::ALLOW, "GET, HEAD");
    }
    match request.uri.path() {
        // A node that cannot go on ends by itself; one that answers needs no restart.
        "/healthz" => line(StatusCode::OK, "ok"),
        "/readyz" => readiness(request.uri.query().unwrap_or_default(), &monitored),
        "/metrics" => metrics(&request.headers, peer, monitored).await,
        _ => line(StatusCode::NOT_FOUND, "try /metrics, /healthz or /readyz"),
    }
}

fn readiness(query: &str, monitored: &Monitored) -> Response<String> {
    let asked = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("listener="));
    let mut listeners = monitored.config.listeners.iter();
    let readiness = match asked.map(str::to_ascii_uppercase) {
        None => monitored.readiness(),
        Some(name) if listeners.any(|own| own.name == name) => monitored.listener_readiness(&name),
        Some(_) => {
            return line(
                StatusCode::NOT_FOUND,
                "this node has no such broker listener",
            );
        }
    };
    match readiness {
        Ok(()) => line(StatusCode::OK, "ok"),
        Err(reason) => line(StatusCode::SERVICE_UNAVAILABLE, reason),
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

//! The HTTP client for S3. A request may take any time, but fails when no bytes move.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use http_body_util::{BodyExt, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::{Body, Request, Url};
use tokio::sync::Notify;
use tokio::time::timeout;

/// It includes the time in which the socket's buffer drains after the last piece of an upload.
const STALL_MAX: Duration = Duration::from_secs(60);
const PIECE_BYTES: usize = 256 << 10;
const CHECKSUM_HEADERS: [&str; 2] = ["x-amz-checksum-crc64nvme", "x-amz-checksum-sha256"];

/// Marks a response that repeats the checksum of its request. A store that does not know the
/// algorithm may ignore the header.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChecksumConfirmed;

#[derive(Debug, thiserror::Error)]
#[error("no bytes were transferred for {STALL_MAX:?}")]
struct Stalled;

fn stalled() -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, Stalled)
}

/// Sends one request. The client of `object_store` would not show how much of a body it has sent.
#[async_trait::async_trait]
pub(crate) trait Network: Debug + Send + Sync {
    async fn send(&self, request: Request) -> Result<HttpResponse, HttpError>;
}

#[async_trait::async_trait]
impl Network for reqwest::Client {
    async fn send(&self, request: Request) -> Result<HttpResponse, HttpError> {
        // This kind is retried. Every request may be repeated, because no name gets other content.
        let failed =
            |error: reqwest::Error| HttpError::new(HttpErrorKind::Request, error.without_url());
        let mut received = self.execute(request).await.map_err(failed)?;
        let status = received.status();
        let headers = std::mem::take(received.headers_mut());
        let body = Body::from(received).map_err(failed);
        let mut response = HttpResponse::new(HttpResponseBody::new(body));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}

/// Notifies `sent` whenever the connection has room for another piece of an upload.
async fn in_pieces(body: HttpRequestBody, sent: Arc<Notify>) -> Result<Body, HttpError> {
    // Only an upload has a length header of its own, without which pieces would be sent chunked.
    if let Some(bytes) = body.as_bytes() {
        return Ok(bytes.clone().into());
    }
    let mut rest = body.collect().await?.to_bytes();
    let pieces = std::iter::from_fn(move || {
        sent.notify_one();
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        (!piece.is_empty()).then_some(Ok::<_, HttpError>(piece))
    });
    Ok(Body::wrap_stream(stream::iter(pieces)))
}

fn until_stalled(body: HttpResponseBody) -> HttpResponseBody {
    let frames = stream::unfold(body, |mut body| async move {
        let frame = match timeout(STALL_MAX, body.frame()).await {
            Ok(frame) => frame?,
            Err(_) => Err(stalled()),
        };
        Some((frame, body))
    });
    HttpResponseBody::new(StreamBody::new(stream::StreamExt::fuse(frames)))
}

#[derive(Clone, Debug)]
pub(crate) struct Transport(pub Arc<dyn Network>);

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let header = |name| Some((name, head.headers.get(name)?.clone()));
        let checksum = CHECKSUM_HEADERS.into_iter().find_map(header);
        let sent = Arc::new(Notify::new());
        let url = Url::parse(&head.uri.to_string());
        let url = url.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let mut request = Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        *request.body_mut() = Some(in_pieces(body, sent.clone()).await?);
        let stall = async { while timeout(STALL_MAX, sent.notified()).await.is_ok() {} };
        let mut response = tokio::select! {
            biased;
            response = self.0.send(request) => response?,
            () = stall => return Err(stalled()),
        };
        if checksum.is_some_and(|(name, value)| response.headers().get(name) == Some(&value)) {
            response.extensions_mut().insert(ChecksumConfirmed);
        }
        Ok(response.map(until_stalled))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

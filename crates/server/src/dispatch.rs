//! From a frame to an answer: header, version check, the one table of routes, and the fall-back
//! forms of errors.
//!
//! Versions come from `tarn_wire::apis`; an API without a route here is not announced. Not here:
//! what an API does (`handlers`).

mod connection;
pub(crate) mod failures;
mod metering;
mod overtaking;
mod produce_pace;
mod refused_batches;
mod rejected_versions;
mod response_writer;
mod routes;

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tarn_security::acl::Rights;
use tarn_types::BoxFuture;
use tarn_wire::messages::FetchRequest;
use tarn_wire::{
    ApiKey, ErrorCode, ErrorForm, Frame, Message, Reader, Request, Str, VersionRange, WireError,
};

use crate::log_limit::LogLimit;
use crate::metrics::requests::ApiCounters;
use crate::net::budget::Charge;
use crate::net::meter::Size;
use crate::node::Node;
use crate::quotas::Account;

pub(crate) use connection::{ConnectionContext, ListenerContext};
pub(crate) use refused_batches::RefusedBatches;
pub(crate) use response_writer::ResponseWriter;
pub(crate) use routes::ROUTES;

/// What a handler gives back.
pub(crate) enum Answer {
    /// A whole frame.
    Ready(Frame),
    /// A frame that needs something first, without holding up the requests behind it. `Ok(None)` =
    /// no answer; `Err` = close.
    Later(BoxFuture<'static, Result<Option<Frame>, &'static str>>),
    /// The request wants no answer.
    Nothing,
}

/// Why a request gets no answer; the connection is closed, as Kafka does.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("invalid request header: {0}")]
    Header(WireError),
    #[error("{key} version {version} is not supported")]
    Unsupported { key: ApiKey, version: i16 },
    #[error(
        "the arrays in {key} version {version} have more than {max} elements (request.max.elements)"
    )]
    Elements {
        key: ApiKey,
        version: i16,
        max: usize,
    },
    #[error("invalid request body for {key} version {version}: {error}")]
    Body {
        key: ApiKey,
        version: i16,
        error: WireError,
    },
    #[error("failed to encode the response to {key} version {version}: {error}")]
    Encode {
        key: ApiKey,
        version: i16,
        error: WireError,
    },
    #[error("{0}")]
    Close(&'static str),
}

impl Refusal {
    /// The limit of log lines of this kind.
    pub(crate) fn log_limit(&self) -> &'static LogLimit {
        static LIMITS: [LogLimit; 6] = [const { LogLimit::new() }; 6];
        match self {
            Refusal::Header(_) => &LIMITS[0],
            Refusal::Unsupported { .. } => &LIMITS[1],
            Refusal::Body { .. } => &LIMITS[2],
            Refusal::Encode { .. } => &LIMITS[3],
            Refusal::Close(_) => &LIMITS[4],
            Refusal::Elements { .. } => &LIMITS[5],
        }
    }
}

/// One request, without its body.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) key: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) client_id: Option<Str>,
    pub(crate) connection: Arc<ConnectionContext>,
    /// `request.max.elements`.
    elements_max: usize,
    /// Its row of [`ROUTES`] and when it began; `None` = it is not counted.
    counted: Option<(usize, Instant)>,
    /// `None` if it is exempt from quotas, or the cluster has none.
    pub(crate) account: Option<Arc<Account>>,
}

/// A request ends with its `Call`: answered, without an answer, or given up.
impl Drop for Call {
    fn drop(&mut self) {
        if let Some((counters, (_, begun))) = self.counters().zip(self.counted) {
            counters.durations.observe(begun.elapsed());
        }
    }
}

/// The requests of a login have no lists; this is for tagged fields.
const LOGIN_ELEMENTS_MAX: usize = 16;

impl Call {
    /// A request of a login, which goes past the routes; `None` when the frame holds no `R`.
    pub(crate) fn of_login<R: Request>(
        connection: &Arc<ConnectionContext>,
        frame: Bytes,
    ) -> Option<(Call, R)> {
        let (header, body) = tarn_wire::decode_request_header(frame).ok()?;
        if header.key != R::KEY || !R::VERSIONS.contains(header.version) {
            return None;
        }
        let call = Call {
            key: header.key,
            version: header.version,
            correlation_id: header.correlation_id,
            client_id: None,
            connection: connection.clone(),
            elements_max: LOGIN_ELEMENTS_MAX,
            counted: None,
            account: None,
        };
        let request = call.decode(body).ok()?;
        Some((call, request))
    }

    /// Counts `bytes` more of the answer, before they are encoded and kept. The code is for the
    /// part that then stays out of the answer.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), ErrorCode> {
        /// The structs and their encoding together take about this many times the encoded size.
        const DECODED_FACTOR: usize = 5;
        self.charge(Size {
            bytes,
            memory: bytes.saturating_mul(DECODED_FACTOR),
        })
    }

    /// As [`Call::reserve`], for a part that goes straight into a [`ResponseWriter`].
    pub(crate) fn reserve_encoded(&self, bytes: usize) -> Result<(), ErrorCode> {
        self.charge(Size::encoded(bytes))
    }

    fn charge(&self, size: Size) -> Result<(), ErrorCode> {
        let refusals = &self.connection.listener.counters.responses_over_budget;
        let taken = self.connection.meter.take(size);
        taken.inspect_err(|_| refusals.add(1))
    }

    /// The counters of its API, if it is counted.
    pub(crate) fn counters(&self) -> Option<&ApiCounters> {
        self.connection.listener.counters.apis.get(self.counted?.0)
    }

    /// The client's id, empty when it gave none.
    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// Logs that this request fails because of its version.
    pub(crate) fn log_rejected_version(&self, node: &Node, reason: &dyn Display) {
        let client_id = self.client_id();
        rejected_versions::log(
            node,
            &self.connection,
            self.key,
            self.version,
            client_id,
            reason,
        );
    }

    /// `ThrottleTimeMs` of a response that is encoded now.
    fn throttle_time_ms(&self) -> i32 {
        let left = |account: &Account| account.throttle_time_ms(tokio::time::Instant::now());
        self.account.as_deref().map_or(0, left)
    }

    /// Encodes a response in the version that was asked. What cannot be said in it becomes an
    /// answer that tells an error.
    pub(crate) fn encode<M: Message + ErrorForm>(&self, response: &M) -> Result<Frame, Refusal> {
        let (key, version) = (self.key, self.version);
        let code = ErrorCode::UNKNOWN_SERVER_ERROR;
        let mut throttled;
        let response = match self.throttle_time_ms() {
            0 => response,
            ms => {
                throttled = response.clone();
                throttled.set_throttle_time_ms(ms);
                &throttled
            }
        };
        let (frame, failed) =
            tarn_wire::answer_frame(key, self.correlation_id, version, response, code)
                .map_err(|error| self.not_encoded(error))?;
        if let Some(counters) = self.counters() {
            counters.response_bytes.add(frame.len);
            match failed {
                None => response.each_error(&mut counters.error_counter()),
                Some(_) => counters.error_counter()(code),
            }
        }
        if let Some(error) = failed {
            failures::report(key, version, &error);
        }
        Ok(frame)
    }

    /// The refusal that is left when not even an error can be encoded.
    pub(crate) fn not_encoded(&self, error: WireError) -> Refusal {
        failures::report(self.key, self.version, &error);
        Refusal::Encode {
            key: self.key,
            version: self.version,
            error,
        }
    }

    /// Decodes the body. Bytes behind a stock body are ignored, as Kafka does.
    pub(crate) fn decode<R: Request>(&self, body: Bytes) -> Result<R, Refusal> {
        let mut reader = Reader::with_elements_max(body, self.elements_max);
        let (key, version) = (self.key, self.version);
        R::decode(&mut reader, version).map_err(|error| match error {
            WireError::ElementsOverLimit { max } => Refusal::Elements { key, version, max },
            error => Refusal::Body {
                key,
                version,
                error,
            },
        })
    }
}

/// How an answer comes that may have to be waited for.
pub(crate) type Deciding = BoxFuture<'static, Result<Answer, Refusal>>;

/// The outcome of a handler that decides at once when it can.
pub(crate) enum Decision {
    /// It could.
    Made(Answer),
    /// The decision takes time on other threads.
    Pending(Deciding),
}

/// What a route does with a body.
pub(crate) enum Run {
    /// Mostly decided without waiting for anything. The handler checks the rights.
    Now(fn(&Arc<Node>, Rights, Call, Bytes) -> Result<Decision, Refusal>),
    /// May wait before it is decided.
    Waiting(fn(Arc<Node>, Call, Bytes) -> Deciding),
}

/// One row: an API that is implemented.
pub(crate) struct Route {
    pub(crate) key: ApiKey,
    pub(crate) run: Run,
    /// Highest version accepted beyond the announced ones (unstable versions of peers).
    pub(crate) accepted_max: Option<i16>,
}

impl Route {
    /// Versions to announce on a listener; `None` when the API does not belong there now.
    pub(crate) fn announced(
        &self,
        node: &Node,
        mirror_enabled: bool,
        controller: bool,
    ) -> Option<VersionRange> {
        let api = self.key.api()?;
        let served = if controller {
            api.listeners.controller
        } else {
            api.listeners.broker
        };
        if !served || (api.flags.mirror && !mirror_enabled) {
            return None;
        }
        let mut versions = api.versions;
        if self.key == ApiKey::CREATE_TOPICS && mirror_enabled {
            versions.max = CREATE_TOPICS_WITH_MIRROR;
        }
        // The metadata log is never converted.
        if self.key == ApiKey::FETCH && controller {
            versions.min = FetchRequest::VERSIONS.min;
        }
        // The only API of Kafka 4.3 with an unstable version.
        if self.key == ApiKey::INIT_PRODUCER_ID && node.live.offers_unstable {
            versions.max = api.codec().max;
        }
        Some(versions)
    }

    fn accepts(&self, version: i16, node: &Node, controller: bool) -> bool {
        let Some(mut versions) = self.announced(node, node.mirror_enabled(), controller) else {
            return false;
        };
        versions.max = versions.max.max(self.accepted_max.unwrap_or(versions.max));
        let codec = self.key.api().map_or(versions, |api| api.codec());
        versions.contains(version) && codec.contains(version)
    }
}

/// The version of CreateTopics that carries `MirrorInfo`.
pub(crate) const CREATE_TOPICS_WITH_MIRROR: i16 = 8;

/// Whether the request in this frame may wait for something that only others can bring about, so
/// that it ends when its client hangs up. No change is cut short: the acknowledgements of a
/// ShareFetch are written by another task.
pub(crate) fn waits(frame: &[u8]) -> bool {
    let Some(key) = frame.first_chunk() else {
        return false;
    };
    matches!(
        ApiKey(i16::from_be_bytes(*key)),
        ApiKey::FETCH
            | ApiKey::SHARE_FETCH
            | ApiKey::JOIN_GROUP
            | ApiKey::SYNC_GROUP
            | ApiKey::RELAY_MESSAGES
    )
}

/// Whether the request in this frame is decided without waiting for anything, so that an answer in
/// front of it may be held back and leave together with its own.
pub(crate) fn is_decided_at_once(frame: &[u8]) -> bool {
    frame.starts_with(&ApiKey::PRODUCE.0.to_be_bytes())
}

/// The outcome of a request that does not close its connection.
pub(crate) struct Handled {
    pub(crate) answer: Answer,
    /// The memory that the answer was charged with.
    pub(crate) charge: Option<Charge>,
    /// A quota was exceeded: no further request is read before this.
    pub(crate) muted_until: Option<tokio::time::Instant>,
}

/// The response to an ApiVersions request of a future version. It may have a header nobody knows:
/// what is needed stands at fixed places.
fn future_api_versions(
    node: &Node,
    connection: &Arc<ConnectionContext>,
    frame: &Bytes,
) -> Option<Result<Frame, Refusal>> {
    let (ApiKey::API_VERSIONS, version, correlation_id) = tarn_wire::peek_request(frame)? else {
        return None;
    };
    let versions = ApiKey::API_VERSIONS.api().map(|api| api.versions);
    if versions.is_some_and(|versions| versions.contains(version)) {
        return None;
    }
    let call = Call {
        key: ApiKey::API_VERSIONS,
        version: 0,
        correlation_id,
        client_id: None,
        connection: connection.clone(),
        elements_max: node.live.elements_max,
        counted: None,
        account: None,
    };
    Some(call.encode(&crate::handlers::api_versions::unsupported()))
}

/// Whether clients of this API expect NOT_CONTROLLER.
fn is_administrative(key: ApiKey) -> bool {
    key.api().is_some_and(|api| api.flags.forwarded)
}

/// Rejects a broker's request that a later one has overtaken.
fn reject_if_late(node: &Node, call: &Call, header_tags: Vec<(u32, Bytes)>) -> Result<(), Refusal> {
    if header_tags.is_empty()
        || !node.may_be_broker(call)
        || node.late_requests.admits(&header_tags)
    {
        return Ok(());
    }
    Err(Refusal::Close(
        "a later request of the same broker has overtaken this one",
    ))
}

/// Answers one frame.
pub(crate) async fn handle(
    node: &Arc<Node>,
    connection: &Arc<ConnectionContext>,
    frame: Bytes,
) -> Result<Handled, Refusal> {
    if let Some(response) = future_api_versions(node, connection, &frame) {
        return Ok(Handled {
            answer: Answer::Ready(response?),
            charge: None,
            muted_until: None,
        });
    }
    let frame_bytes = (size_of::<i32>() + frame.len()) as u64;
    let (header, body) = tarn_wire::decode_request_header(frame).map_err(Refusal::Header)?;
    let (key, version) = (header.key, header.version);
    let route = ROUTES.iter().enumerate().find(|(_, r)| r.key == key);
    let Some((row, route)) =
        route.filter(|(_, route)| route.accepts(version, node, connection.listener.controller))
    else {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let reason = "this listener does not serve it";
        rejected_versions::log(node, connection, key, version, client_id, &reason);
        return Err(Refusal::Unsupported { key, version });
    };
    // Detached: a client id must not keep the whole frame in memory, nor stand in the way of
    // changing it in place.
    let client_id = header.client_id.as_ref().map(Str::detach);
    drop(header.client_id);
    let mut call = Call {
        key,
        version,
        correlation_id: header.correlation_id,
        client_id,
        connection: connection.clone(),
        elements_max: node.live.elements_max,
        counted: connection.listener.counters.apis.get(row).map(|counters| {
            counters.request_bytes.add(frame_bytes);
            (row, Instant::now())
        }),
        account: None,
    };
    reject_if_late(node, &call, header.unknown_tagged)?;
    if node.quotas.limit_requests() {
        call.account = metering::open(node, &call, frame_bytes);
    }
    let account = call.account.clone();
    let handler = pin!(async move {
        match route.run {
            Run::Now(run) => match run(node, node.rights(&call), call, body)? {
                Decision::Made(answer) => Ok(answer),
                Decision::Pending(decision) => decision.await,
            },
            Run::Waiting(run) if is_administrative(key) => {
                tarn_controller::for_client(run(node.clone(), call, body)).await
            }
            Run::Waiting(run) => run(node.clone(), call, body).await,
        }
    });
    let (answer, muted_until) = match &account {
        None => (handler.await, None),
        Some(account) => metering::run(account, handler).await,
    };
    let charge = connection.meter.finish();
    Ok(Handled {
        answer: answer?,
        charge,
        muted_until,
    })
}

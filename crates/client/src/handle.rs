//! One connection to one broker, shared by many users.
//!
//! A task of its own writes requests as they come and hands answers back in the order of the
//! requests. The task ends with the last clone of the handle, or when the connection breaks;
//! whoever waits then gets an error at once. When a new login is due, requests wait until the
//! earlier ones are answered and the task has logged in.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tarn_transport::Transport;
use tarn_types::LeaderEpoch;
use tarn_wire::{ApiKey, Frame, Request, Str, VersionRange, decode_response_header};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::connection::{Connection, LoginSession, decode, encode, encode_raw, write_frame};
use crate::inbound::Inbound;
use crate::versions::Versions;
use crate::{ClientError, LeaderView, Peer, Result};

/// Requests that may wait to be written.
const QUEUE_MAX: usize = 64;
/// Requests that may wait for an answer.
const IN_FLIGHT_MAX: usize = 1024;
/// The handshake and the login used the first few.
const CORRELATION_ID_FIRST: i32 = 8;

/// A shared connection. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    shared: Arc<Shared>,
    leaders: Option<LeaderView>,
}

#[derive(Debug)]
struct Shared {
    peer: Peer,
    versions: Versions,
    client_id: Str,
    request_timeout: Duration,
    next_correlation_id: AtomicI32,
    calls: mpsc::Sender<Call>,
    task: AbortHandle,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Call {
    correlation_id: i32,
    frame: Frame,
    answer: oneshot::Sender<Result<Bytes>>,
}

struct Waiting {
    correlation_id: i32,
    answer: oneshot::Sender<Result<Bytes>>,
}

impl Handle {
    /// Makes a connection sharable. `idle_max` closes it after that time without any request;
    /// `None` never does.
    pub fn new(connection: Connection, idle_max: Option<Duration>) -> Handle {
        let (peer, versions) = (connection.peer().clone(), connection.versions().clone());
        let options = connection.options().clone();
        let (calls, queue) = mpsc::channel(QUEUE_MAX);
        let driver = Driver {
            peer: peer.clone(),
            waiting: Arc::default(),
            answered: Notify::new(),
            response_bytes_max: options.response_bytes_max,
            request_timeout: options.request_timeout,
            idle_max,
        };
        let task = tokio::spawn(driver.run(connection, queue)).abort_handle();
        let shared = Shared {
            peer,
            versions,
            client_id: options.client_id,
            request_timeout: options.request_timeout,
            next_correlation_id: AtomicI32::new(CORRELATION_ID_FIRST),
            calls,
            task,
        };
        Handle {
            shared: Arc::new(shared),
            leaders: None,
        }
    }

    pub(crate) fn with_leaders(self, leaders: Option<LeaderView>) -> Handle {
        Handle { leaders, ..self }
    }

    /// The current leader epoch for a request about this partition, so that a deposed leader
    /// rejects it. There is none without a [`LeaderView`], or before Kafka 2.4.
    pub fn leader_epoch(&self, topic: &str, partition: i32) -> LeaderEpoch {
        let leaders = self.leaders.as_ref();
        leaders.map_or(LeaderEpoch::NONE, |view| view.epoch(topic, partition))
    }

    /// Whom this connection goes to.
    pub fn peer(&self) -> &Peer {
        &self.shared.peer
    }

    /// What the broker announced.
    pub fn versions(&self) -> &Versions {
        &self.shared.versions
    }

    /// True when the connection is gone; it does not come back.
    pub fn is_closed(&self) -> bool {
        self.shared.calls.is_closed()
    }

    /// Sends a request in the highest version both sides have and waits for its answer.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call<R: Request>(&self, request: &R) -> Result<R::Response> {
        self.call_within(request, R::VERSIONS).await
    }

    /// As [`Handle::call`], with the version limited to `wanted`.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_within<R: Request>(
        &self,
        request: &R,
        wanted: VersionRange,
    ) -> Result<R::Response> {
        self.call_for(request, wanted, self.shared.request_timeout)
            .await
    }

    /// As [`Handle::call_within`], with a limit of its own instead of the request timeout.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_for<R: Request>(
        &self,
        request: &R,
        wanted: VersionRange,
        limit: Duration,
    ) -> Result<R::Response> {
        let version = self
            .shared
            .versions
            .require::<R>(&self.shared.peer, wanted)?;
        let encoder = |id| encode(id, &self.shared.client_id, version, request);
        let frame = self.exchange(encoder, limit).await?;
        decode::<R>(&self.shared.peer, frame, version).inspect_err(|_| self.shared.task.abort())
    }

    /// Sends a body the caller encoded and gives the body of the answer, for APIs whose revisions
    /// are told apart by decoding. `flexible` says whether headers carry tagged fields.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_raw(
        &self,
        key: ApiKey,
        version: i16,
        flexible: bool,
        body: Bytes,
    ) -> Result<Bytes> {
        let tags = flexible.then_some([].as_slice());
        self.call_tagged(key, version, tags, body).await
    }

    /// As [`Handle::call_raw`], with these tagged fields in the header. `None` is for a version
    /// that has no tagged fields.
    ///
    /// # Errors
    /// Any [`ClientError`].
    pub async fn call_tagged(
        &self,
        key: ApiKey,
        version: i16,
        tags: Option<&[(u32, Bytes)]>,
        body: Bytes,
    ) -> Result<Bytes> {
        let shared = &*self.shared;
        let flexible = tags.is_some();
        let encoder = |id| encode_raw(id, &shared.client_id, key, version, tags, body);
        let frame = self.exchange(encoder, shared.request_timeout).await?;
        let (_, body) = decode_response_header(frame, i16::from(flexible)).map_err(|e| {
            shared.task.abort();
            ClientError::undecodable(&shared.peer, "a raw request", &e)
        })?;
        Ok(body)
    }

    /// Sends a frame and waits for the answer, from the correlation id on.
    async fn exchange(
        &self,
        encoder: impl FnOnce(i32) -> Result<Frame>,
        limit: Duration,
    ) -> Result<Bytes> {
        let shared = &*self.shared;
        let correlation_id = shared.next_correlation_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let frame = encoder(correlation_id)?;
        let (answer, answered) = oneshot::channel();
        let gone = || ClientError::closed(&shared.peer, "the connection was lost");
        let exchange = async {
            let call = Call {
                correlation_id,
                frame,
                answer,
            };
            shared.calls.send(call).await.map_err(|_| gone())?;
            answered.await.map_err(|_| gone())?
        };
        match tokio::time::timeout(limit, exchange).await {
            Ok(outcome) => outcome,
            Err(_) => {
                // A late answer would block those behind it just as long: give the connection up,
                // as Kafka's clients do.
                shared.task.abort();
                Err(ClientError::timed_out(&shared.peer, "respond", limit))
            }
        }
    }
}

struct Driver {
    peer: Peer,
    waiting: Arc<Mutex<VecDeque<Waiting>>>,
    /// Told when a request leaves `waiting`.
    answered: Notify,
    response_bytes_max: usize,
    request_timeout: Duration,
    idle_max: Option<Duration>,
}

impl Driver {
    async fn run(self, mut connection: Connection, mut queue: mpsc::Receiver<Call>) {
        let mut held = None;
        let error = loop {
            let (stream, inbound, session) = connection.parts();
            let (mut read_half, mut write_half) = tokio::io::split(stream);
            let next = tokio::select! {
                error = self.read_answers(&mut read_half, inbound) => Err(error),
                next = self.write_calls(&mut write_half, held.take(), &mut queue, session) => next,
            };
            match next {
                Ok(call) => held = Some(call),
                Err(error) => break error,
            }
            drop((read_half, write_half));
            if let Err(error) = connection.renew_login().await {
                break error;
            }
        };
        let error = self.explained(error, &connection);
        queue.close();
        for waiting in self.waiting.lock().drain(..) {
            let _ = waiting.answer.send(Err(error.clone()));
        }
        while let Some(call) = held.take().or_else(|| queue.try_recv().ok()) {
            let _ = call.answer.send(Err(error.clone()));
        }
    }

    /// A SASL listener answers ApiVersions, and closes without a word at the first other request.
    fn explained(&self, error: ClientError, connection: &Connection) -> ClientError {
        let first = self
            .waiting
            .lock()
            .front()
            .map(|first| first.correlation_id);
        let has_login = connection.options().security.login.is_some();
        match error {
            ClientError::Closed { detail, .. }
                if first == Some(CORRELATION_ID_FIRST) && !has_login =>
            {
                let hint = "if its listener requires SASL authentication, set security.protocol";
                ClientError::closed(&self.peer, format!("{detail} ({hint})"))
            }
            error => error,
        }
    }

    /// Writes `first`, then calls as they come. Gives the call that has to wait for a new login;
    /// no answer is outstanding then.
    async fn write_calls(
        &self,
        stream: &mut WriteHalf<&mut Transport>,
        first: Option<Call>,
        queue: &mut mpsc::Receiver<Call>,
        session: Option<LoginSession>,
    ) -> Result<Call> {
        if let Some(call) = first {
            self.write_call(stream, call).await?;
        }
        loop {
            let call = self.next_call(queue).await?;
            if let Some(session) = session.filter(|s| !s.may_pipeline(self.request_timeout)) {
                while !self.waiting.lock().is_empty() {
                    self.answered.notified().await;
                }
                if session.is_due() {
                    return Ok(call);
                }
            }
            self.write_call(stream, call).await?;
        }
    }

    async fn next_call(&self, queue: &mut mpsc::Receiver<Call>) -> Result<Call> {
        let next = loop {
            let Some(limit) = self.idle_max else {
                break queue.recv().await;
            };
            match tokio::time::timeout(limit, queue.recv()).await {
                Ok(next) => break next,
                Err(_) if self.waiting.lock().is_empty() => {
                    return Err(ClientError::closed(&self.peer, "it was idle"));
                }
                Err(_) => {}
            }
        };
        next.ok_or_else(|| ClientError::closed(&self.peer, "it is no longer in use"))
    }

    async fn write_call(&self, stream: &mut WriteHalf<&mut Transport>, call: Call) -> Result<()> {
        if self.waiting.lock().len() >= IN_FLIGHT_MAX {
            let full = format!("{IN_FLIGHT_MAX} requests are already in flight");
            let _ = call.answer.send(Err(ClientError::closed(&self.peer, full)));
            return Ok(());
        }
        // Enqueued before it is written: the answer cannot overtake it.
        self.waiting.lock().push_back(Waiting {
            correlation_id: call.correlation_id,
            answer: call.answer,
        });
        let written = write_frame(stream, &call.frame).await;
        written.map_err(|e| ClientError::closed(&self.peer, crate::address::plain(&e)))
    }

    async fn read_answers(
        &self,
        stream: &mut ReadHalf<&mut Transport>,
        inbound: &mut Inbound,
    ) -> ClientError {
        loop {
            match self.read_one(stream, inbound).await {
                Ok((correlation_id, frame)) => {
                    let first = self.waiting.lock().pop_front();
                    match first {
                        Some(first) if first.correlation_id == correlation_id => {
                            let _ = first.answer.send(Ok(frame));
                            self.answered.notify_one();
                        }
                        first => {
                            let due = first.as_ref().map_or(-1, |f| f.correlation_id);
                            let detail =
                                format!("its correlation id is {correlation_id}, expected {due}");
                            let error = ClientError::Garbage {
                                peer: self.peer.clone(),
                                api: "a request",
                                detail,
                            };
                            if let Some(first) = first {
                                let _ = first.answer.send(Err(error.clone()));
                            }
                            return error;
                        }
                    }
                }
                Err(e) => return e,
            }
        }
    }

    async fn read_one(
        &self,
        stream: &mut ReadHalf<&mut Transport>,
        inbound: &mut Inbound,
    ) -> Result<(i32, Bytes)> {
        let (len, correlation_id) = inbound
            .peek_answer(stream, &self.peer, None, self.response_bytes_max)
            .await?;
        let frame = inbound
            .take_answer(stream, &self.peer, len, self.request_timeout)
            .await?;
        Ok((correlation_id, frame))
    }
}

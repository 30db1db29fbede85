//! One connection: frames in, answers out in the order of the requests.
//!
//! A request is decided before the next one is read; only what it still has to wait for (the
//! acknowledgement of a Produce) may overlap with the next requests, and the order of the answers
//! is kept by a short queue. While that queue is empty, answers leave straight from the reading
//! side, and those of produce requests that arrived together leave together.

mod login;
mod throttle;

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tarn_wire::{ApiKey, Frame, Segment};

use tarn_transport::{Incoming, ReadHalf, SocketOptions, Transport, WriteHalf};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio_util::sync::CancellationToken;

use super::budget::{ByteBudget, Charge};
use super::frames::{FrameReader, ReadEnd, ReadLimits};
use super::handshake::Handshake;
use super::listener::ConnectionPermit;
use super::write::{try_write_inline, write_frame};
use crate::config::ListenerSasl;
use crate::dispatch::{self, Answer, ConnectionContext, Handled, ListenerContext, Refusal};
use crate::log_limit::LogLimit;
use crate::node::Node;
use login::{LoginDue, LoginExchange};
use throttle::Mute;

/// Answers of one connection that may be outstanding; beyond it the connection is not read.
const ANSWERS_OUTSTANDING_MAX: usize = 16;
/// How long a client may take no bytes of an answer before the connection counts as dead.
const WRITE_STALL_MAX: Duration = Duration::from_secs(120);

/// Bytes of answers that may be held back to leave together.
const HELD_BYTES_MAX: usize = 16 * 1024;

/// What all connections of a listener share.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionSettings {
    /// What dispatch knows of the listener.
    pub(crate) listener: Arc<ListenerContext>,
    /// `None` = plain text.
    pub(crate) handshake: Option<Handshake>,
    /// `None` = callers do not log in.
    pub(crate) sasl: Option<Arc<ListenerSasl>>,
    pub(crate) limits: ReadLimits,
    /// Bytes of requests in memory.
    pub(crate) requests: ByteBudget,
    /// Bytes of the frames of logins in memory.
    pub(crate) logins: ByteBudget,
    /// `socket.unread.response.max.bytes`.
    pub(crate) unread_bytes_max: usize,
    /// `socket.send.buffer.bytes` and `socket.receive.buffer.bytes`, when they were set by hand.
    pub(crate) socket: SocketOptions,
}

/// How long answers may still leave after the peer has closed its side: a peer that only reads on
/// gets what is ready; what is not ready by then is dropped.
const HANGUP_GRACE: Duration = Duration::from_secs(10);

/// An answer on its way, with what it and its request were charged with.
struct Outstanding<'a> {
    answer: Answer,
    _charges: Charges,
    /// Its share of the bytes that the peer has not taken yet.
    _unread: Option<SemaphorePermit<'a>>,
}

/// What a request and its answer were charged with.
type Charges = (Option<Charge>, Option<Charge>);

/// Serves one connection until it ends or `stop` is cancelled.
pub(crate) async fn serve(
    incoming: Incoming,
    peer: SocketAddr,
    _permit: ConnectionPermit,
    node: Arc<Node>,
    settings: ConnectionSettings,
    stop: CancellationToken,
) {
    let context = Arc::new(ConnectionContext::new(&settings.listener, peer));
    let established = establish(incoming, &node, &context, &settings);
    let Some(mut transport) = stop.run_until_cancelled(established).await.flatten() else {
        return;
    };
    let end = exchange(&mut transport, &node, &context, &settings, &stop).await;
    if end.close == Close::Reset {
        transport.reset();
    }
    let reason = end.reason;
    tracing::debug!(%peer, listener = %settings.listener.name, reason, "connection closed");
}

/// Reads requests and writes responses until the connection ends or `stop` is cancelled.
async fn exchange(
    transport: &mut Transport,
    node: &Arc<Node>,
    context: &Arc<ConnectionContext>,
    settings: &ConnectionSettings,
    stop: &CancellationToken,
) -> End {
    let (mut read_half, write_half) = transport.split();
    let write_half = &write_half;
    let queued = AtomicUsize::new(0);
    let unread = Semaphore::new(settings.unread_bytes_max);
    let (sender, mut receiver) = mpsc::channel::<Outstanding<'_>>(ANSWERS_OUTSTANDING_MAX);
    let answers = Answers {
        transport: write_half,
        held: Vec::new(),
        held_bytes: 0,
        queued: &queued,
        unread: &unread,
        unread_bytes_max: settings.unread_bytes_max,
        sender,
    };
    // Pinned where they are made: a future that is passed on by value takes its room twice.
    let reading = pin!(read_requests(
        &mut read_half,
        node,
        context,
        settings,
        answers
    ));
    let writing = pin!(async {
        while let Some(outstanding) = poll_fn(|_| take_queued(&mut receiver)).await {
            let frame = match outstanding.answer {
                Answer::Ready(frame) => Some(frame),
                Answer::Later(pending) => match pending.await {
                    Ok(frame) => frame,
                    Err(reason) => return Err(io::Error::other(reason)),
                },
                Answer::Nothing => None,
            };
            if let Some(frame) = frame {
                write_frame(write_half, frame, WRITE_STALL_MAX).await?;
            }
            queued.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    });
    tokio::select! {
        () = stop.cancelled() => End::shutdown(Close::Reset),
        end = both_sides(reading, writing) => end,
    }
}

/// Registers no waker, because [`both_sides`] polls the writing side after the reading side. A task
/// that wakes itself is rescheduled, and that wakes another worker thread.
fn take_queued<T>(queue: &mut mpsc::Receiver<T>) -> Poll<Option<T>> {
    match queue.try_recv() {
        Ok(next) => Poll::Ready(Some(next)),
        Err(TryRecvError::Empty) => Poll::Pending,
        Err(TryRecvError::Disconnected) => Poll::Ready(None),
    }
}

/// Runs both sides of a connection until nothing is left to do, or until its peer has hung up and
/// had its grace; gives the reason.
async fn both_sides(
    mut reading: Pin<&mut impl Future<Output = End>>,
    mut writing: Pin<&mut impl Future<Output = io::Result<()>>>,
) -> End {
    let first_to_end = poll_fn(|cx| {
        // Also before the reading side, which could use up the task's budget.
        if let Poll::Ready(written) = writing.as_mut().poll(cx) {
            return Poll::Ready(Err(written));
        }
        match reading.as_mut().poll(cx) {
            Poll::Ready(end) => Poll::Ready(Ok(end)),
            Poll::Pending => writing.as_mut().poll(cx).map(Err),
        }
    });
    let end = match first_to_end.await {
        Ok(end) => end,
        Err(Ok(())) => return "nothing left to write".to_owned().into(),
        Err(Err(error)) => return error.to_string().into(),
    };
    let written = if end.close == Close::ByPeer {
        match tokio::time::timeout(HANGUP_GRACE, writing).await {
            Ok(written) => written,
            Err(_) => {
                return "closed by the peer with responses outstanding"
                    .to_owned()
                    .into();
            }
        }
    } else {
        writing.await
    };
    written.map_or_else(|error| error.to_string().into(), |()| end)
}

/// Why the reading side ended.
struct End {
    reason: String,
    close: Close,
}

/// How a connection is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Close {
    /// The peer hung up: nobody waits for what is not ready.
    ByPeer,
    /// The server closes it after the outstanding responses.
    Orderly,
    /// The server resets it. franz-go retries after a reset. It takes an orderly close before its
    /// first response for a wrong security config, and fails the buffered records.
    Reset,
}

impl End {
    fn shutdown(close: Close) -> End {
        let reason = "the server is shutting down".to_owned();
        End { reason, close }
    }
}

impl From<String> for End {
    fn from(reason: String) -> End {
        End {
            reason,
            close: Close::Orderly,
        }
    }
}

/// Makes an accepted connection usable, and notes whose certificate it has shown.
async fn establish(
    incoming: Incoming,
    node: &Node,
    context: &ConnectionContext,
    settings: &ConnectionSettings,
) -> Option<Transport> {
    if !throttle::admit(node, context).await {
        return None;
    }
    let Some(handshake) = &settings.handshake else {
        return Some(incoming.plain(&settings.socket));
    };
    let listener = (&*context.listener.name, context.listener.protocol);
    let done = handshake.run(incoming, context.peer, listener, settings.socket);
    let (transport, principal) = done.await?;
    if let Some(principal) = principal {
        context.authenticated.get_or_init(|| principal);
    }
    Some(transport)
}

/// The way of answers out of the reading side.
struct Answers<'a> {
    transport: &'a WriteHalf<'a>,
    /// Pieces of answers that are ready and wait for the next one.
    held: Vec<Bytes>,
    held_bytes: usize,
    /// Answers given to the writing side that are not written yet. Both sides are one task, so this
    /// needs no order of memory.
    queued: &'a AtomicUsize,
    /// Bytes of answers that may still be queued before no further request is read.
    unread: &'a Semaphore,
    unread_bytes_max: usize,
    sender: mpsc::Sender<Outstanding<'a>>,
}

impl<'a> Answers<'a> {
    /// Sends an answer behind all earlier ones. `more`: another answer follows at once, so this one
    /// may wait for it.
    async fn put(&mut self, answer: Answer, charges: Charges, more: bool) -> io::Result<()> {
        match answer {
            Answer::Nothing if more => Ok(()),
            Answer::Nothing => self.flush().await,
            // A charged response is queued, so that it keeps its charge until it is written.
            Answer::Ready(frame) if charges.1.is_none() && self.may_go_directly(&frame) => {
                for segment in frame.segments {
                    if let Segment::Bytes(bytes) = segment {
                        self.held_bytes += bytes.len();
                        self.held.push(bytes);
                    }
                }
                if more && self.held_bytes < HELD_BYTES_MAX {
                    return Ok(());
                }
                self.flush().await
            }
            answer => {
                self.flush().await?;
                self.queue(answer, charges).await
            }
        }
    }

    fn may_go_directly(&self, frame: &Frame) -> bool {
        let inline = |segment: &Segment| matches!(segment, Segment::Bytes(_));
        self.queued.load(Ordering::Relaxed) == 0 && frame.segments.iter().all(inline)
    }

    /// Writes what is held back; what the socket does not take goes to the writing side.
    async fn flush(&mut self) -> io::Result<()> {
        if self.held.is_empty() {
            return Ok(());
        }
        self.held_bytes = 0;
        if try_write_inline(self.transport, &mut self.held)? {
            return Ok(());
        }
        let segments: Vec<Segment> = self.held.drain(..).map(Segment::Bytes).collect();
        let len = segments.iter().map(Segment::len).sum();
        let rest = Answer::Ready(Frame { segments, len });
        self.queue(rest, (None, None)).await
    }

    async fn queue(&mut self, answer: Answer, charges: Charges) -> io::Result<()> {
        let unread = match &answer {
            Answer::Ready(frame) => {
                let bytes = inline_bytes(frame).min(self.unread_bytes_max) as u32;
                // Never closed.
                self.unread.acquire_many(bytes).await.ok()
            }
            Answer::Later(_) | Answer::Nothing => None,
        };
        self.queued.fetch_add(1, Ordering::Relaxed);
        let outstanding = Outstanding {
            answer,
            _charges: charges,
            _unread: unread,
        };
        let sent = self.sender.send(outstanding).await;
        sent.map_err(|_| io::Error::other("failed to write responses"))
    }
}

/// Bytes of a frame that are in memory: file ranges are not.
fn inline_bytes(frame: &Frame) -> usize {
    let bytes = |segment: &Segment| match segment {
        Segment::Bytes(bytes) => bytes.len(),
        Segment::File(_) => 0,
    };
    frame.segments.iter().map(bytes).sum()
}

async fn read_requests(
    read_half: &mut ReadHalf<'_>,
    node: &Arc<Node>,
    context: &Arc<ConnectionContext>,
    settings: &ConnectionSettings,
    mut answers: Answers<'_>,
) -> End {
    let mut reader = FrameReader::new(settings.limits.clone());
    let share = settings.requests.share(context.peer.ip());
    let mut stopping = pin!(node.stop.cancelled());
    let mut session = None;
    let mut mute = Mute::new(settings.limits.idle);
    let mut login_due = settings.sasl.as_deref().map(LoginDue::First);
    let mut close_at_shutdown = Close::Reset;
    loop {
        if let Some(due) = login_due.take() {
            let login = LoginExchange {
                node,
                context,
                share: settings.logins.share(context.peer.ip()),
                charge: None,
                reader: &mut reader,
                read_half,
                answers: &mut answers,
            };
            // Boxed, so that it adds nothing to connections that are past it.
            session = match Box::pin(login.run(due)).await {
                Ok(session) => session,
                Err(end) => return end,
            };
        }
        let read = tokio::select! {
            biased;
            read = reader.next(read_half, &share) => read,
            () = &mut stopping => return End::shutdown(close_at_shutdown),
        };
        let frame = match read {
            Ok(frame) => frame,
            Err(end) => return read_ended(context, &end),
        };
        if let Some(session) = &session
            && !session.admits(&frame.bytes)
        {
            login_due = Some(LoginDue::Again(*session, frame.bytes));
            continue;
        }
        if !is_api_versions(&frame.bytes) {
            // A reset could discard the response.
            close_at_shutdown = Close::Orderly;
        }
        let handled = match handle(node, context, frame.bytes, &mut answers).await {
            Ok(handled) => handled,
            Err(end) => return end,
        };
        let more = handled.muted_until.is_none()
            && reader.peek().is_some_and(dispatch::is_decided_at_once);
        let charges = (frame.charge, handled.charge);
        if let Err(error) = answers.put(handled.answer, charges, more).await {
            return error.to_string().into();
        }
        if let Some(until) = handled.muted_until {
            // Boxed, so that it adds nothing to connections that are never throttled.
            tokio::select! {
                () = Box::pin(mute.wait(until, answers.transport)) => {}
                () = &mut stopping => return End::shutdown(close_at_shutdown),
            }
        }
    }
}

fn is_api_versions(frame: &[u8]) -> bool {
    frame.starts_with(&ApiKey::API_VERSIONS.0.to_be_bytes())
}

/// Handles one request, unless it waits and its peer hangs up.
async fn handle(
    node: &Arc<Node>,
    context: &Arc<ConnectionContext>,
    frame: Bytes,
    answers: &mut Answers<'_>,
) -> Result<Handled, End> {
    let waits = dispatch::waits(&frame);
    let handled = tokio::select! {
        biased;
        handled = dispatch::handle(node, context, frame) => handled,
        () = answers.transport.hung_up(), if waits => {
            return Err(End {
                reason: "closed by the peer while a request was waiting".to_owned(),
                close: Close::ByPeer,
            });
        }
    };
    let refusal = match handled {
        Ok(handled) => return Ok(handled),
        Err(refusal) => refusal,
    };
    // What was answered before still leaves.
    let _ = answers.flush().await;
    Err(refused(context, &refusal))
}

/// Notes why a request gets no answer.
fn refused(context: &ConnectionContext, refusal: &Refusal) -> End {
    context.listener.counters.unanswered.add(1);
    if let Some(suppressed) = refusal.log_limit().pass() {
        tracing::warn!(
            peer = %context.peer, listener = %context.listener.name, reason = %refusal, suppressed,
            "request rejected; connection closed"
        );
    }
    refusal.to_string().into()
}

/// Notes why no further frame comes.
fn read_ended(context: &ConnectionContext, end: &ReadEnd) -> End {
    static SHORTAGES: LogLimit = LogLimit::new();
    let close = match end {
        ReadEnd::Closed | ReadEnd::Cut => Close::ByPeer,
        _ => Close::Orderly,
    };
    if matches!(end, ReadEnd::NoBudget) {
        context.listener.counters.requests_over_budget.add(1);
        if let Some(suppressed) = SHORTAGES.pass() {
            tracing::warn!(peer = %context.peer, %end, suppressed, "connection closed");
        }
    } else if !matches!(end, ReadEnd::Closed) {
        tracing::debug!(peer = %context.peer, %end, "frame rejected");
    }
    End {
        reason: end.to_string(),
        close,
    }
}

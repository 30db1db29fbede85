//! The login of a connection on a SASL listener, and each later one (KIP-368). Not here: the
//! mechanisms (`tarn_security::sasl`).
//!
//! A login reads its frames itself, under bounds of its own for their size, number and time. Of a
//! caller who has not logged in, nothing reaches dispatch but ApiVersions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tarn_security::sasl::{Identity, Mechanism, Rejection};
use tarn_transport::ReadHalf;
use tarn_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tarn_wire::{ApiKey, ErrorCode, Frame, Request, Segment, Str};
use tokio::time::Instant;

use super::{Answers, Close, End, read_ended};
use crate::config::{EnabledMechanism, ListenerSasl};
use crate::dispatch::{self, Answer, Call, ConnectionContext};
use crate::log_limit::LogLimit;
use crate::net::budget::{BudgetShare, Charge};
use crate::net::frames::FrameReader;
use crate::node::Node;

/// Longest frame before a mechanism is chosen.
const GREETING_BYTES_MAX: usize = 16 * 1024;
/// ApiVersions requests before it. A client needs a second one when its first version is too new.
const GREETINGS_MAX: usize = 4;
/// A login that follows another one on its connection sooner has to wait. (Kafka refuses it.)
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The first byte of a GSS-API token (RFC 2743, 3.1). No request begins with it.
const GSS_TOKEN_TAG: u8 = 0x60;
/// Longest session that has an end at all.
const LIFETIME_MS_MAX: i64 = 365 * 24 * 3600 * 1000;

/// A login that lasts for a limited time.
#[derive(Clone, Copy)]
pub(super) struct LoginSession<'a> {
    sasl: &'a ListenerSasl,
    mechanism: &'a EnabledMechanism,
    logged_in_at: Instant,
    lifetime: Duration,
}

impl LoginSession<'_> {
    /// Whether this request is served without a new login.
    pub(super) fn admits(&self, frame: &[u8]) -> bool {
        !is_of(ApiKey::SASL_HANDSHAKE, frame) && self.logged_in_at.elapsed() < self.lifetime
    }
}

/// Why a login is due.
pub(super) enum LoginDue<'a> {
    /// The connection begins.
    First(&'a ListenerSasl),
    /// The session does not admit this request: only a SaslHandshake keeps the connection.
    Again(LoginSession<'a>, Bytes),
}

/// `None`: the login lasts as long as its connection.
type Outcome<'a> = Result<Option<LoginSession<'a>>, End>;

/// The parts of a connection, lent to one login.
pub(super) struct LoginExchange<'a, 'r, 'w> {
    pub(super) node: &'a Arc<Node>,
    pub(super) context: &'a Arc<ConnectionContext>,
    pub(super) share: BudgetShare,
    /// Of the last frame, which is in memory until the next one is read.
    pub(super) charge: Option<Charge>,
    pub(super) reader: &'a mut FrameReader,
    pub(super) read_half: &'a mut ReadHalf<'r>,
    pub(super) answers: &'a mut Answers<'w>,
}

impl LoginExchange<'_, '_, '_> {
    /// Runs the login within its deadline.
    pub(super) async fn run(mut self, due: LoginDue<'_>) -> Outcome<'_> {
        let (LoginDue::First(sasl) | LoginDue::Again(LoginSession { sasl, .. }, _)) = due;
        let stopping = self.node.stop.cancelled();
        let close_at_shutdown = match due {
            LoginDue::First(_) => Close::Reset,
            LoginDue::Again(..) => Close::Orderly,
        };
        let steps = async {
            match due {
                LoginDue::First(_) => {
                    let handshake = self.greet().await?;
                    self.log_in(sasl, &sasl.mechanisms, handshake).await
                }
                LoginDue::Again(session, frame) => self.log_in_again(session, frame).await,
            }
        };
        let reason = tokio::select! {
            outcome = steps => return outcome,
            () = tokio::time::sleep(sasl.timeout) => "authentication did not complete within \
                sasl.server.login.timeout.ms",
            () = stopping => return Err(End::shutdown(close_at_shutdown)),
        };
        Err(reason.to_owned().into())
    }

    async fn log_in_again<'s>(&mut self, session: LoginSession<'s>, frame: Bytes) -> Outcome<'s> {
        // What was answered before still leaves.
        self.put(Answer::Nothing).await?;
        if !is_of(ApiKey::SASL_HANDSHAKE, &frame) || frame.len() > GREETING_BYTES_MAX {
            return Err(self.failed("the SASL session expired without re-authentication"));
        }
        tokio::time::sleep_until(session.logged_in_at + LOGIN_INTERVAL_MIN).await;
        self.log_in(session.sasl, std::slice::from_ref(session.mechanism), frame)
            .await
    }

    /// Answers ApiVersions; gives the first frame that is something else.
    async fn greet(&mut self) -> Result<Bytes, End> {
        for _ in 0..GREETINGS_MAX {
            let frame = self.read(GREETING_BYTES_MAX).await?;
            if !is_of(ApiKey::API_VERSIONS, &frame) {
                return Ok(frame);
            }
            let handled = dispatch::handle(self.node, self.context, frame).await;
            let handled = handled.map_err(|refusal| self.failed(refusal))?;
            self.put(handled.answer).await?;
        }
        self.read(GREETING_BYTES_MAX).await
    }

    async fn log_in<'s>(
        &mut self,
        sasl: &'s ListenerSasl,
        offered: &'s [EnabledMechanism],
        handshake: Bytes,
    ) -> Outcome<'s> {
        // Clients from before KIP-43, and sarama, send their Kerberos ticket without a handshake.
        let is_ticket = handshake.first() == Some(&GSS_TOKEN_TAG);
        let is_kerberos =
            |it: &&EnabledMechanism| it.authenticator.mechanism() == Mechanism::Gssapi;
        let ((mechanism, is_raw), mut ticket) = match offered.iter().find(is_kerberos) {
            Some(kerberos) if is_ticket => ((kerberos, true), Some(handshake)),
            _ => (self.choose_mechanism(sasl, offered, handshake).await?, None),
        };
        let mut exchange = mechanism.authenticator.begin();
        loop {
            let (call, message) = match ticket.take() {
                Some(ticket) => (None, ticket),
                None => self.read_message(sasl, is_raw).await?,
            };
            let step = exchange
                .step(&message, self.node.image().scram_users())
                .await;
            drop(message);
            let step = step.and_then(|step| {
                step.identity
                    .iter()
                    .try_for_each(|identity| self.adopt(identity))?;
                Ok(step)
            });
            let step = match step {
                Ok(step) => step,
                Err(rejection) => return Err(self.reject(sasl, call, rejection).await?),
            };
            let lifetime_ms = step
                .identity
                .as_ref()
                .and_then(|who| lifetime_ms(mechanism, who));
            if !is_raw || step.answer.is_some() {
                let response = SaslAuthenticateResponse {
                    session_lifetime_ms: lifetime_ms.unwrap_or(0),
                    ..carrying(step.answer.unwrap_or_default().into())
                };
                self.answer(call, response).await?;
            }
            if let Some(Identity { principal, .. }) = step.identity {
                let (peer, principal) = (self.context.peer, principal.as_str());
                tracing::debug!(%peer, principal, lifetime_ms, "authenticated");
                return Ok(lifetime_ms.map(|ms| LoginSession {
                    sasl,
                    mechanism,
                    logged_in_at: Instant::now(),
                    lifetime: Duration::from_millis(ms as u64),
                }));
            }
        }
    }

    /// Answers SaslHandshake. Also gives whether the messages come in frames without a header, as
    /// they do after version 0.
    async fn choose_mechanism<'s>(
        &mut self,
        sasl: &ListenerSasl,
        offered: &'s [EnabledMechanism],
        handshake: Bytes,
    ) -> Result<(&'s EnabledMechanism, bool), End> {
        let (call, request) = self.decode::<SaslHandshakeRequest>(handshake)?;
        let name =
            |enabled: &EnabledMechanism| Str::from_static(enabled.authenticator.mechanism().name());
        let chosen = offered
            .iter()
            .find(|offered| name(offered) == request.mechanism);
        let mut response = SaslHandshakeResponse {
            error_code: ErrorCode::NONE.0,
            mechanisms: offered.iter().map(name).collect(),
            ..SaslHandshakeResponse::default()
        };
        if chosen.is_none() {
            response.error_code = ErrorCode::UNSUPPORTED_SASL_MECHANISM.0;
            tokio::time::sleep(sasl.failure_delay).await;
        }
        let frame = call
            .encode(&response)
            .map_err(|refusal| self.failed(refusal))?;
        self.put(Answer::Ready(frame)).await?;
        let chosen =
            chosen.ok_or_else(|| self.failed("the client's SASL mechanism is not enabled"))?;
        Ok((chosen, call.version == 0))
    }

    /// Makes this the caller, who stays the same for the life of the connection.
    fn adopt(&self, identity: &Identity) -> Result<(), Rejection> {
        let caller = self
            .context
            .authenticated
            .get_or_init(|| identity.principal.clone());
        if *caller != identity.principal {
            return Err(Rejection::new(
                "the principal cannot change during re-authentication",
            ));
        }
        Ok(())
    }

    /// Tells the client, after the delay that makes guessing slow (KIP-306).
    async fn reject(
        &mut self,
        sasl: &ListenerSasl,
        mut call: Option<Call>,
        rejection: Rejection,
    ) -> Result<End, End> {
        let end = self.failed(&rejection.logged);
        tokio::time::sleep(sasl.failure_delay).await;
        let is_raw = call.is_none();
        if let Some(challenge) = rejection.challenge {
            self.answer(call, carrying(challenge.into())).await?;
            (call, _) = self.read_message(sasl, is_raw).await?;
        }
        // Without a header there is no way to tell an error but to close.
        if !is_raw {
            let response = SaslAuthenticateResponse {
                error_code: ErrorCode::SASL_AUTHENTICATION_FAILED.0,
                error_message: Some(Str::from(rejection.told)),
                ..SaslAuthenticateResponse::default()
            };
            self.answer(call, response).await?;
        }
        Ok(end)
    }

    /// The client's next message, and the request that carried it.
    async fn read_message(
        &mut self,
        sasl: &ListenerSasl,
        is_raw: bool,
    ) -> Result<(Option<Call>, Bytes), End> {
        let frame = self.read(sasl.message_bytes_max).await?;
        if is_raw {
            return Ok((None, frame));
        }
        let (call, request) = self.decode::<SaslAuthenticateRequest>(frame)?;
        Ok((Some(call), request.auth_bytes))
    }

    async fn answer(
        &mut self,
        call: Option<Call>,
        response: SaslAuthenticateResponse,
    ) -> Result<(), End> {
        let frame = match call {
            Some(call) => call
                .encode(&response)
                .map_err(|refusal| self.failed(refusal))?,
            None => {
                let message = &response.auth_bytes[..];
                let bytes = [&(message.len() as u32).to_be_bytes(), message].concat();
                let segment = Segment::Bytes(bytes.into());
                Frame {
                    len: segment.len(),
                    segments: vec![segment],
                }
            }
        };
        self.put(Answer::Ready(frame)).await
    }

    fn decode<R: Request>(&self, frame: Bytes) -> Result<(Call, R), End> {
        // The errors of the codec quote numbers of the frame, which may be a password.
        Call::of_login(self.context, frame).ok_or_else(|| {
            self.failed(format!(
                "expected a {} request; check the client's security.protocol",
                R::NAME
            ))
        })
    }

    async fn read(&mut self, bytes_max: usize) -> Result<Bytes, End> {
        self.charge = None;
        let frame = self
            .reader
            .next_of_login(self.read_half, &self.share, bytes_max)
            .await;
        let frame = frame.map_err(|end| read_ended(self.context, &end))?;
        self.charge = frame.charge;
        Ok(frame.bytes)
    }

    async fn put(&mut self, answer: Answer) -> Result<(), End> {
        let put = self.answers.put(answer, (None, None), false).await;
        put.map_err(|error| error.to_string().into())
    }

    fn failed(&self, reason: impl ToString) -> End {
        static FAILURES: LogLimit = LogLimit::new();
        let reason = reason.to_string();
        self.context.listener.counters.failed_logins.add(1);
        if let Some(suppressed) = FAILURES.pass() {
            let (peer, listener) = (self.context.peer, &self.context.listener.name);
            tracing::warn!(%peer, %listener, reason, suppressed, "authentication failed");
        }
        reason.into()
    }
}

/// Until `connections.max.reauth.ms` are over or the credential expires, whichever comes first.
fn lifetime_ms(mechanism: &EnabledMechanism, identity: &Identity) -> Option<i64> {
    let of_credential = identity.expires_at_ms.map(|at| at - tarn_types::now_ms());
    let shortest = of_credential
        .into_iter()
        .chain(mechanism.lifetime_ms_max)
        .min()?;
    Some(shortest.clamp(1, LIFETIME_MS_MAX))
}

fn carrying(auth_bytes: Bytes) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        auth_bytes,
        ..SaslAuthenticateResponse::default()
    }
}

fn is_of(key: ApiKey, frame: &[u8]) -> bool {
    frame.starts_with(&key.0.to_be_bytes())
}

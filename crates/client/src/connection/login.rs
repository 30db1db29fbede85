//! The login of a connection, and the next one before its session ends (KIP-368). Not here: the
//! mechanisms (`tarn_security::sasl`).
//!
//! A broker judges a session when it reads a request, and takes a new login however late. So no
//! timer is needed: a connection logs in again in front of the first request after half of its
//! session.

use std::time::Duration;

use bytes::Bytes;
use tarn_security::sasl::{ClientExchange, ClientMessage, Mechanism};
use tarn_types::BoxFuture;
use tarn_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use tarn_wire::{ErrorCode, Message, Request, Str, VersionRange};
use tokio::time::Instant;

use super::{Connection, HANDSHAKE_BYTES_MAX, decode};
use crate::{ClientError, Result, text_cut};

/// From version 1 on the messages travel in SaslAuthenticate; Kafka 1.0 has it.
const HANDSHAKE_VERSIONS: VersionRange = VersionRange::new(1..=1);
/// Kafka refuses a login that follows another one on the same connection sooner.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A longer session counts as this long.
const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// A login that lasts for a limited time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoginSession {
    logged_in_at: Instant,
    renew_at: Instant,
    ends_at: Instant,
    /// A new login has begun. If it was cancelled, the broker still waits for the rest of it.
    is_renewing: bool,
}

impl LoginSession {
    pub(crate) fn is_due(&self) -> bool {
        Instant::now() >= self.renew_at
    }

    /// Whether a request may go out behind others: the broker reads it only when it has answered
    /// them, and the session has to last until then.
    pub(crate) fn may_pipeline(&self, request_timeout: Duration) -> bool {
        !self.is_due() && Instant::now() + request_timeout < self.ends_at
    }
}

impl Connection {
    /// Whether a request may be sent while answers are outstanding. False when the connection has
    /// to log in again soon, which it does in front of the next request that is sent alone.
    pub fn may_pipeline(&self) -> bool {
        let timeout = self.options.request_timeout;
        self.session
            .is_none_or(|session| session.may_pipeline(timeout))
    }

    /// Logs in again, if that is due and no answer is outstanding.
    pub(crate) async fn renew_login(&mut self) -> Result<()> {
        let is_idle = self.in_flight() == 0;
        let Some(session) = self.session.as_mut().filter(|session| session.is_due()) else {
            return Ok(());
        };
        self.torn |= session.is_renewing;
        if self.torn || !is_idle {
            return self.check_usable();
        }
        session.is_renewing = true;
        tokio::time::sleep_until(session.logged_in_at + LOGIN_INTERVAL_MIN).await;
        self.log_in_boxed().await
    }

    /// Adds nothing to the future of every request, or to the code of the crates that send one.
    fn log_in_boxed(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.log_in())
    }

    /// Logs in, if the options have a login.
    pub(super) async fn log_in(&mut self) -> Result<()> {
        let Some(login) = self.options.security.login.clone() else {
            return Ok(());
        };
        let begun = login.begin(&self.peer.address.host).await;
        let (exchange, first) = begun.map_err(|error| self.login_failed(error))?;
        let limit = self.options.connect_timeout;
        let steps = async {
            self.choose_mechanism(login.mechanism()).await?;
            self.authenticate(exchange, first).await
        };
        self.session = match tokio::time::timeout(limit, steps).await {
            Ok(session) => session?,
            Err(_) => {
                return Err(ClientError::timed_out(
                    &self.peer,
                    "complete SASL authentication",
                    limit,
                ));
            }
        };
        Ok(())
    }

    async fn choose_mechanism(&mut self, mechanism: Mechanism) -> Result<()> {
        let name = mechanism.name();
        let request = SaslHandshakeRequest {
            mechanism: Str::from_static(name),
            ..SaslHandshakeRequest::default()
        };
        let response = self.login_call(&request, HANDSHAKE_VERSIONS).await?;
        let detail = match ErrorCode(response.error_code) {
            ErrorCode::NONE => return Ok(()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                let enabled: Vec<&str> = response.mechanisms.iter().map(Str::as_str).collect();
                let enabled = enabled.join(", ");
                format!(
                    "mechanism {name} is not enabled on that listener; set sasl.mechanism to one \
                     of {enabled}"
                )
            }
            ErrorCode::ILLEGAL_SASL_STATE => {
                "its listener does not use SASL; check security.protocol and the port".to_owned()
            }
            code => code.message().to_owned(),
        };
        Err(self.login_failed(detail))
    }

    async fn authenticate(
        &mut self,
        mut exchange: ClientExchange<'_>,
        mut message: ClientMessage,
    ) -> Result<Option<LoginSession>> {
        loop {
            let request = SaslAuthenticateRequest {
                auth_bytes: Bytes::copy_from_slice(message.expose()),
                ..SaslAuthenticateRequest::default()
            };
            // The broker counts the lifetime from a later moment.
            let sent_at = Instant::now();
            let response = self
                .login_call(&request, SaslAuthenticateRequest::VERSIONS)
                .await?;
            let code = ErrorCode(response.error_code);
            if code != ErrorCode::NONE {
                let text = response
                    .error_message
                    .as_deref()
                    .filter(|text| !text.is_empty());
                let text = exchange.refused(text.unwrap_or(code.message()));
                return Err(self.login_failed(format!("{} {text}", code.name())));
            }
            let next = exchange.step(&response.auth_bytes).await;
            if let Some(next) = next.map_err(|error| self.login_failed(error))? {
                message = next;
                continue;
            }
            let lifetime = Duration::from_millis(response.session_lifetime_ms.max(0) as u64);
            let lifetime = lifetime.min(LIFETIME_MAX);
            return Ok((!lifetime.is_zero()).then(|| LoginSession {
                logged_in_at: Instant::now(),
                renew_at: sent_at + lifetime / 2,
                ends_at: sent_at + lifetime,
                is_renewing: false,
            }));
        }
    }

    async fn login_call<R: Request>(
        &mut self,
        request: &R,
        wanted: VersionRange,
    ) -> Result<R::Response> {
        let version = self.versions.require::<R>(&self.peer, wanted)?;
        self.send_within(request, version, self.options.connect_timeout)
            .await?;
        let frame = self.receive_frame(HANDSHAKE_BYTES_MAX).await?;
        decode::<R>(&self.peer, frame, version)
    }

    fn login_failed(&self, detail: impl ToString) -> ClientError {
        ClientError::Login {
            peer: self.peer.clone(),
            detail: text_cut(&detail.to_string()).to_owned(),
        }
    }
}

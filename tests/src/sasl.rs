//! Owns logins of the raw client, step by step, so that a case can bend each step; and SCRAM users,
//! made without a JVM. It shares no code with Tarn. Not here: tokens (`oauth`).

use std::num::NonZeroU32;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use ring::{digest, hmac, pbkdf2};

use crate::raw::RawClient;

/// The login modules of `sasl.jaas.config`.
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// See [`PLAIN_MODULE`].
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// See [`PLAIN_MODULE`].
pub const OAUTH_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// Asks for a mechanism with version 1.
///
/// # Errors
/// Closed, or `error CODE`.
pub fn handshake(client: &mut RawClient, mechanism: &'static str) -> Result<()> {
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism.into());
    let code = client.call(1, &request)?.error_code;
    ensure!(code == 0, "error {code}");
    Ok(())
}

/// Sends one message of a mechanism.
///
/// # Errors
/// Closed, or `error CODE: TEXT`.
pub fn send(client: &mut RawClient, message: impl AsRef<[u8]>) -> Result<SaslAuthenticateResponse> {
    let message = Bytes::copy_from_slice(message.as_ref());
    let answer = client.call(
        2,
        &SaslAuthenticateRequest::default().with_auth_bytes(message),
    )?;
    let (code, text) = (answer.error_code, answer.error_message.as_deref());
    ensure!(code == 0, "error {code}: {}", text.unwrap_or_default());
    Ok(answer)
}

/// Logs in with PLAIN; gives the lifetime of the session in milliseconds.
///
/// # Errors
/// As [`send`].
pub fn plain(client: &mut RawClient, user: &str, password: &str) -> Result<i64> {
    handshake(client, "PLAIN")?;
    Ok(send(client, format!("\0{user}\0{password}"))?.session_lifetime_ms)
}

/// Logs in with OAUTHBEARER behind a GS2 header (`n,,`); gives the lifetime of the session.
///
/// # Errors
/// As [`send`].
pub fn bearer(client: &mut RawClient, header: &str, token: &str) -> Result<i64> {
    handshake(client, "OAUTHBEARER")?;
    let answer = send(client, format!("{header}\x01auth=Bearer {token}\x01\x01"))?;
    if !answer.auth_bytes.is_empty() {
        send(client, "\x01")?;
    }
    Ok(answer.session_lifetime_ms)
}

/// An exchange of SCRAM-SHA-256 in its middle.
#[derive(Debug)]
pub struct Scram {
    /// Of the client, then of the broker.
    pub nonces: String,
    /// As the broker told it.
    pub salt: Vec<u8>,
    iterations: NonZeroU32,
    /// The two messages so far, as they are signed.
    messages: String,
}

impl Scram {
    /// Sends the first message, such as `n,,n=alice,r=nonce`.
    ///
    /// # Errors
    /// As [`send`].
    pub fn begin(client: &mut RawClient, first: &str) -> Result<Scram> {
        handshake(client, "SCRAM-SHA-256")?;
        let answer = String::from_utf8(send(client, first)?.auth_bytes.to_vec())?;
        let fields: Vec<&str> = answer.split(',').map(|field| &field[2..]).collect();
        let bare = first.splitn(3, ',').nth(2).context("no header")?;
        Ok(Scram {
            nonces: fields[0].to_owned(),
            salt: BASE64_STANDARD.decode(fields[1])?,
            iterations: fields[2].parse()?,
            messages: format!("{bare},{answer}"),
        })
    }

    /// The final message that begins with `head` (`c=biws,r=NONCES`), with a true proof of it.
    #[must_use]
    pub fn proven(&self, head: &str, password: &str) -> String {
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
        };
        let key = sign(
            &salted(1, password, &self.salt, self.iterations),
            "Client Key",
        );
        let stored = digest::digest(&digest::SHA256, key.as_ref());
        let signature = sign(stored.as_ref(), &format!("{},{head}", self.messages));
        let pairs = key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(a, b)| a ^ b).collect();
        format!("{head},p={}", BASE64_STANDARD.encode(proof))
    }
}

/// A credential for mechanism 1 (SCRAM-SHA-256) or 2 (SCRAM-SHA-512).
#[must_use]
pub fn upsertion(user: &str, mechanism: i8, password: &str) -> ScramCredentialUpsertion {
    const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
    let salt = uuid::Uuid::new_v4().as_bytes().to_vec();
    ScramCredentialUpsertion::default()
        .with_name(user.to_owned().into())
        .with_mechanism(mechanism)
        .with_iterations(ITERATIONS.get() as i32)
        .with_salted_password(salted(mechanism, password, &salt, ITERATIONS).into())
        .with_salt(salt.into())
}

/// Gives a user this password for both SCRAM mechanisms, through a plain listener. A Kafka broker
/// learns of it a moment after this returns.
///
/// # Panics
/// When the broker refuses.
pub fn set_scram_user(port: u16, user: &str, password: &str) {
    let mut client = RawClient::connect(port).expect("the broker");
    for mechanism in [2, 1] {
        let upsertions = vec![upsertion(user, mechanism, password)];
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions);
        let results = client.call(0, &request).expect("an answer").results;
        assert_eq!(results[0].error_code, 0, "{results:?}");
    }
}

fn salted(mechanism: i8, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
    let (algorithm, mut salted) = match mechanism {
        1 => (pbkdf2::PBKDF2_HMAC_SHA256, vec![0; 32]),
        _ => (pbkdf2::PBKDF2_HMAC_SHA512, vec![0; 64]),
    };
    pbkdf2::derive(
        algorithm,
        iterations,
        salt,
        password.as_bytes(),
        &mut salted,
    );
    salted
}

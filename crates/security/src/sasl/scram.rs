//! SCRAM (RFC 5802, RFC 7677): the keys and the escapes that both sides share. As in Kafka,
//! passwords are taken as UTF-8 without SASLprep, and there is no channel binding. Not here: the
//! messages (`scram/client.rs`, `scram/server.rs`) and where credentials are kept.

pub(super) mod client;
pub(super) mod server;
mod user;

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use ring::rand::SystemRandom;
use ring::{digest, hmac, pbkdf2};
use tarn_metadata::ScramCredential;

pub use user::scram_user_record;

/// The iteration counts that a credential may have, as in Kafka.
pub const SCRAM_ITERATIONS: RangeInclusive<i32> = 4096..=16_384;

/// `n,,` in base64: no channel binding, no authorisation id.
const NO_BINDING: &str = "biws";
/// Length of salts and nonces: 130 bits.
const RANDOM_CHARS: usize = 26;

/// The hash function of a SCRAM mechanism, with its number in requests and records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScramHash {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

impl ScramHash {
    /// The one with this number.
    pub fn from_code(code: i8) -> Option<ScramHash> {
        let all = [Self::Sha256, Self::Sha512];
        all.into_iter().find(|hash| *hash as i8 == code)
    }

    /// What a broker keeps of a salted password.
    pub fn credential(self, salted: &[u8], salt: Vec<u8>, iterations: i32) -> ScramCredential {
        ScramCredential {
            salt,
            iterations,
            stored_key: self.digest(&self.client_key(salted)),
            server_key: self.hmac(salted, "Server Key"),
        }
    }

    /// Takes milliseconds: not for an async worker.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let rounds = NonZeroU32::new(iterations.max(0) as u32).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.output_bytes()];
        pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut salted);
        salted
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn output_bytes(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    fn client_key(self, salted: &[u8]) -> Vec<u8> {
        self.hmac(salted, "Client Key")
    }

    fn hmac(self, key: &[u8], text: &str) -> Vec<u8> {
        let key = hmac::Key::new(self.algorithm(), key);
        hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
    }

    fn digest(self, bytes: &[u8]) -> Vec<u8> {
        let algorithm = self.algorithm().digest_algorithm();
        digest::digest(algorithm, bytes).as_ref().to_vec()
    }
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// A nonce or a salt.
pub(super) fn random_text() -> Result<String, &'static str> {
    let random = ring::rand::generate::<[u8; RANDOM_CHARS]>(&SystemRandom::new());
    let random = random.map_err(|_| "the system's random number generator failed")?;
    Ok(base36(&random.expose()))
}

/// Digits and small letters, as in the salts that Kafka's tools make.
fn base36(bytes: &[u8]) -> String {
    let digit = |byte: &u8| char::from_digit(u32::from(*byte) % 36, 36);
    bytes.iter().take(RANDOM_CHARS).filter_map(digit).collect()
}

fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// `None` for an `=` that begins no escape: a name has one spelling only.
pub(super) fn unescape(escaped: &str) -> Option<String> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    (escape(&name) == escaped && !name.contains('\0')).then_some(name)
}

/// Splits `n,a=AUTHORIZATION_ID,REST` (RFC 5801), with which OAUTHBEARER begins too. The id is
/// empty when there is none. `None` also for a client that wants channel binding.
pub(super) fn split_gs2_header(message: &str) -> Option<(String, &str)> {
    match message.strip_prefix("n,")?.split_once(',')? {
        ("", rest) => Some((String::new(), rest)),
        (id, rest) => Some((unescape(id.strip_prefix("a=")?)?, rest)),
    }
}

//! The messages of a SCRAM client. The broker is not trusted: it has to prove that it knows the
//! user, and it can make the derivation neither cheap nor endless. Not here: the order of the
//! steps.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use tokio::sync::Mutex;

use super::{NO_BINDING, SCRAM_ITERATIONS, ScramHash, escape, xor};
use crate::Secret;
use crate::sasl::LoginError;

/// Fewer make the password easy to guess from a proof. The most is four times Kafka's, for other
/// brokers, and takes some tens of milliseconds.
const ITERATIONS: RangeInclusive<i32> = *SCRAM_ITERATIONS.start()..=65_536;

/// What the broker wants a password to be derived with.
#[derive(Clone, PartialEq)]
struct Derivation {
    salt: Vec<u8>,
    iterations: i32,
}

struct Derived {
    by: Derivation,
    salted_password: Vec<u8>,
}

pub(in crate::sasl) struct ScramClient {
    hash: ScramHash,
    user: String,
    password: Secret,
    /// All brokers of a cluster ask for the same, so only the first connection pays for it.
    last: Arc<Mutex<Option<Derived>>>,
}

impl ScramClient {
    pub(in crate::sasl) fn new(hash: ScramHash, user: String, password: Secret) -> ScramClient {
        ScramClient {
            hash,
            user,
            password,
            last: Arc::default(),
        }
    }

    pub(in crate::sasl) fn first_message(&self, nonce: &str) -> String {
        format!("n,,{}", self.first_bare(nonce))
    }

    fn first_bare(&self, nonce: &str) -> String {
        format!("n={},r={nonce}", escape(&self.user))
    }

    /// The message with the proof, and the answer by which the broker proves itself.
    pub(in crate::sasl) async fn final_message(
        &self,
        nonce: &str,
        server_first: &str,
    ) -> Result<(String, Secret), LoginError> {
        let (nonces, by) = parse_server_first(server_first)
            .ok_or_else(|| LoginError::new("the broker's SCRAM message is malformed"))?;
        if nonces.strip_prefix(nonce).is_none_or(str::is_empty) {
            return Err(LoginError::new(
                "the broker's SCRAM nonce does not extend the client nonce",
            ));
        }
        if !ITERATIONS.contains(&by.iterations) {
            return Err(LoginError::new(format!(
                "the broker requires {} SCRAM iterations; recreate the user's credential with {} \
                 to {}",
                by.iterations,
                ITERATIONS.start(),
                ITERATIONS.end()
            )));
        }
        let (hash, salted) = (self.hash, self.salted_password(by.clone()).await?);
        let keys = hash.credential(&salted, by.salt, by.iterations);
        let without_proof = format!("c={NO_BINDING},r={nonces}");
        let signed = format!("{},{server_first},{without_proof}", self.first_bare(nonce));
        let signature = hash.hmac(&keys.stored_key, &signed);
        let proof = BASE64_STANDARD.encode(xor(&hash.client_key(&salted), &signature));
        let verifier = BASE64_STANDARD.encode(hash.hmac(&keys.server_key, &signed));
        let expected = Secret::new(format!("v={verifier}"));
        Ok((format!("{without_proof},p={proof}"), expected))
    }

    async fn salted_password(&self, by: Derivation) -> Result<Vec<u8>, LoginError> {
        let mut last = self.last.clone().lock_owned().await;
        if let Some(last) = last.as_ref().filter(|last| last.by == by) {
            return Ok(last.salted_password.clone());
        }
        let (hash, password) = (self.hash, self.password.clone());
        // The job holds the lock, so callers that give up cannot pile jobs up.
        let job = tokio::task::spawn_blocking(move || {
            let salted_password = hash.salted_password(password.expose(), &by.salt, by.iterations);
            let derived = last.insert(Derived {
                by,
                salted_password,
            });
            derived.salted_password.clone()
        });
        job.await
            .map_err(|_| LoginError::new("the process is shutting down"))
    }
}

/// `r=NONCES,s=SALT,i=ITERATIONS`, and perhaps extensions.
fn parse_server_first(message: &str) -> Option<(&str, Derivation)> {
    let mut fields = message.split(',');
    let mut field = |name: &str| fields.next()?.strip_prefix(name);
    let nonces = field("r=")?;
    let salt = BASE64_STANDARD.decode(field("s=")?).ok()?;
    let iterations = field("i=")?.parse().ok()?;
    Some((nonces, Derivation { salt, iterations }))
}

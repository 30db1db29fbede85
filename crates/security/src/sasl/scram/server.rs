//! The messages of a SCRAM server; pure. Not here: the order of the steps, and where nonces come
//! from.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use subtle::ConstantTimeEq;
use tarn_metadata::{ScramCredential, ScramUsers};

use super::{NO_BINDING, SCRAM_ITERATIONS, ScramHash, base36, split_gs2_header, unescape, xor};
use crate::Secret;
use crate::sasl::mechanism::NO_DELEGATION_TOKENS;
use crate::sasl::{Identity, Rejection};

/// Longest first message. Parts of it are kept several times until the second one comes.
const FIRST_MESSAGE_BYTES_MAX: usize = 4096;

pub(in crate::sasl) struct ScramServer {
    pub(in crate::sasl) hash: ScramHash,
    /// Makes the salts of users who do not exist.
    pub(in crate::sasl) decoy_key: Secret,
}

/// An exchange that waits for the client's proof.
pub(in crate::sasl) struct Challenge {
    hash: ScramHash,
    user: String,
    is_known: bool,
    credential: Arc<ScramCredential>,
    authorization_id: String,
    /// The header of the first message, in base64.
    binding: String,
    client_nonce: String,
    /// The client's nonce, then ours.
    nonces: String,
    client_first_bare: String,
    pub(in crate::sasl) server_first: String,
}

impl ScramServer {
    /// Answers the first message. A user who does not exist gets a challenge like any other, and
    /// fails where a wrong password fails.
    pub(in crate::sasl) fn challenge(
        &self,
        message: &str,
        users: &ScramUsers,
        server_nonce: &str,
    ) -> Result<Challenge, Rejection> {
        let (authorization_id, bare) = split_gs2_header(message)
            .filter(|_| message.len() <= FIRST_MESSAGE_BYTES_MAX)
            .ok_or_else(Rejection::malformed)?;
        let (user, client_nonce) = parse_first_bare(bare).ok_or_else(Rejection::malformed)?;
        let is_token = |field: &str| field.eq_ignore_ascii_case("tokenauth=true");
        if bare.split(',').any(is_token) {
            return Err(Rejection::new(NO_DELEGATION_TOKENS));
        }
        let decoy = Arc::new(self.decoy(&user));
        let known = users.get(&user, self.hash as i8);
        let credential = known.unwrap_or(&decoy).clone();
        let nonces = format!("{client_nonce}{server_nonce}");
        let salt = BASE64_STANDARD.encode(&credential.salt);
        Ok(Challenge {
            hash: self.hash,
            is_known: known.is_some(),
            binding: BASE64_STANDARD.encode(&message[..message.len() - bare.len()]),
            client_nonce: client_nonce.to_owned(),
            client_first_bare: bare.to_owned(),
            server_first: format!("r={nonces},s={salt},i={}", credential.iterations),
            user,
            credential,
            authorization_id,
            nonces,
        })
    }

    fn decoy(&self, user: &str) -> ScramCredential {
        let random = self.hash.hmac(self.decoy_key.expose().as_bytes(), user);
        let salt = base36(&random).into_bytes();
        self.hash
            .credential(&random, salt, *SCRAM_ITERATIONS.start())
    }
}

impl Challenge {
    /// Checks the final message; gives the answer to it.
    pub(in crate::sasl) fn verify(&self, message: &str) -> Result<(String, Identity), Rejection> {
        let (without_proof, proof) = message
            .rsplit_once(",p=")
            .ok_or_else(Rejection::malformed)?;
        let proof = BASE64_STANDARD.decode(proof).ok();
        let proof = proof.filter(|proof| proof.len() == self.hash.output_bytes());
        let mut fields = without_proof.split(',');
        let mut field = |name: &str| fields.next()?.strip_prefix(name);
        let (Some(binding), Some(nonces), Some(proof)) = (field("c="), field("r="), proof) else {
            return Err(Rejection::malformed());
        };
        // Some clients leave their authorisation id out here. It can only be the user's own name.
        if binding != self.binding && binding != NO_BINDING {
            return Err(Rejection::new("the channel binding has changed"));
        }
        // CVE-2024-56128. librdkafka before 2.6.1 puts its own nonce in front once more.
        let in_front = nonces.strip_suffix(&self.nonces);
        if in_front != Some("") && in_front != Some(&self.client_nonce) {
            return Err(Rejection::new("the nonce does not match this exchange"));
        }
        let (hash, keys) = (self.hash, &self.credential);
        let signed = [&self.client_first_bare, &self.server_first, without_proof].join(",");
        let client_key = xor(&proof, &hash.hmac(&keys.stored_key, &signed));
        let is_proven: bool = hash.digest(&client_key).ct_eq(&keys.stored_key).into();
        if !is_proven || !self.is_known {
            return Err(Rejection::wrong_password(
                self.is_known.then_some(&self.user),
            ));
        }
        let identity = Identity::new(&self.user, &self.authorization_id)?;
        let verifier = BASE64_STANDARD.encode(hash.hmac(&keys.server_key, &signed));
        Ok((format!("v={verifier}"), identity))
    }
}

/// `n=USER,r=NONCE`, and perhaps extensions.
fn parse_first_bare(bare: &str) -> Option<(String, &str)> {
    let mut fields = bare.split(',');
    let mut field = |name: &str| fields.next()?.strip_prefix(name).filter(|v| !v.is_empty());
    let (user, nonce) = (unescape(field("n=")?)?, field("r=")?);
    let is_printable = nonce.bytes().all(|byte| byte.is_ascii_graphic());
    is_printable.then_some((user, nonce))
}

//! The parts of a JSON Web Token (RFC 7519). Not here: whether any of them can be believed.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::Value;

pub(super) struct Jwt<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    /// What the signature covers.
    pub(super) signed: &'a str,
    /// In base64; empty in an unsecured token.
    pub(super) signature: &'a str,
}

impl Jwt<'_> {
    pub(super) fn parse(token: &str) -> Option<Jwt<'_>> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part: &str| {
            let json = BASE64_URL_SAFE_NO_PAD
                .decode(part.trim_end_matches('='))
                .ok()?;
            serde_json::from_slice(&json).ok().filter(Value::is_object)
        };
        Some(Jwt {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature,
        })
    }

    /// A claim that is a moment, in epoch milliseconds.
    pub(super) fn time_ms(&self, claim: &str) -> Option<i64> {
        Some((self.claims[claim].as_f64()? * 1000.0) as i64)
    }

    /// A claim that is a text, or a list of texts.
    pub(super) fn texts(&self, claim: &str) -> Vec<&str> {
        match &self.claims[claim] {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            one => one.as_str().into_iter().collect(),
        }
    }
}

/// A token with these claims and no signature.
pub(super) fn unsecured(claims: &Value) -> String {
    let header = BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    format!(
        "{header}.{}.",
        BASE64_URL_SAFE_NO_PAD.encode(claims.to_string())
    )
}

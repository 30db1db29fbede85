//! Whether a listener takes a token: the signature first, then times, issuer and audience. Not
//! here: the provider's keys (`jwks.rs`).

use tarn_types::defaults;

use super::endpoint::Endpoint;
use super::jwks::Jwks;
use super::jwt::Jwt;
use crate::sasl::authenticator::SERVER_HANDLER;
use crate::sasl::scram::split_gs2_header;
use crate::sasl::{Identity, LoginRules, Rejection, keys};
use crate::{InvalidKey, Properties};

const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const SIGNED: &str = "OAuthBearerValidatorCallbackHandler";
const UNSECURED: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";
const CLOCK_SKEW_SECONDS_MAX: i64 = 86_400;

pub(in crate::sasl) struct Validator {
    /// `None`: tokens have no signature.
    jwks: Option<Jwks>,
    issuer: Option<String>,
    audiences: Vec<String>,
    subject_claim: String,
    scope_claim: String,
    required_scopes: String,
    clock_skew_ms: i64,
}

impl Validator {
    pub(in crate::sasl) fn new(
        properties: &Properties,
        options: &Properties,
        rules: &LoginRules,
    ) -> Result<Validator, InvalidKey> {
        let validators = ["DefaultJwtValidator", "BrokerJwtValidator"];
        keys::class(
            properties,
            "sasl.oauthbearer.jwt.validator.class",
            &validators,
        )?;
        let text = |key| properties.get(key).map(str::to_owned);
        let skew_key = "sasl.oauthbearer.clock.skew.seconds";
        let skew_seconds = keys::number(properties, skew_key, 0..=CLOCK_SKEW_SECONDS_MAX)?;
        let mut validator = Validator {
            jwks: None,
            issuer: text("sasl.oauthbearer.expected.issuer"),
            audiences: keys::list(properties, "sasl.oauthbearer.expected.audience"),
            subject_claim: text("sasl.oauthbearer.sub.claim.name").unwrap_or("sub".to_owned()),
            scope_claim: String::new(),
            required_scopes: String::new(),
            clock_skew_ms: skew_seconds.unwrap_or(defaults::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS)
                * 1000,
        };
        if keys::class(properties, SERVER_HANDLER, &[SIGNED, UNSECURED])? == Some(UNSECURED) {
            return validator.unsecured(options);
        }
        let endpoint = Endpoint::new(JWKS_URL, properties, options, rules)?.ok_or_else(|| {
            let reason = format!(
                "is not set; OAUTHBEARER requires the identity provider's signing keys. Unsigned \
                 tokens are accepted only if {SERVER_HANDLER} is \
                 org.apache.kafka.common.security.oauthbearer.internals.unsecured.{UNSECURED}"
            );
            InvalidKey::new(JWKS_URL, reason)
        })?;
        validator.jwks = Some(Jwks::new(endpoint, properties)?);
        Ok(validator)
    }

    /// With the JAAS options of Kafka's unsecured validator.
    fn unsecured(self, options: &Properties) -> Result<Validator, InvalidKey> {
        let option = |name, default: &str| options.get(name).unwrap_or(default).to_owned();
        let skews = 0..=CLOCK_SKEW_SECONDS_MAX * 1000;
        let skew_ms = keys::number(options, "unsecuredValidatorAllowableClockSkewMs", skews)?;
        Ok(Validator {
            subject_claim: option("unsecuredValidatorPrincipalClaimName", &self.subject_claim),
            scope_claim: option("unsecuredValidatorScopeClaimName", "scope"),
            required_scopes: option("unsecuredValidatorRequiredScope", ""),
            clock_skew_ms: skew_ms.unwrap_or(0),
            ..self
        })
    }

    pub(in crate::sasl) fn is_unsecured(&self) -> bool {
        self.jwks.is_none()
    }

    pub(in crate::sasl) async fn keep_keys_fresh(&self) {
        if let Some(jwks) = &self.jwks {
            jwks.keep_fresh().await;
        }
    }

    pub(in crate::sasl) async fn check(&self, message: &str) -> Result<Identity, Rejection> {
        let (authorization_id, token) = parse_message(message).ok_or_else(Rejection::malformed)?;
        let parse = || Jwt::parse(token).ok_or_else(|| invalid_token("the token is not a JWT"));
        // Parsed JSON is many times as large as its text, so it is not kept during the wait.
        let key_id = parse()?.header["kid"].as_str().map(str::to_owned);
        let keys = match &self.jwks {
            Some(jwks) => Some(
                jwks.keys(key_id.as_deref())
                    .await
                    .map_err(|logged| Rejection {
                        logged,
                        ..invalid_token(
                            "the broker cannot fetch the identity provider's signing keys",
                        )
                    })?,
            ),
            None => None,
        };
        let token = parse()?;
        let is_genuine = match keys {
            Some(keys) => keys.has_signed(&token),
            None => token.header["alg"] == "none" && token.signature.is_empty(),
        };
        // `crit` names extensions that a reader has to understand (RFC 7515, 4.1.11).
        if !is_genuine || !token.header["crit"].is_null() {
            return Err(invalid_token("the token's signature cannot be verified"));
        }
        let expires_at_ms = self
            .check_times(&token, tarn_types::now_ms())
            .map_err(invalid_token)?;
        let subject = self.check_parties(&token).map_err(invalid_token)?;
        Ok(Identity {
            expires_at_ms: Some(expires_at_ms),
            ..Identity::new(subject, &authorization_id)?
        })
    }

    /// Gives the end of the session.
    fn check_times(&self, token: &Jwt<'_>, now_ms: i64) -> Result<i64, &'static str> {
        let is_valid = |claim| token.claims[claim].is_null() || token.time_ms(claim).is_some();
        if !["exp", "nbf", "iat"].into_iter().all(is_valid) {
            return Err("a time in the token (exp, nbf, iat) is not a number");
        }
        let expiry_ms = token
            .time_ms("exp")
            .ok_or("the token has no expiry (exp)")?;
        if token.time_ms("nbf") > Some(now_ms + self.clock_skew_ms) {
            return Err("the token is not valid yet");
        }
        let ends = [expiry_ms, expiry_ms.saturating_add(self.clock_skew_ms)];
        ends.into_iter()
            .find(|end| *end > now_ms)
            .ok_or("the token has expired")
    }

    /// Gives the subject.
    fn check_parties<'a>(&self, token: &'a Jwt<'_>) -> Result<&'a str, &'static str> {
        if self.issuer.is_some() && token.claims["iss"].as_str() != self.issuer.as_deref() {
            return Err("the token's issuer does not match sasl.oauthbearer.expected.issuer");
        }
        // A token that names an audience is for nobody else, also where none is expected.
        let is_for_all = self.is_unsecured() || token.claims["aud"].is_null();
        let named = token.texts("aud");
        let is_for_us = self
            .audiences
            .iter()
            .any(|ours| named.contains(&ours.as_str()));
        if !(is_for_us || is_for_all && self.audiences.is_empty()) {
            return Err("the token's audience does not match sasl.oauthbearer.expected.audience");
        }
        let scopes = token.texts(&self.scope_claim);
        if !self
            .required_scopes
            .split_whitespace()
            .all(|scope| scopes.contains(&scope))
        {
            return Err("the token lacks a required scope");
        }
        let subject = token.claims[&self.subject_claim].as_str();
        let subject = subject.filter(|subject| !subject.trim().is_empty());
        subject.ok_or("the token has no subject (sasl.oauthbearer.sub.claim.name)")
    }
}

fn invalid_token(reason: &str) -> Rejection {
    Rejection {
        challenge: Some(r#"{"status":"invalid_token"}"#),
        ..Rejection::new(reason)
    }
}

/// The authorisation id and the token. Extensions mean nothing here.
fn parse_message(message: &str) -> Option<(String, &str)> {
    let (authorization_id, pairs) = split_gs2_header(message)?;
    let mut pairs = pairs
        .strip_prefix('\x01')?
        .strip_suffix("\x01\x01")?
        .split('\x01');
    let (scheme, token) = pairs
        .find_map(|pair| pair.strip_prefix("auth="))?
        .split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then_some((authorization_id, token.trim()))
}

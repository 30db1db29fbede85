//! The names of mechanisms, and what is said of those that Tarn lacks. Not here: their messages.

use super::ScramHash;

pub(super) const NO_DELEGATION_TOKENS: &str = "Tarn has no delegation tokens \
    (tokenauth); authenticate as a SCRAM user or with OAUTHBEARER";

/// A value of `sasl.mechanism`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// The password itself (RFC 4616).
    Plain,
    /// A proof of the password (RFC 5802).
    Scram(ScramHash),
    /// A token of an identity provider (RFC 7628).
    OAuthBearer,
    /// A signed request, for Amazon MSK. Only clients have it.
    AwsMskIam,
    /// A Kerberos ticket (RFC 4752).
    Gssapi,
}

impl Mechanism {
    const ALL: [Mechanism; 6] = [
        Self::Plain,
        Self::Scram(ScramHash::Sha256),
        Self::Scram(ScramHash::Sha512),
        Self::OAuthBearer,
        Self::AwsMskIam,
        Self::Gssapi,
    ];

    /// The mechanism with this name, or a sentence that says which there are.
    pub fn parse(name: &str) -> Result<Mechanism, String> {
        let is_named = |mechanism: &Mechanism| mechanism.name().eq_ignore_ascii_case(name);
        Self::ALL.into_iter().find(is_named).ok_or_else(|| {
            let known = Self::ALL.map(Mechanism::name).join(", ");
            format!("unknown mechanism; use one of {known}")
        })
    }

    /// As SaslHandshake spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(ScramHash::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramHash::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::AwsMskIam => "AWS_MSK_IAM",
            Self::Gssapi => "GSSAPI",
        }
    }
}

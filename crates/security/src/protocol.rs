//! Kafka's four security protocols: their names and numbers. Not here: what each of them needs.

/// A value of `security.protocol` or `listener.security.protocol.map`. The numbers are those of the
/// wire and of metadata records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    #[default]
    Plaintext = 0,
    /// TLS; a client may prove who it is by a certificate.
    Ssl = 1,
    /// A SASL login, not encrypted.
    SaslPlaintext = 2,
    /// A SASL login inside TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// The protocol with this name, in any case.
    pub fn parse(name: &str) -> Option<SecurityProtocol> {
        [
            Self::Plaintext,
            Self::Ssl,
            Self::SaslPlaintext,
            Self::SaslSsl,
        ]
        .into_iter()
        .find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }

    /// As configurations spell it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether a login comes before the first request.
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

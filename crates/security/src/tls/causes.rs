//! Why TLS failed, in words that name the key to look at. "It" is the peer. Not here: who the peer
//! was.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};
use tarn_transport::TlsError;

use super::certificate::moment;

/// Most letters of the names in a peer's certificate that are repeated.
const NAMES_LETTERS_MAX: usize = 256;
const NO_TLS: &str = "check the port and security.protocol (PLAINTEXT or SASL_PLAINTEXT?)";
const NOTHING_SHARED: &str = "has no TLS version or cipher suite in common with this side \
    (ssl.enabled.protocols, ssl.cipher.suites)";

/// For who connected; `None` when `error` is not of TLS.
pub fn cause_at_client(error: &io::Error) -> Option<String> {
    Some(match TlsError::within(error)? {
        closed @ TlsError::ClosedInHandshake => {
            format!("{closed}, as a listener without TLS does; {NO_TLS}")
        }
        error if is_not_tls(error) => format!("it does not speak TLS; {NO_TLS}"),
        TlsError::Protocol(Error::AlertReceived(alert)) => match alert {
            Alert::CertificateRequired => {
                "it requires a client certificate; set ssl.keystore.location".to_owned()
            }
            Alert::CertificateExpired => {
                "it reports that our client certificate has expired; renew it".to_owned()
            }
            // Java does not tell a missing certificate from a bad one.
            _ if blames_certificate(*alert) => format!(
                "it requires a client certificate, and ours is missing, expired or not trusted \
                 ({alert:?}); check ssl.keystore.location"
            ),
            Alert::HandshakeFailure => {
                format!("it requires a client certificate, or {NOTHING_SHARED}")
            }
            _ => of_alert(*alert),
        },
        error => of_either_side(error),
    })
}

/// For who accepted.
pub fn cause_at_listener(error: &io::Error) -> String {
    match TlsError::within(error) {
        None => error.to_string(),
        Some(error) if is_not_tls(error) => {
            "it does not speak TLS; its security.protocol must be SSL or SASL_SSL".to_owned()
        }
        Some(TlsError::Protocol(Error::NoCertificatesPresented)) => {
            "it presented no client certificate, but ssl.client.auth is required".to_owned()
        }
        Some(TlsError::Protocol(Error::AlertReceived(alert))) => of_alert(*alert),
        Some(error) => of_either_side(error),
    }
}

fn is_not_tls(error: &TlsError) -> bool {
    use InvalidMessage::{InvalidContentType, UnknownProtocolVersion};
    matches!(
        error,
        TlsError::Protocol(Error::InvalidMessage(
            InvalidContentType | UnknownProtocolVersion
        ))
    )
}

fn blames_certificate(alert: Alert) -> bool {
    [
        Alert::BadCertificate,
        Alert::CertificateExpired,
        Alert::CertificateRevoked,
        Alert::CertificateUnknown,
        Alert::DecryptError,
        Alert::UnknownCA,
        Alert::UnsupportedCertificate,
    ]
    .contains(&alert)
}

fn of_alert(alert: Alert) -> String {
    match alert {
        Alert::ProtocolVersion | Alert::InsufficientSecurity => format!("it {NOTHING_SHARED}"),
        _ if blames_certificate(alert) => format!(
            "it rejected our certificate ({alert:?}); check its truststore, the host name that it \
             connects to, and the certificate's expiry date"
        ),
        _ => format!("it closed the session with TLS alert {alert:?}"),
    }
}

fn of_either_side(error: &TlsError) -> String {
    match error {
        TlsError::Protocol(Error::InvalidCertificate(error)) => {
            format!("its certificate {}", of_certificate(error))
        }
        TlsError::Protocol(Error::PeerIncompatible(how)) => format!("it {NOTHING_SHARED}: {how:?}"),
        TlsError::Protocol(Error::General(text)) => text.clone(),
        error => error.to_string(),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError as E;
    // rustls passes these errors of webpki on without a variant of its own.
    let is_other = |name| matches!(error, E::Other(other) if format!("{other:?}").contains(name));
    let text = match error {
        E::ExpiredContext { not_after, .. } => {
            return format!("has expired (at {}); renew it", moment(*not_after));
        }
        E::Expired => "has expired; renew it",
        E::NotValidYetContext { not_before, .. } => {
            return format!(
                "is not valid before {}; check the clocks",
                moment(*not_before)
            );
        }
        E::NotValidForNameContext {
            expected,
            presented,
        } => {
            let names: String = presented
                .join(", ")
                .escape_debug()
                .take(NAMES_LETTERS_MAX)
                .collect();
            return format!(
                "does not match the host name: it is valid for [{names}], not {}; connect with \
                 one of those names, or add this one to its subject alternative names",
                expected.to_str()
            );
        }
        E::UnknownIssuer => {
            "is not trusted: it is self-signed or issued by an unknown CA; add it or its CA \
             certificate (with CA:TRUE) to the truststore (ssl.truststore.location)"
        }
        E::BadSignature => {
            "is not trusted: a signature is invalid; the truststore may contain a different CA \
             with the same name, or an RSA key has fewer than 2048 bits"
        }
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "uses an unsupported signature algorithm (SHA-1, DSA, P-521); reissue it with \
             SHA-256, or add the certificate itself to the truststore"
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "has the wrong extended key usage: a listener needs serverAuth, a client clientAuth, \
             a broker both"
        }
        _ if is_other("UnsupportedCertVersion") => {
            "is not trusted: it is an X.509 version 1 certificate, so the truststore must contain \
             the CA that signed it directly (not with SHA-1), or the certificate itself"
        }
        _ if is_other("EndEntityUsedAsCa") => "is not trusted: its issuer lacks CA:TRUE",
        _ if is_other("CaUsedAsEndEntity") => {
            "is a CA certificate; reissue it without CA:TRUE, or add it to the truststore"
        }
        error => return format!("is not valid: {error}"),
    };
    text.to_owned()
}

//! Whose certificate is believed, for servers and clients alike. Not here: where the trusted ones
//! come from (`stores`).
//!
//! Chains are checked by webpki. It has the rules of the web; Java takes three things more, which
//! clusters with their own authority often have, and which are taken here within narrow bounds:
//!
//! * a certificate that is itself in the truststore, whoever signed it;
//! * a certificate of version 1, as `openssl x509 -req` makes it, when an authority of the
//!   truststore has signed it directly;
//! * the host name in the CN, when there is no DNS name among the alternative names.
//!
//! Name constraints are not evaluated for the last two, so that an authority with constraints rules
//! them out. The authorities of the machine get the rules of the web alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use x509_parser::prelude::GeneralName;

use super::certificate::Certificate;

/// Most certificates that a peer may send behind its own; Java has the same bound.
const INTERMEDIATES_MAX: usize = 9;
/// Most bytes of names of authorities that a listener tells its clients. Java refuses a longer
/// message; a client that is told none sends the certificate that it has.
const HINT_BYTES_MAX: usize = 30 * 1024;

/// The trusted certificates of one side.
#[derive(Debug)]
pub(super) struct Trust {
    /// Those that may issue others: the owner of any other must not make up users.
    authorities: Arc<RootCertStore>,
    /// All of a truststore; empty for the authorities of the machine.
    truststore: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(super) fn of_truststore(
        all: Vec<CertificateDer<'static>>,
        provider: &CryptoProvider,
    ) -> Trust {
        Trust {
            truststore: all.clone(),
            ..Trust::of_system(all, provider)
        }
    }

    pub(super) fn of_system(
        mut all: Vec<CertificateDer<'static>>,
        provider: &CryptoProvider,
    ) -> Trust {
        all.retain(|der| Certificate::parse(der).is_ok_and(|own| own.is_authority()));
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(all);
        Trust {
            authorities: Arc::new(authorities),
            truststore: Vec::new(),
            algorithms: provider.signature_verification_algorithms,
        }
    }

    fn parsed(&self) -> impl Iterator<Item = Certificate<'_>> {
        self.truststore
            .iter()
            .filter_map(|der| Certificate::parse(der).ok())
    }

    /// Whether `leaf` is believed; `check_chain` decides for an ordinary one.
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        check_chain: impl FnOnce(&[CertificateDer<'_>]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        if intermediates.len() > INTERMEDIATES_MAX {
            let text = format!("it sent more than {INTERMEDIATES_MAX} intermediate certificates");
            return Err(Error::General(text));
        }
        let own = Certificate::parse(leaf)?;
        let has_issued = |issuer: Certificate<'_>| {
            own.names_as_issuer(&issuer)
                && issuer.is_authority()
                && !issuer.constrains_names()
                && own.is_signed_by(&issuer, self.algorithms.all)
        };
        if self.truststore.iter().any(|trusted| trusted == leaf)
            || (own.is_version_1() && self.parsed().any(has_issued))
        {
            return Ok(own.check_validity(now)?);
        }
        check_chain(&without_repeats(intermediates)).map_err(|error| match error {
            // That nobody vouches for it matters more than its form.
            Error::InvalidCertificate(CertificateError::Other(_)) if own.names_as_issuer(&own) => {
                CertificateError::UnknownIssuer.into()
            }
            error => error,
        })
    }

    fn check_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let own = Certificate::parse(leaf)?;
        if !own.is_version_1() {
            return crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms);
        }
        let is_signed = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signed.scheme && own.has_signed(message, signed.signature(), algorithms)
        });
        let valid = is_signed.then(HandshakeSignatureValid::assertion);
        Ok(valid.ok_or(CertificateError::BadSignature)?)
    }

    fn check_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = Certificate::parse(leaf)?.public_key().into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// Leaves out certificates whose subject came before, but for one (an authority that is signed
/// twice). webpki tries every order of those with one subject: tens of thousands for nine.
fn without_repeats<'a>(intermediates: &[CertificateDer<'a>]) -> Vec<CertificateDer<'a>> {
    let (mut subjects, mut kept) = (BTreeSet::new(), Vec::new());
    for der in intermediates {
        if let Ok(own) = Certificate::parse(der)
            && (subjects.insert(own.subject_der().to_vec()) || kept.len() == subjects.len())
        {
            kept.push(der.clone());
        }
    }
    kept
}

/// Checks that a client with this `truststore` accepts `leaf` for `host`.
pub(super) fn check_host(
    truststore: &[CertificateDer<'_>],
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    host: &ServerName<'_>,
) -> Result<(), Error> {
    if ParsedCertificate::try_from(leaf).is_ok_and(|own| verify_server_name(&own, host).is_ok()) {
        return Ok(());
    }
    let own = Certificate::parse(leaf)?;
    let names = own
        .alternative_names()
        .ok_or(CertificateError::BadEncoding)?;
    let is_free =
        |der: &CertificateDer<'_>| Certificate::parse(der).is_ok_and(|own| !own.constrains_names());
    let common_name = own.common_name().filter(|_| {
        !truststore.is_empty()
            && !names
                .iter()
                .any(|name| matches!(name, GeneralName::DNSName(_)))
            && truststore.iter().all(is_free)
            && intermediates.iter().all(is_free)
    });
    if let (ServerName::DnsName(host), Some(name)) = (host, common_name)
        && covers(name, host.as_ref())
    {
        return Ok(());
    }
    let presented = names.iter().filter_map(host_of);
    let presented = presented
        .chain(common_name.map(|name| format!("CN={name}")))
        .collect();
    let expected = host.to_owned();
    Err(CertificateError::NotValidForNameContext {
        expected,
        presented,
    }
    .into())
}

/// Whether `name` is `host`, or a wildcard for its first label below at least two others.
fn covers(name: &str, host: &str) -> bool {
    match (name.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, own))) => domain.contains('.') && domain.eq_ignore_ascii_case(own),
        _ => name.eq_ignore_ascii_case(host),
    }
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(&[a, b, c, d]) => Some(format!("{a}.{b}.{c}.{d}")),
        GeneralName::IPAddress(bytes) => {
            Some(std::net::Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
        }
        _ => None,
    }
}

/// How a client judges servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Trust,
    pub(super) verifies_host_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trust = &self.trust;
        trust.check(leaf, intermediates, now, |intermediates| {
            let (own, roots) = (ParsedCertificate::try_from(leaf)?, &trust.authorities);
            let algorithms = trust.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&own, roots, intermediates, now, algorithms)
        })?;
        if self.verifies_host_name {
            check_host(&trust.truststore, leaf, intermediates, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// How a listener judges clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: Trust,
    /// `None` when the truststore holds no authority.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// A Java client shows a certificate only when its issuer is among these.
    hints: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientVerifier {
    pub(super) fn new(trust: Trust, provider: Arc<CryptoProvider>, is_required: bool) -> Self {
        let chains =
            WebPkiClientVerifier::builder_with_provider(trust.authorities.clone(), provider);
        let mut hints: Vec<_> = trust
            .parsed()
            .map(|own| own.subject_der().to_vec())
            .collect();
        if hints.iter().map(|name| name.len() + 2).sum::<usize>() > HINT_BYTES_MAX {
            hints.clear();
        }
        ClientVerifier {
            chains: chains.build().ok(),
            hints: hints.into_iter().map(DistinguishedName::from).collect(),
            trust,
            is_required,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .check(leaf, intermediates, now, |intermediates| {
                let chains = self
                    .chains
                    .as_ref()
                    .ok_or(CertificateError::UnknownIssuer)?;
                chains
                    .verify_client_cert(leaf, intermediates, now)
                    .map(|_| ())
            })?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::suites::provider;

    #[test]
    fn a_chain_that_is_too_long_is_rejected_with_the_limit() {
        let trust = Trust::of_system(Vec::new(), &provider());
        let leaf = CertificateDer::from(vec![0]);
        let is_too_long = |count| {
            let chain = vec![leaf.clone(); count];
            let checked = trust.check(&leaf, &chain, UnixTime::now(), |_| Ok(()));
            checked
                .unwrap_err()
                .to_string()
                .contains("more than 9 intermediate")
        };
        assert!(!is_too_long(9) && is_too_long(10));
    }
}

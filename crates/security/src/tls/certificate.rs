//! What is read out of one X.509 certificate. Not here: whether it is believed (`trust`).

use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

use super::{der, subject};

/// Ways to check a signature.
pub(super) type Algorithms = [&'static dyn SignatureVerificationAlgorithm];

/// A parsed certificate.
pub(super) struct Certificate<'a> {
    der: &'a [u8],
    x509: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        match X509Certificate::from_der(der) {
            Ok(([], x509)) => Ok(Certificate { der, x509 }),
            _ => Err(CertificateError::BadEncoding),
        }
    }

    /// As Java writes it: `CN=alice,O=Example`.
    pub(super) fn subject(&self) -> String {
        subject::rfc2253(self.x509.subject())
    }

    pub(super) fn subject_der(&self) -> &[u8] {
        self.x509.subject().as_raw()
    }

    /// The most specific CN of the subject.
    pub(super) fn common_name(&self) -> Option<&str> {
        self.x509.subject().iter_common_name().last()?.as_str().ok()
    }

    /// The subject alternative names; `None` when they cannot be read.
    pub(super) fn alternative_names(&self) -> Option<&[GeneralName<'a>]> {
        let extension = self.x509.subject_alternative_name().ok()?;
        Some(extension.map_or(&[], |names| &names.value.general_names))
    }

    /// The `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> &'a [u8] {
        self.x509.tbs_certificate.subject_pki.raw
    }

    /// Of the first version of X.509, which has no extensions.
    pub(super) fn is_version_1(&self) -> bool {
        self.x509.version() == X509Version::V1 && self.x509.extensions().is_empty()
    }

    /// Whether it may issue others. One of version 1 cannot say, and may when it is a root.
    pub(super) fn is_authority(&self) -> bool {
        self.x509.is_ca() || (self.is_version_1() && self.names_as_issuer(self))
    }

    /// Whether it restricts the names in what it issues.
    pub(super) fn constrains_names(&self) -> bool {
        !matches!(self.x509.name_constraints(), Ok(None))
    }

    pub(super) fn names_as_issuer(&self, issuer: &Certificate<'_>) -> bool {
        self.x509.issuer().as_raw() == issuer.subject_der()
    }

    pub(super) fn not_after(&self) -> UnixTime {
        unix_time(self.x509.validity().not_after.timestamp())
    }

    pub(super) fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        let not_before = unix_time(self.x509.validity().not_before.timestamp());
        let not_after = self.not_after();
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after });
        }
        Ok(())
    }

    /// Whether the key of `issuer` has signed it.
    pub(super) fn is_signed_by(&self, issuer: &Certificate<'_>, algorithms: &Algorithms) -> bool {
        let Some([_, named, [0, signature @ ..]]) = der::fields(self.der) else {
            return false;
        };
        let mut algorithms = algorithms.to_vec();
        algorithms.retain(|algorithm| *algorithm.signature_alg_id() == *named);
        issuer.has_signed(self.x509.tbs_certificate.as_ref(), signature, &algorithms)
    }

    /// Whether its key has signed `message` in one of these ways.
    pub(super) fn has_signed(
        &self,
        message: &[u8],
        signature: &[u8],
        algorithms: &Algorithms,
    ) -> bool {
        let Some([kind, [0, key @ ..]]) = der::fields(self.public_key()) else {
            return false;
        };
        algorithms.iter().any(|algorithm| {
            *algorithm.public_key_alg_id() == *kind
                && algorithm.verify_signature(key, message, signature).is_ok()
        })
    }
}

fn unix_time(seconds: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0) as u64))
}

/// `2027-01-31T12:00:00Z`.
pub(super) fn moment(time: UnixTime) -> jiff::Timestamp {
    jiff::Timestamp::from_second(time.as_secs() as i64).unwrap_or(jiff::Timestamp::MAX)
}

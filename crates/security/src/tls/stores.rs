//! From `ssl.keystore.*` and `ssl.truststore.*` to a key and certificates. Not here: the formats,
//! and what a certificate is good for.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::certificate::Certificate;
use super::der::{self, BIT_STRING, EXPLICIT_1, INTEGER, OCTET_STRING, SEQUENCE};
use super::{jks, pem, pkcs12};
use crate::{InvalidKey, Properties, input};

pub(super) const KEYSTORE_LOCATION: &str = "ssl.keystore.location";
pub(super) const TRUSTSTORE_LOCATION: &str = "ssl.truststore.location";
const KEY: &str = "ssl.keystore.key";
const CHAIN: &str = "ssl.keystore.certificate.chain";
const TRUSTED: &str = "ssl.truststore.certificates";
const KEY_PASSWORD: &str = "ssl.key.password";

/// What a store holds, in its order.
#[derive(Default)]
pub(super) struct Contents {
    /// Empty where a format can leave keys locked, and they were not asked for.
    pub(super) keys: Vec<PrivateKeyDer<'static>>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Those that the store vouches for: as in Java, not the authorities in the chain of a key.
    pub(super) trusted: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be read.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unreadable {
    StorePassword,
    KeyPassword,
    /// What is wrong, and what to do.
    Format(&'static str),
}

/// Reads the store of `role`, from its file or from its `inline` keys; gives also the key to blame
/// for what is in it. Private keys are opened with `key_password`, and left alone without one.
fn read(
    properties: &Properties,
    role: &str,
    inline: &[&str],
    key_password: Option<&str>,
) -> Result<Option<(Contents, String)>, InvalidKey> {
    let [kind, location, password] =
        ["type", "location", "password"].map(|end| format!("ssl.{role}.{end}"));
    let is_known = |kind: &str| ["JKS", "PKCS12", "PEM"].contains(&&*kind.to_uppercase());
    if !properties.get(&kind).is_none_or(is_known) {
        return Err(InvalidKey::new(&kind, "must be JKS, PKCS12 or PEM"));
    }
    let texts: Vec<&str> = inline
        .iter()
        .filter_map(|key| properties.get(key))
        .collect();
    let (bytes, origin) = match (properties.get(&location), texts.is_empty()) {
        (None, true) => return Ok(None),
        (None, false) => (texts.join("\n").into_bytes(), inline[0]),
        (Some(path), true) => {
            // Without the path, which may have come out of a secret by a reference.
            let failed =
                |error| InvalidKey::new(&location, format!("cannot read the file: {error}"));
            (input::read_regular(path).map_err(failed)?, &*location)
        }
        (Some(_), false) => {
            let reason = format!(
                "set either this config or {}, not both",
                inline.join(" and ")
            );
            return Err(InvalidKey::new(&location, reason));
        }
    };
    // By content, not by type: keytool has written PKCS12 into files named `.jks` since Java 9, and
    // Java reads them as JKS all the same.
    let contents = if bytes.starts_with(&jks::MAGIC) {
        jks::read(&bytes, properties.get(&password), key_password)
    } else if pkcs12::is_likely(&bytes) {
        pkcs12::read(&bytes, properties.get(&password).unwrap_or_default())
    } else {
        pem::read(&input::decode(&bytes), key_password)
    };
    let contents = contents.map_err(|why| match why {
        Unreadable::StorePassword => {
            InvalidKey::new(&password, "is wrong or missing, or the file is corrupt")
        }
        Unreadable::KeyPassword => InvalidKey::new(
            KEY_PASSWORD,
            "is wrong or missing: the private key is encrypted",
        ),
        Unreadable::Format(reason) => InvalidKey::new(origin, reason),
    })?;
    Ok(Some((contents, origin.to_owned())))
}

/// The key of this side with its chain; `None` when no keystore is set.
pub(super) fn identity(
    properties: &Properties,
    provider: &CryptoProvider,
) -> Result<Option<Arc<CertifiedKey>>, InvalidKey> {
    let password = properties.get(KEY_PASSWORD);
    let password = password.or(properties.get("ssl.keystore.password"));
    let store = read(properties, "keystore", &[KEY, CHAIN], password.or(Some("")))?;
    let Some((contents, origin)) = store else {
        return Ok(None);
    };
    let refuse = |reason: &str| InvalidKey::new(&origin, reason);
    let [key] = <[_; 1]>::try_from(contents.keys).map_err(|keys| match keys.len() {
        0 => refuse("contains no private key; is it a truststore?"),
        _ => refuse("contains several private keys; keep only the one to use (keytool -delete)"),
    })?;
    let completed = contents
        .certificates
        .iter()
        .filter_map(|der| with_public_key(&key, der));
    let mut forms = std::iter::once(key.clone_key()).chain(completed);
    let key = forms.find_map(|key| provider.key_provider.load_private_key(key).ok());
    let key = key.ok_or_else(|| {
        refuse(
            "the private key has no certificate, or its type is not supported; use RSA with 2048, \
             3072 or 4096 bits, EC with P-256 or P-384, or Ed25519",
        )
    })?;
    let chain = key
        .public_key()
        .and_then(|public| chain_of(&public, &contents.certificates));
    let chain = chain.ok_or_else(|| refuse("no certificate matches the private key"))?;
    Ok(Some(Arc::new(CertifiedKey::new(chain, key))))
}

/// An EC key as Java writes it, with the public key of `certificate` added: ring needs both halves,
/// and checks that they belong together.
fn with_public_key(key: &PrivateKeyDer<'_>, certificate: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let [_version, _algorithm, inner] = der::fields(key.secret_der())?;
    let [version, private] = der::fields(inner)?;
    let [_algorithm, public] = der::fields(Certificate::parse(certificate).ok()?.public_key())?;
    let fields = [
        der::encode(INTEGER, version),
        der::encode(OCTET_STRING, private),
        der::encode(EXPLICIT_1, &der::encode(BIT_STRING, public)),
    ];
    Some(PrivateKeyDer::Sec1(
        der::encode(SEQUENCE, &fields.concat()).into(),
    ))
}

/// The certificate of `public_key`, then its issuer, and so on: PKCS12 keeps no order.
fn chain_of(
    public_key: &[u8],
    all: &[CertificateDer<'static>],
) -> Option<Vec<CertificateDer<'static>>> {
    let parsed = all
        .iter()
        .filter_map(|der| Some((Certificate::parse(der).ok()?, der)));
    let mut rest: Vec<_> = parsed.collect();
    let mut next = rest
        .iter()
        .position(|(own, _)| own.public_key() == public_key);
    let mut chain = Vec::new();
    while let Some(at) = next {
        let (last, der) = rest.remove(at);
        chain.push(der.clone());
        rest.retain(|(_, other)| *other != der);
        next = rest
            .iter()
            .position(|(issuer, _)| last.names_as_issuer(issuer));
    }
    (!chain.is_empty()).then_some(chain)
}

/// The certificates of the truststore, at least one; `None` when none is set.
pub(super) fn truststore(
    properties: &Properties,
) -> Result<Option<Vec<CertificateDer<'static>>>, InvalidKey> {
    let Some((contents, origin)) = read(properties, "truststore", &[TRUSTED], None)? else {
        return Ok(None);
    };
    if !contents
        .trusted
        .iter()
        .any(|der| Certificate::parse(der).is_ok())
    {
        return Err(InvalidKey::new(&origin, "contains no certificate"));
    }
    Ok(Some(contents.trusted))
}

/// The authorities that this machine trusts.
pub(super) fn system_roots() -> Result<Vec<CertificateDer<'static>>, InvalidKey> {
    let roots = rustls_native_certs::load_native_certs().certs;
    if roots.is_empty() {
        let reason = "is not set, and no system CA certificates were found";
        return Err(InvalidKey::new(TRUSTSTORE_LOCATION, reason));
    }
    Ok(roots)
}

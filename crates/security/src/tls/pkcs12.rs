//! Keys and certificates in PKCS12, and encrypted PKCS8 keys, by the crate `p12_keystore`. Not
//! here: which certificate belongs to which key (`stores`).

use p12_keystore::error::Error;
use p12_keystore::{Pkcs12Archive, PrivateKeyBag};
use pkcs8::ObjectIdentifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{self, EXPLICIT_0, INTEGER, OCTET_STRING, OID, SEQUENCE};
use super::stores::{Contents, Unreadable};

pub(super) const OTHER_ENCRYPTION: Unreadable = Unreadable::Format(
    "the private key's encryption is not supported or is too expensive to decrypt; convert it \
     with `openssl pkcs8 -topk8 -v2 aes-256-cbc`",
);

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY_BAG: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

/// Whether `bytes` begin with a long sequence, as no text does.
pub(super) fn is_likely(bytes: &[u8]) -> bool {
    matches!(bytes, [SEQUENCE, 0x80..=0x84, ..])
}

/// Everything in a store.
pub(super) fn read(bytes: &[u8], password: &str) -> Result<Contents, Unreadable> {
    let archive = Pkcs12Archive::from_pkcs12(bytes, password).map_err(|error| match error {
        Error::MacError(_) => Unreadable::StorePassword,
        _ => Unreadable::Format(
            "cannot be read as PKCS12 with the same password for store and key; recreate it with \
             `keytool -importkeystore`",
        ),
    })?;
    let mut contents = Contents::default();
    for bag in &archive.certs {
        let certificate = CertificateDer::from(bag.cert.as_der().to_vec());
        // OpenSSL does not mark certificates as trusted; without a key they have no other purpose.
        if bag.trusted || bag.local_key_id.is_some() || archive.keys.is_empty() {
            contents.trusted.push(certificate.clone());
        }
        // The certificate of the key comes before older ones that were imported beside it.
        match bag.local_key_id {
            Some(_) => contents.certificates.insert(0, certificate),
            None => contents.certificates.push(certificate),
        }
    }
    contents.keys = archive.keys.iter().map(key_of).collect();
    Ok(contents)
}

fn key_of(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())
}

/// Opens an `EncryptedPrivateKeyInfo` as the only entry of a store. The crate `pkcs8` would take it
/// directly, but lacks PBE-SHA1-3DES, which Kafka's users have because their Java reads no newer
/// scheme, and it derives keys with whatever time and memory the input asks for.
pub(super) fn decrypt_key(
    encrypted: &[u8],
    password: &str,
) -> Result<PrivateKeyDer<'static>, Unreadable> {
    let typed = |oid: ObjectIdentifier, content: &[u8]| {
        let fields = [
            der::encode(OID, oid.as_bytes()),
            der::encode(EXPLICIT_0, content),
        ];
        der::encode(SEQUENCE, &fields.concat())
    };
    let list_of = |only: &[u8]| {
        typed(
            DATA,
            &der::encode(OCTET_STRING, &der::encode(SEQUENCE, only)),
        )
    };
    let safes = list_of(&list_of(&typed(SHROUDED_KEY_BAG, encrypted)));
    let store = der::encode(SEQUENCE, &[der::encode(INTEGER, &[3]), safes].concat());
    match Pkcs12Archive::from_pkcs12(&store, password) {
        Ok(archive) => archive
            .keys
            .first()
            .map(key_of)
            .ok_or(Unreadable::KeyPassword),
        Err(Error::UnsupportedEncryptionScheme | Error::InvalidParameters) => Err(OTHER_ENCRYPTION),
        Err(_) => Err(Unreadable::KeyPassword),
    }
}

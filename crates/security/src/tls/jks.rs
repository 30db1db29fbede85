//! Keys and certificates in JKS, Java's own format. Read only; JCEKS is another format.
//!
//! A file is a magic number, a version and a count, then entries (a private key with its chain, or
//! a trusted certificate), then a SHA-1 over the password and all of that. Numbers are big-endian.

use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use subtle::ConstantTimeEq;

use super::der;
use super::stores::{Contents, Unreadable};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const VERSION: usize = 2;
const PRIVATE_KEY: usize = 1;
const TRUSTED_CERTIFICATE: usize = 2;
/// The format puts these words between password and content.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const DAMAGED: Unreadable = Unreadable::Format("is a corrupt JKS file");

/// All certificates, and the keys where `key_password` is given. Without `password` the file is
/// not checked, as in Java.
pub(super) fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Contents, Unreadable> {
    let (body, check) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    if password.is_some_and(|password| differ(keyed(password, &[DIGEST_SALT, body]), check)) {
        return Err(Unreadable::StorePassword);
    }
    let mut reader = Reader(body);
    if reader.take(4)? != MAGIC || reader.number(4)? != VERSION {
        return Err(DAMAGED);
    }
    let mut contents = Contents::default();
    let mut beside = Vec::new();
    for _ in 0..reader.number(4)? {
        let (kind, _alias, _created) = (reader.number(4)?, reader.counted(2)?, reader.take(8)?);
        match kind {
            TRUSTED_CERTIFICATE => beside.push(reader.certificate()?),
            PRIVATE_KEY => {
                let encrypted = reader.counted(4)?;
                if let Some(password) = key_password {
                    contents.keys.push(decrypt_key(encrypted, password)?);
                }
                let own = contents.certificates.len();
                for _ in 0..reader.number(4)? {
                    contents.certificates.push(reader.certificate()?);
                }
                contents
                    .trusted
                    .extend(contents.certificates.get(own).cloned());
            }
            _ => return Err(DAMAGED),
        }
    }
    contents.trusted.extend(beside);
    Ok(contents)
}

/// A key is a salt, the PKCS8 form under a stream of chained digests, and a digest of that form.
fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, Unreadable> {
    let [_algorithm, data] = der::fields(encrypted).ok_or(DAMAGED)?;
    let (salt, data) = data.split_first_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    let (data, check) = data.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    let mut stream = keyed(password, &[salt]);
    let mut key = Vec::with_capacity(data.len());
    for chunk in data.chunks(SHA1_OUTPUT_LEN) {
        key.extend(chunk.iter().zip(stream.as_ref()).map(|(a, b)| a ^ b));
        stream = keyed(password, &[stream.as_ref()]);
    }
    if differ(keyed(password, &[&key]), check) {
        return Err(Unreadable::KeyPassword);
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// SHA-1 over the password in UTF-16, and `parts`.
fn keyed(password: &str, parts: &[&[u8]]) -> Digest {
    let mut input: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    input.extend(parts.concat());
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &input)
}

fn differ(computed: Digest, stored: &[u8]) -> bool {
    computed.as_ref().ct_ne(stored).into()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Unreadable> {
        self.0.split_off(..len).ok_or(DAMAGED)
    }

    fn number(&mut self, width: usize) -> Result<usize, Unreadable> {
        let bytes = self.take(width)?.iter();
        Ok(bytes.fold(0, |number, &byte| (number << 8) | usize::from(byte)))
    }

    /// Bytes behind their length of `width` bytes.
    fn counted(&mut self, width: usize) -> Result<&'a [u8], Unreadable> {
        let len = self.number(width)?;
        self.take(len)
    }

    fn certificate(&mut self) -> Result<CertificateDer<'static>, Unreadable> {
        let _kind = self.counted(2)?;
        Ok(self.counted(4)?.to_vec().into())
    }
}

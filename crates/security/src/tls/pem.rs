//! Keys and certificates in PEM. Blanks count as line ends, which libraries do not allow: a value
//! in a properties file has lost its lines. Not here: decrypting a key (`pkcs12`).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::pkcs12;
use super::stores::{Contents, Unreadable};

const BEGIN: &str = "-----BEGIN ";
const DAMAGED: Unreadable = Unreadable::Format("a PEM block is incomplete or is not valid Base64");

/// All certificates of `text`, and its keys where `key_password` is given.
pub(super) fn read(text: &str, key_password: Option<&str>) -> Result<Contents, Unreadable> {
    if !text.contains(BEGIN) {
        return Err(Unreadable::Format("is not in JKS, PKCS12 or PEM format"));
    }
    let mut contents = Contents::default();
    for block in text.split(BEGIN).skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(DAMAGED)?;
        let (body, _) = rest.split_once("-----END ").ok_or(DAMAGED)?;
        let key = match (label, key_password) {
            ("CERTIFICATE", _) => {
                contents.certificates.push(decode(body)?.into());
                continue;
            }
            ("PRIVATE KEY", Some(_)) => PrivateKeyDer::Pkcs8(decode(body)?.into()),
            ("RSA PRIVATE KEY", Some(_)) => PrivateKeyDer::Pkcs1(decode(body)?.into()),
            ("EC PRIVATE KEY", Some(_)) => PrivateKeyDer::Sec1(decode(body)?.into()),
            ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                pkcs12::decrypt_key(&decode(body)?, password)?
            }
            _ => continue,
        };
        contents.keys.push(key);
    }
    contents.trusted = contents.certificates.clone();
    Ok(contents)
}

fn decode(body: &str) -> Result<Vec<u8>, Unreadable> {
    if body.contains("Proc-Type:") {
        return Err(pkcs12::OTHER_ENCRYPTION);
    }
    let text: String = body.split_whitespace().collect();
    STANDARD.decode(text).map_err(|_| DAMAGED)
}

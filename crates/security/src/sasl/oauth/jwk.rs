//! One public key of an identity provider (RFC 7517), and the signatures it verifies (RFC 7518).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// With the only algorithm of its curve.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

pub(super) struct PublicKey {
    pub(super) id: Option<String>,
    /// The algorithm to which the provider restricts the key.
    algorithm: Option<String>,
    material: Material,
}

impl PublicKey {
    /// `None` for a key of another kind or use, of which a provider may publish some.
    pub(super) fn parse(jwk: &Value) -> Option<PublicKey> {
        let text = |name: &str| jwk[name].as_str();
        // Providers add or drop leading zeros, against the RFC, and Kafka accepts that.
        let number = |name: &str| {
            let bytes = decode(text(name)?)?.into_iter();
            Some(bytes.skip_while(|byte| *byte == 0).collect::<Vec<u8>>())
        };
        let point = |width: usize| {
            let mut uncompressed = vec![4_u8];
            for coordinate in [number("x")?, number("y")?] {
                uncompressed.extend(vec![0_u8; width.checked_sub(coordinate.len())?]);
                uncompressed.extend(coordinate);
            }
            Some(uncompressed)
        };
        let curve = |name, algorithm: &'static dyn signature::VerificationAlgorithm, key| {
            Material::Curve(name, UnparsedPublicKey::new(algorithm, key))
        };
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents {
                n: number("n")?,
                e: number("e")?,
            }),
            ("EC", Some("P-256")) => {
                curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point(32)?)
            }
            ("EC", Some("P-384")) => {
                curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point(48)?)
            }
            ("OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, decode(text("x")?)?),
            _ => return None,
        };
        matches!(text("use"), None | Some("sig")).then_some(PublicKey {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(str::to_owned),
            material,
        })
    }

    /// The key decides which algorithms a token may name.
    pub(super) fn supports(&self, algorithm: &str) -> bool {
        let fits = match &self.material {
            Material::Rsa(_) => rsa_parameters(algorithm).is_some(),
            Material::Curve(name, _) => *name == algorithm,
        };
        fits && self
            .algorithm
            .as_deref()
            .is_none_or(|only| only == algorithm)
    }

    /// Verifies a base64url signature by an algorithm that the key [supports](Self::supports).
    pub(super) fn verifies(&self, algorithm: &str, message: &[u8], signature: &str) -> bool {
        let Ok(signature) = BASE64_URL_SAFE_NO_PAD.decode(signature) else {
            return false;
        };
        match &self.material {
            Material::Rsa(key) => rsa_parameters(algorithm)
                .is_some_and(|parameters| key.verify(parameters, message, &signature).is_ok()),
            Material::Curve(_, key) => key.verify(message, &signature).is_ok(),
        }
    }
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

/// Either base64 alphabet, padded or not.
fn decode(text: &str) -> Option<Vec<u8>> {
    let text = text
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use ring::signature::{EcdsaKeyPair, Ed25519KeyPair, KeyPair};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_curve_key_verifies_only_its_own_algorithm_and_message() {
        let text = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
        let (p384, random) = (
            &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
            ring::rand::SystemRandom::new(),
        );
        let der = EcdsaKeyPair::generate_pkcs8(p384, &random).unwrap();
        let ec = EcdsaKeyPair::from_pkcs8(p384, der.as_ref(), &random).unwrap();
        let (x, y) = ec.public_key().as_ref()[1..].split_at(48);
        let ed = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        for (algorithm, jwk, signed) in [
            (
                "ES384",
                json!({"kty": "EC", "crv": "P-384", "x": text(x), "y": text(y)}),
                ec.sign(&random, b"m").unwrap(),
            ),
            (
                "EdDSA",
                json!({"kty": "OKP", "crv": "Ed25519", "x": text(ed.public_key().as_ref())}),
                ed.sign(b"m"),
            ),
        ] {
            let (key, signed) = (PublicKey::parse(&jwk).unwrap(), text(signed.as_ref()));
            assert!(key.supports(algorithm) && key.verifies(algorithm, b"m", &signed));
            assert!(!key.supports("ES256") && !key.verifies(algorithm, b"n", &signed));
        }
    }
}
